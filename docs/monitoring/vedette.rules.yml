# Recording and alert rules for fleets of Vedette sentinels. VedetteProblem covers whatever `vedette status` warns of,
# and the other alerts cover the rest.
#
# Each sentinel reports its own view, so a sum over sentinels is meaningless. The rules take the
# maximum or the minimum, and only of sentinels that have quorum contact.
#
# The target label `fleet` keeps fleets apart, so every `by` and `on` clause has it. Targets without it count as
# one fleet. It is a target label because a dead sentinel exports nothing.
groups:
  - name: vedette.recording
    rules:
      # The leader's list, because only the leader has every sentinel's observations. Without one, every list counts.
      - record: vedette:problem:max
        expr: >-
          max by (fleet, kind, severity, group, cluster) (
            (vedette_problem and on (fleet, instance, job) vedette_raft_role{role="leader"} == 1)
            or (vedette_problem unless on (fleet, job) vedette_raft_role{role="leader"} == 1))
      - record: vedette:archive_age_seconds:min
        expr: min by (fleet, name, destination) (vedette_archive_age_seconds)
      - record: vedette:group_ok:min
        expr: min by (fleet, group) (vedette_group_ok and on (fleet, instance, job) vedette_fresh == 1)
      - record: vedette:master_up:max
        expr: max by (fleet, group) (vedette_instance_up{role="master"})
      - record: vedette:replica_lag_bytes:max
        expr: max by (fleet, group, address) (vedette_instance_lag_bytes)
      - record: vedette:replica_link_up:max
        expr: max by (fleet, group, address) (vedette_instance_link_up)
      - record: vedette:failovers:increase1h
        expr: max by (fleet, group) (increase(vedette_failovers_total[1h]))
      - record: vedette:raft_commit_seconds:mean5m
        expr: >-
          sum by (fleet) (rate(vedette_raft_commit_seconds_total[5m]))
          / (sum by (fleet) (rate(vedette_raft_commits_total[5m])) > 0)
      # Under another job name, a target counts from its first successful scrape until it is removed.
      - record: vedette:sentinel:up
        expr: >-
          up{job="vedette"} or up{job=~"vedette-.*", job!~".*proxy.*", fleet!=""}
          or (up and on (fleet, instance, job) (vedette_build_info or vedette:sentinel:up))
      # The sentinels have reported these dead targets, as a notice during maintenance. A dead target does not say which
      # sentinel it is, so they must have reported all of them.
      - record: vedette:sentinel:reported_down
        expr: >-
          vedette:sentinel:up == 0 and on (fleet) (
            count by (fleet) (vedette:sentinel:up == 0) <= sum by (fleet) (vedette:problem:max{kind="sentinel-down"})
            or vedette:problem:max{kind="no-majority"})

  - name: vedette.alerts
    rules:
      - alert: VedetteProblem
        expr: vedette:problem:max{severity="critical"} > 0
        for: 10s
        labels: { severity: critical }
        annotations:
          summary: "{{ with $labels.fleet }}{{ . }}: {{ end }}{{ or $labels.group $labels.cluster \"sentinels\" }}: {{ $labels.kind }}"
          description: "`vedette status` shows the evidence and the remedy."
      # A lost host is one alert, of the kind sentinel-down.
      - alert: VedetteProblem
        expr: >-
          vedette:problem:max{severity="warning"} > 0
          unless vedette:problem:max <= max by (fleet, kind, severity, group, cluster) (vedette_problem_of_lost_host)
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ with $labels.fleet }}{{ . }}: {{ end }}{{ or $labels.group $labels.cluster \"sentinels\" }}: {{ $labels.kind }}"
          description: "`vedette status` shows the evidence and the remedy."
      # VedetteProblem warns first. Set the limit to the loss that you can accept.
      - alert: VedetteArchiveOld
        expr: vedette:archive_age_seconds:min > 3600
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ with $labels.fleet }}{{ . }}: {{ end }}{{ $labels.name }}: {{ $labels.destination }} lacks more than an hour of writes"
          description: "`vedette status` shows the evidence and the remedy."
      - alert: VedetteFailedOver
        expr: max by (fleet, group) (increase(vedette_failovers_total[10m])) > 0
        labels: { severity: info }
        annotations:
          summary: "{{ with $labels.fleet }}{{ . }}: {{ end }}{{ $labels.group }}: clients were sent to a new master"
      - alert: VedetteSentinelDown
        expr: >-
          vedette:sentinel:up == 0 and on (fleet) vedette_build_info
          unless vedette:sentinel:reported_down
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ with $labels.fleet }}{{ . }}: {{ end }}the sentinel {{ $labels.instance }} cannot be scraped"
      - alert: VedetteFleetsMixed
        expr: count by (fleet) (max by (fleet, instance) (vedette_raft_role{role="leader"}) == 1) > 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ with $labels.fleet }}{{ . }}: {{ end }}{{ $value }} fleets count as one, so each can hide the alerts of another"
          description: "Give the targets of each fleet their own value of the label `fleet`."
      # Service discovery can drop a fleet's targets. Such a fleet is remembered for an hour.
      - alert: VedetteAbsent
        expr: >-
          (group by (fleet) (vedette:sentinel:up or last_over_time(vedette_build_info{fleet!=""}[1h]))
            unless on (fleet) vedette_build_info)
          or on () absent(vedette_build_info)
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ with $labels.fleet }}{{ . }}: {{ end }}no sentinel is scraped"
      - alert: VedetteWebhookGivenUp
        expr: max by (fleet, webhook) (increase(vedette_webhook_given_up_total[1h])) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ with $labels.fleet }}{{ . }}: {{ end }}events for the webhook {{ $labels.webhook }} could not be delivered"
          description: "`vedette webhooks dead {{ $labels.webhook }}` lists them, `replay` sends them again."

  - name: vedette.durability
    rules:
      - record: vedette:commit_latency_seconds:p99
        expr: histogram_quantile(0.99, max by (fleet, group, le) (rate(vedette_commit_latency_seconds_bucket[5m])))
      - alert: VedetteCommitLatencyHigh
        expr: vedette:commit_latency_seconds:p99 > 0.1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ with $labels.fleet }}{{ . }}: {{ end }}{{ $labels.group }}: 1% of commits take longer than {{ $value | humanizeDuration }}"
          description: "Check the load and the network of the replicas, and with sync-disk the disks."

  - name: vedette.servers
    rules:
      # A cache is normally full. Writes fail only if the policy leaves nothing to evict.
      - alert: VedetteMemoryNearLimit
        expr: >-
          max by (fleet, group, address) (vedette_instance_memory_used_bytes / vedette_instance_memory_limit_bytes) > 0.9
          and on (fleet, group, address) (
            vedette_instance_memory_policy{policy="noeviction"}
            or (vedette_instance_memory_policy{policy=~"volatile-.*"} and ignoring (policy) vedette_instance_keys_with_expiry == 0)
          )
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ with $labels.fleet }}{{ . }}: {{ end }}{{ $labels.group }}: {{ $labels.address }} uses {{ $value | humanizePercentage }} of maxmemory and cannot evict keys"
          description: "At the limit a master refuses writes. Raise maxmemory, delete keys or change maxmemory-policy."
      - alert: VedetteClientsNearLimit
        expr: max by (fleet, group, address) (vedette_instance_clients_connected / vedette_instance_clients_limit) > 0.9
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ with $labels.fleet }}{{ . }}: {{ end }}{{ $labels.group }}: {{ $labels.address }} uses {{ $value | humanizePercentage }} of maxclients"
      - alert: VedetteClientsRejected
        expr: max by (fleet, group, address) (increase(vedette_instance_clients_rejected_total[5m])) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ with $labels.fleet }}{{ . }}: {{ end }}{{ $labels.group }}: {{ $labels.address }} rejected connections in the last 5 minutes"

  # The thresholds shrink with the lifetime, so that short-lived certificates that are renewed on
  # time raise no alert.
  - name: vedette.certificates
    rules:
      - record: vedette:certificate_left_seconds:max
        expr: >-
          max by (fleet, instance, kind, file) (vedette_certificate_expiry_timestamp_seconds - time())
          or max by (fleet, group, address) (vedette_instance_certificate_expiry_timestamp_seconds - time())
      - record: vedette:certificate_lifetime_seconds:max
        expr: >-
          max by (fleet, instance, kind, file) (vedette_certificate_expiry_timestamp_seconds - vedette_certificate_start_timestamp_seconds)
          or max by (fleet, group, address) (vedette_instance_certificate_expiry_timestamp_seconds - vedette_instance_certificate_start_timestamp_seconds)
      - alert: VedetteCertificateExpiring
        expr: vedette:certificate_left_seconds:max <= clamp_max(vedette:certificate_lifetime_seconds:max / 4, 30 * 86400)
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: &expiry >-
            {{ with $labels.fleet }}{{ . }}: {{ end }}{{ if $labels.address }}the certificate of {{ $labels.address }}{{ else }}{{ $labels.file }} of the sentinel {{ $labels.instance }}{{ end }}
            {{ if gt $value 0.0 }}expires in {{ $value | humanizeDuration }}{{ else }}has expired{{ end }}
      - alert: VedetteCertificateExpiryImminent
        expr: vedette:certificate_left_seconds:max <= clamp_max(vedette:certificate_lifetime_seconds:max / 10, 7 * 86400)
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: *expiry

  - name: vedette.clusters
    rules:
      - alert: VedetteSlotMapNotConverged
        expr: max by (fleet, cluster) (vedette_cluster_converged and on (fleet, instance, job) vedette_fresh == 1) == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ with $labels.fleet }}{{ . }}: {{ end }}cluster {{ $labels.cluster }}: some servers have had an outdated slot map for 5 minutes"
      - alert: VedetteSlotMoveFailed
        expr: max by (fleet, cluster) (increase(vedette_cluster_moves_failed_total[30m])) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ with $labels.fleet }}{{ . }}: {{ end }}cluster {{ $labels.cluster }}: a slot move failed and is not retried"
          description: "The source still serves the slots. `vedette cluster status` shows the reason."
      - alert: VedetteSlotMovesStalled
        expr: >-
          max by (fleet, cluster) (vedette_cluster_open_moves and on (fleet, instance, job) vedette_fresh == 1) > 0
          unless on (fleet, cluster) increase(vedette_cluster_moves_committed_total[5m]) > 0
          unless on (fleet, cluster) changes(vedette_move_sent_keys[5m]) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ with $labels.fleet }}{{ . }}: {{ end }}cluster {{ $labels.cluster }}: slot moves are open but make no progress"
      # 5% of the slots, so that a small manual move does not raise the alert.
      - alert: VedetteClusterUnbalanced
        expr: >-
          max by (fleet, cluster) (vedette_cluster_unbalanced_slots and on (fleet, instance, job) vedette_fresh == 1) > 819
          unless on (fleet, cluster) vedette_cluster_open_moves > 0
        for: 1h
        labels: { severity: info }
        annotations:
          summary: "{{ with $labels.fleet }}{{ . }}: {{ end }}cluster {{ $labels.cluster }}: a rebalance would move {{ $value }} slots"
      - alert: VedetteShardColocated
        expr: max by (fleet, cluster, group) (vedette_shard_colocated and on (fleet, instance, job) vedette_fresh == 1) == 1
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ with $labels.fleet }}{{ . }}: {{ end }}cluster {{ $labels.cluster }}: all servers of {{ $labels.group }} share one host or zone"
  - name: vedette.proxies
    rules:
      # The chart's job is named after its service, for example vedette-proxy-metrics.
      # If the sentinel on its host is down too, the host is lost or in maintenance.
      - alert: VedetteProxyDown
        expr: >-
          max without (target_host) (
            label_replace(up{job=~".*vedette.*-proxy(-metrics)?"} == 0, "target_host", "$1", "instance", "(.*):.*")
            unless on (fleet, target_host)
            label_replace(vedette:sentinel:reported_down, "target_host", "$1", "instance", "(.*):.*"))
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ with $labels.fleet }}{{ . }}: {{ end }}proxy {{ $labels.instance }} does not answer"
      - alert: VedetteProxyNotReady
        expr: vedette_proxy_ready == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ with $labels.fleet }}{{ . }}: {{ end }}proxy {{ $labels.instance }} does not know a master, or cannot reach any"
      - alert: VedetteProxyWithoutSentinels
        expr: vedette_proxy_sentinels_reachable == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ with $labels.fleet }}{{ . }}: {{ end }}proxy {{ $labels.instance }} reaches no sentinel, so it cannot follow a failover"
      - alert: VedetteProxyRequestsTimedOut
        expr: increase(vedette_proxy_wait_timeouts_total[5m]) > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ with $labels.fleet }}{{ . }}: {{ end }}proxy {{ $labels.instance }} found no usable master for some requests"
      # Most failovers close some clients.
      - alert: VedetteProxyClosedClients
        expr: >-
          increase(vedette_proxy_clients_closed_total{reason!~"client_left|drained|protocol_error|killed"}[5m]) > 0
        labels: { severity: info }
        annotations:
          summary: "{{ with $labels.fleet }}{{ . }}: {{ end }}proxy {{ $labels.instance }} closed clients: {{ $labels.reason }}"
