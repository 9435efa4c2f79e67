{{- if (.Values.networkPolicy).enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "etcd.name" . }}
  labels: {{- include "etcd.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "etcd.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    # The resize and restore jobs use the peer port.
    - ports: [{ port: 2379 }, { port: 2380 }]
      from:
        - podSelector:
            matchLabels: {{- include "etcd.selector" . | nindent 14 }}
        - podSelector:
            matchLabels: {{- include "etcd.jobSelector" . | nindent 14 }}
    - ports: [{ port: 2379 }]
      from: {{ .Values.networkPolicy.clients | default (list (dict "podSelector" dict)) | toJson }}
    - ports: [{ port: 2381 }]
      from: {{ .Values.networkPolicy.metrics | default (list (dict "namespaceSelector" dict)) | toJson }}
{{- end }}
