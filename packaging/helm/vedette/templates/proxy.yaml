{{- $transparent := include "vedette.transparentProxy" . }}
{{- if or $transparent (and .Values.proxy.enabled (not .Values.shards)) }}
{{- $name := printf "%s-proxy" (include "vedette.fullname" .) }}
{{- $proxy := .Values.proxy }}
{{- $selector := include "vedette.selector" (list . "proxy") }}
{{- $config := include "vedette.cliConfig" . }}
{{- $secrets := concat (list "sentinel.pass") (ternary list (list "data.pass") (empty $transparent)) }}
{{- $hasMetrics := and $transparent .Values.metrics.enabled }}
{{- $annotations := $proxy.podAnnotations }}
{{- if and $hasMetrics .Values.metrics.annotations }}
  {{- $annotations = merge dict $annotations (dict "prometheus.io/scrape" "true" "prometheus.io/port" "26378") }}
{{- end }}
apiVersion: v1
kind: Service
metadata:
  name: {{ include "vedette.fullname" . }}-master
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "vedette.labels" (list . "proxy") | nindent 4 }}
  {{- with $proxy.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ $proxy.service.type }}
  selector: {{- $selector | nindent 4 }}
  ports:
    - { name: redis, port: 6379, targetPort: redis }
{{- if $hasMetrics }}
---
# Separate, because the master Service may be reachable from outside and the metrics have no login.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-metrics
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "vedette.labels" (list . "proxy") | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- $selector | nindent 4 }}
  ports:
    - { name: metrics, port: 26378, targetPort: http }
{{- end }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "vedette.labels" (list . "proxy") | nindent 4 }}
spec:
  replicas: {{ $proxy.replicas }}
  {{- include "vedette.deploymentStrategy" $proxy | nindent 2 }}
  selector:
    matchLabels: {{- $selector | nindent 6 }}
  template:
    metadata:
      labels: {{- merge (fromYaml $selector) $proxy.podLabels | toYaml | nindent 8 }}
      annotations: {{- toYaml $annotations | nindent 8 }}
    spec:
      {{- include "vedette.pod" (list . $proxy) | nindent 6 }}
      {{- include "vedette.affinity" (list . $proxy $selector) | nindent 6 }}
      {{- include "vedette.zoneSpread" (list . $proxy $selector "Deployment") | nindent 6 }}
      containers:
        - name: proxy
          {{- include "vedette.container" (list . $proxy) | nindent 10 }}
          # Under `kubernetes run`, 0.0.0.0 also covers IPv6 where the node has it.
          args: [kubernetes, run, proxy, {{ include "vedette.dataName" . | quote }}, --listen, "0.0.0.0:6379"]
          env:
            {{- include "vedette.files" (list . (dict "POD_CLI_YAML" $config)) | nindent 12 }}
            {{- if $transparent }}
            {{- include "vedette.transparentProxyEnv" . | trim | nindent 12 }}
            {{- end }}
            {{- with $proxy.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - { name: redis, containerPort: 6379 }
            {{- if $hasMetrics }}
            - { name: http, containerPort: 26378 }
            {{- end }}
          {{- include "vedette.proxyLifecycle" (list . $proxy) | nindent 10 }}
          volumeMounts: {{- include "vedette.mounts" (list . $proxy) | nindent 12 }}
      volumes: {{- include "vedette.volumes" (list . $proxy $secrets) | nindent 8 }}
{{ include "vedette.disruptionBudget" (list . $name (list . "proxy")) }}
{{- end }}
