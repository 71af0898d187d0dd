//! The records of a restore in the replication stream. The marker `VEDETTE RESTORED <id>` is the offset at which the
//! data set changes. A replica that does not know it could skip it and keep the old data, so it never gets one.

use super::Replicator;
use crate::base::model::carrier::StateRecord;
use crate::base::model::restore::RestoreId;
use crate::server::context::Context;

pub(super) const CAPABILITY: &str = "vedette-restore";

pub(crate) fn parse_marker(argv: &[&[u8]]) -> Option<RestoreId> {
    let [b"VEDETTE", b"RESTORED", id] = argv else { return None };
    std::str::from_utf8(id).ok()?.parse().ok()
}

/// A replica applies these during the load, so that it stays in the sync set.
pub(crate) fn needs_no_data(command: &[u8]) -> bool {
    ["ping", "replconf", "select", "publish", "spublish"]
        .iter()
        .any(|name| command.eq_ignore_ascii_case(name.as_bytes()))
}

impl Replicator {
    /// Call it with the stream flushed, just before the marker is appended. [`Self::end_disk_load`] must follow.
    pub(crate) fn begin_restore_load(&mut self, cx: &mut Context) {
        self.abort_full_sync(cx);
        for replica in self.replicas.iter_mut().filter(|it| it.is_attached() && !it.takes_restore_marker) {
            replica.close_because("needs a full sync after a restore");
        }
        self.restore_marker_at = Some(self.stream.offset());
        self.replica.is_loading = true;
    }

    pub(crate) fn feed_restore_marker(&mut self, id: RestoreId) {
        self.stream.control(&[b"VEDETTE", b"RESTORED", id.to_string().as_bytes()]);
        self.stream.has_written();
    }

    pub(crate) fn feed_restore_confirmation(&mut self, id: RestoreId) {
        self.feed_record(StateRecord::Restored(id));
    }
}
