//! Reconfigures instances to match the ledger: sends a reconfirmed master its epoch, demotes a returning old
//! master, and repoints replicas, `parallel-syncs` at a time after a failover.
//!
//! Invariant: no replica is pointed at a master whose state differs from the ledger, because that could wipe
//! its data.

use super::client_drain::ClientDrain;
use super::persist_role::{may_be_master_again, persist_role};
use super::rogue_master::report_rogue_masters;
use crate::base::model::Address;
use crate::base::model::event::EventKind;
use crate::base::resp::Reply;
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::ledger::decision::{Decision, Stage};
use crate::sentinel::ledger::{Failover, Phase};
use crate::sentinel::monitor::info::{BundledRole, InstanceInfo};
use crate::sentinel::monitor::instances::Instance;
use crate::sentinel::monitor::request::Request;
use crate::sentinel::monitor::sdown;
use crate::sentinel::rule::{Corrections, GroupView, Output, PROPAGATION_POLL};
use std::collections::{BTreeMap, BTreeSet};

/// How long a failover waits for a repointed replica to connect, as in Redis Sentinel.
const CONNECT_LIMIT: Duration = Duration::from_secs(10);

/// The stages that a replica has reached since the committed one. Each produces an event.
fn new_stages(committed: Option<Stage>, follows_master: bool, done: bool) -> impl Iterator<Item = Stage> {
    let reached = [true, follows_master, done];
    let all = [Stage::Sent, Stage::InProgress, Stage::Done].into_iter().zip(reached);
    all.filter(move |(stage, reached)| follows_master && *reached && Some(*stage) > committed)
        .map(|(stage, _)| stage)
}

fn lacks_group_settings(view: &GroupView, info: &InstanceInfo) -> bool {
    let lacks_id = info.bundled.as_ref().is_some_and(|b| b.takes_group_id && b.group_id.is_none());
    let down_after_ms = info.bundled.as_ref().and_then(|b| b.down_after_ms);
    let outdated = down_after_ms.is_some_and(|ms| ms != view.group.settings.down_after_ms);
    outdated || (lacks_id && view.group.id.is_some())
}

/// Makes every other server of the group a replica of the committed master.
#[derive(Debug, Default)]
pub(crate) struct Reconciler {
    /// Demoted stock masters whose clients are still connected, with the time of demotion.
    demoted: BTreeMap<Address, Instant>,
    /// Old stock masters of planned switchovers, whose clients may still be reading replies.
    drains: BTreeMap<Address, ClientDrain>,
    /// Instances that were repointed at the master but do not follow it yet.
    corrected: BTreeSet<Address>,
}

impl Reconciler {
    /// Records that a switchover demoted this stock master, so that its clients are disconnected.
    pub(crate) fn note_demoted(&mut self, view: &GroupView, out: &mut Output, address: &Address) {
        self.demoted.insert(address.clone(), view.now);
        self.drains.extend(ClientDrain::begin(view, out, address).map(|drain| (address.clone(), drain)));
    }

    pub(crate) fn on_client_list(&mut self, address: &Address, reply: &Reply) {
        if let Some(drain) = self.drains.get_mut(address) {
            drain.on_client_list(reply);
        }
    }

