//! Read records: a master replicates the reads that precede a proxy's write as commands, and each replica computes
//! their replies. `docs/internals/proxy-and-archive.md#read-records` describes the mechanism.

use super::Server;
use crate::base::config::server::compatibility::Compatibility;
use crate::base::model::carrier::StateRecord;
use crate::base::resp::Writer;
use crate::base::resp::spec::{FAST, READONLY};
use crate::base::session::{ReplyMode, Session};
use crate::base::stdx::time::{Now, Wall};
use crate::data::commands::{CommandContext, Effects, Handler};
use crate::server::common::table::{CommandId, Entry, Run};
use crate::server::context::Context;
use crate::server::proxied::records::{Completions, ReadCommand};

/// The handler of a read that replicas may repeat: its reply depends only on its keys and the time, and its cost is
/// small or in proportion to its reply.
#[inline]
fn repeatable_read(entry: &Entry, argv: &[&[u8]]) -> Option<Handler> {
    let Run::Data(handler) = entry.run else { return None };
    let is_cheap = entry.spec.has(FAST)
        || matches!(
            entry.spec.name,
            "getrange"
                | "lrange"
                | "hgetall"
                | "hkeys"
                | "hvals"
                | "smembers"
                | "zrange"
                | "zrevrange"
                | "zrangebyscore"
                | "zrevrangebyscore"
                | "xrange"
                | "xrevrange"
        );
    (entry.spec.has(READONLY) && is_cheap && has_keys(entry, argv)).then_some(handler)
}

fn has_keys(entry: &Entry, argv: &[&[u8]]) -> bool {
    entry.spec.arity.accepts(argv.len()) && entry.command.key_positions(argv).next().is_some()
}

impl Server {
    /// Call after a request of an attached link has written its reply from `start` on, also inside `EXEC`.
    #[inline]
    pub(super) fn note_read(
        &mut self,
        now: Now,
        session: &Session,
        (id, argv): (CommandId, &[&[u8]]),
        out: &Writer<'_>,
        start: usize,
    ) {
        let (output, reply_bytes) = (out.since(0), out.len().saturating_sub(start));
        if self.cx.completions.wants_read(session.id, reply_bytes)
            && repeatable_read(self.cx.table.entry(id), argv).is_some()
            && session.reply_mode == ReplyMode::On
            && output.get(start).is_some_and(|&marker| marker != b'-')
        {
            let read = ReadCommand { db: session.db, protocol: out.protocol(), reply_bytes, argv };
            self.cx.completions.note_read(session.id, &read, now.wall, output);
        }
    }

    /// Call at the end of a link's turn. No other client writes while a script is suspended, so the reads that it has
    /// claimed can still be propagated with its effects.
    pub(super) fn end_pending_reads(&mut self) {
        match self.scripting.is_busy() {
            true => self.cx.completions.suspend_transaction(),
            false => self.cx.completions.release_reads(),
        }
    }

    /// Call before a write is propagated. Replicas must run the pending reads before it, if it may change their keys.
    #[inline]
    pub(super) fn propagate_reads_before(&mut self, db: usize, write: &[&[u8]]) {
        if self.cx.completions.has_pending_reads() {
            self.propagate_affected_reads(db, write);
        }
    }

    fn propagate_affected_reads(&mut self, db: usize, write: &[&[u8]]) {
        let Some((name, arguments)) = write.split_first() else { return };
        let names_keys = self.cx.table.find(name).is_some_and(|id| has_keys(self.cx.table.entry(id), write));
        if let Some(record) = self.cx.completions.take_reads_before(names_keys.then_some(arguments)) {
            self.propagate_session_record(db, StateRecord::Reads(&record));
        }
    }

    pub(super) fn apply_read_record(&mut self, record: &[u8]) {
        // A replica applies a PING even while it loads the data that the PING follows.
        let has_data = !self.replication.is_loading();
        let parts = Completions::evaluate_reads(record, |read, time| {
            repeat_read(&mut self.cx, read, time).filter(|_| has_data)
        });
        self.cx.completions.apply_reads(parts);
    }
}

/// Changes neither the data nor any statistic.
fn repeat_read(cx: &mut Context, read: &ReadCommand<'_>, time: Wall) -> Option<Vec<u8>> {
    let handler = repeatable_read(cx.table.entry(cx.table.find(read.argv.first()?)?), read.argv)?;
    let db = cx.keyspace.database(read.db as u64).ok()?;
    let mut reply = Vec::with_capacity(read.reply_bytes);
    let mut out = Writer::with_room(&mut reply, read.protocol, read.reply_bytes + 1);
    out.set_latest_forms(cx.config.compatibility.has_latest_forms());
    out.set_current_stream_rules(cx.config.compatibility != Compatibility::Redis7_0);
    let mut context = CommandContext {
        now: Now { mono: cx.started.mono, wall: time },
        keyspace: &mut cx.keyspace,
        db,
        rng: &mut cx.rng,
        effects: &mut Effects::default(),
        keep_expired: true,
        obeys: false,
        no_touch: true,
        string_bytes_max: usize::MAX,
        in_script: false,
    };
    handler(&mut context, read.argv, &mut out).ok()?;
    (!out.is_full() && out.len() == read.reply_bytes).then_some(reply)
}
