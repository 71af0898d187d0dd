//! XGROUP: consumer groups and their consumers.

use super::ids::{strict, subcommand_syntax};
use crate::base::resp::Writer;
use crate::base::resp::command::prelude::*;
use crate::data::commands::args::{check_subcommand, int, is};
use crate::data::commands::effects::Note;
use crate::data::commands::notify::{Events, Notify, class};
use crate::data::commands::{CommandContext, CommandError, CommandResult, DataRow};
use crate::data::store::stream::group::Group;
use crate::data::store::{Stream, StreamId};

const NO_KEY: &str = "ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use \
    the MKSTREAM option to create an empty stream automatically.";

/// Builds the XGROUP SETID that propagates a group's read position.
pub(crate) fn setid_args(key: &[u8], name: &[u8], group: &Group) -> Vec<Vec<u8>> {
    let read = group.entries_read.map_or("-1".to_owned(), |read| read.to_string());
    let id = group.last_id.to_string();
    crate::data::commands::args::owned(&[
        b"XGROUP",
        b"SETID",
        key,
        name,
        id.as_bytes(),
        b"ENTRIESREAD",
        read.as_bytes(),
    ])
}

pub(in crate::data::commands) fn create_consumer_args(
    key: &[u8],
    group: &[u8],
    consumer: &[u8],
) -> Vec<Vec<u8>> {
    crate::data::commands::args::owned(&[b"XGROUP", b"CREATECONSUMER", key, group, consumer])
}

/// Parses the options after the ID: MKSTREAM and ENTRIESREAD.
fn options(argv: &[&[u8]]) -> Result<(bool, Option<u64>), CommandError> {
    let (creates, sets) = (is(argv[1], "create"), is(argv[1], "setid"));
    let (mut mkstream, mut read) = (false, None);
    let mut at = 5;
    while at < argv.len() {
        if creates && is(argv[at], "mkstream") {
            mkstream = true;
            at += 1;
        } else if (creates || sets) && is(argv[at], "entriesread") && at + 1 < argv.len() {
            read = match int(argv[at + 1])? {
                -1 => None,
                count => Some(
                    u64::try_from(count).map_err(|_| "ERR value for ENTRIESREAD must be positive or -1")?,
                ),
            };
            at += 2;
        } else {
            return Err(subcommand_syntax(argv));
        }
    }
    Ok((mkstream, read))
}

/// Parses an ID, where `$` means the last ID of the stream.
fn id(arg: &[u8], stream: Option<&Stream>) -> Result<StreamId, CommandError> {
    if arg == b"$" { Ok(stream.map_or(StreamId::ZERO, Stream::last_id)) } else { strict(arg) }
}

/// Records a CREATE or SETID. `capped_read` replaces the given ENTRIESREAD, because a replica may not cap it.
fn record_position(ctx: &mut CommandContext<'_>, argv: &[&[u8]], capped_read: Option<u64>) {
    ctx.effects.dirty += 1;
    let Some(read) = capped_read else { return };
    let mut command = crate::data::commands::args::owned(argv);
    for at in (6..argv.len()).filter(|&at| is(argv[at - 1], "entriesread")) {
        command[at] = read.to_string().into_bytes();
    }
    ctx.effects.rewrite(command);
}

fn xgroup(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    check_subcommand(argv, SUBCOMMANDS)?;
    if argv.len() == 2 {
        help::write(reply, "xgroup", SUBCOMMANDS);
        return Ok(());
    }
    let (mkstream, read) = options(argv)?;
    let (key, name) = (argv[2], argv[3]);
    let now_ms = ctx.now_ms();
    let place = ctx.place(key);
    let stream = ctx.stream_at(place)?;
    if stream.is_none() && !mkstream {
        return Err(NO_KEY.into());
    }
    let has_group = stream.is_some_and(|stream| stream.group(name).is_some());
    let needs_group = ["setid", "createconsumer", "delconsumer"].iter().any(|known| is(argv[1], known));
    if needs_group && !has_group {
        let (name, key) = (String::from_utf8_lossy(name), String::from_utf8_lossy(key));
        return Err(CommandError::Text(format!(
            "NOGROUP No such consumer group '{name}' for key name '{key}'"
        )));
    }
    // Current Redis does not let a group have read more entries than were ever added.
    let added = stream.map_or(0, Stream::entries_added);
    let is_capped = reply.has_latest_forms() && read.is_some_and(|read| read > added);
    let read = if is_capped { Some(added) } else { read };
    if is(argv[1], "create") && argv.len() <= 8 {
        let id = id(argv[4], stream)?;
        if has_group {
            return Err("BUSYGROUP Consumer Group name already exists".into());
        }
        let (stream, _) = ctx.make_stream_at(place, key)?;
        stream.add_group(name, Group::new(id, read));
        record_position(ctx, argv, is_capped.then_some(added));
        reply.ok();
        return Ok(());
    }
    if is(argv[1], "setid") && (argv.len() == 5 || argv.len() == 7) {
        let id = match argv[4] {
            b"-" | b"+" => super::ids::any(argv[4], 0)?,
            arg => id(arg, stream)?,
        };
        if let Some(group) = ctx.change_stream(place)?.and_then(|stream| stream.group_mut(name)) {
            (group.last_id, group.entries_read) = (id, read);
        }
        record_position(ctx, argv, is_capped.then_some(added));
        reply.ok();
        return Ok(());
    }
    if argv.len() > 5 || needs_group != (argv.len() == 5) {
        return Err(subcommand_syntax(argv));
    }
    let Some(stream) = ctx.change_stream(place)? else { return Err(NO_KEY.into()) };
    let (answer, changed) = if is(argv[1], "destroy") {
        let gone = stream.remove_group(name);
        (usize::from(gone), gone)
    } else {
        let Some(group) = stream.group_mut(name) else { return Err(subcommand_syntax(argv)) };
        if is(argv[1], "delconsumer") {
            let pending = group.remove_consumer(argv[4]);
            (pending.unwrap_or(0), pending.is_some())
        } else {
            let made = group.consumer_id(argv[4]).is_none() && group.meet(argv[4], now_ms).1;
            (usize::from(made), made)
        }
    };
    ctx.effects.dirty += u64::from(changed);
    reply.integer(answer as i64);
    Ok(())
}

