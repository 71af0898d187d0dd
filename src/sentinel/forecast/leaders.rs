//! Applies the readiness table to a loss: which of the remaining voters could lead, and what each could do.

use super::Forecaster;
use super::outcome::{Obstacle, Prediction, Survivors, Votes, is_lost};
use crate::base::model::remedy::{Action, Finding, Step};
use crate::base::model::tolerance::{Outcome, Place, SentinelPlace};
use crate::base::model::{Address, NodeId};
use crate::sentinel::group::GroupRuntime;
use crate::sentinel::ledger::Group;
use crate::sentinel::monitor::instances::Instance;

impl Forecaster<'_> {
    pub(super) fn voters_left<'a>(&'a self, lost: &'a [Place]) -> impl Iterator<Item = &'a SentinelPlace> {
        self.sentinels
            .iter()
            .filter(|it| it.voter && it.reachable && !is_lost(lost, &it.address, it.zone.as_deref()))
    }

    pub(super) fn can_elect(&self, lost: &[Place]) -> bool {
        self.electable(lost).next().is_some()
    }

    /// The remaining voters that would get a majority, each with its votes.
    fn electable<'a>(&'a self, lost: &'a [Place]) -> impl Iterator<Item = (NodeId, Votes)> {
        let (ids, all) = (|| self.voters_left(lost).map(|it| it.id), Votes::after(&self.sentinels, lost));
        let with_votes = ids().map(move |id| (id, all.with_left(self.node.readiness.votes_for(id, ids()))));
        with_votes.filter(|(_, votes)| votes.has_majority())
    }

    /// A failover is promised only once every candidate is known to accept its promotion.
    pub(super) fn predict(
        &self,
        group: &Group,
        runtime: &GroupRuntime,
        lost: &[Place],
        is_held: bool,
    ) -> Prediction {
        let prediction = self.worst_prediction(group, runtime, lost, is_held);
        // A refusal enters the readiness table only once it has lasted, which is another moment for each sentinel.
        let table = self.node.readiness;
        let is_unchecked = |at: &&Address| {
            let is_pending = |id: NodeId| !table.is_blocked(id, at) && !table.can_use(id, at);
            !self.registry.get(at).is_some_and(Instance::accepts_promotion)
                && (!table.is_blocked(self.node.config.id, at)
                    || self.electable(lost).any(|(id, _)| is_pending(id)))
        };
        match prediction.candidates.iter().find(is_unchecked).filter(|_| prediction.obstacle.is_none()) {
            Some(candidate) => {
                let obstacle = Some(Obstacle::Unchecked(candidate.clone()));
                Prediction { outcome: Outcome::Unknown, successor: None, obstacle, ..prediction }
            }
            None => prediction,
        }
    }

    /// The worst outcome under the leaders that the fleet may settle on.
    fn worst_prediction(
        &self,
        group: &Group,
        runtime: &GroupRuntime,
        lost: &[Place],
        is_held: bool,
    ) -> Prediction {
        let (table, votes) = (self.node.readiness, Votes::after(&self.sentinels, lost));
        let mut survivors = Survivors::observed(group, self.registry, runtime, lost, |_| false, self.now);
        // It could be promoted over an open link, but the clients would have to connect to it.
        if let Some(closed) = survivors.candidates.iter().find(|at| table.refuses_new_connections(at)) {
            let step = Step::new(
                Action::Configure,
                format!("Correct the password, certificate, bind or maxclients of {closed}"),
            );
            let finding = Finding::new(format!(
                "{closed} may be promoted, and no sentinel can open a new connection to it"
            ));
            survivors.failed_check = Some(finding.about([closed]).step(step.on([closed])));
        }
        let mut intact = survivors.predict(group, votes, is_held);
        if intact.obstacle.is_some() || !table.affects_failovers() {
            return intact;
        }
        // Leadership moves to a sentinel that can use the most servers.
        let blocked = |id: NodeId| {
            let gone =
                group.instances().filter(|at| is_lost(lost, at, group.zone(at)) && table.is_blocked(id, at));
            table.blocked_count(id).saturating_sub(gone.count())
        };
        let Some(fewest) = self.electable(lost).map(|(id, _)| blocked(id)).min() else {
            let prediction = survivors.predict(group, votes.with_left(0), is_held);
            return Prediction { obstacle: Some(Obstacle::Election), ..prediction };
        };
        let led_by = |id: NodeId, votes: Votes| {
            Survivors::observed(group, self.registry, runtime, lost, |at| table.is_blocked(id, at), self.now)
                .predict(group, votes, is_held)
        };
        // In mode `available`, the first leader promotes one of the servers that it can use before it hands over.
        if !group.settings.safe() {
            let failovers = self.electable(lost).map(|(id, votes)| led_by(id, votes));
            let risks = failovers.filter(|it| it.outcome == Outcome::Failover).map(|it| it.at_risk);
            intact.at_risk = risks.fold(intact.at_risk, Ord::max);
        }
        let failure = |(id, votes): (NodeId, Votes)| {
            // Only a leader that can use the master shrinks its sync set and grants its lease.
            if intact.outcome == Outcome::Pause && table.is_blocked(id, &group.master) {
                return Some(Prediction {
                    outcome: Outcome::Outage,
                    obstacle: Some(Obstacle::Access),
                    ..intact.clone()
                });
            }
            let prediction = led_by(id, votes);
            let obstacle = match prediction.obstacle.as_ref()? {
                Obstacle::Quorum => Obstacle::Election,
                _ => Obstacle::Access,
            };
            // The servers that the leader cannot use still have their data.
            Some(Prediction { obstacle: Some(obstacle), at_risk: intact.at_risk, ..prediction })
        };
        let worst = self.electable(lost).filter(|(id, _)| blocked(*id) == fewest).find_map(failure);
        worst.unwrap_or(intact)
    }
}
