//! Rolls back commands that were buffered for the AOF in the current turn and have not reached the writer.

use super::Aof;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Checkpoint {
    fed: u64,
}

impl Aof {
    /// Must be taken outside a transaction.
    pub(crate) fn checkpoint(&self) -> Checkpoint {
        Checkpoint { fed: self.fed }
    }

    /// Discards the bytes buffered since `checkpoint`, which must have been taken in the current turn.
    pub(crate) fn roll_back(&mut self, checkpoint: Checkpoint) {
        let since = usize::try_from(self.fed - checkpoint.fed).unwrap_or(usize::MAX);
        let Some(len) = self.pending.len().checked_sub(since) else { return };
        self.pending.edit(|bytes| bytes.truncate(len));
        self.fed = checkpoint.fed;
        // The discarded bytes may have held a MULTI or a SELECT.
        self.multi_written = false;
        self.selected = None;
    }
}
