//! BITFIELD: integers of arbitrary width at arbitrary bit offsets in a string.

use super::args::{int, is};
use super::bitmap::{bytes_of_bits, offset, string_to_change};
use super::notify::{Notify, class};
use super::{CommandContext, CommandError, CommandResult, DataRow};
use crate::base::resp::Writer;
use crate::base::resp::command::prelude::*;
use crate::base::stdx::bits;
use crate::base::stdx::number::parse_i64;

#[derive(Clone, Copy)]
struct Kind {
    is_signed: bool,
    width: u32,
}

impl Kind {
    fn parse(arg: &[u8]) -> Result<Kind, CommandError> {
        let (is_signed, digits) = match arg {
            [b'i', rest @ ..] => (true, rest),
            [b'u', rest @ ..] => (false, rest),
            _ => (false, &b""[..]),
        };
        let widest = if is_signed { 64 } else { 63 };
        match parse_i64(digits) {
            Some(width) if (1..=widest).contains(&width) => Ok(Kind { is_signed, width: width as u32 }),
            _ => Err("ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is.".into()),
        }
    }

    /// Reproduces a Redis quirk. Redis computes the distance from a signed value to the maximum in 64 bits.
    /// For very negative values this overflows, and the value saturates to the maximum.
    fn with_redis_overflow(self, value: i64, overflow: Overflow) -> i128 {
        let (value, (_, most)) = (i128::from(value), self.limits());
        let overflows = self.width < 64 && most - value > i128::from(i64::MAX);
        if overflows && matches!(overflow, Overflow::Saturate) { most } else { value }
    }

    fn limits(self) -> (i128, i128) {
        match self.is_signed {
            true => (-(1 << (self.width - 1)), (1 << (self.width - 1)) - 1),
            false => (0, (1 << self.width) - 1),
        }
    }

    /// Interprets the low bits as an integer of this type.
    fn of_bits(self, bits: u64) -> i64 {
        let unused = 64 - self.width;
        let top = bits << unused;
        if self.is_signed { top as i64 >> unused } else { (top >> unused) as i64 }
    }

    fn read(self, bytes: &[u8], offset: u64) -> i64 {
        self.of_bits(bits::integer(bytes, offset, self.width))
    }

    /// Applies the overflow mode to a result. `None` means the field stays unchanged.
    fn fit(self, value: i128, overflow: Overflow) -> Option<i64> {
        let (least, most) = self.limits();
        match overflow {
            _ if (least..=most).contains(&value) => Some(value as i64),
            Overflow::Wrap => Some(self.of_bits(value as u64)),
            Overflow::Saturate => Some(value.clamp(least, most) as i64),
            Overflow::Fail => None,
        }
    }
}

#[derive(Clone, Copy)]
enum Overflow {
    Wrap,
    Saturate,
    Fail,
}

#[derive(Clone, Copy)]
enum Change {
    None,
    Set(i64),
    Add(i64),
}

struct Step {
    kind: Kind,
    offset: u64,
    change: Change,
    overflow: Overflow,
}

fn parse(ctx: &CommandContext<'_>, args: &[&[u8]]) -> Result<Vec<Step>, CommandError> {
    let (mut steps, mut overflow, mut at) = (Vec::new(), Overflow::Wrap, 0);
    while at < args.len() {
        let left = args.len() - at - 1;
        let arg = args[at];
        if is(arg, "overflow") && left >= 1 {
            overflow = match args[at + 1].to_ascii_lowercase().as_slice() {
                b"wrap" => Overflow::Wrap,
                b"sat" => Overflow::Saturate,
                b"fail" => Overflow::Fail,
                _ => return Err("ERR Invalid OVERFLOW type specified".into()),
            };
            at += 2;
            continue;
        }
        let is_get = is(arg, "get") && left >= 2;
        let is_set = is(arg, "set") && left >= 3;
        if !(is_get || is_set || is(arg, "incrby") && left >= 3) {
            return Err(CommandError::Syntax);
        }
        let kind = Kind::parse(args[at + 1])?;
        let offset = offset(ctx, args[at + 2], Some(kind.width))?;
        let change = match (is_get, is_set) {
            (true, _) => Change::None,
            (_, true) => Change::Set(int(args[at + 3])?),
            _ => Change::Add(int(args[at + 3])?),
        };
        steps.push(Step { kind, offset, change, overflow });
        at += if is_get { 3 } else { 4 };
    }
    Ok(steps)
}

