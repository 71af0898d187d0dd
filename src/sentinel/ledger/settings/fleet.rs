//! Fleet-wide settings that SENTINEL CONFIG SET and SENTINEL DEBUG change at run time. They are replicated,
//! so all sentinels use the same timers. Per-node settings (address, secrets) stay in each node's file.

use crate::base::config::sentinel::defaults;
use crate::base::model::upgrade::HOLD_TIMER_MS;
use crate::base::stdx::time::Duration;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FleetSettings {
    /// Whether MONITOR accepts hostnames. `None` until a leader commits the value from its file.
    pub resolve_hostnames: Option<bool>,
    pub info_period_ms: u64,
    pub ping_period_ms: u64,
    pub publish_period_ms: u64,
    pub default_down_after_ms: u64,
    pub default_failover_timeout_ms: u64,
    pub script_max_runtime_ms: u64,
    pub script_retry_delay_ms: u64,
    /// `None` until a leader commits the value from its file.
    pub blast_radius_percent: Option<u64>,
    /// Upper bound on the length of any lease that may still be valid. Set by leaders, never by operators:
    /// see `lease`.
    pub lease_ms: Option<u64>,
}

impl Default for FleetSettings {
    fn default() -> Self {
        FleetSettings {
            resolve_hostnames: None,
            info_period_ms: 2000,
            ping_period_ms: 1000,
            // Only third-party tools use these messages, and each one wakes a server, so the period is long.
            publish_period_ms: 10_000,
            default_down_after_ms: defaults::down_after_ms(),
            default_failover_timeout_ms: defaults::failover_timeout_ms(),
            script_max_runtime_ms: 60_000,
            script_retry_delay_ms: 30_000,
            blast_radius_percent: None,
            lease_ms: None,
        }
    }
}

/// A timer that SENTINEL DEBUG shows and changes.
pub(crate) struct Timer {
    /// As SENTINEL DEBUG writes it; matched in any case.
    pub name: &'static str,
    pub get: fn(&FleetSettings) -> u64,
    set: fn(&mut FleetSettings, u64),
}

const TIMER_MS_MAX: u64 = 24 * 3600 * 1000;

pub(crate) const TIMERS: &[Timer] = &[
    Timer { name: "INFO-PERIOD", get: |f| f.info_period_ms, set: |f, ms| f.info_period_ms = ms },
    Timer { name: "PING-PERIOD", get: |f| f.ping_period_ms, set: |f, ms| f.ping_period_ms = ms },
    Timer { name: "PUBLISH-PERIOD", get: |f| f.publish_period_ms, set: |f, ms| f.publish_period_ms = ms },
    Timer {
        name: "DEFAULT-DOWN-AFTER",
        get: |f| f.default_down_after_ms,
        set: |f, ms| f.default_down_after_ms = ms,
    },
    Timer {
        name: "DEFAULT-FAILOVER-TIMEOUT",
        get: |f| f.default_failover_timeout_ms,
        set: |f, ms| f.default_failover_timeout_ms = ms,
    },
    Timer {
        name: "SCRIPT-MAX-RUNTIME",
        get: |f| f.script_max_runtime_ms,
        set: |f, ms| f.script_max_runtime_ms = ms,
    },
    Timer {
        name: "SCRIPT-RETRY-DELAY",
        get: |f| f.script_retry_delay_ms,
        set: |f, ms| f.script_retry_delay_ms = ms,
    },
];

pub(crate) fn timer(name: &str) -> Option<&'static Timer> {
    TIMERS.iter().find(|timer| timer.name.eq_ignore_ascii_case(name))
}

impl FleetSettings {
    /// Sets a value by name. Returns `None` if the name or the value is invalid.
    pub(crate) fn set(&mut self, name: &str, value: &str) -> Option<()> {
        if name.eq_ignore_ascii_case(RESOLVE_HOSTNAMES) {
            self.resolve_hostnames = Some(yes_no(value)?);
            return Some(());
        }
        if name.eq_ignore_ascii_case(BLAST_RADIUS) {
            self.blast_radius_percent = Some(percent(value)?);
            return Some(());
        }
        if name == LONGEST_LEASE {
            self.lease_ms = Some(value.parse().ok()?);
            return Some(());
        }
        let timer = timer(name)?;
        let ms = value.parse().ok().filter(|ms| (1..=TIMER_MS_MAX).contains(ms))?;
        (timer.set)(self, ms);
        Some(())
    }

    /// See [`crate::base::model::upgrade`] for why a timer stores this.
    pub(crate) fn holds_feature_level(&self) -> bool {
        self.script_retry_delay_ms == HOLD_TIMER_MS
    }

    pub(crate) fn info_period(&self) -> Duration {
        Duration::from_millis(self.info_period_ms)
    }

    pub(crate) fn ping_period(&self) -> Duration {
        Duration::from_millis(self.ping_period_ms)
    }

    pub(crate) fn publish_period(&self) -> Duration {
        Duration::from_millis(self.publish_period_ms)
    }
}

/// The name used by SENTINEL CONFIG SET and the configuration file.
pub(crate) const BLAST_RADIUS: &str = "blast-radius-percent";
pub(crate) const RESOLVE_HOSTNAMES: &str = "resolve-hostnames";

/// Internal name. The leading space keeps it distinct from names that clients can set.
pub(crate) const LONGEST_LEASE: &str = " lease-milliseconds";

/// Parses a percentage from 0 to 100.
pub(crate) fn percent(text: &str) -> Option<u64> {
    text.parse().ok().filter(|percent| *percent <= 100)
}

/// Parses a Redis-style `yes` or `no`.
pub(crate) fn yes_no(text: &str) -> Option<bool> {
    match text.to_ascii_lowercase().as_str() {
        "yes" => Some(true),
        "no" => Some(false),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timers_round_trip_and_reject_invalid_values() {
        let mut fleet = FleetSettings::default();
        for timer in TIMERS {
            assert_eq!(fleet.set(&timer.name.to_lowercase(), "77"), Some(()), "{}", timer.name);
            assert_eq!((timer.get)(&fleet), 77, "{}", timer.name);
            for bad in ["0", "-1", "x", "", "99999999999"] {
                assert_eq!(fleet.set(timer.name, bad), None, "{} {bad}", timer.name);
            }
        }
        assert_eq!(fleet.set("resolve-hostnames", "maybe"), None);
        assert_eq!(fleet.set("nothing", "1"), None);
        assert_eq!(fleet.set(BLAST_RADIUS, "101"), None);
        assert_eq!(fleet.set(BLAST_RADIUS, "100"), Some(()));
        // Older logs have none of these fields.
        assert_eq!(serde_json::from_str::<FleetSettings>("{}").unwrap(), FleetSettings::default());
    }
}
