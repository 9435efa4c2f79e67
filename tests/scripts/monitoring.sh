#!/usr/bin/env bash
# Checks the alerts and panels of docs/examples and of etcd's mixin: with promtool, and then with a Prometheus that scrapes
# three members of detcd and three of etcd during faults.
#
#   ETCD_MIXIN=DIR monitoring.sh OUR_ETCD REAL_ETCD      DIR: contrib/mixin of etcd's source
#
# Needs prometheus, promtool, jsonnet, strace and PyYAML, and etcdctl beside REAL_ETCD. KEEP=1 keeps the logs.
# Use a release build: on a busy machine, a debug build is slow enough to raise the latency alerts.

# shellcheck source=tests/scripts/common.sh
source "$(dirname "$0")/common.sh"
(($# == 2)) || usage
skip() {
  [[ -z ${DETCD_REQUIRE_TOOLS+set} ]] || die "$1"
  echo "skipped: $1" | tee -a "${DETCD_SKIP_LOG:-/dev/null}" >&2
  exit 0
}
tests=$(dirname "$this")/../monitoring

command -v promtool >/dev/null || skip "promtool is not installed"
promtool test rules "$tests/alerts.yml"

[[ -n ${ETCD_MIXIN:-} ]] || skip "the live check needs ETCD_MIXIN, the directory contrib/mixin of etcd's source"
need prometheus jsonnet strace python3
cp -R "$ETCD_MIXIN" "$folder/mixin"
chmod -R u+w "$folder/mixin"
# The queries need only these two functions of Grafonnet, which would have to be downloaded.
echo '{ query: { prometheus: { new(source, expr): { expr: expr }, withLegendFormat(format): {} } } }' \
  >"$folder/mixin/dashboards/g.libsonnet"
jsonnet -J "$folder/mixin" -m "$folder" "$tests/mixin.jsonnet" >/dev/null
promtool check rules "$folder/alerts.json"
for _ in {1..19}; do free_port; done
python3 -B "$tests/live.py" "$folder" "$(absolute "$1")" "$(absolute "$2")" "${ports[@]}"