    /// `phase_since`: when this leader began the current phase of the open failover, if there is one.
    pub(crate) fn tick(
        &mut self,
        view: &GroupView,
        out: &mut Output,
        corrections: &mut Corrections,
        phase_since: Option<Instant>,
    ) {
        if view.group.confirm || !view.master_matches_ledger() {
            return;
        }
        let switched = view.group.failover.as_ref().filter(|f| f.phase == Phase::Switched);
        let mut stages = Vec::new();
        let mut syncing = switched.map_or(0, |_| syncing_count(view, corrections, phase_since));
        let mut all_done = true;
        let paused = switched.is_none() && view.group.policy.pause.is_some();
        let mut held_actions = Vec::new();
        report_rogue_masters(view, out);
        for address in &view.group.replicas {
            let Some(replica) = view.registry.get(address) else { continue };
            let reachable = replica.ownership.is_ours() && !sdown::suspect(replica, view.group, view.now);
            let Some(info) = replica.current() else {
                all_done &= !reachable;
                continue;
            };
            // This is the master itself under another configured name. It cannot follow itself.
            if info.run_id == view.group.run_id {
                continue;
            }
            let stage = switched.and_then(|f| f.stages.get(address)).copied();
            let follows_master = info.follows(&view.group.master)
                && info
                    .bundled
                    .as_ref()
                    .is_none_or(|b| b.role == BundledRole::Replica && b.epoch == view.group.epoch);
            let done = follows_master && info.link_up && !info.syncing;
            let stuck = follows_master
                && (info.apply_error().is_some() || cannot_connect(view, corrections, phase_since, address));
            let foreign = view.standing(address).holds_foreign_data();
            if switched.is_some() {
                stages.extend(new_stages(stage, follows_master, done).map(|stage| (address.clone(), stage)));
                // A full sync to the standby site can take long, and an open failover blocks the next switchover.
                let syncs_remotely = follows_master && info.syncing && view.group.is_standby(address);
                all_done &= done || stuck || syncs_remotely || !reachable || foreign;
            }
            if follows_master {
                // Repeating the command gives the replica the group id and the current down-after.
                if lacks_group_settings(view, info) {
                    corrections.send(view, out, address, follow_request(view, address, info));
                }
                self.corrected.remove(address);
                self.finish_demotion(view, out, address);
                continue;
            }
            if view.bugs.strays_left_alone && (info.is_master() || info.awaiting()) {
                continue;
            }
            // A server in maintenance is left to the operator, unless it has no role.
            let in_maintenance =
                switched.is_none() && view.in_maintenance(address) && !info.awaiting() && !info.is_frozen();
            if in_maintenance || !view.standing(address).may_be_overwritten() {
                continue;
            }
            // A fenced or restarted server with the group's data has no manual change to preserve.
            let awaits_role =
                info.awaiting() && info.history.as_ref().is_some_and(|id| view.group.has_had(id));
            if paused && !info.is_frozen() && !awaits_role {
                held_actions.push(format!("{address} would be made a replica of {}", view.group.master));
                continue;
            }
            // Clients are waiting on the old master. Demote it only once every sentinel can give them the new
            // address.
            let hands_over = switched.is_some_and(|f| f.cause.planned() && f.old_master == *address);
            if hands_over && info.bundled.is_some() && view.switch_propagating {
                out.check_again_at(view.now + PROPAGATION_POLL);
                continue;
            }
            // A server that acts as master is demoted at once, regardless of `parallel-syncs`.
            let rogue = info.is_master() && !info.awaiting();
            let limited = switched.is_some()
                && stage.is_none()
                && !rogue
                && !is_needed_for_writes(view, info)
                && !view.group.is_standby(address);
            if limited && syncing >= view.group.settings.parallel_syncs {
                continue;
            }
            let previous_master = info.master.clone();
            let bundled = info.bundled.is_some();
            let request = follow_request(view, address, info);
            if !corrections.send(view, out, address, request) {
                continue;
            }
            // Clients were sent to a frozen master until the switch.
            let was_named = switched.is_some_and(|f| !f.cause.planned() && f.old_master == *address);
            if !bundled && rogue && hands_over {
                self.note_demoted(view, out, address);
            } else if !bundled && (rogue || was_named) {
                self.demoted.insert(address.clone(), view.now);
            } else if !bundled {
                persist_role(view, out, address);
            }
            if switched.is_some() && stage.is_none() {
                stages.push((address.clone(), Stage::Sent));
                syncing += usize::from(!view.group.was_slow(address) && !view.group.is_standby(address));
            }
            let wrong = previous_master.is_some_and(|master| master != view.group.master && master.port != 1);
            let handed_over = switched.is_some_and(|f| f.cause.planned() && f.old_master == *address);
            // The command is repeated until the server follows, but the event is emitted once.
            if !self.corrected.insert(address.clone()) {
                continue;
            }
            if rogue && !handed_over {
                out.propose_event(view, address, EventKind::ConvertToReplica, "");
            } else if switched.is_none() && wrong && !rogue {
                out.propose_event(view, address, EventKind::FixReplicaConfig, "");
            }
        }
        if !held_actions.is_empty() {
            out.held_back(view, &held_actions.join(", "));
        }
        if let Some(failover) = switched {
            end_repointing(view, out, phase_since, failover, stages, all_done);
        }
    }

    /// Disconnects the clients of a demoted master, which would otherwise keep getting READONLY. Waits until
    /// the server reports the replica role, so that it has answered the clients blocked by the pause. The
    /// file rewrite can wait too, because a server that restarts as an unelected master is demoted again.
    fn finish_demotion(&mut self, view: &GroupView, out: &mut Output, address: &Address) {
        let demoted_at = self.demoted.get(address).copied();
        let shows_role =
            |since| view.registry.get(address).and_then(|i| i.since(since)).is_some_and(|f| !f.is_master());
        if !demoted_at.map_or_else(|| self.drains.contains_key(address), shows_role) {
            return;
        }
        if self.drains.get_mut(address).is_none_or(|drain| drain.advance(view, out, address)) {
            if !out.send(view, address, Request::Disconnect { subscribers: false }) {
                return;
            }
            self.drains.remove(address);
        }
        if demoted_at.is_some()
            && self.drains.get(address).is_none_or(ClientDrain::has_list)
            && out.send(view, address, Request::Disconnect { subscribers: true })
            && persist_role(view, out, address)
        {
            self.demoted.remove(address);
        }
    }
}

/// Whether this replica of a synchronous group can resume with a partial sync. Writes wait for such a replica, so it
/// must not queue behind the full sync of another.
fn is_needed_for_writes(view: &GroupView, replica: &InstanceInfo) -> bool {
    !view.group.sync_set().durability.is_async()
        && replica.holds_data()
        && view.master_info().is_some_and(|master| replica.fork(view.group, master).is_none())
}

