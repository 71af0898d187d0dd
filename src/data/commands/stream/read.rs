//! Non-blocking XREAD and XREADGROUP. The server's blocking variants retry these handlers.

use super::claims::{note_attempt, one_more_delivery, xclaim_args};
use super::groups::{create_consumer_args, setid_args};
use super::ids::{self, limit, no_group, reply_entries, reply_entry, reply_id, reply_id_and_fields};
use crate::base::resp::command::prelude::*;
use crate::base::resp::{Protocol, Writer};
use crate::base::stdx::number::parse_i64;
use crate::data::commands::args::{int, is};
use crate::data::commands::notify::Notify;
use crate::data::commands::{CommandContext, CommandError, CommandResult, DataRow, Propagate};
use crate::data::store::stream::group::Pending;
use crate::data::store::stream::node::EntryView;
use crate::data::store::stream::progress::Progress;
use crate::data::store::{Stream, StreamId};

const UNBALANCED: &str =
    "ERR Unbalanced XREAD list of streams: for each stream key an ID or '$' must be specified.";
const ONLY_GROUP: &str = "option is only supported by XREADGROUP. You called XREAD instead.";
const NEW_WITHOUT_GROUP: &str =
    "ERR The > ID can be specified only when calling XREADGROUP using the GROUP <group> <consumer> option.";

fn unbalanced(is_group: bool, is_latest: bool) -> CommandError {
    let (name, ids) = match (is_latest, is_group) {
        (false, _) => return UNBALANCED.into(),
        (true, false) => ("xread", "an ID, '+', or '$'"),
        (true, true) => ("xreadgroup", "an ID or '>'"),
    };
    CommandError::Text(format!(
        "ERR Unbalanced '{name}' list of streams: for each stream key {ids} must be specified."
    ))
}

fn meaningless_in_group(id: char) -> CommandError {
    CommandError::Text(format!(
        "ERR The {id} ID is meaningless in the context of XREADGROUP: you want to read the history of this \
         consumer by specifying a proper ID, or use the > ID to get new messages. The {id} ID would just return \
         an empty result set."
    ))
}

/// Parsed arguments of XREAD or XREADGROUP.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReadRequest<'a> {
    /// Milliseconds to block. 0 blocks forever and `None` does not block.
    pub block_ms: Option<u64>,
    count: i64,
    /// Group and consumer.
    group: Option<(&'a [u8], &'a [u8])>,
    noack: bool,
    /// CLAIM: pending entries that have been idle this long are delivered before new ones.
    min_idle_ms: Option<u64>,
    pub keys: &'a [&'a [u8]],
    pub ids: &'a [&'a [u8]],
}

/// Index of the first key in `argv`.
fn streams_at(argv: &[&[u8]]) -> Option<usize> {
    let mut at = 1;
    while at < argv.len() {
        at += match argv[at] {
            arg if is(arg, "block") || is(arg, "count") || is(arg, "claim") => 2,
            arg if is(arg, "group") => 3,
            arg if is(arg, "noack") => 1,
            arg if is(arg, "streams") => return Some(at + 1),
            _ => return None,
        };
    }
    None
}

/// Indexes of the keys: the first half of the arguments after STREAMS.
pub(crate) fn key_positions(argv: &[&[u8]]) -> std::ops::Range<usize> {
    let at = streams_at(argv).unwrap_or(argv.len());
    at..at + argv.len().saturating_sub(at) / 2
}

