//! `CLIENT PAUSE ... ALL` on a supervised server. A stop hook pauses the master and then asks for a switchover, which
//! needs the master to answer its sentinels.

use crate::server::Server;
use crate::session::Session;

impl Server {
    /// Whether this session's pause was meant for the master that this server no longer is. On a lossy network it
    /// can arrive over an abandoned connection, after the `CLIENT UNPAUSE` that should have ended it.
    pub(crate) fn is_late_switchover_pause(&self, session: &Session) -> bool {
        self.is_supervised() && self.replication.upstream().is_some() && session.name.starts_with("sentinel-")
    }

    /// Whether a sentinel's command is exempt from the pause. None of these commands changes the data set.
    pub(crate) fn is_exempt_from_pause(&self, session: &Session, name: &str, argv: &[&[u8]]) -> bool {
        let is_probe = matches!(name, "ping" | "info") && session.name.starts_with("sentinel-");
        // A sentinel sends AUTH before it sets its client name, so AUTH is exempt for every client.
        self.is_supervised()
            && (is_probe || name == "auth" || self.is_supervision_command(session, name, argv))
    }
}
