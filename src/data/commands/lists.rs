//! List commands that push, pop and move. The server's blocking variants reuse [`pop`] and [`move_item`].

use super::args::{at_least, count, int, is, owned, span};
use super::notify::{Events, Notify, class};
use super::{CommandContext, CommandError, CommandResult, DataRow};
use crate::base::resp::Writer;
use crate::base::resp::command::prelude::*;
use crate::data::store::{List, SmallBytes};

/// An end of a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Side {
    Left,
    Right,
}

impl Side {
    pub(crate) fn parse(arg: &[u8]) -> Result<Side, CommandError> {
        if is(arg, "left") {
            Ok(Side::Left)
        } else if is(arg, "right") {
            Ok(Side::Right)
        } else {
            Err(CommandError::Syntax)
        }
    }

    fn push(self, list: &mut List, item: &[u8]) {
        match self {
            Side::Left => list.push_front(item),
            Side::Right => list.push_back(item),
        }
    }

    fn pop(self, list: &mut List) -> Option<SmallBytes> {
        match self {
            Side::Left => list.pop_front(),
            Side::Right => list.pop_back(),
        }
    }
}

/// Pops up to `count` items. Returns `None` if the key does not exist.
pub(crate) fn pop(
    ctx: &mut CommandContext<'_>,
    key: &[u8],
    side: Side,
    count: usize,
) -> Result<Option<Vec<SmallBytes>>, CommandError> {
    let place = ctx.place(key);
    if count == 0 {
        return Ok(ctx.list_at(place)?.map(|_| Vec::new()));
    }
    let Some(list) = ctx.change_list(place)? else { return Ok(None) };
    let items: Vec<SmallBytes> = (0..count.min(list.len())).filter_map(|_| side.pop(list)).collect();
    ctx.delete_if_empty(place);
    ctx.effects.dirty += items.len() as u64;
    Ok(Some(items))
}

/// Moves one item to another list, or rotates the list if both keys are the same. Returns `None` if the
/// source does not exist.
pub(crate) fn move_item(
    ctx: &mut CommandContext<'_>,
    from: &[u8],
    to: &[u8],
    from_side: Side,
    to_side: Side,
) -> Result<Option<SmallBytes>, CommandError> {
    let source = ctx.place(from);
    if ctx.list_at(source)?.is_none() {
        return Ok(None);
    }
    let target = ctx.place(to);
    ctx.list_at(target)?;
    // Looking up the target may have removed an expired key, which invalidates the source's place.
    let source = ctx.place_again(from);
    let Some(item) = ctx.change_list(source)?.and_then(|list| from_side.pop(list)) else { return Ok(None) };
    if from == to {
        if let Some(list) = ctx.change_list(source)? {
            to_side.push(list, &item);
        }
    } else {
        ctx.delete_if_empty(source);
        let (list, _) = ctx.make_list_at(ctx.place_again(to), to)?;
        to_side.push(list, &item);
    }
    ctx.effects.dirty += 1;
    Ok(Some(item))
}

fn push(
    ctx: &mut CommandContext<'_>,
    argv: &[&[u8]],
    reply: &mut Writer<'_>,
    side: Side,
    only_existing: bool,
) -> CommandResult {
    let place = ctx.place(argv[1]);
    if only_existing && ctx.list_at(place)?.is_none() {
        reply.integer(0);
        return Ok(());
    }
    let (list, _) = ctx.make_list_at(place, argv[1])?;
    for item in &argv[2..] {
        side.push(list, item);
    }
    let len = list.len();
    ctx.effects.dirty += argv.len() as u64 - 2;
    reply.integer(len as i64);
    Ok(())
}

fn lpush(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    push(ctx, argv, reply, Side::Left, false)
}

fn rpush(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    push(ctx, argv, reply, Side::Right, false)
}

fn lpushx(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    push(ctx, argv, reply, Side::Left, true)
}

fn rpushx(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    push(ctx, argv, reply, Side::Right, true)
}

fn pop_command(
    ctx: &mut CommandContext<'_>,
    argv: &[&[u8]],
    reply: &mut Writer<'_>,
    side: Side,
) -> CommandResult {
    if argv.len() > 3 {
        let name = String::from_utf8_lossy(argv[0]).to_ascii_lowercase();
        return Err(CommandError::Arity(name));
    }
    let wanted = argv.get(2).map(|arg| count(arg)).transpose()?;
    let Some(wanted) = wanted else {
        let place = ctx.place(argv[1]);
        let Some(list) = ctx.change_list(place)? else {
            reply.null();
            return Ok(());
        };
        list.pop_with(side == Side::Right, |item| reply.bulk(item));
        ctx.delete_if_empty(place);
        ctx.effects.dirty += 1;
        return Ok(());
    };
    match pop(ctx, argv[1], side, wanted)? {
        None => reply.null_array(),
        Some(items) => {
            reply.array(items.len());
            items.iter().for_each(|item| reply.bulk(item));
        }
    }
    Ok(())
}