impl<'a> ReadRequest<'a> {
    pub(crate) fn parse(argv: &'a [&'a [u8]], is_group: bool) -> Result<Self, CommandError> {
        Self::parse_with_forms(argv, is_group, None)
    }

    /// The group and the minimum idle time, if the request has CLAIM.
    pub(crate) fn claim(&self) -> Option<(&'a [u8], u64)> {
        Some((self.group?.0, self.min_idle_ms?))
    }

    /// Whether the group exists in `stream` and has neither a new nor a claimable entry for this request.
    pub(crate) fn has_nothing_to_deliver(&self, stream: &Stream, now_ms: u64) -> bool {
        let Some((name, _)) = self.group else { return false };
        stream.group(name).is_some()
            && !can_serve(stream, From::New, self.group)
            && self
                .min_idle_ms
                .is_none_or(|min_idle_ms| !stream.may_have_claimable(name, now_ms, min_idle_ms))
    }

    /// `latest_now_ms` is the current time if the errors are to be those of current Redis.
    fn parse_with_forms(
        argv: &'a [&'a [u8]],
        is_group: bool,
        latest_now_ms: Option<u64>,
    ) -> Result<Self, CommandError> {
        let mut request = ReadRequest {
            block_ms: None,
            count: 0,
            group: None,
            noack: false,
            min_idle_ms: None,
            keys: &[],
            ids: &[],
        };
        let mut at = 1;
        while at < argv.len() && request.keys.is_empty() {
            let more = argv.len() - at - 1;
            let arg = argv[at];
            if is(arg, "block") && more > 0 {
                at += 1;
                let ms = parse_i64(argv[at]).ok_or("ERR timeout is not an integer or out of range")?;
                request.block_ms = Some(u64::try_from(ms).map_err(|_| "ERR timeout is negative")?);
                if latest_now_ms.is_some_and(|now_ms| ms.checked_add_unsigned(now_ms).is_none()) {
                    return Err("ERR timeout is out of range".into());
                }
            } else if is(arg, "claim") && more > 0 {
                if !is_group {
                    return Err(CommandError::Text(format!("ERR The CLAIM {ONLY_GROUP}")));
                }
                at += 1;
                let ms = parse_i64(argv[at]).ok_or("ERR min-idle-time is not an integer or out of range")?;
                request.min_idle_ms =
                    Some(u64::try_from(ms).map_err(|_| "ERR min-idle-time must be a positive integer")?);
            } else if is(arg, "count") && more > 0 {
                at += 1;
                request.count = int(argv[at])?;
            } else if is(arg, "streams") && more > 0 {
                if !more.is_multiple_of(2) {
                    return Err(unbalanced(is_group, latest_now_ms.is_some()));
                }
                (request.keys, request.ids) = argv[at + 1..].split_at(more / 2);
            } else if is(arg, "group") && more >= 2 {
                if !is_group {
                    return Err(CommandError::Text(format!("ERR The GROUP {ONLY_GROUP}")));
                }
                request.group = Some((argv[at + 1], argv[at + 2]));
                at += 2;
            } else if is(arg, "noack") {
                if !is_group {
                    return Err(CommandError::Text(format!("ERR The NOACK {ONLY_GROUP}")));
                }
                request.noack = true;
            } else {
                return Err(CommandError::Syntax);
            }
            at += 1;
        }
        if request.keys.is_empty() {
            return Err(CommandError::Syntax);
        }
        if is_group && request.group.is_none() {
            return Err("ERR Missing GROUP option for XREADGROUP".into());
        }
        Ok(request)
    }
}

/// Copies the arguments for a blocked client, replacing each `$` with the stream's current last ID.
pub(crate) fn resolve_last_ids(argv: &[&[u8]], mut last_id: impl FnMut(&[u8]) -> StreamId) -> Vec<Box<[u8]>> {
    let keys = key_positions(argv);
    let ids = keys.end..keys.end + keys.len();
    let fix = |(at, arg): (usize, &&[u8])| {
        if ids.contains(&at) && *arg == b"$" {
            last_id(argv[at - keys.len()]).to_string().into_bytes().into()
        } else {
            (*arg).into()
        }
    };
    argv.iter().enumerate().map(fix).collect()
}

/// Where to start reading one stream.
#[derive(Clone, Copy)]
enum From {
    After(StreamId),
    /// `+`: the newest entry. A blocked client gets the one that is newest when it is served.
    Newest,
    /// Entries not yet delivered to the group.
    New,
    /// This consumer's pending entries.
    History(StreamId),
}

