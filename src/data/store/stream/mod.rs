//! A stream: entries ordered by ID in nodes of up to 100 by default, and its consumer groups. IDs only
//! increase. A range query costs its result plus one node at each end. Does not depend on clocks or commands.

pub(crate) mod claim_order;
pub(crate) mod group;
pub(crate) mod id;
pub(crate) mod idempotence;
pub(crate) mod node;
pub(crate) mod nodes;
pub(crate) mod progress;
mod references;

use super::FormatNeeds;
use super::bytes::SmallBytes;
use super::cow::{CowView, Retained};
use super::defrag::{Cycle, Defrag};
use super::sorted_map::SortedMap;
use group::{Group, Pending};
use id::StreamId;
use idempotence::{Idempotence, IdempotenceSettings};
use node::{EntryView, Node, NodeLimits};
use nodes::Nodes;
use references::{Bounds, BoundsCache};
use std::fmt;

#[derive(Clone, Default, PartialEq)]
pub struct Stream {
    nodes: Nodes,
    len: u64,
    last_id: StreamId,
    first_id: StreamId,
    max_deleted_id: StreamId,
    entries_added: u64,
    /// Boxed, because many streams have no groups.
    groups: Option<Box<Groups>>,
    idempotence: Idempotence,
}

#[derive(Clone, Default, PartialEq)]
struct Groups {
    by_name: SortedMap<SmallBytes, Group>,
    bounds: BoundsCache,
}

impl Groups {
    fn by_name_mut(&mut self) -> &mut SortedMap<SmallBytes, Group> {
        self.bounds.invalidate();
        &mut self.by_name
    }

    fn refer_to(&self, id: StreamId) -> bool {
        self.by_name.values().any(|group| group.last_id < id || group.pending_entries().contains_key(&id))
    }
}

static NO_GROUPS: Groups = Groups { by_name: SortedMap::new(), bounds: BoundsCache::EMPTY };

impl Defrag for Stream {
    fn defrag(&mut self, cycle: &mut Cycle) {
        // Idempotence records are left out, because they expire.
        cycle.all(&mut [&mut self.nodes, &mut self.groups]);
    }
}

impl Defrag for Groups {
    fn defrag(&mut self, cycle: &mut Cycle) {
        self.by_name.defrag(cycle);
    }
}

const _: () = assert!(size_of::<Stream>() <= 128);

/// The entries that XADD and XTRIM keep when trimming.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Keep {
    /// The newest entries, up to this count.
    Len(u64),
    /// Those from this id on.
    From(StreamId),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Trim {
    pub keep: Keep,
    /// Whole nodes only.
    pub approximate: bool,
    /// Approximate maximum of entries removed per call. 0 means no limit.
    pub limit: u64,
}

/// Stream metadata, as set by XSETID and stored in an RDB.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct StreamMarks {
    pub last_id: StreamId,
    pub max_deleted_id: StreamId,
    pub entries_added: u64,
}

impl Stream {
    /// An empty stream that keeps the server's current idempotence settings.
    pub(crate) fn with_settings(server: IdempotenceSettings) -> Self {
        let mut stream = Stream::default();
        stream.idempotence.inherit(server);
        stream
    }

    pub(super) fn share(&mut self, retained: &Retained) -> impl Iterator<Item = CowView<Vec<Node>>> {
        self.nodes.share(retained)
    }

