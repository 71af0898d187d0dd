//! Selects the keys to restore, and encodes each one as commands.

use crate::base::model::cluster::{SlotSet, key_slot};
use crate::base::resp::{encode, reply};
use crate::base::stdx::glob;
use crate::data::commands::rebuild::{CommandSink, write_field_expiry};
use crate::data::rdb::{self, Decoded, Entry};
use crate::data::store::access::KeyUsage;
use crate::data::store::{HashSeed, SnapshotSink, Value, footprint};

/// A larger value is sent in several commands. One RESTORE would block the master and its replicas, and could
/// exceed `proto-max-bulk-len`, which may be as low as 1 MiB.
const RESTORE_BYTES_MAX: usize = 256 * 1024;
/// A string up to this length is written with one SET.
const WHOLE_STRING_BYTES: usize = 1024 * 1024;
const STRING_PIECE_BYTES: usize = 64 * 1024;

/// The keys of a partial restore, which meet all conditions that are set.
#[derive(Default)]
pub(crate) struct KeyFilter {
    /// A glob, as for KEYS.
    pub(crate) pattern: Option<Vec<u8>>,
    pub(crate) db: Option<u64>,
    pub(crate) slots: Option<SlotSet>,
}

pub(crate) struct Selector {
    filter: KeyFilter,
    seed: HashSeed,
}

pub(crate) enum Selection {
    Unmatched,
    Expired,
    Restore(Key),
}

pub(crate) struct Key {
    pub(crate) db: u64,
    pub(crate) name: Vec<u8>,
    pub(super) value: Value,
    /// The length of the longest string in it, which no command can split.
    pub(super) longest_string: usize,
    expires_at_ms: Option<u64>,
    used: Option<KeyUsage>,
}

impl Selector {
    pub(crate) fn new(filter: KeyFilter, seed: u64) -> Self {
        Selector { filter, seed: HashSeed::new(seed) }
    }

    pub(super) fn matches(&self, entry: &Entry) -> bool {
        self.filter.db.is_none_or(|db| db == entry.db) && self.matches_name(&entry.key)
    }

    pub(super) fn matches_name(&self, name: &[u8]) -> bool {
        let KeyFilter { pattern, slots, .. } = &self.filter;
        pattern.as_ref().is_none_or(|pattern| glob::matches(pattern, name))
            && slots.as_ref().is_none_or(|slots| slots.contains(key_slot(name)))
    }

    pub(crate) fn select(&self, mut entry: Entry, now_ms: u64) -> Selection {
        if !self.matches(&entry) {
            return Selection::Unmatched;
        } else if is_expired(&mut entry, now_ms) {
            return Selection::Expired;
        }
        let Entry { db, key: name, value, expires_at_ms, used } = entry;
        let longest_string = longest_string(&value).max(name.len());
        let value = rdb::to_store(value, &self.seed);
        Selection::Restore(Key { db, name, value, longest_string, expires_at_ms, used })
    }
}

/// Also removes expired hash fields, because a hash expires with its last field.
fn is_expired(entry: &mut Entry, now_ms: u64) -> bool {
    entry.value.remove_expired_fields(now_ms);
    entry.expires_at_ms.is_some_and(|at_ms| at_ms <= now_ms) || entry.value.is_empty_aggregate()
}

