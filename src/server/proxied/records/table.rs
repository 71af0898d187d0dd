//! The sessions and their recorded replies. Masters, replicas and loaders all change it by applying records.

use super::parts::Parts;
use super::read_record::{PartId, PartKind};
use super::record::{Header, Record, Reply, State};
use super::secret::{Name, Secret};
use crate::base::resp::proxy::Notice;
use crate::base::session::SessionId;
use std::collections::{BTreeMap, VecDeque};

/// Capacity, in chunks, that a session without replies retains.
const CHUNKS_KEPT: usize = 4;

/// The replies of one record.
struct Chunk {
    attempt: u32,
    last: u64,
    encrypted: Box<[u8]>,
}

impl Chunk {
    fn bytes(&self) -> usize {
        size_of::<Self>() + self.encrypted.len()
    }
}

#[derive(Default)]
pub(super) struct Entry {
    pub(super) header: Header,
    pub(super) link: Option<SessionId>,
    /// Seconds without a link while this server was master.
    pub(super) detached_s: u32,
    chunks: VecDeque<Chunk>,
    chunk_bytes: usize,
    parts: Parts,
    /// Bytes that were confirmed after the last record, and that replicas therefore still hold.
    pub(super) freed_bytes: usize,
}

impl Entry {
    /// Writes the replies after number `answered`. Returns how many of them were not kept.
    pub(super) fn replay(&self, secret: &Secret, answered: u64, out: &mut Vec<u8>) -> u64 {
        let (mut done, mut kept) = (answered, 0);
        let write_lost = |out: &mut Vec<u8>, after: u64, last: u64| {
            (after..last).for_each(|_| out.extend_from_slice(Notice::TOO_LARGE));
        };
        for chunk in self.chunks.iter().filter(|chunk| chunk.last > answered) {
            let list = secret.decrypt(chunk.attempt, chunk.last, &chunk.encrypted).unwrap_or_default();
            let mut rest = list.as_slice();
            let replies = Vec::from_iter(std::iter::from_fn(|| Reply::take_from(&mut rest)));
            let first = (chunk.last + 1).saturating_sub(replies.len() as u64);
            for (number, reply) in (first..=chunk.last).zip(replies) {
                let needs_parts = number > done && reply.frame.is_empty();
                let assembled =
                    needs_parts.then(|| self.parts.assemble(secret, chunk.attempt, number)).flatten();
                let frame = assembled.as_deref().unwrap_or(reply.frame);
                if number > done && !frame.is_empty() {
                    write_lost(out, done, number - 1);
                    if reply.had_effects {
                        out.extend_from_slice(Notice::WRITTEN);
                    }
                    out.extend_from_slice(frame);
                    (done, kept) = (number, kept + 1);
                }
            }
        }
        write_lost(out, done, self.header.highest);
        self.header.highest.saturating_sub(answered) - kept
    }

    /// Drops confirmed replies, and the oldest beyond `bytes_max`. Returns their size.
    fn trim(&mut self, bytes_max: usize) -> usize {
        let (before, confirmed) = (self.bytes(), self.header.confirmed);
        while let Some(chunk) =
            self.chunks.pop_front_if(|it| it.last <= confirmed || self.chunk_bytes > bytes_max)
        {
            self.chunk_bytes -= chunk.bytes();
        }
        self.parts.trim(self.header, bytes_max - self.chunk_bytes);
        if self.chunks.is_empty() {
            self.chunks.shrink_to(CHUNKS_KEPT);
        }
        before - self.bytes()
    }

    fn bytes(&self) -> usize {
        self.chunk_bytes + self.parts.bytes()
    }
}

#[derive(Default)]
pub(super) struct Table {
    entries: BTreeMap<Name, Entry>,
    reply_bytes: usize,
}

impl Table {
    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn reply_bytes(&self) -> usize {
        self.reply_bytes
    }