/// Runs one operation. Returns the reply value and whether the bytes changed.
fn run(step: &Step, bytes: &mut [u8]) -> (Option<i64>, bool) {
    let Step { kind, offset, change, overflow } = *step;
    let old = kind.read(bytes, offset);
    let wanted = match change {
        Change::None => return (Some(old), false),
        // For an unsigned field, a negative value is treated as a large positive one.
        Change::Set(value) if kind.is_signed => kind.with_redis_overflow(value, overflow),
        Change::Set(value) => i128::from(value as u64),
        Change::Add(value) => i128::from(old) + i128::from(value),
    };
    let Some(new) = kind.fit(wanted, overflow) else { return (None, false) };
    bits::set_integer(bytes, offset, kind.width, new as u64);
    (Some(if matches!(change, Change::Set(_)) { old } else { new }), old != new)
}

fn bitfield_generic(
    ctx: &mut CommandContext<'_>,
    argv: &[&[u8]],
    reply: &mut Writer<'_>,
    read_only: bool,
) -> CommandResult {
    let steps = parse(ctx, &argv[2..])?;
    let writes = steps.iter().filter(|step| !matches!(step.change, Change::None));
    let last = writes.map(|step| step.offset + u64::from(step.kind.width) - 1).max();
    let Some(last) = last else {
        let mut scratch = itoa::Buffer::new();
        let bytes = ctx.read_str(argv[1])?.map_or(&b""[..], |string| string.bytes(&mut scratch));
        reply.array(steps.len());
        steps.iter().for_each(|step| reply.integer(step.kind.read(bytes, step.offset)));
        return Ok(());
    };
    if read_only {
        return Err("ERR BITFIELD_RO only supports the GET subcommand".into());
    }
    let (string, is_longer) = string_to_change(ctx, argv[1], last)?;
    reply.array(steps.len());
    let mut changes = 0;
    for step in &steps {
        let field = bytes_of_bits(step.offset, u64::from(step.kind.width));
        let (answer, changed) = string.edit(field, |bytes| run(step, bytes));
        changes += u64::from(changed);
        match answer {
            Some(value) => reply.integer(value),
            None => reply.null(),
        }
    }
    ctx.effects.dirty += changes.max(u64::from(is_longer));
    Ok(())
}

fn bitfield(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    bitfield_generic(ctx, argv, reply, false)
}

fn bitfield_ro(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    bitfield_generic(ctx, argv, reply, true)
}

/// Unrecognized arguments count as writes.
fn bitfield_flags(argv: &[&[u8]]) -> KeyFlags {
    let mut rest = argv.get(2..).unwrap_or_default();
    loop {
        rest = match rest {
            [] => return RO | ACCESS,
            [option, _, _, more @ ..] if is(option, "get") => more,
            [option, _, more @ ..] if is(option, "overflow") => more,
            _ => return RW | ACCESS | UPDATE,
        };
    }
}

#[rustfmt::skip]
pub(super) const ROWS: &[DataRow] = &[
    Command::new("bitfield", AtLeast(2), WRITE | DENYOOM, "Reads and modifies integer fields in a string.")
        .acl(acl::BITMAP).keys(&[KeySpec::at(1, RW | ACCESS | UPDATE | VARIABLE_FLAGS)])
        .find_flags(bitfield_flags)
        .docs(DocGroup::Bitmap, "3.2.0", "O(1)")
        .args("key:key [operation(GET=encoding_offset(encoding offset:int)|\
               write([OVERFLOW=wrap_sat_fail(WRAP|SAT|FAIL)] \
               write_operation(SET=encoding_offset_value(encoding offset:int value:int)|\
               INCRBY=encoding_offset_increment(encoding offset:int increment:int))))...]")
        .data(bitfield).notify(Notify::Key(class::STRING, "setbit")),
    Command::new("bitfield_ro", AtLeast(2), READONLY | FAST, "Reads integer fields in a string.")
        .acl(acl::BITMAP).keys(&[KeySpec::at(1, RO | ACCESS)])
        .docs(DocGroup::Bitmap, "6.0.0", "O(1)")
        .args("key:key [GET=encoding_offset(encoding offset:int)]...")
        .data(bitfield_ro),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overflow_wraps_saturates_or_fails() {
        let kind = |arg: &str| Kind::parse(arg.as_bytes()).unwrap();
        for (arg, value, wrapped, saturated) in [
            ("u8", 256, 0, 255),
            ("u8", -1, 255, 0),
            ("i8", 128, -128, 127),
            ("i8", -129, 127, -128),
            ("i64", i128::from(i64::MAX) + 1, i64::MIN, i64::MAX),
            ("u63", 1 << 63, 0, i64::MAX),
            ("i1", 1, -1, 0),
        ] {
            assert_eq!(kind(arg).fit(value, Overflow::Wrap), Some(wrapped), "{arg} {value}");
            assert_eq!(kind(arg).fit(value, Overflow::Saturate), Some(saturated), "{arg} {value}");
            assert_eq!(kind(arg).fit(value, Overflow::Fail), None);
        }
        for arg in ["u64", "i65", "i0", "x8", "u", "i-1", "8"] {
            assert!(Kind::parse(arg.as_bytes()).is_err(), "{arg}");
        }
    }
}