fn parse_start(
    stream: Option<&Stream>,
    key: &[u8],
    arg: &[u8],
    group: Option<(&[u8], &[u8])>,
    is_latest: bool,
) -> Result<From, CommandError> {
    if let Some((name, _)) = group
        && stream.is_none_or(|stream| stream.group(name).is_none())
    {
        return Err(no_group(key, name, " in XREADGROUP with GROUP option"));
    }
    match (arg, group) {
        (b"$", Some(_)) => Err(meaningless_in_group('$')),
        (b"+", Some(_)) if is_latest => Err(meaningless_in_group('+')),
        (b"+", None) => Ok(From::Newest),
        (b"$", None) => Ok(From::After(stream.map_or(StreamId::ZERO, Stream::last_id))),
        (b">", None) => Err(NEW_WITHOUT_GROUP.into()),
        (b">", Some(_)) => Ok(From::New),
        (arg, None) => ids::strict(arg).map(From::After),
        // Redis represents `>` as the maximum ID.
        (arg, Some(_)) => match ids::strict(arg)? {
            StreamId::MAX => Ok(From::New),
            id => Ok(From::History(id)),
        },
    }
}

/// Whether the read can be answered without blocking.
fn can_serve(stream: &Stream, from: From, group: Option<(&[u8], &[u8])>) -> bool {
    let has_after = |id| stream.last_id() > id && stream.newest().is_some_and(|newest| newest.id > id);
    match from {
        From::After(id) => has_after(id),
        From::Newest => !stream.is_empty(),
        From::History(_) => true,
        From::New => {
            group.and_then(|(name, _)| stream.group(name)).is_some_and(|group| has_after(group.last_id))
        }
    }
}

fn read(
    ctx: &mut CommandContext<'_>,
    argv: &[&[u8]],
    reply: &mut Writer<'_>,
    is_group: bool,
) -> CommandResult {
    let (now_ms, is_latest) = (ctx.now_ms(), reply.has_latest_forms());
    let request = ReadRequest::parse_with_forms(argv, is_group, is_latest.then_some(now_ms))?;
    let mut targets = Vec::with_capacity(request.keys.len());
    for (&key, arg) in request.keys.iter().zip(request.ids) {
        let stream = if is_group {
            let place = ctx.source(key);
            ctx.stream_at(place)?
        } else {
            ctx.read_stream(key)?
        };
        targets.push((key, parse_start(stream, key, arg, request.group, is_latest)?));
    }
    // The number of streams in the reply is only known afterwards: if a key is repeated, the first read
    // consumes its new entries.
    let (mut body, mut commands, mut served) = (Vec::with_capacity(1024), Vec::new(), 0);
    let mut part = Writer::new(&mut body, reply.protocol());
    part.set_latest_forms(is_latest);
    part.set_current_stream_rules(reply.has_current_stream_rules());
    for (key, from) in targets {
        let Some(place) = (if is_group { Some(ctx.place(key)) } else { ctx.peek(key) }) else { continue };
        let claimed = match (from, request.claim()) {
            (From::New, Some((name, min_idle_ms))) => {
                ctx.change_stream(place)?.map_or(Vec::new(), |stream| {
                    stream.claimable(name, now_ms, min_idle_ms, limit(request.count))
                })
            }
            _ => Vec::new(),
        };
        let Some(stream) = ctx.stream_at(place)? else { continue };
        if claimed.is_empty() && !can_serve(stream, from, request.group) {
            if let Some((name, consumer)) = request.group.filter(|_| reply.has_current_stream_rules())
                && let Some(stream) = ctx.change_stream(place)?
            {
                let is_new = note_attempt(stream, [key, name, consumer], now_ms, &mut commands);
                ctx.note_met(key, is_new);
            }
            continue;
        }
        served += 1;
        if reply.protocol() == Protocol::Resp2 {
            part.array(2);
        }
        part.bulk(key);
        match (from, request.group) {
            (From::New, Some(group)) => {
                deliver(ctx, key, group, &request, &claimed, &mut part, &mut commands)?
            }
            (From::History(id), Some(group)) => {
                history(ctx, key, group, id, &request, &mut part, &mut commands)?
            }
            (From::After(id) | From::History(id), _) => {
                let start = id.next().unwrap_or(StreamId::ZERO);
                reply_entries(&mut part, stream.range(start, StreamId::MAX).take(limit(request.count)));
            }
            (From::Newest, _) => reply_entries(&mut part, stream.newest().into_iter()),
            (From::New, None) => part.array(0),
        }
    }
    match (served, reply.protocol()) {
        (0, _) => reply.null_array(),
        (_, Protocol::Resp2) => reply.array(served),
        (_, Protocol::Resp3) => reply.map(served),
    }
    reply.raw(&body);
    if !commands.is_empty() {
        ctx.effects.dirty += commands.len() as u64;
        ctx.effects.propagate = Propagate::Rewritten(commands);
    }
    Ok(())
}

