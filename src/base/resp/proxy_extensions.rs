//! The `VPROXY` commands that limit what completion records cost. A server announces them in its reply to `ATTACH`.
//! `docs/internals/proxy-and-archive.md#completion-records` specifies them.

use super::encode;
use super::proxy::{COMMAND, SessionToken, parse};

/// The kind of the notice with which a server asks for an `ACK`.
pub(crate) const ACK_WANTED: u8 = b'A';
/// The kind of the notice that precedes a refusal if the master would accept messages without completion records.
pub(crate) const UNRECORDED_ALLOWED: u8 = b'N';
/// The kind of the notice with a cluster's changed `timeout` in seconds.
pub(crate) const TIMEOUT_CHANGED: u8 = b'O';

/// The fields that a server with these commands adds to its reply to `ATTACH`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Extensions {
    pub(crate) has_keyspace_events: bool,
}

impl Extensions {
    pub(crate) fn append_to(self, reply: &mut Vec<u8>) {
        reply.truncate(reply.trim_ascii_end().len());
        reply.extend_from_slice(b" extensions=1 events=");
        reply.extend_from_slice(if self.has_keyspace_events { b"1\r\n" } else { b"0\r\n" });
    }

    pub(crate) fn parse(reply: &[u8]) -> Option<Self> {
        let has = |field: &[u8]| reply.split(u8::is_ascii_whitespace).any(|it| it == field);
        has(b"extensions=1").then(|| Extensions { has_keyspace_events: !has(b"events=0") })
    }
}

/// The arguments of `RESUME` and `REJOIN`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Resume {
    pub(crate) token: SessionToken,
    pub(crate) attempt: u64,
    pub(crate) answered: u64,
    pub(crate) established: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ExtensionRequest {
    /// Lets the server delay a write until earlier replies are confirmed. At most `read_bytes_max` of read replies
    /// are recorded with each write. No reply.
    Delay { read_bytes_max: usize },
    /// Like `RESUME`, for a session without a write in doubt. It replicates nothing, and any failure is a refusal.
    Rejoin(Resume),
    /// Whether the following messages are published without completion records. Only a server that has sent
    /// [`UNRECORDED_ALLOWED`] knows it. No reply.
    Unrecorded(bool),
}

impl ExtensionRequest {
    /// `argv` includes the command name.
    pub(crate) fn parse(argv: &[&[u8]]) -> Option<Self> {
        match *argv {
            [_, name, bytes] if name.eq_ignore_ascii_case(b"DELAY") => {
                Some(Self::Delay { read_bytes_max: parse(bytes)? })
            }
            [_, name, token, attempt, answered, established] if name.eq_ignore_ascii_case(b"REJOIN") => {
                Some(Self::Rejoin(Resume {
                    token: SessionToken::parse(token)?,
                    attempt: parse(attempt)?,
                    answered: parse(answered)?,
                    established: parse(established)?,
                }))
            }
            [_, name, value] if name.eq_ignore_ascii_case(b"UNRECORDED") => {
                Some(Self::Unrecorded(value == b"1"))
            }
            _ => None,
        }
    }

    pub(crate) fn encode(self, out: &mut Vec<u8>) {
        match self {
            Self::Delay { read_bytes_max } => {
                encode::command(out, &[COMMAND, "DELAY", itoa::Buffer::new().format(read_bytes_max)]);
            }
            Self::Unrecorded(is_on) => {
                encode::command(out, &[COMMAND, "UNRECORDED", if is_on { "1" } else { "0" }]);
            }
            Self::Rejoin(Resume { token, attempt, answered, established }) => {
                let [attempt, answered, established] =
                    [attempt, answered, established].map(|it| it.to_string());
                encode::command(
                    out,
                    &[COMMAND, "REJOIN", &token.to_hex(), &attempt, &answered, &established],
                );
            }
        }
    }
}
