//! Formats wall clock times, including as RFC 3339. UTC only.

use crate::base::stdx::time::Wall;
use chrono::{DateTime, Datelike, Utc};

/// The Gregorian calendar repeats every 400 years, which are 146,097 days.
const CYCLE_YEARS: u64 = 400;
const CYCLE_MS: u64 = 146_097 * 86_400_000;

/// `2026-11-21T23:05:09.123Z`.
pub fn rfc3339(wall: Wall) -> String {
    format!("{}T{}Z", date(wall), time_of_day(wall))
}

/// `23:05:09.123`, for lists that show the date separately.
pub(crate) fn time_of_day(wall: Wall) -> String {
    within_first_cycle(wall).format("%H:%M:%S%.3f").to_string()
}

/// `2026-11-21`.
pub(crate) fn date(wall: Wall) -> String {
    let time = within_first_cycle(wall);
    let year = u64::from(time.year_ce().1) + wall.0 / CYCLE_MS * CYCLE_YEARS;
    format!("{year:04}-{:02}-{:02}", time.month(), time.day())
}

/// chrono ends at the year 262142, but event texts are replicated state and must stay the same for every
/// `Wall` that a client can schedule. So whole cycles are removed here, and `date` adds them back.
fn within_first_cycle(wall: Wall) -> DateTime<Utc> {
    DateTime::from_timestamp_millis((wall.0 % CYCLE_MS) as i64).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_known_dates() {
        // Reference values of `date -u -d @SECONDS --iso-8601=seconds`.
        for (seconds, text) in [
            (0, "1970-01-01T00:00:00.000Z"),
            (951_782_400, "2000-02-29T00:00:00.000Z"),
            (1_700_000_000, "2023-11-14T22:13:20.000Z"),
            (1_709_251_199, "2024-02-29T23:59:59.000Z"),
            (4_107_542_400, "2100-03-01T00:00:00.000Z"),
        ] {
            assert_eq!(rfc3339(Wall(seconds * 1000)), text);
        }
        assert_eq!(time_of_day(Wall(1_700_000_000_042)), "22:13:20.042");
        assert_eq!(date(Wall(1_700_000_000_042)), "2023-11-14");
    }

    #[test]
    fn years_beyond_9999_have_more_digits_and_no_sign() {
        assert_eq!(rfc3339(Wall(253_402_300_800_000)), "10000-01-01T00:00:00.000Z");
        assert_eq!(rfc3339(Wall(u64::MAX)), "584556019-04-03T14:25:51.615Z");
    }
}
