{{- if .Values.metrics.serviceMonitor.enabled }}
{{- if not .Values.metrics.enabled }}
  {{- fail "metrics.serviceMonitor.enabled needs metrics.enabled" }}
{{- end }}
{{- /* The alert rules and the dashboard keep fleets apart by this label. */}}
{{- $fleet := printf "%s/%s" .Release.Namespace (include "vedette.fullname" .) }}
{{- $labels := include "vedette.labels" (list . "sentinel") | fromYaml }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "vedette.fullname" . }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- merge $labels .Values.metrics.serviceMonitor.labels | toYaml | nindent 4 }}
spec:
  # Gives the targets job="vedette", which the dashboard expects.
  jobLabel: app.kubernetes.io/name
  selector:
    matchLabels: {{- include "vedette.selector" (list . "sentinel") | nindent 6 }}
  endpoints:
    # Only the headless Service has a port of this name, so each sentinel is scraped once.
    - port: metrics
      interval: {{ quote .Values.metrics.serviceMonitor.interval }}
      relabelings: [{ action: replace, targetLabel: fleet, replacement: {{ quote $fleet }} }]
{{- if include "vedette.transparentProxy" . }}
---
{{- /* Without jobLabel, so that the dashboard does not count the proxies as sentinels. */}}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "vedette.fullname" . }}-proxy
  namespace: {{ quote .Release.Namespace }}
  {{- $labels := include "vedette.labels" (list . "proxy") | fromYaml }}
  labels: {{- merge $labels .Values.metrics.serviceMonitor.labels | toYaml | nindent 4 }}
spec:
  selector:
    matchLabels: {{- include "vedette.selector" (list . "proxy") | nindent 6 }}
  endpoints:
    - port: metrics
      interval: {{ quote .Values.metrics.serviceMonitor.interval }}
      relabelings: [{ action: replace, targetLabel: fleet, replacement: {{ quote $fleet }} }]
{{- end }}
{{- end }}
