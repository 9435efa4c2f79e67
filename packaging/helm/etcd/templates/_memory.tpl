{{/* The quota in bytes; 0: none. etcd has 2 GiB without a setting. */}}
{{- define "etcd.quota" -}}
{{- $quota := include "etcd.settings" . | fromYaml | dig "quota-backend-bytes" 0 | int64 }}
{{- if eq $quota 0 }}{{ $quota = mul 2 1024 1024 1024 }}{{ end }}
{{- max $quota 0 }}
{{- end }}

{{/* The memory limit in bytes that holds a full quota of small values. */}}
{{- define "etcd.memory" -}}
{{- include "etcd.quota" . | int64 | mul 3 | add (mul 256 1024 1024) }}
{{- end }}

{{/* A quantity such as 2Gi, 1.5G or 2e9, in bytes. */}}
{{- define "etcd.bytes" -}}
{{- $text := ternary (printf "%.0f" .) (toString .) (kindIs "float64" .) }}
{{- $number := regexFind "^[0-9.]+([eE][0-9]+)?" $text }}
{{- $factors := dict "" 1 "m" 0.001 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "P" 1e15 "E" 1e18
    "Ki" 1024 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 "Pi" 1125899906842624 }}
{{- mulf (float64 $number) (get $factors (trimPrefix $number $text)) | int64 }}
{{- end }}

{{/* The resources of a member, with a limit of memory unless there is one. */}}
{{- define "etcd.resources" -}}
{{- $resources := deepCopy (.Values.resources | default dict) }}
{{- $quota := include "etcd.quota" . | int64 }}
{{- $limit := ($resources.limits).memory }}
{{- if not $limit }}
{{- if and $quota (hasKey $resources "limits") }}
{{- $memory := div (include "etcd.memory" . | int64) 1048576 | printf "%dMi" }}
{{- $_ := set $resources "limits" (set (default dict $resources.limits) "memory" $memory) }}
{{- end }}
{{- end }}
{{- toYaml $resources }}
{{- end }}

{{/* Empty if the limit of memory suits the quota. */}}
{{- define "etcd.memoryWarning" -}}
{{- $limit := ((.Values.resources).limits).memory }}
{{- $memory := include "etcd.memory" . | int64 }}
{{- if and $limit (lt (include "etcd.bytes" $limit | int64) $memory) -}}
A full quota of small values needs a memory limit of {{ div $memory 1048576 }}Mi. With {{ $limit }}, NOSPACE can come before the quota is full.
{{- end }}
{{- end }}

{{/* Empty if the volume suits the quota. Its size is never derived: a StatefulSet cannot change its claims. */}}
{{- define "etcd.diskWarning" -}}
{{- $quota := include "etcd.quota" . | int64 }}
{{- $disk := mul $quota 3 | add 128000000 }}
{{- if and $quota (lt (include "etcd.bytes" .Values.storage.size | int64) $disk) -}}
A full quota needs a volume of {{ div $disk 1048576 | add1 }}Mi. With {{ .Values.storage.size }}, NOSPACE can come before the quota is full.
{{- end }}
{{- end }}
