# docs/containers.md#kubernetes explains these values and the operations that change them.

# Prefix of all resource names. Default: the release name, with "-vedette" unless it contains that word.
fullnameOverride: ""
clusterDomain: cluster.local

image:
  # No image is published. Build one from the Containerfile and push it to your registry.
  repository: vedette
  # Default: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  # Names of Secrets with registry credentials.
  pullSecrets: []

# 0: one group. 1 or more: a cluster with the shards shard-1 to shard-N. A release cannot change between the two.
shards: 0

# Allows an upgrade to lower `shards` or a number of replicas. See docs/containers.md#scaling-down.
confirmScaleDown: false

# NAMESPACE/RELEASE of the release from whose snapshots the volumes were made. It can stay set afterwards.
# See docs/backup.md#restoring-volume-snapshots.
restoreFromInstallation: ""

group:
  # The name that Sentinel clients ask for. Not used in a cluster.
  name: mymaster
  # Group keys of sentinel.yaml, for the group or for every shard. For example:
  #   down-after-milliseconds: 3000
  #   sync-quorum: 1
  #   durability: sync        # async (default), sync or sync-disk; see docs/durability.md
  #   when-degraded: refuse   # refuse (default) or continue
  settings: {}

cluster:
  name: mycluster

auth:
  # A Secret with the keys data.pass, sentinel.pass and cluster.secret, the possibly empty keys data.extra and
  # sentinel.extra, and for Sentinel clients sentinel-app.pass. Default: the chart generates one. Required with
  # `helm template`, Argo CD and similar tools.
  existingSecret: ""

tls:
  # Makes the data and sentinel ports use TLS.
  enabled: false
  # To turn on TLS in a running release, upgrade once with each step. See docs/containers.md#tls.
  #   add: accept TLS and plaintext. use: also connect with TLS. finish: accept only TLS.
  step: finish
  # A Secret with the keys tls.crt, tls.key and ca.crt, as cert-manager writes it. Default: the chart generates a CA
  # and a certificate.
  existingSecret: ""
  requireClientCertificate: false
  # Validity of the generated certificate.
  days: 365
  # Raise this number to renew the generated certificate.
  generation: 1
  # Further DNS names in the generated certificate, such as that of a load balancer.
  extraNames: []

server:
  # Data servers in the group or in each shard, including the master.
  replicas: 3
  # `latest` gives the reply forms of Redis 8, and suits a new release. Empty: those of Redis 7.0.
  compatibility: ""
  # Lines for redis.conf, which override the chart's own. For example:
  #   maxmemory 1gb
  config: ""
  persistence:
    enabled: true
    size: 8Gi
    # Default: the cluster's default class.
    storageClass: ""
  # Must cover a switchover and the final snapshot.
  terminationGracePeriodSeconds: 60
  resources:
    requests: { cpu: 100m, memory: 256Mi }
  # soft: prefer different nodes for the pods of one group. hard: require them. none: no rule.
  antiAffinity: soft
  # Replaces the anti-affinity rule.
  affinity: {}
  nodeSelector: {}
  tolerations: []
  topologySpreadConstraints: []
  priorityClassName: ""
  podAnnotations: {}
  podLabels: {}
  extraEnv: []
  extraVolumes: []
  extraVolumeMounts: []

sentinel:
  replicas: 3
  # One id per pod. Default: the ordinal plus 1. Needed only to scale up after a scale-down, because the id of a
  # removed sentinel is never reused.
  ids: []
  # Holds the feature level, so that `helm rollback` can undo an upgrade. Set it together with the new image.
  # 0: no hold. See docs/containers.md#rolling-updates.
  featureLevelMax: 0
  # Top-level keys for sentinel.yaml, which override the chart's own. For example `webhooks`.
  config: {}
  persistence:
    enabled: true
    size: 1Gi
    storageClass: ""
  # In a scale-down with `kubectl apply`, this must cover the start of the configure Job.
  terminationGracePeriodSeconds: 120
  resources:
    requests: { cpu: 50m, memory: 64Mi }
  antiAffinity: soft
  affinity: {}
  nodeSelector: {}
  tolerations: []
  topologySpreadConstraints: []
  priorityClassName: ""
  podAnnotations: {}
  podLabels: {}
  extraEnv: []
  extraVolumes: []
  extraVolumeMounts: []

