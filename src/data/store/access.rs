//! Per-key access tracking in 24 bits, as in Redis. LRU stores wall clock seconds. LFU stores 16 bits of
//! minutes and a logarithmic counter that decays over time. Does not depend on the eviction policy.

use crate::base::stdx::Rng;

/// Initial LFU counter, so that new keys are not evicted first.
pub(crate) const FRESH: u8 = 5;

/// `lfu-log-factor` and `lfu-decay-time`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lfu {
    pub log_factor: u32,
    /// Minutes per decrement of the counter. 0 disables decay.
    pub decay_minutes: u32,
}

impl Default for Lfu {
    fn default() -> Self {
        Lfu { log_factor: 10, decay_minutes: 1 }
    }
}

/// What an entry's 24 bits mean.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Tracking {
    #[default]
    Recency,
    Frequency(Lfu),
}

/// A key's idle time or LFU counter, as stored in an RDB or passed to RESTORE.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyUsage {
    IdleS(u32),
    Count(u8),
}

/// The tracking mode and reference times needed to interpret access bits.
#[derive(Clone, Copy, Debug, Default)]
pub struct AccessClock {
    pub tracking: Tracking,
    pub now_s: u32,
    /// Load time, used for keys that have not been accessed since.
    pub loaded_s: u32,
}

impl AccessClock {
    /// Decodes an entry's access bits.
    pub(crate) fn usage(&self, access: u32) -> KeyUsage {
        let access_or = |loaded| if access == 0 { loaded } else { access };
        match self.tracking {
            Tracking::Recency => KeyUsage::IdleS(idle_s(access_or(self.loaded_s), self.now_s)),
            Tracking::Frequency(lfu) => {
                KeyUsage::Count(count(access_or(stamp(self.loaded_s, FRESH)), self.now_s, lfu))
            }
        }
    }

    /// Encodes `used` as access bits. Returns `None` if it does not match the tracking mode.
    pub(crate) fn note(&self, used: KeyUsage) -> Option<u32> {
        match (self.tracking, used) {
            (Tracking::Recency, KeyUsage::IdleS(idle_s)) => {
                Some(recent(self.now_s.saturating_sub(idle_s.min(IDLE_MAX_S))))
            }
            (Tracking::Frequency(_), KeyUsage::Count(count)) => Some(stamp(self.now_s, count).max(1)),
            _ => None,
        }
    }
}

/// LRU timestamps have 24 bits, which wrap after 194 days, as in Redis.
const SECONDS_MASK: u32 = (1 << 24) - 1;
/// Maximum reported idle time. A timestamp that appears older means the clock was set back.
pub(crate) const IDLE_MAX_S: u32 = SECONDS_MASK - 86_400;

/// LRU access bits for an access at `now_s`.
#[inline]
pub(crate) fn recent(now_s: u32) -> u32 {
    (now_s & SECONDS_MASK).max(1)
}

/// Seconds since the last access.
pub(crate) fn idle_s(access: u32, now_s: u32) -> u32 {
    let idle_s = now_s.wrapping_sub(access) & SECONDS_MASK;
    if idle_s > IDLE_MAX_S { 0 } else { idle_s }
}

fn minutes(now_s: u32) -> u16 {
    (now_s / 60) as u16
}

/// LFU access bits for `count` at `now_s`.
pub(crate) fn stamp(now_s: u32, count: u8) -> u32 {
    u32::from(minutes(now_s)) << 8 | u32::from(count)
}

/// The LFU counter after decay.
pub(crate) fn count(access: u32, now_s: u32, lfu: Lfu) -> u8 {
    let idle = minutes(now_s).wrapping_sub((access >> 8) as u16);
    let periods = u32::from(idle).checked_div(lfu.decay_minutes).unwrap_or(0);
    (access as u8).saturating_sub(periods.min(255) as u8)
}

/// Records an access. The higher the counter, the less likely it is incremented.
pub(crate) fn bump(access: u32, now_s: u32, lfu: Lfu, rng: &mut Rng) -> u32 {
    let count = count(access, now_s, lfu);
    let grown = count < u8::MAX && {
        let above = f64::from(count.saturating_sub(FRESH));
        rng.f64() < 1.0 / (above * f64::from(lfu.log_factor) + 1.0)
    };
    stamp(now_s, count + u8::from(grown))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lfu_counter_is_logarithmic_and_decays() {
        let mut rng = Rng::with_seed(1);
        let lfu = Lfu::default();
        let mut reached = Vec::new();
        for uses in [100, 1000, 100_000] {
            let mut access = stamp(600, FRESH);
            for _ in 0..uses {
                access = bump(access, 600, lfu, &mut rng);
            }
            reached.push(count(access, 600, lfu));
            assert_eq!(count(access, 600 + 60 * 4, lfu), reached[reached.len() - 1] - 4);
            assert_eq!(count(access, 600 + 60 * 300, lfu), 0);
            assert_eq!(
                count(access, 600 + 60 * 300, Lfu { decay_minutes: 0, ..lfu }),
                reached[reached.len() - 1]
            );
        }
        // Redis' documentation: about 10, 18 and 142 with the factor 10.
        assert!((7..14).contains(&reached[0]), "{reached:?}");
        assert!((13..25).contains(&reached[1]), "{reached:?}");
        assert!((110..180).contains(&reached[2]), "{reached:?}");
    }

    #[test]
    fn idle_time_handles_wraparound_and_clock_set_back() {
        let edge = SECONDS_MASK + 1;
        for (used_s, now_s, idle) in [(5, 9, 4), (edge - 2, edge + 3, 5), (edge, edge + 2, 1), (900, 500, 0)]
        {
            assert_eq!(idle_s(recent(used_s), now_s), idle, "{used_s}");
        }
        assert_eq!(idle_s(recent(7), 7 + IDLE_MAX_S), IDLE_MAX_S);
    }

    #[test]
    fn lfu_minutes_wrap_around() {
        let access = stamp(65_535 * 60, 9);
        assert_eq!(count(access, 65_536 * 60 + 60, Lfu::default()), 7);
    }
}
