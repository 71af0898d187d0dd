//! A client's subscriptions and tracking, and the pushes that result. See `docs/internals/proxy-and-archive.md#subscriptions-and-client-tracking`.
//!
//! [`Pushes`] holds what was confirmed to the client, and each [`LinkPushes`] what one server has confirmed. A link
//! that differs is brought up to date before it carries another request of the client. A client's own [`change`]
//! counts only once it is answered in full, so a lost link never leaves half of one.
//!
//! [`requests`] decides what a link sends, [`frames`] handles what it receives, and
//! [`names`] is a set of subscriptions.

mod change;
mod frames;
mod names;
mod requests;

use super::tracking::{Tracking, write_flush};
use super::{CloseReason, Topology};
use crate::base::model::cluster::Slot;
use crate::base::resp::proxy::SessionToken;
use crate::base::resp::proxy_messages::{MessageRequest, SubscriptionKind};
use crate::base::resp::{Protocol, Writer};
use crate::base::session::subscribe::{is_allowed_while_subscribed, subscribe_mode_error};
use crate::base::session::tracking::CHANNEL;
use change::Change;
pub(crate) use frames::Handled;
use frames::{Cursor, NextFrame};
use names::Names;
use requests::{Pending, SyncStep};
use std::collections::VecDeque;

/// The reply of `EXEC` would hold more confirmations than it announces, and could not be restored.
pub(crate) const IN_MULTI_ERROR: &[u8] =
    b"-ERR the proxy cannot change subscriptions or tracking inside a transaction; send the command outside MULTI\r\n";

#[derive(Clone, Copy)]
pub(crate) struct LinkInfo<'a> {
    pub(crate) topology: &'a Topology,
    /// The index in the topology, or `usize::MAX` if the shard has left it.
    pub(crate) shard: usize,
    pub(crate) protocol: Protocol,
}

impl LinkInfo<'_> {
    fn is_home(self) -> bool {
        self.shard == 0
    }

    fn owns(self, slot: Slot) -> bool {
        !self.topology.is_cluster() || self.topology.owner(slot) == Some(self.shard)
    }
}

/// The state of one connection to a server. The default is that of a new plain link.
#[derive(Debug, Default)]
pub(crate) struct LinkPushes {
    is_attached: bool,
    names: Names,
    tracking: Option<Tracking>,
    /// The [`Pushes::version`] that the link matches once `sync_steps` are done.
    version: u64,
    sync_steps: VecDeque<SyncStep>,
    /// The client must drop its cache when the link is up to date.
    is_flush_due: bool,
    pending: Option<Pending>,
    next_frame: NextFrame,
    has_keyspace_events: bool,
}

impl LinkPushes {
    /// Whether a request of this module is unanswered. The link must send nothing else meanwhile.
    #[inline]
    pub(crate) fn is_waiting(&self) -> bool {
        self.pending.is_some()
    }

    #[inline]
    pub(crate) fn is_used(&self) -> bool {
        !self.names.is_empty() || self.tracking.is_some()
    }
}

/// The state of one client.
#[derive(Debug)]
pub(crate) struct Pushes {
    id_secret: SessionToken,
    names: Names,
    /// `None` if the server keeps no messages for a later link.
    cursor: Option<Cursor>,
    tracking: Option<Tracking>,
    /// The `CLIENT CACHING` that applies to the next request.
    caching: Option<&'static [u8]>,
    is_redirect_target: bool,
    has_lost_link: bool,
    change: Option<Change>,
    /// Rises when links may no longer match. 0 until the client uses this module.
    version: u64,
    /// A link was lost while a subscription could match keyspace notifications, which its server did not send.
    may_miss_keyspace_events: bool,
    has_gap: bool,
}

impl Pushes {
    /// Servers derive the stable client ID from `secret`.
    pub(crate) fn new(secret: u128) -> Self {
        Pushes {
            id_secret: SessionToken(secret),
            names: Names::default(),
            cursor: None,
            tracking: None,
            caching: None,
            is_redirect_target: false,
            has_lost_link: false,
            change: None,
            version: 0,
            may_miss_keyspace_events: false,
            has_gap: false,
        }
    }

