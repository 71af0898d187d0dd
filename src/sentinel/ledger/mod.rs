//! The replicated state machine: the result of applying committed decisions in order. It is identical on
//! every node at the same index, is fully contained in a snapshot, and reads no clock.
//!
//! `apply` is the only writer and the only source of events, whose IDs are consecutive.

mod address_swap;
mod admissions;
mod alerts;
mod apply;
pub(crate) mod archives;
mod backups;
pub mod cluster;
pub mod decision;
mod drills;
mod durability;
mod events;
mod expiry;
mod features;
mod forced_retry;
mod former_sets;
mod group;
mod hook_progress;
mod incidents;
mod limits;
mod maintenance;
mod membership;
mod observed;
mod old_levels;
mod plans;
pub mod policy;
mod problems;
mod recovered;
mod relocation;
pub(crate) mod restore;
mod retired;
pub(crate) mod seal;
mod sentinel_down;
mod servers;
pub mod settings;
pub mod shared_state;
mod slow_master;
mod start_role;
mod switch;
mod tolerant_size;
mod verification;
pub mod webhooks;
mod zones;

use crate::base::model::event::{Event, EventKind};
use crate::base::model::{Address, Epoch, NodeId};
use serde::{Deserialize, Serialize};
use settings::fleet::FleetSettings;
use settings::node::OwnSettings;
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

pub(crate) use apply::policy::{FleetHeld, Pause};
pub use apply::policy::{Policy, Recovery};
pub use cluster::Cluster;
pub(crate) use cluster::ClusterDecision;
#[cfg(test)]
pub(crate) use drills::Considered;
pub use drills::Plan;
pub(crate) use drills::{Drill, DrillDecision, Drills};
pub(crate) use forced_retry::ForcedRetry;
pub(crate) use former_sets::FormerSets;
pub(crate) use group::quorum_for;
pub use group::{Ancestor, Failover, Group, Rule, SyncSet};
pub(crate) use group::{Managed, Phase, Scheduled, StandBy, refusal_summary};
pub(crate) use hook_progress::{Done, Purpose};
pub(crate) use incidents::Incidents;
pub(crate) use membership::MemberDecision;
pub use membership::{Job, Member, Membership};
pub use observed::Observation;
pub(crate) use observed::PlannedAction;
pub use plans::MinReplicas;
pub(crate) use recovered::Survivor;
pub(crate) use retired::{RetiredChange, RetiredProcess, RetiredServers};
pub(crate) use retired::{RetiredServer, RetiredState};
pub(crate) use servers::{Absence, ServerRecord};
pub(crate) use slow_master::{SlowMaster, SlowMasterChange};
pub(crate) use start_role::StartRole;
pub(crate) use tolerant_size::FleetSize;
pub(crate) use verification::Verification;
pub(crate) use zones::Site;

/// Number of recent events kept for late subscribers and lagging webhooks.
pub(crate) const EVENTS_MAX: usize = 512;
pub const GROUPS_MAX: usize = crate::base::config::limits::GROUPS_MAX;
pub(crate) const REPLICAS_MAX: usize = 128;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ledger {
    /// Set by the first decision. Peers with another cluster ID are rejected.
    pub cluster_id: String,
    /// The index of the newest entry in this state.
    pub applied: u64,
    /// Added to a log index to form an epoch. A new fleet must exceed the epochs that its servers have from
    /// an earlier fleet.
    epoch_base: u64,
    /// The most recent leader. It delivers webhooks.
    pub leader: Option<NodeId>,
    /// The committed members.
    #[serde(default)]
    pub membership: Membership,
    /// The data directory that each sentinel is bound to, from its first contact.
    pub voters: BTreeMap<NodeId, Voter>,
    pub groups: BTreeMap<String, Group>,
    /// Group names already imported from a configuration file, so that the file does not restore a removed
    /// group.
    pub configured: BTreeSet<String>,
    /// Oldest first.
    pub events: VecDeque<Event>,
    pub last_event_id: u64,
    #[serde(default)]
    pub incidents: Incidents,
    /// Webhook name to the id of the newest event that needs no further delivery.
    pub webhooks: BTreeMap<String, u64>,
    #[serde(default)]
    pub fleet: FleetSettings,
    /// Per-sentinel settings made at run time.
    #[serde(default)]
    pub own: BTreeMap<NodeId, OwnSettings>,
    /// All scripts and hooks of events up to this ID have run, except `hook_jobs_left`.
    #[serde(default, rename = "errands")]
    pub hook_jobs_up_to: u64,
    /// Scripts and hooks that are running or awaiting a retry.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty", rename = "errands_left")]
    pub hook_jobs_left: BTreeSet<(u64, Purpose)>,
    /// Automatic failovers are held fleet-wide.
    #[serde(default)]
    pub held: Option<FleetHeld>,
    /// Per-webhook dead letters and status. Empty for most webhooks.
    #[serde(default, rename = "webhook_cares")]
    pub webhook_states: BTreeMap<String, webhooks::WebhookState>,
    #[serde(default)]
    pub drills: Drills,
    /// Absent until it first rises, which keeps the bytes of a stored snapshot and its digest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    feature_level: Option<u16>,
    #[serde(default, skip_serializing_if = "admissions::Admissions::is_empty")]
    pub(crate) admissions: admissions::Admissions,
    /// Set by `vedette recover`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    recovery: Option<recovered::FleetRecovery>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub clusters: BTreeMap<String, Cluster>,
    /// Cluster names already imported from a configuration file.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) configured_clusters: BTreeSet<String>,
    /// By the key of their problem.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) alerts: BTreeMap<String, alerts::OpenAlert>,
    /// Sorted by id.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) archives: Vec<archives::ArchiveRecord>,
    /// By the name of the group or cluster.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    backups: BTreeMap<String, backups::BackupRecord>,
    #[serde(default, skip_serializing_if = "shared_state::SharedRecords::is_empty")]
    shared: shared_state::SharedRecords,
    /// The zones of the sentinels.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    zones: BTreeMap<NodeId, String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Voter {
    pub uuid: String,
    pub run_id: String,
    pub address: Option<Address>,
}

