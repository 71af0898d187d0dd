//! Sorted set commands on individual members: scores, ranks and pops. The server's blocking pops reuse
//! [`pop`].

use super::args::{check_doubled, float, is, owned, sample_count};
use super::lists::MultiPop;
use super::notify::{Events, Notify, class};
use super::sample::{choose, lists_first, sample_distinct};
use super::{CommandContext, CommandError, CommandResult, DataRow};
use crate::base::resp::command::prelude::*;
use crate::base::resp::{Protocol, Writer};
use crate::data::store::listpack::Element;
use crate::data::store::tree::Scored;
use crate::data::store::{HashSeed, ZSet};
use smallvec::SmallVec;

/// An end of a sorted set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum End {
    Min,
    Max,
}

/// Pops up to `count` members from one end. Returns `None` if the key does not exist.
pub(crate) fn pop(
    ctx: &mut CommandContext<'_>,
    key: &[u8],
    end: End,
    count: usize,
) -> Result<Option<Vec<Scored>>, CommandError> {
    let place = ctx.place(key);
    let Some(zset) = ctx.zset_at(place)? else { return Ok(None) };
    let count = count.min(zset.len());
    let ranks = if end == End::Min { 0..count } else { zset.len() - count..zset.len() };
    let mut popped = match ctx.change_zset(place)? {
        Some(zset) if count > 0 => zset.take_ranks(ranks),
        _ => Vec::new(),
    };
    if end == End::Max {
        popped.reverse();
    }
    ctx.delete_if_empty(place);
    ctx.effects.dirty += popped.len() as u64;
    Ok(Some(popped))
}

/// Replies with members and, if `with_scores`, their scores: as pairs in RESP3 and as a flat array in RESP2.
fn reply_scored(reply: &mut Writer<'_>, entries: &[Scored], with_scores: bool) {
    begin_scored(reply, entries.len(), with_scores);
    entries
        .iter()
        .for_each(|entry| put_scored(reply, Element::Text(&entry.member), entry.score, with_scores));
}

/// Starts such a reply, for `len` calls of [`put_scored`].
pub(super) fn begin_scored(reply: &mut Writer<'_>, len: usize, with_scores: bool) {
    reply.array(if with_scores && reply.protocol() == Protocol::Resp2 { len * 2 } else { len });
}

#[inline]
pub(super) fn put_scored(reply: &mut Writer<'_>, member: Element<'_>, score: f64, with_scores: bool) {
    if with_scores && reply.protocol() == Protocol::Resp3 {
        reply.array(2);
    }
    reply.bulk(member.bytes(&mut itoa::Buffer::new()));
    if with_scores {
        reply.double(score);
    }
}

#[derive(Default, PartialEq)]
struct AddOptions {
    if_absent: bool,
    if_present: bool,
    if_greater: bool,
    if_less: bool,
    increment: bool,
}

enum Added {
    Refused,
    /// The old and new scores.
    Done(Option<f64>, f64),
}

fn add_one(
    (zset, seed): (&mut ZSet, &HashSeed),
    o: &AddOptions,
    score: f64,
    member: &[u8],
) -> Result<Added, CommandError> {
    if *o == AddOptions::default() {
        return Ok(Added::Done(zset.insert(seed, score, member), score));
    }
    let old = zset.score(member);
    let refused = match old {
        Some(_) => o.if_absent,
        None => o.if_present,
    };
    if refused {
        return Ok(Added::Refused);
    }
    let score = if o.increment { old.map_or(score, |old| old + score) } else { score };
    if score.is_nan() {
        return Err("ERR resulting score is not a number (NaN)".into());
    }
    if let Some(old) = old
        && (o.if_greater && score <= old || o.if_less && score >= old)
    {
        return Ok(Added::Refused);
    }
    if old != Some(score) {
        zset.insert(seed, score, member);
    }
    Ok(Added::Done(old, score))
}

pub(super) fn zadd(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let (mut options, mut counts_changed, mut at) = (AddOptions::default(), false, 2);
    while let Some(arg) = argv.get(at) {
        match arg {
            _ if is(arg, "nx") => options.if_absent = true,
            _ if is(arg, "xx") => options.if_present = true,
            _ if is(arg, "gt") => options.if_greater = true,
            _ if is(arg, "lt") => options.if_less = true,
            _ if is(arg, "ch") => counts_changed = true,
            _ if is(arg, "incr") => options.increment = true,
            _ => break,
        }
        at += 1;
    }
    add_all(ctx, argv[1], &argv[at..], &options, counts_changed, reply)
}

