# Recording and alert rules for a fleet of Vedette sentinels.
#
# Each sentinel reports its own view, so a sum over sentinels is meaningless. The rules take the
# maximum or the minimum, and only of sentinels that have quorum contact. If one Prometheus
# watches several fleets, give each fleet its own target label (for example `fleet`) and add it
# to the `by` clauses.
groups:
  - name: vedette.recording
    rules:
      - record: vedette:group_ok:min
        expr: min by (group) (vedette_group_ok and on (instance, job) vedette_fresh == 1)
      - record: vedette:master_up:max
        expr: max by (group) (vedette_instance_up{role="master"})
      - record: vedette:replica_lag_bytes:max
        expr: max by (group, address) (vedette_instance_lag_bytes)
      - record: vedette:replica_link_up:max
        expr: max by (group, address) (vedette_instance_link_up)
      - record: vedette:failovers:increase1h
        expr: max by (group) (increase(vedette_failovers_total[1h]))
      - record: vedette:raft_commit_seconds:mean5m
        expr: >-
          sum(rate(vedette_raft_commit_seconds_total[5m]))
          / (sum(rate(vedette_raft_commits_total[5m])) > 0)

  - name: vedette.alerts
    rules:
      - alert: VedetteMasterDown
        expr: max by (group) (vedette_group_master_odown) == 1
        for: 10s
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.group }}: the master is down, and no replica has been promoted yet"
          description: "See `vedette status` and `vedette incidents {{ $labels.group }}`."
      - alert: VedetteMasterNotServing
        expr: >-
          max by (group) (vedette_group_master_serves and on (instance, job) vedette_fresh == 1) == 0
          unless on (group) max by (group) (vedette_group_master_odown) == 1
        for: 10s
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.group }}: the master is not serving, and no replica has been promoted yet"
          description: "The master restarted and waits for a role, or it has no write lease. Run `vedette status`."
      - alert: VedetteFailoverHeld
        expr: >-
          max by (group) (vedette_group_situation{situation="held"}) == 1
          unless on (group) max by (group) (vedette_group_paused) == 1
        for: 10s
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.group }}: a failover or role change is held until an operator decides"
          description: "`vedette status` shows the reason. `vedette acknowledge {{ $labels.group }}` releases the hold; `vedette failover {{ $labels.group }}` fails over immediately."
      - alert: VedetteFailoverRefused
        expr: max by (group) (vedette_group_situation{situation="failover-refused"}) == 1
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.group }}: a failover was refused because it could lose confirmed writes"
          description: "`vedette status` shows the reason. `vedette failover {{ $labels.group }} --force` accepts the loss."
      - alert: VedetteFailedOver
        expr: max by (group) (increase(vedette_failovers_total[10m])) > 0
        labels: { severity: info }
        annotations:
          summary: "{{ $labels.group }}: clients were sent to a new master"
      - alert: VedetteFlapping
        expr: max by (group) (increase(vedette_failovers_total[1h])) > 2.5
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.group }}: three failovers or more within an hour"
      - alert: VedetteGroupNotWell
        expr: vedette:group_ok:min == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.group }}: unhealthy for 2 minutes"
      - alert: VedetteSyncSetTooSmall
        expr: >-
          max by (group) (vedette_group_sync_set_size) < max by (group) (vedette_group_sync_quorum)
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.group }}: too few replicas in sync to confirm writes"
      - alert: VedetteReplicaDown
        expr: max by (group, address) (vedette_instance_up{role="replica"}) == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.group }}: no sentinel reaches the replica {{ $labels.address }}"
      - alert: VedetteReplicaLagging
        expr: vedette:replica_lag_bytes:max > 64 * 1024 * 1024
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.group }}: {{ $labels.address }} is {{ $value | humanize1024 }}B behind"
      - alert: VedetteSentinelOutOfTouch
        expr: vedette_fresh == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "the sentinel {{ $labels.instance }} has lost contact with the majority"
      - alert: VedettePeerLost
        expr: min by (peer) (vedette_peer_connected) == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "sentinel {{ $labels.peer }} is unreachable from at least one other sentinel"
      - alert: VedetteNoLeader
        expr: max(vedette_raft_role{role="leader"}) == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "the sentinels have no leader, so no failover can happen; if their majority is lost permanently, use vedette recover"
      - alert: VedetteAbsent
        expr: absent(vedette_build_info)
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "no sentinel is scraped"
      - alert: VedetteWebhookFailing
        expr: max by (webhook) (vedette_webhook_pending) > 0 and max by (webhook) (increase(vedette_webhook_failures_total[15m])) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "deliveries to the webhook {{ $labels.webhook }} have been failing for 15 minutes"
      - alert: VedetteWebhookGivenUp
        expr: max by (webhook) (increase(vedette_webhook_given_up_total[1h])) > 0
        labels: { severity: warning }
        annotations:
          summary: "events for the webhook {{ $labels.webhook }} could not be delivered"
          description: "`vedette webhooks dead {{ $labels.webhook }}` lists them, `replay` sends them again."
      - alert: VedetteWebhookDisabled
        expr: max by (webhook) (vedette_webhook_disabled) == 1
        labels: { severity: warning }
        annotations:
          summary: "the receiver of the webhook {{ $labels.webhook }} answered 410 Gone"
          description: "`vedette webhooks enable {{ $labels.webhook }}` resumes delivery."
