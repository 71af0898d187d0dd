//! The status snapshot: the only input of the status page, metrics, health checks and `vedette status`. Plain
//! data, produced by the sentinel.

use super::tolerance::{GroupTolerance, Tolerance};
use crate::base::model::archive_status::ArchiveStatus;
use crate::base::model::backup_status::BackupStatus;
use crate::base::model::certificate::{CertificateFile, ServerCertificate};
use crate::base::model::cluster::status::ClusterStatus;
use crate::base::model::condition::MissingCondition;
use crate::base::model::differences::Differences;
use crate::base::model::drill::DrillsStatus;
use crate::base::model::durability_status::DurabilityStatus;
use crate::base::model::event::{Event, EventKind};
use crate::base::model::incident::Incident;
use crate::base::model::named::{Name, Named};
use crate::base::model::policy::{HeldStatus, Mode, PauseStatus, PausedProcess, PolicyStatus};
use crate::base::model::problems::{Problem, ProblemKind};
use crate::base::model::proxy_status::ProxyStatus;
use crate::base::model::remedy::{ClusterWarning, Diagnosis};
use crate::base::model::server_fault::{LoginFault, ServerFault};
use crate::base::model::server_stats::ServerStats;
use crate::base::model::settings::{FileReport, SentinelDifference};
use crate::base::model::situation::Situation;
use crate::base::model::software::Software;
use crate::base::model::webhook_path::WebhookPathStatus;
use crate::base::model::{Address, Epoch, NodeId, Offset, reply};
use crate::base::stdx::tally;
use serde::{Deserialize, Serialize, Serializer};
use std::collections::BTreeMap;
use std::sync::Arc;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Status {
    pub version: String,
    pub cluster_id: String,
    pub node: NodeId,
    pub run_id: String,
    pub uptime_ms: u64,
    /// The sentinel's clock, in milliseconds since the Unix epoch; 0 from a sentinel that does not report it.
    #[serde(default)]
    pub time_ms: u64,
    /// This sentinel's certificate files and CA files.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub certificates: Vec<CertificateFile>,
    /// `leader`, `follower` or `candidate`.
    pub raft_role: String,
    pub raft_term: u64,
    pub raft_leader: Option<NodeId>,
    pub raft_applied: u64,
    /// The newest log version that the fleet uses; 0 from a sentinel that does not report it.
    #[serde(default)]
    pub feature_level: u16,
    /// The feature level does not rise until an operator confirms the upgrade.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub feature_level_held: bool,
    #[serde(default)]
    pub commits: CommitStatus,
    /// Whether this sentinel had quorum contact within an election timeout. If false, answers are withheld in
    /// `safe` mode and marked in `available` mode.
    pub fresh: bool,
    /// This sentinel was removed from the fleet, so `fresh` is always false.
    #[serde(default)]
    pub removed: bool,
    /// The fleet is in observe mode: it changes nothing, so it protects no group.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub observing: bool,
    /// This sentinel's limit on client connections, while it has reached it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reached_client_limit: Option<usize>,
    /// Most severe first. Read it through `problems::of`.
    #[serde(default)]
    pub problems: Vec<Problem>,
    pub peers: Vec<PeerStatus>,
    /// The sentinels that a recovery dropped and that have no replacement yet.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unreplaced_sentinels: Vec<NodeId>,
    /// The running sentinels that this one refuses because of their release.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub too_old_sentinels: Vec<NodeId>,
    /// The other sentinels whose hosts are in maintenance. Only within the sentinel.
    #[serde(skip)]
    pub sentinels_in_maintenance: Vec<NodeId>,
    /// The sentinels that are in maintenance themselves. `None` from a sentinel that does not report them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub paused_sentinels: Option<Vec<PausedProcess>>,
    /// `None` from an observer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tolerance: Option<Tolerance>,
    /// The version that each other sentinel had when it last connected.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub peer_versions: BTreeMap<NodeId, String>,
    pub groups: Vec<GroupStatus>,
    /// The newest events, oldest first.
    #[serde(flatten, serialize_with = "reply::write_events", deserialize_with = "reply::read_events")]
    pub events: Vec<Event>,
    #[serde(flatten, serialize_with = "reply::write_webhooks", deserialize_with = "reply::read_webhooks")]
    pub webhooks: Vec<WebhookStatus>,
    /// The paths to the receivers, of this sentinel and of the peers that report theirs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub webhook_paths: Vec<WebhookPathStatus>,
    /// All automatic failovers are held: too many groups lost their master together.
    #[serde(default)]
    pub held: Option<HeldStatus>,
    /// Failover drills: running, scheduled and recent results.
    #[serde(default)]
    pub drills: DrillsStatus,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub clusters: Vec<ClusterStatus>,
    /// The file that this sentinel was started with. Only within the sentinel.
    #[serde(skip)]
    pub config_path: Option<String>,
    /// The values behind the `warnings` of each cluster. Only within the sentinel.
    #[serde(skip)]
    pub cluster_warnings: BTreeMap<String, Vec<ClusterWarning>>,
    #[serde(default, skip_serializing_if = "Vec::is_empty", deserialize_with = "reply::known_items")]
    pub archives: Vec<ArchiveStatus>,
    /// The last backup of each group or cluster that has had one, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub backups: Vec<BackupStatus>,
    /// The proxies that are connected to this sentinel. Those with a problem come first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub proxies: Vec<ProxyStatus>,
    /// How configuration files compare with the replicated settings. A sentinel reports its own file, and
    /// `vedette status` adds those of the other sentinels that it was given.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub config_files: Vec<FileReport>,
    /// The webhooks, hooks and schedules that differ between this sentinel and its connected peers.
    #[serde(default, skip_serializing_if = "Vec::is_empty", deserialize_with = "reply::known_items")]
    pub sentinel_differences: Vec<SentinelDifference>,
    /// Newest first. Only the newest [`INCIDENTS_WRITTEN`] are serialized.
    #[serde(default, serialize_with = "newest", deserialize_with = "reply::incidents")]
    pub incidents: Vec<Arc<Incident>>,
}

