//! String commands that set, get and increment values.

use super::args::{int, is, owned};
use super::notify::{Events, Notify, class};
use super::{CommandContext, CommandError, CommandResult, DataRow, long_double};
use crate::resp::Writer;
use crate::resp::command::prelude::*;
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
    for chunk in argv[1..].chunks(AHEAD_MAX) {
        ctx.keyspace.look_ahead_strings(ctx.db, chunk.iter().copied());
        for key in chunk {
            match ctx.read(key) {
                Some(Value::Str(string)) => reply_str(reply, string),
                _ => reply.null(),
            }
        }
    }
    Ok(())
}

fn mset_all(ctx: &mut CommandContext<'_>, pairs: &[&[u8]]) {
    for chunk in pairs.chunks(2 * AHEAD_MAX) {
        let seen = ctx.keyspace.look_ahead_strings(ctx.db, chunk.iter().step_by(2).copied());
        for (pair, &seen) in chunk.chunks_exact(2).zip(&seen) {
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

/// SET reads the old value only with the GET option.
fn set_access(argv: &[&[u8]]) -> acl::Access {
    if argv.iter().skip(3).any(|arg| is(arg, "get")) { acl::RW } else { acl::W }
}

fn set_events(events: &mut Events<'_, '_>) {
    let argv = events.write.argv;
    if argv[3..].iter().any(|arg| ["ex", "px", "exat", "pxat"].iter().any(|name| is(arg, name))) {
        setex_events(events);
    } else {
        events.emit(class::STRING, "set", argv[1]);
    }
}

fn setex_events(events: &mut Events<'_, '_>) {
    events.emit(class::STRING, "set", events.write.argv[1]);
    events.emit(class::GENERIC, "expire", events.write.argv[1]);
}

fn mset_events(events: &mut Events<'_, '_>) {
    for key in events.write.argv[1..].iter().step_by(2) {
        events.emit(class::STRING, "set", key);
    }
}

fn getdel_events(events: &mut Events<'_, '_>) {
    events.emit(class::GENERIC, "del", events.write.argv[1]);
}

#[rustfmt::skip]
pub(super) const ROWS: &[DataRow] = &[
    Command::new("get", Exactly(2), READONLY | FAST, "Returns the string value of a key.")
        .acl(acl::STRING).keys(&[KeySpec::at(1, RO | ACCESS)])
        .docs(DocGroup::String, "1.0.0", "O(1)").args("key:key")
        .data(get),
    Command::new("set", AtLeast(3), WRITE | DENYOOM, "Sets the string value of a key.")
        .acl(acl::STRING).keys(&[KeySpec::at(1, RW | ACCESS | UPDATE | VARIABLE_FLAGS)])
        .find_access(set_access)
        .docs(DocGroup::String, "1.0.0", "O(1)")
        .args("key:key value [condition@2.6.12(NX|XX)] [GET@6.2.0] [expiration(EX=seconds:int@2.6.12|\
               PX=milliseconds:int@2.6.12|EXAT=unix-time-seconds:unix-time@6.2.0|\
               PXAT=unix-time-milliseconds:unix-time@6.2.0|KEEPTTL@6.0.0)]")
        .history(&[
            ("2.6.12", "`EX`, `PX`, `NX`, `XX`."),
            ("6.0.0", "`KEEPTTL`."),
            ("6.2.0", "`GET`, `EXAT`, `PXAT`."),
            ("7.0.0", "`NX` and `GET` together."),
        ])
        .data(set).notify(Notify::Custom(set_events)),
    Command::new("setnx", Exactly(3), WRITE | DENYOOM | FAST, "Sets a key if it does not exist.")
        .acl(acl::STRING).keys(&[KeySpec::at(1, OW | INSERT)])
        .docs(DocGroup::String, "1.0.0", "O(1)").args("key:key value")
        .data(setnx).notify(Notify::Key(class::STRING, "set")),
    Command::new("setex", Exactly(4), WRITE | DENYOOM, "Sets a key with a time to live in seconds.")
        .acl(acl::STRING).keys(&[KeySpec::at(1, OW | UPDATE)])
        .docs(DocGroup::String, "2.0.0", "O(1)").args("key:key seconds:int value")
        .data(setex).notify(Notify::Custom(setex_events)),
    Command::new("psetex", Exactly(4), WRITE | DENYOOM, "Sets a key with a time to live in milliseconds.")
        .acl(acl::STRING).keys(&[KeySpec::at(1, OW | UPDATE)])
        .docs(DocGroup::String, "2.6.0", "O(1)").args("key:key milliseconds:int value")
        .data(psetex).notify(Notify::Custom(setex_events)),
    Command::new("getset", Exactly(3), WRITE | DENYOOM | FAST, "Sets a key and returns its old value.")
        .acl(acl::STRING).keys(&[KeySpec::at(1, RW | ACCESS | UPDATE)])
        .docs(DocGroup::String, "1.0.0", "O(1)").args("key:key value")
        .deprecated("6.2.0", "`SET` with the `!GET` argument")
        .data(getset).notify(Notify::Key(class::STRING, "set")),
    Command::new("getdel", Exactly(2), WRITE | FAST, "Returns a string and deletes its key.")
        .acl(acl::STRING).keys(&[KeySpec::at(1, RW | ACCESS | DELETE)])
        .docs(DocGroup::String, "6.2.0", "O(1)").args("key:key")
        .data(getdel).notify(Notify::Custom(getdel_events)),
    Command::new("getex", AtLeast(2), WRITE | FAST, "Returns a string and changes its expiry.")
        .acl(acl::STRING).keys(&[KeySpec::at(1, RW | ACCESS | UPDATE)])
        .docs(DocGroup::String, "6.2.0", "O(1)")
        .args("key:key [expiration(EX=seconds:int|PX=milliseconds:int|\
               EXAT=unix-time-seconds:unix-time|PXAT=unix-time-milliseconds:unix-time|PERSIST)]")
        .data(getex).notify(Notify::Custom(super::expire::expire_events)),
    Command::new("mget", AtLeast(2), READONLY | FAST, "Returns the string values of several keys.")
        .acl(acl::STRING).keys(&[KeySpec::all_from(1, RO | ACCESS)])
        .docs(DocGroup::String, "1.0.0", "O(N)").args("key:key...").tips("request_policy:multi_shard")
        .data(mget),
    Command::new("mset", AtLeast(3), WRITE | DENYOOM, "Sets several keys.")
        .acl(acl::STRING).keys(&[KeySpec::at(1, OW | UPDATE).range(-1, 2, 0)])
        .docs(DocGroup::String, "1.0.1", "O(N)").args("key_value(key:key value)...")
        .tips("request_policy:multi_shard response_policy:all_succeeded")
        .data(mset).notify(Notify::Custom(mset_events)),
    Command::new("msetnx", AtLeast(3), WRITE | DENYOOM, "Sets several keys if none of them exists.")
        .acl(acl::STRING).keys(&[KeySpec::at(1, OW | INSERT).range(-1, 2, 0)])
        .docs(DocGroup::String, "1.0.1", "O(N)").args("key_value(key:key value)...")
        .tips("request_policy:multi_shard response_policy:agg_min")
        .data(msetnx).notify(Notify::Custom(mset_events)),
    Command::new("incr", Exactly(2), WRITE | DENYOOM | FAST, "Increments an integer by one.")
        .acl(acl::STRING).keys(&[KeySpec::at(1, RW | ACCESS | UPDATE)])
        .docs(DocGroup::String, "1.0.0", "O(1)").args("key:key")
        .data(incr).notify(Notify::Key(class::STRING, "incrby")),
    Command::new("decr", Exactly(2), WRITE | DENYOOM | FAST, "Decrements an integer by one.")
        .acl(acl::STRING).keys(&[KeySpec::at(1, RW | ACCESS | UPDATE)])
        .docs(DocGroup::String, "1.0.0", "O(1)").args("key:key")
        .data(decr).notify(Notify::Key(class::STRING, "incrby")),
    Command::new("incrby", Exactly(3), WRITE | DENYOOM | FAST, "Increments an integer by a number.")
        .acl(acl::STRING).keys(&[KeySpec::at(1, RW | ACCESS | UPDATE)])
        .docs(DocGroup::String, "1.0.0", "O(1)").args("key:key increment:int")
        .data(incrby).notify(Notify::Key(class::STRING, "incrby")),
    Command::new("decrby", Exactly(3), WRITE | DENYOOM | FAST, "Decrements an integer by a number.")
        .acl(acl::STRING).keys(&[KeySpec::at(1, RW | ACCESS | UPDATE)])
        .docs(DocGroup::String, "1.0.0", "O(1)").args("key:key decrement:int")
        .data(decrby).notify(Notify::Key(class::STRING, "incrby")),
    Command::new("incrbyfloat", Exactly(3), WRITE | DENYOOM | FAST, "Increments a floating-point value.")
        .acl(acl::STRING).keys(&[KeySpec::at(1, RW | ACCESS | UPDATE)])
        .docs(DocGroup::String, "2.6.0", "O(1)").args("key:key increment:double")
        .data(incrbyfloat).notify(Notify::Key(class::STRING, "incrbyfloat")),
];
