//! Runs an open failover step by step under the promotion rule. The phase is in the Raft log, so a new leader
//! resumes where the previous one stopped. All state kept here can be rebuilt.
//!
//! Replicas are frozen before their offsets are read: an offset read from a replica that is still streaming
//! may be behind a write that WAIT has acknowledged. The old master's offset never takes part in the
//! selection.

pub(super) mod external;
mod freeze;
mod selection;

use super::decision::{AbortKind, Cause, Decision};
use super::facts::{BundledRole, Facts};
use super::lead::Work;
use super::ledger::{Failover, Phase};
use super::registry::Instance;
use super::request::Request;
use super::successor::Frozen;
use super::switchover::Planned;
use super::veto::Veto;
use crate::model::{Address, Epoch};
use crate::resp::Reply;
use crate::stdx::time::{Duration, Instant};
use external::Change;
use std::collections::BTreeMap;

const ASK_AGAIN: Duration = Duration::from_millis(100);
const LOOK_AGAIN: Duration = Duration::from_millis(10);

/// This leader's in-memory state for one failover attempt.
#[derive(Debug)]
pub(super) struct Conduct {
    pub epoch: Epoch,
    phase: Phase,
    pub since: Instant,
    pub(super) frozen: BTreeMap<Address, Frozen>,
    asked: BTreeMap<Address, Asked>,
    /// The group's longest round trip when this attempt began. Fixed, so that a deadline cannot outgrow a pause of writes.
    round_trip: Duration,
    pub planned: Planned,
    pub veto: Veto,
    /// The old master's replication state when it stopped taking writes.
    pub handed_over: Option<Frozen>,
    /// When a stock master was asked to pause writes.
    paused_at: Option<Instant>,
    met_at: Option<Instant>,
    /// The new master, a stock server, was sent CONFIG REWRITE.
    pub role_written: bool,
}

/// When a server was sent its command in the current phase.
#[derive(Clone, Copy, Debug)]
struct Asked {
    /// Every INFO requested since then shows the command's effect, even if the command was repeated before
    /// the reply came.
    first: Instant,
    last: Instant,
}

impl Conduct {
    fn new(failover: &Failover, now: Instant, round_trip: Duration) -> Self {
        Conduct {
            epoch: failover.epoch,
            phase: failover.phase,
            since: now,
            frozen: BTreeMap::new(),
            asked: BTreeMap::new(),
            round_trip,
            planned: Planned::default(),
            veto: Veto::default(),
            handed_over: None,
            paused_at: None,
            met_at: None,
            role_written: false,
        }
    }

    /// `floor`, or this many round trips if they take longer.
    pub fn timeout(&self, floor: Duration, round_trips: u32) -> Duration {
        floor.max(self.round_trip * round_trips)
    }

    /// The stopped old master, if any, and the frozen replicas.
    pub fn copies(&self) -> (Option<&Frozen>, &BTreeMap<Address, Frozen>) {
        (self.handed_over.as_ref(), &self.frozen)
    }

    /// Records a bundled server's reply to FENCE. A late reply from an earlier failover is ignored, because
    /// the server may have resumed replication and acknowledged more writes since.
    pub fn fenced(
        &mut self,
        now: Instant,
        epoch: Epoch,
        address: &Address,
        master: &Address,
        facts: &Facts,
        reply: &Reply,
    ) {
        if epoch != self.epoch {
            return;
        }
        let Some(frozen) = Frozen::from_fence(reply, facts, now) else { return };
        if address == master {
            self.handed_over = Some(frozen);
        } else {
            self.frozen.insert(address.clone(), frozen);
        }
    }
}

