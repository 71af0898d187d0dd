//! Stops replication before a successor is selected: the old master stops taking writes and the replicas are
//! frozen. Records their state for the selection.

use super::FailoverAttempt;
use super::successor::FrozenReplica;
use crate::model::Address;
use crate::sentinel::group::Work;
use crate::sentinel::ledger::Failover;
use crate::sentinel::ledger::decision::{AbortKind, Cause};
use crate::sentinel::monitor::instances::Instance;
use crate::sentinel::monitor::request::Request;
use crate::stdx::time::Duration;

/// How long a planned handover waits for a replica to catch up.
const HANDOVER_LIMIT: Duration = Duration::from_secs(2);

impl Work<'_> {
    /// In a planned failover, stops writes on the master and waits for a replica to catch up. Returns true
    /// when the replicas can be frozen.
    pub(super) fn await_handover(&mut self, failover: &Failover, attempt: &mut FailoverAttempt) -> bool {
        let address = self.group.master.clone();
        let able = self.can_hand_over();
        let waited = self.now.since(attempt.since);
        let limit = attempt.timeout(HANDOVER_LIMIT, 8);
        if attempt.stopped_master.is_none() {
            if !able {
                // No master can hand over: continue as an unplanned failover, under the same promotion rule.
                return true;
            }
            if self.should_send(attempt, &address) {
                if self.group.bundled {
                    let request = Request::Fence {
                        group: self.group.name.clone(),
                        epoch: self.acting_epoch(failover.epoch),
                    };
                    self.send(&address, request);
                } else {
                    attempt.paused_at.get_or_insert(self.now);
                    self.send(&address, Request::PauseWrites { ms: 2 * limit.as_millis() as u64 });
                    self.request_info(&address);
                }
            }
            if let Some(at) = attempt.paused_at {
                let facts = self.registry.get(&address).and_then(|m| m.since(at));
                attempt.stopped_master = facts.and_then(FrozenReplica::from_facts);
            }
        }
        let Some(handed) = &attempt.stopped_master else {
            if waited > limit && failover.cause == Cause::Manual {
                self.abort(
                    failover,
                    attempt,
                    AbortKind::NoGoodReplica,
                    "the master did not stop taking writes in time",
                );
            }
            return waited > limit && failover.cause == Cause::Forced;
        };
        let goal = handed.offset;
        let candidates: Vec<Address> = match &failover.target {
            Some(target) => vec![target.clone()],
            None => self.group.replicas.iter().cloned().collect(),
        };
        let mut caught_up = attempt.frozen.values().any(|frozen| frozen.offset >= goal);
        for candidate in &candidates {
            let Some(replica) = self.registry.get(candidate) else { continue };
            let holds =
                replica.current().is_some_and(|f| f.offset >= goal && f.history == self.group.history);
            caught_up |= holds;
            if !holds && !replica.awaits(|request| *request == Request::Info) {
                self.request_info(candidate);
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
                failover,
                attempt,
                AbortKind::NoGoodReplica,
                format!("no replica caught up with offset {goal} in time"),
            );
        }
        false
    }

    /// Reads the state of a restarted master, which may hold the only copy of the data.
    pub(super) fn read_restarted_master(&mut self, attempt: &mut FailoverAttempt) {
        let address = self.group.master.clone();
        let Some(facts) = self.registry.get(&address).and_then(Instance::current) else { return };
        if facts.bundled.is_none() {
            // A server that is syncing or loading holds neither its old data nor the new data.
            let whole = !facts.syncing && !facts.loading;
            attempt.stopped_master = FrozenReplica::from_facts(facts).filter(|_| whole);
        } else if attempt.stopped_master.is_none() && self.should_send(attempt, &address) {
            self.send(
                &address,
                Request::Fence { group: self.group.name.clone(), epoch: self.acting_epoch(attempt.epoch) },
            );
        }
    }

    pub(super) fn freeze(&mut self, attempt: &mut FailoverAttempt) {
        for address in self.group.replicas.clone() {
            let Some(facts) = self.registry.get(&address).and_then(Instance::current) else { continue };
            // A replica that restarted after it was frozen is frozen again.
            if attempt.frozen.get(&address).is_some_and(|f| Some(&f.run_id) == facts.run_id.as_ref()) {
                continue;
            }
            attempt.frozen.remove(&address);
            // A foreign server is sent no commands, but counts as read.
            if self.is_foreign(&address) {
                attempt
                    .frozen
                    .extend(FrozenReplica::from_facts(facts).map(|frozen| (address.clone(), frozen)));
                continue;
            }
            if facts.bundled.is_some() {
                if self.should_send(attempt, &address) {
                    let request = Request::Fence {
                        group: self.group.name.clone(),
                        epoch: self.acting_epoch(attempt.epoch),
                    };
                    self.send(&address, request);
                }
                continue;
            }
            let frozen_master = Request::frozen_master();
            let asked_at = attempt.sent.get(&address).map(|asked| asked.first);
            let held = asked_at.is_some_and(|at| facts.asked_at >= at) && facts.follows(&frozen_master);
            if held {
                if let Some(frozen) = FrozenReplica::from_facts(facts) {
                    attempt.frozen.insert(address.clone(), frozen);
                }
            } else if self.should_send(attempt, &address) && self.send(&address, Request::Freeze) {
                self.request_info(&address);
            }
        }
        for frozen in attempt.frozen.values_mut() {
            frozen.synced |= self.bugs.unsynced_is_eligible;
            if self.bugs.any_history_counts || self.bugs.unsynced_is_eligible {
                frozen.history.clone_from(&self.group.history);
            }
        }
        if self.bugs.offsets_before_freeze {
            for address in &self.group.replicas {
                let facts = self.registry.get(address).and_then(|i| i.facts.as_ref());
                if let Some(mut frozen) = facts.and_then(FrozenReplica::from_facts) {
                    frozen.synced = true;
                    attempt.frozen.entry(address.clone()).or_insert(frozen);
                }
            }
        }
    }
}
