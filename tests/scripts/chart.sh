#!/usr/bin/env bash
# Renders the Helm chart with many settings, and checks the manifests.
#
#   chart.sh                                                  needs helm
#
# With VALIDATE, a command such as `kubeconform -strict -ignore-missing-schemas`, that command reads all manifests, too. Exit
# codes: 0 all as expected, 1 a failure.
set -euo pipefail

chart=$(cd "$(dirname "$0")/../.." && pwd)/packaging/helm/etcd
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
failures=0

fail() { echo "FAIL $*" >&2; failures=$((failures + 1)); }
render() { # arguments of helm
  if ! helm template etcd "$chart" --namespace default "$@" >"$folder/manifests" 2>"$folder/errors"; then
    cat "$folder/errors" >>"$folder/manifests"
    return 1
  fi
  [[ -z ${VALIDATE:-} ]] || $VALIDATE "$folder/manifests" || fail "$VALIDATE: $*"
}
has() { # text, with any spaces at the ends of lines, in the manifests; arguments of helm
  local text=$1
  shift
  render "$@" || fail "helm template $*: $(cat "$folder/errors")"
  tr -s ' \n' ' ' <"$folder/manifests" | grep --quiet --fixed-strings -- "$text" || fail "helm template $* has no '$text'"
}
lacks() { ! grep --quiet --fixed-strings -- "$1" "$folder/manifests" || fail "the manifests have '$1'"; }
refuses() { # text of the error; arguments of helm
  local text=$1
  shift
  if render "$@"; then fail "helm template $* succeeds"; fi
  grep --quiet --fixed-strings -- "$text" "$folder/errors" || fail "helm template $*: $(cat "$folder/errors")"
}

helm lint --quiet --strict "$chart" || fail "helm lint"
has 'maxUnavailable: 1'
lacks 'kind: CronJob'
lacks 'kind: ServiceAccount'

# Settings of etcd
has 'max-txn-ops: "256"' --set 'extraArgs={--max-txn-ops=256,--enable-pprof}'
has 'enable-pprof: "true"' --set 'extraArgs={--max-txn-ops=256,--enable-pprof}'
has 'quota-backend-bytes: 8589934592' --set config.quota-backend-bytes=8589934592
refuses 'set --peer-cert-file by tls.secret' --set 'extraArgs={--peer-cert-file=/x}'

# The archive
lacks 'envFrom'
has 'archive: s3://backups/prod' --set archive.url=s3://backups/prod,archive.secret=cloud
has 'envFrom: - secretRef: { name: "cloud" }' --set archive.url=s3://backups/prod,archive.secret=cloud
lacks 'archive-key' --set archive.url=s3://backups/prod
has 'archive-key-file: /etc/etcd/archive/key' --set archive.url=s3://backups/prod,archive.keySecret=age
has 'secretName: "age"' --set archive.url=s3://backups/prod,archive.keySecret=age
has 'archive-key-file: /x' --set 'archive.url=s3://backups/prod,extraArgs={--archive-key-file=/x}'
refuses 'archive.keySecret needs archive.url' --set archive.keySecret=age

# Memory: a quota of 2 GiB unless there is another one
has 'memory: 6400Mi'
has 'memory: 24832Mi' --set config.quota-backend-bytes=8589934592
has 'memory: 24832Mi' --set 'extraArgs={--quota-backend-bytes=8589934592}'
lacks WARNING
has 'limits: memory: 2Gi' --set resources.limits.memory=2Gi
has 'needs a memory limit of 6400Mi. With 2Gi, NOSPACE' --set resources.limits.memory=2Gi
has 'With 500M, NOSPACE' --set resources.limits.memory=500M
has 'limits: cpu: 2 memory: 6400Mi' --set resources.limits.cpu=2
has 'resources: requests' --set resources.limits=null
lacks 'limits:'

# Fields of pods
cat >"$folder/values.yaml" <<'END'
affinity: { podAntiAffinity: { requiredDuringSchedulingIgnoredDuringExecution: [{ topologyKey: rack, labelSelector: {} }] } }
nodeSelector: { disk: fast }
tolerations: [{ key: etcd, operator: Exists }]
topologySpreadConstraints: [{ maxSkew: 2, topologyKey: zone, whenUnsatisfiable: DoNotSchedule }]
priorityClassName: system-cluster-critical
podAnnotations: { note: "1" }
podLabels: { team: storage }
podSecurityContext: { fsGroup: 1000 }
securityContext: { readOnlyRootFilesystem: false }
imagePullSecrets: [{ name: registry }]
serviceAccount: { create: true, annotations: { role: reader } }
podDisruptionBudget: { maxUnavailable: 2 }
extraEnv: [{ name: RUST_BACKTRACE, value: "1" }]
extraVolumes: [{ name: audit, emptyDir: {} }]
extraVolumeMounts: [{ name: audit, mountPath: /var/log/etcd }]
replicas: 5
snapshots: { schedule: "0 */6 * * *", keep: 7 }
tls: { secret: certificates }
monitoring: { serviceMonitor: true, rules: true, dashboard: true }
END
while read -r text; do
  has "$text" --values "$folder/values.yaml"
done <<'END'
topologyKey: rack
nodeSelector: disk: fast
tolerations: - key: etcd operator: Exists
topologySpreadConstraints: - labelSelector: matchLabels: app.kubernetes.io/instance: etcd
priorityClassName: system-cluster-critical
note: "1"
team: storage
fsGroup: 1000
readOnlyRootFilesystem: false
imagePullSecrets: - name: registry
serviceAccountName: etcd
annotations: role: reader
maxUnavailable: 2
- name: RUST_BACKTRACE value: "1"
- emptyDir: {} name: audit
- mountPath: /var/log/etcd name: audit
schedule: "0 */6 * * *"
keep-snapshots, /snapshots, "7"
claimName: etcd-snapshots
END
has 'claimName: other' --set 'snapshots.schedule=@daily,snapshots.existingClaim=other'
lacks 'kind: PersistentVolumeClaim'
has 'kind: StatefulSet' --set podDisruptionBudget.enabled=false
lacks 'kind: PodDisruptionBudget'

# The script of the snapshots
mkdir "$folder/snapshots"
touch "$folder/snapshots/"{2025-01-0{1,2,3}T00-00-00Z.db,other}
echo data >"$folder/snapshots/new"
sh "$chart/files/keep-snapshots.sh" "$folder/snapshots" 2
kept=$(cd "$folder/snapshots" && echo *)
[[ $kept == "2025-01-03T00-00-00Z.db "*"Z.db other" && $(wc -w <<<"$kept") == 3 ]] || fail "kept snapshots: $kept"

# The values that `helm upgrade --reuse-values` keeps from the first version of the chart
render
cp "$folder/manifests" "$folder/expected"
render --set extraArgs=null,snapshots=null,podDisruptionBudget=null,serviceAccount=null,priorityClassName=null,affinity=null \
  --set topologySpreadConstraints=null,podLabels=null,podSecurityContext=null,securityContext=null,extraEnv=null \
  --set extraVolumes=null,extraVolumeMounts=null,archive=null
diff "$folder/expected" "$folder/manifests" >&2 || fail "values that an older chart lacks"

((failures == 0)) && echo "chart: ok"
