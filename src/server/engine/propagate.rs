//! Applies the effects of a command: updates counters, feeds the replication stream and the AOF, and signals
//! watchers and blocked sessions. Runs once per command, after its handler.

use super::Server;
use crate::base::config::server::notify::{self, GENERIC, MISSED, NEW};
use crate::base::model::carrier::StateRecord;
use crate::base::resp::Argv;
use crate::base::stdx::time::Now;
use crate::data::commands::effects::Note;
use crate::data::commands::notify::{Event, Events, ExecutedWrite};
use crate::data::commands::{Effects, Propagate};
use crate::data::store::keyspace::ExpiredFields;
use crate::server::pipeline::capture::{Captured, TO_AOF, TO_REPLICAS};
use crate::server::pipeline::notify::publish_event;

impl Server {
    /// Applies the effects of the command `argv` that just ran in `db`.
    pub(crate) fn apply_effects(&mut self, db: usize, argv: &[&[u8]]) {
        self.cx.metrics.stats.keyspace_hits += std::mem::take(&mut self.effects.keyspace_hits);
        self.cx.metrics.stats.keyspace_misses += std::mem::take(&mut self.effects.keyspace_misses);
        // Most commands have only these two effects, and moving the others costs as much as a short command.
        if self.effects.is_plain() {
            let (dirty, propagate) =
                (std::mem::take(&mut self.effects.dirty), std::mem::take(&mut self.effects.propagate));
            return self.propagate_write(db, argv, dirty, &propagate);
        }
        let mut effects = std::mem::take(&mut self.effects);
        effects.expired.iter().for_each(|(db, key)| self.report_expired_key(*db, key));
        effects.expired_fields.iter().for_each(|expired| self.report_expired_fields(expired));
        self.propagate_write(db, argv, effects.dirty, &effects.propagate);
        if !effects.replaced.is_empty() {
            self.measure_flushed_keys();
        }
        if effects.flushed {
            self.persistence.on_flushall(&self.cx.config);
        }
        if effects.noting {
            self.notify_changes(db, argv, &effects);
        }
        effects.clear();
        self.effects = effects;
    }

    pub(super) fn report_expired_key(&mut self, db: usize, key: &[u8]) {
        self.cx.metrics.stats.expired_keys += 1;
        self.feed(db, &[b"DEL", key]);
        self.transactions.touch_expired(db, key);
        self.signal_change(db, key);
        publish_event(&self.cx, notify::EXPIRED, "expired", db, key);
    }

    /// Counts, propagates and signals the removal of expired hash fields.
    pub(crate) fn report_expired_fields(&mut self, expired: &ExpiredFields) {
        let (db, key) = (expired.db, &*expired.key);
        self.cx.metrics.stats.expired_fields += expired.names.len() as u64;
        let names = expired.names.iter().map(|name| name.as_slice());
        let argv: Argv<'_> = [b"HDEL".as_slice(), key].into_iter().chain(names).collect();
        self.feed(db, &argv);
        self.touch(db, key);
        publish_event(&self.cx, notify::HASH, "hexpired", db, key);
        if expired.is_key_removed {
            publish_event(&self.cx, notify::GENERIC, "del", db, key);
        }
    }

    #[inline(always)]
    fn propagate_write(&mut self, db: usize, argv: &[&[u8]], dirty: u64, propagate: &Propagate) {
        if dirty == 0 {
            return;
        }
        self.propagation.writes += 1;
        self.cx.metrics.stats.dirty += dirty;
        match propagate {
            Propagate::Nothing => {}
            Propagate::AsGiven => self.feed(db, argv),
            Propagate::Rewritten(commands) => {
                // A command rewritten to several commands must still apply atomically.
                let needs_multi = commands.len() > 1 && !self.propagation.in_exec;
                if needs_multi {
                    self.begin_exec();
                }
                for command in commands {
                    let argv: Argv<'_> = command.iter().map(Vec::as_slice).collect();
                    self.feed(db, &argv);
                }
                if needs_multi {
                    self.end_exec(db);
                }
            }
        }
    }

