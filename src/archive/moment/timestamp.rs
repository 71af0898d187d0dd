//! Parses the times that logs and `date` print.
//!
//! The formats differ mostly in the order of their fields, so the text is split at its time of day. The date precedes
//! that, and the zone and sometimes the year follow it.

use chrono::{DateTime, Datelike, NaiveDate, NaiveDateTime, NaiveTime};
use std::ops::Range;

/// The years 2001 to 2099. The narrow range keeps a date such as 20270105 from being read as a Unix time.
const PLAUSIBLE_UNIX_MS: Range<u64> = 1_000_000_000_000..4_102_444_800_000;
/// Each may follow a weekday. Dates such as 05/01/2027 are left out, because the order of day and month is unknown.
const DATE_FORMATS: [&str; 5] = ["%Y-%m-%d", "%Y/%m/%d", "%d/%B/%Y", "%d %B %Y", "%B %d %Y"];

/// Minutes east of UTC for the abbreviations in use that have had only one offset in the tz database since 1970. That
/// excludes BST, CDT, CST, IST, KST, MSK, PDT and PST. AST, ADT and SST are left out because other systems use them for
/// Arabia and Singapore.
const ZONES: [(i32, &[&str]); 23] = [
    (-600, &["HST"]),
    (-540, &["AKST", "HDT"]),
    (-480, &["AKDT"]),
    (-420, &["MST"]),
    (-360, &["MDT"]),
    (-300, &["EST"]),
    (-240, &["EDT"]),
    (-210, &["NST"]),
    (-150, &["NDT"]),
    (0, &["Z", "UTC", "GMT", "WET"]),
    (60, &["CET", "MET", "WAT", "WEST"]),
    (120, &["CAT", "CEST", "EET", "MEST", "SAST"]),
    (180, &["EAT", "EEST", "IDT"]),
    (300, &["PKT"]),
    (420, &["WIB"]),
    (480, &["AWST", "HKT", "WITA"]),
    (540, &["JST", "WIT"]),
    (570, &["ACST"]),
    (600, &["AEST", "CHST"]),
    (630, &["ACDT"]),
    (660, &["AEDT"]),
    (720, &["NZST"]),
    (780, &["NZDT"]),
];

pub(super) enum Timestamp {
    /// A time before 1970 is 0.
    UnixMs(u64),
    WithoutZone(NaiveDateTime),
    /// The abbreviation is not in [`ZONES`].
    UnknownZone(NaiveDateTime, String),
}

pub(super) fn parse(text: &str) -> Option<Timestamp> {
    let text = text.strip_prefix('[').and_then(|inner| inner.strip_suffix(']')).unwrap_or(text);
    if let Some(unix_ms) = parse_unix_time(text) {
        return Some(Timestamp::UnixMs(unix_ms));
    }
    if let Ok(time) = DateTime::parse_from_rfc3339(text) {
        return Some(from_unix_ms(time.timestamp_millis()));
    }
    let Some((date, time, rest)) = split_at_time_of_day(text) else {
        return parse_date(text)?.and_hms_opt(0, 0, 0).map(Timestamp::WithoutZone);
    };
    // Mail headers and JavaScript add the zone's name in parentheses, and Go adds its monotonic clock.
    let rest = rest.split_once(" (").filter(|_| rest.ends_with(')')).map_or(rest, |(head, _)| head);
    let rest = rest.split_once(" m=").map_or(rest, |(head, _)| head);

    let (mut date, mut time, mut zone) = (date.to_owned(), time.replace(',', "."), Vec::new());
    for field in rest.split_whitespace() {
        if field.eq_ignore_ascii_case("AM") || field.eq_ignore_ascii_case("PM") {
            time = format!("{time} {field}");
        } else if is_digits(field) {
            date = format!("{date} {field}");
        } else {
            zone.push(field);
        }
    }
    let local = parse_date(&date)?.and_time(parse_time_of_day(&time)?);
    let offset_minutes = match zone[..] {
        [] => return Some(Timestamp::WithoutZone(local)),
        [name] if is_letters(name) => match abbreviation_minutes(name) {
            Some(minutes) => minutes,
            None => return Some(Timestamp::UnknownZone(local, name.to_owned())),
        },
        [offset] => parse_offset(offset)?,
        // Go prints the offset and then the abbreviation, which is a number in some zones.
        [offset, name] if is_letters(name) || parse_offset(name) == parse_offset(offset) => {
            parse_offset(offset)?
        }
        _ => return None,
    };
    Some(from_unix_ms(local.and_utc().timestamp_millis() - i64::from(offset_minutes) * 60_000))
}

