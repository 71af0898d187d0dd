//! Atomic slot moves. The slot map starts and ends every attempt; a server never changes a slot's owner itself.
//!
//! `export` is the source: `copy` reads the slots and `send_queue` holds the stream. `import` is the
//! target: `handshake` accepts the attempt and `apply` checks its commands. `protocol` defines the messages.
//! `save` puts the keys on the target's disk, and `retention` delays their deletion on the source.
//! This file connects them to the rest of the server.
//!
//! Commands, link events and maps only record what happened. The work is done in the engine's tick, which
//! never runs inside a transaction or a script, so a slot copy or a freeze cannot split either.

pub(crate) mod apply;
mod catch_up;
mod copy;
mod estimate;
mod export;
mod handshake;
mod import;
mod protocol;
mod retention;
mod save;
mod send_queue;

use super::link::LinkEvent;
use crate::base::model::GroupId;
use crate::base::model::cluster::{ExportPhase, ExportReport, MoveAttempt, SlotSet, key_slot};
use crate::base::model::info::InfoWriter;
use crate::base::stdx::buffer::BufferKind;
use crate::base::stdx::time::{Instant, Now};
use crate::data::commands::CommandError;
use crate::server::Level;
use crate::server::cluster::Cluster;
use crate::server::context::Context;
use crate::server::replication::Replicator;
pub(crate) use copy::count_keys;
pub(crate) use export::ExportInput;
use export::{Export, HoldPoint};
pub(crate) use handshake::{Handshake, MoveRequest};
pub(crate) use import::{Import, Record};
pub(crate) use protocol::{Failure, Response};
pub(crate) use save::{SaveProgress, is_save_record};

/// Tells the sentinels to read the outcome of an export.
pub(crate) const MOVE_CHANGED: &[u8] = b">1\r\n$20\r\nvedette-move-changed\r\n";

#[derive(Default)]
pub(crate) struct Moves {
    /// Both are kept for as long as the map lists their attempt, even after a failure, so that an attempt runs
    /// only once.
    export: Option<Box<Export>>,
    import: Option<Box<Import>>,
    /// Whether this process had a confirmed map before the current one.
    had_confirmed_map: bool,
    /// Whether the sentinels have been told the outcome of the export.
    is_outcome_pushed: bool,
    /// Whether the slots of the attempt are the server's waiting slots.
    holds_commands: bool,
    is_step_due: bool,
    /// Until then, the keys of an earlier import may still be waiting to be freed.
    freeing_until: Instant,
    hold_point: Option<HoldPoint>,
    stats: Stats,
    pub(super) retention: retention::Retention,
}

#[derive(Default)]
struct Stats {
    exports: Outcomes,
    imports: Outcomes,
    /// Without the running export.
    bytes_sent: u64,
    bytes_received: u64,
}

#[derive(Default)]
struct Outcomes {
    committed: u64,
    aborted: u64,
}

impl Moves {
    /// The attempt of which this server has received every key.
    pub(crate) fn confirmed_import(&self) -> Option<u64> {
        self.import.as_ref().filter(|import| import.is_confirmed()).map(|import| import.attempt.attempt)
    }

    /// Whether this session carries the keys of a move to this server.
    pub(crate) fn is_import_session(&self, session: crate::base::session::SessionId) -> bool {
        self.import.as_ref().is_some_and(|import| import.is_session(session))
    }

    #[inline]
    pub(crate) fn is_active(&self) -> bool {
        self.export.is_some() || self.import.is_some()
    }

    fn frozen_slots(&self) -> SlotSet {
        self.export
            .as_ref()
            .filter(|export| export.is_frozen())
            .map(|export| export.attempt.slots.clone())
            .unwrap_or_default()
    }

    /// Whether the last batch left work for the next tick.
    #[inline]
    pub(crate) fn needs_tick(&self) -> bool {
        self.is_step_due
            || self.export.as_ref().is_some_and(|export| export.needs_step() || export.awaits_commit())
            || self.import.as_ref().is_some_and(|import| import.has_barrier())
    }

    pub(crate) fn next_wakeup(&self, now: Instant) -> Option<Instant> {
        let attempt = match (&self.export, &self.import) {
            _ if self.is_step_due => Some(now),
            (Some(export), _) if export.needs_step() => Some(now),
            (Some(export), _) => export.next_wakeup(now, self.hold_point),
            (None, Some(import)) => import.next_wakeup(now),
            (None, None) => None,
        };
        attempt.into_iter().chain(self.retention.due).min()
    }

