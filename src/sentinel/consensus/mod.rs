//! Consensus: drives the `raft` crate as a state machine. It does no I/O, and knows entries and peers only by
//! number.
//!
//! The caller must execute actions in the order they were pushed, because that order enforces *persist before
//! send*. A caller that cannot persist must stop the process. After `Consensus::write_in_background` the
//! caller only starts each write and reports its completion with [`Input::Persisted`]. Messages that depend
//! on a write are held here until then.
//!
//! | module | purpose |
//! |---|---|
//! | `node` | [`Consensus`]: drives the crate and turns each `Ready` batch into safely ordered actions |
//! | `members` | membership and its changes |
//! | `mirror` | in-memory log since the latest snapshot |
//! | `pace` | conversion of time to ticks, and seeded election timeouts |
//! | `timeouts` | election timeout adjusted for measured latency and failed elections |
//! | `writes` | background log writes, and the messages that wait for them |
//! | `gate` | validation of peer messages, because the crate panics on invalid ones |
//! | `start` | validation of the settings and the stored log at startup |
//! | `codec` | encoding of messages and stored records; decoding never panics |

pub mod codec;
mod gate;
mod members;
mod mirror;
mod node;
mod pace;
mod start;
mod timeouts;
mod writes;

pub(crate) use gate::MessageClass;
pub(crate) use members::MEMBERS_MAX;
pub use members::{Change, ChangeError, Members};
pub(crate) use node::StateTooLarge;
pub use node::{Consensus, ProposeError};
pub use start::StartError;

use crate::base::model::NodeId;

/// The largest proposal, in bytes.
pub(crate) const MAX_PROPOSAL: usize = 256 * 1024;
/// Maximum size of a snapshot's state, in bytes. It must fit in one peer frame.
pub const MAX_STATE: usize = 8 * 1024 * 1024;

/// An input to the state machine.
#[derive(Debug)]
pub enum Input {
    /// The time returned by `next_wakeup` has been reached.
    Tick,
    /// An encoded message from an authenticated peer.
    Message { from: NodeId, bytes: Vec<u8> },
    /// A message to this peer could not be delivered.
    Unreachable { peer: NodeId },
    /// The first `count` [`Action::Persist`] writes since startup are durable. Used only with background
    /// writes.
    Persisted { count: u64 },
}

/// An action that the caller must execute.
#[derive(Debug)]
pub enum Action {
    /// One atomic, synced commit. Nothing after it may be done before it is on disk, unless writes run in the
    /// background.
    Persist(Persist),
    Send {
        to: NodeId,
        bytes: Vec<u8>,
    },
    /// A committed entry. Emitted in order, once per process start. Indexes may skip, because a new leader's
    /// empty entries are not emitted.
    Apply {
        index: u64,
        term: u64,
        data: Vec<u8>,
    },
    /// Replaces the applied state with a snapshot of the state at `index`.
    Restore {
        index: u64,
        state: Vec<u8>,
    },
    /// Role, term or known leader changed.
    RoleChanged {
        role: Role,
        term: u64,
        leader: Option<NodeId>,
    },
    /// The node must stop. The message gives the reason and the fix. No further actions are emitted.
    Fatal {
        message: String,
    },
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Role {
    Leader,
    #[default]
    Follower,
    Candidate,
}

impl Role {
    pub fn name(self) -> &'static str {
        match self {
            Role::Leader => "leader",
            Role::Follower => "follower",
            Role::Candidate => "candidate",
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HardState {
    pub term: u64,
    /// 0: no vote in this term.
    pub vote: NodeId,
    pub commit: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogEntry {
    pub index: u64,
    pub term: u64,
    /// 0 for a normal entry, 2 for a membership change. 1 is the crate's older change format and is never
    /// written.
    pub kind: u8,
    pub data: Vec<u8>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SnapshotRecord {
    /// 0 if there is no state yet. The record then only lists the bootstrap voters.
    pub index: u64,
    pub term: u64,
    /// The voters at this index.
    pub voters: Vec<NodeId>,
    pub learners: Vec<NodeId>,
    pub state: Vec<u8>,
}

/// One atomic change of the durable log, in this order: snapshot (which discards entries up to its
/// index), truncation, entries, hard state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Persist {
    pub snapshot: Option<SnapshotRecord>,
    /// Entries from this index on are replaced: drop them before appending.
    pub truncate_from: Option<u64>,
    pub entries: Vec<LogEntry>,
    pub hard_state: Option<HardState>,
}

/// The log as read from disk at startup.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Stored {
    pub snapshot: Option<SnapshotRecord>,
    pub entries: Vec<LogEntry>,
    pub hard_state: HardState,
}

#[derive(Clone, Debug)]
pub struct Settings {
    pub id: NodeId,
    /// The bootstrap voters, used only while the log is empty. If there are none, the node waits until an
    /// existing fleet adds it.
    pub voters: Vec<NodeId>,
    pub heartbeat_ms: u64,
    pub election_ms_min: u64,
    pub election_ms_max: u64,
    /// Compact when this many entries follow the latest snapshot.
    pub compact_after_entries: u64,
}
