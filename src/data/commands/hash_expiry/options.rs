//! Parses the arguments of the commands for field expiry, with the error texts of Redis 8.8 in its order.

use crate::base::stdx::number::parse_i64;
use crate::data::commands::CommandError;
use crate::data::commands::args::{int, is};

/// The latest time that Redis accepts for a field, in the year 4199.
const EXPIRE_AT_MS_MAX: i64 = (1 << 46) - 1;

const FIELDS_REPEATED: &str = "ERR FIELDS keyword specified multiple times";
const FIELDS_MISSING: &str = "ERR missing FIELDS argument";

#[derive(Clone, Copy)]
pub(super) struct TimeUnit {
    pub(super) unit_ms: u64,
    pub(super) is_absolute: bool,
}

pub(super) const EX: TimeUnit = TimeUnit { unit_ms: 1000, is_absolute: false };
pub(super) const PX: TimeUnit = TimeUnit { unit_ms: 1, is_absolute: false };
pub(super) const EXAT: TimeUnit = TimeUnit { unit_ms: 1000, is_absolute: true };
pub(super) const PXAT: TimeUnit = TimeUnit { unit_ms: 1, is_absolute: true };

/// The conditions of HEXPIRE.
#[derive(Clone, Copy, Default)]
pub(super) struct Conditions {
    nx: bool,
    xx: bool,
    gt: bool,
    lt: bool,
}

impl Conditions {
    /// A field without an expiry time counts as expiring infinitely late.
    pub(super) fn allow(self, old_ms: Option<u64>, new_ms: u64) -> bool {
        match old_ms {
            None => !self.xx && !self.gt,
            Some(old_ms) => !self.nx && (!self.gt || new_ms > old_ms) && (!self.lt || new_ms < old_ms),
        }
    }
}

/// What HSETEX or HGETEX does to the expiry times.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Expiry {
    Keep,
    Persist,
    At(u64),
}

/// The options of HSETEX and HGETEX.
#[derive(Default)]
pub(super) struct Options<'a> {
    pub(super) expiry: Option<Expiry>,
    /// Valkey's XX (true) or NX (false).
    pub(super) key_must_exist: Option<bool>,
    /// FXX (true) or FNX (false).
    pub(super) fields_must_exist: Option<bool>,
    /// Names, or for HSETEX names and values.
    pub(super) fields: &'a [&'a [u8]],
}

pub(super) struct Parser<'a> {
    pub(super) argv: &'a [&'a [u8]],
    pub(super) now_ms: u64,
    /// The command comes from the master or the AOF, so whatever Valkey accepts must be accepted: later times,
    /// repeated options and any word in place of FIELDS.
    pub(super) obeys: bool,
}

fn unknown(arg: &[u8]) -> CommandError {
    CommandError::Text(format!("ERR unknown argument: {}", String::from_utf8_lossy(arg)))
}

/// Splits off the count after FIELDS and that many items of `width` arguments.
fn take_fields<'a>(
    args: &mut &'a [&'a [u8]],
    width: usize,
    bad_count: &'static str,
) -> Result<&'a [&'a [u8]], CommandError> {
    let count = args.split_off_first().and_then(|count| parse_i64(count));
    let count = count.filter(|count| (1..=i32::MAX.into()).contains(count)).ok_or(bad_count)?;
    Ok(args.split_off(..count as usize * width).ok_or("ERR wrong number of arguments")?)
}

impl<'a> Parser<'a> {
    fn name(&self) -> String {
        String::from_utf8_lossy(self.argv[0]).to_ascii_lowercase()
    }

    /// Returns an absolute time in milliseconds.
    pub(super) fn time(&self, arg: &[u8], unit: TimeUnit) -> Result<u64, CommandError> {
        let time = u64::try_from(int(arg)?).map_err(|_| "ERR invalid expire time, must be >= 0")?;
        let base_ms = if unit.is_absolute { 0 } else { self.now_ms };
        let max_ms = if self.obeys { i64::MAX } else { EXPIRE_AT_MS_MAX };
        let at_ms = time.checked_mul(unit.unit_ms).and_then(|ms| ms.checked_add(base_ms));
        at_ms.filter(|&at_ms| at_ms <= max_ms as u64).ok_or_else(|| {
            CommandError::Text(format!("ERR invalid expire time in '{}' command", self.name()))
        })
    }

