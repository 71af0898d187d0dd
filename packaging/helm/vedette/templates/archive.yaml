{{- /* An upgrade with --reuse-values may have no `archive`. */}}
{{- if (.Values.archive).url }}
{{- $name := printf "%s-archive" (include "vedette.fullname" .) }}
{{- $archive := .Values.archive }}
{{- $selector := include "vedette.selector" (list . "archive") }}
{{- $config := include "vedette.cliConfig" . }}
{{- if ne (hasPrefix "file://" $archive.url) (not (empty $archive.existingClaim)) }}
  {{- fail "a file:// archive.url needs archive.existingClaim, and an s3:// one cannot use it" }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "vedette.labels" (list . "archive") | nindent 4 }}
data:
  cli.yaml: | {{- $config | nindent 4 }}
    server-password-file: /etc/vedette/secrets/data.pass
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "vedette.labels" (list . "archive") | nindent 4 }}
spec:
  {{- if $archive.existingClaim }}
  # Most volumes attach to one node at a time.
  replicas: 1
  strategy: { type: Recreate }
  {{- else }}
  replicas: {{ $archive.replicas }}
  {{- end }}
  selector:
    matchLabels: {{- $selector | nindent 6 }}
  template:
    metadata:
      labels: {{- merge (fromYaml $selector) $archive.podLabels | toYaml | nindent 8 }}
      annotations: {{- merge (dict "checksum/config" (sha256sum $config)) $archive.podAnnotations | toYaml | nindent 8 }}
    spec:
      {{- include "vedette.pod" (list . $archive) | nindent 6 }}
      {{- include "vedette.affinity" (list . $archive $selector) | nindent 6 }}
      {{- with $archive.serviceAccountName }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      containers:
        # No probes: the sentinels report the archive's health, and a restart would drop buffered writes.
        - name: archive
          {{- include "vedette.container" (list . $archive) | nindent 10 }}
          args:
            - archive
            - run
            - {{ include "vedette.dataName" . | quote }}
            - {{ printf "--to=%s" $archive.url | quote }}
            - --snapshot-every={{ $archive.snapshotEvery }}
            - --retain={{ $archive.retain }}
            {{- range $archive.encryptTo }}
            - --encrypt-to={{ . }}
            {{- end }}
          {{- with $archive.existingSecret }}
          envFrom:
            - secretRef: { name: {{ quote . }} }
          {{- end }}
          env:
            - { name: VEDETTE_CLI_CONFIG, value: /etc/vedette/config/cli.yaml }
            {{- include "vedette.operatorEnv" $archive | nindent 12 }}
          volumeMounts:
            - { name: vedette-tmp, mountPath: /var/tmp/vedette }
            {{- if $archive.existingClaim }}
            - { name: archive, mountPath: {{ trimPrefix "file://" $archive.url | quote }} }
            {{- end }}
            {{- include "vedette.mounts" (list . $archive) | nindent 12 }}
      volumes:
        - { name: vedette-tmp, emptyDir: {} }
        {{- with $archive.existingClaim }}
        - { name: archive, persistentVolumeClaim: { claimName: {{ quote . }} } }
        {{- end }}
        {{- include "vedette.volumes" (list . $archive "archive" (list "data.pass" "sentinel.pass")) | nindent 8 }}
{{ include "vedette.disruptionBudget" (list . $name (list . "archive")) }}
{{- end }}
