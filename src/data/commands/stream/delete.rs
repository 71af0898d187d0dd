//! Deletion of entries with regard to the groups that still refer to them: XDELEX and XACKDEL.
//!
//! They are propagated as XACK and XDEL, which every replica knows.

use super::ids::strict;
use crate::base::resp::Writer;
use crate::base::resp::command::prelude::*;
use crate::data::commands::args::{at_least, is, owned};
use crate::data::commands::notify::{Events, Notify, class};
use crate::data::commands::{CommandContext, CommandError, CommandResult, DataRow, Propagate};
use crate::data::store::{Stream, StreamId};
use std::collections::BTreeMap;

/// What happens to an entry that a group has pending or has not read yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::data::commands) enum References {
    /// KEEPREF: the entry is deleted and stays pending.
    Keep,
    /// DELREF: the entry is deleted and acknowledged in all groups.
    Delete,
    /// ACKED: the entry is not deleted.
    Respect,
}

impl References {
    pub(in crate::data::commands) fn parse(arg: &[u8]) -> Option<References> {
        let names =
            [("keepref", References::Keep), ("delref", References::Delete), ("acked", References::Respect)];
        names.into_iter().find(|(name, _)| is(arg, name)).map(|(_, references)| references)
    }
}

/// Limits the size of a propagated command, because one trim can remove any number of entries.
const IDS_PER_COMMAND: usize = 1024;

/// Appends commands that consist of `head` and a part of `ids`.
pub(in crate::data::commands) fn push_id_commands(
    commands: &mut Vec<Vec<Vec<u8>>>,
    head: &[&[u8]],
    ids: &[StreamId],
) {
    for chunk in ids.chunks(IDS_PER_COMMAND) {
        let mut command = owned(head);
        command.extend(chunk.iter().map(|id| id.to_string().into_bytes()));
        commands.push(command);
    }
}

const NOT_FOUND: i64 = -1;
const DELETED: i64 = 1;
const STILL_REFERENCED: i64 = 2;