    /// Parses `FIELDS count name...` directly after the key.
    pub(super) fn only_fields(&self) -> Result<&'a [&'a [u8]], CommandError> {
        if !is(self.argv[2], "fields") && !self.obeys {
            return Err("ERR Mandatory argument FIELDS is missing or not at the right position".into());
        }
        let count = parse_i64(self.argv[3]).filter(|&count| count > 0);
        let count = count.ok_or("ERR Number of fields must be a positive integer")?;
        let names = &self.argv[4..];
        if count != names.len() as i64 {
            return Err("ERR The `numfields` parameter must match the number of arguments".into());
        }
        Ok(names)
    }

    /// Parses what follows the time in HEXPIRE.
    pub(super) fn conditions_and_fields(&self) -> Result<(Conditions, &'a [&'a [u8]]), CommandError> {
        let (mut args, mut conditions, mut names) = (&self.argv[3..], Conditions::default(), None);
        while let Some(&arg) = args.split_off_first() {
            match arg.to_ascii_lowercase().as_slice() {
                b"fields" if names.is_some() => return Err(FIELDS_REPEATED.into()),
                b"fields" if args.len() < 2 => {
                    return Err("ERR FIELDS requires at least numfields and one field argument".into());
                }
                b"fields" => {
                    names = Some(take_fields(
                        &mut args,
                        1,
                        "ERR Parameter `numFields` should be greater than 0",
                    )?);
                }
                b"nx" => conditions.nx = true,
                b"xx" => conditions.xx = true,
                b"gt" => conditions.gt = true,
                b"lt" => conditions.lt = true,
                _ => return Err(unknown(arg)),
            }
        }
        let names = names.ok_or(FIELDS_MISSING)?;
        // Valkey allows XX with GT or LT.
        let Conditions { nx, xx, gt, lt } = conditions;
        if (nx && (xx || gt || lt)) || (gt && lt) {
            return Err("ERR Multiple condition flags specified".into());
        }
        Ok((conditions, names))
    }

    /// Parses what follows the key in HSETEX (`sets`) or HGETEX.
    pub(super) fn options(&self, sets: bool) -> Result<Options<'a>, CommandError> {
        let (mut args, mut options) = (&self.argv[2..], Options::default());
        while let Some(&arg) = args.split_off_first() {
            let word = arg.to_ascii_lowercase();
            match word.as_slice() {
                b"fields" if !options.fields.is_empty() => return Err(FIELDS_REPEATED.into()),
                b"fields" if args.is_empty() => return Err(CommandError::Arity(self.name())),
                b"fields" => {
                    options.fields =
                        take_fields(&mut args, 1 + usize::from(sets), "ERR invalid number of fields")?;
                }
                b"fnx" | b"fxx" if sets => {
                    if options.fields_must_exist.replace(word == b"fxx").is_some() && !self.obeys {
                        return Err("ERR Only one of FXX or FNX arguments can be specified".into());
                    }
                }
                b"nx" | b"xx" if sets => {
                    if options.key_must_exist.replace(word == b"xx") == Some(word != b"xx") {
                        return Err(CommandError::Syntax);
                    }
                }
                word => {
                    let is_repeated = options.expiry.is_some() && !self.obeys;
                    options.expiry =
                        Some(self.expiry(word, &mut args, sets, is_repeated).ok_or_else(|| unknown(arg))??);
                }
            }
        }
        if options.fields.is_empty() {
            return Err(FIELDS_MISSING.into());
        }
        Ok(options)
    }

    /// Parses an expiry option and its time. Returns `None` if the lowercase `word` is not one.
    fn expiry(
        &self,
        word: &[u8],
        args: &mut &[&[u8]],
        sets: bool,
        is_repeated: bool,
    ) -> Option<Result<Expiry, CommandError>> {
        let unit = match word {
            b"ex" => Some(EX),
            b"px" => Some(PX),
            b"exat" => Some(EXAT),
            b"pxat" => Some(PXAT),
            b"keepttl" if sets => None,
            b"persist" if !sets => None,
            _ => return None,
        };
        Some(match unit {
            _ if is_repeated => Err(CommandError::Text(format!(
                "ERR Only one of EX, PX, EXAT, PXAT or {} arguments can be specified",
                if sets { "KEEPTTL" } else { "PERSIST" }
            ))),
            None => Ok(if sets { Expiry::Keep } else { Expiry::Persist }),
            Some(unit) => match args.split_off_first() {
                Some(time) => self.time(time, unit).map(Expiry::At),
                None => Err("ERR missing expire time".into()),
            },
        })
    }
}
