//! A snapshot of the whole keyspace, from its begin to its end: one at a time, slice by slice between
//! changes. How a segment is written, and what of it already was, [`crate::store::snapshot`] knows; what a
//! change lets it write first stands in `change`.

use super::Keyspace;
use crate::store::garbage::{Content, Garbage};
use crate::store::snapshot::{SliceSize, Snapshot, SnapshotSink};

impl Keyspace {
    /// Begins a snapshot of this moment; false when one is running (share it or wait).
    pub fn begin_snapshot(&mut self, sink: Box<dyn SnapshotSink>) -> bool {
        if self.snapshot.is_some() {
            return false;
        }
        self.generation = self.generation.wrapping_add(1);
        for (number, db) in self.dbs.iter_mut().enumerate() {
            db.image_db = number;
        }
        let generation = self.generation;
        let ages = self.tells_uses.then(|| self.ages(self.clock_s));
        self.snapshot =
            Some(Snapshot { sink, generation, db: 0, segment: 0, ages, written: 0, detached: Vec::new() });
        true
    }

    pub fn is_snapshot_running(&self) -> bool {
        self.snapshot.is_some()
    }

    /// Entries that the running snapshot has.
    pub fn snapshot_written(&self) -> usize {
        self.snapshot.as_ref().map_or(0, |snapshot| snapshot.written)
    }

    /// Writes one more slice; whether all is written. True when none is running.
    pub fn step_snapshot(&mut self, size: SliceSize) -> bool {
        let Some(snapshot) = &mut self.snapshot else { return true };
        let mut slice = snapshot.begin_slice(size);
        while let Some(&number) = self.opened.range(snapshot.db..).next() {
            if number != snapshot.db {
                (snapshot.db, snapshot.segment) = (number, 0);
            }
            let db = &mut self.dbs[number];
            // Segments that come up meanwhile stand behind, and say what of them is written.
            if snapshot.segment >= db.table.segment_count() {
                (snapshot.db, snapshot.segment) = (snapshot.db + 1, 0);
            } else if snapshot.write(db.image_db, db.table.segment_mut(snapshot.segment), &mut slice) {
                snapshot.segment += 1;
            } else {
                return false;
            }
        }
        snapshot.write_detached(&mut slice) && !snapshot.sink.is_behind()
    }

    /// Memory that the sink of the running snapshot takes.
    pub fn snapshot_bytes(&self) -> usize {
        self.snapshot.as_ref().map_or(0, |snapshot| snapshot.sink.allocated_bytes())
    }

    /// The sink of the running snapshot, to be drained between steps.
    pub fn snapshot_sink(&mut self) -> Option<&mut dyn SnapshotSink> {
        self.snapshot.as_mut().map(|snapshot| &mut *snapshot.sink)
    }

    /// Ends the snapshot, done or not, and gives back its sink (`Box<dyn Any>` by upcast).
    pub fn take_snapshot_sink(&mut self) -> Option<Box<dyn SnapshotSink>> {
        let snapshot = self.snapshot.take()?;
        for (_, table) in snapshot.detached {
            self.garbage.push(Garbage::new(Content::Table(table), &self.counters));
        }
        Some(snapshot.sink)
    }
}
