//! Hash commands.

use super::args::{check_doubled, check_long_double, float, int, is, owned, sample_count};
use super::hash_access::VisibleHash;
use super::hash_expiry::Change;
use super::notify::{Notify, class};
use super::{CommandContext, CommandError, CommandResult, DataRow, Propagate, long_double};
use crate::base::resp::command::prelude::*;
use crate::base::resp::{Protocol, Writer};
use crate::base::stdx::number::parse_i64;
use crate::data::store::{ElementBytes, Hash};
use std::ops::Deref;

fn set_fields(ctx: &mut CommandContext<'_>, argv: &[&[u8]], name: &str) -> Result<usize, CommandError> {
    if !argv.len().is_multiple_of(2) {
        return Err(CommandError::Arity(name.into()));
    }
    let place = ctx.place_for_fields(argv[1], argv[2..].iter().step_by(2));
    let (hash, seed) = ctx.make_hash_at(place, argv[1])?;
    let longest = argv[2..].iter().map(|arg| arg.len()).max().unwrap_or(0);
    hash.grow_for(seed, longest);
    let created = argv[2..].as_chunks::<2>().0.iter().filter(|pair| hash.set(seed, pair[0], pair[1])).count();
    ctx.effects.dirty += (argv.len() as u64 - 2) / 2;
    Ok(created)
}

fn hset(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let created = set_fields(ctx, argv, "hset")?;
    reply.integer(created as i64);
    Ok(())
}

fn hmset(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    set_fields(ctx, argv, "hmset")?;
    reply.ok();
    Ok(())
}

fn hsetnx(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let place = ctx.place_for_fields(argv[1], &argv[2..3]);
    let obeys = ctx.obeys;
    let (hash, seed) = ctx.make_hash_at(place, argv[1])?;
    // A master propagates this only if it lacked the field. Valkey's COPY drops expired fields and sends no HDEL.
    let is_new = hash.get(argv[2]).is_none() || (obeys && hash.expiry(argv[2]).is_some());
    if is_new {
        hash.set(seed, argv[2], argv[3]);
        ctx.effects.dirty += 1;
    }
    reply.integer(i64::from(is_new));
    Ok(())
}

pub(super) fn reply_field(reply: &mut Writer<'_>, value: Option<impl Deref<Target = [u8]>>) {
    match value {
        Some(value) => reply.bulk(&value),
        None => reply.null(),
    }
}

fn hget(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let value = ctx.read_fields(argv[1], &argv[2..])?.and_then(|hash| hash.get(argv[2]));
    reply_field(reply, value);
    Ok(())
}

fn hmget(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let hash = ctx.read_fields(argv[1], &argv[2..])?;
    reply.array(argv.len() - 2);
    for name in &argv[2..] {
        reply_field(reply, hash.and_then(|hash| hash.get(name)));
    }
    Ok(())
}

fn hgetall(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    match ctx.read_fields(argv[1], &[])? {
        None => reply.map(0),
        Some(hash) => {
            reply.map(hash.len());
            for (name, value) in hash.iter() {
                reply.bulk(&name);
                reply.bulk(&value);
            }
        }
    }
    Ok(())
}

fn hkeys(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let hash = ctx.read_fields(argv[1], &[])?;
    reply.array(hash.map_or(0, VisibleHash::len));
    hash.into_iter().flat_map(VisibleHash::iter).for_each(|(name, _)| reply.bulk(&name));
    Ok(())
}

fn hvals(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let hash = ctx.read_fields(argv[1], &[])?;
    reply.array(hash.map_or(0, VisibleHash::len));
    hash.into_iter().flat_map(VisibleHash::iter).for_each(|(_, value)| reply.bulk(&value));
    Ok(())
}

fn hdel(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let place = ctx.place_for_fields(argv[1], &argv[2..]);
    let removed = match ctx.change_hash(place)? {
        None => 0,
        Some(hash) => argv[2..].iter().filter(|name| hash.remove(name)).count(),
    };
    ctx.delete_if_empty(place);
    ctx.effects.dirty += removed as u64;
    reply.integer(removed as i64);
    Ok(())
}

/// As in Redis and Valkey, expired fields count until they are removed.
fn hlen(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let len = ctx.read_hash(argv[1])?.map_or(0, Hash::len);
    reply.integer(len as i64);
    Ok(())
}

fn hexists(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let found = ctx.read_fields(argv[1], &argv[2..])?.is_some_and(|hash| hash.get(argv[2]).is_some());
    reply.integer(i64::from(found));
    Ok(())
}

fn hstrlen(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let value = ctx.read_fields(argv[1], &argv[2..])?.and_then(|hash| hash.get(argv[2]));
    reply.integer(value.map_or(0, |value| value.len()) as i64);
    Ok(())
}

