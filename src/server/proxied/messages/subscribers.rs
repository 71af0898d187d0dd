//! Issues a ticket for each change of a proxy link's subscriptions, and restores subscriptions from a ticket.

use super::Messages;
use super::history::{History, Message, Position};
use crate::base::resp::proxy_messages::{MessageNotice, Resubscribe, SubscriptionCommand, SubscriptionKind};
use crate::base::session::pubsub::encode_message;
use crate::base::session::{Class, Session};
use crate::base::stdx::glob;
use crate::base::stdx::time::Now;
use crate::data::commands::CommandError;
use crate::server::context::Context;
use bytes::Bytes;
use std::collections::BTreeSet;

const NO_HISTORY: &str = "NOHISTORY the messages since this position are not available";

impl Messages {
    /// Call it directly before the command runs. The ticket follows the confirmations through the outbox.
    /// With `is_stalled`, a ticket would wait for a commit that has timed out, so a link's first one is deferred.
    pub(crate) fn issue_ticket(
        &mut self,
        cx: &mut Context,
        session: &Session,
        command: SubscriptionCommand,
        names: &[&[u8]],
        is_stalled: bool,
    ) {
        let current = subscriptions(session, command.kind);
        let changed: BTreeSet<&[u8]> = match names {
            [] => current.iter().map(|name| &**name).collect(),
            _ => names.iter().copied().filter(|name| current.contains(*name) != command.subscribes).collect(),
        };
        let total: usize = SubscriptionKind::ALL.iter().map(|&kind| subscriptions(session, kind).len()).sum();
        let (mut position, mut ticket) = (String::new(), String::new());
        if command.subscribes || changed.len() < total {
            let hash = &mut cx.hub.pubsub.add_proxy_link(session).subscriptions_hash;
            if let Some(history) = &self.history
                && (hash.is_some() || !is_stalled)
            {
                let hash = hash.get_or_insert_with(|| hash_of_all(history, session));
                *hash ^= hash_of(history, command.kind, &changed);
                (position, ticket) = (history.end().to_string(), history.ticket(*hash));
            } else {
                self.has_deferred_tickets = !cx.config.cluster.enabled;
            }
        } else {
            cx.hub.pubsub.remove_proxy_link(session.id);
        }
        let notice = MessageNotice::Ticket { position: position.as_bytes(), ticket: ticket.as_bytes() };
        // Without a position it shows no write, so it need not wait for a commit that may never come.
        if position.is_empty() {
            session
                .outbox
                .push_at_once(notice.to_vec().into(), cx.hub.settings.output_bytes_max(Class::PubSub));
        } else {
            push(cx, session, notice.to_vec().into());
        }
    }

    #[inline]
    pub(crate) fn has_deferred_tickets(&self, cx: &Context) -> bool {
        self.has_deferred_tickets && cx.hub.pubsub.has_proxy_links()
    }

    /// Gives a ticket to each link that has none. Its outbox already has all earlier messages.
    pub(crate) fn issue_deferred_tickets(&mut self, cx: &mut Context) {
        let Some(history) = &self.history else { return };
        self.has_deferred_tickets = false;
        let position = history.end().to_string();
        for id in cx.hub.pubsub.proxy_links_without_ticket() {
            // The hub lacks a session while its request runs.
            let Some(session) = cx.hub.session(id) else {
                self.has_deferred_tickets = true;
                continue;
            };
            let hash = hash_of_all(history, session);
            let ticket = history.ticket(hash);
            let notice =
                MessageNotice::DeferredTicket { position: position.as_bytes(), ticket: ticket.as_bytes() };
            push(cx, session, notice.to_vec().into());
            if let Some(link) = cx.hub.pubsub.proxy_link_mut(id) {
                link.subscriptions_hash = Some(hash);
            }
        }
    }

