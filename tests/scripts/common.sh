# shellcheck shell=bash
# Functions for the scripts that start servers: a temporary directory, free ports, processes. Sourced, not run.
#
# On exit, the script's processes are killed and the directory is removed; KEEP=1 keeps it.
set -euo pipefail
export LC_ALL=C

die() { echo "$(basename "$0" .sh): $*" >&2; exit "${die_code:-1}"; }
absolute() { # program
  [[ -x $1 ]] || die "no program $1"
  (cd "$(dirname "$1")" && echo "$PWD/$(basename "$1")")
}
this=$(realpath "$0")
usage() { sed -n '2,/^$/s/^# \{0,1\}//p' "$this" >&2; exit 2; }
need() { # programs
  local program
  for program in "$@"; do command -v "$program" >/dev/null || die "no program $program"; done
}

folder=$(mktemp -d)
declare -A process=() # name: process id
# shellcheck disable=SC2317,SC2329 # called by trap
clean_up() {
  for name in "${!process[@]}"; do stop "$name"; done
  if [[ -n ${KEEP:-} ]]; then echo "the files are in $folder" >&2; else rm -rf "$folder"; fi
}
trap clean_up EXIT
trap 'exit 2' INT TERM

# The launcher of crates/test-cluster. On a machine without cargo, TEST_CLUSTER names a build of it.
launcher=${TEST_CLUSTER:-$(cd "$(dirname "$this")/../.." && cargo build --quiet --locked --package detcd-test-cluster &&
  absolute "${CARGO_TARGET_DIR:-target}/debug/test-cluster")}

ports=()
free_port() { # sets $port, each time to another port that is free on loopback
  port=$("$launcher" port)
  if [[ " ${ports[*]-} " == *" $port "* ]]; then free_port; else ports+=("$port"); fi
}

start() { # name, program and its arguments; the output is appended to NAME.log
  local name=$1
  shift
  "$@" >>"$folder/$name.log" 2>&1 &
  process[$name]=$!
}
started() { # name, command that succeeds once it serves
  if ! within 30 eval "! runs $1 || ${*:2}" || ! runs "$1"; then
    die "$1 does not serve: $(tail -n 3 "$folder/$1.log")"
  fi
}
runs() { kill -0 "${process[$1]}" 2>/dev/null; }
stop() { # name
  kill "${process[$1]}" 2>/dev/null || true
  wait "${process[$1]}" 2>/dev/null || true
  unset "process[$1]"
}
within() { # seconds, command: repeats the command until it succeeds
  local end=$((SECONDS + $1))
  shift
  until "$@" >/dev/null 2>&1; do
    ((SECONDS < end)) || return 1
    sleep 0.1
  done
}
member() { # name, program, client URL, peer URL, more flags: starts etcd with its data in the folder NAME
  start "$1" "$launcher" member "$2" "$folder/$1" "${@:3}"
}