const VERSION: u8 = 1;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the snapshot of the replicated state {reason}")]
pub struct BadSnapshot {
    reason: String,
    newer: bool,
}

impl BadSnapshot {
    fn damaged(detail: impl std::fmt::Display) -> Self {
        BadSnapshot { reason: format!("is damaged: {detail}"), newer: false }
    }

    fn newer(marker: &str, found: u64, supported: u64) -> Self {
        let reason = format!(
            "has {marker} {found}, which is newer than this version reads ({supported}): upgrade Vedette"
        );
        BadSnapshot { reason, newer: true }
    }

    pub(crate) fn is_newer(&self) -> bool {
        self.newer
    }
}

impl Ledger {
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = vec![VERSION];
        // Writing to a vector cannot fail, and every key of these maps is text or a number.
        let written = serde_json::to_writer(&mut bytes, self);
        debug_assert!(written.is_ok());
        bytes
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, BadSnapshot> {
        #[derive(Deserialize)]
        struct Header {
            feature_level: Option<u64>,
        }
        let json = match bytes {
            [VERSION, json @ ..] => json,
            [] | [0, ..] => return Err(BadSnapshot::damaged("it has no version")),
            [version, ..] => return Err(BadSnapshot::newer("version", (*version).into(), VERSION.into())),
        };
        // The level comes first: serde would silently drop the fields of a level that is unknown here.
        let header: Header = serde_json::from_slice(json).map_err(BadSnapshot::damaged)?;
        let supported = u64::from(decision::LOG_VERSION);
        if let Some(level) = header.feature_level.filter(|level| *level > supported) {
            return Err(BadSnapshot::newer("feature level", level, supported));
        }
        serde_json::from_slice(json).map_err(BadSnapshot::damaged)
    }

    /// The first 8 bytes of the SHA-256 of the encoded state.
    pub fn digest(&self) -> u64 {
        let hash = Sha256::digest(self.encode());
        hash.iter().take(8).fold(0, |number, byte| number << 8 | u64::from(*byte))
    }

    pub fn group(&self, name: &str) -> Option<&Group> {
        self.groups.get(name)
    }

    /// The committed progress of scripts and hooks.
    pub(crate) fn hook_progress(&self) -> Done {
        Done { up_to: self.hook_jobs_up_to, left: self.hook_jobs_left.clone() }
    }

    /// The group that an address belongs to, as master or as replica.
    pub fn group_of(&self, instance: &Address) -> Option<&Group> {
        self.groups.values().find(|group| group.knows(instance))
    }

    /// Whether the latest event for this name is its removal. A repeated removal is then accepted, because
    /// automation sends the command to every sentinel.
    pub(crate) fn was_removed(&self, name: &str) -> bool {
        !self.groups.contains_key(name)
            && self
                .events
                .iter()
                .rev()
                .find(|event| event.group == name)
                .is_some_and(|event| event.kind == EventKind::MonitorEnd)
    }

    /// Events newer than `id`, oldest first.
    pub fn events_after(&self, id: u64) -> impl Iterator<Item = &Event> {
        self.events.iter().filter(move |event| event.id > id)
    }

    fn epoch_at(&self, index: u64) -> Epoch {
        self.epoch_base.saturating_add(index)
    }
}
