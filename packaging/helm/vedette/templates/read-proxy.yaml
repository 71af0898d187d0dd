{{- if (.Values.readProxy).enabled }}
{{- $proxy := .Values.readProxy }}
{{- if .Values.shards }}
  {{- fail "readProxy serves one group (shards: 0); in a cluster, use a cluster client that reads from replicas" }}
{{- end }}
{{- if not (and $proxy.replicas $proxy.service $proxy.terminationGracePeriodSeconds) }}
  {{- fail "the defaults of readProxy are missing; upgrade with --reset-then-reuse-values instead of --reuse-values" }}
{{- end }}
{{- $name := printf "%s-read-proxy" (include "vedette.fullname" .) }}
{{- $selector := include "vedette.selector" (list . "read-proxy") }}
apiVersion: v1
kind: Service
metadata:
  name: {{ include "vedette.fullname" . }}-replicas
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "vedette.labels" (list . "read-proxy") | nindent 4 }}
  {{- with $proxy.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ $proxy.service.type }}
  {{- $version := .Capabilities.KubeVersion.Version }}
  {{- if and $proxy.service.preferSameZone (semverCompare ">=1.31.0-0" $version) }}
  trafficDistribution: {{ ternary "PreferSameZone" "PreferClose" (semverCompare ">=1.34.0-0" $version) }}
  {{- end }}
  selector: {{- $selector | nindent 4 }}
  ports:
    - { name: redis, port: 6379, targetPort: redis }
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "vedette.labels" (list . "read-proxy") | nindent 4 }}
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
      {{- include "vedette.zoneSpread" (list . $proxy $selector "Deployment") | nindent 6 }}
      containers:
        - name: proxy
          {{- include "vedette.container" (list . $proxy) | nindent 10 }}
          # Under `kubernetes run`, 0.0.0.0 also covers IPv6 where the node has it.
          args: [kubernetes, run, proxy, {{ quote .Values.group.name }}, --replicas, --listen, "0.0.0.0:6379"]
          env:
            {{- include "vedette.files" (list . (dict "POD_CLI_YAML" (include "vedette.cliConfig" .))) | nindent 12 }}
            {{- include "vedette.zoneEnv" (list "VEDETTE_PROXY_ZONE" $proxy) | nindent 12 }}
            {{- with $proxy.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - { name: redis, containerPort: 6379 }
          {{- include "vedette.proxyLifecycle" (list . $proxy) | nindent 10 }}
          volumeMounts: {{- include "vedette.mounts" (list . $proxy) | nindent 12 }}
      volumes: {{- include "vedette.volumes" (list . $proxy (list "sentinel.pass")) | nindent 8 }}
{{ include "vedette.disruptionBudget" (list . $name (list . "read-proxy")) }}
{{- end }}
