//! XRANGE and XREVRANGE.

use super::ids::{self, limit, reply_entries};
use crate::base::resp::Writer;
use crate::base::resp::command::prelude::*;
use crate::data::commands::args::{int, is};
use crate::data::commands::{CommandContext, CommandError, CommandResult, DataRow};

fn range(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>, back: bool) -> CommandResult {
    let (from, to) = if back { (argv[3], argv[2]) } else { (argv[2], argv[3]) };
    let (start, end) = (ids::start(from)?, ids::end(to)?);
    let mut count = None;
    for pair in argv[4..].chunks(2) {
        match pair {
            [name, value] if is(name, "count") => count = Some(int(value)?),
            _ => return Err(CommandError::Syntax),
        }
    }
    let Some(stream) = ctx.read_stream(argv[1])? else {
        reply.array(0);
        return Ok(());
    };
    if count.is_some_and(|count| count <= 0) {
        reply.null_array();
        return Ok(());
    }
    let limit = limit(count.unwrap_or(0));
    if back {
        reply_entries(reply, stream.range_back(start, end).take(limit));
    } else {
        reply_entries(reply, stream.range(start, end).take(limit));
    }
    Ok(())
}

fn xrange(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    range(ctx, argv, reply, false)
}

fn xrevrange(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    range(ctx, argv, reply, true)
}

#[rustfmt::skip]
pub(in crate::data::commands) const ROWS: &[DataRow] = &[
    Command::new("xrange", AtLeast(4), READONLY, "Returns entries in a range of IDs.")
        .acl(acl::STREAM).keys(&[KeySpec::at(1, RO | ACCESS)])
        .docs(DocGroup::Stream, "5.0.0", "O(N)").args("key:key start end [COUNT=count:int]")
        .history(&[("6.2.0", "Ranges without their ends.")])
        .data(xrange),
    Command::new("xrevrange", AtLeast(4), READONLY, "Returns entries in a range of IDs, newest first.")
        .acl(acl::STREAM).keys(&[KeySpec::at(1, RO | ACCESS)])
        .docs(DocGroup::Stream, "5.0.0", "O(N)").args("key:key end start [COUNT=count:int]")
        .history(&[("6.2.0", "Ranges without their ends.")])
        .data(xrevrange),
];
