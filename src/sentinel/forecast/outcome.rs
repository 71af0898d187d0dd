//! The outcome of a loss for one group. The failover preview decides on the promotion, so the forecast has no promotion
//! rule of its own.

use super::comparison::Comparison;
use super::servers::Servers;
use crate::base::model::Address;
use crate::base::model::remedy::{Action, Finding, Step};
use crate::base::model::tolerance::{AtRisk, Outcome, Place, SentinelPlace};
use crate::base::stdx::tally::majority;
use crate::base::stdx::time::Instant;
use crate::sentinel::failover::copies::Observed;
use crate::sentinel::failover::next_step::NextStep;
use crate::sentinel::failover::preview::Preview;
use crate::sentinel::failover::refusal;
use crate::sentinel::failover::successor::{NO_HOLDER, ineligible_reason};
use crate::sentinel::group::GroupRuntime;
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
    pub(crate) const ENOUGH: Votes = Votes { all: 1, left: usize::MAX, may_need_election: false };

    pub(crate) fn after(sentinels: &[SentinelPlace], lost: &[Place]) -> Votes {
        let voters = || sentinels.iter().filter(|it| it.voter);
        let reachable = || voters().filter(|it| it.reachable);
        let left = reachable().filter(|it| !is_lost(lost, &it.address, it.zone.as_deref())).count();
        Votes { all: voters().count(), left, may_need_election: left < reachable().count() }
    }

    pub(crate) fn with_left(self, left: usize) -> Votes {
        Votes { left, ..self }
    }

    pub(crate) fn has_majority(self) -> bool {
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
    /// A check of the remaining servers has failed.
    FailedCheck(Finding),
    /// The failover would succeed, but the new master would lose data or refuse clients.
    UnfitCandidate(Finding),
    /// This candidate is not known to accept a promotion.
    Unchecked(Address),
    /// Enough voters are left, but their links or disks are broken.
    Election,
    /// No possible leader can use the remaining servers.
    Access,
}

#[derive(Clone, Debug)]
pub(super) struct Prediction {
    pub outcome: Outcome,
    pub successor: Option<Address>,
    pub at_risk: AtRisk,
    pub obstacle: Option<Obstacle>,
    /// The replicas of which a failover may promote any.
    pub candidates: Vec<Address>,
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
    /// The operator's `min-replicas-to-write` on the server that will be the master.
    pub min_replicas: usize,
    /// The replicas that may be promoted. Which of them has the newest writes is decided only by the failure.
    pub candidates: Vec<Address>,
    /// Why one of them would be unfit as master, or why the remaining master would take no writes.
    pub failed_check: Option<Finding>,
    /// How one of them differs from the master, so that its promotion would lose data or refuse clients.
    pub unfit_candidate: Option<Finding>,
}

