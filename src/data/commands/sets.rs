//! Commands on a single set, and SMOVE.

use super::args::{count, owned, sample_count};
use super::notify::{Events, Notify, class};
use super::sample::{choose, lists_first, sample_distinct};
use super::{CommandContext, CommandError, CommandResult, DataRow};
use crate::base::resp::Writer;
use crate::base::resp::command::prelude::*;
use crate::base::stdx::Rng;
use crate::data::store::{Set, SmallBytes};

fn random_members(set: &Set, wanted: usize, rng: &mut Rng) -> Vec<SmallBytes> {
    if !lists_first(set.is_packed(), wanted as i64)
        && let Some(drawn) = sample_distinct(set.len(), wanted, || set.random(rng), SmallBytes::clone)
    {
        return drawn;
    }
    let mut all: Vec<SmallBytes> = set.iter().collect();
    choose(&mut all, wanted, rng);
    all
}

fn sadd(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let place = ctx.place(argv[1]);
    let (set, seed) = ctx.make_set_at(place, argv[1])?;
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
    set.into_iter().for_each(|set| set.visit(|member| reply.bulk(member)));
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
    let count = wanted.unwrap_or(1).min(set.len());
    if wanted.is_some() {
        reply.set(count);
    }
    if count == set.len() {
        set.visit(|member| reply.bulk(member));
        if let Some((value, _)) = ctx.keyspace.remove_at(place) {
            ctx.keyspace.deleted(value);
        }
        ctx.effects.rewrite(owned(&[b"DEL", argv[1]]));
    } else if count > 0
        && let Some(set) = ctx.change_set(place)?
    {
        let mut command = Vec::with_capacity(2 + count);
        command.extend([b"SREM".to_vec(), argv[1].to_vec()]);
        set.pop_random(count, &mut rng, |member| {
            reply.bulk(member);
            command.push(member.to_vec());
        });
        ctx.effects.rewrite(command);
    }
    ctx.effects.dirty += count as u64;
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
        let listed = lists_first(set.is_packed(), wanted).then(|| Vec::from_iter(set.iter()));
        for _ in 0..wanted.unsigned_abs() {
            if reply.is_full() {
                break;
            }
            match &listed {
                Some(listed) => reply.bulk(&listed[rng.usize(..listed.len())]),
                None => set.random(&mut rng).iter().for_each(|member| reply.bulk(member)),
            }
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

fn smove_events(events: &mut Events<'_, '_>) {
    let argv = events.write.argv;
    events.emit_and_del_if_empty(class::SET, "srem", argv[1]);
    // The destination is unchanged if it already had the member.
    if events.write.effects.dirty > 1 {
        events.emit(class::SET, "sadd", argv[2]);
    }
}

#[rustfmt::skip]
pub(super) const ROWS: &[DataRow] = &[
    Command::new("sadd", AtLeast(3), WRITE | DENYOOM | FAST, "Adds members.")
        .acl(acl::SET).keys(&[KeySpec::at(1, RW | INSERT)])
        .docs(DocGroup::Set, "1.0.0", "O(1)").args("key:key member...")
        .history(&[("2.4.0", "Several `member`.")])
        .data(sadd).notify(Notify::Key(class::SET, "sadd")),
    Command::new("srem", AtLeast(3), WRITE | FAST, "Removes members.")
        .acl(acl::SET).keys(&[KeySpec::at(1, RW | DELETE)])
        .docs(DocGroup::Set, "1.0.0", "O(N)").args("key:key member...")
        .history(&[("2.4.0", "Several `member`.")])
        .data(srem).notify(Notify::Key(class::SET, "srem")),
    Command::new("sismember", Exactly(3), READONLY | FAST, "Checks whether a member exists.")
        .acl(acl::SET).keys(&[KeySpec::at(1, RO)])
        .docs(DocGroup::Set, "1.0.0", "O(1)").args("key:key member")
        .data(sismember),
    Command::new("smismember", AtLeast(3), READONLY | FAST, "Checks whether each member exists.")
        .acl(acl::SET).keys(&[KeySpec::at(1, RO | ACCESS)])
        .docs(DocGroup::Set, "6.2.0", "O(N)").args("key:key member...")
        .data(smismember),
    Command::new("smembers", Exactly(2), READONLY, "Returns all members.")
        .acl(acl::SET).keys(&[KeySpec::at(1, RO | ACCESS)])
        .docs(DocGroup::Set, "1.0.0", "O(N)").args("key:key").tips("nondeterministic_output_order")
        .data(smembers),
    Command::new("scard", Exactly(2), READONLY | FAST, "Returns the number of members.")
        .acl(acl::SET).keys(&[KeySpec::at(1, RO)])
        .docs(DocGroup::Set, "1.0.0", "O(1)").args("key:key")
        .data(scard),
    Command::new("spop", AtLeast(2), WRITE | FAST, "Removes and returns random members.")
        .acl(acl::SET).keys(&[KeySpec::at(1, RW | ACCESS | DELETE)])
        .docs(DocGroup::Set, "1.0.0", "O(1), with a count O(N)").args("key:key [count:int@3.2.0]")
        .tips("nondeterministic_output").history(&[("3.2.0", "`count`.")])
        .data(spop).notify(Notify::Key(class::SET, "spop")),
    Command::new("srandmember", AtLeast(2), READONLY, "Returns random members.")
        .acl(acl::SET).keys(&[KeySpec::at(1, RO | ACCESS)])
        .docs(DocGroup::Set, "1.0.0", "O(1), with a count O(N)").args("key:key [count:int@2.6.0]")
        .tips("nondeterministic_output").history(&[("2.6.0", "`count`.")])
        .data(srandmember),
    Command::new("smove", Exactly(4), WRITE | FAST, "Moves a member to another set.")
        .acl(acl::SET).keys(&[KeySpec::at(1, RW | ACCESS | DELETE), KeySpec::at(2, RW | INSERT)])
        .docs(DocGroup::Set, "1.0.0", "O(1)").args("source:key destination:key1 member")
        .data(smove).notify(Notify::Custom(smove_events)),
];