    pub(crate) fn len(&self) -> u64 {
        self.len
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The highest ID ever assigned.
    pub(crate) fn last_id(&self) -> StreamId {
        self.last_id
    }

    /// The ID of the oldest entry, or zero if the stream is empty.
    pub(crate) fn first_id(&self) -> StreamId {
        self.first_id
    }

    pub(crate) fn max_deleted_id(&self) -> StreamId {
        self.max_deleted_id
    }

    pub(crate) fn entries_added(&self) -> u64 {
        self.entries_added
    }

    /// The number of nodes, consumers, pending entries and idempotence records.
    pub(super) fn free_effort(&self) -> usize {
        let groups = self
            .consumer_groups()
            .values()
            .map(|group| 1 + group.consumer_count() + group.pending_entries().len());
        self.nodes.len() + groups.sum::<usize>() + self.idempotence.record_count()
    }

    /// Estimates the heap size from the first `samples` nodes.
    pub(super) fn sampled_bytes(&self, samples: usize) -> usize {
        let groups = self
            .consumer_groups()
            .iter()
            .map(|(name, group)| size_of::<SmallBytes>() + name.heap_bytes() + group.heap_bytes());
        self.nodes.sampled_bytes(samples) + groups.sum::<usize>() + self.idempotence.heap_bytes()
    }

    /// What the stream holds that RDB version 10 cannot.
    pub(crate) fn format_needs(&self) -> FormatNeeds {
        FormatNeeds {
            stream_idempotence: self.idempotence.is_used(),
            released_entries: self.consumer_groups().values().any(|group| group.released_count() > 0),
            ..FormatNeeds::default()
        }
    }

    pub(crate) fn idempotence(&self) -> &Idempotence {
        &self.idempotence
    }

    pub(crate) fn idempotence_mut(&mut self) -> &mut Idempotence {
        &mut self.idempotence
    }

    /// The stream's nodes, for RDB encoding and XINFO.
    pub(crate) fn nodes(&self) -> &Nodes {
        &self.nodes
    }

    /// Appends an entry. Returns false unless `id` is greater than the last ID.
    pub(crate) fn push(&mut self, id: StreamId, fields_and_values: &[&[u8]], limits: NodeLimits) -> bool {
        if id <= self.last_id {
            return false;
        }
        let bytes = fields_and_values.iter().map(|word| word.len()).sum();
        match self.nodes.last_mut().filter(|last| last.has_room(bytes, limits)) {
            Some(last) => last.push(id, fields_and_values),
            None => self.nodes.push(Node::new(id, fields_and_values)),
        }
        self.len += 1;
        self.entries_added = self.entries_added.saturating_add(1);
        self.last_id = id;
        if self.len == 1 {
            self.first_id = id;
        }
        true
    }

    /// Entries from `start` to `end`, both included, oldest first.
    pub(crate) fn range(&self, start: StreamId, end: StreamId) -> impl Iterator<Item = EntryView<'_>> {
        self.nodes
            .between(start, end)
            .flat_map(|node| node.entries())
            .skip_while(move |entry| entry.id < start)
            .take_while(move |entry| entry.id <= end)
            .filter(|entry| !entry.deleted)
    }

