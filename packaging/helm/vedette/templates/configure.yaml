{{- /*
Sentinels take the membership, the shards and the group settings from their file only once. This Job commits later
changes. The image has no shell, so each command is a container, and each can be repeated.

It is not a hook: with --wait, Helm runs hooks after all pods are ready, and a new sentinel is ready only once this Job
has given it a vote. The name changes with the content, because a Job is immutable.
*/}}
{{- $steps := list }}
{{- range include "vedette.peers" . | fromJsonArray }}
  {{- $id := int .id | toString }}
  {{- $steps = append $steps (dict "name" (printf "sentinel-%s" $id) "args" (list "peer" "add" $id .address)) }}
{{- end }}
{{- /* The chart's file is authoritative, so a shard that returns after a scale-down is monitored again. */}}
{{- $apply := list "config" "apply" "/etc/vedette/config/sentinel.yaml" "--restore-removed" }}
{{- $steps = append $steps (dict "name" "settings" "args" $apply) }}
{{- if .Values.shards }}
  {{- range include "vedette.groups" . | fromJsonArray | rest }}
    {{- $args := list "cluster" "add-shard" $.Values.cluster.name .name "--if-absent" "--no-wait" }}
    {{- $steps = append $steps (dict "name" .name "args" $args) }}
  {{- end }}
{{- end }}
{{- $sentinel := .Values.sentinel }}
{{- $containers := list }}
{{- range $steps }}
  {{- $container := include "vedette.container" (list $ $sentinel) | fromYaml | merge . }}
  {{- $env := list (dict "name" "VEDETTE_CLI_CONFIG" "value" "/etc/vedette/config/cli.yaml") }}
  {{- $_ := set $container "env" (concat $env $sentinel.extraEnv) }}
  {{- $_ := set $container "volumeMounts" (include "vedette.mounts" (list $ $sentinel) | fromYamlArray) }}
  {{- $containers = append $containers $container }}
{{- end }}
{{- $pod := include "vedette.pod" (list . $sentinel) | fromYaml }}
{{- $pod = merge $pod (dict
  "restartPolicy" "OnFailure"
  "initContainers" (initial $containers)
  "containers" (list (last $containers))
  "volumes" (include "vedette.volumes" (list . $sentinel "sentinel" (list "sentinel.pass")) | fromYamlArray)
) }}
{{- /* `id: ordinal` in the file needs a host name that ends in a number. */}}
{{- $_ := set $pod "hostname" "configure-0" }}
{{- $checksum := list $pod (include "vedette.sentinelConfig" (list . "ordinal")) | toJson | sha256sum }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "vedette.fullname" . }}-configure-{{ trunc 8 $checksum }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "vedette.labels" (list . "configure") | nindent 4 }}
spec:
  # Commands fail until the new pods run, which can take long if nodes or volumes must be provisioned.
  backoffLimit: 30
  template:
    metadata:
      labels: {{- include "vedette.selector" (list . "configure") | nindent 8 }}
    spec: {{- toYaml $pod | nindent 6 }}
