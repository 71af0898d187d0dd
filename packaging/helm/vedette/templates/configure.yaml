{{- /*
Sentinels take the membership, the shards and the group settings from their file only once. This Job commits later
changes.

It is not a hook: with --wait, Helm runs hooks after all pods are ready, and a new sentinel is ready only once this Job
has given it a vote. The name changes with the content, because a Job is immutable.
*/}}
{{- $name := include "vedette.fullname" . }}
{{- $config := include "vedette.sentinelConfig" . }}
{{- /* These are only the chart's initial values, so an upgrade must not apply them. */}}
{{- if not (hasKey .Values.sentinel.config "clusters") }}
  {{- $config = replace "\n  rebalance: auto" "" $config }}
{{- end }}
{{- if not (or (hasKey .Values.group.settings "host-timeout-milliseconds") (hasKey .Values.sentinel.config "masters")) }}
  {{- $config = replace "\n  host-timeout-milliseconds: 1000" "" $config }}
{{- end }}
{{- $files := dict "POD_SENTINEL_YAML" $config }}
{{- $pod := include "vedette.jobPod" (list . .Values.sentinel "configure" $files) }}
{{- $offline := include "vedette.offline" . }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-layout
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "vedette.labels" (list . "configure") | nindent 4 }}
data:
  layout.json: {{ include "vedette.layout" . | quote }}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- /* With the revision, the Job also runs when an upgrade returns to the values before a refused one. */}}
  name: {{ $name }}-configure-{{ print $pod .Release.Revision | sha256sum | trunc 8 }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "vedette.labels" (list . "configure") | nindent 4 }}
  {{- if $offline }}
  # Otherwise Argo CD would create the Job again whenever it has deleted itself.
  annotations:
    argocd.argoproj.io/hook: Sync
  {{- end }}
spec:
  # Commands fail until the new pods run, which can take long if nodes or volumes must be provisioned.
  backoffLimit: 1000
  {{- if $offline }}
  # kubectl keeps old Jobs, and would not run this one again after a return to these values.
  ttlSecondsAfterFinished: 10
  {{- end }}
  template: {{- $pod | nindent 4 }}
{{- if not $offline }}
---
# A rollback after a refused upgrade leaves the finished Job above in place, so Helm may not run it again.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-configure-rollback
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "vedette.labels" (list . "configure") | nindent 4 }}
  annotations:
    helm.sh/hook: post-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  ttlSecondsAfterFinished: 86400
  template: {{- $pod | nindent 4 }}
{{- end }}
