//! Lifecycle of a keyspace snapshot. One snapshot runs at a time, in slices between commands.
//! [`crate::data::store::snapshot`] writes segments and tracks their progress.

use super::Keyspace;
use crate::data::store::garbage::{Content, Garbage};
use crate::data::store::saved_expiry::SavedExpiry;
use crate::data::store::snapshot::{Slice, SliceSize, Snapshot, SnapshotSink};

impl Keyspace {
    /// Starts a point-in-time snapshot. Returns false if one is already running.
    pub(crate) fn begin_snapshot(&mut self, sink: Box<dyn SnapshotSink>) -> bool {
        if self.snapshot.is_some() {
            return false;
        }
        self.generation = self.generation.wrapping_add(1);
        for (number, db) in self.dbs.iter_mut().enumerate() {
            db.snapshot_db = number;
        }
        let generation = self.generation;
        let ages = self.saves_key_usage.then(|| self.ages(self.clock_s));
        self.snapshot = Some(Snapshot {
            sink,
            generation,
            db: 0,
            segment: 0,
            ages,
            written: 0,
            detached: Vec::new(),
            detached_bytes: 0,
            saved_expiry: SavedExpiry::new(&self.seed),
        });
        true
    }

    pub(crate) fn is_snapshot_running(&self) -> bool {
        self.snapshot.is_some()
    }

    /// Number of entries that the running snapshot has written.
    pub(crate) fn snapshot_written(&self) -> usize {
        self.snapshot.as_ref().map_or(0, |snapshot| snapshot.written)
    }

    /// Writes the next slice. Returns true if the snapshot is complete or none is running.
    pub(crate) fn step_snapshot(&mut self, size: SliceSize) -> bool {
        let Some(snapshot) = &mut self.snapshot else { return true };
        let mut slice = Slice::begin(&mut *snapshot.sink, size);
        // These come first, because writing them frees memory.
        if !snapshot
            .write_detached(&mut slice, |value| self.garbage.extend(Garbage::if_large(value, &self.counters)))
        {
            return false;
        }
        while let Some(&number) = self.opened.range(snapshot.db..).next() {
            if number != snapshot.db {
                (snapshot.db, snapshot.segment) = (number, 0);
            }
            let db = &mut self.dbs[number];
            // Segments created during the snapshot are appended and track which of their entries are written.
            if snapshot.segment >= db.table.segment_count() {
                (snapshot.db, snapshot.segment) = (snapshot.db + 1, 0);
            } else if snapshot.write(db.snapshot_db, db.table.segment_mut(snapshot.segment), &mut slice) {
                snapshot.segment += 1;
            } else {
                return false;
            }
        }
        !snapshot.sink.is_behind()
    }

    /// Memory that only the running snapshot keeps allocated.
    pub(crate) fn snapshot_bytes(&self) -> usize {
        self.snapshot_data_bytes()
            + self.snapshot.as_ref().map_or(0, |snapshot| snapshot.saved_expiry.bytes())
    }

    /// The part of [`Keyspace::snapshot_bytes`] that is output, old values and removed keys.
    #[inline]
    pub(crate) fn snapshot_data_bytes(&self) -> usize {
        self.snapshot.as_ref().map_or(0, |snapshot| snapshot.sink.allocated_bytes() + snapshot.detached_bytes)
    }

    /// Whether the running snapshot keeps flushed or dropped keys in memory.
    pub(crate) fn snapshot_holds_removed_keys(&self) -> bool {
        self.snapshot.as_ref().is_some_and(|snapshot| !snapshot.detached.is_empty())
    }

    /// The sink of the running snapshot, to be drained between steps.
    pub(crate) fn snapshot_sink(&mut self) -> Option<&mut dyn SnapshotSink> {
        self.snapshot.as_mut().map(|snapshot| &mut *snapshot.sink)
    }

    /// Ends the snapshot, complete or not, and returns its sink. The caller can upcast it to `Box<dyn Any>`.
    pub(crate) fn take_snapshot_sink(&mut self) -> Option<Box<dyn SnapshotSink>> {
        let snapshot = self.snapshot.take()?;
        for (_, table) in snapshot.detached {
            self.garbage.push(Garbage::new(Content::Table(table), &self.counters));
        }
        Some(snapshot.sink)
    }
}
