//! No replica confirms a write under an empty sync set. The servers that held every confirmed write before it can
//! therefore still replace the master.

use super::events::EventWriter;
use super::{Group, SyncSet};
use crate::base::model::Durability;
use serde::{Deserialize, Serialize};

/// In multiples of down-after. Bounds the unconfirmed writes that a failover discards.
const VALIDITY_FACTOR: u64 = 10;

/// The sets to which the promotion rule applies while the sync set is empty.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormerSets {
    /// When the sync set became empty (Unix time in milliseconds).
    pub(crate) since_ms: u64,
    pub(crate) sets: Vec<SyncSet>,
}

impl Group {
    /// The former sets, unless the open ones can prove as much or the mode needs no proof.
    pub(crate) fn needed_former_sets(&self) -> Option<&FormerSets> {
        self.former_sets.as_ref().filter(|_| self.settings.safe() && self.master_may_hold_only_copy())
    }

    /// A sync set from this time on discards the former ones. A synchronous master acknowledges nothing alone, so they
    /// stay valid.
    pub(crate) fn former_sets_expiry_ms(&self) -> Option<u64> {
        let former = self.former_sets.as_ref().filter(|_| self.certain_durability().is_async())?;
        Some(former.since_ms.saturating_add(self.settings.down_after_ms.saturating_mul(VALIDITY_FACTOR)))
    }

    /// The former sets once the same master has an empty set with this durability.
    pub(super) fn next_former_sets(
        &self,
        durability: Durability,
        writer: &EventWriter<'_>,
    ) -> Option<FormerSets> {
        if !self.may_keep_former_sets(durability, writer) {
            return None;
        }
        if !self.master_may_hold_only_copy() {
            return Some(FormerSets { since_ms: writer.at_ms, sets: self.sets.clone() });
        }
        self.former_sets.clone().filter(|_| self.former_sets_expiry_ms().is_none_or(|ms| writer.at_ms < ms))
    }

    /// The former sets of a successor that starts without members: the master that it replaces. A stock master may go on
    /// taking writes, so it is left out.
    pub(super) fn master_as_former_set(&self, writer: &EventWriter<'_>) -> Option<FormerSets> {
        let set = SyncSet {
            version: self.sync_set().version,
            quorum: 1,
            members: [(self.master.clone(), self.run_id.clone()?)].into(),
            durability: self.certain_durability(),
            degraded: false,
            on_disk: self.has_writes_on_disk(),
        };
        (self.bundled && self.may_keep_former_sets(self.required_durability(), writer))
            .then(|| FormerSets { since_ms: writer.at_ms, sets: vec![set] })
    }

    fn may_keep_former_sets(&self, durability: Durability, writer: &EventWriter<'_>) -> bool {
        writer.rules.keeps_former_sync_sets()
            && self.settings.safe()
            && durability == self.sync_set().durability
            && !self.has_recovered_sync_set()
            && !self.is_restoring()
    }
}
