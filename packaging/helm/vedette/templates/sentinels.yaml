{{- $name := printf "%s-sentinel" (include "vedette.fullname" .) }}
{{- $sentinel := .Values.sentinel }}
{{- $selector := include "vedette.selector" (list . "sentinel") }}
{{- $files := dict "POD_SENTINEL_YAML" (include "vedette.sentinelConfig" .) "POD_CLI_YAML" (include "vedette.operatorConfig" .) }}
{{- $file := "/etc/vedette/config/sentinel.yaml" }}
{{- $host := printf "$(POD_NAME).%s" (include "vedette.sentinelDomain" .) }}
{{- $annotations := dict }}
{{- if and .Values.metrics.enabled .Values.metrics.annotations }}
  {{- $annotations = merge $annotations (dict "prometheus.io/scrape" "true" "prometheus.io/port" "26380") }}
{{- end }}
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
      {{- include "vedette.zoneSpread" (list . $sentinel $selector "StatefulSet") | nindent 6 }}
      containers:
        - name: sentinel
          {{- include "vedette.container" (list . $sentinel) | nindent 10 }}
          args: [kubernetes, run, sentinel, {{ $file }}]
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: { fieldPath: metadata.name }
            - name: VEDETTE_MACHINE
              valueFrom:
                fieldRef: { fieldPath: spec.nodeName }
            {{- include "vedette.zoneEnv" (list "POD_ZONE" $sentinel) | nindent 12 }}
            - { name: POD_ADDRESS, value: "{{ $host }}:26379" }
            - name: POD_APP_PASSWORD
              valueFrom:
                secretKeyRef: { name: {{ include "vedette.authSecret" . | quote }}, key: sentinel-app.pass, optional: true }
            {{- with $sentinel.ids }}
            - { name: POD_SENTINEL_IDS, value: {{ toJson . | trimAll "[]" | quote }} }
            {{- end }}
            {{- with $sentinel.featureLevelMax }}
            - { name: VEDETTE_SENTINEL_FEATURE_LEVEL_MAX, value: {{ quote . }} }
            {{- end }}
            {{- include "vedette.files" (list . $files $host) | nindent 12 }}
            {{- include "vedette.operatorEnv" $sentinel | nindent 12 }}
          ports:
            - { name: sentinel, containerPort: 26379 }
            {{- if .Values.metrics.enabled }}
            - { name: http, containerPort: 26380 }
            {{- end }}
          {{- include "vedette.probes" (list . "sentinel" $file 26379 "vedette kubernetes sentinel-ready") | nindent 10 }}
          lifecycle:
            preStop:
              exec:
                command: [vedette, kubernetes, sentinel-pre-stop, --timeout={{ sub $sentinel.terminationGracePeriodSeconds 10 | max 0 }}]
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: vedette-tmp, mountPath: /var/tmp/vedette }
            {{- include "vedette.mounts" (list . $sentinel) | nindent 12 }}
      volumes:
        - { name: vedette-tmp, emptyDir: {} }
        {{- $keys := list "data.pass" "sentinel.pass" "sentinel.extra" "cluster.secret" }}
        {{- include "vedette.volumes" (list . $sentinel $keys) | nindent 8 }}
        {{- if not $sentinel.persistence.enabled }}
        - { name: data, emptyDir: {} }
        {{- end }}
  {{- include "vedette.claimTemplates" $sentinel.persistence | nindent 2 }}
{{ include "vedette.disruptionBudget" (list . $name (list . "sentinel")) }}
