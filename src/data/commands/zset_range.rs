//! Commands that read, count, store or remove a sorted set range by rank, score or lexicographic order. Every
//! range is first converted to a range of ranks.

use super::args::{int, is, owned, span};
use super::notify::{Notify, class};
use super::zsets::{begin_scored, put_scored};
use super::{CommandContext, CommandError, CommandResult, DataRow};
use crate::base::resp::Writer;
use crate::base::resp::command::prelude::*;
use crate::base::stdx::number::read_f64;
use crate::data::store::{Value, ZSet};
use std::ops::Range;

#[derive(Clone, Copy, PartialEq, Eq)]
enum By {
    Rank,
    Score,
    Bytes,
}

/// One bound of a score range.
struct ScoreBound {
    score: f64,
    exclusive: bool,
}

fn score_bound(arg: &[u8]) -> Result<ScoreBound, CommandError> {
    let (exclusive, number) = match arg {
        [b'(', rest @ ..] => (true, rest),
        rest => (false, rest),
    };
    // As with C's `strtod`, leading whitespace is skipped, an empty string is 0, and out-of-range values are
    // accepted.
    let number = number.trim_ascii_start();
    let score = if number.is_empty() { Some(0.0) } else { read_f64(number) };
    let score = score.ok_or("ERR min or max is not a float")?;
    Ok(ScoreBound { score, exclusive })
}

/// One bound of a lexicographic range.
enum BytesBound {
    Lowest,
    Highest,
    At { bytes: Vec<u8>, exclusive: bool },
}

fn bytes_bound(arg: &[u8]) -> Result<BytesBound, CommandError> {
    match arg {
        b"-" => Ok(BytesBound::Lowest),
        b"+" => Ok(BytesBound::Highest),
        [b'(', rest @ ..] => Ok(BytesBound::At { bytes: rest.to_vec(), exclusive: true }),
        [b'[', rest @ ..] => Ok(BytesBound::At { bytes: rest.to_vec(), exclusive: false }),
        _ => Err("ERR min or max not valid string range item".into()),
    }
}

impl BytesBound {
    /// Whether `member` is below this bound when it is used as the lower bound.
    fn is_after(&self, member: &[u8]) -> bool {
        match self {
            BytesBound::Lowest => false,
            BytesBound::Highest => true,
            BytesBound::At { bytes, exclusive } => {
                if *exclusive {
                    member <= bytes.as_slice()
                } else {
                    member < bytes.as_slice()
                }
            }
        }
    }

    /// Whether `member` is within this bound when it is used as the upper bound.
    fn reaches(&self, member: &[u8]) -> bool {
        match self {
            BytesBound::Lowest => false,
            BytesBound::Highest => true,
            BytesBound::At { bytes, exclusive } => {
                if *exclusive {
                    member < bytes.as_slice()
                } else {
                    member <= bytes.as_slice()
                }
            }
        }
    }
}

/// A range, parsed before the key is looked up.
enum RangeSpec {
    Ranks(i64, i64),
    Scores(ScoreBound, ScoreBound),
    Bytes(BytesBound, BytesBound),
}

impl RangeSpec {
    fn parse(by: By, low: &[u8], high: &[u8]) -> Result<RangeSpec, CommandError> {
        Ok(match by {
            By::Rank => RangeSpec::Ranks(int(low)?, int(high)?),
            By::Score => RangeSpec::Scores(score_bound(low)?, score_bound(high)?),
            By::Bytes => RangeSpec::Bytes(bytes_bound(low)?, bytes_bound(high)?),
        })
    }

    /// Returns the ranks in ascending score order. `reverse` only affects ranges given by rank.
    fn ranks(&self, zset: &ZSet, reverse: bool) -> Range<usize> {
        match self {
            RangeSpec::Ranks(start, stop) => match span(*start, *stop, zset.len()) {
                range if range.is_empty() => 0..0,
                range if reverse => zset.len() - range.end..zset.len() - range.start,
                range => range,
            },
            RangeSpec::Scores(low, high) => zset.ranks(
                |_, score| if low.exclusive { score <= low.score } else { score < low.score },
                |_, score| if high.exclusive { score < high.score } else { score <= high.score },
            ),
            RangeSpec::Bytes(low, high) => zset.ranks(
                |member, _| low.is_after(member.bytes(&mut itoa::Buffer::new())),
                |member, _| high.reaches(member.bytes(&mut itoa::Buffer::new())),
            ),
        }
    }
}

