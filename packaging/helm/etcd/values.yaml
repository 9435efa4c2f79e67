# The image of `cargo xtask package`, in a registry that the nodes reach.
image: detcd:v0.1.0
imagePullSecrets: []

# More members join one after the other, by `etcdctl member add`. Remove a member before you lower the number: README.md.
replicas: 3
# How many members the cluster began with. Never change it; a cluster that begins with one member needs 1.
initialReplicas: 3

storage:
  # At least three times the quota and 128 MB.
  size: 8Gi
  # Empty for the default storage class. Disks should sync within 10 ms.
  className: ""

resources:
  requests: { cpu: 250m, memory: 512Mi }
  # Without `memory` here, the chart sets a limit that suits the quota: README.md.
  limits: {}

# Further settings, by the keys of etcd's configuration file.
config:
  auto-compaction-retention: 1h
# The same as flags, such as --max-txn-ops=256.
extraArgs: []

tls:
  # A secret with ca.crt, tls.crt and tls.key, as cert-manager makes it, for clients and members. README.md lists the names
  # that the certificate needs. Empty: no TLS.
  secret: ""

# For the Prometheus operator, and Grafana's sidecar.
monitoring:
  serviceMonitor: false
  rules: false
  dashboard: false

# A continuous backup, from which any moment can be restored: README.md.
archive:
  # s3://BUCKET/PATH, gs://BUCKET/PATH or az://CONTAINER/PATH. Empty: none.
  url: ""
  # A secret with the cloud's variables, such as AWS_ACCESS_KEY_ID. Empty if the service account has the rights.
  secret: ""

# Snapshots by schedule, each checked, on a volume of their own: README.md.
snapshots:
  # As in cron, such as "0 */6 * * *". Empty: none.
  schedule: ""
  # How many to keep.
  keep: 28
  storage:
    size: 20Gi
    className: ""
  # Instead of a new volume.
  existingClaim: ""
  # Variables of `etcdctl snapshot save`, such as ETCDCTL_USER.
  extraEnv: []
  # Any image with a shell, to name and remove files.
  shellImage: busybox:1.37

# Drains evict one member at a time.
podDisruptionBudget:
  enabled: true
  maxUnavailable: 1

# The pods use the Kubernetes API in no way. An account can allow them an image registry or a security policy.
serviceAccount:
  create: false
  # Empty: that of the release, or the default account without `create`.
  name: ""
  annotations: {}

# Fields of the members' pods, as Kubernetes has them. Those of placement and security apply to the jobs of the chart, too.
nodeSelector: {}
tolerations: []
priorityClassName: ""
affinity: {}
# Without a labelSelector, they apply to the members.
topologySpreadConstraints:
  - maxSkew: 1
    topologyKey: kubernetes.io/hostname
    whenUnsatisfiable: ScheduleAnyway
podAnnotations: {}
podLabels: {}
# Changes to the chart's own, which run the members without any rights.
podSecurityContext: {}
securityContext: {}
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
