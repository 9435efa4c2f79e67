{{/* Joins (name, suffix, maximum length). If the result is too long, a hash replaces the end of the name. */}}
{{- define "etcd.fit" -}}
{{- $name := first . }}
{{- $suffix := index . 1 }}
{{- $room := sub (last .) (len $suffix) }}
{{- if gt (len $name) $room }}
{{- $name = printf "%s-%s" (trunc (int (sub $room 7)) $name | trimAll "-.") (sha256sum $name | trunc 6) }}
{{- end }}
{{- $name }}{{ $suffix }}
{{- end }}

{{/* The name of all objects: that of the release, which ends in "etcd" if it does not contain it. A StatefulSet puts its name
     and a hash of up to 10 characters into a label, which leaves 52. A longer name that has pods stays, because of its claims. */}}
{{- define "etcd.name" -}}
{{- $name := ternary .Release.Name (printf "%s-etcd" .Release.Name) (contains "etcd" .Release.Name) }}
{{- $running := false }}
{{- if gt (len $name) 52 }}{{ $running = lookup "apps/v1" "StatefulSet" .Release.Namespace $name | dig "status" "replicas" 0 }}{{ end }}
{{- if $running }}{{ $name }}{{ else }}{{ include "etcd.fit" (list $name "" 52) }}{{ end }}
{{- end }}

{{- define "etcd.selector" -}}
app.kubernetes.io/name: etcd
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{- define "etcd.labels" -}}
{{ include "etcd.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end }}

{{- define "etcd.scheme" -}}
{{ if (.Values.tls).secret }}https{{ else }}http{{ end }}
{{- end }}

{{- define "etcd.serviceURL" -}}
{{ include "etcd.scheme" . }}://{{ include "etcd.name" . }}.{{ .Release.Namespace }}.svc:2379
{{- end }}

{{/* The URL of member .member at port .port. */}}
{{- define "etcd.url" -}}
{{- $name := include "etcd.name" .root -}}
{{ include "etcd.scheme" .root }}://{{ $name }}-{{ .member }}.{{ $name }}-members.{{ .root.Release.Namespace }}.svc:{{ .port }}
{{- end }}

{{- define "etcd.security" -}}
{{- $defaults := dict
    "allowPrivilegeEscalation" false
    "readOnlyRootFilesystem" true
    "capabilities" (dict "drop" (list "ALL")) }}
{{- include "etcd.changed" (list $defaults .Values.securityContext) }}
{{- end }}

{{- define "etcd.podSecurity" -}}
{{- $defaults := dict
    "runAsNonRoot" true
    "runAsUser" 65532
    "runAsGroup" 65532
    "fsGroup" 65532
    "seccompProfile" (dict "type" "RuntimeDefault") }}
{{- include "etcd.changed" (list $defaults .Values.podSecurityContext) }}
{{- end }}

{{/* The first dictionary, with the fields of the second in place of its own. Sprig's merge ignores those that are false, and
     Helm reads numbers as floats. */}}
{{- define "etcd.changed" -}}
{{- $result := deepCopy (first .) }}
{{- range $key, $value := last . }}
{{- if kindIs "float64" $value }}{{ $value = int64 $value }}{{ end }}
{{- $_ := set $result $key $value }}
{{- end }}
{{- toYaml $result }}
{{- end }}

{{/* The fields of a pod that decide who runs it and where. */}}
{{- define "etcd.placement" -}}
automountServiceAccountToken: false
# The variables of a service named etcd would look like settings.
enableServiceLinks: false
securityContext: {{- include "etcd.podSecurity" . | nindent 2 }}
{{- /* Always set: Kubernetes refills a removed name from the deprecated field serviceAccount. */}}
serviceAccountName: {{ (.Values.serviceAccount).name | default ((.Values.serviceAccount).create | empty | ternary "default" (include "etcd.name" .)) }}
{{- range $field := list "imagePullSecrets" "nodeSelector" "tolerations" "priorityClassName" }}
{{- with get $.Values $field }}
{{ $field }}: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}
{{- end }}

{{/* The certificate for containers that run etcdctl: variables, mount and volume. */}}
{{- define "etcd.tlsEnv" -}}
{{- if (.Values.tls).secret -}}
- { name: ETCDCTL_CACERT, value: /etc/etcd/tls/ca.crt }
- { name: ETCDCTL_CERT, value: /etc/etcd/tls/tls.crt }
- { name: ETCDCTL_KEY, value: /etc/etcd/tls/tls.key }
{{- end }}
{{- end }}

{{- define "etcd.tlsMount" -}}
{{- if (.Values.tls).secret -}}
- { name: tls, mountPath: /etc/etcd/tls, readOnly: true }
{{- end }}
{{- end }}

{{- define "etcd.tlsVolume" -}}
{{- if (.Values.tls).secret -}}
- name: tls
  secret: { secretName: {{ .Values.tls.secret }}, defaultMode: 0440 }
{{- end }}
{{- end }}

{{/* The archive's credentials and key. */}}
{{- define "etcd.archiveEnvFrom" -}}
{{- with (.Values.archive).secret -}}
envFrom:
  - secretRef: { name: {{ . | quote }} }
{{- end }}
{{- end }}

{{- define "etcd.archiveKeyMount" -}}
{{- if (.Values.archive).keySecret -}}
- { name: archive-key, mountPath: /etc/etcd/archive, readOnly: true }
{{- end }}
{{- end }}

{{- define "etcd.archiveKeyVolume" -}}
{{- with (.Values.archive).keySecret -}}
- name: archive-key
  secret: { secretName: {{ . | quote }}, items: [{ key: key, path: key }] }
{{- end }}
{{- end }}

{{- define "etcd.snapshotClaim" -}}
{{ (.Values.snapshots).existingClaim | default (printf "%s-snapshots" (include "etcd.name" .)) }}
{{- end }}
