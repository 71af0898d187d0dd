# Vedette sentinel, every key with its default. Start it with: vedette sentinel --config sentinel.yaml
# Check it without starting: vedette check sentinel.yaml
#
# A key after a bare '#' is optional and off; its value is an example. Unknown keys are errors. This
# file is never rewritten: what changes at run time (SENTINEL SET, failovers) is agreed among the
# sentinels and kept in `dir`. The groups under `masters` are taken up when the fleet first starts;
# afterwards a group that is new here is added, and one that is already known keeps its agreed settings.

# ---- this sentinel ------------------------------------------------------------------------------

# Number of this voter; unique in the fleet, from 1 on. Everything else may be the same everywhere.
id: 1

# Where clients, operators and the other sentinels connect: one address, or a list of them in Redis' words.
# "*" is every IPv4 address, "::*" every IPv6 one, and "-::1" may be missing on this machine.
bind: 127.0.0.1
port: 26379

# TLS for clients, operators and peers on a port of its own; `port: 0` turns plain text off. The
# certificate also serves https, and is shown to peers and data servers that want one. Files that
# change are taken up while it runs (or at once with SIGHUP); a bad one leaves the old in force.
tls-port: 0
#tls-cert-file: /etc/vedette/sentinel.crt
#tls-key-file: /etc/vedette/sentinel.key
#tls-ca-cert-file: /etc/vedette/ca.crt
# yes: clients and peers must show a certificate of that CA; optional: judged if shown; no: not asked.
tls-auth-clients: yes
# Whether the certificate of a data server or a peer must name it. optional: only one that has a
# subjectAltName must. no: the CA alone decides, as in Redis.
tls-verify-name: yes
# yes: peers are dialled by TLS and not let in without it (`peers` then names TLS ports). They prove
# the cluster secret inside all the same.
tls-peers: no
# Expected in the peers' certificates instead of the host in `peers`.
#tls-peer-name: sentinel.example
# yes: data servers are dialled by TLS. A group may say otherwise (`tls`).
tls-replication: no
# yes: the status page is https.
tls-http: no

# What others are told, where it is not this sentinel's address in `peers` (behind NAT).
#announce-ip: 203.0.113.5
#announce-port: 26379
# Addresses or hosts as data servers and peers announce them, and where to dial instead.
nat-map: []
#nat-map:
#  - { announced: "10.0.0.5:6379", dial: "203.0.113.7:7001" }
#  - { announced: 10.0.0.6, dial: 203.0.113.8 }
# no: only IP addresses may be written where an address stands.
resolve-hostnames: yes
# yes: clients are told names as they were written; no: the address that a name leads to.
announce-hostnames: yes

# Status page, /metrics, health answers and JSON. Off when absent.
#http: 127.0.0.1:26380
# anybody: whoever reaches that address may look. users: only those below. Health answers are for all.
http-view: anybody
# A user's one secret is its password in a browser and its token for programs (Authorization: Bearer).
# may: view (look) or act (also do what the page and the API offer: switch over, pause, resume, acknowledge;
# docs/monitoring.md has the paths). Without users nobody can act there.
http-users: []
#http-users:
#  - name: ops
#    secret-file: /etc/vedette/http-ops.secret
#    may: act

# The agreed log lives here; one directory per sentinel. Losing it makes this id unusable (see README).
dir: /var/lib/vedette/sentinel-1

# Shared secret by which sentinels prove themselves to each other: the same file content on each.
# Required as soon as one peer is not on loopback. Keep it readable by this user only (mode 0600).
#cluster-secret-file: /etc/vedette/cluster.secret

# Password that clients must give (AUTH) before anything else: the default user's, whatever `users` says of him.
# None when absent.
#requirepass-file: /etc/vedette/sentinel.pass

# With what this sentinel logs in where it is a client of sentinels itself (the canary of a live drill);
# the password of requirepass-file when absent. Among themselves sentinels prove the cluster secret.
#sentinel-user: drill
#sentinel-pass-file: /etc/vedette/sentinel-login.pass

# Users of this port and what they may do, in the words of Redis' ACL. With users of their own for
# people and programs, take the rights of the default one (or turn it off). Discovery needs no more than
# +@connection +@pubsub +ping +sentinel|get-master-addr-by-name +sentinel|replicas +sentinel|sentinels.
users: []
#users:
#  - "default off"
#  - "app on >a-long-secret resetchannels &* +@connection +sentinel|get-master-addr-by-name"
#  - "ops on #9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08 ~* &* +@all"
# Or in a file of their own (one `user ...` a line), which ACL LOAD reads and ACL SAVE writes.
#aclfile: /etc/vedette/users.acl

# yes: clients that are not on this machine are refused unless a password is set above.
protected-mode: yes

