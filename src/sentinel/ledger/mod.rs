//! The replicated state: what applying the agreed decisions in order has made. Equal on every node
//! at an equal index, whole in a snapshot, and without a clock.
//!
//! `apply` is its only writer; events come into being there and nowhere else, with dense ids.

mod abort;
mod admissions;
mod apply;
mod drills;
mod features;
mod gone;
mod group;
mod incidents;
mod limits;
mod membership;
mod plans;
mod policy;
mod problems;
mod recovered;
mod relocation;
mod scribe;
mod servers;
mod silence;
mod switch;
pub mod webhooks;

use crate::model::event::{Event, EventKind};
use crate::model::{Address, Epoch, NodeId};
use crate::sentinel::drill::Drills;
use crate::sentinel::errands::Done;
use crate::sentinel::fleet_settings::FleetSettings;
use crate::sentinel::own_settings::OwnSettings;
use crate::sentinel::scripts::Purpose;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

pub use features::{BASE_LEVEL, IDENTITY_LEVEL};
pub(crate) use group::quorum_for;
pub use group::{Ancestor, Failover, Group, Managed, Phase, Rule, Scheduled, StandBy, SyncSet, gist};
pub use incidents::{INCIDENTS_MAX, Incidents};
pub(crate) use limits::groups_max;
pub use membership::{Job, Member, MemberDecision, Membership};
pub use policy::{FleetHeld, Handover, Held, Pause, Policy, Recovery};
pub(crate) use recovered::Survivor;
pub use servers::{Absence, ServerRecord};

/// Recent events kept for those who connect late and for webhooks that lag.
pub const EVENTS_MAX: usize = 512;
pub const GROUPS_MAX: usize = crate::config::limits::GROUPS_MAX;
pub const REPLICAS_MAX: usize = 128;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ledger {
    /// Made at the first decision; peers of another cluster are turned away by it.
    pub cluster_id: String,
    /// The index of the newest entry in this state.
    pub applied: u64,
    /// Added to an index to make an epoch: a fleet that starts anew over servers of an older one
    /// must pass their epochs.
    epoch_base: u64,
    /// Who took office last; webhooks are its business.
    pub leader: Option<NodeId>,
    /// Who there is.
    #[serde(default)]
    pub membership: Membership,
    /// Which data directory each is bound to, as soon as it was seen.
    pub voters: BTreeMap<NodeId, Voter>,
    pub groups: BTreeMap<String, Group>,
    /// Names once taken over from a configuration file: a removed group is not brought back by it.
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
    /// What was set of single sentinels.
    #[serde(default)]
    pub own: BTreeMap<NodeId, OwnSettings>,
    /// Every script and hook of the events up to this one has been run,
    #[serde(default)]
    pub errands: u64,
    /// but for these, which run or are to be tried again.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub errands_left: BTreeSet<(u64, Purpose)>,
    /// Automatic failovers are held fleet-wide.
    #[serde(default)]
    pub held: Option<FleetHeld>,
    /// What else is known about webhooks; empty for most.
    #[serde(default)]
    pub webhook_cares: BTreeMap<String, webhooks::Care>,
    #[serde(default)]
    pub drills: Drills,
    /// Absent until it first rises, so that the first release reads the snapshot and computes the same digest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    feature_level: Option<u16>,
    #[serde(default, skip_serializing_if = "admissions::Admissions::is_empty")]
    pub(crate) admissions: admissions::Admissions,
    /// Set by `vedette recover`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    recovery: Option<recovered::FleetRecovery>,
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
        let supported = u64::from(crate::sentinel::decision::LOG_VERSION);
        if let Some(level) = header.feature_level.filter(|level| *level > supported) {
            return Err(BadSnapshot::newer("feature level", level, supported));
        }
        serde_json::from_slice(json).map_err(BadSnapshot::damaged)
    }

    /// Eight bytes of a hash of all of it.
    pub fn digest(&self) -> u64 {
        let hash = Sha256::digest(self.encode());
        hash.iter().take(8).fold(0, |number, byte| number << 8 | u64::from(*byte))
    }

    pub fn group(&self, name: &str) -> Option<&Group> {
        self.groups.get(name)
    }

    /// Which scripts and hooks need not be run any more.
    pub fn errands_done(&self) -> Done {
        Done { up_to: self.errands, left: self.errands_left.clone() }
    }

    /// The group that an address belongs to, as master or as replica.
    pub fn group_of(&self, instance: &Address) -> Option<&Group> {
        self.groups.values().find(|group| group.knows(instance))
    }

    /// The last thing told of this name is that it is no longer watched: removing it once more is no
    /// mistake but automation that tells every sentinel.
    pub fn was_removed(&self, name: &str) -> bool {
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
