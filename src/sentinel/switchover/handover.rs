//! The steps of a switchover: pause writes, wait for the standby to catch up, promote it, and commit the
//! switch together with the replicas that are equally up to date. The caller enforces the timeouts.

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

/// Margin by which the pause outlasts the switchover. The pause is finite, so the master resumes by itself if
/// no sentinel unpauses it.
const PAUSE_SPARE: Duration = Duration::from_secs(1);
const PAUSE_AGAIN: Duration = Duration::from_secs(1);

/// The promoted standby's identity, to be committed.
pub(super) struct Taken {
    run_id: RunId,
    history: ReplId,
    /// The offset at which its new replication ID begins.
    from: Offset,
    bundled: bool,
}

/// A stock master that could not be paused is frozen instead.
fn is_master_or_frozen(facts: &Facts) -> bool {
    facts.is_master() || facts.follows(&Request::frozen_master())
}

impl Work<'_> {
    /// Pauses writes on the master, then reads its final offset.
    pub(super) fn stop_writes(&mut self, failover: &Failover, conduct: &mut Conduct) {
        let address = self.group.master.clone();
        let length = failover.pause_limit(conduct) + promotion_limit(conduct) + PAUSE_SPARE;
        let planned = &mut conduct.planned;
        let Some(master) = self.registry.get(&address) else { return };
        // A pause blocks PUBLISH like a write, and every command behind it on that connection.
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
        // A master that restarted meanwhile is no longer paused.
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

    /// Whether the standby has reached the stopped master's offset.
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
        // Read the other replicas too: those that are equally up to date count for WAIT immediately.
        for address in self.group.replicas.clone() {
            let Some(replica) = self.registry.get(&address) else { continue };
            let wanted = replica.since(since).is_none() || (address == standby.address && !holds);
            if wanted && !replica.awaits(|request| *request == Request::Info) {
                self.ask(&address);
            }
        }
        holds
    }

    /// Fences a paused bundled master, so that it can acknowledge nothing more in its old epoch. Returns true
    /// once the master is stopped.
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
        // A reply from a restarted process does not complete the handover.
        Some(&handed.run_id) == self.group.run_id.as_ref()
    }

    /// Stops a stock master that cannot be paused by freezing it. From Redis 7 on it still sends its replicas
    /// what it has. If the switchover is rolled back, `unfreeze_master` restores its role. Returns true once
    /// its final offset is the goal.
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

    /// The standby's identity if it has become master, promoted by this leader or the previous one.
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
            // A stock server does not show who promoted it, so it must hold everything that the old master
            // had.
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
        // A stock master is only paused, so it must follow the new master before the pause ends.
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
