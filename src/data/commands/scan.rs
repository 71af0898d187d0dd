//! KEYS, SCAN, HSCAN, SSCAN and ZSCAN.

use super::args::{ScanOptions, Scanned, cursor};
use super::scan_cursor::ScanCursor;
use super::{CommandContext, CommandResult, DataRow};
use crate::base::model::cluster::{Slot, key_slot};
use crate::base::resp::command::prelude::*;
use crate::base::resp::proxy::scan_slot;
use crate::base::resp::{Protocol, Writer};
use crate::base::stdx::number::format_f64;
use crate::base::stdx::{glob, short_double};
use crate::data::store::{Entry, SmallBytes};

/// The slot of all keys that match the pattern, if a hash tag precedes its first wildcard.
pub(crate) fn pattern_slot(pattern: &[u8]) -> Option<Slot> {
    let literal = pattern.split(|byte| b"*?[\\".contains(byte)).next()?;
    let after_brace = &literal[memchr::memchr(b'{', literal)? + 1..];
    (memchr::memchr(b'}', after_brace)? > 0).then(|| key_slot(literal))
}

/// The elements of a reply, which are encoded before their number is known.
struct Page {
    encoded: Vec<u8>,
    len: usize,
}

impl Page {
    fn new() -> Self {
        Page { encoded: Vec::with_capacity(1024), len: 0 }
    }

    #[inline]
    fn push(&mut self, element: &[u8]) {
        Writer::new(&mut self.encoded, Protocol::Resp2).bulk(element);
        self.len += 1;
    }

    fn reply(&self, reply: &mut Writer<'_>, from: &ScanCursor, next: u64) {
        let (next, encoded) = from.reply(next, &self.encoded);
        reply.array(2);
        reply.bulk(itoa::Buffer::new().format(next).as_bytes());
        reply.array(if encoded.is_empty() { 0 } else { self.len });
        reply.raw(encoded);
    }
}

fn keys(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let now_ms = ctx.now_ms();
    let (mut found, mut expired) = (Vec::new(), Vec::new());
    let visit = |entry| match Entry::key(entry) {
        key if !glob::matches(argv[1], key) => {}
        key if entry.is_expired(now_ms) => expired.push(SmallBytes::new(key)),
        key => found.push(key),
    };
    match pattern_slot(argv[1]).filter(|_| ctx.keyspace.has_slots()) {
        Some(slot) => _ = ctx.keyspace.scan_one_slot(slot, 0, usize::MAX, visit),
        None => ctx.keyspace.iter_visible(ctx.db).for_each(visit),
    }
    reply.array(found.len());
    found.iter().for_each(|key| reply.bulk(key));
    // Without a replicated deletion, a successor with a slower clock would show an omitted key again.
    for key in expired {
        ctx.peek(&key);
    }
    Ok(())
}

fn scan(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let from = ScanCursor::new(cursor(argv[1], reply.has_latest_forms())?, ctx.keyspace.scan_tag());
    scan_keys(ctx, &from, None, argv, reply)
}

/// SCAN for a proxy that walks a whole cluster in slot order. The page ends before the next slot of another shard,
/// and the cursor then names that slot.
pub(crate) fn scan_slots(
    ctx: &mut CommandContext<'_>,
    argv: &[&[u8]],
    reply: &mut Writer<'_>,
) -> CommandResult {
    let cursor = cursor(argv[1], reply.has_latest_forms())?;
    let from = ScanCursor::in_cluster(cursor, ctx.keyspace.scan_tag());
    let last = ctx.keyspace.last_visible_slot_from(scan_slot(cursor));
    scan_keys(ctx, &from, Some(last), argv, reply)
}

/// The first slot that [`scan_slots`] reads. `None` if the cursor is invalid.
pub(crate) fn start_slot(arg: &[u8], has_latest_forms: bool) -> Option<Slot> {
    cursor(arg, has_latest_forms).ok().map(scan_slot)
}

fn scan_keys(
    ctx: &mut CommandContext<'_>,
    from: &ScanCursor,
    last_slot: Option<Slot>,
    argv: &[&[u8]],
    reply: &mut Writer<'_>,
) -> CommandResult {
    let options = ScanOptions::parse(&argv[2..], Scanned::Keys, reply.has_latest_forms())?;
    let now_ms = ctx.now_ms();
    let (mut found, mut expired) = (Page::new(), Vec::new());
    let visit = |entry: &Entry| {
        if entry.is_expired(now_ms) {
            expired.push(SmallBytes::new(entry.key()));
        } else if options.matches(entry.key())
            && options.type_name.is_none_or(|name| super::args::is(name, entry.value().type_name()))
        {
            found.push(entry.key());
        }
    };
    let (cursor, slot) =
        (from.table_cursor(), options.pattern.filter(|_| ctx.keyspace.has_slots()).and_then(pattern_slot));
    let next = match (slot, last_slot) {
        // The cursor of the slot's start sends the proxy to its shard.
        (Some(slot), Some(last)) if slot > last => scan_slot(slot.into()).into(),
        (Some(slot), _) => ctx.keyspace.scan_one_slot(slot, cursor, options.count, visit),
        (None, Some(last)) => ctx.keyspace.scan_through_slot(last, cursor, options.count, visit),
        (None, None) => ctx.keyspace.scan(ctx.db, cursor, options.count, visit),
    };
    for key in expired {
        ctx.peek(&key);
    }
    found.reply(reply, from, next);
    Ok(())
}

