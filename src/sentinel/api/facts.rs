//! A point-in-time snapshot of one sentinel, from which all API replies are built. Ages are in milliseconds.

use crate::base::model::durability_status::DurabilityStatus;
use crate::base::model::policy::Mode;
use crate::base::model::server_fault::ServerFault;
use crate::base::model::{Address, Epoch, NodeId, Offset};
use crate::sentinel::ledger::Scheduled;
use std::sync::Arc;

#[derive(Clone, Debug, Default)]
pub struct ApiSnapshot {
    /// The run ID that clients see: 40 hex digits.
    pub my_id: String,
    pub node: NodeId,
    /// The address at which peers and clients reach this sentinel.
    pub announce: Option<Address>,
    /// This sentinel had quorum contact within the last election timeout, so its view is current (P7).
    pub fresh: bool,
    pub raft_role: &'static str,
    pub raft_term: u64,
    pub raft_leader: Option<NodeId>,
    pub raft_applied: u64,
    /// Sorted by name.
    pub groups: Vec<GroupFacts>,
    /// The other sentinels.
    pub peers: Vec<PeerFacts>,
    /// All sentinels in the committed membership.
    pub members: Vec<super::peers::MemberFacts>,
    /// This sentinel was removed from the fleet and no longer reports any master as current.
    pub left: bool,
    /// Named as SENTINEL DEBUG shows them, in milliseconds.
    pub timers: Vec<(&'static str, u64)>,
    pub process: ProcessFacts,
    pub resolve_hostnames: bool,
    pub blast_radius_percent: u64,
    /// Clients receive resolved IP addresses instead of hostnames.
    pub hides_hostnames: bool,
    /// The user name for authenticating to other sentinels, and whether a password is set.
    pub sentinel_login: (String, bool),
    pub deny_scripts_reconfig: bool,
    /// Groups that were removed and not added again, newest last.
    pub removed: Vec<String>,
    /// The crash points set by SENTINEL SIMULATE-FAILURE, as a bit set.
    pub simulated_failures: u8,
    /// Scripts that are running or queued on this sentinel.
    pub scripts: Vec<ScriptFacts>,
    /// Names of the webhooks in this sentinel's configuration.
    pub webhooks: Vec<String>,
}

impl ApiSnapshot {
    pub(crate) fn group(&self, name: &[u8]) -> Option<&GroupFacts> {
        self.groups.iter().find(|group| group.name.as_bytes() == name)
    }

    fn own_votes(&self) -> usize {
        let has_no_vote = |state| matches!(state, "non-voter" | "learner");
        usize::from(!self.members.iter().any(|member| member.own && has_no_vote(member.state)))
    }

    pub(crate) fn voters(&self) -> usize {
        self.own_votes() + self.peers.iter().filter(|peer| !peer.learner).count()
    }

