//! A consumer group's position in the count of all entries ever added, from which `entries-read` and `lag`
//! follow. Deletions can make it unknown. Redis corrected these rules after 7.0; [`Stream`] has the old ones.

use super::group::Group;
use crate::data::store::{Stream, StreamId};

/// The rules of one Redis version, applied to a stream.
#[derive(Clone, Copy)]
pub(crate) struct Progress<'a> {
    pub(crate) stream: &'a Stream,
    /// Selects the rules of Redis 8.8.
    pub(crate) is_latest: bool,
}

impl Progress<'_> {
    fn has_deletions_from(self, id: StreamId) -> bool {
        let deleted = self.stream.max_deleted_id();
        !self.stream.is_empty() && deleted != StreamId::ZERO && id <= deleted
    }

    fn added_up_to(self, id: StreamId) -> Option<u64> {
        let stream = self.stream;
        let precedes_deletion = id != StreamId::ZERO && id < stream.max_deleted_id();
        if self.is_latest && precedes_deletion && !stream.is_empty() && stream.entries_added() > 0 {
            return None;
        }
        stream.added_up_to(id)
    }

    /// The `entries-read` of a group at `last_id` after it has read the entry `next`.
    pub(crate) fn after_reading(self, read: Option<u64>, last_id: StreamId, next: StreamId) -> Option<u64> {
        let is_consecutive = if self.is_latest {
            last_id >= self.stream.first_id() && !self.has_deletions_from(last_id)
        } else {
            !self.stream.has_holes_from(next)
        };
        match read {
            // Capped at the largest value that can be propagated.
            Some(read) if is_consecutive => Some(read.saturating_add(1).min(i64::MAX as u64)),
            read if self.stream.entries_added() == 0 => read,
            _ => self.added_up_to(next),
        }
    }

    /// Number of entries that a group has not read yet, if it can be determined.
    pub(crate) fn lag(self, group: &Group) -> Option<i64> {
        let stream = self.stream;
        if !self.is_latest {
            return stream.lag(group);
        }
        if stream.entries_added() == 0 || stream.is_empty() {
            return Some(0);
        }
        if group.last_id.max(stream.max_deleted_id()) < stream.first_id() {
            return Some(stream.len() as i64);
        }
        let read = match group.entries_read {
            Some(read) if !self.has_deletions_from(group.last_id) => read,
            _ => self.added_up_to(group.last_id)?,
        };
        Some(stream.entries_added().wrapping_sub(read) as i64)
    }
}
