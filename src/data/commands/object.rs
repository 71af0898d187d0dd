//! OBJECT: inspects the internal representation of a key.

use super::args::{check_subcommand, is};
use super::{CommandContext, CommandResult, DataRow};
use crate::base::resp::Writer;
use crate::base::resp::command::prelude::*;
use crate::data::store::access::KeyUsage;
use crate::data::store::{Entry, List, Value};

const NO_FREQUENCIES: &str = "ERR An LFU maxmemory policy is not selected, access frequency not tracked. Please note that when switching between policies at runtime LRU and LFU data will take some time to adjust.";
const NO_IDLE_TIMES: &str = "ERR An LFU maxmemory policy is selected, idle time not tracked. Please note that when switching between policies at runtime LRU and LFU data will take some time to adjust.";

/// The reference count that Redis 7.0 reports for shared small integers.
const SHARED_REFERENCES: i64 = i32::MAX as i64;

/// Redis 8 embeds a string if it fits in one cache line together with its key and their headers.
const EMBEDDED_BYTES_MAX: usize = 41;
/// The header and the terminator of a listpack.
const LISTPACK_OVERHEAD_BYTES: usize = 7;

/// The encoding as Redis 8.8 names it.
fn latest_encoding(entry: &Entry, list_limit: i32) -> &'static str {
    match entry.value() {
        Value::Str(string)
            if string.encoding() == "embstr" && entry.key().len() + string.len() > EMBEDDED_BYTES_MAX =>
        {
            "raw"
        }
        Value::List(list) if fits_listpack(list, list_limit) => "listpack",
        Value::Set(set) if set.is_packed() => "listpack",
        value => value.encoding(),
    }
}

/// `limit` is `list-max-listpack-size`. Redis converts a list back only at half the limit, which would need a
/// flag in every list.
fn fits_listpack(list: &List, limit: i32) -> bool {
    let (items_max, bytes_max) = match usize::try_from(limit) {
        Ok(items) => (items.max(1), 8192),
        Err(_) => (usize::MAX, 2048 << limit.unsigned_abs().min(5)),
    };
    let mut bytes = LISTPACK_OVERHEAD_BYTES;
    list.len() <= items_max
        && list.nodes().all(|node| {
            bytes += node.used_bytes();
            bytes <= bytes_max
        })
}

fn object(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    check_subcommand(argv, SUBCOMMANDS)?;
    if argv.len() == 2 {
        help::write(reply, "object", SUBCOMMANDS);
        return Ok(());
    }
    let now_s = (ctx.now_ms() / 1000) as u32;
    let place = ctx.peek(argv[2]);
    // As in Redis, a miss is counted but emits no `keymiss` event.
    match place {
        Some(_) => ctx.effects.keyspace_hits += 1,
        None => ctx.effects.keyspace_misses += 1,
    }
    let Some((place, entry)) = place.and_then(|place| Some((place, ctx.keyspace.at(place)?))) else {
        reply.null();
        return Ok(());
    };
    if is(argv[1], "encoding") {
        let encoding = match reply.has_latest_forms() {
            true => latest_encoding(entry, ctx.keyspace.seed().limits().list_node()),
            false => entry.value().encoding(),
        };
        reply.bulk(encoding.as_bytes());
    } else if is(argv[1], "refcount") {
        let is_shared =
            matches!(entry.value(), Value::Str(s) if s.as_int().is_some_and(|n| (0..10_000).contains(&n)));
        reply.integer(if is_shared && !reply.has_latest_forms() { SHARED_REFERENCES } else { 1 });
    } else if is(argv[1], "idletime") {
        let Some(KeyUsage::IdleS(idle_s)) = ctx.keyspace.used(place, now_s) else {
            return Err(NO_IDLE_TIMES.into());
        };
        reply.integer(i64::from(idle_s));
    } else {
        let Some(KeyUsage::Count(count)) = ctx.keyspace.used(place, now_s) else {
            return Err(NO_FREQUENCIES.into());
        };
        reply.integer(i64::from(count));
    }
    Ok(())
}

#[rustfmt::skip]
const SUBCOMMANDS: &[Command] = &[
    Command::new("object|encoding", Exactly(3), READONLY, "Returns the name of the value's encoding.")
        .acl(acl::KEYSPACE).keys(&[KeySpec::at(2, RO)])
        .docs(DocGroup::Generic, "2.2.3", "O(1)").args("key:key").tips("nondeterministic_output"),
    Command::new("object|freq", Exactly(3), READONLY,
        "Returns the key's logarithmic access counter. Requires an LFU maxmemory-policy.")
        .acl(acl::KEYSPACE).keys(&[KeySpec::at(2, RO)])
        .docs(DocGroup::Generic, "4.0.0", "O(1)").args("key:key").tips("nondeterministic_output"),
    Command::new("object|help", Exactly(2), LOADING | STALE, "Lists the subcommands.")
        .acl(acl::KEYSPACE)
        .docs(DocGroup::Generic, "6.2.0", "O(1)"),
    Command::new("object|idletime", Exactly(3), READONLY,
        "Returns the seconds since the key was used. Not available with an LFU maxmemory-policy.")
        .acl(acl::KEYSPACE).keys(&[KeySpec::at(2, RO)])
        .docs(DocGroup::Generic, "2.2.3", "O(1)").args("key:key").tips("nondeterministic_output"),
    Command::new("object|refcount", Exactly(3), READONLY,
        "Returns the reference count that Redis would report for the value.")
        .acl(acl::KEYSPACE).keys(&[KeySpec::at(2, RO)])
        .docs(DocGroup::Generic, "2.2.3", "O(1)").args("key:key").tips("nondeterministic_output"),
];

#[rustfmt::skip]
pub(super) const ROWS: &[DataRow] = &[
    Command::new("object", AtLeast(2), READONLY, "Inspects the internals of a key.")
        .docs(DocGroup::Generic, "2.2.3", "Depends on the subcommand.")
        .subcommands(SUBCOMMANDS).data(object),
];
