//! The replication position that a server may claim for the data in its files.

use super::{ModifiedFiles, Replicator, Role};
use crate::base::model::ReplId;
use crate::base::model::safeguard::Safeguard;
use crate::data::rdb::Position;
use crate::server::Level;
use crate::server::context::Context;

impl Replicator {
    /// A configured replica must not report itself as a master while it loads its files.
    pub(crate) fn begin_startup_load(&mut self, cx: &mut Context) {
        if cx.config.replicaof.is_some() && self.is_master() {
            self.role = Role::Awaiting;
            cx.hub.role = "replica";
        }
    }

    pub(crate) fn set_files_modified(&mut self, is_modified: bool) {
        self.modified_files = is_modified.then_some(ModifiedFiles::Loaded);
    }

    pub(crate) fn set_files_damaged(&mut self) {
        self.modified_files = Some(ModifiedFiles::Damaged);
    }

    pub(crate) fn has_damaged_files(&self) -> bool {
        self.modified_files == Some(ModifiedFiles::Damaged)
    }

    /// Sentinels of every release know LOADING as the reply of a server whose data cannot be compared yet.
    pub(crate) fn check_files_intact(&self) -> Result<(), &'static str> {
        match self.has_damaged_files() {
            true => Err("LOADING This server's data files are damaged, and it waits for a full sync"),
            false => Ok(()),
        }
    }

    /// Resumes the stream at the position of the loaded data. Returns false if that is not possible.
    pub(crate) fn restore_position(
        &mut self,
        cx: &mut Context,
        loaded: Option<Position>,
        is_complete: bool,
        is_master: bool,
    ) -> bool {
        let position = self.verified_position(cx, loaded);
        // A stream whose selected database no longer exists cannot be resumed.
        let position =
            position.filter(|position| is_complete && position.stream_db < cx.keyspace.databases());
        // Without a replication ID and offset, a server that awaits its role cannot claim to be in sync.
        self.synced = is_master || position.is_some();
        let Some(position) = position else { return false };
        let Some(replid) = ReplId::parse(&position.replid) else { return false };
        self.stream.adopt(replid, position.offset);
        self.restored_db = position.stream_db;
        true
    }

    /// The position that the loaded data may claim.
    fn verified_position(&mut self, cx: &mut Context, loaded: Option<Position>) -> Option<Position> {
        self.modified_files.take_if(|_| !Safeguard::VerifiedPosition.is_enabled());
        if !self.holds_modified_data() {
            return loaded;
        }
        cx.log(
                Level::Warning,
                "the data files changed while the server was stopped; it takes a new replication ID, because its data \
                 may differ from that of other servers",
            );
        // Offset 0 means that a server holds nothing, and then its files would not be kept at a full sync.
        let offset = loaded.map_or(0, |position| position.offset).max(1);
        Some(Position { replid: ReplId::random(&mut cx.rng).to_string(), offset, stream_db: 0 })
    }

    /// Starts the history of a new master. Returns whether it thereby accepts data from modified files.
    pub(crate) fn begin_history(&mut self, replid: ReplId) -> bool {
        if !self.holds_modified_data() {
            self.stream.fork(replid);
            return false;
        }
        // With a previous ID, the sentinels would count the other copies as a prefix of this one.
        self.stream.adopt(replid, self.stream.offset());
        self.modified_files = Some(ModifiedFiles::Accepted);
        true
    }

    pub(crate) fn follow_configured_master(&mut self) {
        self.replica.follows_configured_master = true;
    }
}
