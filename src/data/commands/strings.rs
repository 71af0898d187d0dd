//! String commands that set, get and increment values.

use super::args::{int, int32, is, owned};
use super::notify::{Events, Notify, class};
use super::string_compare::Comparison;
use super::string_options::{SetOptions, TimeUnit};
use super::{CommandContext, CommandError, CommandResult, DataRow, Propagate, long_double};
use crate::base::resp::Writer;
use crate::base::resp::command::prelude::*;
use crate::data::store::{AHEAD_MAX, Place, Str, Value};

pub(super) fn reply_str(reply: &mut Writer<'_>, string: &Str) {
    match string.as_int() {
        Some(value) => reply.bulk_integer(value),
        None => reply.bulk(string.bytes(&mut itoa::Buffer::new())),
    }
}

fn get(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    match ctx.read_str(argv[1])? {
        Some(string) if string.is_large() && reply.accepts_shared_bulk(string.len()) => {
            reply.shared_bulk(ctx.keyspace.shared_bytes(ctx.db, argv[1]).ok_or(CommandError::NoSuchKey)?);
        }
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
    let adopted = ctx.keyspace.string_within_request(bytes);
    match ctx.keyspace.value_mut(place) {
        Some(Value::Str(string)) if adopted.is_none() => string.assign(bytes),
        Some(other) => *other = Value::Str(adopted.unwrap_or_else(|| Str::new(bytes))),
        None => {
            ctx.keyspace.insert_at(
                place,
                key,
                Value::Str(adopted.unwrap_or_else(|| Str::new(bytes))),
                expire,
            );
            ctx.note_new(ctx.db, key);
            return;
        }
    }
    if !keep_expire {
        ctx.keyspace.set_expire(place, expire);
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
    set_with_options(ctx, argv, reply)
}

fn set_with_options(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let (key, value, options) = (argv[1], argv[2], SetOptions::parse(&argv[3..], true)?);
    let expire = options.expire_at_ms(ctx.now_ms(), "set")?;
    let place = ctx.place(key);
    if options.returns_old {
        ctx.count_read(key, place.is_found());
        match ctx.str_at(place)? {
            Some(string) => reply_str(reply, string),
            None => reply.null(),
        }
    }
    let is_allowed = match options.comparison {
        _ if options.must_exist.is_some_and(|must_exist| must_exist != place.is_found()) => false,
        Some(comparison) => comparison.holds_for(ctx.str_at(place)?)?,
        None => true,
    };
    match (options.returns_old, is_allowed) {
        (false, true) => reply.ok(),
        (false, false) => reply.null(),
        (true, _) => {}
    }
    // Redis 7.0 stores a key that has already expired, which shows in its keyspace events.
    if !is_allowed || reply.has_latest_forms() && expire.is_some_and(|at_ms| delete_if_past(ctx, key, at_ms))
    {
        return Ok(());
    }
    put(ctx, place, key, value, expire, options.keeps_expiry);
    ctx.effects.dirty += 1;
    if expire.is_some() || options.returns_old || options.comparison.is_some() {
        ctx.effects.rewrite(plain_set(key, value, expire, options.keeps_expiry));
    }
    Ok(())
}

/// Deletes the key if the expiry time that a write would give it has passed. Returns whether it has.
pub(super) fn delete_if_past(ctx: &mut CommandContext<'_>, key: &[u8], at_ms: u64) -> bool {
    let is_past = at_ms <= ctx.now_ms() && !ctx.keep_expired && !ctx.obeys;
    if is_past && ctx.delete(key) {
        ctx.effects.dirty += 1;
        ctx.effects.rewrite(owned(&[b"DEL", key]));
    }
    is_past
}

/// An unconditional SET for propagation, which Redis 7.0 also understands.
fn plain_set(key: &[u8], value: &[u8], expire_at_ms: Option<u64>, keeps_expiry: bool) -> Vec<Vec<u8>> {
    match expire_at_ms {
        Some(at_ms) => owned(&[b"SET", key, value, b"PXAT", at_ms.to_string().as_bytes()]),
        None if keeps_expiry => owned(&[b"SET", key, value, b"KEEPTTL"]),
        None => owned(&[b"SET", key, value]),
    }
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
    ctx.effects.rewrite(plain_set(argv[1], argv[3], Some(at_ms), false));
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
    /// From this size on, a second lookup of each key costs less than growing the reply in steps.
    const LARGE_BYTES: usize = 8 << 10;
    reply.array(argv.len() - 1);
    let mut is_reserved = false;
    for chunk in argv[1..].chunks(AHEAD_MAX) {
        ctx.keyspace.look_ahead_strings(ctx.db, chunk.iter().copied());
        for key in chunk {
            let Some(Value::Str(string)) = ctx.read(key) else {
                reply.null();
                continue;
            };
            reply_str(reply, string);
            if !is_reserved && string.len() >= LARGE_BYTES {
                is_reserved = true;
                let later = argv.iter().rev().take_while(|later| !std::ptr::eq(*later, key));
                reply.reserve_bulks(later.map(|key| {
                    match ctx.keyspace.entry(ctx.db, key).map(|entry| entry.value()) {
                        Some(Value::Str(string)) => string.len(),
                        _ => 0,
                    }
                }));
            }
        }
    }
    Ok(())
}

fn mset_all(ctx: &mut CommandContext<'_>, pairs: &[&[u8]]) {
    for chunk in pairs.chunks(2 * AHEAD_MAX) {
        let seen = ctx.keyspace.look_ahead_strings(ctx.db, chunk.iter().step_by(2).copied());
        for (pair, &seen) in chunk.as_chunks::<2>().0.iter().zip(&seen) {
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

fn msetex(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let count = int32(argv[1]).ok().filter(|count| *count > 0).ok_or("ERR invalid numkeys value")?;
    let (pairs, options) =
        argv[2..].split_at_checked(2 * count as usize).ok_or("ERR wrong number of key-value pairs")?;
    let options = SetOptions::parse(options, false)?;
    let expire = options.expire_at_ms(ctx.now_ms(), "msetex")?;
    if options.must_exist.is_some_and(|wanted| pairs.iter().step_by(2).any(|key| ctx.exists(key) != wanted)) {
        reply.integer(0);
        return Ok(());
    }
    let mut commands = Vec::with_capacity(pairs.len() / 2);
    for pair in pairs.as_chunks::<2>().0 {
        let place = ctx.place(pair[0]);
        put(ctx, place, pair[0], pair[1], expire, options.keeps_expiry);
        commands.push(plain_set(pair[0], pair[1], expire, options.keeps_expiry));
    }
    ctx.effects.dirty += commands.len() as u64;
    ctx.effects.propagate = Propagate::Rewritten(commands);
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

/// SET returns the old value only with GET, and reads it only for a comparison.
fn set_flags(argv: &[&[u8]]) -> KeyFlags {
    let options = argv.get(3..).unwrap_or_default();
    if options.iter().any(|arg| is(arg, "get")) {
        RW | ACCESS | UPDATE
    } else if options.iter().any(|arg| Comparison::parse(arg, b"").is_some()) {
        RW | UPDATE
    } else {
        OW | UPDATE
    }
}

fn set_events(events: &mut Events<'_, '_>) {
    match events.propagated() {
        // A DEL is reported through the notes.
        Some([_del, _]) => {}
        Some([_, _, _, _pxat, _]) => setex_events(events),
        _ => events.emit(class::STRING, "set", events.write.argv[1]),
    }
}

fn msetex_events(events: &mut Events<'_, '_>) {
    let argv = events.write.argv;
    let has_expiry = matches!(events.propagated(), Some([_, _, _, _pxat, _]));
    let count = int(argv[1]).map_or(0, |count| count as usize);
    for key in argv[2..].iter().step_by(2).take(count) {
        // Redis emits these in the opposite order to SET.
        if has_expiry {
            events.emit(class::GENERIC, "expire", key);
        }
        events.emit(class::STRING, "set", key);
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
        .find_flags(set_flags)
        .docs(DocGroup::String, "1.0.0", "O(1)")
        .args("key:key value [condition@2.6.12(NX|XX|IFEQ=ifeq-value@8.4.0|IFNE=ifne-value@8.4.0|\
               IFDEQ=ifdeq-digest@8.4.0|IFDNE=ifdne-digest@8.4.0)] [GET@6.2.0] \
               [expiration(EX=seconds:int@2.6.12|\
               PX=milliseconds:int@2.6.12|EXAT=unix-time-seconds:unix-time@6.2.0|\
               PXAT=unix-time-milliseconds:unix-time@6.2.0|KEEPTTL@6.0.0)]")
        .history(&[
            ("2.6.12", "`EX`, `PX`, `NX`, `XX`."),
            ("6.0.0", "`KEEPTTL`."),
            ("6.2.0", "`GET`, `EXAT`, `PXAT`."),
            ("7.0.0", "`NX` and `GET` together."),
            ("8.4.0", "`IFEQ`, `IFNE`, `IFDEQ`, `IFDNE`."),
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
    Command::new("msetex", AtLeast(4), WRITE | DENYOOM, "Sets several keys with a common expiry.")
        .acl(acl::STRING).keys(&[KeySpec::counted_pairs(1, OW | UPDATE)])
        .docs(DocGroup::String, "8.4.0", "O(N)")
        .args("numkeys:int data(key:key value)... [condition(NX|XX)] [expiration(EX=seconds:int|\
               PX=milliseconds:int|EXAT=unix-time-seconds:unix-time|\
               PXAT=unix-time-milliseconds:unix-time|KEEPTTL)]")
        .tips("request_policy:multi_shard response_policy:all_succeeded")
        .data(msetex).notify(Notify::Custom(msetex_events)),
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