/// Writes an entry for a read with CLAIM, which adds the idle time and the number of earlier deliveries.
fn reply_with_history(reply: &mut Writer<'_>, entry: &EntryView<'_>, idle_ms: u64, deliveries: u64) {
    reply.array(4);
    reply_id_and_fields(reply, entry);
    reply.integer(idle_ms as i64);
    reply.integer(deliveries as i64);
}

/// Delivers the `claimed` entries to a consumer, and then new ones.
fn deliver(
    ctx: &mut CommandContext<'_>,
    key: &[u8],
    (name, consumer): (&[u8], &[u8]),
    request: &ReadRequest<'_>,
    claimed: &[(StreamId, Pending)],
    reply: &mut Writer<'_>,
    commands: &mut Vec<Vec<Vec<u8>>>,
) -> CommandResult {
    let now_ms = ctx.now_ms();
    let place = ctx.place_again(key);
    let Some(stream) = ctx.change_stream(place)? else { return Ok(()) };
    let Some(group) = stream.group(name) else { return Ok(()) };
    let unread = group.last_id.next().into_iter().flat_map(|start| stream.range(start, StreamId::MAX));
    let entries: Vec<_> = unread.take(limit(request.count) - claimed.len()).collect();
    reply.array(claimed.len() + entries.len());
    for &(id, pending) in claimed {
        for entry in stream.range(id, id).take(1) {
            reply_with_history(
                reply,
                &entry,
                now_ms.saturating_sub(pending.delivered_at_ms),
                pending.deliveries,
            );
        }
    }
    let progress = Progress { stream, is_latest: reply.has_current_stream_rules() };
    let (mut read, mut last_id) = (group.entries_read, group.last_id);
    for entry in &entries {
        match request.min_idle_ms {
            Some(_) => reply_with_history(reply, entry, 0, 0),
            None => reply_entry(reply, entry),
        }
        (read, last_id) = (progress.after_reading(read, last_id, entry.id), entry.id);
    }
    let has_new = !entries.is_empty();
    // NOACK applies to new entries only. Claimed ones stay pending.
    let new = entries.iter().filter(|_| !request.noack).map(|entry| (entry.id, 1));
    let again = claimed.iter().map(|(id, pending)| (*id, one_more_delivery(pending.deliveries)));
    let assigned: Vec<(StreamId, u64)> = again.chain(new).collect();
    let Some(group) = stream.group_mut(name) else { return Ok(()) };
    let (consumer_id, is_new) = group.meet(consumer, now_ms);
    if is_new {
        commands.push(create_consumer_args(key, name, consumer));
    }
    (group.entries_read, group.last_id) = (read, last_id);
    if !assigned.is_empty() {
        group.set_active_time(consumer_id, now_ms as i64);
    }
    for (id, deliveries) in assigned {
        group.assign(id, Pending { consumer: consumer_id, delivered_at_ms: now_ms, deliveries });
        commands.push(xclaim_args(key, name, group, id));
    }
    if has_new {
        commands.push(setid_args(key, name, group));
    }
    ctx.note_met(key, is_new);
    Ok(())
}

