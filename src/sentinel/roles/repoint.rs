//! The last step of a failover, and the repair of a misconfigured replica: points every server that the table wants as
//! a replica at the master. After a failover, those that need a full sync take turns, `parallel-syncs` at a time. Their
//! progress is committed, and the failover ends when no replica is awaited any more.

use super::sender::RoleSender;
use super::table::{RoleTable, Untouched, has_handed_over, has_working_master, switched_failover};
use super::wanted::{Wanted, follows_master, was_failed_over};
use crate::base::model::Address;
use crate::base::model::event::EventKind;
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::ledger::Failover;
use crate::sentinel::ledger::decision::{Decision, Stage};
use crate::sentinel::monitor::info::InstanceInfo;
use crate::sentinel::monitor::instances::Instance;
use crate::sentinel::monitor::sdown;
use crate::sentinel::replicas::rogue_master::report_rogue_masters;
use crate::sentinel::rule::{GroupView, Output};
use std::collections::BTreeSet;

/// How long a failover waits for a repointed replica to connect, as in Redis Sentinel.
const CONNECT_LIMIT: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(crate) struct Repointer {
    /// The servers that were pointed at the master but do not follow it yet.
    reported: BTreeSet<Address>,
}

impl Repointer {
    /// `phase_since`: when this leader began the current phase of the open failover, if there is one.
    pub(crate) fn tick(
        &mut self,
        table: &RoleTable,
        out: &mut Output,
        roles: &mut RoleSender,
        phase_since: Option<Instant>,
    ) {
        let view = table.view;
        if !has_working_master(view) {
            return;
        }
        report_rogue_masters(view, out);
        let mut progress = switched_failover(view).map(|it| Progress::new(view, roles, it, phase_since));
        let mut held_actions = Vec::new();
        for address in &view.group.replicas {
            if let Some(progress) = &mut progress {
                progress.observe(view, roles, address);
            }
            let Some(info) = view.info(address) else { continue };
            match table.wanted(address) {
                Ok(Wanted::Replica) if follows_master(view, info) => {
                    roles.correct(view, out, address, &Wanted::Replica);
                    roles.demotions.advance(view, out, address);
                    self.reported.remove(address);
                }
                Ok(Wanted::Replica) => {
                    let has_turn = progress.as_ref().is_none_or(|it| it.has_turn(view, address, info));
                    if has_turn && roles.correct(view, out, address, &Wanted::Replica) {
                        progress.iter_mut().for_each(|progress| progress.note_sent(view, address));
                        self.report(view, out, address, info);
                    }
                }
                Err(Untouched::ProtectedData) if was_failed_over(view, address) => {
                    roles.demotions.disconnect_while_loading(view, out, address, info);
                }
                Err(Untouched::GroupInMaintenance) => {
                    held_actions.push(format!("{address} would be made a replica of {}", view.group.master));
                }
                _ => {}
            }
        }
        if !held_actions.is_empty() {
            out.held_back(view, &held_actions.join(", "));
        }
        if let Some(progress) = progress {
            progress.commit(view, out);
        }
    }

    /// The command is repeated until the server follows, but its event is emitted once.
    fn report(&mut self, view: &GroupView, out: &mut Output, address: &Address, info: &InstanceInfo) {
        if !self.reported.insert(address.clone()) {
            return;
        }
        let had_other_master =
            info.master.as_ref().is_some_and(|at| *at != view.group.master && at.port != 1);
        if acts_as_master(info) {
            if !has_handed_over(view, address) {
                out.propose_event(view, address, EventKind::ConvertToReplica, "");
            }
        } else if had_other_master && switched_failover(view).is_none() {
            out.propose_event(view, address, EventKind::FixReplicaConfig, "");
        }
    }
}

/// How far the replicas of a switched failover are, as of one check.
struct Progress<'a> {
    failover: &'a Failover,
    phase_since: Option<Instant>,
    /// The stages that replicas have reached since the committed ones. Each produces an event.
    new_stages: Vec<(Address, Stage)>,
    /// The replicas that count against `parallel-syncs`.
    syncing: usize,
    awaits_replica: bool,
}

impl<'a> Progress<'a> {
    fn new(
        view: &GroupView,
        roles: &RoleSender,
        failover: &'a Failover,
        phase_since: Option<Instant>,
    ) -> Self {
        let progress =
            Progress { failover, phase_since, new_stages: Vec::new(), syncing: 0, awaits_replica: false };
        let is_counted = |at: &&Address| takes_a_turn(view, at) && progress.is_syncing(view, roles, at);
        let syncing = view.group.replicas.iter().filter(is_counted).count();
        Progress { syncing, ..progress }
    }

