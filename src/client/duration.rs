//! Parses the durations in command line flags. Each flag checks its own range.

use std::time::Duration;

const UNITS: [(char, f64); 4] = [('s', 1.0), ('m', 60.0), ('h', 3600.0), ('d', 86_400.0)];

/// Parses `90`, `0.5`, `90s`, `30m`, `1.5h` or `1d`. A value that is too large saturates.
pub(crate) fn parse(text: &str) -> Option<Duration> {
    let with_unit = UNITS.iter().find_map(|&(unit, seconds)| Some((text.strip_suffix(unit)?, seconds)));
    let (number, unit) = with_unit.unwrap_or((text, 1.0));
    let number = number.parse::<f64>().ok().filter(|number| *number >= 0.0)?;
    Some(Duration::try_from_secs_f64(number * unit).unwrap_or(Duration::MAX))
}

/// Parses `--down-after` in milliseconds. Accepts the same range as a sentinel's configuration.
pub(crate) fn down_after() -> clap::builder::RangedU64ValueParser<u64> {
    clap::value_parser!(u64).range(10..=86_400_000)
}
