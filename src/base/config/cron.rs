//! Cron schedules in UTC: minute, hour, day of month, month, day of week. With 6 fields, the first is seconds.

use chrono::{DateTime, Utc};
use croner::Cron;

/// Checks start at this fixed time, so that their result does not depend on the day on which the file is read.
pub(super) const REFERENCE_MIDNIGHT_MS: u64 = 1_767_225_600_000;

/// The next scheduled time after `after_ms`. Both are milliseconds since the Unix epoch.
pub(crate) fn next_after(schedule: &str, after_ms: u64) -> Option<u64> {
    let cron: Cron = schedule.parse().ok()?;
    let after = DateTime::<Utc>::from_timestamp_millis(i64::try_from(after_ms).ok()?)?;
    let next = cron.find_next_occurrence(&after, false).ok()?;
    u64::try_from(next.timestamp_millis()).ok()
}

pub(super) fn check(schedule: &str) -> Result<(), String> {
    match schedule.parse::<Cron>() {
        Err(error) => Err(format!(
            "'{schedule}' is not a valid cron schedule ({error}); for example, \"0 3 * * 2\" is Tuesdays at \
             03:00 UTC"
        )),
        Ok(_) if next_after(schedule, REFERENCE_MIDNIGHT_MS).is_none() => {
            Err(format!("'{schedule}' never matches a date; correct its day or month"))
        }
        Ok(_) => Ok(()),
    }
}
