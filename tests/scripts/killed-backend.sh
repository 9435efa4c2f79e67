#!/usr/bin/env bash
# Kills a member with SIGKILL under writes and compactions. After each kill, bbolt checks a copy of member/snap/db, and
# etcd starts on a copy of the data directory and must have the same HashKV as the restarted member.
#
#   killed-backend.sh ETCD_BIN_DIR DETCD_BIN_DIR [KILLS]      default: 200 kills
#
# Uses a temporary directory and free loopback ports. Needs Go.

# shellcheck source=tests/scripts/common.sh
source "$(dirname "$0")/common.sh"
(($# >= 2)) || usage
need go curl timeout
real=$(cd "$1" && pwd) ours=$(cd "$2" && pwd) kills=${3:-200}
go build -C "$(dirname "$this")/../../crates/backend/judge" -o "$folder/judge"
free_port; client=http://127.0.0.1:$port
free_port; peer=http://127.0.0.1:$port
cd "$folder"

ctl() { "$ours/etcdctl" --endpoints "$client" "$@"; }
serve() { # name, directory of the program
  # Commits follow each other within an election timeout, so that many kills hit one.
  member "$1" "$2/etcd" "$client" "$peer" --heartbeat-interval 2 --election-timeout 10 --snapshot-count 500
  started "$1" curl -sf "$client/health"
  ctl get none >/dev/null
}
# shellcheck disable=SC2317,SC2329 # called by start
load() {
  local value revision quick=(timeout 0.3 "$ours/etcdctl" --endpoints "$client")
  while runs ours; do
    value=$(head -c $((RANDOM >> (RANDOM % 8))) /dev/urandom | base64 -w 0)
    revision=$({
      echo
      for key in {1..20}; do
        if ((RANDOM % 5)); then echo "put k$key-$((RANDOM % 20)) v$value"; else echo "del k$key-$((RANDOM % 20))"; fi
      done
      printf '\n\n'
    } | "${quick[@]}" txn -w fields | awk '/"Revision"/ && !seen++ { print $3 }') || continue
    ((RANDOM % 5)) || "${quick[@]}" compact "$revision" || true
  done
}

serve ours "$ours"
for kill in $(seq "$kills"); do
  start load load
  sleep "0.$((200 + RANDOM % 600))"
  { kill -9 "${process[ours]}" && stop ours; } 2>/dev/null || die "the member has exited: $(tail -n 3 ours.log)"
  wait "${process[load]}"
  unset 'process[load]'
  rm -rf copy
  cp -a ours copy
  cp ours/member/snap/db db
  ./judge db 4096 "$kill" >/dev/null || die "kill $kill: bbolt rejects member/snap/db"
  serve copy "$real"
  expected=$(ctl endpoint hashkv)
  stop copy
  serve ours "$ours"
  found=$(ctl endpoint hashkv)
  [[ $found == "$expected" ]] || die "kill $kill: HashKV is $found, and $expected in etcd"
done
compactions=$(grep -c 'compacted revision' load.log) || die "the load has failed: $(tail -n 3 load.log)"
if grep 'failed to read a snap file' ours.log; then die "the member has rejected its own file"; fi
echo "ok $kills kills, $compactions compactions, revision ${found##*, }"
