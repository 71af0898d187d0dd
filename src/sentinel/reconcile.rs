//! Bringing instances to where the ledger says they belong: a confirmed master told its epoch, a
//! returned old master demoted, strays re-pointed, a few at a time after a failover. Nobody is
//! pointed at a master that is not as the ledger knows it: that is how data gets wiped.

use super::decision::{Decision, Stage};
use super::facts::{BundledRole, Facts};
use super::lead::Work;
use super::ledger::{Failover, Phase};
use super::registry::Instance;
use super::request::Request;
use super::subjective;
use super::switchover::ASK_WHO_KNOWS;
use crate::model::Address;
use crate::model::event::EventKind;
use crate::stdx::time::Duration;

pub(super) const REPEAT_AFTER: Duration = Duration::from_millis(300);

/// The stages that a replica has passed since the agreed one, each of which is told.
fn passed(agreed: Option<Stage>, placed: bool, done: bool) -> impl Iterator<Item = Stage> {
    let reached = [true, placed, done];
    let all = [Stage::Sent, Stage::InProgress, Stage::Done].into_iter().zip(reached);
    all.filter(move |(stage, reached)| placed && *reached && Some(*stage) > agreed).map(|(stage, _)| stage)
}

impl Work<'_> {
    /// The process, history and epoch that were agreed, and not silent.
    pub(super) fn master_is_sound(&self) -> bool {
        let Some(master) = self.registry.get(&self.group.master) else { return false };
        let Some(facts) = master.current() else { return false };
        let epoch = facts
            .bundled
            .as_ref()
            .is_none_or(|b| b.role == BundledRole::Master && b.epoch == self.group.epoch);
        facts.is_master()
            && epoch
            && !facts.loading
            && self.group.run_id.is_some()
            && facts.run_id == self.group.run_id
            && facts.history == self.group.history
            && !subjective::suspect(master, self.group, self.now)
    }

    /// A master that keeps its role at a new epoch is told so until it shows it.
    pub(super) fn confirm_master(&mut self) {
        if !self.group.confirm {
            return;
        }
        let Some(facts) = self.registry.get(&self.group.master).and_then(Instance::current) else { return };
        if facts.run_id != self.group.run_id {
            return;
        }
        let master = self.group.master.clone();
        match &facts.bundled {
            Some(b) if b.role == BundledRole::Master && b.epoch == self.group.epoch => {}
            Some(_) => {
                let request = Request::Promote { group: self.group.name.clone(), epoch: self.group.epoch };
                self.act(&master, request);
            }
            // A file that is older than the last failover made it a replica of whoever was master before.
            None if !facts.is_master() && self.may_lead_again(facts) => self.promote_stock(&master),
            None => {}
        }
    }

    fn promote_stock(&mut self, master: &Address) {
        if self.group.policy.pause.is_none() && self.act(master, Request::ReplicaOfNoOne) {
            self.write_role(master);
        }
    }

    /// An order to stand still may come after the one that made a stock server master: a connection that was given up
    /// can go on delivering what lay in it. Only a fleet's own order names that address, so it is taken back.
    pub(super) fn thaw_master(&mut self) {
        let Some(facts) = self.registry.get(&self.group.master).and_then(Instance::current) else { return };
        let stands_still = facts.bundled.is_none() && facts.follows(&Request::frozen_master());
        if stands_still && facts.run_id == self.group.run_id {
            // Also in maintenance: a switchover that was undone there must not leave the group without a master.
            let master = self.group.master.clone();
            if self.act(&master, Request::ReplicaOfNoOne) {
                self.write_role(&master);
            }
        }
    }

    pub(super) fn reconcile(&mut self) {
        if self.group.confirm || !self.master_is_sound() {
            return;
        }
        let switched = self.group.failover.as_ref().filter(|f| f.phase == Phase::Switched);
        let mut stages = Vec::new();
        let mut syncing = switched.map_or(0, |_| self.syncing());
        let mut all_done = true;
        let paused = switched.is_none() && self.group.policy.pause.is_some();
        let mut would = Vec::new();
        let spared = self.spare_the_richer();
        for address in self.group.replicas.clone() {
            let Some(replica) = self.registry.get(&address) else { continue };
            let reachable =
                replica.ownership.is_ours() && !subjective::suspect(replica, self.group, self.now);
            let Some(facts) = replica.current() else {
                all_done &= !reachable;
                continue;
            };
            // The master itself, by another name that a file gave it: it cannot follow itself.
            if facts.run_id == self.group.run_id {
                continue;
            }
            let stage = switched.and_then(|f| f.stages.get(&address)).copied();
            let placed = facts.follows(&self.group.master)
                && facts
                    .bundled
                    .as_ref()
                    .is_none_or(|b| b.role == BundledRole::Replica && b.epoch == self.group.epoch);
            let done = placed && facts.link_up && !facts.syncing;
            let stuck = placed && facts.apply_error().is_some();
            let foreign = self.is_foreign(&address);
            if switched.is_some() {
                stages.extend(passed(stage, placed, done).map(|stage| (address.clone(), stage)));
                all_done &= done || stuck || !reachable || foreign;
            }
            if placed {
                // Repeating its order gives it the group id and the current down-after.
                let lacks_id =
                    facts.bundled.as_ref().is_some_and(|b| b.takes_group_id && b.group_id.is_none());
                let down_after_ms = facts.bundled.as_ref().and_then(|b| b.down_after_ms);
                let outdated = down_after_ms.is_some_and(|ms| ms != self.group.settings.down_after_ms);
                if outdated || (lacks_id && self.group.id.is_some()) {
                    self.act(&address, self.to_follow(facts));
                }
                self.own.corrected.remove(&address);
                self.settle_demoted(&address);
                continue;
            }
            if self.bugs.strays_left_alone && (facts.is_master() || facts.awaiting()) {
                continue;
            }
            // Who repairs a server by hand is not fought; one without a role is given one.
            let repaired = switched.is_none() && self.in_maintenance(&address) && !facts.awaiting();
            // What it holds is not known before it is loaded; a stock server would be wiped.
            let unread = facts.loading && facts.bundled.is_none();
            if repaired || unread || foreign || spared.contains(&address) {
                continue;
            }
            if paused {
                would.push(format!("{address} would be made to follow {}", self.group.master));
                continue;
            }
            // Its clients wait there, and are to hear of the new master from whichever sentinel they ask next.
            let hands_over = switched.is_some_and(|f| f.cause.planned() && f.old_master == address);
            if hands_over && facts.bundled.is_some() && self.own.is_being_told() {
                self.next = self.next.min(self.now + ASK_WHO_KNOWS);
                continue;
            }
            // One that takes itself for a master is demoted at once, whatever the limit.
            let rogue = facts.is_master() && !facts.awaiting();
            let limited = switched.is_some() && stage.is_none() && !rogue;
            if limited && syncing >= self.group.settings.parallel_syncs {
                continue;
            }
            let was_wrong = facts.master.clone();
            let bundled = facts.bundled.is_some();
            let request = self.to_follow(facts);
            if !self.act(&address, request) {
                continue;
            }
            if !bundled && rogue {
                self.own.demoted.insert(address.clone(), self.now);
            } else if !bundled {
                self.write_role(&address);
            }
            if switched.is_some() && stage.is_none() {
                stages.push((address.clone(), Stage::Sent));
                syncing += 1;
            }
            let wrong = was_wrong.is_some_and(|master| master != self.group.master && master.port != 1);
            let handed_over = switched.is_some_and(|f| f.cause.planned() && f.old_master == address);
            // Told again and again until it follows; said once.
            if !self.own.corrected.insert(address.clone()) {
                continue;
            }
            if rogue && !handed_over {
                self.flag(&address, EventKind::ConvertToReplica, "");
            } else if switched.is_none() && wrong && !rogue {
                self.flag(&address, EventKind::FixReplicaConfig, "");
            }
        }
        if !would.is_empty() {
            self.held_back(&would.join(", "));
        }
        if let Some(failover) = switched {
            self.end_repointing(failover, stages, all_done);
        }
    }

    /// The order that makes this server a replica of the agreed master.
    fn to_follow(&self, facts: &Facts) -> Request {
        let master = self.group.master.clone();
        if facts.bundled.is_none() {
            return Request::ReplicaOf { master };
        }
        let shown = self.master().and_then(Instance::current);
        Request::Follow {
            group: self.group.name.clone(),
            epoch: self.group.epoch,
            master,
            stock_master: !self.group.bundled,
            fork: shown.and_then(|shown| facts.fork(self.group, shown)),
        }
    }

    fn end_repointing(&mut self, failover: &Failover, stages: Vec<(Address, Stage)>, all_done: bool) {
        let (group, epoch) = (self.group.name.clone(), failover.epoch);
        if !stages.is_empty() {
            self.decisions.push(Decision::Repoint { group: group.clone(), epoch, stages });
        }
        let timeout = self.own.conduct_age(self.now) > self.group.settings.failover_timeout();
        // With the end of it nobody would release the clients of the old master.
        if all_done && self.own.is_being_told() {
            self.next = self.next.min(self.now + ASK_WHO_KNOWS);
        } else if all_done || timeout {
            self.decisions.push(Decision::End { group, epoch, timeout: !all_done });
        }
    }

    /// INFO, unless an answer is awaited.
    pub(super) fn ask_anew(&mut self, address: &Address) {
        let awaits = self.registry.get(address).is_some_and(|i| i.awaits(|r| *r == Request::Info));
        if !awaits {
            self.ask(address);
        }
    }

    /// Replicas told their new master in this failover, agreed or still on its way to being agreed,
    /// that do not follow it yet.
    fn syncing(&self) -> usize {
        let began = self.own.conduct.as_ref().map(|conduct| conduct.since);
        let told = |address: &Address| self.own.acts.get(address).copied() >= began && began.is_some();
        let done = |instance: &Instance| {
            let facts = instance.current();
            facts.is_some_and(|f| f.follows(&self.group.master) && f.link_up && !f.syncing)
        };
        let agreed = |address: &Address| {
            self.group
                .failover
                .as_ref()
                .and_then(|f| f.stages.get(address))
                .is_some_and(|s| *s != Stage::Done)
        };
        let open = |address: &&Address| {
            let live = self.registry.get(address).filter(|i| !subjective::suspect(i, self.group, self.now));
            (told(address) || agreed(address)) && live.is_some_and(|i| !done(i))
        };
        self.group.replicas.iter().filter(open).count()
    }

    /// A corrective command, at most every so often, and INFO right behind it. Whether it was sent.
    pub(super) fn act(&mut self, address: &Address, request: Request) -> bool {
        let interval = REPEAT_AFTER.max(self.round_trip(address) * 2);
        if let Some(at) = self.own.acts.get(address).map(|at| *at + interval).filter(|at| *at > self.now) {
            self.next = self.next.min(at);
            return false;
        }
        if !self.send(address, request) {
            return false;
        }
        self.own.acts.insert(address.clone(), self.now);
        self.ask(address);
        self.next = self.next.min(self.now + interval);
        true
    }
}
