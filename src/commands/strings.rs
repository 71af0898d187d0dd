//! String commands that set, get and increment values.

use super::args::{int, is, owned};
use super::{CommandContext, CommandError, CommandResult, DataCommand, long_double, row};
use crate::resp::Writer;
use crate::resp::spec::{Arity, DENYOOM, FAST, KEY_1, KEYS_ALL, KEYS_PAIRS, READONLY, WRITE};
use crate::store::{AHEAD_MAX, Place, Str, Value};

pub(super) fn reply_str(reply: &mut Writer<'_>, string: &Str) {
    match string.as_int() {
        Some(value) => reply.bulk_integer(value),
        None => reply.bulk(string.bytes(&mut itoa::Buffer::new())),
    }
}

fn get(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    match ctx.read_str(argv[1])? {
        Some(string) => reply_str(reply, string),
        None => reply.null(),
    }
    Ok(())
}

/// Writes a string at `place`, reusing the old allocation if it fits. The expiry is replaced unless
/// `keep_expire` is set.
#[inline(always)]
fn put(
    ctx: &mut CommandContext<'_>,
    place: Place,
    key: &[u8],
    bytes: &[u8],
    expire: Option<u64>,
    keep_expire: bool,
) {
    match ctx.keyspace.value_mut(place) {
        Some(Value::Str(string)) => string.assign(bytes),
        Some(other) => *other = Value::Str(Str::new(bytes)),
        None => {
            ctx.keyspace.insert_at(place, key, Value::Str(Str::new(bytes)), expire);
            ctx.note_new(ctx.db, key);
            return;
        }
    }
    if !keep_expire {
        ctx.keyspace.set_expire(place, expire);
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Condition {
    Always,
    IfAbsent,
    IfPresent,
}

#[derive(Clone, Copy, PartialEq, Eq)]
struct TimeUnit {
    is_seconds: bool,
    is_absolute: bool,
}

impl TimeUnit {
    fn parse(arg: &[u8]) -> Option<TimeUnit> {
        let (is_seconds, is_absolute) = match arg.to_ascii_lowercase().as_slice() {
            b"ex" => (true, false),
            b"px" => (false, false),
            b"exat" => (true, true),
            b"pxat" => (false, true),
            _ => return None,
        };
        Some(TimeUnit { is_seconds, is_absolute })
    }

    /// Converts the argument to a Unix time in milliseconds.
    fn at_ms(self, arg: &[u8], now_ms: u64, command: &str) -> Result<u64, CommandError> {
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

fn set(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    if argv.len() == 3 {
        let place = ctx.place(argv[1]);
        put(ctx, place, argv[1], argv[2], None, false);
        ctx.effects.dirty += 1;
        reply.ok();
        return Ok(());
    }
    let (mut condition, mut keep_expire, mut wants_old) = (Condition::Always, false, false);
    let mut time: Option<(TimeUnit, &[u8])> = None;
    let mut at = 3;
    while at < argv.len() {
        let arg = argv[at];
        if is(arg, "nx") && condition != Condition::IfPresent {
            condition = Condition::IfAbsent;
        } else if is(arg, "xx") && condition != Condition::IfAbsent {
            condition = Condition::IfPresent;
        } else if is(arg, "get") {
            wants_old = true;
        } else if is(arg, "keepttl") && time.is_none() {
            keep_expire = true;
        } else if let Some(time_unit) = TimeUnit::parse(arg)
            && !keep_expire
            && time.is_none_or(|(other, _)| other == time_unit)
            && let Some(&value) = argv.get(at + 1)
        {
            time = Some((time_unit, value));
            at += 1;
        } else {
            return Err(CommandError::Syntax);
        }
        at += 1;
    }
    let now_ms = ctx.now_ms();
    let expire = time.map(|(time_unit, arg)| time_unit.at_ms(arg, now_ms, "set")).transpose()?;
    let place = ctx.place(argv[1]);
    if wants_old {
        ctx.count_read(argv[1], place.is_found());
        match ctx.str_at(place)? {
            Some(string) => reply_str(reply, string),
            None => reply.null(),
        }
    }
    let refused = match condition {
        Condition::Always => false,
        Condition::IfAbsent => place.is_found(),
        Condition::IfPresent => !place.is_found(),
    };
    if refused {
        if !wants_old {
            reply.null();
        }
        return Ok(());
    }
    put(ctx, place, argv[1], argv[2], expire, keep_expire);
    ctx.effects.dirty += 1;
    if let Some(at_ms) = expire {
        rewrite_with_time(ctx, argv[1], argv[2], at_ms);
    } else if wants_old {
        let kept = argv.iter().enumerate().filter(|(at, arg)| *at < 3 || !is(arg, "get"));
        ctx.effects.rewrite(kept.map(|(_, arg)| arg.to_vec()).collect());
    }
    if !wants_old {
        reply.ok();
    }
    Ok(())
}

fn rewrite_with_time(ctx: &mut CommandContext<'_>, key: &[u8], value: &[u8], at_ms: u64) {
    ctx.effects.rewrite(owned(&[b"SET", key, value, b"PXAT", at_ms.to_string().as_bytes()]));
}

fn setnx(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let place = ctx.place(argv[1]);
    if place.is_found() {
        reply.integer(0);
        return Ok(());
    }
    put(ctx, place, argv[1], argv[2], None, false);
    ctx.effects.dirty += 1;
    reply.integer(1);
    Ok(())
}

fn set_for(
    ctx: &mut CommandContext<'_>,
    argv: &[&[u8]],
    reply: &mut Writer<'_>,
    is_seconds: bool,
    name: &str,
) -> CommandResult {
    let at_ms = TimeUnit { is_seconds, is_absolute: false }.at_ms(argv[2], ctx.now_ms(), name)?;
    let place = ctx.place(argv[1]);
    put(ctx, place, argv[1], argv[3], Some(at_ms), false);
    ctx.effects.dirty += 1;
    rewrite_with_time(ctx, argv[1], argv[3], at_ms);
    reply.ok();
    Ok(())
}

fn setex(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    set_for(ctx, argv, reply, true, "setex")
}

fn psetex(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    set_for(ctx, argv, reply, false, "psetex")
}

fn getset(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let place = ctx.place(argv[1]);
    ctx.count_read(argv[1], place.is_found());
    match ctx.str_at(place)? {
        Some(string) => reply_str(reply, string),
        None => reply.null(),
    }
    put(ctx, place, argv[1], argv[2], None, false);
    ctx.effects.dirty += 1;
    ctx.effects.rewrite(owned(&[b"SET", argv[1], argv[2]]));
    Ok(())
}

fn getdel(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let place = ctx.place(argv[1]);
    ctx.count_read(argv[1], place.is_found());
    let Some(string) = ctx.str_at(place)? else {
        reply.null();
        return Ok(());
    };
    reply_str(reply, string);
    ctx.keyspace.remove_at(place);
    ctx.effects.dirty += 1;
    ctx.effects.rewrite(owned(&[b"DEL", argv[1]]));
    Ok(())
}

fn getex(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let now_ms = ctx.now_ms();
    let (mut persist, mut time): (bool, Option<(TimeUnit, &[u8])>) = (false, None);
    let mut at = 2;
    while at < argv.len() {
        if is(argv[at], "persist") && time.is_none() {
            persist = true;
        } else if let Some(time_unit) = TimeUnit::parse(argv[at])
            && !persist
            && time.is_none_or(|(other, _)| other == time_unit)
            && let Some(&value) = argv.get(at + 1)
        {
            time = Some((time_unit, value));
            at += 1;
        } else {
            return Err(CommandError::Syntax);
        }
        at += 1;
    }
    let place = ctx.place(argv[1]);
    ctx.count_read(argv[1], place.is_found());
    let Some(string) = ctx.str_at(place)? else {
        reply.null();
        return Ok(());
    };
    let at_ms = time.map(|(time_unit, arg)| time_unit.at_ms(arg, now_ms, "getex")).transpose()?;
    reply_str(reply, string);
    if let Some(at_ms) = at_ms {
        ctx.effects.dirty += 1;
        if at_ms <= now_ms && !ctx.keep_expired {
            ctx.keyspace.remove_at(place);
            ctx.effects.rewrite(owned(&[b"DEL", argv[1]]));
        } else {
            ctx.keyspace.set_expire(place, Some(at_ms));
            ctx.effects.rewrite(owned(&[b"PEXPIREAT", argv[1], at_ms.to_string().as_bytes()]));
        }
    } else if persist && ctx.keyspace.set_expire(place, None) {
        ctx.effects.dirty += 1;
        ctx.effects.rewrite(owned(&[b"PERSIST", argv[1]]));
    }
    Ok(())
}

fn mget(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    reply.array(argv.len() - 1);
    for some in argv[1..].chunks(AHEAD_MAX) {
        ctx.keyspace.look_ahead_strings(ctx.db, some.iter().copied());
        for key in some {
            match ctx.read(key) {
                Some(Value::Str(string)) => reply_str(reply, string),
                _ => reply.null(),
            }
        }
    }
    Ok(())
}

fn mset_all(ctx: &mut CommandContext<'_>, pairs: &[&[u8]]) {
    for some in pairs.chunks(2 * AHEAD_MAX) {
        let seen = ctx.keyspace.look_ahead_strings(ctx.db, some.iter().step_by(2).copied());
        for (pair, &seen) in some.chunks_exact(2).zip(&seen) {
            let place = ctx.place_near(pair[0], seen);
            put(ctx, place, pair[0], pair[1], None, false);
        }
    }
    ctx.effects.dirty += pairs.len() as u64 / 2;
}

fn mset(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    if argv.len().is_multiple_of(2) {
        return Err(CommandError::Arity("mset".into()));
    }
    mset_all(ctx, &argv[1..]);
    reply.ok();
    Ok(())
}

fn msetnx(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    if argv.len().is_multiple_of(2) {
        return Err(CommandError::Arity("msetnx".into()));
    }
    if argv[1..].iter().step_by(2).any(|key| ctx.exists(key)) {
        reply.integer(0);
        return Ok(());
    }
    mset_all(ctx, &argv[1..]);
    reply.integer(1);
    Ok(())
}

fn add(ctx: &mut CommandContext<'_>, key: &[u8], increment: i64, reply: &mut Writer<'_>) -> CommandResult {
    let place = ctx.place(key);
    let value = match ctx.str_at(place)? {
        None => 0,
        Some(string) => match string.as_int() {
            Some(value) => value,
            None => int(string.bytes(&mut itoa::Buffer::new()))?,
        },
    };
    let sum = value.checked_add(increment).ok_or("ERR increment or decrement would overflow")?;
    match ctx.keyspace.value_mut(place) {
        Some(value) => *value = Value::Str(Str::int(sum)),
        None => {
            ctx.keyspace.insert_at(place, key, Value::Str(Str::int(sum)), None);
            ctx.note_new(ctx.db, key);
        }
    }
    ctx.effects.dirty += 1;
    reply.integer(sum);
    Ok(())
}

fn incr(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    add(ctx, argv[1], 1, reply)
}

fn decr(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    add(ctx, argv[1], -1, reply)
}

fn incrby(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    add(ctx, argv[1], int(argv[2])?, reply)
}

fn decrby(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let decrement = int(argv[2])?.checked_neg().ok_or("ERR decrement would overflow")?;
    add(ctx, argv[1], decrement, reply)
}

fn incrbyfloat(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let place = ctx.place(argv[1]);
    let value = ctx.str_at(place)?.map_or_else(|| b"0".to_vec(), Str::to_vec);
    super::args::check_long_double(&value)?;
    super::args::check_long_double(argv[2])?;
    let sum = long_double::add(&value, argv[2]).ok_or("ERR increment would produce NaN or Infinity")?;
    let string = Value::Str(Str::text(sum.as_bytes()));
    match ctx.keyspace.value_mut(place) {
        Some(value) => *value = string,
        None => {
            ctx.keyspace.insert_at(place, argv[1], string, None);
            ctx.note_new(ctx.db, argv[1]);
        }
    }
    ctx.effects.dirty += 1;
    ctx.effects.rewrite(owned(&[b"SET", argv[1], sum.as_bytes(), b"KEEPTTL"]));
    reply.bulk(sum.as_bytes());
    Ok(())
}

const S: &str = "@string";
const PUT: u32 = WRITE | DENYOOM;

pub(super) const COMMANDS: &[DataCommand] = &[
    row("get", Arity::Exactly(2), READONLY | FAST, KEY_1, S, "Returns the string value of a key", get),
    row("set", Arity::AtLeast(3), PUT, KEY_1, S, "Sets the string value of a key", set),
    row("setnx", Arity::Exactly(3), PUT | FAST, KEY_1, S, "Sets a key if it does not exist", setnx),
    row("setex", Arity::Exactly(4), PUT, KEY_1, S, "Sets a key with a time to live in seconds", setex),
    row("psetex", Arity::Exactly(4), PUT, KEY_1, S, "Sets a key with a time to live in milliseconds", psetex),
    row("getset", Arity::Exactly(3), PUT | FAST, KEY_1, S, "Sets a key and returns its old value", getset),
    row("getdel", Arity::Exactly(2), WRITE | FAST, KEY_1, S, "Returns a string and deletes its key", getdel),
    row("getex", Arity::AtLeast(2), WRITE | FAST, KEY_1, S, "Returns a string and changes its expiry", getex),
    row(
        "mget",
        Arity::AtLeast(2),
        READONLY | FAST,
        KEYS_ALL,
        S,
        "Returns the string values of several keys",
        mget,
    ),
    row("mset", Arity::AtLeast(3), PUT, KEYS_PAIRS, S, "Sets several keys", mset),
    row("msetnx", Arity::AtLeast(3), PUT, KEYS_PAIRS, S, "Sets several keys if none of them exists", msetnx),
    row("incr", Arity::Exactly(2), PUT | FAST, KEY_1, S, "Increments an integer by one", incr),
    row("decr", Arity::Exactly(2), PUT | FAST, KEY_1, S, "Decrements an integer by one", decr),
    row("incrby", Arity::Exactly(3), PUT | FAST, KEY_1, S, "Increments an integer by a number", incrby),
    row("decrby", Arity::Exactly(3), PUT | FAST, KEY_1, S, "Decrements an integer by a number", decrby),
    row(
        "incrbyfloat",
        Arity::Exactly(3),
        PUT | FAST,
        KEY_1,
        S,
        "Increments a floating-point value",
        incrbyfloat,
    ),
];