    pub(super) fn on_link_event(&mut self, now: Instant, event: &LinkEvent) {
        self.retention.on_link_event(event);
        if let Some(export) = self.export.as_mut().filter(|export| export.owns_link(event.link())) {
            self.is_step_due |= !matches!(event, LinkEvent::Written { .. });
            export.on_link_event(now, event);
        }
    }

    pub(crate) fn write_info(&self, cx: &Context, out: &mut InfoWriter) {
        let Stats { exports, imports, bytes_sent, bytes_received } = &self.stats;
        let running_bytes = self.export.as_ref().map_or(0, |export| export.report().bytes_sent);
        out.field("cluster_exports_committed", exports.committed)
            .field("cluster_exports_aborted", exports.aborted)
            .field("cluster_imports_committed", imports.committed)
            .field("cluster_imports_aborted", imports.aborted)
            .field("cluster_move_bytes_sent", bytes_sent + running_bytes)
            .field("cluster_move_bytes_received", bytes_received)
            .field("cluster_move_buffer_bytes", cx.buffers.bytes_of(BufferKind::SlotMove));
    }
}

impl Cluster {
    /// Call it when a script enters the cache.
    pub(crate) fn on_script_cached(&mut self, text: &[u8], is_evictable: bool) {
        if let Some(export) = &mut self.moves.export {
            export.forward_script(text, is_evictable);
        }
    }

    /// `DEBUG CLUSTER-HOLD-MOVE`.
    pub(crate) fn set_hold_point(&mut self, name: &[u8]) -> Result<(), CommandError> {
        self.moves.hold_point = match name.to_ascii_lowercase().as_slice() {
            b"connecting" => Some(HoldPoint::Connecting),
            b"copying" => Some(HoldPoint::Copying),
            b"streaming" => Some(HoldPoint::Streaming),
            b"frozen" => Some(HoldPoint::Frozen),
            b"sealed" => Some(HoldPoint::Sealed),
            b"off" => None,
            _ => return Err("ERR expected connecting, copying, streaming, frozen, sealed or off".into()),
        };
        self.moves.is_step_due = true;
        Ok(())
    }

    /// The progress of the attempt of which this master is the source.
    pub(crate) fn export_report(&self, replication: &Replicator) -> Option<ExportReport> {
        self.master_topology(replication)?;
        self.moves.export.as_ref().map(|export| export.report())
    }

    /// Starts and ends attempts after a change of the map, the role or the epoch. Returns whether the waiting slots
    /// have changed.
    pub(crate) fn update_moves(&mut self, cx: &mut Context, replication: &Replicator, now: Now) -> bool {
        self.moves.retention.update(now.mono, self.topology.as_ref());
        self.moves.is_step_due |= self.moves.retention.due.is_some();
        let topology = self.topology.as_ref().filter(|topology| topology.is_confirmed());
        let had_map = std::mem::replace(&mut self.moves.had_confirmed_map, topology.is_some());
        let listed = topology.and_then(|topology| Some((&topology.map().id, topology.own_move()?)));
        // Takes over a new rate or quorum, and returns whether the attempt has ended.
        let refresh = |cluster_id: &GroupId, own: &mut MoveAttempt| {
            let same = listed.filter(|(id, listed)| {
                (*id, listed.attempt, &listed.slots, &listed.target)
                    == (cluster_id, own.attempt, &own.slots, &own.target)
            });
            same.map(|(_, listed)| (own.rate, own.acks) = (listed.rate, listed.acks)).is_none()
        };
        let moves = &mut self.moves;
        let ended_export = moves.export.take_if(|export| refresh(&export.cluster_id, &mut export.attempt));
        let ended_import = moves.import.take_if(|import| refresh(&import.cluster_id, &mut import.attempt));
        let has_ended = ended_export.is_some() || ended_import.is_some();
        if let Some(export) = ended_export {
            self.end_export(cx, replication, *export);
        }
        if let Some(import) = ended_import {
            self.end_import(cx, now, *import);
        }
        if self.master_topology(replication).is_none() {
            self.fail_moves(cx, "lost the master role");
        }
        if self.moves.export.is_none() {
            self.begin_export(cx, replication, now, had_map);
        }
        if let Some(export) =
            self.moves.export.as_mut().filter(|export| matches!(export.phase(), ExportPhase::Failed))
        {
            export.close(cx);
        }
        self.moves.is_step_due |= self.moves.is_active();
        cx.keyspace.set_frozen_slots(self.moves.frozen_slots());
        self.update_waiting_slots(replication, has_ended)
    }

