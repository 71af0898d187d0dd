//! Stores the objects of one shard in order, so that a crash leaves no hole, and lists them for resuming.

use super::shard::Event;
use super::shared::{ErrorSlot, Shared};
use crate::archive::format::{NameError, ObjectName, ShardPath};
use crate::archive::record::Inventory;
use bytes::Bytes;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{self, Sender, SyncSender};
use std::thread::{self, JoinHandle};
use std::time::Duration;

pub(super) const RETRY_DELAY: Duration = Duration::from_millis(500);
/// Another archiver's clock may date a segment before the snapshot that it follows.
const CLOCK_SKEW_MS: u64 = 300_000;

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

/// Lists the snapshots, the branches, and the segments since the newest snapshot.
pub(super) fn list(shared: &Shared, path: &ShardPath) -> Result<Inventory, String> {
    let add = |inventory: &mut Inventory, directory: &str, after: Option<&str>| {
        for object in shared.settings.store.list(&format!("{path}/{directory}"), after) {
            let object = object.map_err(|error| error.to_string())?;
            match ObjectName::parse(&object.name) {
                Ok(name) => {
                    inventory.add(name.created_ms, name.kind);
                    // The current keys alone must be enough to restore the latest state.
                    let has_other_keys = name.writer >> 16 != shared.writer >> 16;
                    if has_other_keys && Some(name.created_ms) >= inventory.newest_snapshot_ms() {
                        inventory.require_snapshot();
                    }
                }
                Err(NameError::Unknown) => {}
                Err(error) => return Err(format!("cannot continue after {}: {error}", object.name)),
            }
        }
        Ok(())
    };
    let mut inventory = Inventory::default();
    add(&mut inventory, "snapshots", None)?;
    if let Some(created_ms) = inventory.newest_snapshot_ms() {
        add(&mut inventory, "segments", Some(&path.segments_from(created_ms.saturating_sub(CLOCK_SKEW_MS))))?;
    }
    // Last, because another archiver stores a branch before its segments.
    add(&mut inventory, "branches", None)?;
    Ok(inventory)
}
