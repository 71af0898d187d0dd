//! Messages between sentinels. The codec is size-limited, and nothing is parsed before the peer is
//! authenticated.

pub mod codec;

use super::membership::JoinRequest;
use super::readiness::report::Report;
use crate::base::model::Address;
use crate::base::model::webhook::Progress;
pub use crate::sentinel::monitor::peer_reports::View;
use crate::sentinel::monitor::slow_master::SlowReport;

#[derive(Clone, Debug, PartialEq)]
pub enum PeerMessage {
    /// A message of the consensus module, opaque here.
    Raft(Vec<u8>),
    /// The leader's heartbeat. It requests an acknowledgement and reports the leader's last quorum contact.
    Heartbeat {
        term: u64,
        sequence: u64,
        /// Milliseconds since a majority was last confirmed; `u64::MAX`: never in this term.
        confirmed_ms_ago: u64,
        /// The leader's commit index when it sent this. A follower that has applied less is behind.
        commit: u64,
        /// The follower's timestamp from its latest acknowledgement, or 0 if there was none in this term. It
        /// dates the heartbeat on the follower's clock, regardless of time spent in socket buffers.
        echo_us: u64,
    },
    /// A follower's heartbeat acknowledgement for the same term, with its view of the instances.
    HeartbeatAck { term: u64, sequence: u64, stamp_us: u64, views: Vec<View> },
    /// The digest of the leader's state at index `applied`. Sent to members of the same version.
    State { applied: u64, digest: u64 },
    /// A client's command that only the leader can carry out.
    Forward { id: u64, argv: Vec<Vec<u8>> },
    /// Leader to a follower: pass this LEASE on to the group's master, if it is the process `run_id`
    /// and (unless 0) the connection `generation` of an earlier answer.
    RelayLease { group: String, run_id: String, generation: u64, argv: Vec<Vec<u8>> },
    /// The master's reply to a relayed LEASE.
    Relayed { group: String, instance: Address, generation: u64, stamp: u64, has_lease: bool, version: u64 },
    /// The leader's answer, as an error or `None` for OK.
    Forwarded { id: u64, error: Option<String> },
    /// Follower to leader: a join request that the follower received.
    Join(JoinRequest),
    /// The version of the sender's program. Sent on each new link.
    Version(String),
    /// Follower to leader: follows each `HeartbeatAck` while the follower finds a master slow.
    SlowMasters(Vec<SlowReport>),
    /// The sender has reached this limit on clients. Repeated every second.
    ClientLimit(u64),
    /// The sender's zone, or empty for none. Sent to the leader until it is committed.
    Zone(String),
    /// What the sender could use in a failover. Sent to every peer each second.
    Readiness(Report),
    /// Follower to leader: how far it has delivered a webhook.
    WebhookProgress(Progress),
}
