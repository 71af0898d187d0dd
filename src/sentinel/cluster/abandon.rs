//! Decides `SENTINEL CLUSTER ABANDON-SHARD`, which gives up the keys of a shard whose servers are gone for good.
//!
//! If the target of a move has confirmed the last write, it gets those slots with their keys. Any other attempt is
//! aborted, because its copy may end in the middle of a value. The layout version jumps, so that no map of the lost
//! shard counts as newer.

use super::planner::{self, PlanShard};
use super::view::{ClusterView, has_map, projected};
use crate::base::model::cluster::{MoveAttempt, SlotSet};
use crate::base::model::{Address, NodeId};
use crate::base::stdx::time::Instant;
use crate::sentinel::ledger::Group;
use crate::sentinel::ledger::cluster::{
    Cluster, ClusterDecision, NewOwners, ShardDecision, no_such_cluster, no_such_shard,
};
use crate::sentinel::ledger::decision::Decision;
use crate::sentinel::monitor::odown;
use crate::sentinel::monitor::peer_reports::Peer;
use crate::sentinel::rule::GroupView;
use std::collections::BTreeMap;

pub(crate) enum Step {
    /// Ends the shard's export, so that its target deletes the incomplete copy. The command must be repeated.
    EndExport(Decision),
    Abandon(Decision),
}

/// `lease_end`: when every lease that sentinels have granted to the shard has expired.
pub(crate) fn decide(
    view: ClusterView<'_>,
    peers: &BTreeMap<NodeId, Peer>,
    lease_end: Instant,
    name: &str,
    shard: &str,
) -> Result<Step, String> {
    let cluster = view.ledger.clusters.get(name).ok_or_else(|| no_such_cluster(name))?;
    let group = view.ledger.group(shard).filter(|group| group.shard_of() == Some(name));
    let group = group.ok_or_else(|| no_such_shard(name, shard))?;
    let answers = |address: &&Address| view.answers(group, address);
    if let Some(address) = group.instances().find(answers) {
        return Err(format!(
            "ERR {address} of '{shard}' answers, so the shard is not lost; move its slots with SENTINEL CLUSTER \
             DRAIN-SHARD {name} {shard}"
        ));
    }
    let answers_others = |address: &Address| {
        view.registry.get(address).is_some_and(|server| server.ownership.foreign().is_none())
            && odown::is_reported_up(peers, group, address, view.now)
    };
    if !view.is_lost(group) || view.now < lease_end || group.instances().any(answers_others) {
        return Err(format!(
            "TRYAGAIN a server of '{shard}' may still be running; stop it, and wait {} ms (down-after)",
            group.settings.down_after_ms
        ));
    }
    if cluster.unverified {
        return Err("TRYAGAIN the slot map is being compared with the servers".to_owned());
    }
    let export = cluster.map.move_of(shard).filter(|attempt| attempt.source == shard);
    let target =
        export.and_then(|export| view.ledger.group(&export.target)).filter(|target| !view.is_lost(target));
    // Only the target's master knows whether its copy is complete.
    if let Some(obstacle) = target.and_then(|target| view.master_obstacle(cluster, target)) {
        return Err(format!("TRYAGAIN {obstacle}"));
    }
    let complete = export.filter(|export| view.is_import_complete(export));
    let owners = new_owners(view, cluster, group, complete)?;
    if let Some(export) = export.filter(|_| complete.is_none()) {
        return Ok(Step::EndExport(Decision::Cluster(ClusterDecision::Abort {
            cluster: name.to_owned(),
            attempt: export.attempt,
            reason: format!("'{shard}' is being abandoned"),
            permanent: false,
        })));
    }
    // With an older map, a new owner may still have keys of an aborted import.
    let mut gaining = owners.keys().filter_map(|owner| view.ledger.group(owner));
    if let Some(obstacle) = gaining.find_map(|owner| view.master_obstacle(cluster, owner)) {
        return Err(format!("TRYAGAIN {obstacle}"));
    }
    let (cluster, shard) = (name.to_owned(), shard.to_owned());
    Ok(Step::Abandon(Decision::Shard(ShardDecision::Abandon { cluster, shard, owners })))
}

/// Splits the slots by weight among the working shards. A drained shard, or one with a weaker durability, gets
/// slots only if there is no other. The slots of a `complete` export go to its target, which has their keys.
fn new_owners(
    view: ClusterView<'_>,
    cluster: &Cluster,
    lost: &Group,
    complete: Option<&MoveAttempt>,
) -> Result<NewOwners, String> {
    let rank = |shard: &PlanShard| {
        let group = view.ledger.group(&shard.name).filter(|group| !cluster.is_pending(&group.name))?;
        view.working_master(group)?.cluster().filter(|report| has_map(report, cluster))?;
        Some((group.settings.durability.min(lost.settings.durability), shard.weight > 0))
    };
    let mut shards = projected(cluster, |open| !open.involves(&lost.name));
    let Some(best) = shards.iter().filter_map(rank).max() else {
        let code = if view.groups(cluster).all(|group| view.is_lost(group)) { "ERR" } else { "TRYAGAIN" };
        return Err(format!(
            "{code} no other shard has a working master to take the slots; add one with vedette cluster add-shard {} GROUP",
            cluster.name()
        ));
    };
    for shard in &mut shards {
        shard.weight = if rank(shard) == Some(best) { shard.weight.max(1) } else { 0 };
        if let Some(export) = complete {
            let change = if shard.name == export.target { SlotSet::union } else { SlotSet::difference };
            shard.slots = change(&shard.slots, &export.slots);
        }
    }
    let mut owners =
        NewOwners::from_iter(complete.map(|export| (export.target.clone(), export.slots.clone())));
    for new in planner::plan(&shards, |shard| shard.name == lost.name, |_| true) {
        let slots = owners.entry(new.target).or_default();
        *slots = slots.union(&new.slots);
    }
    Ok(owners)
}

/// Whether this is an abandoned shard whose master may still have a map that gives it slots. It gets no lease.
pub(crate) fn may_claim_slots(view: &GroupView) -> bool {
    view.group.abandoned_in_layout.is_some_and(|layout| {
        view.master_info().is_none_or(|info| {
            info.cluster().is_some_and(|report| report.cluster_id.is_some() && report.version.layout < layout)
        })
    })
}
