//! Selects the standby for a planned switchover: the best replica that could take over now. It is committed
//! before any write is paused.

use super::Context;
use crate::base::model::upgrade::OLDEST_RELEASE;
use crate::base::model::{Address, Offset, RunId};
use crate::base::stdx::time::Instant;
use crate::sentinel::failover::{differing_replica, successor};
use crate::sentinel::ledger::StandBy;
use crate::sentinel::ledger::decision::Cause;
use crate::sentinel::monitor::sdown;
use crate::sentinel::replicas::master_sample::MasterSample;
use crate::sentinel::rule::{GroupView, Output};
use std::cmp::Reverse;

pub(super) struct Search {
    pub best: Option<StandBy>,
    /// Why each of the other replicas cannot take over.
    pub obstacles: Vec<String>,
    /// A connected replica has not answered since the attempt began.
    pub has_silent_replica: bool,
}

/// Finds the best replica, and polls those that cannot take over yet.
pub(super) fn search(cx: &Context, out: &mut Output, master_sample: &MasterSample) -> Search {
    let view = cx.view;
    let addresses = match &cx.failover.target {
        Some(target) => vec![target],
        None => Vec::from_iter(&view.group.replicas),
    };
    let (mut candidates, mut obstacles, mut has_silent_replica) = (Vec::new(), Vec::new(), false);
    for address in addresses {
        match check_candidate(cx, master_sample, address) {
            Ok((run_id, priority, offset)) => {
                let preference = successor::preference(view.group, address, priority);
                let rank = (cannot_save(view, address), preference, Reverse(offset), address);
                candidates.push((rank, StandBy { address: address.clone(), run_id }));
            }
            Err(obstacle) => {
                obstacles.push(format!("{address} {obstacle}"));
                let Some(replica) = view.registry.get(address).filter(|replica| replica.up()) else {
                    continue;
                };
                has_silent_replica |= !view.group.is_standby(address) && replica.since(cx.began_at).is_none();
                // Its offset may have been read before the master's.
                out.ensure_info_requested(view, address);
            }
        }
    }
    let best = candidates.into_iter().min_by(|a, b| a.0.cmp(&b.0)).map(|(_, standby)| standby);
    Search { best, obstacles, has_silent_replica }
}

/// Like [`check_eligibility`], with the conditions that a running switchover adds.
fn check_candidate(
    cx: &Context,
    master_sample: &MasterSample,
    address: &Address,
) -> Result<(RunId, i64, Offset), String> {
    let (view, is_forced) = (cx.view, cx.failover.cause == Cause::Forced);
    let (run_id, priority, offset) =
        check_eligibility(view, address, cx.began_at, cx.failover.target.is_some())?;
    if !is_forced {
        check_site_confirms_writes(view, address)?;
    }
    // Over a lossy link, a replica may catch up only once writes are paused.
    let is_caught_up = view.group.slow_switchover().is_some()
        || view
            .info(address)
            .is_some_and(|info| master_sample.is_caught_up(view, info.asked_at, info.offset));
    if !is_caught_up {
        Err(format!("is behind (offset {offset})"))
    } else if cannot_save(view, address) && !is_forced {
        Err("cannot save to its disk, and would refuse writes as master".to_owned())
    } else {
        Ok((run_id, priority, offset))
    }
}

fn cannot_save(view: &GroupView, address: &Address) -> bool {
    view.info(address).is_none_or(|info| info.cannot_persist)
}

/// After a switch of sites, only the other servers in the successor's site count for the sync quorum.
fn check_site_confirms_writes(view: &GroupView, successor: &Address) -> Result<(), String> {
    let (group, settings) = (view.group, &view.group.settings);
    if !group.is_standby(successor)
        || group.required_durability().is_async()
        || !settings.when_degraded.is_refuse()
    {
        return Ok(());
    }
    let neighbours = group.replicas.iter().filter(|at| *at != successor && group.is_standby(at));
    let running = neighbours.filter(|at| view.info(at).is_some()).count();
    let needed = settings.policy.sync_quorum.unwrap_or(1);
    if running >= needed {
        return Ok(());
    }
    let setting = if running == 0 { "when-degraded continue" } else { "sync-quorum auto" };
    Err(format!(
        "would refuse writes, with {running} replica(s) in its site and a sync quorum of {needed} (run more servers \
         there, or set {setting})"
    ))
}

/// The replica's run id, priority and offset if it can take over, or the reason why it cannot. `is_named`: an operator
/// asked for this replica, and may know that its differing data is right.
pub(super) fn check_eligibility(
    view: &GroupView,
    address: &Address,
    since: Instant,
    is_named: bool,
) -> Result<(RunId, i64, Offset), String> {
    let replica = view.registry.get(address).ok_or("is not known yet")?;
    let live = replica.up() && !sdown::suspect(replica, view.group, view.now);
    let info = replica.since(since).filter(|_| live).ok_or("does not answer")?;
    let run_id = info.run_id.clone().ok_or("does not report a run ID")?;
    let is_synced = info.bundled.as_ref().is_none_or(|b| b.synced && b.epoch >= view.group.epoch);
    if info.is_too_old() {
        Err(format!("runs a release before {OLDEST_RELEASE} and cannot be promoted"))
    } else if info.priority == 0 {
        Err("has priority 0 and cannot be promoted".into())
    } else if view.group.requires_cluster_mode() && info.cluster().is_none() {
        Err("is not in cluster mode".into())
    } else if let Some(limit) = info.lacks_durability(view.group.required_durability()) {
        Err(format!(
            "{} and cannot provide durability {}",
            limit.description(),
            view.group.required_durability()
        ))
    } else if info.bundled.as_ref().is_some_and(|b| b.stopping) {
        Err("is shutting down".into())
    } else if let Some(pause) = view.group.policy.instances.get(address) {
        Err(format!("is in maintenance{}", pause.describe()))
    } else if view.group.is_standby(address) && !is_named {
        Err("is in the standby site (switch sites with --to-zone)".into())
    } else if view.group.differs(address) && !is_named {
        Err(format!("{} (repair it, or name it with --to)", differing_replica::REASON))
    } else if !info.follows(&view.group.master) || !info.link_up || info.syncing || info.loading {
        Err("is not replicating from the master".into())
    } else if info.history != view.group.history || !is_synced {
        Err("has a different replication history".into())
    } else {
        Ok((run_id, info.priority, info.offset))
    }
}