    /// Signals a key change: invalidates WATCH, retries blocked clients and notifies tracking clients.
    pub(crate) fn touch(&mut self, db: usize, key: &[u8]) {
        self.transactions.touch(db, key);
        self.signal_change(db, key);
    }

    fn signal_change(&mut self, db: usize, key: &[u8]) {
        self.blocking.signal(db, key);
        if self.cx.hub.tracking.is_on() {
            self.cx.hub.key_changed(key);
        }
    }

    /// Signals that these databases were replaced entirely (FLUSHALL, SWAPDB or a full resync).
    pub(crate) fn touch_databases(&mut self, databases: &[usize]) {
        let keyspace = &self.cx.keyspace;
        self.transactions.touch_replaced(databases, |db, key, at_ms| {
            keyspace.entry(db, key).is_some_and(|entry| !entry.is_expired(at_ms))
        });
        self.blocking.signal_all();
        if self.cx.hub.tracking.is_on() {
            self.cx.hub.all_keys_changed();
        }
    }

    /// Whether [`Self::feed`] would pass a command on. A replica may attach before a script ends.
    #[inline]
    pub(super) fn has_write_consumer(&self) -> bool {
        self.replication.stream().is_active()
            || self.persistence.aof().is_appending()
            || self.propagation.capture.is_some()
            || self.commits.is_active()
            || self.cluster.moves().is_active()
    }

    /// Propagates one command to replicas and the AOF.
    pub(crate) fn feed(&mut self, db: usize, argv: &[&[u8]]) {
        if self.cluster.moves().is_active() {
            self.cluster.observe_effect(&mut self.cx, argv);
        }
        if self.commits.is_active() {
            self.commits.note_write(&self.cx, argv);
        }
        if let Some(capture) = &mut self.propagation.capture {
            // A stream or an AOF that starts later begins with a snapshot, which has this write.
            if !self.replication.stream().is_active() && self.persistence.aof().is_off() {
                return;
            }
            // A synchronous master overrides `redis.set_repl`, because every acknowledged write must survive.
            let targets = if self.commits.is_active() { TO_AOF | TO_REPLICAS } else { capture.targets };
            return capture.effects.push(Captured::new(db, argv, targets));
        }
        self.propagate_reads_before(db, argv);
        self.feed_replicas(db, argv);
        self.feed_log(db, argv);
    }

    #[inline]
    pub(crate) fn feed_log(&mut self, db: usize, argv: &[&[u8]]) {
        self.persistence.aof_mut().feed(db, argv, self.propagation.is_atomic());
    }

    #[inline]
    pub(crate) fn feed_replicas(&mut self, db: usize, argv: &[&[u8]]) {
        self.propagation.feed_replicas(&mut self.replication, db, argv);
    }

    /// Makes a change outside the keyspace reach the data files.
    pub(super) fn log_record(&mut self, record: StateRecord<'_>) {
        self.cx.metrics.stats.dirty += u64::from(record.is_write() && self.replication.stream().is_active());
        self.persistence.aof_mut().feed_record(&self.replication, record, self.propagation.is_atomic());
    }

    /// Sends a change outside the keyspace to the replicas. The reply of a write waits only for a synchronous commit,
    /// because an asynchronous master also serves read-only scripts without its lease or its disk.
    pub(super) fn replicate_record(&mut self, now: Now, db: usize, record: StateRecord<'_>) {
        if !self.replication.sends_records() {
            return;
        }
        if record.is_write() && (self.commits.is_active() || !self.replication.lacks_lease(now.mono)) {
            let argv: [&[u8]; 2] = [b"PING", &record.encode()];
            if self.commits.is_active() {
                self.propagation.writes += 1;
                self.commits.note_write(&self.cx, &argv);
            }
            self.feed_replicas(db, &argv);
        } else if self.may_extend_stream(now) {
            self.replication.feed_record(record);
        } else {
            self.scripting.begin_resend();
        }
    }

