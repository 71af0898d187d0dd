//! The protocol between the transparent proxy and a bundled server: the `VPROXY` commands, their replies, and
//! notices. `docs/internals/proxy-and-archive.md#attached-links` specifies it.
//!
//! A notice is a line that starts with `@`. No RESP frame does, so neither a value nor a script can forge one.
//! Parsers of replies ignore further fields at the end of a line, which later versions may add.

use super::{Protocol, Writer, encode};
use std::fmt;
use std::net::SocketAddr;
use std::str::FromStr;

pub(crate) const COMMAND: &str = "VPROXY";
pub(crate) const VERSION: u64 = 1;
/// The first byte of a notice.
pub(crate) const NOTICE_PREFIX: u8 = b'@';
/// The ACL name of the right to pass on a client's address.
pub(crate) const ADDRESS_RIGHT: &str = "vedette|proxy";

#[inline]
pub(crate) fn is_command(name: &[u8]) -> bool {
    name.eq_ignore_ascii_case(COMMAND.as_bytes())
}

/// The random ID of a session. It is a secret, so `Debug` omits it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SessionToken(pub u128);

impl SessionToken {
    /// Accepts exactly 32 hexadecimal digits.
    pub(crate) fn parse(text: &[u8]) -> Option<Self> {
        let digits = <&[u8; 32]>::try_from(text).ok()?;
        let append = |value: u128, &digit| Some(value << 4 | u128::from(char::from(digit).to_digit(16)?));
        digits.iter().try_fold(0, append).map(SessionToken)
    }

    pub(crate) fn to_hex(self) -> String {
        format!("{:032x}", self.0)
    }
}

impl fmt::Debug for SessionToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SessionToken(..)")
    }
}

/// The proxy's own login. `Debug` omits it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Credentials<'a> {
    pub user: &'a [u8],
    pub password: &'a [u8],
}

impl fmt::Debug for Credentials<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Credentials(..)")
    }
}

/// A `VPROXY` command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Request<'a> {
    /// Answered with an [`AttachReply`].
    Attach { client: SocketAddr, credentials: Option<Credentials<'a>> },
    /// Ends the halt that follows [`Notice::Refused`]. No reply.
    Continue,
    /// Answered with a [`SessionReply`] or [`Notice::Refused`].
    Open { session: SessionToken },
    /// The replies up to this number have arrived. No reply.
    Ack { number: u64 },
    /// Answered with a [`SessionReply`] or [`Notice::Refused`].
    /// `established` is the attempt of the last link whose `OPEN` (0) or `RESUME` was answered.
    Resume { session: SessionToken, attempt: u64, answered: u64, established: u64 },
    /// Frees the link's session. No reply.
    End,
    /// The next command for all keys, such as `KEYS`, is for these slots, in the text form of a `SlotSet`. No reply.
    Slots { ranges: &'a str },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    #[error("ERR unknown subcommand of VPROXY; only 'vedette proxy' uses this command")]
    UnknownSubcommand,
    #[error("ERR invalid arguments for VPROXY; only 'vedette proxy' uses this command")]
    InvalidArguments,
    #[error("NOPROTO this server supports version {VERSION} of VPROXY; upgrade the server")]
    UnsupportedVersion,
}

impl<'a> Request<'a> {
    /// `argv` includes the command name.
    pub fn parse(argv: &[&'a [u8]]) -> Result<Self, RequestError> {
        const NAMES: [&str; 7] = ["ACK", "ATTACH", "CONTINUE", "OPEN", "RESUME", "END", "SLOTS"];
        let [_, name, args @ ..] = argv else { return Err(RequestError::InvalidArguments) };
        let name = NAMES.into_iter().find(|known| name.eq_ignore_ascii_case(known.as_bytes()));
        let name = name.ok_or(RequestError::UnknownSubcommand)?;
        if name == "ATTACH" && args.first().is_some_and(|version| parse(version) != Some(VERSION)) {
            return Err(RequestError::UnsupportedVersion);
        }
        Self::from_args(name, args).ok_or(RequestError::InvalidArguments)
    }

    fn from_args(name: &str, args: &[&'a [u8]]) -> Option<Self> {
        Some(match (name, args) {
            ("ACK", [number]) => Request::Ack { number: parse(number)? },
            ("ATTACH", [_, client]) => Request::Attach { client: parse(client)?, credentials: None },
            ("ATTACH", &[_, client, user, password]) => {
                Request::Attach { client: parse(client)?, credentials: Some(Credentials { user, password }) }
            }
            ("CONTINUE", []) => Request::Continue,
            ("OPEN", [session]) => Request::Open { session: SessionToken::parse(session)? },
            ("RESUME", [session, attempt, answered, established]) => Request::Resume {
                session: SessionToken::parse(session)?,
                attempt: parse(attempt)?,
                answered: parse(answered)?,
                established: parse(established)?,
            },
            ("END", []) => Request::End,
            ("SLOTS", &[ranges]) => Request::Slots { ranges: std::str::from_utf8(ranges).ok()? },
            _ => return None,
        })
    }

    pub fn encode(&self, out: &mut Vec<u8>) {
        match *self {
            Request::Attach { client, credentials } => {
                let (version, client) = (VERSION.to_string(), client.to_string());
                let mut argv = [COMMAND, "ATTACH", &version, &client].map(str::as_bytes).to_vec();
                argv.extend(credentials.into_iter().flat_map(|login| [login.user, login.password]));
                encode::command(out, &argv);
            }
            Request::Continue => encode::command(out, &[COMMAND, "CONTINUE"]),
            Request::Open { session } => encode::command(out, &[COMMAND, "OPEN", &session.to_hex()]),
            Request::Ack { number } => {
                encode::command(out, &[COMMAND, "ACK", itoa::Buffer::new().format(number)]);
            }
            Request::Resume { session, attempt, answered, established } => encode::command(
                out,
                &[
                    COMMAND,
                    "RESUME",
                    &session.to_hex(),
                    &attempt.to_string(),
                    &answered.to_string(),
                    &established.to_string(),
                ],
            ),
            Request::End => encode::command(out, &[COMMAND, "END"]),
            Request::Slots { ranges } => encode::command(out, &[COMMAND, "SLOTS", ranges]),
        }
    }
}

/// Whether the server uses the address in `ATTACH` as the client's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AddressTrust {
    Trusted,
    /// The proxy sent no credentials, and the connection's user lacks [`ADDRESS_RIGHT`].
    Untrusted,
    /// The proxy's credentials are wrong, or their user lacks [`ADDRESS_RIGHT`].
    Rejected,
}

impl AddressTrust {
    const ALL: [Self; 3] = [Self::Trusted, Self::Untrusted, Self::Rejected];

    fn name(self) -> &'static str {
        match self {
            Self::Trusted => "trusted",
            Self::Untrusted => "untrusted",
            Self::Rejected => "rejected",
        }
    }
}

/// What a server reports when a link attaches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attached {
    /// The link's `CLIENT ID`.
    pub client_id: u64,
    pub address: AddressTrust,
    /// The link must log in before it can run commands.
    pub needs_login: bool,
    /// `proto-max-bulk-len`.
    pub bulk_bytes_max: u64,
    /// In a cluster, the `timeout` that the proxy must apply, because a shard sees only some of a client's requests.
    pub idle_timeout_s: Option<u64>,
    /// The ID of the last link from this client address that the server closed on purpose. It replaces a
    /// [`Notice::Killed`] that could not be delivered.
    pub killed_id: Option<u64>,
    /// `None` if no sentinel supervises the server.
    pub group: Option<String>,
    pub group_id: Option<String>,
}

