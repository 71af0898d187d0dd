//! State records in the replication stream.

use super::Replicator;
use crate::base::model::carrier::StateRecord;
use crate::base::session::SessionId;

/// Announced by replicas that apply state records.
pub(super) const CAPABILITY: &str = "vedette-records";
/// Announced as well, because a master of the previous release sends read records only to such replicas.
pub(super) const READS_CAPABILITY: &str = "vedette-reads";

impl Replicator {
    /// An unsupervised master sends none until a bundled replica has asked, so that tools get the stream of Redis.
    pub(crate) fn sends_records(&self) -> bool {
        self.is_master() && self.stream.is_active() && (self.master.sends_records || self.is_supervised())
    }

    pub(crate) fn takes_records(&mut self, session: SessionId) -> bool {
        self.replicas.get_mut(session).is_some_and(|replica| replica.takes_records)
    }

    /// Whether the next full sync goes only to bundled replicas. An export shares no snapshot with a replica.
    pub(crate) fn next_full_sync_takes_read_records(&self) -> bool {
        let replicas = &self.replicas;
        let mut waiting = replicas.attached().filter(|it| it.awaits_snapshot() && !it.is_export());
        replicas.is_replica_waiting() && waiting.all(|replica| replica.takes_records)
    }

    /// Appends a record that no reply waits for.
    pub(crate) fn feed_record(&mut self, record: StateRecord<'_>) {
        self.stream.control(&[b"PING", &record.encode()]);
    }
}
