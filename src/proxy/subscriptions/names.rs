//! A set of subscriptions, and the shards on which each must exist.

use super::LinkInfo;
use crate::base::model::cluster::key_slot;
use crate::base::resp::Writer;
use crate::base::resp::proxy_messages::{SubscriptionCommand, SubscriptionKind};
use crate::base::session::tracking::CHANNEL;
use crate::proxy::channels::needs_all_shards;
use std::collections::{BTreeMap, BTreeSet};

/// An entry of a B-tree whose nodes are half full, and the rounding of its allocation.
const ENTRY_BYTES: usize = 48;

#[derive(Clone, Debug, Default)]
pub(super) struct Names {
    sets: [BTreeSet<Box<[u8]>>; 3],
    bytes: usize,
    /// The subscriptions for which [`needs_all_shards`] holds.
    on_all_shards: usize,
    shard_channels_by_slot: BTreeMap<u16, usize>,
}

impl Names {
    pub(super) fn len(&self) -> usize {
        self.sets.iter().map(BTreeSet::len).sum()
    }

    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.bytes == 0
    }

    pub(super) fn heap_bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn count(&self, kind: SubscriptionKind) -> usize {
        self.sets[kind as usize].len()
    }

    pub(super) fn contains(&self, kind: SubscriptionKind, name: &[u8]) -> bool {
        self.sets[kind as usize].contains(name)
    }

    pub(super) fn iter(&self, kind: SubscriptionKind) -> impl Iterator<Item = &[u8]> {
        self.sets[kind as usize].iter().map(|name| &**name)
    }

    pub(super) fn apply(
        &mut self,
        SubscriptionCommand { kind, subscribes }: SubscriptionCommand,
        name: &[u8],
    ) {
        let set = &mut self.sets[kind as usize];
        let has_changed = if subscribes { set.insert(name.into()) } else { set.remove(name) };
        if !has_changed {
            return;
        }
        let adjust = |total: &mut usize, by| *total = if subscribes { *total + by } else { *total - by };
        adjust(&mut self.bytes, ENTRY_BYTES + name.len());
        adjust(&mut self.on_all_shards, usize::from(needs_all_shards(kind, name)));
        if kind == SubscriptionKind::ShardChannel {
            let slot = key_slot(name);
            let count = self.shard_channels_by_slot.entry(slot).or_default();
            adjust(count, 1);
            if *count == 0 {
                self.shard_channels_by_slot.remove(&slot);
            }
        }
    }

    /// Applies a client's command and writes its confirmations. Those of a shard count only its own subscriptions.
    pub(super) fn confirm(&mut self, command: SubscriptionCommand, names: &[&[u8]], out: &mut Writer<'_>) {
        let all = if names.is_empty() { self.sets[command.kind as usize].clone() } else { BTreeSet::new() };
        for name in names.iter().copied().chain(all.iter().map(|name| &**name)) {
            self.apply(command, name);
            self.write_confirmation(command, Some(name), out);
        }
        if names.is_empty() && all.is_empty() {
            self.write_confirmation(command, None, out);
        }
    }

    fn write_confirmation(&self, command: SubscriptionCommand, name: Option<&[u8]>, out: &mut Writer<'_>) {
        out.push(3);
        out.bulk(command.name());
        match name {
            Some(name) => out.bulk(name),
            None => out.null(),
        }
        let sharded = self.count(SubscriptionKind::ShardChannel);
        let count =
            if command.kind == SubscriptionKind::ShardChannel { sharded } else { self.len() - sharded };
        out.integer(count as i64);
    }

    pub(super) fn may_receive_keyspace_events(&self) -> bool {
        self.on_all_shards > usize::from(self.contains(SubscriptionKind::Channel, CHANNEL))
    }

    /// Whether [`belongs_on`] holds for any subscription.
    pub(super) fn needs_link(&self, at: LinkInfo<'_>) -> bool {
        self.on_all_shards > 0
            || (at.is_home() && self.len() > self.count(SubscriptionKind::ShardChannel))
            || self.shard_channels_by_slot.keys().any(|&slot| at.owns(slot))
    }
}

/// The cluster bus brings every `PUBLISH` to the home shard, so most subscriptions need no other.
pub(super) fn belongs_on(at: LinkInfo<'_>, kind: SubscriptionKind, name: &[u8]) -> bool {
    match kind {
        SubscriptionKind::ShardChannel => at.owns(key_slot(name)),
        _ => at.is_home() || needs_all_shards(kind, name),
    }
}
