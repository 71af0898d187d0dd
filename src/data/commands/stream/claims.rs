//! Ownership of pending stream entries: XACK, XCLAIM and XAUTOCLAIM.

use super::groups::create_consumer_args;
use super::ids::{self, no_group, parse_strict, reply_entry, reply_id, strict};
use crate::base::resp::Writer;
use crate::base::resp::command::prelude::*;
use crate::base::stdx::number::parse_i64;
use crate::data::commands::args::{int, is, owned};
use crate::data::commands::notify::Notify;
use crate::data::commands::{CommandContext, CommandError, CommandResult, DataRow, Propagate};
use crate::data::store::stream::group::{Group, Pending};
use crate::data::store::{Stream, StreamId};

/// The largest delivery count that replies and propagated commands can hold.
pub(in crate::data::commands) const DELIVERIES_MAX: u64 = i64::MAX as u64;

pub(in crate::data::commands) fn one_more_delivery(deliveries: u64) -> u64 {
    deliveries.saturating_add(1).min(DELIVERIES_MAX)
}

/// Builds the XCLAIM that propagates a change of owner. If the entry was deleted from the stream, the command
/// makes the replica drop it from the pending list.
pub(crate) fn xclaim_args(key: &[u8], name: &[u8], group: &Group, id: StreamId) -> Vec<Vec<u8>> {
    let pending = group.pending_entries().get(&id).copied().unwrap_or(Pending::released(0));
    owned(&[
        b"XCLAIM",
        key,
        name,
        group.name_of(pending.consumer),
        b"0",
        id.format(&mut [0; 41]),
        b"TIME",
        itoa::Buffer::new().format(pending.delivered_at_ms).as_bytes(),
        b"RETRYCOUNT",
        itoa::Buffer::new().format(pending.deliveries).as_bytes(),
        b"FORCE",
        b"JUSTID",
        b"LASTID",
        group.last_id.format(&mut [0; 41]),
    ])
}

fn xack(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let place = ctx.source(argv[1]);
    if ctx.stream_at(place)?.and_then(|stream| stream.group(argv[2])).is_none() {
        reply.integer(0);
        return Ok(());
    }
    let ids = argv[3..].iter().map(|arg| strict(arg)).collect::<Result<Vec<_>, _>>()?;
    let group = ctx.change_stream(place)?.and_then(|stream| stream.group_mut(argv[2]));
    let done = group.map_or(0, |group| ids.into_iter().filter(|&id| group.acknowledge(id)).count());
    ctx.effects.dirty += done as u64;
    reply.integer(done as i64);
    Ok(())
}

/// The options that follow the IDs in XCLAIM.
#[derive(Default)]
struct Claim {
    force: bool,
    just_id: bool,
    delivered_at_ms: Option<u64>,
    deliveries: Option<u64>,
    last_id: StreamId,
}

impl Claim {
    /// As in Redis, a future or negative time is replaced by the current time, because clients compute it
    /// from their own clocks. A future time sent by the master is kept.
    fn parse(args: &[&[u8]], now_ms: u64, from_master: bool) -> Result<Claim, CommandError> {
        let mut claim = Claim::default();
        let mut at = 0;
        while at < args.len() {
            let (arg, value) = (args[at], args.get(at + 1));
            let number = |value: &[u8], name: &str| {
                let error = || CommandError::Text(format!("ERR Invalid {name} option argument for XCLAIM"));
                parse_i64(value).ok_or_else(error)
            };
            let time = |ms: i64| match u64::try_from(ms) {
                Ok(ms) if ms <= now_ms || from_master => Some(ms),
                // Redis treats -1 as "not given", which also means the current time.
                _ => Some(now_ms),
            };
            match value {
                _ if is(arg, "force") => claim.force = true,
                _ if is(arg, "justid") => claim.just_id = true,
                Some(value) if is(arg, "idle") => {
                    claim.delivered_at_ms = time((now_ms as i64).wrapping_sub(number(value, "IDLE")?));
                    at += 1;
                }
                Some(value) if is(arg, "time") => {
                    claim.delivered_at_ms = time(number(value, "TIME")?);
                    at += 1;
                }
                Some(value) if is(arg, "retrycount") => {
                    claim.deliveries = u64::try_from(number(value, "RETRYCOUNT")?).ok();
                    at += 1;
                }
                Some(value) if is(arg, "lastid") => {
                    claim.last_id = strict(value)?;
                    at += 1;
                }
                _ => {
                    let arg = String::from_utf8_lossy(arg);
                    return Err(CommandError::Text(format!("ERR Unrecognized XCLAIM option '{arg}'")));
                }
            }
            at += 1;
        }
        Ok(claim)
    }
}

