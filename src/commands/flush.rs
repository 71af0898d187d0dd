//! FLUSHDB and FLUSHALL.

use super::args::is;
use super::{CommandContext, CommandError, CommandResult, DataCommand, row};
use crate::resp::Writer;
use crate::resp::spec::{Arity, NO_KEYS, WRITE};

/// Whether the memory is freed in the background.
fn is_lazy(ctx: &CommandContext<'_>, argv: &[&[u8]]) -> Result<bool, CommandError> {
    match argv {
        [_] => Ok(ctx.keyspace.lazy.flushed),
        [_, mode] if is(mode, "async") => Ok(true),
        [_, mode] if is(mode, "sync") => Ok(false),
        _ => Err(CommandError::Syntax),
    }
}

fn flushdb(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let lazy = is_lazy(ctx, argv)?;
    // Propagated even when nothing was there, as Redis does.
    ctx.effects.dirty += ctx.keyspace.clear(ctx.db).max(1) as u64;
    ctx.effects.replaced.push(ctx.db);
    if !lazy {
        drop(ctx.keyspace.take_garbage());
    }
    reply.ok();
    Ok(())
}

fn flushall(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let lazy = is_lazy(ctx, argv)?;
    ctx.effects.dirty += ctx.keyspace.clear_all() as u64 + 1;
    ctx.effects.replaced.extend(0..ctx.keyspace.databases());
    ctx.effects.flushed = true;
    if !lazy {
        drop(ctx.keyspace.take_garbage());
    }
    reply.ok();
    Ok(())
}

pub(super) const COMMANDS: &[DataCommand] = &[
    row("flushdb", Arity::AtLeast(1), WRITE, NO_KEYS, "@keyspace", "Empties the database", flushdb),
    row("flushall", Arity::AtLeast(1), WRITE, NO_KEYS, "@keyspace", "Empties all databases", flushall),
];
