//! What this sentinel knows of the other sentinels, including their reports on instances. ODOWN is computed
//! from these reports.

use crate::base::model::Address;
use crate::base::stdx::time::Instant;

/// Limit on views per message. Far more than the instances of 1,000 groups.
pub(crate) const MAX_VIEWS: usize = 65_536;

/// Another sentinel.
#[derive(Clone, Debug, Default)]
pub(crate) struct Peer {
    pub address: Option<Address>,
    /// The address in its last handshake, which may be newer than the committed one.
    pub announced: Option<Address>,
    pub uuid: String,
    pub run_id: String,
    pub connected: bool,
    /// Its id is bound to another data directory, so its reports and acknowledgements are ignored.
    pub rejected: bool,
    /// Receives the log but has no vote. Its views are not counted.
    pub learner: bool,
    pub log_version: u16,
    /// The version of its program. It is only displayed.
    pub version: Option<String>,
    pub heard_at: Option<Instant>,
    /// Its latest reported views, dated by `views_at`.
    pub views: Vec<View>,
    pub views_at: Option<Instant>,
}

/// What one sentinel sees of one instance. Ages in milliseconds, so no two clocks are compared.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct View {
    pub group: String,
    pub instance: Address,
    /// Time since the last valid reply to PING.
    pub silent_ms: u64,
    /// This sentinel considers the instance subjectively down.
    pub sdown: bool,
    /// How long the server has been more than slow: it refuses or resets connections, or its host counts as lost.
    pub absent_ms: Option<u64>,
    /// The master's run id differs from the committed one.
    pub restarted: bool,
    /// For a replica: time since it was last known to have received bytes from its master.
    pub streamed_ms: Option<u64>,
    /// For a replica: its link to the master is reported up.
    pub link_up: Option<bool>,
}
