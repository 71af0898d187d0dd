# Configuration of one Vedette sentinel. docs/reference/configuration.md is the reference.
#
# Start:    vedette sentinel --config sentinel.yaml
# Validate: vedette check sentinel.yaml
# As written, it needs write access to `dir`, the other two sentinels in `peers`, and a server on port 6379.
# `vedette up` starts a complete fleet on one machine.
# For a fleet under systemd, `vedette init` writes this file and the secrets; see docs/install.md.
#
# Active keys show their defaults, apart from the required ones. Commented-out keys show examples.
# Unknown keys are errors. Vedette reads this file at startup and never rewrites it; runtime changes
# are stored in the Raft log. Certificate and secret files are reloaded when they change, or on SIGHUP.
# Values may contain ${NAME} or ${NAME:-default}, and VEDETTE_SENTINEL_* variables override any key.

# ---- This sentinel ------------------------------------------------------------------------------

# Raft member id, 1 or higher. It must be unique in the fleet (the sentinels that share one Raft log).
# `ordinal` is the number that ends the host name, plus 1.
id: 1

# Listener for clients and other sentinels. `bind` takes one address or a list, as in Redis:
# "*" is all IPv4 addresses, "::*" all IPv6 addresses, and a leading "-" marks an address as optional.
bind: 127.0.0.1
port: 26379

# TLS listener; 0 disables it. Set `port: 0` to accept TLS only. The certificate is also used for
# HTTPS, and as the client certificate for peers and data servers.
tls-port: 0
#tls-cert-file: /etc/vedette/sentinel.crt
#tls-key-file: /etc/vedette/sentinel.key
#tls-ca-cert-file: /etc/vedette/ca.crt
# A separate certificate for connections to peers and data servers.
#tls-client-cert-file: /etc/vedette/sentinel-client.crt
#tls-client-key-file: /etc/vedette/sentinel-client.key
# Versions and cipher suites, written as in Redis. Default: all that are supported.
#tls-protocols: TLSv1.2 TLSv1.3
#tls-ciphers: EECDH+AESGCM
#tls-ciphersuites: TLS_AES_256_GCM_SHA384
tls-prefer-server-ciphers: no
# Client certificates. yes: required. optional: verified if presented. no: not requested.
tls-auth-clients: yes
# Name check for the certificates of data servers and peers. yes: always. optional: only if the
# certificate has a subjectAltName. no: verify the CA only, as Redis does.
tls-verify-name: yes
# The TLS port and HTTPS also accept plaintext. Use it only while you turn TLS on.
tls-allow-plaintext: no
# Require TLS between sentinels. `peers` must then list TLS ports. The cluster secret is still needed.
tls-peers: no
# Name to expect in peer certificates. Default: the host in `peers`.
#tls-peer-name: sentinel.example
# Connect to data servers with TLS. A group can override this with `tls`.
tls-replication: no
# Serve `http` over TLS.
tls-http: no

# Address to advertise if it differs from this sentinel's entry in `peers`, for example behind NAT.
#announce-ip: 203.0.113.5
#announce-port: 26379
# The zone of this sentinel, and of the servers on its host that name none.
#availability-zone: east
# Maps the addresses or hosts that data servers and peers announce to the ones to connect to.
nat-map: []
#nat-map:
#  - { announced: "10.0.0.5:6379", dial: "203.0.113.7:7001" }
#  - { announced: 10.0.0.6, dial: 203.0.113.8 }
# Allow host names in addresses. This is the fleet's initial value; change it with `vedette config`.
resolve-hostnames: yes
# yes: give clients host names as configured. no: give them the resolved IP addresses.
announce-hostnames: yes

# Listener for the status page, /metrics, health checks and the JSON API. Default: disabled.
#http: 127.0.0.1:26380
# Read access. anybody: no login. users: `http-users` only. Health checks never need a login.
http-view: anybody
# A user's secret serves as both Basic password and Bearer token. `may: view` is read-only. `may: act`
# also allows switchover, pause, resume and acknowledge. Without users, the HTTP API is read-only.
http-users: []
#http-users:
#  - name: ops
#    secret-file: /etc/vedette/http-ops.secret
#    may: act

# Directory of the Raft log. Each sentinel needs its own. See docs/operations.md if it is lost.
# The unit vedette-sentinel@N can write only to /var/lib/vedette/sentinel-N.
dir: /var/lib/vedette/sentinel-1

# A directory that was written under another name is refused, so that a copy never contacts its original.
# To run a copy, also name the original; see docs/backup.md#restoring-volume-snapshots.
#installation: staging
#restore-from-installation: production

# Groups and clusters that must have an archive, so that an archiver that never starts is a problem too.
#expect-archives: [mymaster]

# Holds the feature level until `vedette upgrade confirm`; see docs/operations.md#upgrading.
# Set it on every sentinel.
#feature-level-max: 7

