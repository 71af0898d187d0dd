//! Stops replication before a successor is selected: the old master stops taking writes and the replicas are
//! frozen. Records their state for `decide`.

use super::attempt::FailoverAttempt;
use super::copies::complete_copy;
use super::switchover::can_hand_over;
use crate::base::model::Address;
use crate::base::stdx::time::Duration;
use crate::sentinel::ledger::Failover;
use crate::sentinel::ledger::decision::{AbortKind, Cause};
use crate::sentinel::monitor::frozen::FrozenReplica;
use crate::sentinel::monitor::servers::standing::UniqueWrites;
use crate::sentinel::roles::{Delivery, RoleSender, Wanted};
use crate::sentinel::rule::{GroupView, Output};

/// How long a planned handover waits for a replica to catch up.
const HANDOVER_LIMIT: Duration = Duration::from_secs(2);

impl FailoverAttempt {
    /// In a switchover that continues as an unplanned failover, stops the master's writes if it still answers, and waits
    /// for a replica to catch up. Returns true when the replicas can be frozen.
    pub(super) fn await_handover(
        &mut self,
        view: &GroupView,
        out: &mut Output,
        roles: &mut RoleSender,
        failover: &Failover,
    ) -> bool {
        let address = &view.group.master;
        let master_available = can_hand_over(view);
        let waited = view.now.since(self.since);
        let limit = self.timeout(HANDOVER_LIMIT, 8);
        if self.stopped_master.is_none() {
            if !master_available {
                // No master can hand over: continue as an unplanned failover, under the same promotion rule.
                return true;
            }
            if view.group.bundled {
                roles.order(view, out, address, &Wanted::Fenced { epoch: view.acting_epoch(self.epoch) });
            } else if roles.order_and_read(view, out, address, &Wanted::Paused { length: limit * 2 })
                != Delivery::NotDue
            {
                self.paused_at.get_or_insert(view.now);
            }
            if let Some(at) = self.paused_at {
                let info = view.registry.get(address).and_then(|m| m.since(at));
                self.stopped_master = info.and_then(FrozenReplica::from_facts);
            }
        }
        let Some(stopped) = &self.stopped_master else {
            if waited > limit && failover.cause == Cause::Manual {
                self.abort(
                    view,
                    out,
                    failover,
                    AbortKind::NoGoodReplica,
                    "the master did not stop taking writes in time",
                );
            }
            return waited > limit && failover.cause == Cause::Forced;
        };
        let goal = stopped.offset;
        let candidates: Vec<Address> = match &failover.target {
            Some(target) => vec![target.clone()],
            None => view.group.replicas.iter().cloned().collect(),
        };
        let mut caught_up = self.frozen.values().any(|frozen| frozen.offset >= goal);
        for candidate in &candidates {
            let Some(replica) = view.registry.get(candidate) else { continue };
            let holds =
                replica.current_info().is_some_and(|f| f.offset >= goal && f.history == view.group.history);
            caught_up |= holds;
            if !holds {
                out.ensure_info_requested(view, candidate);
            }
        }
        if caught_up {
            return true;
        }
        if waited > limit {
            if failover.cause == Cause::Forced {
                return true;
            }
            self.abort(
                view,
                out,
                failover,
                AbortKind::NoGoodReplica,
                format!("no replica caught up with offset {goal} in time"),
            );
        }
        false
    }

    /// Reads the state of a restarted master, which may hold the only copy of the data.
    pub(super) fn read_restarted_master(
        &mut self,
        view: &GroupView,
        out: &mut Output,
        roles: &mut RoleSender,
    ) {
        let address = &view.group.master;
        let Some(info) = view.info(address) else { return };
        if info.bundled.is_none() {
            self.stopped_master = complete_copy(info);
        } else if self.stopped_master.is_none() {
            roles.order(view, out, address, &Wanted::Fenced { epoch: view.acting_epoch(self.epoch) });
        }
    }

    pub(super) fn freeze(&mut self, view: &GroupView, out: &mut Output, roles: &mut RoleSender) {
        for address in &view.group.replicas {
            let Some(info) = view.info(address) else { continue };
            // A replica that restarted after it was frozen is frozen again. A damaged one was not fenced, so it may
            // have synced since.
            if self
                .frozen
                .get(address)
                .is_some_and(|f| !f.has_damaged_files && Some(&f.run_id) == info.run_id.as_ref())
            {
                continue;
            }
            self.frozen.remove(address);
            // A foreign server is sent no commands and a damaged one refuses FENCE, so their INFO is used. A replica
            // that was promoted by hand keeps that role, which is what protects its writes if the master is kept.
            let standing = view.standing(address);
            let own_writes = standing.unique_writes();
            if let Some(at) = view.unread_since_master_returned(address) {
                out.ensure_info_requested_since(view, address, at);
                continue;
            }
            // Only a master that has just restarted is certain to answer.
            if own_writes == UniqueWrites::Unknown && view.master_restarted() {
                out.ensure_info_requested(view, &view.group.master);
                continue;
            }
            if standing.holds_foreign_data() || info.has_damaged_files() || own_writes == UniqueWrites::Yes {
                self.frozen
                    .extend(FrozenReplica::including_damaged(info).map(|frozen| (address.clone(), frozen)));
                continue;
            }
            if info.bundled.is_some() {
                // `record_fence_reply` gets its final offset.
                roles.order(view, out, address, &Wanted::Fenced { epoch: view.acting_epoch(self.epoch) });
            } else if roles.has_obeyed(view, address, &Wanted::Frozen) {
                self.frozen.extend(FrozenReplica::from_facts(info).map(|frozen| (address.clone(), frozen)));
            } else {
                roles.order_and_read(view, out, address, &Wanted::Frozen);
            }
        }
    }
}
