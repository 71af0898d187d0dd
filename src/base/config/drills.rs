//! The `drills` key of `sentinel.yaml`: failover drills that the fleet runs on a UTC schedule.
//!
//! A drill that passed validation has a computable schedule and a valid window. This module does not read the
//! clock.

use super::ConfigError;
use crate::base::model::drill::{SCENARIOS, Scenario};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct DrillConfig {
    pub name: String,
    pub group: String,
    /// `planned`, `hang` or `kill`.
    pub scenario: String,
    /// Cron expression in UTC: minute, hour, day of month, month, day of week. With 6 fields, the first is
    /// seconds.
    pub schedule: String,
    /// `HH:MM-HH:MM` in UTC. No drill of this group starts outside this window. Default: no restriction.
    #[serde(default)]
    pub window: Option<String>,
    /// Minimum time since the group's last failover and since the end of the last drill.
    #[serde(default = "cool_down_seconds")]
    pub cool_down_seconds: u64,
    /// Maximum time without an acknowledged write. If absent, the gap is measured but not checked.
    #[serde(default)]
    pub slo_gap_ms: Option<u64>,
    /// Restore the original master afterwards with a planned switchover.
    #[serde(default = "super::sentinel::defaults::yes", with = "super::yes_no")]
    pub return_master: bool,
}

pub(crate) fn cool_down_seconds() -> u64 {
    3600
}

/// One year.
const COOL_DOWN_S_MAX: u64 = 366 * 86_400;
pub(crate) const SLO_GAP_MS_MAX: u64 = 600_000;
const DRILLS_MAX: usize = 64;
const MINUTES_PER_DAY: u32 = 24 * 60;

impl DrillConfig {
    pub(crate) fn scenario(&self) -> Option<Scenario> {
        Scenario::parse(&self.scenario).filter(|scenario| scenario.row().live)
    }

    /// The next scheduled time after `after_ms`. Both are milliseconds since the Unix epoch.
    pub(crate) fn next_after(&self, after_ms: u64) -> Option<u64> {
        super::cron::next_after(&self.schedule, after_ms)
    }

    /// Whether a drill may begin at this moment.
    pub(crate) fn window_allows(&self, at_ms: u64) -> bool {
        self.window.as_deref().is_none_or(|text| Window::parse(text).is_some_and(|w| w.contains(at_ms)))
    }

    /// Whether any scheduled time is inside the window. A schedule has the same times on each of its days, so the
    /// first day decides.
    pub(super) fn is_ever_in_window(&self) -> bool {
        let day = |at_ms: u64| at_ms / 60_000 / u64::from(MINUTES_PER_DAY);
        let Some(first) = self.next_after(super::cron::REFERENCE_MIDNIGHT_MS - 1000) else { return false };
        let in_later_minute = |at_ms: &u64| self.next_after(at_ms / 60_000 * 60_000 + 59_000);
        std::iter::successors(Some(first), in_later_minute)
            .take(MINUTES_PER_DAY as usize)
            .take_while(|at_ms| day(*at_ms) == day(first))
            .any(|at_ms| self.window_allows(at_ms))
    }
}

/// A range of the day in UTC minutes. It wraps past midnight if `to` is less than `from`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Window {
    from: u32,
    to: u32,
}

impl Window {
    fn parse(text: &str) -> Option<Self> {
        let (from, to) = text.split_once('-')?;
        let minutes = |text: &str| {
            let (hour, minute) = text.trim().split_once(':')?;
            let (hour, minute): (u32, u32) = (hour.parse().ok()?, minute.parse().ok()?);
            (hour < 24 && minute < 60 || (hour, minute) == (24, 0)).then_some(hour * 60 + minute)
        };
        let (from, to) = (minutes(from)?, minutes(to)?);
        (from != to && from < MINUTES_PER_DAY).then_some(Window { from, to })
    }

    fn contains(self, at_ms: u64) -> bool {
        let minute = (at_ms / 60_000 % u64::from(MINUTES_PER_DAY)) as u32;
        if self.from < self.to {
            (self.from..self.to).contains(&minute)
        } else {
            minute >= self.from || minute < self.to
        }
    }
}

