//! A group as it was set up, with every server running and in sync. It shows which tolerance is lost, which change would
//! help, and what a fleet will survive before it is installed.

use super::outcome::{Survivors, Votes, is_lost};
use super::servers::Servers;
use crate::base::model::durability::{Durability, WhenDegraded};
use crate::base::model::tolerance::{AtRisk, Place};
use crate::base::model::{Address, RunId};
use crate::base::stdx::time::Instant;
use crate::sentinel::failover::successor;
use crate::sentinel::ledger::settings::group::Settings;
use crate::sentinel::ledger::{Group, Rule, SyncSet, quorum_for};
use crate::sentinel::monitor::frozen::FrozenReplica;
use crate::sentinel::monitor::instances::Registry;
use crate::sentinel::monitor::sdown;
use std::collections::BTreeSet;

/// A group of a fleet that does not run yet.
pub(crate) struct PlannedGroup {
    pub name: String,
    pub quorum: usize,
    pub durability: Durability,
    pub when_degraded: WhenDegraded,
    pub standby_zone: Option<String>,
    /// Each with its zone. The master is first.
    pub servers: Vec<(Address, Option<String>)>,
}

#[derive(Clone)]
pub(super) struct Layout {
    /// `with` keeps its sync set complete.
    group: Group,
    ineligible: BTreeSet<Address>,
    /// The master's value, which is taken for the operator's choice for all servers.
    min_replicas: usize,
}

impl Layout {
    pub(crate) fn planned(plan: &PlannedGroup) -> Option<Layout> {
        let ((master, _), replicas) = plan.servers.split_first()?;
        let settings = Settings {
            durability: plan.durability,
            when_degraded: plan.when_degraded,
            standby_zone: plan.standby_zone.clone(),
            ..Settings::with_quorum(plan.quorum)
        };
        let group = Group::new(&plan.name, master, &settings, 0);
        Some(Layout { group, ineligible: BTreeSet::new(), min_replicas: 0 }.with(|group| {
            group.replicas.extend(replicas.iter().map(|(at, _)| at.clone()));
            group
                .settings
                .policy
                .zones
                .extend(plan.servers.iter().filter_map(|(at, zone)| Some((at.clone(), zone.clone()?))));
        }))
    }

    /// Priorities and the maintenance of replicas are the operator's choice, so they are part of the layout.
    pub(crate) fn of(group: &Group, registry: &Registry, now: Instant) -> Layout {
        let is_ineligible = |at: &&Address| {
            let copy = registry
                .get(at)
                .and_then(|server| FrozenReplica::from_facts(server.last_known_info.as_ref()?));
            // A wrong mode or release is a fault of the server, and costs the group tolerance that its layout has.
            let repaired = copy.map(|copy| FrozenReplica {
                cluster_mode: true,
                is_too_old: false,
                durability_limit: None,
                ..copy
            });
            repaired.is_some_and(|copy| successor::ineligible_reason(group, at, &copy).is_some())
        };
        let is_expected = |at: &&Address| {
            let Some(server) = registry.get(at) else { return false };
            let is_away = sdown::suspect(server, group, now) || !group.sync_set().members.contains_key(at);
            let is_excused = is_away && (group.policy.instances.contains_key(at) || group.is_replaced(at));
            !is_excused && !group.ignores(at) && !server.ownership.is_alias()
        };
        let intact = Group {
            replicas: group.replicas.iter().filter(is_expected).cloned().collect(),
            servers: group.servers.clone(),
            managed: group.managed.clone(),
            ..Group::new(&group.name, &group.master, &group.settings, 0)
        };
        let ineligible = group.replicas.iter().filter(is_ineligible).cloned().collect();
        let min_replicas = Servers { group, registry }.min_replicas(&group.master);
        Layout { group: intact, ineligible, min_replicas }.with(|_| {})
    }

    pub(crate) fn group(&self) -> &Group {
        &self.group
    }

    pub(crate) fn is_eligible(&self, replica: &Address) -> bool {
        !self.ineligible.contains(replica)
    }

    /// The layout after this change.
    pub(crate) fn with(&self, change: impl FnOnce(&mut Group)) -> Layout {
        let mut layout = self.clone();
        let group = &mut layout.group;
        change(group);
        let run_id = RunId::parse(&"0".repeat(40));
        let members = group.local_replicas().filter_map(|at| Some((at.clone(), run_id.clone()?))).collect();
        let automatic =
            if self.group.has_quorum_for_wait() { 1 } else { quorum_for(group.local_replicas().count()) };
        let quorum = group.settings.policy.sync_quorum.unwrap_or(automatic);
        group.sets =
            vec![SyncSet { quorum, members, durability: group.settings.durability, ..SyncSet::default() }];
        layout
    }

    pub(crate) fn survivors(&self, lost: &[Place]) -> Survivors {
        let group = &self.group;
        let is_left = |at: &Address| !is_lost(lost, at, group.zone(at));
        let members = || group.local_replicas().filter(|at| is_left(at));
        let promotion = (!is_left(&group.master)).then(|| {
            let rule = group.count_members(|at, _| is_left(at), |_| false);
            let successor =
                members().find(|at| self.is_eligible(at)).ok_or("no replica that can be promoted is left")?;
            if rule == Rule::Met || !group.settings.safe() {
                Ok(successor.clone())
            } else {
                Err(rule.explain())
            }
        });
        let (members, streaming) =
            (members().count(), group.replicas.iter().filter(|at| is_left(at)).count());
        let lease_quorum = group.lease_quorum();
        Survivors {
            promotion,
            at_risk: AtRisk::None,
            members,
            confirming: members,
            streaming,
            lease_quorum,
            min_replicas: self.min_replicas,
            candidates: Vec::new(),
            failed_check: None,
            unfit_candidate: None,
        }
    }

    /// Whether it survives, given enough sentinels.
    pub(crate) fn survives(&self, lost: &[Place]) -> bool {
        self.survivors(lost).predict(&self.group, Votes::ENOUGH, false).outcome.survives()
    }
}
