//! Unions, intersections and differences of sets.

use super::algebra::{Input, Member, Union, difference, intersection};
use super::args::{at_least, is};
use super::notify::{Notify, class};
use super::{CommandContext, CommandError, CommandResult, DataRow};
use crate::base::resp::Writer;
use crate::base::resp::command::prelude::*;
use crate::data::store::{Place, Set, Value};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Operation {
    Union,
    Intersection,
    Difference,
}

/// Computes the members of the result, up to `limit`.
fn combine<'k>(
    ctx: &'k mut CommandContext<'_>,
    keys: &[&[u8]],
    operation: Operation,
    limit: usize,
    storing: bool,
) -> Result<Vec<Member<'k>>, CommandError> {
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
    let mut sets: Vec<Option<Input<'_>>> = Vec::with_capacity(keys.len());
    let hidden = |ctx: &CommandContext<'_>, place: Place| {
        !storing && ctx.keyspace.at(place).is_some_and(|entry| ctx.hides(entry))
    };
    for key in keys {
        let place = ctx.keyspace.locate(ctx.db, key);
        sets.push(if hidden(ctx, place) { None } else { ctx.set_at(place)?.map(Input::Plain) });
    }
    let (seed, mut existing) = (ctx.keyspace.seed(), Vec::from_iter(sets.iter().flatten().copied()));
    Ok(match (operation, sets[0]) {
        (Operation::Union, _) => {
            let mut union = Union::new(seed);
            existing.into_iter().for_each(|set| union.add(set, |_, score| score));
            let mut members = union.into_members();
            // Redis collects a few integers in an intset, so it returns them in order.
            if members.len() <= ctx.keyspace.limits().set_ints as usize
                && members.iter().all(|(member, _)| member.integer().is_some())
            {
                members.sort_by_key(|(member, _)| member.integer());
            }
            members
        }
        (Operation::Intersection, _) if existing.len() == sets.len() => {
            existing.sort_by_key(|set| set.len());
            intersection(seed, &existing, limit, |_, _, score| score)
        }
        (Operation::Difference, Some(first)) => difference(seed, first, existing.split_off(1)),
        _ => Vec::new(),
    })
}

fn reply_combined(
    ctx: &mut CommandContext<'_>,
    argv: &[&[u8]],
    reply: &mut Writer<'_>,
    operation: Operation,
) -> CommandResult {
    let members = combine(ctx, &argv[1..], operation, usize::MAX, false)?;
    reply.set(members.len());
    members.iter().for_each(|(member, _)| reply.bulk(member.bytes(&mut itoa::Buffer::new())));
    Ok(())
}

fn store_combined(
    ctx: &mut CommandContext<'_>,
    argv: &[&[u8]],
    reply: &mut Writer<'_>,
    operation: Operation,
) -> CommandResult {
    let seed = ctx.keyspace.seed().clone();
    let members = combine(ctx, &argv[2..], operation, usize::MAX, true)?;
    let set = Set::from_members(&seed, members.iter().map(|&(member, _)| member));
    reply.integer(set.len() as i64);
    if set.is_empty() {
        ctx.effects.dirty += u64::from(ctx.delete(argv[1]));
    } else {
        ctx.store(argv[1], Value::Set(set), None);
        ctx.effects.dirty += 1;
    }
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
