{{/* Not empty if the image is that of v0.1.0, which lacks the commands of the chart's jobs. */}}
{{- define "etcd.oldImage" -}}
{{- regexFind ":(v?|[0-9.]+-detcd\\.)0\\.1\\.0(-[^/@]*)?(@|$)" .Values.image }}
{{- end }}

{{/* The reason why the pods do not manage their membership; empty if they do. */}}
{{- define "etcd.unmanaged" -}}
{{- $reason := "" }}
{{- $manual := "^(archive-restore|wal-dir|force-new-cluster.*|discovery.*|name|initial-cluster|initial-advertise-peer-urls)$" }}
{{- range $key, $value := include "etcd.settings" . | fromYaml }}
{{- if and (regexMatch $manual $key) $value (ne (toString $value) "false") }}{{ $reason = printf "%s is set" $key }}{{ end }}
{{- end }}
{{- if include "etcd.oldImage" . }}{{ $reason = "the image is v0.1.0" }}{{ end }}
{{- if eq (toString (.Values.membership).managed) "false" }}{{ $reason = "membership.managed is false" }}{{ end }}
{{- $reason }}
{{- end }}

{{- define "etcd.peerURL" -}}
{{ include "etcd.url" (dict "root" . "member" "{ordinal}" "port" 2380) }}
{{- end }}

{{/* The source of the restore: snapshot, archive, survivor, replaced, or empty. Fails if the values contradict each other. */}}
{{- define "etcd.restoreSource" -}}
{{- $restore := .Values.restore | default dict }}
{{- $sources := list }}
{{- range $source := list "snapshot" "archive" }}
{{- if get $restore $source | default dict | values | compact }}{{ $sources = append $sources $source }}{{ end }}
{{- end }}
{{- /* Ordinal 0 would count as false. */}}
{{- range $source := list "survivor" "replaced" }}
{{- if regexMatch "^[0-9]" (toString (get $restore $source)) }}
{{- $sources = append $sources $source }}
{{- if and (int64 $restore.generation) (ge (int (get $restore $source)) (int $.Values.replicas)) }}
{{- fail (printf "restore.%s must be less than replicas; if that restore is done, set restore.generation=0" $source) }}
{{- end }}
{{- end }}
{{- end }}
{{- if int64 $restore.generation }}
{{- with include "etcd.unmanaged" . }}{{ fail (printf "restore needs managed membership, but %s" .) }}{{ end }}
{{- if ne (len $sources) 1 }}
{{- fail (printf "restore.generation needs exactly one of restore.snapshot, restore.archive, restore.survivor and restore.replaced, but has %s" (join " and " $sources | default "none")) }}
{{- end }}
{{- first $sources }}
{{- /* An explicit 0 turns the restore off, because --reuse-values ignores restore=null. */}}
{{- else if and $sources (ne (toString $restore.generation) "0") }}
{{- fail (printf "restore.%s needs restore.generation: 1 for the first restore, and a higher number for each later restore" (first $sources)) }}
{{- end }}
{{- end }}

{{/* The members reread this file, so its values must stay out of the pod template. */}}
{{- define "etcd.podsFile" -}}
{{- $pods := dict
    "peerURL" (include "etcd.peerURL" .)
    "replicas" (int .Values.replicas)
    "generation" (int64 (.Values.restore).generation)
    "survivor" nil }}
{{- $source := include "etcd.restoreSource" . }}
{{- if has $source (list "survivor" "replaced") }}{{ $_ := set $pods $source (int (get .Values.restore $source)) }}{{ end }}
{{- with (.Values.restore).discard }}{{ $_ := set $pods "discard" . }}{{ end }}
{{- if (.Values.auth).secret }}{{ $_ := set $pods "auth" true }}{{ end }}
{{- toJson $pods }}
{{- end }}
