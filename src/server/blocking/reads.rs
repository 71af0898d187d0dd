//! Blocking XREAD and XREADGROUP. They run as data commands first. With BLOCK and nothing to read, they wait
//! for their keys, with each `$` resolved to the stream's current last ID.

use super::{Blocking, ReadyKey};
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

    /// Reduces the retry of an XREADGROUP to the ready key if that stream has nothing to deliver. One entry wakes all
    /// consumers of its group, and all but the first would otherwise read each of their streams in vain.
    pub(crate) fn narrow_group_read(&self, cx: &Context, now: Now, ready: &ReadyKey, argv: &mut Argv<'_>) {
        let keys = read::key_positions(&argv[..]);
        // Current Redis serves the consumer now from any other stream that has changed.
        if keys.len() < 2 || (self.has_ready() && cx.config.compatibility.has_latest_forms()) {
            return;
        }
        let Some(Value::Stream(stream)) = cx.keyspace.get(ready.db, &ready.key) else { return };
        let is_in_vain = ReadRequest::parse(&argv[..], true)
            .is_ok_and(|request| request.has_nothing_to_deliver(stream, now.wall.as_millis()));
        if is_in_vain && let Some(at) = argv[keys.clone()].iter().position(|&key| key == &*ready.key) {
            let key_and_id = [argv[keys.start + at], argv[keys.end + at]];
            argv.truncate(keys.start);
            argv.extend(key_and_id);
        }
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
