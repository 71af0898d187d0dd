{{- if and .Values.proxy.enabled (not .Values.shards) }}
{{- $name := printf "%s-proxy" (include "vedette.fullname" .) }}
{{- $proxy := .Values.proxy }}
{{- $selector := include "vedette.selector" (list . "proxy") }}
{{- $config := include "vedette.cliConfig" . }}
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
      annotations: {{- toYaml $proxy.podAnnotations | nindent 8 }}
    spec:
      {{- include "vedette.pod" (list . $proxy) | nindent 6 }}
      {{- include "vedette.affinity" (list . $proxy $selector) | nindent 6 }}
      containers:
        - name: proxy
          {{- include "vedette.container" (list . $proxy) | nindent 10 }}
          args: [kubernetes, run, proxy, {{ quote .Values.group.name }}, --listen, "0.0.0.0:6379"]
          env:
            {{- include "vedette.files" (list . (dict "POD_CLI_YAML" $config)) | nindent 12 }}
            {{- with $proxy.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - { name: redis, containerPort: 6379 }
          livenessProbe:
            exec: { command: [vedette, health, proxy, "127.0.0.1:6379"] }
            {{- toYaml .Values.probes.liveness | nindent 12 }}
          readinessProbe:
            exec: { command: [vedette, kubernetes, proxy-ready, "127.0.0.1:6379"] }
            {{- toYaml .Values.probes.readiness | nindent 12 }}
          # Nodes keep sending new connections to a terminating pod until they have seen the changed endpoints.
          lifecycle:
            preStop:
              sleep: { seconds: {{ min 5 $proxy.terminationGracePeriodSeconds }} }
          volumeMounts: {{- include "vedette.mounts" (list . $proxy) | nindent 12 }}
      volumes: {{- include "vedette.volumes" (list . $proxy (list "sentinel.pass")) | nindent 8 }}
{{ include "vedette.disruptionBudget" (list . $name (list . "proxy")) }}
{{- end }}