impl Attached {
    /// Whether the server's address now belongs to a group other than the one that the proxy serves.
    pub fn is_other_group(&self, name: &str, id: Option<&str>) -> bool {
        self.group.as_deref().is_some_and(|group| group != name)
            || self.group_id.as_deref().zip(id).is_some_and(|(actual, expected)| actual != expected)
    }

    pub fn encode(&self, out: &mut Vec<u8>) {
        let Attached { client_id, bulk_bytes_max, .. } = self;
        let (address, login) = (self.address.name(), u8::from(self.needs_login));
        let mut line = format!("OK id={client_id} address={address} login={login} bulk-max={bulk_bytes_max}");
        line.extend(self.idle_timeout_s.map(|seconds| format!(" timeout={seconds}")));
        line.extend(self.killed_id.map(|id| format!(" killed={id}")));
        line.extend(self.group.iter().map(|name| format!(" group={name}")));
        line.extend(self.group_id.iter().map(|id| format!(" group-id={id}")));
        Writer::new(out, Protocol::Resp2).simple(&line);
    }

    fn parse(fields: &str) -> Option<Self> {
        let field = |name: &str| fields.split(' ').find_map(|field| field.strip_prefix(name));
        Some(Attached {
            client_id: field("id=")?.parse().ok()?,
            address: AddressTrust::ALL.into_iter().find(|trust| Some(trust.name()) == field("address="))?,
            needs_login: field("login=")? != "0",
            bulk_bytes_max: field("bulk-max=")?.parse().ok()?,
            idle_timeout_s: field("timeout=").and_then(|seconds| seconds.parse().ok()),
            killed_id: field("killed=").and_then(|id| id.parse().ok()),
            group: field("group=").map(str::to_owned),
            group_id: field("group-id=").map(str::to_owned),
        })
    }
}

/// The first frame on a link.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AttachReply {
    Attached(Attached),
    /// A stock server. The link works without notices and sessions.
    Unsupported,
    /// The server refuses this client, as for protected mode or `maxclients`. The frame is the client's error.
    Denied,
}

impl AttachReply {
    /// `None` if the frame is not a reply to `ATTACH`.
    pub fn parse(frame: &[u8]) -> Option<Self> {
        const UNSUPPORTED: [&str; 3] = ["ERR unknown command", "NOAUTH", "NOPROTO"];
        match without_line_end(frame).split_first()? {
            (b'+', line) => {
                Attached::parse(std::str::from_utf8(line).ok()?.strip_prefix("OK ")?).map(Self::Attached)
            }
            (b'-', line) if UNSUPPORTED.iter().any(|text| line.starts_with(text.as_bytes())) => {
                Some(Self::Unsupported)
            }
            (b'-', _) => Some(Self::Denied),
            _ => None,
        }
    }
}

