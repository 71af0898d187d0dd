//! Validity period of a lock, allowing for clock drift.

use crate::base::stdx::time::Instant;
use std::time::Duration;

/// Allowance for the servers' millisecond clock resolution.
const RESOLUTION_MARGIN: Duration = Duration::from_millis(2);

/// The margin subtracted from a TTL: 1% for clock drift between client and server, plus 2 ms.
pub fn drift(ttl: Duration) -> Duration {
    ttl / 100 + RESOLUTION_MARGIN
}

/// The time until which the key certainly exists. Counted from the request, because the server starts the TTL
/// before it replies.
pub fn valid_until(asked_at: Instant, ttl: Duration) -> Instant {
    asked_at + ttl.saturating_sub(drift(ttl))
}

/// Whether a server has been up long enough that any key with TTL `guard` lost in a restart has expired.
/// Servers report uptime in whole seconds from a rounded-down start time.
pub fn old_enough(uptime: Duration, guard: Duration) -> bool {
    guard.is_zero() || uptime >= counts_from(guard)
}

/// The minimum uptime at which a server counts toward the majority.
pub fn counts_from(guard: Duration) -> Duration {
    let whole = (guard + drift(guard)).as_millis().div_ceil(1000);
    Duration::from_secs(u64::try_from(whole).unwrap_or(u64::MAX).saturating_add(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_percent_and_two_milliseconds_are_taken_off() {
        assert_eq!(drift(Duration::from_secs(10)), Duration::from_millis(102));
        let asked = Instant::from_millis(5000);
        assert_eq!(valid_until(asked, Duration::from_secs(10)), Instant::from_millis(14_898));
        // A TTL shorter than the drift margin has no validity period.
        assert_eq!(valid_until(asked, Duration::from_millis(1)), asked);
    }

    /// The server's clock runs fast and ours runs slow, 1% apart in total.
    #[test]
    fn key_outlives_validity_under_maximum_drift() {
        for ttl_ms in [10_u64, 100, 1000, 30_000, 3_600_000] {
            let ttl = Duration::from_millis(ttl_ms);
            let ours = valid_until(Instant::ZERO, ttl).as_micros() as f64 / 0.995;
            // The server counts whole milliseconds, so its TTL may start up to 1 ms early.
            let theirs = (ttl.as_micros() as f64 - 1000.0) / 1.005;
            assert!(ours <= theirs, "{ttl_ms}: {ours} > {theirs}");
        }
    }

    #[test]
    fn restart_guard_is_rounded_up_plus_one_second() {
        let guard = Duration::from_secs(10);
        assert_eq!(counts_from(guard), Duration::from_secs(12));
        assert!(!old_enough(Duration::from_secs(11), guard) && old_enough(Duration::from_secs(12), guard));
        assert!(old_enough(Duration::ZERO, Duration::ZERO));
    }
}
