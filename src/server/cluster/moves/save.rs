//! Puts imported keys into the target's snapshot before the slots are frozen. The source deletes keys that may have
//! been on its disk for a long time, and a user of snapshots risks only recent writes.

use super::protocol::Failure;
use crate::base::model::safeguard::Safeguard;
use crate::base::stdx::time::{Duration, Instant};
use crate::server::replication::Replicator;

/// `REPLCONF vedette-save 1` in the replication stream.
const SAVE_OPTION: &[u8] = b"vedette-save";
/// Long enough for the final fsync of a large file.
const STALL_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Save {
    NotStarted,
    Running { parts_written: u64, since: Instant },
    Done,
}

/// The state of the snapshot that the import has requested.
pub(crate) struct SaveProgress {
    /// `None` until the keys are on disk or the snapshot has failed.
    pub(crate) result: Option<Result<(), String>>,
    pub(crate) parts_written: u64,
    pub(crate) is_full_sync_running: bool,
}

impl Save {
    pub(super) fn is_running(self) -> bool {
        matches!(self, Save::Running { .. })
    }

    /// Only the first barrier needs a snapshot, because later ones cover only recent writes.
    pub(super) fn is_due(self) -> bool {
        self == Save::NotStarted && Safeguard::SaveMovedKeys.is_enabled()
    }

    pub(super) fn begin(replication: &mut Replicator, now: Instant, parts_written: u64) -> Self {
        replication.feed_control(&[b"REPLCONF", SAVE_OPTION, b"1"]);
        Save::Running { parts_written, since: now }
    }

    pub(super) fn poll(&mut self, progress: SaveProgress, now: Instant) -> Result<(), Failure> {
        let Save::Running { parts_written, since } = self else { return Ok(()) };
        match progress.result {
            Some(Ok(())) => *self = Save::Done,
            Some(Err(reason)) => {
                return Err(Failure::permanent(format!(
                    "the target cannot save a snapshot with the imported keys ({reason}); repair its disk, and move \
                     the slots again"
                )));
            }
            // The snapshot cannot begin during that of a full sync, which has its own timeout.
            None if *parts_written != progress.parts_written || progress.is_full_sync_running => {
                (*parts_written, *since) = (progress.parts_written, now);
            }
            None if now.since(*since) > STALL_TIMEOUT => {
                let seconds = STALL_TIMEOUT.as_secs();
                return Err(Failure::transient(format!(
                    "the target's snapshot made no progress for {seconds} s"
                )));
            }
            None => {}
        }
        Ok(())
    }
}

/// Whether this REPLCONF from the master's stream asks for a snapshot.
pub(crate) fn is_save_record(argv: &[&[u8]]) -> bool {
    argv.get(1).is_some_and(|option| option.eq_ignore_ascii_case(SAVE_OPTION))
}
