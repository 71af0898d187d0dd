//! The arguments of blocking commands and of CLIENT UNBLOCK.

use super::Kind;
use crate::base::resp::command::prelude::*;
use crate::base::session::SessionId;
use crate::base::session::client::wrong_subcommand;
use crate::base::stdx::number::{parse_f64, parse_i64, read_f64};
use crate::base::stdx::time::Duration;
use crate::data::commands::CommandError;
use crate::data::commands::stream::read::ReadRequest;

/// A blocking command as received.
pub(crate) struct Request<'a> {
    pub(super) kind: Kind,
    pub(super) argv: &'a [&'a [u8]],
    pub(super) keys: &'a [&'a [u8]],
    pub(super) timeout: Option<Duration>,
    /// XREADGROUP with CLAIM.
    pub(super) claims: bool,
}

impl<'a> Request<'a> {
    /// Returns `None` for a stream read without BLOCK.
    pub(crate) fn parse(kind: Kind, argv: &'a [&'a [u8]]) -> Result<Option<Self>, CommandError> {
        let last = argv.len() - 1;
        let (keys, timeout) = match kind {
            Kind::Pop(_) | Kind::ZPop(_) => (&argv[1..last], argv[last]),
            Kind::Move => (&argv[1..2], argv[last]),
            Kind::Many(_) => {
                let count = parse_i64(argv[2]).and_then(|count| usize::try_from(count).ok());
                let count = count.filter(|&count| count > 0).ok_or("ERR numkeys should be greater than 0")?;
                // If arguments are missing, the non-blocking command reports the error.
                (argv.get(3..3usize.saturating_add(count)).unwrap_or(&[]), argv[1])
            }
            Kind::Read { group } => {
                let read = ReadRequest::parse(argv, group)?;
                return Ok(read.block_ms.map(|ms| {
                    let timeout = (ms > 0).then(|| Duration::from_millis(ms));
                    Request { kind, argv, keys: read.keys, timeout, claims: read.claim().is_some() }
                }));
            }
        };
        Ok(Some(Request { kind, argv, keys, timeout: parse_timeout(timeout)?, claims: false }))
    }
}

/// Parses a timeout in fractional seconds. 0 means no timeout.
pub(crate) fn parse_timeout(word: &[u8]) -> Result<Option<Duration>, CommandError> {
    let seconds =
        read_f64(word).filter(|s| s.is_finite()).ok_or("ERR timeout is not a float or out of range")?;
    if seconds < 0.0 {
        return Err("ERR timeout is negative".into());
    }
    if seconds > i64::MAX as f64 / 1000.0 {
        return Err("ERR timeout is out of range".into());
    }
    // A value that underflows to zero is still a timeout.
    let is_infinite = parse_f64(word) == Some(0.0);
    Ok((!is_infinite).then(|| Duration::from_secs_f64(seconds.max(0.001))))
}

/// Parses `CLIENT UNBLOCK id [TIMEOUT|ERROR]` into the client and the error to send it.
pub(crate) fn parse_unblock(argv: &[&[u8]]) -> Result<(SessionId, Option<&'static str>), CommandError> {
    let error = match argv {
        [_, _, _] => None,
        [_, _, _, how] if how.eq_ignore_ascii_case(b"timeout") => None,
        [_, _, _, how] if how.eq_ignore_ascii_case(b"error") => {
            Some("UNBLOCKED client unblocked via CLIENT UNBLOCK")
        }
        [_, _, _, _] => {
            return Err("ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR".into());
        }
        _ => return Err(wrong_subcommand("client", argv).into()),
    };
    let id = parse_i64(argv[2]).ok_or(CommandError::NotInteger)?;
    Ok((u64::try_from(id).unwrap_or(0), error))
}

// As in Redis 7.2, scripts may call these commands, which then do not block.
#[rustfmt::skip]
pub(crate) const BLPOP: Command =
    Command::new("blpop", AtLeast(3), WRITE | BLOCKING,
        "Pops the first element of the first non-empty list, or waits for one.")
        .report_with(NO_SCRIPT).acl(acl::LIST).keys(&[KeySpec::at(1, RW | ACCESS | DELETE).range(-2, 1, 0)])
        .docs(DocGroup::List, "2.0.0", "O(N)").args("key:key... timeout:double")
        .history(&[("6.0.0", "`timeout` may have parts of a second.")]);

