# promtool test rules vedette.rules.test.yml
rule_files: [vedette.rules.yml]
evaluation_interval: 10s

tests:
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
