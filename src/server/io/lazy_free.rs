//! The lazy-free thread. It drops values that the engine has unlinked and returns free memory to the OS, so
//! that clients wait for neither.

use crate::data::store::garbage::Garbage;
use crate::io::process::memory_meter;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::{Duration, Instant};

/// Minimum bytes freed at once that justify purging the heaps of all threads. Less is usually reused soon, and the
/// engine asks for a purge if it is not.
const PURGE_BYTES_MIN: u64 = 64 << 20;
/// mimalloc has no background thread. Pages that have been free for 1 s (`purge_delay`) are released by the
/// next caller, at 7 MB/ms, and never in an idle server. A shorter period makes this thread do that work
/// first.
const PURGE_PERIOD: Duration = Duration::from_millis(800);

/// Starts the thread, which exits when the sender is dropped. `freed` is called when the queue is empty.
/// `everywhere` must run its argument on the threads that allocated most of the garbage: only the allocating
/// thread can return memory to the OS, and an idle thread would never do so.
pub(crate) fn start(
    freed: impl Fn() + Send + 'static,
    everywhere: impl Fn(fn()) + Send + 'static,
) -> std::io::Result<Sender<Vec<Garbage>>> {
    let (sender, inbox) = channel::<Vec<Garbage>>();
    std::thread::Builder::new().name("freeing".into()).spawn(move || {
        let mut purged_at = Instant::now();
        while let Some(garbage) = purge_until_next(&inbox, &mut purged_at) {
            let before = memory_meter::allocated_bytes();
            drop(garbage);
            inbox.try_iter().for_each(drop);
            memory_meter::flush();
            let left = memory_meter::allocated_bytes();
            let freed_bytes = before.saturating_sub(left);
            // A purge costs time proportional to the live heap, so require a proportional amount of freed
            // memory.
            if freed_bytes >= PURGE_BYTES_MIN.max(left / 8) {
                memory_meter::purge();
                everywhere(memory_meter::purge);
            }
            freed();
        }
    })?;
    Ok(sender)
}

fn purge_until_next(inbox: &Receiver<Vec<Garbage>>, purged_at: &mut Instant) -> Option<Vec<Garbage>> {
    loop {
        match inbox.recv_timeout(PURGE_PERIOD.saturating_sub(purged_at.elapsed())) {
            Err(RecvTimeoutError::Timeout) => {
                memory_meter::purge();
                *purged_at = Instant::now();
            }
            next => return next.ok(),
        }
    }
}
