//! The history in the AOF, for a master that restarts and keeps its role.
//!
//! A record is a checkpoint, a message (`P:<channel length>:<channel><payload>`, or `S:` for a shard channel), or
//! `end`. Each run of messages follows a checkpoint, so a missing record restarts the history instead of hiding a gap.

use super::Messages;
use super::history::{Checkpoint, History};
use crate::base::stdx::number::parse_i64;
use crate::base::stdx::time::Instant;
use crate::server::context::Context;

const END: &[u8] = b"end";

impl Messages {
    /// Whether there is a history here or in the AOF.
    #[inline]
    pub(crate) fn is_in_use(&self) -> bool {
        self.history.is_some() || self.logged.is_some()
    }

    /// Brings the AOF up to date. Without `keeps_history`, it only ends the history there.
    pub(crate) fn write_log(&mut self, keeps_history: bool, mut write: impl FnMut(&[u8])) {
        let history = self.history.as_ref().filter(|_| keeps_history);
        let previous = std::mem::replace(&mut self.logged, history.map(History::checkpoint));
        if previous == self.logged {
            return;
        }
        let Some(history) = history else { return write(END) };
        let Some((from, messages)) = previous.and_then(|from| Some((from, history.since_checkpoint(from)?)))
        else {
            return write(&history.checkpoint().encode());
        };
        write(&from.encode());
        for message in messages {
            let (channel, payload) = message.channel_and_payload();
            let header = format!("{}:{}:", if message.is_sharded { 'S' } else { 'P' }, channel.len());
            write(&[header.as_bytes(), channel, payload].concat());
        }
    }

    /// The new files hold the history only from here on.
    pub(crate) fn on_aof_rewrite(&mut self, cx: &Context, now: Instant) {
        if self.has_history() {
            self.logged = None;
            self.send_progress(cx, now);
        }
    }

    pub(crate) fn load_record(&mut self, cx: &mut Context, now: Instant, record: &[u8]) {
        match (parse_message(record), &mut self.history) {
            (Some((is_sharded, channel, payload)), Some(history)) => {
                _ = history.append(is_sharded, channel, payload)
            }
            _ => self.apply_checkpoint(cx, now, record),
        }
        self.logged = self.history.as_ref().map(History::checkpoint).or(Checkpoint::parse(record));
    }
}

fn parse_message(record: &[u8]) -> Option<(bool, &[u8], &[u8])> {
    let [kind @ (b'P' | b'S'), b':', rest @ ..] = record else { return None };
    let mut fields = rest.splitn(2, |&byte| byte == b':');
    let channel_len = usize::try_from(parse_i64(fields.next()?)?).ok()?;
    let (channel, payload) = fields.next()?.split_at_checked(channel_len)?;
    Some((*kind == b'S', channel, payload))
}
