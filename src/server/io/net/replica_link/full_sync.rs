//! Full sync: streams the master's RDB snapshot to the decoder and installs it once it is complete and valid.
//!
//! An invalid snapshot ends the attempt and leaves the old data in place. The replication stream is read
//! and buffered as early as the master sends it, so that the master does not reach its output limit.

use super::stream_buffer::StreamBuffer;
use super::wire::Wire;
use super::{ACK_PERIOD, AttemptEnd, Follower, Link, fault_of};
use crate::base::model::{Offset, ReplId};
use crate::data::rdb::{self, Loaded};
use crate::io::net::cooperative_yield::{Yielder, lower_priority};
use crate::server::io::net::rdb_pipe::{Decoded, Outcome, RdbPipe};
use crate::server::io::net::snapshot_copy::SnapshotCopy;
use crate::server::io::net::temp_file::TempFile;
use crate::server::persistence::loading::Progress;
use crate::server::replication::disk_load::SyncOptions;
use crate::server::replication::snapshot_receiver::{SnapshotFraming, SnapshotReceiver};
use crate::server::replication::upstream::LinkPhase;
use std::io::{self, Read};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;
use tokio::time::{Instant, interval_at};

/// After a snapshot on the main connection, a stock master starts the stream at the first acknowledgement. It counts
/// the replica as online already, and offset 0 confirms no write.
const START_STREAM: &[u8] = b"*3\r\n$8\r\nREPLCONF\r\n$3\r\nACK\r\n$1\r\n0\r\n";
const KEEPALIVE: &[u8] = b"\n";
const BUFFER_FULL: &str = "the stream buffer is full, so writes wait on the master; raise replica-full-sync-buffer-limit or free disk \
     space";

/// A snapshot that has arrived completely.
struct Received {
    pipe: RdbPipe,
    /// Set if the decoder has finished already.
    decoded: Option<Decoded>,
}

