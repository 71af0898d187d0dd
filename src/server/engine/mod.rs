//! The engine owns the components, runs commands, and passes each component's results to the others. No other
//! folder names [`Server`] or imports this one.

pub(super) mod admin;
mod admit;
pub(super) mod aof;
mod apply;
mod audit;
mod batch_time;
pub(super) mod blocking;
#[cfg(test)]
mod buffer_tests;
mod call;
pub(super) mod cluster;
pub(super) mod commands;
mod connections;
mod delayed_writes;
#[cfg(test)]
mod drill_tests;
pub(super) mod durability;
mod execute;
mod memory;
pub(super) mod moves;
pub(super) mod persistence;
mod propagate;
mod proxy;
mod read_records;
mod replay;
pub(super) mod replication;
mod role_loss;
mod roles;
mod schedule;
pub(super) mod scripts;
pub(super) mod shutdown;
mod startup;
pub(super) mod supervision;
pub(super) mod transaction;
mod verify;

use crate::base::config::server::oom::OomConfig;
use crate::base::stdx::time::{Instant, Now};
use crate::data::commands::Effects;
use crate::server::context::Context;
use crate::server::{self, Action, Gate, Input};
use std::sync::Arc;

pub struct Server {
    cx: Context,
    memory: server::memory::Memory,

    replication: server::replication::Replicator,
    supervisor: server::supervision::orders::Supervisor,
    drill_faults: server::supervision::orders::DrillFaults,
    readiness: server::supervision::readiness::ReadinessChecks,
    group_state: server::shared_state::GroupState,
    logged_orders: audit::LoggedOrders,

    persistence: server::persistence::Persistence,
    commits: server::durability::Commits,
    verification: server::admin::verify::Verification,
    shutdown: server::admin::shutdown::ShutdownState,

    cluster: server::cluster::Cluster,
    messages: server::proxied::messages::Messages,
    migrations: server::migrate::Migrations,

    blocking: server::blocking::Blocking,
    scripting: server::script::Scripting,
    functions: server::function::Functions,
    restore: server::restore::Restore,

    renames: server::pipeline::renames::Renames,
    transactions: server::pipeline::transaction::Transactions,
    propagation: server::pipeline::propagate::Propagation,
    /// Effects of the running command. Kept here to reuse the allocations.
    effects: Effects,
    process: server::admin::Process,
    config_applier: Option<Arc<dyn server::admin::config::ConfigApplier>>,
    next_cron: Instant,
    refusal_logged_at: Option<Instant>,
    sends_shared_bulks: bool,
    shared_bulk: Option<Box<crate::base::resp::encode::SharedBulk>>,
}

impl Server {
    /// The reply gate, which connections check before they flush.
    pub fn gate(&self) -> Arc<Gate> {
        self.cx.gate.clone()
    }

    pub(crate) fn config(&self) -> &crate::base::config::server::ServerConfig {
        &self.cx.config
    }

    pub(crate) fn requires_password(&self) -> bool {
        self.cx.hub.auth.is_required()
    }

    /// Sets the microsecond clock for TIME and MONITOR.
    pub(crate) fn set_wall_clock(&mut self, clock: fn() -> u64) {
        self.cx.metrics.set_wall_clock(clock);
    }

    pub fn handle(&mut self, now: Now, input: Input, actions: &mut Vec<Action>) {
        match input {
            Input::Tick => self.tick(now),
            Input::Memory { resident_bytes } => self.cx.metrics.stats.resident(resident_bytes),
            Input::Cpu { seconds, first_thread } => {
                (self.process.cpu_seconds, self.process.first_thread_seconds) = (seconds, first_thread);
            }
            Input::SnapshotPartWritten => {
                self.persistence.snapshot_part_written();
                self.persistence.tick_snapshot(&mut self.cx, &self.replication, now);
            }
            Input::SnapshotEnded { result } => self.snapshot_ended(now, result),
            Input::Terminate { by_interrupt } if self.scripting.is_busy() => {
                self.shutdown.defer_signal(by_interrupt);
                self.scripting.kill_for_shutdown();
            }
            Input::Terminate { by_interrupt } => self.terminate(now, by_interrupt),
            Input::Secrets(secrets) => self.apply_secrets(now, secrets),
            Input::Migrated { session, outcome } => self.migrated(now, session, outcome),
            Input::ReadinessChecked { logins, disk_fault, edited } => {
                self.readiness.finished(logins, disk_fault, edited)
            }
            Input::Log(event) => self.handle_aof_event(now, event),
            Input::Kept { ticket, result } => self.on_state_persisted(now, ticket, result),
            Input::DivergentKept { report, result } => {
                self.replication.divergent_kept(&mut self.cx, report, result)
            }
            Input::MapStored { cluster_id, layout } => self.cluster.on_map_stored(cluster_id, layout),
            Input::SharedStateStored { result } => self.group_state.on_stored(result),
            Input::Spill(id, event) => self.replication.on_spill_event(&mut self.cx, id, event),
            Input::Restore(event) => self.on_restore_event(now, event),
            Input::Link(event) => self.cluster.on_link_event(&mut self.cx, now, &event),
        }
        self.end_of_turn(now);
        actions.append(&mut self.cx.actions);
    }

    /// Takes the pending actions. For tests; the I/O layer receives them from `handle`.
    pub fn take_actions(&mut self) -> Vec<Action> {
        std::mem::take(&mut self.cx.actions)
    }

    /// Whether the event loop needs a wakeup: actions are pending, or a timer has moved earlier. Called once
    /// after every batch.
    pub fn take_wakeup(&mut self) -> bool {
        let earlier = std::mem::take(&mut self.blocking.needs_wakeup) || self.scripting.is_busy();
        earlier
            || !self.cx.actions.is_empty()
            || self.memory.is_evicting()
            || self.may_end_write_hold()
            || self.cluster.moves().needs_tick()
    }

    /// Inputs for the OOM score adjustment: its configuration, and whether this server is a replica.
    pub(crate) fn oom_standing(&self) -> (OomConfig, bool) {
        (self.cx.config.stock.oom, self.replication.is_replica())
    }

    /// Ends one engine turn: flushes the propagated commands to the AOF writer and the replicas' outboxes
    /// together.
    pub(crate) fn end_of_turn(&mut self, now: Now) {
        self.start_committed_migrations(now);
        if self.group_state.has_requests() {
            self.advance_acl_changes(now);
        }
        if self.cx.hub.takes_leave() {
            self.disconnect_clients(now);
        }
        if self.cx.config.cluster.enabled {
            self.end_cluster_turn(now);
        }
        if self.replication.has_timestamps() && !self.scripting.is_busy() {
            let is_held = self.stream_is_held() || self.persistence.is_loading();
            self.replication.end_timestamp_turn(&self.cx, now, is_held, |it| self.cluster.owned_slots(it));
        }
        self.cx.hub.broadcast_changes();
        self.end_message_turn(now);
        self.flush_log(now);
        self.replication.flush(now);
        self.end_commit_turn(now);
        self.save_after_flush(now);
        if self.cx.keyspace.has_garbage() {
            let garbage = self.cx.keyspace.take_garbage();
            self.cx.actions.push(Action::Free(garbage));
        }
    }
}
