{{- $name := include "etcd.name" . }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "etcd.labels" . | nindent 4 }}
spec:
  serviceName: {{ $name }}-members
  replicas: {{ .Values.replicas }}
  # No member is ready before a majority runs.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "etcd.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "etcd.labels" . | nindent 8 }}
        {{- with .Values.podLabels }}{{ toYaml . | nindent 8 }}{{ end }}
      annotations:
        # A change of the settings restarts the members. A change of their number does not, nor one of the state, which only
        # a member without data reads.
        {{- $settings := omit (include "etcd.settings" . | fromYaml) "initial-cluster-state" }}
        {{- if not (include "etcd.unmanaged" .) }}{{ $_ := set $settings "pods-file" true }}{{ end }}
        checksum/config: {{ list $settings .Values.tls | toJson | sha256sum }}
        {{- with .Values.podAnnotations }}{{ toYaml . | nindent 8 }}{{ end }}
    spec:
      {{- include "etcd.placement" . | nindent 6 }}
      terminationGracePeriodSeconds: 60
      {{- with .Values.affinity }}
      affinity: {{- toYaml . | nindent 8 }}
      {{- end }}
      topologySpreadConstraints:
        {{- $members := dict "matchLabels" (include "etcd.selector" . | fromYaml) }}
        {{- $apart := dict "maxSkew" 1 "topologyKey" "kubernetes.io/hostname" "whenUnsatisfiable" "ScheduleAnyway" }}
        {{- range ternary .Values.topologySpreadConstraints (list $apart) (hasKey .Values "topologySpreadConstraints") }}
        - {{- toYaml (merge (deepCopy .) (dict "labelSelector" $members)) | nindent 10 }}
        {{- end }}
      containers:
        - name: etcd
          image: {{ .Values.image }}
          command: [/usr/local/bin/etcd]
          args: [--config-file=/etc/etcd/config/$(POD_NAME).yaml]
          env:
            - name: POD_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            # For `kubectl exec`.
            - { name: ETCDCTL_ENDPOINTS, value: "{{ include "etcd.scheme" . }}://localhost:2379" }
            {{- include "etcd.tlsEnv" . | nindent 12 }}
            {{- if (.Values.archive).url }}
            # `etcdutl archive` needs room for a full copy.
            - { name: TMPDIR, value: /var/lib/etcd }
            {{- end }}
            {{- if and (.Values.archive).keySecret $settings.archive }}
            - { name: ETCD_ARCHIVE_KEY_FILE, value: /etc/etcd/archive/key }
            {{- end }}
            {{- with .Values.extraEnv }}{{ toYaml . | nindent 12 }}{{ end }}
          {{- include "etcd.archiveEnvFrom" . | nindent 10 }}
          ports:
            - { name: client, containerPort: 2379 }
            - { name: peer, containerPort: 2380 }
            - { name: metrics, containerPort: 2381 }
          # A member that reads a large data directory is not alive before it has done so.
          startupProbe:
            httpGet: { path: /livez, port: metrics }
            periodSeconds: 5
            failureThreshold: 720
          livenessProbe:
            httpGet: { path: /livez, port: metrics }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: { path: /readyz, port: metrics }
            periodSeconds: 5
            timeoutSeconds: 5
          {{- with include "etcd.memoryWarning" . }}
          # WARNING: {{ . }}
          {{- end }}
          resources: {{- include "etcd.resources" . | nindent 12 }}
          securityContext: {{- include "etcd.security" . | nindent 12 }}
          volumeMounts:
            - { name: data, mountPath: /var/lib/etcd }
            - { name: config, mountPath: /etc/etcd/config }
            {{- include "etcd.tlsMount" . | nindent 12 }}
            {{- include "etcd.archiveKeyMount" . | nindent 12 }}
            {{- with .Values.extraVolumeMounts }}{{ toYaml . | nindent 12 }}{{ end }}
      volumes:
        - name: config
          configMap: { name: {{ $name }} }
        {{- include "etcd.tlsVolume" . | nindent 8 }}
        {{- include "etcd.archiveKeyVolume" . | nindent 8 }}
        {{- with .Values.extraVolumes }}{{ toYaml . | nindent 8 }}{{ end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests: { storage: {{ .Values.storage.size }} }
