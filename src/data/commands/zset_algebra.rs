//! Unions, intersections and differences of sorted sets. Members of plain sets have score 1.

use super::args::is;
use super::notify::{Notify, class};
use super::zset_range::{propagate_result, store_result};
use super::zsets::reply_scored;
use super::{CommandContext, CommandError, CommandResult, DataRow};
use crate::base::resp::Writer;
use crate::base::resp::command::prelude::*;
use crate::base::stdx::number::{parse_f64, parse_i64};
use crate::data::store::tree::Scored;
use crate::data::store::{HashSeed, Place, Set, SmallBytes, Value, ZSet};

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

    /// Returns the result in sorted order.
    fn run(&self, ctx: &mut CommandContext<'_>) -> Result<Vec<Scored>, CommandError> {
        let seed = ctx.keyspace.seed().clone();
        let inputs = self.inputs(ctx)?;
        let mut result = match self.operation {
            Operation::Union => return Ok(self.union(inputs, &seed)),
            Operation::Intersection => self.intersection(inputs),
            Operation::Difference => difference(inputs),
        };
        result.sort_unstable_by(|a, b| {
            let by_score = a.score.partial_cmp(&b.score).unwrap_or(std::cmp::Ordering::Equal);
            by_score.then_with(|| a.member.cmp(&b.member))
        });
        Ok(result)
    }

    fn union(&self, inputs: Vec<(Option<Input<'_>>, f64)>, seed: &HashSeed) -> Vec<Scored> {
        let mut inputs: Vec<_> =
            inputs.into_iter().filter_map(|(input, weight)| Some((input?, weight))).collect();
        // Start with the smallest input, as Redis does, because floating-point sums depend on the order.
        inputs.sort_by_key(|(input, _)| input.len());
        // The packed encoding turns -0 into 0. Which members that affected would depend on the hash order of
        // the inputs, which differs on a replica.
        let mut result = ZSet::default();
        result.grow(seed);
        for (input, weight) in inputs {
            input.visit(&mut |member, score| {
                // A NaN product counts as 0.
                let score = or_zero(self.aggregate.weighted(score, weight));
                let score = result.score(member).map_or(score, |old| self.aggregate.join(old, score));
                result.insert(seed, score, member);
                true
            });
        }
        result.shrink(seed);
        let mut entries: Vec<Scored> = Vec::with_capacity(result.len());
        result.visit(0..result.len(), &mut |entry| entries.push(entry.clone()));
        entries
    }

    /// Iterates over the smallest input and looks each member up in the others, so the size of the others
    /// does not matter.
    fn intersection(&self, inputs: Vec<(Option<Input<'_>>, f64)>) -> Vec<Scored> {
        let wanted = inputs.len();
        let mut inputs: Vec<_> =
            inputs.into_iter().filter_map(|(input, weight)| Some((input?, weight))).collect();
        inputs.sort_by_key(|(input, _)| input.len());
        let Some(((first, weight), others)) = inputs.split_first().filter(|_| inputs.len() == wanted) else {
            return Vec::new();
        };
        let mut common = Vec::new();
        first.visit(&mut |member, score| {
            let joined = others.iter().try_fold(
                or_zero(self.aggregate.weighted(score, *weight)),
                |joined, (other, weight)| {
                    Some(self.aggregate.join(joined, self.aggregate.weighted(other.score(member)?, *weight)))
                },
            );
            common.extend(joined.map(|score| Scored { score, member: SmallBytes::new(member) }));
            self.limit == 0 || common.len() < self.limit
        });
        common
    }
}

fn difference(inputs: Vec<(Option<Input<'_>>, f64)>) -> Vec<Scored> {
    let mut inputs = inputs.into_iter().map(|(input, _)| input);
    let Some(first) = inputs.next().flatten() else { return Vec::new() };
    let others: Vec<Input<'_>> = inputs.flatten().collect();
    let mut left = Vec::new();
    first.visit(&mut |member, score| {
        if others.iter().all(|other| other.score(member).is_none()) {
            left.push(Scored { score, member: SmallBytes::new(member) });
        }
        true
    });
    left
}

fn or_zero(score: f64) -> f64 {
    if score.is_nan() { 0.0 } else { score }
}

/// A borrowed input collection.
#[derive(Clone, Copy)]
enum Input<'a> {
    Sorted(&'a ZSet),
    Plain(&'a Set),
}

impl Input<'_> {
    fn len(self) -> usize {
        match self {
            Input::Sorted(zset) => zset.len(),
            Input::Plain(set) => set.len(),
        }
    }

    fn score(self, member: &[u8]) -> Option<f64> {
        match self {
            Input::Sorted(zset) => zset.score(member),
            Input::Plain(set) => set.contains(member).then_some(1.0),
        }
    }

    /// Visits members until `visitor` returns false.
    fn visit(self, visitor: &mut impl FnMut(&[u8], f64) -> bool) {
        /// Number of members visited between checks for an early stop.
        const STRIDE: usize = 64;
        match self {
            Input::Sorted(zset) => {
                let (mut from, mut more) = (0, true);
                while more && from < zset.len() {
                    zset.visit(from..(from + STRIDE).min(zset.len()), &mut |entry| {
                        more = more && visitor(&entry.member, entry.score);
                    });
                    from += STRIDE;
                }
            }
            Input::Plain(set) => {
                let _ = set.iter().all(|member| visitor(&member, 1.0));
            }
        }
    }
}

fn reply_query(
    ctx: &mut CommandContext<'_>,
    argv: &[&[u8]],
    reply: &mut Writer<'_>,
    operation: Operation,
) -> CommandResult {
    let query = Query::parse(ctx, argv[0], operation, &argv[1..], false, false)?;
    let entries = query.run(ctx)?;
    reply_scored(reply, &entries, query.with_scores);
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
    let entries = query.run(ctx)?;
    store_result(ctx, argv[1], &entries);
    // Redis 7.0 lacks COUNT, so replicas get the result.
    if query.aggregate == Aggregate::Count {
        propagate_result(ctx, argv[1], &entries);
    }
    reply.integer(entries.len() as i64);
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
    let entries = query.run(ctx)?;
    reply.integer(entries.len() as i64);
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
