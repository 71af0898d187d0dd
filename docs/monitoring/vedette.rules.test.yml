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

  # A short delay of the slot map is normal.
  - interval: 1m
    input_series:
      - series: 'vedette_fresh{instance="s1",job="vedette"}'
        values: "1x20"
      - series: 'vedette_fresh{instance="s2",job="vedette"}'
        values: "0x20"
      - series: 'vedette_shard_colocated{cluster="shop",group="a",instance="s1",job="vedette"}'
        values: "1x20"
      - series: 'vedette_cluster_converged{cluster="shop",instance="s1",job="vedette"}'
        values: "1 0 1 0x10"
    alert_rule_test:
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

  # Commits of `orders` are slow.
  - interval: 1m
    input_series:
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
          - exp_labels: { instance: p1, job: vedette-proxy, reason: write_lost, severity: info }
            exp_annotations:
              summary: "proxy p1 closed clients: write_lost"

  # The host h2 is down. Its maintenance ends after 10 minutes, and after 20 a replica of `cache` fails on another host.
  # The proxy on h9 has stopped by itself.
  - interval: 1m
    input_series:
      - series: 'up{fleet="a",instance="h1:26380",job="vedette"}'
        values: "1x30"
      - series: 'up{fleet="a",instance="h2:26380",job="vedette"}'
        values: "0x30"
      - series: 'up{fleet="a",instance="h2:26378",job="vedette-proxy"}'
        values: "0x30"
      - series: 'up{fleet="a",instance="h9:26378",job="vedette-proxy"}'
        values: "0x30"
      - series: 'vedette_build_info{fleet="a",instance="h1:26380",job="vedette"}'
        values: "1x30"
      - series: 'vedette_raft_role{role="leader",fleet="a",instance="h1:26380",job="vedette"}'
        values: "1x30"
      - series: 'vedette_problem{kind="sentinel-down",severity="notice",fleet="a",instance="h1:26380",job="vedette"}'
        values: "1x9 stale"
      - series: 'vedette_problem{kind="sentinel-down",severity="warning",fleet="a",instance="h1:26380",job="vedette"}'
        values: "_x10 1x20"
      - series: 'vedette_problem{kind="replica-away",severity="warning",group="orders",fleet="a",instance="h1:26380",job="vedette"}'
        values: "_x10 1x20"
      - series: 'vedette_problem{kind="replica-away",severity="warning",group="cache",fleet="a",instance="h1:26380",job="vedette"}'
        values: "_x10 1x9 2x10"
      - series: 'vedette_problem_of_lost_host{kind="replica-away",severity="warning",group="orders",fleet="a",instance="h1:26380",job="vedette"}'
        values: "_x10 1x20"
      - series: 'vedette_problem_of_lost_host{kind="replica-away",severity="warning",group="cache",fleet="a",instance="h1:26380",job="vedette"}'
        values: "_x10 1x20"
    promql_expr_test:
      - expr: group by (alertname, instance) (ALERTS)
        eval_time: 9m
        exp_samples: [{ labels: '{alertname="VedetteProxyDown",instance="h9:26378"}', value: 1 }]
      - expr: group by (alertname, kind, group) (ALERTS{instance!="h9:26378"})
        eval_time: 19m
        exp_samples: [{ labels: '{alertname="VedetteProblem",kind="sentinel-down"}', value: 1 }]
      - expr: group by (kind, group) (ALERTS{instance!="h9:26378"})
        eval_time: 25m
        exp_samples:
          - { labels: '{kind="sentinel-down"}', value: 1 }
          - { labels: '{kind="replica-away",group="cache"}', value: 1 }

  # Fleet a has two leaders, so it is really two, and one of its sentinels runs but cannot be scraped.
  # The targets of b are dead, and those of c have vanished.
  - interval: 1m
    input_series:
      - series: 'vedette_raft_role{role="leader",fleet="a",instance="s1",job="vedette"}'
        values: "1x20"
      - series: 'vedette_raft_role{role="leader",fleet="a",instance="s2",job="vedette"}'
        values: "1x20"
      - series: 'vedette_build_info{fleet="a",instance="s1",job="vedette"}'
        values: "1x20"
      - series: 'up{fleet="a",instance="s5",job="pods"}'
        values: "1 1 0x20"
      - series: 'vedette_build_info{fleet="a",instance="s5",job="pods"}'
        values: "1 1 stale"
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
          - exp_labels: { fleet: a, instance: s5, job: pods, severity: warning }
            exp_annotations: { summary: "a: the sentinel s5 cannot be scraped" }
      - alertname: VedetteAbsent
        eval_time: 15m
        exp_alerts:
          - exp_labels: { fleet: b, severity: critical }
            exp_annotations: { summary: "b: no sentinel is scraped" }
          - exp_labels: { fleet: c, severity: critical }
            exp_annotations: { summary: "c: no sentinel is scraped" }
