{{- $name := include "vedette.fullname" . }}
{{- $server := .Values.server }}
{{- $config := include "vedette.serverConfig" . }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-server
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "vedette.labels" (list . "server") | nindent 4 }}
data:
  server.conf: | {{- $config | nindent 4 }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-server-headless
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "vedette.labels" (list . "server") | nindent 4 }}
spec:
  clusterIP: None
  # A server becomes ready only after the sentinels have reached it by name.
  publishNotReadyAddresses: true
  selector: {{- include "vedette.selector" (list . "server") | nindent 4 }}
  ports:
    - { name: redis, port: 6379, targetPort: redis }
{{- if .Values.shards }}
---
# The seed address for cluster clients.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-cluster
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "vedette.labels" (list . "server") | nindent 4 }}
spec:
  selector: {{- include "vedette.selector" (list . "server") | nindent 4 }}
  ports:
    - { name: redis, port: 6379, targetPort: redis }
{{- end }}
{{- range $group := include "vedette.groups" . | fromJsonArray }}
{{- $selector := include "vedette.selector" (list $ "server" $group) }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $group.statefulSet }}
  namespace: {{ quote $.Release.Namespace }}
  labels: {{- include "vedette.labels" (list $ "server" $group) | nindent 4 }}
spec:
  serviceName: {{ $name }}-server-headless
  replicas: {{ $server.replicas }}
  # After a loss of all pods, none is ready until the sentinels have compared the data of all of them.
  # Updates still replace one pod at a time.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- $selector | nindent 6 }}
  template:
    metadata:
      labels: {{- merge (fromYaml $selector) $server.podLabels | toYaml | nindent 8 }}
      annotations: {{- merge (dict "checksum/config" (sha256sum $config)) $server.podAnnotations | toYaml | nindent 8 }}
    spec:
      {{- include "vedette.pod" (list $ $server) | nindent 6 }}
      {{- include "vedette.affinity" (list $ $server $selector) | nindent 6 }}
      containers:
        - name: server
          {{- include "vedette.container" (list $ $server) | nindent 10 }}
          args: [server, /etc/vedette/config/server.conf]
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: { fieldPath: metadata.name }
            - name: VEDETTE_SERVER_REPLICA_ANNOUNCE_IP
              value: $(POD_NAME).{{ include "vedette.serverDomain" $ }}
            - name: VEDETTE_SERVER_INITIAL_MASTER
              value: {{ first $group.hosts }} 6379
            {{- if $.Values.shards }}
            - name: VEDETTE_SERVER_CLUSTER_ANNOUNCE_HOSTNAME
              value: $(POD_NAME).{{ include "vedette.serverDomain" $ }}
            {{- end }}
            {{- with $server.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - { name: redis, containerPort: 6379 }
          {{- include "vedette.probes" (list $ "server" "/etc/vedette/config/server.conf") | nindent 10 }}
          volumeMounts:
            - { name: data, mountPath: /data }
            {{- include "vedette.mounts" (list $ $server) | nindent 12 }}
      volumes:
        {{- include "vedette.volumes" (list $ $server "server" (list "data.pass" "data.extra")) | nindent 8 }}
        {{- if not $server.persistence.enabled }}
        - { name: data, emptyDir: {} }
        {{- end }}
  {{- include "vedette.claimTemplates" $server.persistence | nindent 2 }}
{{ include "vedette.disruptionBudget" (list $ $group.statefulSet (list $ "server" $group)) }}
{{- end }}