/// Replies with the consumer's pending entries after `after`. A deleted entry is returned without fields.
fn history(
    ctx: &mut CommandContext<'_>,
    key: &[u8],
    (name, consumer): (&[u8], &[u8]),
    after: StreamId,
    request: &ReadRequest<'_>,
    reply: &mut Writer<'_>,
    commands: &mut Vec<Vec<Vec<u8>>>,
) -> CommandResult {
    let now_ms = ctx.now_ms();
    let place = ctx.place_again(key);
    let Some(stream) = ctx.change_stream(place)? else { return Ok(()) };
    let Some(group) = stream.group_mut(name) else { return Ok(()) };
    let (consumer_id, is_new) = group.meet(consumer, now_ms);
    if is_new {
        commands.push(create_consumer_args(key, name, consumer));
    }
    let start = after.next().unwrap_or(StreamId::ZERO);
    let pending = group.consumer_state(consumer_id).map(|consumer| consumer.pending.iter_from(start));
    let ids: Vec<StreamId> =
        pending.into_iter().flatten().take(limit(request.count)).map(|(id, _)| *id).collect();
    reply.array(ids.len());
    for id in ids {
        let Some(entry) = stream.range(id, id).next() else {
            reply.array(2);
            reply_id(reply, id);
            reply.null_array();
            continue;
        };
        reply_entry(reply, &entry);
        let Some(group) = stream.group_mut(name) else { continue };
        if let Some(&old) = group.pending_entries().get(&id) {
            group.assign(
                id,
                Pending { delivered_at_ms: now_ms, deliveries: one_more_delivery(old.deliveries), ..old },
            );
            // Redis does not propagate this. We do, so that replicas have the same delivery counts.
            commands.push(xclaim_args(key, name, group, id));
        }
    }
    ctx.note_met(key, is_new);
    Ok(())
}

pub(crate) fn xread(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    read(ctx, argv, reply, false)
}

pub(crate) fn xreadgroup(
    ctx: &mut CommandContext<'_>,
    argv: &[&[u8]],
    reply: &mut Writer<'_>,
) -> CommandResult {
    read(ctx, argv, reply, true)
}

fn stream_keys(argv: &[&[u8]]) -> KeyPositions {
    KeyPositions::new(None, key_positions(argv))
}

#[rustfmt::skip]
pub(in crate::data::commands) const ROWS: &[DataRow] = &[
    Command::new("xread", AtLeast(4), READONLY | BLOCKING,
        "Reads entries after an ID from one or more streams.")
        .acl(acl::STREAM).keys(&[KeySpec::after("STREAMS", 1, RO | ACCESS).range(-1, 1, 2)])
        .find_keys(stream_keys)
        .docs(DocGroup::Stream, "5.0.0", "O(N)")
        .args("[COUNT=count:int] [BLOCK=milliseconds:int] STREAMS=streams(key:key... id...)")
        .data(xread),
    Command::new("xreadgroup", AtLeast(7), WRITE | BLOCKING,
        "Reads entries as a member of a consumer group.")
        .acl(acl::STREAM).keys(&[KeySpec::after("STREAMS", 4, RO | ACCESS).range(-1, 1, 2)])
        .find_keys(stream_keys)
        .docs(DocGroup::Stream, "5.0.0", "O(M)")
        .args("GROUP=group_consumer(group consumer) [COUNT=count:int] [BLOCK=milliseconds:int] \
               [CLAIM=min-idle-time:int@8.4.0] [NOACK] STREAMS=streams(key:key... id...)")
        .data(xreadgroup).notify(Notify::Custom(super::groups::new_consumer_events)),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_follow_streams_and_dollar_is_resolved() {
        let argv: Vec<&[u8]> =
            "XREAD COUNT 2 BLOCK 0 STREAMS a b $ 5".split(' ').map(str::as_bytes).collect();
        assert_eq!(key_positions(&argv), 6..8);
        let fixed = resolve_last_ids(&argv, |_| StreamId::new(7, 1));
        assert_eq!((&*fixed[8], &*fixed[9]), (&b"7-1"[..], &b"5"[..]));
        assert_eq!(key_positions(&argv[..5]), 5..5);
        let named: Vec<&[u8]> =
            "XREADGROUP GROUP streams c STREAMS a >".split(' ').map(str::as_bytes).collect();
        assert_eq!(key_positions(&named), 5..6);
    }
}
