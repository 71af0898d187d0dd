//! INCREX: increments a number within bounds and sets its expiry in one step.

use super::args::{check_long_double, int, is, owned};
use super::long_double::LongDouble;
use super::notify::{Events, Notify, class};
use super::string_options::TimeUnit;
use super::{CommandContext, CommandError, CommandResult, DataRow};
use crate::base::resp::Writer;
use crate::base::resp::command::prelude::*;
use crate::base::stdx::number::parse_i64;
use crate::data::store::{Place, Str, Value};

const BOUNDS_REVERSED: &str = "ERR LBOUND can't be greater than UBOUND";

enum Increment {
    Integer(i64),
    Float(LongDouble),
}

#[derive(Default)]
struct Options<'a> {
    increment: Option<Increment>,
    saturates: bool,
    lower: Option<&'a [u8]>,
    upper: Option<&'a [u8]>,
    time: Option<(TimeUnit, &'a [u8])>,
    persists: bool,
    /// ENX: an existing expiry time is kept.
    keeps_existing_expiry: bool,
}

fn long_double(arg: &[u8]) -> Option<LongDouble> {
    check_long_double(arg).ok().and_then(|()| LongDouble::parse_with_infinity(arg))
}

impl<'a> Options<'a> {
    /// Unlike SET, INCREX refuses a repeated option.
    fn parse(args: &[&'a [u8]]) -> Result<Self, CommandError> {
        let mut options = Options::default();
        let mut args = args.iter().copied();
        while let Some(arg) = args.next() {
            let has_expiry = options.time.is_some() || options.persists;
            if is(arg, "saturate") && !options.saturates {
                options.saturates = true;
            } else if is(arg, "persist") && !has_expiry && !options.keeps_existing_expiry {
                options.persists = true;
            } else if is(arg, "enx") && !options.persists && !options.keeps_existing_expiry {
                options.keeps_existing_expiry = true;
            } else {
                options.parse_pair(arg, args.next().ok_or(CommandError::Syntax)?)?;
            }
        }
        Ok(options)
    }

    fn parse_pair(&mut self, name: &[u8], value: &'a [u8]) -> CommandResult {
        if is(name, "byint") && self.increment.is_none() {
            let by = parse_i64(value).ok_or("ERR Increment is not an integer or out of range")?;
            self.increment = Some(Increment::Integer(by));
        } else if is(name, "byfloat") && self.increment.is_none() {
            let by = long_double(value).ok_or("ERR Increment is not a valid float")?;
            if by.is_infinite() {
                return Err("ERR BYFLOAT increment cannot be Infinity".into());
            }
            self.increment = Some(Increment::Float(by));
        } else if is(name, "lbound") && self.lower.is_none() {
            self.lower = Some(value);
        } else if is(name, "ubound") && self.upper.is_none() {
            self.upper = Some(value);
        } else if let Some(unit) = TimeUnit::parse(name).filter(|_| self.time.is_none() && !self.persists) {
            self.time = Some((unit, value));
        } else {
            return Err(CommandError::Syntax);
        }
        Ok(())
    }

    /// The bounds, whose type depends on the increment. `expected` names that type in errors.
    fn bounds<T: PartialOrd>(
        &self,
        parse: fn(&[u8]) -> Option<T>,
        defaults: (T, T),
        expected: &str,
    ) -> Result<(T, T), CommandError> {
        let bound = |name: &str, arg: Option<&[u8]>, default: T| {
            let invalid = || CommandError::Text(format!("ERR {name} is not {expected}"));
            arg.map_or(Some(default), parse).ok_or_else(invalid)
        };
        let lower = bound("LBOUND", self.lower, defaults.0)?;
        let upper = bound("UBOUND", self.upper, defaults.1)?;
        if lower > upper { Err(BOUNDS_REVERSED.into()) } else { Ok((lower, upper)) }
    }

    fn expire_at_ms(&self, now_ms: u64) -> Result<Option<u64>, CommandError> {
        if self.keeps_existing_expiry && self.time.is_none() {
            return Err("ERR ENX flag requires an expiration".into());
        }
        self.time.map(|(unit, arg)| unit.at_ms(arg, now_ms, "increx")).transpose()
    }

    /// The value to store, or `None` if the sum is out of bounds and the key must stay unchanged.
    fn limit<T: PartialOrd>(&self, sum: T, lower: T, upper: T) -> Option<T> {
        if sum < lower {
            self.saturates.then_some(lower)
        } else if sum > upper {
            self.saturates.then_some(upper)
        } else {
            Some(sum)
        }
    }
}

/// Writes the reply and returns the value to store, if any.
fn add_integer(
    options: &Options<'_>,
    old: Option<&Str>,
    by: i64,
    (lower, upper): (i64, i64),
    reply: &mut Writer<'_>,
) -> Result<Option<Str>, CommandError> {
    let old = old.map_or(Ok(0), |string| int(string.bytes(&mut itoa::Buffer::new())))?;
    let new = options.limit(i128::from(old) + i128::from(by), lower.into(), upper.into());
    // The bounds are 64-bit integers, so the limited sum is one too.
    let new = new.map(|new| new as i64);
    let value = new.unwrap_or(old);
    let applied = value.checked_sub(old).ok_or("ERR applied increment would overflow")?;
    reply.array(2);
    reply.integer(value);
    reply.integer(applied);
    Ok(new.map(Str::int))
}

/// Writes the reply and returns the value to store, if any.
fn add_float(
    options: &Options<'_>,
    old: Option<&Str>,
    by: &LongDouble,
    (lower, upper): (LongDouble, LongDouble),
    reply: &mut Writer<'_>,
) -> Result<Option<Str>, CommandError> {
    let old = long_double(&old.map_or_else(|| b"0".to_vec(), Str::to_vec)).ok_or(CommandError::NotFloat)?;
    if old.is_infinite() {
        return Err("ERR value cannot be Infinity".into());
    }
    let new = options.limit(old.add(by), lower, upper);
    let value = new.as_ref().unwrap_or(&old);
    let (Some(text), Some(applied)) = (value.print(), value.add(&old.negated()).print()) else {
        return Err("ERR applied increment would be Infinity".into());
    };
    reply.array(2);
    reply.double_text(&text);
    reply.double_text(&applied);
    Ok(new.map(|_| Str::text(text.as_bytes())))
}

fn increx(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let (key, options) = (argv[1], Options::parse(&argv[2..])?);
    let (place, expire_at_ms, new);
    match options.increment.as_ref().unwrap_or(&Increment::Integer(1)) {
        Increment::Integer(by) => {
            let bounds = options.bounds(parse_i64, (i64::MIN, i64::MAX), "an integer or out of range")?;
            expire_at_ms = options.expire_at_ms(ctx.now_ms())?;
            place = ctx.place(key);
            new = add_integer(&options, ctx.str_at(place)?, *by, bounds, reply)?;
        }
        Increment::Float(by) => {
            let defaults = (LongDouble::largest().negated(), LongDouble::largest());
            let bounds = options.bounds(long_double, defaults, "a valid float")?;
            expire_at_ms = options.expire_at_ms(ctx.now_ms())?;
            place = ctx.place(key);
            new = add_float(&options, ctx.str_at(place)?, by, bounds, reply)?;
        }
    }
    if let Some(new) = new {
        store(ctx, place, key, new, &options, expire_at_ms);
    }
    Ok(())
}

/// Stores the result and propagates it as a SET whose last arguments tell what happened to the expiry.
fn store(
    ctx: &mut CommandContext<'_>,
    place: Place,
    key: &[u8],
    new: Str,
    options: &Options<'_>,
    expire_at_ms: Option<u64>,
) {
    let old_expiry = ctx.keyspace.at(place).and_then(|entry| entry.expire_at_ms());
    let expire_at_ms = expire_at_ms.filter(|_| !(options.keeps_existing_expiry && old_expiry.is_some()));
    if expire_at_ms.is_some_and(|at_ms| super::strings::delete_if_past(ctx, key, at_ms)) {
        return;
    }
    let mut command = owned(&[b"SET", key]);
    command.push(new.to_vec());
    let expiry = match expire_at_ms {
        Some(at_ms) => {
            command.extend([b"PXAT".to_vec(), at_ms.to_string().into_bytes()]);
            Some(at_ms)
        }
        None if options.persists && old_expiry.is_some() => None,
        None => {
            command.push(b"KEEPTTL".to_vec());
            old_expiry
        }
    };
    match ctx.keyspace.value_mut(place) {
        Some(value) => {
            *value = Value::Str(new);
            ctx.keyspace.set_expire(place, expiry);
        }
        None => {
            ctx.keyspace.insert_at(place, key, Value::Str(new), expiry);
            ctx.note_new(ctx.db, key);
        }
    }
    ctx.effects.dirty += 1;
    ctx.effects.rewrite(command);
}

fn increx_events(events: &mut Events<'_, '_>) {
    let argv = events.write.argv;
    // A DEL is reported through the notes.
    let Some([_, _, _, expiry @ ..]) = events.propagated() else { return };
    let is_float = argv[2..].iter().any(|arg| is(arg, "byfloat"));
    events.emit(class::STRING, if is_float { "incrbyfloat" } else { "incrby" }, argv[1]);
    match expiry {
        [] => events.emit(class::GENERIC, "persist", argv[1]),
        [_pxat, _] => events.emit(class::GENERIC, "expire", argv[1]),
        _ => {}
    }
}

#[rustfmt::skip]
pub(super) const ROWS: &[DataRow] = &[
    Command::new("increx", AtLeast(2), WRITE | DENYOOM | FAST,
        "Increments a number within bounds and changes its expiry.")
        .acl(acl::STRING).keys(&[KeySpec::at(1, RW | ACCESS | UPDATE)])
        .docs(DocGroup::String, "8.8.0", "O(1)")
        .args("key:key [increment(BYFLOAT=float:double|BYINT=integer:int)] [SATURATE] [LBOUND=lowerbound] \
               [UBOUND=upperbound] [expiration(EX=seconds:int|PX=milliseconds:int|\
               EXAT=unix-time-seconds:unix-time|PXAT=unix-time-milliseconds:unix-time|PERSIST)] [ENX]")
        .data(increx).notify(Notify::Custom(increx_events)),
];
