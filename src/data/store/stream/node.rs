//! A stream node: one listpack in Redis' layout. It starts with a master entry (live count, deleted count,
//! the first entry's fields, 0). Entries follow, with IDs stored as deltas from the node's ID. An entry with
//! the same fields as the master entry stores only its values.

use super::id::StreamId;
use crate::data::store::defrag::{Cycle, Defrag};
use crate::data::store::listpack::{Element, Elements, Listpack};

const DELETED: i64 = 1;
const SAME_FIELDS: i64 = 2;
/// Limits at which a new node is started. 0 disables a limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeLimits {
    pub bytes: usize,
    pub entries: usize,
}

impl Default for NodeLimits {
    /// As Redis' stream-node-max-bytes and stream-node-max-entries.
    fn default() -> Self {
        NodeLimits { bytes: 4096, entries: 100 }
    }
}

#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Node {
    id: StreamId,
    pack: Listpack,
    /// Without back-lengths, the last entry could otherwise be found only by reading all others.
    last_entry_bytes: usize,
}

/// A view of an entry in its node.
#[derive(Clone, Copy)]
pub(crate) struct EntryView<'a> {
    pub id: StreamId,
    pub fields: usize,
    pub deleted: bool,
    pack: &'a Listpack,
    /// Offset of the entry's flags.
    at: usize,
    flags: i64,
    /// Offset of the entry's fields and values.
    data_at: usize,
    /// Where the master entry's fields begin.
    master_at: usize,
}

impl<'a> EntryView<'a> {
    /// Fields with their values, in their order.
    pub(crate) fn pairs(&self) -> impl Iterator<Item = (Element<'a>, Element<'a>)> {
        let pack = self.pack;
        let same = self.flags & SAME_FIELDS != 0;
        let (mut names_at, mut values_at) = (if same { self.master_at } else { 0 }, self.data_at);
        (0..self.fields).map_while(move |_| {
            let name = if same {
                let (name, next) = pack.get(names_at)?;
                names_at = next;
                name
            } else {
                let (name, next) = pack.get(values_at)?;
                values_at = next;
                name
            };
            let (value, next) = pack.get(values_at)?;
            values_at = next;
            Some((name, value))
        })
    }
}

/// The decoded master entry.
struct Master {
    live: i64,
    deleted_at: usize,
    deleted: i64,
    fields: usize,
    fields_at: usize,
    /// Offset of the first entry.
    entries_at: usize,
}

impl Node {
    /// Creates a node with its first entry. `items` holds alternating fields and values.
    pub(crate) fn new(id: StreamId, items: &[&[u8]]) -> Self {
        let mut elements = Elements::default();
        elements.push_integer(1);
        elements.push_integer(0);
        elements.push_integer(items.len() as i64 / 2);
        items.iter().step_by(2).for_each(|field| elements.push(field));
        elements.push_integer(0);
        let mut node = Node { id, pack: Listpack::default(), last_entry_bytes: 0 };
        node.write_entry(id, items, true, elements);
        node
    }

