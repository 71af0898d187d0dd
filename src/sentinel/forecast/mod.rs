//! Predicts what the loss of hosts or zones would do (guarantee P21), from one sentinel's current view.

mod layout;
mod outcome;
mod remedy;
mod summary;

pub(crate) use layout::PlannedGroup;
pub(crate) use summary::describe_layout;

use crate::base::model::remedy::{Action, Finding, Step};
use crate::base::model::status::GroupStatus;
use crate::base::model::tolerance::{
    Forecast, GroupForecast, GroupTolerance, Place, PlaceKind, SentinelPlace, Tolerance, enumerate,
};
use crate::base::model::{Address, NodeId};
use crate::base::stdx::time::Instant;
use crate::sentinel::failover::limits;
use crate::sentinel::failover::loss::OffsetHistory;
use crate::sentinel::fleet::view::NodeView;
use crate::sentinel::ledger::Group;
use crate::sentinel::ledger::settings::group::printable;
use crate::sentinel::monitor::instances::Registry;
use layout::Layout;
use outcome::{Obstacle, Survivors, Votes, is_lost};
use remedy::Case;
use std::collections::BTreeSet;
use summary::Places;

pub(crate) struct Forecaster<'a> {
    node: NodeView<'a>,
    registry: &'a Registry,
    blast_radius_percent: u64,
    sentinels: Vec<SentinelPlace>,
    now: Instant,
}

impl<'a> Forecaster<'a> {
    pub(crate) fn new(
        node: NodeView<'a>,
        registry: &'a Registry,
        blast_radius_percent: u64,
        now: Instant,
    ) -> Self {
        let ledger = node.ledger;
        // The connection to a lost machine stays open for a while, but the leader hears every peer at each heartbeat.
        let is_reachable = |id: NodeId| {
            node.peers.get(&id).is_some_and(|peer| {
                let is_heard = match node.is_active_leader() {
                    true => peer.heard_at.is_some_and(|at| now.since(at) < node.leader_limit()),
                    false => !ledger.groups.values().next().is_some_and(|group| group.silent.contains(&id)),
                };
                peer.connected && !peer.rejected && is_heard
            })
        };
        let sentinels = ledger.membership.members.iter().map(|(&id, member)| SentinelPlace {
            id,
            address: member.address.clone(),
            zone: ledger.sentinel_zone(id).map(str::to_owned),
            voter: !member.learner,
            standby: ledger.admissions.standby.contains(&id),
            reachable: id == node.config.id || is_reachable(id),
        });
        Forecaster { node, registry, blast_radius_percent, sentinels: sentinels.collect(), now }
    }

    /// The forecast for the loss of these hosts and zones. The error is the reply for a client.
    pub(crate) fn forecast(
        &self,
        names: &[&str],
        offsets: impl Fn(&str) -> Option<&'a OffsetHistory>,
    ) -> Result<Forecast, String> {
        let lost = self.places_named(names)?;
        let (votes, is_held) = (Votes::after(&self.sentinels, &lost), self.would_hold(&lost));
        let groups = Vec::from_iter(self.groups().filter_map(|group| {
            let survivors = Survivors::observed(group, self.registry, offsets(&group.name)?, &lost, self.now);
            let prediction = survivors.predict(group, votes, is_held);
            let (reason, remedy) = prediction
                .obstacle
                .map(|obstacle| {
                    let layout = &Layout::of(group, self.registry, self.now);
                    let case = Case { group, layout, sentinels: &self.sentinels, lost: &lost };
                    (case.reason(&obstacle), case.remedy(&obstacle).sentence())
                })
                .unzip();
            Some(GroupForecast {
                group: group.name.clone(),
                outcome: prediction.outcome,
                successor: prediction.successor,
                at_risk: prediction.at_risk,
                reason,
                remedy,
            })
        }));
        let survives = votes.has_majority() && groups.iter().all(|group| group.outcome.survives());
        Ok(Forecast { lost, survives, voters: votes.all, voters_left: votes.left, groups })
    }

