# The image from `cargo xtask package`, in a registry that the nodes can reach.
image: detcd:v0.2.0
imagePullSecrets: []

# The number of members. Change it with Helm, not with `kubectl scale`.
replicas: 3
membership:
  # The pods add, remove and replace members themselves. README.md lists settings that also turn this off.
  managed: true
# Only for manual membership: the cluster size at bootstrap, which must never change.
initialReplicas: 3

storage:
  # At least 3 x quota + 128 MB.
  size: 8Gi
  # Empty: the default storage class. fsync should take at most 10 ms.
  className: ""

resources:
  requests: { cpu: 250m, memory: 512Mi }
  # Without `memory` here, the chart derives a limit from the quota: see README.md.
  limits: {}

# Extra settings, as keys of etcd's configuration file.
config:
  auto-compaction-retention: 1h
# Extra flags, such as --max-txn-ops=256.
extraArgs: []
# Limits per client, such as {clients: {batch-job: {calls-per-second: 100}}}. A change restarts no pod.
clientLimits: {}

tls:
  # A Secret with ca.crt, tls.crt and tls.key (cert-manager's layout), for client and peer TLS. README.md lists the
  # required SANs. Empty: no TLS.
  secret: ""

auth:
  # A Secret with the password of the user root. A job creates that user and enables authentication, without which no pod is ready.
  secret: ""
  # The Secret's entry.
  key: password

# Restricts ingress. Only the members and the chart's jobs reach the peer port.
networkPolicy:
  enabled: false
  # `from` entries for the client port. Empty: all pods in the release's namespace.
  clients: []
  # `from` entries for the metrics port. Empty: all pods in all namespaces.
  metrics: []

# For the Prometheus operator and the Grafana sidecar.
monitoring:
  serviceMonitor: false
  rules: false
  dashboard: false

# Continuous backup with point-in-time recovery: see README.md.
archive:
  # s3://BUCKET/PATH, gs://BUCKET/PATH or az://CONTAINER/PATH. Empty: none.
  url: ""
  # A Secret with cloud credentials, such as AWS_ACCESS_KEY_ID. Empty if the service account has access.
  secret: ""
  # A Secret whose entry `key` is a file from `etcdutl archive keygen`. Empty: no encryption.
  keySecret: ""

# Scheduled, verified snapshots on a dedicated volume: see README.md.
snapshots:
  # Cron syntax, such as "0 */6 * * *". Empty: none.
  schedule: ""
  # Snapshots to keep.
  keep: 28
  storage:
    size: 20Gi
    className: ""
  # Use this PVC instead of a new volume.
  existingClaim: ""
  # Environment for `etcdctl snapshot save`, such as ETCDCTL_USER.
  extraEnv: []
  # Any image with a shell, to name and prune snapshots.
  shellImage: busybox:1.37

# Replaces the cluster's data from one of snapshot, archive and survivor: see README.md.
restore:
  # The number of an order to restore. It must exceed that of every earlier order, and is used once. 0 turns the sources off.
  generation: ""
  snapshot:
    # A path within the volume, such as 2026-12-21T06-00-00Z.db.
    file: ""
    # Empty: the volume of the scheduled snapshots.
    claim: ""
  # Uses archive.secret and archive.keySecret. With `url` alone: the latest state.
  archive:
    # Empty: archive.url.
    url: ""
    # Such as "2026-12-21T10:15:00Z".
    time: ""
    revision: ""
    # Quoted IDs, if the archive has several clusters or chains.
    cluster: ""
    chain: ""
  # After a lost majority: the ordinal of the pod whose data becomes the cluster.
  survivor: ""
  # To take a restore back: the ordinal of the pod whose replaced data becomes the cluster.
  replaced: ""
  # Newer data that a restore or an empty start may give up, as a pod's log names it: CLUSTER@REVISION.
  discard: ""

jobs:
  # For all jobs and the test. Empty: requests of 10m and 32Mi, and the members' CPU and memory limits, with
  # 256Mi of memory for jobs other than snapshots and restore.
  resources: {}

# Node drains evict one member at a time.
podDisruptionBudget:
  enabled: true
  maxUnavailable: 1

# The pods never call the Kubernetes API. A service account can grant registry access or a security policy.
serviceAccount:
  create: false
  # Empty: named after the release, or the default account without `create`.
  name: ""
  annotations: {}

# Standard pod fields for the members. Scheduling and security fields also apply to the chart's jobs.
nodeSelector: {}
tolerations: []
priorityClassName: ""
affinity: {}
# A constraint without a labelSelector selects the members.
topologySpreadConstraints:
  - maxSkew: 1
    topologyKey: kubernetes.io/hostname
    whenUnsatisfiable: ScheduleAnyway
podAnnotations: {}
podLabels: {}
# Overrides for the chart's defaults, which run the members unprivileged.
podSecurityContext: {}
securityContext: {}
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