# Secret with which sentinels authenticate each other. It must be the same on all of them, and is
# required if any peer is not on loopback. The systemd unit copies /etc/credstore/vedette.cluster-secret
# (owner root, mode 0600) to the path below, in which 1 is the unit's instance.
#cluster-secret-file: /run/credentials/vedette-sentinel@1.service/vedette.cluster-secret

# Password of the default user. It overrides a password for that user in `users`. Default: none.
#requirepass-file: /etc/vedette/sentinel.pass

# Further passwords of the default user, one per line, for rotation. The file may be empty. Default: none.
#requirepass-extra-file: /etc/vedette/sentinel.extra

# Login for the test client of a live drill, which connects to the sentinels as an ordinary client.
# Default: the default user with `requirepass-file`.
#sentinel-user: drill
#sentinel-pass-file: /etc/vedette/sentinel-login.pass

# Redis ACL rules for the sentinel port. If you add users, restrict or disable the default user too.
# Client libraries need at most these rules for discovery:
# +@connection +@pubsub +ping +sentinel|get-master-addr-by-name +sentinel|replicas +sentinel|sentinels
users: []
#users:
#  - "default off"
#  - "app on >a-long-secret resetchannels &* +@connection +sentinel|get-master-addr-by-name"
#  - "ops on #9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08 ~* &* +@all"
# Replaces `users` with a file of `user ...` lines, which ACL LOAD reads and ACL SAVE writes.
#aclfile: /etc/vedette/users.acl

# Refuse clients from other machines while no password is set.
protected-mode: yes

# ---- Fleet --------------------------------------------------------------------------------------

# All initial voters, including this one, at addresses that both peers and clients can reach.
# After bootstrap the Raft log holds the membership; change it with `vedette peer`.
peers:
  - { id: 1, address: "127.0.0.1:26379" }
  - { id: 2, address: "127.0.0.1:26479" }
  - { id: 3, address: "127.0.0.1:26579" }

# Alternative to `id` and `peers`: bootstrap when exactly this many sentinels have found each other
# through the masters' __sentinel__:hello channel. Use the total number, because a smaller one can
# produce two fleets.
#bootstrap-expect: 3

# Members of an existing fleet. This sentinel joins as a non-voter until `vedette peer add ID HOST:PORT`.
#join: ["10.0.0.1:26379", "10.0.0.2:26379"]

# Raft timing. Election timeouts grow with the measured round trip. For round trips above 450 ms,
# multiply all three values by the same factor.
raft:
  # Interval between the leader's heartbeats.
  heartbeat-milliseconds: 75
  # Range of the random election timeout. The minimum must be at least three heartbeats.
  election-milliseconds-min: 300
  election-milliseconds-max: 600

# Write lease of a bundled master (`vedette server`): how long it may acknowledge writes after a
# renewal. A failover waits for the lease to expire. The leader extends it on slow networks.
lease-milliseconds: 500

# Hold all automatic failovers if more than this share of the groups lose their master within 30 s,
# because a network fault is then the likely cause. Needs at least 3 groups; 0 disables it. The hold
# ends when the masters return, or with `vedette acknowledge --fleet`. This is the fleet's initial
# value; change it with `vedette config`.
blast-radius-percent: 0

# Run beside another supervisor, change nothing, and report what this fleet would have done.
# See docs/reference/sentinel-compatibility.md.
observe: no

# ---- Monitored groups ---------------------------------------------------------------------------

# Login for the data servers of every group that has none of its own, including groups that are added
# with `vedette group add`. Default: none.
#auth-user: sentinel
#auth-pass-file: /etc/vedette/data.pass