/// Returns whether the entry still exists. If it was deleted, removes it from the pending list.
fn check_entry_exists(
    stream: &mut Stream,
    key: &[u8],
    name: &[u8],
    id: StreamId,
    commands: &mut Vec<Vec<Vec<u8>>>,
) -> bool {
    if stream.contains(id) {
        return true;
    }
    if let Some(group) = stream.group_mut(name)
        && let Some(pending) = group.pending_entries().get(&id)
    {
        // XCLAIM needs the name of a consumer, and would create it.
        commands.push(match pending.is_released() {
            true => owned(&[b"XACK", key, name, id.to_string().as_bytes()]),
            false => xclaim_args(key, name, group, id),
        });
        group.acknowledge(id);
    }
    false
}

fn reply_claimed(reply: &mut Writer<'_>, stream: &Stream, ids: &[StreamId], just_id: bool) {
    reply.array(ids.len());
    for &id in ids {
        match stream.range(id, id).next() {
            Some(entry) if !just_id => reply_entry(reply, &entry),
            _ => reply_id(reply, id),
        }
    }
}

/// Updates the seen time of a consumer that has not claimed anything yet, as Redis does since 7.2. Returns
/// whether that created the consumer.
pub(in crate::data::commands) fn note_attempt(
    stream: &mut Stream,
    [key, name, consumer]: [&[u8]; 3],
    now_ms: u64,
    commands: &mut Vec<Vec<Vec<u8>>>,
) -> bool {
    let is_new = stream.group_mut(name).is_some_and(|group| group.meet(consumer, now_ms).1);
    if is_new {
        commands.push(create_consumer_args(key, name, consumer));
    }
    is_new
}

/// Records the side effects of a claim.
fn record_claim_effects(
    ctx: &mut CommandContext<'_>,
    key: &[u8],
    consumer_created: bool,
    commands: Vec<Vec<Vec<u8>>>,
) {
    ctx.note_met(key, consumer_created);
    if !commands.is_empty() {
        ctx.effects.dirty += commands.len() as u64;
        ctx.effects.propagate = Propagate::Rewritten(commands);
    }
}

fn xclaim(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let (key, name) = (argv[1], argv[2]);
    let (now_ms, from_master) = (ctx.now_ms(), ctx.keep_expired);
    let place = ctx.source(key);
    if ctx.stream_at(place)?.and_then(|stream| stream.group(name)).is_none() {
        return Err(no_group(key, name, ""));
    }
    let min_idle_ms = parse_i64(argv[4]).ok_or("ERR Invalid min-idle-time argument for XCLAIM")?;
    let ids: Vec<StreamId> = argv[5..].iter().map_while(|arg| parse_strict(arg)).collect();
    let claim = Claim::parse(&argv[5 + ids.len()..], now_ms, from_master)?;
    let Some(stream) = ctx.change_stream(place)? else { return Ok(()) };
    let mut commands = Vec::new();
    let mut consumer_created =
        reply.has_current_stream_rules() && note_attempt(stream, [key, name, argv[3]], now_ms, &mut commands);
    let mut last_id_moved = false;
    if let Some(group) = stream.group_mut(name)
        && claim.last_id > group.last_id
    {
        group.last_id = claim.last_id;
        last_id_moved = true;
    }
    let mut claimed = Vec::new();
    for id in ids {
        if !check_entry_exists(stream, key, name, id, &mut commands) {
            continue;
        }
        let Some(group) = stream.group_mut(name) else { break };
        let old = group.pending_entries().get(&id).copied();
        if old.is_none() && !claim.force
            || old.is_some_and(|old| is_below_min_idle(&old, now_ms, min_idle_ms))
        {
            continue;
        }
        let before = old.map_or(1, |old| old.deliveries);
        let again = if claim.just_id { before } else { one_more_delivery(before) };
        let deliveries = claim.deliveries.unwrap_or(again);
        let delivered_at_ms = claim.delivered_at_ms.unwrap_or(now_ms);
        let (consumer, is_new) = group.meet(argv[3], now_ms);
        consumer_created |= is_new;
        group.set_active_time(consumer, now_ms as i64);
        group.assign(id, Pending { consumer, delivered_at_ms, deliveries });
        commands.push(xclaim_args(key, name, group, id));
        claimed.push(id);
    }
    if let Some(group) = stream.group(name)
        && last_id_moved
        && !commands.iter().any(|command| command[0] == b"XCLAIM")
    {
        commands.push(super::groups::setid_args(key, name, group));
    }
    reply_claimed(reply, stream, &claimed, claim.just_id);
    record_claim_effects(ctx, key, consumer_created, commands);
    Ok(())
}

/// Whether the entry has been idle for less than `min_idle_ms`.
fn is_below_min_idle(pending: &Pending, now_ms: u64, min_idle_ms: i64) -> bool {
    let idle_ms = (now_ms as i64).wrapping_sub(pending.delivered_at_ms as i64);
    min_idle_ms > 0 && !pending.is_released() && idle_ms < min_idle_ms
}

