{{- define "etcd.restoreArchiveArgs" -}}
{{- $settings := include "etcd.settings" . | fromYaml }}
{{- $archive := .Values.restore.archive }}
{{- if and $archive.time $archive.revision }}{{ fail "set restore.archive.time or restore.archive.revision, not both" }}{{ end }}
{{- $args := list ($archive.url | default $settings.archive | required "restore.archive needs restore.archive.url or archive.url") }}
{{- $flags := dict
    "time" $archive.time
    "revision" (int64 $archive.revision)
    "cluster" $archive.cluster
    "chain" $archive.chain
    "key-file" (get $settings "archive-key-file" | default (and (.Values.archive).keySecret "/etc/etcd/archive/key"))
    "archive-cacert" (get $settings "archive-cacert") }}
{{- range $flag, $value := $flags }}
{{- if $value }}{{ $args = append $args (printf "--%s=%v" $flag $value) }}{{ end }}
{{- end }}
{{- toYaml $args }}
{{- end }}

{{- define "etcd.restorePod" -}}
{{- $restore := .Values.restore }}
{{- $fromArchive := eq (include "etcd.restoreSource" .) "archive" -}}
restartPolicy: Never
{{ include "etcd.placement" . }}
{{- if (.Values.auth).secret }}
# The restored state may be from before authentication was enabled.
containers: {{- include "etcd.authContainer" . | nindent 2 }}
initContainers:
{{- else }}
containers:
{{- end }}
  - name: restore
    image: {{ .Values.image }}
    terminationMessagePolicy: FallbackToLogsOnError
    resources: {{ include "etcd.jobResources" (list . true) }}
    securityContext: {{- include "etcd.security" . | nindent 6 }}
    command: [/usr/local/bin/etcdutl, pods, restore]
    args:
      {{- if $fromArchive }}
      {{- include "etcd.restoreArchiveArgs" . | nindent 6 }}
      {{- else }}
      - {{ required "restore.snapshot needs restore.snapshot.file" $restore.snapshot.file | printf "/snapshots/%s" | quote }}
      {{- end }}
      - --peer-url={{ include "etcd.peerURL" . }}
      - --replicas={{ int .Values.replicas }}
      - --generation={{ int64 $restore.generation }}
    env:
      - { name: TMPDIR, value: /var/lib/etcd }
      {{- include "etcd.tlsEnv" . | nindent 6 }}
    {{- /* The job reaches the archive as the members do: with their variables and volumes. */}}
    {{- if $fromArchive }}
      {{- range .Values.extraEnv }}
      {{- if ne .name "TMPDIR" }}
      - {{ toJson . }}
      {{- end }}
      {{- end }}
    {{- include "etcd.archiveEnvFrom" . | nindent 4 }}
    {{- end }}
    volumeMounts:
      - { name: data, mountPath: /var/lib/etcd }
      {{- include "etcd.tlsMount" . | nindent 6 }}
      {{- if $fromArchive }}
      {{- include "etcd.archiveKeyMount" . | nindent 6 }}
      {{- with .Values.extraVolumeMounts }}{{ toYaml . | nindent 6 }}{{ end }}
      {{- else }}
      - { name: snapshots, mountPath: /snapshots, readOnly: true }
      {{- end }}
volumes:
  - { name: data, emptyDir: {} }
  {{- include "etcd.tlsVolume" . | nindent 2 }}
  {{- include "etcd.authVolume" . | nindent 2 }}
  {{- if $fromArchive }}
  {{- include "etcd.archiveKeyVolume" . | nindent 2 }}
  {{- with .Values.extraVolumes }}{{ toYaml . | nindent 2 }}{{ end }}
  {{- else }}
  - name: snapshots
    persistentVolumeClaim: { claimName: {{ $restore.snapshot.claim | default (include "etcd.snapshotClaim" .) | quote }} }
  {{- end }}
{{- end }}

{{- $source := include "etcd.restoreSource" . }}
{{- if and (has $source (list "snapshot" "archive")) (int .Values.replicas) }}
{{- $job := dict "root" . "component" "restore" "retries" 2 "spec" (include "etcd.restorePod" .) }}
{{- /* Some clouds grant access to a bucket by the pod's labels or annotations. */}}
{{- if eq $source "archive" }}
{{- $_ := set $job "metadata" (dict "labels" (.Values.podLabels | default dict) "annotations" (.Values.podAnnotations | default dict)) }}
{{- end }}
{{ include "etcd.job" $job }}
{{- end }}