# A group is one master and its replicas. The fleet stores a group's settings when it first sees the
# name. After that, change them with `vedette config set` or `apply`. Credentials, TLS settings, scripts
# and hooks are the exception: each sentinel takes them from its own file. docs/reference/limits.md lists the
# size limits.
masters:
  - name: mymaster
    # Initial address of the master.
    address: 127.0.0.1:6379
    # Other servers of the group, at the addresses that the master's INFO would show. Replicas are
    # discovered automatically, so this list matters in two cases: a former master that is down at
    # bootstrap is demoted when it returns, and an outdated `address` is corrected.
    #replicas: ["127.0.0.1:6380", "127.0.0.1:6381"]
    # Number of sentinels that must find the master down.
    quorum: 2
    # Time without a valid reply after which a sentinel marks a server as down.
    down-after-milliseconds: 5000
    # Shorter delay for a crash: a quorum sees refused or reset connections, and the replicas have lost
    # the master too. 0 disables it, and so does a down-after above 1 minute. With synchronous
    # durability, values up to 300 count as at most 50.
    crash-grace-milliseconds: 300
    # Milliseconds after which a failover step is aborted or retried.
    failover-timeout: 60000
    # Number of replicas that may sync with a new master at the same time.
    parallel-syncs: 1
    # safe: refuse a failover that could lose a write confirmed by WAIT.
    # available: promote the best reachable replica and report the risk.
    mode: safe
    # async: the master replies without waiting for replicas.
    # sync: it replies once the sync quorum has the write, so no failover loses an acknowledged write.
    # sync-disk: it also waits for their fsync and its own. Every server needs `appendonly yes`.
    # The last two need bundled servers and mode safe. See docs/failover.md#durability.
    durability: async
    # With fewer replicas in sync than the sync quorum, a synchronous group acknowledges no writes
    # (refuse), or acknowledges them with the replicas that are left (continue).
    when-degraded: refuse
    # Automatic failovers allowed per window (in milliseconds). Beyond that, a silent master gets 30 s
    # more to return, until `vedette acknowledge NAME`. 0 disables the limit.
    failovers-max: 3
    failovers-window: 1800000
    # Refuse an automatic promotion whose estimated loss is larger. Default: no limit.
    #max-loss-bytes: 1048576
    #max-loss-seconds: 5
    # Replica acknowledgements (WAIT n) that a write needs to survive a failover.
    # auto: half of the live data servers.
    sync-quorum: auto
    # Zone of each server, and the preferred zone for the master. Among replicas with the same data,
    # the lowest replica-priority wins, then the preferred zone.
    #zones: { "127.0.0.1:6379": east, "127.0.0.1:6380": west }
    #prefer-zone: east
    # Move the master back once a replica in the preferred zone has been in sync for this long; 0: never.
    #return-to-zone-after: 300000
    # A distant zone that counts for no quorum, and takes over only on request.
    #standby-zone: west
    # If the preferred replica was behind during a failover, switch over to it once it has caught up.
    prefer-handover: yes
    # Replace a master that is slowed by packet loss, a starved CPU or a slow disk. With no, it is only reported.
    #switchover-when-slow: yes
    # Replicas that are not part of the group, such as copy tools, as HOST or HOST:PORT. No failover waits
    # for them, so a write that WAIT confirmed only on them can be lost.
    #ignore-replicas: ["10.0.0.8", "10.0.0.9:6379"]
    # Milliseconds that a restarted master may answer LOADING, if longer than down-after.
    # It does not cover refused connections.
    master-reboot-down-after-period: 0
    # Commands that the servers have renamed with rename-command.
    #rename-commands: { CONFIG: "b840fc02d524045429941cc15f59e41cb7be6c52" }
    # Maintain min-replicas-to-write and min-replicas-max-lag on a Redis or Valkey master, so that it
    # stops taking writes when it is cut off. A higher value of your own stays in force. Your values
    # are restored when the server is demoted.
    manage-min-replicas: yes
    # Milliseconds after which a replica is forgotten (-slave) if it is down and no master lists it.
    # 1 minute to 365 days, or 0 for never. Default: 7 days.
    #forget-replicas-after: 604800000
    # Credentials for the group's data servers.
    #auth-user: sentinel
    #auth-pass-file: /etc/vedette/mymaster.pass
    # Scripts as in Redis Sentinel, for warning events and for a change of master. Only the leader
    # runs them.
    #notification-script: /usr/local/bin/notify
    #client-reconfig-script: /usr/local/bin/reconfigure
    # Each hook here replaces the top-level hook of the same kind.
    #hooks:
    #  post-failover-master: { program: /usr/local/bin/moved }
    # TLS to the group's servers. Defaults: `tls-replication` and the top-level files.
    #tls: yes
    #tls-ca-cert-file: /etc/vedette/mymaster-ca.crt
    #tls-cert-file: /etc/vedette/mymaster-client.crt
    #tls-key-file: /etc/vedette/mymaster-client.key
    # Name to expect in the servers' certificates. Default: the host connected to.
    #tls-server-name: redis.example

# ---- Scripts and hooks --------------------------------------------------------------------------

# Refuse script paths in SENTINEL SET, and never run a script that was set through another sentinel.
deny-scripts-reconfig: yes

# The leader runs these hooks around each failover. A `program` gets JSON on standard input, and a `url`
# gets it by POST. pre-failover can veto with a nonzero exit status or an HTTP 4xx status; the first line
# of its output is the reason. `on-error` (allow or deny) applies if it fails or misses its deadline.
#hooks:
#  pre-failover:
#    url: https://ops.example/may-it
#    deadline-milliseconds: 500
#    on-error: allow
#    # Whether to run the hook for a forced failover: ask or skip.
#    forced: ask
#    # Allow the host name to resolve to a loopback or private address.
#    allow-private: no
#  post-failover: { program: /usr/local/bin/done }
#  post-failover-master: { program: /usr/local/bin/moved, deadline-milliseconds: 60000 }
#  on-failure: { program: /usr/local/bin/call-someone }

