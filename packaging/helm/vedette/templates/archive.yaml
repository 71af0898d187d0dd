{{- /* An upgrade with --reuse-values may have no `archive`. */}}
{{- if (.Values.archive).url }}
{{- $name := printf "%s-archive" (include "vedette.fullname" .) }}
{{- $archive := .Values.archive }}
{{- $selector := include "vedette.selector" (list . "archive") }}
{{- $config := include "vedette.operatorConfig" . }}
{{- if ne (hasPrefix "file://" $archive.url) (not (empty $archive.existingClaim)) }}
  {{- fail "a file:// archive.url needs archive.existingClaim, and an s3:// one cannot use it" }}
{{- end }}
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
  {{- include "vedette.deploymentStrategy" $archive | nindent 2 }}
  {{- end }}
  selector:
    matchLabels: {{- $selector | nindent 6 }}
  template:
    metadata:
      labels: {{- merge (fromYaml $selector) $archive.podLabels | toYaml | nindent 8 }}
      annotations: {{- toYaml $archive.podAnnotations | nindent 8 }}
    spec:
      {{- include "vedette.pod" (list . $archive) | nindent 6 }}
      {{- include "vedette.affinity" (list . $archive $selector) | nindent 6 }}
      {{- with $archive.serviceAccountName }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      containers:
        # No liveness probe: the sentinels report the archive's health, and a restart would drop buffered writes.
        - name: archive
          {{- include "vedette.container" (list . $archive) | nindent 10 }}
          args:
            - kubernetes
            - run
            - archive
            - run
            - {{ include "vedette.dataName" . | quote }}
            - {{ printf "--to=%s" $archive.url | quote }}
            - --snapshot-every={{ $archive.snapshotEvery }}
            - --retain={{ $archive.retain }}
            {{- with $archive.uploadEvery }}
            - --upload-every={{ . }}
            {{- end }}
            {{- range $archive.encryptTo }}
            - --encrypt-to={{ . }}
            {{- end }}
          {{- with $archive.existingSecret }}
          envFrom:
            - secretRef: { name: {{ quote . }} }
          {{- end }}
          env:
            {{- include "vedette.files" (list . (dict "POD_CLI_YAML" $config)) | nindent 12 }}
            # A new pod has another host name, and must replace the retention time and the keys of the old one.
            - { name: VEDETTE_DEPLOYMENT, value: {{ trunc 63 $name | quote }} }
            {{- include "vedette.operatorEnv" $archive | nindent 12 }}
          readinessProbe:
            exec: { command: [vedette, kubernetes, archiver-ready, {{ quote $archive.url }}] }
            {{- toYaml .Values.probes.readiness | nindent 12 }}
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
        {{- include "vedette.volumes" (list . $archive (list "data.pass" "sentinel.pass")) | nindent 8 }}
{{ include "vedette.disruptionBudget" (list . $name (list . "archive")) }}
{{- end }}
