//! XINFO: reports on a stream, its groups and their consumers.

use super::ids::{limit, reply_entries, reply_entry, reply_id, subcommand_syntax};
use crate::base::resp::Writer;
use crate::base::resp::command::prelude::*;
use crate::data::commands::args::{check_subcommand, int, is};
use crate::data::commands::{CommandContext, CommandError, CommandResult, DataRow};
use crate::data::store::stream::group::{ConsumerState, Group};
use crate::data::store::stream::idempotence::IdempotenceSettings;
use crate::data::store::stream::progress::Progress;
use crate::data::store::{Stream, StreamId};

fn number(reply: &mut Writer<'_>, name: &str, value: i64) {
    reply.bulk(name.as_bytes());
    reply.integer(value);
}

fn optional(reply: &mut Writer<'_>, name: &str, value: Option<i64>) {
    reply.bulk(name.as_bytes());
    match value {
        Some(value) => reply.integer(value),
        None => reply.null(),
    }
}

fn id(reply: &mut Writer<'_>, name: &str, id: StreamId) {
    reply.bulk(name.as_bytes());
    reply_id(reply, id);
}

/// Counts the nodes that Redis' radix tree would have for these keys: one per leaf, one per branch and one
/// per compressed run. `keys` must be sorted and share their first `depth` bytes.
fn radix_nodes(keys: &[[u8; 16]], depth: usize) -> i64 {
    let (Some(first), Some(last)) = (keys.first(), keys.last()) else { return 1 };
    if keys.len() == 1 {
        return 1 + i64::from(depth < 16);
    }
    let fork = (depth..16).find(|&at| first[at] != last[at]).unwrap_or(16);
    let branches = keys.chunk_by(|a, b| a.get(fork) == b.get(fork));
    let below: i64 = branches.map(|branch| radix_nodes(branch, (fork + 1).min(16))).sum();
    below + 1 + i64::from(fork > depth)
}

/// Maximum number of keys examined for `radix-tree-nodes`. The figure is only informational, so it is
/// extrapolated for the rest.
const COUNTED_KEYS_MAX: usize = 64;

/// Starts the reply of XINFO STREAM, in which `more` fields follow these. `server` holds the default settings.
fn reply_common_fields(stream: &Stream, server: IdempotenceSettings, more: usize, reply: &mut Writer<'_>) {
    reply.map(more + if reply.has_latest_forms() { 13 } else { 7 });
    let all = stream.nodes().len();
    let keys: Vec<[u8; 16]> =
        stream.nodes().iter().take(COUNTED_KEYS_MAX).map(|node| node.id().to_bytes()).collect();
    number(reply, "length", stream.len() as i64);
    number(reply, "radix-tree-keys", all as i64);
    number(reply, "radix-tree-nodes", radix_nodes(&keys, 0) * all.max(1) as i64 / keys.len().max(1) as i64);
    id(reply, "last-generated-id", stream.last_id());
    id(reply, "max-deleted-entry-id", stream.max_deleted_id());
    number(reply, "entries-added", stream.entries_added() as i64);
    id(reply, "recorded-first-entry-id", stream.first_id());
    if reply.has_latest_forms() {
        let idempotence = stream.idempotence();
        let settings = idempotence.settings().unwrap_or(server);
        number(reply, "idmp-duration", settings.duration_s.into());
        number(reply, "idmp-maxsize", settings.max_size.into());
        number(reply, "pids-tracked", idempotence.producer_count() as i64);
        number(reply, "iids-tracked", idempotence.record_count() as i64);
        number(reply, "iids-added", idempotence.counters().added as i64);
        number(reply, "iids-duplicates", idempotence.counters().duplicates as i64);
    }
}

fn reply_progress(stream: &Stream, group: &Group, reply: &mut Writer<'_>) {
    let progress = Progress { stream, is_latest: reply.has_current_stream_rules() };
    id(reply, "last-delivered-id", group.last_id);
    optional(reply, "entries-read", group.entries_read.map(|read| read as i64));
    optional(reply, "lag", progress.lag(group));
}