# ---- Webhooks -----------------------------------------------------------------------------------

# The leader delivers events in order, at least once, with stable ids. Any sentinel can lead, so use
# the same list on each. See docs/monitoring.md#webhooks.
webhooks: []
#webhooks:
#  - name: ops
#    url: https://ops.example/hook
#    # One of generic, cloudevents, slack, teams, discord, pagerduty, alertmanager, telegram, template.
#    format: generic
#    # Event names as on pub/sub, with * and ? as wildcards.
#    events: ["+switch-master", "*odown"]
#    # Minimum severity: warning, notice or verbose. Without `severity` and `events`, chat formats get
#    # the main events, pagerduty and alertmanager get alerts, and other formats get all warnings.
#    severity: warning
#    # Group names, with * and ? as wildcards. Default: all groups.
#    groups: ["orders-*"]
#    # Signing secrets (Standard Webhooks), one per line. Use two during a rotation.
#    secret-file: /etc/vedette/hook.secret
#    # Extra request headers. Put secret values in files.
#    headers: { X-Team: data }
#    header-files: { Authorization: /etc/vedette/hook.token }
#    # CA certificates (PEM) for the receiver. Default: the system's.
#    ca-file: /etc/vedette/hook-ca.pem
#    # Allow the host name to resolve to a loopback or private address. IP addresses do not need this.
#    allow-private: no
#    # HTTP proxy for this webhook. Proxy environment variables are ignored.
#    proxy: http://proxy.example:3128
#  - name: chat
#    # Slack, Teams, Discord and Telegram URLs contain a secret, so they belong in a file.
#    url-file: /etc/vedette/slack.url
#    format: slack
#    # For a proxy with credentials. The file contains http://user:password@host:port.
#    proxy-file: /etc/vedette/proxy.url
#  - name: pager
#    url: https://events.pagerduty.com/v2/enqueue
#    format: pagerduty
#    key-file: /etc/vedette/pagerduty.key
#  - name: heartbeat
#    # The ping URL of a monitor that alerts when requests stop, such as healthchecks.io or Cronitor.
#    url-file: /etc/vedette/heartbeat.url
#    # The leader posts +heartbeat at this interval, and no events. With format alertmanager, the alert
#    # VedetteHeartbeat fires until three are missed. Not for chats or PagerDuty.
#    heartbeat-seconds: 60
#  - name: messenger
#    url-file: /etc/vedette/telegram.url
#    format: telegram
#    chat: "-1001234567890"
#  - name: own-words
#    url: https://ops.example/own
#    format: template
#    template: '{"text": {{ headline|tojson }}}'
#  - name: own-words-in-a-file
#    url: https://ops.example/own
#    format: template
#    template-file: /etc/vedette/hook.jinja

# ---- Clusters -----------------------------------------------------------------------------------

# Groups under `masters` that share the 16,384 hash slots. Their servers need cluster-enabled yes.
# Each entry is imported once; afterwards use `vedette cluster`. See docs/cluster.md.
clusters: []
#clusters:
#  - name: mycluster
#    # The slots are split evenly among these groups.
#    shards: [mymaster]
#    # With auto, a shard that is added later gets its share of the slots without a further command.
#    rebalance: manual
#    # Bytes per second for each slot move; 0 means no limit.
#    move-rate: 64mb
#    # As for a group. They apply to every shard, also to those that are added later.
#    durability: async
#    when-degraded: refuse

# ---- Drills -------------------------------------------------------------------------------------

# Scheduled practice failovers (cron, UTC). The leader runs one only if all safety checks pass.
# Use the same list on every sentinel. See docs/failover.md#drills.
drills: []
#drills:
#  - name: weekly-kill
#    group: mymaster
#    # One of planned, hang, kill. hang and kill need bundled servers and their enable-drill-command.
#    scenario: planned
#    schedule: "0 3 * * 2"
#    # Drills of this group, including manual ones, may start only in this window (UTC).
#    window: "02:00-05:00"
#    # Minimum time since the group's last failover and since the end of the last drill.
#    cool-down-seconds: 3600
#    # Report +drill-slo-missed if no write is acknowledged for longer than this.
#    slo-gap-ms: 1500
#    # Switch back to the original master afterwards.
#    return-master: yes

# ---- Verification -------------------------------------------------------------------------------

# Scheduled runs of `vedette verify` (cron, UTC) for a group or cluster. The leader runs them.
# Use the same list on every sentinel. See docs/verify.md#on-a-schedule.
verify: []
#verify:
#  - name: mymaster
#    schedule: "30 4 * * *"
#    # With stock or older servers, pause writes briefly to compare keys that keep changing.
#    pause-writes: no
