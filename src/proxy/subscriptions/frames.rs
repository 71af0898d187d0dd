//! Separates a link's pushes from its replies, and follows the subscriber's position.

use super::names::Names;
use super::{LinkInfo, LinkPushes, Pushes};
use crate::base::resp::Protocol;
use crate::base::resp::proxy::NOTICE_PREFIX;
use crate::base::resp::proxy_messages::{
    MessageNotice, MessageRequest, Resubscribe, SubscriptionCommand, SubscriptionKind,
};
use crate::proxy::CloseReason;
use crate::proxy::channels::is_keyspace_channel;
use crate::proxy::framing::{elements, is_error, string};
use smallvec::SmallVec;
use std::fmt;

type Position = SmallVec<u8, 32>;

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Handled {
    /// The reply to an ordinary request.
    NotMine,
    Consumed,
    /// A request of this module is answered. `reply` is set if that completes the client's request.
    Answered {
        is_numbered: bool,
        reply: Option<Vec<u8>>,
    },
    /// A server without notices has refused a request of this module, which will be sent again.
    Refused,
}

/// What a notice has announced. A position counts only once its frame has arrived.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) enum NextFrame {
    #[default]
    Unknown,
    Message(Position),
    KeyspaceEvent,
}

/// Where a subscriber continues on a new link. The fields are those of [`Resubscribe`].
pub(super) struct Cursor {
    ticket: Vec<u8>,
    position: Position,
    frames: usize,
}

impl Cursor {
    pub(super) fn write_resubscribe(&self, names: &Names, out: &mut Vec<u8>) {
        let names = SubscriptionKind::ALL.map(|kind| names.iter(kind).collect::<Vec<_>>());
        let names = names.each_ref().map(Vec::as_slice);
        let request =
            Resubscribe { ticket: &self.ticket, position: &self.position, frames: self.frames, names };
        MessageRequest::Resubscribe(request).encode(out);
    }
}

/// Omits the ticket, which gives access to messages.
impl fmt::Debug for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Cursor({}, {})", self.position.escape_ascii(), self.frames)
    }
}

impl Pushes {
    /// Handles a complete frame. What is appended to `pushes` must reach the client after all replies received so
    /// far, or an invalidation could overtake the value that it invalidates.
    #[inline]
    pub(crate) fn on_frame(
        &mut self,
        link: &mut LinkPushes,
        at: LinkInfo<'_>,
        frame: &[u8],
        pushes: &mut Vec<u8>,
    ) -> Result<Handled, CloseReason> {
        match frame.first() {
            Some(&NOTICE_PREFIX) => Ok(self.on_notice(link, at, frame, pushes)),
            Some(b'>') => Ok(self.on_push(link, at, frame, pushes)),
            // A subscribed RESP2 link runs no command whose reply could look like a message.
            Some(b'*') if at.protocol == Protocol::Resp2 && (link.is_waiting() || !link.names.is_empty()) => {
                Ok(self.on_push(link, at, frame, pushes))
            }
            _ if !link.is_waiting() => Ok(Handled::NotMine),
            _ if is_error(frame) => self.on_error(link, frame),
            _ if frame == b"+OK\r\n" => Ok(self.on_success(link, at)),
            // The output of MONITOR.
            _ => Ok(Handled::NotMine),
        }
    }

    fn on_notice(
        &mut self,
        link: &mut LinkPushes,
        at: LinkInfo<'_>,
        line: &[u8],
        pushes: &mut Vec<u8>,
    ) -> Handled {
        match MessageNotice::parse(line) {
            Some(MessageNotice::Message(position)) => link.next_frame = NextFrame::Message(position.into()),
            Some(MessageNotice::KeyspaceEvent) => {
                (link.next_frame, link.has_keyspace_events) = (NextFrame::KeyspaceEvent, true)
            }
            Some(MessageNotice::Progress(position)) => {
                if let Some(cursor) = &mut self.cursor {
                    (cursor.position, cursor.frames) = (position.into(), 0);
                }
            }
            Some(MessageNotice::Ticket { position, ticket }) => {
                let handled = self.on_success(link, at);
                self.set_cursor(link, at, position, ticket);
                return handled;
            }
            Some(MessageNotice::DeferredTicket { position, ticket }) => {
                self.set_cursor(link, at, position, ticket)
            }
            Some(notice @ (MessageNotice::RedirectTarget | MessageNotice::Flush)) => {
                self.is_redirect_target = true;
                self.version = self.version.max(1);
                // A link that is still being restored does not receive invalidations yet.
                let is_restoring = link.is_waiting() || self.has_work(link, at);
                if notice == MessageNotice::Flush {
                    self.flush_cache(at.protocol, pushes);
                    link.is_flush_due |= is_restoring;
                } else {
                    link.is_flush_due |= is_restoring && (self.has_lost_link || !at.is_home());
                }
            }
            // Servers of other releases may send more kinds of notice.
            None => {}
        }
        Handled::Consumed
    }

