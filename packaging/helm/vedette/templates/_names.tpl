{{/* A StatefulSet name may have 52 characters, and the longest suffix has 9. */}}
{{- define "vedette.fullname" -}}
{{- $name := ternary .Release.Name (printf "%s-vedette" .Release.Name) (contains "vedette" .Release.Name) -}}
{{- .Values.fullnameOverride | default $name | trunc 43 | trimSuffix "-" -}}
{{- end }}

{{/* Not a value, because values are copied together with the volumes. */}}
{{- define "vedette.installation" -}}
{{ .Release.Namespace }}/{{ .Release.Name }}
{{- end }}

{{/* The name of the cluster, or of the only group. */}}
{{- define "vedette.dataName" -}}
{{ ternary .Values.group.name .Values.cluster.name (empty .Values.shards) }}
{{- end }}

{{- define "vedette.domain" -}}
{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* All shards share one headless Service, so that one wildcard certificate also covers shards added later. */}}
{{- define "vedette.serverDomain" -}}
{{ include "vedette.fullname" . }}-server-headless.{{ include "vedette.domain" . }}
{{- end }}

{{- define "vedette.sentinelDomain" -}}
{{ include "vedette.fullname" . }}-sentinel-headless.{{ include "vedette.domain" . }}
{{- end }}

{{- define "vedette.authSecret" -}}
{{ .Values.auth.existingSecret | default (printf "%s-auth" (include "vedette.fullname" .)) }}
{{- end }}

{{- define "vedette.tlsSecret" -}}
{{ .Values.tls.existingSecret | default (printf "%s-tls" (include "vedette.fullname" .)) }}
{{- end }}

{{/* A JSON list with the name, the StatefulSet and the server host names of each group. */}}
{{- define "vedette.groups" -}}
{{- $groups := list }}
{{- range $index := until (max 1 .Values.shards | int) }}
  {{- $suffix := ternary (printf "shard-%d" (add1 $index)) "server" (gt (int $.Values.shards) 0) }}
  {{- $name := ternary $suffix $.Values.group.name (gt (int $.Values.shards) 0) }}
  {{- $set := printf "%s-%s" (include "vedette.fullname" $) $suffix }}
  {{- $hosts := list }}
  {{- range until (int $.Values.server.replicas) }}
    {{- $hosts = append $hosts (printf "%s-%d.%s" $set . (include "vedette.serverDomain" $)) }}
  {{- end }}
  {{- $groups = append $groups (dict "name" $name "suffix" $suffix "statefulSet" $set "hosts" $hosts) }}
{{- end }}
{{- toJson $groups }}
{{- end }}

{{/* A JSON list with the id and the address of each sentinel, in the order of the ordinals. */}}
{{- define "vedette.peers" -}}
{{- $peers := list }}
{{- range $ordinal := until (int .Values.sentinel.replicas) }}
  {{- $id := add1 $ordinal }}
  {{- with $.Values.sentinel.ids }}
    {{- if ne (len .) (int $.Values.sentinel.replicas) }}
      {{- fail "sentinel.ids must have one id for each of the sentinel.replicas pods" }}
    {{- end }}
    {{- $id = index . $ordinal | int }}
  {{- end }}
  {{- $host := printf "%s-sentinel-%d.%s" (include "vedette.fullname" $) $ordinal (include "vedette.sentinelDomain" $) }}
  {{- $peers = append $peers (dict "id" $id "address" (printf "%s:26379" $host)) }}
{{- end }}
{{- toJson $peers }}
{{- end }}

{{/* Takes (list ROOT COMPONENT [GROUP]). */}}
{{- define "vedette.selector" -}}
app.kubernetes.io/name: vedette
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
app.kubernetes.io/component: {{ index . 1 }}
{{- if eq (len .) 3 }}
vedette/group: {{ (last .).suffix }}
{{- end }}
{{- end }}

{{/* Takes the same list as vedette.selector. */}}
{{- define "vedette.labels" -}}
{{- $root := first . -}}
{{ include "vedette.selector" . }}
app.kubernetes.io/version: {{ $root.Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ $root.Release.Service }}
helm.sh/chart: {{ printf "%s-%s" $root.Chart.Name $root.Chart.Version | replace "+" "_" }}
{{- end }}
