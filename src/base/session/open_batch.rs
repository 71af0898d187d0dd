//! Tells outboxes what a message must wait for on a synchronous master. A message may reveal any write that ran
//! before it, so it waits for the commit of the batch that is being executed.
//!
//! All calls happen under the engine lock. The fields are atomic only because outboxes are shared with I/O threads.

use super::outbox::{Generation, Hold};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};

/// Numbers the batches of a synchronous master, from 1 on. 0 stands for no batch.
pub(crate) type BatchNumber = u64;

#[derive(Debug, Default)]
pub(crate) struct OpenBatch {
    generation: AtomicU64,
    number: AtomicU64,
    is_awaited: AtomicBool,
}

impl OpenBatch {
    /// With `number` 0, messages stop waiting.
    pub(crate) fn open(&self, generation: Generation, number: BatchNumber) {
        self.generation.store(generation, Relaxed);
        self.number.store(number, Relaxed);
        self.is_awaited.store(false, Relaxed);
    }

    /// The hold for output that is produced now, if a batch is open.
    #[inline]
    pub(crate) fn hold(&self) -> Option<Hold> {
        let batch = self.number.load(Relaxed);
        (batch != 0).then(|| {
            self.is_awaited.store(true, Relaxed);
            Hold { generation: self.generation.load(Relaxed), logged: 0, batch }
        })
    }

    /// Whether any output waits for the open batch.
    pub(crate) fn is_awaited(&self) -> bool {
        self.is_awaited.load(Relaxed)
    }
}
