//! Lengthens a group's write lease on a slow network.
//!
//! A lease starts at the master's timestamp and is shortened by the time since a majority confirmed the
//! leader, so round trips use up part of it. If too little would remain, the leader grants more than
//! `lease-milliseconds`. It commits the longer length first, because the next leader waits for the length in
//! the ledger.

use super::LeaseTracker;
use super::length::set_longest_lease;
use crate::base::model::{Address, Durability, lease};
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::ledger::Group;
use crate::sentinel::ledger::decision::Decision;
use crate::sentinel::monitor::instances::Registry;
use crate::sentinel::monitor::sdown;
use crate::sentinel::rule::LeaderAuthority;

/// The delay is the minimum over one to two windows of this length, so that a stall is not mistaken for
/// network latency.
const WINDOW: Duration = Duration::from_millis(1500);
/// Samples are used once they span this long.
const WARM_UP: Duration = Duration::from_millis(500);
/// Extensions are multiples of this, so that jitter causes few log entries.
const STEP_MS: u64 = 250;
const EXTENSION_MAX: Duration = Duration::from_secs(4);
/// Longer than any request stays unanswered on a link, so a later reply proves that the master has received
/// the shorter lease.
const SHRINK_AFTER: Duration = Duration::from_secs(10);

/// The smallest sample of the last one to two windows.
#[derive(Debug, Default)]
struct RecentMinimum {
    /// The start of the current window, and its smallest sample.
    window: Option<(Instant, Duration)>,
    previous_min: Option<Duration>,
}

impl RecentMinimum {
    fn add(&mut self, now: Instant, sample: Duration) -> Duration {
        let (start, min) = match self.window {
            Some((start, min)) if now.since(start) < WINDOW => (start, min.min(sample)),
            ended => {
                self.previous_min = ended.map(|(_, min)| min);
                (now, sample)
            }
        };
        self.window = Some((start, min));
        min.min(self.previous_min.unwrap_or(min))
    }
}

#[derive(Debug, Default)]
pub(super) struct LeaseExtension {
    first_sample_at: Option<Instant>,
    delay: RecentMinimum,
    round_trip: RecentMinimum,
    /// The extension that the measured delay requires.
    wanted: Duration,
    /// The extension in use: as much of `wanted` as the ledger allows.
    granted: Duration,
    /// The longest extension that the master may still apply to its replicas' acknowledgements.
    peak: Duration,
    peak_granted_at: Instant,
}

impl LeaseExtension {
    pub(super) fn wanted(&self) -> Duration {
        self.wanted
    }

    fn earlier_excess(&self) -> Duration {
        self.peak.saturating_sub(self.granted)
    }

    /// The extension that the ledger's longest lease must cover beyond the configured length.
    pub(super) fn reserved(&self) -> Duration {
        self.wanted.max(self.peak)
    }

    fn observe(&mut self, now: Instant, delay: Duration, configured: Duration) {
        let delay = self.delay.add(now, delay);
        let is_warm = now.since(*self.first_sample_at.get_or_insert(now)) >= WARM_UP;
        // Renewals use half of a lease and the heartbeat interval some more; a quarter is left for the delay.
        self.wanted = match is_warm && delay > configured / 4 {
            true => Duration::from_millis((2 * delay.as_millis() as u64).next_multiple_of(STEP_MS))
                .min(EXTENSION_MAX),
            false => Duration::ZERO,
        };
    }

    /// Raises the wanted extension until a synchronous master's acknowledgements stay valid for a round trip and two
    /// polling periods. Otherwise its lease would lapse between them. Call it after `observe`.
    fn cover_acknowledgements(
        &mut self,
        now: Instant,
        round_trip: Duration,
        mode: Durability,
        configured: Duration,
    ) {
        let round_trip = self.round_trip.add(now, round_trip);
        if mode.is_async() || self.first_sample_at.is_none_or(|at| now.since(at) < WARM_UP) {
            return;
        }
        let needed = round_trip + lease::ack_period(mode) * 2;
        // The master gets a lease that is shortened by the age of the majority's confirmation.
        let validity = |extension: Duration| {
            lease::ack_validity_in(mode, (configured + extension).saturating_sub(round_trip))
        };
        while self.wanted < EXTENSION_MAX && validity(self.wanted) < needed {
            self.wanted += Duration::from_millis(STEP_MS);
        }
    }

    /// Updates the granted extension. `allowed` is the extension that the ledger is known to cover.
    /// `answered_at` is the time of the master's last reply to a LEASE.
    fn update(&mut self, now: Instant, allowed: Duration, answered_at: Option<Instant>) {
        self.granted = self.wanted.min(allowed.max(self.peak));
        if self.granted >= self.peak
            || answered_at.is_some_and(|at| at >= self.peak_granted_at + SHRINK_AFTER)
        {
            (self.peak, self.peak_granted_at) = (self.granted, now);
        }
    }
}