fn add_all(
    ctx: &mut CommandContext<'_>,
    key: &[u8],
    pairs: &[&[u8]],
    options: &AddOptions,
    counts_changed: bool,
    reply: &mut Writer<'_>,
) -> CommandResult {
    if pairs.is_empty() || !pairs.len().is_multiple_of(2) {
        return Err(CommandError::Syntax);
    }
    if options.if_absent && options.if_present {
        return Err("ERR XX and NX options at the same time are not compatible".into());
    }
    if options.if_absent && (options.if_greater || options.if_less) || options.if_greater && options.if_less {
        return Err("ERR GT, LT, and/or NX options at the same time are not compatible".into());
    }
    if options.increment && pairs.len() > 2 {
        return Err("ERR INCR option supports a single increment-element pair".into());
    }
    let mut scores = SmallVec::<f64, 8>::new();
    for arg in pairs.iter().step_by(2) {
        scores.push(float(arg)?);
    }
    let place = ctx.place(key);
    if options.if_present && ctx.zset_at(place)?.is_none() {
        match options.increment {
            true => reply.null(),
            false => reply.integer(0),
        }
        return Ok(());
    }
    let (zset, seed) = ctx.make_zset_at(place, key)?;
    let (mut added, mut updated, mut last) = (0, 0, None);
    for (score, member) in scores.into_iter().zip(pairs.iter().skip(1).step_by(2)) {
        last = None;
        if let Added::Done(old, new) = add_one((zset, seed), options, score, member)? {
            added += u64::from(old.is_none());
            updated += u64::from(old.is_some_and(|old| old != new));
            last = Some(new);
        }
    }
    ctx.effects.dirty += added + updated;
    match (options.increment, last) {
        (true, Some(score)) => reply.double(score),
        (true, None) => reply.null(),
        (false, _) => reply.integer((if counts_changed { added + updated } else { added }) as i64),
    }
    Ok(())
}

fn zincrby(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let options = AddOptions { increment: true, ..Default::default() };
    add_all(ctx, argv[1], &argv[2..4], &options, false, reply)
}

fn zrem(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let place = ctx.place(argv[1]);
    let removed = match ctx.change_zset(place)? {
        None => 0,
        Some(zset) => argv[2..].iter().filter(|member| zset.remove(member).is_some()).count(),
    };
    ctx.delete_if_empty(place);
    ctx.effects.dirty += removed as u64;
    reply.integer(removed as i64);
    Ok(())
}

fn zcard(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let len = ctx.read_zset(argv[1])?.map_or(0, ZSet::len);
    reply.integer(len as i64);
    Ok(())
}

fn reply_score(reply: &mut Writer<'_>, score: Option<f64>) {
    match score {
        Some(score) => reply.double(score),
        None => reply.null(),
    }
}

fn zscore(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let score = ctx.read_zset(argv[1])?.and_then(|zset| zset.score(argv[2]));
    reply_score(reply, score);
    Ok(())
}

fn zmscore(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let zset = ctx.read_zset(argv[1])?;
    reply.array(argv.len() - 2);
    for member in &argv[2..] {
        reply_score(reply, zset.and_then(|zset| zset.score(member)));
    }
    Ok(())
}

fn rank(
    ctx: &mut CommandContext<'_>,
    argv: &[&[u8]],
    reply: &mut Writer<'_>,
    from_back: bool,
) -> CommandResult {
    let with_score = match &argv[3..] {
        [] => false,
        [arg] if is(arg, "withscore") => true,
        [_, _, ..] => return Err(CommandError::Arity(String::from_utf8_lossy(argv[0]).to_lowercase())),
        _ => return Err(CommandError::Syntax),
    };
    let found = ctx.read_zset(argv[1])?.and_then(|zset| {
        Some((zset.rank(argv[2])?, if with_score { zset.score(argv[2])? } else { 0.0 }, zset.len()))
    });
    match found {
        Some((rank, score, len)) => {
            if with_score {
                reply.array(2);
            }
            reply.integer(if from_back { len - 1 - rank } else { rank } as i64);
            if with_score {
                reply.double(score);
            }
        }
        None if with_score => reply.null_array(),
        None => reply.null(),
    }
    Ok(())
}

fn zrank(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    rank(ctx, argv, reply, false)
}

fn zrevrank(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    rank(ctx, argv, reply, true)
}

fn pop_command(
    ctx: &mut CommandContext<'_>,
    argv: &[&[u8]],
    reply: &mut Writer<'_>,
    end: End,
) -> CommandResult {
    if argv.len() > 3 {
        return Err(CommandError::Syntax);
    }
    let wanted = argv.get(2).map(|arg| super::args::count(arg)).transpose()?;
    let popped = pop(ctx, argv[1], end, wanted.unwrap_or(1))?.unwrap_or_default();
    match popped.first() {
        // Without a count the pair is flat in RESP3 too.
        Some(entry) if wanted.is_none() => {
            reply.array(2);
            reply.bulk(&entry.member);
            reply.double(entry.score);
        }
        _ => reply_scored(reply, &popped, true),
    }
    Ok(())
}

