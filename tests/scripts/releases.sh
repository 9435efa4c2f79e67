#!/usr/bin/env bash
# Upgrades from each released commit: a stopped member, a killed one, and a cluster member by member.
#
#   releases.sh DETCD_BIN_DIR
#
# A release must also serve an upgraded directory correctly, or refuse it. The releases are built once, from git's history,
# into target/releases. Uses a temporary directory and free loopback ports.

# shellcheck source=tests/scripts/common.sh
source "$(dirname "$0")/common.sh"
[[ $# -eq 1 ]] || usage
here=$(cd "$(dirname "$0")/../.." && pwd)
ours=$(cd "$1" && pwd)
builds=$here/target/releases
declare -A client peer
for name in a b c; do
  free_port; client[$name]=http://127.0.0.1:$port
  free_port; peer[$name]=http://127.0.0.1:$port
done
cd "$folder"

build() { # commit
  mkdir -p "$builds/$1" "source-$1"
  git -C "$here" archive "$1" | tar -xmC "source-$1"
  (cd "source-$1" && CARGO_INCREMENTAL=0 cargo build --quiet --locked --config profile.dev.debug=false --target-dir "$builds/target" --bin etcd)
  cp "$builds/target/debug/etcd" "$builds/$1"
}
ctl() { "$ours/etcdctl" --endpoints "${client[$1]}" --command-timeout 2s "${@:2}"; }
launch() { # name, folder of binaries
  member "$1" "$2/etcd" "${client[$1]}" "${peer[$1]}" --name "$1" --initial-cluster "$cluster" --snapshot-count 20 --snapshot-catchup-entries 5
}
serve() { launch "$@" && started "$1" ctl "$1" get k0; }
state() { ctl "$1" get --prefix k | cksum && ctl "$1" endpoint hashkv | cut -d, -f2 && ctl "$1" user list; }
write() { # name; sets $expected
  for key in {1..70}; do within 20 ctl "$1" put "k$((key % 30))" "$(printf '%*d' $((key * 100)) $RANDOM)" || die "$release: a put fails"; done
  expected=$(state "$1")
}
check() { [[ $(state "$1") == "$expected" ]] || die "$release, $2: member $1 has other data"; }
end() { kill "-$2" "${process[$1]}" && stop "$1"; }

for release in 866624a c40028cb 5f7ef528 a16e8ac0; do
  old=$builds/$release
  [[ -x $old/etcd ]] || build "$release"
  cluster=a=${peer[a]}
  for signal in TERM KILL; do
    serve a "$old"
    ctl a user add alice:secret >/dev/null
    write a
    ctl a compact --physical 40 >/dev/null
    write a
    end a "$signal"
    serve a "$ours"
    check a "upgrade after SIG$signal"
    write a
    end a "$signal"
    launch a "$old"
    within 30 eval '! runs a || ctl a get k0' || die "$release hangs on an upgraded directory"
    way_back="refuses it"
    if runs a; then
      check a "downgrade after SIG$signal"
      write a
      way_back="serves it"
    fi
    stop a
    serve a "$ours"
    check a "second upgrade after SIG$signal"
    stop a
    rm -r a
    echo "ok $release after SIG$signal: the directory is upgraded, and the release then $way_back"
  done

  cluster=a=${peer[a]},b=${peer[b]},c=${peer[c]}
  for name in a b c; do launch "$name" "$old"; done
  write a
  for name in b c; do started "$name" ctl "$name" get k0; done
  # Each member misses more entries than its leader keeps in memory: first under an old leader, then under a new one.
  for step in "a b ours" "b a ours" "c a old" "c a ours"; do
    read -r name other binaries <<<"$step"
    end "$name" KILL
    write "$other"
    serve "$name" "${!binaries}"
    for name in a b c; do check "$name" "rolling upgrade"; done
  done
  for name in a b c; do stop "$name"; done
  rm -r a b c
  echo "ok $release in a mixed cluster"
done
