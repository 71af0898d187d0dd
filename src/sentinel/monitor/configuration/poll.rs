//! The schedule and the last result of one periodic command on one connection.

use crate::base::resp::RedisError;
use crate::base::stdx::time::{Duration, Instant};

/// A rename can be configured at any time.
const UNKNOWN_COMMAND_RETRY: Duration = Duration::from_secs(300);
const UNANSWERED_BACKOFF: Duration = Duration::from_secs(1);
const UNANSWERED_MAX: u32 = 6;

#[derive(Clone, Debug)]
struct Reading<T> {
    value: T,
    /// The digest of the reply, which saves parsing an unchanged one.
    source: u64,
    changed_at: Instant,
    read_at: Instant,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Poll<T> {
    reading: Option<Reading<T>>,
    refusal: Option<(RedisError, Instant)>,
    /// Consecutive requests without a reply. It outlasts the connection, which an oversized reply closes.
    unanswered: u32,
    not_before: Option<Instant>,
}

impl<T: PartialEq> Poll<T> {
    pub(crate) fn latest(&self) -> Option<&T> {
        self.reading.as_ref().map(|reading| &reading.value)
    }

    pub(crate) fn changed_at(&self) -> Option<Instant> {
        self.reading.as_ref().map(|reading| reading.changed_at)
    }

    pub(crate) fn is_refused(&self) -> bool {
        self.refusal.is_some()
    }

    /// Both values, if each was read again after the later change. Otherwise a change that reached both servers
    /// between two readings would look like a difference.
    pub(crate) fn confirmed_with<'a, U>(&'a self, other: &'a Poll<U>) -> Option<(&'a T, &'a U)> {
        let (ours, theirs) = (self.reading.as_ref()?, other.reading.as_ref()?);
        (ours.read_at.min(theirs.read_at) > ours.changed_at.max(theirs.changed_at))
            .then_some((&ours.value, &theirs.value))
    }

    /// A denied command is not repeated on this connection, because each attempt adds to the server's ACL LOG.
    pub(super) fn may_send(&self, now: Instant) -> bool {
        let may_retry = |(kind, at): (RedisError, Instant)| {
            kind != RedisError::NoPerm && now.since(at) >= UNKNOWN_COMMAND_RETRY
        };
        self.refusal.is_none_or(may_retry) && self.not_before.is_none_or(|at| at <= now)
    }

    pub(super) fn sent(&mut self, now: Instant) {
        self.not_before = Some(now + UNANSWERED_BACKOFF * 4u32.pow(self.unanswered));
        self.unanswered = UNANSWERED_MAX.min(self.unanswered + 1);
    }

    pub(super) fn answered(&mut self, now: Instant, error: Option<RedisError>, pause: Duration) {
        (self.unanswered, self.not_before) = (0, Some(now + pause));
        match error {
            None => self.refusal = None,
            Some(
                kind @ (RedisError::NoPerm | RedisError::UnknownCommand | RedisError::UnknownSubcommand),
            ) => {
                (self.reading, self.refusal) = (None, Some((kind, now)));
            }
            Some(_) => {}
        }
    }

    pub(super) fn record(&mut self, now: Instant, source: u64, parse: impl FnOnce() -> T) {
        if let Some(reading) = self.reading.as_mut().filter(|reading| reading.source == source) {
            reading.read_at = now;
            return;
        }
        let value = parse();
        let unchanged_since = self.reading.take().filter(|old| old.value == value).map(|old| old.changed_at);
        self.reading =
            Some(Reading { value, source, changed_at: unchanged_since.unwrap_or(now), read_at: now });
    }

    pub(super) fn discard_reading(&mut self) {
        self.reading = None;
    }

    pub(super) fn reconnected(&mut self) {
        (self.reading, self.refusal) = (None, None);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Instant {
        Instant::ZERO + Duration::from_secs(seconds)
    }

    #[test]
    fn a_change_is_compared_only_after_both_servers_were_read_again() {
        let (mut first, mut second) = (Poll::default(), Poll::default());
        second.record(at(0), 1, || "old");
        first.record(at(1), 2, || "new");
        first.record(at(2), 2, || "new");
        assert_eq!(first.confirmed_with(&second), None);
        second.record(at(3), 1, || "old");
        assert_eq!(first.confirmed_with(&second), Some((&"new", &"old")));
    }

    #[test]
    fn a_request_that_keeps_closing_the_link_becomes_rare() {
        let (mut poll, mut count) = (Poll::<()>::default(), 0);
        for now in (0..3600).map(at) {
            if poll.may_send(now) {
                poll.sent(now);
                poll.reconnected();
                count += 1;
            }
        }
        assert_eq!(count, 7);
    }
}
