{{- /*
The live Secrets are the source of truth, so an upgrade keeps them, including passwords that were rotated by hand.
They outlive the release, like the volumes that they belong to.
*/}}
{{- $name := include "vedette.fullname" . }}
{{- if not .Values.auth.existingSecret }}
{{- $live := (lookup "v1" "Secret" .Release.Namespace (printf "%s-auth" $name)).data | default dict }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}-auth
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "vedette.labels" (list . "secret") | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
data:
  {{- range list "data.pass" "sentinel.pass" "sentinel-app.pass" "cluster.secret" }}
  {{ . }}: {{ get $live . | default (randAlphaNum 40 | b64enc) | quote }}
  {{- end }}
  {{- range list "data.extra" "sentinel.extra" }}
  {{ . }}: {{ get $live . | quote }}
  {{- end }}
{{- end }}

{{- if and .Values.tls.enabled (not .Values.tls.existingSecret) }}
{{- $ca := dict }}
{{- with (lookup "v1" "Secret" .Release.Namespace (printf "%s-ca" $name)).data }}
  {{- $ca = buildCustomCert (get . "tls.crt") (get . "tls.key") }}
{{- else }}
  {{- $ca = genCA (printf "%s CA" $name) 7300 }}
{{- end }}
{{- $names := list (printf "*.%s" (include "vedette.serverDomain" .)) (printf "*.%s" (include "vedette.sentinelDomain" .)) }}
{{- $services := list "sentinel" (ternary "cluster" "master" (gt (int .Values.shards) 0)) }}
{{- if include "vedette.transparentProxy" . }}
  {{- $services = append $services "master" | uniq }}
{{- end }}
{{- if (.Values.readProxy).enabled }}
  {{- $services = append $services "replicas" }}
{{- end }}
{{- range $services }}
  {{- $service := printf "%s-%s" $name . }}
  {{- $qualified := printf "%s.%s" $service $.Release.Namespace }}
  {{- $names = concat $names (list $service $qualified (printf "%s.svc" $qualified) (printf "%s.%s" $service (include "vedette.domain" $))) }}
{{- end }}
{{- /* localhost is for `kubectl port-forward`. */}}
{{- $names = concat $names (list "localhost") .Values.tls.extraNames }}
{{- $checksum := list $ca.Cert $names .Values.tls.days .Values.tls.generation | toJson | sha256sum }}
{{- $live := lookup "v1" "Secret" .Release.Namespace (printf "%s-tls" $name) }}
{{- $data := $live.data }}
{{- if ne $checksum (dig "metadata" "annotations" "checksum/certificate" "" $live) }}
  {{- $certificate := genSignedCert $name (list "127.0.0.1") $names (int .Values.tls.days) $ca }}
  {{- $data = dict "ca.crt" (b64enc $ca.Cert) "tls.crt" (b64enc $certificate.Cert) "tls.key" (b64enc $certificate.Key) }}
{{- end }}
---
# No pod mounts this Secret. It lets an upgrade renew the certificate under the CA that clients already trust.
apiVersion: v1
kind: Secret
type: kubernetes.io/tls
metadata:
  name: {{ $name }}-ca
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "vedette.labels" (list . "secret") | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
data:
  tls.crt: {{ b64enc $ca.Cert }}
  tls.key: {{ b64enc $ca.Key }}
---
apiVersion: v1
kind: Secret
type: kubernetes.io/tls
metadata:
  name: {{ $name }}-tls
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "vedette.labels" (list . "secret") | nindent 4 }}
  annotations:
    checksum/certificate: {{ quote $checksum }}
data: {{- toYaml $data | nindent 2 }}
{{- end }}
