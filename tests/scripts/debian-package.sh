#!/usr/bin/env bash
# Installs the Debian package over Debian's own etcd, with changed settings and data, and back.
#
#   debian-package.sh PACKAGE [SUITE...]                      default: bookworm trixie
#
# Runs non-interactively. Each installation must keep the settings and serve the data, whatever is removed, purged,
# disabled or masked. Bootstraps each Debian suite in a temporary directory (500 MB), starts the servers there as their
# systemd unit describes, and uses the loopback ports 27489 and 27490. Needs root, debootstrap and a Debian mirror, which
# MIRROR can name. Exit codes: 0 all as expected, 1 a failure.
set -euo pipefail

die() { echo "debian-package: $suite: $*" >&2; exit 1; }
package=$(realpath "${1:?the Debian package}")
shift
[[ $# -gt 0 ]] || set -- bookworm trixie
client=http://127.0.0.1:27489 peer=http://127.0.0.1:27490
folder=$(mktemp -d)
server=
trap '[[ -z $server ]] || stop; rm -rf "$folder"' EXIT

inside() { # a command in the Debian system, with a /proc that goes with it
  # shellcheck disable=SC2016
  unshare --mount --fork --kill-child sh -c 'mount -t proc proc "$0/proc" && exec chroot "$0" "$@"' "$root" \
    env -i PATH=/usr/sbin:/usr/bin:/sbin:/bin HOME=/root LC_ALL=C.UTF-8 DEBIAN_FRONTEND=noninteractive "$@" </dev/null
}
quietly() { # a command whose output matters only if it fails
  "$@" >"$folder/log" 2>&1 || die "$* fails: $(tail -n 20 "$folder/log")"
}
install() { quietly inside apt-get install --yes --no-install-recommends "$@"; }

start() { # the service, as systemd would
  local unit=$root/usr/lib/systemd/system/etcd.service
  [[ -f $unit ]] || die "there is no $unit"
  {
    # shellcheck disable=SC2016
    echo 'echo $$ >/tmp/pid; set -a'
    sed -n 's/^Environment=//p' "$unit" | sed "s/%H/$(hostname)/g; s:%S:/var/lib:g"
    sed -n 's/^EnvironmentFile=-/. /p' "$unit" | sed 's/%p/etcd/g'
    sed -n "s/^ExecStart=/exec setpriv --reuid etcd --regid etcd --clear-groups /p" "$unit"
  } >"$root/tmp/start"
  inside sh /tmp/start >"$folder/server" 2>&1 &
  server=$!
  for _ in $(seq 300); do
    kill -0 "$server" 2>/dev/null || break
    ctl get before >/dev/null 2>&1 && return
    sleep 0.2
  done
  die "the service does not serve: $(tail -n 5 "$folder/server")"
}
stop() { kill "$(cat "$root/tmp/pid")" || true; wait "$server" || true; server=; }
ctl() { inside env ETCDCTL_API=3 etcdctl --endpoints "$client" --command-timeout 2s "$@"; }

serves() { # starts the service, and looks for settings and data
  cmp --quiet "$folder/settings" "$root/etc/default/etcd" || die "$1: the settings have changed"
  start
  [[ $(ctl get before --print-value-only) == "$suite" ]] || die "$1: the data is not there"
  ctl member list | grep -q ', changed, ' || die "$1: the name of the member is not that of the settings"
  stop
  echo "ok $suite: $1"
}
links() { find "$root/etc/systemd/system" -name 'etcd*.service' -printf '%P %l\n' | sort; }

for suite; do
  root=$folder/$suite
  quietly debootstrap --variant=minbase "$suite" "$root" ${MIRROR:+"$MIRROR"}
  cp /etc/resolv.conf "$root/etc/"
  printf '#!/bin/sh\nexit 101\n' >"$root/usr/sbin/policy-rc.d"
  chmod +x "$root/usr/sbin/policy-rc.d"
  cp "$package" "$root/tmp/detcd.deb"
  quietly inside apt-get update
  install etcd-server etcd-client
  cat >>"$root/etc/default/etcd" <<END
ETCD_NAME=changed
ETCD_DATA_DIR=/srv/etcd
ETCD_LISTEN_CLIENT_URLS=$client
ETCD_ADVERTISE_CLIENT_URLS=$client
ETCD_LISTEN_PEER_URLS=$peer
ETCD_INITIAL_ADVERTISE_PEER_URLS=$peer
ETCD_INITIAL_CLUSTER=changed=$peer
DAEMON_ARGS="--auto-compaction-retention 1h"
END
  cp "$root/etc/default/etcd" "$folder/settings"
  inside install --directory --owner etcd --group etcd --mode 700 /srv/etcd
  start
  ctl put before "$suite" >/dev/null
  stop
  enabled=$(links)

  install /tmp/detcd.deb
  serves "apt-get install over etcd-server"
  [[ $(links) == "$enabled" ]] || die "the service is enabled in another way: $(links)"

  inside sh -c 'mkdir /var/lib/etcd/default; touch /var/lib/etcd/default/data'
  quietly inside dpkg --purge etcd-server
  [[ -f $root/var/lib/etcd/default/data ]] || die "dpkg --purge etcd-server deletes the data"
  [[ $(links) == "$enabled" ]] || die "dpkg --purge etcd-server disables the service"
  serves "dpkg --purge etcd-server"

  quietly inside dpkg --remove detcd
  [[ ! -e $root/usr/lib/systemd/system/etcd.service ]] || die "the unit stays"
  install -o Dpkg::Options::=--force-confold etcd-server
  cmp --quiet "$folder/settings" "$root/etc/default/etcd" || die "Debian's package has changed the settings"
  quietly inside dpkg --purge detcd
  cmp --quiet "$folder/settings" "$root/etc/default/etcd" || die "dpkg --purge detcd deletes the settings of etcd-server"
  [[ $(links) == "$enabled" ]] || die "dpkg --purge detcd disables the service of etcd-server"

  # As `systemctl disable etcd` does.
  find "$root/etc/systemd/system" -name 'etcd*.service' -delete
  quietly inside dpkg --install /tmp/detcd.deb
  [[ -z $(links) ]] || die "a disabled service is enabled: $(links)"
  serves "dpkg --install over a disabled etcd-server"

  ln -s /dev/null "$root/etc/systemd/system/etcd.service"
  quietly inside dpkg --install /tmp/detcd.deb
  [[ $(links) == "etcd.service /dev/null" ]] || die "a masked service is unmasked: $(links)"
  serves "a masked service, and the same package again"

  quietly inside dpkg --purge detcd
  [[ -d $root/srv/etcd/member && -f $root/var/lib/etcd/default/data ]] || die "dpkg --purge detcd deletes the data"
  echo "ok $suite: dpkg --purge detcd"
  rm -rf "$root"
done
