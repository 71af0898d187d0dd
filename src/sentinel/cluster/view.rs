//! [`ClusterView`]: the ledger together with what this sentinel has observed of the servers in cluster mode.

use super::planner::PlanShard;
use crate::base::model::cluster::{ExportReport, MoveAttempt, ServerReport, SlotSet};
use crate::base::model::remedy::Step;
use crate::base::model::{Address, Offset};
use crate::base::stdx::time::Instant;
use crate::sentinel::ledger::cluster::{Cluster, Move, MoveOrigin};
use crate::sentinel::ledger::{Group, Ledger};
use crate::sentinel::monitor::info::{BundledRole, InstanceInfo};
use crate::sentinel::monitor::instances::Registry;
use crate::sentinel::monitor::sdown;
use std::collections::BTreeMap;

#[derive(Clone, Copy)]
pub(crate) struct ClusterView<'a> {
    pub now: Instant,
    pub ledger: &'a Ledger,
    pub registry: &'a Registry,
}

impl<'a> ClusterView<'a> {
    pub(super) fn info(&self, address: &Address) -> Option<&'a InstanceInfo> {
        self.registry.get(address)?.current_info()
    }

    pub(super) fn report(&self, address: &Address) -> Option<&'a ServerReport> {
        self.info(address)?.cluster()
    }

    /// The memory that the keys in these slots of `source` use, if its keys are spread evenly.
    pub(super) fn estimate_bytes(&self, cluster: &Cluster, source: &str, slots: &SlotSet) -> Option<u64> {
        let shard = cluster.map.shard(source)?;
        let bytes = self.report(&shard.master.address)?.data_bytes;
        bytes.saturating_mul(slots.len() as u64).checked_div(shard.slots.len() as u64)
    }

    /// The groups of the cluster's shards, in the order of the map.
    pub(super) fn groups<'c>(self, cluster: &'c Cluster) -> impl Iterator<Item = &'a Group> + use<'a, 'c> {
        cluster.map.shards.iter().filter_map(move |shard| self.ledger.group(&shard.name))
    }

    /// The INFO of the group's master, if it is the committed process, in its role and responsive.
    pub(super) fn working_master(&self, group: &Group) -> Option<&'a InstanceInfo> {
        let master = self.registry.get(&group.master)?;
        let info = master.current_info()?;
        let has_role = info
            .bundled
            .as_ref()
            .is_none_or(|own| own.role == BundledRole::Master && own.epoch == group.epoch);
        let is_committed =
            info.is_master() && has_role && group.run_id.is_some() && info.run_id == group.run_id;
        let is_up = !info.loading && !group.failing_over() && !sdown::suspect(master, group, self.now);
        (is_committed && is_up).then_some(info)
    }

    /// Whether each server of the group has answered, or has had time to.
    pub(super) fn has_probed(&self, group: &Group) -> bool {
        group.instances().all(|address| {
            self.registry.get(address).is_some_and(|server| {
                server.possibly_foreign_info().is_some()
                    || sdown::suspect(server, group, self.now)
                    || self.now.since(server.role_since) > group.settings.down_after()
            })
        })
    }

    /// Whether a server of the group replies at this address, if only with an error such as `LOADING`.
    pub(super) fn answers(&self, group: &Group, address: &Address) -> bool {
        self.registry.get(address).is_some_and(|server| {
            server.may_answer() && (server.complaint.is_some() || !sdown::suspect(server, group, self.now))
        })
    }

    /// Whether no server of the group has answered for down-after.
    pub(super) fn is_lost(&self, group: &Group) -> bool {
        group.instances().all(|address| {
            !self.answers(group, address)
                && self.registry.get(address).is_some_and(|server| {
                    server.ownership.foreign().is_some() || sdown::down(server, group, self.now)
                })
        })
    }

    pub(super) fn is_lost_shard(&self, name: &str) -> bool {
        self.ledger.group(name).is_some_and(|group| self.is_lost(group))
    }

    /// What the committed master of the source reports about this attempt.
    pub(super) fn export(&self, attempt: &MoveAttempt) -> Option<&'a ExportReport> {
        let source = self.ledger.group(&attempt.source)?;
        let info = self.info(&source.master).filter(|info| info.run_id == source.run_id)?;
        info.cluster()?.export.as_ref().filter(|export| export.attempt == attempt.attempt)
    }

    /// Whether the target's master had every key of this attempt when it last answered.
    pub(super) fn is_import_complete(&self, attempt: &MoveAttempt) -> bool {
        let confirmed = || {
            let target = self.ledger.group(&attempt.target).filter(|target| !self.is_lost(target))?;
            self.registry.get(&target.master)?.last_known_info.as_ref()?.bundled.as_ref()?.confirmed_import
        };
        confirmed() == Some(attempt.attempt)
    }

    /// Whether a connected standby replica has reached this offset, or the group expects none.
    pub(super) fn standby_has(&self, group: &Group, offset: Offset) -> bool {
        let mut expected = group.awaited_standby_replicas().peekable();
        let has_offset =
            |info: &InstanceInfo| info.link_up && info.history == group.history && info.offset >= offset;
        expected.peek().is_none()
            || expected.any(|at| self.answers(group, at) && self.info(at).is_some_and(has_offset))
    }

    /// Why the next attempt at this move cannot start, apart from other attempts of its shards.
    pub(super) fn obstacle(&self, cluster: &Cluster, open: &Move) -> Option<String> {
        if cluster.unverified {
            return Some(
                "waiting for the slot map to be compared with the servers after the recovery".to_owned(),
            );
        }
        let (source, target) = (self.ledger.group(&open.source)?, self.ledger.group(&open.target)?);
        if source.is_restoring() || target.is_restoring() {
            return Some("waiting for the restore to end".to_owned());
        }
        if let Some(obstacle) =
            [source, target].into_iter().find_map(|group| self.master_obstacle(cluster, group))
        {
            return Some(obstacle);
        }
        let held = self.registry.get(&target.master).and_then(|master| master.shared_report());
        if held
            .zip(self.ledger.shared_state(target))
            .is_some_and(|(held, state)| held.revision != state.revision)
        {
            return Some(format!(
                "waiting for the master of '{}' to have the cluster's users and settings",
                target.name
            ));
        }
        if !self.standby_has(target, 0) {
            return Some(format!(
                "waiting for a standby replica of '{0}'; to move without one, run vedette pause {0} --server HOST:PORT for each",
                target.name
            ));
        }
        if let Some(obstacle) = target.import_obstacle(source) {
            return Some(format!("waiting because {obstacle}"));
        }
        let (name, needed, in_sync) = (&target.name, target.import_acks(), self.replicas_in_sync(target));
        if in_sync < needed {
            return Some(format!(
                "waiting for replicas of '{name}': {in_sync} in sync, {needed} needed; if they are gone for good, \
                 run vedette replica forget {name} HOST:PORT"
            ));
        }
        if let Some((lack, setting)) = super::protection::weaker_persistence(*self, source, target) {
            return Some(format!(
                "waiting because '{name}' has {lack}, unlike '{}'; run vedette config set {} {setting}",
                source.name,
                cluster.name()
            ));
        }
        if open.origin != MoveOrigin::Automatic {
            return None;
        }
        // A new shard is often added before its replicas have started.
        let reason = if in_sync == 0 && self.groups(cluster).any(|other| !other.sync_set().members.is_empty())
        {
            format!(
                "waiting for '{name}' to have a replica in sync, as other shards do; to move the slots without one"
            )
        } else {
            let weakness = super::protection::weakness(*self, source, target)?;
            format!(
                "waiting because '{name}' has {weakness}, unlike '{}'; to move the slots anyway",
                source.name
            )
        };
        Some(format!(
            "{reason}, run SENTINEL CLUSTER CANCEL {0} and SENTINEL CLUSTER REBALANCE {0}",
            cluster.name()
        ))
    }

    pub(super) fn master_obstacle(&self, cluster: &Cluster, group: &Group) -> Option<String> {
        let name = &group.name;
        if self.is_lost(group) {
            return Some(format!(
                "waiting for '{name}' to have a working master; {}",
                abandon_advice(cluster, name)
            ));
        }
        let Some(info) = self.working_master(group) else {
            return Some(format!("waiting for '{name}' to have a working master"));
        };
        let Some(report) = info.cluster() else {
            return Some(format!(
                "waiting for the master of '{name}' to be restarted with `cluster-enabled yes`"
            ));
        };
        // Later revisions only concern other shards, and a large cluster may always have one on its way.
        let required = cluster.state_of(group).map_or(u64::MAX, |state| state.required_revision);
        let version = cluster.map.version;
        let is_current = has_map(report, cluster)
            && report.version.layout == version.layout
            && (required..=version.revision).contains(&report.version.revision);
        (!is_current).then(|| format!("waiting for the master of '{name}' to have the current slot map"))
    }

    fn replicas_in_sync(&self, group: &Group) -> usize {
        let members = group.sync_set().members.iter();
        let is_live = |address: &Address| {
            // A replica that this sentinel cannot reach may still acknowledge to its master.
            self.info(address).map_or_else(
                || self.info(&group.master).is_some_and(|master| master.lists(address)),
                |info| info.link_up,
            )
        };
        members.filter(|(address, _)| is_live(address)).count()
    }
}

