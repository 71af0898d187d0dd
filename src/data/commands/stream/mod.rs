//! Basic stream commands: XADD, XTRIM, XDEL, XLEN and XSETID.

pub(crate) mod claims;
pub(crate) mod delete;
pub(crate) mod groups;
pub(crate) mod idempotence;
pub(crate) mod ids;
pub(crate) mod info;
pub(crate) mod pending;
pub(crate) mod range;
pub(crate) mod read;
pub(crate) mod release;
pub(crate) mod trim;

use super::args::{int, is, owned};
use super::effects::Note;
use super::notify::{Events, Notify, class};
use super::{CommandContext, CommandError, CommandResult, DataRow, Propagate};
use crate::base::resp::Writer;
use crate::base::resp::command::prelude::*;
use crate::data::store::{Stream, StreamId};
use idempotence::{Message, expire_some_records};
use ids::{reply_id, strict};
use trim::{EXPLICIT_ID, NO_DELETED_ID, Options, exact_trim_args, trim_and_propagate};

/// Redis rejects entries larger than 1 GiB.
const ENTRY_BYTES_MAX: usize = 1 << 30;
const NOT_ABOVE: &str = "ERR The ID specified in XADD is equal or smaller than the target stream top item";

/// Chooses the ID of a new entry.
fn choose_id(
    requested: Option<(u64, Option<u64>)>,
    last: StreamId,
    now_ms: u64,
) -> Result<StreamId, CommandError> {
    let id = match requested {
        None if now_ms > last.ms => Some(StreamId::new(now_ms, 0)),
        None => last.next(),
        Some((ms, Some(seq))) => Some(StreamId::new(ms, seq)),
        Some((ms, None)) if ms == last.ms => last.seq.checked_add(1).map(|seq| StreamId::new(ms, seq)),
        Some((ms, None)) => Some(StreamId::new(ms, 0)),
    };
    id.filter(|&id| id > last).ok_or(NOT_ABOVE.into())
}

fn xadd(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let limits = ctx.keyspace.limits().stream_node;
    let options = Options::parse(argv, true, ctx.keep_expired, limits.entries)?;
    if options.idempotence.is_some() && options.id.is_some() && !ctx.obeys {
        return Err(EXPLICIT_ID.into());
    }
    let fields = argv.get(options.id_at + 1..).unwrap_or(&[]);
    if fields.is_empty() || !fields.len().is_multiple_of(2) {
        return Err(CommandError::Arity("xadd".into()));
    }
    if options.id == Some((0, Some(0))) {
        return Err("ERR The ID specified in XADD must be greater than 0-0".into());
    }
    let now_ms = ctx.now_ms();
    let place = ctx.place(argv[1]);
    let last = match ctx.stream_at(place)? {
        Some(stream) => stream.last_id(),
        None if options.only_existing => {
            reply.null();
            return Ok(());
        }
        None => StreamId::ZERO,
    };
    let message = options.idempotence.map(|option| option.message(fields));
    if let Some(message) = &message {
        let requested = options.id.and_then(|(ms, seq)| Some(StreamId::new(ms, seq?)));
        if let Some(original) = message.original(ctx, place, requested)? {
            message.count_duplicate(ctx, place, argv[1], original)?;
            reply_id(reply, original);
            return Ok(());
        }
    }
    if last == StreamId::MAX {
        return Err("ERR The stream has exhausted the last possible ID, unable to add more items".into());
    }
    let id = choose_id(options.id, last, now_ms)?;
    if fields.iter().map(|arg| arg.len()).sum::<usize>() > ENTRY_BYTES_MAX {
        return Err("ERR Elements are too large to be stored".into());
    }
    let (stream, _) = ctx.make_stream_at(place, argv[1])?;
    stream.push(id, fields, limits);
    if message.is_some() || options.references.is_some() {
        reply_id(reply, id);
        return finish_extended_xadd(ctx, argv, &options, message, id);
    }
    // Propagate the generated ID and the exact result of trimming.
    let mut command = owned(&[argv[0], argv[1]]);
    if let Some(trim) = options.trim {
        let removed = stream.trim(trim);
        command.extend(exact_trim_args(trim, stream));
        if removed > 0 && ctx.effects.noting {
            ctx.effects.notes.push(Note::Trimmed(argv[1].into()));
        }
    }
    ctx.effects.dirty += 1;
    if options.id.is_none_or(|(_, seq)| seq.is_none()) || options.trim.is_some_and(|trim| trim.approximate) {
        command.push(id.to_string().into_bytes());
        command.extend(owned(fields));
        ctx.effects.rewrite(command);
    }
    reply_id(reply, id);
    Ok(())
}

