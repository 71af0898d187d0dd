//! Chooses the next step of a scale-down. Each choice follows from the status alone, so a Job can restart anywhere.

use super::layout::{Group, Layout};
use crate::base::model::status::{GroupStatus, InstanceStatus, PeerStatus, Status};
use crate::base::stdx::tally::majority;

const PAUSE_REASON: &str = "scale-down";

#[derive(Clone, PartialEq)]
pub(super) enum Step {
    /// The arguments of a `vedette` command. No name contains a space.
    Run(String),
    /// Work is in progress, for as long as it takes.
    Wait(String),
    /// Going on would be unsafe.
    Blocked(String),
}

/// `None` once the surplus pods can stop. Sentinels come first, because their pods may be terminating already.
pub(super) fn before_pods_stop(layout: &Layout, status: &Status) -> Option<Step> {
    remove_sentinel(layout, status)
        .or_else(|| kept_groups(layout, status).find_map(|(group, kept)| drain_server(layout, group, kept)))
        .or_else(|| remove_shard(layout, status))
}

/// Forgets the surplus servers, and resumes those of a scale-down that was given up.
pub(super) fn after_pods_stop(layout: &Layout, status: &Status) -> Option<Step> {
    kept_groups(layout, status).find_map(|(GroupStatus { name, replicas, .. }, _)| {
        replicas.iter().find_map(|InstanceStatus { address, reachable, paused, .. }| {
            if !layout.removes(&address.host) {
                let is_drained = paused.as_ref().is_some_and(|pause| pause.reason == PAUSE_REASON);
                is_drained.then(|| Step::Run(format!("resume {name} --instance {address}")))
            } else if *reachable {
                Some(Step::Wait(format!("{address} has not stopped yet")))
            } else {
                Some(Step::Run(format!("replica forget {name} {address} --timeout 20")))
            }
        })
    })
}

/// The commands that return to the automatic sync quorum after `drain_server` has fixed it.
/// `before` is from the start of the Job, while the surplus servers were still listed.
pub(super) fn release_sync_quorums(layout: &Layout, before: &Status) -> Vec<String> {
    let is_drained = |server: &InstanceStatus| {
        layout.removes(&server.address.host)
            || server.paused.as_ref().is_some_and(|pause| pause.reason == PAUSE_REASON)
    };
    let drained = kept_groups(layout, before).filter(|(group, kept)| {
        layout.sync_quorum == (kept.hosts.len() / 2).max(1) && group.servers().any(is_drained)
    });
    drained.map(|(group, _)| format!("config set --scope group {} sync-quorum auto", group.name)).collect()
}

fn kept_groups<'a>(
    layout: &'a Layout,
    status: &'a Status,
) -> impl Iterator<Item = (&'a GroupStatus, &'a Group)> {
    status.groups.iter().filter_map(|group| Some((group, layout.group(&group.name)?)))
}

fn remove_sentinel(layout: &Layout, status: &Status) -> Option<Step> {
    let (surplus, mut kept): (Vec<&PeerStatus>, Vec<&PeerStatus>) =
        status.peers.iter().partition(|peer| layout.removes(&peer.address.host));
    // Removing a live voter before a dead one could cost the majority.
    let next = surplus.into_iter().min_by_key(|peer| (!peer.learner, peer.connected))?;
    kept.retain(|peer| !peer.learner);
    if kept.iter().filter(|peer| peer.connected).count() < majority(kept.len()) {
        return Some(Step::Blocked("the remaining sentinels would have no majority".to_owned()));
    }
    Some(Step::Run(match status.groups.iter().find(|group| group.quorum > kept.len()) {
        Some(group) => format!("config set --scope group {} quorum {}", group.name, layout.quorum),
        None => format!("peer remove {} --timeout 20", next.id),
    }))
}

