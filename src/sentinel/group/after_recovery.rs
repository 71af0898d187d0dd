//! After a recovery from the loss of the Raft majority, the ledger may lack failovers that the majority
//! committed. The leader sends no commands to a group until it has read `INFO` from every reachable server.
//!
//! Bundled servers show a missed failover by their epoch. Stock servers have none: there a promoted replica
//! is recognized by its replication IDs, and is adopted or left alone, never overwritten.

use crate::base::model::Address;
use crate::base::stdx::time::Duration;
use crate::sentinel::ledger::decision::{Cause, Decision};
use crate::sentinel::ledger::{Failover, Phase};
use crate::sentinel::monitor::info::InstanceInfo;
use crate::sentinel::monitor::request::Request;
use crate::sentinel::monitor::sdown;
use crate::sentinel::rule::{GroupView, Output};
use std::collections::BTreeMap;

/// Poll interval while waiting for INFO replies. An unchanged reply does not trigger a group check.
const RECHECK: Duration = Duration::from_millis(50);

/// Returns true if the other rules must be skipped, because `INFO` replies are pending or a decision was
/// proposed.
pub(crate) fn catch_up_after_recovery(view: &GroupView, out: &mut Output) -> bool {
    if !view.group.predates_recovery() {
        // An aborted failover gives the master a new epoch, but keeps the sync set.
        let is_due =
            view.group.has_recovered_sync_set() && view.group.failover.is_none() && !view.group.confirm;
        let Some(renewal) = is_due.then(|| renew_epoch(view)).flatten() else { return false };
        out.propose(renewal);
        return true;
    }
    if view.group.instances().any(|address| is_unread(view, address)) {
        out.check_again_at(view.now + RECHECK);
        return true;
    }
    let group = view.group.name.clone();
    let decisions = match (&view.group.failover, missed_master(view)) {
        (Some(failover), Some(master)) if failover.phase == Phase::Begun => adopt(view, failover, &master),
        (Some(_), _) => Vec::new(),
        (None, Some(_)) => {
            let (after, cause) = (view.group.last_epoch, Cause::WrongRole);
            let begin = Decision::Begin { group: group.clone(), after, cause, target: None, timeout_ms: 0 };
            vec![begin, Decision::Uncounted { group }]
        }
        (None, None) => match unknown_upstream(view) {
            Some(address) => vec![Decision::AddReplica { group, address }],
            None => renew_epoch(view).into_iter().collect(),
        },
    };
    let proposed = !decisions.is_empty();
    out.propose_all(decisions);
    proposed
}

/// Whether the server has not answered INFO yet and is not known to be down.
fn is_unread(view: &GroupView, address: &Address) -> bool {
    view.registry.get(address).is_some_and(|server| {
        server.last_known_info.is_none()
            && !sdown::suspect(server, view.group, view.now)
            && view.now.since(server.role_since) < view.group.settings.down_after()
    })
}

/// Starts a new epoch if the master matches the ledger. That also starts a new sync set, without the lost
/// servers.
fn renew_epoch(view: &GroupView) -> Option<Decision> {
    let epochs = view.group.instances().filter_map(|address| view.info(address)?.bundled.as_ref());
    let above = view.group.last_epoch;
    let current = epochs.map(|bundled| bundled.epoch).all(|epoch| epoch <= above);
    let renewal = Decision::EpochFloor { group: view.group.name.clone(), above, displaced: false };
    (current && view.master_matches_ledger()).then_some(renewal)
}

/// The promoted stock replica to adopt as master. If the ledger's master still serves, the promoted replica
/// is adopted only if more replicas follow it.
fn missed_master(view: &GroupView) -> Option<Address> {
    let followers = |master: &Address| {
        let all = view.group.instances().filter_map(|address| view.info(address));
        all.filter(|info| info.link_up && info.follows(master)).count()
    };
    let promoted = view.group.replicas.iter().filter_map(|address| {
        let info = view.info(address).filter(|info| was_promoted(view, info))?;
        let ours = view.registry.get(address)?.ownership.is_ours();
        ours.then(|| (followers(address), info.offset, address))
    });
    let (followed_by, _, address) = promoted.max()?;
    (!view.master_matches_ledger() || followed_by > followers(&view.group.master)).then(|| address.clone())
}

/// Whether this is a stock master that continues the group's data under a replication ID unknown to the
/// ledger.
fn was_promoted(view: &GroupView, info: &InstanceInfo) -> bool {
    let (Some(run_id), Some(history), Some(previous)) = (&info.run_id, &info.history, &info.history2) else {
        return false;
    };
    // A restart from a snapshot also begins a new replication ID, but without any writes under it.
    let continues = view.group.history.as_ref() == Some(previous) && !info.untouched;
    info.bundled.is_none()
        && info.is_master()
        && !info.loading
        && Some(run_id) != view.group.run_id.as_ref()
        && !view.group.has_had(history)
        && (continues || view.group.counts_process(run_id))
}

/// An unmonitored server that one of the group's stock replicas replicates newer data from. It joined the
/// group after the last entry of the recovered log.
fn unknown_upstream(view: &GroupView) -> Option<Address> {
    let all = view.group.instances().filter_map(|address| view.info(address));
    all.filter(|info| info.bundled.is_none() && info.link_up)
        .filter(|info| info.history2.is_some() && info.history2 == view.group.history)
        .filter_map(|info| info.master.clone())
        .find(|master| view.registry.get(master).is_none() && *master != Request::frozen_master())
}

/// Commits the promotion without freezing any server, because the new master is already serving clients.
fn adopt(view: &GroupView, failover: &Failover, address: &Address) -> Vec<Decision> {
    let Some(info) = view.info(address) else { return Vec::new() };
    let (Some(run_id), Some(history)) = (info.run_id.clone(), info.history.clone()) else {
        return Vec::new();
    };
    let fork = info.history2.as_ref().and_then(|previous| view.group.share(previous, info.offset2));
    let (group, epoch) = (view.group.name.clone(), failover.epoch);
    let promote = Decision::Promote {
        group: group.clone(),
        epoch,
        successor: address.clone(),
        run_id: run_id.clone(),
        offset: fork.unwrap_or(0),
        equals: BTreeMap::new(),
        offsets: vec![(address.clone(), info.offset)],
        risk: Some(format!(
            "{address} was promoted before the recovery; the data loss of that failover is unknown"
        )),
        branch: None,
        apart: fork.is_none(),
    };
    vec![promote, Decision::Switch { group, epoch, run_id, history, bundled: false }]
}
