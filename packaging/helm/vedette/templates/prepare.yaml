{{- /*
Runs before an upgrade or a rollback changes anything, and refuses it by failing. Extra variables and volumes may refer
to resources that the same upgrade creates, so the pod has none, and a file that needs them is not checked here.
*/}}
{{- $files := dict }}
{{- $server := include "vedette.serverConfig" . }}
{{- if not (or (regexMatch "(?im)^\\s*include\\s" $server) (toJson .Values.server.extraEnv | contains "VEDETTE_SERVER_")) }}
  {{- $_ := set $files "POD_SERVER_CONF" $server }}
{{- end }}
{{- $sentinel := include "vedette.sentinelConfig" . }}
{{- if not (or (contains "${" $sentinel) (toJson .Values.sentinel.extraEnv | contains "VEDETTE_SENTINEL_")) }}
  {{- $_ := set $files "POD_SENTINEL_YAML" $sentinel }}
{{- end }}
{{- $values := omit .Values.sentinel "extraEnv" "extraVolumes" "extraVolumeMounts" | merge (dict "optionalSecrets" true) }}
{{- $pod := include "vedette.jobPod" (list . $values "prepare" $files) }}
apiVersion: batch/v1
kind: Job
metadata:
  {{- /* Helm replaces a hook of the same name, which ends an unfinished drain. kubectl cannot replace a Job. */}}
  name: {{ include "vedette.fullname" . }}-prepare{{ if include "vedette.offline" . }}-{{ sha256sum $pod | trunc 8 }}{{ end }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "vedette.labels" (list . "prepare") | nindent 4 }}
  annotations:
    helm.sh/hook: pre-upgrade,pre-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    argocd.argoproj.io/hook: PreSync
spec:
  backoffLimit: 0
  ttlSecondsAfterFinished: 86400
  template: {{- $pod | nindent 4 }}