    /// The same, newest first.
    pub(crate) fn range_back(&self, start: StreamId, end: StreamId) -> impl Iterator<Item = EntryView<'_>> {
        self.nodes
            .between(start, end)
            .rev()
            .flat_map(|node| node.entries().collect::<Vec<_>>().into_iter().rev())
            .skip_while(move |entry| entry.id > end)
            .take_while(move |entry| entry.id >= start)
            .filter(|entry| !entry.deleted)
    }

    pub(crate) fn contains(&self, id: StreamId) -> bool {
        self.range(id, id).next().is_some()
    }

    /// The newest entry that is still there.
    pub(crate) fn newest(&self) -> Option<EntryView<'_>> {
        let last = self.nodes.last()?.last_entry().filter(|entry| !entry.deleted);
        last.or_else(|| self.range_back(StreamId::ZERO, StreamId::MAX).next())
    }

    /// The oldest entry, deleted or not, of the oldest node.
    pub(crate) fn oldest_in_nodes(&self) -> Option<StreamId> {
        self.nodes.first().and_then(|node| node.entries().next()).map(|entry| entry.id)
    }

    fn update_first_id(&mut self) {
        let first = self.range(StreamId::ZERO, StreamId::MAX).next().map(|entry| entry.id);
        self.first_id = first.unwrap_or(StreamId::ZERO);
    }

    /// Deletes an entry and returns whether it existed.
    pub(crate) fn delete(&mut self, id: StreamId) -> bool {
        let Some((place, node)) = self.nodes.find_mut(id) else { return false };
        if !node.delete(id) {
            return false;
        }
        if node.live() == 0 {
            self.nodes.remove(place);
        }
        self.len -= 1;
        self.max_deleted_id = self.max_deleted_id.max(id);
        if self.len == 0 || id == self.first_id {
            self.update_first_id();
        }
        true
    }

    /// Removes old entries and returns how many were removed.
    pub(crate) fn trim(&mut self, trim: Trim) -> u64 {
        let mut gone = 0;
        while let Some(first) = self.nodes.first_mut() {
            if matches!(trim.keep, Keep::Len(keep) if self.len <= keep) {
                break;
            }
            let live = first.live() as u64;
            if trim.limit > 0 && gone + live > trim.limit {
                break;
            }
            let whole = match trim.keep {
                Keep::Len(keep) => self.len.saturating_sub(live) >= keep,
                Keep::From(id) => first.last_id() < id,
            };
            if whole {
                self.nodes.remove_first();
                self.len -= live;
                gone += live;
                continue;
            }
            if !trim.approximate {
                let mut left = self.len;
                let marked = first.mark_while(|entry| match trim.keep {
                    Keep::Len(keep) => {
                        let should_delete = left > keep;
                        left -= u64::from(should_delete && !entry.deleted);
                        should_delete
                    }
                    Keep::From(id) => entry.id < id,
                }) as u64;
                // As in Redis, a node with only deleted entries stays until it is trimmed as a whole.
                self.len -= marked;
                gone += marked;
            }
            break;
        }
        if gone > 0 {
            self.update_first_id();
        }
        gone
    }

    /// Trims entry by entry and passes each removed ID to `on_removed`, in order. With `keep_referenced`, entries
    /// that a group has pending or has not read stay, and later ones are removed in their place. As in Redis,
    /// `trim.approximate` does not stop it at a node boundary.
    pub(crate) fn trim_entries(
        &mut self,
        trim: Trim,
        keep_referenced: bool,
        mut on_removed: impl FnMut(StreamId),
    ) {
        if matches!(trim.keep, Keep::Len(keep) if self.len <= keep) {
            return;
        }
        let bounds = match self.groups.as_deref_mut().filter(|_| keep_referenced) {
            Some(groups) => groups.bounds.get(&groups.by_name, self.first_id),
            None => Some(Bounds::NONE),
        };
        let Some(Bounds { read_by_all, first_pending }) = bounds else { return };
        let groups = self.groups.as_deref().filter(|_| keep_referenced).unwrap_or(&NO_GROUPS);
        let (len_before, mut next) = (self.len, self.nodes.first().map(Node::id));
        // Stopping at the first unread node keeps XADD fast while a group is far behind.
        while let Some(node_id) = next.filter(|&id| id <= read_by_all) {
            next = self.nodes.next_id(node_id);
            let Some((place, node)) = self.nodes.find_mut(node_id) else { break };
            let (len, live) = (&mut self.len, node.live() as u64);
            let is_over_limit = trim.limit > 0 && len_before - *len + live > trim.limit;
            if is_over_limit || matches!(trim.keep, Keep::Len(keep) if *len <= keep) {
                break;
            }
            let whole = match trim.keep {
                Keep::Len(keep) => len.saturating_sub(live) >= keep,
                Keep::From(id) => node.last_id() < id,
            };
            node.mark_where(|id| {
                let is_excess = match trim.keep {
                    Keep::Len(keep) => *len > keep,
                    Keep::From(first) => id < first,
                };
                let should_delete =
                    is_excess && id <= read_by_all && (id < first_pending || !groups.refer_to(id));
                if should_delete {
                    *len -= 1;
                    on_removed(id);
                }
                should_delete
            });
            if !whole {
                break;
            }
            if node.live() == 0 {
                self.nodes.remove(place);
            }
        }
        if self.len < len_before {
            self.update_first_id();
        }
    }

    pub(crate) fn marks(&self) -> StreamMarks {
        let &Stream { last_id, max_deleted_id, entries_added, .. } = self;
        StreamMarks { last_id, max_deleted_id, entries_added }
    }

    pub(crate) fn set_marks(&mut self, marks: StreamMarks) {
        self.last_id = marks.last_id;
        self.max_deleted_id = marks.max_deleted_id;
        self.entries_added = marks.entries_added;
        // XSETID may go below deleted entries. The next entry would then be out of order with them.
        if self.nodes.last().is_some_and(|node| node.last_id() > marks.last_id) {
            self.compact_last_node();
        }
    }

    /// Rebuilds the last node without its deleted entries.
    fn compact_last_node(&mut self) {
        let Some((place, node)) = self.nodes.find_mut(StreamId::MAX) else { return };
        let mut compact: Option<Node> = None;
        for entry in node.entries().filter(|entry| !entry.deleted) {
            let elements = entry.pairs().flat_map(|(field, value)| [field, value]);
            let items: Vec<_> = elements.map(|item| item.bytes(&mut itoa::Buffer::new()).to_vec()).collect();
            let items: Vec<&[u8]> = items.iter().map(Vec::as_slice).collect();
            match &mut compact {
                Some(compact) => compact.push(entry.id, &items),
                None => compact = Some(Node::new(entry.id, &items)),
            }
        }
        self.nodes.remove(place);
        compact.into_iter().for_each(|node| self.nodes.push(node));
    }

    /// Appends a node read from an RDB.
    pub(crate) fn load_node(&mut self, id: StreamId, bytes: &[u8]) -> Result<(), &'static str> {
        let (node, live) = Node::parse(id, bytes)?;
        if node.entries().next().is_some_and(|entry| entry.id < id)
            || self.nodes.last().is_some_and(|last| last.last_id() >= id)
        {
            return Err("stream nodes are out of order");
        }
        self.len += live as u64;
        self.last_id = self.last_id.max(node.last_id());
        self.nodes.push(node);
        if self.first_id == StreamId::ZERO {
            self.update_first_id();
        }
        Ok(())
    }

    pub(crate) fn consumer_groups(&self) -> &SortedMap<SmallBytes, Group> {
        &self.groups.as_deref().unwrap_or(&NO_GROUPS).by_name
    }

    pub(crate) fn groups_mut(&mut self) -> impl Iterator<Item = (&[u8], &mut Group)> {
        self.groups
            .iter_mut()
            .flat_map(|groups| groups.by_name_mut().iter_mut())
            .map(|(name, group)| (&**name, group))
    }

    /// Whether a group has this entry pending or has not read it yet.
    pub(crate) fn is_referenced(&self, id: StreamId) -> bool {
        self.groups.as_ref().is_some_and(|groups| groups.refer_to(id))
    }

    /// Up to `count` pending entries of a group that were delivered at least `min_idle_ms` ago and still exist,
    /// in the order in which `XREADGROUP ... CLAIM` takes them.
    pub(crate) fn claimable(
        &mut self,
        name: &[u8],
        now_ms: u64,
        min_idle_ms: u64,
        count: usize,
    ) -> Vec<(StreamId, Pending)> {
        let (mut found, mut deleted) = (Vec::new(), Vec::new());
        self.group_mut(name).into_iter().for_each(Group::index_deliveries);
        for (id, pending) in self.group(name).into_iter().flat_map(|group| group.idle(now_ms, min_idle_ms)) {
            if found.len() == count {
                break;
            } else if self.contains(id) {
                found.push((id, pending));
            } else {
                deleted.push(id);
            }
        }
        if let Some(group) = self.group_mut(name) {
            deleted.into_iter().for_each(|id| group.exclude_from_index(id));
        }
        found
    }

    /// Whether another call of [`Self::claimable`] has work to do.
    pub(crate) fn may_have_claimable(&self, name: &[u8], now_ms: u64, min_idle_ms: u64) -> bool {
        let mut idle = self.group(name).into_iter().flat_map(|group| group.idle(now_ms, min_idle_ms));
        idle.any(|(id, pending)| !pending.is_released() || self.contains(id))
    }

    pub(crate) fn group(&self, name: &[u8]) -> Option<&Group> {
        self.consumer_groups().get(name)
    }

    pub(crate) fn group_mut(&mut self, name: &[u8]) -> Option<&mut Group> {
        self.groups.as_mut()?.by_name_mut().get_mut(name)
    }

    /// Adds a group. Returns false if the name is taken.
    pub(crate) fn add_group(&mut self, name: &[u8], group: Group) -> bool {
        if self.consumer_groups().contains_key(name) {
            return false;
        }
        self.groups.get_or_insert_default().by_name_mut().insert(name.into(), group);
        true
    }

    pub(crate) fn remove_group(&mut self, name: &[u8]) -> bool {
        let removed = self.groups.as_mut().is_some_and(|groups| groups.by_name_mut().remove(name).is_some());
        self.groups.take_if(|groups| groups.by_name.is_empty());
        removed
    }

    // Consumer group progress.

    /// Whether an entry at or after `from` was deleted from the middle of the stream.
    pub(crate) fn has_holes_from(&self, from: StreamId) -> bool {
        self.len > 0 && self.max_deleted_id >= self.first_id && from <= self.max_deleted_id
    }

    /// Number of entries added up to `id`, if it can be determined.
    pub(crate) fn added_up_to(&self, id: StreamId) -> Option<u64> {
        if self.entries_added == 0 {
            return Some(0);
        }
        if self.len == 0 && id <= self.last_id {
            return Some(self.entries_added);
        }
        if id >= self.last_id {
            return (id == self.last_id).then_some(self.entries_added);
        }
        if self.max_deleted_id == StreamId::ZERO || self.max_deleted_id < self.first_id {
            let before = self.entries_added.wrapping_sub(self.len);
            match id.cmp(&self.first_id) {
                std::cmp::Ordering::Less => return Some(before),
                std::cmp::Ordering::Equal => return Some(before.wrapping_add(1)),
                std::cmp::Ordering::Greater => {}
            }
        }
        None
    }

    /// Number of entries that a group has not read yet, if it can be determined.
    pub(crate) fn lag(&self, group: &Group) -> Option<i64> {
        if self.entries_added == 0 {
            return Some(0);
        }
        let read = match group.entries_read {
            Some(read) if !self.has_holes_from(group.last_id) => read,
            _ => self.added_up_to(group.last_id)?,
        };
        Some(self.entries_added.wrapping_sub(read) as i64)
    }
}

impl fmt::Debug for Stream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let entries = self.range(StreamId::ZERO, StreamId::MAX);
        f.debug_struct("Stream")
            .field("marks", &self.marks())
            .field("first_id", &self.first_id)
            .field("nodes", &self.nodes.iter().map(Node::live).collect::<Vec<_>>())
            .field(
                "entries",
                &entries.map(|e| (e.id.to_string(), e.pairs().collect::<Vec<_>>())).collect::<Vec<_>>(),
            )
            .field(
                "groups",
                &self
                    .consumer_groups()
                    .iter()
                    .map(|(name, g)| (name.escape_ascii().to_string(), g))
                    .collect::<Vec<_>>(),
            )
            .field("records", &self.idempotence.producers().collect::<Vec<_>>())
            .finish()
    }
}
