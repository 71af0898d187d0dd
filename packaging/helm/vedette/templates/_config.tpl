{{/* off, add, use or finish. An upgrade with --reuse-values may have no `tls.step`. */}}
{{- define "vedette.tlsStep" -}}
{{ ternary (.Values.tls.step | default "finish") "off" .Values.tls.enabled }}
{{- end }}

{{/* Not empty if the pods connect to each other with TLS. */}}
{{- define "vedette.dialsTls" -}}
{{ if has (include "vedette.tlsStep" .) (list "use" "finish") }}true{{ end }}
{{- end }}

{{/* Not empty if the release has transparent proxies. An upgrade with --reuse-values may have no `proxy.mode`. */}}
{{- define "vedette.transparentProxy" -}}
{{ if and .Values.proxy.enabled (eq (.Values.proxy.mode | default "relay") "transparent") }}true{{ end }}
{{- end }}

{{/* The options of a transparent proxy. They are variables, so that `proxy.extraEnv` can replace them. */}}
{{- define "vedette.transparentProxyEnv" -}}
{{- $downAfter := get .Values.group.settings "down-after-milliseconds" | int | default 5000 }}
{{- $options := dict
  "MODE" "transparent"
  "WAIT" (div $downAfter 1000 | add 25 | min 3600)
  "SERVER_PASSWORD_FILE" "/etc/vedette/secrets/data.pass"
}}
{{- if .Values.metrics.enabled }}
  {{- $_ := set $options "HTTP" "0.0.0.0:26378" }}
{{- end }}
{{- if .Values.tls.enabled }}
  {{- $_ := set $options "LISTEN_CERT" "/etc/vedette/tls/tls.crt" }}
  {{- $_ := set $options "LISTEN_KEY" "/etc/vedette/tls/tls.key" }}
  {{- if .Values.tls.requireClientCertificate }}
    {{- $_ := set $options "LISTEN_CA" "/etc/vedette/tls/ca.crt" }}
  {{- end }}
  {{- if include "vedette.dialsTls" . }}
    {{- $_ := set $options "SERVER_TLS" true }}
  {{- end }}
  {{- if ne (include "vedette.tlsStep" .) "finish" }}
    {{- $_ := set $options "LISTEN_ALLOW_PLAINTEXT" true }}
  {{- end }}
{{- end }}
{{- range .Values.proxy.extraEnv }}
  {{- if hasPrefix "VEDETTE_PROXY_" .name }}
    {{- $_ := unset $options (trimPrefix "VEDETTE_PROXY_" .name) }}
  {{- end }}
{{- end }}
{{- range $name, $value := $options }}
- { name: VEDETTE_PROXY_{{ $name }}, value: {{ quote $value }} }
{{- end }}
{{- end }}

{{- define "vedette.serverConfig" -}}
bind * -::*
dir /data
installation {{ include "vedette.installation" . }}
{{- with .Values.restoreFromInstallation }}
restore-from-installation {{ quote . }}
{{- end }}
appendonly yes
{{- /* A start reads only the append-only file, unless the values may turn that off. */}}
{{- if not (or (regexMatch "(?im)^\\s*(appendonly|include)\\s" (default "" .Values.server.config)) (toJson .Values.server.extraEnv | contains "VEDETTE_SERVER_")) }}
save ""
{{- end }}
{{- with .Values.server.compatibility }}
redis-compatibility {{ . }}
{{- end }}
require-supervision yes
requirepass-file /etc/vedette/secrets/data.pass
requirepass-extra-file /etc/vedette/secrets/data.extra
masterauth-file /etc/vedette/secrets/data.pass
{{- if .Values.tls.enabled }}
port 0
tls-port 6379
tls-cert-file /etc/vedette/tls/tls.crt
tls-key-file /etc/vedette/tls/tls.key
tls-ca-cert-file /etc/vedette/tls/ca.crt
tls-auth-clients {{ ternary "yes" "no" .Values.tls.requireClientCertificate }}
{{- if include "vedette.dialsTls" . }}
tls-replication yes
{{- end }}
{{- if ne (include "vedette.tlsStep" .) "finish" }}
tls-allow-plaintext yes
{{- end }}
{{- else }}
port 6379
{{- end }}
{{- if .Values.shards }}
cluster-enabled yes
cluster-preferred-endpoint-type hostname
{{- end }}
{{- if and (.Values.archive).url (not (include "vedette.hasSmallMaxmemory" .)) }}
repl-backlog-size 32mb
{{- end }}
{{- with .Values.server.config }}
{{ . }}
{{- end }}
{{- end }}

{{/* Not empty if server.config sets maxmemory below 512 MB, of which a large backlog would take too much from the data. */}}
{{- define "vedette.hasSmallMaxmemory" -}}
{{- $lines := regexFindAll `(?m)^[ \t]*maxmemory[ \t]+["']?[0-9]+[a-z]*` (lower (default "" .Values.server.config)) -1 }}
{{- with last $lines }}
  {{- $units := dict "k" 1000 "kb" 1024 "m" 1000000 "mb" 1048576 "g" 1000000000 "gb" 1073741824 }}
  {{- $bytes := mul (atoi (regexFind "[0-9]+" .)) (default 1 (get $units (regexFind "[a-z]*$" .))) }}
  {{- if and (gt $bytes 0) (lt $bytes 512000000) }}yes{{ end }}
{{- end }}
{{- end }}

