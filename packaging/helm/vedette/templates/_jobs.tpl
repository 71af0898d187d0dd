{{/* Not empty if the chart is rendered without cluster access, as by `helm template`. */}}
{{- define "vedette.offline" -}}
{{ if not (lookup "v1" "ConfigMap" .Release.Namespace "") }}true{{ end }}
{{- end }}

{{/* The members of the release, as JSON for the Jobs and for the guards of the next upgrade. */}}
{{- define "vedette.layout" -}}
{{- $settings := .Values.group.settings }}
{{- $secrets := list (include "vedette.authSecret" .) }}
{{- if .Values.tls.enabled }}
  {{- $secrets = append $secrets (include "vedette.tlsSecret" .) }}
{{- end }}
{{- dict
  "cluster" (ternary nil .Values.cluster.name (empty .Values.shards))
  "groups" (include "vedette.groups" . | fromJsonArray)
  "peers" (include "vedette.peers" . | fromJsonArray)
  "quorum" (get $settings "quorum" | int | default (min 2 .Values.sentinel.replicas))
  "syncQuorum" (get $settings "sync-quorum" | int | default (div .Values.server.replicas 2 | max 1))
  "tlsStep" (include "vedette.tlsStep" .)
  "secretNames" $secrets
  "serverDomain" (include "vedette.serverDomain" .)
  "sentinelDomain" (include "vedette.sentinelDomain" .)
  "checksum" (include "vedette.sentinelConfig" . | sha256sum)
  | toJson
}}
{{- end }}

{{/* The pod template of a Job. Takes (list ROOT VALUES COMMAND FILES). */}}
{{- define "vedette.jobPod" -}}
{{- $root := first . }}
{{- $values := index . 1 }}
{{- $command := index . 2 }}
{{- $cli := include "vedette.operatorConfig" $root | fromYaml }}
{{- /* Without the Service, because a Job must know which sentinel answers. */}}
{{- $_ := set $cli "sentinels" list }}
{{- range include "vedette.peers" $root | fromJsonArray }}
  {{- $_ := set $cli "sentinels" (append $cli.sentinels .address) }}
{{- end }}
{{- $files := merge (dict "POD_CLI_YAML" (toYaml $cli) "POD_LAYOUT" (include "vedette.layout" $root)) (last .) -}}
metadata:
  labels: {{- include "vedette.selector" (list $root $command) | nindent 4 }}
spec:
  {{- include "vedette.pod" (list $root $values) | nindent 2 }}
  restartPolicy: {{ ternary "Never" "OnFailure" (eq $command "prepare") }}
  {{- /* `id: ordinal` in the file needs a host name that ends in the number of a peer. */}}
  hostname: {{ $command }}-{{ sub (include "vedette.peers" $root | fromJsonArray | first).id 1 }}
  containers:
    - name: {{ $command }}
      {{- include "vedette.container" (list $root $values) | nindent 6 }}
      args: [kubernetes, {{ $command }}]
      env:
        {{- include "vedette.files" (list $root $files) | nindent 8 }}
        {{- with $values.extraEnv }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      volumeMounts:
        - { name: vedette-layout, mountPath: /mnt/vedette/layout, readOnly: true }
        {{- include "vedette.mounts" (list $root $values) | nindent 8 }}
  volumes:
    - name: vedette-layout
      configMap: { name: {{ include "vedette.fullname" $root }}-layout, optional: {{ eq $command "prepare" }} }
    {{- include "vedette.volumes" (list $root $values (list "data.pass" "sentinel.pass")) | nindent 4 }}
{{- end }}
