{{- /* Pods of chart 0.1.0 mount these ConfigMaps. Each stays unchanged until an upgrade finds no such pod. */}}
{{- range $component := list "server" "sentinel" "proxy" }}
{{- $name := printf "%s-%s" (include "vedette.fullname" $) $component }}
{{- with (lookup "v1" "ConfigMap" $.Release.Namespace $name).data }}
{{- $isMounted := false }}
{{- range (lookup "v1" "Pod" $.Release.Namespace "").items }}
  {{- range .spec.volumes }}
    {{- $isMounted = or $isMounted (eq (dig "configMap" "name" "" .) $name) }}
  {{- end }}
{{- end }}
{{- if $isMounted }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  namespace: {{ quote $.Release.Namespace }}
  labels: {{- include "vedette.labels" (list $ $component) | nindent 4 }}
data: {{ toJson . }}
{{- end }}
{{- end }}
{{- end }}
