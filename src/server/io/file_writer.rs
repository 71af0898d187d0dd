//! A thread that writes one file: the slot map, or the group's users and settings. It is separate from
//! the state writer, so that a failover never waits for these files. Queued writes are combined into one.

use bytes::Bytes;
use parking_lot::{Condvar, Mutex, MutexGuard};
use slog::{Logger, error};
use std::sync::Arc;
use std::time::Duration;

const RETRY_DELAY: Duration = Duration::from_secs(10);
/// How long shutdown waits for the last write.
const LAST_WRITE_MAX: Duration = Duration::from_secs(1);

pub(super) enum Write {
    /// `None` removes the file.
    Replace(Option<Vec<u8>>),
    Append(Vec<u8>),
}

impl Write {
    /// The one write that has the effect of both.
    fn then(self, later: Write) -> Write {
        match (self, later) {
            (Write::Replace(Some(mut content)), Write::Append(more)) => {
                content.extend(more);
                Write::Replace(Some(content))
            }
            (Write::Append(mut bytes), Write::Append(more)) => {
                bytes.extend(more);
                Write::Append(bytes)
            }
            (_, later) => later,
        }
    }
}

#[derive(Default)]
struct Queue {
    next: Option<Write>,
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
        write: impl Fn(&Write) -> Result<(), String> + Send + 'static,
    ) -> std::io::Result<FileWriter> {
        let shared = Arc::<Shared>::default();
        let for_thread = shared.clone();
        std::thread::Builder::new()
            .name(what.replace(' ', "-"))
            .spawn(move || run(&for_thread, what, &logger, write))?;
        Ok(FileWriter(shared))
    }

    pub(super) fn store(&self, content: Option<Bytes>) {
        self.push(Write::Replace(content.map(Vec::from)));
    }

    pub(super) fn append(&self, bytes: Bytes) {
        self.push(Write::Append(bytes.into()));
    }

    fn push(&self, write: Write) {
        let mut queue = self.0.queue.lock();
        queue.next = queue.next.take().into_iter().chain([write]).reduce(Write::then);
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

fn run(shared: &Shared, what: &str, logger: &Logger, write: impl Fn(&Write) -> Result<(), String>) {
    let mut queue = shared.queue.lock();
    loop {
        shared.changed.wait_while(&mut queue, |queue| queue.next.is_none() && !queue.is_closed);
        let Some(next) = queue.next.take() else { break };
        if let Err(reason) = MutexGuard::unlocked(&mut queue, || write(&next)) {
            error!(logger, "cannot store the {what}: {reason}; the server keeps using it");
            if queue.is_closed {
                break;
            }
            let later = queue.next.take();
            let is_repeat = later.is_none();
            queue.next = [next].into_iter().chain(later).reduce(Write::then);
            if is_repeat {
                shared.changed.wait_for(&mut queue, RETRY_DELAY);
            }
        }
    }
    queue.has_exited = true;
    shared.changed.notify_all();
}
