//! Pub/sub subscriptions. Each message is encoded once per protocol and pushed to the subscribers' outboxes.

use super::memory::subscription_bytes;
use super::{Close, Outbox, Session, SessionId};
use crate::base::resp::proxy_messages::MessageNotice;
use crate::base::resp::{Protocol, Writer};
use crate::base::stdx::glob;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;

type Name = Box<[u8]>;
type Subscribers = BTreeMap<SessionId, Subscriber>;

#[derive(Clone, Debug)]
struct Subscriber {
    outbox: Arc<Outbox>,
    protocol: Protocol,
}

/// A subscribed link of the transparent proxy, which gets notices with its messages.
#[derive(Debug)]
pub(crate) struct ProxyLink {
    outbox: Arc<Outbox>,
    /// What the link's ticket covers. `None` until it has one.
    pub(crate) subscriptions_hash: Option<u128>,
}

#[derive(Debug, Default)]
pub(crate) struct PubSub {
    channels: BTreeMap<Name, Subscribers>,
    patterns: BTreeMap<Name, Subscribers>,
    shards: BTreeMap<Name, Subscribers>,
    proxy_links: BTreeMap<SessionId, ProxyLink>,
    /// Precedes each frame of the running PUBLISH on the proxy links.
    next_notice: Vec<u8>,
}

impl PubSub {
    pub(crate) fn subscribe(&mut self, session: &mut Session, channel: &[u8]) {
        add(&mut self.channels, session, channel);
        if session.channels.insert(channel.into()) {
            session.memory.subscriptions += subscription_bytes(channel);
        }
    }

    pub(crate) fn subscribe_pattern(&mut self, session: &mut Session, pattern: &[u8]) {
        add(&mut self.patterns, session, pattern);
        if session.patterns.insert(pattern.into()) {
            session.memory.subscriptions += subscription_bytes(pattern);
        }
    }

    pub(crate) fn unsubscribe(&mut self, session: &mut Session, channel: &[u8]) {
        drop_one(&mut self.channels, session.id, channel);
        if session.channels.remove(channel) {
            session.memory.subscriptions -= subscription_bytes(channel);
        }
    }

    pub(crate) fn unsubscribe_pattern(&mut self, session: &mut Session, pattern: &[u8]) {
        drop_one(&mut self.patterns, session.id, pattern);
        if session.patterns.remove(pattern) {
            session.memory.subscriptions -= subscription_bytes(pattern);
        }
    }

    pub(crate) fn subscribe_shard(&mut self, session: &mut Session, channel: &[u8]) {
        add(&mut self.shards, session, channel);
        if session.shard_channels.insert(channel.into()) {
            session.memory.subscriptions += subscription_bytes(channel);
        }
    }

    pub(crate) fn unsubscribe_shard(&mut self, session: &mut Session, channel: &[u8]) {
        drop_one(&mut self.shards, session.id, channel);
        if session.shard_channels.remove(channel) {
            session.memory.subscriptions -= subscription_bytes(channel);
        }
    }

    /// Like [`PubSub::publish`], for SSUBSCRIBE subscribers.
    pub(crate) fn publish_shard(&self, channel: &[u8], message: &[u8], bytes_max: usize) -> usize {
        let listeners = self.shards.get(channel);
        listeners
            .map_or(0, |all| self.send(all, &self.next_notice, &[b"smessage", channel, message], bytes_max))
    }

    /// Publishes a message and returns the number of receivers. `bytes_max` is the output limit per
    /// subscriber.
    pub(crate) fn publish(&self, channel: &[u8], message: &[u8], bytes_max: usize) -> usize {
        self.publish_with(&self.next_notice, channel, message, bytes_max)
    }

    pub(crate) fn publish_keyspace_event(&self, channel: &[u8], message: &[u8], bytes_max: usize) {
        self.publish_with(MessageNotice::KEYSPACE_EVENT, channel, message, bytes_max);
    }

    fn publish_with(&self, notice: &[u8], channel: &[u8], message: &[u8], bytes_max: usize) -> usize {
        let mut count = 0;
        if let Some(listeners) = self.channels.get(channel) {
            count += self.send(listeners, notice, &[b"message", channel, message], bytes_max);
        }
        for (pattern, listeners) in &self.patterns {
            if glob::matches(pattern, channel) {
                count += self.send(listeners, notice, &[b"pmessage", pattern, channel, message], bytes_max);
            }
        }
        count
    }

    fn send(&self, listeners: &Subscribers, notice: &[u8], parts: &[&[u8]], bytes_max: usize) -> usize {
        let mut forms = [[None, None], [None, None]];
        for (id, listener) in listeners {
            let has_notice = !notice.is_empty() && self.proxy_links.contains_key(id);
            let form = &mut forms[usize::from(has_notice)][usize::from(listener.protocol == Protocol::Resp3)];
            let notice = if has_notice { notice } else { &[] };
            let bytes = form.get_or_insert_with(|| encode_message(notice, parts, listener.protocol));
            listener.outbox.push_message(bytes, bytes_max);
        }
        listeners.len()
    }