    fn observe(&mut self, view: &GroupView, roles: &RoleSender, address: &Address) {
        let Some(replica) = view.registry.get(address) else { return };
        let is_reachable = replica.ownership.is_ours() && !sdown::suspect(replica, view.group, view.now);
        let Some(info) = replica.current_info() else {
            self.awaits_replica |= is_reachable;
            return;
        };
        if info.run_id == view.group.run_id {
            return;
        }
        let follows = follows_master(view, info);
        let is_done = follows && info.link_up && !info.syncing;
        let committed = self.failover.stages.get(address).copied();
        for (stage, is_reached) in
            [(Stage::Sent, follows), (Stage::InProgress, follows), (Stage::Done, is_done)]
        {
            if is_reached && Some(stage) > committed {
                self.new_stages.push((address.clone(), stage));
            }
        }
        let is_stuck = follows && (info.apply_error().is_some() || self.cannot_connect(view, roles, address));
        // A full sync to the standby site can take long, and an open failover blocks the next switchover.
        let syncs_remotely = follows && info.syncing && view.group.is_standby(address);
        let is_given_up = is_stuck || syncs_remotely || view.standing(address).holds_foreign_data();
        self.awaits_replica |= is_reachable && !is_done && !is_given_up;
    }

    fn has_turn(&self, view: &GroupView, address: &Address, info: &InstanceInfo) -> bool {
        self.syncing < view.group.settings.parallel_syncs
            || self.failover.stages.contains_key(address)
            || acts_as_master(info)
            || can_resume(view, info)
            || view.group.is_standby(address)
    }

    fn note_sent(&mut self, view: &GroupView, address: &Address) {
        if !self.failover.stages.contains_key(address) {
            self.new_stages.push((address.clone(), Stage::Sent));
            self.syncing += usize::from(takes_a_turn(view, address));
        }
    }

    fn commit(self, view: &GroupView, out: &mut Output) {
        let (group, epoch) = (view.group.name.clone(), self.failover.epoch);
        if !self.new_stages.is_empty() {
            out.propose(Decision::Repoint { group: group.clone(), epoch, stages: self.new_stages });
        }
        let is_late = self
            .phase_since
            .is_some_and(|since| view.now.since(since) > view.group.settings.failover_timeout());
        // After the failover ends, nothing would unpause the old master's clients.
        let can_end = if self.awaits_replica { is_late } else { !view.switch_propagating };
        if can_end {
            out.propose(Decision::End { group, epoch, timeout: self.awaits_replica });
        }
    }

    /// Whether a repointed replica has failed to reach the new master. It would otherwise hold up the other replicas
    /// and the end of the failover for the whole failover timeout.
    fn cannot_connect(&self, view: &GroupView, roles: &RoleSender, address: &Address) -> bool {
        let repointed_at = roles.corrected_at(address).max(self.phase_since);
        view.info(address).is_some_and(|info| !info.link_up && !info.syncing && !info.loading)
            && repointed_at.is_some_and(|at| view.now.since(at) > CONNECT_LIMIT)
            && view.master_info().is_some_and(|master| !master.lists(address))
    }

    /// Whether this replica was repointed in this failover, committed or not, and has not finished syncing.
    fn is_syncing(&self, view: &GroupView, roles: &RoleSender, address: &Address) -> bool {
        let master = &view.group.master;
        // A restarted server refuses the command until it has loaded its own files.
        if view.info(address).is_some_and(|info| info.loading && !info.follows(master)) {
            return false;
        }
        let was_sent = self.phase_since.is_some() && roles.corrected_at(address) >= self.phase_since;
        let is_committed = self.failover.stages.get(address).is_some_and(|stage| *stage != Stage::Done);
        let is_done = |replica: &Instance| {
            replica.current_info().is_some_and(|it| it.follows(master) && it.link_up && !it.syncing)
        };
        let live =
            view.registry.get(address).filter(|replica| !sdown::suspect(replica, view.group, view.now));
        (was_sent || is_committed)
            && live.is_some_and(|replica| !is_done(replica))
            && !self.cannot_connect(view, roles, address)
    }
}

fn acts_as_master(info: &InstanceInfo) -> bool {
    info.is_master() && !info.awaiting()
}

/// A slow or distant server must not keep the new master waiting for its other replicas.
fn takes_a_turn(view: &GroupView, address: &Address) -> bool {
    !view.group.was_slow(address) && !view.group.is_standby(address)
}

/// Whether this replica needs only a partial sync. Writes may be waiting for it, in a synchronous group or under
/// `min-replicas-to-write`, so it must not queue behind the full sync of another.
fn can_resume(view: &GroupView, replica: &InstanceInfo) -> bool {
    replica.holds_data()
        && replica.completed_sync()
        && view.master_info().is_some_and(|master| {
            replica.fork(view.group, master).is_none() && master.backlog_start <= Some(replica.offset)
        })
}
