//! `vedette proxy`: one address for the master of a group, or for a whole cluster. `relay` copies bytes, and
//! `transparent` runs the [`crate::proxy`] core. Both find their servers with `discovery`.

mod discovery;
mod isolation;
mod listener;
pub(crate) mod relay;
mod stop;
pub(crate) mod transparent;
mod warnings;

use crate::base::config::Secret;
use crate::base::model::Address;
use crate::io::net::tls::Connector;
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// The first bytes of `vedette health proxy`. The proxy answers them itself.
pub(crate) const HEALTH_REQUEST: &[u8] = b"VEDETTE PROXY-HEALTH\r\n";

/// How the proxy logs in to the sentinels.
pub(crate) struct Credentials {
    pub(crate) user: Option<String>,
    pub(crate) password: Option<Secret>,
    pub(crate) tls: Option<Connector>,
}

/// The settings that both modes have.
#[derive(Clone)]
pub(crate) struct Settings {
    /// The name of the group or cluster.
    pub(crate) name: String,
    pub(crate) listen: Address,
    pub(crate) sentinels: Vec<Address>,
    /// Also follow the other members of their fleet, because the list is not updated when hosts change.
    pub(crate) learns_sentinels: bool,
    /// Called for each new connection to a sentinel, so that rotated files need no restart.
    pub(crate) read_credentials: Arc<dyn Fn() -> Result<Credentials, String> + Send + Sync>,
    pub(crate) connections_max: u32,
    /// How long a client waits for a master.
    pub(crate) wait: Duration,
    /// How long requests in progress may take after a shutdown signal.
    pub(crate) drain: Duration,
}

fn block_on(serve: impl Future<Output = io::Result<()>>) -> Result<(), String> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(cannot_start)?;
    let ended = runtime.block_on(serve);
    // A hung DNS lookup must not delay the exit.
    runtime.shutdown_background();
    ended.map_err(cannot_start)
}

fn cannot_start(error: io::Error) -> String {
    format!("cannot start: {error}")
}
