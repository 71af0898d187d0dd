//! Lengthens a group's write lease on a slow network.
//!
//! A lease starts at the master's stamp and is shortened by the time since the majority confirmed the leader, so round trips
//! use up part of it. Where they would leave too little, the leader grants more than `lease-milliseconds`. It first commits
//! the longer length, because the next leader waits out what the ledger names.

use crate::model::Address;
use crate::sentinel::Action;
use crate::sentinel::group::LeaderAuthority;
use crate::sentinel::ledger::Group;
use crate::sentinel::ledger::decision::Decision;
use crate::sentinel::ledger::settings::fleet::LONGEST_LEASE;
use crate::sentinel::monitor::sdown;
use crate::sentinel::node::Sentinel;
use crate::stdx::time::{Duration, Instant, Now};

/// The delay is the minimum over one to two such windows, so that a stall is not taken for distance.
const WINDOW: Duration = Duration::from_millis(1500);
/// Samples are used once they span this long.
const WARM_UP: Duration = Duration::from_millis(500);
/// Extensions are multiples of this, so that jitter causes few log entries.
const STEP_MS: u64 = 250;
const EXTENSION_MAX: Duration = Duration::from_secs(4);
/// Longer than any request stays unanswered on a link: a later answer shows that the master has the shorter lease.
const SHRINK_AFTER: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(crate) struct LeaseExtension {
    first_sample_at: Option<Instant>,
    /// The start of the current window, and its smallest delay.
    window: Option<(Instant, Duration)>,
    previous_min: Option<Duration>,
    /// What the measured delay asks for.
    wanted: Duration,
    /// What is granted: as much of `wanted` as the ledger allows.
    granted: Duration,
    /// The longest extension that the master may still apply to its replicas' acknowledgements.
    peak: Duration,
    peak_granted_at: Instant,
}

impl LeaseExtension {
    pub(crate) fn wanted(&self) -> Duration {
        self.wanted
    }

    /// How much longer than the current lease an earlier one was that the master may still apply.
    pub(crate) fn earlier_excess(&self) -> Duration {
        self.peak.saturating_sub(self.granted)
    }

    /// What the ledger's longest lease has to cover beyond the configured length.
    pub(crate) fn reserved(&self) -> Duration {
        self.wanted.max(self.peak)
    }

    fn observe(&mut self, now: Instant, delay: Duration, configured: Duration) {
        let (start, min) = match self.window {
            Some((start, min)) if now.since(start) < WINDOW => (start, min.min(delay)),
            ended => {
                self.previous_min = ended.map(|(_, min)| min);
                (now, delay)
            }
        };
        self.window = Some((start, min));
        let delay = min.min(self.previous_min.unwrap_or(min));
        let is_warm = now.since(*self.first_sample_at.get_or_insert(now)) >= WARM_UP;
        // Renewals use half of a lease and the heartbeat interval some more; a quarter is left for the delay.
        self.wanted = match is_warm && delay > configured / 4 {
            true => Duration::from_millis((2 * delay.as_millis() as u64).next_multiple_of(STEP_MS))
                .min(EXTENSION_MAX),
            false => Duration::ZERO,
        };
    }

    /// `allowed`: what the ledger is known to cover. `answered_at`: the master's last answer to a LEASE.
    fn update(&mut self, now: Instant, allowed: Duration, answered_at: Option<Instant>) {
        self.granted = self.wanted.min(allowed.max(self.peak));
        if self.granted >= self.peak
            || answered_at.is_some_and(|at| at >= self.peak_granted_at + SHRINK_AFTER)
        {
            (self.peak, self.peak_granted_at) = (self.granted, now);
        }
    }
}

impl Sentinel {
    /// Adds the group's extension to the lease of `authority`, and proposes a longer limit when the ledger's
    /// is too short.
    pub(crate) fn extend_lease(
        &mut self,
        now: Now,
        name: &str,
        authority: LeaderAuthority,
        actions: &mut Vec<Action>,
    ) -> LeaderAuthority {
        let Some(group) = self.ledger.group(name).filter(|group| group.bundled) else { return authority };
        let delay =
            self.lease_round_trip(group, now.mono).map(|trip| trip + now.mono.since(authority.confirmed_at));
        // An entry in flight may lower the limit.
        let is_settled = self.consensus.applied() == self.consensus.last_index();
        let Some(runtime) = self.groups.get_mut(name) else { return authority };
        if let Some(delay) = delay {
            runtime.lease_extension.observe(now.mono, delay, authority.lease);
        }
        let allowed =
            if is_settled { authority.longest.saturating_sub(authority.lease) } else { Duration::ZERO };
        runtime.lease_extension.update(now.mono, allowed, runtime.lease.answered_at());
        let LeaseExtension { wanted, granted, .. } = runtime.lease_extension;
        if is_settled && wanted > allowed {
            let options =
                vec![(LONGEST_LEASE.to_owned(), (authority.lease + wanted).as_millis().to_string())];
            // If the proposal is lost, the next check repeats it.
            let _ = self.propose(now, vec![Decision::Configure { options }], actions);
        }
        LeaderAuthority { lease: authority.lease + granted, ..authority }
    }

    /// The round trip to the master, or to the sync quorum if that is longer: its acknowledgements renew the lease too, and
    /// its distance from the master is not known here. `None` while the master does not answer.
    fn lease_round_trip(&self, group: &Group, now: Instant) -> Option<Duration> {
        let round_trip = |address: &Address| {
            let instance = self.registry.get(address).filter(|i| !sdown::suspect(i, group, now))?;
            instance.probe.round_trip_us.map(Duration::from_micros)
        };
        let set = group.sync_set();
        let mut members: Vec<Duration> = set.members.keys().filter_map(round_trip).collect();
        members.sort_unstable();
        let quorum = members.get(group.lease_quorum().saturating_sub(1)).copied();
        Some(round_trip(&group.master)?.max(quorum.unwrap_or_default()))
    }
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
    fn distance_extends_the_lease_and_a_stall_does_not() {
        let mut extension = LeaseExtension::default();
        observe(&mut extension, 0, 3000, 1);
        observe(&mut extension, 3000, 4000, 2000);
        assert_eq!(extension.wanted, Duration::ZERO);
        observe(&mut extension, 4000, 8000, 400);
        assert_eq!(extension.wanted, Duration::from_secs(1));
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
