//! Unions, intersections and differences of sets.

use super::args::{at_least, is};
use super::notify::{Notify, class};
use super::{CommandContext, CommandError, CommandResult, DataRow};
use crate::base::resp::Writer;
use crate::base::resp::command::prelude::*;
use crate::data::store::{Place, Set, SmallBytes, Value};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Operation {
    Union,
    Intersection,
    Difference,
}

/// Computes the members of the result, up to `limit`.
fn combine(
    ctx: &mut CommandContext<'_>,
    keys: &[&[u8]],
    operation: Operation,
    limit: usize,
    storing: bool,
) -> Result<Vec<SmallBytes>, CommandError> {
    // Look up all keys first, because a lookup may delete an expired key. Places found in the second pass
    // then stay valid.
    for key in keys {
        if storing {
            let place = ctx.source(key);
            ctx.set_at(place)?;
        } else {
            ctx.read_set(key)?;
        }
    }
    let mut sets: Vec<Option<&Set>> = Vec::with_capacity(keys.len());
    let hidden = |ctx: &CommandContext<'_>, place: Place| {
        !storing && ctx.keyspace.at(place).is_some_and(|entry| ctx.hides(entry))
    };
    for key in keys {
        let place = ctx.keyspace.locate(ctx.db, key);
        sets.push(if hidden(ctx, place) { None } else { ctx.set_at(place)? });
    }
    match operation {
        Operation::Union => {
            let (mut result, seed) = (Set::default(), ctx.keyspace.seed());
            sets.iter().flatten().flat_map(|set| set.iter()).for_each(|member| {
                result.insert(seed, &member);
            });
            Ok(result.iter().collect())
        }
        Operation::Intersection => {
            if sets.iter().any(Option::is_none) {
                return Ok(Vec::new());
            }
            let mut sets: Vec<&Set> = sets.into_iter().flatten().collect();
            sets.sort_by_key(|set| set.len());
            let Some((smallest, others)) = sets.split_first() else { return Ok(Vec::new()) };
            let common = smallest.iter().filter(|member| others.iter().all(|set| set.contains(member)));
            Ok(common.take(limit).collect())
        }
        Operation::Difference => {
            let Some(first) = sets[0] else { return Ok(Vec::new()) };
            let others = &sets[1..];
            let left = |member: &SmallBytes| !others.iter().flatten().any(|set| set.contains(member));
            Ok(first.iter().filter(left).collect())
        }
    }
}

fn reply_combined(
    ctx: &mut CommandContext<'_>,
    argv: &[&[u8]],
    reply: &mut Writer<'_>,
    operation: Operation,
) -> CommandResult {
    let members = combine(ctx, &argv[1..], operation, usize::MAX, false)?;
    reply.set(members.len());
    members.iter().for_each(|member| reply.bulk(member));
    Ok(())
}

fn store_combined(
    ctx: &mut CommandContext<'_>,
    argv: &[&[u8]],
    reply: &mut Writer<'_>,
    operation: Operation,
) -> CommandResult {
    let members = combine(ctx, &argv[2..], operation, usize::MAX, true)?;
    if members.is_empty() {
        ctx.effects.dirty += u64::from(ctx.delete(argv[1]));
    } else {
        let (mut set, seed) = (Set::default(), ctx.keyspace.seed());
        members.iter().for_each(|member| {
            set.insert(seed, member);
        });
        ctx.store(argv[1], Value::Set(set), None);
        ctx.effects.dirty += 1;
    }
    reply.integer(members.len() as i64);
    Ok(())
}

fn sunion(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    reply_combined(ctx, argv, reply, Operation::Union)
}

fn sinter(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    reply_combined(ctx, argv, reply, Operation::Intersection)
}

fn sdiff(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    reply_combined(ctx, argv, reply, Operation::Difference)
}

fn sunionstore(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    store_combined(ctx, argv, reply, Operation::Union)
}

fn sinterstore(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    store_combined(ctx, argv, reply, Operation::Intersection)
}