fn hincrby(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let increment = int(argv[3])?;
    let place = ctx.place_for_fields(argv[1], &argv[2..3]);
    let value = match ctx.hash_at(place)?.and_then(|hash| hash.get(argv[2])) {
        Some(value) => parse_i64(&value).ok_or("ERR hash value is not an integer")?,
        None => 0,
    };
    let sum = value.checked_add(increment).ok_or("ERR increment or decrement would overflow")?;
    let (hash, seed) = ctx.make_hash_at(place, argv[1])?;
    hash.set_with_expiry(seed, argv[2], itoa::Buffer::new().format(sum).as_bytes(), hash.expiry(argv[2]));
    ctx.effects.dirty += 1;
    reply.integer(sum);
    Ok(())
}

fn hincrbyfloat(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    check_long_double(argv[3])?;
    if float(argv[3]).is_ok_and(f64::is_infinite) {
        return Err("ERR value is NaN or Infinity".into());
    }
    let place = ctx.place_for_fields(argv[1], &argv[2..3]);
    let value = match ctx.hash_at(place)?.and_then(|hash| hash.get(argv[2])) {
        Some(value) => {
            check_long_double(&value).map_err(|_| CommandError::from("ERR hash value is not a float"))?;
            value.to_vec()
        }
        None => b"0".to_vec(),
    };
    let sum = long_double::add(&value, argv[3]).ok_or("ERR increment would produce NaN or Infinity")?;
    let (hash, seed) = ctx.make_hash_at(place, argv[1])?;
    let at_ms = hash.expiry(argv[2]);
    hash.set_with_expiry(seed, argv[2], sum.as_bytes(), at_ms);
    ctx.effects.dirty += 1;
    let mut commands = vec![owned(&[b"HSET", argv[1], argv[2], sum.as_bytes()])];
    // HSET removes the expiry time.
    commands.extend(at_ms.map(|at_ms| Change::ExpireAt(at_ms).command(argv[1], &argv[2..3])));
    ctx.effects.propagate = Propagate::Rewritten(commands);
    reply.bulk(sum.as_bytes());
    Ok(())
}

fn hrandfield(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let Some(wanted) = argv.get(2) else {
        let mut rng = ctx.rng.fork();
        match ctx.read_any_fields(argv[1])?.and_then(|hash| hash.sampler(1).pick(&mut rng)) {
            Some((name, _)) => reply.bulk(&name),
            None => reply.null(),
        }
        return Ok(());
    };
    let wanted = sample_count(wanted)?;
    let with_values = match &argv[3..] {
        [] => false,
        [arg] if is(arg, "withvalues") => true,
        _ => return Err(CommandError::Syntax),
    };
    if with_values {
        check_doubled(wanted)?;
    }
    let mut rng = ctx.rng.fork();
    let hash = ctx.read_any_fields(argv[1])?.map(|hash| (hash, hash.sampler(wanted)));
    let Some((hash, sampler)) = hash.filter(|(_, sampler)| sampler.len() > 0) else {
        reply.array(0);
        return Ok(());
    };
    let nested = with_values && reply.protocol() == Protocol::Resp3;
    let width = if with_values && !nested { 2 } else { 1 };
    let put = |reply: &mut Writer<'_>, (name, value): (ElementBytes<'_>, ElementBytes<'_>)| {
        if nested {
            reply.array(2);
        }
        reply.bulk(&name);
        if with_values {
            reply.bulk(&value);
        }
    };
    if wanted < 0 {
        // Repeats are allowed and the count is unbounded, so write each field directly instead of collecting
        // them.
        reply.array(wanted.unsigned_abs() as usize * width);
        for _ in 0..wanted.unsigned_abs() {
            if reply.is_full() {
                break;
            }
            sampler.pick(&mut rng).into_iter().for_each(|pair| put(reply, pair));
        }
        return Ok(());
    }
    let chosen: Vec<(ElementBytes<'_>, ElementBytes<'_>)> = if wanted as usize >= sampler.len() {
        hash.iter().collect()
    } else {
        let pair = || sampler.pick(&mut rng);
        super::sample::sample_distinct(sampler.len(), wanted as usize, pair, |(name, _)| name.to_small())
            .unwrap_or_else(|| {
                let mut all: Vec<_> = hash.iter().collect();
                super::sample::choose(&mut all, wanted as usize, &mut rng);
                all
            })
    };
    reply.array(chosen.len() * width);
    chosen.into_iter().for_each(|pair| put(reply, pair));
    Ok(())
}

