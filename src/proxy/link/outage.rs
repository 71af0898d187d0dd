//! The time for which a link has been unable to serve its client, and the pauses between its attempts.

use crate::base::stdx::time::{Duration, Instant};

const PAUSE_MIN: Duration = Duration::from_millis(2);
const PAUSE_MAX: Duration = Duration::from_millis(100);
/// A request that breaks every connection must not be repeated forever.
const RESTARTS_MAX: u8 = 8;
/// A new master may get a recent user a moment late. Each attempt adds to its ACL log.
const ACL_ERRORS_MAX: u8 = 6;
const ACL_ERROR_PAUSE: Duration = Duration::from_millis(500);
const CAUSE_BYTES_MAX: usize = 200;

/// Why an attempt to use the master failed.
#[derive(Clone, Copy)]
pub(super) enum Cause<'a> {
    /// The server's error reply, with or without its leading `-`.
    Reply(&'a [u8]),
    /// The proxy's own description.
    Local(&'a str),
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Failure {
    /// The master lacks the replicas or the disk for writes.
    WriteRefused,
    /// A MOVED reply.
    Redirected,
    Other,
}

#[derive(Default)]
pub(super) struct Outage {
    since: Option<Instant>,
    /// The first and last failure since the topology changed.
    failures: Option<(Instant, Instant)>,
    /// The last failure, and its description for the client or the log.
    last: Option<(Failure, String)>,
    /// The master refused the next request, and has been refusing writes since this time.
    pub(super) refusing_since: Option<Instant>,
    restarts: u8,
    acl_errors: u8,
    /// The number of epochs in which a master neither answered nor refused the requests, and the last of them.
    unanswered: Option<(u8, u64)>,
}

impl Outage {
    /// Returns the start of the outage, which is `now` if there was none.
    pub(super) fn begin(&mut self, now: Instant) -> Instant {
        *self.since.get_or_insert(now)
    }

    #[inline]
    pub(super) fn end(&mut self) {
        if self.since.is_some() {
            *self = Self::default();
        }
    }

    /// A working connection broke, so the wait for a master starts again.
    pub(super) fn restart(&mut self, now: Instant) {
        if self.restarts < RESTARTS_MAX {
            self.restarts += 1;
            self.since = Some(now);
        }
    }

    pub(super) fn is_at_restart_limit(&self) -> bool {
        self.restarts == RESTARTS_MAX
    }

    pub(super) fn backdate(&mut self, since: Instant) {
        self.since = Some(self.begin(since).min(since));
    }

    pub(super) fn note_failure(&mut self, now: Instant, cause: Cause<'_>) {
        self.begin(now);
        self.failures = Some((self.failures.map_or(now, |(first, _)| first), now));
        let (failure, text) = match cause {
            Cause::Reply(reply) => match reply.strip_prefix(b"-").unwrap_or(reply) {
                text if text.starts_with(b"NOREPLICAS") || text.starts_with(b"MISCONF") => {
                    (Failure::WriteRefused, text)
                }
                text if text.starts_with(b"MOVED") => (Failure::Redirected, text),
                text => (Failure::Other, text),
            },
            Cause::Local(text) => (Failure::Other, text.as_bytes()),
        };
        let text = text.iter().take(CAUSE_BYTES_MAX).take_while(|byte| matches!(byte, b' '..=b'~'));
        self.last = Some((failure, text.map(|&byte| char::from(byte)).collect()));
    }

    /// Returns whether the login or setting may be tried again.
    pub(super) fn note_acl_error(&mut self) -> bool {
        self.acl_errors = self.acl_errors.saturating_add(1);
        self.acl_errors < ACL_ERRORS_MAX
    }

    pub(super) fn note_unanswered(&mut self, epoch: u64) {
        let count = self.unanswered.map_or(1, |(count, last)| count.saturating_add(u8::from(last != epoch)));
        self.unanswered = Some((count, epoch));
    }

    pub(super) fn clear_unanswered(&mut self) {
        self.unanswered = None;
    }

    /// How many masters before that of `epoch` have left the requests unanswered.
    pub(super) fn failed_masters(&self, epoch: u64) -> u8 {
        self.unanswered.map_or(0, |(count, last)| count - u8::from(last == epoch))
    }

    pub(super) fn retry_at_once(&mut self) {
        (self.failures, self.refusing_since) = (None, None);
    }

    /// The end of the current pause. Pauses grow with the outage, so they add little to a short one.
    pub(super) fn paused_until(&self, now: Instant) -> Option<Instant> {
        let (first, last) = self.failures?;
        let pause = match self.acl_errors {
            0 => (last.since(first) / 16).clamp(PAUSE_MIN, PAUSE_MAX),
            _ => ACL_ERROR_PAUSE,
        };
        Some(last + pause).filter(|&until| now < until)
    }

    pub(super) fn has_lasted(&self, now: Instant, duration: Duration) -> bool {
        self.since.is_some_and(|since| now >= since + duration)
    }

    #[inline]
    pub(super) fn failure(&self) -> Option<Failure> {
        self.last.as_ref().map(|(failure, _)| *failure)
    }

    pub(super) fn cause(&self) -> Option<&str> {
        self.last.as_ref().map(|(_, text)| text.as_str())
    }
}