/// Records and trims after an XADD with options that Redis 7.0 lacks. Each step is propagated as its own command.
fn finish_extended_xadd(
    ctx: &mut CommandContext<'_>,
    argv: &[&[u8]],
    options: &Options<'_>,
    message: Option<Message<'_>>,
    id: StreamId,
) -> CommandResult {
    let key = argv[1];
    let place = ctx.place_again(key);
    let mut command = owned(&[argv[0], key, id.to_string().as_bytes()]);
    command.extend(owned(&argv[options.id_at + 1..]));
    let mut commands = vec![command];
    if let Some(message) = message {
        expire_some_records(ctx, place)?;
        message.record(ctx, place, key, id, &mut commands)?;
    }
    if let (Some(trim), Some(stream)) = (options.trim, ctx.change_stream(place)?)
        && trim_and_propagate(stream, key, trim, options.references, &mut commands) > 0
        && ctx.effects.noting
    {
        ctx.effects.notes.push(Note::Trimmed(key.into()));
    }
    ctx.effects.dirty += 1;
    ctx.effects.propagate = Propagate::Rewritten(commands);
    Ok(())
}

fn xtrim(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let node_entries = ctx.keyspace.limits().stream_node.entries;
    let options = Options::parse(argv, false, ctx.keep_expired, node_entries)?;
    let place = ctx.place(argv[1]);
    let (Some(stream), Some(trim)) = (ctx.change_stream(place)?, options.trim) else {
        reply.integer(0);
        return Ok(());
    };
    if options.references.is_some() {
        let mut commands = Vec::new();
        let removed = trim_and_propagate(stream, argv[1], trim, options.references, &mut commands);
        ctx.effects.dirty += removed;
        ctx.effects.propagate = Propagate::Rewritten(commands);
        reply.integer(removed as i64);
        return Ok(());
    }
    let removed = stream.trim(trim);
    if removed > 0 {
        let mut command = owned(&[argv[0], argv[1]]);
        command.extend(exact_trim_args(trim, stream));
        ctx.effects.dirty += removed;
        if trim.approximate {
            ctx.effects.rewrite(command);
        }
    }
    reply.integer(removed as i64);
    Ok(())
}

fn xdel(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let place = ctx.place(argv[1]);
    if ctx.stream_at(place)?.is_none() {
        reply.integer(0);
        return Ok(());
    }
    let ids = argv[2..].iter().map(|arg| strict(arg)).collect::<Result<Vec<_>, _>>()?;
    let Some(stream) = ctx.change_stream(place)? else { return Ok(()) };
    let removed = ids.into_iter().filter(|&id| stream.delete(id)).count();
    ctx.effects.dirty += removed as u64;
    reply.integer(removed as i64);
    Ok(())
}

fn xlen(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let len = ctx.read_stream(argv[1])?.map_or(0, Stream::len);
    reply.integer(len as i64);
    Ok(())
}

fn xsetid(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let id = strict(argv[2])?;
    let (mut added, mut max_deleted) = (None, StreamId::ZERO);
    let mut resets_max_deleted = false;
    for pair in argv[3..].chunks(2) {
        let &[name, value] = pair else { return Err(CommandError::Syntax) };
        if is(name, "entriesadded") {
            let count = int(value)?;
            added = Some(u64::try_from(count).map_err(|_| "ERR entries_added must be positive")?);
        } else if is(name, "maxdeletedid") {
            max_deleted = strict(value)?;
            resets_max_deleted = value == NO_DELETED_ID;
            if id < max_deleted {
                return Err(
                    "ERR The ID specified in XSETID is smaller than the provided max_deleted_entry_id".into(),
                );
            }
        } else {
            return Err(CommandError::Syntax);
        }
    }
    let place = ctx.place(argv[1]);
    let stream = ctx.stream_at(place)?.ok_or(CommandError::NoSuchKey)?;
    let mut marks = stream.marks();
    if reply.has_latest_forms() && !ctx.obeys && id < marks.max_deleted_id {
        return Err("ERR The ID specified in XSETID is smaller than current max_deleted_entry_id".into());
    }
    if !stream.is_empty() {
        if stream.newest().is_some_and(|newest| id < newest.id) {
            return Err("ERR The ID specified in XSETID is smaller than the target stream top item".into());
        }
        if added.is_some_and(|added| added < stream.len()) {
            return Err(
                "ERR The entries_added specified in XSETID is smaller than the target stream length".into()
            );
        }
    }
    marks.last_id = id;
    marks.entries_added = added.unwrap_or(marks.entries_added);
    if max_deleted != StreamId::ZERO || resets_max_deleted && ctx.obeys {
        marks.max_deleted_id = max_deleted;
    } else if resets_max_deleted {
        // From a client it is an ordinary zero, and a replica must take it as one too.
        let args = argv[2..].iter().map(|&arg| if arg == NO_DELETED_ID { b"0-0" } else { arg });
        ctx.effects.rewrite(argv[..2].iter().copied().chain(args).map(<[u8]>::to_vec).collect());
    }
    if let Some(stream) = ctx.change_stream(place)? {
        stream.set_marks(marks);
    }
    ctx.effects.dirty += 1;
    reply.ok();
    Ok(())
}

