//! Reconfigures instances to match the ledger: sends a reconfirmed master its epoch, demotes a returning old
//! master, and repoints replicas, `parallel-syncs` at a time after a failover.
//!
//! Invariant: no replica is pointed at a master whose state differs from the ledger, because that could wipe
//! its data.

use crate::model::Address;
use crate::model::event::EventKind;
use crate::sentinel::failover::switchover::PROPAGATION_POLL;
use crate::sentinel::group::Work;
use crate::sentinel::ledger::decision::{Decision, Stage};
use crate::sentinel::ledger::{Failover, Phase};
use crate::sentinel::monitor::info::{BundledRole, InstanceInfo};
use crate::sentinel::monitor::instances::Instance;
use crate::sentinel::monitor::request::Request;
use crate::sentinel::monitor::sdown;
use crate::stdx::time::Duration;

pub(crate) const REPEAT_AFTER: Duration = Duration::from_millis(300);

/// The stages that a replica has reached since the committed one. Each produces an event.
fn new_stages(committed: Option<Stage>, placed: bool, done: bool) -> impl Iterator<Item = Stage> {
    let reached = [true, placed, done];
    let all = [Stage::Sent, Stage::InProgress, Stage::Done].into_iter().zip(reached);
    all.filter(move |(stage, reached)| placed && *reached && Some(*stage) > committed).map(|(stage, _)| stage)
}

