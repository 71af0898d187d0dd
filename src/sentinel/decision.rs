//! What the fleet agrees on: the closed list of what can stand in a log entry.
//!
//! A decision says what is to be, never how it came about; applying one cannot fail and needs no
//! clock. Where its precondition no longer holds (another leader was quicker) it changes nothing, on
//! every node alike. Has never heard of probes.

mod entry;
mod failover;
mod subject;

pub use entry::{BadEntry, ENTRY_BYTES_MAX, Entry};
pub use failover::{AbortKind, Cause, Stage};

use crate::model::event::EventKind;
use crate::model::incident::{Copy, Evidence};
use crate::model::webhook::DeadLetter;
use crate::model::{Address, Epoch, GroupId, NodeId, Offset, ReplId, RunId};
use crate::sentinel::drill::DrillDecision;
use crate::sentinel::ledger::Ancestor;
use crate::sentinel::ledger::Managed;
use crate::sentinel::ledger::MemberDecision;
use crate::sentinel::ledger::{IDENTITY_LEVEL, ServerRecord};
use crate::sentinel::policy::PolicyDecision;
use crate::sentinel::scripts::Purpose;
use crate::sentinel::settings::Settings;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The highest feature level that this build supports; sent in the peer handshake. Raise it with every new decision,
/// event or ledger field, and with every change to how an entry is applied (see `ledger::features`).
pub const LOG_VERSION: u16 = IDENTITY_LEVEL;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Decision {
    /// A leader takes up its office: names the cluster if it has no name, and binds its id.
    Lead {
        node: NodeId,
        uuid: String,
        run_id: String,
        cluster_id: String,
    },
    /// A voter is known by this uuid and runs this life.
    Sentinel {
        node: NodeId,
        uuid: String,
        run_id: String,
        address: Address,
    },
    /// The leader has not heard this sentinel for so long; 0: it hears it again. Each group goes by its own
    /// down-after.
    Silence {
        node: NodeId,
        silent_ms: u64,
    },
    /// About the fleet itself.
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
    /// Forgets these replicas; those that live are found again.
    Reset {
        group: String,
        forget: Vec<Address>,
    },
    AddReplica {
        group: String,
        address: Address,
    },
    /// Whether a replica that is down is on no master's list either: its time begins, or ends.
    Gone {
        group: String,
        replica: Address,
        gone: bool,
    },
    /// Forgets a replica that is gone since then, if it still is.
    Forget {
        group: String,
        replica: Address,
        since_ms: u64,
    },
    /// Forgets these replicas at once, unless they count for WAIT: one has moved, or nobody needs it.
    Dismiss {
        group: String,
        replicas: Vec<Address>,
        reason: String,
    },
    /// The master as it is now: which process, which history, which kind.
    Identity {
        group: String,
        epoch: Epoch,
        run_id: RunId,
        history: ReplId,
        bundled: bool,
        /// Of a group that is new: the history that its master's went on from.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        before: Option<Ancestor>,
    },
    /// Nobody was ever seen as this group's master, and this other server of it is it.
    Relocate {
        group: String,
        to: Address,
    },
    /// A sentinel's epochs must pass what a server of an older fleet shows.
    EpochFloor {
        group: String,
        above: Epoch,
        /// The master that was agreed reigns no more: what is known of this group is older than what was decided.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        displaced: bool,
    },
    /// Health of an instance as agreed: changes nothing but what people see.
    Flag {
        group: String,
        instance: Address,
        kind: EventKind,
        text: String,
        /// What the instance itself says.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        reason: Option<String>,
    },
    /// The replicas that count for WAIT and promotion from now on, each with its process.
    SyncSet {
        group: String,
        epoch: Epoch,
        version: u64,
        quorum: usize,
        members: BTreeMap<Address, RunId>,
    },
    /// Whatever was acknowledged under older versions is held by enough members of this one.
    SyncSetSettled {
        group: String,
        version: u64,
    },
    Begin {
        group: String,
        after: Epoch,
        cause: Cause,
        target: Option<Address>,
        /// How long a planned one may hold writes back; 0: the default.
        #[serde(default)]
        timeout_ms: u64,
    },
    /// A stock server's `min-replicas-to-write` is ours to set, to this; `full`: as many as vouch.
    Manage {
        group: String,
        instance: Address,
        managed: Managed,
        full: bool,
    },
    /// It has its operator's own value again, or is gone.
    Unmanage {
        group: String,
        instance: Address,
    },
    /// A switchover is to begin at this time (milliseconds since 1970); takes the place of an earlier one.
    Schedule {
        group: String,
        at_ms: u64,
        target: Option<Address>,
        timeout_ms: u64,
    },
    /// The switchover of that time is off the list: cancelled or begun, or refused with the reason.
    Unschedule {
        group: String,
        at_ms: u64,
        refused: Option<String>,
    },
    /// The only one that may be told to be master in this epoch of a planned switchover.
    StandBy {
        group: String,
        epoch: Epoch,
        successor: Address,
        run_id: RunId,
    },
    /// No promotion is possible now; tells, and changes nothing.
    Refused {
        group: String,
        reason: String,
    },
    Abort {
        group: String,
        epoch: Epoch,
        kind: AbortKind,
        reason: String,
        /// No server heard of this epoch: the master's reign goes on.
        #[serde(default)]
        untouched: bool,
    },
    Promote {
        group: String,
        epoch: Epoch,
        successor: Address,
        /// The process that was frozen: another one at this address may have forgotten what it held.
        run_id: RunId,
        offset: Offset,
        /// Frozen replicas that hold exactly as much.
        equals: BTreeMap<Address, RunId>,
        /// What each frozen replica had, for people.
        offsets: Vec<(Address, Offset)>,
        /// Set when the promotion rule was not met: why.
        risk: Option<String>,
        /// The successor's own history, where that is another one than the agreed: an attempt that was given up began it.
        #[serde(default)]
        branch: Option<ReplId>,
        /// It holds nothing of the agreed history, and is all that there is.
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
        /// Bytes of writes, at least, that it had before it restarted; `None`: there is nothing to compare.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        lost: Option<u64>,
        /// What is lost with them, or who was missing when an operator took the loss.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        risk: Option<String>,
    },
    /// What the leader saw when it began; for the incident record, nothing is decided by it.
    Evidence {
        group: String,
        evidence: Box<Evidence>,
    },
    /// What stood still, and since when, as far as this failover got; for the incident record.
    Copies {
        group: String,
        epoch: Epoch,
        /// The old master's, when it was asked to stop and did.
        master: Option<Copy>,
        replicas: Vec<Copy>,
    },
    /// The old master of that failover answers again, with this much that nobody else has.
    Returned {
        group: String,
        epoch: Epoch,
        instance: Address,
        offset: Offset,
        /// `None`: its history cannot be compared any more.
        divergent_bytes: Option<u64>,
        /// What it says that it saved.
        saved_as: Option<String>,
    },
    /// Settings of the fleet as a whole.
    Configure {
        options: Vec<(String, String)>,
    },
    /// Settings of one sentinel, and where it is found from now on.
    Own {
        node: NodeId,
        options: Vec<(String, String)>,
        address: Option<Address>,
    },
    /// Every script and hook up to this event has been run but for those that are left; what is to be told of
    /// those that failed.
    Errands {
        up_to: u64,
        #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
        left: BTreeSet<(u64, Purpose)>,
        told: Vec<(EventKind, String)>,
    },
    /// Maintenance and holds.
    Policy(PolicyDecision),
    Webhooks {
        cursors: BTreeMap<String, u64>,
        dropped: BTreeMap<String, u64>,
        /// Events given up, for an operator.
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        dead: BTreeMap<String, Vec<DeadLetter>>,
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        replayed: BTreeMap<String, Vec<u64>>,
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        disabled: BTreeMap<String, String>,
    },
    /// What an operator wants of a webhook.
    Webhook {
        name: String,
        wish: WebhookWish,
    },
    /// Failover drills: their lease and what they found.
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
    /// A stock replica began this history to serve its tail. A server shows only its last two replication IDs, so
    /// without this entry a second attempt would leave it with none of the group's.
    Branch {
        group: String,
        branch: Ancestor,
    },
    /// The open failover was not caused by a fault, so it does not count towards the failover limit.
    Uncounted {
        group: String,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum WebhookWish {
    /// Tell it something, to see that it hears.
    Test,
    /// Send what was given up again, and from this event on also what was delivered.
    Replay { from: Option<u64> },
    /// Forget that the receiver wanted no more.
    Enable,
}
