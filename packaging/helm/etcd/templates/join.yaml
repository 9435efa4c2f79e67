{{- /* Without managed membership: adds each later member once its predecessor is healthy. Adding a member again does nothing. */}}
{{- define "etcd.joinPod" -}}
{{- $before := include "etcd.url" (dict "root" .root "member" (sub .member 1) "port" 2379) }}
{{- $url := include "etcd.url" (dict "root" .root "member" .member "port" 2380) -}}
restartPolicy: OnFailure
{{ include "etcd.placement" .root }}
initContainers:
  - name: wait
    {{- include "etcd.clientContainer" .root | nindent 4 }}
    command: [/usr/local/bin/etcdctl, endpoint, health]
    env: &env
      - { name: ETCDCTL_ENDPOINTS, value: "{{ $before }}" }
      {{- include "etcd.tlsEnv" .root | nindent 6 }}
      {{- include "etcd.rootEnv" .root | nindent 6 }}
    volumeMounts: &mounts
      {{- include "etcd.tlsMount" .root | nindent 6 }}
containers:
  - name: join
    {{- include "etcd.clientContainer" .root | nindent 4 }}
    command: [/usr/local/bin/etcdctl, member, add, {{ include "etcd.name" .root }}-{{ .member }}, --peer-urls={{ $url }}, --if-missing]
    env: *env
    volumeMounts: *mounts
volumes:
  {{- include "etcd.tlsVolume" .root | nindent 2 }}
{{- end }}

{{- if include "etcd.unmanaged" . }}
{{- range $member := untilStep (int .Values.initialReplicas) (int .Values.replicas) 1 }}
{{- $spec := include "etcd.joinPod" (dict "root" $ "member" $member) }}
{{- /* Any change of the values runs the job again. */}}
{{- $metadata := dict "annotations" (dict "checksum/values" (toJson $.Values | sha256sum)) }}
---
{{ include "etcd.job" (dict "root" $ "component" "join" "name" (printf "%d-join" $member) "retries" 50 "spec" $spec "metadata" $metadata) }}
{{- end }}
{{- end }}
