//! Enforces `maxmemory-clients`. It runs before each request and before keys are evicted, so that a client that
//! uses too much memory loses its connection instead of costing other clients their keys.

use crate::base::session::{Session, SessionId};
use crate::server::Level;
use crate::server::context::Context;

/// As in Redis. A lower limit would close even the connection that tries to raise it.
const LIMIT_BYTES_MIN: u64 = 128 << 10;

/// Closes the clients that use the most memory if the limit is exceeded. `running` is the session whose
/// requests are being run, with the size of the buffers that its connection has not reported yet.
pub(crate) fn evict(
    cx: &mut Context,
    running: Option<(&mut Session, usize)>,
    is_exempt: impl Fn(SessionId) -> bool,
) {
    let limit = match cx.config.clients_bytes_max() {
        0 => return,
        limit => usize::try_from(limit.max(LIMIT_BYTES_MIN)).unwrap_or(usize::MAX),
    };
    for peer in cx.hub.enforce_memory_limit(limit, running, is_exempt) {
        cx.metrics.stats.evicted_clients += 1;
        cx.log(Level::Warning, format!("closed {peer}: total client memory exceeds maxmemory-clients"));
    }
}
