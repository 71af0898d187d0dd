//! What a server does when its data files changed while it was stopped. Equal replication IDs and offsets must mean
//! equal data, so such a server takes a new ID, and the sentinels or an operator decide which copy continues.
//!
//! Checksums reveal changes inside the files. Files that were cut at a batch boundary or replaced as a whole are valid
//! in themselves, and only the [`ShutdownPosition`] reveals them.

use super::Persistence;
use crate::base::model::{Epoch, Offset, ReplId};
use crate::data::rdb::Position;
use crate::server::context::Context;
use crate::server::replication::Replicator;
use crate::server::supervision::state::AssignedRole;

const HEAD: &str = "vedette-position 1\n";

/// The position of a supervised server's data files at its last clean shutdown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShutdownPosition {
    /// An earlier release leaves the record in place, so it counts only in its own epoch.
    epoch: Epoch,
    is_aof: bool,
    replid: ReplId,
    offset: Offset,
}

impl ShutdownPosition {
    pub fn encode(&self) -> String {
        let kind = if self.is_aof { "aof" } else { "rdb" };
        format!("{HEAD}{} {kind} {} {}\n", self.epoch, self.replid, self.offset)
    }

    /// Returns whether the record must be kept: a master that awaits a
    /// decision needs it after a crash, and every decision ends the record's epoch.
    pub(crate) fn check(
        &self,
        cx: &Context,
        replication: &mut Replicator,
        loaded: Option<&Position>,
    ) -> bool {
        let supervision = replication.supervision();
        let applies = self.epoch == supervision.epoch && self.is_aof == cx.config.aof.enabled;
        let differs = match loaded {
            Some(loaded) => loaded.replid != self.replid.as_str() || loaded.offset < self.offset,
            None => cx.keyspace.total_len() > 0,
        };
        if applies && differs {
            replication.set_files_modified(true);
        }
        applies && differs && replication.supervision().told_before == Some(AssignedRole::Master)
    }

    pub fn decode(text: &str) -> Option<Self> {
        let words: Vec<&str> = text.strip_prefix(HEAD)?.strip_suffix('\n')?.splitn(4, ' ').collect();
        let [epoch, kind @ ("aof" | "rdb"), replid, offset] = words[..] else { return None };
        Some(ShutdownPosition {
            epoch: epoch.parse().ok()?,
            is_aof: kind == "aof",
            replid: ReplId::parse(replid)?,
            offset: offset.parse().ok()?,
        })
    }
}

impl Persistence {
    /// `None` if the content of the files is not certain.
    pub(crate) fn shutdown_position(
        &self,
        cx: &Context,
        replication: &Replicator,
    ) -> Option<ShutdownPosition> {
        if !replication.is_supervised() || self.loading {
            return None;
        }
        let is_aof = cx.config.aof.enabled;
        let (replid, offset) = if replication.holds_modified_data() {
            // No file reaches this offset, so the decision is still open after the restart.
            (replication.stream().replid().clone(), Offset::MAX)
        } else if is_aof {
            self.aof.final_position(cx.gate.durable())?
        } else {
            let saved = self.snapshot.position.as_ref().filter(|_| !self.snapshot.is_running())?;
            (ReplId::parse(&saved.replid)?, saved.offset)
        };
        Some(ShutdownPosition { epoch: replication.supervision().epoch, is_aof, replid, offset })
    }

    /// Starts the replication history of a new master.
    pub(crate) fn begin_history(&mut self, cx: &Context, replication: &mut Replicator, replid: ReplId) {
        if !replication.begin_history(replid) {
            return;
        }
        // The files must name the new history before the next restart, even without a write.
        self.aof.is_position_due = true;
        self.snapshot.scheduled |= !cx.config.aof.enabled && !cx.config.save.is_empty();
    }
}
