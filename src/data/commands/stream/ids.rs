//! Parses stream IDs and writes stream entries as replies.

use crate::base::resp::Writer;
use crate::base::stdx::number::parse_i64;
use crate::data::commands::CommandError;
use crate::data::store::StreamId;
use crate::data::store::stream::node::EntryView;

const INVALID: &str = "ERR Invalid stream ID specified as stream command argument";
/// Maximum length of a stream ID argument.
const ID_BYTES_MAX: usize = 127;

/// Parses like Redis' `string2ull`: the canonical form first, then the rules of C's `strtoull`.
fn number(arg: &[u8]) -> Option<u64> {
    if let Some(value) = parse_i64(arg) {
        return u64::try_from(value).ok();
    }
    let (negative, digits) = match arg.trim_ascii_start() {
        [b'-', rest @ ..] => (true, rest),
        [b'+', rest @ ..] => (false, rest),
        rest => (false, rest),
    };
    if digits.is_empty() || !digits.iter().all(u8::is_ascii_digit) {
        return None;
    }
    let value: u64 = std::str::from_utf8(digits).ok()?.parse().ok()?;
    Some(if negative { value.wrapping_neg() } else { value })
}

/// Parses `ms`, `ms-seq` or `ms-*`. The sequence is `missing_seq` for `ms` and `None` for `ms-*`.
fn parts(arg: &[u8], missing_seq: u64) -> Option<(u64, Option<u64>)> {
    if arg.len() > ID_BYTES_MAX {
        return None;
    }
    match arg.iter().position(|&byte| byte == b'-') {
        None => Some((number(arg)?, Some(missing_seq))),
        Some(at) if &arg[at + 1..] == b"*" => Some((number(&arg[..at])?, None)),
        Some(at) => Some((number(&arg[..at])?, Some(number(&arg[at + 1..])?))),
    }
}

/// Parses an ID with an optional sequence. Rejects `-` and `+`.
pub(crate) fn parse_strict(arg: &[u8]) -> Option<StreamId> {
    let (ms, seq) = parts(arg, 0)?;
    Some(StreamId::new(ms, seq?))
}

pub(crate) fn strict(arg: &[u8]) -> Result<StreamId, CommandError> {
    parse_strict(arg).ok_or(INVALID.into())
}

/// Parses an XADD ID: `ms-seq`, or `ms-*` for an automatic sequence.
pub(crate) fn partial(arg: &[u8]) -> Result<(u64, Option<u64>), CommandError> {
    parts(arg, 0).ok_or(INVALID.into())
}

/// Parses an ID, `-` (the minimum ID) or `+` (the maximum ID).
pub(crate) fn any(arg: &[u8], missing_seq: u64) -> Result<StreamId, CommandError> {
    match arg {
        b"-" => Ok(StreamId::ZERO),
        b"+" => Ok(StreamId::MAX),
        _ => match parts(arg, missing_seq) {
            Some((ms, Some(seq))) => Ok(StreamId::new(ms, seq)),
            _ => Err(INVALID.into()),
        },
    }
}

/// Strips the `(` prefix of an exclusive bound. Returns `None` if the bound is inclusive.
fn exclusive(arg: &[u8]) -> Option<&[u8]> {
    arg.strip_prefix(b"(").filter(|rest| !rest.is_empty())
}

fn bound(arg: &[u8], missing_seq: u64) -> Result<StreamId, CommandError> {
    match exclusive(arg) {
        Some(b"-" | b"+") => Err(INVALID.into()),
        Some(rest) => any(rest, missing_seq),
        None => any(arg, missing_seq),
    }
}

/// Parses the start of an interval.
pub(crate) fn start(arg: &[u8]) -> Result<StreamId, CommandError> {
    let id = bound(arg, 0)?;
    if exclusive(arg).is_none() {
        return Ok(id);
    }
    id.next().ok_or("ERR invalid start ID for the interval".into())
}

/// Parses the end of an interval.
pub(crate) fn end(arg: &[u8]) -> Result<StreamId, CommandError> {
    let id = bound(arg, u64::MAX)?;
    if exclusive(arg).is_none() {
        return Ok(id);
    }
    id.previous().ok_or("ERR invalid end ID for the interval".into())
}

pub(crate) fn reply_id(reply: &mut Writer<'_>, id: StreamId) {
    reply.bulk(id.format(&mut [0; 41]));
}

pub(crate) fn reply_entry(reply: &mut Writer<'_>, entry: &EntryView<'_>) {
    reply.array(2);
    reply_id_and_fields(reply, entry);
}

pub(crate) fn reply_id_and_fields(reply: &mut Writer<'_>, entry: &EntryView<'_>) {
    let mut buffer = itoa::Buffer::new();
    reply_id(reply, entry.id);
    reply.array(entry.fields * 2);
    for (field, value) in entry.pairs() {
        reply.bulk(field.bytes(&mut buffer));
        reply.bulk(value.bytes(&mut buffer));
    }
}

pub(crate) fn reply_entries<'a>(reply: &mut Writer<'_>, entries: impl Iterator<Item = EntryView<'a>>) {
    let entries: Vec<EntryView<'a>> = entries.collect();
    reply.array(entries.len());
    entries.iter().for_each(|entry| reply_entry(reply, entry));
}

/// Converts COUNT to a limit. Zero or a negative value means no limit.
pub(crate) fn limit(count: i64) -> usize {
    if count <= 0 { usize::MAX } else { usize::try_from(count).unwrap_or(usize::MAX) }
}

pub(crate) fn no_group(key: &[u8], group: &[u8], tail: &str) -> CommandError {
    let (key, group) = (String::from_utf8_lossy(key), String::from_utf8_lossy(group));
    CommandError::Text(format!("NOGROUP No such key '{key}' or consumer group '{group}'{tail}"))
}

/// The error for a known subcommand with invalid arguments.
pub(crate) fn subcommand_syntax(argv: &[&[u8]]) -> CommandError {
    let given = String::from_utf8_lossy(argv[1]).into_owned();
    let container = String::from_utf8_lossy(argv[0]).to_ascii_uppercase();
    let text =
        format!("ERR unknown subcommand or wrong number of arguments for '{given}'. Try {container} HELP.");
    CommandError::Text(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_parse_like_redis() {
        let id = |ms, seq| Ok(StreamId::new(ms, seq));
        assert_eq!(strict(b"5-7"), id(5, 7));
        assert_eq!(strict(b"5"), id(5, 0));
        assert_eq!(strict(b"05-+7"), id(5, 7));
        assert_eq!(strict(b"18446744073709551615-18446744073709551615"), Ok(StreamId::MAX));
        for arg in ["", "-", "+", "5-", "-5", "a", "5-*", "5-6-7", "18446744073709551616", "5 ", "$", ">"] {
            assert!(strict(arg.as_bytes()).is_err(), "{arg}");
        }
        assert_eq!(partial(b"5-*"), Ok((5, None)));
        assert_eq!(start(b"(5-7"), id(5, 8));
        assert_eq!(end(b"(5"), id(5, u64::MAX - 1));
        assert_eq!(end(b"5"), id(5, u64::MAX));
        assert!(end(b"(0-0").is_err() && start(b"(+").is_err() && start(b"(").is_err());
    }
}
