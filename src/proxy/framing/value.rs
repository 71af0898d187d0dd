//! Reads the parts of a complete frame in place. Unlike `base::resp::Reply`, the parts keep their exact encoding.

use super::reply::{ReplyFramer, parse_header};
use crate::base::stdx::number::parse_i64;

/// The encoded elements of an array, set or push, or the keys and values of a map. `None` for a null or another type.
pub(crate) fn elements(frame: &[u8]) -> Option<impl Iterator<Item = &[u8]>> {
    let per_item = match frame.first()? {
        b'*' | b'~' | b'>' => 1,
        b'%' => 2,
        _ => return None,
    };
    let (count, header_len) = parse_header(frame).ok()??;
    let mut rest = &frame[header_len..];
    Some((0..count? * per_item).map_while(move |_| {
        let len = ReplyFramer::default().next(rest).ok()??.len;
        rest.split_off(..len)
    }))
}

/// The text of a string or an error.
pub(crate) fn string(frame: &[u8]) -> Option<&[u8]> {
    let body = frame.strip_suffix(b"\r\n")?;
    let payload = || body.get(parse_header(frame).ok()??.1..);
    match body.split_first()? {
        (b'+' | b'-', text) => Some(text),
        (b'$' | b'!', _) => payload(),
        (b'=', _) => payload()?.get("txt:".len()..),
        _ => None,
    }
}

pub(crate) fn integer(frame: &[u8]) -> Option<i64> {
    parse_i64(frame.strip_prefix(b":")?.strip_suffix(b"\r\n")?)
}

pub(crate) fn is_error(frame: &[u8]) -> bool {
    matches!(frame.first(), Some(b'-' | b'!'))
}