fn longest_string(value: &Decoded) -> usize {
    let longest = match value {
        Decoded::String(bytes) => Some(bytes.len()),
        Decoded::List(items) | Decoded::Set(items) => items.iter().map(Vec::len).max(),
        Decoded::Hash(pairs) | Decoded::PackedHash(pairs) => {
            pairs.iter().map(|(field, value)| field.len().max(value.len())).max()
        }
        Decoded::SortedSet(pairs) | Decoded::PackedSortedSet(pairs) => {
            pairs.iter().map(|(member, _)| member.len()).max()
        }
        Decoded::ExpiringHash(fields) | Decoded::PackedExpiringHash(fields) => {
            fields.iter().map(|(field, value, _)| field.len().max(value.len())).max()
        }
        Decoded::Stream(stream) => {
            let entries =
                stream.nodes().iter().flat_map(|node| node.entries()).filter(|entry| !entry.deleted);
            let longest_in = |entry: crate::data::store::stream::node::EntryView<'_>| {
                let strings = entry.pairs().flat_map(|(field, value)| [field, value]);
                strings.map(|string| string.bytes(&mut itoa::Buffer::new()).len()).max()
            };
            entries.filter_map(longest_in).max()
        }
    };
    longest.unwrap_or(0)
}

impl Key {
    /// Whether the key can disappear by itself.
    pub(crate) fn can_expire(&self) -> bool {
        self.expires_at_ms.is_some() || self.value.format_needs().field_expiry
    }

    /// A lower bound on the memory that a server needs for it.
    pub(crate) fn memory_bytes(&self) -> usize {
        size_of::<crate::data::store::Entry>() + footprint::of_value(&self.value, usize::MAX)
    }

    pub(super) fn needs_several_commands(&self) -> bool {
        self.memory_bytes() > RESTORE_BYTES_MAX
    }

    /// The name under which to build a value that needs several commands. It has the same prefix for ACL patterns and
    /// the same slot, and is the same in every run, so that a repeated restore removes what is left.
    pub(crate) fn temporary_name(&self) -> Option<Vec<u8>> {
        if !self.needs_several_commands() {
            return None;
        }
        let mut name = [&self.name[..], b":vedette-restore-"].concat();
        let (prefix_bytes, slot) = (name.len(), key_slot(&self.name));
        let is_found = (0..u32::MAX).any(|number| {
            name.truncate(prefix_bytes);
            name.extend_from_slice(itoa::Buffer::new().format(number).as_bytes());
            key_slot(&name) == slot
        });
        is_found.then_some(name)
    }

    /// The command that returns the value's length, and that length.
    pub(crate) fn length(&self) -> (&'static str, u64) {
        match &self.value {
            Value::Str(string) => ("STRLEN", string.len() as u64),
            Value::List(list) => ("LLEN", list.len() as u64),
            Value::Set(set) => ("SCARD", set.len() as u64),
            Value::Hash(hash) => ("HLEN", hash.len() as u64),
            Value::ZSet(zset) => ("ZCARD", zset.len() as u64),
            Value::Stream(stream) => ("XLEN", stream.len()),
        }
    }

    /// Passes the commands that replace this key to `send`, in parts of bounded size, each with its number of
    /// commands. Expiry times are absolute.
    pub(crate) fn encode<E>(
        &mut self,
        mut send: impl FnMut(&[u8], &[u8], usize) -> Result<(), E>,
    ) -> Result<(), E> {
        if !self.needs_several_commands() {
            let mut out = self.restore_command();
            let restore_bytes = out.len();
            if let Value::Hash(hash) = &self.value
                && hash.has_expiring_fields()
            {
                write_field_expiry(&mut out, &self.name, hash.iter_with_expiry());
            }
            return send(&self.name, &out, 1 + count_commands(&out[restore_bytes..]));
        }
        // The sink expects that the key does not exist.
        let mut delete = Vec::new();
        encode::command(&mut delete, &[&b"UNLINK"[..], &self.name]);
        send(&self.name, &delete, 1)?;
        if let Value::Str(string) = &self.value
            && string.len() > WHOLE_STRING_BYTES
        {
            return self.encode_long_string(string.bytes(&mut itoa::Buffer::new()), send);
        }
        let mut sink = CommandSink::for_client();
        sink.entry(0, &self.name, &mut self.value, self.expires_at_ms, None);
        loop {
            let out = sink.take_bytes();
            send(&self.name, &out, count_commands(&out))?;
            if !sink.is_behind() {
                break;
            }
            sink.catch_up();
        }
        self.read_counter_commands().try_for_each(|command| send(&self.name, &command, 1))
    }

