#!/bin/sh
# Names the new, checked snapshot after its time, and removes all but the newest ones.
#
#   keep-snapshots.sh FOLDER NUMBER
set -eu
cd "$1"
mv new "$(date -u +%Y-%m-%dT%H-%M-%SZ).db"
set -- "$2" ????-??-??T??-??-??Z.db
keep=$1
shift
# Their names sort by time.
while [ $# -gt "$keep" ]; do
    rm -- "$1"
    shift
done
# The job's log is the place to look up a name for restore.snapshot.file.
printf '%s\n' "$@"