/// Number of incidents in a snapshot's JSON. Older ones are fetched by ID.
pub(crate) const INCIDENTS_WRITTEN: usize = 8;

fn newest<S: Serializer>(incidents: &[Arc<Incident>], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(incidents.iter().take(INCIDENTS_WRITTEN))
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PeerStatus {
    pub id: NodeId,
    pub address: Address,
    pub run_id: String,
    pub connected: bool,
    pub last_heard_ms: Option<u64>,
    /// The leader has not heard from it for longer than a group's down-after time, or it has never joined.
    #[serde(default)]
    pub down: bool,
    /// Receives the log and has no vote yet.
    #[serde(default)]
    pub learner: bool,
}

impl Status {
    pub(crate) fn is_standby_sentinel(&self, id: NodeId) -> bool {
        self.tolerance.iter().flat_map(|it| &it.sentinels).any(|it| it.id == id && it.standby)
    }

    /// The version of this sentinel or of a peer, if it is known.
    pub(crate) fn sentinel_version(&self, id: NodeId) -> Option<&str> {
        if id == self.node { Some(&self.version) } else { self.peer_versions.get(&id).map(String::as_str) }
    }

    /// One sentence on which sentinels are missing and the effect on failovers. `None` if none is missing.
    pub fn lost_sentinels(&self) -> Option<String> {
        self.describe_missing(&Vec::from_iter(self.peers.iter().filter(|peer| self.is_missing(peer))))
    }

    /// Names these missing sentinels, and counts all.
    pub(crate) fn describe_missing(&self, lost: &[&PeerStatus]) -> Option<String> {
        let (last, others) = lost.split_last()?;
        let name = |peer: &PeerStatus| format!("{} ({})", peer.id, peer.address);
        let (who, verb) = match others {
            [] => (format!("Sentinel {}", name(last)), "is"),
            _ => {
                let others: Vec<String> = others.iter().map(|peer| name(peer)).collect();
                (format!("Sentinels {} and {}", others.join(", "), name(last)), "are")
            }
        };
        let voters = || self.peers.iter().filter(|peer| peer.id != self.node && !peer.learner);
        let own = usize::from(!self.peers.iter().any(|peer| peer.id == self.node && peer.learner));
        let (all, left) =
            (voters().count() + own, voters().filter(|peer| !self.is_missing(peer)).count() + own);
        let needed = tally::majority(all);
        let (state, left_are) = if self.fresh { ("down", "left") } else { ("unreachable", "reachable") };
        let noun =
            if self.peers.iter().any(|peer| peer.learner && self.is_missing(peer)) { " voters" } else { "" };
        let strictest =
            self.groups.iter().filter(|group| group.quorum > needed).max_by_key(|group| group.quorum);
        let of_group = strictest
            .map_or(String::new(), |group| format!(" (of {}: {}, its quorum)", group.name, group.quorum));
        Some(format!(
            "{who} {verb} {state}: {left} of {all}{noun} are {left_are}, and a failover needs {needed}{of_group}."
        ))
    }

    /// Whether a majority of the voters has answered recently, with or without a leader.
    pub(crate) fn hears_majority(&self) -> bool {
        const SILENCE_MS_MAX: u64 = 3000;
        let voters = || self.peers.iter().filter(|peer| peer.id != self.node && !peer.learner);
        let is_heard =
            |peer: &&PeerStatus| peer.connected && peer.last_heard_ms.is_some_and(|ms| ms < SILENCE_MS_MAX);
        let own = usize::from(!self.peers.iter().any(|peer| peer.id == self.node && peer.learner));
        let heard = voters().filter(is_heard).count();
        // A sentinel that has not joined yet does not know the voters.
        !self.cluster_id.is_empty() && heard > 0 && heard + own >= tally::majority(voters().count() + own)
    }

    /// Whether `peer` is committed as down. Without a majority nothing can be committed, so this sentinel's
    /// own connection state is used instead.
    fn is_missing(&self, peer: &PeerStatus) -> bool {
        if self.fresh { peer.down } else { peer.id != self.node && !peer.connected }
    }
}

/// The Redis name of the failover phase in which clients already use the new master.
pub(crate) const PUBLISHED: &str = "reconf_slaves";

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct GroupStatus {
    pub name: String,
    pub epoch: Epoch,
    pub mode: Named<Mode>,
    pub quorum: usize,
    pub down_after_ms: u64,
    pub master: InstanceStatus,
    pub replicas: Vec<InstanceStatus>,
    pub situation: Named<Situation>,
    /// A one-sentence description.
    pub summary: String,
    /// Replicas that count for WAIT and promotion.
    pub sync_set: Vec<Address>,
    /// In `sync-disk`: after a power cut, the group need not wait for every server.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub sync_set_on_disk: bool,
    /// Number of replicas that must acknowledge a write for it to survive a failover.
    pub sync_quorum: usize,
    pub failover: Option<FailoverStatus>,
    /// Failovers completed since this group was first watched.
    pub failovers: u64,
    /// Milliseconds since the Unix epoch.
    pub last_switch_ms: Option<u64>,
    /// When a switchover is to begin, in milliseconds since the Unix epoch.
    #[serde(default)]
    pub scheduled_ms: Option<u64>,
    /// Maintenance and guards.
    #[serde(default)]
    pub policy: PolicyStatus,
    /// The log records that a bundled master has no write lease, so it refuses writes.
    #[serde(default)]
    pub lease_lost: bool,
    /// No master is reported to clients: the server at its address has lost the group's data or is not part
    /// of the group.
    #[serde(default)]
    pub master_withheld: bool,
    #[serde(default, skip_serializing_if = "DurabilityStatus::is_async")]
    pub durability: DurabilityStatus,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing_conditions: Vec<MissingCondition>,
    /// An operator promoted the master although a verification had found different data.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub master_chosen: bool,
    /// A shard that was given up. It is monitored only to fence servers that return.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub abandoned: bool,
    /// The running or last restore.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "reply::restore")]
    pub restore: Option<super::restore::RestoreStatus>,
    #[serde(default, skip_serializing_if = "Differences::is_empty")]
    pub differences: Differences,
    /// Only within the sentinel, which sends the problems that follow from it.
    #[serde(skip)]
    pub diagnosis: Option<Diagnosis>,
    /// Only within the sentinel.
    #[serde(skip)]
    pub tolerance: GroupTolerance,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub prefer_zone: Option<String>,
    /// The setting. After a switch of sites, this zone has the master and the others are the standby.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub standby_zone: Option<String>,
}

impl GroupStatus {
    /// The kind of its situation. `None` if that is `ok`, or from another release.
    pub(crate) fn problem_kind(&self) -> Option<ProblemKind> {
        match self.situation.known()? {
            Situation::Ok => None,
            Situation::Problem(kind) => Some(kind),
        }
    }

    /// Why the data of this server should not be copied, as the rest of a sentence that begins with its address.
    pub(crate) fn copy_obstacle(&self, address: &Address) -> Option<&str> {
        self.servers().find(|server| server.address == *address)?.copy_obstacle.as_deref()
    }

    /// Whether a server runs a Redis before 7.0, into which no backup or archive can be restored.
    pub(crate) fn is_too_old_for_restore(&self) -> bool {
        let is_too_old = |software: &Software| {
            let major = software.version.split('.').next().and_then(|major| major.parse::<u64>().ok());
            software.name == "redis" && major.is_some_and(|major| major < 7)
        };
        self.servers().filter_map(|server| server.stats.as_ref()?.software.as_ref()).any(is_too_old)
    }

    /// The replicas outside the standby site.
    pub(crate) fn local_replicas(&self) -> impl Iterator<Item = &InstanceStatus> {
        self.replicas.iter().filter(|replica| !replica.standby)
    }

    /// The master, then the replicas.
    pub(crate) fn servers(&self) -> impl Iterator<Item = &InstanceStatus> {
        std::iter::once(&self.master).chain(&self.replicas)
    }

    /// Why the committed master is not serving clients, as far as this sentinel knows. `None` if it is
    /// serving.
    pub(crate) fn why_not_served(&self) -> Option<&'static str> {
        // The last observed role of a newly published master may predate its promotion.
        let is_new = self.failover.as_ref().is_some_and(|failover| failover.phase == PUBLISHED);
        match &self.master {
            master if master.odown => Some("a quorum considers it down"),
            master if master.role == ReportedRole::Replica && !is_new => {
                Some("it does not have that role now and refuses writes")
            }
            _ if self.master_withheld => Some("the server at its address does not have the group's data"),
            _ if self.lease_lost => Some("it has no write lease and refuses writes"),
            _ => None,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReportedRole {
    Master,
    Replica,
    Unknown,
}

impl Name for ReportedRole {
    const ALL: &'static [Self] = &[Self::Master, Self::Replica, Self::Unknown];

    fn name(self) -> &'static str {
        match self {
            Self::Master => "master",
            Self::Replica => "slave",
            Self::Unknown => "unknown",
        }
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct InstanceStatus {
    pub address: Address,
    pub run_id: Option<String>,
    pub role: Named<ReportedRole>,
    /// A bundled server: leased and fenced. Otherwise stock Redis or Valkey.
    pub bundled: bool,
    /// Whether this sentinel can reach it.
    pub reachable: bool,
    pub sdown: bool,
    pub odown: bool,
    pub last_reply_ms: Option<u64>,
    pub offset: Option<Offset>,
    pub lag_bytes: Option<u64>,
    pub link_up: Option<bool>,
    /// The master that a replica reports.
    #[serde(default)]
    pub follows: Option<Address>,
    pub in_sync_set: bool,
    pub priority: Option<i64>,
    /// Remaining lease time of a bundled master. Only the leader knows it.
    pub lease_ms: Option<u64>,
    /// Its replicas' acknowledgements authorize writes, so it needs no lease from the sentinels.
    #[serde(default)]
    pub by_replicas: bool,
    /// In maintenance: it is never promoted, and its failure raises no alert.
    #[serde(default)]
    pub paused: Option<PauseStatus>,
    /// The zone assigned by the operator.
    #[serde(default)]
    pub zone: Option<String>,
    /// It is in the standby site, so it counts for no quorum and is promoted only on request.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub standby: bool,
    /// The age of the oldest observed write that a replica lacks. For a standby replica, it is `complete_ms_ago` while the
    /// master does not answer. Another replica has it only while it streams and lags by a second or more.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag_ms: Option<u64>,
    /// For a standby replica: it is known to have every write that is older than this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub complete_ms_ago: Option<u64>,
    #[serde(default)]
    pub probe: ProbeStatus,
    /// `None` while the server does not answer. Shared, so that a snapshot does not copy it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stats: Option<Arc<ServerStats>>,
    /// `None` without TLS, and while the server is unreachable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate: Option<ServerCertificate>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fault: Option<ServerFault>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub login_fault: Option<LoginFault>,
    /// Why a backup should not copy this server's data, as the rest of a sentence that begins with its address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copy_obstacle: Option<String>,
}

/// The source of a bundled master's permission to acknowledge writes, as far as this sentinel knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LeaseStatus {
    ByReplicas,
    ByLease {
        left_ms: u64,
    },
    NoLease,
    /// Only the leader queries this.
    Unknown,
}

/// The largest lag of a replica that is in sync: more than two periods of `INFO`, by which it is measured.
pub(crate) const LAG_MS_MAX: u64 = 5000;

impl InstanceStatus {
    /// The lag in seconds, if it is too large for a replica that is in sync.
    pub(crate) fn seconds_behind(&self) -> Option<u64> {
        self.lag_ms.filter(|lag_ms| *lag_ms > LAG_MS_MAX).map(|lag_ms| lag_ms / 1000)
    }

    pub(crate) fn lease_status(&self) -> LeaseStatus {
        match self.lease_ms {
            None => LeaseStatus::Unknown,
            Some(_) if self.by_replicas => LeaseStatus::ByReplicas,
            Some(0) => LeaseStatus::NoLease,
            Some(left_ms) => LeaseStatus::ByLease { left_ms },
        }
    }
}

/// This sentinel's probe counters for an instance, since monitoring began.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProbeStatus {
    pub linked: bool,
    pub connects: u64,
    /// Attempts that failed and connections that broke.
    pub failures: u64,
    pub asked: u64,
    pub timeouts: u64,
    /// Round-trip time of the latest PING.
    pub round_trip_us: Option<u64>,
}

/// Counters for this sentinel's committed proposals.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommitStatus {
    pub count: u64,
    pub total_us: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct FailoverStatus {
    pub epoch: Epoch,
    /// As Redis names it: `select_slave`, `send_slaveof_noone`, `wait_promotion`, `reconf_slaves` ...
    pub phase: String,
    pub cause: String,
    pub successor: Option<Address>,
    /// Milliseconds since the Unix epoch.
    pub started_ms: u64,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct WebhookStatus {
    pub name: String,
    pub format: String,
    /// Scheme and host only: the rest of the URL may be a password.
    pub endpoint: String,
    pub delivered_up_to: u64,
    /// Events delivered since the current delivering node took over.
    pub delivered: u64,
    pub pending: u64,
    pub failures: u64,
    pub last_error: Option<String>,
    /// Why the webhook is disabled. It stays disabled until an operator enables it.
    pub disabled: Option<String>,
    /// Dead letters, oldest first. They can be replayed.
    #[serde(deserialize_with = "reply::known_items")]
    pub dead: Vec<DeadLetterStatus>,
    /// Total number of events whose delivery was abandoned, including those since discarded or replayed.
    pub given_up: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct DeadLetterStatus {
    pub id: u64,
    pub at_ms: u64,
    pub kind: EventKind,
    pub group: String,
    pub why: String,
}
