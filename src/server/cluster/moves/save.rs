//! Puts imported keys into the target's snapshot before the slots are frozen. The source deletes keys that may have
//! been on its disk for a long time, and a user of snapshots risks only recent writes.

use super::protocol::Failure;
use crate::model::safeguard::Safeguard;
use crate::server::Server;
use crate::stdx::time::{Duration, Instant};

/// `REPLCONF vedette-save 1` in the replication stream. Earlier releases ignore it.
const SAVE_OPTION: &[u8] = b"vedette-save";
/// Long enough for the final fsync of a large file.
const STALL_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Save {
    NotStarted,
    Running { parts_written: u64, since: Instant },
    Done,
}

impl Save {
    pub(super) fn is_running(self) -> bool {
        matches!(self, Save::Running { .. })
    }

    /// Only the first call has an effect, because later barriers cover only recent writes.
    pub(super) fn begin(&mut self, server: &mut Server, now: Instant) {
        if *self == Save::NotStarted && Safeguard::SaveMovedKeys.is_enabled() {
            server.request_snapshot();
            server.replication.stream.control(&[b"REPLCONF", SAVE_OPTION, b"1"]);
            *self = Save::Running { parts_written: server.persistence.snapshot.parts_written, since: now };
        }
    }

    pub(super) fn poll(&mut self, server: &Server, now: Instant) -> Result<(), Failure> {
        let Save::Running { parts_written, since } = self else { return Ok(()) };
        // An AOF holds nothing until its base file is written.
        let lacks_base = server.cx.config.aof.enabled && !server.persistence.aof.is_on();
        match server.requested_snapshot_result().filter(|_| !lacks_base) {
            Some(Ok(())) => *self = Save::Done,
            Some(Err(reason)) => {
                return Err(Failure::permanent(format!(
                    "the target cannot save a snapshot with the imported keys ({reason}); repair its disk, and move \
                     the slots again"
                )));
            }
            // The snapshot cannot begin during that of a full sync, which has its own timeout.
            None if *parts_written != server.persistence.snapshot.parts_written
                || server.replication.image.is_some() =>
            {
                (*parts_written, *since) = (server.persistence.snapshot.parts_written, now);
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

impl Server {
    /// Handles a REPLCONF from the master's stream.
    pub(crate) fn apply_save_record(&mut self, argv: &[&[u8]]) {
        if argv.get(1).is_some_and(|option| option.eq_ignore_ascii_case(SAVE_OPTION)) {
            self.request_snapshot();
        }
    }
}
