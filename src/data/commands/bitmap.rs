//! Bitmap commands: SETBIT, GETBIT, BITCOUNT, BITPOS and BITOP.

use super::args::{int, is, owned};
use super::notify::{Notify, class};
use super::{CommandContext, CommandError, CommandResult, DataRow};
use crate::base::resp::Writer;
use crate::base::resp::command::prelude::*;
use crate::base::stdx::bits;
use crate::base::stdx::number::parse_i64;
use crate::data::store::{Str, Value};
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

/// Returns the string for in-place modification, creating or extending it to hold bit `last`.
/// The flag is true if it was created or extended.
pub(super) fn string_to_change<'a>(
    ctx: &'a mut CommandContext<'_>,
    key: &[u8],
    last: u64,
) -> Result<(&'a mut Str, bool), CommandError> {
    let needed = usize::try_from(last / 8).unwrap_or(usize::MAX).saturating_add(1);
    let mut place = ctx.place(key);
    let is_new = ctx.str_at(place)?.is_none();
    if is_new {
        place = ctx.keyspace.insert_at(place, key, Value::Str(Str::grown(vec![0; needed])), None);
        ctx.note_new(ctx.db, key);
    }
    // The key exists here, because a missing key was inserted above.
    let string = ctx.change_str(place)?.ok_or(CommandError::NoSuchKey)?;
    let grows = string.len() < needed;
    if grows {
        string.edit(0..0, |bytes| {
            if bytes.capacity() <= needed {
                bytes.reserve_exact(needed - bytes.len() + needed.min(SPARE_BYTES_MAX));
            }
            bytes.resize(needed, 0);
        });
    }
    Ok((string, is_new || grows))
}

/// The bytes that hold `width` bits from bit `offset`.
pub(super) fn bytes_of_bits(offset: u64, width: u64) -> Range<usize> {
    (offset / 8) as usize..(offset + width).div_ceil(8) as usize
}

