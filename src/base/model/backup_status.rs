//! The last backup of a group or cluster, as `vedette backup` has reported it.

use serde::{Deserialize, Serialize};

const DAY_MS: u64 = 24 * 3_600_000;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupStatus {
    /// The group or cluster.
    pub name: String,
    /// When it ended, in milliseconds since the Unix epoch.
    pub at_ms: u64,
    /// The time since the backup before it. 0 for the first one.
    pub interval_ms: u64,
}

impl BackupStatus {
    pub(crate) fn age_ms(&self, now_ms: u64) -> u64 {
        now_ms.saturating_sub(self.at_ms)
    }

    /// The age in days, if the next backup is overdue. The sentinels know no schedule, so they expect the last
    /// interval again. It counts as at least a weekend, and as at most a week, because it may have been an outage.
    pub(crate) fn overdue_days(&self, now_ms: u64) -> Option<u64> {
        let limit_ms = self.interval_ms.clamp(3 * DAY_MS, 7 * DAY_MS) + DAY_MS;
        (self.age_ms(now_ms) > limit_ms).then(|| self.age_ms(now_ms) / DAY_MS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backup_is_overdue_a_day_after_its_interval_but_within_four_to_eight_days() {
        for (interval_hours, age_hours, expected) in [
            (0, 95, None),
            (24, 95, None),
            (24, 97, Some(4)),
            (168, 191, None),
            (168, 193, Some(8)),
            (720, 193, Some(8)),
        ] {
            let backup = BackupStatus { name: "m".into(), at_ms: 5, interval_ms: interval_hours * 3_600_000 };
            assert_eq!(
                backup.overdue_days(5 + age_hours * 3_600_000),
                expected,
                "{interval_hours} {age_hours}"
            );
        }
    }
}
