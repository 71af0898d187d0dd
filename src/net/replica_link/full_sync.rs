//! Full sync: streams the master's RDB snapshot to the decoder and installs it once it is complete and valid.
//!
//! An invalid snapshot ends the attempt and leaves the old data in place. The master receives keepalives
//! while decoding finishes.

use super::wire::Wire;
use super::{ACK_PERIOD, AttemptEnd, Follower, Link, fault_of};
use crate::model::{Offset, ReplId};
use crate::net::cooperative_yield::Yielder;
use crate::net::rdb_pipe::RdbPipe;
use crate::rdb::{self, Loaded};
use crate::server::replication::snapshot_receiver::{SnapshotFraming, SnapshotReceiver};
use crate::server::replication::upstream::LinkPhase;
use std::time::Duration;
use tokio::time::{Instant, timeout};

impl<F: Follower> Link<'_, F> {
    pub(super) async fn full_sync(
        &self,
        wire: &mut Wire,
        replid: ReplId,
        offset: Offset,
    ) -> Result<(), AttemptEnd> {
        self.follower.phase(self.generation, LinkPhase::Sync { received: 0, total: None })?;
        let head = wire.line().await?;
        let form = SnapshotFraming::parse(&head).ok_or_else(|| {
            fault_of(format!(
                "expected an RDB snapshot from the master, but got: {}",
                String::from_utf8_lossy(&head)
            ))
        })?;
        let mut pipe = RdbPipe::start(self.follower.hash_seed())
            .map_err(|error| fault_of(format!("cannot start the RDB decoder thread: {error}")))?;
        let mut receiver = SnapshotReceiver::new(form);
        let mut last_progress_report = Instant::now();
        let mut early = None;
        let mut yielder = Yielder::begin();
        loop {
            let took = receiver.take(&wire.buffer);
            wire.buffer.clear();
            pipe.push(took.image).await;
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
        let loaded = match early {
            Some(loaded) => loaded,
            None => loop {
                // Send keepalives while decoding finishes, so that the master does not time out.
                match timeout(ACK_PERIOD, pipe.outcome()).await {
                    Ok(outcome) => break self.decoded(outcome)?,
                    Err(_) => wire.send_bytes(b"\n").await?,
                }
            },
        };
        self.follower.install(self.generation, loaded, replid, offset)?;
        Ok(())
    }

    fn decoded(&self, outcome: Option<Result<Loaded, rdb::RdbError>>) -> Result<Loaded, AttemptEnd> {
        outcome
            .ok_or_else(|| fault_of("cannot load the RDB snapshot: the decoder thread panicked"))?
            .inspect_err(|error| self.follower.snapshot_failed(self.generation, error))
            .map_err(|error| fault_of(format!("cannot load the master's RDB snapshot: {error}")))
    }
}