impl<F: Follower> Link<'_, F> {
    /// The snapshot arrives on `channel`, or else on `wire` ahead of the stream.
    pub(super) async fn full_sync(
        &self,
        wire: &mut Wire,
        channel: Option<Wire>,
        is_master_bundled: bool,
        replid: ReplId,
        offset: Offset,
    ) -> Result<(), AttemptEnd> {
        self.follower.phase(self.generation, LinkPhase::Sync { received: 0, total: None })?;
        let mut options = self.follower.sync_options();
        // A stock master's snapshot lacks the state records, and may have data that this server skips.
        options.aof_dir.take_if(|_| !is_master_bundled);
        wire.pending = Some(StreamBuffer::new(options.dir.clone(), options.channels.buffer_limit));
        let keepalive = if channel.is_some() || is_master_bundled { KEEPALIVE } else { START_STREAM };
        let received = match channel {
            Some(mut channel) => {
                self.buffer_stream(wire, keepalive, self.receive(&mut channel, options)).await?
            }
            None => self.receive(wire, options).await?,
        };
        self.buffer_stream(wire, keepalive, self.install(received, replid, offset)).await
    }

    /// Buffers the stream and keeps the connection alive until `work` is done. A lost connection does not stop
    /// `work`, because a partial resync can continue from the snapshot.
    async fn buffer_stream<T>(&self, wire: &mut Wire, keepalive: &[u8], work: impl Future<Output = T>) -> T {
        let mut work = std::pin::pin!(work);
        let mut keepalives = interval_at(Instant::now() + ACK_PERIOD, ACK_PERIOD);
        let mut is_reading = true;
        loop {
            tokio::select! {
                result = &mut work => return result,
                _ = keepalives.tick() => drop(wire.write(keepalive).await),
                has_read = wire.read_ahead(), if is_reading => {
                    is_reading = has_read;
                    if !has_read && wire.pending.as_ref().is_some_and(StreamBuffer::is_full) {
                        self.follower.warn(BUFFER_FULL);
                    }
                }
            }
        }
    }

    async fn receive(&self, wire: &mut Wire, options: SyncOptions) -> Result<Received, AttemptEnd> {
        let head = wire.line().await?;
        let form = SnapshotFraming::parse(&head).ok_or_else(|| {
            fault_of(format!(
                "expected an RDB snapshot from the master, but got: {}",
                String::from_utf8_lossy(&head)
            ))
        })?;
        let (follower, store_in) = (self.follower.clone(), options.dir.filter(|_| options.loads_from_disk));
        let warn = move |message: &str| follower.warn(message);
        let mut pipe = RdbPipe::start(self.follower.hash_seed(), store_in, options.aof_dir, warn)
            .map_err(|error| fault_of(format!("cannot start the RDB decoder thread: {error}")))?;
        let mut receiver = SnapshotReceiver::new(form);
        let mut last_progress_report = Instant::now();
        let mut early = None;
        let mut yielder = Yielder::begin();
        loop {
            let took = receiver.take(&wire.buffer);
            wire.buffer.clear();
            pipe.push(took.rdb).await;
            if pipe.has_decoder_stopped() && early.is_none() {
                // The decoder stopped early, usually with an error.
                early = Some(self.decoded(pipe.outcome().await)?);
            }
            if let Some(rest) = took.rest {
                wire.buffer = rest;
                break;
            }
            if last_progress_report.elapsed() > Duration::from_millis(100) {
                last_progress_report = Instant::now();
                let (received, total) = (receiver.received(), receiver.total());
                self.follower.phase(self.generation, LinkPhase::Sync { received, total })?;
            }
            yielder.step_aside();
            wire.fill().await?;
        }
        let (received, total) = (receiver.received(), receiver.total());
        self.follower.phase(self.generation, LinkPhase::Sync { received, total })?;
        pipe.finish();
        Ok(Received { pipe, decoded: early })
    }

    async fn install(
        &self,
        mut received: Received,
        replid: ReplId,
        offset: Offset,
    ) -> Result<(), AttemptEnd> {
        let decoded = match received.decoded {
            Some(decoded) => decoded,
            None => self.decoded(received.pipe.outcome().await)?,
        };
        let (follower, generation) = (self.follower.clone(), self.generation);
        let (verified, mut file) = match decoded {
            Decoded::InMemory(loaded, mut copy) => {
                let base = copy.as_mut().and_then(SnapshotCopy::take_base);
                return Ok(follower.install(generation, loaded, base, replid, offset)?);
            }
            Decoded::Stored(verified, file) => (verified, file),
        };
        // The thread finishes the load even if this link is dropped.
        let (sender, result) = tokio::sync::oneshot::channel();
        let reload = move || {
            lower_priority();
            let base = file.take_base();
            let mut load = |progress: &Progress| load_stored(file.content(), follower.hash_seed(), progress);
            let _ = sender.send(follower.reload(generation, &verified, base, replid, offset, &mut load));
        };
        std::thread::Builder::new()
            .name("load-image".into())
            .spawn(reload)
            .map_err(|error| fault_of(format!("cannot start the RDB loader thread: {error}")))?;
        Ok(result.await.map_err(|_| fault_of("the RDB loader thread panicked"))??)
    }

    fn decoded(&self, outcome: Option<Outcome>) -> Result<Decoded, AttemptEnd> {
        outcome
            .ok_or_else(|| fault_of("cannot load the RDB snapshot: the decoder thread panicked"))?
            .inspect_err(|error| self.follower.snapshot_failed(self.generation, error))
            .map_err(|error| fault_of(format!("cannot load the master's RDB snapshot: {error}")))
    }
}

fn load_stored(
    file: &mut TempFile,
    options: rdb::LoadOptions,
    progress: &Progress,
) -> Result<Loaded, String> {
    progress.expect(file.written());
    let reader: &mut dyn Read = &mut StoredReader { file, progress, yielder: Yielder::begin() };
    // Without a result, the server would stay in its loading phase.
    let result = catch_unwind(AssertUnwindSafe(|| rdb::load(reader, options, None)));
    result.map_err(|_| "the decoder panicked")?.map_err(|error| error.hiding_key(true).to_string())
}

struct StoredReader<'a> {
    file: &'a mut TempFile,
    progress: &'a Progress,
    yielder: Yielder,
}

impl Read for StoredReader<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        self.yielder.step_aside();
        self.file.read(out).inspect(|&count| self.progress.advance(count as u64))
    }
}