fn setbit(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let offset = offset(ctx, argv[2], None)?;
    let on = match argv[3] {
        b"0" => false,
        b"1" => true,
        _ => return Err("ERR bit is not an integer or out of range".into()),
    };
    let (string, is_longer) = string_to_change(ctx, argv[1], offset)?;
    let was = string.edit(bytes_of_bits(offset, 1), |bytes| {
        let was = bits::get(bytes, offset);
        bits::set(bytes, offset, on);
        was
    });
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

/// The optional `start [end [BYTE | BIT]]` of BITCOUNT and BITPOS.
struct Bounds {
    start: i64,
    stop: Option<i64>,
    unit_bits: i64,
}

impl Bounds {
    fn for_count(args: &[&[u8]], has_latest_forms: bool) -> Result<Bounds, CommandError> {
        let [start, stop, unit @ ..] = args else { return Bounds::for_position(args) };
        if unit.len() > 1 {
            return Err(CommandError::Syntax);
        }
        let mut bounds = Bounds { start: int(start)?, stop: Some(int(stop)?), unit_bits: 8 };
        // Redis 7.0 does not validate the unit of such a range.
        if has_latest_forms || !bounds.is_reversed_from_end() {
            bounds.unit_bits = unit_bits(unit.first())?;
        }
        Ok(bounds)
    }

    /// Unlike BITCOUNT, BITPOS validates the unit before the end.
    fn for_position(args: &[&[u8]]) -> Result<Bounds, CommandError> {
        if args.len() > 3 {
            return Err(CommandError::Syntax);
        }
        let start = args.first().map_or(Ok(0), |start| int(start))?;
        let unit_bits = unit_bits(args.get(2))?;
        Ok(Bounds { start, stop: args.get(1).map(|stop| int(stop)).transpose()?, unit_bits })
    }

    fn is_reversed_from_end(&self) -> bool {
        self.start < 0 && self.stop.is_some_and(|stop| stop < self.start)
    }

    fn bits(&self, bytes: usize) -> Range<u64> {
        span(self.start, self.stop.unwrap_or(-1), self.unit_bits, bytes)
    }
}

/// Redis 7.0 reports invalid bounds only for an existing string. Later versions do so before the lookup.
fn check_before_lookup(bounds: &Result<Bounds, CommandError>, reply: &Writer<'_>) -> CommandResult {
    match bounds {
        Err(error) if reply.has_latest_forms() => Err(error.clone()),
        _ => Ok(()),
    }
}

fn bitcount(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let bounds = Bounds::for_count(&argv[2..], reply.has_latest_forms());
    check_before_lookup(&bounds, reply)?;
    let Some(string) = ctx.read_str(argv[1])? else {
        reply.integer(0);
        return Ok(());
    };
    let mut scratch = itoa::Buffer::new();
    let (bytes, bounds) = (string.bytes(&mut scratch), bounds?);
    let range = if bounds.is_reversed_from_end() { 0..0 } else { bounds.bits(bytes.len()) };
    reply.integer(bits::count(bytes, range) as i64);
    Ok(())
}

fn bitpos(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let bit = match int(argv[2])? {
        0 => false,
        1 => true,
        _ => return Err("ERR The bit argument must be 1 or 0.".into()),
    };
    let bounds = Bounds::for_position(&argv[3..]);
    check_before_lookup(&bounds, reply)?;
    let Some(string) = ctx.read_str(argv[1])? else {
        // A missing key is treated as an infinite run of zeros.
        reply.integer(if bit { -1 } else { 0 });
        return Ok(());
    };
    let mut scratch = itoa::Buffer::new();
    let bytes = string.bytes(&mut scratch);
    let bounds = bounds?;
    let (range, has_end) = (bounds.bits(bytes.len()), bounds.stop.is_some());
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
    /// Bits of the first string that no other string has.
    Diff,
    /// Bits of the other strings that the first string lacks.
    Diff1,
    /// Bits of the first string that another string also has.
    AndOr,
    /// Bits that exactly one string has.
    One,
}

impl Operation {
    fn parse(arg: &[u8]) -> Result<Operation, CommandError> {
        match arg.to_ascii_lowercase().as_slice() {
            b"and" => Ok(Operation::And),
            b"or" => Ok(Operation::Or),
            b"xor" => Ok(Operation::Xor),
            b"not" => Ok(Operation::Not),
            b"diff" => Ok(Operation::Diff),
            b"diff1" => Ok(Operation::Diff1),
            b"andor" => Ok(Operation::AndOr),
            b"one" => Ok(Operation::One),
            _ => Err(CommandError::Syntax),
        }
    }

    fn check_source_count(self, count: usize) -> CommandResult {
        let name = match self {
            Operation::Not if count != 1 => {
                return Err("ERR BITOP NOT must be called with a single source key.".into());
            }
            Operation::Diff if count < 2 => "DIFF",
            Operation::Diff1 if count < 2 => "DIFF1",
            Operation::AndOr if count < 2 => "ANDOR",
            _ => return Ok(()),
        };
        Err(CommandError::Text(format!("ERR BITOP {name} must be called with at least two source keys.")))
    }

    /// `result` must be zeroed and as long as the longest source.
    fn apply(self, result: &mut [u8], first: Option<&Str>, others: &[Option<&Str>]) {
        match self {
            Operation::And | Operation::Or | Operation::Xor => {
                combine(result, first, |_, from| from);
                for &other in others {
                    match self {
                        Operation::And => combine(result, other, |to, from| to & from),
                        Operation::Or => combine(result, other, |to, from| to | from),
                        _ => combine(result, other, |to, from| to ^ from),
                    }
                }
            }
            Operation::Not => combine(result, first, |_, from| !from),
            Operation::Diff | Operation::Diff1 | Operation::AndOr => {
                others.iter().for_each(|&other| combine(result, other, |to, from| to | from));
                match self {
                    Operation::Diff => combine(result, first, |others, first| first & !others),
                    Operation::Diff1 => combine(result, first, |others, first| others & !first),
                    _ => combine(result, first, |others, first| others & first),
                }
            }
            Operation::One => {
                let mut seen = vec![0u8; result.len()];
                for source in std::iter::once(&first).chain(others).flatten() {
                    let mut scratch = itoa::Buffer::new();
                    for ((once, seen), from) in
                        result.iter_mut().zip(&mut seen).zip(source.bytes(&mut scratch))
                    {
                        *once = (*once & !from) | (from & !*seen);
                        *seen |= from;
                    }
                }
            }
        }
    }
}

/// Combines each byte of `result` with that of `source`, which is padded with zeros.
fn combine(result: &mut [u8], source: Option<&Str>, operator: impl Fn(u8, u8) -> u8) {
    let mut scratch = itoa::Buffer::new();
    let bytes = source.map_or(&b""[..], |string| string.bytes(&mut scratch));
    let (front, rest) = result.split_at_mut(bytes.len());
    front.iter_mut().zip(bytes).for_each(|(to, from)| *to = operator(*to, *from));
    // Otherwise a short source would cost a pass over the whole result.
    if operator(u8::MAX, 0) != u8::MAX {
        rest.iter_mut().for_each(|to| *to = operator(*to, 0));
    }
}

fn bitop(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let (operation, target, keys) = (Operation::parse(argv[1])?, argv[2], &argv[3..]);
    operation.check_source_count(keys.len())?;
    let mut len = 0;
    for key in keys {
        let place = ctx.source(key);
        len = len.max(ctx.str_at(place)?.map_or(0, Str::len));
    }
    // Redis 7.0 lacks the other operators, so replicas get their result.
    let is_in_redis_7 = matches!(operation, Operation::And | Operation::Or | Operation::Xor | Operation::Not);
    reply.integer(len as i64);
    if len == 0 {
        ctx.effects.dirty += u64::from(ctx.delete(target));
        if !is_in_redis_7 {
            ctx.effects.rewrite(owned(&[b"DEL", target]));
        }
        return Ok(());
    }
    let sources = keys.iter().map(|key| ctx.str_at(ctx.place_again(key))).collect::<Result<Vec<_>, _>>()?;
    let mut result = Vec::with_capacity(len + 1);
    result.resize(len, 0);
    operation.apply(&mut result, sources[0], &sources[1..]);
    if !is_in_redis_7 {
        ctx.effects.rewrite(owned(&[b"SET", target, &result]));
    }
    ctx.store(target, Value::Str(Str::grown(result)), None);
    ctx.effects.dirty += 1;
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
        .args("key:key [index(start:int [end_index(end:int [index_unit@7.0.0(BYTE|BIT)])])]")
        .history(&[("7.0.0", "`BYTE|BIT`."), ("8.0.0", "`end` is optional, as in Valkey.")])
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
        .docs(DocGroup::Bitmap, "2.6.0", "O(N)")
        .args("operation(AND|OR|XOR|NOT|DIFF|DIFF1|ANDOR|ONE) destkey:key key:key1...")
        .data(bitop).notify(Notify::Stored(2, class::STRING, "set")),
];
