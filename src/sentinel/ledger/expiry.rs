//! Tracks how long replicas have been gone and forgets them after the configured time. Like the rest of the
//! ledger, it never fails and takes the time from log entries.

use super::events::{EventWriter, detail};
use super::{Group, ServerRecord};
use crate::base::model::Address;
use crate::base::model::event::EventKind;
use crate::base::stdx::calendar::rfc3339;
use crate::base::stdx::time::Wall;

impl Group {
    /// Whether the replica has been gone since `since_ms` for the configured time and is no longer needed.
    pub(crate) fn may_forget(&self, replica: &Address, since_ms: u64, now_ms: u64) -> bool {
        let after_ms = self.settings.policy.forget_replicas_after_ms;
        after_ms > 0
            && now_ms.saturating_sub(since_ms) >= after_ms
            && self.gone_since.get(replica) == Some(&since_ms)
            && self.down.contains(replica)
            && !self.policy.instances.contains_key(replica)
            && self.is_expendable(replica)
    }

    /// Whether a replica can be forgotten safely. A sync set member may hold the only copy of a write, so it
    /// must leave the set first. A replica that may still follow an old master must be reconfigured first. No
    /// replica is forgotten during a failover.
    pub(super) fn is_expendable(&self, replica: &Address) -> bool {
        self.failover.is_none()
            && self.replicas.contains(replica)
            && !self.unheard.contains(replica)
            && !self.in_open_set(replica)
    }

    pub(super) fn mark_gone(&mut self, replica: &Address, gone: bool, at_ms: u64) {
        if !gone {
            self.gone_since.remove(replica);
        } else if self.down.contains(replica) && self.knows(replica) {
            self.gone_since.entry(replica.clone()).or_insert(at_ms);
        }
    }

    pub(super) fn forget_gone(&mut self, replica: &Address, since_ms: u64, writer: &mut EventWriter<'_>) {
        if self.may_forget(replica, since_ms, writer.at_ms) {
            let since = rfc3339(Wall(since_ms));
            let event = self.forget(replica, writer);
            detail(event, "gone_since", since);
        }
    }

    /// Removes all state about a replica.
    pub(super) fn forget<'a>(
        &mut self,
        replica: &Address,
        writer: &'a mut EventWriter<'_>,
    ) -> &'a mut crate::base::model::event::Event {
        self.retire_if_former_master(replica, writer);
        self.forget_difference(replica, writer);
        self.set_record(replica, ServerRecord::default(), writer);
        self.replicas.remove(replica);
        // A shard without replicas can import slots, whose keys the former members would lack.
        if self.replicas.is_empty() {
            self.former_sets = None;
        }
        self.down.remove(replica);
        self.gone_since.remove(replica);
        self.odd_roles.remove(replica);
        self.foreign.remove(replica);
        self.refusing.retain(|(of, _)| of != replica);
        self.policy.forget(replica);
        writer.replica(EventKind::ReplicaGone, self, replica, "")
    }
}