/// The reply to `OPEN` or `RESUME`. `is_sync` means that the master commits writes before it answers them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionReply {
    Opened {
        is_sync: bool,
    },
    /// The stored replies up to number `highest` follow.
    Resumed {
        highest: u64,
        is_sync: bool,
    },
    /// The session is unknown, has expired, has a gap or belongs to another user.
    NoSession,
    /// The session's client was killed.
    Ended,
}

impl SessionReply {
    /// `None` for any other frame, such as `-NOAUTH`.
    pub fn parse(frame: &[u8]) -> Option<Self> {
        let mut fields = without_line_end(frame).split(|&byte| byte == b' ');
        Some(match fields.next()? {
            b"+OK" => Self::Opened { is_sync: fields.next()? == b"sync" },
            b"+RESUMED" => {
                Self::Resumed { highest: parse(fields.next()?)?, is_sync: fields.next()? == b"sync" }
            }
            b"-NOSESSION" => Self::NoSession,
            b"-ENDED" => Self::Ended,
            _ => return None,
        })
    }

    pub fn encode(&self, out: &mut Vec<u8>) {
        self.write(&mut Writer::new(out, Protocol::Resp2));
    }

    pub(crate) fn write(&self, out: &mut Writer<'_>) {
        let mode = |is_sync| if is_sync { "sync" } else { "async" };
        match *self {
            Self::Opened { is_sync } => out.simple(&format!("OK {}", mode(is_sync))),
            Self::Resumed { highest, is_sync } => out.simple(&format!("RESUMED {highest} {}", mode(is_sync))),
            Self::NoSession => out.error("NOSESSION no such session"),
            Self::Ended => out.error("ENDED the session's client was disconnected"),
        }
    }
}

/// A line that a server sends between frames on an attached link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Notice<'a> {
    /// Replaces the reply of a request that was not executed, and halts the link. Holds the error without its `-`.
    Refused(&'a [u8]),
    /// The next reply belongs to a request that had effects, and is recorded.
    Written,
    /// Replaces a stored reply that was too large to keep.
    TooLarge,
    /// The server closes the link on purpose, so the proxy must close the client.
    Killed,
    /// An `XREAD` has blocked. Holds its resolved IDs in the order of its keys, separated by spaces.
    Blocked(&'a [u8]),
    /// A notice that another module defines, such as those of pub/sub.
    Other { kind: u8, text: &'a [u8] },
}

impl<'a> Notice<'a> {
    pub(crate) const WRITTEN: &'static [u8] = b"@W\r\n";
    pub(crate) const TOO_LARGE: &'static [u8] = b"@L\r\n";
    pub(crate) const KILLED: &'static [u8] = b"@K\r\n";

    /// Parses one line, with or without its line end.
    pub fn parse(line: &'a [u8]) -> Option<Self> {
        let (kind, text) = match without_line_end(line) {
            [NOTICE_PREFIX, kind @ b'A'..=b'Z'] => (*kind, &[][..]),
            [NOTICE_PREFIX, kind @ b'A'..=b'Z', b' ', text @ ..] => (*kind, text),
            _ => return None,
        };
        Some(match kind {
            b'R' => Notice::Refused(text),
            b'W' => Notice::Written,
            b'L' => Notice::TooLarge,
            b'K' => Notice::Killed,
            b'B' => Notice::Blocked(text),
            _ => Notice::Other { kind, text },
        })
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        let (kind, text) = match *self {
            Notice::Refused(text) => (b'R', text),
            Notice::Written => (b'W', &[][..]),
            Notice::TooLarge => (b'L', &[][..]),
            Notice::Killed => (b'K', &[][..]),
            Notice::Blocked(ids) => (b'B', ids),
            Notice::Other { kind, text } => (kind, text),
        };
        out.extend_from_slice(&[NOTICE_PREFIX, kind]);
        if !text.is_empty() {
            out.push(b' ');
            out.extend(text.iter().map(|&byte| if matches!(byte, b'\r' | b'\n') { b' ' } else { byte }));
        }
        out.extend_from_slice(b"\r\n");
    }

    pub fn to_vec(self) -> Vec<u8> {
        let mut line = Vec::new();
        self.encode(&mut line);
        line
    }
}

/// The slot at which a `SCAN` of a cluster continues. The lowest 14 bits of a cursor are that slot, reversed.
pub fn scan_slot(cursor: u64) -> u16 {
    (cursor.reverse_bits() >> (u64::BITS - 14)) as u16
}

pub(super) fn parse<T: FromStr>(text: &[u8]) -> Option<T> {
    std::str::from_utf8(text).ok()?.parse().ok()
}

fn without_line_end(line: &[u8]) -> &[u8] {
    line.strip_suffix(b"\r\n").unwrap_or(line)
}