/// Sends a reconfirmed master its new epoch until INFO shows it.
pub(crate) fn confirm_master(view: &GroupView, out: &mut Output, corrections: &mut Corrections) {
    if !view.group.confirm {
        return;
    }
    let Some(info) = view.master_info() else { return };
    if info.run_id != view.group.run_id {
        return;
    }
    let master = &view.group.master;
    match &info.bundled {
        Some(b) if b.role == BundledRole::Master && b.epoch == view.group.epoch => {}
        Some(_) => {
            corrections.send(view, out, master, view.promote_request(master, view.group.epoch));
        }
        // A configuration file from before the last failover made it a replica of the previous master.
        None if !info.is_master() && may_be_master_again(view, info) => {
            promote_stock(view, out, corrections, master)
        }
        None => {}
    }
}

fn promote_stock(view: &GroupView, out: &mut Output, corrections: &mut Corrections, master: &Address) {
    if view.group.policy.pause.is_none() && corrections.send(view, out, master, Request::ReplicaOfNoOne) {
        persist_role(view, out, master);
    }
}

/// Restores a stock master that was frozen after its promotion, which can happen when an abandoned
/// connection still delivers its buffered commands. Only a fleet uses the freeze address, so undoing it
/// is safe.
pub(crate) fn unfreeze_master(view: &GroupView, out: &mut Output, corrections: &mut Corrections) {
    let Some(info) = view.master_info() else { return };
    if info.is_frozen() && info.run_id == view.group.run_id {
        // Also in maintenance: a switchover that was undone there must not leave the group without a master.
        let master = &view.group.master;
        if corrections.send(view, out, master, Request::ReplicaOfNoOne) {
            persist_role(view, out, master);
        }
    }
}

/// The command that makes this server a replica of the committed master.
fn follow_request(view: &GroupView, address: &Address, info: &InstanceInfo) -> Request {
    let master = view.group.master.clone();
    if info.bundled.is_none() {
        return Request::ReplicaOf { master };
    }
    // A master that is known to differ may lack any key of this server, so all its data counts as divergent. After a
    // switchover, the operator has chosen that master's data.
    let is_planned = view.group.failover.as_ref().is_some_and(|failover| failover.cause.planned());
    let fork = if view.group.differs(&master) && !view.group.differs(address) && !is_planned {
        info.history.clone().map(|history| (history, 0))
    } else {
        view.master_info().and_then(|shown| info.fork(view.group, shown))
    };
    Request::Follow {
        group: view.group.name.clone(),
        epoch: view.group.epoch,
        master,
        stock_master: !view.group.bundled,
        fork,
    }
}

fn end_repointing(
    view: &GroupView,
    out: &mut Output,
    phase_since: Option<Instant>,
    failover: &Failover,
    stages: Vec<(Address, Stage)>,
    all_done: bool,
) {
    let (group, epoch) = (view.group.name.clone(), failover.epoch);
    if !stages.is_empty() {
        out.propose(Decision::Repoint { group: group.clone(), epoch, stages });
    }
    let timeout = phase_since.map_or(Duration::ZERO, |since| view.now.since(since))
        > view.group.settings.failover_timeout();
    // After the failover ends, nothing would unpause the old master's clients.
    if all_done && view.switch_propagating {
        out.check_again_at(view.now + PROPAGATION_POLL);
    } else if all_done || timeout {
        out.propose(Decision::End { group, epoch, timeout: !all_done });
    }
}

/// Whether a repointed replica has failed to reach the new master. It would otherwise hold up the other replicas
/// and the end of the failover for the whole failover timeout.
fn cannot_connect(
    view: &GroupView,
    corrections: &Corrections,
    phase_since: Option<Instant>,
    address: &Address,
) -> bool {
    view.info(address).is_some_and(|info| !info.link_up && !info.syncing && !info.loading)
        && corrections.sent_at(address).max(phase_since).is_some_and(|at| view.now.since(at) > CONNECT_LIMIT)
        && view.master_info().is_some_and(|master| !master.lists(address))
}

/// Counts replicas that were repointed in this failover, committed or not, and have not finished syncing.
fn syncing_count(view: &GroupView, corrections: &Corrections, phase_since: Option<Instant>) -> usize {
    let was_sent = |address: &Address| corrections.sent_at(address) >= phase_since && phase_since.is_some();
    let done = |instance: &Instance| {
        let info = instance.current();
        info.is_some_and(|f| f.follows(&view.group.master) && f.link_up && !f.syncing)
    };
    let committed = |address: &Address| {
        view.group.failover.as_ref().and_then(|f| f.stages.get(address)).is_some_and(|s| *s != Stage::Done)
    };
    let open = |address: &&Address| {
        // A restarted server refuses the command until it has loaded its own files.
        if view.info(address).is_some_and(|info| info.loading && !info.follows(&view.group.master)) {
            return false;
        }
        let live = view.registry.get(address).filter(|i| !sdown::suspect(i, view.group, view.now));
        (was_sent(address) || committed(address))
            && live.is_some_and(|i| !done(i))
            && !cannot_connect(view, corrections, phase_since, address)
    };
    // A slow or distant server must not keep the new master waiting for its other replicas.
    view.group.local_replicas().filter(open).filter(|address| !view.group.was_slow(address)).count()
}