    /// Starts at the end, so that the server allocates the string once. A growing string keeps spare capacity, with
    /// which the data may exceed `maxmemory`. An eviction between two pieces leaves a shorter string.
    fn encode_long_string<E>(
        &self,
        bytes: &[u8],
        mut send: impl FnMut(&[u8], &[u8], usize) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut send_command = |args: &[&[u8]]| {
            let mut out = Vec::new();
            encode::command(&mut out, args);
            send(&self.name, &out, 1)
        };
        for (index, piece) in bytes.chunks(STRING_PIECE_BYTES).enumerate().rev() {
            let offset = (index * STRING_PIECE_BYTES).to_string();
            send_command(&[b"SETRANGE", &self.name, offset.as_bytes(), piece])?;
        }
        if let Some(at_ms) = self.expires_at_ms {
            send_command(&[b"PEXPIREAT", &self.name, at_ms.to_string().as_bytes()])?;
        }
        Ok(())
    }

    /// The sink creates a stream's groups before its entries, and Redis then drops or lowers their read counters.
    fn read_counter_commands(&self) -> impl Iterator<Item = Vec<u8>> {
        let groups = match &self.value {
            Value::Stream(stream) => Some(stream.consumer_groups().iter()),
            _ => None,
        };
        groups.into_iter().flatten().filter_map(|(name, group)| {
            let (id, read) =
                (group.last_id.to_string(), i64::try_from(group.entries_read?).ok()?.to_string());
            let args: [&[u8]; 7] =
                [b"XGROUP", b"SETID", &self.name, name, id.as_bytes(), b"ENTRIESREAD", read.as_bytes()];
            let mut out = Vec::new();
            encode::command(&mut out, &args);
            Some(out)
        })
    }

    /// Field expiry is left out, because no payload with it suits both Redis and Valkey.
    fn restore_command(&self) -> Vec<u8> {
        let payload = rdb::dump_without_field_expiry(&self.value);
        let at_ms = self.expires_at_ms.unwrap_or(0).to_string();
        let usage = self.used.map(|used| match used {
            KeyUsage::IdleS(seconds) => ("IDLETIME", seconds.to_string()),
            KeyUsage::Count(count) => ("FREQ", count.to_string()),
        });
        let mut args: Vec<&[u8]> =
            vec![b"RESTORE", &self.name, at_ms.as_bytes(), &payload, b"REPLACE", b"ABSTTL"];
        if let Some((option, value)) = &usage {
            args.extend([option.as_bytes(), value.as_bytes()]);
        }
        let mut out = Vec::new();
        encode::command(&mut out, &args);
        out
    }
}

fn count_commands(mut bytes: &[u8]) -> usize {
    let mut count = 0;
    while let Ok(Some((_, length))) = reply::parse(bytes, bytes.len()) {
        bytes = &bytes[length..];
        count += 1;
    }
    count
}

#[cfg(test)]
mod tests {
    use super::*;

    fn temporary_name(name: &str, bytes: usize) -> Option<Vec<u8>> {
        let value = rdb::to_store(Decoded::List(vec![vec![b'x'; bytes]]), &HashSeed::new(1));
        Key { db: 0, name: name.into(), value, longest_string: bytes, expires_at_ms: None, used: None }
            .temporary_name()
    }

    #[test]
    fn a_temporary_name_keeps_the_prefix_and_the_slot() {
        assert_eq!(temporary_name("small", 1), None);
        for name in ["", "events", "{tag}events", "{}events", "{events"] {
            let temporary = temporary_name(name, RESTORE_BYTES_MAX + 1).unwrap();
            assert!(temporary.starts_with(name.as_bytes()) && temporary.len() > name.len());
            assert_eq!(key_slot(&temporary), key_slot(name.as_bytes()));
        }
    }
}
