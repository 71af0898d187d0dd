//! State records in the replication stream.

use super::Replicator;
use crate::base::model::carrier::StateRecord;
use crate::base::session::SessionId;

/// Announced by replicas that apply state records.
pub(super) const CAPABILITY: &str = "vedette-records";

impl Replicator {
    /// An unsupervised master sends none until a bundled replica has asked, so that tools get the stream of Redis.
    pub(crate) fn sends_records(&self) -> bool {
        self.is_master()
            && self.state.stream.is_active()
            && (self.master.sends_records || self.is_supervised())
    }

    pub(crate) fn takes_records(&mut self, session: SessionId) -> bool {
        self.state.replicas.get_mut(session).is_some_and(|replica| replica.takes_records)
    }

    /// Appends a record that no reply waits for.
    pub(crate) fn feed_record(&mut self, record: StateRecord<'_>) {
        self.state.stream.control(&[b"PING", &record.encode()]);
    }
}