fn lpop(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    pop_command(ctx, argv, reply, Side::Left)
}

fn rpop(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    pop_command(ctx, argv, reply, Side::Right)
}

fn reply_item(reply: &mut Writer<'_>, item: Option<SmallBytes>) {
    match item {
        Some(item) => reply.bulk(&item),
        None => reply.null(),
    }
}

fn lmove(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let (from_side, to_side) = (Side::parse(argv[3])?, Side::parse(argv[4])?);
    let item = move_item(ctx, argv[1], argv[2], from_side, to_side)?;
    reply_item(reply, item);
    Ok(())
}

fn rpoplpush(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let item = move_item(ctx, argv[1], argv[2], Side::Right, Side::Left)?;
    reply_item(reply, item);
    Ok(())
}

/// Arguments of LMPOP and ZMPOP.
pub(crate) struct MultiPop<'a, S> {
    pub keys: &'a [&'a [u8]],
    pub side: S,
    pub count: usize,
}

impl<'a, S> MultiPop<'a, S> {
    /// Parses the arguments starting at `numkeys`.
    pub(crate) fn parse(
        args: &'a [&'a [u8]],
        parse_side: fn(&[u8]) -> Result<S, CommandError>,
    ) -> Result<Self, CommandError> {
        let keys = at_least(args[0], 1, "ERR numkeys should be greater than 0")?;
        let at = keys.checked_add(1).filter(|&at| at < args.len()).ok_or(CommandError::Syntax)?;
        let side = parse_side(args[at])?;
        let mut wanted = None;
        for pair in args[at + 1..].chunks(2) {
            wanted = match pair {
                [name, count] if is(name, "count") && wanted.is_none() => {
                    Some(at_least(count, 1, "ERR count should be greater than 0")?)
                }
                _ => return Err(CommandError::Syntax),
            };
        }
        Ok(MultiPop { keys: &args[1..at], side, count: wanted.unwrap_or(1) })
    }
}

fn lmpop(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let MultiPop { keys, side, count } = MultiPop::parse(&argv[1..], Side::parse)?;
    for key in keys {
        let Some(items) = pop(ctx, key, side, count)? else { continue };
        reply.array(2);
        reply.bulk(key);
        reply.array(items.len());
        items.iter().for_each(|item| reply.bulk(item));
        let command: &[u8] = if side == Side::Left { b"LPOP" } else { b"RPOP" };
        ctx.effects.rewrite(owned(&[command, key, items.len().to_string().as_bytes()]));
        return Ok(());
    }
    reply.null_array();
    Ok(())
}

fn llen(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let len = ctx.read_list(argv[1])?.map_or(0, List::len);
    reply.integer(len as i64);
    Ok(())
}

fn lrange(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let (start, stop) = (int(argv[2])?, int(argv[3])?);
    let Some(list) = ctx.read_list(argv[1])? else {
        reply.array(0);
        return Ok(());
    };
    let range = span(start, stop, list.len());
    reply.array(range.len());
    reply.bulks(|bulks| list.visit(range.start, range.len(), |item| bulks.push(item)));
    Ok(())
}

fn ltrim(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let (start, stop) = (int(argv[2])?, int(argv[3])?);
    let place = ctx.place(argv[1]);
    if let Some(list) = ctx.change_list(place)? {
        let range = span(start, stop, list.len());
        let before = list.len();
        list.keep(range.start, range.end);
        // Counts as a change even if nothing was removed, as in Redis.
        let removed = (before - list.len()).max(1);
        ctx.effects.dirty += removed as u64;
        ctx.delete_if_empty(place);
    }
    reply.ok();
    Ok(())
}

/// Also serves RPOPLPUSH, which has no side arguments.
fn lmove_events(events: &mut Events<'_, '_>) {
    let argv = events.write.argv;
    let is_left = |at: usize, default| argv.get(at).map_or(default, |arg| is(arg, "left"));
    events.emit(class::LIST, if is_left(4, true) { "lpush" } else { "rpush" }, argv[2]);
    events.emit_and_del_if_empty(class::LIST, if is_left(3, false) { "lpop" } else { "rpop" }, argv[1]);
}

