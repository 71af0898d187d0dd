//! AOF rewrite. The base file is written like a snapshot. When the rewrite starts, appends move to a new
//! incremental file. Once the base file is on disk, those two files form the AOF and older files are dropped.
//!
//! A rewrite is *void* if its result must be discarded because the data set was replaced or the AOF was
//! invalidated. A void rewrite still runs to completion and is then restarted.

use super::base::{CommandWriter, FileWriter};
use super::checksum::{NO_BASE, seed_of};
use super::{Aof, State};
use crate::base::config::server::aof::AofConfig;
use crate::base::model::carrier::StateRecord;
use crate::base::resp::command::prelude::*;
use crate::base::stdx::time::{Duration, Instant, Now};
use crate::data::rdb::{Dialect, Position, RdbWriter};
use crate::server::context::Context;
use crate::server::persistence::{Persistence, rdb_write_options};
use crate::server::replication::Replicator;
use crate::server::{Action, Level};

const RETRY_FIRST: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(crate) struct Rewrites {
    running: Option<Running>,
    pub scheduled: bool,
    pub retry_at: Instant,
    retry_pause: Option<Duration>,
    /// Total size of the AOF files after the last rewrite.
    pub base_bytes: u64,
    pub(super) failing: bool,
    /// Consecutive failed attempts.
    pub(super) failures: u64,
    pub(super) last_took: Option<Duration>,
    pub(super) count: u64,
}

#[derive(Debug)]
struct Running {
    began: Instant,
    void: bool,
    /// The replication position of the base, if this server writes it.
    position: Option<Position>,
}

impl Rewrites {
    pub(crate) fn is_running(&self) -> bool {
        self.running.is_some()
    }

    pub(crate) fn is_valid(&self) -> bool {
        self.running.as_ref().is_some_and(|running| !running.void)
    }

    pub(crate) fn is_void(&self) -> bool {
        !self.is_valid()
    }

    pub(crate) fn void(&mut self) {
        if let Some(running) = &mut self.running {
            running.void = true;
        }
    }

    pub(crate) fn failed(&mut self, now: Instant) {
        self.failing = true;
        self.failures += 1;
        self.retry_later(now);
    }

    pub(crate) fn retry_later(&mut self, now: Instant) {
        let pause = self.retry_pause.map_or(RETRY_FIRST, |pause| (pause * 2).min(RETRY_MAX));
        self.retry_pause = Some(pause);
        self.retry_at = now + pause;
    }

    pub(super) fn running_for(&self, now: Instant) -> Option<Duration> {
        self.running.as_ref().map(|running| now.since(running.began))
    }
}

impl Aof {
    /// The rewrite's snapshot was aborted for a higher-priority one.
    pub(crate) fn rewrite_abandoned(&mut self) {
        self.rewrite.running = None;
    }

    /// Whether the AOF has grown enough for an automatic rewrite.
    fn has_grown(&self, percentage: u64, min_bytes: u64) -> bool {
        let (bytes, base) = (self.queue.files_bytes(), self.rewrite.base_bytes.max(1));
        percentage > 0 && bytes > min_bytes && bytes.saturating_sub(base) / base.div_ceil(100) >= percentage
    }

    pub(crate) fn is_rewrite_due(&self, config: &AofConfig, now: Now) -> bool {
        if self.rewrite.is_running() || (self.state == State::Off && !self.rewrite.scheduled) {
            return false;
        }
        let automatic = self.state == State::Waiting
            || self.has_grown(config.rewrite_percentage, config.rewrite_min_bytes);
        self.rewrite.scheduled || (automatic && now.mono >= self.rewrite.retry_at)
    }

    pub(crate) fn is_rewriting(&self) -> bool {
        self.rewrite.is_running()
    }

    /// Whether the AOF is enabled, but its files do not describe the data set.
    pub(crate) fn lacks_base(&self) -> bool {
        self.state == State::Waiting
    }

    pub(crate) fn has_rewrite_failed(&self) -> bool {
        self.rewrite.failing
    }

    pub(crate) fn clear_retry_delay(&mut self) {
        self.rewrite.retry_at = Instant::ZERO;
    }

    /// Whether a rewrite or the disk has failed since [`Aof::clear_retry_delay`].
    pub(crate) fn has_retry_delay(&self) -> bool {
        self.rewrite.retry_at != Instant::ZERO
    }

    pub(crate) fn schedule_rewrite(&mut self) {
        self.rewrite.scheduled = true;
    }

    fn rotate_for_base(&mut self, now: Now, seed: u32, position: Option<Position>) {
        if std::mem::take(&mut self.has_unlogged_writes) {
            self.fed += 1;
            self.queue.skip_position();
        }
        self.queue.rotate(self.state != State::On);
        self.reset_file_state();
        self.next_seed = Some(seed);
        self.rewrite.running = Some(Running { began: now.mono, void: false, position });
        self.rewrite.scheduled = false;
    }

    /// Installs a base file that this server did not write. Its replication position, if any, is not the current
    /// one, so the incremental file starts with that.
    pub(crate) fn adopt_base(&mut self, cx: &Context, replication: &Replicator, now: Now) {
        if self.lacks_base() {
            self.rotate_for_base(now, NO_BASE, None);
            self.is_position_due = true;
            self.flush(cx, replication, now, false);
            self.queue.base_ready();
        }
    }