fn xgroup_events(events: &mut Events<'_, '_>) {
    let names =
        ["xgroup-create", "xgroup-createconsumer", "xgroup-delconsumer", "xgroup-destroy", "xgroup-setid"];
    let [_, subcommand, key, ..] = *events.write.argv else { return };
    if let Some(name) = names.into_iter().find(|name| is(subcommand, &name["xgroup-".len()..])) {
        events.emit(class::STREAM, name, key);
    }
}

/// Reading or claiming changes a group, not the key. Only the creation of a consumer emits an event.
pub(in crate::data::commands) fn new_consumer_events(events: &mut Events<'_, '_>) {
    for note in &events.write.effects.notes {
        if let Note::Met(key) = note {
            events.emit(class::STREAM, "xgroup-createconsumer", key);
        }
    }
}

#[rustfmt::skip]
const SUBCOMMANDS: &[Command] = &[
    Command::new("xgroup|create", AtLeast(5), WRITE | DENYOOM,
        "Creates a consumer group. MKSTREAM also creates a missing stream.")
        .acl(acl::STREAM).keys(&[KeySpec::at(2, RW | INSERT)])
        .docs(DocGroup::Stream, "5.0.0", "O(1)")
        .args("key:key groupname id(id|$=new_id:token) [MKSTREAM] [ENTRIESREAD=entries_read:int]")
        .history(&[("7.0.0", "`entries_read`.")]),
    Command::new("xgroup|createconsumer", Exactly(5), WRITE | DENYOOM, "Adds a consumer to a group.")
        .acl(acl::STREAM).keys(&[KeySpec::at(2, RW | INSERT)])
        .docs(DocGroup::Stream, "6.2.0", "O(1)").args("key:key groupname consumername"),
    Command::new("xgroup|delconsumer", Exactly(5), WRITE, "Deletes a consumer and its pending entries.")
        .acl(acl::STREAM).keys(&[KeySpec::at(2, RW | DELETE)])
        .docs(DocGroup::Stream, "5.0.0", "O(1)").args("key:key groupname consumername"),
    Command::new("xgroup|destroy", Exactly(4), WRITE, "Deletes a consumer group.")
        .acl(acl::STREAM).keys(&[KeySpec::at(2, RW | DELETE)])
        .docs(DocGroup::Stream, "5.0.0", "O(N)").args("key:key groupname"),
    Command::new("xgroup|help", Exactly(2), LOADING | STALE, "Lists the subcommands.")
        .acl(acl::STREAM)
        .docs(DocGroup::Stream, "5.0.0", "O(1)"),
    Command::new("xgroup|setid", AtLeast(5), WRITE, "Sets the ID after which a group continues to read.")
        .acl(acl::STREAM).keys(&[KeySpec::at(2, RW | UPDATE)])
        .docs(DocGroup::Stream, "5.0.0", "O(1)")
        .args("key:key groupname id(id|$=new_id:token) [ENTRIESREAD=entries_read:int]")
        .history(&[("7.0.0", "`entries_read`.")]),
];

#[rustfmt::skip]
pub(in crate::data::commands) const ROWS: &[DataRow] = &[
    Command::new("xgroup", AtLeast(2), WRITE | DENYOOM, "Manages consumer groups.")
        .docs(DocGroup::Stream, "5.0.0", "Depends on the subcommand.")
        .subcommands(SUBCOMMANDS).data(xgroup).notify(Notify::Custom(xgroup_events)),
];
