//! Blocking XREAD and XREADGROUP. They run as data commands first. With BLOCK and nothing to read, they wait
//! for their keys, with each `$` resolved to the stream's current last ID.

use super::{Done, Kind, Server, Waiting};
use crate::commands::CommandError;
use crate::commands::stream_read::{self, ReadRequest};
use crate::resp::{Argv, Protocol, Writer};
use crate::session::Session;
use crate::stdx::time::{Duration, Now};
use crate::store::{Entry, StreamId, Value};

/// Handlers that replace the non-blocking data commands of the same names.
pub const OVERRIDES: &[(&str, crate::server::Handler)] = &[("xread", xread), ("xreadgroup", xreadgroup)];

fn xread(s: &mut Server, c: &mut Session, now: Now, argv: &[&[u8]], out: &mut Writer<'_>) -> Done {
    s.read_streams(c, now, false, argv, out)
}

fn xreadgroup(s: &mut Server, c: &mut Session, now: Now, argv: &[&[u8]], out: &mut Writer<'_>) -> Done {
    s.read_streams(c, now, true, argv, out)
}

impl Server {
    fn read_streams(
        &mut self,
        session: &mut Session,
        now: Now,
        group: bool,
        argv: &[&[u8]],
        out: &mut Writer<'_>,
    ) -> Done {
        if self.attempt_read(now, session.db, group, argv, out)? {
            return Ok(());
        }
        let read_request = ReadRequest::parse(argv, group)?;
        let Some(block_ms) = read_request.block_ms else {
            out.null_array();
            return Ok(());
        };
        let argv = stream_read::resolve_last_ids(argv, |key| self.last_id(now, session.db, key));
        let timeout = (block_ms > 0).then(|| Duration::from_millis(block_ms));
        let waiting = Waiting { kind: Kind::Read { group }, argv, keys: read_request.keys, timeout };
        self.wait(session, now, waiting, out);
        if read_request.claim().is_some() && self.blocking.waits.contains_key(&session.id) {
            self.blocking.claimers.insert(session.id);
        }
        Ok(())
    }

    /// Marks the keys as ready on which a pending entry has become idle enough for a blocked CLAIM.
    pub(crate) fn signal_claimable_entries(&mut self, now: Now) {
        // Claiming is a write.
        if self.stream_is_held() || self.cx.hub.is_paused(now.mono, true) {
            return;
        }
        let mut ready = Vec::new();
        for wait in self.blocking.claimers.iter().filter_map(|id| self.blocking.waits.get(id)) {
            let argv: Argv<'_> = wait.argv.iter().map(|arg| &**arg).collect();
            let claim = ReadRequest::parse(&argv, true).ok().and_then(|request| request.claim());
            let Some((group, min_idle_ms)) = claim else { continue };
            for key in &wait.keys {
                if let Some(Value::Stream(stream)) = self.cx.keyspace.get(wait.db, key)
                    && stream.may_have_claimable(group, now.wall.as_millis(), min_idle_ms)
                {
                    ready.push((wait.db, key.clone()));
                }
            }
        }
        ready.iter().for_each(|(db, key)| self.blocking.signal(*db, key));
    }

    fn last_id(&self, now: Now, db: usize, key: &[u8]) -> StreamId {
        match self.cx.keyspace.entry(db, key) {
            Some(entry) if !entry.is_expired(now.wall.as_millis()) => match entry.value() {
                Value::Stream(stream) => stream.last_id(),
                _ => StreamId::ZERO,
            },
            _ => StreamId::ZERO,
        }
    }

    /// The error for a consumer whose group or stream was deleted while it was blocked.
    /// Current Redis reports `error`, which the retried command returned.
    pub(super) fn missing_group_error(&self, db: usize, key: &[u8], error: &CommandError) -> String {
        if self.cx.config.compatibility.has_latest_forms() {
            return error.to_string();
        }
        let text = match self.cx.keyspace.entry(db, key).map(Entry::value) {
            Some(Value::Stream(_)) => {
                "NOGROUP the consumer group this client was blocked on no longer exists"
            }
            _ => "UNBLOCKED the stream key no longer exists",
        };
        text.to_owned()
    }

    /// Returns whether there was something to read. If not, no reply is written.
    pub(super) fn attempt_read(
        &mut self,
        now: Now,
        db: usize,
        group: bool,
        argv: &[&[u8]],
        out: &mut Writer<'_>,
    ) -> Result<bool, CommandError> {
        let handler = if group { stream_read::xreadgroup } else { stream_read::xread };
        let mut reply = Vec::new();
        self.call_data(now, db, handler, argv, &mut Writer::new(&mut reply, out.protocol()))?;
        let null: &[u8] = if out.protocol() == Protocol::Resp3 { b"_\r\n" } else { b"*-1\r\n" };
        let found = reply != null;
        if found {
            out.raw(&reply);
        }
        Ok(found)
    }
}