fn xadd_events(events: &mut Events<'_, '_>) {
    if events.propagated().is_some_and(Message::is_duplicate_command) {
        return;
    }
    let key = events.write.argv[1];
    events.emit(class::STREAM, "xadd", key);
    if events.write.effects.notes.iter().any(|note| matches!(note, Note::Trimmed(_))) {
        events.emit(class::STREAM, "xtrim", key);
    }
}

#[rustfmt::skip]
pub(super) const ROWS: &[DataRow] = &[
    Command::new("xadd", AtLeast(5), WRITE | DENYOOM | FAST, "Adds an entry to a stream.")
        .acl(acl::STREAM).keys(&[KeySpec::at(1, RW | UPDATE)])
        .docs(DocGroup::Stream, "5.0.0", "O(1)")
        .args("key:key [NOMKSTREAM@6.2.0] [condition@8.2.0(KEEPREF|DELREF|ACKED)] \
               [idmp@8.6.0(IDMPAUTO=pid|IDMP=idmp(pid iid))] [trim(strategy(MAXLEN|MINID@6.2.0) [operator(==equal:token|\
               ~=approximately:token)] threshold [LIMIT=count:int@6.2.0])] id_or_auto(*=auto_id:token|\
               id) field_value(field value)...")
        .tips("nondeterministic_output")
        .history(&[("6.2.0", "`NOMKSTREAM`, `MINID`, `LIMIT`."), ("7.0.0", "Ids as `<ms>-*`."),
            ("8.2.0", "`KEEPREF`, `DELREF`, `ACKED`."), ("8.6.0", "`IDMP`, `IDMPAUTO`.")])
        .data(xadd).notify(Notify::Custom(xadd_events)),
    Command::new("xtrim", AtLeast(4), WRITE, "Removes the oldest entries.")
        .acl(acl::STREAM).keys(&[KeySpec::at(1, RW | DELETE)])
        .docs(DocGroup::Stream, "5.0.0", "O(N)")
        .args("key:key trim(strategy(MAXLEN|MINID@6.2.0) [operator(==equal:token|\
               ~=approximately:token)] threshold [LIMIT=count:int@6.2.0] \
               [condition@8.2.0(KEEPREF|DELREF|ACKED)])")
        .tips("nondeterministic_output")
        .history(&[("6.2.0", "`MINID`, `LIMIT`."), ("8.2.0", "`KEEPREF`, `DELREF`, `ACKED`.")])
        .data(xtrim).notify(Notify::Key(class::STREAM, "xtrim")),
    Command::new("xdel", AtLeast(3), WRITE | FAST, "Deletes entries.")
        .acl(acl::STREAM).keys(&[KeySpec::at(1, RW | DELETE)])
        .docs(DocGroup::Stream, "5.0.0", "O(1)").args("key:key id...")
        .data(xdel).notify(Notify::Key(class::STREAM, "xdel")),
    Command::new("xlen", Exactly(2), READONLY | FAST, "Returns the number of entries.")
        .acl(acl::STREAM).keys(&[KeySpec::at(1, RO)])
        .docs(DocGroup::Stream, "5.0.0", "O(1)").args("key:key")
        .data(xlen),
    Command::new("xsetid", AtLeast(3), WRITE | DENYOOM | FAST, "Sets the last id.")
        .acl(acl::STREAM).keys(&[KeySpec::at(1, RW | UPDATE)])
        .docs(DocGroup::Stream, "5.0.0", "O(1)")
        .args("key:key last-id [ENTRIESADDED=entries_added:int@7.0.0] \
               [MAXDELETEDID=max_deleted_entry_id@7.0.0]")
        .history(&[("7.0.0", "`entries_added`, `max_deleted_entry_id`.")])
        .data(xsetid).notify(Notify::Key(class::STREAM, "xsetid")),
];