impl Work<'_> {
    pub(super) fn conduct(&mut self, failover: &Failover) {
        let stale = self.own.conduct.as_ref().is_none_or(|c| c.epoch != failover.epoch);
        if stale {
            self.own.conduct = Some(Conduct::new(failover, self.now, self.group_round_trip()));
        }
        let Some(mut conduct) = self.own.conduct.take() else { return };
        if conduct.phase != failover.phase {
            conduct.phase = failover.phase;
            conduct.since = self.now;
            conduct.asked.clear();
        }
        self.next = self.next.min(self.now + LOOK_AGAIN);
        match failover.phase {
            Phase::Begun => self.freeze_and_choose(failover, &mut conduct),
            Phase::Promoted => self.promote(failover, &mut conduct),
            Phase::Switched => self.release(failover, &mut conduct),
        }
        self.own.conduct = Some(conduct);
    }

    pub(super) fn abort(
        &mut self,
        failover: &Failover,
        conduct: &Conduct,
        kind: AbortKind,
        reason: impl Into<String>,
    ) {
        if !matches!(kind, AbortKind::RolledBack | AbortKind::CaughtUp) {
            self.own.put_off(self.now);
        }
        if failover.cause.planned() && (conduct.paused_at.is_some() || conduct.planned.may_be_paused()) {
            let master = self.group.master.clone();
            self.send(&master, Request::ResumeWrites);
        }
        self.decisions.push(Decision::Abort {
            group: self.group.name.clone(),
            epoch: failover.epoch,
            kind,
            reason: reason.into(),
            untouched: conduct.planned.untouched(),
        });
    }

    pub(super) fn acting_epoch(&self, epoch: Epoch) -> Epoch {
        if self.bugs.epoch_reused { self.group.epoch } else { epoch }
    }

    /// Whether a command may be sent, or sent again, to this server now. If so, records the send time.
    pub(super) fn due(&mut self, conduct: &mut Conduct, address: &Address) -> bool {
        let interval = ASK_AGAIN.max(self.round_trip(address) * 2);
        let due = conduct.asked.get(address).is_none_or(|asked| self.now.since(asked.last) >= interval);
        if due {
            conduct.asked.entry(address.clone()).or_insert(Asked { first: self.now, last: self.now }).last =
                self.now;
        }
        due
    }

    fn freeze_and_choose(&mut self, failover: &Failover, conduct: &mut Conduct) {
        let master = self.registry.get(&self.group.master);
        if !failover.cause.planned() && master.is_some_and(|m| self.master_is_back(m, failover, conduct)) {
            return self.abort(
                failover,
                conduct,
                AbortKind::MasterBack,
                "the master answers again as it was",
            );
        }
        if !failover.cause.planned() && self.adopt_new_master(failover) {
            return;
        }
        // Writes are not paused until the hook has answered.
        if self.hook_holds(failover, conduct, failover.cause.planned()) {
            return;
        }
        if failover.cause.planned() && self.switch_over(failover, conduct) {
            return;
        }
        if failover.cause.planned() && !self.handed_over(failover, conduct) {
            return;
        }
        if self.master_may_stay(failover.cause) {
            self.ask_restarted_master(conduct);
        }
        self.freeze(conduct);
        self.choose(failover, conduct);
    }

    /// Commits an external role change. No server is frozen, because the new master is serving clients.
    fn adopt_new_master(&mut self, failover: &Failover) -> bool {
        let Some(Change::Done(new)) = external::change(self.group, self.registry) else { return false };
        let (group, epoch) = (self.group.name.clone(), failover.epoch);
        self.decisions.push(Decision::Promote {
            group: group.clone(),
            epoch,
            successor: new.address.clone(),
            run_id: new.run_id.clone(),
            offset: new.fork.unwrap_or(0),
            equals: BTreeMap::new(),
            offsets: new.offsets,
            risk: new.risk,
            branch: None,
            apart: new.fork.is_none(),
        });
        let (run_id, history) = (new.run_id, new.history);
        self.decisions.push(Decision::Switch { group, epoch, run_id, history, bundled: new.bundled });
        true
    }

    /// Whether the same process answers again as master, which removes the reason for the failover.
    fn master_is_back(&self, master: &Instance, failover: &Failover, conduct: &Conduct) -> bool {
        let alike = master.since(conduct.since).is_some_and(|facts| {
            facts.is_master() && !facts.awaiting() && facts.run_id == self.group.run_id && !facts.loading
        });
        let cause = matches!(failover.cause, Cause::Silent | Cause::Crashed | Cause::WrongRole);
        cause && alike && master.valid_at > conduct.since && master.complaint.is_none()
    }

    /// Promotes the committed successor, and commits the switch once INFO confirms it.
    fn promote(&mut self, failover: &Failover, conduct: &mut Conduct) {
        let Some(address) = failover.successor.clone() else { return };
        // An old master that reappears meanwhile is fenced at once.
        let old = self.group.master.clone();
        let zombie = self.registry.get(&old).and_then(Instance::current).is_some_and(|facts| {
            facts.bundled.as_ref().is_some_and(|b| b.role == BundledRole::Master && b.epoch < failover.epoch)
        });
        if zombie && self.due(conduct, &old) {
            self.send(&old, Request::Fence { group: self.group.name.clone(), epoch: failover.epoch });
            self.ask(&old);
        }
        let limit = conduct.timeout(self.group.settings.down_after().max(Duration::from_secs(2)), 6);
        let limit = limit.min(self.group.settings.failover_timeout());
        if self.now.since(conduct.since) > limit {
            let reason = format!("{address} did not become master within {} ms", limit.as_millis());
            return self.abort(failover, conduct, AbortKind::ReplicaTimeout, reason);
        }
        let Some(facts) = self.registry.get(&address).and_then(Instance::current) else { return };
        if facts.run_id != failover.successor_run {
            let reason = format!("{address} restarted before it was master");
            return self.abort(failover, conduct, AbortKind::ReplicaTimeout, reason);
        }
        let told = conduct.asked.get(&address).map(|asked| asked.first);
        let epoch = self.acting_epoch(failover.epoch);
        let is_master = match &facts.bundled {
            Some(bundled) => bundled.role == BundledRole::Master && bundled.epoch == epoch,
            None => facts.is_master(),
        };
        if is_master && told.is_some_and(|at| facts.asked_at >= at) {
            if let (Some(run_id), Some(history)) = (facts.run_id.clone(), facts.history.clone()) {
                self.decisions.push(Decision::Switch {
                    group: self.group.name.clone(),
                    epoch: failover.epoch,
                    run_id,
                    history,
                    bundled: facts.bundled.is_some(),
                });
            }
            return;
        }
        let bundled = facts.bundled.is_some();
        if self.due(conduct, &address) {
            let request = if bundled {
                Request::Promote { group: self.group.name.clone(), epoch }
            } else {
                Request::ReplicaOfNoOne
            };
            self.send(&address, request);
            if bundled {
                self.ask_for_stamp(&address, epoch);
            }
            self.ask(&address);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_that_was_late_since_an_earlier_failover_freezes_nobody() {
        let [master, replica] = [1, 2].map(|port| Address::new("h", port));
        let failover = Failover {
            epoch: 15,
            uncounted: false,
            cause: Cause::Silent,
            target: None,
            timeout_ms: 0,
            standby: None,
            started_ms: 0,
            phase: Phase::Begun,
            old_master: master.clone(),
            successor: None,
            successor_run: None,
            offset: 0,
            apart: false,
            equals: BTreeMap::new(),
            stages: BTreeMap::new(),
        };
        let mut conduct = Conduct::new(&failover, Instant::ZERO, Duration::ZERO);
        let facts = Facts::read("run_id:aa\r\nrole:slave\r\n", Instant::ZERO, 1).unwrap();
        let [node, none] = ["node", ""].map(|text| Reply::Bulk(text.into()));
        let offset = |offset| Reply::Integer(offset);
        let reply = Reply::Array(vec![node, none.clone(), offset(7), none, offset(0), offset(0), offset(1)]);
        conduct.fenced(Instant::ZERO, 10, &replica, &master, &facts, &reply);
        assert!(conduct.frozen.is_empty(), "the replica may have acknowledged more writes since");
        conduct.fenced(Instant::ZERO, 15, &replica, &master, &facts, &reply);
        assert_eq!(conduct.frozen[&replica].offset, 7);
    }
}