    /// Call it when a link has attached, before the login, because `HELLO` shows the client ID.
    pub(crate) fn attach(&self, link_out: &mut Vec<u8>) -> LinkPushes {
        MessageRequest::Id { secret: self.id_secret }.encode(link_out);
        LinkPushes { is_attached: true, ..LinkPushes::default() }
    }

    /// Records whether a new link's server sends keyspace notifications, which no server keeps for a later link.
    pub(crate) fn note_keyspace_events(&mut self, link: &mut LinkPushes, has_events: bool) {
        link.has_keyspace_events = has_events;
        self.has_gap |=
            has_events && self.may_miss_keyspace_events && self.names.may_receive_keyspace_events();
    }

    /// Starts a client's (un)subscribe or `CLIENT TRACKING`, when all its earlier requests are answered.
    pub(crate) fn begin(&mut self, argv: &[&[u8]], topology: &Topology) {
        self.version = self.version.max(1);
        self.caching = None;
        self.change = Some(Change::new(argv, topology));
    }

    /// Whether the client has ever had subscriptions, tracking or redirected invalidations.
    pub(crate) fn is_used(&self) -> bool {
        self.version > 0
    }

    pub(crate) fn is_subscribed(&self) -> bool {
        !self.names.is_empty()
    }

    /// Whether the link is needed even without a request.
    pub(crate) fn wants_link(&self, at: LinkInfo<'_>) -> bool {
        // Any RESP3 client can become the target of a REDIRECT, and learns that only from a server.
        if at.is_home() && at.protocol == Protocol::Resp3 {
            return true;
        }
        self.version > 0
            && at.shard < at.topology.shards().len()
            && (self.tracking.is_some()
                || self.is_redirect_target
                || self.change.as_ref().is_some_and(|change| change.step_for(at).is_some())
                || self.names.needs_link(at))
    }

    pub(crate) fn on_link_lost(
        &mut self,
        mut link: LinkPushes,
        at: LinkInfo<'_>,
        pushes: &mut Vec<u8>,
    ) -> Result<(), CloseReason> {
        // A failed attempt to reconnect has delivered no reply that the client could have cached.
        let was_in_use = link.version > 0 || link.is_used();
        self.on_refused(&mut link);
        self.has_lost_link = true;
        if let Some(change) = &mut self.change {
            change.needs_sync = true;
            // Failed attempts to reach a shard must not delay a change that does not need it.
            if !link.names.is_empty() {
                change.invalidate_steps();
            }
        }
        let has_channels = receives_published(&link.names) && receives_published(&self.names);
        let has_shard_channels = link.names.count(SubscriptionKind::ShardChannel) > 0;
        self.has_gap |= self.cursor.is_none() && ((has_channels && at.is_home()) || has_shard_channels);
        if has_channels && self.names.may_receive_keyspace_events() {
            self.may_miss_keyspace_events = true;
            self.has_gap |= link.has_keyspace_events || !link.is_attached;
        }
        // Without stable IDs, the two ends of a REDIRECT cannot find each other again.
        let is_plain_target = !link.is_attached
            && [&link.names, &self.names]
                .iter()
                .all(|names| names.contains(SubscriptionKind::Channel, CHANNEL));
        if is_plain_target || self.tracking.as_ref().is_some_and(Tracking::has_local_target) {
            return Err(CloseReason::StateLost);
        }
        if was_in_use {
            self.flush_cache(at.protocol, pushes);
        }
        Ok(())
    }

    /// Each shard gets a message at another time, so the client could miss one or get it twice.
    pub(crate) fn on_home_changed(&mut self) {
        self.has_gap |= receives_published(&self.names);
    }

    pub(crate) fn on_topology(&mut self, topology: &Topology) {
        if self.version > 0 && topology.is_cluster() {
            self.version += 1;
            if let Some(change) = &mut self.change {
                change.invalidate_steps();
            }
        }
    }