struct Query<'a> {
    key: &'a [u8],
    spec: RangeSpec,
    reverse: bool,
    with_scores: bool,
    /// Offset and count. A negative offset selects nothing, and a negative count means no limit.
    limit: Option<(i64, i64)>,
}

impl<'a> Query<'a> {
    /// `args` holds the key, two bounds and the options. The legacy commands pass `by` and `reverse` and do
    /// not accept the options that set them.
    fn parse(args: &[&'a [u8]], by: Option<By>, reverse: bool, storing: bool) -> Result<Self, CommandError> {
        let is_new = by.is_none();
        let (mut by, mut reverse, mut with_scores, mut limit) =
            (by.unwrap_or(By::Rank), reverse, false, None);
        let mut at = 3;
        while at < args.len() {
            let arg = args[at];
            if !storing && is(arg, "withscores") {
                with_scores = true;
            } else if is(arg, "limit") && at + 2 < args.len() {
                limit = Some((int(args[at + 1])?, int(args[at + 2])?));
                at += 2;
            } else if is_new && by == By::Rank && is(arg, "byscore") {
                by = By::Score;
            } else if is_new && by == By::Rank && is(arg, "bylex") {
                by = By::Bytes;
            } else if is_new && is(arg, "rev") {
                reverse = true;
            } else {
                return Err(CommandError::Syntax);
            }
            at += 1;
        }
        // A count of -1 is how Redis marks that there is no LIMIT.
        if limit.is_some_and(|(_, count)| count != -1) && by == By::Rank {
            return Err(
                "ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX"
                    .into(),
            );
        }
        if with_scores && by == By::Bytes {
            return Err("ERR syntax error, WITHSCORES not supported in combination with BYLEX".into());
        }
        let swapped = reverse && by != By::Rank;
        let (low, high) = if swapped { (args[2], args[1]) } else { (args[1], args[2]) };
        let wanted = RangeSpec::parse(by, low, high)?;
        Ok(Query { key: args[0], spec: wanted, reverse, with_scores, limit })
    }

    fn ranks(&self, zset: &ZSet) -> Range<usize> {
        let mut range = self.spec.ranks(zset, self.reverse);
        if let Some((offset, count)) = self.limit
            && !matches!(self.spec, RangeSpec::Ranks(..))
        {
            let Ok(offset) = usize::try_from(offset) else { return 0..0 };
            let offset = offset.min(range.len());
            let count = usize::try_from(count).unwrap_or(usize::MAX).min(range.len() - offset);
            range = if self.reverse {
                range.end - offset - count..range.end - offset
            } else {
                range.start + offset..range.start + offset + count
            };
        }
        range
    }
}

fn range(
    ctx: &mut CommandContext<'_>,
    argv: &[&[u8]],
    reply: &mut Writer<'_>,
    by: Option<By>,
    reverse: bool,
) -> CommandResult {
    let query = Query::parse(&argv[1..], by, reverse, false)?;
    let zset = ctx.read_zset(query.key)?;
    let ranks = zset.map_or(0..0, |zset| query.ranks(zset));
    begin_scored(reply, ranks.len(), query.with_scores);
    if let Some(zset) = zset {
        zset.visit_members(ranks, query.reverse, |member, score| {
            put_scored(reply, member, score, query.with_scores)
        });
    }
    Ok(())
}

fn zrange(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    range(ctx, argv, reply, None, false)
}

fn zrevrange(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    range(ctx, argv, reply, Some(By::Rank), true)
}

fn zrangebyscore(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    range(ctx, argv, reply, Some(By::Score), false)
}

fn zrevrangebyscore(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    range(ctx, argv, reply, Some(By::Score), true)
}

fn zrangebylex(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    range(ctx, argv, reply, Some(By::Bytes), false)
}

fn zrevrangebylex(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    range(ctx, argv, reply, Some(By::Bytes), true)
}

fn zrangestore(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let query = Query::parse(&argv[2..], None, false, true)?;
    let place = ctx.source(query.key);
    let members = ctx.zset_at(place)?.map(|zset| zset.members(query.ranks(zset))).unwrap_or_default();
    reply.integer(members.len() as i64);
    let result = ZSet::from_members(ctx.keyspace.seed(), members, false);
    store_result(ctx, argv[1], result);
    Ok(())
}

/// Stores `zset` at `key`, or deletes the key if it is empty.
pub(super) fn store_result(ctx: &mut CommandContext<'_>, key: &[u8], zset: ZSet) {
    if zset.is_empty() {
        ctx.effects.dirty += u64::from(ctx.delete(key));
    } else {
        ctx.store(key, Value::ZSet(zset), None);
        ctx.effects.dirty += 1;
    }
}

/// Propagates what [`store_result`] stored instead of the command that computed it.
pub(super) fn propagate_result(ctx: &mut CommandContext<'_>, key: &[u8], zset: &ZSet) {
    /// Keeps each command far below the limit on the number of arguments.
    const MEMBERS_PER_COMMAND: usize = 4096;
    let mut commands = vec![super::args::owned(&[b"DEL", key])];
    for chunk in zset.members(0..zset.len()).chunks(MEMBERS_PER_COMMAND) {
        let mut command = super::args::owned(&[b"ZADD", key]);
        for (member, score) in chunk {
            command.extend([
                crate::base::stdx::number::format_f64(*score).into_bytes(),
                member.bytes(&mut itoa::Buffer::new()).to_vec(),
            ]);
        }
        commands.push(command);
    }
    ctx.effects.propagate = super::Propagate::Rewritten(commands);
}

fn count(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>, by: By) -> CommandResult {
    let wanted = RangeSpec::parse(by, argv[2], argv[3])?;
    let count = ctx.read_zset(argv[1])?.map_or(0, |zset| wanted.ranks(zset, false).len());
    reply.integer(count as i64);
    Ok(())
}

fn zcount(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    count(ctx, argv, reply, By::Score)
}

fn zlexcount(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    count(ctx, argv, reply, By::Bytes)
}

fn remove_range(
    ctx: &mut CommandContext<'_>,
    argv: &[&[u8]],
    reply: &mut Writer<'_>,
    by: By,
) -> CommandResult {
    let wanted = RangeSpec::parse(by, argv[2], argv[3])?;
    let place = ctx.place(argv[1]);
    let ranks = ctx.zset_at(place)?.map_or(0..0, |zset| wanted.ranks(zset, false));
    reply.integer(ranks.len() as i64);
    ctx.effects.dirty += ranks.len() as u64;
    if !ranks.is_empty()
        && let Some(zset) = ctx.change_zset(place)?
    {
        // If scores differ, a lexicographic range depends on the shape of the tree, so propagate the members.
        let command = (by == By::Bytes).then(|| {
            let mut command = owned(&[b"ZREM", argv[1]]);
            zset.visit(ranks.clone(), &mut |entry| command.push(entry.member.to_vec()));
            command
        });
        zset.remove_ranks(ranks);
        ctx.delete_if_empty(place);
        command.into_iter().for_each(|command| ctx.effects.rewrite(command));
    }
    Ok(())
}

fn zremrangebyrank(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    remove_range(ctx, argv, reply, By::Rank)
}

fn zremrangebyscore(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    remove_range(ctx, argv, reply, By::Score)
}

fn zremrangebylex(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    remove_range(ctx, argv, reply, By::Bytes)
}

#[rustfmt::skip]
pub(super) const ROWS: &[DataRow] = &[
    Command::new("zrange", AtLeast(4), READONLY, "Returns a range by rank, score or lexicographic order.")
        .acl(acl::SORTEDSET).keys(&[KeySpec::at(1, RO | ACCESS)])
        .docs(DocGroup::SortedSet, "1.2.0", "O(log(N)+M)")
        .args("key:key start stop [sortby@6.2.0(BYSCORE|BYLEX)] [REV@6.2.0] \
               [LIMIT=offset_count@6.2.0(offset:int count:int)] [WITHSCORES]")
        .history(&[("6.2.0", "`REV`, `BYSCORE`, `BYLEX`, `LIMIT`.")])
        .data(zrange),
    Command::new("zrevrange", AtLeast(4), READONLY, "Returns a range by rank, in reverse order.")
        .acl(acl::SORTEDSET).keys(&[KeySpec::at(1, RO | ACCESS)])
        .docs(DocGroup::SortedSet, "1.2.0", "O(log(N)+M)").args("key:key start:int stop:int [WITHSCORES]")
        .deprecated("6.2.0", "`ZRANGE` with the `REV` argument")
        .data(zrevrange),
    Command::new("zrangebyscore", AtLeast(4), READONLY, "Returns a range by score.")
        .acl(acl::SORTEDSET).keys(&[KeySpec::at(1, RO | ACCESS)])
        .docs(DocGroup::SortedSet, "1.0.5", "O(log(N)+M)")
        .args("key:key min:double max:double [WITHSCORES@2.0.0] [LIMIT=offset_count(offset:int \
               count:int)]")
        .history(&[("2.0.0", "`WITHSCORES`.")]).deprecated("6.2.0", "`ZRANGE` with the `BYSCORE` argument")
        .data(zrangebyscore),
    Command::new("zrevrangebyscore", AtLeast(4), READONLY, "Returns a range by score, in reverse order.")
        .acl(acl::SORTEDSET).keys(&[KeySpec::at(1, RO | ACCESS)])
        .docs(DocGroup::SortedSet, "2.2.0", "O(log(N)+M)")
        .args("key:key max:double min:double [WITHSCORES] [LIMIT=offset_count(offset:int count:int)]")
        .history(&[("2.1.6", "Supports exclusive ranges.")])
        .deprecated("6.2.0", "`ZRANGE` with the `REV` and `BYSCORE` arguments")
        .data(zrevrangebyscore),
    Command::new("zrangebylex", AtLeast(4), READONLY, "Returns a lexicographic range.")
        .acl(acl::SORTEDSET).keys(&[KeySpec::at(1, RO | ACCESS)])
        .docs(DocGroup::SortedSet, "2.8.9", "O(log(N)+M)")
        .args("key:key min max [LIMIT=offset_count(offset:int count:int)]")
        .deprecated("6.2.0", "`ZRANGE` with the `BYLEX` argument")
        .data(zrangebylex),
    Command::new("zrevrangebylex", AtLeast(4), READONLY, "Returns a lexicographic range, in reverse order.")
        .acl(acl::SORTEDSET).keys(&[KeySpec::at(1, RO | ACCESS)])
        .docs(DocGroup::SortedSet, "2.8.9", "O(log(N)+M)")
        .args("key:key max min [LIMIT=offset_count(offset:int count:int)]")
        .deprecated("6.2.0", "`ZRANGE` with the `REV` and `BYLEX` arguments")
        .data(zrevrangebylex),
    Command::new("zrangestore", AtLeast(5), WRITE | DENYOOM, "Stores a range.")
        .acl(acl::SORTEDSET).keys(&[KeySpec::at(1, OW | UPDATE), KeySpec::at(2, RO | ACCESS)])
        .docs(DocGroup::SortedSet, "6.2.0", "O(log(N)+M)")
        .args("dst:key src:key1 min max [sortby(BYSCORE|BYLEX)] [REV] [LIMIT=offset_count(offset:int \
               count:int)]")
        .data(zrangestore).notify(Notify::Stored(1, class::ZSET, "zrangestore")),
    Command::new("zcount", Exactly(4), READONLY | FAST, "Counts the members in a score range.")
        .acl(acl::SORTEDSET).keys(&[KeySpec::at(1, RO | ACCESS)])
        .docs(DocGroup::SortedSet, "2.0.0", "O(log(N))").args("key:key min:double max:double")
        .data(zcount),
    Command::new("zlexcount", Exactly(4), READONLY | FAST, "Counts the members in a lexicographic range.")
        .acl(acl::SORTEDSET).keys(&[KeySpec::at(1, RO | ACCESS)])
        .docs(DocGroup::SortedSet, "2.8.9", "O(log(N))").args("key:key min max")
        .data(zlexcount),
    Command::new("zremrangebyrank", Exactly(4), WRITE, "Removes a range of ranks.")
        .acl(acl::SORTEDSET).keys(&[KeySpec::at(1, RW | DELETE)])
        .docs(DocGroup::SortedSet, "2.0.0", "O(log(N)+M)").args("key:key start:int stop:int")
        .data(zremrangebyrank).notify(Notify::Key(class::ZSET, "zremrangebyrank")),
    Command::new("zremrangebyscore", Exactly(4), WRITE, "Removes a range of scores.")
        .acl(acl::SORTEDSET).keys(&[KeySpec::at(1, RW | DELETE)])
        .docs(DocGroup::SortedSet, "1.2.0", "O(log(N)+M)").args("key:key min:double max:double")
        .data(zremrangebyscore).notify(Notify::Key(class::ZSET, "zremrangebyscore")),
    Command::new("zremrangebylex", Exactly(4), WRITE, "Removes a lexicographic range.")
        .acl(acl::SORTEDSET).keys(&[KeySpec::at(1, RW | DELETE)])
        .docs(DocGroup::SortedSet, "2.8.9", "O(log(N)+M)").args("key:key min max")
        .data(zremrangebylex).notify(Notify::Key(class::ZSET, "zremrangebylex")),
];