#[rustfmt::skip]
pub(super) const ROWS: &[DataRow] = &[
    Command::new("lpush", AtLeast(3), WRITE | DENYOOM | FAST, "Prepends elements to a list.")
        .acl(acl::LIST).keys(&[KeySpec::at(1, RW | INSERT)])
        .docs(DocGroup::List, "1.0.0", "O(1)").args("key:key element...")
        .history(&[("2.4.0", "Several `element`.")])
        .data(lpush).notify(Notify::Key(class::LIST, "lpush")),
    Command::new("rpush", AtLeast(3), WRITE | DENYOOM | FAST, "Appends elements to a list.")
        .acl(acl::LIST).keys(&[KeySpec::at(1, RW | INSERT)])
        .docs(DocGroup::List, "1.0.0", "O(1)").args("key:key element...")
        .history(&[("2.4.0", "Several `element`.")])
        .data(rpush).notify(Notify::Key(class::LIST, "rpush")),
    Command::new("lpushx", AtLeast(3), WRITE | DENYOOM | FAST, "Prepends elements to an existing list.")
        .acl(acl::LIST).keys(&[KeySpec::at(1, RW | INSERT)])
        .docs(DocGroup::List, "2.2.0", "O(1)").args("key:key element...")
        .history(&[("4.0.0", "Several `element`.")])
        .data(lpushx).notify(Notify::Key(class::LIST, "lpush")),
    Command::new("rpushx", AtLeast(3), WRITE | DENYOOM | FAST, "Appends elements to an existing list.")
        .acl(acl::LIST).keys(&[KeySpec::at(1, RW | INSERT)])
        .docs(DocGroup::List, "2.2.0", "O(1)").args("key:key element...")
        .history(&[("4.0.0", "Several `element`.")])
        .data(rpushx).notify(Notify::Key(class::LIST, "rpush")),
    Command::new("lpop", AtLeast(2), WRITE | FAST, "Removes and returns the first elements.")
        .acl(acl::LIST).keys(&[KeySpec::at(1, RW | ACCESS | DELETE)])
        .docs(DocGroup::List, "1.0.0", "O(N)").args("key:key [count:int@6.2.0]")
        .history(&[("6.2.0", "`count`.")])
        .data(lpop).notify(Notify::Key(class::LIST, "lpop")),
    Command::new("rpop", AtLeast(2), WRITE | FAST, "Removes and returns the last elements.")
        .acl(acl::LIST).keys(&[KeySpec::at(1, RW | ACCESS | DELETE)])
        .docs(DocGroup::List, "1.0.0", "O(N)").args("key:key [count:int@6.2.0]")
        .history(&[("6.2.0", "`count`.")])
        .data(rpop).notify(Notify::Key(class::LIST, "rpop")),
    Command::new("lmove", Exactly(5), WRITE | DENYOOM, "Moves an item to another list.")
        .acl(acl::LIST).keys(&[KeySpec::at(1, RW | ACCESS | DELETE), KeySpec::at(2, RW | INSERT)])
        .docs(DocGroup::List, "6.2.0", "O(1)")
        .args("source:key destination:key1 wherefrom(LEFT|RIGHT) whereto(LEFT|RIGHT)")
        .data(lmove).notify(Notify::Custom(lmove_events)),
    Command::new("rpoplpush", Exactly(3), WRITE | DENYOOM, "Moves the last item to another list.")
        .acl(acl::LIST).keys(&[KeySpec::at(1, RW | ACCESS | DELETE), KeySpec::at(2, RW | INSERT)])
        .docs(DocGroup::List, "1.2.0", "O(1)").args("source:key destination:key1")
        .deprecated("6.2.0", "`LMOVE` with the `RIGHT` and `LEFT` arguments")
        .data(rpoplpush).notify(Notify::Custom(lmove_events)),
    Command::new("lmpop", AtLeast(4), WRITE, "Pops elements from the first non-empty list.")
        .acl(acl::LIST).keys(&[KeySpec::counted(1, RW | ACCESS | DELETE)])
        .docs(DocGroup::List, "7.0.0", "O(N+M)")
        .args("numkeys:int key:key... where(LEFT|RIGHT) [COUNT=count:int]")
        .data(lmpop).notify(Notify::AsPropagated),
    Command::new("llen", Exactly(2), READONLY | FAST, "Returns the length of a list.")
        .acl(acl::LIST).keys(&[KeySpec::at(1, RO)])
        .docs(DocGroup::List, "1.0.0", "O(1)").args("key:key")
        .data(llen),
    Command::new("lrange", Exactly(4), READONLY, "Returns a range of a list.")
        .acl(acl::LIST).keys(&[KeySpec::at(1, RO | ACCESS)])
        .docs(DocGroup::List, "1.0.0", "O(S+N)").args("key:key start:int stop:int")
        .data(lrange),
    Command::new("ltrim", Exactly(4), WRITE, "Trims a list to a range.")
        .acl(acl::LIST).keys(&[KeySpec::at(1, RW | DELETE)])
        .docs(DocGroup::List, "1.0.0", "O(N)").args("key:key start:int stop:int")
        .data(ltrim).notify(Notify::Key(class::LIST, "ltrim")),
];
