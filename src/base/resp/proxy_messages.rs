//! The `VPROXY` commands and notices for pub/sub and client tracking. `docs/internals/proxy-and-archive.md#subscriptions-and-client-tracking` specifies
//! them. Positions and tickets are opaque to the proxy.

use super::encode;
use super::proxy::{COMMAND, Notice, RequestError, SessionToken};
use crate::base::stdx::number::parse_i64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SubscriptionKind {
    Channel,
    Pattern,
    ShardChannel,
}

impl SubscriptionKind {
    pub(crate) const ALL: [Self; 3] = [Self::Channel, Self::Pattern, Self::ShardChannel];

    /// The first element of its messages.
    pub(crate) fn message_type(self) -> &'static [u8] {
        ["message", "pmessage", "smessage"][self as usize].as_bytes()
    }
}

/// `SUBSCRIBE`, `UNSUBSCRIBE` or one of their variants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SubscriptionCommand {
    pub(crate) kind: SubscriptionKind,
    pub(crate) subscribes: bool,
}

impl SubscriptionCommand {
    pub(crate) fn parse(name: &[u8]) -> Option<Self> {
        let both = |kind| [true, false].map(|subscribes| Self { kind, subscribes });
        SubscriptionKind::ALL.into_iter().flat_map(both).find(|it| name.eq_ignore_ascii_case(it.name()))
    }

    /// Also the first element of its confirmations.
    pub(crate) fn name(self) -> &'static [u8] {
        let names = match self.subscribes {
            true => ["subscribe", "psubscribe", "ssubscribe"],
            false => ["unsubscribe", "punsubscribe", "sunsubscribe"],
        };
        names[self.kind as usize].as_bytes()
    }
}

/// Has no `Debug`, because a ticket gives access to messages.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum MessageRequest<'a> {
    /// Gives the link its stable client ID, and turns on [`MessageNotice`]s. No reply.
    Id {
        secret: SessionToken,
    },
    Resubscribe(Resubscribe<'a>),
    /// Sends [`MessageNotice::Flush`] to the target of this link's `REDIRECT`.
    Invalidate,
}

/// Restores all subscriptions at once. The missed messages follow its `+OK`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Resubscribe<'a> {
    pub(crate) ticket: &'a [u8],
    pub(crate) position: &'a [u8],
    /// The received frames of the message at `position`, which has one for each matching subscription. 0 means all.
    pub(crate) frames: usize,
    /// In the order of [`SubscriptionKind::ALL`].
    pub(crate) names: [&'a [&'a [u8]]; 3],
}

impl<'a> MessageRequest<'a> {
    /// `argv` includes the command name.
    pub(crate) fn parse(argv: &'a [&'a [u8]]) -> Result<Self, RequestError> {
        let [_, name, args @ ..] = argv else { return Err(RequestError::InvalidArguments) };
        let request = match (name.to_ascii_uppercase().as_slice(), args) {
            (b"ID", [secret]) => SessionToken::parse(secret).map(|secret| Self::Id { secret }),
            (b"INVALIDATE", []) => Some(Self::Invalidate),
            (b"RESUBSCRIBE", _) => Resubscribe::parse(args).map(Self::Resubscribe),
            (b"ID" | b"INVALIDATE", _) => None,
            _ => return Err(RequestError::UnknownSubcommand),
        };
        request.ok_or(RequestError::InvalidArguments)
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        match *self {
            Self::Id { secret } => encode::command(out, &[COMMAND, "ID", &secret.to_hex()]),
            Self::Invalidate => encode::command(out, &[COMMAND, "INVALIDATE"]),
            Self::Resubscribe(Resubscribe { ticket, position, frames, names }) => {
                let counts = [frames, names[0].len(), names[1].len()].map(|count| count.to_string());
                let mut argv = vec![COMMAND.as_bytes(), b"RESUBSCRIBE", ticket, position];
                argv.extend(counts.iter().map(String::as_bytes));
                argv.extend(names.into_iter().flatten().copied());
                encode::command(out, &argv);
            }
        }
    }
}

impl<'a> Resubscribe<'a> {
    fn parse(args: &'a [&'a [u8]]) -> Option<Self> {
        let count = |text: &[u8]| usize::try_from(parse_i64(text)?).ok();
        let [ticket, position, frames, channels, patterns, names @ ..] = args else { return None };
        let (channels, rest) = names.split_at_checked(count(channels)?)?;
        let (patterns, shard_channels) = rest.split_at_checked(count(patterns)?)?;
        Some(Resubscribe {
            ticket,
            position,
            frames: count(frames)?,
            names: [channels, patterns, shard_channels],
        })
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum MessageNotice<'a> {
    /// The next frame belongs to the message at this position.
    Message(&'a [u8]),
    /// The link has been sent all its messages up to this position.
    Progress(&'a [u8]),
    /// Ends the confirmations of a [`SubscriptionCommand`]. Both fields are empty if there is nothing to resume.
    Ticket { position: &'a [u8], ticket: &'a [u8] },
    /// The ticket for a link whose subscriptions were confirmed without one. It answers no request.
    DeferredTicket { position: &'a [u8], ticket: &'a [u8] },
    /// The next frame is a keyspace notification, which no other shard sends.
    KeyspaceEvent,
    /// Another client redirects its invalidations to this one.
    RedirectTarget,
    /// Redirected invalidations may have been lost, so this client must drop its cache.
    Flush,
}

impl<'a> MessageNotice<'a> {
    pub(crate) const KEYSPACE_EVENT: &'static [u8] = b"@E\r\n";

    pub(crate) fn parse(line: &'a [u8]) -> Option<Self> {
        let Notice::Other { kind, text } = Notice::parse(line)? else { return None };
        let mut fields = text.split(|&byte| byte == b' ');
        let mut field = || fields.next().unwrap_or_default();
        Some(match kind {
            b'M' => Self::Message(field()),
            b'P' => Self::Progress(field()),
            b'T' => Self::Ticket { position: field(), ticket: field() },
            b'D' => Self::DeferredTicket { position: field(), ticket: field() },
            b'E' => Self::KeyspaceEvent,
            b'I' => Self::RedirectTarget,
            b'F' => Self::Flush,
            _ => return None,
        })
    }

    pub(crate) fn to_vec(self) -> Vec<u8> {
        let line = |kind, text: &[u8]| Notice::Other { kind, text }.to_vec();
        match self {
            Self::Message(position) => line(b'M', position),
            Self::Progress(position) => line(b'P', position),
            Self::Ticket { position, ticket } => line(b'T', [position, ticket].join(&b' ').trim_ascii()),
            Self::DeferredTicket { position, ticket } => line(b'D', &[position, ticket].join(&b' ')),
            Self::KeyspaceEvent => Self::KEYSPACE_EVENT.to_vec(),
            Self::RedirectTarget => line(b'I', b""),
            Self::Flush => line(b'F', b""),
        }
    }
}
