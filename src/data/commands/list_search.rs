//! List commands that access elements by index or by value.

use super::args::{int, is};
use super::notify::{Notify, class};
use super::{CommandContext, CommandError, CommandResult, DataRow};
use crate::base::resp::Writer;
use crate::base::resp::command::prelude::*;
use crate::base::stdx::number::parse_i64;
use crate::data::store::ElementBytes;

/// Resolves an index. Negative indexes count from the end.
fn resolve(index: i64, len: usize) -> Option<usize> {
    let index = if index < 0 { index.checked_add(len as i64)? } else { index };
    usize::try_from(index).ok().filter(|&index| index < len)
}

fn lindex(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let item = match ctx.read_list(argv[1])? {
        None => None,
        Some(list) => resolve(int(argv[2])?, list.len()).and_then(|index| list.get(index)),
    };
    match item {
        Some(item) => reply.bulk(&item),
        None => reply.null(),
    }
    Ok(())
}

fn lset(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let place = ctx.place(argv[1]);
    let len = ctx.list_at(place)?.ok_or(CommandError::NoSuchKey)?.len();
    let index = resolve(int(argv[2])?, len).ok_or(CommandError::IndexOutOfRange)?;
    if let Some(list) = ctx.change_list(place)? {
        list.set(index, argv[3]);
    }
    ctx.effects.dirty += 1;
    reply.ok();
    Ok(())
}

fn linsert(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let after = if is(argv[2], "after") {
        1
    } else if is(argv[2], "before") {
        0
    } else {
        return Err(CommandError::Syntax);
    };
    let place = ctx.place(argv[1]);
    let Some(list) = ctx.list_at(place)? else {
        reply.integer(0);
        return Ok(());
    };
    let (pivot, len) = (list.position(argv[3]), list.len());
    let Some(pivot) = pivot else {
        reply.integer(-1);
        return Ok(());
    };
    if let Some(list) = ctx.change_list(place)? {
        list.insert(pivot + after, argv[4]);
    }
    ctx.effects.dirty += 1;
    reply.integer(len as i64 + 1);
    Ok(())
}

fn lrem(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    // A Redis 7.0 master may send what current servers refuse.
    let count = super::args::signed_count(argv[2], reply.has_latest_forms() && !ctx.obeys)?;
    let limit = if count == 0 { usize::MAX } else { count.unsigned_abs() as usize };
    let place = ctx.place(argv[1]);
    let removed = ctx.change_list(place)?.map_or(0, |list| list.remove_equal(argv[3], limit, count < 0));
    ctx.delete_if_empty(place);
    ctx.effects.dirty += removed as u64;
    reply.integer(removed as i64);
    Ok(())
}

fn lpos(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let (mut rank, mut count, mut max_len) = (1i64, None, 0usize);
    let not_negative = |arg: &[u8], error: &'static str| -> Result<usize, CommandError> {
        let value = parse_i64(arg).filter(|&value| value >= 0).ok_or(error)?;
        Ok(value as usize)
    };
    for pair in argv[3..].chunks(2) {
        let &[name, value] = pair else { return Err(CommandError::Syntax) };
        if is(name, "rank") {
            rank = super::args::signed_count(value, reply.has_latest_forms())?;
            if rank == 0 {
                return Err(
                    "ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... \
                            or use negative to start from the end of the list"
                        .into(),
                );
            }
        } else if is(name, "count") {
            count = Some(not_negative(value, "ERR COUNT can't be negative")?);
        } else if is(name, "maxlen") {
            max_len = not_negative(value, "ERR MAXLEN can't be negative")?;
        } else {
            return Err(CommandError::Syntax);
        }
    }
    let Some(list) = ctx.read_list(argv[1])? else {
        match count {
            Some(_) => reply.array(0),
            None => reply.null(),
        }
        return Ok(());
    };
    // `i64::MIN` cannot be negated. Redis skips no matches for it.
    let skip = rank.checked_abs().map_or(0, |rank| rank as usize - 1);
    let wanted = match count {
        None => 1,
        Some(0) => usize::MAX,
        Some(count) => count,
    };
    let looked_at = if max_len == 0 { usize::MAX } else { max_len };
    let hit = |(index, item): (usize, ElementBytes<'_>)| (item.as_slice() == argv[2]).then_some(index);
    let found: Vec<usize> = if rank > 0 {
        list.iter().enumerate().take(looked_at).filter_map(hit).skip(skip).take(wanted).collect()
    } else {
        let last = list.len() - 1;
        let back = list.iter_back().enumerate().take(looked_at).filter_map(hit);
        back.skip(skip).take(wanted).map(|index| last - index).collect()
    };
    match (count, found.first()) {
        (None, Some(&index)) => reply.integer(index as i64),
        (None, None) => reply.null(),
        (Some(_), _) => {
            reply.array(found.len());
            found.iter().for_each(|&index| reply.integer(index as i64));
        }
    }
    Ok(())
}

#[rustfmt::skip]
pub(super) const ROWS: &[DataRow] = &[
    Command::new("lindex", Exactly(3), READONLY, "Returns the element at an index.")
        .acl(acl::LIST).keys(&[KeySpec::at(1, RO | ACCESS)])
        .docs(DocGroup::List, "1.0.0", "O(N)").args("key:key index:int")
        .data(lindex),
    Command::new("lset", Exactly(4), WRITE | DENYOOM, "Sets the item at an index.")
        .acl(acl::LIST).keys(&[KeySpec::at(1, RW | UPDATE)])
        .docs(DocGroup::List, "1.0.0", "O(N)").args("key:key index:int element")
        .data(lset).notify(Notify::Key(class::LIST, "lset")),
    Command::new("linsert", Exactly(5), WRITE | DENYOOM, "Inserts an element before or after another.")
        .acl(acl::LIST).keys(&[KeySpec::at(1, RW | INSERT)])
        .docs(DocGroup::List, "2.2.0", "O(N)").args("key:key where(BEFORE|AFTER) pivot element")
        .data(linsert).notify(Notify::Key(class::LIST, "linsert")),
    Command::new("lrem", Exactly(4), WRITE, "Removes elements equal to a value.")
        .acl(acl::LIST).keys(&[KeySpec::at(1, RW | DELETE)])
        .docs(DocGroup::List, "1.0.0", "O(N+M)").args("key:key count:int element")
        .data(lrem).notify(Notify::Key(class::LIST, "lrem")),
    Command::new("lpos", AtLeast(3), READONLY, "Returns the indexes of matching elements.")
        .acl(acl::LIST).keys(&[KeySpec::at(1, RO | ACCESS)])
        .docs(DocGroup::List, "6.0.6", "O(N)")
        .args("key:key element [RANK=rank:int] [COUNT=num-matches:int] [MAXLEN=len:int]")
        .data(lpos),
];
