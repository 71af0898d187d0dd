{{- /* Refuses upgrades that would lose data or the sentinels' majority. Renders no resource. */}}
{{- $name := include "vedette.fullname" . }}
{{- /* A rolling update would mix processes that refuse each other. Every version of the chart has this StatefulSet. */}}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace (printf "%s-sentinel" $name) }}
  {{- $installed := dig "metadata" "labels" "helm.sh/chart" "" . | regexFind "[0-9]+\\.[0-9]+\\.[0-9]+" }}
  {{- if and $installed (semverCompare "<0.4.0" $installed) }}
    {{- fail (printf "this release has chart %s, whose pods cannot run beside the new ones; first upgrade to the chart and image of 0.4.0 and run `vedette upgrade confirm`, then upgrade again (see docs/containers.md#rolling-updates)" $installed) }}
  {{- end }}
{{- end }}
{{- $durability := get .Values.group.settings "durability" | default "async" }}
{{- $next := include "vedette.layout" . | fromJson }}
{{- $live := dict }}
{{- with (lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-layout" $name)).data }}
  {{- $live = get . "layout.json" | fromJson }}
{{- end }}
{{- if $live }}
  {{- if ne (empty $live.cluster) (empty $next.cluster) }}
    {{- fail "a release cannot change between one group (shards: 0) and a cluster; install a second release" }}
  {{- end }}
  {{- if ne (first $live.groups).name (first $next.groups).name }}
    {{- fail (printf "group.name cannot change; set it to %s" (first $live.groups).name) }}
  {{- end }}
  {{- if and $live.cluster (ne $live.cluster $next.cluster) }}
    {{- fail (printf "cluster.name cannot change; set it to %s" $live.cluster) }}
  {{- end }}
  {{- $order := dict "off" 0 "add" 1 "use" 2 "finish" 3 }}
  {{- $distance := sub (get $order $next.tlsStep) (get $order $live.tlsStep) }}
  {{- if gt (mul $distance $distance) 1 }}
    {{- $step := index (list "off" "add" "use") (add (get $order $live.tlsStep) (ternary 1 -1 (gt $distance 0))) }}
    {{- fail (printf "tls.enabled cannot change in one upgrade, nor can a step be skipped, because old and new pods could not talk to each other; first use --set tls.enabled=true,tls.step=%s (see docs/containers.md#tls)" $step) }}
  {{- end }}
  {{- $servers := int .Values.server.replicas }}
  {{- $fewerServers := lt $servers (len (first $live.groups).hosts) }}
  {{- $needsReplicas := and (ne $durability "async") (ne (get .Values.group.settings "when-degraded") "continue") }}
  {{- if and $fewerServers $needsReplicas (le $servers (int $next.syncQuorum)) }}
    {{- fail (printf "with server.replicas=%d, durability %s would refuse all writes; first change group.settings" $servers $durability) }}
  {{- end }}
  {{- $shrinks := or $fewerServers (lt (len $next.groups) (len $live.groups)) (lt (len $next.peers) (len $live.peers)) }}
  {{- if and $shrinks (not .Values.confirmScaleDown) }}
    {{- fail "this upgrade drains and removes servers, sentinels or shards; if that is intended, add --set confirmScaleDown=true" }}
  {{- end }}
{{- end }}
{{- if gt (int $next.quorum) (len $next.peers) }}
  {{- fail "group.settings.quorum exceeds sentinel.replicas; lower it" }}
{{- end }}
{{- if and (eq $durability "sync-disk") (not .Values.server.persistence.enabled) }}
  {{- fail "durability sync-disk needs server.persistence.enabled=true, because the data would not outlive a pod" }}
{{- end }}
