//! Parses the durations in command line flags. Every flag takes the same units, and has the value name `DURATION`.
//! A number without a unit means what the flag has always meant by it.

use std::ops::RangeInclusive;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);
const MILLISECOND: Duration = Duration::from_millis(1);
/// `ms` precedes `s`, which is its suffix.
const UNITS: [(&str, Duration); 5] = [
    ("ms", MILLISECOND),
    ("s", SECOND),
    ("m", Duration::from_secs(60)),
    ("h", Duration::from_secs(3600)),
    ("d", Duration::from_secs(86_400)),
];

/// Parses `90`, `0.5`, `500ms`, `90s`, `30m`, `1.5h` or `1d`. A plain number is seconds. A value that is too large
/// saturates.
pub(crate) fn parse(text: &str) -> Option<Duration> {
    parse_in(text, SECOND)
}

fn parse_in(text: &str, default_unit: Duration) -> Option<Duration> {
    let with_unit = UNITS.iter().find_map(|&(suffix, unit)| Some((text.strip_suffix(suffix)?, unit)));
    let (number, unit) = with_unit.unwrap_or((text, default_unit));
    // Whole numbers are exact, also above 2^53.
    if let Ok(count) = number.parse::<u64>() {
        let millis = u128::from(count) * unit.as_millis();
        let seconds = u64::try_from(millis / 1000).ok();
        let rest = Duration::from_millis((millis % 1000) as u64);
        return Some(seconds.map_or(Duration::MAX, |seconds| Duration::from_secs(seconds) + rest));
    }
    let number = number.parse::<f64>().ok().filter(|number| *number >= 0.0)?;
    Some(Duration::try_from_secs_f64(number * unit.as_secs_f64()).unwrap_or(Duration::MAX))
}

/// The parser of a flag that holds milliseconds.
pub(crate) fn millis(range: RangeInclusive<u64>) -> impl clap::builder::TypedValueParser<Value = u64> {
    move |text: &str| count(text, MILLISECOND, "ms", &range)
}

/// The parser of a flag that holds seconds. A fraction of a second is rounded up.
pub(crate) fn seconds(range: RangeInclusive<u64>) -> impl clap::builder::TypedValueParser<Value = u64> {
    move |text: &str| count(text, SECOND, "s", &range)
}

/// Parses `--down-after`. Accepts the same range as a sentinel's configuration.
pub(crate) fn down_after() -> impl clap::builder::TypedValueParser<Value = u64> {
    millis(10..=86_400_000)
}

fn count(text: &str, unit: Duration, symbol: &str, range: &RangeInclusive<u64>) -> Result<u64, String> {
    let duration = parse_in(text, unit).ok_or_else(|| {
        format!("expected a duration such as 500ms, 30s, 5m, 2h or 1d; a plain number means {symbol}")
    })?;
    let count = u64::try_from(duration.as_nanos().div_ceil(unit.as_nanos())).unwrap_or(u64::MAX);
    match (*range.start(), *range.end()) {
        _ if range.contains(&count) => Ok(count),
        (min, u64::MAX) => Err(format!("it must be at least {min}{symbol}")),
        (min, max) => Err(format!("it must be between {min}{symbol} and {max}{symbol}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plain_number_keeps_the_unit_of_its_flag() {
        let any = 0..=u64::MAX;
        for (text, ms, s) in [("5", 5, 5), ("5s", 5000, 5), ("1500ms", 1500, 2), ("0.1m", 6000, 6)] {
            assert_eq!(count(text, MILLISECOND, "ms", &any), Ok(ms), "{text}");
            assert_eq!(count(text, SECOND, "s", &any), Ok(s), "{text}");
        }
        assert_eq!(count("18446744073709551615", SECOND, "s", &any), Ok(u64::MAX));
    }

    #[test]
    fn a_wrong_duration_names_the_valid_ones() {
        for text in ["", "s", "-1", "1w", "nan", "1 s"] {
            assert!(count(text, SECOND, "s", &(0..=9)).unwrap_err().contains("500ms"), "{text}");
        }
        assert_eq!(count("1m", SECOND, "s", &(1..=9)).unwrap_err(), "it must be between 1s and 9s");
    }
}
