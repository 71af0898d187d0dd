//! From the stopped master to its standby: writes wait, the standby gets all there is, is told, and is
//! published with those that hold as much. What each step waits for is here; when it has waited too long is
//! `switchover`'s to say.

use super::promotion_limit;
use crate::model::{Address, Offset, ReplId, RunId};
use crate::sentinel::decision::{AbortKind, Decision};
use crate::sentinel::facts::{BundledRole, Facts};
use crate::sentinel::failover::Conduct;
use crate::sentinel::lead::Work;
use crate::sentinel::ledger::{Failover, StandBy};
use crate::sentinel::registry::Instance;
use crate::sentinel::request::Request;
use crate::sentinel::successor::Frozen;
use crate::stdx::time::Duration;
use std::collections::BTreeMap;

/// A pause outlasts all that is done in it: who was forgotten by every sentinel resumes by itself.
const PAUSE_SPARE: Duration = Duration::from_secs(1);
const PAUSE_AGAIN: Duration = Duration::from_secs(1);

/// A standby that took over, as the log is to know it.
pub(super) struct Taken {
    run_id: RunId,
    history: ReplId,
    /// Where its own history begins.
    from: Offset,
    bundled: bool,
}

/// A stock master that could not be paused is frozen instead.
fn is_master_or_frozen(facts: &Facts) -> bool {
    facts.is_master() || facts.follows(&Request::frozen_master())
}

