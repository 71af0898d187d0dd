//! Commands on a single set, and SMOVE.

use super::args::{count, owned, sample_count};
use super::{CommandContext, CommandError, CommandResult, DataCommand, row};
use crate::resp::Writer;
use crate::resp::spec::{Arity, DENYOOM, FAST, KEY_1, KEY_1_2, READONLY, WRITE};
use crate::stdx::Rng;
use crate::store::{Set, SmallBytes};
use std::collections::HashSet;

/// Keeps `count` uniformly chosen elements of `all`.
pub(super) fn choose<T>(all: &mut Vec<T>, count: usize, rng: &mut Rng) {
    let count = count.min(all.len());
    for place in 0..count {
        let other = rng.usize(place..all.len());
        all.swap(place, other);
    }
    all.truncate(count);
}

/// Samples until `wanted` distinct elements are found. Returns `None` unless the collection has more than 3
/// times that many, because shuffling is then faster. Redis uses the same threshold.
pub(super) fn draw<T>(
    len: usize,
    wanted: usize,
    mut one: impl FnMut() -> Option<T>,
    name: impl Fn(&T) -> SmallBytes,
) -> Option<Vec<T>> {
    if wanted.saturating_mul(3) >= len {
        return None;
    }
    let (mut seen, mut drawn) = (HashSet::with_capacity(wanted), Vec::with_capacity(wanted));
    while drawn.len() < wanted {
        let found = one()?;
        if seen.insert(name(&found)) {
            drawn.push(found);
        }
    }
    Some(drawn)
}

fn random_members(set: &Set, wanted: usize, rng: &mut Rng) -> Vec<SmallBytes> {
    draw(set.len(), wanted, || set.random(rng), SmallBytes::clone).unwrap_or_else(|| {
        let mut all: Vec<SmallBytes> = set.iter().collect();
        choose(&mut all, wanted, rng);
        all
    })
}

fn sadd(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let (set, seed) = ctx.make_set(argv[1])?;
    let added = argv[2..].iter().filter(|member| set.insert(seed, member)).count();
    ctx.effects.dirty += added as u64;
    reply.integer(added as i64);
    Ok(())
}

fn srem(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let place = ctx.place(argv[1]);
    let removed = match ctx.change_set(place)? {
        None => 0,
        Some(set) => argv[2..].iter().filter(|member| set.remove(member)).count(),
    };
    ctx.delete_if_empty(place);
    ctx.effects.dirty += removed as u64;
    reply.integer(removed as i64);
    Ok(())
}

fn sismember(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let found = ctx.read_set(argv[1])?.is_some_and(|set| set.contains(argv[2]));
    reply.integer(i64::from(found));
    Ok(())
}

fn smismember(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let set = ctx.read_set(argv[1])?;
    reply.array(argv.len() - 2);
    for member in &argv[2..] {
        reply.integer(i64::from(set.is_some_and(|set| set.contains(member))));
    }
    Ok(())
}

fn smembers(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let set = ctx.read_set(argv[1])?;
    reply.set(set.map_or(0, Set::len));
    set.into_iter().flat_map(Set::iter).for_each(|member| reply.bulk(&member));
    Ok(())
}

fn scard(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let len = ctx.read_set(argv[1])?.map_or(0, Set::len);
    reply.integer(len as i64);
    Ok(())
}

