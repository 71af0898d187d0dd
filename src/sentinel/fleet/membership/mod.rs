//! Sentinels can also join without an operator: `applicant` sends join requests, `admission` grants them, and
//! `join` defines the messages.

mod admission;
mod applicant;
mod bindings;
mod command;
mod disk_failure;
mod first_election;
mod job;
mod join;
mod sites;

pub(crate) use admission::{Admission, next_admission_step};
pub(crate) use bindings::Bindings;
pub use bindings::LinkRefusal;
pub(crate) use bindings::{peer_record, voter_decision};
pub use command::PeerCommand;
pub(crate) use command::majority_loss_error;
pub(crate) use first_election::FirstElection;
pub(crate) use job::JobStep;
pub use join::{JoinReply, JoinRequest, JoinVerdict};
pub(crate) use sites::next_site_step;

use super::view::NodeView;
use crate::base::model::NodeId;
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::consensus::Members;
use std::collections::BTreeMap;

/// Minimum interval between reports of the same duplicate ID.
const DUPLICATE_REPORT_INTERVAL: Duration = Duration::from_secs(60);

/// Local state for membership: the leader's job progress, join requests and duplicate ID reports. The committed
/// membership is in the ledger.
#[derive(Debug, Default)]
pub(crate) struct MembershipManager {
    /// Since when the learner of the current job has been caught up.
    steady_since: Option<Instant>,
    /// Earliest time of the job's next step.
    not_before: Option<Instant>,
    duplicate_reported_at: BTreeMap<NodeId, Instant>,
    /// Disk failure notices whose event is not proposed yet, with the time of arrival.
    failing: BTreeMap<NodeId, Instant>,
    /// Incremented whenever the peers' addresses or bindings may change.
    version: u64,
    /// The Raft configuration at the last check.
    known: Members,
    applicant: applicant::Applicant,
    requests: admission::RecentRequests,
    next_invitation: Option<Instant>,
    next_record_check: Option<Instant>,
    next_site_check: Option<Instant>,
}

impl MembershipManager {
    pub(crate) fn version(&self) -> u64 {
        self.version
    }

    /// Signals the daemon to reload the peers' addresses and bindings.
    pub(crate) fn bump_version(&mut self) {
        self.version += 1;
    }

    /// Records the current Raft configuration. Returns whether it has changed.
    pub(crate) fn observe(&mut self, members: &Members) -> bool {
        if *members == self.known {
            return false;
        }
        self.known = members.clone();
        true
    }

    /// Whether to report that another process claims this ID. Reports are rate-limited.
    pub(crate) fn should_report_duplicate(&self, now: Instant, node: &NodeView<'_>, id: NodeId) -> bool {
        let known = node.peers.contains_key(&id) || id == node.config.id;
        let recently_reported =
            self.duplicate_reported_at.get(&id).is_some_and(|at| now.since(*at) < DUPLICATE_REPORT_INTERVAL);
        known && !recently_reported
    }

    pub(crate) fn duplicate_reported(&mut self, now: Instant, id: NodeId) {
        self.duplicate_reported_at.insert(id, now);
    }
}
