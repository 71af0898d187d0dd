//! XPENDING: entries that were delivered to a group but not acknowledged.

use super::ids::{self, limit, no_group, reply_id};
use crate::base::resp::Writer;
use crate::base::resp::command::prelude::*;
use crate::data::commands::args::{int, is};
use crate::data::commands::{CommandContext, CommandError, CommandResult, DataRow};
use crate::data::store::StreamId;
use crate::data::store::stream::group::{Group, Pending};

/// Arguments of the extended form.
struct Slice<'a> {
    min_idle_ms: i64,
    start: StreamId,
    end: StreamId,
    count: i64,
    consumer: Option<&'a [u8]>,
}

impl<'a> Slice<'a> {
    fn parse(argv: &[&'a [u8]]) -> Result<Option<Slice<'a>>, CommandError> {
        match argv.len() {
            3 => return Ok(None),
            6..=9 => {}
            _ => return Err(CommandError::Syntax),
        }
        let (mut at, mut min_idle_ms) = (3, 0);
        if is(argv[3], "idle") {
            min_idle_ms = int(argv[4])?;
            if argv.len() < 8 {
                return Err(CommandError::Syntax);
            }
            at = 5;
        }
        let count = int(argv[at + 2])?;
        let (start, end) = (ids::start(argv[at])?, ids::end(argv[at + 1])?);
        Ok(Some(Slice { min_idle_ms, start, end, count, consumer: argv.get(at + 3).copied() }))
    }
}

fn summary(group: &Group, reply: &mut Writer<'_>) {
    let pending = group.pending_entries();
    reply.array(4);
    reply.integer(pending.len() as i64);
    let (Some(&first), Some(&last)) = (pending.first_key(), pending.last_key()) else {
        reply.null();
        reply.null();
        reply.null_array();
        return;
    };
    reply_id(reply, first);
    reply_id(reply, last);
    let busy: Vec<_> = group.consumer_states().filter(|consumer| !consumer.pending.is_empty()).collect();
    reply.array(busy.len());
    for consumer in busy {
        reply.array(2);
        reply.bulk(&consumer.name);
        reply.bulk_integer(consumer.pending.len() as i64);
    }
}

fn xpending(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let slice = Slice::parse(argv)?;
    let now_ms = ctx.now_ms();
    let Some(group) = ctx.read_stream(argv[1])?.and_then(|stream| stream.group(argv[2])) else {
        return Err(no_group(argv[1], argv[2], ""));
    };
    let Some(slice) = slice else {
        summary(group, reply);
        return Ok(());
    };
    let idle_ms = |pending: &Pending| (now_ms as i64).wrapping_sub(pending.delivered_at_ms as i64);
    let is_idle_enough = |pending: &Pending| {
        slice.min_idle_ms == 0 || pending.is_released() || idle_ms(pending) >= slice.min_idle_ms
    };
    let wanted = if slice.count <= 0 || slice.start > slice.end { 0 } else { limit(slice.count) };
    let found: Vec<(StreamId, Pending)> = match slice.consumer.map(|name| group.consumer_id(name)) {
        // An unknown consumer has no pending entries.
        Some(None) => Vec::new(),
        Some(Some(id)) => {
            let ids = group.consumer_state(id).map(|consumer| consumer.pending.iter_from(slice.start));
            let ids = ids.into_iter().flatten().take_while(|(id, _)| **id <= slice.end);
            let all = ids.filter_map(|(id, _)| Some((*id, *group.pending_entries().get(id)?)));
            all.filter(|(_, pending)| is_idle_enough(pending)).take(wanted).collect()
        }
        None => {
            let all = group.pending_entries().iter_from(slice.start).take_while(|(id, _)| **id <= slice.end);
            let all = all.map(|(id, pending)| (*id, *pending));
            all.filter(|(_, pending)| is_idle_enough(pending)).take(wanted).collect()
        }
    };
    reply.array(found.len());
    for (id, pending) in found {
        reply.array(4);
        reply_id(reply, id);
        reply.bulk(group.name_of(pending.consumer));
        reply.integer(if pending.is_released() { -1 } else { idle_ms(&pending).max(0) });
        reply.integer(pending.deliveries as i64);
    }
    Ok(())
}

#[rustfmt::skip]
pub(in crate::data::commands) const ROWS: &[DataRow] = &[
    Command::new("xpending", AtLeast(3), READONLY, "Returns unacknowledged entries of a consumer group.")
        .acl(acl::STREAM).keys(&[KeySpec::at(1, RO | ACCESS)])
        .docs(DocGroup::Stream, "5.0.0", "O(N)")
        .args("key:key group [filters([IDLE=min-idle-time:int@6.2.0] start end count:int [consumer])]")
        .tips("nondeterministic_output").history(&[("6.2.0", "`IDLE`, and ranges without their ends.")])
        .data(xpending),
];