# The pods behind the master Service.
proxy:
  enabled: true
  # relay: passes bytes, and closes connections at a failover. A cluster then has no proxy.
  # transparent: hides failovers and shards from clients. See docs/proxy.md. Set further options in extraEnv.
  mode: relay
  replicas: 2
  service:
    type: ClusterIP
    annotations: {}
  terminationGracePeriodSeconds: 30
  resources:
    requests: { cpu: 50m, memory: 32Mi }
  antiAffinity: soft
  affinity: {}
  nodeSelector: {}
  tolerations: []
  topologySpreadConstraints: []
  priorityClassName: ""
  podAnnotations: {}
  podLabels: {}
  extraEnv: []
  extraVolumes: []
  extraVolumeMounts: []

# The pods behind the replicas Service, which serves the reads of one group. See docs/containers.md#replica-reads.
readProxy:
  enabled: false
  # At least one per zone keeps reads within their zone.
  replicas: 3
  service:
    type: ClusterIP
    annotations: {}
    # Sends each client to a pod in its own zone, if there is one. Needs Kubernetes 1.31.
    preferSameZone: true
  terminationGracePeriodSeconds: 30
  resources:
    requests: { cpu: 50m, memory: 32Mi }
  antiAffinity: soft
  affinity: {}
  nodeSelector: {}
  tolerations: []
  topologySpreadConstraints: []
  priorityClassName: ""
  podAnnotations: {}
  podLabels: {}
  extraEnv: []
  extraVolumes: []
  extraVolumeMounts: []

# Archives all writes, so that any second can be restored. See docs/containers.md#archive.
archive:
  # s3://BUCKET/PREFIX or file:///PATH. Empty: no archive.
  # With an archive, the servers get `repl-backlog-size 32mb`, which counts against maxmemory, unless server.config sets
  # that size itself, or a maxmemory below 512 MB.
  url: ""
  # A Secret whose keys become variables, such as AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_REGION and
  # AWS_ENDPOINT_URL. After a change, restart the Deployment.
  existingSecret: ""
  # For workload identity, instead of keys.
  serviceAccountName: ""
  # For file://, the PersistentVolumeClaim to mount at PATH.
  existingClaim: ""
  # age public keys. Empty: no encryption.
  encryptTo: []
  snapshotEvery: 6h
  retain: 7d
  # 1s to 20s: fewer requests to the store, but that many seconds of writes are lost with all machines. Empty: 800 ms.
  uploadEvery: ""
  # One works and the others stand by. With file:// there is always one.
  replicas: 2
  terminationGracePeriodSeconds: 30
  # A restore in these pods needs memory for the largest shard.
  resources:
    requests: { cpu: 50m, memory: 128Mi }
  antiAffinity: soft
  affinity: {}
  nodeSelector: {}
  tolerations: []
  topologySpreadConstraints: []
  priorityClassName: ""
  podAnnotations: {}
  podLabels: {}
  extraEnv: []
  extraVolumes: []
  extraVolumeMounts: []

# Node label that anti-affinity spreads the pods over.
topologyKey: kubernetes.io/hostname

# Spreads the servers of each group, the sentinels and the proxies over zones, unless they have their own
# topologySpreadConstraints. soft: prefer an even spread. hard: require it, and nodes with a zone label. none: no rule.
zoneSpread: soft

# Allows one pod of each group, one sentinel, one proxy of each kind and one archiver to be evicted at a time.
podDisruptionBudget:
  enabled: true

metrics:
  # Serves /metrics and the read-only status page on port 26380 of the sentinels, without a login.
  # Transparent proxies serve /metrics on port 26378.
  enabled: true
  # Adds the prometheus.io/* annotations to those pods.
  annotations: true
  # Needs the Prometheus Operator.
  serviceMonitor:
    enabled: false
    interval: 15s
    labels: {}

probes:
  startup: { periodSeconds: 2, timeoutSeconds: 5, failureThreshold: 150 }
  readiness: { periodSeconds: 5, timeoutSeconds: 5, failureThreshold: 2 }
  # Generous, because the sentinels replace a hung master much sooner, and a restart would end a long command.
  liveness: { periodSeconds: 20, timeoutSeconds: 10, failureThreshold: 6 }

# These two meet the "restricted" Pod Security Standard.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }
