//! Applies the effects of a command: updates counters, feeds the replication stream and the AOF, and signals
//! watchers and blocked sessions. Runs once per command, after its handler.

use super::capture::{Capture, Captured, TO_AOF, TO_REPLICAS};
use crate::commands::{Effects, Propagate};
use crate::config::server::notify;
use crate::resp::Argv;
use crate::server::Server;
use crate::store::keyspace::ExpiredFields;

#[derive(Debug, Default)]
pub struct Propagation {
    /// Number of commands that have changed data.
    pub writes: u64,
    /// The running command comes from the master or the AOF.
    pub obeys: bool,
    /// The client has CLIENT NO-TOUCH set, so reads do not update access statistics.
    pub no_touch: bool,
    /// Inside EXEC: propagated commands are wrapped in MULTI and EXEC.
    pub in_exec: bool,
    multi_written: bool,
    /// A command called by a script has failed. A caller that reads this flag resets it before running the
    /// script.
    pub(crate) script_call_failed: bool,
    /// Set while a script calls a command: propagation is buffered until the script ends.
    pub capture: Option<Capture>,
}

impl Server {
    /// Applies the effects of the command `argv` that just ran in `db`.
    pub(crate) fn apply_effects(&mut self, db: usize, argv: &[&[u8]]) {
        self.cx.metrics.stats.keyspace_hits += self.effects.keyspace_hits;
        self.cx.metrics.stats.keyspace_misses += self.effects.keyspace_misses;
        let has_expired = !self.effects.expired.is_empty() || !self.effects.expired_fields.is_empty();
        if self.effects.dirty == 0 && !has_expired && self.effects.notes.is_empty() {
            self.effects.clear();
            return;
        }
        let mut effects = std::mem::take(&mut self.effects);
        for (db, key) in &effects.expired {
            self.cx.metrics.stats.expired_keys += 1;
            self.feed(*db, &[b"DEL", key]);
            self.touch(*db, key);
            self.notify(notify::EXPIRED, "expired", *db, key);
        }
        effects.expired_fields.iter().for_each(|expired| self.report_expired_fields(expired));
        if effects.dirty > 0 {
            self.propagation.writes += 1;
            self.cx.metrics.stats.dirty += effects.dirty;
            self.feed_effects(db, argv, &effects);
        }
        if effects.flushed {
            self.on_flushall();
        }
        if effects.noting {
            self.notify_changes(db, argv, &effects);
        }
        effects.clear();
        self.effects = effects;
    }

    /// Counts, propagates and signals the removal of expired hash fields.
    pub(crate) fn report_expired_fields(&mut self, expired: &ExpiredFields) {
        let (db, key) = (expired.db, &*expired.key);
        self.cx.metrics.stats.expired_fields += expired.names.len() as u64;
        let names = expired.names.iter().map(|name| name.as_slice());
        let argv: Argv<'_> = [b"HDEL".as_slice(), key].into_iter().chain(names).collect();
        self.feed(db, &argv);
        self.touch(db, key);
        self.notify(notify::HASH, "hexpired", db, key);
        if expired.is_key_removed {
            self.notify(notify::GENERIC, "del", db, key);
        }
    }

    fn feed_effects(&mut self, db: usize, argv: &[&[u8]], effects: &Effects) {
        match &effects.propagate {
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

    /// Propagates one command to replicas and the AOF.
    pub(crate) fn feed(&mut self, db: usize, argv: &[&[u8]]) {
        if self.cluster.moves.is_active() {
            self.observe_effect(argv);
        }
        if self.commits.is_active() {
            self.note_write(argv);
        }
        if let Some(capture) = &mut self.propagation.capture {
            // A synchronous master overrides `redis.set_repl`, because every acknowledged write must survive.
            let targets = if self.commits.is_active() { TO_AOF | TO_REPLICAS } else { capture.targets };
            return capture.effects.push(Captured::new(db, argv, targets));
        }
        self.feed_replicas(db, argv);
        self.feed_log(db, argv);
    }

    pub(crate) fn feed_log(&mut self, db: usize, argv: &[&[u8]]) {
        self.persistence.aof.feed(db, argv, self.propagation.in_exec);
    }

    /// Propagates one command to replicas only, such as a command that changes no data.
    pub(crate) fn feed_replicas(&mut self, db: usize, argv: &[&[u8]]) {
        if let Some(capture) = &mut self.propagation.capture {
            let targets = capture.targets & TO_REPLICAS;
            return capture.effects.push(Captured::new(db, argv, targets));
        }
        if self.propagation.in_exec && !self.propagation.multi_written {
            self.propagation.multi_written = true;
            self.replication.feed(db, &[b"MULTI"]);
        }
        self.replication.feed(db, argv);
    }

    pub(crate) fn begin_exec(&mut self) {
        self.propagation.in_exec = true;
    }

    /// Closes the open MULTI in the replication stream when the role changes inside EXEC, so that the
    /// commands run so far form a complete transaction.
    pub(crate) fn end_exec_for_replicas(&mut self) {
        if std::mem::take(&mut self.propagation.multi_written) {
            self.replication.stream.control(&[b"EXEC"]);
        }
    }

    pub(crate) fn end_exec(&mut self, db: usize) {
        self.propagation.in_exec = false;
        self.persistence.aof.end_exec();
        if std::mem::take(&mut self.propagation.multi_written) {
            self.replication.feed(db, &[b"EXEC"]);
        }
    }
}
