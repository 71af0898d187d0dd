//! The steps of a switchover: pause writes, wait for the standby to catch up, promote it, and commit the
//! switch together with the replicas that are equally up to date. The caller enforces the timeouts.

use super::promotion_limit;
use crate::model::{Address, Offset, ReplId, RunId};
use crate::sentinel::failover::FailoverAttempt;
use crate::sentinel::failover::successor::FrozenReplica;
use crate::sentinel::group::Work;
use crate::sentinel::ledger::decision::{AbortKind, Decision};
use crate::sentinel::ledger::{Failover, StandBy};
use crate::sentinel::monitor::info::{BundledRole, InstanceInfo};
use crate::sentinel::monitor::instances::Instance;
use crate::sentinel::monitor::request::Request;
use crate::stdx::time::Duration;
use std::collections::BTreeMap;

/// Margin by which the pause outlasts the switchover. The pause is finite, so the master resumes by itself if
/// no sentinel unpauses it.
const PAUSE_SPARE: Duration = Duration::from_secs(1);
const PAUSE_AGAIN: Duration = Duration::from_secs(1);

/// The promoted standby's identity, to be committed.
pub(super) struct PromotedStandby {
    run_id: RunId,
    history: ReplId,
    /// The offset at which its new replication ID begins.
    from: Offset,
    bundled: bool,
}

/// A stock master that could not be paused is frozen instead.
fn is_master_or_frozen(facts: &InstanceInfo) -> bool {
    facts.is_master() || facts.follows(&Request::frozen_master())
}

