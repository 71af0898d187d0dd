//! AOF rewrite. The base file is written like a snapshot. When the rewrite starts, appends move to a new
//! incremental file. Once the base file is on disk, those two files form the AOF and older files are dropped.
//!
//! A rewrite is *void* if its result must be discarded because the data set was replaced or the AOF was
//! invalidated. A void rewrite still runs to completion and is then restarted.

use super::base::{CommandWriter, FileWriter};
use super::checksum::{NO_BASE, seed_of};
use super::{Aof, State};
use crate::commands::CommandError;
use crate::rdb::{Dialect, RdbWriter};
use crate::resp::Writer;
use crate::resp::command::prelude::*;
use crate::server::{Level, Server, ServerRow};
use crate::session::Session;
use crate::stdx::time::{Duration, Instant, Now};

const RETRY_FIRST: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub struct Rewrites {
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
}

impl Rewrites {
    pub fn is_running(&self) -> bool {
        self.running.is_some()
    }

    pub fn is_valid(&self) -> bool {
        self.running.as_ref().is_some_and(|running| !running.void)
    }

    pub fn is_void(&self) -> bool {
        !self.is_valid()
    }

    pub fn void(&mut self) {
        if let Some(running) = &mut self.running {
            running.void = true;
        }
    }

    pub fn failed(&mut self, now: Instant) {
        self.failing = true;
        self.failures += 1;
        self.retry_later(now);
    }

    pub fn retry_later(&mut self, now: Instant) {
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
    pub fn rewrite_abandoned(&mut self) {
        self.rewrite.running = None;
    }

    /// Whether the AOF has grown enough for an automatic rewrite.
    fn has_grown(&self, percentage: u64, min_bytes: u64) -> bool {
        let (bytes, base) = (self.queue.files_bytes(), self.rewrite.base_bytes.max(1));
        percentage > 0 && bytes > min_bytes && bytes.saturating_sub(base) / base.div_ceil(100) >= percentage
    }
}

impl Server {
    /// Starts a rewrite if one is due and no other snapshot is running.
    pub(crate) fn consider_rewrite(&mut self, now: Now) {
        let aof = &self.persistence.aof;
        if aof.rewrite.is_running() || (aof.state == State::Off && !aof.rewrite.scheduled) {
            return;
        }
        let config = &self.cx.config.aof;
        let automatic =
            aof.state == State::Waiting || aof.has_grown(config.rewrite_percentage, config.rewrite_min_bytes);
        let due = aof.rewrite.scheduled || (automatic && now.mono >= aof.rewrite.retry_at);
        if due
            && !self.propagation.in_exec
            && !self.expedite_verify()
            && !self.cx.keyspace.is_snapshot_running()
        {
            self.begin_rewrite(now);
        }
    }

    fn begin_rewrite(&mut self, now: Now) -> bool {
        // Flush first, so that earlier writes precede the base file and the replication position it records.
        // The old files must end at that position, because they stay in use if the rewrite fails.
        self.persistence.aof.is_position_due = true;
        self.flush_log(now);
        let position = self.replication.position();
        let seed =
            position.as_ref().filter(|_| !self.replication.holds_modified_data()).map_or(NO_BASE, seed_of);
        let sink = if self.cx.config.aof.rdb_preamble {
            let created_s = now.wall.as_millis() / 1000;
            let dialect = Dialect::oldest_for(self.cx.keyspace.format_needs());
            let image =
                RdbWriter::base_with_dialect(dialect, self.rdb_write_options(), position.as_ref(), created_s);
            FileWriter::Image(Box::new(self.rdb_with_functions(image)))
        } else {
            let commands = CommandWriter::new(position, self.functions.texts());
            let time_s = self.cx.config.aof.timestamps.then(|| now.wall.as_millis() / 1000);
            FileWriter::Commands(Box::new(commands.with_timestamp(time_s)))
        };
        if !self.begin_base_snapshot(now, Box::new(sink)) {
            return false;
        }
        let aof = &mut self.persistence.aof;
        aof.queue.rotate(aof.state != State::On);
        aof.reset_file_state();
        aof.next_seed = Some(seed);
        aof.rewrite.running = Some(Running { began: now.mono, void: false });
        aof.rewrite.scheduled = false;
        self.cx.log(Level::Info, "append-only file: rewrite started");
        true
    }

    /// Handles the result of writing the base file under its temporary name.
    pub(crate) fn base_written(&mut self, now: Now, result: Result<(), String>) {
        let valid = self.persistence.aof.rewrite.is_valid();
        match result {
            Ok(()) if valid => {
                self.persistence.aof.queue.base_ready();
                return;
            }
            Ok(()) => {}
            Err(why) => {
                self.cx.log(Level::Error, format!("append-only file: cannot write the base file: {why}"));
                self.persistence.aof.rewrite.failed(now.mono);
            }
        }
        self.persistence.aof.rewrite.running = None;
        self.log_policy_changed();
    }

    pub(super) fn on_base_installed(&mut self, now: Now, result: Result<u64, String>) {
        let Some(running) = self.persistence.aof.rewrite.running.take() else { return };
        let took = now.mono.since(running.began);
        match result {
            Ok(bytes) => {
                let rewrites = &mut self.persistence.aof.rewrite;
                rewrites.base_bytes = bytes;
                rewrites.failing = false;
                rewrites.failures = 0;
                rewrites.retry_pause = None;
                rewrites.last_took = Some(took);
                rewrites.count += 1;
                if self.persistence.aof.state == State::Waiting && !running.void {
                    self.persistence.aof.state = State::On;
                    self.persistence.aof.error = None;
                }
                // A manual rewrite with the AOF disabled: keep the base file, but append nothing.
                if self.persistence.aof.state == State::Off {
                    self.persistence.aof.queue.close();
                }
                self.cx.log(
                    Level::Info,
                    format!("append-only file: rewrite finished in {} ms", took.as_millis()),
                );
            }
            Err(why) => {
                self.cx
                    .log(Level::Error, format!("append-only file: cannot install the new base file: {why}"));
                self.persistence.aof.rewrite.failed(now.mono);
            }
        }
    }
}

fn bgrewriteaof(
    server: &mut Server,
    _: &mut Session,
    now: Now,
    _: &[&[u8]],
    out: &mut Writer<'_>,
) -> Result<(), CommandError> {
    if server.persistence.aof.rewrite.is_running() {
        return Err("ERR Background append only file rewriting already in progress".into());
    }
    if let Some(applier) = &server.config_applier {
        applier.claim_log(&server.cx.config).map_err(|why| CommandError::Text(format!("ERR {why}")))?;
    }
    if server.propagation.in_exec || !server.begin_rewrite(now) {
        server.persistence.aof.rewrite.scheduled = true;
        out.simple("Background append only file rewriting scheduled");
    } else {
        out.simple("Background append only file rewriting started");
    }
    Ok(())
}

#[rustfmt::skip]
pub(crate) const ROWS: &[ServerRow] = &[
    Command::new("bgrewriteaof", Exactly(1), ADMIN | NO_SCRIPT | NO_ASYNC_LOADING,
        "Rewrites the append-only file in the background.")
        .docs(DocGroup::Server, "1.0.0", "O(1)")
        .run(bgrewriteaof),
];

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
