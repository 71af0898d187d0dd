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

{{/* Takes (list ROOT VALUES SELECTOR KIND). An upgrade with --reuse-values may have no `zoneSpread`. */}}
{{- define "vedette.zoneSpread" -}}
{{- $rule := (first .).Values.zoneSpread | default "soft" }}
{{- if and (ne $rule "none") (not (index . 1).topologySpreadConstraints) -}}
topologySpreadConstraints:
  - topologyKey: topology.kubernetes.io/zone
    maxSkew: 1
    whenUnsatisfiable: {{ ternary "DoNotSchedule" "ScheduleAnyway" (eq $rule "hard") }}
    {{- /* A zone in which the pod may use no node must not count as the emptiest one. */}}
    nodeTaintsPolicy: Honor
    labelSelector:
      matchLabels: {{- index . 2 | nindent 8 }}
    {{- if eq (last .) "Deployment" }}
    {{- /* Pods that a rollout is about to remove must not count. */}}
    matchLabelKeys: [pod-template-hash]
    {{- end }}
{{- end }}
{{- end }}

{{/*
A variable with the pod's zone, unless extraEnv has it. Takes (list NAME VALUES). Kubernetes 1.35 and later copy the label
from the node. Without the label, the value is empty.
*/}}
{{- define "vedette.zoneEnv" -}}
{{- $names := list }}
{{- range (last .).extraEnv }}
  {{- $names = append $names .name }}
{{- end }}
{{- if not (has (first .) $names) -}}
- name: {{ first . }}
  valueFrom:
    fieldRef: { fieldPath: "metadata.labels['topology.kubernetes.io/zone']" }
{{- end }}
{{- end }}

{{/* The probes and the preStop hook of a proxy. Takes (list ROOT VALUES). */}}
{{- define "vedette.proxyLifecycle" -}}
livenessProbe:
  exec: { command: [vedette, health, proxy, "127.0.0.1:6379"] }
  {{- toYaml (first .).Values.probes.liveness | nindent 2 }}
readinessProbe:
  exec: { command: [vedette, kubernetes, proxy-ready, "127.0.0.1:6379"] }
  {{- toYaml (first .).Values.probes.readiness | nindent 2 }}
# Nodes keep sending new connections to a terminating pod until they have seen the changed endpoints.
lifecycle:
  preStop:
    sleep: { seconds: {{ min 5 (last .).terminationGracePeriodSeconds }} }
{{- end }}

{{/* Container fields that all workloads share. Takes (list ROOT VALUES). */}}
{{- define "vedette.container" -}}
{{- $root := first . -}}
image: {{ printf "%s:%s" $root.Values.image.repository ($root.Values.image.tag | default $root.Chart.AppVersion) | quote }}
imagePullPolicy: {{ $root.Values.image.pullPolicy }}
securityContext: {{- toYaml $root.Values.securityContext | nindent 2 }}
resources: {{- toYaml (last .).resources | nindent 2 }}
{{- end }}

{{/* Takes (list ROOT DAEMON FILE PORT READINESS_COMMAND). */}}
{{- define "vedette.probes" -}}
{{- $probes := (first .).Values.probes -}}
startupProbe:
  exec: { command: [vedette, health, {{ index . 1 }}, {{ index . 2 }}] }
  {{- toYaml $probes.startup | nindent 2 }}
livenessProbe:
  {{- /* The file may name others in extraVolumes, which can change. */}}
  exec: { command: [vedette, health, "--fallback=127.0.0.1:{{ index . 3 }}", {{ index . 1 }}, {{ index . 2 }}] }
  {{- toYaml $probes.liveness | nindent 2 }}
readinessProbe:
  exec: { command: {{ last . | splitList " " | toJson }} }
  {{- toYaml $probes.readiness | nindent 2 }}
{{- end }}

{{/*
The variables from which `vedette kubernetes` writes a pod's files. Takes (list ROOT FILES [HOST]), where FILES maps
variable names to text, and HOST is a further name that the certificate must have.
*/}}
{{- define "vedette.files" -}}
{{- $root := first . }}
{{- $env := list }}
{{- range $name, $text := index . 1 }}
  {{- /* Kubernetes expands $(NAME) and $$ in values. */}}
  {{- $env = append $env (dict "name" $name "value" (print (replace "$" "$$" $text) "\n")) }}
{{- end }}
{{- if hasKey (index . 1) "POD_CLI_YAML" }}
  {{- $env = append $env (dict "name" "VEDETTE_CLI_CONFIG" "value" "/etc/vedette/config/cli.yaml") }}
{{- end }}
{{- $values := $root.Values }}
{{- $overrides := list $values.server.config $values.server.extraEnv $values.sentinel.config $values.sentinel.extraEnv $values.group.settings }}
{{- if and $values.tls.enabled (not (regexMatch "(?i)tls[-_][-_a-z]*(name|cert)" (toJson $overrides))) }}
  {{- $server := (include "vedette.groups" $root | fromJsonArray | first).hosts | first }}
  {{- $sentinel := (include "vedette.peers" $root | fromJsonArray | first).address | trimSuffix ":26379" }}
  {{- $env = append $env (dict "name" "POD_TLS_HOSTS" "value" (concat (list $server $sentinel) (slice . 2) | join " ")) }}
{{- end }}
{{- toYaml $env }}
{{- end }}

{{/* Starts one new pod at a time. With many pods, hard anti-affinity may leave no node for an additional one. */}}
{{- define "vedette.deploymentStrategy" -}}
strategy:
  type: RollingUpdate
  rollingUpdate: {{ ternary "{ maxSurge: 1, maxUnavailable: 0 }" "{ maxSurge: 0, maxUnavailable: 1 }" (lt (int .replicas) 4) }}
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
- { name: vedette-files, mountPath: /etc/vedette }
- { name: secrets, mountPath: /mnt/vedette/secrets, readOnly: true }
{{- if (first .).Values.tls.enabled }}
- { name: tls, mountPath: /mnt/vedette/tls, readOnly: true }
{{- end }}
{{- with (last .).extraVolumeMounts }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{/* Takes (list ROOT VALUES SECRET_KEYS). A pod gets only the secrets that it needs. */}}
{{- define "vedette.volumes" -}}
{{- $root := first . }}
{{- $optional := hasKey (index . 1) "optionalSecrets" -}}
- name: vedette-files
  emptyDir: { medium: Memory }
- name: secrets
  secret:
    secretName: {{ include "vedette.authSecret" $root | quote }}
    optional: {{ $optional }}
    defaultMode: 288 {{- /* 0440 */}}
    items:
      {{- range last . }}
      - { key: {{ . }}, path: {{ . }} }
      {{- end }}
{{- if $root.Values.tls.enabled }}
- name: tls
  secret:
    secretName: {{ include "vedette.tlsSecret" $root | quote }}
    optional: {{ $optional }}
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
