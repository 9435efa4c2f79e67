{{- if and (not (include "etcd.unmanaged" .)) (int .Values.replicas) }}
# Removes surplus members while their pods can still vote. A rollback runs the hook of the revision that it returns to.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "etcd.name" . }}-resize
  labels:
    app.kubernetes.io/component: resize
    {{- include "etcd.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-upgrade,pre-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  # Below Helm's default timeout: a pod that starts late must not remove members for an abandoned upgrade.
  activeDeadlineSeconds: 280
  ttlSecondsAfterFinished: 86400
  template:
    metadata:
      labels:
        app.kubernetes.io/component: resize
        {{- include "etcd.jobSelector" . | nindent 8 }}
    spec:
      restartPolicy: Never
      {{- $placement := include "etcd.placement" . | fromYaml }}
      {{- /* The chart's service account may not exist before this upgrade. */}}
      {{- if (.Values.serviceAccount).create }}{{ $placement = omit $placement "serviceAccountName" }}{{ end }}
      {{- toYaml $placement | nindent 6 }}
      containers:
        - name: resize
          {{- include "etcd.clientContainer" . | nindent 10 }}
          command: [/usr/local/bin/etcdutl, pods, resize]
          args: ["--peer-url={{ include "etcd.peerURL" . }}", --replicas={{ int .Values.replicas }}]
          env:
            - { name: ETCDUTL_KNOWN_HOST, value: kubernetes.default.svc }
            {{- include "etcd.tlsEnv" . | nindent 12 }}
          {{- if (.Values.tls).secret }}
          volumeMounts: {{- include "etcd.tlsMount" . | nindent 12 }}
      volumes: {{- include "etcd.tlsVolume" . | nindent 8 }}
          {{- end }}
{{- end }}
