{{- $initial := int .Values.initialReplicas }}
{{- $managed := not (include "etcd.unmanaged" .) }}
{{- if $managed }}
{{- $initial = min $initial .Values.replicas }}
{{- else if gt $initial (int .Values.replicas) }}
{{- fail "initialReplicas is larger than replicas: set initialReplicas=1 for a cluster that begins with one member" }}
{{- end }}
{{- $name := include "etcd.name" . }}
{{- $own := include "etcd.settings" . | fromYaml }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels: {{- include "etcd.labels" . | nindent 4 }}
data:
  {{- /* Always present, so that the first limit needs no restart. */}}
  client-limits.json: |
    {{- toPrettyJson (.Values.clientLimits | default dict) | nindent 4 }}
  {{- /* Zero replicas stop the cluster, and must not shrink it. */}}
  {{- if and $managed (int .Values.replicas) }}
  pods.json: |
    {{ include "etcd.podsFile" . }}
  {{- end }}
  {{- range $member := until (int .Values.replicas) }}
  {{- $cluster := list }}
  {{- /* To join, a member must list the cluster exactly. */}}
  {{- $count := max $initial (add1 $member) }}
  {{- if eq (get $own "initial-cluster-state") "existing" }}{{ $count = $.Values.replicas }}{{ end }}
  {{- range $other := until (int $count) }}
  {{- $url := include "etcd.url" (dict "root" $ "member" $other "port" 2380) }}
  {{- $cluster = append $cluster (printf "%s-%d=%s" $name $other $url) }}
  {{- end }}
  {{- $scheme := include "etcd.scheme" $ }}
  {{- $config := dict
      "name" (printf "%s-%d" $name $member)
      "data-dir" "/var/lib/etcd/data"
      "client-limits-file" "/etc/etcd/config/client-limits.json"
      "initial-cluster" (join "," $cluster)
      "initial-cluster-state" (ternary "new" "existing" (lt $member $initial))
      "initial-cluster-token" (printf "%s/%s" $.Release.Namespace $name)
      "initial-advertise-peer-urls" (include "etcd.url" (dict "root" $ "member" $member "port" 2380))
      "advertise-client-urls" (include "etcd.url" (dict "root" $ "member" $member "port" 2379))
      "listen-peer-urls" (printf "%s://0.0.0.0:2380" $scheme)
      "listen-client-urls" (printf "%s://0.0.0.0:2379" $scheme)
      "listen-metrics-urls" "http://0.0.0.0:2381" }}
  {{- if $managed }}{{ $_ := set $config "pods-file" "/etc/etcd/config/pods.json" }}{{ end }}
  {{- if ($.Values.tls).secret }}
  {{- $files := dict
      "cert-file" "/etc/etcd/tls/tls.crt"
      "key-file" "/etc/etcd/tls/tls.key"
      "trusted-ca-file" "/etc/etcd/tls/ca.crt"
      "client-cert-auth" true }}
  {{- $_ := set $config "client-transport-security" $files }}
  {{- /* Pods have no stable addresses. */}}
  {{- $_ := set $config "peer-transport-security" (merge (dict "skip-client-san-verification" true) $files) }}
  {{- end }}
  {{ $name }}-{{ $member }}.yaml: |
    {{- toYaml (mustMergeOverwrite $config $own) | nindent 4 }}
  {{- end }}
