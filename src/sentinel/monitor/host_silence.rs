//! Tells a lost host from a slow server. The kernel of a server that is busy or stopped still acknowledges TCP
//! segments, so a request without an acknowledgement shows that the host or its network is gone.
//!
//! Only an established link gives this evidence. A connection request also gets no answer from a full accept queue.

use crate::base::stdx::time::{Duration, Instant};

/// The kernel dates an acknowledgement in ticks of up to 10 ms.
const ACK_TIME_ERROR: Duration = Duration::from_millis(20);

#[derive(Clone, Copy, Debug, Default)]
pub struct HostSilence {
    /// When the kernel was last asked.
    checked_at: Instant,
    state: State,
}

#[derive(Clone, Copy, Debug, Default)]
enum State {
    #[default]
    Acknowledging,
    /// Time after the last check does not count, so a late sentinel proves nothing more than a punctual one.
    Unacknowledged { since: Instant, until: Instant },
    /// The link was closed for its silence. The host is lost unless a new connection succeeds before `lost_at`.
    Redialling { since: Instant, lost_at: Instant },
}

/// When a silent link is replaced. TCP doubles the pause before each retransmission, so it would miss the end of a gap.
fn redial_after(limit: Duration) -> Duration {
    limit * 9 / 10
}

impl HostSilence {
    /// When to ask the kernel next, for a link whose oldest open request is from `asked_at`.
    pub(super) fn next_check(&self, asked_at: Instant, limit: Duration) -> Instant {
        let regular = (asked_at + limit / 5).max(self.checked_at + limit / 10);
        match self.state {
            State::Unacknowledged { since, .. } if self.checked_at < since + redial_after(limit) => {
                regular.min(since + redial_after(limit))
            }
            _ => regular,
        }
    }

    pub(super) fn begin_check(&mut self, now: Instant) {
        self.checked_at = now;
    }

    /// Records that a segment lacks its acknowledgement. `requests` are the times of the open requests, in order.
    /// Returns whether the link must be replaced, for which `dial_time` is allowed.
    pub(super) fn record(
        &mut self,
        now: Instant,
        last_ack: Instant,
        mut requests: impl Iterator<Item = Instant>,
        limit: Duration,
        dial_time: Duration,
    ) -> bool {
        let since = match self.state {
            State::Redialling { .. } => return false,
            State::Unacknowledged { since, .. } if last_ack <= since + ACK_TIME_ERROR => since,
            // Without a request, the host had nothing to acknowledge.
            _ => requests.find(|at| *at > last_ack + ACK_TIME_ERROR).unwrap_or(last_ack + ACK_TIME_ERROR),
        };
        let must_redial = self.checked_at.since(since) >= redial_after(limit);
        self.state = match must_redial {
            true => State::Redialling { since, lost_at: now + dial_time.max(limit - redial_after(limit)) },
            false => State::Unacknowledged { since, until: self.checked_at },
        };
        must_redial
    }

    /// The host has sent something.
    pub(super) fn end(&mut self) {
        self.state = State::Acknowledging;
    }

    /// The link has ended, or a connection attempt has failed, without a sign of the host.
    pub(super) fn link_timed_out(&mut self) {
        if !matches!(self.state, State::Redialling { .. }) {
            self.end();
        }
    }

    pub(super) fn is_suspect(&self, limit: Duration) -> bool {
        match self.state {
            State::Acknowledging => false,
            State::Unacknowledged { since, until } => until.since(since) >= limit / 2,
            State::Redialling { .. } => true,
        }
    }

    /// When the silence began, if it has lasted so long that the host counts as lost.
    pub(super) fn lost_since(&self, now: Instant) -> Option<Instant> {
        match self.state {
            State::Redialling { since, lost_at } if lost_at <= now => Some(since),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: Duration = Duration::from_secs(1);

    fn at(ms: u64) -> Instant {
        Instant::from_millis(ms)
    }

    fn check(silence: &mut HostSilence, now: u64, last_ack: u64, requests: &[u64]) -> bool {
        silence.begin_check(at(now));
        silence.record(at(now), at(last_ack), requests.iter().map(|ms| at(*ms)), LIMIT, Duration::ZERO)
    }

    #[test]
    fn silence_counts_from_the_first_request_after_the_last_acknowledgement() {
        let silence = &mut HostSilence::default();
        assert!(!check(silence, 1850, 100, &[1000]));
        assert_eq!(silence.next_check(at(1000), LIMIT), at(1900));
        assert!(check(silence, 1900, 100, &[1000]));
        silence.link_timed_out();
        assert_eq!([1999, 2000].map(|ms| silence.lost_since(at(ms))), [None, Some(at(1000))]);
    }

    #[test]
    fn an_old_request_that_was_acknowledged_does_not_date_a_new_one() {
        // The acknowledgement of the first request can be dated before that request.
        for last_ack in [991, 1000, 1040] {
            let silence = &mut HostSilence::default();
            assert!(!check(silence, 2400, last_ack, &[1000, 2390]));
            assert!(!silence.is_suspect(LIMIT));
        }
    }

    #[test]
    fn an_acknowledgement_of_earlier_data_restarts_the_silence() {
        let silence = &mut HostSilence::default();
        check(silence, 1600, 100, &[1000]);
        assert!(silence.is_suspect(LIMIT));
        assert!(!check(silence, 1900, 1700, &[1000]));
        assert!(!silence.is_suspect(LIMIT));
        assert!(check(silence, 2700, 1700, &[1000, 2500]));
    }

    #[test]
    fn neither_a_late_answer_of_the_kernel_nor_a_closed_link_lengthens_a_short_silence() {
        let silence = &mut HostSilence::default();
        silence.begin_check(at(1200));
        assert!(!silence.record(at(9000), at(100), [at(1000)].into_iter(), LIMIT, Duration::ZERO));
        assert!(!silence.is_suspect(LIMIT));
        silence.link_timed_out();
        assert_eq!(silence.lost_since(at(20_000)), None);
    }
}
