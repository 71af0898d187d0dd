//! Which stock servers are frozen while a failover is held or refused (guarantees P3 and P4).
//!
//! A restarted stock master serves whatever was on its disk, and its replicas resync from it before a sentinel can
//! inspect its data, so they are frozen as soon as it is lost. Frozen replicas fall behind, so a restarted master
//! either gets them back or is frozen too. The outage ends once the master is back unchanged, confirmed or replaced.
//!
//! A frozen master serves no syncs, so replicas that have moved to new addresses cannot be discovered. If the
//! replicas are absent, the master is therefore frozen only if it is empty or the leader has seen a higher offset.

use crate::base::model::{Address, RunId};
use crate::sentinel::monitor::frozen::FrozenReplica;
use crate::sentinel::monitor::info::InstanceInfo;
use crate::sentinel::monitor::odown::Verdict;
use crate::sentinel::monitor::sdown;
use crate::sentinel::replicas::refusals::Refusals;
use crate::sentinel::rule::GroupView;
use std::collections::{BTreeMap, BTreeSet};

/// The master is lost or has restarted, and no failover runs.
#[derive(Debug)]
pub(crate) struct Outage {
    /// The master has restarted, and no replica may have writes that it lacks.
    master_may_serve: bool,
    /// The servers that may be frozen or unfrozen.
    servers: BTreeSet<Address>,
}

impl Outage {
    pub(super) fn covers(&self, address: &Address) -> bool {
        self.servers.contains(address)
    }

    pub(super) fn master_may_serve(&self) -> bool {
        self.master_may_serve
    }

    pub(super) fn freezes(&self, view: &GroupView, address: &Address, info: &InstanceInfo) -> bool {
        match (*address == view.group.master, info.is_master()) {
            (true, accepts_writes) => accepts_writes && !self.master_may_serve,
            (false, true) => is_returned_master(view, address, info),
            (false, false) => info.follows(&view.group.master) && !self.master_may_serve,
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct OutageWatch {
    /// The processes that were seen frozen during this outage.
    frozen: BTreeMap<Address, Option<RunId>>,
}

impl OutageWatch {
    /// `is_held`: a guard, or the wait for the master, holds back the failover in this check. `may_lack_writes` judges a restarted master's data.
    pub(crate) fn observe(
        &mut self,
        view: &GroupView,
        verdict: Verdict,
        is_held: bool,
        refusals: &Refusals,
        may_lack_writes: impl Fn(&FrozenReplica) -> bool,
    ) -> Option<Outage> {
        let group = view.group;
        let is_lost = matches!(verdict, Verdict::Down { .. } | Verdict::Crashed { .. });
        // `confirm` covers the backoff after an aborted attempt.
        let waits = is_held || group.refused.is_some() || group.confirm;
        if !waits || group.run_id.is_none() || !(is_lost || view.master_restarted()) {
            if view.master_matches_ledger() {
                self.frozen.clear();
            }
            return None;
        }
        let restarted = view.master_info().filter(|it| !is_lost && it.bundled.is_none() && !it.loading);
        let master_may_serve = restarted.is_some_and(|info| {
            let has_all_writes =
                || FrozenReplica::from_facts(info).is_some_and(|master| !may_lack_writes(&master));
            match info.is_master() {
                true => self.was_unfrozen_by_operator(view, &group.master, info) || has_all_writes(),
                false => has_awaited_replicas(view, info) && has_all_writes(),
            }
        });
        let mut servers = BTreeSet::new();
        for address in group.instances() {
            let Some(info) = reconfigurable_server(view, refusals, address) else { continue };
            if info.is_frozen() && master_may_serve {
                self.frozen.remove(address);
            } else if info.is_frozen() {
                self.frozen.insert(address.clone(), info.run_id.clone());
            } else if self.was_unfrozen_by_operator(view, address, info) {
                continue;
            }
            servers.insert(address.clone());
        }
        Some(Outage { master_may_serve, servers })
    }

    /// A manual change is left in place during maintenance.
    fn was_unfrozen_by_operator(&self, view: &GroupView, address: &Address, info: &InstanceInfo) -> bool {
        is_paused(view, address) && self.frozen.get(address) == Some(&info.run_id)
    }
}

/// Whether a master that the sentinels have made start as a replica has waited long enough for its absent replicas.
/// An append-only file can lack only the last second. A snapshot can be much older than theirs, so their hosts get
/// the time to boot.
fn has_awaited_replicas(view: &GroupView, info: &InstanceInfo) -> bool {
    let settings = &view.group.settings;
    let limit = if info.has_aof { settings.down_after() } else { settings.failover_timeout() };
    info.is_frozen()
        && info.has_config_file == Some(true)
        && view.group.master_starts_as_replica()
        && view.master().is_some_and(|master| view.now.since(master.link_since) > limit)
}

fn is_paused(view: &GroupView, address: &Address) -> bool {
    view.group.policy.pause.is_some() || view.in_maintenance(address)
}

/// Whether an old master runs in that role again. A sync set member that is a master was promoted by an
/// operator, and after a recovery the ledger may have missed a failover.
fn is_returned_master(view: &GroupView, address: &Address, info: &InstanceInfo) -> bool {
    let group = view.group;
    let is_promoted = info.run_id.as_ref().is_some_and(|run_id| group.counts_process(run_id));
    group.may_restart_as_master(address)
        && !is_promoted
        && !group.has_recovered_sync_set()
        && !is_paused(view, address)
}

/// The INFO of a responsive stock server of the group, other than the committed master process. One that refuses
/// SLAVEOF is excluded, because retries would only fill its log.
fn reconfigurable_server<'a>(
    view: &GroupView<'a>,
    refusals: &Refusals,
    address: &Address,
) -> Option<&'a InstanceInfo> {
    let server = view.registry.get(address).filter(|server| !sdown::suspect(server, view.group, view.now))?;
    server.current_info().filter(|info| {
        info.bundled.is_none()
            && !info.loading
            && info.run_id != view.group.run_id
            && view.standing(address).may_be_frozen()
            && refusals.replicaof_refusal(address).is_none()
    })
}