/// Appends all errors in `drills`. `groups` are the names under `masters`.
pub(super) fn check(drills: &[DrillConfig], groups: &[&str], errors: &mut Vec<ConfigError>) {
    if drills.len() > DRILLS_MAX {
        errors.push(ConfigError::key("drills", format!("more than {DRILLS_MAX} drills; remove some")));
    }
    for (index, drill) in drills.iter().enumerate() {
        let mut refuse = |field: &str, message: String| {
            errors.push(ConfigError::key(format!("drills[{index}].{field}"), message));
        };
        if !super::validate::is_group_name(&drill.name) {
            refuse(
                "name",
                format!("'{}' is not a valid name; use letters, digits, '.', '-' and '_'", drill.name),
            );
        }
        if drills[..index].iter().any(|other| other.name == drill.name) {
            refuse("name", format!("two drills are named '{}'; rename one", drill.name));
        }
        // A group may also be added at run time, by SENTINEL MONITOR.
        if !super::validate::is_group_name(&drill.group) {
            refuse(
                "group",
                format!("'{}' is not a valid group name; use one of: {}", drill.group, groups.join(", ")),
            );
        }
        if drill.scenario().is_none() {
            let known: Vec<&str> = SCENARIOS.iter().filter(|row| row.live).map(|row| row.name).collect();
            refuse(
                "scenario",
                format!(
                    "'{}' is not a scenario that can run on a live fleet; use one of: {}",
                    drill.scenario,
                    known.join(", ")
                ),
            );
        }
        if let Err(message) = super::cron::check(&drill.schedule) {
            refuse("schedule", message);
        }
        if drill.window.as_deref().is_some_and(|text| Window::parse(text).is_none()) {
            refuse("window", "expected HH:MM-HH:MM in UTC, such as \"02:00-05:00\"".to_owned());
        }
        if drill.cool_down_seconds > COOL_DOWN_S_MAX {
            refuse("cool-down-seconds", format!("must be at most {COOL_DOWN_S_MAX} seconds (one year)"));
        }
        if drill.slo_gap_ms.is_some_and(|ms| !(1..=SLO_GAP_MS_MAX).contains(&ms)) {
            refuse("slo-gap-ms", format!("give milliseconds from 1 to {SLO_GAP_MS_MAX}"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn drill() -> DrillConfig {
        serde_yaml::from_str(
            "name: weekly\ngroup: mymaster\nscenario: kill\nschedule: \"0 3 * * 2\"\nwindow: \"02:00-05:00\"",
        )
        .unwrap()
    }

    #[test]
    fn a_schedule_is_read_in_utc() {
        // 2026-11-22 is a Sunday; the next Tuesday is the 24th.
        let sunday = 1_795_305_600_000;
        assert!(drill().return_master);
        assert_eq!(drill().next_after(sunday), Some(sunday + (2 * 24 + 3) * 3_600_000));
        let seconds = DrillConfig { schedule: "*/10 * * * * *".into(), ..drill() };
        assert_eq!(seconds.next_after(sunday + 1), Some(sunday + 10_000));
    }

    #[test]
    fn windows_may_pass_midnight() {
        let hour = 3_600_000;
        let night = DrillConfig { window: Some("22:30-04:00".into()), ..drill() };
        assert!(night.window_allows(23 * hour) && night.window_allows(3 * hour));
        assert!(!night.window_allows(22 * hour) && !night.window_allows(4 * hour));
        assert!(drill().window_allows(2 * hour) && !drill().window_allows(5 * hour));
        assert!(DrillConfig { window: None, ..drill() }.window_allows(7));
    }

    #[test]
    fn a_schedule_needs_one_time_inside_the_window() {
        for (schedule, runs) in
            [("0 3 * * 2", true), ("0 * * * *", true), ("0 5,14 * * *", false), ("* * 0-1 29 2 *", false)]
        {
            let drill = DrillConfig { schedule: schedule.into(), ..drill() };
            assert_eq!(drill.is_ever_in_window(), runs, "{schedule}");
        }
    }

    #[test]
    fn every_error_names_its_key() {
        let mut errors = Vec::new();
        check(&[drill()], &["mymaster"], &mut errors);
        assert_eq!(errors, []);
        let bad = DrillConfig {
            name: "two words".into(),
            group: String::new(),
            scenario: "isolate".into(),
            schedule: "0 0 31 2 *".into(),
            window: Some("5-6".into()),
            cool_down_seconds: u64::MAX,
            slo_gap_ms: Some(0),
            return_master: false,
        };
        check(&[bad], &["mymaster"], &mut errors);
        let keys: Vec<&str> = errors.iter().map(|error| error.key.as_str()).collect();
        for field in ["name", "group", "scenario", "schedule", "window", "cool-down-seconds", "slo-gap-ms"] {
            assert!(keys.contains(&format!("drills[0].{field}").as_str()), "{field}: {keys:?}");
        }
    }
}
