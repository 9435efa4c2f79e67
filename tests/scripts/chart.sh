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
  if ! helm template "${release:-etcd}" "$chart" --namespace default "$@" >"$folder/manifests" 2>"$folder/errors"; then
    cat "$folder/errors" >>"$folder/manifests"
    return 1
  fi
  [[ -z ${VALIDATE:-} ]] || $VALIDATE "$folder/manifests" || fail "$VALIDATE: $*"
}
has() { # text, with any spaces at the ends of lines, in the manifests; arguments of helm
  local text=$1
  shift
  render "$@" || fail "helm template $*: $(cat "$folder/errors")"
  tr -s ' \n' ' ' <"$folder/manifests" | grep --fixed-strings -- "$text" >/dev/null || fail "helm template $* has no '$text'"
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
has 'client-limits.json: | {}'
checksum=$(grep --only-matching 'checksum/config: .*' "$folder/manifests")
has "$checksum" --set clientLimits.default.watchers=5
has 'client-limits.json: | { "default": { "watchers": 5 } }' --set clientLimits.default.watchers=5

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

# The schema
for typo in replicaCount storage.sise restore.archive.tme resources.limit auth.password; do
  refuses "${typo##*.}" --set "$typo=5"
done
refuses image --set image.tag=x
refuses replicas --set replicas=-1
has 'replicas: 5' --set-string replicas=5 --set global.team=a,enabled=true,podDisruptionBudget.maxUnavailable=34%
has 'kind: StatefulSet' --set config=null,resources=null,tls=null,monitoring=null,storage.className=null

# Membership
has '{"generation":0,"peerURL":"http://etcd-{ordinal}.etcd-members.default.svc:2380","replicas":5,"survivor":null}' --set replicas=5
lacks 'component: join'
has 'pods-file: /etc/etcd/config/pods.json' --set replicas=1,config.archive-restore=false
has 'pre-upgrade,pre-rollback' --set serviceAccount.create=true --show-only templates/resize.yaml
lacks serviceAccountName
has 'replicas: 0' --set replicas=0
lacks resize
for manual in membership.managed=false image=registry:5000/detcd:v0.1.0 image=detcd/etcd:3.7.1-detcd.0.1.0 config.archive-restore=true \
  config.wal-dir=/wal config.discovery-srv=example.com 'extraArgs={--force-new-cluster}'; do
  has 'name: etcd-3-join-' --set "replicas=4,$manual"
  lacks pods.json
  lacks resize
done
refuses 'initialReplicas is larger' --set replicas=1,membership.managed=false

# Restore
snapshot=restore.generation=1,restore.snapshot.file=a.db
archive=restore.generation=1,restore.archive.url=s3://backups/prod
survivor=restore.generation=1,restore.survivor=0
has 'claimName: "etcd-snapshots"' --set $snapshot
has 'initContainers: - name: restore' --set $snapshot,auth.secret=root
has '- s3://backups/prod - --key-file=/etc/etcd/archive/key - --revision=12345678901' \
  --set $archive,archive.keySecret=age --set-json restore.archive.revision=12345678901
lacks archive-key-file
has '- s3://b/p - --archive-cacert=/ca - --time=2026-12-21 10:15' --values "$folder/values.yaml" \
  --set 'archive.url=s3://b/p,config.archive-cacert=/ca,restore.generation=1,restore.archive.time=2026-12-21 10:15'
has '"survivor":0' --set $survivor
lacks 'component: restore'
has '"survivor":null' --set $snapshot,restore.survivor=4,restore.generation=0
lacks 'component: restore'
refuses 'but has none' --set restore.generation=1
has '"replaced":2' --set restore.generation=1,restore.replaced=2
has '"discard":"1f@7+2e@8"' --set restore.discard=1f@7+2e@8
has '"auth":true' --set auth.secret=root
refuses 'discard' --set restore.discard=all
refuses 'but has snapshot and survivor' --set $snapshot,$survivor
refuses 'needs restore.generation' --set restore.survivor=0
refuses 'less than replicas' --set $survivor,restore.survivor=3
refuses 'needs restore.snapshot.file' --set restore.generation=1,restore.snapshot.claim=a
refuses 'needs managed membership, but wal-dir is set' --set $snapshot,config.wal-dir=/wal

# Scaling and restoring restart no pod; a change between managed and manual membership does.
pod_template() { render --show-only templates/statefulset.yaml "$@" && sed -n '/^  template:/,$p' "$folder/manifests"; }
template=$(pod_template)
for values in replicas=1 replicas=5 $snapshot $archive $survivor auth.secret=root; do
  [[ $(pod_template --set "$values") == "$template" ]] || fail "$values changes the pod template"
done
[[ $(pod_template --set membership.managed=false) != "$template" ]] || fail "membership.managed restarts no pod"

# Root password and NetworkPolicy
for file in snapshots test; do
  has 'name: "root", key: "pw"' --set auth.secret=root,auth.key=pw,snapshots.schedule=@daily --show-only "templates/$file.yaml"
done
has 'value: backup:pw' --show-only templates/snapshots.yaml \
  --set 'auth.secret=root,snapshots.schedule=@daily,snapshots.extraEnv[0].name=ETCDCTL_USER,snapshots.extraEnv[0].value=backup:pw'
lacks ETCDCTL_PASSWORD
has '[{ port: 2379 }] from: [{"podSelector":{}}]' --set networkPolicy.enabled=true

# Every job has resources, the labels that the NetworkPolicy admits, and a valid name.
count() { grep --count --extended-regexp -- "$1" "$folder/manifests"; }
for values in $snapshot membership.managed=false; do
  for length in 37 47 53; do
    release=$(printf "a%0$((length - 1))d" 0) has 'kind: Job' --values "$folder/values.yaml" --set "auth.secret=root,$values"
    awk '/^kind:/ { limit = /StatefulSet|CronJob/ ? 52 : 63 } /^  name:/ && length($2) > limit { print; exit 1 }' "$folder/manifests" ||
      fail "a name is too long for a release name of $length characters"
  done
  # The two claims have resources, too.
  (($(count '^ +image:') + 2 == $(count '^ +resources:'))) || fail "$values: a container has no resources"
  (($(count restartPolicy) == $(count 'name: etcd-job'))) || fail "$values: a job lacks its labels"
done
longest=$(printf 'a%046d' 0)
release=$longest has "serviceName: $longest-etcd-members"

# The script of the snapshots
mkdir "$folder/snapshots"
touch "$folder/snapshots/"{2025-01-0{1,2,3}T00-00-00Z.db,other}
echo data >"$folder/snapshots/new"
sh "$chart/files/keep-snapshots.sh" "$folder/snapshots" 2 >"$folder/names"
[[ $(head -n 1 "$folder/names") == 2025-01-03T00-00-00Z.db ]] || fail "listed snapshots: $(cat "$folder/names")"
kept=$(cd "$folder/snapshots" && echo *)
[[ $kept == "2025-01-03T00-00-00Z.db "*"Z.db other" && $(wc -w <<<"$kept") == 3 ]] || fail "kept snapshots: $kept"

# The values that `helm upgrade --reuse-values` keeps from the first version of the chart
render
cp "$folder/manifests" "$folder/expected"
render --set extraArgs=null,snapshots=null,podDisruptionBudget=null,serviceAccount=null,priorityClassName=null,affinity=null \
  --set topologySpreadConstraints=null,podLabels=null,podSecurityContext=null,securityContext=null,extraEnv=null \
  --set extraVolumes=null,extraVolumeMounts=null,archive=null,membership=null,restore=null,auth=null,networkPolicy=null,jobs=null
diff "$folder/expected" "$folder/manifests" >&2 || fail "values that an older chart lacks"

((failures == 0)) && echo "chart: ok"