fn sdiffstore(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    store_combined(ctx, argv, reply, Operation::Difference)
}

/// Splits `numkeys key ... LIMIT n`.
pub(super) fn keys_and_limit<'k, 'a>(
    args: &'k [&'a [u8]],
    numkeys_error: &'static str,
) -> Result<(&'k [&'a [u8]], usize), CommandError> {
    let count = at_least(args[0], 1, numkeys_error)?;
    if count > args.len() - 1 {
        return Err("ERR Number of keys can't be greater than number of args".into());
    }
    let mut limit = 0;
    for pair in args[1 + count..].chunks(2) {
        match pair {
            [name, value] if is(name, "limit") => limit = at_least(value, 0, "ERR LIMIT can't be negative")?,
            _ => return Err(CommandError::Syntax),
        }
    }
    Ok((&args[1..1 + count], if limit == 0 { usize::MAX } else { limit }))
}

fn sintercard(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let (keys, limit) = keys_and_limit(&argv[1..], "ERR numkeys should be greater than 0")?;
    let members = combine(ctx, keys, Operation::Intersection, limit, false)?;
    reply.integer(members.len() as i64);
    Ok(())
}

#[rustfmt::skip]
pub(super) const ROWS: &[DataRow] = &[
    Command::new("sunion", AtLeast(2), READONLY, "Returns the union of sets.")
        .acl(acl::SET).keys(&[KeySpec::all_from(1, RO | ACCESS)])
        .docs(DocGroup::Set, "1.0.0", "O(N)").args("key:key...").tips("nondeterministic_output_order")
        .data(sunion),
    Command::new("sinter", AtLeast(2), READONLY, "Returns the intersection of sets.")
        .acl(acl::SET).keys(&[KeySpec::all_from(1, RO | ACCESS)])
        .docs(DocGroup::Set, "1.0.0", "O(N*M)").args("key:key...").tips("nondeterministic_output_order")
        .data(sinter),
    Command::new("sdiff", AtLeast(2), READONLY, "Returns the difference of sets.")
        .acl(acl::SET).keys(&[KeySpec::all_from(1, RO | ACCESS)])
        .docs(DocGroup::Set, "1.0.0", "O(N)").args("key:key...").tips("nondeterministic_output_order")
        .data(sdiff),
    Command::new("sunionstore", AtLeast(3), WRITE | DENYOOM, "Stores a union.")
        .acl(acl::SET).keys(&[KeySpec::at(1, OW | UPDATE), KeySpec::all_from(2, RO | ACCESS)])
        .docs(DocGroup::Set, "1.0.0", "O(N)").args("destination:key key:key1...")
        .data(sunionstore).notify(Notify::Stored(1, class::SET, "sunionstore")),
    Command::new("sinterstore", AtLeast(3), WRITE | DENYOOM, "Stores an intersection.")
        .acl(acl::SET).keys(&[KeySpec::at(1, RW | UPDATE), KeySpec::all_from(2, RO | ACCESS)])
        .docs(DocGroup::Set, "1.0.0", "O(N*M)").args("destination:key key:key1...")
        .data(sinterstore).notify(Notify::Stored(1, class::SET, "sinterstore")),
    Command::new("sdiffstore", AtLeast(3), WRITE | DENYOOM, "Stores a difference.")
        .acl(acl::SET).keys(&[KeySpec::at(1, OW | UPDATE), KeySpec::all_from(2, RO | ACCESS)])
        .docs(DocGroup::Set, "1.0.0", "O(N)").args("destination:key key:key1...")
        .data(sdiffstore).notify(Notify::Stored(1, class::SET, "sdiffstore")),
    Command::new("sintercard", AtLeast(3), READONLY, "Returns the size of an intersection.")
        .acl(acl::SET).keys(&[KeySpec::counted(1, RO | ACCESS)])
        .docs(DocGroup::Set, "7.0.0", "O(N*M)").args("numkeys:int key:key... [LIMIT=limit:int]")
        .data(sintercard),
];
