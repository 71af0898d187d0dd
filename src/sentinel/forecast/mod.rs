//! Predicts what the loss of hosts or zones would do (guarantee P21), from one sentinel's current view.

mod comparison;
mod layout;
mod leaders;
mod machines;
mod outcome;
mod remedy;
mod servers;
mod shrinkage;
mod summary;
#[cfg(test)]
mod tests;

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
use crate::sentinel::fleet::view::NodeView;
use crate::sentinel::group::GroupRuntime;
use crate::sentinel::ledger::Group;
use crate::sentinel::ledger::settings::group::printable;
use crate::sentinel::monitor::instances::Registry;
use layout::Layout;
use outcome::{Obstacle, Prediction, Votes, is_lost};
use remedy::Case;
use servers::Servers;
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
                // A follower's own link to a peer is a fault of that link only.
                let is_linked = (peer.connected && !peer.rejected)
                    || node.remote_leader().is_some_and(|leader| node.readiness.reports_link(leader, id));
                is_linked && is_heard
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
        runtime: impl Fn(&str) -> Option<&'a GroupRuntime>,
    ) -> Result<Forecast, String> {
        let lost = self.places_named(names)?;
        let (votes, is_held) = (Votes::after(&self.sentinels, &lost), self.would_hold(&lost));
        let groups = Vec::from_iter(
            self.groups()
                .filter_map(|group| Some(self.group_forecast(group, runtime(&group.name)?, &lost, is_held))),
        );
        let survives = self.can_elect(&lost) && groups.iter().all(|group| group.outcome.survives());
        let unchecked = self.unchecked_sentinels(&lost);
        Ok(Forecast { lost, survives, voters: votes.all, voters_left: votes.left, groups, unchecked })
    }

    fn group_forecast(
        &self,
        group: &Group,
        runtime: &GroupRuntime,
        lost: &[Place],
        is_held: bool,
    ) -> GroupForecast {
        let mut prediction = self.predict(group, runtime, lost, is_held);
        let is_left = |at: &Address| !is_lost(lost, at, group.zone(at));
        let mut unchecked =
            Servers { group, registry: self.registry }.unchecked(&prediction.candidates, is_left);
        let zoneless = Vec::from_iter(group.instances().filter(|at| {
            has_zone(lost) && group.zone(at).is_none() && is_left(at) && !group.is_replaced(at)
        }));
        if !zoneless.is_empty() && prediction.obstacle.is_none() {
            let hosts = zoneless.iter().flat_map(|at| Place::of(at, None));
            let worst =
                self.predict(group, runtime, &Vec::from_iter(lost.iter().cloned().chain(hosts)), is_held);
            let names = enumerate(&zoneless, "and");
            unchecked.push(format!("the zone of {names}"));
            if worst.obstacle.is_some() {
                let step = Step::new(Action::Configure, "Give each server its zone with").template(&[
                    "config",
                    "set",
                    &group.name,
                    "zones",
                    "HOST:PORT=ZONE,...",
                ]);
                let finding =
                    Finding::new(format!("no zone is known for {names}, which may be lost too")).step(step);
                prediction = Prediction { obstacle: Some(Obstacle::FailedCheck(finding)), ..worst };
            }
        }
        let (reason, remedy) =
            prediction.obstacle.map(|obstacle| self.explain(group, lost, &obstacle)).unzip();
        GroupForecast {
            group: group.name.clone(),
            unchecked: if reason.is_none() { unchecked } else { Vec::new() },
            outcome: prediction.outcome,
            successor: prediction.successor,
            at_risk: prediction.at_risk,
            reason,
            remedy,
        }
    }

    /// The reason and the remedy.
    fn explain(&self, group: &Group, lost: &[Place], obstacle: &Obstacle) -> (String, String) {
        let layout = &Layout::of(group, self.registry, self.now);
        let case = Case { group, layout, sentinels: &self.sentinels, lost };
        let (table, ledger) = (self.node.readiness, self.node.ledger);
        let cause = match obstacle {
            Obstacle::Election => table.election_finding(ledger),
            Obstacle::Access => {
                table.access_finding(ledger, |_, at| group.knows(at) && !is_lost(lost, at, group.zone(at)))
            }
            _ => None,
        };
        let step =
            cause.iter().flat_map(|it| &it.steps).next().cloned().unwrap_or_else(|| case.remedy(obstacle));
        let reason = case.reason(obstacle);
        (cause.map(|it| it.after(&reason).evidence).unwrap_or(reason), step.sentence())
    }

    fn unchecked_sentinels(&self, lost: &[Place]) -> Vec<String> {
        let list = |what: &str, is_unknown: &dyn Fn(&SentinelPlace) -> bool| {
            let ids = Vec::from_iter(self.voters_left(lost).filter(|it| is_unknown(it)).map(|it| it.id));
            (!ids.is_empty()).then(|| format!("{what} of sentinel {}", enumerate(ids, "and")))
        };
        let lists = [
            list("the links, logins and disk", &|it| !self.node.readiness.has_report(it.id)),
            list("the zone", &|it| has_zone(lost) && it.zone.is_none()),
        ];
        lists.into_iter().flatten().collect()
    }

    /// While all is well, it tries only the places of the group's own servers, which keeps it cheap.
    pub(crate) fn group_tolerance(&self, group: &Group, runtime: &GroupRuntime) -> GroupTolerance {
        if group.is_abandoned() || self.node.config.observe {
            return GroupTolerance::default();
        }
        let obstacle = |lost: &[Place]| self.predict(group, runtime, lost, false).obstacle;
        let present = self.predict(group, runtime, &[], false);
        let mut tolerance = GroupTolerance {
            is_down: present.obstacle.is_some(),
            failed_checks: Servers { group, registry: self.registry }.problems(),
            reduced: self.shrinkage(group),
            ..GroupTolerance::default()
        };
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
        let places = places_of(group);
        for place in places.iter().cloned() {
            let lost = std::slice::from_ref(&place);
            let Some(obstacle) = obstacle(lost) else { continue };
            if matches!(obstacle, Obstacle::Unchecked(_)) {
                tolerance.unchecked.push(place);
                continue;
            }
            // The sentinels and holds have problems of their own.
            let is_of_servers = matches!(
                obstacle,
                Obstacle::Servers(_) | Obstacle::FailedCheck(_) | Obstacle::UnfitCandidate(_)
            );
            if tolerance.lost.is_none() && !tolerance.is_down && is_of_servers {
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
        let machines = self.machines([group]);
        let is_critical = |machine: &&Place| obstacle(&machines.lost_with(machine)).is_some();
        tolerance.critical.extend(machines.names().filter(is_critical).cloned());
        // A pending failover needs its quorum, and a flaw can make one sentinel the only useful leader.
        if !tolerance.is_down && (present.successor.is_some() || self.node.readiness.affects_failovers()) {
            let of_sentinels =
                self.sentinels.iter().flat_map(|it| Place::of(&it.address, it.zone.as_deref()));
            let others = BTreeSet::from_iter(of_sentinels.filter(|place| !places.contains(place)));
            // The summary of the fleet covers the majority.
            let is_needed = |place: &Place| {
                obstacle(std::slice::from_ref(place)).is_some_and(|it| it != Obstacle::Majority)
            };
            tolerance.critical.extend(others.into_iter().filter(is_needed));
        }
        tolerance
    }

    pub(crate) fn tolerance(&self, groups: &[GroupStatus]) -> Option<Tolerance> {
        if self.node.config.observe || self.sentinels.is_empty() {
            return None;
        }
        let is_down = !self.node.is_fresh(self.now) || groups.iter().any(|group| group.tolerance.is_down);
        let critical = BTreeSet::from_iter(
            groups.iter().flat_map(|it| it.tolerance.critical.iter().chain(&it.tolerance.unchecked)),
        );
        let machines = self.machines(self.groups());
        let places = Places::new(&self.sentinels, self.groups()).on_machines(&machines);
        let mut tolerance = places.summarize(self.sentinels.clone(), |place| {
            let lost = &machines.lost_with(place);
            is_down
                || lost.iter().any(|it| critical.contains(it))
                || !self.can_elect(lost)
                || self.would_hold(lost)
        });
        if is_down {
            "Survives no further loss.".clone_into(&mut tolerance.summary);
        } else if groups.iter().any(|group| !group.tolerance.unchecked.is_empty()) {
            "What it would survive is not known until the replicas are checked."
                .clone_into(&mut tolerance.summary);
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
        let machines = self.machines(self.groups());
        let mut known = Places::new(&self.sentinels, self.groups()).all;
        known.extend(machines.names().cloned());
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
            lost.extend(named.flat_map(|place| machines.lost_with(place)));
        }
        Ok(lost.into_iter().collect())
    }
}

fn places_of(group: &Group) -> BTreeSet<Place> {
    group.instances().flat_map(|at| Place::of(at, group.zone(at))).collect()
}

fn has_zone(places: &[Place]) -> bool {
    places.iter().any(|place| place.kind == PlaceKind::Zone)
}
