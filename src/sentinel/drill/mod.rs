//! Failover drills on a live fleet: admission, mutual exclusion and results.
//!
//! The log holds the lease (one drill at a time in the whole fleet), the scorecards, and the last due time
//! handled for each schedule. The leader runs the drill, and its daemon runs the canary. Scoring
//! (`ops::drill::scoring`) and I/O happen elsewhere.

mod coordinator;
mod interlocks;
mod preflight;
mod schedule;
mod status;

pub(crate) use super::fleet::command::DrillCommand;
pub use super::ledger::Plan;
pub(crate) use super::ledger::{Drill, DrillDecision, Drills};
pub(super) use coordinator::on_applied;
pub(super) use status::status;

use super::fleet::view::NodeView;
use super::group::GroupRuntime;
use super::monitor::instances::Registry;
use crate::base::model::drill::Scorecard;
use crate::base::stdx::time::Instant;
use preflight::Preflight;
use std::collections::BTreeMap;

/// A drill that takes longer is aborted, because the sentinel that runs it is stuck or gone.
pub(crate) const LIMIT_MS: u64 = 15 * 60 * 1000;

/// This sentinel's local state for drills. The replicated state is [`Drills`].
#[derive(Debug)]
pub(super) struct DrillCoordinator {
    /// Time of the next check of the schedules and the running drill.
    next_check: Instant,
    /// The scorecard of this node's drill, until it is committed.
    card: Option<Box<Scorecard>>,
    preflight: Preflight,
}

/// Read-only access to the state that decides whether a drill may start.
#[derive(Clone, Copy)]
pub(super) struct DrillView<'a> {
    pub node: NodeView<'a>,
    pub registry: &'a Registry,
    pub groups: &'a BTreeMap<String, Box<GroupRuntime>>,
}
