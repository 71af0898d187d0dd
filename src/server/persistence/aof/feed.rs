//! Encodes the writes of an event loop turn as AOF commands. The AOF tracks SELECT separately from the
//! replication stream, wraps transactions in MULTI/EXEC, and omits replication control commands.
//!
//! While the replication stream is active, each turn ends with the annotation `#P:<offset>:<db>`. The first
//! one in a file is preceded by `#H:<replication id>`. Loaders, including Redis, skip lines that start with
//! `#`. `#G` records that a script excluded writes from the AOF (`redis.set_repl`), so later commands that
//! depend on them may fail on replay.
//!
//! A supervised server starts each such turn with `#B:<bytes>`, the length up to the end of `#P`. The loader
//! drops a turn that a power failure cut short, so the data set always has an offset. `checksum` describes
//! `#C` and `#S`, and `records` describes `#R`.

use super::checksum::{Checksum, NO_BASE};
use super::{Aof, State, records};
use crate::base::model::Offset;
use crate::base::model::carrier::StateRecord;
use crate::base::resp::encode;
use crate::base::stdx::time::Now;
use crate::server::Action;
use crate::server::context::Context;
use crate::server::replication::Replicator;

/// Maximum number of (AOF position, replication offset) pairs. At the limit the newest pair is overwritten.
const STAMPS_MAX: usize = 4096;
/// Buffer capacity above this is released after a flush.
const IDLE_BYTES_MAX: usize = 1 << 20;

impl Aof {
    /// Whether writes are currently appended to the AOF.
    pub(crate) fn is_appending(&self) -> bool {
        match self.state {
            State::Off => false,
            State::On => true,
            // Writes made before the rewrite starts will be in the base file.
            State::Waiting => self.rewrite.is_valid(),
        }
    }

    fn put(&mut self, argv: &[&[u8]]) {
        let from = self.pending.len();
        self.pending.edit(|bytes| encode::command(bytes, argv));
        self.fed += (self.pending.len() - from) as u64;
    }

    fn line(&mut self, line: std::fmt::Arguments<'_>) {
        use std::io::Write;
        let from = self.pending.len();
        // Writing to a `Vec` cannot fail.
        let _ = self.pending.edit(|bytes| write!(bytes, "{line}\r\n"));
        self.fed += (self.pending.len() - from) as u64;
    }

    /// The line is queued together with the turn. Written on its own, it could advance the AOF position past
    /// that of a reply whose command is not written yet.
    fn prepend_line(&mut self, line: std::fmt::Arguments<'_>) {
        let from = self.pending.len();
        self.line(line);
        let added = self.pending.len() - from;
        self.pending.rotate_right(added);
    }

    /// Appends a command that ran in `db`. `in_exec` is set if it is part of a transaction.
    pub(crate) fn feed(&mut self, db: usize, argv: &[&[u8]], in_exec: bool) {
        if !self.is_appending() {
            self.has_unlogged_writes |= self.lacks_base();
            return;
        }
        if std::mem::take(&mut self.has_gap) {
            self.line(format_args!("#G"));
        }
        self.open_multi(in_exec);
        if self.selected != Some(db) {
            self.put(&[b"SELECT", itoa::Buffer::new().format(db).as_bytes()]);
            self.selected = Some(db);
        }
        self.put(argv);
    }

    #[inline]
    fn open_multi(&mut self, in_exec: bool) {
        if in_exec && !self.multi_written {
            self.multi_written = true;
            self.put(&[b"MULTI"]);
        }
    }

    pub(crate) fn feed_record(&mut self, replication: &Replicator, record: StateRecord<'_>, in_exec: bool) {
        if self.is_appending() && records::is_logged(replication, record) {
            self.open_multi(in_exec);
            self.put_record(record);
        }
    }

    /// Returns the encoded size.
    fn put_record(&mut self, record: StateRecord<'_>) -> usize {
        let from = self.pending.len();
        self.pending.edit(|bytes| records::write(bytes, record));
        let added = self.pending.len() - from;
        self.fed += added as u64;
        added
    }

    /// Records that some of the following writes are excluded from the AOF.
    pub(crate) fn leaves_gaps(&mut self) {
        self.has_gap |= self.is_appending();
    }

    pub(crate) fn end_exec(&mut self) {
        if std::mem::take(&mut self.multi_written) && self.is_appending() {
            self.put(&[b"EXEC"]);
        }
    }

    /// Resets per-file state, so that a new file repeats SELECT and the replication ID.
    pub(super) fn reset_file_state(&mut self) {
        self.selected = None;
        self.replid = None;
    }

    /// The highest replication offset known to be fsynced.
    pub(super) fn synced_offset(&mut self, durable: u64) -> Offset {
        while let Some(&(position, offset)) = self.stamps.front()
            && position <= durable
        {
            self.synced_offset = offset;
            self.stamps.pop_front();
        }
        self.synced_offset
    }

    /// The same for INFO. `None` without a valid AOF.
    pub(crate) fn reported_fsynced_offset(&self, durable: u64) -> Option<Offset> {
        let newest = self.stamps.iter().take_while(|(position, _)| *position <= durable).last();
        self.is_on().then(|| newest.map_or(self.synced_offset, |(_, offset)| *offset))
    }

