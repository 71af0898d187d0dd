//! The outcome of a loss for one group. The failover preview decides on the promotion, so the forecast has no promotion
//! rule of its own.

use crate::base::model::Address;
use crate::base::model::tolerance::{AtRisk, Outcome, Place, SentinelPlace};
use crate::base::stdx::tally::majority;
use crate::base::stdx::time::Instant;
use crate::sentinel::failover::loss::OffsetHistory;
use crate::sentinel::failover::modified_master;
use crate::sentinel::failover::preview::preview_without;
use crate::sentinel::failover::successor::{Choice, ineligible_reason};
use crate::sentinel::ledger::{Group, Rule, quorum_for};
use crate::sentinel::monitor::instances::{Instance, Registry};
use crate::sentinel::monitor::sdown;
use crate::sentinel::replicas::lease::replica_quorum;

pub(super) fn is_lost(lost: &[Place], address: &Address, zone: Option<&str>) -> bool {
    lost.iter().any(|place| place.contains(address, zone))
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Votes {
    pub all: usize,
    pub left: usize,
    /// The loss includes a running voter, which may be the leader by then.
    may_need_election: bool,
}

impl Votes {
    /// For the question whether the servers alone would allow the group to continue.
    pub const ENOUGH: Votes = Votes { all: 1, left: usize::MAX, may_need_election: false };

    pub fn after(sentinels: &[SentinelPlace], lost: &[Place]) -> Votes {
        let voters = || sentinels.iter().filter(|it| it.voter);
        let reachable = || voters().filter(|it| it.reachable);
        let left = reachable().filter(|it| !is_lost(lost, &it.address, it.zone.as_deref())).count();
        Votes { all: voters().count(), left, may_need_election: left < reachable().count() }
    }

    pub fn has_majority(self) -> bool {
        self.left >= majority(self.all)
    }
}

/// Why a group does not survive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Obstacle {
    Majority,
    Quorum,
    Maintenance,
    BlastRadius,
    /// The remaining servers are not enough, for this reason.
    Servers(String),
}

#[derive(Clone, Debug)]
pub(super) struct Prediction {
    pub outcome: Outcome,
    pub successor: Option<Address>,
    pub at_risk: AtRisk,
    pub obstacle: Option<Obstacle>,
}

/// The servers of a group that a loss leaves.
#[derive(Debug)]
pub(super) struct Survivors {
    /// The successor, or why there is none. `None` if the master is left.
    pub promotion: Option<Result<Address, String>>,
    pub at_risk: AtRisk,
    /// The replicas that are in the sync set.
    pub members: usize,
    /// The replicas that are in the sync set or can join it, including the successor.
    pub confirming: usize,
    /// The replicas of both sites, all of which a stock master counts.
    pub streaming: usize,
    /// The members that together renew the master's lease. 0 if only the leader does.
    pub lease_quorum: usize,
}