    /// Call it when `link` has answered the client's `RESET`.
    pub(crate) fn on_reset(&mut self, link: &mut LinkPushes) {
        *link = LinkPushes {
            is_attached: link.is_attached,
            has_keyspace_events: link.has_keyspace_events,
            ..LinkPushes::default()
        };
        (self.names, self.cursor, self.tracking, self.caching) = (Names::default(), None, None, None);
        self.version += u64::from(self.version > 0);
    }

    /// Call it when a wanted link has been unavailable for `--wait`. Returns whether the client's request is given up.
    pub(crate) fn on_wait_expired(&mut self) -> Result<bool, CloseReason> {
        // Only a server could make the target drop its cache.
        if self.tracking.as_ref().is_some_and(Tracking::redirects) {
            return Err(CloseReason::StateLost);
        }
        let is_given_up = self.change.take_if(|change| !change.is_sent).is_some();
        self.version += u64::from(is_given_up);
        Ok(is_given_up)
    }

    /// Whether the client may have missed messages. It gets no further ones, and must be closed to learn of the gap.
    pub(crate) fn has_gap(&self) -> bool {
        self.has_gap
    }

    /// Includes one copy for the links.
    pub(crate) fn heap_bytes(&self) -> usize {
        let request_bytes = self.change.as_ref().map_or(0, |change| change.request.len());
        2 * (self.names.heap_bytes() + self.tracking.as_ref().map_or(0, Tracking::heap_bytes) + request_bytes)
    }

    /// The reply to a request outside `MULTI` whose shard may lack the state that it depends on.
    #[inline]
    pub(crate) fn local_reply(
        &mut self,
        name: &str,
        argv: &[&[u8]],
        protocol: Protocol,
        is_cluster: bool,
    ) -> Option<Vec<u8>> {
        if protocol == Protocol::Resp2 && !self.names.is_empty() {
            return is_cluster.then(|| subscriber_reply(name, argv)).flatten();
        }
        let (Some(tracking), "client|caching", [_, _, choice]) = (&self.tracking, name, argv) else {
            return None;
        };
        self.caching = Some(tracking.caching_request(choice)?);
        Some(b"+OK\r\n".to_vec())
    }

    /// The `CLIENT CACHING` that must precede this request each time that it is sent.
    #[inline]
    pub(crate) fn take_prefix(&mut self, name: &str, is_cluster: bool) -> Option<&'static [u8]> {
        let prefix = self.caching?;
        // CLIENT does not use up the choice, which must not stay behind on another shard than that of the read.
        if name.starts_with("client|") { (!is_cluster).then_some(prefix) } else { self.caching.take() }
    }

    fn flush_cache(&self, protocol: Protocol, pushes: &mut Vec<u8>) {
        let receives_invalidations = match protocol {
            Protocol::Resp2 => self.is_redirect_target && !self.names.is_empty(),
            Protocol::Resp3 => {
                self.is_redirect_target || self.tracking.as_ref().is_some_and(|it| !it.redirects())
            }
        };
        if receives_invalidations {
            write_flush(protocol, pushes);
        }
    }
}

/// Whether a subscription can match a PUBLISH. Missed invalidations are replaced by the invalidation of all keys.
fn receives_published(names: &Names) -> bool {
    let invalidations = usize::from(names.contains(SubscriptionKind::Channel, CHANNEL));
    names.len() > invalidations + names.count(SubscriptionKind::ShardChannel)
}

/// The reply of a server to a subscribed RESP2 client, if it differs from that to other clients.
fn subscriber_reply(name: &str, argv: &[&[u8]]) -> Option<Vec<u8>> {
    let mut reply = Vec::new();
    let mut out = Writer::new(&mut reply, Protocol::Resp2);
    if name == "ping" && argv.len() <= 2 {
        out.array(2);
        out.bulk(b"pong");
        out.bulk(argv.get(1).copied().unwrap_or_default());
    } else if !name.is_empty() && !is_allowed_while_subscribed(name.as_bytes()) {
        out.error(&subscribe_mode_error(name));
    }
    (!reply.is_empty()).then_some(reply)
}