# ---- the fleet ----------------------------------------------------------------------------------

# Every voter, this one too, at the address by which the others and the clients reach it. Used when the
# fleet first starts; afterwards the sentinels agree on who they are (vedette peer list, add, replace,
# remove).
peers:
  - { id: 1, address: "127.0.0.1:26379" }
  - { id: 2, address: "127.0.0.1:26479" }
  - { id: 3, address: "127.0.0.1:26579" }

# In place of `id` and `peers`: found the fleet as soon as this many sentinels of the same masters see each
# other (they look at the masters' __sentinel__:hello channel and then ask each other). It is the number of
# all of them, the same on each; one that comes later is told how to join.
#bootstrap-expect: 3

# A new sentinel of a fleet that stands: it joins as a non-voter, and votes after `vedette peer add ID HOST:PORT`.
#join: ["10.0.0.1:26379", "10.0.0.2:26379"]

# Pace of the agreement. Election timeouts grow with the measured round trip; above 450 ms multiply all three alike.
raft:
  # The leader shows itself this often.
  heartbeat-milliseconds: 75
  # A follower that hears nothing for a time between these two stands for election.
  election-milliseconds-min: 300
  election-milliseconds-max: 600

# How long a bundled master may acknowledge writes after the last word of the leader. The leader lengthens it on a slow network.
lease-milliseconds: 500

# When more than this part of all groups lose their master within 30 seconds, automatic failovers are
# held and +failovers-held is told: a network or a rack is more likely than so many servers. Counts with
# 3 groups or more. It ends when the masters are back, or with SENTINEL ACKNOWLEDGE *. 0: off. The first
# value of the fleet; then SENTINEL CONFIG SET blast-radius-percent N changes it for all.
blast-radius-percent: 0

# ---- what is watched ----------------------------------------------------------------------------

# Up to 2048 groups of 128 replicas; docs/limits.md lists every limit.
masters:
  - name: mymaster
    # Where the master is when this group is first watched; later the sentinels know better.
    address: 127.0.0.1:6379
    # Other servers of the group, by the addresses that its master lists (INFO), as far as it may not do so when
    # the fleet first starts: an old master that is down now is made a replica when it returns. With all of them
    # here an `address` that is a replica by now does no harm either: the group is taken over at the one that the
    # others follow.
    #replicas: ["127.0.0.1:6380", "127.0.0.1:6381"]
    # How many sentinels must find the master down.
    quorum: 2
    # Silence after which a sentinel holds an instance to be down.
    down-after-milliseconds: 5000
    # A refused or reset connection, seen by a quorum while the replicas lost their master too, is
    # proof enough after this time. 0, or down-after above a minute: only silence counts.
    crash-grace-milliseconds: 300
    # A failover step that takes longer is abandoned or tried again.
    failover-timeout: 60000
    # How many replicas may sync with a new master at the same time.
    parallel-syncs: 1
    # safe: refuse a failover that could lose a write acknowledged with WAIT.
    # available: promote the best replica that can be seen, and say so.
    mode: safe
    # So many automatic failovers in so many milliseconds; then one per window, until a person has said
    # SENTINEL ACKNOWLEDGE (vedette acknowledge). 0: no limit.
    failovers-max: 3
    failovers-window: 1800000
    # An automatic promotion that would lose more than this (as estimated) is refused. Off when absent.
    #max-loss-bytes: 1048576
    #max-loss-seconds: 5
    # How many replicas must acknowledge before WAIT's promise holds; auto: half of the live data servers.
    sync-quorum: auto
    # Where servers stand, and where the master should be: among replicas with equal data the one with
    # the lowest replica-priority is chosen, then the one in this zone.
    #zones: { "127.0.0.1:6379": east, "127.0.0.1:6380": west }
    #prefer-zone: east
    # A preferred replica that was behind when the master was lost is made master afterwards, by a
    # switchover without loss, as soon as it caught up.
    prefer-handover: yes
    # A master that rebooted and answers LOADING is left for so many milliseconds (never less than
    # down-after). 0: loading is silence like any other. Refused connections count as ever.
    master-reboot-down-after-period: 0
    # Commands that rename-command in the redis.conf of these servers has renamed.
    #rename-commands: { CONFIG: "b840fc02d524045429941cc15f59e41cb7be6c52" }
    # yes: a stock Redis or Valkey master takes writes only while enough of its replicas in sync stream
    # from it (min-replicas-to-write, min-replicas-max-lag), so one that is cut off stops by itself. A
    # higher value of your own stays; what was there comes back when it is master no longer.
    manage-min-replicas: yes
    # A replica that is down, and on no master's list, for so many milliseconds is forgotten (told as
    # -slave). 0: never; else a minute to a year.
    #forget-replicas-after: 604800000
    # Credentials for the data servers of this group.
    #auth-user: sentinel
    #auth-pass-file: /etc/vedette/mymaster.pass
    # Redis Sentinel's scripts, run once for the fleet by the sentinel that leads: for every event of severity
    # warning with its name and payload, and when the master has changed.
    #notification-script: /usr/local/bin/notify
    #client-reconfig-script: /usr/local/bin/reconfigure
    # Hooks of this group in place of those for all (below).
    #hooks:
    #  post-failover-master: { program: /usr/local/bin/moved }
    # TLS to them (default: tls-replication), with files of its own where they differ from those above.
    #tls: yes
    #tls-ca-cert-file: /etc/vedette/mymaster-ca.crt
    #tls-cert-file: /etc/vedette/mymaster-client.crt
    #tls-key-file: /etc/vedette/mymaster-client.key
    # Expected in their certificates instead of the host that is dialled.
    #tls-server-name: redis.example

