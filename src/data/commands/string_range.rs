//! Substring commands: APPEND, STRLEN, GETRANGE and SETRANGE.

use super::args::{int, span};
use super::notify::{Notify, class};
use super::{CommandContext, CommandError, CommandResult, DataRow};
use crate::base::resp::Writer;
use crate::base::resp::command::prelude::*;
use crate::data::store::{Str, Value};

fn check_len(ctx: &CommandContext<'_>, len: usize) -> CommandResult {
    if len > ctx.string_bytes_max {
        return Err("ERR string exceeds maximum allowed size (proto-max-bulk-len)".into());
    }
    Ok(())
}

fn append(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let place = ctx.place(argv[1]);
    let len = match ctx.str_at(place)? {
        None => {
            ctx.keyspace.insert_at(place, argv[1], Value::Str(Str::new(argv[2])), None);
            ctx.note_new(ctx.db, argv[1]);
            argv[2].len()
        }
        Some(string) => {
            let len = string.len() + argv[2].len();
            check_len(ctx, len)?;
            if let Some(string) = ctx.change_str(place)? {
                string.append(argv[2]);
            }
            len
        }
    };
    ctx.effects.dirty += 1;
    reply.integer(len as i64);
    Ok(())
}

fn strlen(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let len = ctx.read_str(argv[1])?.map_or(0, Str::len);
    reply.integer(len as i64);
    Ok(())
}

fn getrange(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let (start, stop) = (int(argv[2])?, int(argv[3])?);
    let Some(string) = ctx.read_str(argv[1])? else {
        reply.bulk(b"");
        return Ok(());
    };
    let mut scratch = itoa::Buffer::new();
    let bytes = string.bytes(&mut scratch);
    // Redis quirks: two negative indexes in the wrong order give an empty result even if both clamp to 0, and
    // a negative end clamps to the first byte.
    let stop = if stop < 0 { (stop + bytes.len() as i64).max(0) } else { stop };
    let range = if int(argv[3])? < 0 && start < 0 && start > int(argv[3])? {
        0..0
    } else {
        span(start, stop, bytes.len())
    };
    reply.bulk(&bytes[range]);
    Ok(())
}

fn setrange(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let offset =
        usize::try_from(int(argv[2])?).map_err(|_| CommandError::from("ERR offset is out of range"))?;
    let patch = argv[3];
    let place = ctx.place(argv[1]);
    let len = ctx.str_at(place)?.map(Str::len);
    if patch.is_empty() {
        reply.integer(len.unwrap_or(0) as i64);
        return Ok(());
    }
    let end = offset.saturating_add(patch.len());
    check_len(ctx, end)?;
    let write = |bytes: &mut Vec<u8>| {
        if bytes.len() < end {
            bytes.resize(end, 0);
        }
        bytes[offset..end].copy_from_slice(patch);
    };
    match ctx.change_str(place)? {
        Some(string) => string.edit(offset..end, write),
        None => {
            let mut bytes = Vec::with_capacity(end);
            write(&mut bytes);
            ctx.keyspace.insert_at(place, argv[1], Value::Str(Str::grown(bytes)), None);
            ctx.note_new(ctx.db, argv[1]);
        }
    }
    ctx.effects.dirty += 1;
    reply.integer(len.unwrap_or(0).max(end) as i64);
    Ok(())
}

#[rustfmt::skip]
pub(super) const ROWS: &[DataRow] = &[
    Command::new("append", Exactly(3), WRITE | DENYOOM | FAST, "Appends to a string.")
        .acl(acl::STRING).keys(&[KeySpec::at(1, RW | INSERT)])
        .docs(DocGroup::String, "2.0.0", "O(1)").args("key:key value")
        .data(append).notify(Notify::Key(class::STRING, "append")),
    Command::new("strlen", Exactly(2), READONLY | FAST, "Returns the length of a string.")
        .acl(acl::STRING).keys(&[KeySpec::at(1, RO)])
        .docs(DocGroup::String, "2.2.0", "O(1)").args("key:key")
        .data(strlen),
    Command::new("getrange", Exactly(4), READONLY, "Returns a substring.")
        .acl(acl::STRING).keys(&[KeySpec::at(1, RO | ACCESS)])
        .docs(DocGroup::String, "2.4.0", "O(N)").args("key:key start:int end:int")
        .data(getrange),
    Command::new("substr", Exactly(4), READONLY, "Returns a substring.")
        .acl(acl::STRING).keys(&[KeySpec::at(1, RO | ACCESS)])
        .docs(DocGroup::String, "1.0.0", "O(N)").args("key:key start:int end:int")
        .deprecated("2.0.0", "`GETRANGE`")
        .data(getrange),
    Command::new("setrange", Exactly(4), WRITE | DENYOOM, "Overwrites a part of a string.")
        .acl(acl::STRING).keys(&[KeySpec::at(1, RW | UPDATE)])
        .docs(DocGroup::String, "2.2.0", "O(1)").args("key:key offset:int value")
        .data(setrange).notify(Notify::Key(class::STRING, "setrange")),
];
