//! Streams an RDB snapshot in chunks from the replication link to a decoder thread. The thread either loads the
//! keys, or only verifies the snapshot. It stores a copy if that is loaded later or could become the base of the AOF.
//!
//! The queue is bounded, so a slow decoder applies backpressure to the master. A truncated snapshot is a
//! decoder error. The thread exits when the link closes.

use super::snapshot_copy::SnapshotCopy;
use crate::data::rdb::{self, LoadOptions, Loaded, RdbError, SkippedModules};
use crate::io::net::cooperative_yield::{Yielder, lower_priority};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use tokio::sync::{mpsc, oneshot};

/// Maximum number of queued chunks. Each chunk is one read from the master.
const PIECES_MAX: usize = 64;

pub(super) type Outcome = Result<Decoded, RdbError>;

pub(super) enum Decoded {
    InMemory(Loaded, Option<SnapshotCopy>),
    /// The verified snapshot without its keys, and the file that holds all of it.
    Stored(Loaded, SnapshotCopy),
}

/// The replication link's end of the pipe.
pub(super) struct RdbPipe {
    /// `None` once no more chunks are accepted.
    chunks: Option<mpsc::Sender<Vec<u8>>>,
    outcome: oneshot::Receiver<Outcome>,
}

impl RdbPipe {
    /// With `store_in`, the snapshot goes to that directory. If that fails, it is loaded after all, because a
    /// replica without a usable disk could otherwise never sync.
    pub(super) fn start(
        options: LoadOptions,
        store_in: Option<PathBuf>,
        aof_dir: Option<PathBuf>,
        warn: impl Fn(&str) + Send + 'static,
    ) -> io::Result<RdbPipe> {
        let (pieces, inbox) = mpsc::channel(PIECES_MAX);
        let (result_sender, outcome) = oneshot::channel();
        std::thread::Builder::new().name("load-image".into()).spawn(move || {
            lower_priority();
            let mut pieces = ChunkReader { inbox, chunk: Vec::new(), used: 0, yielder: Yielder::begin() };
            let on_disk_error = |error| {
                warn(&format!("cannot store the snapshot in `dir`, so both data sets are in memory: {error}"))
            };
            let mut skipped = SkippedModules::default();
            let copy = aof_dir.as_deref().and_then(SnapshotCopy::for_aof);
            let outcome = match store_in {
                Some(dir) => store(&mut pieces, options, copy, &dir, &mut skipped, on_disk_error),
                None => load(&mut pieces, options, copy, &mut skipped),
            };
            if let Some(warning) = skipped.warning().filter(|_| outcome.is_ok()) {
                warn(&warning);
            }
            // The send fails only if the link is gone, and then the result is not needed.
            let _ = result_sender.send(outcome);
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

fn load(
    from: &mut dyn Read,
    options: LoadOptions,
    copy: Option<SnapshotCopy>,
    skipped: &mut SkippedModules,
) -> Outcome {
    let mut reader = OptionalTee { from, copy };
    let (loaded, _) = rdb::load_noting_modules(&mut reader as &mut dyn Read, options, None, skipped)?;
    Ok(Decoded::InMemory(loaded, reader.copy))
}

fn store(
    from: &mut dyn Read,
    options: LoadOptions,
    copy: Option<SnapshotCopy>,
    dir: &Path,
    skipped: &mut SkippedModules,
    on_disk_error: impl FnOnce(io::Error),
) -> Outcome {
    let mut tee = match copy.map_or_else(|| SnapshotCopy::temporary(dir), Ok) {
        Ok(file) => Tee { from, file, failed: None },
        Err(error) => {
            on_disk_error(error);
            return load(from, options, None, skipped);
        }
    };
    let verified = rdb::verify(&mut tee as &mut dyn Read, options, skipped);
    let Some((error, unwritten)) = tee.failed else { return Ok(Decoded::Stored(verified?, tee.file)) };
    on_disk_error(error);
    load(&mut tee.file.content().chain(&unwritten[..]).chain(tee.from), options, None, skipped)
}

/// Copies what is read to a file, and drops that file at the first failed write.
struct OptionalTee<'a> {
    from: &'a mut dyn Read,
    copy: Option<SnapshotCopy>,
}

impl Read for OptionalTee<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let count = self.from.read(out)?;
        self.copy.take_if(|copy| copy.append(&out[..count]).is_err());
        Ok(count)
    }
}

/// Copies what is read to a file. It ends at the first failed write, and keeps the bytes of that write.
struct Tee<'a> {
    from: &'a mut dyn Read,
    file: SnapshotCopy,
    failed: Option<(io::Error, Vec<u8>)>,
}

impl Read for Tee<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if self.failed.is_some() {
            return Ok(0);
        }
        let count = self.from.read(out)?;
        self.failed = self.file.append(&out[..count]).err().map(|error| (error, out[..count].to_vec()));
        Ok(count)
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
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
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
