//! Unions, intersections and differences of sorted sets. Members of plain sets have score 1.

use super::algebra::{Input, Member, Union, difference, intersection};
use super::args::is;
use super::notify::{Notify, class};
use super::zset_range::{propagate_result, store_result};
use super::zsets::{begin_scored, put_scored};
use super::{CommandContext, CommandError, CommandResult, DataRow};
use crate::base::resp::Writer;
use crate::base::resp::command::prelude::*;
use crate::base::stdx::number::{parse_f64, parse_i64};
use crate::data::store::zset::sort_members;
use crate::data::store::{HashSeed, Place, Value, ZSet};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Operation {
    Union,
    Intersection,
    Difference,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Aggregate {
    Sum,
    Min,
    Max,
    /// The sum of the weights of the inputs that have the member.
    Count,
}

impl Aggregate {
    fn weighted(self, score: f64, weight: f64) -> f64 {
        if self == Aggregate::Count { weight } else { score * weight }
    }

    fn join(self, a: f64, b: f64) -> f64 {
        match self {
            // As in Redis, the sum of opposite infinities is 0.
            Aggregate::Sum | Aggregate::Count if (a + b).is_nan() => 0.0,
            Aggregate::Sum | Aggregate::Count => a + b,
            Aggregate::Min if b < a => b,
            Aggregate::Max if b > a => b,
            Aggregate::Min | Aggregate::Max => a,
        }
    }
}

struct Query<'a> {
    name: String,
    operation: Operation,
    keys: Vec<&'a [u8]>,
    weights: Vec<f64>,
    aggregate: Aggregate,
    with_scores: bool,
    limit: usize,
    storing: bool,
}

impl<'a> Query<'a> {
    /// `args` starts at `numkeys`.
    fn parse(
        ctx: &mut CommandContext<'_>,
        name: &[u8],
        operation: Operation,
        args: &[&'a [u8]],
        storing: bool,
        counting: bool,
    ) -> Result<Self, CommandError> {
        let name = String::from_utf8_lossy(name).to_ascii_lowercase();
        let count = parse_i64(args[0]).ok_or(CommandError::NotInteger)?;
        if count < 1 {
            return Err(CommandError::Text(format!(
                "ERR at least 1 input key is needed for '{name}' command"
            )));
        }
        let count = usize::try_from(count).unwrap_or(usize::MAX);
        if count > args.len() - 1 {
            return Err(CommandError::Syntax);
        }
        let mut query = Query {
            name,
            operation,
            keys: args[1..=count].to_vec(),
            weights: vec![1.0; count],
            aggregate: Aggregate::Sum,
            with_scores: false,
            limit: 0,
            storing,
        };
        // Redis checks the types of the inputs before it parses the options.
        for key in &query.keys {
            let place = ctx.peek(key);
            ctx.count_read(key, place.is_some());
            match place.and_then(|place| ctx.value_at(place)) {
                None | Some(Value::ZSet(_) | Value::Set(_)) => {}
                Some(_) => return Err(CommandError::WrongType),
            }
        }
        query.options(&args[count + 1..], counting)?;
        Ok(query)
    }

    fn options(&mut self, args: &[&[u8]], counting: bool) -> CommandResult {
        let joins = self.operation != Operation::Difference && !counting;
        let mut at = 0;
        while at < args.len() {
            let left = args.len() - at - 1;
            if joins && is(args[at], "weights") && left >= self.keys.len() {
                for (weight, arg) in self.weights.iter_mut().zip(&args[at + 1..]) {
                    *weight = parse_f64(arg).ok_or("ERR weight value is not a float")?;
                }
                at += self.keys.len();
            } else if joins && is(args[at], "aggregate") && left >= 1 {
                self.aggregate = match args[at + 1].to_ascii_lowercase().as_slice() {
                    b"sum" => Aggregate::Sum,
                    b"min" => Aggregate::Min,
                    b"max" => Aggregate::Max,
                    b"count" => Aggregate::Count,
                    _ => return Err(CommandError::Syntax),
                };
                at += 1;
            } else if !self.storing && !counting && is(args[at], "withscores") {
                self.with_scores = true;
            } else if counting && is(args[at], "limit") && left >= 1 {
                self.limit = super::args::at_least(args[at + 1], 0, "ERR LIMIT can't be negative")?;
                at += 1;
            } else {
                return Err(CommandError::Syntax);
            }
            at += 1;
        }
        Ok(())
    }

    /// Returns the inputs and their weights in query order. A missing key is `None`.
    fn inputs<'u>(
        &self,
        ctx: &'u mut CommandContext<'_>,
    ) -> Result<Vec<(Option<Input<'u>>, f64)>, CommandError> {
        // Delete expired keys first, because a deletion invalidates the places of other keys.
        for key in &self.keys {
            ctx.place(key);
        }
        let hidden: Vec<bool> =
            self.keys.iter().map(|key| !self.storing && ctx.peek(key).is_none()).collect();
        let places: Vec<Place> = self.keys.iter().map(|key| ctx.place_again(key)).collect();
        let ctx = &*ctx;
        let found = places.into_iter().zip(hidden).map(|(place, hidden)| match ctx.value_at(place) {
            Some(_) if hidden => Ok(None),
            None => Ok(None),
            Some(Value::ZSet(zset)) => Ok(Some(Input::Sorted(zset))),
            Some(Value::Set(set)) => Ok(Some(Input::Plain(set))),
            Some(_) => Err(CommandError::WrongType),
        });
        found.zip(&self.weights).map(|(input, weight)| Ok((input?, *weight))).collect()
    }