fn drain_server(layout: &Layout, group: &GroupStatus, kept: &Group) -> Option<Step> {
    let name = &group.name;
    let is_surplus = |server: &InstanceStatus| layout.removes(&server.address.host);
    group
        .servers()
        .find(|server| is_surplus(server) && (server.reachable || server.address == group.master.address))?;
    let is_in_sync =
        |replica: &&InstanceStatus| !is_surplus(replica) && replica.reachable && replica.in_sync_set;
    let in_sync: Vec<&InstanceStatus> = group.replicas.iter().filter(is_in_sync).collect();
    if group.why_not_served().is_some() || group.failover.is_some() {
        return Some(Step::Blocked(format!("{name} has no stable master")));
    }
    if in_sync.len() + usize::from(!is_surplus(&group.master)) < majority(kept.hosts.len()) {
        return Some(Step::Blocked(format!("too few of the remaining servers of {name} are in sync")));
    }
    if is_surplus(&group.master) {
        let successor =
            in_sync.iter().find(|replica| replica.paused.is_none() && replica.priority != Some(0));
        return Some(match successor {
            Some(replica) => Step::Run(format!("failover {name} --to {}", replica.address)),
            None => Step::Blocked(format!("no remaining server of {name} may be promoted")),
        });
    }
    // A paused replica is not promoted again, and its stop raises no alert.
    if let Some(replica) =
        group.replicas.iter().find(|replica| is_surplus(replica) && replica.paused.is_none())
    {
        return Some(Step::Run(format!(
            "pause {name} --instance {} --for 1h --reason {PAUSE_REASON}",
            replica.address
        )));
    }
    // The automatic quorum would fall only after down-after, and synchronous writes would wait until then.
    (group.sync_quorum > layout.sync_quorum)
        .then(|| Step::Run(format!("config set --scope group {name} sync-quorum {}", layout.sync_quorum)))
}

fn remove_shard(layout: &Layout, status: &Status) -> Option<Step> {
    let name = layout.cluster.as_ref()?;
    let cluster = status.clusters.iter().find(|cluster| cluster.name == *name)?;
    let is_surplus = |group: &str, host: &str| layout.group(group).is_none() && layout.removes(host);
    let shards: Vec<_> =
        cluster.shards.iter().filter(|shard| is_surplus(&shard.name, &shard.master.host)).collect();
    let Some(first) = shards.first() else {
        // An abandoned shard stays monitored, to fence servers that return.
        let mut groups = status.groups.iter().filter(|group| !group.abandoned);
        let group = groups.find(|group| is_surplus(&group.name, &group.master.address.host))?;
        return Some(Step::Run(format!("group remove {} --yes", group.name)));
    };
    if let Some(shard) = shards.iter().find(|shard| !shard.serving && !shard.slots.is_empty()) {
        return Some(Step::Blocked(format!("{} owns slots and is down", shard.name)));
    }
    let mut open = cluster.moves.iter().filter(|entry| entry.state.is_open());
    // The rollback of a scale-up must not wait for moves to shards that may never start.
    if let Some(entry) = open.clone().find(|entry| shards.iter().any(|shard| shard.name == entry.target)) {
        return Some(Step::Run(format!("cluster cancel {name} {}", entry.id)));
    }
    if let Some(entry) = open.next() {
        let reason = entry.reason.as_ref().map(|reason| format!(" ({reason})")).unwrap_or_default();
        return Some(Step::Wait(format!("slots move from {} to {}{reason}", entry.source, entry.target)));
    }
    if shards.iter().any(|shard| !shard.slots.is_empty()) {
        // All at once, so that no slot moves to another surplus shard.
        let weights: Vec<String> = shards.iter().map(|shard| format!("{}=0", shard.name)).collect();
        return Some(Step::Run(format!("cluster rebalance {name} {} --no-wait", weights.join(" "))));
    }
    // If the shard returns with its volumes, the sentinels expect the first pod to be the master.
    let group = status.groups.iter().find(|group| group.name == first.name && first.serving);
    let is_first_pod = |replica: &&InstanceStatus| {
        replica.address.host.split('.').next().is_some_and(|pod| pod.ends_with("-0"))
    };
    if let Some(replica) = group.and_then(|group| group.replicas.iter().find(is_first_pod))
        && replica.reachable
        && replica.in_sync_set
        && replica.paused.is_none()
    {
        return Some(Step::Run(format!("failover {} --to {}", first.name, replica.address)));
    }
    Some(Step::Run(format!("cluster remove-shard {name} {}", first.name)))
}