    /// Parses and fully validates a node from an RDB. Also returns its number of live entries.
    pub(crate) fn parse(id: StreamId, bytes: &[u8]) -> Result<(Self, usize), &'static str> {
        let node = Node { id, pack: Listpack::parse(bytes)?, last_entry_bytes: 0 };
        let mut last_entry_bytes = 0;
        let master = node.master().ok_or("stream node without its master entry")?;
        let (mut live, mut deleted, mut end, mut last) = (0i64, 0i64, master.entries_at, None);
        for (entry, next) in node.walk(&master) {
            let has_pairs = entry.pairs().count() == entry.fields && entry.fields > 0;
            let count = node.pack.integer(next).map(|(count, _)| count);
            let items = if entry.flags & SAME_FIELDS != 0 { entry.fields + 3 } else { 2 * entry.fields + 4 };
            if !has_pairs || count != Some(items as i64) || last.is_some_and(|last| entry.id <= last) {
                return Err("invalid stream entry");
            }
            (last, last_entry_bytes) = (Some(entry.id), node.pack.heap_bytes() - entry.at);
            *(if entry.deleted { &mut deleted } else { &mut live }) += 1;
            end = node.pack.skip(next, 1).ok_or("invalid stream entry")?;
        }
        if node.pack.get(end).is_some() || (live, deleted) != (master.live, master.deleted) {
            return Err("stream node does not match its master entry");
        }
        Ok((Node { last_entry_bytes, ..node }, live as usize))
    }

    /// The base ID from which entry IDs are stored as deltas.
    pub(crate) fn id(&self) -> StreamId {
        self.id
    }

    /// Writes the node in RDB format.
    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        self.pack.write(out);
    }

    pub(crate) fn heap_bytes(&self) -> usize {
        self.pack.heap_bytes()
    }

    fn master(&self) -> Option<Master> {
        let (live, deleted_at) = self.pack.integer(Listpack::FIRST)?;
        let (deleted, next) = self.pack.integer(deleted_at)?;
        let (fields, fields_at) = self.pack.integer(next)?;
        let fields = usize::try_from(fields).ok()?;
        let end = self.pack.skip(fields_at, fields)?;
        let (zero, entries_at) = self.pack.integer(end)?;
        (zero == 0).then_some(Master { live, deleted_at, deleted, fields, fields_at, entries_at })
    }

    /// Entries that are not deleted.
    pub(crate) fn live(&self) -> usize {
        self.pack.integer(Listpack::FIRST).map_or(0, |(live, _)| live.max(0) as usize)
    }

    /// Whether an entry with this many bytes of fields and values fits in the node.
    pub(crate) fn has_room(&self, entry_bytes: usize, limits: NodeLimits) -> bool {
        let deleted = self.master().map_or(0, |master| master.deleted.max(0) as usize);
        let bytes = self.pack.written_bytes().saturating_add(entry_bytes);
        (limits.bytes == 0 || bytes < limits.bytes)
            && (limits.entries == 0 || self.live() + deleted < limits.entries)
    }

    /// Appends an entry.
    pub(crate) fn push(&mut self, id: StreamId, items: &[&[u8]]) {
        let Some(master) = self.master() else { return };
        let mut at = master.fields_at;
        let same = master.fields == items.len() / 2
            && items.iter().step_by(2).all(|word| match self.pack.get(at) {
                Some((field, next)) => {
                    at = next;
                    field.equals(word)
                }
                None => false,
            });
        self.pack.set_integer(Listpack::FIRST, master.live + 1);
        self.write_entry(id, items, same, Elements::default());
    }

    /// Appends an entry, preceded by `elements`.
    fn write_entry(&mut self, id: StreamId, items: &[&[u8]], same: bool, mut elements: Elements) {
        let (fields, start) = (items.len() / 2, elements.encoded_bytes());
        elements.push_integer(if same { SAME_FIELDS } else { 0 });
        // Wrapping subtraction as in Redis, because the sequence delta can be negative.
        elements.push_integer(id.ms.wrapping_sub(self.id.ms) as i64);
        elements.push_integer(id.seq.wrapping_sub(self.id.seq) as i64);
        if same {
            items.iter().skip(1).step_by(2).for_each(|value| elements.push(value));
            elements.push_integer(fields as i64 + 3);
        } else {
            elements.push_integer(fields as i64);
            items.iter().for_each(|word| elements.push(word));
            elements.push_integer(2 * fields as i64 + 4);
        }
        self.last_entry_bytes = elements.encoded_bytes() - start;
        self.pack.append(&elements);
    }

    #[inline(always)]
    fn entry_at<'a>(&'a self, master: &Master, at: usize) -> Option<(EntryView<'a>, usize)> {
        let (flags, next) = self.pack.integer(at)?;
        let (ms, next) = self.pack.integer(next)?;
        let (seq, next) = self.pack.integer(next)?;
        let same = flags & SAME_FIELDS != 0;
        let (fields, words_at) = if same { (master.fields as i64, next) } else { self.pack.integer(next)? };
        let fields = usize::try_from(fields).ok()?;
        let end = self.pack.skip(words_at, if same { fields } else { fields.checked_mul(2)? })?;
        let id = StreamId::new(self.id.ms.wrapping_add(ms as u64), self.id.seq.wrapping_add(seq as u64));
        let deleted = flags & DELETED != 0;
        let (pack, master_at) = (&self.pack, master.fields_at);
        Some((EntryView { id, fields, deleted, pack, at, flags, data_at: words_at, master_at }, end))
    }

    /// Iterates over entries, each with the offset of its trailing element count.
    fn walk<'a>(&'a self, master: &Master) -> impl Iterator<Item = (EntryView<'a>, usize)> + use<'a> {
        let master = Master { ..*master };
        let mut at = Some(master.entries_at);
        std::iter::from_fn(move || {
            let (entry, end) = self.entry_at(&master, at?)?;
            at = self.pack.skip(end, 1);
            Some((entry, end))
        })
    }

    /// All entries in order, the deleted ones too.
    pub(crate) fn entries(&self) -> impl Iterator<Item = EntryView<'_>> {
        self.master().into_iter().flat_map(|master| self.walk(&master)).map(|(entry, _)| entry)
    }

    /// The id of the last entry, deleted or not.
    pub(crate) fn last_id(&self) -> StreamId {
        self.last_entry().map_or(self.id, |entry| entry.id)
    }

    pub(super) fn last_entry(&self) -> Option<EntryView<'_>> {
        Some(self.entry_at(&self.master()?, self.pack.heap_bytes().checked_sub(self.last_entry_bytes)?)?.0)
    }

    /// Marks leading entries as deleted while `should_delete` holds, and returns how many were marked.
    pub(crate) fn mark_while(&mut self, mut should_delete: impl FnMut(&EntryView<'_>) -> bool) -> usize {
        let places: Vec<(usize, i64)> = self
            .entries()
            .take_while(|entry| should_delete(entry))
            .filter(|entry| !entry.deleted)
            .map(|entry| (entry.at, entry.flags))
            .collect();
        self.mark(&places);
        places.len()
    }

    /// Marks the entries for which `should_delete` holds as deleted. It is called for the live ones, in order.
    pub(in crate::data::store) fn mark_where(&mut self, mut should_delete: impl FnMut(StreamId) -> bool) {
        let chosen = self.entries().filter(|entry| !entry.deleted && should_delete(entry.id));
        let places: Vec<(usize, i64)> = chosen.map(|entry| (entry.at, entry.flags)).collect();
        if !places.is_empty() {
            self.mark(&places);
        }
    }

    /// Marks the entry with this ID as deleted and returns whether it existed.
    pub(crate) fn delete(&mut self, id: StreamId) -> bool {
        let found = self.entries().find(|entry| entry.id == id && !entry.deleted);
        let Some(place) = found.map(|entry| (entry.at, entry.flags)) else { return false };
        self.mark(&[place]);
        true
    }

    fn mark(&mut self, places: &[(usize, i64)]) {
        // The flags take 1 byte with or without `DELETED`, so offsets do not change.
        for &(at, flags) in places {
            self.pack.set_integer(at, flags | DELETED);
        }
        let Some(master) = self.master() else { return };
        let count = places.len() as i64;
        self.pack.set_integer(master.deleted_at, master.deleted + count);
        self.pack.set_integer(Listpack::FIRST, master.live - count);
    }
}

impl Defrag for Node {
    fn defrag(&mut self, cycle: &mut Cycle) {
        self.pack.defrag(cycle);
    }
}
