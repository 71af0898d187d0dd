//! Parses command arguments into numbers and options, with the same errors as Redis.

use super::{CommandError, long_double};
use crate::base::resp::command::Command;
use crate::base::stdx::number::{parse_f64, parse_i64, read_f64};
use crate::data::store::Keyspace;

#[inline]
pub(crate) fn is(arg: &[u8], option: &str) -> bool {
    arg.eq_ignore_ascii_case(option.as_bytes())
}

pub(crate) fn int(arg: &[u8]) -> Result<i64, CommandError> {
    parse_i64(arg).ok_or(CommandError::NotInteger)
}

pub(crate) fn float(arg: &[u8]) -> Result<f64, CommandError> {
    parse_f64(arg).ok_or(CommandError::NotFloat)
}

/// Checks that the argument is a valid `long double`, which has more precision and range than a double.
/// Equivalent to Redis' `getLongDoubleFromObject`.
pub(crate) fn check_long_double(arg: &[u8]) -> Result<(), CommandError> {
    let is_number = read_f64(arg).is_some() && long_double::is_in_range(arg);
    if is_number { Ok(()) } else { Err(CommandError::NotFloat) }
}

/// Redis' `getIntFromObjectOrReply`.
pub(crate) fn int32(arg: &[u8]) -> Result<i64, CommandError> {
    let value = int(arg)?;
    if i32::try_from(value).is_err() {
        return Err("ERR value is out of range, value must between -2147483648 and 2147483647".into());
    }
    Ok(value)
}

/// Parses the index of an existing database.
pub(crate) fn db(arg: &[u8], keyspace: &Keyspace) -> Result<usize, CommandError> {
    db_at(int32(arg)?, keyspace)
}

/// Validates an already parsed database index.
pub(crate) fn db_at(index: i64, keyspace: &Keyspace) -> Result<usize, CommandError> {
    let found = u64::try_from(index).ok().and_then(|number| keyspace.database(number).ok());
    found.ok_or("ERR DB index is out of range".into())
}

/// Parses an integer of at least `least`. Returns `error` if it is smaller or not an integer.
pub(crate) fn at_least(arg: &[u8], least: i64, error: &'static str) -> Result<usize, CommandError> {
    let value = parse_i64(arg).filter(|&value| value >= least).ok_or(error)?;
    Ok(usize::try_from(value).unwrap_or(usize::MAX))
}

pub(crate) const NOT_POSITIVE: &str = "ERR value is out of range, must be positive";

pub(crate) fn count(arg: &[u8]) -> Result<usize, CommandError> {
    at_least(arg, 0, NOT_POSITIVE)
}

/// Resolves an inclusive index range as in LRANGE, GETRANGE and ZRANGE. Negative indexes count from the end.
/// The result may be empty.
pub(crate) fn span(start: i64, stop: i64, len: usize) -> std::ops::Range<usize> {
    let len = len as i64;
    let start = if start < 0 { (start + len).max(0) } else { start };
    let stop = if stop < 0 { stop + len } else { stop.min(len - 1) };
    if start > stop || start >= len { 0..0 } else { start as usize..stop as usize + 1 }
}

/// Copies arguments for propagation.
#[inline]
pub(crate) fn owned(args: &[&[u8]]) -> Vec<Vec<u8>> {
    args.iter().map(|arg| arg.to_vec()).collect()
}

/// The command of the SCAN family, which decides the valid options.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scanned {
    Keys,
    Hash,
    Set,
    SortedSet,
}

/// The options of the SCAN family.
#[derive(Default)]
pub(crate) struct ScanOptions<'a> {
    pub pattern: Option<&'a [u8]>,
    pub count: usize,
    pub type_name: Option<&'a [u8]>,
    /// NOVALUES or NOSCORES.
    pub names_only: bool,
}

