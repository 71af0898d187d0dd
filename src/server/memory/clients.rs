//! Enforces `maxmemory-clients`. It runs before each request and before keys are evicted, so that a client that
//! uses too much memory loses its connection instead of costing other clients their keys.

use crate::server::{Level, Server};
use crate::session::Session;

/// As in Redis. A lower limit would close even the connection that tries to raise it.
const LIMIT_BYTES_MIN: u64 = 128 << 10;

impl Server {
    /// Closes the clients that use the most memory if the limit is exceeded. `running` is the session whose
    /// requests are being run, with the size of the buffers that its connection has not reported yet.
    #[inline]
    pub(crate) fn evict_clients(&mut self, running: Option<(&mut Session, usize)>) {
        match self.cx.config.clients_bytes_max() {
            0 => {}
            limit => self.evict_clients_above(limit.max(LIMIT_BYTES_MIN), running),
        }
    }

    fn evict_clients_above(&mut self, limit: u64, running: Option<(&mut Session, usize)>) {
        // Closing these connections would interrupt a failover, a slot move or cluster pub/sub.
        let is_internal = |id| {
            self.replication.supervision.supervisors.contains(&id)
                || self.cluster.bus.is_link(id)
                || self.cluster.moves.is_import_session(id)
        };
        let limit = usize::try_from(limit).unwrap_or(usize::MAX);
        for peer in self.cx.hub.enforce_memory_limit(limit, running, is_internal) {
            self.cx.metrics.stats.evicted_clients += 1;
            self.cx
                .log(Level::Warning, format!("closed {peer}: total client memory exceeds maxmemory-clients"));
        }
    }
}
