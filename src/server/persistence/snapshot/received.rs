//! Data that the snapshot on disk lacks although it counts as no change, so that no save point would be reached.

use crate::base::config::server::ServerConfig;
use crate::base::model::persistence::{Persistence as Kind, SaveState};
use crate::server::persistence::{Persistence, configured_kind};

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) enum Received {
    #[default]
    Saved,
    Unsaved,
    /// The last snapshot that began has the data, but it may have failed or been abandoned.
    Saving,
}

impl Received {
    pub(super) fn snapshot_began(&mut self) {
        if *self == Received::Unsaved {
            *self = Received::Saving;
        }
    }

    pub(super) fn snapshot_saved(&mut self) {
        if *self == Received::Saving {
            *self = Received::Saved;
        }
    }
}

impl Persistence {
    /// Makes a snapshot due, now or as soon as snapshots become this server's persistence.
    pub(crate) fn invalidate_snapshot(&mut self) {
        self.snapshot.received = Received::Unsaved;
    }

    fn lacks_snapshot(&self, config: &ServerConfig) -> bool {
        self.snapshot.received != Received::Saved && configured_kind(config) == Kind::Snapshots
    }

    /// After a failure, [`Self::due_save`] retries.
    pub(crate) fn is_received_data_due(&self, config: &ServerConfig) -> bool {
        self.lacks_snapshot(config) && !self.snapshot.is_walking() && !self.snapshot.failing
    }

    pub(crate) fn save_state(&self, config: &ServerConfig) -> SaveState {
        let (lacks_data, has_failed) = match config.aof.enabled {
            true => (!self.aof.is_on(), self.aof.has_rewrite_failed()),
            false => (self.lacks_snapshot(config), self.snapshot.failing),
        };
        match (lacks_data || self.loading, has_failed) {
            (false, _) => SaveState::Done,
            (true, false) => SaveState::Pending,
            (true, true) => SaveState::Failed,
        }
    }
}
