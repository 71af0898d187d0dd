//! Options that SET, MSETEX, GETEX and INCREX share: conditions and expiry times.

use super::CommandError;
use super::args::{int, is};
use super::string_compare::Comparison;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct TimeUnit {
    pub is_seconds: bool,
    pub is_absolute: bool,
}

impl TimeUnit {
    pub(crate) fn parse(arg: &[u8]) -> Option<TimeUnit> {
        let names = [("ex", true, false), ("px", false, false), ("exat", true, true), ("pxat", false, true)];
        let (_, is_seconds, is_absolute) = names.into_iter().find(|(name, ..)| is(arg, name))?;
        Some(TimeUnit { is_seconds, is_absolute })
    }

    /// Converts the argument to a Unix time in milliseconds.
    pub(crate) fn at_ms(self, arg: &[u8], now_ms: u64, command: &str) -> Result<u64, CommandError> {
        let invalid = || CommandError::Text(format!("ERR invalid expire time in '{command}' command"));
        let value = int(arg)?;
        if value <= 0 {
            return Err(invalid());
        }
        let ms = if self.is_seconds { value.checked_mul(1000).ok_or_else(invalid)? } else { value };
        let base = if self.is_absolute { 0 } else { now_ms as i64 };
        ms.checked_add(base).map(|ms| ms as u64).ok_or_else(invalid)
    }
}

/// The options of SET and MSETEX.
#[derive(Default)]
pub(super) struct SetOptions<'a> {
    /// `Some(true)` for XX and `Some(false)` for NX.
    pub must_exist: Option<bool>,
    pub comparison: Option<Comparison<'a>>,
    pub returns_old: bool,
    pub keeps_expiry: bool,
    time: Option<(TimeUnit, &'a [u8])>,
}

impl<'a> SetOptions<'a> {
    /// GET and the comparisons exist only for a single key. An option may be repeated, and the last value wins.
    pub(crate) fn parse(args: &[&'a [u8]], is_single_key: bool) -> Result<Self, CommandError> {
        let mut options = SetOptions::default();
        let mut args = args.iter().copied();
        while let Some(arg) = args.next() {
            if is(arg, "nx") && options.must_exist != Some(true) {
                options.must_exist = Some(false);
            } else if is(arg, "xx") && options.must_exist != Some(false) {
                options.must_exist = Some(true);
            } else if is(arg, "get") && is_single_key {
                options.returns_old = true;
            } else if is(arg, "keepttl") && options.time.is_none() {
                options.keeps_expiry = true;
            } else {
                options.parse_pair(arg, args.next().ok_or(CommandError::Syntax)?, is_single_key)?;
            }
        }
        Ok(options)
    }

    fn parse_pair(&mut self, name: &[u8], value: &'a [u8], is_single_key: bool) -> Result<(), CommandError> {
        if let Some(unit) = TimeUnit::parse(name)
            && !self.keeps_expiry
            && self.time.is_none_or(|(other, _)| other == unit)
        {
            self.time = Some((unit, value));
        } else if let Some(comparison) = Comparison::parse(name, value)
            && is_single_key
            // Redis accepts NX and XX after a comparison, but not before it.
            && self.must_exist.is_none()
            && self.comparison.is_none_or(|other| other.is_same_option(comparison))
        {
            self.comparison = Some(comparison);
        } else {
            return Err(CommandError::Syntax);
        }
        Ok(())
    }

    /// The expiry time as a Unix time in milliseconds.
    pub(crate) fn expire_at_ms(&self, now_ms: u64, command: &str) -> Result<Option<u64>, CommandError> {
        self.time.map(|(unit, arg)| unit.at_ms(arg, now_ms, command)).transpose()
    }
}
