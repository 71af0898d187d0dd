//! The thread that writes the slot map file. It is separate from the state writer, so that a failover never
//! waits for a map to reach the disk. Of several queued maps, only the newest is written.

use crate::disk::map_file::MapFile;
use crate::model::cluster::ClusterMap;
use crate::server::Input;
use bytes::Bytes;
use parking_lot::{Condvar, Mutex, MutexGuard};
use slog::{Logger, error};
use std::sync::Arc;
use std::time::Duration;

const RETRY_DELAY: Duration = Duration::from_secs(10);
/// How long shutdown waits for the last write.
const LAST_WRITE_MAX: Duration = Duration::from_secs(1);

#[derive(Default)]
struct Queue {
    /// The next content of the file. An inner `None` removes it.
    next: Option<Option<Bytes>>,
    is_closed: bool,
    has_exited: bool,
}

#[derive(Default)]
struct Shared {
    queue: Mutex<Queue>,
    changed: Condvar,
}

pub(super) struct MapWriter(Arc<Shared>);

impl MapWriter {
    pub(super) fn start(
        file: MapFile,
        logger: Logger,
        notify: impl Fn(Input) + Send + 'static,
    ) -> std::io::Result<MapWriter> {
        let shared = Arc::<Shared>::default();
        let for_thread = shared.clone();
        std::thread::Builder::new()
            .name("slot-map".into())
            .spawn(move || run(&for_thread, &file, &logger, notify))?;
        Ok(MapWriter(shared))
    }

    pub(super) fn store(&self, map: Option<Bytes>) {
        self.0.queue.lock().next = Some(map);
        self.0.changed.notify_all();
    }
}

impl Drop for MapWriter {
    fn drop(&mut self) {
        let mut queue = self.0.queue.lock();
        queue.is_closed = true;
        self.0.changed.notify_all();
        self.0.changed.wait_while_for(&mut queue, |queue| !queue.has_exited, LAST_WRITE_MAX);
    }
}

fn run(shared: &Shared, file: &MapFile, logger: &Logger, notify: impl Fn(Input)) {
    let mut queue = shared.queue.lock();
    loop {
        shared.changed.wait_while(&mut queue, |queue| queue.next.is_none() && !queue.is_closed);
        let Some(map) = queue.next.take() else { break };
        let report = |()| {
            if let Some(Ok(map)) = map.as_deref().map(ClusterMap::decode) {
                notify(Input::MapStored { cluster_id: map.id, layout: map.version.layout });
            }
        };
        if let Err(reason) = MutexGuard::unlocked(&mut queue, || file.store(map.as_deref()).map(report)) {
            error!(logger, "cannot store the slot map: {reason}; the server keeps using it");
            if queue.is_closed {
                break;
            }
            if queue.next.is_none() {
                queue.next = Some(map);
                shared.changed.wait_for(&mut queue, RETRY_DELAY);
            }
        }
    }
    queue.has_exited = true;
    shared.changed.notify_all();
}
