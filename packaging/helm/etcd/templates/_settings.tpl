{{/* The user's settings, by the keys of etcd's configuration file: `config`, the archive, then `extraArgs`. */}}
{{- define "etcd.settings" -}}
{{- $settings := deepCopy (.Values.config | default dict) }}
{{- with (.Values.archive).url }}{{ $_ := set $settings "archive" . }}{{ end }}
{{- if (.Values.archive).keySecret }}
{{- $_ := set $settings "archive-key-file" "/etc/etcd/archive/key" }}
{{- end }}
{{- /* etcd ignores its flags beside a configuration file, so they go into that. */}}
{{- range .Values.extraArgs }}
{{- $flag := regexReplaceAll "^--?" . "" }}
{{- $key := regexReplaceAll "=.*" $flag "" }}
{{- if and (ne $key "archive-key-file") (regexMatch "(cert-file|key-file|ca-file|crl-file|cert-auth|auto-tls|allowed-cn|allowed-hostname)$" $key) }}
{{- fail (printf "extraArgs: set --%s by tls.secret, or in the sections client-transport-security and peer-transport-security of config" $key) }}
{{- end }}
{{- $value := ternary (regexReplaceAll "^[^=]*=" $flag "") "true" (contains "=" $flag) }}
{{- $_ := set $settings $key $value }}
{{- end }}
{{- if and (.Values.archive).keySecret (not $settings.archive) }}
{{- if not ((.Values.restore).archive).url }}{{ fail "archive.keySecret needs archive.url or restore.archive.url" }}{{ end }}
{{- $_ := unset $settings "archive-key-file" }}
{{- end }}
{{- /* Helm reads large numbers as floats and would write 8589934592 as 8.589934592e+09. */}}
{{- range $key, $value := $settings }}
{{- if kindIs "float64" $value }}{{ $_ := set $settings $key (int64 $value) }}{{ end }}
{{- end }}
{{- toYaml $settings }}
{{- end }}