fn zpopmin(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    pop_command(ctx, argv, reply, End::Min)
}

fn zpopmax(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    pop_command(ctx, argv, reply, End::Max)
}

pub(crate) fn parse_end(arg: &[u8]) -> Result<End, CommandError> {
    if is(arg, "min") {
        Ok(End::Min)
    } else if is(arg, "max") {
        Ok(End::Max)
    } else {
        Err(CommandError::Syntax)
    }
}

fn zmpop(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let MultiPop { keys, side: end, count } = MultiPop::parse(&argv[1..], parse_end)?;
    for key in keys {
        let Some(popped) = pop(ctx, key, end, count)? else { continue };
        reply.array(2);
        reply.bulk(key);
        reply.array(popped.len());
        for entry in &popped {
            reply.array(2);
            reply.bulk(&entry.member);
            reply.double(entry.score);
        }
        let command: &[u8] = if end == End::Min { b"ZPOPMIN" } else { b"ZPOPMAX" };
        ctx.effects.rewrite(owned(&[command, key, popped.len().to_string().as_bytes()]));
        return Ok(());
    }
    reply.null_array();
    Ok(())
}

fn zrandmember(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let mut rng = ctx.rng.fork();
    let Some(wanted) = argv.get(2) else {
        match ctx.read_zset(argv[1])?.and_then(|zset| zset.random(&mut rng)) {
            Some(entry) => reply.bulk(&entry.member),
            None => reply.null(),
        }
        return Ok(());
    };
    let wanted = sample_count(wanted)?;
    let with_scores = match &argv[3..] {
        [] => false,
        [arg] if is(arg, "withscores") => true,
        _ => return Err(CommandError::Syntax),
    };
    if with_scores {
        check_doubled(wanted)?;
    }
    let Some(zset) = ctx.read_zset(argv[1])? else {
        reply.array(0);
        return Ok(());
    };
    let (len, count) = (zset.len(), wanted.unsigned_abs() as usize);
    let is_listed = lists_first(zset.is_small(), wanted);
    if wanted < 0 {
        // Repeats are allowed and the count is unbounded, so write each member directly instead of collecting
        // them.
        begin_scored(reply, count, with_scores);
        let listed = is_listed.then(|| zset.members(0..len));
        for _ in 0..count {
            if reply.is_full() {
                break;
            }
            let rank = rng.usize(..len);
            match &listed {
                Some(listed) => put_scored(reply, listed[rank].0, listed[rank].1, with_scores),
                None => zset.visit_members(rank..rank + 1, false, |member, score| {
                    put_scored(reply, member, score, with_scores)
                }),
            }
        }
    } else if !is_listed
        && let Some(drawn) =
            sample_distinct(len, count, || zset.random(&mut rng), |entry| entry.member.share())
    {
        reply_scored(reply, &drawn, with_scores);
    } else {
        let mut chosen = zset.members(0..len);
        if count < len {
            choose(&mut chosen, count, &mut rng);
        }
        begin_scored(reply, chosen.len(), with_scores);
        chosen.into_iter().for_each(|(member, score)| put_scored(reply, member, score, with_scores));
    }
    Ok(())
}

fn zadd_events(events: &mut Events<'_, '_>) {
    let argv = events.write.argv;
    let is_option = |arg: &&&[u8]| ["nx", "xx", "gt", "lt", "ch", "incr"].iter().any(|name| is(arg, name));
    let increments = argv[2..].iter().take_while(is_option).any(|arg| is(arg, "incr"));
    events.emit(class::ZSET, if increments { "zincr" } else { "zadd" }, argv[1]);
}

