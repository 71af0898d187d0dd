//! Moves leadership away from a sentinel that a partial partition has cut off from a master.
//!
//! While other sentinels reach the master, no failover starts, and they relay its lease. But only a leader that reads the
//! master can change its sync set, so writes would wait for replicas that the partition has cut off too.

use super::Leadership;
use crate::base::model::NodeId;
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::fleet::view::NodeView;
use crate::sentinel::ledger::Group;
use crate::sentinel::monitor::instances::Registry;
use crate::sentinel::monitor::odown::{self, Verdict};
use crate::sentinel::monitor::peer_reports::View;
use crate::sentinel::monitor::sdown;
use std::collections::BTreeSet;

/// A transfer interrupts proposals, and fails if the successor reaches no majority.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

impl Leadership {
    /// Whether a transfer may start now. If so, delays the next one.
    pub(crate) fn begin_transfer(&mut self, now: Instant) -> bool {
        let is_due = self.offered_at.is_none_or(|at| now.since(at) >= RETRY_INTERVAL);
        if is_due {
            self.offered_at = Some(now);
        }
        is_due
    }
}

/// The voters that should lead instead. Each reaches more masters than this one, so leadership cannot move in a circle.
pub(crate) fn better_leaders(node: &NodeView<'_>, registry: &Registry, now: Instant) -> BTreeSet<NodeId> {
    let groups = || node.ledger.groups.values();
    let is_down = |group: &&Group| registry.get(&group.master).is_some_and(|it| sdown::down(it, group, now));
    let needs_new_sync_set = |group: &Group| {
        let is_streaming = |at| registry.get(at).is_some_and(|it| sdown::hears_master(it, group, now));
        matches!(odown::evaluate(group, registry, node.peers, now), Verdict::Suspect | Verdict::Unreachable)
            && (group.is_degraded() || !group.sync_set().members.keys().all(is_streaming))
    };
    if !groups().filter(is_down).any(needs_new_sync_set) || groups().any(Group::failing_over) {
        return BTreeSet::new();
    }
    let is_silent_master = |view: &&View| {
        node.ledger.group(&view.group).filter(|group| group.master == view.instance).is_some_and(|group| {
            view.refused_ms.is_some() || Duration::from_millis(view.silent_ms) > sdown::suspect_after(group)
        })
    };
    let own = groups().filter(is_down).count();
    odown::reporting_voters(node.peers, now)
        .filter(|(_, peer)| peer.views.iter().filter(is_silent_master).count() < own)
        .map(|(id, _)| *id)
        .collect()
}
