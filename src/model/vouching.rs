//! Timing of write leases based on replica acknowledgements. Masters and sentinels must compute these
//! durations identically.

use crate::stdx::time::Duration;

/// Three of the master's acknowledgement polling periods, so that one reply may be lost or late.
const REPLICAS_LEAST: Duration = Duration::from_millis(300);

/// How long a replica's acknowledgement authorizes writes, counted from when the acknowledged bytes were
/// produced, for a given lease length.
///
/// It is shorter than a lease because a promotion must wait for it to expire. That wait starts at the last
/// byte a replica received, which for a busy master is the moment it failed.
pub fn of_replicas(lease: Duration) -> Duration {
    (lease * 3 / 4).max(lease.min(REPLICAS_LEAST))
}

/// A master requests a lease when less than this remains of its acknowledgements' validity. By then a reply
/// is overdue, but there is still time for the next reply or a lease to arrive.
pub fn notice(lease: Duration) -> Duration {
    of_replicas(lease) * 3 / 5
}

/// Whether a master may rely on replica acknowledgements alone and request leases only on demand.
/// Acknowledgements arrive every 100 ms, so a shorter validity would leave too little time after a missed
/// one.
pub fn may_be_on_call(lease: Duration) -> bool {
    lease >= REPLICAS_LEAST
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_is_never_longer_than_the_lease_and_grows_with_it() {
        let of = |ms| of_replicas(Duration::from_millis(ms)).as_millis();
        assert_eq!([0, 100, 300, 400, 500, 6000].map(of), [0, 100, 300, 300, 375, 4500]);
        assert!((0..2000).all(|ms| of(ms) <= u128::from(ms) && of(ms) <= of(ms + 1)));
    }

    /// With a poll every 100 ms, a healthy master always has at least the validity minus one period left.
    #[test]
    fn who_is_on_call_is_silent_while_answers_come_and_calls_when_one_does_not() {
        let period = Duration::from_millis(100);
        for lease in (0..6000).map(Duration::from_millis).filter(|&lease| may_be_on_call(lease)) {
            let word = of_replicas(lease);
            assert!(notice(lease) <= word - period, "{lease:?}: a healthy master would request a lease");
            assert!(notice(lease) >= period, "{lease:?}: too late to be answered");
        }
    }
}
