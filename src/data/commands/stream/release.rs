//! XNACK: returns pending entries to their group, so that another consumer can claim them at once.

use super::claims::DELIVERIES_MAX;
use super::ids::{no_group, strict};
use crate::base::resp::Writer;
use crate::base::resp::command::prelude::*;
use crate::data::commands::args::{int, int32, is};
use crate::data::commands::notify::{Events, Notify};
use crate::data::commands::{CommandContext, CommandError, CommandResult, DataRow};
use crate::data::store::StreamId;
use crate::data::store::stream::group::Pending;

/// What happens to the delivery count of a released entry.
#[derive(Clone, Copy)]
enum Deliveries {
    Decrement,
    Keep,
    Set(u64),
}

struct Release {
    deliveries: Deliveries,
    /// Also releases entries that are in the stream but not pending.
    force: bool,
    ids: Vec<StreamId>,
}

impl Release {
    fn parse(mode: &[u8], mut args: &[&[u8]]) -> Result<Release, CommandError> {
        let mut deliveries = match mode {
            _ if is(mode, "silent") => Deliveries::Decrement,
            _ if is(mode, "fail") => Deliveries::Keep,
            _ if is(mode, "fatal") => Deliveries::Set(DELIVERIES_MAX),
            _ => return Err("ERR mode must be SILENT, FAIL, or FATAL".into()),
        };
        let (mut force, mut ids) = (false, None);
        while let [arg, rest @ ..] = args {
            args = match rest {
                _ if is(arg, "force") => {
                    force = true;
                    rest
                }
                [count, rest @ ..] if is(arg, "ids") => {
                    let count = int32(count).ok().filter(|count| *count > 0);
                    let count = count.ok_or("ERR numids must be a positive integer")? as usize;
                    let (listed, rest) =
                        rest.split_at_checked(count).ok_or("ERR number of IDs doesn't match numids")?;
                    ids = Some(listed);
                    rest
                }
                [count, rest @ ..] if is(arg, "retrycount") => {
                    let count = u64::try_from(int(count)?);
                    deliveries =
                        Deliveries::Set(count.map_err(|_| "ERR Invalid RETRYCOUNT value, must be >= 0")?);
                    rest
                }
                _ => {
                    let arg = String::from_utf8_lossy(arg);
                    return Err(CommandError::Text(format!("ERR Unrecognized XNACK option '{arg}'")));
                }
            };
        }
        let ids = ids.ok_or("ERR syntax error, expected IDS keyword")?;
        Ok(Release { deliveries, force, ids: ids.iter().map(|arg| strict(arg)).collect::<Result<_, _>>()? })
    }
}

fn xnack(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let (key, name) = (argv[1], argv[2]);
    let place = ctx.place(key);
    if ctx.stream_at(place)?.and_then(|stream| stream.group(name)).is_none() {
        return Err(no_group(key, name, ""));
    }
    let release = Release::parse(argv[3], &argv[4..])?;
    let stream = ctx.change_stream(place)?.ok_or(CommandError::NoSuchKey)?;
    let mut released = 0;
    for id in release.ids {
        let before = match stream.group(name).and_then(|group| group.pending_entries().get(&id)) {
            Some(pending) => pending.deliveries,
            None if release.force && stream.contains(id) => 0,
            None => continue,
        };
        let deliveries = match release.deliveries {
            Deliveries::Decrement => before.saturating_sub(1),
            Deliveries::Keep => before,
            Deliveries::Set(count) => count,
        };
        if let Some(group) = stream.group_mut(name) {
            group.assign(id, Pending::released(deliveries));
            released += 1;
        }
    }
    ctx.keyspace.note_format_needs(place);
    ctx.effects.dirty += released;
    reply.integer(released as i64);
    Ok(())
}

/// Redis publishes nothing. The event without a class wakes readers that are blocked with CLAIM.
fn release_events(events: &mut Events<'_, '_>) {
    events.emit(0, "xgroup-release", events.write.argv[1]);
}

#[rustfmt::skip]
pub(in crate::data::commands) const ROWS: &[DataRow] = &[
    Command::new("xnack", AtLeast(7), WRITE | FAST, "Releases pending entries for other consumers to claim.")
        .acl(acl::STREAM).keys(&[KeySpec::at(1, RW | UPDATE)])
        .docs(DocGroup::Stream, "8.8.0", "O(1)")
        .args("key:key group mode(SILENT|FAIL|FATAL) IDS=ids(numids:int id...) [RETRYCOUNT=count:int] [FORCE]")
        .data(xnack).notify(Notify::Custom(release_events)),
];
