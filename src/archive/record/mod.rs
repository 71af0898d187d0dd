//! Records the replication stream of one group or shard.
//!
//! The shell polls the servers, executes the [`Action`]s and reports their results. A link only ever continues from a
//! backlog, and snapshots use a second connection, so they never interrupt the stream. Every link resumes from the
//! [`Inventory`], so a reconnect, a restart and a takeover from another archiver are the same case.

mod command_check;
mod gap;
mod inventory;
mod recorder;
mod scanner;
mod segmenter;
mod servers;

use super::format::{BranchName, Segment};
use crate::base::model::{Address, Offset, ReplId};
use crate::base::stdx::time::{Duration, Instant};
pub(crate) use gap::{Gap, GapCause};
pub use inventory::Inventory;
pub use recorder::Recorder;
pub(crate) use recorder::SnapshotBackoff;
pub(crate) use scanner::{Effect, Scanner};
pub use servers::ServerState;

#[derive(Clone, Copy, Debug)]
pub struct Settings {
    pub is_cluster: bool,
    pub snapshot_every: Duration,
    /// A segment ends when it reaches this size, and stays below twice this size.
    pub segment_bytes: usize,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Action {
    /// Answer with `connected` and `received`, or `link_failed`.
    Connect(LinkRequest),
    /// Report nothing more about the link.
    Disconnect,
    /// Store objects in this order, retrying without limit, and call `stored` for each.
    StoreSegment(Segment),
    StoreBranch(BranchName),
    /// Answer with `snapshot_ended`.
    Snapshot(Address),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LinkRequest {
    pub address: Address,
    /// The server must have this replication ID.
    pub replid: ReplId,
    /// `None` for the server's current offset.
    pub offset: Option<Offset>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Health {
    /// All that the master had at this time can be restored. `None` before the first snapshot.
    pub stored_until: Option<Instant>,
    /// The newest period that cannot be restored, in Unix milliseconds.
    pub gap: Option<(u64, u64)>,
}
