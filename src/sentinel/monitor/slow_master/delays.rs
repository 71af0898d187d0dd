//! The recent PING round trips of one server.

use crate::base::stdx::time::{Duration, Instant};
use std::collections::VecDeque;

/// About 5 s of a server that answers in time.
const SAMPLES_MAX: usize = 40;
/// A lossy link yields only a sample or two per second.
const SAMPLE_AGE_MAX: Duration = Duration::from_secs(20);
/// Longer than a scheduler's time slices, and shorter than CPU throttling or a TCP retransmission.
pub(super) const LATE_BY: Duration = Duration::from_millis(20);

/// Whether a round trip is late on a path that takes `path` at best. Long paths vary more.
pub(super) fn is_late(round_trip: Duration, path: Duration) -> bool {
    round_trip > path * 2 + LATE_BY
}

#[derive(Clone, Copy, Debug)]
struct Sample {
    answered_at: Instant,
    round_trip: Duration,
    /// The shorter of this round trip and that of a request sent right after it.
    shortest: Duration,
    /// The time from the command's execution to `answered_at`, plus the unknown offset between the two clocks.
    return_us: Option<i128>,
}

#[derive(Debug, Default)]
pub(super) struct DelayWindow {
    samples: VecDeque<Sample>,
    /// Kept across reconnects, because a client would have waited through them too.
    waiting_since: Option<Instant>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Delays {
    pub count: usize,
    pub late: usize,
    /// When the first and the last late reply arrived.
    pub late_between: Option<(Instant, Instant)>,
    pub path: Duration,
    /// The mean time beyond `path`. The longest round trip is left out, so that one stall does not count.
    pub mean: Duration,
}

impl DelayWindow {
    pub(super) fn begin_wait(&mut self, now: Instant) {
        self.waiting_since.get_or_insert(now);
        self.samples.retain(|sample| now.since(sample.answered_at) <= SAMPLE_AGE_MAX);
    }

    pub(super) fn end_wait(&mut self, now: Instant, server_time_us: Option<u64>) {
        let Some(since) = self.waiting_since.take() else { return };
        if self.samples.len() == SAMPLES_MAX {
            self.samples.pop_front();
        }
        let round_trip = now.since(since);
        let return_us = server_time_us.map(|time| i128::from(now.as_micros()) - i128::from(time));
        self.samples.push_back(Sample { answered_at: now, round_trip, shortest: round_trip, return_us });
    }

    /// A server that runs in rare, short bursts shows its distance only to a request that directly follows a reply.
    pub(super) fn record_follow_up(&mut self, round_trip: Duration) {
        if let Some(last) = self.samples.back_mut() {
            last.shortest = last.shortest.min(round_trip);
        }
    }

    /// Takes a pause of this sentinel out of the open wait.
    pub(super) fn discount(&mut self, now: Instant, pause: Duration) {
        self.waiting_since = self.waiting_since.map(|since| (since + pause).min(now));
    }

    /// Whether a reply is overdue, for no longer than the window covers.
    pub(super) fn is_overdue(&self, now: Instant, path: Duration) -> bool {
        let wait = self.waiting_since.map(|since| now.since(since));
        wait.is_some_and(|wait| is_late(wait, path) && wait <= SAMPLE_AGE_MAX)
    }

    /// Whether most of the delay is known to arise before the server executes a request. A server that cannot run
    /// delays requests, whereas its outgoing traffic delays only replies.
    pub(super) fn delays_requests(&self) -> bool {
        let timed = || self.samples.iter().filter_map(|sample| Some((sample.round_trip, sample.return_us?)));
        let Some(fastest_us) = timed().map(|(_, return_us)| return_us).min() else { return false };
        let of_replies_us: i128 = timed().map(|(_, return_us)| return_us - fastest_us).sum();
        let total: Duration = timed().map(|(round_trip, _)| round_trip).sum();
        // The fastest reply may have been delayed too, so only the time beyond the fastest sample is compared.
        let shortest = timed().map(|(round_trip, _)| round_trip).min().unwrap_or_default();
        of_replies_us * 2 < (total - shortest * timed().count() as u32).as_micros() as i128
    }

    /// The shortest round trip is taken for the distance, unless `is_blocked`: such a server delays every reply.
    pub(super) fn summary(&self, is_blocked: bool) -> Delays {
        let round_trips = || self.samples.iter().map(|sample| sample.round_trip);
        let path = self
            .samples
            .iter()
            .map(|sample| sample.shortest)
            .min()
            .filter(|_| !is_blocked)
            .unwrap_or_default();
        let late = || self.samples.iter().filter(|s| is_late(s.round_trip, path)).map(|s| s.answered_at);
        let total = round_trips().sum::<Duration>().saturating_sub(round_trips().max().unwrap_or_default());
        let count = self.samples.len();
        Delays {
            count,
            late: late().count(),
            late_between: late().next().zip(late().next_back()),
            path,
            mean: (total / (count.max(2) - 1) as u32).saturating_sub(path),
        }
    }
}
