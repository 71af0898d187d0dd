//! Selects the standby for a planned switchover: the best replica that could take over now. It is committed
//! before any write is paused.

use crate::base::model::{Address, Offset, RunId};
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::failover::attempt::FailoverAttempt;
use crate::sentinel::failover::{differing_replica, successor};
use crate::sentinel::ledger::decision::{AbortKind, Cause, Decision};
use crate::sentinel::ledger::{Failover, StandBy};
use crate::sentinel::monitor::sdown;
use crate::sentinel::replicas::master_sample::MasterSample;
use crate::sentinel::rule::{GroupView, Output};

/// How long to wait for all replicas to answer before choosing among them.
const ALL_REPLICAS_WAIT: Duration = Duration::from_millis(100);

impl FailoverAttempt {
    /// Chooses the standby and proposes it, before writes are paused. Returns false when a forced switchover
    /// stops waiting for a candidate.
    pub(super) fn choose_standby(
        &mut self,
        view: &GroupView,
        out: &mut Output,
        master_sample: &MasterSample,
        failover: &Failover,
    ) -> bool {
        let waited = view.now.since(self.since);
        let candidates: Vec<Address> = match &failover.target {
            Some(target) => vec![target.clone()],
            None => view.group.replicas.iter().cloned().collect(),
        };
        let mut best = None;
        let mut obstacles = Vec::new();
        let mut silent = false;
        for address in candidates {
            let fitness =
                check_eligibility(view, &address, self.since, failover.target.is_some()).and_then(|fit| {
                    let replica = view.info(&address);
                    // Over a lossy link, a replica may catch up only once writes are paused.
                    let caught_up = view.group.slow_switchover().is_some()
                        || replica
                            .is_some_and(|info| master_sample.is_caught_up(view, info.asked_at, info.offset));
                    let saves = replica.is_some_and(|info| !info.cannot_persist);
                    if failover.cause != Cause::Forced {
                        check_site_confirms_writes(view, &address)?;
                    }
                    match () {
                        () if !caught_up => Err(format!("is behind (offset {})", fit.2)),
                        () if !saves && failover.cause != Cause::Forced => {
                            Err("cannot save to its disk, and would refuse writes as master".to_owned())
                        }
                        () => Ok((fit, saves)),
                    }
                });
            match fitness {
                Ok(((run_id, priority, offset), saves)) => {
                    let rank = successor::preference(view.group, &address, priority);
                    let key = (!saves, rank, std::cmp::Reverse(offset), address.clone());
                    if best.as_ref().is_none_or(|(known, _)| key < *known) {
                        best = Some((key, StandBy { address, run_id }));
                    }
                }
                Err(obstacle) => {
                    obstacles.push(format!("{address} {obstacle}"));
                    let Some(replica) = view.registry.get(&address) else { continue };
                    // Polled until eligible, because its offset may have been read before the master's.
                    silent |= replica.up()
                        && !view.group.is_standby(&address)
                        && replica.since(self.since).is_none();
                    if replica.up() {
                        out.ensure_info_requested(view, &address);
                    }
                }
            }
        }
        match best {
            Some((_, standby)) if !silent || waited > self.timeout(ALL_REPLICAS_WAIT, 3) => {
                out.propose(Decision::StandBy {
                    group: view.group.name.clone(),
                    epoch: failover.epoch,
                    successor: standby.address,
                    run_id: standby.run_id,
                });
            }
            None if failover.cause == Cause::Forced && waited > self.timeout(ALL_REPLICAS_WAIT, 3) => {
                self.switchover.unplanned = true;
            }
            None if waited > failover.pause_limit(self) => {
                let reason = format!("no replica could take over: {}", obstacles.join("; "));
                self.abort(view, out, failover, AbortKind::RolledBack, reason);
            }
            _ => {}
        }
        !self.switchover.unplanned
    }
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
    if info.priority == 0 {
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