{{- define "vedette.sentinelConfig" -}}
{{- $root := . }}
{{- $values := $root.Values }}
{{- $masters := list }}
{{- $names := list }}
{{- range include "vedette.groups" $root | fromJsonArray }}
  {{- $replicas := list }}
  {{- range rest .hosts }}
    {{- $replicas = append $replicas (printf "%s:6379" .) }}
  {{- end }}
  {{- /* Each upgrade applies the keys that are named here, so defaults are left out. */}}
  {{- $group := ternary (dict "quorum" 1) (dict) (eq (int $values.sentinel.replicas) 1) }}
  {{- if include "vedette.transparentProxy" $root }}
    {{- /* A failover must end before clients time out and repeat a write. redis-py does so after 5 s. */}}
    {{- $_ := set $group "down-after-milliseconds" 2000 }}
  {{- end }}
  {{- /* Values that state a down-after keep that timing. */}}
  {{- if not (hasKey $values.group.settings "down-after-milliseconds") }}
    {{- $_ := set $group "host-timeout-milliseconds" 1000 }}
  {{- end }}
  {{- $fixed := dict "name" .name "address" (printf "%s:6379" (first .hosts)) "replicas" $replicas }}
  {{- $masters = append $masters (mergeOverwrite $group (deepCopy $values.group.settings) $fixed) }}
  {{- $names = append $names .name }}
{{- end }}
{{- $config := dict
  "id" "ordinal"
  "dir" "/data/sentinel"
  "installation" (include "vedette.installation" $root)
  "bind" (list "*" "-::*")
  "port" 26379
  "peers" (include "vedette.peers" $root | fromJsonArray)
  "cluster-secret-file" "/etc/vedette/secrets/cluster.secret"
  "requirepass-file" "/etc/vedette/secrets/sentinel.pass"
  "requirepass-extra-file" "/etc/vedette/secrets/sentinel.extra"
  "auth-pass-file" "/etc/vedette/secrets/data.pass"
  "masters" $masters
}}
{{- with $values.restoreFromInstallation }}
  {{- if eq . $config.installation }}
    {{- fail "restoreFromInstallation names this release; leave it empty to restore volumes in place" }}
  {{- end }}
  {{- $_ := set $config "restore-from-installation" . }}
{{- end }}
{{- if $values.shards }}
  {{- $cluster := dict "name" $values.cluster.name "shards" $names "rebalance" "auto" }}
  {{- $_ := set $config "clusters" (list (merge $cluster (pick $values.group.settings "durability" "when-degraded"))) }}
{{- end }}
{{- if ($values.archive).url }}
  {{- $_ := set $config "expect-archives" (list (include "vedette.dataName" $root)) }}
{{- end }}
{{- if $values.metrics.enabled }}
  {{- $_ := set $config "http" "0.0.0.0:26380" }}
{{- end }}
{{- if $values.tls.enabled }}
  {{- $_ := set $config "port" 0 }}
  {{- $config = merge $config (dict
    "tls-port" 26379
    "tls-cert-file" "/etc/vedette/tls/tls.crt"
    "tls-key-file" "/etc/vedette/tls/tls.key"
    "tls-ca-cert-file" "/etc/vedette/tls/ca.crt"
    "tls-auth-clients" (ternary "yes" "optional" $values.tls.requireClientCertificate)
  ) }}
  {{- if include "vedette.dialsTls" $root }}
    {{- $config = merge $config (dict "tls-peers" true "tls-replication" true) }}
  {{- end }}
  {{- if ne (include "vedette.tlsStep" $root) "finish" }}
    {{- $_ := set $config "tls-allow-plaintext" true }}
  {{- end }}
{{- end }}
{{- mergeOverwrite $config (deepCopy $values.sentinel.config) | toYaml }}
{{- end }}

{{/*
Defaults for the proxy and for operator commands. The list does not grow beyond three pods, so that adding sentinels
does not restart the proxies. The Service leads to the others.
*/}}
{{- define "vedette.cliConfig" -}}
sentinels:
  {{- range include "vedette.peers" . | fromJsonArray | chunk 3 | first }}
  - {{ .address }}
  {{- end }}
  - {{ include "vedette.fullname" . }}-sentinel.{{ include "vedette.domain" . }}:26379
password-file: /etc/vedette/secrets/sentinel.pass
{{- if include "vedette.dialsTls" . }}
tls: yes
cacert: /etc/vedette/tls/ca.crt
cert: /etc/vedette/tls/tls.crt
key: /etc/vedette/tls/tls.key
{{- end }}
{{- end }}

{{/* For pods that also log in to the data servers. */}}
{{- define "vedette.operatorConfig" -}}
{{ include "vedette.cliConfig" . }}
server-password-file: /etc/vedette/secrets/data.pass
{{- end }}
