//! Members that the leader admitted at their own request: sentinels that came back with an empty directory, and
//! non-voters.

use super::events::EventWriter;
use super::membership::emit_member_event;
use super::{Ledger, Member};
use crate::base::model::event::EventKind;
use crate::base::model::{Address, NodeId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeSet, VecDeque};

/// Limit on remembered former incarnations. Enough for 2 rolling restarts of the largest fleet.
const FORMER_MAX: usize = 64;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Admissions {
    /// Former voters that are learners until they have caught up.
    pub rejoining: BTreeSet<NodeId>,
    /// Learners that get a vote only from `vedette peer add`.
    pub non_voters: BTreeSet<NodeId>,
    /// Learners that get a vote when the masters move to their site.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub standby: BTreeSet<NodeId>,
    /// Oldest first.
    former: VecDeque<FormerIncarnation>,
}

/// A data directory that was bound to a member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct FormerIncarnation {
    uuid: String,
    run_id: String,
    /// Another directory took over its id, so it must never take part again.
    replaced: bool,
}

impl Admissions {
    pub(super) fn is_empty(&self) -> bool {
        *self == Admissions::default()
    }

    pub(super) fn remove(&mut self, id: NodeId) {
        self.rejoining.remove(&id);
        self.non_voters.remove(&id);
        self.standby.remove(&id);
    }

    pub(crate) fn replaced_uuids(&self) -> impl Iterator<Item = &str> {
        self.former.iter().filter(|former| former.replaced).map(|former| former.uuid.as_str())
    }

    pub(crate) fn is_replaced(&self, uuid: &str) -> bool {
        self.replaced_uuids().any(|replaced| replaced == uuid)
    }

    /// The run IDs of former incarnations. A server keeps listing the connections of a lost machine until TCP
    /// keepalive closes them.
    pub(crate) fn former_run_ids(&self) -> impl Iterator<Item = &str> {
        self.former.iter().map(|former| former.run_id.as_str())
    }
}

impl Ledger {
    /// Makes `id` a learner without a data directory. The same entry then binds the new one.
    pub(super) fn admit(&mut self, id: NodeId, address: &Address, writer: &mut EventWriter<'_>) {
        let was_voter = self.membership.members.get(&id).is_some_and(|member| !member.learner);
        let is_being_added = self.membership.job.as_ref().is_some_and(|job| job.adds(id));
        let old_address = self.membership.address(id).cloned();
        if let (Some(old), Some(address)) = (self.voters.get(&id), &old_address) {
            let text = format!("{address} {}", old.run_id);
            self.record_silence(id, 0, writer);
            emit_member_event(writer, EventKind::SentinelGone, id, &text);
        }
        self.unbind(id, true);
        if was_voter || self.admissions.rejoining.contains(&id) || self.lost_voters().any(|lost| lost == id) {
            self.admissions.rejoining.insert(id);
            emit_member_event(writer, EventKind::SentinelJoining, id, &format!("{address} for {id}"));
        } else if !is_being_added && !self.admissions.standby.contains(&id) {
            self.admissions.non_voters.insert(id);
        }
        self.membership.used.insert(id);
        self.membership.members.insert(id, Member { address: address.clone(), learner: true });
    }

    /// Removes an unreachable non-voter. Its id can be used again, because it never voted and may only be
    /// partitioned.
    pub(super) fn expire_non_voter(&mut self, id: NodeId, writer: &mut EventWriter<'_>) {
        if self.admissions.non_voters.contains(&id) {
            self.forget_member(id, writer);
            self.membership.used.remove(&id);
        }
    }

    /// Drops the data directory of `id`, and the settings that were made on it at run time.
    pub(super) fn unbind(&mut self, id: NodeId, replaced: bool) {
        self.own.remove(&id);
        let Some(voter) = self.voters.remove(&id) else { return };
        if !self.apply_rules().records_former_incarnations() {
            return;
        }
        let former = &mut self.admissions.former;
        former.push_back(FormerIncarnation { uuid: voter.uuid, run_id: voter.run_id, replaced });
        if former.len() > FORMER_MAX {
            former.pop_front();
        }
    }
}