    fn begin_export(&mut self, cx: &mut Context, replication: &Replicator, now: Now, had_map: bool) {
        let Some(topology) = self.confirmed_topology() else {
            return;
        };
        let own_name = topology.own_shard().map(|shard| &shard.name);
        let Some(attempt) = topology.own_move().filter(|attempt| Some(&attempt.source) == own_name) else {
            return;
        };
        let Some(target) = topology.map().shard(&attempt.target) else { return };
        let keys = count_keys(&cx.keyspace, &attempt.slots);
        let MoveAttempt { attempt: number, slots, .. } = attempt;
        let line = format!(
            "slot move attempt {number}: exporting slots {slots} ({keys} keys) to shard {}",
            target.name
        );
        let mut export = Export::new(
            now.mono,
            topology.map().id.clone(),
            attempt.clone(),
            target.master.address.clone(),
            keys,
            &cx.buffers,
        );
        if self.master_topology(replication).is_none() {
            export.freeze_and_fail("the source was not master when the attempt began");
        } else if !had_map {
            export.freeze_and_fail(
                "the source got its first slot map after the attempt began, as after a restart",
            );
        } else {
            cx.log(Level::Info, line);
        }
        self.moves.export = Some(Box::new(export));
        self.moves.is_outcome_pushed = false;
    }

    fn end_export(&mut self, cx: &mut Context, replication: &Replicator, mut export: Export) {
        export.close(cx);
        let report = export.report();
        self.moves.stats.bytes_sent += report.bytes_sent;
        // A replica tracks the attempt only in case it is promoted.
        if replication.is_replica() && report.bytes_sent == 0 {
            return;
        }
        let is_committed = self.is_committed(&export.attempt);
        let outcome = self.moves.stats.exports.count(is_committed);
        let ExportReport { attempt, keys_sent, bytes_sent, .. } = report;
        let line = format!(
            "slot move attempt {attempt}: export {outcome} after {keys_sent} keys, {bytes_sent} bytes"
        );
        cx.log(Level::Info, line);
    }

    /// The general rule for slots that a shard does not own deletes the keys of an aborted import.
    fn end_import(&mut self, cx: &mut Context, now: Now, mut import: Import) {
        import.fail(Failure::transient("the target's slot map no longer lists this attempt"));
        let is_committed = self.is_committed(&import.attempt);
        if !is_committed {
            self.on_imported_keys_deleted(now.mono);
        }
        let outcome = self.moves.stats.imports.count(is_committed);
        cx.log(Level::Info, format!("slot move attempt {}: import {outcome}", import.attempt.attempt));
    }

    fn is_committed(&self, attempt: &MoveAttempt) -> bool {
        let target = self.topology.as_ref().and_then(|topology| topology.map().shard(&attempt.target));
        target.is_some_and(|target| attempt.slots.is_subset(&target.slots))
    }

    /// `is_new_attempt`: the slots may differ from those that are waiting now. Returns whether they have changed.
    fn update_waiting_slots(&mut self, replication: &Replicator, is_new_attempt: bool) -> bool {
        let moves = &mut self.moves;
        let exported =
            moves.export.as_ref().filter(|export| export.holds_commands()).map(|export| &export.attempt);
        let imported =
            moves.import.as_ref().filter(|import| import.is_confirmed()).map(|import| &import.attempt);
        let attempt = exported.or(imported).filter(|_| !replication.is_replica());
        if std::mem::replace(&mut moves.holds_commands, attempt.is_some()) != attempt.is_some()
            || is_new_attempt
        {
            let slots = attempt.map_or_else(SlotSet::default, |attempt| attempt.slots.clone());
            return std::mem::replace(&mut self.waiting_slots, slots) != self.waiting_slots;
        }
        false
    }

    /// The digest after which the export continues to send the script cache.
    pub(crate) fn last_exported_script(&self) -> &str {
        self.moves.export.as_ref().map_or("", |export| export.last_script())
    }

