# One sentinel of a fleet of three on one machine. docs/reference/configuration.md has every key.
#
# Start:    vedette sentinel --config sentinel.yaml
# Validate: vedette check sentinel.yaml
#
# It needs write access to `dir`, and a master on port 6379 with its replicas. For the other two sentinels,
# copy this file and change `id`, `port`, `http` and `dir`.
# For several hosts, `vedette init` writes these files with passwords and certificates; see docs/install.md.

id: 1
bind: 127.0.0.1
port: 26379
http: 127.0.0.1:26380              # status page, metrics and health checks
dir: /var/lib/vedette/sentinel-1   # the Raft log; each sentinel needs its own

# All sentinels, including this one. Beyond loopback, they also need a cluster-secret-file.
peers:
  - { id: 1, address: "127.0.0.1:26379" }
  - { id: 2, address: "127.0.0.1:26479" }
  - { id: 3, address: "127.0.0.1:26579" }

# The fleet stores a group's settings when it first sees the name. Change them with `vedette config`.
masters:
  - name: mymaster
    address: 127.0.0.1:6379        # the first master; its replicas are discovered
    quorum: 2                      # sentinels that must find the master down
    down-after-milliseconds: 5000

# Any sentinel can be lost, so give all of them the same webhooks and drills.
# This webhook needs an Alertmanager on this machine. docs/alerts.md has other receivers.
webhooks:
  - name: pager
    format: alertmanager
    url: http://127.0.0.1:9093/api/v2/alerts

# A switchover and a switch back, every Tuesday at 03:00 UTC. See docs/drills.md.
drills:
  - name: weekly
    group: mymaster
    scenario: planned
    schedule: "0 3 * * 2"