    /// `VPROXY RESUBSCRIBE`. The missed messages follow the reply through the outbox.
    pub(crate) fn resubscribe(
        &self,
        cx: &mut Context,
        now: Now,
        session: &mut Session,
        request: Resubscribe<'_>,
    ) -> Result<(), CommandError> {
        if session.is_subscribed() || !cx.hub.client_ids.has_stable_id(session.id) {
            return Err("ERR VPROXY RESUBSCRIBE needs a link with an ID and without subscriptions".into());
        }
        let (history, position) =
            self.history.as_ref().zip(Position::parse(request.position)).ok_or(NO_HISTORY)?;
        let mut hash = 0;
        for (kind, names) in SubscriptionKind::ALL.into_iter().zip(request.names) {
            let argv = [&[SubscriptionCommand { kind, subscribes: true }.name()], names].concat();
            if !names.is_empty()
                && let Some(error) = cx.hub.refuses(session, now, &argv, Vec::new)
            {
                return Err(CommandError::Text(error));
            }
            hash ^= hash_of(history, kind, &names.iter().copied().collect());
        }
        // Only a pattern can give a message a second frame.
        let is_partial =
            (1..=request.names[SubscriptionKind::Pattern as usize].len()).contains(&request.frames);
        if !history.allows(request.ticket, hash, position, is_partial) {
            return Err(NO_HISTORY.into());
        }
        let missed = history.since(position, is_partial).ok_or(NO_HISTORY)?;

        let ([channels, patterns, shard_channels], pubsub) = (request.names, &mut cx.hub.pubsub);
        channels.iter().for_each(|name| pubsub.subscribe(session, name));
        patterns.iter().for_each(|name| pubsub.subscribe_pattern(session, name));
        shard_channels.iter().for_each(|name| pubsub.subscribe_shard(session, name));
        pubsub.add_proxy_link(session).subscriptions_hash = Some(hash);
        if session.class == Class::Normal {
            session.class = Class::PubSub;
        }
        for message in missed.take_while(|_| !session.outbox.is_closed_now()) {
            replay(cx, session, message, if message.position == position { request.frames } else { 0 });
        }
        push(cx, session, MessageNotice::Progress(history.end().to_string().as_bytes()).to_vec().into());
        Ok(())
    }
}

fn subscriptions(session: &Session, kind: SubscriptionKind) -> &BTreeSet<Box<[u8]>> {
    match kind {
        SubscriptionKind::Channel => &session.channels,
        SubscriptionKind::Pattern => &session.patterns,
        SubscriptionKind::ShardChannel => &session.shard_channels,
    }
}

/// Takes a set, because a repeated name would cancel out and so escape the ticket.
fn hash_of(history: &History, kind: SubscriptionKind, names: &BTreeSet<&[u8]>) -> u128 {
    names.iter().fold(0, |hash, name| hash ^ history.subscription_hash(kind, name))
}

fn hash_of_all(history: &History, session: &Session) -> u128 {
    SubscriptionKind::ALL.into_iter().fold(0, |hash, kind| {
        hash ^ hash_of(history, kind, &subscriptions(session, kind).iter().map(|name| &**name).collect())
    })
}

/// Sends the frames of a message in the order of their first delivery.
fn replay(cx: &Context, session: &Session, message: &Message, frames_received: usize) {
    let (channel, payload) = message.channel_and_payload();
    let kind = if message.is_sharded { SubscriptionKind::ShardChannel } else { SubscriptionKind::Channel };
    let direct =
        subscriptions(session, kind).contains(channel).then(|| vec![kind.message_type(), channel, payload]);
    let patterns =
        session.patterns.iter().filter(|pattern| !message.is_sharded && glob::matches(pattern, channel));
    let by_pattern =
        patterns.map(|pattern| vec![SubscriptionKind::Pattern.message_type(), pattern, channel, payload]);
    for parts in direct.into_iter().chain(by_pattern).skip(frames_received) {
        let notice = MessageNotice::Message(message.position.to_string().as_bytes()).to_vec();
        push(cx, session, encode_message(&notice, &parts, session.protocol));
    }
}

fn push(cx: &Context, session: &Session, bytes: Bytes) {
    session.outbox.push_message(&bytes, cx.hub.settings.output_bytes_max(Class::PubSub));
}
