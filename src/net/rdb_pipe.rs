//! Streams an RDB snapshot in chunks from the replication link to a decoder thread, without a temporary file.
//!
//! The queue is bounded, so a slow decoder applies backpressure to the master. A truncated snapshot is a
//! decoder error. The thread exits when the link closes.

use super::cooperative_yield::{Yielder, lower_priority};
use crate::rdb::{self, LoadOptions, Loaded, RdbError};
use std::io::Read;
use tokio::sync::{mpsc, oneshot};

/// Maximum number of queued chunks. Each chunk is one read from the master.
const PIECES_MAX: usize = 64;

/// The result of decoding a snapshot.
type Outcome = Result<Loaded, RdbError>;

/// The replication link's end of the pipe.
pub(super) struct RdbPipe {
    /// `None` once no more chunks are accepted.
    chunks: Option<mpsc::Sender<Vec<u8>>>,
    outcome: oneshot::Receiver<Outcome>,
}

impl RdbPipe {
    pub(super) fn start(options: LoadOptions) -> std::io::Result<RdbPipe> {
        let (pieces, inbox) = mpsc::channel(PIECES_MAX);
        let (result_sender, outcome) = oneshot::channel();
        std::thread::Builder::new().name("load-image".into()).spawn(move || {
            lower_priority();
            let pieces = ChunkReader { inbox, chunk: Vec::new(), used: 0, yielder: Yielder::begin() };
            // The send fails only if the link is gone, and then the result is not needed.
            let _ = result_sender.send(rdb::load(pieces, options, None));
        })?;
        Ok(RdbPipe { chunks: Some(pieces), outcome })
    }

    /// Waits while the queue is full. If the decoder has stopped, the chunk is dropped and
    /// [`RdbPipe::outcome`] gives the reason.
    pub(super) async fn push(&mut self, piece: Vec<u8>) {
        if let Some(pieces) = &self.chunks
            && !piece.is_empty()
            && pieces.send(piece).await.is_err()
        {
            self.chunks = None;
        }
    }

    /// Whether the decoder stopped before the end of the snapshot.
    pub(super) fn has_decoder_stopped(&self) -> bool {
        self.chunks.is_none()
    }

    /// Signals the end of the input.
    pub(super) fn finish(&mut self) {
        self.chunks = None;
    }

    /// Returns `None` if the thread panicked. Must not be called again after it has completed.
    pub(super) async fn outcome(&mut self) -> Option<Outcome> {
        (&mut self.outcome).await.ok()
    }
}

/// The decoder's end of the pipe.
struct ChunkReader {
    inbox: mpsc::Receiver<Vec<u8>>,
    chunk: Vec<u8>,
    used: usize,
    yielder: Yielder,
}

impl Read for ChunkReader {
    fn read(&mut self, out: &mut [u8]) -> std::io::Result<usize> {
        if self.used == self.chunk.len() {
            self.yielder.step_aside();
            let Some(piece) = self.inbox.blocking_recv() else { return Ok(0) };
            (self.chunk, self.used) = (piece, 0);
        }
        let rest = &self.chunk[self.used..];
        let count = rest.len().min(out.len());
        out[..count].copy_from_slice(&rest[..count]);
        self.used += count;
        Ok(count)
    }
}