    /// Tries only the places of the group's own servers, so that its cost does not grow with the fleet.
    pub(crate) fn group_tolerance(&self, group: &Group, offsets: &OffsetHistory) -> GroupTolerance {
        if group.is_abandoned() || self.node.config.observe {
            return GroupTolerance::default();
        }
        let obstacle = |lost: &[Place]| {
            let survivors = Survivors::observed(group, self.registry, offsets, lost, self.now);
            survivors.predict(group, Votes::after(&self.sentinels, lost), false).obstacle
        };
        let mut tolerance = GroupTolerance { is_down: obstacle(&[]).is_some(), ..GroupTolerance::default() };
        tolerance.lost = self.node.ledger.missing_standby_zone(group).map(|zone| {
            Finding::new(
                "the group has servers in both sites but no standby-zone, so a takeover would skip it",
            )
            .step(Step::new(Action::Configure, "Run").command(&[
                "config",
                "set",
                &group.name,
                "standby-zone",
                zone,
            ]))
        });
        for place in places_of(group) {
            let lost = std::slice::from_ref(&place);
            let Some(obstacle) = obstacle(lost) else { continue };
            // Missing sentinels and holds have problems of their own.
            if tolerance.lost.is_none() && !tolerance.is_down && matches!(obstacle, Obstacle::Servers(_)) {
                let layout = &Layout::of(group, self.registry, self.now);
                let case = Case { group, layout, sentinels: &self.sentinels, lost };
                tolerance.lost = layout.survives(lost).then(|| {
                    Finding::new(case.reason(&obstacle))
                        .after(&format!("the group would not survive the loss of {place}"))
                        .step(case.remedy(&obstacle))
                });
            }
            tolerance.critical.push(place);
        }
        tolerance
    }

    pub(crate) fn tolerance(&self, groups: &[GroupStatus]) -> Option<Tolerance> {
        if self.node.config.observe || self.sentinels.is_empty() {
            return None;
        }
        let is_down = !self.node.is_fresh(self.now) || groups.iter().any(|group| group.tolerance.is_down);
        let critical = BTreeSet::from_iter(groups.iter().flat_map(|group| &group.tolerance.critical));
        let mut tolerance = Places::new(&self.sentinels, self.groups())
            .summarize(self.sentinels.clone(), |place| {
                is_down || critical.contains(place) || self.would_hold(std::slice::from_ref(place))
            });
        if is_down {
            "Survives no further loss.".clone_into(&mut tolerance.summary);
        }
        Some(tolerance)
    }

    fn groups(&self) -> impl Iterator<Item = &Group> {
        self.node.ledger.groups.values().filter(|group| !group.is_abandoned())
    }

    fn would_hold(&self, lost: &[Place]) -> bool {
        if self.blast_radius_percent == 0 {
            return false;
        }
        let loses_master = |group: &&Group| {
            group.policy.pause.is_none() && is_lost(lost, &group.master, group.zone(&group.master))
        };
        let masters = self.groups().filter(loses_master).count();
        masters > 0 && limits::would_hold(self.node.ledger, masters, self.blast_radius_percent)
    }

    /// A name that is both a host and a zone means both.
    fn places_named(&self, names: &[&str]) -> Result<Vec<Place>, String> {
        let known = Places::new(&self.sentinels, self.groups()).all;
        let mut lost = BTreeSet::new();
        for name in names {
            let host = Address::new(*name, 0);
            let mut named = known.iter().filter(|place| place.contains(&host, Some(name))).peekable();
            if named.peek().is_none() {
                let list = |kind: PlaceKind| match enumerate(
                    known.iter().filter(|it| it.kind == kind).map(|it| &it.name),
                    "and",
                ) {
                    list if list.is_empty() => "none".to_owned(),
                    list => list,
                };
                return Err(format!(
                    "ERR no host or zone is named '{}' (zones: {}; hosts: {})",
                    printable(name),
                    list(PlaceKind::Zone),
                    list(PlaceKind::Host)
                ));
            }
            lost.extend(named.cloned());
        }
        Ok(lost.into_iter().collect())
    }
}

fn places_of(group: &Group) -> BTreeSet<Place> {
    group.instances().flat_map(|at| Place::of(at, group.zone(at))).collect()
}
