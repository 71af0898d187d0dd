//! Stores the objects of one shard in order, so that a crash leaves no hole, and lists them for resuming.

use super::shard::Event;
use super::shared::{ErrorSlot, Shared};
use crate::archive::format::{CLOCK_SKEW_MS, ObjectKind, ObjectName, SegmentName, ShardPath};
use crate::archive::io::read::listing;
use crate::archive::record::Inventory;
use crate::archive::timeline::shard::is_future;
use crate::io::net::clock;
use bytes::Bytes;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{self, Sender, SyncSender};
use std::thread::{self, JoinHandle};
use std::time::Duration;

pub(super) const RETRY_DELAY: Duration = Duration::from_millis(500);

pub(super) struct Uploader {
    queue: Sender<(String, Bytes)>,
    thread: JoinHandle<()>,
}

impl Uploader {
    pub(super) fn start(shared: &Arc<Shared>, events: SyncSender<Event>) -> Self {
        let (queue, objects) = mpsc::channel::<(String, Bytes)>();
        let thread = shared.spawn(move |shared| {
            let errors = ErrorSlot::new(shared);
            for (name, content) in objects {
                while errors.check(shared.settings.store.put(&name, content.clone())).is_none() {
                    thread::sleep(RETRY_DELAY);
                }
                shared.queued_bytes.fetch_sub(name.len() + content.len(), Ordering::Relaxed);
                let _ = events.send(Event::Stored);
            }
        });
        Uploader { queue, thread }
    }

    pub(super) fn push(&self, shared: &Shared, name: String, content: &[u8]) {
        shared.queued_bytes.fetch_add(name.len() + content.len(), Ordering::Relaxed);
        // The copy has no spare capacity, which the budget would not count.
        let _ = self.queue.send((name, Bytes::copy_from_slice(content)));
    }

    /// Waits until the queue is empty.
    pub(super) fn finish(self) {
        drop(self.queue);
        let _ = self.thread.join();
    }
}

/// Lists the snapshots, the branches, and the segments since the newest snapshot or since `since_ms`, if that is earlier.
pub(super) fn list(shared: &Shared, path: &ShardPath, since_ms: Option<u64>) -> Result<Inventory, String> {
    list_and_visit(shared, path, since_ms, |_| {})
}

/// Like `list`, and shows each segment to `visit`, because an inventory does not keep their times.
pub(super) fn list_and_visit(
    shared: &Shared,
    path: &ShardPath,
    since_ms: Option<u64>,
    mut visit: impl FnMut(&SegmentName),
) -> Result<Inventory, String> {
    let (store, directory, now_ms) =
        (&shared.settings.store, path.to_string(), clock::now().wall.as_millis());
    let fingerprint = u32::from(shared.recipients().fingerprint());
    let add = |inventory: &mut Inventory, name: ObjectName| {
        inventory.add(name.created_ms, name.kind);
        // The current keys alone must be enough to restore the latest state.
        let has_other_keys = name.writer >> 16 != fingerprint;
        if has_other_keys && Some(name.created_ms) >= inventory.newest_snapshot_ms() {
            inventory.require_snapshot();
        }
    };
    let mut snapshots = listing::snapshots(store, &directory).map_err(|error| error.to_string())?;
    // One from a clock that was ahead must not count as the newest.
    snapshots.sort_by_key(|it| !is_future(it.name.created_ms, now_ms));
    let mut inventory = Inventory::default();
    snapshots.into_iter().filter(|it| !it.is_raw).for_each(|it| add(&mut inventory, it.name));
    let since_ms = [inventory.newest_snapshot_ms(), since_ms].into_iter().flatten().fold(now_ms, u64::min);
    // Another archiver's clock may date a segment before the snapshot that it follows.
    let after = path.segments_from(since_ms.saturating_sub(CLOCK_SKEW_MS));
    let listed = listing::segments_and_branches(store, &directory, Some(&after), |name, _| {
        if let ObjectKind::Segment(segment) = &name.kind {
            visit(segment);
        }
        add(&mut inventory, name);
        true
    });
    listed.map(|()| inventory).map_err(|error| error.to_string())
}
