//! Rate limit for password guesses. A remote address gets [`BURST`] wrong passwords for each user name, then one
//! per second. While it is throttled, its new passwords for that name are not checked.
//!
//! A repeated wrong password reveals nothing, so it is not counted. A client with an outdated password therefore
//! does not affect others at its address. Names count alike whether or not the user exists, or the limit would
//! reveal which do.
//!
//! Loopback is never throttled, so that a local process cannot lock out a sentinel. Memory use is bounded.

use super::auth::AuthResult;
use crate::base::stdx::time::{Duration, Instant};
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;

pub(crate) const BURST: u32 = 10;
const REFILL: Duration = Duration::from_secs(1);
/// Maximum number of tracked addresses. The table is cleared when it is full.
const SOURCES_MAX: usize = 16_384;
/// User names of one address with a limit of their own. Further names share one.
const USERS_MAX: usize = 16;
/// Wrong credentials that are remembered for one address.
const REMEMBERED_MAX: usize = 64;

/// A truncated SHA-256, so that the table holds no passwords and its entries have a fixed size.
type Fingerprint = [u8; 8];

#[derive(Default)]
pub(crate) struct AuthThrottle {
    sources: BTreeMap<IpAddr, Source>,
}

/// A token bucket is stored as the time at which it is full again.
struct Source {
    user_buckets: Vec<(Fingerprint, Instant)>,
    shared_bucket: Instant,
    /// Least recently used first.
    wrong_credentials: VecDeque<Fingerprint>,
}

impl AuthThrottle {
    /// Calls `is_right` unless the attempt is throttled. A `source` of `None` means loopback.
    pub(crate) fn attempt(
        &mut self,
        now: Instant,
        source: Option<IpAddr>,
        user: &[u8],
        password: &[u8],
        is_right: impl FnOnce() -> bool,
    ) -> AuthResult {
        let check = || if is_right() { AuthResult::Right } else { AuthResult::Wrong };
        let Some(ip) = source else { return check() };
        let credentials = || fingerprint(user, password);
        // A repeat is checked, because the password may have been added since.
        if self.sources.get_mut(&ip).is_some_and(|source| source.note_repeat(credentials())) {
            return check();
        }
        if self.is_throttled(now, ip, user) {
            return AuthResult::Later;
        }
        let result = check();
        if result == AuthResult::Wrong {
            self.count_guess(now, ip, user, password);
        }
        result
    }

    pub(super) fn is_throttled(&self, now: Instant, ip: IpAddr, user: &[u8]) -> bool {
        self.sources
            .get(&ip)
            .is_some_and(|source| source.bucket(fingerprint(user, b"")) > now + REFILL * (BURST - 1))
    }

    pub(super) fn count_guess(&mut self, now: Instant, ip: IpAddr, user: &[u8], password: &[u8]) {
        if self.sources.len() >= SOURCES_MAX && !self.sources.contains_key(&ip) {
            self.sources.clear();
        }
        let source = self.sources.entry(ip).or_insert_with(|| Source {
            user_buckets: Vec::new(),
            shared_bucket: now,
            wrong_credentials: VecDeque::new(),
        });
        source.take_token(now, fingerprint(user, b""));
        if source.wrong_credentials.len() == REMEMBERED_MAX {
            source.wrong_credentials.pop_front();
        }
        source.wrong_credentials.push_back(fingerprint(user, password));
    }
}

impl Source {
    /// Whether these credentials have failed before. If so, they become the most recently used.
    fn note_repeat(&mut self, credentials: Fingerprint) -> bool {
        let Some(at) = self.wrong_credentials.iter().position(|known| *known == credentials) else {
            return false;
        };
        self.wrong_credentials.remove(at);
        self.wrong_credentials.push_back(credentials);
        true
    }

    fn bucket(&self, user: Fingerprint) -> Instant {
        self.user_buckets
            .iter()
            .find(|(known, _)| *known == user)
            .map_or(self.shared_bucket, |&(_, full_at)| full_at)
    }

    fn take_token(&mut self, now: Instant, user: Fingerprint) {
        let full_at = (self.bucket(user).max(now) + REFILL).min(now + REFILL * BURST);
        // Only full buckets are dropped, so attempts with other names cannot reset a limit.
        self.user_buckets.retain(|&(known, full_at)| known != user && full_at > now);
        if self.user_buckets.len() < USERS_MAX {
            self.user_buckets.push((user, full_at));
        } else {
            self.shared_bucket = full_at;
        }
    }
}

fn fingerprint(user: &[u8], password: &[u8]) -> Fingerprint {
    let hash = Sha256::new()
        .chain_update(user.len().to_le_bytes())
        .chain_update(user)
        .chain_update(password)
        .finalize();
    std::array::from_fn(|at| hash[at])
}

impl std::fmt::Debug for AuthThrottle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "AuthThrottle({} sources)", self.sources.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn attempt(throttle: &mut AuthThrottle, ms: u64, user: &str, password: &str) -> AuthResult {
        let (now, source) = (Instant::from_millis(ms), "10.0.0.9".parse().ok());
        throttle.attempt(now, source, user.as_bytes(), password.as_bytes(), || password == "right")
    }

    #[test]
    fn outdated_passwords_do_not_affect_other_logins() {
        let mut throttle = AuthThrottle::default();
        for ms in 0..200 {
            assert_eq!(attempt(&mut throttle, ms, "app", &format!("old {}", ms % 5)), AuthResult::Wrong);
            attempt(&mut throttle, ms, "other", &format!("expired token {ms}"));
            assert_eq!(attempt(&mut throttle, ms, "app", "right"), AuthResult::Right);
        }
        assert_eq!(attempt(&mut throttle, 200, "other", "right"), AuthResult::Later);
    }

    #[test]
    fn other_names_and_valid_logins_do_not_reset_a_limit() {
        let (mut throttle, mut checked) = (AuthThrottle::default(), 0);
        for ms in (0..=20_000).step_by(20) {
            let result = attempt(&mut throttle, ms, "app", &format!("guess {ms}"));
            checked += u32::from(result == AuthResult::Wrong);
            attempt(&mut throttle, ms, &format!("user {ms}"), "guess");
            attempt(&mut throttle, ms, "own", "right");
        }
        assert_eq!(checked, BURST + 20);
        let source = throttle.sources.values().next().unwrap();
        assert!(source.user_buckets.len() <= USERS_MAX && source.wrong_credentials.len() <= REMEMBERED_MAX);
    }
}
