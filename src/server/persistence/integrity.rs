//! What a server does when its data files changed while it was stopped. Equal replication IDs and offsets must mean
//! equal data, so such a server takes a new ID, and the sentinels or an operator decide which copy continues.
//!
//! Checksums reveal changes inside the files. Files that were cut at a batch boundary or replaced as a whole are valid
//! in themselves, and only the [`ShutdownPosition`] reveals them.

use super::Persistence;
use crate::base::model::info::InfoWriter;
use crate::base::model::{Epoch, Offset, ReplId, RunId};
use crate::data::rdb::Position;
use crate::server::context::Context;
use crate::server::replication::Replicator;
use crate::server::supervision::state::AssignedRole;

const HEAD: &str = "vedette-position 1\n";
const SAVED_BY_HEAD: &str = "vedette-saved-by 1\n";

/// The position of a supervised server's data files at its last clean shutdown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShutdownPosition {
    /// An earlier release leaves the record in place, so it counts only in its own epoch.
    epoch: Epoch,
    is_aof: bool,
    replid: ReplId,
    offset: Offset,
    /// The process that had no write beyond this position when it exited.
    saved_by: Option<RunId>,
}

/// What a server can tell the sentinels about the files that it found at its start.
#[derive(Debug, Default)]
pub(super) struct LoadedFiles {
    /// The record of the last shutdown, if the files matched it.
    shutdown: Option<ShutdownPosition>,
    /// What a repair of the damaged files would recover.
    repairable: Option<Position>,
}

impl ShutdownPosition {
    pub fn encode(&self) -> String {
        let kind = if self.is_aof { "aof" } else { "rdb" };
        format!("{HEAD}{} {kind} {} {}\n", self.epoch, self.replid, self.offset)
    }

    /// The proof that the files are complete. It is stored separately, because earlier releases reject a longer record.
    pub fn encode_saved_by(&self) -> Option<String> {
        Some(format!("{SAVED_BY_HEAD}{}\n{}", self.saved_by.as_ref()?, self.encode()))
    }

    /// Adds a stored proof, unless it is damaged or belongs to another position.
    #[must_use]
    pub fn with_saved_by(self, text: &str) -> Self {
        let parts = text.strip_prefix(SAVED_BY_HEAD).and_then(|rest| rest.split_once('\n'));
        let parts = parts.filter(|(_, position)| *position == self.encode());
        ShutdownPosition { saved_by: parts.and_then(|(run_id, _)| RunId::parse(run_id)), ..self }
    }

    pub fn decode(text: &str) -> Option<Self> {
        let words: Vec<&str> = text.strip_prefix(HEAD)?.strip_suffix('\n')?.splitn(4, ' ').collect();
        let [epoch, kind @ ("aof" | "rdb"), replid, offset] = words[..] else { return None };
        Some(ShutdownPosition {
            epoch: epoch.parse().ok()?,
            is_aof: kind == "aof",
            replid: ReplId::parse(replid)?,
            offset: offset.parse().ok()?,
            saved_by: None,
        })
    }
}

impl Persistence {
    /// Returns whether the record must be kept: a master that awaits a
    /// decision needs it after a crash, and every decision ends the record's epoch.
    pub(crate) fn check_shutdown_position(
        &mut self,
        cx: &Context,
        replication: &mut Replicator,
        recorded: &ShutdownPosition,
        loaded: Option<&Position>,
    ) -> bool {
        let supervision = replication.supervision();
        let applies = recorded.epoch == supervision.epoch && recorded.is_aof == cx.config.aof.enabled;
        let differs = match loaded {
            Some(loaded) => loaded.replid != recorded.replid.as_str() || loaded.offset < recorded.offset,
            None => cx.keyspace.total_len() > 0,
        };
        if applies && differs {
            replication.set_files_modified(true);
        }
        let is_current = recorded.epoch == replication.supervision().epoch;
        self.loaded_files.shutdown = (is_current && !differs && loaded.is_some()).then(|| recorded.clone());
        applies && differs && replication.supervision().stored_role == Some(AssignedRole::Master)
    }

    pub(crate) fn set_repairable(&mut self, position: Option<Position>) {
        self.loaded_files.repairable = position;
    }

    /// The INFO fields from which the sentinels judge what this server holds of an earlier process.
    pub(crate) fn loaded_files_info(&self, replication: &Replicator, out: &mut InfoWriter) {
        let LoadedFiles { shutdown, repairable } = &self.loaded_files;
        if let Some(run_id) = &self.aof.previous_writer {
            out.field("vedette_log_written_by", run_id);
        }
        if let Some(run_id) = shutdown.as_ref().and_then(|shutdown| shutdown.saved_by.as_ref()) {
            out.field("vedette_saved_by", run_id);
        }
        if let Some(position) = repairable.as_ref().filter(|_| replication.has_damaged_files()) {
            out.field("vedette_repairable_replid", &position.replid);
            out.field("vedette_repairable_offset", position.offset);
        }
    }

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
        let stream = replication.stream();
        // A replica may have been pointed at a new master during its final snapshot.
        let is_continued = stream.replid2().is_some_and(|(id, up_to)| *id == replid && offset <= *up_to);
        let is_complete = stream.is_active()
            && (*stream.replid() == replid || is_continued)
            && (stream.wrote()..=stream.offset()).contains(&offset)
            && !replication.is_loading();
        // A process that never replicated is in no sync set, so it passes on the proof of its predecessor.
        let is_unchanged = |last: &&ShutdownPosition| last.replid == replid && last.offset == stream.offset();
        let predecessor = self.loaded_files.shutdown.as_ref().filter(is_unchanged);
        let run_id = predecessor.and_then(|last| last.saved_by.as_ref()).unwrap_or(&cx.run_id);
        let saved_by = is_complete.then(|| run_id.clone());
        Some(ShutdownPosition { epoch: replication.supervision().epoch, is_aof, replid, offset, saved_by })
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
