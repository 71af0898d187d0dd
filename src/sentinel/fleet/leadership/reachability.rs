//! Moves leadership away from a sentinel that a partial partition has cut off from a server that writes depend on.
//!
//! While other sentinels reach the master, no failover starts, and they relay its lease. But only a leader that reads the
//! master can change its sync set, so writes would wait for replicas that the partition has cut off too. Likewise, a
//! replica stays in the sync set only while the leader reads it.

use super::Leadership;
use crate::base::model::{Address, NodeId};
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::fleet::view::NodeView;
use crate::sentinel::ledger::decision::Cause;
use crate::sentinel::ledger::{Failover, Group, Phase};
use crate::sentinel::monitor::instances::{Instance, Registry};
use crate::sentinel::monitor::odown::{self, Verdict};
use crate::sentinel::monitor::peer_reports::{MAX_VIEWS, View};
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

/// The voters that should lead instead. Each reaches more masters than this one, or as many masters and more replicas,
/// so leadership cannot move in a circle.
pub(crate) fn better_leaders(node: &NodeView<'_>, registry: &Registry, now: Instant) -> BTreeSet<NodeId> {
    let groups = || node.ledger.groups.values();
    let is_down =
        |group: &Group, at: &Address| registry.get(at).is_some_and(|it| sdown::down(it, group, now));
    // Such a switchover has sent no command yet, and would be rolled back.
    let switchover_waits = |group: &Group| {
        let has_not_begun =
            |it: &Failover| it.cause == Cause::Manual && it.phase == Phase::Begun && it.standby.is_none();
        group.failover.as_ref().is_some_and(has_not_begun) && !group.odown && is_down(group, &group.master)
    };
    let needs_master = |group: &Group| {
        let is_streaming = |at| registry.get(at).is_some_and(|it| sdown::hears_master(it, group, now));
        is_down(group, &group.master)
            && matches!(
                odown::evaluate(group, registry, node.peers, now),
                Verdict::Suspect | Verdict::Unreachable
            )
            && (switchover_waits(group)
                || group.is_degraded()
                || !group.sync_set().members.keys().all(is_streaming))
    };
    let needs_replica = |group: &Group| {
        let master = registry.get(&group.master).filter(|it| !sdown::suspect(it, group, now));
        let is_working =
            |at: &Address| master.and_then(Instance::current).is_some_and(|it| it.is_acknowledged_by(at));
        group.local_replicas().any(|at| is_down(group, at) && is_working(at))
            && group.local_replicas().filter(|at| !is_down(group, at)).count() < group.sync_set().quorum
    };
    let counts_replicas = groups().any(needs_replica);
    if !(counts_replicas || groups().any(needs_master))
        || groups().any(|group| group.failing_over() && !switchover_waits(group))
    {
        return BTreeSet::new();
    }
    let servers = groups().flat_map(|group| group.instances().map(move |at| (group, at)));
    let own = Unreached::count(servers.filter(|(group, at)| is_down(group, at)));
    let silent_server = |view: &View| {
        let group = node.ledger.group(&view.group)?;
        let is_silent =
            view.refused_ms.is_some() || Duration::from_millis(view.silent_ms) > sdown::suspect_after(group);
        group.instances().find(|at| is_silent && **at == view.instance).map(|at| (group, at))
    };
    odown::reporting_voters(node.peers, now)
        .filter(|(_, peer)| {
            let other = Unreached::count(peer.views.iter().filter_map(silent_server));
            other.masters < own.masters || (counts_replicas && peer.views.len() < MAX_VIEWS && other < own)
        })
        .map(|(id, _)| *id)
        .collect()
}

/// The servers that one sentinel does not reach. Ordered by masters first.
#[derive(Default, PartialEq, PartialOrd)]
struct Unreached {
    masters: usize,
    replicas: usize,
}

impl Unreached {
    fn count<'a>(servers: impl Iterator<Item = (&'a Group, &'a Address)>) -> Self {
        let mut count = Unreached::default();
        for (group, at) in servers {
            if *at == group.master {
                count.masters += 1;
            } else if sdown::is_silence_reported(group, at) {
                count.replicas += 1;
            }
        }
        count
    }
}
