//! Keeps the votes in the site that has the masters, so that no commit or election waits for the standby site.
//!
//! Votes move by ordinary membership changes, one at a time. The new site gets its votes before the old one loses any.

use super::{JobStep, MembershipManager};
use crate::base::model::NodeId;
use crate::base::stdx::tally::majority;
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::consensus::Change;
use crate::sentinel::fleet::view::NodeView;
use crate::sentinel::ledger::{Group, MemberDecision, Site};

/// Well below the time for which a new learner waits for its vote, so that its zone is known by then.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);

impl MembershipManager {
    /// Whether zones and votes are to be checked now. If so, schedules the next check.
    pub(crate) fn begin_site_check(&mut self, now: Instant) -> bool {
        let is_due = self.next_site_check.is_none_or(|at| at <= now);
        if is_due {
            self.next_site_check = Some(now + CHECK_INTERVAL);
        }
        is_due
    }
}

/// The change for a member that is ready to vote: it gets the vote, unless it is in the standby site.
pub(super) fn grant_vote(node: &NodeView<'_>, id: NodeId) -> (Change, MemberDecision) {
    match is_standby(node, id) {
        true => (Change::AddLearner(id), MemberDecision::Standby { id }),
        false => (Change::Promote(id), MemberDecision::Voter { id, replaced: None }),
    }
}

/// While both sites have masters, the votes stay in the leader's site.
pub(super) fn is_standby(node: &NodeView<'_>, id: NodeId) -> bool {
    let ledger = node.ledger;
    let separates = |group: &Group| {
        group.site(ledger.sentinel_zone(id)) != group.site(ledger.sentinel_zone(node.config.id))
    };
    ledger
        .sentinel_site(id)
        .map_or_else(|| ledger.groups.values().any(separates), |site| site == Site::Standby)
}

/// The leader's next step in moving the votes.
pub(crate) fn next_site_step(node: &NodeView<'_>, now: Instant) -> Option<JobStep> {
    let (ledger, own) = (node.ledger, node.config.id);
    let standby = &ledger.admissions.standby;
    if (standby.is_empty() && !ledger.has_standby_zone()) || ledger.groups.values().any(Group::failing_over) {
        return None;
    }
    let is_in = |id: NodeId, site: Site| ledger.sentinel_site(id) == Some(site);
    let is_up = |id: NodeId| {
        let peer = node.peers.get(&id).filter(|peer| peer.connected && !peer.rejected);
        id == own || peer.and_then(|peer| peer.heard_at).is_some_and(|at| now.since(at) < node.leader_limit())
    };
    let step = |id: NodeId| {
        let (change, decision) = grant_vote(node, id);
        JobStep::Change(change, decision)
    };
    // The votes stay where they are unless the main site could fail over by itself.
    let quorum = ledger.groups.values().map(|group| group.settings.quorum).max().unwrap_or(1);
    let is_enough =
        |ids: &[NodeId]| ids.iter().filter(|id| is_up(**id)).count() >= quorum.max(majority(ids.len()));
    let (mut main, others): (Vec<NodeId>, Vec<NodeId>) =
        ledger.membership.voters().partition(|id| is_in(*id, Site::Main));
    let waiting = Vec::from_iter(standby.iter().copied().filter(|id| is_in(*id, Site::Main) && is_up(*id)));
    main.extend(&waiting);
    if !others.is_empty() && !is_enough(&main) {
        return None;
    }
    if !waiting.is_empty() {
        return waiting.into_iter().find(|id| node.consensus.has_caught_up(*id)).map(step);
    }
    // Those that are down come first, so that the rest keep a majority. The leader comes last.
    let leaving = others
        .into_iter()
        .filter(|id| is_in(*id, Site::Standby))
        .min_by_key(|id| (is_up(*id), *id == own))?;
    Some(if leaving == own { JobStep::TransferLeadership } else { step(leaving) })
}
