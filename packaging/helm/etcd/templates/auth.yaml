{{- define "etcd.authPod" -}}
restartPolicy: Never
{{ include "etcd.placement" . }}
containers: {{- include "etcd.authContainer" . | nindent 2 }}
volumes:
  {{- include "etcd.authVolume" . | nindent 2 }}
  {{- include "etcd.tlsVolume" . | nindent 2 }}
{{- end }}

{{- if and (.Values.auth).secret (int .Values.replicas) }}
{{- if include "etcd.oldImage" . }}{{ fail "auth.secret needs an image newer than v0.1.0" }}{{ end }}
{{ include "etcd.job" (dict "root" . "component" "auth" "retries" 6 "spec" (include "etcd.authPod" .)) }}
{{- end }}