    /// Returns the result in no particular order.
    fn run<'u>(
        &self,
        ctx: &'u mut CommandContext<'_>,
        seed: &'u HashSeed,
    ) -> Result<Vec<Member<'u>>, CommandError> {
        let all = self.inputs(ctx)?;
        if self.operation == Operation::Difference {
            let others = all[1..].iter().filter_map(|(input, _)| *input).collect();
            return Ok(all[0].0.map(|first| difference(seed, first, others)).unwrap_or_default());
        }
        let mut inputs = Vec::from_iter(all.iter().filter_map(|&(input, weight)| Some((input?, weight))));
        // Start with the smallest input, as Redis does, because floating-point sums depend on the order.
        inputs.sort_by_key(|(input, _)| input.len());
        let aggregate = self.aggregate;
        if self.operation == Operation::Union {
            let mut union = Union::new(seed);
            for (input, weight) in inputs {
                union.add(input, |old, score| {
                    // A NaN product counts as 0.
                    let score = or_zero(aggregate.weighted(score, weight));
                    old.map_or(score, |old| aggregate.join(old, score))
                });
            }
            return Ok(union.into_members());
        }
        if inputs.len() < all.len() {
            return Ok(Vec::new());
        }
        let (inputs, weights): (Vec<_>, Vec<_>) = inputs.into_iter().unzip();
        Ok(intersection(
            seed,
            &inputs,
            if self.limit == 0 { usize::MAX } else { self.limit },
            |at, old, score| {
                let score = aggregate.weighted(score, weights[at]);
                old.map_or(or_zero(score), |old| aggregate.join(old, score))
            },
        ))
    }
}

fn or_zero(score: f64) -> f64 {
    if score.is_nan() { 0.0 } else { score }
}

fn reply_query(
    ctx: &mut CommandContext<'_>,
    argv: &[&[u8]],
    reply: &mut Writer<'_>,
    operation: Operation,
) -> CommandResult {
    let query = Query::parse(ctx, argv[0], operation, &argv[1..], false, false)?;
    let seed = ctx.keyspace.seed().clone();
    let mut members = query.run(ctx, &seed)?;
    sort_members(&mut members);
    begin_scored(reply, members.len(), query.with_scores);
    members.into_iter().for_each(|(member, score)| put_scored(reply, member, score, query.with_scores));
    Ok(())
}

fn store_query(
    ctx: &mut CommandContext<'_>,
    argv: &[&[u8]],
    reply: &mut Writer<'_>,
    operation: Operation,
) -> CommandResult {
    let query = Query::parse(ctx, argv[0], operation, &argv[2..], true, false)?;
    debug_assert!(query.name.ends_with("store"));
    let seed = ctx.keyspace.seed().clone();
    let mut members = query.run(ctx, &seed)?;
    // Redis 7.0 lacks COUNT, so replicas get the result. ZADD may store -0 as 0, so the master does too.
    let is_rewritten = query.aggregate == Aggregate::Count;
    if is_rewritten {
        members.iter_mut().for_each(|(_, score)| *score += 0.0);
    }
    let result = ZSet::from_members(&seed, members, false);
    if is_rewritten {
        propagate_result(ctx, argv[1], &result);
    }
    reply.integer(result.len() as i64);
    store_result(ctx, argv[1], result);
    Ok(())
}

fn zunion(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    reply_query(ctx, argv, reply, Operation::Union)
}

fn zinter(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    reply_query(ctx, argv, reply, Operation::Intersection)
}

fn zdiff(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    reply_query(ctx, argv, reply, Operation::Difference)
}

