//! FLUSHDB and FLUSHALL.

use super::args::is;
use super::{CommandContext, CommandError, CommandResult, DataRow};
use crate::base::resp::Writer;
use crate::base::resp::command::prelude::*;

/// Whether the request asks for the memory to be freed in the background. `None` if it names no mode.
pub(crate) fn parse_lazy(argv: &[&[u8]]) -> Result<Option<bool>, CommandError> {
    match argv {
        [_] => Ok(None),
        [_, mode] if is(mode, "async") => Ok(Some(true)),
        [_, mode] if is(mode, "sync") => Ok(Some(false)),
        _ => Err(CommandError::Syntax),
    }
}

fn flushdb(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let lazy = parse_lazy(argv)?.unwrap_or(ctx.keyspace.lazy.flushed);
    // As in Redis, the command is propagated even if the database was empty.
    ctx.effects.dirty += ctx.keyspace.clear(ctx.db).max(1) as u64;
    ctx.effects.replaced.push(ctx.db);
    if !lazy {
        drop(ctx.keyspace.take_garbage());
    }
    reply.ok();
    Ok(())
}

fn flushall(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let lazy = parse_lazy(argv)?.unwrap_or(ctx.keyspace.lazy.flushed);
    ctx.effects.dirty += ctx.keyspace.clear_all() as u64 + 1;
    ctx.effects.replaced.extend(0..ctx.keyspace.databases());
    ctx.effects.flushed = true;
    if !lazy {
        drop(ctx.keyspace.take_garbage());
    }
    reply.ok();
    Ok(())
}

#[rustfmt::skip]
pub(super) const ROWS: &[DataRow] = &[
    Command::new("flushdb", AtLeast(1), WRITE, "Empties the database.")
        .acl(acl::KEYSPACE | acl::DANGEROUS)
        .docs(DocGroup::Server, "1.0.0", "O(N)").args("[async(ASYNC@4.0.0|SYNC@6.2.0)]")
        .tips("request_policy:all_shards response_policy:all_succeeded")
        .history(&[("4.0.0", "`ASYNC`."), ("6.2.0", "`SYNC`.")])
        .data(flushdb),
    Command::new("flushall", AtLeast(1), WRITE, "Empties all databases.")
        .acl(acl::KEYSPACE | acl::DANGEROUS)
        .docs(DocGroup::Server, "1.0.0", "O(N)").args("[async(ASYNC@4.0.0|SYNC@6.2.0)]")
        .tips("request_policy:all_shards response_policy:all_succeeded")
        .history(&[("4.0.0", "`ASYNC`."), ("6.2.0", "`SYNC`.")])
        .data(flushall),
];
