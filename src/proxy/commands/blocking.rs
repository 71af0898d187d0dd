//! Rewrites a blocking request so that it continues on another server where it stopped.

use super::{encode_request, has_keyword};
use crate::base::resp::{Argv, encode};
use crate::base::stdx::number::parse_i64;
use crate::base::stdx::time::Duration;
use crate::data::commands::stream::read::key_positions;
use crate::proxy::framing::{elements, string};
use crate::server::blocking::commands::parse_timeout;
use std::ops::Range;

#[derive(Clone, Copy)]
pub(super) enum Unit {
    Seconds,
    Milliseconds,
}

/// How long the request may block. `None` if it has no limit, or one that the server will reject.
pub(crate) fn timeout(argv: &[&[u8]]) -> Option<Duration> {
    let (index, unit) = timeout_argument(argv)?;
    let arg = argv.get(index)?;
    match unit {
        Unit::Seconds => parse_timeout(arg).ok()?,
        Unit::Milliseconds => parse_i64(arg).filter(|&ms| ms > 0).map(|ms| Duration::from_millis(ms as u64)),
    }
}

pub(crate) fn may_wait_longer_than(argv: &[&[u8]], limit: Duration) -> bool {
    timeout_argument(argv).is_some() && timeout(argv).is_none_or(|timeout| timeout > limit)
}

/// Appends the request with its timeout reduced by `elapsed`. `ids` is empty, or has the ID to read from for each
/// stream.
pub(crate) fn rewrite(argv: &[&[u8]], elapsed: Duration, ids: &[impl AsRef<[u8]>], out: &mut Vec<u8>) {
    let remaining = timeout_argument(argv).zip(timeout(argv)).map(|((index, unit), timeout)| {
        // A timeout of 0 would never end.
        let ms = timeout.saturating_sub(elapsed).as_micros().div_ceil(1000).max(1);
        match unit {
            // A stock server may truncate 0.001 s to 0 ms.
            Unit::Seconds => (index, format!("{}.{:03}", ms / 1000, ms.max(2) % 1000)),
            Unit::Milliseconds => (index, ms.to_string()),
        }
    });
    let mut rewritten = Argv::from(argv);
    if let Some((index, text)) = &remaining {
        rewritten[*index] = text.as_bytes();
    }
    for (index, id) in id_positions(argv).zip(ids) {
        rewritten[index] = id.as_ref();
    }
    encode::command(out, &rewritten);
}

/// Whether this is an XREAD from `$`, which would skip entries if it were repeated unchanged.
pub(crate) fn has_unresolved_ids(argv: &[&[u8]]) -> bool {
    id_positions(argv).any(|index| argv[index] == b"$")
}

/// For a server that does not report what `$` stands for: one read of the last entry for each `$`.
pub(crate) fn last_id_requests(argv: &[&[u8]]) -> Vec<Vec<u8>> {
    let streams = key_positions(argv).zip(id_positions(argv)).filter(|&(_, id)| argv[id] == b"$");
    streams.map(|(key, _)| encode_request(&[b"XREVRANGE", argv[key], b"+", b"-", b"COUNT", b"1"])).collect()
}

/// The IDs for [`rewrite`], from the replies to [`last_id_requests`]. `None` if one of them failed.
pub(crate) fn resolved_ids(argv: &[&[u8]], replies: &[impl AsRef<[u8]>]) -> Option<Vec<Vec<u8>>> {
    let mut last_ids = replies.iter().map(|reply| match elements(reply.as_ref())?.next() {
        Some(entry) => string(elements(entry)?.next()?),
        None => Some(&b"0-0"[..]),
    });
    let resolve = |index: usize| if argv[index] == b"$" { last_ids.next()? } else { Some(argv[index]) };
    id_positions(argv).map(resolve).map(|id| id.map(<[u8]>::to_vec)).collect()
}

/// The index and unit of a blocking command's timeout. `None` for a stream read without BLOCK.
pub(super) fn timeout_argument(argv: &[&[u8]]) -> Option<(usize, Unit)> {
    let is_one_of = |names: [&str; 2]| names.iter().any(|name| has_keyword(argv, 0, name));
    if is_one_of(["xread", "xreadgroup"]) {
        return Some((block_value_index(argv)?, Unit::Milliseconds));
    }
    let index = if is_one_of(["blmpop", "bzmpop"]) { 1 } else { argv.len().checked_sub(1)? };
    Some((index, if is_one_of(["wait", "waitaof"]) { Unit::Milliseconds } else { Unit::Seconds }))
}

/// Walks the options, because a group, a consumer or a key may be named `block`. The last BLOCK counts.
fn block_value_index(argv: &[&[u8]]) -> Option<usize> {
    let (mut index, mut found) = (1, None);
    while index + 1 < argv.len() && !has_keyword(argv, index, "streams") {
        if has_keyword(argv, index, "block") {
            found = Some(index + 1);
        }
        // The values of the other options are numbers.
        index += if has_keyword(argv, index, "group") { 3 } else { 1 };
    }
    found
}

fn id_positions(argv: &[&[u8]]) -> Range<usize> {
    let keys = if has_keyword(argv, 0, "xread") { key_positions(argv) } else { 0..0 };
    keys.end..keys.end + keys.len()
}