    fn stamp(&mut self, offset: Offset) {
        let full = self.stamps.len() >= STAMPS_MAX;
        match self.stamps.back_mut() {
            Some(last) if last.0 == self.fed || full => *last = (self.fed, offset),
            _ => self.stamps.push_back((self.fed, offset)),
        }
    }

    /// Keeps the control commands that arrived behind this turn's writes out of its offset. The master's file lacks
    /// them, so after a crash this one would appear to have more data.
    pub(crate) fn end_commands_at(&mut self, offset: Offset) {
        self.commands_end = Some(offset);
    }

    /// Hands this turn's bytes to the AOF writer.
    pub(crate) fn flush(&mut self, cx: &Context, replication: &Replicator, now: Now, is_script_busy: bool) {
        let commands_end = self.commands_end.take();
        // No offset describes a transaction that waits for a busy script, so the turn is flushed after EXEC.
        if self.state == State::Off || (self.multi_written && is_script_busy) {
            return;
        }
        let stream = replication.stream();
        // Record the final offset on shutdown. Replication control commands advance the offset but are not in
        // the AOF, so a replica would otherwise appear to be ahead of the restarted master.
        let ends = cx.actions.iter().any(|action| matches!(action, Action::Exit { .. }));
        let is_position_due = std::mem::take(&mut self.is_position_due) || ends;
        // A valid position would make modified files look unmodified after the next restart.
        let has_position = stream.is_active() && !self.multi_written && !replication.holds_modified_data();
        if !self.pending.is_empty() || (is_position_due && has_position && self.is_appending()) {
            // The files of a server that does not replicate stay free of annotations.
            let seed = self.next_seed.take_if(|seed| has_position || *seed != NO_BASE);
            if let Some(seed) = seed {
                self.checksum = Checksum::seeded(seed);
            }
            if has_position && self.replid.is_none() {
                // The base file may lack the scan order. A loader can take it only before the first key.
                let added = self.put_record(StateRecord::ScanOrder(cx.keyspace.scan_order()));
                self.pending.rotate_right(added);
            }
            self.checksum.update(&self.pending);
            if let Some(seed) = seed {
                self.prepend_line(format_args!("#S:{seed:x}"));
            }
            if has_position {
                if self.replid.as_ref() != Some(stream.replid()) {
                    self.replid = Some(stream.replid().clone());
                    self.line(format_args!("#H:{}", stream.replid()));
                }
                let db = replication.stream_db();
                let offset = commands_end.filter(|_| !is_position_due).unwrap_or(stream.offset());
                let checksum = self.checksum.at(offset);
                self.line(format_args!("#C:{checksum:x}\r\n#P:{offset}:{db}"));
                self.offset = offset;
                // A replica may hold the last copy of a write before the sentinels have found it.
                if replication.is_supervised() || cx.config.require_supervision {
                    let bytes = self.pending.len();
                    self.prepend_line(format_args!("#B:{bytes}"));
                }
            }
            let now_s = now.wall.as_millis() / 1000;
            if cx.config.aof.timestamps && now_s > self.stamped_s {
                self.stamped_s = now_s;
                self.prepend_line(format_args!("#TS:{now_s}"));
            }
            self.pending.edit(|bytes| {
                self.queue.append(bytes);
                bytes.shrink_to(IDLE_BYTES_MAX);
            });
        }
        if stream.is_active() && self.is_appending() {
            self.stamp(stream.offset());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(aof: &Aof) -> String {
        String::from_utf8_lossy(&aof.pending).replace("\r\n", " ")
    }

    #[test]
    fn transaction_is_wrapped_and_select_is_not_repeated() {
        let mut aof = Aof { state: State::On, ..Aof::default() };
        aof.feed(0, &[b"DEL", b"a"], false);
        aof.feed(0, &[b"DEL", b"b"], true);
        aof.feed(2, &[b"DEL", b"c"], true);
        aof.end_exec();
        aof.end_exec();
        let words: Vec<String> =
            text(&aof).split(' ').filter(|word| !word.starts_with(['*', '$'])).map(str::to_owned).collect();
        assert_eq!(words.join(" ").trim(), "SELECT 0 DEL a MULTI DEL b SELECT 2 DEL c EXEC",);
        assert_eq!(aof.position(), aof.pending.len() as u64);
        aof.reset_file_state();
        aof.feed(2, &[b"DEL", b"c"], false);
        assert_eq!(text(&aof).matches("SELECT").count(), 3, "a new file begins with one");
    }

    #[test]
    fn nothing_is_appended_before_the_first_rewrite_starts() {
        let mut aof = Aof::default();
        aof.feed(0, &[b"DEL", b"a"], false);
        aof.state = State::Waiting;
        aof.feed(0, &[b"DEL", b"a"], true);
        aof.end_exec();
        assert!(aof.pending.is_empty());
        assert_eq!(aof.position(), 1, "the write is not durable yet");
    }

    #[test]
    fn the_synced_offset_follows_the_disk_and_never_runs_ahead() {
        let mut aof = Aof { state: State::On, ..Aof::default() };
        for turn in 1..=5000 {
            aof.fed = turn * 10;
            aof.stamp(turn * 100);
        }
        assert!(aof.stamps.len() <= STAMPS_MAX);
        assert_eq!(aof.synced_offset(9), 0);
        assert_eq!(aof.synced_offset(25), 200);
        assert_eq!(aof.synced_offset(49_999), 409_500);
        assert_eq!(aof.synced_offset(50_000), 500_000);
    }
}