impl<'a> ScanOptions<'a> {
    pub(crate) fn parse(
        args: &[&'a [u8]],
        scanned: Scanned,
        has_latest_forms: bool,
    ) -> Result<Self, CommandError> {
        let mut options = ScanOptions { count: 10, ..Default::default() };
        let mut args = args.iter().copied();
        while let Some(name) = args.next() {
            let mut value = || args.next().ok_or(CommandError::Syntax);
            if is(name, "count") {
                let count = int(value()?)?;
                if count < 1 {
                    return Err(CommandError::Syntax);
                }
                options.count = count as usize;
            } else if is(name, "match") {
                options.pattern = Some(value()?);
            } else if is(name, "type") && scanned == Scanned::Keys {
                options.type_name = Some(value()?);
            } else if is(name, "novalues") && scanned == Scanned::Hash
                || is(name, "noscores") && scanned == Scanned::SortedSet
            {
                options.names_only = true;
            } else if is(name, "novalues") && has_latest_forms {
                return Err("ERR NOVALUES option can only be used in HSCAN".into());
            } else {
                return Err(CommandError::Syntax);
            }
        }
        Ok(options)
    }

    pub(crate) fn matches(&self, text: &[u8]) -> bool {
        self.pattern.is_none_or(|pattern| crate::base::stdx::glob::matches(pattern, text))
    }
}

/// Parses a SCAN cursor like C's `strtoul`: an empty string is 0 and a negative number wraps. Current
/// servers refuse both, but skip leading whitespace.
pub(crate) fn cursor(mut arg: &[u8], has_latest_forms: bool) -> Result<u64, CommandError> {
    const INVALID: &str = "ERR invalid cursor";
    if has_latest_forms {
        if arg.trim_ascii_start().is_empty() || parse_i64(arg).is_some_and(i64::is_negative) {
            return Err(INVALID.into());
        }
        arg = arg.trim_ascii_start();
    }
    let digits = |arg: &[u8]| -> Option<u64> {
        if arg.iter().any(|byte| !byte.is_ascii_digit()) {
            return None;
        }
        if arg.is_empty() { Some(0) } else { std::str::from_utf8(arg).ok()?.parse().ok() }
    };
    match arg {
        [b'-', rest @ ..] if !rest.is_empty() => digits(rest).map(u64::wrapping_neg),
        [b'+', rest @ ..] if !rest.is_empty() => digits(rest),
        rest => digits(rest),
    }
    .ok_or(INVALID.into())
}

/// Parses a count whose sign selects a direction. Redis 7.0 also accepts the one value that cannot be negated.
pub(crate) fn signed_count(arg: &[u8], has_latest_forms: bool) -> Result<i64, CommandError> {
    if has_latest_forms { sample_count(arg) } else { int(arg) }
}

/// Parses the count of a random sampling command. A negative count allows repeats.
pub(crate) fn sample_count(arg: &[u8]) -> Result<i64, CommandError> {
    let count = int(arg)?;
    if count == i64::MIN {
        return Err(
            "ERR value is out of range, value must between -9223372036854775807 and 9223372036854775807"
                .into(),
        );
    }
    Ok(count)
}

/// Checks that twice the count fits in an `i64`, for replies that include values or scores.
pub(crate) fn check_doubled(count: i64) -> Result<(), CommandError> {
    if !(-i64::MAX / 2..=i64::MAX / 2).contains(&count) {
        return Err("ERR value is out of range".into());
    }
    Ok(())
}

/// The index of the destination after one of `keywords`, among the options that begin at index `at`. As in the
/// handlers of SORT and GEORADIUS, the last one wins, and the values of other options are skipped.
pub(crate) fn store_destination(
    argv: &[&[u8]],
    mut at: usize,
    keywords: &[&str],
    has_limit: bool,
) -> Option<usize> {
    let mut destination = None;
    while let Some(option) = argv.get(at) {
        let is_any = |names: &[&str]| names.iter().any(|name| is(option, name));
        if is_any(keywords) && at + 1 < argv.len() {
            destination = Some(at + 1);
            at += 1;
        } else if has_limit && is(option, "limit") {
            at += 2;
        } else if is_any(&["by", "get", "count"]) {
            at += 1;
        }
        at += 1;
    }
    destination
}

/// Checks that the subcommand exists and has a valid number of arguments.
pub(crate) fn check_subcommand(argv: &[&[u8]], known: &[Command]) -> Result<(), CommandError> {
    match known.iter().find(|subcommand| subcommand.has_short_name(argv[1])) {
        None => {
            let (given, container) =
                (String::from_utf8_lossy(argv[1]), String::from_utf8_lossy(argv[0]).to_ascii_uppercase());
            Err(CommandError::Text(format!("ERR unknown subcommand '{given}'. Try {container} HELP.")))
        }
        Some(Command { spec, .. }) if !spec.arity.accepts(argv.len()) => {
            Err(CommandError::Arity(spec.name.to_owned()))
        }
        Some(_) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::span;

    #[test]
    fn spans_clip() {
        for (start, stop, len, expected) in [
            (0, -1, 3, 0..3),
            (-2, -1, 3, 1..3),
            (-100, 100, 3, 0..3),
            (2, 1, 3, 0..0),
            (5, 9, 3, 0..0),
            (0, -9, 3, 0..0),
            (0, 0, 0, 0..0),
            (i64::MIN, i64::MAX, 3, 0..3),
        ] {
            assert_eq!(span(start, stop, len), expected, "{start} {stop} {len}");
        }
    }
}