fn hscan(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let from = ScanCursor::new(cursor(argv[2], reply.has_latest_forms())?, ctx.keyspace.scan_tag());
    let mut elements = Page::new();
    let next = match ctx.read_fields(argv[1], &[])? {
        None => 0,
        Some(hash) => {
            let options = ScanOptions::parse(&argv[3..], Scanned::Hash, reply.has_latest_forms())?;
            hash.scan(from.table_cursor(), options.count, |name, value| {
                if options.matches(name) {
                    elements.push(name);
                    if !options.names_only {
                        elements.push(value);
                    }
                }
            })
        }
    };
    elements.reply(reply, &from, next);
    Ok(())
}

fn sscan(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let from = ScanCursor::new(cursor(argv[2], reply.has_latest_forms())?, ctx.keyspace.scan_tag());
    let mut elements = Page::new();
    let next = match ctx.read_set(argv[1])? {
        None => 0,
        Some(set) => {
            let options = ScanOptions::parse(&argv[3..], Scanned::Set, reply.has_latest_forms())?;
            set.scan(from.table_cursor(), options.count, |member| {
                if options.matches(member) {
                    elements.push(member);
                }
            })
        }
    };
    elements.reply(reply, &from, next);
    Ok(())
}

/// Redis stores integral scores up to this magnitude as integers in a listpack.
const WHOLE_MAX: f64 = (i64::MAX / 2) as f64;

fn zscan(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let from = ScanCursor::new(cursor(argv[2], reply.has_latest_forms())?, ctx.keyspace.scan_tag());
    let mut elements = Page::new();
    let next = match ctx.read_zset(argv[1])? {
        None => 0,
        Some(zset) => {
            let options = ScanOptions::parse(&argv[3..], Scanned::SortedSet, reply.has_latest_forms())?;
            let is_packed = zset.encoding() == "listpack";
            // Redis replies with the stored form, and a listpack stores an integral score as an integer.
            let shown = |score: f64| match is_packed && score == score.trunc() && score.abs() <= WHOLE_MAX {
                true => itoa::Buffer::new().format(score as i64).to_owned(),
                // Current servers still print the scores of a skiplist with 17 digits.
                false if is_packed && reply.has_latest_forms() => short_double::format(score),
                false => format_f64(score),
            };
            zset.scan_members(from.table_cursor(), options.count, |member, score| {
                if options.matches(member) {
                    elements.push(member);
                    if !options.names_only {
                        elements.push(shown(score).as_bytes());
                    }
                }
            })
        }
    };
    elements.reply(reply, &from, next);
    Ok(())
}

#[rustfmt::skip]
pub(super) const ROWS: &[DataRow] = &[
    Command::new("keys", Exactly(2), READONLY, "Returns all keys that match a pattern.")
        .acl(acl::KEYSPACE | acl::DANGEROUS)
        .docs(DocGroup::Generic, "1.0.0", "O(N)").args("pattern:pattern")
        .tips("request_policy:all_shards nondeterministic_output_order")
        .data(keys),
    Command::new("scan", AtLeast(2), READONLY, "Iterates over keys.")
        .acl(acl::KEYSPACE)
        .docs(DocGroup::Generic, "2.8.0", "O(1)")
        .args("cursor:int [MATCH=pattern:pattern] [COUNT=count:int] [TYPE=type@6.0.0]")
        .tips("nondeterministic_output request_policy:special").history(&[("6.0.0", "`TYPE`.")])
        .data(scan),
    Command::new("hscan", AtLeast(3), READONLY, "Iterates over the fields of a hash.")
        .acl(acl::HASH).keys(&[KeySpec::at(1, RO | ACCESS)])
        .docs(DocGroup::Hash, "2.8.0", "O(1)")
        .args("key:key cursor:int [MATCH=pattern:pattern] [COUNT=count:int] [NOVALUES@7.4.0]")
        .tips("nondeterministic_output")
        .data(hscan),
    Command::new("sscan", AtLeast(3), READONLY, "Iterates over the members of a set.")
        .acl(acl::SET).keys(&[KeySpec::at(1, RO | ACCESS)])
        .docs(DocGroup::Set, "2.8.0", "O(1)")
        .args("key:key cursor:int [MATCH=pattern:pattern] [COUNT=count:int]")
        .tips("nondeterministic_output")
        .data(sscan),
    Command::new("zscan", AtLeast(3), READONLY, "Iterates over the members of a sorted set.")
        .acl(acl::SORTEDSET).keys(&[KeySpec::at(1, RO | ACCESS)])
        .docs(DocGroup::SortedSet, "2.8.0", "O(1)")
        .args("key:key cursor:int [MATCH=pattern:pattern] [COUNT=count:int] [NOSCORES@8.0.0]")
        .tips("nondeterministic_output")
        .data(zscan),
];