impl Work<'_> {
    /// Pauses writes on the master, then reads its final offset.
    pub(super) fn stop_writes(&mut self, failover: &Failover, attempt: &mut FailoverAttempt) {
        let address = self.group.master.clone();
        let length = failover.pause_limit(attempt) + promotion_limit(attempt) + PAUSE_SPARE;
        let switchover = &mut attempt.switchover;
        let Some(master) = self.registry.get(&address) else { return };
        // A pause blocks PUBLISH like a write, and every command behind it on that connection.
        let hello = master.awaits(|request| matches!(request, Request::Hello { .. }));
        let due = switchover.pause_sent_at.is_none_or(|at| self.now.since(at) >= PAUSE_AGAIN);
        if hello {
            self.unblock_master_link();
        } else if due
            && !switchover.fenced
            && switchover.refusal.is_none()
            && self.send(&address, Request::PauseWrites { ms: length.as_millis() as u64 })
        {
            switchover.pause_sent_at = Some(self.now);
        }
        let Some(paused_at) = switchover.paused_at else { return };
        if switchover.goal.is_some() {
            return;
        }
        let facts = self.registry.get(&address).and_then(|master| master.since(paused_at));
        // A master that restarted meanwhile is no longer paused.
        match facts.filter(|facts| facts.run_id == self.group.run_id && is_master_or_frozen(facts)) {
            Some(facts) => switchover.goal = Some((facts.offset, self.now)),
            None => {
                let asked = |master: &Instance| {
                    master.asked.iter().any(|asked| asked.request == Request::Info && asked.at >= paused_at)
                };
                if !self.registry.get(&address).is_some_and(asked) {
                    self.request_info(&address);
                }
            }
        }
    }

    /// Whether the standby has reached the stopped master's offset.
    pub(super) fn standby_caught_up(&mut self, standby: &StandBy, attempt: &FailoverAttempt) -> bool {
        let Some((goal, since)) = attempt.switchover.goal else { return false };
        if self.bugs.handover_not_awaited {
            return true;
        }
        let goal = attempt.stopped_master.as_ref().map_or(goal, |handed| handed.offset.max(goal));
        let holds = self.registry.get(&standby.address).and_then(Instance::current).is_some_and(|facts| {
            facts.offset >= goal
                && facts.history == self.group.history
                && facts.run_id.as_ref() == Some(&standby.run_id)
        });
        // Read the other replicas too: those that are equally up to date count for WAIT immediately.
        for address in self.group.replicas.clone() {
            let Some(replica) = self.registry.get(&address) else { continue };
            let wanted = replica.since(since).is_none() || (address == standby.address && !holds);
            if wanted && !replica.awaits(|request| *request == Request::Info) {
                self.request_info(&address);
            }
        }
        holds
    }

    /// Fences a paused bundled master, so that it can acknowledge nothing more in its old epoch. Returns true
    /// once the master is stopped.
    pub(super) fn fence_old_master(&mut self, failover: &Failover, attempt: &mut FailoverAttempt) -> bool {
        if !self.group.bundled {
            return attempt.switchover.refusal.is_none() || self.freeze_master(attempt);
        }
        if self.bugs.handover_not_fenced {
            return true;
        }
        let Some(handed) = &attempt.stopped_master else {
            let master = self.group.master.clone();
            if self.should_send(attempt, &master) {
                attempt.switchover.fenced = true;
                let epoch = self.acting_epoch(failover.epoch);
                self.send(&master, Request::Fence { group: self.group.name.clone(), epoch });
            }
            return false;
        };
        // A reply from a restarted process does not complete the handover.
        Some(&handed.run_id) == self.group.run_id.as_ref()
    }

    /// Stops a stock master that cannot be paused by freezing it. From Redis 7 on it still sends its replicas
    /// what it has. If the switchover is rolled back, `unfreeze_master` restores its role. Returns true once
    /// its final offset is the goal.
    fn freeze_master(&mut self, attempt: &mut FailoverAttempt) -> bool {
        if attempt.stopped_master.is_some() {
            return true;
        }
        let master = self.group.master.clone();
        let facts = self.registry.get(&master).and_then(Instance::current);
        let is_frozen = |facts: &&InstanceInfo| {
            facts.run_id == self.group.run_id && facts.follows(&Request::frozen_master())
        };
        if let Some(facts) = facts.filter(is_frozen) {
            attempt.switchover.fenced = true;
            attempt.switchover.goal = Some((facts.offset, self.now));
            attempt.stopped_master = FrozenReplica::from_facts(facts);
            self.next_check = self.now;
        } else if self.should_send(attempt, &master) {
            attempt.switchover.fenced |= self.send(&master, Request::Freeze);
            self.request_info(&master);
        }
        false
    }

    pub(super) fn promote_standby(
        &mut self,
        failover: &Failover,
        standby: &StandBy,
        attempt: &mut FailoverAttempt,
    ) {
        let address = &standby.address;
        let Some(facts) = self.registry.get(address).and_then(Instance::current) else { return };
        if facts.run_id.as_ref() != Some(&standby.run_id) {
            let reason = format!("{address} restarted before it was master");
            return self.abort(failover, attempt, AbortKind::ReplicaTimeout, reason);
        }
        let bundled = facts.bundled.is_some();
        if !self.should_send(attempt, address) {
            return;
        }
        let epoch = self.acting_epoch(failover.epoch);
        let request = if bundled {
            Request::Promote { group: self.group.name.clone(), epoch }
        } else {
            Request::ReplicaOfNoOne
        };
        if self.send(address, request) {
            attempt.switchover.promote_sent_at.get_or_insert(self.now);
            if bundled {
                self.request_lease_timestamp(address, epoch);
            }
            self.request_info(address);
        }
    }

    /// The standby's identity if it has become master, promoted by this leader or the previous one.
    pub(super) fn promoted_standby(
        &self,
        failover: &Failover,
        standby: &StandBy,
        attempt: &FailoverAttempt,
    ) -> Option<PromotedStandby> {
        let facts = self.registry.get(&standby.address)?.current()?;
        let run_id = facts.run_id.clone().filter(|run_id| *run_id == standby.run_id)?;
        let history = facts.history.clone()?;
        let branched = facts.history2 == self.group.history;
        let from = if branched { facts.offset2 } else { facts.offset };
        let done = match &facts.bundled {
            Some(b) => b.role == BundledRole::Master && b.epoch == self.acting_epoch(failover.epoch),
            // A stock server does not show who promoted it, so it must hold everything that the old master
            // had.
            None => {
                let stopped = attempt.switchover.refusal.is_none() || attempt.stopped_master.is_some();
                let goal =
                    attempt.switchover.goal.is_some_and(|(goal, _)| stopped && branched && from >= goal);
                let old = self.registry.get(&self.group.master).and_then(Instance::current);
                let yielded = old.is_some_and(|old: &InstanceInfo| old.follows(&standby.address));
                facts.is_master() && (goal || yielded)
            }
        };
        let from = attempt
            .stopped_master
            .as_ref()
            .map_or(from, |handed| if branched { from } else { handed.offset });
        done.then_some(PromotedStandby { run_id, history, from, bundled: facts.bundled.is_some() })
    }

    pub(super) fn commit_switch(
        &mut self,
        failover: &Failover,
        standby: &StandBy,
        attempt: &mut FailoverAttempt,
        promoted: PromotedStandby,
    ) {
        let old = self.group.master.clone();
        let still_master =
            self.registry.get(&old).and_then(Instance::current).is_some_and(is_master_or_frozen);
        // A stock master is only paused, so it must follow the new master before the pause ends.
        if !self.group.bundled && still_master && self.should_send(attempt, &old) {
            self.send(&old, Request::ReplicaOf { master: standby.address.clone() });
            self.request_info(&old);
        }
        let since = attempt.switchover.goal.map(|(_, at)| at);
        let equal = |address: &Address| {
            let facts = self.registry.get(address)?.since(since?)?;
            let same = facts.offset == promoted.from && facts.history == self.group.history;
            facts.run_id.clone().filter(|_| same && facts.follows(&old))
        };
        let others = self.group.replicas.iter().filter(|address| **address != standby.address);
        let equals: BTreeMap<Address, RunId> =
            others.filter_map(|address| Some((address.clone(), equal(address)?))).collect();
        let mut offsets = vec![(standby.address.clone(), promoted.from)];
        offsets.extend(equals.keys().map(|address| (address.clone(), promoted.from)));
        let (group, epoch) = (self.group.name.clone(), failover.epoch);
        self.decisions.push(Decision::Promote {
            group: group.clone(),
            epoch,
            successor: standby.address.clone(),
            run_id: promoted.run_id.clone(),
            offset: promoted.from,
            equals,
            offsets,
            risk: None,
            branch: None,
            apart: false,
        });
        self.decisions.push(Decision::Switch {
            group,
            epoch,
            run_id: promoted.run_id,
            history: promoted.history,
            bundled: promoted.bundled,
        });
    }
}