impl Work<'_> {
    /// Whether the master is responsive and has the committed run id, replication ID and epoch.
    pub(crate) fn master_matches_ledger(&self) -> bool {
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
            && !sdown::suspect(master, self.group, self.now)
    }

    /// Sends a reconfirmed master its new epoch until INFO shows it.
    pub(crate) fn confirm_master(&mut self) {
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
                self.send_correction(&master, request);
            }
            // A configuration file from before the last failover made it a replica of the previous master.
            None if !facts.is_master() && self.may_be_master_again(facts) => self.promote_stock(&master),
            None => {}
        }
    }

    fn promote_stock(&mut self, master: &Address) {
        if self.group.policy.pause.is_none() && self.send_correction(master, Request::ReplicaOfNoOne) {
            self.persist_role(master);
        }
    }

    /// Restores a stock master that was frozen after its promotion, which can happen when an abandoned
    /// connection still delivers its buffered commands. Only a fleet uses the freeze address, so undoing it
    /// is safe.
    pub(crate) fn unfreeze_master(&mut self) {
        let Some(facts) = self.registry.get(&self.group.master).and_then(Instance::current) else { return };
        let is_frozen = facts.bundled.is_none() && facts.follows(&Request::frozen_master());
        if is_frozen && facts.run_id == self.group.run_id {
            // Also in maintenance: a switchover that was undone there must not leave the group without a master.
            let master = self.group.master.clone();
            if self.send_correction(&master, Request::ReplicaOfNoOne) {
                self.persist_role(&master);
            }
        }
    }

    pub(crate) fn reconcile(&mut self) {
        if self.group.confirm || !self.master_matches_ledger() {
            return;
        }
        let switched = self.group.failover.as_ref().filter(|f| f.phase == Phase::Switched);
        let mut stages = Vec::new();
        let mut syncing = switched.map_or(0, |_| self.syncing_count());
        let mut all_done = true;
        let paused = switched.is_none() && self.group.policy.pause.is_some();
        let mut would = Vec::new();
        let spared = self.protect_rogue_masters();
        for address in self.group.replicas.clone() {
            let Some(replica) = self.registry.get(&address) else { continue };
            let reachable = replica.ownership.is_ours() && !sdown::suspect(replica, self.group, self.now);
            let Some(facts) = replica.current() else {
                all_done &= !reachable;
                continue;
            };
            // This is the master itself under another configured name. It cannot follow itself.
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
                stages.extend(new_stages(stage, placed, done).map(|stage| (address.clone(), stage)));
                all_done &= done || stuck || !reachable || foreign;
            }
            if placed {
                // Repeating the command gives the replica the group id and the current down-after.
                let lacks_id =
                    facts.bundled.as_ref().is_some_and(|b| b.takes_group_id && b.group_id.is_none());
                let down_after_ms = facts.bundled.as_ref().and_then(|b| b.down_after_ms);
                let outdated = down_after_ms.is_some_and(|ms| ms != self.group.settings.down_after_ms);
                if outdated || (lacks_id && self.group.id.is_some()) {
                    self.send_correction(&address, self.follow_request(facts));
                }
                self.runtime.corrected.remove(&address);
                self.finish_demotion(&address);
                continue;
            }
            if self.bugs.strays_left_alone && (facts.is_master() || facts.awaiting()) {
                continue;
            }
            // A server in maintenance is left to the operator, unless it has no role.
            let repaired = switched.is_none() && self.in_maintenance(&address) && !facts.awaiting();
            // Its data is unknown until it has loaded, and a stock server would be wiped.
            let unread = facts.loading && facts.bundled.is_none();
            if repaired || unread || foreign || spared.contains(&address) {
                continue;
            }
            if paused {
                would.push(format!("{address} would be made to follow {}", self.group.master));
                continue;
            }
            // Clients are waiting on the old master. Demote it only once every sentinel can give them the new
            // address.
            let hands_over = switched.is_some_and(|f| f.cause.planned() && f.old_master == address);
            if hands_over && facts.bundled.is_some() && self.runtime.is_switch_propagating() {
                self.next_check = self.next_check.min(self.now + PROPAGATION_POLL);
                continue;
            }
            // A server that acts as master is demoted at once, regardless of `parallel-syncs`.
            let rogue = facts.is_master() && !facts.awaiting();
            let limited = switched.is_some() && stage.is_none() && !rogue;
            if limited && syncing >= self.group.settings.parallel_syncs {
                continue;
            }
            let was_wrong = facts.master.clone();
            let bundled = facts.bundled.is_some();
            let request = self.follow_request(facts);
            if !self.send_correction(&address, request) {
                continue;
            }
            if !bundled && rogue {
                self.runtime.demoted.insert(address.clone(), self.now);
            } else if !bundled {
                self.persist_role(&address);
            }
            if switched.is_some() && stage.is_none() {
                stages.push((address.clone(), Stage::Sent));
                syncing += 1;
            }
            let wrong = was_wrong.is_some_and(|master| master != self.group.master && master.port != 1);
            let handed_over = switched.is_some_and(|f| f.cause.planned() && f.old_master == address);
            // The command is repeated until the server follows, but the event is emitted once.
            if !self.runtime.corrected.insert(address.clone()) {
                continue;
            }
            if rogue && !handed_over {
                self.propose_event(&address, EventKind::ConvertToReplica, "");
            } else if switched.is_none() && wrong && !rogue {
                self.propose_event(&address, EventKind::FixReplicaConfig, "");
            }
        }
        if !would.is_empty() {
            self.held_back(&would.join(", "));
        }
        if let Some(failover) = switched {
            self.end_repointing(failover, stages, all_done);
        }
    }

    /// The command that makes this server a replica of the committed master.
    fn follow_request(&self, facts: &InstanceInfo) -> Request {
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
        let timeout = self.runtime.phase_age(self.now) > self.group.settings.failover_timeout();
        // After the failover ends, nothing would unpause the old master's clients.
        if all_done && self.runtime.is_switch_propagating() {
            self.next_check = self.next_check.min(self.now + PROPAGATION_POLL);
        } else if all_done || timeout {
            self.decisions.push(Decision::End { group, epoch, timeout: !all_done });
        }
    }

    /// Sends INFO unless one is outstanding.
    pub(crate) fn ensure_info_requested(&mut self, address: &Address) {
        let awaits = self.registry.get(address).is_some_and(|i| i.awaits(|r| *r == Request::Info));
        if !awaits {
            self.request_info(address);
        }
    }

    /// Counts replicas that were repointed in this failover, committed or not, and have not finished syncing.
    fn syncing_count(&self) -> usize {
        let began = self.runtime.attempt.as_ref().map(|attempt| attempt.since);
        let was_sent = |address: &Address| {
            self.runtime.corrections_sent_at.get(address).copied() >= began && began.is_some()
        };
        let done = |instance: &Instance| {
            let facts = instance.current();
            facts.is_some_and(|f| f.follows(&self.group.master) && f.link_up && !f.syncing)
        };
        let committed = |address: &Address| {
            self.group
                .failover
                .as_ref()
                .and_then(|f| f.stages.get(address))
                .is_some_and(|s| *s != Stage::Done)
        };
        let open = |address: &&Address| {
            let live = self.registry.get(address).filter(|i| !sdown::suspect(i, self.group, self.now));
            (was_sent(address) || committed(address)) && live.is_some_and(|i| !done(i))
        };
        self.group.replicas.iter().filter(open).count()
    }

    /// Sends a rate-limited corrective command followed by INFO. Returns whether it was sent.
    pub(crate) fn send_correction(&mut self, address: &Address, request: Request) -> bool {
        let interval = REPEAT_AFTER.max(self.round_trip(address) * 2);
        if let Some(at) =
            self.runtime.corrections_sent_at.get(address).map(|at| *at + interval).filter(|at| *at > self.now)
        {
            self.next_check = self.next_check.min(at);
            return false;
        }
        if !self.send(address, request) {
            return false;
        }
        self.runtime.corrections_sent_at.insert(address.clone(), self.now);
        self.request_info(address);
        self.next_check = self.next_check.min(self.now + interval);
        true
    }
}