    pub(crate) fn set_next_notice(&mut self, notice: Vec<u8>) {
        self.next_notice = notice;
    }

    pub(crate) fn has_proxy_links(&self) -> bool {
        !self.proxy_links.is_empty()
    }

    /// Returns the existing entry if there is one.
    pub(crate) fn add_proxy_link(&mut self, session: &Session) -> &mut ProxyLink {
        let new = || ProxyLink { outbox: session.outbox.clone(), subscriptions_hash: None };
        self.proxy_links.entry(session.id).or_insert_with(new)
    }

    pub(crate) fn proxy_link_mut(&mut self, id: SessionId) -> Option<&mut ProxyLink> {
        self.proxy_links.get_mut(&id)
    }

    pub(crate) fn proxy_links_without_ticket(&self) -> Vec<SessionId> {
        self.proxy_links
            .iter()
            .filter(|(_, link)| link.subscriptions_hash.is_none())
            .map(|(id, _)| *id)
            .collect()
    }

    pub(crate) fn remove_proxy_link(&mut self, id: SessionId) {
        self.proxy_links.remove(&id);
    }

    pub(crate) fn notify_proxy_links(&self, notice: &Bytes, bytes_max: usize) {
        self.proxy_links.values().for_each(|link| link.outbox.push_message(notice, bytes_max));
    }

    pub(crate) fn close_proxy_links(&mut self) {
        std::mem::take(&mut self.proxy_links).into_values().for_each(|link| link.outbox.close(Close::Now));
    }

    /// Active channels that match `pattern`, in sorted order.
    pub(crate) fn channels(&self, pattern: Option<&[u8]>) -> impl Iterator<Item = &[u8]> {
        let matches = move |name: &&[u8]| pattern.is_none_or(|pattern| glob::matches(pattern, name));
        self.channels.keys().map(|name| &**name).filter(matches)
    }

    pub(crate) fn shard_channels(&self, pattern: Option<&[u8]>) -> impl Iterator<Item = &[u8]> {
        let matches = move |name: &&[u8]| pattern.is_none_or(|pattern| glob::matches(pattern, name));
        self.shards.keys().map(|name| &**name).filter(matches)
    }

    pub(crate) fn shard_listeners(&self, channel: &[u8]) -> usize {
        self.shards.get(channel).map_or(0, BTreeMap::len)
    }

    pub(crate) fn shard_channel_count(&self) -> usize {
        self.shards.len()
    }

    pub(crate) fn listeners(&self, channel: &[u8]) -> usize {
        self.channels.get(channel).map_or(0, BTreeMap::len)
    }

    pub(crate) fn channel_count(&self) -> usize {
        self.channels.len()
    }

    pub(crate) fn pattern_count(&self) -> usize {
        self.patterns.len()
    }

    /// Updates the session's subscriptions after HELLO changed its protocol.
    pub(crate) fn set_protocol(&mut self, session: &Session) {
        let update = |(names, set): (&std::collections::BTreeSet<Name>, &mut BTreeMap<Name, Subscribers>)| {
            for name in names {
                if let Some(listener) = set.get_mut(name).and_then(|all| all.get_mut(&session.id)) {
                    listener.protocol = session.protocol;
                }
            }
        };
        update((&session.channels, &mut self.channels));
        update((&session.patterns, &mut self.patterns));
        update((&session.shard_channels, &mut self.shards));
    }

    pub(crate) fn forget(&mut self, session: &Session) {
        self.remove_proxy_link(session.id);
        for channel in &session.channels {
            drop_one(&mut self.channels, session.id, channel);
        }
        for pattern in &session.patterns {
            drop_one(&mut self.patterns, session.id, pattern);
        }
        for channel in &session.shard_channels {
            drop_one(&mut self.shards, session.id, channel);
        }
    }
}

fn add(set: &mut BTreeMap<Name, Subscribers>, session: &Session, name: &[u8]) {
    let listener = Subscriber { outbox: session.outbox.clone(), protocol: session.protocol };
    set.entry(name.into()).or_default().insert(session.id, listener);
}

fn drop_one(set: &mut BTreeMap<Name, Subscribers>, id: SessionId, name: &[u8]) {
    if let Some(listeners) = set.get_mut(name) {
        listeners.remove(&id);
        if listeners.is_empty() {
            set.remove(name);
        }
    }
}

/// Framing overhead of a bulk string: `$`, the length, and two CRLFs.
const BULK_OVERHEAD_BYTES_MAX: usize = 16;

pub(crate) fn encode_message(notice: &[u8], parts: &[&[u8]], protocol: Protocol) -> Bytes {
    // Avoid spare capacity, because many messages may stay queued for a long time.
    let length = parts.iter().map(|word| word.len() + BULK_OVERHEAD_BYTES_MAX).sum::<usize>();
    let mut out = Vec::with_capacity(notice.len() + length + BULK_OVERHEAD_BYTES_MAX);
    out.extend_from_slice(notice);
    let mut writer = Writer::new(&mut out, protocol);
    writer.push(parts.len());
    parts.iter().for_each(|word| writer.bulk(word));
    Bytes::from(out)
}