fn zunionstore(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    store_query(ctx, argv, reply, Operation::Union)
}

fn zinterstore(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    store_query(ctx, argv, reply, Operation::Intersection)
}

fn zdiffstore(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    store_query(ctx, argv, reply, Operation::Difference)
}

fn zintercard(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let query = Query::parse(ctx, argv[0], Operation::Intersection, &argv[1..], false, true)?;
    let seed = ctx.keyspace.seed().clone();
    reply.integer(query.run(ctx, &seed)?.len() as i64);
    Ok(())
}

#[rustfmt::skip]
pub(super) const ROWS: &[DataRow] = &[
    Command::new("zunion", AtLeast(3), READONLY, "Returns the union of sorted sets.")
        .acl(acl::SORTEDSET).keys(&[KeySpec::counted(1, RO | ACCESS)])
        .docs(DocGroup::SortedSet, "6.2.0", "O(N)")
        .args("numkeys:int key:key... [WEIGHTS=weight:int...] [AGGREGATE=aggregate(SUM|MIN|MAX|COUNT@8.8.0)] \
               [WITHSCORES]")
        .history(&[("8.8.0", "`AGGREGATE COUNT`.")])
        .data(zunion),
    Command::new("zinter", AtLeast(3), READONLY, "Returns the intersection of sorted sets.")
        .acl(acl::SORTEDSET).keys(&[KeySpec::counted(1, RO | ACCESS)])
        .docs(DocGroup::SortedSet, "6.2.0", "O(N*K)")
        .args("numkeys:int key:key... [WEIGHTS=weight:int...] [AGGREGATE=aggregate(SUM|MIN|MAX|COUNT@8.8.0)] \
               [WITHSCORES]")
        .history(&[("8.8.0", "`AGGREGATE COUNT`.")])
        .data(zinter),
    Command::new("zdiff", AtLeast(3), READONLY, "Returns the difference of sorted sets.")
        .acl(acl::SORTEDSET).keys(&[KeySpec::counted(1, RO | ACCESS)])
        .docs(DocGroup::SortedSet, "6.2.0", "O(L + (N-K)log(N))")
        .args("numkeys:int key:key... [WITHSCORES]")
        .data(zdiff),
    Command::new("zunionstore", AtLeast(4), WRITE | DENYOOM, "Stores a union.")
        .acl(acl::SORTEDSET).keys(&[KeySpec::at(1, OW | UPDATE), KeySpec::counted(2, RO | ACCESS)])
        .docs(DocGroup::SortedSet, "2.0.0", "O(N)")
        .args("destination:key numkeys:int key:key1... [WEIGHTS=weight:int...] \
               [AGGREGATE=aggregate(SUM|MIN|MAX|COUNT@8.8.0)]")
        .history(&[("8.8.0", "`AGGREGATE COUNT`.")])
        .data(zunionstore).notify(Notify::Stored(1, class::ZSET, "zunionstore")),
    Command::new("zinterstore", AtLeast(4), WRITE | DENYOOM, "Stores an intersection.")
        .acl(acl::SORTEDSET).keys(&[KeySpec::at(1, OW | UPDATE), KeySpec::counted(2, RO | ACCESS)])
        .docs(DocGroup::SortedSet, "2.0.0", "O(N*K)")
        .args("destination:key numkeys:int key:key1... [WEIGHTS=weight:int...] \
               [AGGREGATE=aggregate(SUM|MIN|MAX|COUNT@8.8.0)]")
        .history(&[("8.8.0", "`AGGREGATE COUNT`.")])
        .data(zinterstore).notify(Notify::Stored(1, class::ZSET, "zinterstore")),
    Command::new("zdiffstore", AtLeast(4), WRITE | DENYOOM, "Stores a difference.")
        .acl(acl::SORTEDSET).keys(&[KeySpec::at(1, OW | UPDATE), KeySpec::counted(2, RO | ACCESS)])
        .docs(DocGroup::SortedSet, "6.2.0", "O(L + (N-K)log(N))")
        .args("destination:key numkeys:int key:key1...")
        .data(zdiffstore).notify(Notify::Stored(1, class::ZSET, "zdiffstore")),
    Command::new("zintercard", AtLeast(3), READONLY, "Returns the size of an intersection.")
        .acl(acl::SORTEDSET).keys(&[KeySpec::counted(1, RO | ACCESS)])
        .docs(DocGroup::SortedSet, "7.0.0", "O(N*K)").args("numkeys:int key:key... [LIMIT=limit:int]")
        .data(zintercard),
];
