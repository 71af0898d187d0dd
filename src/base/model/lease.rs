//! Timing of write leases based on replica acknowledgements. Masters and sentinels must compute these
//! durations identically.

use super::Durability;
use crate::base::stdx::time::Duration;

/// How long a server obeys only one fleet after an order or a renewal from it. Long enough for an election.
pub(crate) const FLEET_CLAIM: Duration = Duration::from_secs(6);

/// Three of the master's acknowledgement polling periods, so that one reply may be lost or late.
pub(crate) const ACK_VALIDITY_MIN: Duration = Duration::from_millis(300);

/// How long a replica's acknowledgement authorizes writes, counted from when the acknowledged bytes were
/// produced, for a given lease length.
///
/// It is shorter than a lease because a promotion must wait for it to expire. That wait starts at the last
/// byte a replica received, which for a busy master is the moment it failed.
pub fn ack_validity(lease: Duration) -> Duration {
    (lease * 3 / 4).max(lease.min(ACK_VALIDITY_MIN))
}

/// How much shorter an acknowledgement is valid in a synchronous group.
const SYNC_ACK_VALIDITY_CUT: Duration = Duration::from_millis(250);
/// Five of the acknowledgement polling periods of a synchronous master.
const SYNC_ACK_VALIDITY_MIN: Duration = Duration::from_millis(125);

/// Like [`ack_validity`], for a master in this mode.
///
/// A synchronous master waits for its replicas anyway, so a late acknowledgement costs it little more. The
/// shorter validity lets a successor take over sooner. It cannot be zero, because reads rely on it.
pub(crate) fn ack_validity_in(mode: Durability, lease: Duration) -> Duration {
    match mode {
        Durability::Async => ack_validity(lease),
        Durability::Sync | Durability::SyncDisk => {
            ack_validity(lease).saturating_sub(SYNC_ACK_VALIDITY_CUT).max(lease.min(SYNC_ACK_VALIDITY_MIN))
        }
    }
}

/// Interval at which a supervised master requests acknowledgements, which renew its write lease.
pub(crate) fn ack_period(mode: Durability) -> Duration {
    Duration::from_millis(if mode.is_async() { 100 } else { 25 })
}

/// Like [`lease_request_threshold`], for a master in this mode. A synchronous master asks later, because a grant
/// outlasts its acknowledgements and so delays a failover.
pub(crate) fn lease_request_threshold_in(mode: Durability, lease: Duration) -> Duration {
    if mode.is_async() { lease_request_threshold(lease) } else { ack_validity_in(mode, lease) * 2 / 5 }
}

/// A master requests a lease when less than this remains of its acknowledgements' validity. By then a reply
/// is overdue, but there is still time for the next reply or a lease to arrive.
pub fn lease_request_threshold(lease: Duration) -> Duration {
    ack_validity(lease) * 3 / 5
}

/// Whether a master may rely on replica acknowledgements alone and request leases only on demand.
/// Acknowledgements arrive every 100 ms, so a shorter validity would leave too little time after a missed
/// one.
pub(crate) fn allows_on_demand_lease(lease: Duration) -> bool {
    lease >= ACK_VALIDITY_MIN
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ack_validity_is_monotonic_and_at_most_the_lease() {
        let of = |ms| ack_validity(Duration::from_millis(ms)).as_millis();
        assert_eq!([0, 100, 300, 400, 500, 6000].map(of), [0, 100, 300, 300, 375, 4500]);
        assert!((0..2000).all(|ms| of(ms) <= u128::from(ms) && of(ms) <= of(ms + 1)));
    }

    /// Sentinels compute the wait from the full lease, while the master may have received a shortened one.
    #[test]
    fn synchronous_validity_is_monotonic_and_at_most_the_asynchronous_one() {
        let of = |mode, ms| ack_validity_in(mode, Duration::from_millis(ms)).as_millis();
        assert_eq!([0, 100, 300, 500, 1000].map(|ms| of(Durability::Sync, ms)), [0, 100, 125, 125, 500]);
        for ms in 0..2000 {
            assert!(of(Durability::Sync, ms) <= of(Durability::Async, ms).min(of(Durability::Sync, ms + 1)));
        }
    }

    /// With a poll every 100 ms, a healthy master always has at least the validity minus one period left.
    #[test]
    fn lease_is_requested_only_after_a_missed_ack() {
        let period = Duration::from_millis(100);
        for lease in (0..6000).map(Duration::from_millis).filter(|&lease| allows_on_demand_lease(lease)) {
            let validity = ack_validity(lease);
            assert!(
                lease_request_threshold(lease) <= validity - period,
                "{lease:?}: a healthy master would request a lease"
            );
            assert!(lease_request_threshold(lease) >= period, "{lease:?}: too late to be answered");
        }
    }
}