    /// Repeats the state for replicas that may have missed records.
    pub(super) fn resend_records(&mut self, now: Now) {
        if self.scripting.is_resending() && self.replication.sends_records() && self.may_extend_stream(now) {
            self.replication
                .feed_record(StateRecord::ScanOrder(self.cx.keyspace.scan_order().without_seed()));
            self.scripting.step_resend(|record| self.replication.feed_record(record));
        }
    }

    pub(crate) fn begin_exec(&mut self) {
        self.propagation.in_exec = true;
    }

    /// Closes the open MULTI in the replication stream when the role changes inside EXEC, so that the
    /// commands run so far form a complete transaction.
    pub(crate) fn end_exec_for_replicas(&mut self) {
        if self.propagation.in_exec
            && let Some(removal) = self.cx.completions.abandon_request()
        {
            self.propagate_completion(0, &removal);
        }
        if self.propagation.take_open_multi() {
            self.replication.feed_control(&[b"EXEC"]);
        }
    }

    pub(crate) fn end_exec(&mut self, db: usize) {
        self.propagation.in_exec = false;
        if self.propagation.is_recording {
            // The completion record must follow first.
            return;
        }
        self.persistence.aof_mut().end_exec();
        if self.propagation.take_open_multi() {
            self.replication.feed(db, &[b"EXEC"]);
        }
    }

    /// Whether any feature needs to know which keys change.
    #[inline]
    pub(crate) fn tracks_key_changes(&self) -> bool {
        self.cx.config.notify_events != 0
            || !self.transactions.nothing_watched()
            || !self.blocking.is_empty()
            || self.cx.hub.tracking.is_on()
    }

    /// Reports the key changes made by the command `argv`.
    pub(super) fn notify_changes(&mut self, db: usize, argv: &[&[u8]], effects: &Effects) {
        for note in &effects.notes {
            if let Note::Missed(db, key) = note {
                publish_event(&self.cx, MISSED, "keymiss", *db, key);
            }
        }
        if effects.dirty == 0 {
            return;
        }
        if !effects.replaced.is_empty() {
            self.touch_databases(&effects.replaced);
            return;
        }
        let Some(entry) = self.cx.table.find(argv[0]).map(|id| self.cx.table.entry(id)) else { return };
        let (command, rule) = (entry.command, entry.notify);
        let mut events = Vec::new();
        let keyspace = &self.cx.keyspace;
        let exists = |db: usize, key: &[u8]| keyspace.entry(db, key).is_some();
        let write = ExecutedWrite { db, argv, effects };
        let has_rule =
            Events { write: &write, exists: &exists, sink: &mut |event| events.push(event) }.apply(rule);
        if !has_rule {
            for position in command.key_positions(argv) {
                self.touch(db, argv[position]);
            }
        }
        let mut new_keys: Vec<(usize, &[u8])> = Vec::new();
        for note in &effects.notes {
            match note {
                Note::New(db, key) => new_keys.push((*db, key)),
                Note::Deleted(db, key) => events.push(Event { class: GENERIC, name: "del", db: *db, key }),
                _ => {}
            }
        }
        for event in events {
            let mut is_new = false;
            new_keys.retain(|&(db, key)| {
                // Redis emits `new` for the destination before the event for the source key.
                let is_due = event.is_move_source() || (db, key) == (event.db, event.key);
                if is_due {
                    is_new = true;
                    publish_event(&self.cx, NEW, "new", db, key);
                }
                !is_due
            });
            if is_new || event.changes_value() {
                self.touch(event.db, event.key);
            } else if event.may_wake_consumers() {
                self.blocking.signal(event.db, event.key);
            }
            publish_event(&self.cx, event.class, event.name, event.db, event.key);
        }
    }
}
