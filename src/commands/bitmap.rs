//! Bitmap commands: SETBIT, GETBIT, BITCOUNT, BITPOS and BITOP.

use super::args::{int, is};
use super::notify::{Notify, class};
use super::{CommandContext, CommandError, CommandResult, DataRow};
use crate::resp::Writer;
use crate::resp::command::prelude::*;
use crate::stdx::bits;
use crate::stdx::number::parse_i64;
use crate::store::{Str, Value};
use std::ops::Range;

const BAD_OFFSET: &str = "ERR bit offset is not an integer or out of range";
/// Limit on spare capacity. As with Redis sds strings, capacity doubles up to this size and then grows by
/// this amount.
const SPARE_BYTES_MAX: usize = 1 << 20;

/// Parses a bit offset. If `width` is given, a `#` prefix multiplies the offset by it.
pub(super) fn offset(ctx: &CommandContext<'_>, arg: &[u8], width: Option<u32>) -> Result<u64, CommandError> {
    let (number, scale) = match (arg, width) {
        ([b'#', rest @ ..], Some(width)) => (rest, i64::from(width)),
        _ => (arg, 1),
    };
    let offset = parse_i64(number).and_then(|number| number.checked_mul(scale)).ok_or(BAD_OFFSET)?;
    let offset = u64::try_from(offset).map_err(|_| CommandError::from(BAD_OFFSET))?;
    if offset / 8 >= ctx.string_bytes_max as u64 {
        return Err(BAD_OFFSET.into());
    }
    Ok(offset)
}

/// Returns the string's bytes for in-place modification, creating or extending the string to hold bit `last`.
/// The flag is true if it was created or extended.
pub(super) fn bytes_to_change<'a>(
    ctx: &'a mut CommandContext<'_>,
    key: &[u8],
    last: u64,
) -> Result<(&'a mut Vec<u8>, bool), CommandError> {
    let needed = usize::try_from(last / 8).unwrap_or(usize::MAX).saturating_add(1);
    let mut place = ctx.place(key);
    let is_new = ctx.str_at(place)?.is_none();
    if is_new {
        place = ctx.keyspace.insert_at(place, key, Value::Str(Str::grown(vec![0; needed])), None);
        ctx.note_new(ctx.db, key);
    }
    // The key exists here, because a missing key was inserted above.
    let string = ctx.change_str(place)?.ok_or(CommandError::NoSuchKey)?;
    let bytes = string.make_raw();
    let grows = bytes.len() < needed;
    if grows {
        if bytes.capacity() <= needed {
            bytes.reserve_exact(needed - bytes.len() + needed.min(SPARE_BYTES_MAX));
        }
        bytes.resize(needed, 0);
    }
    Ok((bytes, is_new || grows))
}

fn setbit(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let offset = offset(ctx, argv[2], None)?;
    let on = match argv[3] {
        b"0" => false,
        b"1" => true,
        _ => return Err("ERR bit is not an integer or out of range".into()),
    };
    let (bytes, is_longer) = bytes_to_change(ctx, argv[1], offset)?;
    let was = bits::get(bytes, offset);
    bits::set(bytes, offset, on);
    ctx.effects.dirty += u64::from(is_longer || was != on);
    reply.integer(i64::from(was));
    Ok(())
}

fn getbit(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let offset = offset(ctx, argv[2], None)?;
    let string = ctx.read_str(argv[1])?;
    let on = string.is_some_and(|string| bits::get(string.bytes(&mut itoa::Buffer::new()), offset));
    reply.integer(i64::from(on));
    Ok(())
}

/// Parses BYTE or BIT into the number of bits per range unit.
fn unit_bits(arg: Option<&&[u8]>) -> Result<i64, CommandError> {
    match arg {
        None => Ok(8),
        Some(arg) if is(arg, "byte") => Ok(8),
        Some(arg) if is(arg, "bit") => Ok(1),
        Some(_) => Err(CommandError::Syntax),
    }
}

/// Converts an inclusive range in units of `step` bits to a bit range. Negative indexes count from the end.
fn span(start: i64, stop: i64, step: i64, bytes: usize) -> Range<u64> {
    let total = bytes as i64 * 8 / step;
    let from_end = |at: i64| if at < 0 { (total.saturating_add(at)).max(0) } else { at };
    let (start, stop) = (from_end(start), from_end(stop).min(total - 1));
    if start > stop { 0..0 } else { (start * step) as u64..((stop + 1) * step) as u64 }
}

fn bitcount(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let Some(string) = ctx.read_str(argv[1])? else {
        reply.integer(0);
        return Ok(());
    };
    let mut scratch = itoa::Buffer::new();
    let bytes = string.bytes(&mut scratch);
    let range = match &argv[2..] {
        [] => 0..bytes.len() as u64 * 8,
        [start, stop, rest @ ..] if rest.len() <= 1 => {
            let (start, stop) = (int(start)?, int(stop)?);
            // Redis quirk: this range counts as empty before the unit argument is validated.
            if start < 0 && stop < 0 && start > stop {
                0..0
            } else {
                span(start, stop, unit_bits(rest.first())?, bytes.len())
            }
        }
        _ => return Err(CommandError::Syntax),
    };
    reply.integer(bits::count(bytes, range) as i64);
    Ok(())
}

