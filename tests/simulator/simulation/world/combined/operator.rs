//! The operator of a combined world, and what each command promises or gives up.

use super::environment::Damage;
use crate::simulation::adapter;
use crate::simulation::checkers::Checkers;
use crate::simulation::cluster::{CLUSTER, group_name, group_named};
use crate::simulation::combined::features::Feature;
use crate::simulation::combined::{Count, Exemption};
use crate::simulation::durability::draw::SETTINGS;
use crate::simulation::process::{Persistence, Process};
use crate::simulation::schedule::{Fault, Kind};
use crate::simulation::world::{GROUP, MS, World};
use std::collections::{BTreeMap, BTreeSet};
use vedette::base::model::Durability;
use vedette::base::model::event::{Event, EventKind};
use vedette::base::session::SessionId;
use vedette::sentinel::{Identity, recovery};

/// The size of a `switchover` line that adds FORCE.
pub(super) const FORCE: i64 = 2;
/// The sentinels act on a command within this time, or not at all.
const COMMAND_US: u64 = 1_000 * MS;
/// The option of `wipe` that does not wait for other sentinels to rejoin.
pub(super) const AT_ONCE: i64 = 2;

#[derive(Default)]
pub(super) struct Operator {
    /// Since when every acknowledgement counts as a confirmation.
    pub(super) synchronous_since_us: Option<u64>,
    /// Commands that select a synchronous mode, and were sent while no `async` could still take effect.
    raising: BTreeSet<SessionId>,
    /// Commands that select `async` and have not got an OK.
    lowering: BTreeSet<SessionId>,
    commands_sent: u64,
    loss_accepted_us: u64,
    /// Groups that have not had a single master since a forced failover.
    pub(super) forced: BTreeSet<usize>,
    /// By group with a forced request, whether the operator has named the new master.
    force_requests: BTreeMap<usize, bool>,
    /// The printed commands that await their reply.
    pub(super) remedies: BTreeMap<SessionId, String>,
    pub(super) has_requested_removal: bool,
    pub(super) removed: BTreeSet<usize>,
    /// Servers that got SIGTERM, and how long each will stay down.
    pub(super) stopping: BTreeMap<usize, u64>,
    pub(super) retirement: Option<super::retirement::Retirement>,
    /// Shards that were given up.
    pub(super) abandoned: BTreeSet<usize>,
    pub(super) has_replaced_fleet: bool,
}

impl Operator {
    pub(super) fn new(mode: Durability) -> Self {
        Operator { synchronous_since_us: (mode != Durability::Async).then_some(0), ..Operator::default() }
    }
}

impl World {
    pub(super) fn operator_state(&mut self) -> &mut Operator {
        &mut self.combined_mut().operator
    }

    /// Returns whether the line is fully handled.
    pub(super) fn run_operator_action(&mut self, fault: &Fault, node: Option<usize>) -> bool {
        let (for_us, group) = (fault.for_ms * MS, self.group_for_fault(node));
        let running = node.filter(|node| self.nodes[*node].node.alive && !self.nodes[*node].paused);
        match (fault.kind, running) {
            (Kind::SetDurability, _) => self.set_durability(SETTINGS[fault.size as usize % SETTINGS.len()]),
            (Kind::Terminate, Some(node)) => {
                self.note(format!("operator: SIGTERM to {}", self.nodes[node].node.address));
                self.operator_state().stopping.insert(node, for_us);
                self.at_process(node, Process::terminate);
            }
            (Kind::Save, Some(node)) => self.save(node),
            (Kind::Restore, _) if self.has_feature(Feature::Restore) => self.begin_atomic_restore(),
            (Kind::Restore, Some(node)) => self.restore_backup(node),
            (Kind::Retire, Some(node)) => self.retire(node, for_us),
            // A fleet needs much of a short run to form, so a second replacement would leave little to check.
            (Kind::Reinstall | Kind::Recover, _) if self.combined().operator.has_replaced_fleet => {}
            (Kind::Reinstall, _) => self.replace_fleet(None, for_us),
            (Kind::Recover, _) => self.replace_fleet(self.resolve_target(fault.who), for_us),
            (Kind::Switchover, _) if fault.size == FORCE => {
                // A master selects only the group.
                self.request_force(group, node.is_some_and(|node| node != self.committed_master_for(node)));
                return false;
            }
            (Kind::Reset, _) => {
                let operator = self.operator_state();
                operator.has_requested_removal = true;
                operator.retirement = None;
                return false;
            }
            _ => return false,
        }
        true
    }

