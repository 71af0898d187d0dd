//! Timing of write leases based on replica acknowledgements. Masters and sentinels must compute these
//! durations identically.

use crate::stdx::time::Duration;

/// Three of the master's acknowledgement polling periods, so that one reply may be lost or late.
const ACK_VALIDITY_MIN: Duration = Duration::from_millis(300);

/// How long a replica's acknowledgement authorizes writes, counted from when the acknowledged bytes were
/// produced, for a given lease length.
///
/// It is shorter than a lease because a promotion must wait for it to expire. That wait starts at the last
/// byte a replica received, which for a busy master is the moment it failed.
pub fn ack_validity(lease: Duration) -> Duration {
    (lease * 3 / 4).max(lease.min(ACK_VALIDITY_MIN))
}

/// A master requests a lease when less than this remains of its acknowledgements' validity. By then a reply
/// is overdue, but there is still time for the next reply or a lease to arrive.
pub fn lease_request_threshold(lease: Duration) -> Duration {
    ack_validity(lease) * 3 / 5
}

/// Whether a master may rely on replica acknowledgements alone and request leases only on demand.
/// Acknowledgements arrive every 100 ms, so a shorter validity would leave too little time after a missed
/// one.
pub fn allows_on_demand_lease(lease: Duration) -> bool {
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
