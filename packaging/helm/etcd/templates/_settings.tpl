{{/* The user's settings, by the keys of etcd's configuration file: `config`, the archive, then `extraArgs`. */}}
{{- define "etcd.settings" -}}
{{- $settings := deepCopy .Values.config }}
{{- with (.Values.archive).url }}{{ $_ := set $settings "archive" . }}{{ end }}
{{- /* etcd ignores its flags beside a configuration file, so they go into that. */}}
{{- range .Values.extraArgs }}
{{- $flag := regexReplaceAll "^--?" . "" }}
{{- $key := regexReplaceAll "=.*" $flag "" }}
{{- if regexMatch "(cert-file|key-file|ca-file|crl-file|cert-auth|auto-tls|allowed-cn|allowed-hostname)$" $key }}
{{- fail (printf "extraArgs: set --%s by tls.secret, or in the sections client-transport-security and peer-transport-security of config" $key) }}
{{- end }}
{{- $value := ternary (regexReplaceAll "^[^=]*=" $flag "") "true" (contains "=" $flag) }}
{{- $_ := set $settings $key $value }}
{{- end }}
{{- /* Helm reads large numbers as floats and would write 8589934592 as 8.589934592e+09. */}}
{{- range $key, $value := $settings }}
{{- if kindIs "float64" $value }}{{ $_ := set $settings $key (int64 $value) }}{{ end }}
{{- end }}
{{- toYaml $settings }}
{{- end }}
