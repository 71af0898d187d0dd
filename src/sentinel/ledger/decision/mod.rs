//! The decisions that a Raft log entry can contain.
//!
//! A decision describes a state change, not its cause. Applying one cannot fail and needs no clock. If its
//! precondition no longer holds (another leader acted first), it is a no-op on every node.

mod entry;
mod failover;
mod subject;

pub use entry::{BadEntry, ENTRY_BYTES_MAX, Entry};
pub use failover::Stage;
pub(crate) use failover::{AbortKind, Cause};

use super::policy::PolicyDecision;
use super::settings::group::Settings;
use crate::base::model::event::EventKind;
use crate::base::model::incident::{Copy, Evidence};
use crate::base::model::upgrade::NEWEST_LEVEL;
use crate::base::model::webhook::DeadLetter;
use crate::base::model::{Address, Durability, Epoch, GroupId, NodeId, Offset, ReplId, RunId};
use crate::sentinel::ledger::Ancestor;
use crate::sentinel::ledger::Managed;
use crate::sentinel::ledger::MemberDecision;
use crate::sentinel::ledger::ServerRecord;
use crate::sentinel::ledger::{ClusterDecision, DrillDecision, Observation, Purpose};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The highest feature level that this build supports; sent in the peer handshake. Raise it with every new decision,
/// event or ledger field, and with every change to how an entry is applied (see `ledger::features`).
pub const LOG_VERSION: u16 = NEWEST_LEVEL;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Decision {
    /// A new leader takes over. Sets the cluster ID if there is none, and binds the leader's node ID to its
    /// UUID.
    Lead {
        node: NodeId,
        uuid: String,
        run_id: String,
        cluster_id: String,
    },
    /// Records a voter's UUID, current run ID and address.
    Sentinel {
        node: NodeId,
        uuid: String,
        run_id: String,
        address: Address,
    },
    /// The leader has had no message from this sentinel for `silent_ms`; 0 means that contact is restored.
    /// Each group compares it with its own down-after.
    Silence {
        node: NodeId,
        silent_ms: u64,
    },
    /// A membership change.
    Member(MemberDecision),
    Monitor {
        group: String,
        address: Address,
        settings: Settings,
        configured: bool,
    },
    Set {
        group: String,
        options: Vec<(String, String)>,
    },
    Remove {
        group: String,
    },
    /// Forgets these replicas. Live ones are discovered again.
    Reset {
        group: String,
        forget: Vec<Address>,
    },
    AddReplica {
        group: String,
        address: Address,
    },
    /// Starts or stops the removal timer of a replica that is down and not listed by any master.
    Gone {
        group: String,
        replica: Address,
        gone: bool,
    },
    /// Forgets a replica, if it has been gone continuously since `since_ms`.
    Forget {
        group: String,
        replica: Address,
        since_ms: u64,
    },
    /// Forgets moved or unneeded replicas immediately, unless they count for WAIT.
    Dismiss {
        group: String,
        replicas: Vec<Address>,
        reason: String,
    },
    /// Records the master's current run ID, replication ID and server type.
    Identity {
        group: String,
        epoch: Epoch,
        run_id: RunId,
        history: ReplId,
        bundled: bool,
        /// The master's previous replication ID, if it has one.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        before: Option<Ancestor>,
    },
    /// Sets the master address to another server of the group, when no master has been seen yet.
    Relocate {
        group: String,
        to: Address,
    },
    /// Raises the group's epoch above one that a server reports from an earlier fleet.
    EpochFloor {
        group: String,
        above: Epoch,
        /// The committed master has been superseded: the group's state is older than the last failover.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        displaced: bool,
    },
    /// Records the health of an instance. Informational only.
    Flag {
        group: String,
        instance: Address,
        kind: EventKind,
        text: String,
        /// The reason that the instance itself reports.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        reason: Option<String>,
    },
    /// Sets the replicas that count for WAIT and promotion, each with its run ID.
    SyncSet {
        group: String,
        epoch: Epoch,
        version: u64,
        quorum: usize,
        members: BTreeMap<Address, RunId>,
        #[serde(default, skip_serializing_if = "Durability::is_async")]
        durability: Durability,
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        degraded: bool,
    },
    /// Enough members of this sync set version hold every write acknowledged under older versions.
    SyncSetSettled {
        group: String,
        version: u64,
    },
    /// The master and enough members of this sync set version have fsynced every write from before it.
    SyncSetOnDisk {
        group: String,
        version: u64,
    },
    Begin {
        group: String,
        after: Epoch,
        cause: Cause,
        target: Option<Address>,
        /// How long a planned switchover may pause writes; 0 selects the default.
        #[serde(default)]
        timeout_ms: u64,
    },
    /// The sentinels manage this stock server's `min-replicas-to-write`. `full` means that it is set to the
    /// full replica count that the write lease requires.
    Manage {
        group: String,
        instance: Address,
        managed: Managed,
        full: bool,
    },
    /// The server's original setting was restored, or the server is gone.
    Unmanage {
        group: String,
        instance: Address,
    },
    /// Schedules a switchover (Unix time in milliseconds), replacing any earlier one.
    Schedule {
        group: String,
        at_ms: u64,
        target: Option<Address>,
        timeout_ms: u64,
    },
    /// Removes the switchover scheduled for `at_ms`: it was cancelled, started, or `refused` with a reason.
    Unschedule {
        group: String,
        at_ms: u64,
        refused: Option<String>,
    },
    /// Names the only server that may be promoted in this epoch of a planned switchover.
    StandBy {
        group: String,
        epoch: Epoch,
        successor: Address,
        run_id: RunId,
    },
    /// No promotion is possible now. Reports the reason without starting a failover.
    Refused {
        group: String,
        reason: String,
    },
    Abort {
        group: String,
        epoch: Epoch,
        kind: AbortKind,
        reason: String,
        /// The master gets no new epoch, because no server has seen this one or the master must not get its role back.
        #[serde(default)]
        untouched: bool,
    },
    Promote {
        group: String,
        epoch: Epoch,
        successor: Address,
        /// The process that was frozen. A restarted process at this address may have lost data.
        run_id: RunId,
        offset: Offset,
        /// Frozen replicas with exactly the same offset.
        equals: BTreeMap<Address, RunId>,
        /// The offset of each frozen replica. Informational only.
        offsets: Vec<(Address, Offset)>,
        /// The reason, if the promotion rule was not met.
        risk: Option<String>,
        /// The successor's replication ID, if an aborted attempt left it different from the committed one.
        #[serde(default)]
        branch: Option<ReplId>,
        /// The successor shares no data with the committed replication ID, but is the only choice.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        apart: bool,
    },
    Switch {
        group: String,
        epoch: Epoch,
        run_id: RunId,
        history: ReplId,
        bundled: bool,
    },
    Repoint {
        group: String,
        epoch: Epoch,
        stages: Vec<(Address, Stage)>,
    },
    End {
        group: String,
        epoch: Epoch,
        timeout: bool,
    },
    /// A restarted master keeps its role, at a new epoch.
    Reconfirm {
        group: String,
        epoch: Epoch,
        run_id: RunId,
        reason: String,
        /// A lower bound on the bytes of writes lost in the restart, or `None` if there is nothing to compare
        /// with.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        lost: Option<u64>,
        /// Describes the loss, or the servers that were missing when an operator accepted it.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        risk: Option<String>,
    },
    /// The leader's observations at the start of a failover. Used only for the incident record.
    Evidence {
        group: String,
        evidence: Box<Evidence>,
    },
    /// The servers frozen so far in this failover, and since when. Used only for the incident record.
    Copies {
        group: String,
        epoch: Epoch,
        /// The old master, if it stopped writes on request.
        master: Option<Copy>,
        replicas: Vec<Copy>,
    },
    /// The old master of that failover is reachable again, possibly with writes that no other server has.
    Returned {
        group: String,
        epoch: Epoch,
        instance: Address,
        offset: Offset,
        /// `None` if its replication stream can no longer be compared.
        divergent_bytes: Option<u64>,
        /// The file in which the server reports that it saved them.
        saved_as: Option<String>,
    },
    /// Settings of the fleet as a whole.
    Configure {
        options: Vec<(String, String)>,
    },
    /// Changes the settings of one sentinel, and its announced address.
    Own {
        node: NodeId,
        options: Vec<(String, String)>,
        address: Option<Address>,
    },
    /// All scripts and hooks up to event `up_to` have run, except those in `left`. `events` holds the events to
    /// emit for those that failed.
    #[serde(rename = "errands")]
    HookJobs {
        up_to: u64,
        #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
        left: BTreeSet<(u64, Purpose)>,
        #[serde(rename = "told")]
        events: Vec<(EventKind, String)>,
    },
    /// Maintenance and holds.
    Policy(PolicyDecision),
    Webhooks {
        cursors: BTreeMap<String, u64>,
        dropped: BTreeMap<String, u64>,
        /// Events whose delivery was abandoned, kept for operators.
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        dead: BTreeMap<String, Vec<DeadLetter>>,
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        replayed: BTreeMap<String, Vec<u64>>,
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        disabled: BTreeMap<String, String>,
    },
    /// An operator's request for a webhook.
    Webhook {
        name: String,
        #[serde(rename = "wish")]
        request: WebhookRequest,
    },
    /// Opens or updates alerts, and ends those with the given keys.
    Alerts {
        opened: Vec<crate::base::model::alert::Alert>,
        ended: Vec<String>,
    },
    /// Drill leases and results.
    Drill(DrillDecision),
    /// Every sentinel supports this feature level.
    FeatureLevel {
        level: u16,
    },
    /// Gives a group its id, unless it has one.
    GroupId {
        group: String,
        id: GroupId,
    },
    /// Replaces the record of one address of a group. Ignored if the group has another epoch by now.
    Server {
        group: String,
        epoch: Epoch,
        address: Address,
        record: ServerRecord,
    },
    /// A stock replica started this replication ID to pass on writes that only it had. A server reports only
    /// its last 2 replication IDs, so without this record it would have none of the group's IDs after a
    /// second attempt.
    Branch {
        group: String,
        branch: Ancestor,
    },
    /// The open failover was not caused by a fault, so it does not count towards the failover limit.
    Uncounted {
        group: String,
    },
    /// An operator states that this replica is gone for good, so it cannot be following an old master.
    ReplicaLost {
        group: String,
        replica: Address,
    },
    /// Slot maps and slot moves.
    Cluster(ClusterDecision),
    /// A record of observe mode. Ignored if the group has another epoch by now.
    Observe {
        group: String,
        epoch: Epoch,
        observation: Observation,
    },
    /// Changes what is known about an address that has left the group.
    Retired {
        group: String,
        address: Address,
        change: super::RetiredChange,
    },
    /// Records the result of `vedette verify`.
    Verified {
        group: String,
        report: crate::base::model::verify::VerifyReport,
    },
    /// Records whether the master of this epoch has loaded data files that changed while it was stopped.
    MasterModified {
        group: String,
        epoch: Epoch,
        modified: bool,
    },
    /// Shards that are lost, or known only from a server's slot map.
    Shard(super::cluster::ShardDecision),
    /// Changes what is known about a master that answers but is slow.
    SlowMaster {
        group: String,
        address: Address,
        change: super::SlowMasterChange,
    },
    /// The server of `group` that was at `from` answers at `to`. `other_group` gets `from` in place of `to`.
    SwapAddresses {
        group: String,
        from: Address,
        other_group: String,
        to: Address,
    },
    /// This stock master was kept after a restart, although its data has no replication ID of the group.
    UnidentifiedMaster {
        group: String,
        run_id: RunId,
    },
    /// Changes which archives are expected, or the state of one.
    Archive(super::archives::ArchiveDecision),
    /// Begins or advances the restore of this group, or of its whole cluster.
    Restore {
        group: String,
        change: super::restore::RestoreChange,
    },
    /// Changes the users or settings that the servers of a group or cluster share.
    Shared {
        scope: super::shared_state::Scope,
        change: super::shared_state::SharedChange,
    },
    /// The group survives the loss of any host at this size. `None`: an operator has accepted a smaller one.
    TolerantSize {
        group: String,
        size: Option<super::FleetSize>,
    },
    /// The role in which the stock master would restart. `None`: its file was rewritten since.
    StartRole {
        group: String,
        role: Option<super::StartRole>,
    },
    /// A backup of this group or cluster has ended.
    BackedUp {
        name: String,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum WebhookRequest {
    /// Sends a test event.
    Test,
    /// Resends dead letters and, if `from` is set, delivered events from that ID on.
    Replay { from: Option<u64> },
    /// Re-enables a webhook that its receiver had disabled.
    Enable,
}
