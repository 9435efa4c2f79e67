{{- $name := include "etcd.name" . }}
{{- with .Values.snapshots }}
{{- if .schedule }}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ include "etcd.fit" (list $name "-snapshots" 52) }}
  labels: {{- include "etcd.labels" $ | nindent 4 }}
spec:
  schedule: {{ .schedule | quote }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      template:
        metadata:
          labels:
            app.kubernetes.io/component: snapshots
            {{- include "etcd.jobSelector" $ | nindent 12 }}
        spec:
          # A new pod begins with a new snapshot.
          restartPolicy: Never
          {{- include "etcd.placement" $ | nindent 10 }}
          initContainers:
            - name: save
              image: {{ $.Values.image }}
              command: [/usr/local/bin/etcdctl, snapshot, save, /snapshots/new]
              env:
                - name: ETCDCTL_ENDPOINTS
                  value: {{ include "etcd.serviceURL" $ }}
                {{- include "etcd.tlsEnv" $ | nindent 16 }}
                {{- $ownUser := false }}
                {{- range .extraEnv }}{{ if has .name (list "ETCDCTL_USER" "ETCDCTL_PASSWORD") }}{{ $ownUser = true }}{{ end }}{{ end }}
                {{- if not $ownUser }}{{ include "etcd.rootEnv" $ | nindent 16 }}{{ end }}
                {{- with .extraEnv }}{{ toYaml . | nindent 16 }}{{ end }}
              resources: &resources {{ include "etcd.jobResources" (list $ true) }}
              securityContext: &security {{- include "etcd.security" $ | nindent 16 }}
              volumeMounts:
                - &snapshots { name: snapshots, mountPath: /snapshots }
                {{- include "etcd.tlsMount" $ | nindent 16 }}
            # Fails if the file is damaged.
            - name: check
              image: {{ $.Values.image }}
              command: [/usr/local/bin/etcdutl, snapshot, status, /snapshots/new, --write-out=json]
              resources: *resources
              securityContext: *security
              volumeMounts: [*snapshots]
          containers:
            - name: keep
              # The image of etcd has no shell.
              image: {{ .shellImage }}
              command: [sh, -c, {{ $.Files.Get "files/keep-snapshots.sh" | toJson }}, keep-snapshots, /snapshots, {{ .keep | quote }}]
              resources: *resources
              securityContext: *security
              volumeMounts: [*snapshots]
          volumes:
            - name: snapshots
              persistentVolumeClaim: { claimName: {{ include "etcd.snapshotClaim" $ }} }
            {{- include "etcd.tlsVolume" $ | nindent 12 }}
{{- if not .existingClaim }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $name }}-snapshots
  labels: {{- include "etcd.labels" $ | nindent 4 }}
  annotations:
    # Snapshots outlive the release.
    helm.sh/resource-policy: keep
spec:
  accessModes: [ReadWriteOnce]
  {{- with .storage.className }}
  storageClassName: {{ . }}
  {{- end }}
  resources:
    requests: { storage: {{ .storage.size }} }
{{- end }}
{{- end }}
{{- end }}
