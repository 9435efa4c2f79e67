# The image from `cargo xtask package`, in a registry that the nodes can reach.
image: detcd:v0.2.0
imagePullSecrets: []

# New members join one at a time, through `etcdctl member add`. Remove a member before scaling down: see README.md.
replicas: 3
# Cluster size at bootstrap. Never change it; use 1 to bootstrap a single member.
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

tls:
  # A Secret with ca.crt, tls.crt and tls.key (cert-manager's layout), for client and peer TLS. README.md lists the
  # required SANs. Empty: no TLS.
  secret: ""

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
