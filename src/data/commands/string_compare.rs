//! Comparison of a string with a value or a digest: DIGEST, DELEX, DELIFEQ and the conditions of SET.

use super::args::{is, owned};
use super::notify::Notify;
use super::{CommandContext, CommandError, CommandResult, DataRow};
use crate::base::resp::Writer;
use crate::base::resp::command::prelude::*;
use crate::data::store::Str;

const DIGEST_CHARS: usize = 16;

/// The 64-bit XXH3 hash in hexadecimal. Clients compute it themselves, so the algorithm is part of the protocol.
fn digest_of(bytes: &[u8]) -> String {
    format!("{:0DIGEST_CHARS$x}", twox_hash::XxHash3_64::oneshot(bytes))
}

/// IFEQ, IFNE, IFDEQ or IFDNE with its argument.
#[derive(Clone, Copy)]
pub(super) struct Comparison<'a> {
    operand: &'a [u8],
    is_digest: bool,
    wants_equal: bool,
}

impl<'a> Comparison<'a> {
    pub(crate) fn parse(option: &[u8], operand: &'a [u8]) -> Option<Self> {
        let names =
            [("ifeq", false, true), ("ifne", false, false), ("ifdeq", true, true), ("ifdne", true, false)];
        let (_, is_digest, wants_equal) = names.into_iter().find(|(name, ..)| is(option, name))?;
        Some(Comparison { operand, is_digest, wants_equal })
    }

    pub(crate) fn is_same_option(self, other: Self) -> bool {
        (self.is_digest, self.wants_equal) == (other.is_digest, other.wants_equal)
    }

    /// A missing key is unequal to everything.
    pub(crate) fn holds_for(self, string: Option<&Str>) -> Result<bool, CommandError> {
        let Some(string) = string else { return Ok(!self.wants_equal) };
        let mut scratch = itoa::Buffer::new();
        let bytes = string.bytes(&mut scratch);
        let is_equal = match self.is_digest {
            false => bytes == self.operand,
            true if self.operand.len() == DIGEST_CHARS => is(self.operand, &digest_of(bytes)),
            true => return Err("ERR must be exactly 16 hexadecimal characters".into()),
        };
        Ok(is_equal == self.wants_equal)
    }
}

fn digest(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    match ctx.read_str(argv[1])? {
        Some(string) => reply.bulk(digest_of(string.bytes(&mut itoa::Buffer::new())).as_bytes()),
        None => reply.null(),
    }
    Ok(())
}

/// Deletes the key if `condition` is true, and replies with the number of deleted keys.
fn delete_if(ctx: &mut CommandContext<'_>, key: &[u8], condition: bool, reply: &mut Writer<'_>) {
    let is_deleted = condition && ctx.delete(key);
    if is_deleted {
        ctx.effects.dirty += 1;
        ctx.effects.rewrite(owned(&[b"DEL", key]));
    }
    reply.integer(i64::from(is_deleted));
}

fn delex(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let condition = match *argv {
        [_, _] => true,
        [_, key, option, operand] => {
            let place = ctx.source(key);
            let not_string = "ERR Key should be of string type if conditions are specified";
            // Redis validates the option only if the key exists.
            match ctx.str_at(place).map_err(|_| not_string)? {
                None => false,
                string => Comparison::parse(option, operand)
                    .ok_or("ERR Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE")?
                    .holds_for(string)?,
            }
        }
        _ => return Err(CommandError::Arity("delex".into())),
    };
    delete_if(ctx, argv[1], condition, reply);
    Ok(())
}

fn delifeq(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let place = ctx.place(argv[1]);
    let comparison = Comparison { operand: argv[2], is_digest: false, wants_equal: true };
    let condition = comparison.holds_for(ctx.str_at(place)?)?;
    delete_if(ctx, argv[1], condition, reply);
    Ok(())
}

/// DELEX reads the value only if it has a condition.
fn delex_flags(argv: &[&[u8]]) -> KeyFlags {
    let has_condition = argv.iter().skip(2).any(|arg| Comparison::parse(arg, b"").is_some());
    if has_condition { RW | DELETE } else { RM | DELETE }
}

#[rustfmt::skip]
pub(super) const ROWS: &[DataRow] = &[
    Command::new("digest", Exactly(2), READONLY | FAST, "Returns the XXH3 hash of a string.")
        .acl(acl::STRING).keys(&[KeySpec::at(1, RO | ACCESS)])
        .docs(DocGroup::String, "8.4.0", "O(N)").args("key:key")
        .data(digest),
    Command::new("delex", AtLeast(2), WRITE | FAST, "Deletes a key if its value or digest meets a condition.")
        .acl(acl::STRING).keys(&[KeySpec::at(1, RW | DELETE | VARIABLE_FLAGS)])
        .find_flags(delex_flags)
        .docs(DocGroup::String, "8.4.0", "O(1), or O(N) with a digest")
        .args("key:key [condition(IFEQ=ifeq-value|IFNE=ifne-value|IFDEQ=ifdeq-digest|IFDNE=ifdne-digest)]")
        .data(delex).notify(Notify::NotesOnly),
    Command::new("delifeq", Exactly(3), WRITE | FAST, "Deletes a key if it has the given value.")
        .acl(acl::STRING).keys(&[KeySpec::at(1, RM | DELETE)])
        .docs(DocGroup::String, "9.0.0", "O(1)").args("key:key value")
        .data(delifeq).notify(Notify::NotesOnly),
];