fn reply_summary(stream: &Stream, server: IdempotenceSettings, reply: &mut Writer<'_>) {
    reply_common_fields(stream, server, 3, reply);
    number(reply, "groups", stream.consumer_groups().len() as i64);
    let first = stream.range(StreamId::ZERO, StreamId::MAX).next();
    for (name, entry) in [("first-entry", first), ("last-entry", stream.newest())] {
        reply.bulk(name.as_bytes());
        match entry {
            Some(entry) => reply_entry(reply, &entry),
            None => reply.null(),
        }
    }
}

fn full(stream: &Stream, server: IdempotenceSettings, count: i64, reply: &mut Writer<'_>) {
    let count = limit(count);
    reply_common_fields(stream, server, 2, reply);
    reply.bulk(b"entries");
    reply_entries(reply, stream.range(StreamId::ZERO, StreamId::MAX).take(count));
    reply.bulk(b"groups");
    reply.array(stream.consumer_groups().len());
    for (name, group) in stream.consumer_groups().iter() {
        reply.map(7 + usize::from(reply.has_latest_forms()));
        reply.bulk(b"name");
        reply.bulk(name);
        reply_progress(stream, group, reply);
        number(reply, "pel-count", group.pending_entries().len() as i64);
        if reply.has_latest_forms() {
            number(reply, "nacked-count", group.released_count() as i64);
        }
        reply.bulk(b"pending");
        reply.array(group.pending_entries().len().min(count));
        for (&id, pending) in group.pending_entries().iter().take(count) {
            reply.array(4);
            reply_id(reply, id);
            reply.bulk(group.name_of(pending.consumer));
            reply.integer(pending.delivered_at_ms as i64);
            reply.integer(pending.deliveries as i64);
        }
        reply.bulk(b"consumers");
        reply.array(group.consumer_count());
        group.consumer_states().for_each(|consumer| full_consumer(group, consumer, count, reply));
    }
}

fn full_consumer(group: &Group, consumer: &ConsumerState, count: usize, reply: &mut Writer<'_>) {
    reply.map(4 + usize::from(reply.has_latest_forms()));
    reply.bulk(b"name");
    reply.bulk(&consumer.name);
    number(reply, "seen-time", consumer.seen_at_ms as i64);
    if reply.has_latest_forms() {
        number(reply, "active-time", consumer.active_at_ms);
    }
    number(reply, "pel-count", consumer.pending.len() as i64);
    reply.bulk(b"pending");
    reply.array(consumer.pending.len().min(count));
    for id in consumer.pending.keys().take(count) {
        let pending = group.pending_entries().get(id);
        reply.array(3);
        reply_id(reply, *id);
        reply.integer(pending.map_or(0, |pending| pending.delivered_at_ms as i64));
        reply.integer(pending.map_or(0, |pending| pending.deliveries as i64));
    }
}

fn groups(stream: &Stream, reply: &mut Writer<'_>) {
    reply.array(stream.consumer_groups().len());
    for (name, group) in stream.consumer_groups().iter() {
        reply.map(6);
        reply.bulk(b"name");
        reply.bulk(name);
        number(reply, "consumers", group.consumer_count() as i64);
        number(reply, "pending", group.pending_entries().len() as i64);
        reply_progress(stream, group, reply);
    }
}

fn consumers(group: &Group, now_ms: u64, reply: &mut Writer<'_>) {
    reply.array(group.consumer_count());
    for consumer in group.consumer_states() {
        reply.map(3 + usize::from(reply.has_latest_forms()));
        reply.bulk(b"name");
        reply.bulk(&consumer.name);
        number(reply, "pending", consumer.pending.len() as i64);
        number(reply, "idle", now_ms.saturating_sub(consumer.seen_at_ms) as i64);
        if reply.has_latest_forms() {
            let active_at_ms = u64::try_from(consumer.active_at_ms);
            number(reply, "inactive", active_at_ms.map_or(-1, |at_ms| now_ms.saturating_sub(at_ms) as i64));
        }
    }
}

