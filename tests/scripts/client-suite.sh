#!/usr/bin/env bash
# Runs the test suite of the Rust crate etcd-client against the etcd of `jepsen-like serve`.
#
#   client-suite.sh [SERVE OPTION]... [-- [TEST OPTION]...]
#   client-suite.sh --faults slow
#   client-suite.sh --seed 7 -- test_watch
#
# Most of these tests make each call once, and fail if it does. `--faults slow` only delays responses. The crate version
# comes from tests/clients/rust. Uses etcd, etcdctl and jepsen-like from target/release, or from $BIN.
#
# Exit codes: 0 success, 1 `serve` found a client mistake, 2 nothing could run, 3 tests failed.
set -euo pipefail

root=$(cd "$(dirname "$0")/../.." && pwd)
bin=$(cd "${BIN:-"$root/target/release"}" && pwd) || exit 2
clients=$root/tests/clients/rust/Cargo.toml
scratch=$root/target/client-suite
suite=$scratch/etcd-client

fail() { echo "client-suite: $*" >&2; exit 2; }
for program in "$bin/etcd" "$bin/etcdctl" "$bin/jepsen-like"; do [[ -x $program ]] || fail "no program $program"; done
options=()
while [[ $# -gt 0 && $1 != -- ]]; do options+=("$1"); shift; done
[[ $# -eq 0 ]] || shift

# The crate contains its tests.
manifest=$(cargo metadata --locked --format-version 1 --manifest-path "$clients" |
  grep -o '"manifest_path":"[^"]*/etcd-client-[0-9][^"/]*/Cargo.toml"' | cut -d '"' -f 4) ||
  fail "cargo cannot fetch the crate"
rm -rf "$suite"
mkdir -p "$scratch"
cp -r "$(dirname "$manifest")" "$suite"
printf '\n[workspace]\n' >>"$suite/Cargo.toml"
# The tests have a fixed address. The compiler takes it from the environment instead.
mapfile -t files < <(grep -rl '"localhost:2379"' "$suite/tests")
[[ ${#files[@]} -gt 0 ]] || fail "$suite/tests has no tests with the address localhost:2379"
sed -i 's|"localhost:2379"|env!("SUITE_ENDPOINT")|g' "${files[@]}"

PROTOC=$(cargo run --quiet --locked --manifest-path "$clients" --target-dir "$root/target/clients/rust" \
  --package protoc) || fail "cargo cannot build protoc"
export PROTOC CARGO_TARGET_DIR=$scratch/target
# Compiles the dependencies before etcd starts.
SUITE_ENDPOINT=none cargo test --quiet --manifest-path "$suite/Cargo.toml" --test '*' --no-run ||
  fail "the suite does not build"

# The tests of tokens wait for four seconds until one expires.
printf '#!/bin/sh\nexec "%s/etcd" --auth-token-ttl=3 "$@"\n' "$bin" >"$scratch/etcd"
chmod +x "$scratch/etcd"
# The tests expect a root user, and turn authentication on and off, so one runs at a time. test_move_leader expects that its
# only endpoint leads.
# shellcheck disable=SC2016 # the inner shell expands them
exec "$bin/jepsen-like" serve --etcd "$scratch/etcd" "${options[@]}" -- bash -c '
  { "$0/etcdctl" user add root:rootpwd && "$0/etcdctl" user grant-role root root; } >/dev/null || exit 2
  endpoint=${ETCD_ENDPOINTS%%,*}
  SUITE_ENDPOINT=${endpoint#http://} exec cargo test --quiet --manifest-path "$1" --test "*" --no-fail-fast -- \
    --test-threads 1 --skip test_move_leader "${@:2}"' "$bin" "$suite/Cargo.toml" "$@"