    pub(super) fn get_mut(&mut self, name: Name) -> Option<&mut Entry> {
        self.entries.get_mut(&name)
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = (Name, &mut Entry)> {
        self.entries.iter_mut().map(|(name, entry)| (*name, entry))
    }

    /// The session keeps at most `bytes_max` of replies. Returns its link.
    pub(super) fn apply(&mut self, record: Record<'_>, bytes_max: usize) -> Option<SessionId> {
        let Record { name, header, replies } = record;
        if header.state == State::Removed {
            return self.remove(name);
        }
        let entry = self.entries.entry(name).or_default();
        let known = entry.header;
        if header.highest > known.highest && !replies.is_empty() {
            let chunk = Chunk { attempt: header.attempt, last: header.highest, encrypted: replies.into() };
            entry.chunk_bytes += chunk.bytes();
            self.reply_bytes += chunk.bytes();
            entry.chunks.push_back(chunk);
        }
        entry.header = Header {
            state: if known.state == State::Killed { known.state } else { header.state },
            attempt: known.attempt.max(header.attempt),
            highest: known.highest.max(header.highest),
            confirmed: known.confirmed.max(header.confirmed),
        };
        (entry.detached_s, entry.freed_bytes) = (0, 0);
        self.reply_bytes -= entry.trim(bytes_max);
        entry.link
    }

    /// Returns the added size. A part cannot make a session known, because it does not say which requests ran.
    pub(super) fn add_parts(
        &mut self,
        name: Name,
        parts: impl IntoIterator<Item = (PartId, PartKind, Box<[u8]>)>,
    ) -> usize {
        let Some(entry) = self.entries.get_mut(&name) else { return 0 };
        let before = entry.parts.bytes();
        parts.into_iter().for_each(|(id, kind, content)| entry.parts.push(id, kind, content));
        self.reply_bytes += entry.parts.bytes() - before;
        entry.parts.bytes() - before
    }

    pub(super) fn trim(&mut self, name: Name, bytes_max: usize) {
        self.reply_bytes -= self.entries.get_mut(&name).map_or(0, |entry| entry.trim(bytes_max));
    }

    /// Returns the size of the session's remaining replies.
    pub(super) fn confirm(&mut self, name: Name, number: u64) -> usize {
        let Some(entry) = self.entries.get_mut(&name) else { return 0 };
        entry.header.confirmed = number;
        let freed = entry.trim(usize::MAX);
        entry.freed_bytes += freed;
        self.reply_bytes -= freed;
        entry.bytes()
    }

    /// Returns the session's link.
    pub(super) fn remove(&mut self, name: Name) -> Option<SessionId> {
        let entry = self.entries.remove(&name)?;
        self.reply_bytes -= entry.bytes();
        entry.link
    }

    /// A record of the session's current state, or of its removal.
    pub(super) fn state_record(&self, name: Name) -> Vec<u8> {
        let removed = Header { state: State::Removed, ..Header::default() };
        Record::without_replies(name, self.entries.get(&name).map_or(removed, |entry| entry.header)).encode()
    }

    /// Records that rebuild this table.
    pub(super) fn snapshot(&self) -> Vec<Vec<u8>> {
        let mut records = Vec::new();
        for (&name, entry) in &self.entries {
            for chunk in &entry.chunks {
                let header = Header { attempt: chunk.attempt, highest: chunk.last, ..entry.header };
                records.push(Record { name, header, replies: (&*chunk.encrypted).into() }.encode());
            }
            records.push(Record::without_replies(name, entry.header).encode());
        }
        records
    }

    /// Read records that must follow those of [`Self::snapshot`].
    pub(super) fn snapshot_parts(&self) -> Vec<Vec<u8>> {
        self.entries.iter().flat_map(|(&name, entry)| entry.parts.snapshot(name)).collect()
    }

    /// Only for the injected bug `record_dropped_early`.
    pub(super) fn drop_unconfirmed(&mut self) {
        for entry in self.entries.values_mut() {
            entry.header.highest = entry.header.highest.min(entry.header.confirmed);
            self.reply_bytes -= entry.trim(0);
        }
    }
}