#[rustfmt::skip]
pub(crate) const BRPOP: Command =
    Command::new("brpop", AtLeast(3), WRITE | BLOCKING,
        "Pops the last element of the first non-empty list, or waits for one.")
        .report_with(NO_SCRIPT).acl(acl::LIST).keys(&[KeySpec::at(1, RW | ACCESS | DELETE).range(-2, 1, 0)])
        .docs(DocGroup::List, "2.0.0", "O(N)").args("key:key... timeout:double")
        .history(&[("6.0.0", "`timeout` may have parts of a second.")]);

#[rustfmt::skip]
pub(crate) const BLMOVE: Command =
    Command::new("blmove", Exactly(6), WRITE | DENYOOM | BLOCKING,
        "Moves an element between lists, or waits for one.")
        .report_with(NO_SCRIPT).acl(acl::LIST)
        .keys(&[KeySpec::at(1, RW | ACCESS | DELETE), KeySpec::at(2, RW | INSERT)])
        .docs(DocGroup::List, "6.2.0", "O(1)")
        .args("source:key destination:key1 wherefrom(LEFT|RIGHT) whereto(LEFT|RIGHT) timeout:double");

#[rustfmt::skip]
pub(crate) const BRPOPLPUSH: Command =
    Command::new("brpoplpush", Exactly(4), WRITE | DENYOOM | BLOCKING,
        "Moves the last element of a list to the head of another, or waits for one.")
        .report_with(NO_SCRIPT).acl(acl::LIST)
        .keys(&[KeySpec::at(1, RW | ACCESS | DELETE), KeySpec::at(2, RW | INSERT)])
        .docs(DocGroup::List, "2.2.0", "O(1)").args("source:key destination:key1 timeout:double")
        .history(&[("6.0.0", "`timeout` may have parts of a second.")])
        .deprecated("6.2.0", "`BLMOVE` with the `RIGHT` and `LEFT` arguments");

#[rustfmt::skip]
pub(crate) const BLMPOP: Command =
    Command::new("blmpop", AtLeast(5), WRITE | BLOCKING,
        "Pops elements from the first non-empty list, or waits for one.")
        .acl(acl::LIST).keys(&[KeySpec::counted(2, RW | ACCESS | DELETE)])
        .docs(DocGroup::List, "7.0.0", "O(N+M)")
        .args("timeout:double numkeys:int key:key... where(LEFT|RIGHT) [COUNT=count:int]");

#[rustfmt::skip]
pub(crate) const BZPOPMIN: Command =
    Command::new("bzpopmin", AtLeast(3), WRITE | BLOCKING,
        "Pops the lowest member of the first non-empty sorted set, or waits for one.")
        .report_with(NO_SCRIPT | FAST).acl(acl::SORTEDSET)
        .keys(&[KeySpec::at(1, RW | ACCESS | DELETE).range(-2, 1, 0)])
        .docs(DocGroup::SortedSet, "5.0.0", "O(log(N))").args("key:key... timeout:double")
        .history(&[("6.0.0", "`timeout` may have parts of a second.")]);

#[rustfmt::skip]
pub(crate) const BZPOPMAX: Command =
    Command::new("bzpopmax", AtLeast(3), WRITE | BLOCKING,
        "Pops the highest member of the first non-empty sorted set, or waits for one.")
        .report_with(NO_SCRIPT | FAST).acl(acl::SORTEDSET)
        .keys(&[KeySpec::at(1, RW | ACCESS | DELETE).range(-2, 1, 0)])
        .docs(DocGroup::SortedSet, "5.0.0", "O(log(N))").args("key:key... timeout:double")
        .history(&[("6.0.0", "`timeout` may have parts of a second.")]);

#[rustfmt::skip]
pub(crate) const BZMPOP: Command =
    Command::new("bzmpop", AtLeast(5), WRITE | BLOCKING,
        "Pops members from the first non-empty sorted set, or waits for one.")
        .acl(acl::SORTEDSET).keys(&[KeySpec::counted(2, RW | ACCESS | DELETE)])
        .docs(DocGroup::SortedSet, "7.0.0", "O(K)")
        .args("timeout:double numkeys:int key:key... where(MIN|MAX) [COUNT=count:int]");