impl Survivors {
    pub fn observed(
        group: &Group,
        registry: &Registry,
        offsets: &OffsetHistory,
        lost: &[Place],
        now: Instant,
    ) -> Survivors {
        let left = |address: &Address| {
            let server = registry.get(address).filter(|it| it.up() && !sdown::suspect(it, group, now))?;
            server.current().filter(|_| !is_lost(lost, address, group.zone(address)))
        };
        let has_master =
            left(&group.master).is_some_and(|info| info.is_master() && info.run_id == group.run_id);
        let is_member = |at: &Address| {
            group
                .sync_set()
                .members
                .get(at)
                .is_some_and(|id| left(at).is_some_and(|info| info.run_id.as_ref() == Some(id)))
        };
        let streaming =
            || group.replicas.iter().filter(|at| is_member(at) || left(at).is_some_and(|info| info.link_up));
        let members = streaming().filter(|at| is_member(at)).count();
        let mut survivors = Survivors {
            promotion: None,
            at_risk: AtRisk::None,
            members,
            confirming: members,
            streaming: streaming().count(),
            lease_quorum: replica_quorum(group, registry),
        };
        if has_master && !group.failing_over() {
            return survivors;
        }
        let preview = preview_without(group, registry, offsets, now, |at| left(at).is_none());
        // Mode `available` promotes without the writes that only an ineligible replica holds.
        let is_unused = |at: &Address| {
            preview.candidates.get(at).is_none_or(|copy| ineligible_reason(group, at, copy).is_some())
        };
        let of_eligible =
            (!group.settings.safe()).then(|| preview_without(group, registry, offsets, now, is_unused));
        survivors.at_risk = match of_eligible.as_ref().unwrap_or(&preview).rule {
            _ if has_master => AtRisk::None,
            Rule::Met if group.certain_durability().is_async() => AtRisk::Unconfirmed,
            Rule::Met => AtRisk::None,
            _ if preview.candidates.values().any(|copy| copy.holds(group).is_some()) => AtRisk::Confirmed,
            _ => AtRisk::All,
        };
        survivors.promotion = Some(match &preview.choice {
            _ if group.failing_over() => Err("a failover is in progress".to_owned()),
            _ if preview.candidates.is_empty() => Err("no server is left".to_owned()),
            _ if !preview.is_feasible(group) => {
                Err(preview.loss_refusal.clone().unwrap_or_else(|| preview.rule.explain()))
            }
            Choice::Nobody(reason) => Err(reason.clone()),
            Choice::Promote(at, _) if registry.get(at).is_some_and(Instance::disk_refuses_writes) => {
                Err(format!("{at} cannot save to its disk"))
            }
            Choice::Promote(at, _) => {
                modified_master::refusal(group, registry).map_or(Ok(at.clone()), |it| Err(it.evidence))
            }
        });
        survivors
    }

    /// Why the master, or its successor, would refuse writes even after the sync set has shrunk.
    fn shortage(&self, group: &Group) -> Option<String> {
        let promoted = usize::from(self.promotion.is_some());
        let (confirming, streaming) =
            (self.confirming.saturating_sub(promoted), self.streaming.saturating_sub(promoted));
        let (mode, needed) = (
            group.required_durability(),
            group.settings.policy.sync_quorum.unwrap_or(quorum_for(confirming)),
        );
        if !mode.is_async() && group.settings.when_degraded.is_refuse() && confirming < needed {
            return Some(format!(
                "the master would have {confirming} replica(s) in sync, and durability {mode} needs {needed}"
            ));
        }
        let needed = group.managed.get(&group.master).map_or(0, |managed| managed.own.count);
        (streaming < needed).then(|| {
            format!("the master would have {streaming} replica(s), and min-replicas-to-write is {needed}")
        })
    }

    /// Whether the master keeps taking writes without a change of its sync set.
    fn has_enough_members(&self, group: &Group) -> bool {
        let set = group.sync_set();
        let min_replicas = group.managed.get(&group.master).map_or(0, |managed| managed.value.count);
        self.streaming >= min_replicas && (set.durability.is_async() || self.members >= set.required_acks())
    }

    /// `is_held`: the blast-radius guard would hold a failover.
    pub fn predict(&self, group: &Group, votes: Votes, is_held: bool) -> Prediction {
        let of_servers = || {
            self.promotion
                .clone()
                .and_then(Result::err)
                .or_else(|| self.shortage(group))
                .map(Obstacle::Servers)
        };
        let obstacle = match self.promotion {
            _ if !votes.has_majority() => Some(Obstacle::Majority),
            Some(_) if votes.left < group.settings.quorum => Some(Obstacle::Quorum),
            Some(_) if group.policy.pause.is_some() => Some(Obstacle::Maintenance),
            Some(_) if is_held => Some(Obstacle::BlastRadius),
            _ => of_servers(),
        };
        let needs_leader = group.bundled && !(1..=self.members).contains(&self.lease_quorum);
        let outcome = match (&obstacle, &self.promotion) {
            (None, Some(_)) => Outcome::Failover,
            (None, None) if needs_leader && votes.may_need_election => Outcome::Pause,
            (None, None) if self.has_enough_members(group) => Outcome::NoEffect,
            (None, None) => Outcome::Pause,
            (Some(Obstacle::Majority), None) if !needs_leader && self.has_enough_members(group) => {
                Outcome::Unsupervised
            }
            (Some(_), _) => Outcome::Outage,
        };
        let successor = self.promotion.clone().and_then(Result::ok).filter(|_| outcome == Outcome::Failover);
        Prediction { outcome, successor, at_risk: self.at_risk, obstacle }
    }
}
