#!/usr/bin/env bash
# Exchanges snapshots and data directories between detcd and etcd 3.5, and compares HashKV after every step.
#
#   snapshots-both-ways.sh [DETCD_BIN_DIR]      with jepsen-like; default target/debug
#
# Steps: detcd restores a snapshot of etcd, for itself and for etcd; etcd restores it for detcd; detcd imports the data
# directory of etcd; etcd restores a snapshot of detcd. Then a detcd member joins an etcd member, and an etcd continues with
# the joined member's data directory.
# Leases and users must be preserved. Uses a temporary directory and free loopback ports. Downloads etcd 3.5.1.

# shellcheck source=tests/scripts/common.sh
source "$(dirname "$0")/common.sh"
here=$(cd "$(dirname "$0")/../.." && pwd)
ours=$(cd "${1:-$here/target/debug}" && pwd)
real=$("$ours/jepsen-like" fetch-etcd 3.5.1)
free_port; client=http://127.0.0.1:$port
free_port; peer=http://127.0.0.1:$port
cd "$folder"

serve() { # binary, data directory, more flags
  member etcd "$1" "$client" "$peer" --data-dir "$2" "${@:3}"
  started etcd curl -sf "$client/health"
}
hash() { "$ours/etcdctl" --endpoints "$client" endpoint hashkv | cut -d, -f2; }
same() { # the step
  local now
  now=$(hash)
  [[ $now == "$expected" ]] || die "$1: HashKV is $now, not $expected"
  echo "ok $1"
}
cluster=(--initial-cluster "default=$peer" --initial-advertise-peer-urls "$peer")

serve "$real/etcd" first
for key in $(seq 200); do "$real/etcdctl" --endpoints "$client" put "k$((key % 70))" "value $key" >/dev/null; done
"$real/etcdctl" --endpoints "$client" del k3 >/dev/null
"$real/etcdctl" --endpoints "$client" compact 150 >/dev/null
"$real/etcdctl" --endpoints "$client" user add alice:secret >/dev/null
expected=$(hash)
"$ours/etcdctl" --endpoints "$client" snapshot save saved >/dev/null
stop etcd

"$ours/etcdutl" snapshot restore saved --data-dir by-us "${cluster[@]}" --keep-revisions 2>/dev/null
cp -r by-us by-us-for-real
serve "$ours/etcd" by-us && same "snapshot of etcd, restored and served by detcd" && stop etcd
serve "$real/etcd" by-us-for-real && same "snapshot of etcd, restored by detcd, served by etcd" && stop etcd
"$real/etcdutl" snapshot restore saved --data-dir by-real "${cluster[@]}" 2>/dev/null
serve "$ours/etcd" by-real && same "snapshot of etcd, restored by etcd, served by detcd" && stop etcd
"$ours/etcdutl" import --from-data-dir first --data-dir imported 2>/dev/null
serve "$ours/etcd" imported && same "data directory of etcd, imported and served by detcd" && stop etcd

# Prints leases and users, which HashKV does not cover.
others() { "$ours/etcdctl" --endpoints "$client" lease list; "$ours/etcdctl" --endpoints "$client" user list; }
serve "$ours/etcd" imported --snapshot-count 50
ctl=("$real/etcdctl" --endpoints "$client")
lease=$("${ctl[@]}" lease grant 6000 | cut -d' ' -f2)
for key in $(seq 200); do "${ctl[@]}" put "k$((key % 90))" "ours $key" --lease "$lease" >/dev/null; done
"${ctl[@]}" compact 300 >/dev/null
expected=$(hash) beside=$(others)
"${ctl[@]}" snapshot save ours >/dev/null 2>&1
stop etcd
both() { same "$1" && [[ $(others) == "$beside" ]] || die "$1: leases or users differ: $(others)"; }
"$real/etcdutl" snapshot status ours -w table
"$real/etcdutl" snapshot restore ours --data-dir ours-by-real "${cluster[@]}" 2>/dev/null
serve "$real/etcd" ours-by-real && both "snapshot of detcd, restored and served by etcd"

free_port; joined=http://127.0.0.1:$port
free_port; second=http://127.0.0.1:$port
"${ctl[@]}" member add joined --peer-urls "$second" >/dev/null
join() { # binary, more flags
  member joined "$1" "$joined" "$second" --name joined --initial-cluster-state existing \
    --initial-cluster "default=$peer,joined=$second" "${@:2}"
  started joined "$real/etcdctl" --endpoints "$joined" --command-timeout 1s endpoint health
}
join "$ours/etcd" --snapshot-count 50
for key in $(seq 200); do "${ctl[@]}" put "k$((key % 90))" "both $key" >/dev/null; done
expected=$(hash) client=$joined && both "a detcd member in a cluster with etcd"
stop joined
join "$real/etcd" && both "data directory of detcd, served by etcd"