pub(super) fn abandon_advice(cluster: &Cluster, shard: &str) -> String {
    Step::abandon_shard(cluster.name(), shard).clause()
}

/// Whether the server has a confirmed map of this cluster.
pub(super) fn has_map(report: &ServerReport, cluster: &Cluster) -> bool {
    report.confirmed && report.cluster_id.as_ref() == Some(&cluster.map.id)
}

/// Whether the server has a map of another cluster.
pub(super) fn is_foreign(report: &ServerReport, cluster: &Cluster) -> bool {
    report.cluster_id.as_ref().is_some_and(|id| *id != cluster.map.id)
}

/// The shards as they will be after the open moves that `keeps` selects.
pub(super) fn projected(cluster: &Cluster, keeps: impl Fn(&Move) -> bool) -> Vec<PlanShard> {
    let mut shards: Vec<PlanShard> = (cluster.map.shards.iter().zip(&cluster.shards))
        .map(|(shard, state)| PlanShard {
            name: shard.name.clone(),
            slots: shard.slots.clone(),
            incoming: SlotSet::default(),
            weight: state.weight,
        })
        .collect();
    let moves = cluster.open_moves.iter().filter(|open| keeps(open));
    apply_moves(&mut shards, moves.map(|open| (&open.slots, &open.source, &open.target)));
    shards
}

/// Applies moves, each given as its slots, source and target.
pub(super) fn apply_moves<'m>(
    shards: &mut [PlanShard],
    moves: impl Iterator<Item = (&'m SlotSet, &'m String, &'m String)>,
) {
    let mut by_name: BTreeMap<String, &mut PlanShard> =
        shards.iter_mut().map(|shard| (shard.name.clone(), shard)).collect();
    for (slots, source, target) in moves {
        if let Some(source) = by_name.get_mut(source) {
            source.slots = source.slots.difference(slots);
        }
        if let Some(target) = by_name.get_mut(target) {
            target.slots = target.slots.union(slots);
            target.incoming = target.incoming.union(slots);
        }
    }
}