    /// Does the source's work that is due. Returns whether the waiting slots have changed.
    pub(crate) fn step_export(
        &mut self,
        cx: &mut Context,
        replication: &Replicator,
        now: Instant,
        mut input: ExportInput<'_, '_>,
    ) -> bool {
        self.moves.is_step_due = false;
        self.tick_retention(cx, replication, now);
        let Some(export) = &mut self.moves.export else { return false };
        export.step(cx, &mut self.link_ids, &mut input, now, self.moves.hold_point);
        cx.keyspace.set_frozen_slots(self.moves.frozen_slots());
        self.update_waiting_slots(replication, false)
    }

    /// Returns true once for each export, when the sentinels must learn that it is sealed or has failed.
    pub(crate) fn take_export_outcome(&mut self, cx: &mut Context, replication: &Replicator) -> bool {
        let Some(ExportReport { attempt, phase, error, .. }) = self.export_report(replication) else {
            return false;
        };
        let has_outcome = matches!(phase, ExportPhase::Sealed | ExportPhase::Failed | ExportPhase::Refused);
        if !has_outcome || std::mem::replace(&mut self.moves.is_outcome_pushed, true) {
            return false;
        }
        if let Some(error) = error {
            cx.log(Level::Warning, format!("slot move attempt {attempt}: export failed: {error}"));
        }
        true
    }

    /// The engine holds the import while it runs the imported commands, because they reach the cluster too.
    /// `end_import_step` must follow.
    pub(crate) fn begin_import_step(&mut self) -> Option<Box<Import>> {
        self.moves.import.take_if(|import| !import.is_confirmed())
    }

    /// Returns whether the waiting slots have changed.
    pub(crate) fn end_import_step(&mut self, replication: &Replicator, import: Box<Import>) -> bool {
        // From the confirmation on, clients may be sent here before this server has the new map.
        self.moves.import.insert(import).is_confirmed() && self.update_waiting_slots(replication, false)
    }

    pub(crate) fn count_imported_bytes(&mut self, bytes: usize) {
        self.moves.stats.bytes_received += bytes as u64;
    }

    pub(crate) fn on_imported_keys_deleted(&mut self, now: Instant) {
        self.moves.freeing_until = now + apply::FREEING_TIME_MAX;
    }

    /// Fails a running attempt on either side, unless the target has confirmed it. `event` continues the
    /// sentence "the source ...".
    pub(crate) fn fail_moves(&mut self, cx: &mut Context, event: &str) {
        if let Some(export) = &mut self.moves.export {
            export.fail(Failure::transient(format!("the source {event}")));
        }
        self.fail_import(cx, Failure::transient(format!("the target {event}")));
        self.moves.is_step_due |= self.moves.is_active();
    }

    fn fail_import(&mut self, cx: &mut Context, failure: Failure) {
        if let Some(line) = self.moves.import.as_mut().and_then(|import| import.fail(failure)) {
            cx.log(Level::Warning, line);
        }
    }

    /// Call it for every effect as it happens, before a script buffers it. The target must equal this master,
    /// so it also gets the effects that `redis.set_repl` keeps from replicas.
    pub(crate) fn observe_effect(&mut self, cx: &mut Context, argv: &[&[u8]]) {
        let Some(command) = argv.first().and_then(|name| cx.table.command(name)) else { return };
        match (command.spec.name, &mut self.moves.export) {
            ("flushall" | "flushdb", _) => self.fail_moves(cx, "was flushed"),
            (_, None) => {}
            ("function", Some(export)) => export.libraries_changed(),
            (_, Some(export)) => {
                let keys = command.key_positions(argv).filter_map(|at| argv.get(at));
                export.forward(argv, keys.map(|key| key_slot(key)));
                export.queue_early_keys(cx);
            }
        }
    }

    /// Whether `maxmemory` must not be enforced, because imported keys are about to be freed: the import has failed, or
    /// fails if memory runs out. The target's own keys and clients must not pay for them.
    pub(crate) fn import_suspends_eviction(&self, cx: &Context, now: Instant) -> bool {
        let moves = &self.moves;
        moves.import.as_ref().is_some_and(|import| import.suspends_eviction(apply::can_evict(cx)))
            || (now < moves.freeing_until && cx.keyspace.is_freeing())
    }
}

impl Outcomes {
    /// Returns the outcome's name.
    fn count(&mut self, is_committed: bool) -> &'static str {
        let (count, name) =
            if is_committed { (&mut self.committed, "committed") } else { (&mut self.aborted, "aborted") };
        *count += 1;
        name
    }
}
