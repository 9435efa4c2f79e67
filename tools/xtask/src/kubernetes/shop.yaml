# An object of every built-in kind in a namespace, unless a controller creates one. $DB stands for a custom owner.
apiVersion: v1
kind: List
items:
  - apiVersion: v1
    kind: PodTemplate
    metadata: { name: web }
    template: &web
      metadata: { labels: { app: web } }
      spec: &pod { containers: &containers [{ name: app, image: example.invalid/app }] }
  - apiVersion: apps/v1
    kind: Deployment
    metadata: { name: web, ownerReferences: [$DB] }
    spec: { replicas: 50, selector: &selector { matchLabels: { app: web } }, template: *web }
  - apiVersion: apps/v1
    kind: StatefulSet
    metadata: { name: db, ownerReferences: [$DB] }
    spec:
      replicas: 3
      podManagementPolicy: Parallel
      selector: { matchLabels: { app: db } }
      template: { metadata: { labels: { app: db } }, spec: *pod }
      persistentVolumeClaimRetentionPolicy: { whenDeleted: Delete }
      volumeClaimTemplates:
        - metadata: { name: data }
          spec: { accessModes: [ReadWriteOnce], storageClassName: disk, resources: { requests: { storage: 1Gi } } }
  - apiVersion: apps/v1
    kind: DaemonSet
    metadata: { name: agent }
    spec: { selector: { matchLabels: { app: agent } }, template: { metadata: { labels: { app: agent } }, spec: *pod } }
  - apiVersion: v1
    kind: ReplicationController
    metadata: { name: old }
    spec: { template: { metadata: { labels: { app: old } }, spec: *pod } }
  - apiVersion: batch/v1
    kind: Job
    metadata: { name: migrate, ownerReferences: [$DB] }
    spec: &job { template: { spec: { restartPolicy: Never, containers: *containers } } }
  - apiVersion: batch/v1
    kind: CronJob
    metadata: { name: report }
    spec: { schedule: "@daily", suspend: true, jobTemplate: { spec: *job } }
  - apiVersion: v1
    kind: Service
    metadata: { name: web, ownerReferences: [$DB] }
    spec: { type: NodePort, selector: { app: web }, ports: [{ port: 80 }] }
  - { apiVersion: v1, kind: ServiceAccount, metadata: { name: web, ownerReferences: [$DB] } }
  - apiVersion: v1
    kind: Secret
    metadata: { name: token, annotations: { kubernetes.io/service-account.name: web } }
    type: kubernetes.io/service-account-token
  - { apiVersion: v1, kind: Secret, metadata: { name: password, ownerReferences: [$DB] }, stringData: { key: value } }
  - { apiVersion: v1, kind: LimitRange, metadata: { name: limits }, spec: { limits: [] } }
  - { apiVersion: v1, kind: ResourceQuota, metadata: { name: quota }, spec: { hard: { services.loadbalancers: "9" } } }
  - apiVersion: autoscaling/v2
    kind: HorizontalPodAutoscaler
    metadata: { name: old }
    spec: { maxReplicas: 2, scaleTargetRef: { apiVersion: v1, kind: ReplicationController, name: old } }
  - { apiVersion: coordination.k8s.io/v1, kind: Lease, metadata: { name: leader } }
  - apiVersion: networking.k8s.io/v1
    kind: Ingress
    metadata: { name: web }
    spec: { defaultBackend: { service: { name: web, port: { number: 80 } } } }
  - { apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: { name: web }, spec: { podSelector: *selector } }
  - { apiVersion: policy/v1, kind: PodDisruptionBudget, metadata: { name: web }, spec: { minAvailable: 1, selector: *selector } }
  - { apiVersion: rbac.authorization.k8s.io/v1, kind: Role, metadata: { name: web } }
  - apiVersion: rbac.authorization.k8s.io/v1
    kind: RoleBinding
    metadata: { name: web }
    roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: web }
  - apiVersion: resource.k8s.io/v1
    kind: ResourceClaim
    metadata: { name: gpu }
    spec: &claim { devices: { requests: [{ name: gpu, exactly: { deviceClassName: gpu } }] } }
  - { apiVersion: resource.k8s.io/v1, kind: ResourceClaimTemplate, metadata: { name: gpu }, spec: { spec: *claim } }
  - { apiVersion: storage.k8s.io/v1, kind: CSIStorageCapacity, metadata: { name: disk }, storageClassName: disk }