/// Parses `[KEEPREF | DELREF | ACKED] IDS numids id...`, in any order. The IDs are not validated yet, because
/// Redis replies for a missing key first.
fn parse_options<'a>(mut args: &'a [&'a [u8]]) -> Result<(References, &'a [&'a [u8]]), CommandError> {
    let (mut references, mut ids) = (None, None);
    while let [arg, rest @ ..] = args {
        args = match (References::parse(arg), rest) {
            (Some(parsed), _) if references.is_none() => {
                references = Some(parsed);
                rest
            }
            (_, [count, rest @ ..]) if is(arg, "ids") => {
                let count = at_least(count, 1, "ERR Number of IDs must be a positive integer")?;
                let split = rest.split_at_checked(count);
                let (listed, rest) =
                    split.ok_or("ERR The `numids` parameter must match the number of arguments")?;
                ids = Some(listed);
                rest
            }
            _ => return Err(CommandError::Syntax),
        };
    }
    Ok((references.unwrap_or(References::Keep), ids.ok_or("ERR IDS option is required")?))
}

/// The changes that one command made.
#[derive(Default)]
struct Changes {
    acknowledged: BTreeMap<Box<[u8]>, Vec<StreamId>>,
    deleted: Vec<StreamId>,
}

impl Changes {
    fn acknowledge(&mut self, stream: &mut Stream, name: &[u8], id: StreamId) -> bool {
        let was_pending = stream.group_mut(name).is_some_and(|group| group.acknowledge(id));
        if was_pending {
            self.acknowledged.entry(name.into()).or_default().push(id);
        }
        was_pending
    }

    fn delete(&mut self, stream: &mut Stream, id: StreamId, references: References) -> i64 {
        match references {
            References::Respect if stream.is_referenced(id) => return STILL_REFERENCED,
            References::Delete => {
                for (name, group) in stream.groups_mut() {
                    if group.acknowledge(id) {
                        self.acknowledged.entry(name.into()).or_default().push(id);
                    }
                }
            }
            References::Keep | References::Respect => {}
        }
        if !stream.delete(id) {
            return NOT_FOUND;
        }
        self.deleted.push(id);
        DELETED
    }

    fn propagate(self, ctx: &mut CommandContext<'_>, key: &[u8]) {
        let mut commands = Vec::new();
        for (name, ids) in &self.acknowledged {
            push_id_commands(&mut commands, &[b"XACK", key, name], ids);
            ctx.effects.dirty += ids.len() as u64;
        }
        push_id_commands(&mut commands, &[b"XDEL", key], &self.deleted);
        ctx.effects.dirty += self.deleted.len() as u64;
        ctx.effects.propagate = Propagate::Rewritten(commands);
    }
}

/// With a `group`, only entries that are pending in it are deleted, after they are acknowledged.
fn delete_entries(
    ctx: &mut CommandContext<'_>,
    key: &[u8],
    group: Option<&[u8]>,
    options: &[&[u8]],
    reply: &mut Writer<'_>,
) -> CommandResult {
    let place = if group.is_some() { ctx.source(key) } else { ctx.place(key) };
    let exists =
        ctx.stream_at(place)?.is_some_and(|stream| group.is_none_or(|name| stream.group(name).is_some()));
    let (references, ids) = parse_options(options)?;
    if !exists {
        reply.array(ids.len());
        ids.iter().for_each(|_| reply.integer(NOT_FOUND));
        return Ok(());
    }
    let ids = ids.iter().map(|arg| strict(arg)).collect::<Result<Vec<_>, _>>()?;
    let stream = ctx.change_stream(place)?.ok_or(CommandError::NoSuchKey)?;
    let mut changes = Changes::default();
    reply.array(ids.len());
    for id in ids {
        reply.integer(match group {
            None => changes.delete(stream, id, references),
            // An entry that was pending counts as deleted even if it had left the stream before.
            Some(name) if changes.acknowledge(stream, name, id) => {
                changes.delete(stream, id, references).max(DELETED)
            }
            Some(_) => NOT_FOUND,
        });
    }
    changes.propagate(ctx, key);
    Ok(())
}

fn xdelex(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    delete_entries(ctx, argv[1], None, &argv[2..], reply)
}

fn xackdel(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    delete_entries(ctx, argv[1], Some(argv[2]), &argv[3..], reply)
}

/// An acknowledgement alone has no event.
fn deletion_events(events: &mut Events<'_, '_>) {
    if let Propagate::Rewritten(commands) = &events.write.effects.propagate
        && commands.last().is_some_and(|command| command[0] == b"XDEL")
    {
        events.emit(class::STREAM, "xdel", events.write.argv[1]);
    }
}

#[rustfmt::skip]
pub(in crate::data::commands) const ROWS: &[DataRow] = &[
    Command::new("xdelex", AtLeast(5), WRITE | FAST,
        "Deletes entries, with a choice of what happens to those that groups still refer to.")
        .acl(acl::STREAM).keys(&[KeySpec::at(1, RW | DELETE)])
        .docs(DocGroup::Stream, "8.2.0", "O(1)")
        .args("key:key [condition(KEEPREF|DELREF|ACKED)] IDS=ids(numids:int id...)")
        .data(xdelex).notify(Notify::Custom(deletion_events)),
    Command::new("xackdel", AtLeast(6), WRITE | FAST, "Acknowledges pending entries and deletes them.")
        .acl(acl::STREAM).keys(&[KeySpec::at(1, RW | UPDATE | DELETE)])
        .docs(DocGroup::Stream, "8.2.0", "O(1)")
        .args("key:key group [condition(KEEPREF|DELREF|ACKED)] IDS=ids(numids:int id...)")
        .data(xackdel).notify(Notify::Custom(deletion_events)),
];
