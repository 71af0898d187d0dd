{{- /* Refuses upgrades that would lose data or the sentinels' majority. Renders no resource. */}}
{{- $name := include "vedette.fullname" . }}
{{- with (lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-sentinel" $name)).data }}
  {{- $live := get . "sentinel.yaml" | fromYaml }}
  {{- $next := include "vedette.sentinelConfig" (list $ "ordinal") | fromYaml }}
  {{- if ne (empty $live.clusters) (empty $next.clusters) }}
    {{- fail "a release cannot change between one group (shards: 0) and a cluster; install a second release" }}
  {{- end }}
  {{- if ne (first $live.masters).name (first $next.masters).name }}
    {{- fail (printf "group.name cannot change; set it to %s" (first $live.masters).name) }}
  {{- end }}
  {{- if and $live.clusters (ne (first $live.clusters).name (first $next.clusters).name) }}
    {{- fail (printf "cluster.name cannot change; set it to %s" (first $live.clusters).name) }}
  {{- end }}
  {{- if ne (hasKey $live "tls-port") (hasKey $next "tls-port") }}
    {{- fail "tls.enabled cannot change in a rolling update, because old and new pods could not talk to each other; see \"TLS\" in docs/containers.md#kubernetes" }}
  {{- end }}
  {{- $servers := len (first $live.masters).replicas | add1 }}
  {{- $shrinks := or (lt (len $next.masters) (len $live.masters)) (lt (len $next.peers) (len $live.peers)) (lt (int $.Values.server.replicas) $servers) }}
  {{- if and $shrinks (not $.Values.confirmScaleDown) }}
    {{- fail "this upgrade removes servers, sentinels or shards; follow \"Scaling down\" in docs/containers.md#kubernetes, then add --set confirmScaleDown=true" }}
  {{- end }}
{{- end }}
{{- $durability := get .Values.group.settings "durability" | default "async" }}
{{- if and (eq $durability "sync-disk") (not .Values.server.persistence.enabled) }}
  {{- fail "durability sync-disk needs server.persistence.enabled=true, because the data would not outlive a pod" }}
{{- end }}