fn from_unix_ms(unix_ms: i64) -> Timestamp {
    Timestamp::UnixMs(u64::try_from(unix_ms).unwrap_or(0))
}

fn is_digits(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

fn is_letters(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_alphabetic())
}

/// The number of digits gives the unit: seconds, milliseconds, microseconds or nanoseconds.
fn parse_unix_time(text: &str) -> Option<u64> {
    let number = text.strip_prefix('@').unwrap_or(text);
    let (whole, fraction) = number.split_once(['.', ',']).unwrap_or((number, "0"));
    if !is_digits(whole) || !is_digits(fraction) || !matches!(whole.len(), 10 | 13 | 16 | 19) {
        return None;
    }
    let digits = format!("{whole}{fraction}00");
    let unix_ms: u64 = digits.get(..13)?.parse().ok()?;
    PLAUSIBLE_UNIX_MS.contains(&unix_ms).then_some(unix_ms)
}

/// Returns the text before the time of day without its separator, the time of day, and the text after it.
fn split_at_time_of_day(text: &str) -> Option<(&str, &str, &str)> {
    let colon = text.find(':')?;
    let hour = text[..colon].trim_end_matches(|c: char| c.is_ascii_digit()).len();
    // In the common log format, the first colon follows the year.
    let start = if colon - hour == 4 { colon + 1 } else { hour };
    let (date, tail) = text.split_at(start);
    let rest = tail.trim_start_matches(|c: char| c.is_ascii_digit() || matches!(c, ':' | '.' | ','));
    Some((date.strip_suffix(['T', 't', ':']).unwrap_or(date), &tail[..tail.len() - rest.len()], rest))
}

/// Refuses a weekday that does not match the date, and a year with fewer than 4 digits.
fn parse_date(text: &str) -> Option<NaiveDate> {
    let text = text.replace(',', " ");
    let formats = DATE_FORMATS.into_iter().flat_map(|format| [format.to_owned(), format!("%A {format}")]);
    formats
        .filter_map(|format| NaiveDate::parse_from_str(text.trim(), &format).ok())
        .find(|date| (1000..=9999).contains(&date.year()))
}

fn parse_time_of_day(text: &str) -> Option<NaiveTime> {
    ["%H:%M:%S%.f", "%H:%M", "%I:%M:%S%.f %p", "%I:%M %p"]
        .into_iter()
        .find_map(|format| NaiveTime::parse_from_str(text, format).ok())
}

fn abbreviation_minutes(name: &str) -> Option<i32> {
    let name = name.to_ascii_uppercase();
    ZONES.iter().find(|(_, names)| names.contains(&name.as_str())).map(|(minutes, _)| *minutes)
}

/// Parses `+01`, `+0100` or `+01:00`, also after `GMT` or `UTC`, into minutes east of UTC.
fn parse_offset(text: &str) -> Option<i32> {
    let text = text.strip_prefix("GMT").or(text.strip_prefix("UTC")).unwrap_or(text);
    let (sign, digits) = match text.split_at_checked(1)? {
        ("+", digits) => (1, digits),
        ("-", digits) => (-1, digits),
        _ => return None,
    };
    let (hours, rest) = digits.split_at_checked(2)?;
    let minutes = if rest.is_empty() { "00" } else { rest.strip_prefix(':').unwrap_or(rest) };
    if !is_digits(hours) || !is_digits(minutes) || minutes.len() != 2 {
        return None;
    }
    let (hours, minutes): (i32, i32) = (hours.parse().ok()?, minutes.parse().ok()?);
    (hours < 24 && minutes < 60).then_some(sign * (hours * 60 + minutes))
}
