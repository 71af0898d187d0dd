{{/* Pod fields that all workloads share. Takes (list ROOT VALUES), where VALUES is .Values.server or a sibling. */}}
{{- define "vedette.pod" -}}
{{- $root := first . }}
{{- $values := last . -}}
automountServiceAccountToken: false
{{- /* Service links look like settings: a Service named vedette-sentinel gives VEDETTE_SENTINEL_PORT. */}}
enableServiceLinks: false
securityContext: {{- toYaml $root.Values.podSecurityContext | nindent 2 }}
terminationGracePeriodSeconds: {{ $values.terminationGracePeriodSeconds }}
{{- with $root.Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- range $field := list "nodeSelector" "tolerations" "topologySpreadConstraints" "priorityClassName" }}
{{- with get $values $field }}
{{ dict $field . | toYaml }}
{{- end }}
{{- end }}
{{- end }}

{{/* Takes (list ROOT VALUES SELECTOR), where SELECTOR is the output of vedette.selector. */}}
{{- define "vedette.affinity" -}}
{{- $values := index . 1 }}
{{- $term := dict "topologyKey" (first .).Values.topologyKey "labelSelector" (dict "matchLabels" (last . | fromYaml)) }}
{{- if $values.affinity -}}
affinity: {{- toYaml $values.affinity | nindent 2 }}
{{- else if eq $values.antiAffinity "hard" -}}
affinity:
  podAntiAffinity:
    requiredDuringSchedulingIgnoredDuringExecution: {{- list $term | toYaml | nindent 6 }}
{{- else if eq $values.antiAffinity "soft" -}}
affinity:
  podAntiAffinity:
    preferredDuringSchedulingIgnoredDuringExecution:
      - weight: 100
        podAffinityTerm: {{- toYaml $term | nindent 10 }}
{{- end }}
{{- end }}

{{/* Container fields that all workloads share. Takes (list ROOT VALUES). */}}
{{- define "vedette.container" -}}
{{- $root := first . -}}
image: {{ printf "%s:%s" $root.Values.image.repository ($root.Values.image.tag | default $root.Chart.AppVersion) | quote }}
imagePullPolicy: {{ $root.Values.image.pullPolicy }}
securityContext: {{- toYaml $root.Values.securityContext | nindent 2 }}
resources: {{- toYaml (last .).resources | nindent 2 }}
{{- end }}

{{/* Takes (list ROOT DAEMON FILE). */}}
{{- define "vedette.probes" -}}
{{- $probes := (first .).Values.probes -}}
startupProbe:
  exec: { command: [vedette, health, {{ index . 1 }}, {{ last . }}] }
  {{- toYaml $probes.startup | nindent 2 }}
livenessProbe:
  exec: { command: [vedette, health, {{ index . 1 }}, {{ last . }}] }
  {{- toYaml $probes.liveness | nindent 2 }}
readinessProbe:
  exec: { command: [vedette, health, {{ index . 1 }}, --ready, {{ last . }}] }
  {{- toYaml $probes.readiness | nindent 2 }}
{{- end }}

{{/* The variables of a pod that runs backups and restores, which need temporary files. Takes VALUES. */}}
{{- define "vedette.operatorEnv" -}}
{{- $default := list (dict "name" "TMPDIR" "value" "/var/tmp/vedette") }}
{{- range .extraEnv }}
  {{- if eq .name "TMPDIR" }}{{ $default = list }}{{ end }}
{{- end }}
{{- concat $default (.extraEnv | default list) | toYaml }}
{{- end }}

{{/* Secrets are mounted as directories, because Kubernetes never updates a file that is mounted with subPath. */}}
{{- define "vedette.mounts" -}}
- { name: config, mountPath: /etc/vedette/config, readOnly: true }
- { name: secrets, mountPath: /etc/vedette/secrets, readOnly: true }
{{- if (first .).Values.tls.enabled }}
- { name: tls, mountPath: /etc/vedette/tls, readOnly: true }
{{- end }}
{{- with (last .).extraVolumeMounts }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{/* Takes (list ROOT VALUES CONFIG_MAP_SUFFIX SECRET_KEYS). A pod gets only the secrets that it needs. */}}
{{- define "vedette.volumes" -}}
{{- $root := first . -}}
- name: config
  configMap: { name: {{ include "vedette.fullname" $root }}-{{ index . 2 }} }
- name: secrets
  secret:
    secretName: {{ include "vedette.authSecret" $root | quote }}
    defaultMode: 288 {{- /* 0440 */}}
    items:
      {{- range last . }}
      - { key: {{ . }}, path: {{ . }} }
      {{- end }}
{{- if $root.Values.tls.enabled }}
- name: tls
  secret:
    secretName: {{ include "vedette.tlsSecret" $root | quote }}
    defaultMode: 288
{{- end }}
{{- with (index . 1).extraVolumes }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{/* Takes a `persistence` value. */}}
{{- define "vedette.claimTemplates" -}}
{{- if .enabled -}}
volumeClaimTemplates:
  - apiVersion: v1
    kind: PersistentVolumeClaim
    metadata: { name: data }
    spec:
      accessModes: [ReadWriteOnce]
      resources:
        requests: { storage: {{ quote .size }} }
      {{- with .storageClass }}
      storageClassName: {{ quote . }}
      {{- end }}
{{- end }}
{{- end }}

{{/* Takes (list ROOT NAME SELECTOR_ARGUMENTS). */}}
{{- define "vedette.disruptionBudget" -}}
{{- if (first .).Values.podDisruptionBudget.enabled -}}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ index . 1 }}
  namespace: {{ (first .).Release.Namespace | quote }}
  labels: {{- include "vedette.labels" (last .) | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "vedette.selector" (last .) | nindent 6 }}
{{- end }}
{{- end }}
