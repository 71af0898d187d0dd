# promtool test rules vedette.rules.test.yml
rule_files: [vedette.rules.yml]
evaluation_interval: 10s

tests:
  # A notice never alerts. A sentinel without a majority counts only once there is no leader.
  - interval: 10s
    input_series:
      - series: 'vedette_raft_role{role="leader",instance="s1",job="vedette"}'
        values: "1x9 0x9"
      - series: 'vedette_problem{kind="out-of-memory",severity="critical",group="orders",instance="s1",job="vedette"}'
        values: "1x3 stale"
      - series: 'vedette_problem{kind="replica-away",severity="warning",group="orders",instance="s1",job="vedette"}'
        values: "1x9 stale"
      - series: 'vedette_problem{kind="no-replicas",severity="notice",group="cache",instance="s1",job="vedette"}'
        values: "1x19"
      - series: 'vedette_problem{kind="no-majority",severity="critical",instance="s2",job="vedette"}'
        values: "1x19"
    alert_rule_test:
      - alertname: VedetteProblem
        eval_time: 30s
        exp_alerts:
          - exp_labels: { kind: out-of-memory, group: orders, severity: critical }
            exp_annotations:
              summary: "orders: out-of-memory"
              description: "`vedette status` shows the evidence and the remedy."
      - alertname: VedetteProblem
        eval_time: 80s
        exp_alerts:
          - exp_labels: { kind: replica-away, group: orders, severity: warning }
            exp_annotations:
              summary: "orders: replica-away"
              description: "`vedette status` shows the evidence and the remedy."
      - alertname: VedetteProblem
        eval_time: 150s
        exp_alerts:
          - exp_labels: { kind: no-majority, severity: critical }
            exp_annotations:
              summary: "sentinels: no-majority"
              description: "`vedette status` shows the evidence and the remedy."

  # An isolated sentinel gets no reports, so the lowest age of an archive counts.
  - interval: 1m
    input_series:
      - series: 'vedette_archive_age_seconds{name="orders",destination="s3://b",instance="s1",job="vedette"}'
        values: "1+60x70"
      - series: 'vedette_archive_age_seconds{name="orders",destination="s3://b",instance="s2",job="vedette"}'
        values: "4000+60x70"
    alert_rule_test:
      - alertname: VedetteArchiveOld
        eval_time: 30m
      - alertname: VedetteArchiveOld
        eval_time: 62m
        exp_alerts:
          - exp_labels: { name: orders, destination: "s3://b", severity: critical }
            exp_annotations:
              summary: "orders: s3://b lacks more than an hour of writes"
              description: "`vedette status` shows the evidence and the remedy."

  # A master dies and no replica can be promoted: the alert fires after 10 s and resolves when the master returns.
  - interval: 10s
    input_series:
      - series: 'vedette_group_master_odown{group="orders",instance="s1",job="vedette"}'
        values: "0 0 1 1 1 1 0 0"
      - series: 'vedette_group_master_odown{group="orders",instance="s2",job="vedette"}'
        values: "0 0 1 1 1 1 0 0"
      - series: 'vedette_group_situation{group="orders",situation="failover-refused",instance="s1",job="vedette"}'
        values: "0 0 0 1 1 1 0 0"
    alert_rule_test:
      - { alertname: VedetteMasterDown, eval_time: 20s, exp_alerts: [] }
      - alertname: VedetteMasterDown
        eval_time: 30s
        exp_alerts:
          - exp_labels: { group: orders, severity: critical }
            exp_annotations:
              summary: "orders: the master is down, and no replica has been promoted yet"
              description: "See `vedette status` and `vedette incidents orders`."
      - alertname: VedetteFailoverRefused
        eval_time: 30s
        exp_alerts:
          - exp_labels: { group: orders, severity: critical }
            exp_annotations:
              summary: "orders: a failover was refused because it could lose confirmed writes"
              description: "`vedette status` shows the reason. `vedette failover orders --force` accepts the loss."
      - { alertname: VedetteMasterDown, eval_time: 70s, exp_alerts: [] }

  # The failover limit is reached and the master restarted without a role, so it is neither down nor serving.
  # During maintenance an operator knows about a hold, but maybe not about an outage. Sentinels without quorum are ignored.
  - interval: 10s
    input_series:
      - series: 'vedette_group_master_serves{group="orders",instance="s1",job="vedette"}'
        values: "1 0 0 0 0"
      - series: 'vedette_group_master_serves{group="orders",instance="s2",job="vedette"}'
        values: "1 1 1 1 1"
      - series: 'vedette_fresh{instance="s1",job="vedette"}'
        values: "1 1 1 1 1"
      - series: 'vedette_fresh{instance="s2",job="vedette"}'
        values: "1 0 0 0 0"
      - series: 'vedette_group_situation{group="orders",situation="held",instance="s1",job="vedette"}'
        values: "0 1 1 1 1"
      - series: 'vedette_group_situation{group="cache",situation="held",instance="s1",job="vedette"}'
        values: "0 1 1 1 1"
      - series: 'vedette_group_paused{group="orders",instance="s1",job="vedette"}'
        values: "0 0 0 0 0"
      - series: 'vedette_group_paused{group="cache",instance="s1",job="vedette"}'
        values: "1 1 1 1 1"
    alert_rule_test:
      - { alertname: VedetteMasterNotServing, eval_time: 10s, exp_alerts: [] }
      - alertname: VedetteMasterNotServing
        eval_time: 30s
        exp_alerts:
          - exp_labels: { group: orders, severity: critical }
            exp_annotations:
              summary: "orders: the master is not serving, and no replica has been promoted yet"
              description: "The master restarted and waits for a role, or it has no write lease. Run `vedette status`."
      - alertname: VedetteFailoverHeld
        eval_time: 30s
        exp_alerts:
          - exp_labels: { group: orders, severity: critical }
            exp_annotations:
              summary: "orders: a failover or role change is held until an operator decides"
              description: "`vedette status` shows the reason. `vedette acknowledge orders` releases the hold; `vedette failover orders` fails over immediately."

  # A failover between two scrapes is still reported. A sentinel without quorum contact does not
  # make a group look unhealthy.
  - interval: 10s
    input_series:
      - series: 'vedette_failovers_total{group="orders",instance="s1",job="vedette"}'
        values: "3 3 4 4 4"
      - series: 'vedette_group_ok{group="orders",instance="s1",job="vedette"}'
        values: "1 1 1 1 1"
      - series: 'vedette_group_ok{group="orders",instance="s2",job="vedette"}'
        values: "0 0 0 0 0"
      - series: 'vedette_fresh{instance="s1",job="vedette"}'
        values: "1 1 1 1 1"
      - series: 'vedette_fresh{instance="s2",job="vedette"}'
        values: "0 0 0 0 0"
    promql_expr_test:
      - expr: vedette:group_ok:min
        eval_time: 40s
        exp_samples: [{ labels: 'vedette:group_ok:min{group="orders"}', value: 1 }]
    alert_rule_test:
      - { alertname: VedetteFailedOver, eval_time: 10s, exp_alerts: [] }
      - alertname: VedetteFailedOver
        eval_time: 20s
        exp_alerts:
          - exp_labels: { group: orders, severity: info }
            exp_annotations: { summary: "orders: clients were sent to a new master" }

  # Lag, a lost majority, a webhook that fails and one that is gone.
  - interval: 1m
    input_series:
      - series: 'vedette_instance_lag_bytes{group="orders",address="10.0.0.2:6379",role="replica",instance="s1",job="vedette"}'
        values: "0 134217728x20"
      - series: 'vedette_raft_role{role="leader",instance="s1",job="vedette"}'
        values: "1 1 0x20"
      - series: 'vedette_webhook_pending{webhook="ops",instance="s1",job="vedette"}'
        values: "0 4x30"
      - series: 'vedette_webhook_failures_total{webhook="ops",instance="s1",job="vedette"}'
        values: "0+1x30"
      - series: 'vedette_webhook_disabled{webhook="old",instance="s1",job="vedette"}'
        values: "0 1x20"
      - series: 'vedette_build_info{version="1",instance="s1",job="vedette"}'
        values: "1x30"
    alert_rule_test:
      - { alertname: VedetteReplicaLagging, eval_time: 4m, exp_alerts: [] }
      - alertname: VedetteReplicaLagging
        eval_time: 7m
        exp_alerts:
          - exp_labels: { group: orders, address: "10.0.0.2:6379", severity: warning }
            exp_annotations: { summary: "orders: 10.0.0.2:6379 is 128MiB behind" }
      - alertname: VedetteNoLeader
        eval_time: 3m
        exp_alerts:
          - exp_labels: { severity: critical }
            exp_annotations: { summary: "the sentinels have no leader, so no failover can happen; if their majority is lost permanently, use vedette recover" }
      - alertname: VedetteWebhookFailing
        eval_time: 20m
        exp_alerts:
          - exp_labels: { webhook: ops, severity: warning }
            exp_annotations: { summary: "deliveries to the webhook ops have been failing for 15 minutes" }
      - alertname: VedetteWebhookDisabled
        eval_time: 2m
        exp_alerts:
          - exp_labels: { webhook: old, severity: warning }
            exp_annotations:
              summary: "the receiver of the webhook old answered 410 Gone"
              description: "`vedette webhooks enable old` resumes delivery."

  # A shard without slots may be down, and a sentinel without quorum is ignored.
  - interval: 1m
    input_series:
      - series: 'vedette_fresh{instance="s1",job="vedette"}'
        values: "1x20"
      - series: 'vedette_fresh{instance="s2",job="vedette"}'
        values: "0x20"
      - series: 'vedette_shard_serving{cluster="shop",group="a",instance="s1",job="vedette"}'
        values: "1 0 0 1"
      - series: 'vedette_shard_serving{cluster="shop",group="a",instance="s2",job="vedette"}'
        values: "1x3"
      - series: 'vedette_shard_slots{cluster="shop",group="a",instance="s1",job="vedette"}'
        values: "16384x3"
      - series: 'vedette_shard_serving{cluster="shop",group="empty",instance="s1",job="vedette"}'
        values: "0x3"
      - series: 'vedette_shard_slots{cluster="shop",group="empty",instance="s1",job="vedette"}'
        values: "0x3"
      - series: 'vedette_shard_colocated{cluster="shop",group="a",instance="s1",job="vedette"}'
        values: "1x20"
      - series: 'vedette_cluster_converged{cluster="shop",instance="s1",job="vedette"}'
        values: "1 0 1 0x10"
    alert_rule_test:
      - { alertname: VedetteShardNotServing, eval_time: 1m, exp_alerts: [] }
      - alertname: VedetteShardNotServing
        eval_time: 2m
        exp_alerts:
          - exp_labels: { cluster: shop, group: a, severity: critical }
            exp_annotations:
              summary: "cluster shop: the slots of a are not served"
              description: "Run `vedette cluster status` and `vedette status`."
      - { alertname: VedetteShardNotServing, eval_time: 3m, exp_alerts: [] }
      - { alertname: VedetteSlotMapNotConverged, eval_time: 7m, exp_alerts: [] }
      - alertname: VedetteSlotMapNotConverged
        eval_time: 9m
        exp_alerts:
          - exp_labels: { cluster: shop, severity: warning }
            exp_annotations:
              summary: "cluster shop: some servers have had an outdated slot map for 5 minutes"
      - alertname: VedetteShardColocated
        eval_time: 16m
        exp_alerts:
          - exp_labels: { cluster: shop, group: a, severity: warning }
            exp_annotations:
              summary: "cluster shop: all servers of a share one host or zone"

  # A long copy and a series of short moves both count as progress. A running rebalance is not reported as unbalanced.
  - interval: 1m
    input_series:
      - series: 'vedette_fresh{instance="s1",job="vedette"}'
        values: "1x70"
      - series: 'vedette_cluster_open_moves{cluster="copying",instance="s1",job="vedette"}'
        values: "1x70"
      - series: 'vedette_cluster_open_moves{cluster="committing",instance="s1",job="vedette"}'
        values: "1x70"
      - series: 'vedette_cluster_open_moves{cluster="stalled",instance="s1",job="vedette"}'
        values: "1x70"
      - series: 'vedette_move_sent_keys{cluster="copying",source="a",target="b",instance="s1",job="vedette"}'
        values: "0+1000x70"
      - series: 'vedette_move_sent_keys{cluster="stalled",source="a",target="b",instance="s1",job="vedette"}'
        values: "500x70"
      - series: 'vedette_cluster_moves_committed_total{cluster="committing",instance="s1",job="vedette"}'
        values: "0+1x70"
      - series: 'vedette_cluster_moves_failed_total{cluster="shop",instance="s1",job="vedette"}'
        values: "0 0 1x70"
      - series: 'vedette_cluster_attempts_aborted_total{cluster="shop",instance="s1",job="vedette"}'
        values: "0+1x10 10x60"
      - series: 'vedette_cluster_unbalanced_slots{cluster="shop",instance="s1",job="vedette"}'
        values: "4096x70"
      - series: 'vedette_cluster_unbalanced_slots{cluster="copying",instance="s1",job="vedette"}'
        values: "4096x70"
    alert_rule_test:
      - alertname: VedetteSlotMovesStalled
        eval_time: 20m
        exp_alerts:
          - exp_labels: { cluster: stalled, severity: warning }
            exp_annotations:
              summary: "cluster stalled: slot moves are open but make no progress"
      - alertname: VedetteSlotMoveFailed
        eval_time: 5m
        exp_alerts:
          - exp_labels: { cluster: shop, severity: warning }
            exp_annotations:
              summary: "cluster shop: a slot move failed and is not retried"
              description: "The source still serves the slots. `vedette cluster status` shows the reason."
      - { alertname: VedetteSlotMoveFailed, eval_time: 40m, exp_alerts: [] }
      - { alertname: VedetteSlotMoveRetrying, eval_time: 2m, exp_alerts: [] }
      - alertname: VedetteSlotMoveRetrying
        eval_time: 8m
        exp_alerts:
          - exp_labels: { cluster: shop, severity: warning }
            exp_annotations:
              summary: "cluster shop: five or more attempts to move slots were aborted within 15 minutes"
      - alertname: VedetteClusterUnbalanced
        eval_time: 65m
        exp_alerts:
          - exp_labels: { cluster: shop, severity: info }
            exp_annotations:
              summary: "cluster shop: a rebalance would move 4096 slots"

  # Only a server that cannot evict is too full. A cache at maxmemory and a server without a limit are normal.
  - interval: 1m
    input_series:
      - series: 'vedette_instance_memory_used_bytes{group="g",address="full:1",instance="s1",job="vedette"}'
        values: "95x10"
      - series: 'vedette_instance_memory_limit_bytes{group="g",address="full:1",instance="s1",job="vedette"}'
        values: "100x10"
      - series: 'vedette_instance_memory_policy{group="g",address="full:1",policy="noeviction",instance="s1",job="vedette"}'
        values: "1x10"
      - series: 'vedette_instance_memory_used_bytes{group="g",address="cache:1",instance="s1",job="vedette"}'
        values: "95x10"
      - series: 'vedette_instance_memory_limit_bytes{group="g",address="cache:1",instance="s1",job="vedette"}'
        values: "100x10"
      - series: 'vedette_instance_memory_policy{group="g",address="cache:1",policy="allkeys-lru",instance="s1",job="vedette"}'
        values: "1x10"
      - series: 'vedette_instance_memory_used_bytes{group="g",address="ttl:1",instance="s1",job="vedette"}'
        values: "95x10"
      - series: 'vedette_instance_memory_limit_bytes{group="g",address="ttl:1",instance="s1",job="vedette"}'
        values: "100x10"
      - series: 'vedette_instance_memory_policy{group="g",address="ttl:1",policy="volatile-lru",instance="s1",job="vedette"}'
        values: "1x10"
      - series: 'vedette_instance_keys_with_expiry{group="g",address="ttl:1",instance="s1",job="vedette"}'
        values: "9x10"
      - series: 'vedette_instance_memory_used_bytes{group="g",address="no-ttl:1",instance="s1",job="vedette"}'
        values: "95x10"
      - series: 'vedette_instance_memory_limit_bytes{group="g",address="no-ttl:1",instance="s1",job="vedette"}'
        values: "100x10"
      - series: 'vedette_instance_memory_policy{group="g",address="no-ttl:1",policy="volatile-lru",instance="s1",job="vedette"}'
        values: "1x10"
      - series: 'vedette_instance_keys_with_expiry{group="g",address="no-ttl:1",instance="s1",job="vedette"}'
        values: "0x10"
      - series: 'vedette_instance_memory_used_bytes{group="g",address="unlimited:1",instance="s1",job="vedette"}'
        values: "95x10"
      - series: 'vedette_instance_memory_policy{group="g",address="unlimited:1",policy="noeviction",instance="s1",job="vedette"}'
        values: "1x10"
    alert_rule_test:
      - { alertname: VedetteMemoryNearLimit, eval_time: 4m, exp_alerts: [] }
      - alertname: VedetteMemoryNearLimit
        eval_time: 6m
        exp_alerts:
          - exp_labels: { group: g, address: "full:1", severity: warning }
            exp_annotations:
              summary: "g: full:1 uses 95% of maxmemory and cannot evict keys"
              description: "At the limit a master refuses writes. Raise maxmemory, delete keys or change maxmemory-policy."
          - exp_labels: { group: g, address: "no-ttl:1", severity: warning }
            exp_annotations:
              summary: "g: no-ttl:1 uses 95% of maxmemory and cannot evict keys"
              description: "At the limit a master refuses writes. Raise maxmemory, delete keys or change maxmemory-policy."

  # Rejections count while they increase. A restart resets the counter and raises no alert.
  - interval: 1m
    input_series:
      - series: 'vedette_instance_clients_connected{group="g",address="busy:1",instance="s1",job="vedette"}'
        values: "95x20"
      - series: 'vedette_instance_clients_limit{group="g",address="busy:1",instance="s1",job="vedette"}'
        values: "100x20"
      - series: 'vedette_instance_clients_rejected_total{group="g",address="busy:1",instance="s1",job="vedette"}'
        values: "0 0 0 4x17"
      - series: 'vedette_instance_clients_connected{group="g",address="restarted:1",instance="s1",job="vedette"}'
        values: "5x20"
      - series: 'vedette_instance_clients_limit{group="g",address="restarted:1",instance="s1",job="vedette"}'
        values: "100x20"
      - series: 'vedette_instance_clients_rejected_total{group="g",address="restarted:1",instance="s1",job="vedette"}'
        values: "7 7 7 _ 0x16"
    alert_rule_test:
      - alertname: VedetteClientsNearLimit
        eval_time: 6m
        exp_alerts:
          - exp_labels: { group: g, address: "busy:1", severity: warning }
            exp_annotations:
              summary: "g: busy:1 uses 95% of maxclients"
      - alertname: VedetteClientsRejected
        eval_time: 5m
        exp_alerts:
          - exp_labels: { group: g, address: "busy:1", severity: warning }
            exp_annotations:
              summary: "g: busy:1 rejected connections in the last 5 minutes"
      - { alertname: VedetteClientsRejected, eval_time: 10m, exp_alerts: [] }

  # A full disk fails all persistence. A server without persistence that has never saved is normal.
  - interval: 1m
    input_series:
      - series: 'vedette_instance_rdb_last_save_ok{group="g",address="disk:1",instance="s1",job="vedette"}'
        values: "1 0x7 1 1"
      - series: 'vedette_instance_aof_last_write_ok{group="g",address="disk:1",instance="s1",job="vedette"}'
        values: "1 0x7 1 1"
      - series: 'vedette_instance_aof_last_rewrite_ok{group="g",address="disk:1",instance="s1",job="vedette"}'
        values: "1 0x7 1 1"
      - series: 'vedette_instance_rdb_last_save_ok{group="g",address="cache:1",instance="s1",job="vedette"}'
        values: "1x10"
      - series: 'vedette_instance_aof_enabled{group="g",address="cache:1",instance="s1",job="vedette"}'
        values: "0x10"
      - series: 'vedette_instance_rdb_last_save_timestamp_seconds{group="g",address="cache:1",instance="s1",job="vedette"}'
        values: "-9000000x10"
      - series: 'vedette_instance_rdb_changes_since_save{group="g",address="cache:1",instance="s1",job="vedette"}'
        values: "0+1000x10"
    alert_rule_test:
      - alertname: VedetteSaveFailed
        eval_time: 7m
        exp_alerts:
          - exp_labels: { group: g, address: "disk:1", severity: warning }
            exp_annotations:
              summary: "g: the last RDB save of disk:1 failed"
              description: "Check the server's log and disk. A successful BGSAVE resolves the alert."
      - alertname: VedetteAofWriteFailed
        eval_time: 7m
        exp_alerts:
          - exp_labels: { group: g, address: "disk:1", severity: critical }
            exp_annotations:
              summary: "g: disk:1 cannot write its AOF"
      - alertname: VedetteAofRewriteFailed
        eval_time: 7m
        exp_alerts:
          - exp_labels: { group: g, address: "disk:1", severity: warning }
            exp_annotations:
              summary: "g: the last AOF rewrite of disk:1 failed, so its AOF keeps growing"
      - { alertname: VedetteSaveFailed, eval_time: 10m, exp_alerts: [] }

  # The CA has 20 days left and one server's certificate has expired. A certificate for 24 hours with 8 left is
  # normal, and so is a renewal that only one sentinel has seen so far.
  - interval: 1m
    input_series:
      - series: 'vedette_certificate_expiry_timestamp_seconds{kind="ca",file="ca.crt",instance="s1",job="vedette"}'
        values: "1728360x10"
      - series: 'vedette_certificate_start_timestamp_seconds{kind="ca",file="ca.crt",instance="s1",job="vedette"}'
        values: "-259200000x10"
      - series: 'vedette_certificate_expiry_timestamp_seconds{kind="certificate",file="host.crt",instance="s1",job="vedette"}'
        values: "3456000x10"
      - series: 'vedette_certificate_start_timestamp_seconds{kind="certificate",file="host.crt",instance="s1",job="vedette"}'
        values: "-25920000x10"
      - series: 'vedette_instance_certificate_expiry_timestamp_seconds{group="g",address="expired:1",instance="s1",job="vedette"}'
        values: "0x10"
      - series: 'vedette_instance_certificate_start_timestamp_seconds{group="g",address="expired:1",instance="s1",job="vedette"}'
        values: "-31536000x10"
      - series: 'vedette_instance_certificate_expiry_timestamp_seconds{group="g",address="daily:1",instance="s1",job="vedette"}'
        values: "28800x10"
      - series: 'vedette_instance_certificate_start_timestamp_seconds{group="g",address="daily:1",instance="s1",job="vedette"}'
        values: "-57600x10"
      - series: 'vedette_instance_certificate_expiry_timestamp_seconds{group="g",address="renewed:1",instance="s1",job="vedette"}'
        values: "172800x10"
      - series: 'vedette_instance_certificate_start_timestamp_seconds{group="g",address="renewed:1",instance="s1",job="vedette"}'
        values: "-31363200x10"
      - series: 'vedette_instance_certificate_expiry_timestamp_seconds{group="g",address="renewed:1",instance="s2",job="vedette"}'
        values: "31536000x10"
      - series: 'vedette_instance_certificate_start_timestamp_seconds{group="g",address="renewed:1",instance="s2",job="vedette"}'
        values: "0x10"
      - series: 'vedette_instance_tls_handshake_ok{group="g",address="expired:1",instance="s1",job="vedette"}'
        values: "0x10"
      - series: 'vedette_instance_tls_handshake_ok{group="g",address="daily:1",instance="s1",job="vedette"}'
        values: "1x10"
    alert_rule_test:
      - alertname: VedetteCertificateExpiring
        eval_time: 6m
        exp_alerts:
          - exp_labels: { instance: s1, kind: ca, file: ca.crt, severity: warning }
            exp_annotations:
              summary: "ca.crt of the sentinel s1 expires in 20d 0h 0m 0s"
          - exp_labels: { group: g, address: "expired:1", severity: warning }
            exp_annotations:
              summary: "the certificate of expired:1 has expired"
      - alertname: VedetteCertificateExpiryImminent
        eval_time: 6m
        exp_alerts:
          - exp_labels: { group: g, address: "expired:1", severity: critical }
            exp_annotations:
              summary: "the certificate of expired:1 has expired"
      - alertname: VedetteTlsHandshakeFailing
        eval_time: 6m
        exp_alerts:
          - exp_labels: { group: g, address: "expired:1", severity: critical }
            exp_annotations:
              summary: "g: a sentinel cannot make new TLS connections to expired:1"
              description: "Established connections still work. `vedette status` on that sentinel shows the reason."

  # `orders` refuses writes while degraded, and `cache` continues. `jobs` is degraded only while a replica restarts.
  # The stale view of a sentinel without quorum contact neither raises nor hides an alert.
  - interval: 10s
    input_series:
      - series: 'vedette_fresh{instance="s1",job="vedette"}'
        values: "1x9"
      - series: 'vedette_fresh{instance="s2",job="vedette"}'
        values: "0x9"
      - series: 'vedette_group_degraded{group="orders",instance="s1",job="vedette"}'
        values: "0 1x5 0 0"
      - series: 'vedette_group_writes_refused{group="orders",instance="s1",job="vedette"}'
        values: "0 1x5 0 0"
      - series: 'vedette_group_degraded{group="cache",instance="s1",job="vedette"}'
        values: "0 1x5 0 0"
      - series: 'vedette_group_writes_refused{group="cache",instance="s1",job="vedette"}'
        values: "0x8"
      - series: 'vedette_group_degraded{group="jobs",instance="s1",job="vedette"}'
        values: "0 1 0x6"
      - series: 'vedette_group_writes_refused{group="jobs",instance="s1",job="vedette"}'
        values: "0 1 0x6"
      - series: 'vedette_group_writes_refused{group="cache",instance="s2",job="vedette"}'
        values: "1x8"
    alert_rule_test:
      - { alertname: VedetteWritesRefused, eval_time: 10s, exp_alerts: [] }
      - alertname: VedetteWritesRefused
        eval_time: 50s
        exp_alerts:
          - exp_labels: { group: orders, severity: critical }
            exp_annotations:
              summary: "orders: no write is acknowledged, because too few replicas are in sync"
              description: "Restore a replica. `vedette config set orders when-degraded continue` accepts writes without it."
      - alertname: VedetteDegraded
        eval_time: 50s
        exp_alerts:
          - exp_labels: { group: cache, severity: warning }
            exp_annotations:
              summary: "cache: writes are acknowledged without the sync quorum"
              description: "They are lost if the master loses its data. Restore a replica."
      - { alertname: VedetteWritesRefused, eval_time: 80s, exp_alerts: [] }
      - { alertname: VedetteDegraded, eval_time: 80s, exp_alerts: [] }

  # The mode of `orders` is refused, and that of `jobs` changes within a minute. Commits of `orders` are slow.
  - interval: 1m
    input_series:
      - series: 'vedette_fresh{instance="s1",job="vedette"}'
        values: "1x20"
      - series: 'vedette_group_durability_in_force{group="orders",instance="s1",job="vedette"}'
        values: "0x20"
      - series: 'vedette_group_durability_in_force{group="jobs",instance="s1",job="vedette"}'
        values: "1 0 1x18"
      - series: 'vedette_group_protection_reduced{group="orders",instance="s1",job="vedette"}'
        values: "1x20"
      - series: 'vedette_group_protection_reduced{group="jobs",instance="s1",job="vedette"}'
        values: "0 1 0x18"
      - series: 'vedette_commit_latency_seconds_bucket{group="orders",address="h:1",le="0.1",instance="s1",job="vedette"}'
        values: "0+0x20"
      - series: 'vedette_commit_latency_seconds_bucket{group="orders",address="h:1",le="0.25",instance="s1",job="vedette"}'
        values: "0+100x20"
      - series: 'vedette_commit_latency_seconds_bucket{group="orders",address="h:1",le="+Inf",instance="s1",job="vedette"}'
        values: "0+100x20"
      - series: 'vedette_commit_latency_seconds_bucket{group="jobs",address="h:1",le="0.1",instance="s1",job="vedette"}'
        values: "0+100x20"
      - series: 'vedette_commit_latency_seconds_bucket{group="jobs",address="h:1",le="0.25",instance="s1",job="vedette"}'
        values: "0+100x20"
      - series: 'vedette_commit_latency_seconds_bucket{group="jobs",address="h:1",le="+Inf",instance="s1",job="vedette"}'
        values: "0+100x20"
    alert_rule_test:
      - { alertname: VedetteDurabilityNotInForce, eval_time: 1m, exp_alerts: [] }
      - alertname: VedetteDurabilityNotInForce
        eval_time: 3m
        exp_alerts:
          - exp_labels: { group: orders, severity: warning }
            exp_annotations:
              summary: "orders: the configured durability is not in force"
              description: "`vedette status` shows the reason."
      - alertname: VedetteProtectionReduced
        eval_time: 3m
        exp_alerts:
          - exp_labels: { group: orders, severity: warning }
            exp_annotations:
              summary: "orders: a condition of a guarantee is missing"
              description: "`vedette status` shows the remedy."
      - { alertname: VedetteCommitLatencyHigh, eval_time: 5m, exp_alerts: [] }
      - alertname: VedetteCommitLatencyHigh
        eval_time: 15m
        exp_alerts:
          - exp_labels: { group: orders, severity: warning }
            exp_annotations:
              summary: "orders: 1% of commits take longer than 248.5ms"
              description: "Check the load and the network of the replicas, and with sync-disk the disks."
  - name: proxies
    interval: 1m
    input_series:
      - series: 'up{instance="p1",job="vedette-proxy"}'
        values: "1 1 0x20"
      - series: 'vedette_proxy_ready{instance="p1",job="vedette-proxy"}'
        values: "1 1 0x20"
      - series: 'vedette_proxy_sentinels_reachable{instance="p1",job="vedette-proxy"}'
        values: "3 3 0x20"
      - series: 'vedette_proxy_wait_timeouts_total{instance="p1",job="vedette-proxy"}'
        values: "0 0 1x20"
      - series: 'vedette_proxy_clients_closed_total{reason="write_lost",instance="p1",job="vedette-proxy"}'
        values: "0 0 1x20"
      - series: 'vedette_proxy_clients_closed_total{reason="client_left",instance="p1",job="vedette-proxy"}'
        values: "0+9x20"
    alert_rule_test:
      - { alertname: VedetteProxyDown, eval_time: 1m, exp_alerts: [] }
      - alertname: VedetteProxyDown
        eval_time: 4m
        exp_alerts:
          - exp_labels: { instance: p1, job: vedette-proxy, severity: critical }
            exp_annotations:
              summary: "proxy p1 does not answer"
      - { alertname: VedetteProxyNotReady, eval_time: 1m, exp_alerts: [] }
      - alertname: VedetteProxyNotReady
        eval_time: 4m
        exp_alerts:
          - exp_labels: { instance: p1, job: vedette-proxy, severity: critical }
            exp_annotations:
              summary: "proxy p1 does not know a master, or cannot reach any"
      - { alertname: VedetteProxyWithoutSentinels, eval_time: 1m, exp_alerts: [] }
      - alertname: VedetteProxyWithoutSentinels
        eval_time: 4m
        exp_alerts:
          - exp_labels: { instance: p1, job: vedette-proxy, severity: warning }
            exp_annotations:
              summary: "proxy p1 reaches no sentinel, so it cannot follow a failover"
      - { alertname: VedetteProxyRequestsTimedOut, eval_time: 1m, exp_alerts: [] }
      - alertname: VedetteProxyRequestsTimedOut
        eval_time: 4m
        exp_alerts:
          - exp_labels: { instance: p1, job: vedette-proxy, severity: critical }
            exp_annotations:
              summary: "proxy p1 found no usable master for some requests"
      - { alertname: VedetteProxyClosedClients, eval_time: 1m, exp_alerts: [] }
      - alertname: VedetteProxyClosedClients
        eval_time: 4m
        exp_alerts:
          - exp_labels: { instance: p1, job: vedette-proxy, reason: write_lost, severity: warning }
            exp_annotations:
              summary: "proxy p1 closed clients: write_lost"

  # A host is rebooted during the maintenance of its server, which nobody is told. After 10 minutes the maintenance
  # has ended, but the host is still down.
  - interval: 1m
    input_series:
      - series: 'up{fleet="a",instance="h1:26380",job="vedette"}'
        values: "1x20"
      - series: 'up{fleet="a",instance="h2:26380",job="vedette"}'
        values: "0x20"
      - series: 'up{fleet="a",instance="h2:26378",job="vedette-proxy"}'
        values: "0x20"
      - series: 'up{fleet="a",instance="h9:26378",job="vedette-proxy"}'
        values: "0x20"
      - series: 'vedette_build_info{fleet="a",instance="h1:26380",job="vedette"}'
        values: "1x20"
      - series: 'vedette_fresh{fleet="a",instance="h1:26380",job="vedette"}'
        values: "1x20"
      - series: 'vedette_raft_role{role="leader",fleet="a",instance="h1:26380",job="vedette"}'
        values: "1x20"
      - series: 'vedette_peer_connected{peer="2",fleet="a",instance="h1:26380",job="vedette"}'
        values: "0x20"
      - series: 'vedette_problem{kind="sentinel-down",severity="notice",fleet="a",instance="h1:26380",job="vedette"}'
        values: "1x9 stale"
      - series: 'vedette_instance_paused{group="orders",address="h2:6379",fleet="a",instance="h1:26380",job="vedette"}'
        values: "1x9 stale"
      - series: 'vedette_instance_up{group="orders",address="h2:6379",role="replica",fleet="a",instance="h1:26380",job="vedette"}'
        values: "0x20"
      - series: 'vedette_group_ok{group="orders",fleet="a",instance="h1:26380",job="vedette"}'
        values: "0x20"
      - series: 'vedette_group_sync_set_size{group="orders",fleet="a",instance="h1:26380",job="vedette"}'
        values: "0x20"
      - series: 'vedette_group_sync_quorum{group="orders",fleet="a",instance="h1:26380",job="vedette"}'
        values: "1x20"
      - series: 'vedette_group_degraded{group="orders",fleet="a",instance="h1:26380",job="vedette"}'
        values: "1x20"
      - series: 'vedette_group_protection_reduced{group="orders",fleet="a",instance="h1:26380",job="vedette"}'
        values: "1x20"
    promql_expr_test:
      - expr: group by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 9m
        exp_samples: [{ labels: '{alertname="VedetteProxyDown",instance="h9:26378"}', value: 1 }]
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 14m
        exp_samples:
          - { labels: '{alertname="VedetteSentinelDown"}', value: 1 }
          - { labels: '{alertname="VedettePeerLost"}', value: 1 }
          - { labels: '{alertname="VedetteReplicaDown"}', value: 1 }
          - { labels: '{alertname="VedetteGroupNotWell"}', value: 1 }
          - { labels: '{alertname="VedetteSyncSetTooSmall"}', value: 1 }
          - { labels: '{alertname="VedetteDegraded"}', value: 1 }
          - { labels: '{alertname="VedetteProtectionReduced"}', value: 1 }
          - { labels: '{alertname="VedetteProxyDown"}', value: 2 }

  # Three switchovers are no flapping. Without the metric of unplanned failovers, every one counts.
  - interval: 1m
    input_series:
      - series: 'vedette_failovers_total{group="planned",fleet="a",instance="s1",job="vedette"}'
        values: "0+1x3 3x20"
      - series: 'vedette_failovers_unplanned_last_hour{group="planned",fleet="a",instance="s1",job="vedette"}'
        values: "0x20"
      - series: 'vedette_failovers_total{group="failing",fleet="a",instance="s1",job="vedette"}'
        values: "0+1x3 3x20"
      - series: 'vedette_failovers_unplanned_last_hour{group="failing",fleet="a",instance="s1",job="vedette"}'
        values: "0+1x3 3x20"
      - series: 'vedette_failovers_total{group="old",fleet="a",instance="s1",job="vedette"}'
        values: "0+1x3 3x20"
    promql_expr_test:
      - expr: group by (group) (ALERTS{alertname="VedetteFlapping"})
        eval_time: 10m
        exp_samples: [{ labels: '{group="failing"}', value: 1 }, { labels: '{group="old"}', value: 1 }]

  # Fleet a has two leaders, so it is really two. The targets of b are dead, and those of c have vanished.
  - interval: 1m
    input_series:
      - series: 'vedette_raft_role{role="leader",fleet="a",instance="s1",job="vedette"}'
        values: "1x20"
      - series: 'vedette_raft_role{role="leader",fleet="a",instance="s2",job="vedette"}'
        values: "1x20"
      - series: 'vedette_build_info{fleet="a",instance="s1",job="vedette"}'
        values: "1x20"
      - series: 'up{fleet="b",instance="s3",job="pods"}'
        values: "1 1 0x20"
      - series: 'vedette_build_info{fleet="b",instance="s3",job="pods"}'
        values: "1 1 stale"
      - series: 'up{fleet="b",instance="other",job="pods"}'
        values: "0x20"
      - series: 'up{fleet="c",instance="s4",job="vedette"}'
        values: "1 1 stale"
      - series: 'vedette_build_info{fleet="c",instance="s4",job="vedette"}'
        values: "1 1 stale"
    alert_rule_test:
      - alertname: VedetteFleetsMixed
        eval_time: 6m
        exp_alerts:
          - exp_labels: { fleet: a, severity: warning }
            exp_annotations:
              summary: "a: 2 fleets count as one, so each can hide the alerts of another"
              description: "Give the targets of each fleet their own value of the label `fleet`."
      - alertname: VedetteSentinelDown
        eval_time: 15m
        exp_alerts:
          - exp_labels: { fleet: b, instance: s3, job: pods, severity: warning }
            exp_annotations: { summary: "b: the sentinel s3 cannot be scraped" }
      - alertname: VedetteAbsent
        eval_time: 15m
        exp_alerts:
          - exp_labels: { fleet: b, severity: critical }
            exp_annotations: { summary: "b: no sentinel is scraped" }
          - exp_labels: { fleet: c, severity: critical }
            exp_annotations: { summary: "c: no sentinel is scraped" }