    fn set_cursor(&mut self, link: &LinkPushes, at: LinkInfo<'_>, position: &[u8], ticket: &[u8]) {
        let covers_all =
            !ticket.is_empty() && !at.topology.is_cluster() && link.names.len() == self.names.len();
        self.cursor =
            covers_all.then(|| Cursor { ticket: ticket.to_vec(), position: position.into(), frames: 0 });
    }

    fn on_push(
        &mut self,
        link: &mut LinkPushes,
        at: LinkInfo<'_>,
        frame: &[u8],
        pushes: &mut Vec<u8>,
    ) -> Handled {
        let mut parts = elements(frame).into_iter().flatten().map(string);
        let [first, name, third] = std::array::from_fn(|_| parts.next().flatten());
        let first = first.unwrap_or_default();
        let announced = std::mem::take(&mut link.next_frame);
        let kind = SubscriptionKind::ALL.into_iter().find(|kind| kind.message_type() == first);
        if kind.is_none() {
            if let Some(command) = SubscriptionCommand::parse(first) {
                return self.on_confirmation(link, at, command, name, frame, pushes);
            } else if frame.starts_with(b"*") {
                return Handled::NotMine;
            }
        }
        let is_forwarded = match (kind, name, third) {
            (Some(_), ..) if self.has_gap => false,
            _ if !at.topology.is_cluster() => true,
            (Some(kind), Some(name), Some(third)) => {
                let channel = if kind == SubscriptionKind::Pattern { third } else { name };
                let is_sharded = kind == SubscriptionKind::ShardChannel;
                let is_only_on_this_shard = is_sharded
                    || announced == NextFrame::KeyspaceEvent
                    || (!link.is_attached && is_keyspace_channel(channel));
                self.names.contains(kind, name) && (at.is_home() || is_only_on_this_shard)
            }
            // An invalidation, which a RESP2 client without subscriptions would take for a reply.
            _ => at.protocol == Protocol::Resp3 || !self.names.is_empty(),
        };
        if is_forwarded {
            pushes.extend_from_slice(frame);
        }
        if let (NextFrame::Message(position), Some(cursor)) = (announced, &mut self.cursor) {
            cursor.frames = if cursor.position == position { cursor.frames + 1 } else { 1 };
            cursor.position = position;
        }
        Handled::Consumed
    }

    fn on_confirmation(
        &mut self,
        link: &mut LinkPushes,
        at: LinkInfo<'_>,
        command: SubscriptionCommand,
        name: Option<&[u8]>,
        frame: &[u8],
        pushes: &mut Vec<u8>,
    ) -> Handled {
        if let Some(name) = name {
            link.names.apply(command, name);
        }
        if let Some((expected, left)) =
            link.pending.as_mut().and_then(|pending| pending.confirmations.as_mut())
            && *expected == command
            && *left > 0
        {
            *left -= 1;
            // On an attached link, the ticket ends the reply.
            return if *left == 0 && !link.is_attached {
                self.on_success(link, at)
            } else {
                Handled::Consumed
            };
        }
        // The server has ended the subscription, because the slot of a shard channel has moved.
        if at.topology.is_cluster() {
            self.has_gap |= name.is_some_and(|name| self.names.contains(command.kind, name));
            self.on_topology(at.topology);
        } else if let Some(name) = name {
            self.names.apply(command, name);
            pushes.extend_from_slice(frame);
        }
        Handled::Consumed
    }
}