    pub(super) fn next_session(&mut self) -> SessionId {
        self.operator_state().commands_sent += 1;
        // Commands whose reply is ignored use session 1.
        self.operator_state().commands_sent + 1
    }

    pub(super) fn submit(&mut self, session: SessionId, text: &str) -> bool {
        let Some((via, command)) = self.parse_at_sentinel(text) else { return false };
        self.propose(via, session, &command);
        true
    }

    fn set_durability(&mut self, (option, value): (&str, &str)) {
        let session = self.next_session();
        let operator = self.operator_state();
        if value == "async" {
            operator.synchronous_since_us = None;
            operator.raising.clear();
            operator.lowering.insert(session);
        } else if option == "durability" && operator.lowering.is_empty() {
            operator.raising.insert(session);
        }
        let target = if self.cluster().plan.shards > 0 {
            format!("CLUSTER SET {CLUSTER}")
        } else {
            format!("SET {GROUP}")
        };
        if !self.submit(session, &format!("SENTINEL {target} {option} {value}")) {
            self.operator_state().lowering.remove(&session);
        }
    }

    pub(in crate::simulation::world) fn on_operator_reply(&mut self, session: SessionId, reply: &[u8]) {
        if !self.is_combined() {
            return;
        }
        self.check_remedy_reply(session, reply);
        if !reply.starts_with(b"+OK") {
            return;
        }
        let now_us = self.now_us;
        let operator = self.operator_state();
        operator.lowering.remove(&session);
        if let Some(retirement) = &mut operator.retirement {
            retirement.on_ok(session);
        }
        if operator.raising.remove(&session) {
            operator.synchronous_since_us.get_or_insert(now_us);
        }
    }

    pub(super) fn request_force(&mut self, group: usize, names_master: bool) {
        let operator = self.operator_state();
        let is_still_named = operator.forced.contains(&group) && operator.force_requests[&group];
        operator.force_requests.insert(group, names_master || is_still_named);
        self.begin_forced_failover(group);
    }

    /// Does nothing unless the operator has asked for one.
    fn begin_forced_failover(&mut self, group: usize) {
        let Some(&is_master_named) = self.operator_state().force_requests.get(&group) else { return };
        self.operator_state().loss_accepted_us = self.now_us;
        self.operator_state().forced.insert(group);
        self.checker().begin_accepted_loss(group, Exemption::ForcedFailover);
        if is_master_named {
            self.checker().accept_any_loss(group);
        }
    }

    pub(super) fn end_accepted_losses(&mut self) {
        for group in 0..self.group_count() {
            if self.combined().checker.accepts_loss(group)
                && self.now_us > self.combined().operator.loss_accepted_us + COMMAND_US
                && let Some(master) = self.sole_master(group)
            {
                self.note(format!("--- {} is checked again ---", group_name(group)));
                let on_master = self.writes_in_memory(master);
                self.checker().end_accepted_loss(group, &on_master);
                self.operator_state().forced.remove(&group);
            }
        }
    }

    /// Events only tell when a command takes effect or a failover begins.
    pub(in crate::simulation::world) fn on_combined_event(&mut self, event: &Event) {
        let Some(group) = group_named(&event.group) else { return };
        match (event.kind, event.instance.as_ref().and_then(|address| self.last_node_at(address))) {
            (EventKind::TryFailover, _) if event.detail("cause") == Some("forced") => {
                self.begin_forced_failover(group)
            }
            (EventKind::TryFailover, _) => self.exempt_unreported_stock_copies(),
            (EventKind::ReplicaGone, Some(node)) if self.combined().operator.has_requested_removal => {
                self.destroy_copies(node, Exemption::RemovedServer, |world| {
                    world.operator_state().removed.insert(node);
                    world.combined_mut().reach.forget(node);
                });
            }
            (EventKind::Replica | EventKind::SwitchMaster | EventKind::Reconfirmed, Some(node)) => {
                if event.kind == EventKind::Reconfirmed {
                    self.give_up_unreachable_copies(group);
                    self.exempt_undiscovered_restore(node);
                }
                self.operator_state().removed.remove(&node);
            }
            _ => {}
        }
        self.track_attempt(group, event);
    }

    /// A clean exit excuses a loss only if the server cannot save.
    pub(in crate::simulation::world) fn on_process_exit(&mut self, node: usize) {
        if !self.is_combined() {
            self.kill_node(node, true);
            return self.restart_later(self.node_host(node), 100 * MS);
        }
        let down_us = self.operator_state().stopping.remove(&node).unwrap_or(0);
        if self.combined().plan.persistence == Persistence::None || self.nodes[node].node.disk_full {
            return self.crash(node, Damage::None, down_us);
        }
        self.record_clean_exit(node);
        self.kill_node(node, true);
        self.restart_later(self.node_host(node), down_us);
    }

