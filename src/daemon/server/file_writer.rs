//! A thread that writes one file: the slot map, or the group's users and settings. It is separate from the state
//! writer, so that a failover never waits for these files. Of several queued contents, only the newest is written.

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

pub(super) struct FileWriter(Arc<Shared>);

impl FileWriter {
    /// `what` names the content in the log. A failed `write` is repeated.
    pub(super) fn start(
        what: &'static str,
        logger: Logger,
        write: impl Fn(Option<&[u8]>) -> Result<(), String> + Send + 'static,
    ) -> std::io::Result<FileWriter> {
        let shared = Arc::<Shared>::default();
        let for_thread = shared.clone();
        std::thread::Builder::new()
            .name(what.replace(' ', "-"))
            .spawn(move || run(&for_thread, what, &logger, write))?;
        Ok(FileWriter(shared))
    }

    pub(super) fn store(&self, content: Option<Bytes>) {
        self.0.queue.lock().next = Some(content);
        self.0.changed.notify_all();
    }
}

impl Drop for FileWriter {
    fn drop(&mut self) {
        let mut queue = self.0.queue.lock();
        queue.is_closed = true;
        self.0.changed.notify_all();
        self.0.changed.wait_while_for(&mut queue, |queue| !queue.has_exited, LAST_WRITE_MAX);
    }
}

fn run(shared: &Shared, what: &str, logger: &Logger, write: impl Fn(Option<&[u8]>) -> Result<(), String>) {
    let mut queue = shared.queue.lock();
    loop {
        shared.changed.wait_while(&mut queue, |queue| queue.next.is_none() && !queue.is_closed);
        let Some(content) = queue.next.take() else { break };
        if let Err(reason) = MutexGuard::unlocked(&mut queue, || write(content.as_deref())) {
            error!(logger, "cannot store the {what}: {reason}; the server keeps using it");
            if queue.is_closed {
                break;
            }
            if queue.next.is_none() {
                queue.next = Some(content);
                shared.changed.wait_for(&mut queue, RETRY_DELAY);
            }
        }
    }
    queue.has_exited = true;
    shared.changed.notify_all();
}