fn bitpos(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let bit = match int(argv[2])? {
        0 => false,
        1 => true,
        _ => return Err("ERR The bit argument must be 1 or 0.".into()),
    };
    let Some(string) = ctx.read_str(argv[1])? else {
        // A missing key is treated as an infinite run of zeros.
        reply.integer(if bit { -1 } else { 0 });
        return Ok(());
    };
    let mut scratch = itoa::Buffer::new();
    let bytes = string.bytes(&mut scratch);
    let (range, has_end) = match &argv[3..] {
        [] => (span(0, -1, 8, bytes.len()), false),
        [start] => (span(int(start)?, -1, 8, bytes.len()), false),
        [start, stop, rest @ ..] if rest.len() <= 1 => {
            let start = int(start)?;
            let step = unit_bits(rest.first())?;
            (span(start, int(stop)?, step, bytes.len()), true)
        }
        _ => return Err(CommandError::Syntax),
    };
    let position = match bits::find(bytes, bit, range.clone()) {
        Some(position) => position as i64,
        // Without an explicit end, the string is treated as padded with zeros.
        None if !bit && !has_end && !range.is_empty() => range.end as i64,
        None => -1,
    };
    reply.integer(position);
    Ok(())
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Operation {
    And,
    Or,
    Xor,
    Not,
}

impl Operation {
    fn parse(arg: &[u8]) -> Result<Operation, CommandError> {
        match arg.to_ascii_lowercase().as_slice() {
            b"and" => Ok(Operation::And),
            b"or" => Ok(Operation::Or),
            b"xor" => Ok(Operation::Xor),
            b"not" => Ok(Operation::Not),
            _ => Err(CommandError::Syntax),
        }
    }

    /// Combines the next string, padded with zeros, into the result.
    fn join(self, result: &mut [u8], next: &[u8]) {
        let (front, rest) = result.split_at_mut(next.len());
        let pairs = front.iter_mut().zip(next);
        match self {
            Operation::And => {
                pairs.for_each(|(to, from)| *to &= from);
                rest.fill(0);
            }
            Operation::Or => pairs.for_each(|(to, from)| *to |= from),
            Operation::Xor => pairs.for_each(|(to, from)| *to ^= from),
            Operation::Not => pairs.for_each(|(to, from)| *to = !from),
        }
    }
}

fn bitop(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let (operation, target, keys) = (Operation::parse(argv[1])?, argv[2], &argv[3..]);
    if operation == Operation::Not && keys.len() != 1 {
        return Err("ERR BITOP NOT must be called with a single source key.".into());
    }
    let mut len = 0;
    for key in keys {
        let place = ctx.place(key);
        ctx.count_read(key, place.is_found());
        len = len.max(ctx.str_at(place)?.map_or(0, Str::len));
    }
    if len == 0 {
        ctx.effects.dirty += u64::from(ctx.delete(target));
        reply.integer(0);
        return Ok(());
    }
    let mut result = Vec::with_capacity(len + 1);
    result.resize(len, 0);
    for (index, key) in keys.iter().enumerate() {
        let place = ctx.keyspace.locate(ctx.db, key);
        let mut scratch = itoa::Buffer::new();
        let bytes = ctx.str_at(place)?.map_or(&b""[..], |string| string.bytes(&mut scratch));
        match index {
            0 if operation != Operation::Not => result[..bytes.len()].copy_from_slice(bytes),
            _ => operation.join(&mut result, bytes),
        }
    }
    ctx.store(target, Value::Str(Str::grown(result)), None);
    ctx.effects.dirty += 1;
    reply.integer(len as i64);
    Ok(())
}

#[rustfmt::skip]
pub(super) const ROWS: &[DataRow] = &[
    Command::new("setbit", Exactly(4), WRITE | DENYOOM, "Sets a bit of a string.")
        .acl(acl::BITMAP).keys(&[KeySpec::at(1, RW | ACCESS | UPDATE)])
        .docs(DocGroup::Bitmap, "2.2.0", "O(1)").args("key:key offset:int value:int")
        .data(setbit).notify(Notify::Key(class::STRING, "setbit")),
    Command::new("getbit", Exactly(3), READONLY | FAST, "Returns a bit of a string.")
        .acl(acl::BITMAP).keys(&[KeySpec::at(1, RO | ACCESS)])
        .docs(DocGroup::Bitmap, "2.2.0", "O(1)").args("key:key offset:int")
        .data(getbit),
    Command::new("bitcount", AtLeast(2), READONLY, "Counts the set bits in a string.")
        .acl(acl::BITMAP).keys(&[KeySpec::at(1, RO | ACCESS)])
        .docs(DocGroup::Bitmap, "2.6.0", "O(N)")
        .args("key:key [index(start:int end:int [index_unit@7.0.0(BYTE|BIT)])]")
        .history(&[("7.0.0", "`BYTE|BIT`.")])
        .data(bitcount),
    Command::new("bitpos", AtLeast(3), READONLY, "Finds the first set or clear bit.")
        .acl(acl::BITMAP).keys(&[KeySpec::at(1, RO | ACCESS)])
        .docs(DocGroup::Bitmap, "2.8.7", "O(N)")
        .args("key:key bit:int [index(start:int [end_index(end:int [index_unit@7.0.0(BYTE|BIT)])])]")
        .history(&[("7.0.0", "`BYTE|BIT`.")])
        .data(bitpos),
    Command::new("bitop", AtLeast(4), WRITE | DENYOOM,
        "Stores the result of a bitwise operation on strings.")
        .acl(acl::BITMAP).keys(&[KeySpec::at(2, OW | UPDATE), KeySpec::all_from(3, RO | ACCESS)])
        .docs(DocGroup::Bitmap, "2.6.0", "O(N)").args("operation destkey:key key:key1...")
        .data(bitop).notify(Notify::Stored(2, class::STRING, "set")),
];