impl Survivors {
    /// `is_blocked` tells which servers the leader cannot use.
    pub(crate) fn observed(
        group: &Group,
        registry: &Registry,
        runtime: &GroupRuntime,
        lost: &[Place],
        is_blocked: impl Fn(&Address) -> bool,
        now: Instant,
    ) -> Survivors {
        let running = |address: &Address| {
            let server = registry.get(address).filter(|it| it.up() && !sdown::suspect(it, group, now))?;
            server.current_info().filter(|_| !is_lost(lost, address, group.zone(address)))
        };
        let has_master =
            running(&group.master).is_some_and(|info| info.is_master() && info.run_id == group.run_id);
        // A replica keeps following a master that stays, whether or not the leader can use it.
        let left = |address: &Address| running(address).filter(|_| has_master || !is_blocked(address));
        let servers = Servers { group, registry };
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
            min_replicas: servers.min_replicas(&group.master),
            candidates: Vec::new(),
            failed_check: None,
            unfit_candidate: None,
        };
        if has_master && !group.failing_over() {
            survivors.failed_check = servers.stuck_min_replicas(survivors.streaming);
            return survivors;
        }
        let observed = Observed { group, registry, offsets: runtime.offset_history(), now };
        let preview = Preview::after_loss(observed, |at| left(at).is_none());
        // Mode `available` promotes without the writes that only an ineligible replica holds.
        let is_unused = |at: &Address| {
            preview.copies.replicas.get(at).is_none_or(|copy| ineligible_reason(group, at, copy).is_some())
        };
        let of_eligible = (!group.settings.safe()).then(|| Preview::after_loss(observed, is_unused));
        survivors.at_risk = match of_eligible.as_ref().unwrap_or(&preview).copies.coverage.rule {
            _ if has_master => AtRisk::None,
            Rule::Met if group.certain_durability().is_async() => AtRisk::Unconfirmed,
            Rule::Met => AtRisk::None,
            _ if preview.copies.best_offset().is_some() => AtRisk::Confirmed,
            _ => AtRisk::All,
        };
        survivors.promotion = Some(match &preview.step {
            _ if group.failing_over() => Err("a failover is in progress".to_owned()),
            _ if preview.copies.replicas.is_empty() => Err("no server is left".to_owned()),
            NextStep::Refuse(reason) => Err(refusal::summary(&preview.copies, reason)),
            // A group that continues without its data, or with a master that takes no writes, has not survived.
            NextStep::Promote(it) if registry.get(&it.address).is_some_and(Instance::disk_refuses_writes) => {
                Err(format!("{} cannot save to its disk", it.address))
            }
            NextStep::Promote(it) if survivors.at_risk != AtRisk::All => Ok(it.address.clone()),
            _ => Err(NO_HOLDER.to_owned()),
        });
        survivors.candidates = preview.copies.replicas.keys().filter(|at| !is_unused(at)).cloned().collect();
        // A higher value than the master's is a failed check, which names its server.
        let highest = survivors.candidates.iter().map(|at| servers.min_replicas(at)).max();
        survivors.min_replicas = survivors.min_replicas.min(highest.unwrap_or(usize::MAX));
        let check = |candidate: &Address| {
            let others = || streaming().filter(|at| *at != candidate);
            let followers = || others().filter(|at| servers.login_fault(at, candidate).is_none());
            let needed = servers.min_replicas(candidate);
            let lacking =
                shortage(group, followers().filter(|at| is_member(at)).count(), followers().count(), needed);
            let cause = |lacking: String| match others().find_map(|at| servers.login_fault(at, candidate)) {
                Some(login) => login.after(&lacking),
                None => Finding::new(lacking)
                    .after(&format!("{candidate} may be promoted"))
                    .about([candidate])
                    .step(
                        Step::new(Action::Configure, format!("Lower min-replicas-to-write on {candidate}"))
                            .on([candidate]),
                    ),
            };
            servers.candidate_fault(candidate).or_else(|| lacking.map(cause))
        };
        survivors.failed_check = survivors.candidates.iter().find_map(check);
        // The replica with the newest writes is promoted, so the lag of the others costs nothing.
        let successor = survivors.promotion.as_ref().and_then(|promotion| promotion.as_ref().ok());
        let lag = |candidate: &Address| {
            let sees_master = registry.get(&group.master).is_some_and(|it| !sdown::suspect(it, group, now));
            let matters = successor == Some(candidate) && survivors.at_risk != AtRisk::None && sees_master;
            let replica = registry
                .get(candidate)
                .filter(|_| matters && left(candidate).is_some_and(|it| it.link_up))?;
            Some(runtime.lag_samples().of(group, replica, now)?.at_least)
        };
        let mut comparisons =
            survivors.candidates.iter().filter_map(|at| Comparison::of(servers, at, lag(at)));
        survivors.unfit_candidate = comparisons.find_map(|it| it.flaw());
        survivors
    }

    fn shortage(&self, group: &Group) -> Option<String> {
        let promoted = usize::from(self.promotion.is_some());
        let (confirming, streaming) =
            (self.confirming.saturating_sub(promoted), self.streaming.saturating_sub(promoted));
        shortage(group, confirming, streaming, self.min_replicas)
    }

    /// Whether the master keeps taking writes without a change of its sync set.
    fn has_enough_members(&self, group: &Group) -> bool {
        let set = group.sync_set();
        let min_replicas =
            group.managed.get(&group.master).map_or(self.min_replicas, |managed| managed.value.count);
        self.streaming >= min_replicas && (set.durability.is_async() || self.members >= set.required_acks())
    }

    /// `is_held`: the blast-radius guard would hold a failover.
    pub(crate) fn predict(&self, group: &Group, votes: Votes, is_held: bool) -> Prediction {
        let of_servers = || {
            self.promotion
                .clone()
                .and_then(Result::err)
                .or_else(|| self.shortage(group))
                .map(Obstacle::Servers)
                .or_else(|| self.failed_check.clone().map(Obstacle::FailedCheck))
                .or_else(|| self.unfit_candidate.clone().map(Obstacle::UnfitCandidate))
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
            (Some(Obstacle::UnfitCandidate(_)), _) => Outcome::HarmfulFailover,
            (Some(_), _) => Outcome::Outage,
        };
        let successor = self.promotion.clone().and_then(Result::ok).filter(|_| outcome == Outcome::Failover);
        Prediction {
            outcome,
            successor,
            at_risk: self.at_risk,
            obstacle,
            candidates: self.candidates.clone(),
        }
    }
}

/// Why a master with these replicas would refuse writes even after the sync set has shrunk.
fn shortage(group: &Group, confirming: usize, streaming: usize, min_replicas: usize) -> Option<String> {
    let (mode, needed) =
        (group.required_durability(), group.settings.policy.sync_quorum.unwrap_or(quorum_for(confirming)));
    if !mode.is_async() && group.settings.when_degraded.is_refuse() && confirming < needed {
        return Some(format!(
            "the master would have {confirming} replica(s) in sync, and durability {mode} needs {needed}"
        ));
    }
    (streaming < min_replicas).then(|| {
        format!("the master would have {streaming} replica(s), and min-replicas-to-write is {min_replicas}")
    })
}
