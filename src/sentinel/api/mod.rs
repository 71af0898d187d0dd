//! The client API of the sentinel port: SENTINEL and a few general commands, with the reply formats and texts
//! of Redis Sentinel (RESP2 and RESP3).
//!
//! Every value of an instance map is a bulk string. A healthy master's flags are exactly `master` and a
//! healthy replica's exactly `slave`, so Vedette-specific state goes in separate fields. Stale state is never
//! presented as current.
//!
//! Replies are built from [`ApiSnapshot`] alone, without sockets, sessions or Raft. Commands that change state are
//! only validated here; the leader executes them.

pub(crate) mod change;
mod cluster;
mod commands;
mod conditions;
pub(crate) mod debug;
mod diagnosis;
mod differences;
mod drill;
mod durability;
pub(crate) mod explain;
pub(crate) mod facts;
pub(crate) mod family;
pub(crate) mod general;
mod groups;
pub mod info;
pub(crate) mod instance;
pub(crate) mod peers;
pub mod policy;
mod process;
mod restore;
pub mod settings;
mod shared_state;
mod slow_master;
pub(crate) mod snapshot;
pub(crate) mod state_view;
pub(crate) mod status;
mod stock_conditions;
pub mod webhooks;
mod zones;

pub(crate) use cluster::ClusterQuery;
pub use facts::{ApiSnapshot, GroupFacts, InstanceFacts, PeerFacts, ProcessFacts, ReplicaFacts, ScriptFacts};
pub(crate) use groups::write_address;
pub(crate) use groups::{is_handing_over, master_for_proxy};

use super::fleet::command::Command;
use crate::base::resp::Writer;

const NO_MAJORITY: &str = "NOQUORUM This sentinel has lost contact with the majority, ask another one; \
    if that majority is lost for good, use `vedette recover`";

/// A query about drills.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DrillQuery {
    /// The running drill.
    Status,
    /// The running drill, the scheduled drills and past results.
    List,
    /// The full scorecard of one drill.
    Report { id: u64 },
}

/// A query about the replicated settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SettingsQuery {
    /// All settings, and the values in this sentinel's file.
    All,
    /// Only how this sentinel's file differs.
    File,
}

/// The result of a command, and any action that the caller must take.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The reply is written.
    Replied,
    /// The command passed local validation and must be sent to the leader, whose answer is the reply. A
    /// `count` replaces the leader's OK.
    Submit { command: Command, count: Option<i64> },
    /// The status, as one bulk string of JSON.
    Status,
    /// The incident records, of one group or of all, newest first, as one bulk string of JSON.
    Incidents { group: Option<String> },
    /// One incident record as JSON, or an error if the id is unknown.
    Incident { id: String },
    /// What would happen if this group's master were lost now, as one bulk string of JSON.
    Explain { group: String },
    /// One bulk string of JSON about drills, or null.
    Drill(DrillQuery),
    /// The reply is written. The hello message must be delivered to subscribers.
    Publish,
    /// The process must exit without a reply.
    Shutdown,
    /// The reply is written. The process must crash at these points (see `debug`).
    Simulate { flags: u8 },
    /// The reply is written. The log level must be set to this value.
    LogLevel(String),
    /// The reply is written, and the connection must be closed.
    Close,
    /// One bulk string of JSON about clusters, or an error.
    Cluster(ClusterQuery),
    /// One bulk string of JSON about settings, after the configuration file was checked for edits.
    Settings(SettingsQuery),
    /// One bulk string of JSON about the shared state of this group or cluster, or an error.
    SharedStatus { name: String },
    /// What the loss of these hosts and zones would do, as one bulk string of JSON, or an error.
    Forecast { lost: Vec<String> },
    /// If the fleet has a standby zone, the process must reply OK and recover the fleet from its own log.
    Takeover,
}

impl Outcome {
    /// Whether the command changes the fleet or this process.
    pub(crate) fn is_change(&self) -> bool {
        match self {
            Outcome::Submit { .. }
            | Outcome::Shutdown
            | Outcome::Simulate { .. }
            | Outcome::LogLevel(_)
            | Outcome::Takeover => true,
            Outcome::Replied
            | Outcome::Status
            | Outcome::Incidents { .. }
            | Outcome::Incident { .. }
            | Outcome::Explain { .. }
            | Outcome::Drill(_)
            | Outcome::Publish
            | Outcome::Close
            | Outcome::Cluster(_)
            | Outcome::Settings(_)
            | Outcome::SharedStatus { .. }
            | Outcome::Forecast { .. } => false,
        }
    }
}

/// Executes one command of the sentinel port. The session layer has already handled its own commands (HELLO,
/// AUTH, CLIENT, SUBSCRIBE and so on).
pub fn execute(facts: &ApiSnapshot, argv: &[&[u8]], reply: &mut Writer<'_>) -> Outcome {
    let Some(name) = argv.first() else { return Outcome::Replied };
    if name.eq_ignore_ascii_case(b"SENTINEL") {
        family::execute(facts, argv, reply)
    } else {
        general::execute(facts, argv, reply)
    }
}

/// Formats an argument for an error message: at most 128 bytes, without control characters.
fn quoted(word: &[u8]) -> String {
    String::from_utf8_lossy(&word[..word.len().min(128)]).chars().filter(|c| !c.is_control()).collect()
}