#[rustfmt::skip]
pub(super) const ROWS: &[DataRow] = &[
    Command::new("hset", AtLeast(4), WRITE | DENYOOM | FAST, "Sets fields.")
        .acl(acl::HASH).keys(&[KeySpec::at(1, RW | UPDATE)])
        .docs(DocGroup::Hash, "2.0.0", "O(1)").args("key:key field_value(field value)...")
        .history(&[("4.0.0", "Several `field` and `value`.")])
        .data(hset).notify(Notify::Key(class::HASH, "hset")),
    Command::new("hmset", AtLeast(4), WRITE | DENYOOM | FAST, "Sets fields.")
        .acl(acl::HASH).keys(&[KeySpec::at(1, RW | UPDATE)])
        .docs(DocGroup::Hash, "2.0.0", "O(N)").args("key:key field_value(field value)...")
        .deprecated("4.0.0", "`HSET` with multiple field-value pairs")
        .data(hmset).notify(Notify::Key(class::HASH, "hset")),
    Command::new("hsetnx", Exactly(4), WRITE | DENYOOM | FAST, "Sets a field if it does not exist.")
        .acl(acl::HASH).keys(&[KeySpec::at(1, RW | INSERT)])
        .docs(DocGroup::Hash, "2.0.0", "O(1)").args("key:key field value")
        .data(hsetnx).notify(Notify::Key(class::HASH, "hset")),
    Command::new("hget", Exactly(3), READONLY | FAST, "Returns the value of a field.")
        .acl(acl::HASH).keys(&[KeySpec::at(1, RO | ACCESS)])
        .docs(DocGroup::Hash, "2.0.0", "O(1)").args("key:key field")
        .data(hget),
    Command::new("hmget", AtLeast(3), READONLY | FAST, "Returns the values of fields.")
        .acl(acl::HASH).keys(&[KeySpec::at(1, RO | ACCESS)])
        .docs(DocGroup::Hash, "2.0.0", "O(N)").args("key:key field...")
        .data(hmget),
    Command::new("hgetall", Exactly(2), READONLY, "Returns all fields and values.")
        .acl(acl::HASH).keys(&[KeySpec::at(1, RO | ACCESS)])
        .docs(DocGroup::Hash, "2.0.0", "O(N)").args("key:key").tips("nondeterministic_output_order")
        .data(hgetall),
    Command::new("hdel", AtLeast(3), WRITE | FAST, "Removes fields.")
        .acl(acl::HASH).keys(&[KeySpec::at(1, RW | DELETE)])
        .docs(DocGroup::Hash, "2.0.0", "O(N)").args("key:key field...")
        .history(&[("2.4.0", "Several `field`.")])
        .data(hdel).notify(Notify::Key(class::HASH, "hdel")),
    Command::new("hlen", Exactly(2), READONLY | FAST, "Returns the number of fields.")
        .acl(acl::HASH).keys(&[KeySpec::at(1, RO)])
        .docs(DocGroup::Hash, "2.0.0", "O(1)").args("key:key")
        .data(hlen),
    Command::new("hexists", Exactly(3), READONLY | FAST, "Checks whether a field exists.")
        .acl(acl::HASH).keys(&[KeySpec::at(1, RO)])
        .docs(DocGroup::Hash, "2.0.0", "O(1)").args("key:key field")
        .data(hexists),
    Command::new("hkeys", Exactly(2), READONLY, "Returns all fields.")
        .acl(acl::HASH).keys(&[KeySpec::at(1, RO | ACCESS)])
        .docs(DocGroup::Hash, "2.0.0", "O(N)").args("key:key").tips("nondeterministic_output_order")
        .data(hkeys),
    Command::new("hvals", Exactly(2), READONLY, "Returns all values.")
        .acl(acl::HASH).keys(&[KeySpec::at(1, RO | ACCESS)])
        .docs(DocGroup::Hash, "2.0.0", "O(N)").args("key:key").tips("nondeterministic_output_order")
        .data(hvals),
    Command::new("hincrby", Exactly(4), WRITE | DENYOOM | FAST, "Adds an integer to a field.")
        .acl(acl::HASH).keys(&[KeySpec::at(1, RW | ACCESS | UPDATE)])
        .docs(DocGroup::Hash, "2.0.0", "O(1)").args("key:key field increment:int")
        .data(hincrby).notify(Notify::Key(class::HASH, "hincrby")),
    Command::new("hincrbyfloat", Exactly(4), WRITE | DENYOOM | FAST, "Adds a decimal to a field.")
        .acl(acl::HASH).keys(&[KeySpec::at(1, RW | ACCESS | UPDATE)])
        .docs(DocGroup::Hash, "2.6.0", "O(1)").args("key:key field increment:double")
        .data(hincrbyfloat).notify(Notify::Key(class::HASH, "hincrbyfloat")),
    Command::new("hstrlen", Exactly(3), READONLY | FAST, "Returns the length of a field's value.")
        .acl(acl::HASH).keys(&[KeySpec::at(1, RO)])
        .docs(DocGroup::Hash, "3.2.0", "O(1)").args("key:key field")
        .data(hstrlen),
    Command::new("hrandfield", AtLeast(2), READONLY, "Returns random fields.")
        .acl(acl::HASH).keys(&[KeySpec::at(1, RO | ACCESS)])
        .docs(DocGroup::Hash, "6.2.0", "O(N)").args("key:key [options(count:int [WITHVALUES])]")
        .tips("nondeterministic_output")
        .data(hrandfield),
];