/// Number of pending entries that XAUTOCLAIM scans per entry it may claim.
const ATTEMPTS_PER_CLAIM: usize = 10;

fn xautoclaim(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let (key, name) = (argv[1], argv[2]);
    let min_idle_ms = parse_i64(argv[4]).ok_or("ERR Invalid min-idle-time argument for XAUTOCLAIM")?;
    let start = ids::start(argv[5])?;
    let (mut count, mut just_id) = (100usize, false);
    let mut at = 6;
    while at < argv.len() {
        if is(argv[at], "count") && at + 1 < argv.len() {
            let wanted = int(argv[at + 1]).ok().filter(|count| (1..=i64::MAX / 16).contains(count));
            count = wanted.and_then(|count| usize::try_from(count).ok()).ok_or("ERR COUNT must be > 0")?;
            at += 1;
        } else if is(argv[at], "justid") {
            just_id = true;
        } else {
            return Err(CommandError::Syntax);
        }
        at += 1;
    }
    let now_ms = ctx.now_ms();
    let place = ctx.source(key);
    if ctx.stream_at(place)?.and_then(|stream| stream.group(name)).is_none() {
        return Err(no_group(key, name, ""));
    }
    let Some(stream) = ctx.change_stream(place)? else { return Ok(()) };
    let mut commands = Vec::new();
    let mut consumer_created =
        reply.has_current_stream_rules() && note_attempt(stream, [key, name, argv[3]], now_ms, &mut commands);
    let Some(group) = stream.group(name) else { return Ok(()) };
    // Fetch one extra ID as the cursor for the next call.
    let attempts = count.saturating_mul(ATTEMPTS_PER_CLAIM);
    let looked_at: Vec<StreamId> = group
        .pending_entries()
        .iter_from(start)
        .map(|(id, _)| *id)
        .take(attempts.saturating_add(1))
        .collect();
    let (mut claimed, mut deleted, mut next) = (Vec::new(), Vec::new(), StreamId::ZERO);
    for (at, id) in looked_at.into_iter().enumerate() {
        if at == attempts || claimed.len() + deleted.len() == count {
            next = id;
            break;
        }
        if !check_entry_exists(stream, key, name, id, &mut commands) {
            deleted.push(id);
            continue;
        }
        let Some(group) = stream.group_mut(name) else { break };
        let Some(&old) = group.pending_entries().get(&id) else { continue };
        if is_below_min_idle(&old, now_ms, min_idle_ms) {
            continue;
        }
        let deliveries = if just_id { old.deliveries } else { one_more_delivery(old.deliveries) };
        let (consumer, is_new) = group.meet(argv[3], now_ms);
        consumer_created |= is_new;
        group.set_active_time(consumer, now_ms as i64);
        group.assign(id, Pending { consumer, delivered_at_ms: now_ms, deliveries });
        commands.push(xclaim_args(key, name, group, id));
        claimed.push(id);
    }
    reply.array(3);
    reply_id(reply, next);
    reply_claimed(reply, stream, &claimed, just_id);
    reply.array(deleted.len());
    deleted.iter().for_each(|&id| reply_id(reply, id));
    record_claim_effects(ctx, key, consumer_created, commands);
    Ok(())
}

#[rustfmt::skip]
pub(in crate::data::commands) const ROWS: &[DataRow] = &[
    Command::new("xack", AtLeast(4), WRITE | FAST, "Acknowledges pending entries.")
        .acl(acl::STREAM).keys(&[KeySpec::at(1, RW | UPDATE)])
        .docs(DocGroup::Stream, "5.0.0", "O(1)").args("key:key group id...")
        .data(xack).notify(Notify::NotesOnly),
    Command::new("xclaim", AtLeast(6), WRITE | FAST, "Transfers pending entries to a consumer.")
        .acl(acl::STREAM).keys(&[KeySpec::at(1, RW | UPDATE)])
        .docs(DocGroup::Stream, "5.0.0", "O(log N)")
        .args("key:key group consumer min-idle-time id... [IDLE=ms:int] \
               [TIME=unix-time-milliseconds:unix-time] [RETRYCOUNT=count:int] [FORCE] [JUSTID] \
               [LASTID=id]")
        .tips("nondeterministic_output")
        .data(xclaim).notify(Notify::Custom(super::groups::new_consumer_events)),
    Command::new("xautoclaim", AtLeast(6), WRITE | FAST, "Transfers idle pending entries to a consumer.")
        .acl(acl::STREAM).keys(&[KeySpec::at(1, RW | DELETE)])
        .docs(DocGroup::Stream, "6.2.0", "O(1)")
        .args("key:key group consumer min-idle-time start [COUNT=count:int] [JUSTID]")
        .tips("nondeterministic_output").history(&[("7.0.0", "The reply names deleted entries.")])
        .data(xautoclaim).notify(Notify::Custom(super::groups::new_consumer_events)),
];
