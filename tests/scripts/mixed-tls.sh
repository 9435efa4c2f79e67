#!/usr/bin/env bash
# Runs detcd and etcd in one cluster with mutual TLS between the members, and compares HashKV.
#
#   mixed-tls.sh DETCD ETCD...                     etcd 3.6 or later, with its etcdctl beside it
#
# For each given etcd, detcd joins a cluster of two etcd members, and two etcd members join a detcd member. (An
# older etcd cannot join detcd alone, so its first member starts with detcd.) Members join by a snapshot. Then every member
# leads once, and writes go through all of them. Uses free loopback ports and a temporary directory, which KEEP=1 keeps.
# Exit codes: 0 equal hashes everywhere, 1 a failure, 2 usage error.

# shellcheck source=tests/scripts/tls-common.sh
source "$(dirname "$0")/tls-common.sh"
[[ $# -ge 2 ]] || usage
cd "$OLDPWD"
ours=$(absolute "$1")
others=()
for other in "${@:2}"; do
  other=$(absolute "$other")
  others+=("$other")
done
cd "$folder"

authority ca
for name in m1 m2 m3; do
  issue $name /CN=$name ca 'subjectAltName=DNS:localhost,IP:127.0.0.1
extendedKeyUsage=serverAuth,clientAuth'
done
version() { "$1" --version | sed -n 's/^etcd Version: \([0-9]*\.[0-9]*\)\..*/\1/p'; }

declare -A client=() peer=() program=()
run() { # member, program, initial cluster, state
  program[$1]=$2
  member "$1" "$2" "${client[$1]}" "${peer[$1]}" --name "$1" --data-dir "$1.etcd" \
    --initial-cluster "$3" --initial-cluster-state "$4" \
    --cert-file "$1.crt" --key-file "$1.key" --client-cert-auth --trusted-ca-file ca.crt \
    --peer-cert-file "$1.crt" --peer-key-file "$1.key" --peer-client-cert-auth --peer-trusted-ca-file ca.crt \
    --snapshot-count 50 --snapshot-catchup-entries 10
}
ctl() { # member, arguments
  "$etcdctl" --endpoints "${client[$1]}" --cacert ca.crt --cert m1.crt --key m1.key "${@:2}"
}
join() { # member, program: by the member m1
  local cluster=m1=${peer[m1]} name
  for name in "${!program[@]}"; do [[ $name == m1 ]] || cluster+=,$name=${peer[$name]}; done
  within 30 ctl m1 member add "$1" --peer-urls "${peer[$1]}" || die "m1 does not add $1"
  run "$1" "$2" "$cluster,$1=${peer[$1]}" existing
  started "$1" ctl "$1" endpoint health
}
puts() { # member, text
  for key in 1 2 3 4 5 6 7 8 9; do ctl "$1" put "$2/$key" "$2" >/dev/null || die "$1 refuses a put"; done
}
id() { ctl m1 member list | sed -n "s/^\([0-9a-f]*\), [a-z]*, $1, .*/\1/p"; }
leads() { # member
  ctl "$1" endpoint status --write-out fields |
    awk '/^"MemberID"/ { id = "x" $3 } /^"Leader"/ { leader = "x" $3 } END { exit id != leader }'
}
leader() { for name in m1 m2 m3; do if leads $name; then echo $name; fi; done; }
are_equal() {
  local hashes
  hashes=$(for name in m1 m2 m3; do ctl $name endpoint hashkv | cut -d, -f2-; done)
  [[ $(wc -l <<<"$hashes") -eq 3 && $(sort -u <<<"$hashes" | wc -l) -eq 1 ]]
}
compare() { # description
  within 20 are_equal || die "$1: different hashes: $(for name in m1 m2 m3; do ctl $name endpoint hashkv; done)"
  echo "ok $1: equal hashes"
}

begin() { # program of m1, program of m2 if both begin together
  program=()
  for name in m1 m2 m3; do
    free_port; client[$name]=https://127.0.0.1:$port
    free_port; peer[$name]=https://127.0.0.1:$port
  done
  local cluster=m1=${peer[m1]}${2:+,m2=${peer[m2]}}
  run m1 "$1" "$cluster" new
  [[ $# -eq 1 ]] || run m2 "$2" "$cluster" new
  for name in "${!program[@]}"; do started "$name" ctl "$name" endpoint health; done
  for round in 1 2 3 4 5 6 7 8; do puts m1 "first/$round"; done
}
finish() { # description
  local name before
  compare "$1"
  for name in m3 m2 m1; do
    before=$(leader)
    [[ $before == "$name" ]] || ctl "$before" move-leader "$(id $name)" >/dev/null || die "$before does not hand over"
    within 10 leads $name || die "$name does not lead"
    for through in m1 m2 m3; do puts $through "under-$name/$through"; done
    compare "$1, led by $name, $(description "${program[$name]}")"
  done
  for name in m1 m2 m3; do stop $name; done
  rm -rf m?.etcd m?.log
}
description() { if [[ $1 == "$ours" ]]; then echo detcd; else echo "etcd $(version "$1")"; fi; }

for other in "${others[@]}"; do
  etcdctl=$(dirname "$other")/etcdctl
  label=$(description "$other")
  begin "$other"
  join m2 "$other"
  join m3 "$ours"
  finish "detcd joins $label"

  if [[ $(version "$other") == "$(version "$ours")" ]]; then
    begin "$ours"
    join m2 "$other"
  else
    # An older member joins no cluster that began with a newer version.
    begin "$ours" "$other"
  fi
  join m3 "$other"
  finish "$label joins detcd"
done