/// Parses `FULL [COUNT n]` and returns the count, or `None` if FULL is absent.
fn full_count(argv: &[&[u8]]) -> Result<Option<i64>, CommandError> {
    match argv[3..] {
        [] => Ok(None),
        [arg] if is(arg, "full") => Ok(Some(10)),
        [arg, name, count] if is(arg, "full") && is(name, "count") => {
            Ok(Some(int(count)?).map(|count| if count < 0 { 10 } else { count }))
        }
        _ => Err(subcommand_syntax(argv)),
    }
}

fn xinfo(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    check_subcommand(argv, SUBCOMMANDS)?;
    if argv.len() == 2 {
        help::write(reply, "xinfo", SUBCOMMANDS);
        return Ok(());
    }
    let (now_ms, server) = (ctx.now_ms(), ctx.keyspace.limits().stream_idempotence);
    let stream = ctx.read_stream(argv[2])?.ok_or(CommandError::NoSuchKey)?;
    if is(argv[1], "groups") {
        groups(stream, reply);
    } else if is(argv[1], "consumers") {
        let Some(group) = stream.group(argv[3]) else {
            let (name, key) = (String::from_utf8_lossy(argv[3]), String::from_utf8_lossy(argv[2]));
            return Err(CommandError::Text(format!(
                "NOGROUP No such consumer group '{name}' for key name '{key}'"
            )));
        };
        consumers(group, now_ms, reply);
    } else {
        match full_count(argv)? {
            Some(count) => full(stream, server, count, reply),
            None => reply_summary(stream, server, reply),
        }
    }
    Ok(())
}

#[rustfmt::skip]
const SUBCOMMANDS: &[Command] = &[
    Command::new("xinfo|consumers", Exactly(4), READONLY, "Describes the consumers of a group.")
        .acl(acl::STREAM).keys(&[KeySpec::at(2, RO | ACCESS)])
        .docs(DocGroup::Stream, "5.0.0", "O(1)").args("key:key groupname").tips("nondeterministic_output"),
    Command::new("xinfo|groups", Exactly(3), READONLY, "Describes the consumer groups of a stream.")
        .acl(acl::STREAM).keys(&[KeySpec::at(2, RO | ACCESS)])
        .docs(DocGroup::Stream, "5.0.0", "O(1)").args("key:key")
        .history(&[("7.0.0", "Fields `entries-read`, `lag`.")]),
    Command::new("xinfo|help", Exactly(2), LOADING | STALE, "Lists the subcommands.")
        .acl(acl::STREAM)
        .docs(DocGroup::Stream, "5.0.0", "O(1)"),
    Command::new("xinfo|stream", AtLeast(3), READONLY,
        "Describes a stream. FULL adds its entries, groups and consumers.")
        .acl(acl::STREAM).keys(&[KeySpec::at(2, RO | ACCESS)])
        .docs(DocGroup::Stream, "5.0.0", "O(1)").args("key:key [FULL=full([COUNT=count:int])]")
        .history(&[
            ("6.0.0", "`FULL`."),
            ("7.0.0", "Fields `max-deleted-entry-id`, `entries-added`, `recorded-first-entry-id`, `entries-read`, `lag`."),
        ]),
];

#[rustfmt::skip]
pub(in crate::data::commands) const ROWS: &[DataRow] = &[
    Command::new("xinfo", AtLeast(2), READONLY,
        "Returns information about a stream, its groups or consumers.")
        .docs(DocGroup::Stream, "5.0.0", "Depends on the subcommand.")
        .subcommands(SUBCOMMANDS).data(xinfo),
];