impl LeaseTracker {
    /// By how much an earlier lease, which the master may still apply, exceeds the current one.
    pub(crate) fn earlier_excess(&self) -> Duration {
        self.extension.earlier_excess()
    }

    /// Adds the group's extension to the lease of `authority`. Also returns a decision to propose if the ledger's
    /// limit is too short. `is_settled`: no log entry is in flight that could lower the limit.
    pub(crate) fn extend(
        &mut self,
        now: Instant,
        group: &Group,
        registry: &Registry,
        authority: LeaderAuthority,
        is_settled: bool,
    ) -> (LeaderAuthority, Option<Decision>) {
        if !group.bundled {
            return (authority, None);
        }
        if let Some(round_trip) = renewal_round_trip(group, registry, now) {
            let delay = round_trip + now.since(authority.confirmed_at);
            self.extension.observe(now, delay, authority.lease);
            self.extension.cover_acknowledgements(
                now,
                round_trip,
                group.sync_set().durability,
                authority.lease,
            );
        }
        let allowed =
            if is_settled { authority.longest.saturating_sub(authority.lease) } else { Duration::ZERO };
        self.extension.update(now, allowed, self.answered_at());
        let LeaseExtension { wanted, granted, .. } = self.extension;
        let raise = (is_settled && wanted > allowed).then(|| set_longest_lease(authority.lease + wanted));
        (LeaderAuthority { lease: authority.lease + granted, ..authority }, raise)
    }
}

/// The round trip to the master, or to the sync quorum if that is longer: its acknowledgements renew the lease too, and
/// its distance from the master is not known here. `None` while the master does not answer.
fn renewal_round_trip(group: &Group, registry: &Registry, now: Instant) -> Option<Duration> {
    let round_trip = |address: &Address| {
        let instance = registry.get(address).filter(|i| !sdown::suspect(i, group, now))?;
        instance.probe.round_trip_us.map(Duration::from_micros)
    };
    let set = group.sync_set();
    let mut members: Vec<Duration> = set.members.keys().filter_map(round_trip).collect();
    members.sort_unstable();
    let quorum = members.get(group.lease_quorum().saturating_sub(1)).copied();
    Some(round_trip(&group.master)?.max(quorum.unwrap_or_default()))
}

impl Group {
    /// How many members of the sync set renew the write lease together. A promotion must freeze at least one of them, and in
    /// `available` mode it may freeze a single replica.
    pub(crate) fn lease_quorum(&self) -> usize {
        let set = self.sync_set();
        if self.settings.safe() { set.quorum } else { set.members.len() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONFIGURED: Duration = Duration::from_millis(500);

    fn observe(extension: &mut LeaseExtension, from_ms: u64, to_ms: u64, delay_ms: u64) {
        for ms in (from_ms..to_ms).step_by(100) {
            extension.observe(Instant::from_millis(ms), Duration::from_millis(delay_ms), CONFIGURED);
        }
    }

    #[test]
    fn sustained_latency_extends_lease_but_stall_does_not() {
        let mut extension = LeaseExtension::default();
        observe(&mut extension, 0, 3000, 1);
        observe(&mut extension, 3000, 4000, 2000);
        assert_eq!(extension.wanted, Duration::ZERO);
        observe(&mut extension, 4000, 8000, 400);
        assert_eq!(extension.wanted, Duration::from_secs(1));
    }

    #[test]
    fn synchronous_acknowledgements_outlast_the_round_trip() {
        let wanted = |mode, round_trip_ms| {
            let mut extension = LeaseExtension::default();
            observe(&mut extension, 0, 1000, round_trip_ms);
            let round_trip = Duration::from_millis(round_trip_ms);
            extension.cover_acknowledgements(Instant::from_millis(1000), round_trip, mode, CONFIGURED);
            extension.wanted.as_millis()
        };
        assert_eq!([1, 75, 100, 400].map(|ms| wanted(Durability::Sync, ms)), [0, 0, 250, 1000]);
        assert_eq!([1, 75, 100, 400].map(|ms| wanted(Durability::Async, ms)), [0, 0, 0, 1000]);
    }

    #[test]
    fn extension_needs_commit_and_lasts_until_shorter_lease_is_acked() {
        let (at, second) = (Instant::from_millis, Duration::from_secs(1));
        let mut extension = LeaseExtension::default();
        observe(&mut extension, 0, 1000, 400);
        extension.update(at(1000), Duration::ZERO, None);
        assert_eq!(extension.granted, Duration::ZERO);
        extension.update(at(1000), second, None);
        assert_eq!(extension.granted, second);
        observe(&mut extension, 1000, 2000, 1);
        extension.update(at(60_000), second, Some(at(2000)));
        assert_eq!((extension.granted, extension.earlier_excess()), (Duration::ZERO, second));
        extension.update(at(60_000), second, Some(at(60_000)));
        assert_eq!(extension.reserved(), Duration::ZERO);
    }
}