#[rustfmt::skip]
pub(super) const ROWS: &[DataRow] = &[
    Command::new("zadd", AtLeast(4), WRITE | DENYOOM | FAST, "Adds members with scores.")
        .acl(acl::SORTEDSET).keys(&[KeySpec::at(1, RW | UPDATE)])
        .docs(DocGroup::SortedSet, "1.2.0", "O(log(N))")
        .args("key:key [condition@3.0.2(NX|XX)] [comparison@6.2.0(GT|LT)] [CH=change:token@3.0.2] \
               [INCR=increment:token@3.0.2] score_member(score:double member)...")
        .history(&[
            ("2.4.0", "Several elements."),
            ("3.0.2", "`XX`, `NX`, `CH`, `INCR`."),
            ("6.2.0", "`GT`, `LT`."),
        ])
        .data(zadd).notify(Notify::Custom(zadd_events)),
    Command::new("zincrby", Exactly(4), WRITE | DENYOOM | FAST, "Increments the score of a member.")
        .acl(acl::SORTEDSET).keys(&[KeySpec::at(1, RW | ACCESS | UPDATE)])
        .docs(DocGroup::SortedSet, "1.2.0", "O(log(N))").args("key:key increment:int member")
        .data(zincrby).notify(Notify::Key(class::ZSET, "zincr")),
    Command::new("zrem", AtLeast(3), WRITE | FAST, "Removes members.")
        .acl(acl::SORTEDSET).keys(&[KeySpec::at(1, RW | DELETE)])
        .docs(DocGroup::SortedSet, "1.2.0", "O(M*log(N))").args("key:key member...")
        .history(&[("2.4.0", "Several elements.")])
        .data(zrem).notify(Notify::Key(class::ZSET, "zrem")),
    Command::new("zcard", Exactly(2), READONLY | FAST, "Returns the number of members.")
        .acl(acl::SORTEDSET).keys(&[KeySpec::at(1, RO)])
        .docs(DocGroup::SortedSet, "1.2.0", "O(1)").args("key:key")
        .data(zcard),
    Command::new("zscore", Exactly(3), READONLY | FAST, "Returns the score of a member.")
        .acl(acl::SORTEDSET).keys(&[KeySpec::at(1, RO | ACCESS)])
        .docs(DocGroup::SortedSet, "1.2.0", "O(1)").args("key:key member")
        .data(zscore),
    Command::new("zmscore", AtLeast(3), READONLY | FAST, "Returns the scores of members.")
        .acl(acl::SORTEDSET).keys(&[KeySpec::at(1, RO | ACCESS)])
        .docs(DocGroup::SortedSet, "6.2.0", "O(N)").args("key:key member...")
        .data(zmscore),
    Command::new("zrank", AtLeast(3), READONLY | FAST, "Returns the rank of a member.")
        .acl(acl::SORTEDSET).keys(&[KeySpec::at(1, RO | ACCESS)])
        .docs(DocGroup::SortedSet, "2.0.0", "O(log(N))").args("key:key member [WITHSCORE@7.2.0]")
        .history(&[("7.2.0", "`WITHSCORE`.")])
        .data(zrank),
    Command::new("zrevrank", AtLeast(3), READONLY | FAST, "Returns the rank of a member, in reverse order.")
        .acl(acl::SORTEDSET).keys(&[KeySpec::at(1, RO | ACCESS)])
        .docs(DocGroup::SortedSet, "2.0.0", "O(log(N))").args("key:key member [WITHSCORE@7.2.0]")
        .history(&[("7.2.0", "`WITHSCORE`.")])
        .data(zrevrank),
    Command::new("zpopmin", AtLeast(2), WRITE | FAST, "Removes and returns the lowest-scoring members.")
        .acl(acl::SORTEDSET).keys(&[KeySpec::at(1, RW | ACCESS | DELETE)])
        .docs(DocGroup::SortedSet, "5.0.0", "O(log(N)*M)").args("key:key [count:int]")
        .data(zpopmin).notify(Notify::Key(class::ZSET, "zpopmin")),
    Command::new("zpopmax", AtLeast(2), WRITE | FAST, "Removes and returns the highest-scoring members.")
        .acl(acl::SORTEDSET).keys(&[KeySpec::at(1, RW | ACCESS | DELETE)])
        .docs(DocGroup::SortedSet, "5.0.0", "O(log(N)*M)").args("key:key [count:int]")
        .data(zpopmax).notify(Notify::Key(class::ZSET, "zpopmax")),
    Command::new("zmpop", AtLeast(4), WRITE, "Pops members from the first non-empty sorted set.")
        .acl(acl::SORTEDSET).keys(&[KeySpec::counted(1, RW | ACCESS | DELETE)])
        .docs(DocGroup::SortedSet, "7.0.0", "O(K)")
        .args("numkeys:int key:key... where(MIN|MAX) [COUNT=count:int]")
        .data(zmpop).notify(Notify::AsPropagated),
    Command::new("zrandmember", AtLeast(2), READONLY, "Returns random members.")
        .acl(acl::SORTEDSET).keys(&[KeySpec::at(1, RO | ACCESS)])
        .docs(DocGroup::SortedSet, "6.2.0", "O(N)").args("key:key [options(count:int [WITHSCORES])]")
        .tips("nondeterministic_output")
        .data(zrandmember),
];
