//! The forms of `--at`.

use crate::model::Offset;
use chrono::{DateTime, NaiveDate, NaiveDateTime};
use std::fmt;
use std::str::FromStr;

pub(crate) const AT_HELP: &str = "The moment: a time such as 2027-01-05T09:30:00Z, '10m ago', or the position before \
     a flush from `vedette archive list` [default: latest]";

const FLUSH_PREFIX: &str = "before-flush-";
const UNITS: [(&[&str], f64); 4] = [
    (&["s", "sec", "second", "seconds"], 1e3),
    (&["m", "min", "minute", "minutes"], 60e3),
    (&["h", "hour", "hours"], 3600e3),
    (&["d", "day", "days"], 86_400e3),
];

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
        parse(text.trim()).ok_or_else(|| {
            "expected a time such as 2027-01-05T09:30:00Z, an age such as '10m ago', a position from \
             `vedette archive list`, or 'latest'"
                .to_owned()
        })
    }
}

impl fmt::Display for FlushId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{FLUSH_PREFIX}{}-{}", self.time_ms, self.offset)
    }
}

fn parse(text: &str) -> Option<At> {
    if text == "latest" {
        return Some(At::Latest);
    }
    if let Some(id) = text.strip_prefix(FLUSH_PREFIX) {
        let (time, offset) = id.split_once('-')?;
        return Some(At::BeforeFlush(FlushId { time_ms: time.parse().ok()?, offset: offset.parse().ok()? }));
    }
    if let Some(age) = text.strip_suffix("ago") {
        return parse_age(age).map(At::AgoMs);
    }
    if let Ok(time) = DateTime::parse_from_rfc3339(text) {
        return Some(At::Time(u64::try_from(time.timestamp_millis()).unwrap_or(0)));
    }
    let text = text.replace(' ', "T");
    let local =
        ["%FT%T%.f", "%FT%R"].iter().find_map(|format| NaiveDateTime::parse_from_str(&text, format).ok());
    let local = local.or_else(|| text.parse::<NaiveDate>().ok()?.and_hms_opt(0, 0, 0))?;
    Some(At::WithoutZone(format!("{}T{}", local.date(), local.time())))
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