fn spop(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    if argv.len() > 3 {
        return Err(CommandError::Syntax);
    }
    let wanted = argv.get(2).map(|arg| count(arg)).transpose()?;
    let place = ctx.place(argv[1]);
    let mut rng = ctx.rng.fork();
    let Some(set) = ctx.set_at(place)? else {
        match wanted {
            Some(_) => reply.set(0),
            None => reply.null(),
        }
        return Ok(());
    };
    let chosen: Vec<SmallBytes> = match wanted {
        None => set.random(&mut rng).into_iter().collect(),
        Some(wanted) if wanted >= set.len() => set.iter().collect(),
        Some(wanted) => random_members(set, wanted, &mut rng),
    };
    if let Some(set) = ctx.change_set(place)?.filter(|_| !chosen.is_empty()) {
        chosen.iter().for_each(|member| {
            set.remove(member);
        });
        ctx.effects.dirty += chosen.len() as u64;
        if ctx.delete_if_empty(place) {
            ctx.effects.rewrite(owned(&[b"DEL", argv[1]]));
        } else {
            let mut command = owned(&[b"SREM", argv[1]]);
            command.extend(chosen.iter().map(|member| member.to_vec()));
            ctx.effects.rewrite(command);
        }
    }
    if wanted.is_some() {
        reply.set(chosen.len());
    }
    chosen.iter().for_each(|member| reply.bulk(member));
    Ok(())
}

fn srandmember(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    if argv.len() > 3 {
        return Err(CommandError::Syntax);
    }
    let mut rng = ctx.rng.fork();
    let Some(wanted) = argv.get(2) else {
        match ctx.read_set(argv[1])?.and_then(|set| set.random(&mut rng)) {
            Some(member) => reply.bulk(&member),
            None => reply.null(),
        }
        return Ok(());
    };
    let wanted = sample_count(wanted)?;
    let Some(set) = ctx.read_set(argv[1])? else {
        reply.array(0);
        return Ok(());
    };
    if wanted < 0 {
        reply.array(wanted.unsigned_abs() as usize);
        for _ in 0..wanted.unsigned_abs() {
            if reply.is_full() {
                break;
            }
            set.random(&mut rng).iter().for_each(|member| reply.bulk(member));
        }
        return Ok(());
    }
    let chosen = random_members(set, wanted as usize, &mut rng);
    reply.array(chosen.len());
    chosen.iter().for_each(|member| reply.bulk(member));
    Ok(())
}

fn smove(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let place = ctx.place(argv[1]);
    let Some(set) = ctx.set_at(place)? else {
        reply.integer(0);
        return Ok(());
    };
    let found = set.contains(argv[3]);
    let target = ctx.place(argv[2]);
    ctx.set_at(target)?;
    if found && argv[1] != argv[2] {
        let place = ctx.place_again(argv[1]);
        if let Some(set) = ctx.change_set(place)? {
            set.remove(argv[3]);
        }
        ctx.delete_if_empty(place);
        ctx.effects.dirty += 1;
        let (set, seed) = ctx.make_set_at(ctx.place_again(argv[2]), argv[2])?;
        if set.insert(seed, argv[3]) {
            ctx.effects.dirty += 1;
        }
    }
    reply.integer(i64::from(found));
    Ok(())
}

const S: &str = "@set";
const GET: u32 = READONLY | FAST;

pub(super) const COMMANDS: &[DataCommand] = &[
    row("sadd", Arity::AtLeast(3), WRITE | DENYOOM | FAST, KEY_1, S, "Adds members", sadd),
    row("srem", Arity::AtLeast(3), WRITE | FAST, KEY_1, S, "Removes members", srem),
    row("sismember", Arity::Exactly(3), GET, KEY_1, S, "Checks whether a member exists", sismember),
    row("smismember", Arity::AtLeast(3), GET, KEY_1, S, "Checks whether each member exists", smismember),
    row("smembers", Arity::Exactly(2), READONLY, KEY_1, S, "Returns all members", smembers),
    row("scard", Arity::Exactly(2), GET, KEY_1, S, "Returns the number of members", scard),
    row("spop", Arity::AtLeast(2), WRITE | FAST, KEY_1, S, "Removes and returns random members", spop),
    row("srandmember", Arity::AtLeast(2), READONLY, KEY_1, S, "Returns random members", srandmember),
    row("smove", Arity::Exactly(4), WRITE | FAST, KEY_1_2, S, "Moves a member to another set", smove),
];
