#!/usr/bin/env bash
# Runs etcd and detcd alternately on one data directory, and compares HashKV and users after every start.
#
#   directories-both-ways.sh ETCD_BIN_DIR [DETCD_BIN_DIR]      etcd 3.6 or 3.7; default target/debug
#
# The directory is created by detcd, with and without snapshots, and by etcd. For an older version of etcd, the cluster is
# downgraded first. Uses a temporary directory and free loopback ports.

# shellcheck source=tests/scripts/common.sh
source "$(dirname "$0")/common.sh"
[[ $# -eq 1 || $# -eq 2 ]] || usage
here=$(cd "$(dirname "$0")/../.." && pwd)
real=$(cd "$1" && pwd)
ours=$(cd "${2:-$here/target/debug}" && pwd)
free_port; client=http://127.0.0.1:$port
free_port; peer=http://127.0.0.1:$port
cd "$folder"

version() { "$1/etcd" --version | sed -n 's/^etcd Version: \([0-9]*\.[0-9]*\)\..*/\1/p'; }
ctl=("$ours/etcdctl" --endpoints "$client")

serve() { # folder of binaries, data directory
  member etcd "$1/etcd" "$client" "$peer" --data-dir "$2" --snapshot-count 50 --snapshot-catchup-entries 10
  started etcd "${ctl[@]}" --command-timeout 1s endpoint health
}
state() { "${ctl[@]}" endpoint hashkv | cut -d, -f2; "${ctl[@]}" user list; }
puts() { for key in $(seq "$1"); do "${ctl[@]}" put "k$((key % 30))" "$2 $key" >/dev/null; done; }
lower() { # downgrades the data directory to the version of etcd
  [[ $(version "$real") != $(version "$ours") ]] || return 0
  until curl -sf "$client/version" | grep -q "\"storage\":\"$(version "$ours")"; do sleep 0.2; done
  "${ctl[@]}" downgrade enable "$(version "$real")" >/dev/null
  until curl -sf "$client/version" | grep -q "\"storage\":\"$(version "$real")"; do sleep 0.2; done
}
turn() { # folder of binaries, data directory, label
  local before=$expected
  serve "$1" "$2"
  [[ $(state) == "$before" ]] || die "$3: $(state) instead of $before"
  puts 20 "$3"
  expected=$(state)
  stop etcd
  echo "ok $3"
}

for count in 5 180; do
  serve "$ours" "ours-$count"
  "${ctl[@]}" user add alice:secret >/dev/null
  puts "$count" first
  lower
  expected=$(state)
  stop etcd
  for round in 1 2; do
    turn "$real" "ours-$count" "directory of detcd after $count puts, served by etcd, round $round"
    turn "$ours" "ours-$count" "the same, served by detcd, round $round"
  done
done
serve "$real" theirs
"${ctl[@]}" user add alice:secret >/dev/null
puts 120 first
expected=$(state)
stop etcd
turn "$ours" theirs "directory of etcd, served by detcd"
serve "$real" theirs/before-import
[[ $("${ctl[@]}" get k0 --print-value-only) == "first 120" ]] || die "etcd does not continue with its original files"
stop etcd
echo "ok original files of etcd, served by etcd"