# ---- what is run --------------------------------------------------------------------------------

# yes: SENTINEL SET may not name scripts, and this sentinel runs none that were named so.
deny-scripts-reconfig: yes

# Around every failover, for groups that have none of their own; each a program (JSON on its standard input)
# or a url (JSON by POST), run once for the fleet. pre-failover may refuse: a status other than 0 or 2xx is a
# veto, its first line the reason. on-error is what a hook that fails or is late counts for: allow or deny.
#hooks:
#  pre-failover:
#    url: https://ops.example/may-it
#    deadline-milliseconds: 500
#    on-error: allow
#    # Whether it is also asked about a failover that an operator forces: ask or skip.
#    forced: ask
#    # As for webhooks (below): whether the host *name* may lead to loopback or a private network.
#    allow-private: no
#  post-failover: { program: /usr/local/bin/done }
#  post-failover-master: { program: /usr/local/bin/moved, deadline-milliseconds: 60000 }
#  on-failure: { program: /usr/local/bin/call-someone }

# ---- who is told --------------------------------------------------------------------------------

# Each agreed event is delivered at least once, with a stable id, in order; see docs/webhooks.md.
webhooks: []
#webhooks:
#  - name: ops
#    url: https://ops.example/hook
#    # generic, cloudevents, slack, teams, discord, pagerduty, alertmanager, telegram or template.
#    format: generic
#    # Names as on pub/sub; * and ? are allowed. Empty: what the severity says.
#    events: ["+switch-master", "*odown"]
#    # The least severity told: warning, notice or verbose. Without this and `events` a chat (slack, teams,
#    # discord, telegram) is told what people want to know, a failover in a few messages; pagerduty and
#    # alertmanager what should wake somebody; the others every warning.
#    severity: warning
#    # Groups; * and ? are allowed. Empty: all.
#    groups: ["orders-*"]
#    # Signs each request (Standard Webhooks); one secret a line, two while they are being rotated.
#    secret-file: /etc/vedette/hook.secret
#    # Further headers; values that are secret stand in files.
#    headers: { X-Team: data }
#    header-files: { Authorization: /etc/vedette/hook.token }
#    # The authority (PEM) of the receiver's certificate, instead of the system's.
#    ca-file: /etc/vedette/hook-ca.pem
#    # Whether the host *name* may lead to loopback or a private network; an IP address may anyway.
#    allow-private: no
#    # An HTTP proxy for this webhook. Proxy variables of the environment are ignored.
#    proxy: http://proxy.example:3128
#  - name: chat
#    # Where the URL itself is the password (Slack, Teams, Discord, Telegram) it stands in a file.
#    url-file: /etc/vedette/slack.url
#    format: slack
#    # Instead of `proxy`, for one with credentials: the file holds http://user:password@host:port.
#    proxy-file: /etc/vedette/proxy.url
#  - name: pager
#    url: https://events.pagerduty.com/v2/enqueue
#    format: pagerduty
#    key-file: /etc/vedette/pagerduty.key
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

# ---- practice -----------------------------------------------------------------------------------

# Failover drills on a schedule (cron, UTC), run by the leader when every interlock holds; see
# docs/drills.md. The same list on every sentinel.
drills: []
#drills:
#  - name: weekly-kill
#    group: mymaster
#    # planned, hang or kill; hang and kill need bundled servers that allow it (enable-drill-command)
#    scenario: planned
#    schedule: "0 3 * * 2"
#    # No drill of this group begins outside, not even one that a person asks for.
#    window: "02:00-05:00"
#    # Least time since the group's last failover and the end of the last drill.
#    cool-down-seconds: 3600
#    # A longer time without an acknowledged write is told as +drill-slo-missed.
#    slo-gap-ms: 1500
#    # The master of before gets its place back by a planned switchover.
#    return-master: yes
