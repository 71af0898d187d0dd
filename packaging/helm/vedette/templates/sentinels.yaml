{{- $name := printf "%s-sentinel" (include "vedette.fullname" .) }}
{{- $sentinel := .Values.sentinel }}
{{- $selector := include "vedette.selector" (list . "sentinel") }}
{{- $config := include "vedette.sentinelConfig" (list . "ordinal") }}
{{- $file := ternary "/etc/vedette/config/sentinel.yaml" "/etc/vedette/sentinel.yaml" (empty $sentinel.ids) }}
{{- $annotations := dict "checksum/config" (sha256sum $config) }}
{{- if and .Values.metrics.enabled .Values.metrics.annotations }}
  {{- $annotations = merge $annotations (dict "prometheus.io/scrape" "true" "prometheus.io/port" "26380") }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "vedette.labels" (list . "sentinel") | nindent 4 }}
data:
  sentinel.yaml: | {{- $config | nindent 4 }}
  {{- range $ordinal, $id := $sentinel.ids }}
  {{ $name }}-{{ $ordinal }}.yaml: | {{- include "vedette.sentinelConfig" (list $ $id) | nindent 4 }}
  {{- end }}
  cli.yaml: | {{- include "vedette.cliConfig" . | nindent 4 }}
    server-password-file: /etc/vedette/secrets/data.pass
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-headless
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "vedette.labels" (list . "sentinel") | nindent 4 }}
spec:
  clusterIP: None
  # A sentinel becomes ready only after it has reached the others by name.
  publishNotReadyAddresses: true
  selector: {{- $selector | nindent 4 }}
  ports:
    - { name: sentinel, port: 26379, targetPort: sentinel }
    {{- if .Values.metrics.enabled }}
    - { name: metrics, port: 26380, targetPort: http }
    {{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "vedette.labels" (list . "sentinel") | nindent 4 }}
spec:
  selector: {{- $selector | nindent 4 }}
  ports:
    - { name: sentinel, port: 26379, targetPort: sentinel }
    {{- if .Values.metrics.enabled }}
    - { name: http, port: 26380, targetPort: http }
    {{- end }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "vedette.labels" (list . "sentinel") | nindent 4 }}
spec:
  serviceName: {{ $name }}-headless
  replicas: {{ $sentinel.replicas }}
  # No sentinel is ready without a majority. Updates still replace one pod at a time.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- $selector | nindent 6 }}
  template:
    metadata:
      labels: {{- merge (fromYaml $selector) $sentinel.podLabels | toYaml | nindent 8 }}
      annotations: {{- merge $annotations $sentinel.podAnnotations | toYaml | nindent 8 }}
    spec:
      {{- include "vedette.pod" (list . $sentinel) | nindent 6 }}
      {{- include "vedette.affinity" (list . $sentinel $selector) | nindent 6 }}
      containers:
        - name: sentinel
          {{- include "vedette.container" (list . $sentinel) | nindent 10 }}
          args: [sentinel, {{ $file }}]
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: { fieldPath: metadata.name }
            - { name: VEDETTE_CLI_CONFIG, value: /etc/vedette/config/cli.yaml }
            {{- include "vedette.operatorEnv" $sentinel | nindent 12 }}
          ports:
            - { name: sentinel, containerPort: 26379 }
            {{- if .Values.metrics.enabled }}
            - { name: http, containerPort: 26380 }
            {{- end }}
          {{- include "vedette.probes" (list . "sentinel" $file) | nindent 10 }}
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: vedette-tmp, mountPath: /var/tmp/vedette }
            {{- if $sentinel.ids }}
            - { name: config, mountPath: {{ $file }}, subPathExpr: $(POD_NAME).yaml, readOnly: true }
            {{- end }}
            {{- include "vedette.mounts" (list . $sentinel) | nindent 12 }}
      volumes:
        - { name: vedette-tmp, emptyDir: {} }
        {{- $keys := list "data.pass" "sentinel.pass" "sentinel.extra" "cluster.secret" }}
        {{- include "vedette.volumes" (list . $sentinel "sentinel" $keys) | nindent 8 }}
        {{- if not $sentinel.persistence.enabled }}
        - { name: data, emptyDir: {} }
        {{- end }}
  {{- include "vedette.claimTemplates" $sentinel.persistence | nindent 2 }}
{{ include "vedette.disruptionBudget" (list . $name (list . "sentinel")) }}
