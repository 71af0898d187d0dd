# Recording and alert rules for fleets of Vedette sentinels.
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
      # The sentinels decide what maintenance explains: they list it as a notice, or not at all.
      - record: vedette:sentinels_in_maintenance:sum
        expr: sum by (fleet) (vedette:problem:max{kind="sentinel-down", severity="notice"})
      # A dead target does not say which sentinel it is, so maintenance must explain all of them.
      - record: vedette:sentinel:down_for_maintenance
        expr: >-
          vedette:sentinel:up == 0
          and on (fleet) count by (fleet) (vedette:sentinel:up == 0) <= vedette:sentinels_in_maintenance:sum
      - record: vedette:group_in_maintenance:max
        expr: >-
          max by (fleet, group) (vedette_group_paused == 1 or vedette_instance_paused)
          unless on (fleet, group) vedette:problem:max{severity!="notice"}
      - record: vedette:server_in_maintenance:max
        expr: >-
          max by (fleet, group, address) (
            vedette_instance_paused
            or (group by (fleet, group, address) (vedette_instance_up) and on (fleet, group) vedette_group_paused == 1))

  - name: vedette.alerts
    rules:
      - alert: VedetteProblem
        expr: vedette:problem:max{severity="critical"} > 0
        for: 10s
        labels: { severity: critical }
        annotations:
          summary: "{{ with $labels.fleet }}{{ . }}: {{ end }}{{ or $labels.group $labels.cluster \"sentinels\" }}: {{ $labels.kind }}"
          description: "`vedette status` shows the evidence and the remedy."
      - alert: VedetteProblem
        expr: vedette:problem:max{severity="warning"} > 0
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
      - alert: VedetteMasterDown
        expr: max by (fleet, group) (vedette_group_master_odown) == 1
        for: 10s
        labels: { severity: critical }
        annotations:
          summary: "{{ with $labels.fleet }}{{ . }}: {{ end }}{{ $labels.group }}: the master is down, and no replica has been promoted yet"
          description: "See `vedette status` and `vedette incidents {{ $labels.group }}`."
      - alert: VedetteMasterNotServing
        expr: >-
          max by (fleet, group) (vedette_group_master_serves and on (fleet, instance, job) vedette_fresh == 1) == 0
          unless on (fleet, group) max by (fleet, group) (vedette_group_master_odown) == 1
        for: 10s
        labels: { severity: critical }
        annotations:
          summary: "{{ with $labels.fleet }}{{ . }}: {{ end }}{{ $labels.group }}: the master is not serving, and no replica has been promoted yet"
          description: "The master restarted and waits for a role, or it has no write lease. Run `vedette status`."
      - alert: VedetteFailoverHeld
        expr: >-
          max by (fleet, group) (vedette_group_situation{situation="held"}) == 1
          unless on (fleet, group) max by (fleet, group) (vedette_group_paused) == 1
        for: 10s
        labels: { severity: critical }
        annotations:
          summary: "{{ with $labels.fleet }}{{ . }}: {{ end }}{{ $labels.group }}: a failover or role change is held until an operator decides"
          description: "`vedette status` shows the reason. `vedette acknowledge {{ $labels.group }}` releases the hold; `vedette failover {{ $labels.group }}` fails over immediately."
      - alert: VedetteFailoverRefused
        expr: max by (fleet, group) (vedette_group_situation{situation="failover-refused"}) == 1
        labels: { severity: critical }
        annotations:
          summary: "{{ with $labels.fleet }}{{ . }}: {{ end }}{{ $labels.group }}: a failover was refused because it could lose confirmed writes"
          description: "`vedette status` shows the reason. `vedette failover {{ $labels.group }} --force` accepts the loss."
      - alert: VedetteFailedOver
        expr: max by (fleet, group) (increase(vedette_failovers_total[10m])) > 0
        labels: { severity: info }
        annotations:
          summary: "{{ with $labels.fleet }}{{ . }}: {{ end }}{{ $labels.group }}: clients were sent to a new master"
      # Planned switchovers do not count.
      - alert: VedetteFlapping
        expr: >-
          max by (fleet, group) (increase(vedette_failovers_total[1h])) > 2.5
          unless on (fleet, group) max by (fleet, group) (vedette_failovers_unplanned_last_hour) < 3
        labels: { severity: warning }
        annotations:
          summary: "{{ with $labels.fleet }}{{ . }}: {{ end }}{{ $labels.group }}: three failovers or more within an hour"
      - alert: VedetteGroupNotWell
        expr: >-
          vedette:group_ok:min == 0
          unless on (fleet, group) vedette:group_in_maintenance:max
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ with $labels.fleet }}{{ . }}: {{ end }}{{ $labels.group }}: unhealthy for 2 minutes"
      - alert: VedetteSyncSetTooSmall
        expr: >-
          max by (fleet, group) (vedette_group_sync_set_size) < max by (fleet, group) (vedette_group_sync_quorum)
          unless on (fleet, group) vedette:group_in_maintenance:max
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ with $labels.fleet }}{{ . }}: {{ end }}{{ $labels.group }}: too few replicas in sync to confirm writes"
      - alert: VedetteReplicaDown
        expr: >-
          max by (fleet, group, address) (vedette_instance_up{role="replica"}) == 0
          unless on (fleet, group, address) vedette:server_in_maintenance:max
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ with $labels.fleet }}{{ . }}: {{ end }}{{ $labels.group }}: no sentinel reaches the replica {{ $labels.address }}"
      - alert: VedetteReplicaLagging
        expr: >-
          vedette:replica_lag_bytes:max > 64 * 1024 * 1024
          unless on (fleet, group, address) vedette:server_in_maintenance:max
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ with $labels.fleet }}{{ . }}: {{ end }}{{ $labels.group }}: {{ $labels.address }} is {{ $value | humanize1024 }}B behind"
      - alert: VedetteSentinelOutOfTouch
        expr: vedette_fresh == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ with $labels.fleet }}{{ . }}: {{ end }}the sentinel {{ $labels.instance }} has lost contact with the majority"
      - alert: VedettePeerLost
        expr: >-
          min by (fleet, peer) (vedette_peer_connected) == 0
          unless on (fleet) (
            count by (fleet) (min by (fleet, peer) (vedette_peer_connected) == 0) <= vedette:sentinels_in_maintenance:sum)
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ with $labels.fleet }}{{ . }}: {{ end }}sentinel {{ $labels.peer }} is unreachable from at least one other sentinel"
      - alert: VedetteSentinelDown
        expr: vedette:sentinel:up == 0 unless vedette:sentinel:down_for_maintenance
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
      - alert: VedetteNoLeader
        expr: max by (fleet) (vedette_raft_role{role="leader"}) == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "{{ with $labels.fleet }}{{ . }}: {{ end }}the sentinels have no leader, so no failover can happen; if their majority is lost permanently, use vedette recover"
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
      - alert: VedetteWebhookFailing
        expr: max by (fleet, webhook) (vedette_webhook_pending) > 0 and max by (fleet, webhook) (increase(vedette_webhook_failures_total[15m])) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ with $labels.fleet }}{{ . }}: {{ end }}deliveries to the webhook {{ $labels.webhook }} have been failing for 15 minutes"
      - alert: VedetteWebhookGivenUp
        expr: max by (fleet, webhook) (increase(vedette_webhook_given_up_total[1h])) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ with $labels.fleet }}{{ . }}: {{ end }}events for the webhook {{ $labels.webhook }} could not be delivered"
          description: "`vedette webhooks dead {{ $labels.webhook }}` lists them, `replay` sends them again."
      - alert: VedetteWebhookDisabled
        expr: max by (fleet, webhook) (vedette_webhook_disabled) == 1
        labels: { severity: warning }
        annotations:
          summary: "{{ with $labels.fleet }}{{ . }}: {{ end }}the receiver of the webhook {{ $labels.webhook }} answered 410 Gone"
          description: "`vedette webhooks enable {{ $labels.webhook }}` resumes delivery."

  - name: vedette.durability
    rules:
      - record: vedette:commit_latency_seconds:p99
        expr: histogram_quantile(0.99, max by (fleet, group, le) (rate(vedette_commit_latency_seconds_bucket[5m])))
      # The delays cover the restart of a replica.
      - alert: VedetteWritesRefused
        expr: max by (fleet, group) (vedette_group_writes_refused and on (fleet, instance, job) vedette_fresh == 1) == 1
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "{{ with $labels.fleet }}{{ . }}: {{ end }}{{ $labels.group }}: no write is acknowledged, because too few replicas are in sync"
          description: "Restore a replica. `vedette config set {{ $labels.group }} when-degraded continue` accepts writes without it."
      - alert: VedetteDegraded
        expr: >-
          max by (fleet, group) (vedette_group_degraded and on (fleet, instance, job) vedette_fresh == 1) == 1
          unless on (fleet, group) (vedette_group_writes_refused and on (fleet, instance, job) vedette_fresh == 1) == 1
          unless on (fleet, group) vedette:group_in_maintenance:max
        for: 30s
        labels: { severity: warning }
        annotations:
          summary: "{{ with $labels.fleet }}{{ . }}: {{ end }}{{ $labels.group }}: writes are acknowledged without the sync quorum"
          description: "They are lost if the master loses its data. Restore a replica."
      - alert: VedetteDurabilityNotInForce
        expr: >-
          min by (fleet, group) (vedette_group_durability_in_force and on (fleet, instance, job) vedette_fresh == 1) == 0
          unless on (fleet, group) vedette:group_in_maintenance:max
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ with $labels.fleet }}{{ . }}: {{ end }}{{ $labels.group }}: the configured durability is not in force"
          description: "`vedette status` shows the reason."
      - alert: VedetteProtectionReduced
        expr: >-
          max by (fleet, group) (vedette_group_protection_reduced and on (fleet, instance, job) vedette_fresh == 1) == 1
          unless on (fleet, group) vedette:group_in_maintenance:max
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ with $labels.fleet }}{{ . }}: {{ end }}{{ $labels.group }}: a condition of a guarantee is missing"
          description: "`vedette status` shows the remedy."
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
      # The age of the last save raises no alert: an idle server, or one without save points, does not save.
      - alert: VedetteSaveFailed
        expr: max by (fleet, group, address) (vedette_instance_rdb_last_save_ok) == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ with $labels.fleet }}{{ . }}: {{ end }}{{ $labels.group }}: the last RDB save of {{ $labels.address }} failed"
          description: "Check the server's log and disk. A successful BGSAVE resolves the alert."
      - alert: VedetteAofWriteFailed
        expr: max by (fleet, group, address) (vedette_instance_aof_last_write_ok) == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ with $labels.fleet }}{{ . }}: {{ end }}{{ $labels.group }}: {{ $labels.address }} cannot write its AOF"
      - alert: VedetteAofRewriteFailed
        expr: max by (fleet, group, address) (vedette_instance_aof_last_rewrite_ok) == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ with $labels.fleet }}{{ . }}: {{ end }}{{ $labels.group }}: the last AOF rewrite of {{ $labels.address }} failed, so its AOF keeps growing"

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
      - alert: VedetteTlsHandshakeFailing
        expr: min by (fleet, group, address) (vedette_instance_tls_handshake_ok) == 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ with $labels.fleet }}{{ . }}: {{ end }}{{ $labels.group }}: a sentinel cannot make new TLS connections to {{ $labels.address }}"
          description: "Established connections still work. `vedette status` on that sentinel shows the reason."

  - name: vedette.clusters
    rules:
      - alert: VedetteShardNotServing
        expr: >-
          max by (fleet, cluster, group) (vedette_shard_serving and on (fleet, instance, job) vedette_fresh == 1) == 0
          and max by (fleet, cluster, group) (vedette_shard_slots) > 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "{{ with $labels.fleet }}{{ . }}: {{ end }}cluster {{ $labels.cluster }}: the slots of {{ $labels.group }} are not served"
          description: "Run `vedette cluster status` and `vedette status`."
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
      - alert: VedetteSlotMoveRetrying
        expr: max by (fleet, cluster) (increase(vedette_cluster_attempts_aborted_total[15m])) > 4.5
        labels: { severity: warning }
        annotations:
          summary: "{{ with $labels.fleet }}{{ . }}: {{ end }}cluster {{ $labels.cluster }}: five or more attempts to move slots were aborted within 15 minutes"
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
      # A proxy may be down while the sentinel on its host is down for maintenance.
      - alert: VedetteProxyDown
        expr: >-
          max without (target_host) (
            label_replace(up{job=~".*vedette.*-proxy(-metrics)?"} == 0, "target_host", "$1", "instance", "(.*):.*")
            unless on (fleet, target_host)
            label_replace(vedette:sentinel:down_for_maintenance, "target_host", "$1", "instance", "(.*):.*"))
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
      - alert: VedetteProxyClosedClients
        expr: >-
          increase(vedette_proxy_clients_closed_total{reason!~"client_left|drained|protocol_error|killed"}[5m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ with $labels.fleet }}{{ . }}: {{ end }}proxy {{ $labels.instance }} closed clients: {{ $labels.reason }}"
