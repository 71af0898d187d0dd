//! SORT: sorts the elements of a list, set or sorted set by their own value or by other keys.

mod partial;

use super::args::{int, is, owned, store_destination};
use super::notify::{Events, Notify, class};
use super::{CommandContext, CommandError, CommandResult, DataRow, Propagate};
use crate::base::resp::Writer;
use crate::base::resp::command::prelude::*;
use crate::base::stdx::number::parse_f64;
use crate::data::store::{List, SmallBytes, Value};
use std::cmp::Ordering;
use std::ops::Range;

#[derive(Default)]
struct Query<'a> {
    /// The BY pattern. A pattern without `*` disables sorting.
    by: Option<&'a [u8]>,
    limit: Option<(i64, i64)>,
    gets: Vec<&'a [u8]>,
    descending: bool,
    as_bytes: bool,
    store: Option<&'a [u8]>,
    /// Current servers refuse an empty weight and leading whitespace. A Redis 7.0 master does not.
    has_strict_weights: bool,
}

impl<'a> Query<'a> {
    fn parse(args: &[&'a [u8]], read_only: bool) -> Result<Query<'a>, CommandError> {
        let (mut query, mut at) = (Query::default(), 0);
        while at < args.len() {
            let (arg, rest) = (args[at], &args[at + 1..]);
            if is(arg, "asc") {
                query.descending = false;
            } else if is(arg, "desc") {
                query.descending = true;
            } else if is(arg, "alpha") {
                query.as_bytes = true;
            } else if is(arg, "limit") && rest.len() >= 2 {
                query.limit = Some((int(rest[0])?, int(rest[1])?));
                at += 2;
            } else if is(arg, "store") && !read_only && !rest.is_empty() {
                query.store = Some(rest[0]);
                at += 1;
            } else if is(arg, "by") && !rest.is_empty() {
                query.by = Some(rest[0]);
                at += 1;
            } else if is(arg, "get") && !rest.is_empty() {
                query.gets.push(rest[0]);
                at += 1;
            } else {
                return Err(CommandError::Syntax);
            }
            at += 1;
        }
        Ok(query)
    }

    /// Whether the BY pattern has no `*`, which disables sorting.
    fn keeps_order(&self) -> bool {
        self.by.is_some_and(|by| !by.contains(&b'*'))
    }

    fn range(&self, len: usize) -> Range<usize> {
        let Some((offset, count)) = self.limit else { return 0..len };
        let start = usize::try_from(offset).unwrap_or(0).min(len);
        let count = usize::try_from(count).unwrap_or(usize::MAX);
        start..start.saturating_add(count).min(len)
    }
}

/// The sort key of an element.
enum Weight {
    Number(f64),
    /// The value of the BY key, if it exists.
    Bytes(Option<SmallBytes>),
    Itself,
}

struct Item {
    element: SmallBytes,
    weight: Weight,
}

/// The order in which Redis reads the elements of a key before it sorts them.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Source {
    List,
    /// An intset or a listpack, which has the same order on every server.
    CompactSet,
    HashedSet,
    /// Redis sorts the members in the order of their hash table.
    SortedSet,
}

fn compare_weights(a: &Item, b: &Item) -> Ordering {
    match (&a.weight, &b.weight) {
        (Weight::Number(a), Weight::Number(b)) => a.partial_cmp(b).unwrap_or(Ordering::Equal),
        // A missing value sorts first.
        (Weight::Bytes(a), Weight::Bytes(b)) => a.cmp(b),
        _ => Ordering::Equal,
    }
}

/// Parses like C's `strtod`, up to the first NUL. An empty string is 0.
fn number(bytes: &[u8]) -> Option<f64> {
    let bytes = bytes.split(|&byte| byte == 0).next().unwrap_or_default();
    if bytes.is_empty() {
        return Some(0.0);
    }
    let text = bytes.trim_ascii_start();
    let value = parse_f64(text)?;
    let is_spelt_out = text.iter().any(|byte| byte.eq_ignore_ascii_case(&b'n'));
    (value.is_finite() || is_spelt_out).then_some(value)
}

/// Resolves a pattern for an element: `#` is the element itself, `*` is replaced by the element to form a
/// key, and `->` selects a hash field.
fn lookup(ctx: &mut CommandContext<'_>, pattern: &[u8], element: &[u8]) -> Option<SmallBytes> {
    if pattern == b"#" {
        return Some(SmallBytes::new(element));
    }
    let star = pattern.iter().position(|&byte| byte == b'*')?;
    let (before, after) = (&pattern[..star], &pattern[star + 1..]);
    let arrow = after.windows(2).position(|pair| pair == b"->").filter(|&at| at + 2 < after.len());
    let (after, field) = match arrow {
        Some(at) => (&after[..at], Some(&after[at + 2..])),
        None => (after, None),
    };
    let key = [before, element, after].concat();
    if let Some(field) = field {
        return ctx.read_fields(&key, &[field]).ok()??.get(field).map(|value| value.to_small());
    }
    match ctx.read(&key)? {
        Value::Str(string) => Some(SmallBytes::new(string.bytes(&mut itoa::Buffer::new()))),
        _ => None,
    }
}

/// Returns the key's elements in stored order (reversed if requested) and their source. If no sorting is
/// needed, only the requested range is read, so paging through a long list stays cheap.
fn elements(
    ctx: &mut CommandContext<'_>,
    key: &[u8],
    query: &Query<'_>,
) -> Result<(Vec<SmallBytes>, Source), CommandError> {
    let backwards = query.keeps_order() && query.descending;
    // The range is relative to the end where iteration starts.
    let wanted = |len: usize| match query.range(len) {
        _ if !query.keeps_order() => 0..len,
        range if backwards => len - range.end..len - range.start,
        range => range,
    };
    Ok(match ctx.read(key) {
        None => (Vec::new(), Source::List),
        Some(Value::List(list)) => {
            let range = wanted(list.len());
            let mut items = Vec::with_capacity(range.len());
            list.visit(range.start, range.len(), |item| items.push(SmallBytes::new(item)));
            if backwards {
                items.reverse();
            }
            (items, Source::List)
        }
        Some(Value::Set(set)) => {
            let is_compact = set.is_packed() || set.encoding() == "intset";
            (set.iter().collect(), if is_compact { Source::CompactSet } else { Source::HashedSet })
        }
        Some(Value::ZSet(zset)) => {
            let range = wanted(zset.len());
            let mut members = Vec::with_capacity(range.len());
            if backwards {
                zset.visit_back(range, &mut |entry| members.push(entry.member.clone()));
            } else {
                zset.visit(range, &mut |entry| members.push(entry.member.clone()));
            }
            (members, Source::SortedSet)
        }
        Some(_) => return Err(CommandError::WrongType),
    })
}

fn sorted(
    ctx: &mut CommandContext<'_>,
    key: &[u8],
    query: &Query<'_>,
) -> Result<Vec<SmallBytes>, CommandError> {
    let (mut found, source) = elements(ctx, key, query)?;
    let is_set = matches!(source, Source::CompactSet | Source::HashedSet);
    // The order of a set must be deterministic if it is stored or returned to a script.
    let forced = query.keeps_order() && is_set && (query.store.is_some() || ctx.in_script);
    if query.keeps_order() && !forced {
        if is_set {
            let range = query.range(found.len());
            found.truncate(range.end);
            found.drain(..range.start);
        }
        return Ok(found);
    }
    let by = query.by.filter(|_| !forced);
    let mut items = Vec::with_capacity(found.len());
    for element in found {
        let weight = match (by, query.as_bytes || forced) {
            (None, true) => Weight::Itself,
            (Some(by), true) => Weight::Bytes(lookup(ctx, by, &element)),
            (by, false) => {
                let text = match by {
                    None => Some(element.clone()),
                    Some(by) => lookup(ctx, by, &element),
                };
                let parse: fn(&[u8]) -> Option<f64> =
                    if query.has_strict_weights { parse_f64 } else { number };
                let value = text.map_or(Some(0.0), |text| parse(&text));
                Weight::Number(value.ok_or("ERR One or more scores can't be converted into double")?)
            }
        };
        items.push(Item { element, weight });
    }
    // With BY and ALPHA, Redis does not break ties, so they depend on the stored order and on the algorithm.
    // Where that order is random, comparing the elements makes every replay give the same result.
    let keeps_ties = by.is_some() && query.as_bytes && matches!(source, Source::List | Source::CompactSet);
    let compare = |a: &Item, b: &Item| {
        let order = match compare_weights(a, b) {
            Ordering::Equal if !keeps_ties => a.element.cmp(&b.element),
            order => order,
        };
        if query.descending { order.reverse() } else { order }
    };
    let range = query.range(items.len());
    if keeps_ties && range.len() < items.len() {
        partial::sort_range(&mut items, &range, &compare);
    } else {
        // Stable, like the `qsort` of glibc that Redis calls.
        items.sort_by(compare);
    }
    Ok(items.drain(range).map(|item| item.element).collect())
}

fn sort_generic(
    ctx: &mut CommandContext<'_>,
    argv: &[&[u8]],
    reply: &mut Writer<'_>,
    read_only: bool,
) -> CommandResult {
    let query = Query {
        has_strict_weights: reply.has_latest_forms() && !ctx.obeys,
        ..Query::parse(&argv[2..], read_only)?
    };
    let found = sorted(ctx, argv[1], &query)?;
    let mut results: Vec<Option<SmallBytes>> = Vec::with_capacity(found.len() * query.gets.len().max(1));
    for element in found {
        if query.gets.is_empty() {
            results.push(Some(element));
        } else {
            results.extend(query.gets.iter().map(|pattern| lookup(ctx, pattern, &element)));
        }
    }
    let Some(target) = query.store else {
        reply.array(results.len());
        for result in &results {
            match result {
                Some(bytes) => reply.bulk(bytes),
                None => reply.null(),
            }
        }
        return Ok(());
    };
    reply.integer(results.len() as i64);
    if results.is_empty() {
        ctx.effects.dirty += u64::from(ctx.delete(target));
        ctx.effects.rewrite(owned(&[b"DEL", target]));
        return Ok(());
    }
    ctx.effects.dirty += results.len() as u64;
    // Propagate the result, because the BY and GET keys may expire at a different time on a replica.
    let (mut list, mut push) = (List::new(ctx.keyspace.seed()), owned(&[b"RPUSH", target]));
    for result in results {
        let item = result.unwrap_or_else(|| SmallBytes::new(b""));
        push.push(item.to_vec());
        list.push_back(&item);
    }
    ctx.store(target, Value::List(Box::new(list)), None);
    ctx.effects.propagate = Propagate::Rewritten(vec![owned(&[b"DEL", target]), push]);
    Ok(())
}

fn sort(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    sort_generic(ctx, argv, reply, false)
}

fn sort_ro(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    sort_generic(ctx, argv, reply, true)
}

fn sort_keys(argv: &[&[u8]]) -> KeyPositions {
    KeyPositions::source_and_destination(argv, store_destination(argv, 2, &["store"], true))
}

fn sort_events(events: &mut Events<'_, '_>) {
    let argv = events.write.argv;
    if let Some(destination) = sort_keys(argv).nth(1) {
        events.emit_if_stored(class::LIST, "sortstore", argv[destination]);
    }
}

#[rustfmt::skip]
pub(super) const ROWS: &[DataRow] = &[
    Command::new("sort", AtLeast(2), WRITE | DENYOOM | KEY_PATTERNS,
        "Sorts the elements of a key and optionally stores them.")
        .acl(acl::LIST | acl::SET | acl::SORTEDSET | acl::DANGEROUS)
        .keys(&[KeySpec::at(1, RO | ACCESS), KeySpec::unknown(RO | ACCESS), KeySpec::unknown(OW | UPDATE)])
        .find_keys(sort_keys)
        .docs(DocGroup::Generic, "1.0.0", "O(N+M*log(M))")
        .args("key:key [BY=pattern:pattern1] [LIMIT=offset_count(offset:int count:int)] \
               [GET=pattern:pattern1]... [order(ASC|DESC)] [ALPHA=sorting:token] \
               [STORE=destination:key2]")
        .data(sort).notify(Notify::Custom(sort_events)),
    Command::new("sort_ro", AtLeast(2), READONLY | KEY_PATTERNS, "Returns the sorted elements of a key.")
        .acl(acl::LIST | acl::SET | acl::SORTEDSET | acl::DANGEROUS)
        .keys(&[KeySpec::at(1, RO | ACCESS), KeySpec::unknown(RO | ACCESS)])
        .docs(DocGroup::Generic, "7.0.0", "O(N+M*log(M))")
        .args("key:key [BY=pattern:pattern1] [LIMIT=offset_count(offset:int count:int)] \
               [GET=pattern:pattern1]... [order(ASC|DESC)] [ALPHA=sorting:token]")
        .data(sort_ro),
];

#[cfg(test)]
mod tests {
    use super::number;

    #[test]
    fn weights_parse_like_strtod() {
        for (text, value) in [
            ("", Some(0.0)),
            (" 12", Some(12.0)),
            ("1e3", Some(1000.0)),
            ("inf", Some(f64::INFINITY)),
            ("7\0x", Some(7.0)),
        ] {
            assert_eq!(number(text.as_bytes()), value, "{text}");
        }
        for text in [" ", "12 ", "abc", "nan", "1e999"] {
            assert_eq!(number(text.as_bytes()), None, "{text}");
        }
    }
}
