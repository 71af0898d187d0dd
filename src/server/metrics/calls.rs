//! Records executed commands in the statistics, the latency monitor and the command logs. A command that blocks
//! is counted at once, but it is logged, and its error is counted, when it gets its reply.

use super::Recorder;
use super::slowlog::{Entry, shortened};
use crate::base::config::server::commandlog::EntryLimits;
use crate::base::model::cluster::{Slot, key_slot};
use crate::base::resp::spec::{FAST, RUNS_SCRIPT, SKIP_SLOWLOG};
use crate::base::session::{Session, SessionId};
use crate::base::stdx::time::{Duration, Now, Wall};
use crate::server::common::table::CommandId;
use std::collections::BTreeMap;
use std::sync::Arc;

/// One execution of a command.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Call {
    pub command: CommandId,
    pub took: Duration,
    pub request_bytes: usize,
    pub reply_bytes: usize,
}

#[derive(Debug)]
struct BlockedCall {
    call: Call,
    began: Now,
    /// Index of the command or subcommand in the statistics.
    stats_index: usize,
    slot: Option<Slot>,
    words: Arc<[Vec<u8>]>,
}

#[derive(Debug, Default)]
pub(crate) struct PendingCalls {
    blocked: BTreeMap<SessionId, BlockedCall>,
    /// The logged form of the last blocked command. Workers usually send the same command, and so can share it.
    last_arguments: (EntryLimits, Arc<[Vec<u8>]>),
    /// Time that the running command spends outside its handler (DEBUG SLEEP).
    stall: Duration,
}

impl PendingCalls {
    pub(crate) fn add_stall(&mut self, duration: Duration) {
        self.stall += duration;
    }

    pub(crate) fn forget(&mut self, id: SessionId) {
        self.blocked.remove(&id);
    }
}

impl Recorder<'_> {
    /// Records a command of a script or of the master, which has no request or reply on a client connection.
    pub(crate) fn record_call(
        &mut self,
        now: Now,
        session: &Session,
        command: CommandId,
        took: Duration,
        argv: &[&[u8]],
    ) {
        let took = self.count_call(now, command, took, argv);
        if self.is_slow(took) && !self.table.entry(command).spec.has(SKIP_SLOWLOG) {
            let entry = Entry::new(now.wall, session, took, shortened(argv, self.config.commandlog.entry));
            self.metrics.slowlog.push(entry, self.config.slowlog_len_max);
        }
    }

    /// Records a client's command that has written its reply.
    #[inline(always)]
    pub(crate) fn record_client_call(&mut self, now: Now, session: &Session, mut call: Call, argv: &[&[u8]]) {
        call.took = self.count_call(now, call.command, call.took, argv);
        if let Some(slot) = self.counted_slot(call.command, argv) {
            self.metrics.stats.slots.add(slot, call);
        }
        if self.is_logged(call) {
            let entry =
                Entry::new(now.wall, session, call.took, shortened(argv, self.config.commandlog.entry));
            self.log_call(call, &entry);
        }
    }

    /// Records a client's command whose reply is deferred. [`Self::record_deferred_reply`] completes it.
    pub(crate) fn record_blocked_call(&mut self, now: Now, id: SessionId, mut call: Call, argv: &[&[u8]]) {
        call.took = self.count_call(now, call.command, call.took, argv);
        let limits = self.config.commandlog.entry;
        let (last_limits, last_arguments) = &mut self.metrics.pending_calls.last_arguments;
        if *last_limits != limits || **last_arguments != *argv {
            (*last_limits, *last_arguments) = (limits, shortened(argv, limits).into());
        }
        let words = last_arguments.clone();
        let blocked = BlockedCall {
            call,
            began: now,
            stats_index: self.table.slot(call.command, argv),
            slot: self.counted_slot(call.command, argv),
            words,
        };
        self.metrics.pending_calls.blocked.insert(id, blocked);
    }

    pub(crate) fn record_deferred_reply(&mut self, id: SessionId, reply: &[u8]) {
        let Some(blocked) = self.metrics.pending_calls.blocked.remove(&id) else { return };
        let call = Call { reply_bytes: reply.len(), ..blocked.call };
        if let Some(error) = reply.strip_prefix(b"-") {
            self.metrics.stats.calls[blocked.stats_index].failed += 1;
            // A script has already counted its error.
            if !self.table.entry(call.command).spec.has(RUNS_SCRIPT) {
                self.metrics.stats.error(String::from_utf8_lossy(error).trim_end());
            }
        }
        if let Some(slot) = blocked.slot {
            self.metrics.stats.slots.add(slot, call);
        }
        if self.is_logged(call)
            && let Some(session) = self.hub.session(id)
        {
            let at = Wall(self.metrics.wall_micros(blocked.began) / 1000);
            let entry = Entry::new(at, session, call.took, blocked.words.to_vec());
            self.log_call(call, &entry);
        }
    }

    /// Updates the command statistics and the latency monitor. Returns the duration, including any stall.
    #[inline(always)]
    fn count_call(&mut self, now: Now, command: CommandId, mut took: Duration, argv: &[&[u8]]) -> Duration {
        if !self.metrics.pending_calls.stall.is_zero() {
            took += std::mem::take(&mut self.metrics.pending_calls.stall);
        }
        let stats_index = self.table.slot(command, argv);
        self.metrics.stats.called(stats_index, took);
        self.metrics.stats.supervision_commands += u64::from(self.table.entry(command).is_supervision(argv));
        if self.config.latency.tracking {
            self.metrics.latency.histogram(stats_index).add(took);
        }
        if self.config.latency.threshold_ms > 0 {
            let is_fast = self.table.entry(command).spec.has(FAST);
            self.note_if_slow(now, if is_fast { "fast-command" } else { "command" }, took);
        }
        took
    }

    /// The slot that a request is attributed to, if per-slot statistics are on.
    #[inline]
    fn counted_slot(&self, command: CommandId, argv: &[&[u8]]) -> Option<Slot> {
        if !(self.config.slot_stats.counts_requests() && self.config.cluster.enabled) {
            return None;
        }
        let first_key = self.table.entry(command).command.key_positions(argv).next()?;
        argv.get(first_key).map(|key| key_slot(key))
    }

    #[inline]
    fn is_slow(&self, took: Duration) -> bool {
        let limit = self.config.slowlog_slower_than_us;
        limit >= 0 && took.as_micros() as i64 >= limit
    }

    #[inline]
    fn is_logged(&self, call: Call) -> bool {
        let logs = &self.config.commandlog;
        (self.is_slow(call.took)
            || logs.requests.records(call.request_bytes)
            || logs.replies.records(call.reply_bytes))
            && !self.table.entry(call.command).spec.has(SKIP_SLOWLOG)
    }

    #[cold]
    fn log_call(&mut self, call: Call, entry: &Entry) {
        if self.is_slow(call.took) {
            self.metrics.slowlog.push(entry.clone(), self.config.slowlog_len_max);
        }
        for (log, config, bytes) in [
            (&mut self.metrics.large_requests, self.config.commandlog.requests, call.request_bytes),
            (&mut self.metrics.large_replies, self.config.commandlog.replies, call.reply_bytes),
        ] {
            if config.records(bytes) {
                log.push_with_size(entry.clone(), bytes, config.len_max);
            }
        }
    }
}