impl Work<'_> {
    /// Writes wait at the master; then it says what it has.
    pub(super) fn stop_writes(&mut self, failover: &Failover, conduct: &mut Conduct) {
        let address = self.group.master.clone();
        let length = failover.pause_limit(conduct) + promotion_limit(conduct) + PAUSE_SPARE;
        let planned = &mut conduct.planned;
        let Some(master) = self.registry.get(&address) else { return };
        // PUBLISH waits like a write, and everything on its connection behind it.
        let hello = master.awaits(|request| matches!(request, Request::Hello { .. }));
        let due = planned.pause_sent_at.is_none_or(|at| self.now.since(at) >= PAUSE_AGAIN);
        if hello {
            self.unblock_master_link();
        } else if due
            && !planned.fenced
            && planned.refusal.is_none()
            && self.send(&address, Request::PauseWrites { ms: length.as_millis() as u64 })
        {
            planned.pause_sent_at = Some(self.now);
        }
        let Some(paused_at) = planned.paused_at else { return };
        if planned.goal.is_some() {
            return;
        }
        let facts = self.registry.get(&address).and_then(|master| master.since(paused_at));
        // One that restarted meanwhile holds nothing back.
        match facts.filter(|facts| facts.run_id == self.group.run_id && is_master_or_frozen(facts)) {
            Some(facts) => planned.goal = Some((facts.offset, self.now)),
            None => {
                let asked = |master: &Instance| {
                    master.asked.iter().any(|asked| asked.request == Request::Info && asked.at >= paused_at)
                };
                if !self.registry.get(&address).is_some_and(asked) {
                    self.ask(&address);
                }
            }
        }
    }

    /// The standby has all that the stopped master had.
    pub(super) fn holds_all(&mut self, standby: &StandBy, conduct: &Conduct) -> bool {
        let Some((goal, since)) = conduct.planned.goal else { return false };
        if self.bugs.handover_not_awaited {
            return true;
        }
        let goal = conduct.handed_over.as_ref().map_or(goal, |handed| handed.offset.max(goal));
        let holds = self.registry.get(&standby.address).and_then(Instance::current).is_some_and(|facts| {
            facts.offset >= goal
                && facts.history == self.group.history
                && facts.run_id.as_ref() == Some(&standby.run_id)
        });
        // The others too: those that hold as much count for WAIT from the first moment on.
        for address in self.group.replicas.clone() {
            let Some(replica) = self.registry.get(&address) else { continue };
            let wanted = replica.since(since).is_none() || (address == standby.address && !holds);
            if wanted && !replica.awaits(|request| *request == Request::Info) {
                self.ask(&address);
            }
        }
        holds
    }

    /// A stopped master that is bundled is fenced as well: whatever happens, it acknowledges nothing
    /// in its old reign. True when no more is to be waited for.
    pub(super) fn silenced(&mut self, failover: &Failover, conduct: &mut Conduct) -> bool {
        if !self.group.bundled {
            return conduct.planned.refusal.is_none() || self.freeze_master(conduct);
        }
        if self.bugs.handover_not_fenced {
            return true;
        }
        let Some(handed) = &conduct.handed_over else {
            let master = self.group.master.clone();
            if self.due(conduct, &master) {
                conduct.planned.fenced = true;
                let epoch = self.acting_epoch(failover.epoch);
                self.send(&master, Request::Fence { group: self.group.name.clone(), epoch });
            }
            return false;
        };
        // A process that is not the one that was stopped has handed over nothing.
        Some(&handed.run_id) == self.group.run_id.as_ref()
    }

    /// Stops a stock master that cannot be paused by making it a replica of nobody. From Redis 7 on it still sends its
    /// replicas what it has. If the switchover is undone, `thaw_master` gives it its role back. True once its final offset
    /// is the goal.
    fn freeze_master(&mut self, conduct: &mut Conduct) -> bool {
        if conduct.handed_over.is_some() {
            return true;
        }
        let master = self.group.master.clone();
        let facts = self.registry.get(&master).and_then(Instance::current);
        let is_frozen =
            |facts: &&Facts| facts.run_id == self.group.run_id && facts.follows(&Request::frozen_master());
        if let Some(facts) = facts.filter(is_frozen) {
            conduct.planned.fenced = true;
            conduct.planned.goal = Some((facts.offset, self.now));
            conduct.handed_over = Frozen::from_facts(facts);
            self.next = self.now;
        } else if self.due(conduct, &master) {
            conduct.planned.fenced |= self.send(&master, Request::Freeze);
            self.ask(&master);
        }
        false
    }

    pub(super) fn tell_standby(&mut self, failover: &Failover, standby: &StandBy, conduct: &mut Conduct) {
        let address = &standby.address;
        let Some(facts) = self.registry.get(address).and_then(Instance::current) else { return };
        if facts.run_id.as_ref() != Some(&standby.run_id) {
            let reason = format!("{address} restarted before it was master");
            return self.abort(failover, conduct, AbortKind::ReplicaTimeout, reason);
        }
        let bundled = facts.bundled.is_some();
        if !self.due(conduct, address) {
            return;
        }
        let epoch = self.acting_epoch(failover.epoch);
        let request = if bundled {
            Request::Promote { group: self.group.name.clone(), epoch }
        } else {
            Request::ReplicaOfNoOne
        };
        if self.send(address, request) {
            conduct.planned.told_at.get_or_insert(self.now);
            if bundled {
                self.ask_for_stamp(address, epoch);
            }
            self.ask(address);
        }
    }

    /// The standby is master, told by this leader or by the one before.
    pub(super) fn taken_over(
        &self,
        failover: &Failover,
        standby: &StandBy,
        conduct: &Conduct,
    ) -> Option<Taken> {
        let facts = self.registry.get(&standby.address)?.current()?;
        let run_id = facts.run_id.clone().filter(|run_id| *run_id == standby.run_id)?;
        let history = facts.history.clone()?;
        let branched = facts.history2 == self.group.history;
        let from = if branched { facts.offset2 } else { facts.offset };
        let done = match &facts.bundled {
            Some(b) => b.role == BundledRole::Master && b.epoch == self.acting_epoch(failover.epoch),
            // Nothing but what it shows tells who made it master: it must hold what the old one had.
            None => {
                let stopped = conduct.planned.refusal.is_none() || conduct.handed_over.is_some();
                let goal = conduct.planned.goal.is_some_and(|(goal, _)| stopped && branched && from >= goal);
                let old = self.registry.get(&self.group.master).and_then(Instance::current);
                let yielded = old.is_some_and(|old: &Facts| old.follows(&standby.address));
                facts.is_master() && (goal || yielded)
            }
        };
        let from =
            conduct.handed_over.as_ref().map_or(from, |handed| if branched { from } else { handed.offset });
        done.then_some(Taken { run_id, history, from, bundled: facts.bundled.is_some() })
    }

    pub(super) fn publish(
        &mut self,
        failover: &Failover,
        standby: &StandBy,
        conduct: &mut Conduct,
        taken: Taken,
    ) {
        let old = self.group.master.clone();
        let still_master =
            self.registry.get(&old).and_then(Instance::current).is_some_and(is_master_or_frozen);
        // A stock server only waits: before that ends it follows the one that took over.
        if !self.group.bundled && still_master && self.due(conduct, &old) {
            self.send(&old, Request::ReplicaOf { master: standby.address.clone() });
            self.ask(&old);
        }
        let since = conduct.planned.goal.map(|(_, at)| at);
        let equal = |address: &Address| {
            let facts = self.registry.get(address)?.since(since?)?;
            let same = facts.offset == taken.from && facts.history == self.group.history;
            facts.run_id.clone().filter(|_| same && facts.follows(&old))
        };
        let others = self.group.replicas.iter().filter(|address| **address != standby.address);
        let equals: BTreeMap<Address, RunId> =
            others.filter_map(|address| Some((address.clone(), equal(address)?))).collect();
        let mut offsets = vec![(standby.address.clone(), taken.from)];
        offsets.extend(equals.keys().map(|address| (address.clone(), taken.from)));
        let (group, epoch) = (self.group.name.clone(), failover.epoch);
        self.decisions.push(Decision::Promote {
            group: group.clone(),
            epoch,
            successor: standby.address.clone(),
            run_id: taken.run_id.clone(),
            offset: taken.from,
            equals,
            offsets,
            risk: None,
            branch: None,
            apart: false,
        });
        self.decisions.push(Decision::Switch {
            group,
            epoch,
            run_id: taken.run_id,
            history: taken.history,
            bundled: taken.bundled,
        });
    }
}
