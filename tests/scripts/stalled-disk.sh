#!/usr/bin/env bash
# Stalls the disk of the leader of three members under load. Another member must become leader soon, and the old leader must
# recover once its disk responds again.
#
#   stalled-disk.sh [ROUNDS]      default 5
#
# A preloaded library, compiled here with cc, blocks fsync and fdatasync of one member. Uses etcd and etcdctl from
# target/release, or from $BIN. Exit codes: 0 success, 1 a failure, 2 usage error. KEEP=1 keeps the data directories.

# shellcheck source=tests/scripts/common.sh
source "$(dirname "$0")/common.sh"
[[ ${1:-5} =~ ^[1-9][0-9]*$ ]] || usage
rounds=${1:-5} timeout=30
bin=${BIN:-"$(cd "$(dirname "$0")/../.." && pwd)/target/release"}
need "$bin/etcd" "$bin/etcdctl" cc
# A member whose disk is stalled does not end.
trap 'rm -f "$folder"/stall.*; clean_up' EXIT

cc -shared -fPIC -o "$folder/slow.so" -x c - -ldl <<'C'
#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdlib.h>
#include <unistd.h>
static void wait_while_stalled(void) {
  const char *stalled = getenv("STALLED_WHILE_EXISTS");
  while (stalled && access(stalled, F_OK) == 0) usleep(10000);
}
int fdatasync(int file) {
  wait_while_stalled();
  return ((int (*)(int))dlsym(RTLD_NEXT, "fdatasync"))(file);
}
int fsync(int file) {
  wait_while_stalled();
  return ((int (*)(int))dlsym(RTLD_NEXT, "fsync"))(file);
}
C

for _ in 1 2 3 4 5 6; do free_port; done
initial='' endpoints=''
for m in 0 1 2; do
  initial+="${initial:+,}m$m=http://127.0.0.1:${ports[2 * m]}"
  endpoints+="${endpoints:+,}127.0.0.1:${ports[2 * m + 1]}"
done
for m in 0 1 2; do
  peer=http://127.0.0.1:${ports[2 * m]} client=http://127.0.0.1:${ports[2 * m + 1]}
  LD_PRELOAD=$folder/slow.so STALLED_WHILE_EXISTS=$folder/stall.$m \
    member "m$m" "$bin/etcd" "$client" "$peer" --name "m$m" --initial-cluster "$initial"
done
ctl() { "$bin/etcdctl" --endpoints "$endpoints" --command-timeout 2s "$@" 2>/dev/null; }
# until_done LABEL COMMAND...: repeats the command until it succeeds.
until_done() {
  within "$timeout" "${@:2}" || die "after $timeout s: no $1"
}
until_done "healthy members" ctl endpoint health

# Prints the leader, ignoring the member $1.
leader_except() {
  local m
  for m in 0 1 2; do
    [[ $m != "${1:-}" ]] || continue
    "$bin/etcdctl" --endpoints "127.0.0.1:${ports[2 * m + 1]}" --command-timeout 1s endpoint status 2>/dev/null |
      awk -F', ' -v m="$m" '$9 == "true" { print m }' || true
  done | grep .
}
healthy() { "$bin/etcdctl" --endpoints "127.0.0.1:${ports[2 * $1 + 1]}" endpoint health 2>/dev/null; }

milliseconds() { echo $(($(date +%s%N) / 1000000)); }

acked=0
for ((round = 1; round <= rounds; round++)); do
  old=$(leader_except) || die "there is no leader"
  # Requests to the old leader wait for its disk.
  others=$(for m in 0 1 2; do [[ $m == "$old" ]] || echo "127.0.0.1:${ports[2 * m + 1]}"; done | paste -sd ,)
  touch "$folder/stall.$old"
  began=$(milliseconds) slowest=0 puts=0
  until new=$(leader_except "$old"); do
    (($(milliseconds) < began + 1000 * timeout)) || die "after $timeout s m$old is still the leader"
    put_at=$(milliseconds)
    until_done "write" "$bin/etcdctl" --endpoints "$others" --command-timeout 2s put "round$round/$((puts += 1))" "$round"
    took=$(($(milliseconds) - put_at)) acked=$((acked + 1))
    ((took <= slowest)) || slowest=$took
  done
  echo "round $round: the disk of m$old stalled; m$new became leader after $(($(milliseconds) - began)) ms; the slowest of $puts writes took $slowest ms"
  rm "$folder/stall.$old"
  until_done "healthy m$old after the stall" healthy "$old"
done
found=$(ctl get --prefix round --keys-only | grep -c round)
[[ $found == "$acked" ]] || die "$acked writes were acknowledged, but $found exist"