    fn save(&mut self, node: usize) {
        let has_aof = self.combined().plan.persistence == Persistence::AppendOnly;
        if self.combined().plan.persistence != Persistence::None {
            self.back_up_directory(node);
            self.query_process(node, &[if has_aof { "BGREWRITEAOF" } else { "BGSAVE" }]);
            self.at_process(node, Process::tick);
        }
    }

    /// Like `vedette restore` with stock servers, deletes all keys and writes those of a backup, here the older half.
    fn restore_backup(&mut self, node: usize) {
        let before = self.writes_in_memory(node);
        self.query_process(node, &["FLUSHALL"]);
        self.observe_features(node);
        let deleted: Vec<u64> = before.without(&self.writes_in_memory(node)).collect();
        self.note(format!(
            "operator: a restore deletes {} keys of {}",
            deleted.len(),
            self.nodes[node].node.address
        ));
        deleted.iter().for_each(|id| self.checker().exempt(*id, Exemption::Deleted));
        for id in &deleted[..deleted.len() / 2] {
            self.query_process(node, &["SET", &self.key_of_write(*id), "v"]);
        }
        self.at_process(node, Process::tick);
    }

    /// All sentinels lose their directories, except that `vedette recover` runs on the survivor, if there is one.
    pub(in crate::simulation::world) fn replace_fleet(&mut self, survivor: Option<usize>, down_us: u64) {
        if self.checkers.failed() {
            return;
        }
        if survivor.is_some_and(|survivor| !self.recover_sentinel(survivor, down_us / 2)) {
            return;
        }
        for index in (0..self.sentinels.len()).filter(|index| Some(*index) != survivor) {
            self.wipe(index, AT_ONCE, down_us);
        }
        self.joining.lingering.clear();
        self.joining.survivor = survivor;
        // Terms, log indexes and event IDs start again.
        let Checkers { failovers, switchovers, violations, .. } =
            std::mem::replace(&mut self.checkers, Checkers::new(&self.plan));
        (self.checkers.failovers, self.checkers.switchovers) = (failovers, switchovers);
        self.checkers.violations = violations;
        self.checkers.allows_event_gap = survivor.is_some();
        self.cluster_mut().checker.replace_fleet();
        if !self.is_combined() {
            return;
        }
        self.interrupt_restore();
        self.forget_servers();
        if survivor.is_none() {
            let orphaned = std::mem::take(&mut self.combined_mut().pager.open);
            self.checker().counts.increase(Count::OrphanedAlerts, orphaned.len() as u64);
        }
        let is_mode_in_file = self.combined().plan.mode != Durability::Async;
        let operator = self.operator_state();
        operator.has_replaced_fleet = true;
        operator.retirement = None;
        // The operator has discarded the settings that were made at run time.
        if !is_mode_in_file || operator.synchronous_since_us != Some(0) {
            operator.synchronous_since_us = None;
        }
    }

    /// The sentinels have lost what they knew of the servers.
    pub(super) fn forget_servers(&mut self) {
        self.combined_mut().discovered.clear();
        let now_us = self.now_us;
        self.combined_mut().reach.start_again(now_us);
        self.unsettle_groups();
    }

    /// Returns false if the sentinel has no state to recover from.
    fn recover_sentinel(&mut self, index: usize, down_us: u64) -> bool {
        let identity = Identity {
            uuid: self.joining.uuid(index),
            run_id: adapter::run_id(index, self.sentinels[index].life),
        };
        let (stored, nonce) = (self.sentinels[index].disk.stored.clone(), self.rng.u32(..));
        let Ok(plan) = recovery::plan(&self.config(index), identity, stored, self.sentinel_now(index), nonce)
        else {
            return false;
        };
        self.note(format!("operator: vedette recover on s{}", index + 1));
        self.replace_process(index, down_us);
        let stored = &mut self.sentinels[index].disk.stored;
        *stored = Default::default();
        adapter::persist(stored, plan.persist, &self.plan.shell_bugs);
        if self.is_combined() {
            (0..self.group_count())
                .for_each(|group| self.checker().begin_accepted_loss(group, Exemption::Recovery));
            self.operator_state().loss_accepted_us = self.now_us + down_us;
        }
        true
    }
}
