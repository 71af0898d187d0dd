//! The forms of `--at`.

mod timestamp;

use self::timestamp::Timestamp;
use crate::base::model::Offset;
use chrono::NaiveDateTime;
use std::fmt;
use std::str::FromStr;

pub(crate) const AT_HELP: &str = "The moment: a time such as 2027-01-05T09:30:00Z, '10m ago', or the position before \
     a flush from `vedette archive list` [default: latest]";

pub(crate) const FLUSH_PREFIX: &str = "before-flush-";
pub(crate) const ROLLBACK_PREFIX: &str = "before-rollback-";
pub(crate) const POSITION_PREFIX: &str = "position-";
const UNITS: [(&[&str], f64); 5] = [
    (&["s", "sec", "secs", "second", "seconds"], 1e3),
    (&["m", "min", "mins", "minute", "minutes"], 60e3),
    (&["h", "hr", "hrs", "hour", "hours"], 3600e3),
    (&["d", "day", "days"], 86_400e3),
    (&["w", "week", "weeks"], 604_800e3),
];
const EXPECTED: &str = "expected a time such as 2027-01-05T09:30:00Z or 1799141400, an age such as '10m ago', a \
     position from `vedette archive list`, or 'latest'";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum At {
    #[default]
    Latest,
    Time(u64),
    AgoMs(u64),
    BeforeFlush(FlushId),
    /// Refused only once the archive is open, so that the error can name what can be restored.
    WithoutZone(String),
}

/// A moment that does not depend on the current time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    Latest,
    Time(u64),
    BeforeFlush(FlushId),
}

/// The offset tells apart flushes between the same two time marks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FlushId {
    pub time_ms: u64,
    pub offset: Offset,
}

impl At {
    pub fn target(&self, now_ms: u64) -> Result<Target, String> {
        match self {
            At::Latest => Ok(Target::Latest),
            At::Time(unix_ms) => Ok(Target::Time(*unix_ms)),
            At::AgoMs(ms) => Ok(Target::Time(now_ms.saturating_sub(*ms))),
            At::BeforeFlush(id) => Ok(Target::BeforeFlush(*id)),
            At::WithoutZone(time) => Err(format!(
                "the time has no time zone; write {time}Z for UTC, or add an offset as in {time}+01:00"
            )),
        }
    }
}

impl FromStr for At {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let text = text.trim();
        if let Some(at) = parse_relative_or_position(text) {
            return Ok(at);
        }
        match timestamp::parse(text) {
            Some(Timestamp::UnixMs(unix_ms)) => Ok(At::Time(unix_ms)),
            Some(Timestamp::WithoutZone(local)) => Ok(At::WithoutZone(iso_8601(local))),
            Some(Timestamp::UnknownZone(local, zone)) => Err(format!(
                "the time zone {zone} is ambiguous or unknown; write its offset from UTC instead, as in {}+01:00",
                iso_8601(local)
            )),
            None => Err(EXPECTED.to_owned()),
        }
    }
}

impl fmt::Display for FlushId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{FLUSH_PREFIX}{}-{}", self.time_ms, self.offset)
    }
}

fn parse_relative_or_position(text: &str) -> Option<At> {
    if text == "latest" {
        return Some(At::Latest);
    }
    let prefixes = [FLUSH_PREFIX, ROLLBACK_PREFIX, POSITION_PREFIX];
    if let Some(id) = prefixes.into_iter().find_map(|prefix| text.strip_prefix(prefix)) {
        let (time, offset) = id.split_once('-')?;
        return Some(At::BeforeFlush(FlushId { time_ms: time.parse().ok()?, offset: offset.parse().ok()? }));
    }
    let age = text.strip_suffix("ago")?;
    match age.strip_prefix("a ").or(age.strip_prefix("an ")) {
        Some(unit) => parse_age(&format!("1 {unit}")).map(At::AgoMs),
        None => parse_age(age).map(At::AgoMs),
    }
}

fn iso_8601(local: NaiveDateTime) -> String {
    format!("{}T{}", local.date(), local.time())
}

