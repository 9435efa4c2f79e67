{{- $endpoints := list (include "etcd.serviceURL" .) }}
{{- range until (int .Values.replicas) }}
{{- $endpoints = append $endpoints (include "etcd.url" (dict "root" $ "member" . "port" 2379)) }}
{{- end }}
# `helm test`: the Service and every member serve a linearizable read, and no alarm is active.
apiVersion: v1
kind: Pod
metadata:
  name: {{ include "etcd.name" . }}-test
  labels:
    app.kubernetes.io/component: test
    {{- include "etcd.jobSelector" . | nindent 4 }}
  annotations:
    helm.sh/hook: test
    # The pod stays for `helm test --logs`.
    helm.sh/hook-delete-policy: before-hook-creation
spec:
  restartPolicy: Never
  {{- include "etcd.placement" . | nindent 2 }}
  containers:
    - name: health
      {{- include "etcd.clientContainer" . | nindent 6 }}
      command: [/usr/local/bin/etcdctl, endpoint, health, --dial-timeout=20s, --command-timeout=20s]
      env:
        - { name: ETCDCTL_ENDPOINTS, value: {{ join "," $endpoints | quote }} }
        {{- include "etcd.tlsEnv" . | nindent 8 }}
        {{- include "etcd.rootEnv" . | nindent 8 }}
      {{- if (.Values.tls).secret }}
      volumeMounts: {{- include "etcd.tlsMount" . | nindent 8 }}
  volumes: {{- include "etcd.tlsVolume" . | nindent 4 }}
      {{- end }}
