//! Moves leadership away from a sentinel that cannot use a server or its own disk, if another can. The views of each
//! heartbeat show a partition at once, and the readiness table shows all other causes.
//!
//! While other sentinels reach the master, no failover starts, and they relay its lease. But only a leader that reads the
//! master can change its sync set, so writes would wait for replicas that the partition has cut off too. Likewise, a
//! replica stays in the sync set only while the leader reads it. In these cases leadership moves at once. Otherwise it
//! moves if the partition lasts, because only the leader starts switchovers and gives a returning server its role.
//!
//! Leadership also leaves a sentinel that is in maintenance, because its host is about to stop.

use super::Leadership;
use crate::base::model::{Address, NodeId};
use crate::base::stdx::tally::majority;
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::fleet::view::NodeView;
use crate::sentinel::ledger::decision::Cause;
use crate::sentinel::ledger::{Failover, Group, Phase};
use crate::sentinel::monitor::instances::{Instance, Registry};
use crate::sentinel::monitor::odown::{self, Verdict};
use crate::sentinel::monitor::peer_reports::{MAX_VIEWS, View};
use crate::sentinel::monitor::sdown;
use std::collections::{BTreeMap, BTreeSet};

/// A transfer interrupts proposals, and fails if the successor reaches no majority.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// How long a voter must reach more servers, unless the transfer is urgent. One that has just started, or that probes
/// a little later, has not noticed a dead server yet.
const BETTER_FOR: Duration = Duration::from_secs(5);
const NON_URGENT_RETRY_INTERVAL: Duration = Duration::from_secs(30);

/// The voters that reach more masters than the leader, or as many masters and more replicas. With this order,
/// leadership cannot move in a circle.
#[derive(Default)]
pub(crate) struct BetterLeaders {
    all: BTreeSet<NodeId>,
    /// Those that could end a wait of writes or of a switchover.
    urgent: BTreeSet<NodeId>,
}

impl Leadership {
    /// The possible successors, if a transfer is to start now.
    pub(crate) fn begin_transfer(&mut self, now: Instant, better: BetterLeaders) -> Option<BTreeSet<NodeId>> {
        let since = |id: &NodeId| self.better_since.get(id).copied().unwrap_or(now);
        self.better_since = better.all.iter().map(|id| (*id, since(id))).collect();
        let (successors, interval): (BTreeSet<NodeId>, _) = if better.urgent.is_empty() {
            let lasting = self.better_since.iter().filter(|(_, since)| now.since(**since) >= BETTER_FOR);
            (lasting.map(|(id, _)| *id).collect(), NON_URGENT_RETRY_INTERVAL)
        } else {
            (better.urgent, RETRY_INTERVAL)
        };
        if successors.is_empty() || self.offered_at.is_some_and(|at| now.since(at) < interval) {
            return None;
        }
        self.offered_at = Some(now);
        Some(successors)
    }
}

pub(crate) fn better_leaders(node: &NodeView<'_>, registry: &Registry, now: Instant) -> BetterLeaders {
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
        let is_working = |at: &Address| {
            master.and_then(Instance::current_info).is_some_and(|it| it.is_acknowledged_by(at))
        };
        group.local_replicas().any(|at| is_down(group, at) && is_working(at))
            && group.local_replicas().filter(|at| !is_down(group, at)).count() < group.sync_set().quorum
    };
    let servers = groups().flat_map(|group| group.instances().map(move |at| (group, at)));
    let (table, own_id) = (node.readiness, node.config.id);
    let down =
        Vec::from_iter(servers.filter(|(group, at)| is_down(group, at) || table.is_blocked(own_id, at)));
    let has_broken_disk = table.has_broken_disk(own_id);
    let mut better = BetterLeaders::default();
    if groups().any(|group| group.failing_over() && !switchover_waits(group)) {
        return better;
    }
    better.urgent.extend(maintenance_successors(node, now));
    if down.is_empty() && !has_broken_disk {
        return better;
    }
    let (lacks_master, lacks_replica) = (groups().any(needs_master), groups().any(needs_replica));
    let own = Unreached::count(down.iter().copied());
    let own_reported =
        Unreached::count(down.into_iter().filter(|(group, at)| sdown::is_silence_reported(group, at)));
    let silent_server = |view: &View| {
        let group = node.ledger.group(&view.group)?;
        let is_silent =
            view.absent_ms.is_some() || Duration::from_millis(view.silent_ms) > sdown::suspect_after(group);
        group.instances().find(|at| is_silent && **at == view.instance).map(|at| (group, at))
    };
    for (id, peer) in odown::reporting_voters(node.peers, now) {
        let voters = &node.consensus.members().voters;
        if table.votes_for(*id, voters.iter().copied()) < majority(voters.len()) {
            continue;
        }
        let unproven = table.blocked_servers(own_id).filter(|at| !table.can_use(*id, at));
        let blocked = table.blocked_servers(*id).chain(unproven);
        let blocked = blocked.filter_map(|at| Some((node.ledger.group(&registry.get(at)?.group)?, at)));
        let unusable = peer.views.iter().filter_map(silent_server).chain(blocked);
        let unusable = BTreeMap::from_iter(unusable.map(|(group, at)| (at, group)));
        let other = Unreached::count(unusable.into_iter().map(|(at, group)| (group, at)));
        // A leader exits at its next write to a broken disk.
        let is_better =
            other < own_reported || (has_broken_disk && table.has_report(*id) && other == own_reported);
        let reaches_more = peer.views.len() < MAX_VIEWS && is_better;
        if reaches_more {
            better.all.insert(*id);
        }
        // A fault in the table has already lasted.
        let is_blocked = table.blocked_count(own_id) > 0;
        if (lacks_master && other.masters < own.masters) || ((lacks_replica || is_blocked) && reaches_more) {
            better.urgent.insert(*id);
        }
    }
    better
}

/// If the leader is in maintenance, the voters that are not and that report no fault. They cannot be worse leaders,
/// so they do not hand leadership back.
fn maintenance_successors(node: &NodeView<'_>, now: Instant) -> Vec<NodeId> {
    let is_paused = |address: &Address| node.ledger.paused_sentinels().any(|(_, at, _)| at == address);
    if !is_paused(node.local.address()) {
        return Vec::new();
    }
    let voters = &node.consensus.members().voters;
    let successors = odown::reporting_voters(node.peers, now).filter(|(id, peer)| {
        peer.views.is_empty()
            && node.readiness.blocked_count(**id) == 0
            && node.readiness.votes_for(**id, voters.iter().copied()) >= majority(voters.len())
            && !peer.address.as_ref().is_some_and(is_paused)
    });
    successors.map(|(id, _)| *id).collect()
}

/// The servers that one sentinel cannot use. Ordered by masters first.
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
