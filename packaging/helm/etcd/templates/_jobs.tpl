{{/* The NetworkPolicy admits these labels. They differ from the members' labels, or the Services would select the jobs. */}}
{{- define "etcd.jobSelector" -}}
app.kubernetes.io/name: etcd-job
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{/* A Job, from .root, .component, .retries, the pod's .spec, and optionally .name and the pod's .metadata.
     A Job is immutable, so its name changes with its contents. */}}
{{- define "etcd.job" -}}
{{- $labels := set (include "etcd.jobSelector" .root | fromYaml) "app.kubernetes.io/component" .component }}
{{- $metadata := merge (dict "labels" $labels) (.metadata | default dict) }}
{{- $hash := list $metadata .spec | toJson | sha256sum | trunc 8 -}}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "etcd.fit" (list (include "etcd.name" .root) (printf "-%s-%s" (.name | default .component) $hash) 63) }}
  labels:
    app.kubernetes.io/component: {{ .component }}
    {{- include "etcd.labels" .root | nindent 4 }}
spec:
  backoffLimit: {{ .retries }}
  template:
    metadata: {{- toYaml $metadata | nindent 6 }}
    spec: {{- .spec | nindent 6 }}
{{- end }}

{{/* The resources of a job's container, from (root, whether it loads the data). It has every CPU and memory limit that the
     members have, so a ResourceQuota that demands these limits admits it. */}}
{{- define "etcd.jobResources" -}}
{{- $root := first . }}
{{- $limits := pick ((include "etcd.resources" $root | fromYaml).limits | default dict) "cpu" "memory" }}
{{- if and $limits.memory (not (last .)) }}{{ $_ := set $limits "memory" "256Mi" }}{{ end }}
{{- $resources := dict "requests" (dict "cpu" "10m" "memory" "32Mi") }}
{{- with $limits }}{{ $_ := set $resources "limits" . }}{{ end }}
{{- ($root.Values.jobs).resources | default $resources | toJson }}
{{- end }}

{{/* The common fields of a container that only sends requests. */}}
{{- define "etcd.clientContainer" -}}
image: {{ .Values.image }}
terminationMessagePolicy: FallbackToLogsOnError
resources: {{ include "etcd.jobResources" (list . false) }}
securityContext: {{- include "etcd.security" . | nindent 2 }}
{{- end }}

{{/* The root user for containers that run etcdctl. */}}
{{- define "etcd.rootEnv" -}}
{{- with (.Values.auth).secret -}}
- { name: ETCDCTL_USER, value: root }
- name: ETCDCTL_PASSWORD
  valueFrom: { secretKeyRef: { name: {{ quote . }}, key: {{ $.Values.auth.key | default "password" | quote }} } }
{{- end }}
{{- end }}

{{/* The container that enables authentication, and its volume. */}}
{{- define "etcd.authContainer" -}}
- name: auth
  {{- include "etcd.clientContainer" . | nindent 2 }}
  command: [/usr/local/bin/etcdctl, auth, bootstrap, --password-file, /etc/etcd/auth/password]
  {{- /* The Service has no endpoints until this container has succeeded. A quorum includes one of the first four pods. */}}
  {{- $endpoints := list }}
  {{- range until (int (min 4 .Values.replicas)) }}
  {{- $endpoints = append $endpoints (include "etcd.url" (dict "root" $ "member" . "port" 2379)) }}
  {{- end }}
  env:
    - { name: ETCDCTL_ENDPOINTS, value: {{ join "," $endpoints | quote }} }
    - { name: DETCD_PEER_DOMAIN, value: {{ printf "%s-members.%s.svc" (include "etcd.name" .) .Release.Namespace | quote }} }
    {{- include "etcd.tlsEnv" . | nindent 4 }}
  volumeMounts:
    - { name: root-password, mountPath: /etc/etcd/auth, readOnly: true }
    {{- include "etcd.tlsMount" . | nindent 4 }}
{{- end }}

{{- define "etcd.authVolume" -}}
{{- with (.Values.auth).secret -}}
- name: root-password
  secret: { secretName: {{ quote . }}, items: [{ key: {{ $.Values.auth.key | default "password" | quote }}, path: password }] }
{{- end }}
{{- end }}
