//! Blocking XREAD and XREADGROUP. They run as data commands first. With BLOCK and nothing to read, they wait
//! for their keys, with each `$` resolved to the stream's current last ID.

use super::Blocking;
use crate::base::resp::Argv;
use crate::base::stdx::time::Now;
use crate::data::commands::CommandError;
use crate::data::commands::stream::read::{self, ReadRequest};
use crate::data::store::{Entry, Keyspace, StreamId, Value};
use crate::server::context::Context;

impl Blocking {
    /// Marks the keys as ready on which a pending entry has become idle enough for a blocked CLAIM.
    pub(crate) fn signal_claimable_entries(&mut self, keyspace: &Keyspace, now: Now) {
        let mut ready = Vec::new();
        for wait in self.claimers.iter().filter_map(|id| self.waits.get(id)) {
            let argv: Argv<'_> = wait.command.argv.iter().map(|arg| &**arg).collect();
            let claim = ReadRequest::parse(&argv, true).ok().and_then(|request| request.claim());
            let Some((group, min_idle_ms)) = claim else { continue };
            for key in &wait.keys {
                if let Some(Value::Stream(stream)) = keyspace.get(wait.db, key)
                    && stream.may_have_claimable(group, now.wall.as_millis(), min_idle_ms)
                {
                    ready.push((wait.db, key.clone()));
                }
            }
        }
        ready.iter().for_each(|(db, key)| self.signal(*db, key));
    }
}

pub(super) fn resolve_last_ids(keyspace: &Keyspace, now: Now, db: usize, argv: &[&[u8]]) -> Vec<Box<[u8]>> {
    read::resolve_last_ids(argv, |key| {
        match keyspace
            .entry(db, key)
            .filter(|entry| !entry.is_expired(now.wall.as_millis()))
            .map(Entry::value)
        {
            Some(Value::Stream(stream)) => stream.last_id(),
            _ => StreamId::ZERO,
        }
    })
}

/// The error for a consumer whose group or stream was deleted while it was blocked.
/// Current Redis reports `error`, which the retried command returned.
pub(super) fn missing_group_error(cx: &Context, db: usize, argv: &[&[u8]], error: &CommandError) -> String {
    if cx.config.compatibility.has_latest_forms() {
        return error.to_string();
    }
    let is_stream = |key: &&[u8]| matches!(cx.keyspace.get(db, key), Some(Value::Stream(_)));
    let text = match argv[read::key_positions(argv)].iter().all(is_stream) {
        true => "NOGROUP the consumer group this client was blocked on no longer exists",
        false => "UNBLOCKED the stream key no longer exists",
    };
    text.to_owned()
}
