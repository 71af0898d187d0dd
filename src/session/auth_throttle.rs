//! Rate limit for failed authentications. A remote address gets a burst of [`BURST`] failures, then one per
//! second. While it is throttled, its passwords are not checked.
//!
//! Loopback is never throttled, so that a local process with a wrong password cannot lock out a sentinel.
//! Memory use is bounded.

use crate::stdx::time::{Duration, Instant};
use std::collections::BTreeMap;
use std::net::IpAddr;

pub const BURST: u32 = 10;
const REFILL: Duration = Duration::from_secs(1);
/// Maximum number of tracked addresses. The table is cleared when it is full.
const SOURCES_MAX: usize = 16_384;

#[derive(Debug, Default)]
pub struct AuthThrottle {
    buckets: BTreeMap<IpAddr, Bucket>,
}

#[derive(Debug)]
struct Bucket {
    left: u32,
    refilled: Instant,
}

impl AuthThrottle {
    /// Whether `source` may attempt to authenticate now. `None` means loopback.
    pub fn may_try(&mut self, now: Instant, source: Option<IpAddr>) -> bool {
        match source.and_then(|ip| self.buckets.get_mut(&ip)) {
            None => true,
            Some(bucket) => {
                bucket.refill(now);
                bucket.left > 0
            }
        }
    }

    pub fn was_wrong(&mut self, now: Instant, source: Option<IpAddr>) {
        let Some(ip) = source else { return };
        if self.buckets.len() >= SOURCES_MAX && !self.buckets.contains_key(&ip) {
            self.buckets.clear();
        }
        let bucket = self.buckets.entry(ip).or_insert(Bucket { left: BURST, refilled: now });
        bucket.left = bucket.left.saturating_sub(1);
    }
}

impl Bucket {
    fn refill(&mut self, now: Instant) {
        let earned = (now.since(self.refilled).as_micros() / REFILL.as_micros()) as u32;
        if earned > 0 {
            self.left = self.left.saturating_add(earned).min(BURST);
            self.refilled = now;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_throttle_only_their_source() {
        let mut throttle = AuthThrottle::default();
        let (attacker, other) = ("10.0.0.9".parse().ok(), "10.0.0.8".parse().ok());
        let at = Instant::from_millis;
        for _ in 0..BURST {
            assert!(throttle.may_try(at(0), attacker));
            throttle.was_wrong(at(0), attacker);
            throttle.was_wrong(at(0), None);
        }
        assert!(!throttle.may_try(at(0), attacker), "throttled after the burst");
        assert!(throttle.may_try(at(0), other) && throttle.may_try(at(0), None));
        assert!(throttle.may_try(at(1000), attacker), "one a second");
        throttle.was_wrong(at(1000), attacker);
        assert!(!throttle.may_try(at(1000), attacker));
    }
}