    /// The number of connected voters, including this sentinel if it votes.
    pub(crate) fn usable(&self) -> usize {
        self.own_votes() + self.peers.iter().filter(|peer| peer.connected && !peer.learner).count()
    }
}

/// Process statistics, supplied by the daemon.
#[derive(Clone, Debug, Default)]
pub struct ProcessFacts {
    pub pid: u32,
    pub port: u16,
    pub uptime_s: u64,
    pub clients: usize,
    pub connections_total: u64,
    pub commands_total: u64,
    pub cpu_user_ms: u64,
    pub cpu_system_ms: u64,
    pub cpu_children_user_ms: u64,
    pub cpu_children_system_ms: u64,
    pub connections_rejected: u64,
    pub clients_max: usize,
    /// Clients that wait for a reply from the leader.
    pub clients_waiting: usize,
    pub errors_total: u64,
    pub input_bytes_total: u64,
    pub output_bytes_total: u64,
    pub reads_total: u64,
    pub writes_total: u64,
    pub pubsub_channels: usize,
    pub pubsub_patterns: usize,
    /// Microseconds since the Unix epoch.
    pub time_us: u64,
    pub os: String,
    pub executable: String,
    pub config_file: String,
    pub supervised: bool,
    /// A Redis log level name.
    pub log_level: &'static str,
}

/// A running or queued script.
#[derive(Clone, Debug)]
pub struct ScriptFacts {
    /// The first element is the path.
    pub argv: Vec<String>,
    /// Set while the script runs.
    pub pid: Option<u32>,
    /// Time since the script started, or until it is due to start.
    pub time_ms: u64,
    pub retries: u32,
}

impl ScriptFacts {
    pub(crate) fn running(&self) -> bool {
        self.pid.is_some()
    }
}

#[derive(Clone, Debug)]
pub struct GroupFacts {
    pub name: String,
    pub restore: Option<crate::base::model::restore::RestoreStatus>,
    pub epoch: Epoch,
    pub mode: Mode,
    pub quorum: usize,
    pub down_after_ms: u64,
    pub failover_timeout_ms: u64,
    pub parallel_syncs: usize,
    pub notification_script: Option<String>,
    pub client_reconfig_script: Option<String>,
    pub master: InstanceFacts,
    pub master_fault: Option<ServerFault>,
    pub replicas: Vec<ReplicaFacts>,
    pub in_sync: Vec<Address>,
    /// The replicas that have a zone.
    pub zones: Vec<(Address, String)>,
    pub sync_quorum: usize,
    pub lease_ms: Option<u64>,
    /// The master's replicas grant its write lease, so it needs none from the sentinels.
    pub by_replicas: bool,
    /// The name of the current problem, or `ok`.
    pub situation: String,
    /// The failover state as Redis names it, such as `select_slave`. `None` if no failover is running, or
    /// once clients may use the new master.
    pub failover_state: Option<String>,
    /// The scheduled switchover, if any.
    pub scheduled: Option<Scheduled>,
    /// An operator requested the running failover.
    pub failover_forced: bool,
    /// A planned switchover waits for its pre-failover hook, so the master still takes writes.
    pub switchover_awaits_hook: bool,
    pub durability: DurabilityStatus,
}

/// What a master, a replica and a sentinel have in common.
#[derive(Clone, Debug)]
pub struct InstanceFacts {
    pub address: Address,
    pub run_id: String,
    pub connected: bool,
    /// Requests without an answer yet.
    pub pending: usize,
    /// Age of the outstanding PING, or `None` if there is none.
    pub ping_sent_ms: Option<u64>,
    pub last_ok_ms: u64,
    pub last_reply_ms: u64,
    pub s_down_ms: Option<u64>,
    pub o_down_ms: Option<u64>,
    pub info_age_ms: Option<u64>,
    pub info: Option<Arc<str>>,
    pub reports_master: bool,
    pub role_reported_ms: u64,
    pub bundled: bool,
    pub offset: Option<Offset>,
}

#[derive(Clone, Debug)]
pub struct ReplicaFacts {
    pub instance: InstanceFacts,
    pub link_up: bool,
    pub link_down_ms: u64,
    /// The master that this replica reports.
    pub follows: Option<Address>,
    pub priority: i64,
    /// Whether the replica is shown to clients (`replica-announced`).
    pub is_announced: bool,
    pub in_sync: bool,
    /// This replica was selected for promotion in the running failover.
    pub promoted: bool,
    /// Progress of the reconfiguration to a new master, while one is in progress.
    pub reconf: Option<&'static str>,
}

#[derive(Clone, Debug)]
pub struct PeerFacts {
    pub id: NodeId,
    /// 40 hex digits, or empty until the first message from this peer.
    pub run_id: String,
    pub address: Address,
    pub connected: bool,
    /// The peer is a Raft learner and does not vote.
    pub learner: bool,
    /// Time since the last message from this peer.
    pub heard_ms: Option<u64>,
}