/// Parses `10m`, `1.5 hours` or `1h30m`. An age that is too large saturates.
fn parse_age(mut text: &str) -> Option<u64> {
    let mut total_ms = 0.0;
    loop {
        let (number, rest) = text.split_at(text.find(|c: char| !c.is_ascii_digit() && c != '.')?);
        let (unit, rest) = rest.split_at(rest.find(|c: char| c.is_ascii_digit()).unwrap_or(rest.len()));
        let (_, unit_ms) = UNITS.iter().find(|(names, _)| names.contains(&unit.trim()))?;
        total_ms += number.parse::<f64>().ok()? * unit_ms;
        if rest.is_empty() {
            return Some(total_ms as u64);
        }
        text = rest;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn target(text: &str) -> Result<Target, String> {
        text.parse::<At>()?.target(10_000_000)
    }

    #[test]
    fn every_form_is_parsed() {
        for (text, unix_ms) in [
            ("1970-01-01T00:00:01.250Z", 1250),
            ("1970-01-01 02:00:01+02:00", 1000),
            ("10m ago", 9_400_000),
            ("1h30m ago", 4_600_000),
            ("1.5 hours ago", 4_600_000),
            ("99999999999999999999d ago", 0),
        ] {
            assert_eq!(target(text), Ok(Target::Time(unix_ms)), "{text}");
        }
        let id = FlushId { time_ms: 5, offset: 7 };
        assert_eq!(target(&id.to_string()), Ok(Target::BeforeFlush(id)));
    }

    /// 2027-01-05T09:30:00Z.
    const EXAMPLE_MS: u64 = 1_799_141_400_000;

    #[test]
    fn times_from_logs_and_date_are_parsed() {
        for text in [
            "2027-01-05T09:30:00+0000",
            "2027-01-05 09:30:00 +0000",
            "2027-01-05 09:30:00+00",
            "2027-01-05 15:00:00 +05:30",
            "2027-01-04 23:30 -10",
            "2027-01-05 09:30:00UTC",
            "2027-01-05 09:30 utc",
            "2027-01-05T09:30Z",
            "2027-01-05 10:30:00 CET",
            "2027-01-05 18:30:00 JST",
            "Tue Jan  5 09:30:00 UTC 2027",
            "Tue Jan  5 09:30:00 AM UTC 2027",
            "Tue Jan  5 06:30:00 PM JST 2027",
            "Tue Jan  5 12:30:00 PM +03 2027",
            "Tue 05 Jan 2027 09:30:00 AM UTC",
            "Tue, 05 Jan 2027 09:30:00 +0000",
            "Tue, 05 Jan 2027 09:30:00 GMT",
            "Tue 2027-01-05 09:30:00 UTC",
            "[05/Jan/2027:09:30:00 +0000]",
            "2027-01-05 03:30:00 -0600 CST m=+0.000012345",
            "2027-01-05 12:30:00 +0300 +03",
            "Tue Jan 5 10:30:00 2027 +0100",
            "Tue Jan 05 2027 10:30:00 GMT+0100 (Central European Standard Time)",
            "1799141400",
            "@1799141400",
        ] {
            assert_eq!(text.parse::<At>(), Ok(At::Time(EXAMPLE_MS)), "{text}");
        }
    }

    #[test]
    fn fractions_are_truncated_to_milliseconds() {
        for text in [
            "2027-01-05T09:30:00,120999999+00:00",
            "2027-01-05 09:30:00.120999999+00:00",
            "2027-01-05 09:30:00.12 +0000 UTC",
            "05 Jan 2027 09:30:00.120 UTC",
            "1799141400.12",
            "1799141400.120999",
            "1799141400120",
            "1799141400120999",
            "1799141400120999999",
        ] {
            assert_eq!(text.parse::<At>(), Ok(At::Time(EXAMPLE_MS + 120)), "{text}");
        }
    }

    #[test]
    fn ages_in_words_are_parsed() {
        for (text, minutes) in [
            ("5 mins ago", 5),
            ("2 hrs ago", 120),
            ("1 week ago", 10_080),
            ("an hour ago", 60),
            ("a minute ago", 1),
        ] {
            assert_eq!(text.parse::<At>(), Ok(At::AgoMs(minutes * 60_000)), "{text}");
        }
    }

    #[test]
    fn every_position_prefix_gives_the_same_moment() {
        for text in ["before-flush-5-7", "before-rollback-5-7", "position-5-7"] {
            assert_eq!(target(text), Ok(Target::BeforeFlush(FlushId { time_ms: 5, offset: 7 })), "{text}");
        }
    }

    #[test]
    fn time_without_zone_is_refused_with_text_to_paste() {
        for text in ["05 Jan 2027 09:30:00.123", "2027-01-05 09:30:00,123", "2027/01/05 09:30:00.123"] {
            assert_eq!(
                text.parse::<At>(),
                Ok(At::WithoutZone("2027-01-05T09:30:00.123".to_owned())),
                "{text}"
            );
        }
    }

    #[test]
    fn ambiguous_zone_is_refused_with_a_remedy() {
        for zone in ["CST", "IST", "BST", "PST", "XYZ"] {
            let error = target(&format!("Tue Jan  5 09:30:00 {zone} 2027")).unwrap_err();
            assert!(error.contains(zone) && error.contains("2027-01-05T09:30:00+01:00"), "{error}");
        }
    }

    #[test]
    fn implausible_and_contradictory_times_are_refused() {
        for text in [
            "10",
            "20270105",
            "20270105093000",
            "9999999999",
            "12:19Z",
            "05/01/2027 09:30 UTC",
            "05 Jan 27 09:30 UTC",
            "Mon Jan  5 09:30:00 UTC 2027",
            "2027-01-05 13:30 AM UTC",
            "2027-01-05 09:30 +2400",
            "2027-01-05 09:30 +0100 +0200",
            "2027-01-05 09:30 +1é",
        ] {
            assert!(target(text).unwrap_err().starts_with("expected"), "{text}");
        }
    }

    #[test]
    fn ambiguous_moments_are_refused() {
        for text in ["2027-01-05T00:00:00", "2027-01-05 00:00", "2027-01-05"] {
            assert!(target(text).unwrap_err().contains("write 2027-01-05T00:00:00Z for UTC"), "{text}");
        }
        for text in
            ["", "ago", "10 ago", "10m", "-1m ago", "1ms ago", "2027-02-30T00:00:00Z", "before-flush-1"]
        {
            assert!(target(text).unwrap_err().starts_with("expected"), "{text}");
        }
    }
}