    /// Handles the result of writing the base file under its temporary name.
    pub(crate) fn base_written(&mut self, cx: &mut Context, now: Now, result: Result<(), String>) {
        let valid = self.rewrite.is_valid();
        match result {
            Ok(()) if valid => {
                self.queue.base_ready();
                return;
            }
            Ok(()) => {}
            Err(why) => {
                cx.log(Level::Error, format!("append-only file: cannot write the base file: {why}"));
                self.rewrite.failed(now.mono);
            }
        }
        self.rewrite.running = None;
    }

    pub(super) fn on_base_installed(&mut self, cx: &mut Context, now: Now, result: Result<u64, String>) {
        let Some(running) = self.rewrite.running.take() else { return };
        let took = now.mono.since(running.began);
        match result {
            Ok(bytes) => {
                let rewrites = &mut self.rewrite;
                rewrites.base_bytes = bytes;
                rewrites.failing = false;
                rewrites.failures = 0;
                rewrites.retry_pause = None;
                rewrites.last_took = Some(took);
                rewrites.count += 1;
                if self.state == State::Waiting && !running.void {
                    self.state = State::On;
                    self.error = None;
                }
                // A manual rewrite with the AOF disabled: keep the base file, but append nothing.
                if self.state == State::Off {
                    self.queue.close();
                }
                cx.log(Level::Info, format!("append-only file: rewrite finished in {} ms", took.as_millis()));
            }
            Err(why) => {
                cx.log(Level::Error, format!("append-only file: cannot install the new base file: {why}"));
                self.rewrite.failed(now.mono);
            }
        }
    }
}

impl Persistence {
    /// Returns false if another snapshot is running, or if the files must not be replaced yet.
    pub(crate) fn begin_rewrite<'a>(
        &mut self,
        cx: &mut Context,
        replication: &Replicator,
        now: Now,
        libraries: impl Iterator<Item = &'a [u8]>,
        records: impl Iterator<Item = StateRecord<'a>>,
        is_script_busy: bool,
    ) -> bool {
        if replication.has_damaged_files() || replication.is_loading() {
            return false;
        }
        // Flush first, so that earlier writes precede the base file and the replication position it records.
        // The old files must end at that position, because they stay in use if the rewrite fails.
        self.aof.is_position_due = true;
        self.aof.flush(cx, replication, now, is_script_busy);
        let position = replication.position();
        let seed = position.as_ref().filter(|_| !replication.holds_modified_data()).map_or(NO_BASE, seed_of);
        let sink = if cx.config.aof.rdb_preamble {
            let created_s = now.wall.as_millis() / 1000;
            let dialect = Dialect::oldest_for(cx.keyspace.format_needs());
            let writer = RdbWriter::base_with_dialect(
                dialect,
                rdb_write_options(&cx.config),
                position.as_ref(),
                created_s,
            );
            FileWriter::Rdb(Box::new(writer.with_records(records).with_functions(libraries)))
        } else {
            let records = records.filter(|&record| super::records::is_logged(replication, record));
            let commands = CommandWriter::with_records(position.clone(), libraries, records);
            let time_s = cx.config.aof.timestamps.then(|| now.wall.as_millis() / 1000);
            FileWriter::Commands(Box::new(commands.with_timestamp(time_s)))
        };
        if !self.begin_base_snapshot(cx, now, Box::new(sink)) {
            return false;
        }
        self.aof.rotate_for_base(now, seed, position);
        cx.log(Level::Info, "append-only file: rewrite started");
        true
    }

    /// Completes the rewrite that a full sync has just started with the snapshot of that sync, which holds the same
    /// data. Returns false if the rewrite has to write its own base.
    pub(crate) fn use_received_base(&mut self, cx: &mut Context, position: &Position, magic: &[u8]) -> bool {
        let running = self.aof.rewrite.running.as_ref().filter(|running| !running.void);
        // A snapshot that was also sent to a stock replica can have a version that fewer servers load.
        let is_same = running.is_some_and(|running| running.position.as_ref() == Some(position))
            && cx.config.aof.rdb_preamble
            && Dialect::oldest_for(cx.keyspace.format_needs()).magic().as_bytes() == magic;
        if !is_same || !self.stop_serializing_base(cx) {
            return false;
        }
        cx.actions.push(Action::BaseFromFullSync);
        cx.log(Level::Info, "append-only file: the snapshot of the full sync becomes the base");
        true
    }
}

#[rustfmt::skip]
pub(crate) const BGREWRITEAOF: Command =
    Command::new("bgrewriteaof", Exactly(1), ADMIN | NO_SCRIPT | NO_ASYNC_LOADING,
        "Rewrites the append-only file in the background.")
        .docs(DocGroup::Server, "1.0.0", "O(1)");

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn growth_is_relative_to_size_after_last_rewrite() {
        let mut aof = Aof::default();
        aof.rewrite.base_bytes = 1000;
        for (bytes, percentage, min_bytes, due) in
            [(1999, 100, 0, false), (2000, 100, 0, true), (2000, 100, 2000, false), (9999, 0, 0, false)]
        {
            aof.queue.set_files_bytes(bytes);
            assert_eq!(aof.has_grown(percentage, min_bytes), due, "{bytes}");
        }
    }
}
