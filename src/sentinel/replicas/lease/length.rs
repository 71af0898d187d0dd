//! The lease length of the fleet. Each sentinel configures its own, so the values may differ during a
//! configuration rollout. The ledger therefore records the longest lease that may still be running, and every
//! new leader waits that long.

use super::{LeaseTracker, with_margin};
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::ledger::decision::Decision;
use crate::sentinel::ledger::settings::fleet::LONGEST_LEASE;
use crate::sentinel::ledger::{Group, Ledger};

/// The lease length that this leader grants, and the longest lease that may still be running.
pub(crate) fn lease_lengths(configured_ms: u64, ledger: &Ledger) -> (Duration, Duration) {
    let longest = ledger.fleet.lease_ms.unwrap_or(configured_ms);
    (Duration::from_millis(configured_ms.min(longest)), Duration::from_millis(longest))
}

/// Lowers the committed lease length to the configured one, once all earlier leases have expired and every
/// master has acknowledged a lease from this leader.
pub(crate) fn shorten_decision<'a>(
    now: Instant,
    leader_since: Instant,
    configured_ms: u64,
    ledger: &Ledger,
    trackers: impl Iterator<Item = &'a LeaseTracker>,
    tracker_of: impl Fn(&str) -> Option<&'a LeaseTracker>,
) -> Option<Decision> {
    let (own, longest) = lease_lengths(configured_ms, ledger);
    let reserved = trackers.map(|lease| lease.extension.reserved());
    let own = own + reserved.max().unwrap_or_default();
    let acknowledged = |(name, group): (&String, &Group)| {
        !group.bundled || tracker_of(name).is_some_and(|lease| lease.adopted_set.is_some())
    };
    let over = now >= leader_since + with_margin(longest);
    let shorter = own < longest && over && ledger.groups.iter().all(acknowledged);
    shorter.then(|| set_longest_lease(own))
}

pub(super) fn set_longest_lease(length: Duration) -> Decision {
    Decision::Configure { options: vec![(LONGEST_LEASE.to_owned(), length.as_millis().to_string())] }
}
