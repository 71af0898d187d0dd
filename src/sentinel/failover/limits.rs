//! Guards that hold back an automatic failover: maintenance, too many failovers of one group, or too many
//! groups failing at once. They are evaluated at every check. Holds are committed (`policy`), so all
//! sentinels report the same state and a new leader keeps them.
//!
//! A failover that has begun is never held, because a half-finished one is worse than either outcome. Neither
//! is one that an operator requested. The failover limit does not apply to a restarted master that holds
//! everything its replicas have, since it just keeps its role. Nor does it apply to a restarted stock master,
//! which must be handled before its replicas sync from it.

use super::preview::preview_failover;
use super::successor::{self, FrozenReplica};
use crate::model::Address;
use crate::sentinel::Action;
use crate::sentinel::group::Work;
use crate::sentinel::ledger::decision::Decision;
use crate::sentinel::ledger::policy::{Guard, PolicyDecision};
use crate::sentinel::ledger::{Group, Ledger};
use crate::sentinel::monitor::instances::Instance;
use crate::sentinel::monitor::odown::Verdict;
use crate::sentinel::node::Sentinel;
use crate::stdx::time::{Duration, Instant, Now};
use std::collections::{BTreeMap, BTreeSet};

/// Masters lost within this window count as one incident. It is longer than the slowest default takes from
/// first suspicion (2 s) to the final verdict, and shorter than the gap between unrelated faults.
pub(crate) const BLAST_WINDOW: Duration = Duration::from_secs(30);
/// With fewer groups, a percentage is meaningless.
pub(crate) const GROUPS_MIN: usize = 3;
/// A fleet-wide proposal that has had no effect for this long is repeated.
const PROPOSAL_LIMIT: Duration = Duration::from_secs(2);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Hold {
    pub guard: Guard,
    pub reason: String,
    pub until_ms: Option<u64>,
}

/// The fleet-wide guard state that the check of one group needs.
#[derive(Clone, Debug, Default)]
pub(crate) struct FleetView {
    /// The reason for the committed fleet-wide hold.
    pub held: Option<String>,
    /// A hold that is due but not yet committed: the lost groups and the reason.
    pub blast: Option<(BTreeSet<String>, String)>,
}

/// The hold that applies to an automatic failover of this group now, if any. `wall_ms` is the current
/// wall-clock time.
pub(crate) fn active_hold(group: &Group, fleet: &FleetView, wall_ms: u64) -> Option<Hold> {
    let policy = &group.policy;
    if let Some(pause) = &policy.pause {
        let reason = format!("the group is in maintenance{}", pause.describe());
        return Some(Hold { guard: Guard::Pause, reason, until_ms: pause.until_ms });
    }
    let blast = fleet.held.as_ref().or(fleet.blast.as_ref().map(|(_, reason)| reason));
    if let Some(reason) = blast {
        return Some(Hold { guard: Guard::BlastRadius, reason: reason.clone(), until_ms: None });
    }
    let limits = &group.settings.policy;
    let until_ms = limited_until(group, wall_ms)?;
    let reason = format!(
        "{} automatic failovers within {} s are the limit; SENTINEL ACKNOWLEDGE {} lets it go on",
        limits.failovers_max,
        limits.failovers_window_ms / 1000,
        group.name
    );
    Some(Hold { guard: Guard::AntiFlap, reason, until_ms: Some(until_ms) })
}

/// When the group's automatic failover limit ends. `None` if the limit is not reached.
fn limited_until(group: &Group, wall_ms: u64) -> Option<u64> {
    group.policy.next_failover_ms(&group.settings.policy).filter(|until| wall_ms < *until)
}

#[derive(Clone, Debug)]
struct LostMaster {
    since: Instant,
    master: Address,
    /// Unhealthy at the last check.
    gone: bool,
    /// This process saw the master healthy before.
    seen: bool,
}

/// The master losses that this sentinel observed across all groups.
#[derive(Debug, Default)]
pub(crate) struct FleetGuard {
    lost: BTreeMap<String, LostMaster>,
    pub proposed_at: Option<Instant>,
}

impl FleetGuard {
    /// Suspect masters count too. When the first of many masters is declared down, the others that failed
    /// with it are already suspect, so the guard need not wait for all verdicts.
    pub fn note(&mut self, now: Instant, group: &Group, verdict: Verdict, seen: bool) {
        let well = verdict == Verdict::Well || group.policy.pause.is_some();
        let known = self.lost.get_mut(&group.name);
        match (known, well) {
            (None, true) => {}
            (Some(loss), true) if loss.master == group.master || now.since(loss.since) > BLAST_WINDOW => {
                self.lost.remove(&group.name);
            }
            // The group failed over, but the loss still counts.
            (Some(loss), true) => loss.gone = false,
            (Some(loss), false) if loss.master == group.master => loss.gone = true,
            (_, false) => {
                let loss = LostMaster { since: now, master: group.master.clone(), gone: true, seen };
                self.lost.insert(group.name.clone(), loss);
            }
        }
    }

    pub fn forget(&mut self, group: &str) {
        self.lost.remove(group);
    }

    fn recent(&self, now: Instant) -> impl Iterator<Item = &String> {
        let together = move |loss: &LostMaster| loss.seen && now.since(loss.since) <= BLAST_WINDOW;
        self.lost.iter().filter(move |(_, loss)| together(loss)).map(|(name, _)| name)
    }

    pub fn view(&self, now: Instant, ledger: &Ledger, percent: u64) -> FleetView {
        let held = ledger.held.as_ref().filter(|held| !held.acknowledged).map(|held| held.reason.clone());
        let total = ledger.groups.len();
        if ledger.held.is_some() || percent == 0 || total < GROUPS_MIN {
            return FleetView { held, blast: None };
        }
        let lost: BTreeSet<String> = self.recent(now).cloned().collect();
        let blast = exceeds(lost.len(), total, percent).then(|| {
            let reason = format!(
                "{} of {total} groups lost their master within {} s, more than {percent} %",
                lost.len(),
                BLAST_WINDOW.as_secs()
            );
            (lost, reason)
        });
        FleetView { held, blast }
    }

    /// Whether the groups that triggered the hold, plus those lost since, are below the threshold again.
    pub fn cleared(&self, now: Instant, ledger: &Ledger, percent: u64) -> bool {
        let Some(held) = &ledger.held else { return false };
        let recent: BTreeSet<&String> = self.recent(now).collect();
        let counts = |name: &String| held.groups.contains(name) || recent.contains(name);
        let gone = self.lost.iter().filter(|(name, loss)| loss.gone && counts(name)).count();
        percent == 0 || !exceeds(gone, ledger.groups.len(), percent)
    }

    /// Whether a decision about the fleet may be proposed (again) now.
    pub fn may_propose(&self, now: Instant) -> bool {
        self.proposed_at.is_none_or(|at| now.since(at) > PROPOSAL_LIMIT)
    }
}

fn exceeds(lost: usize, total: usize, percent: u64) -> bool {
    lost as u64 * 100 > percent * total as u64
}

impl Sentinel {
    /// The committed value, or the configured one until a value is committed.
    pub(crate) fn blast_radius_percent(&self) -> u64 {
        self.ledger.fleet.blast_radius_percent.unwrap_or(self.config.blast_radius_percent)
    }

    /// As leader, proposes setting or releasing the fleet-wide hold.
    pub(crate) fn update_fleet_guard(
        &mut self,
        now: Now,
        hold: Option<(BTreeSet<String>, String)>,
        actions: &mut Vec<Action>,
    ) {
        if !self.is_active_leader() || !self.guard.may_propose(now.mono) {
            return;
        }
        let percent = self.blast_radius_percent();
        let decision = match hold {
            Some((groups, reason)) if self.ledger.held.is_none() => {
                PolicyDecision::HoldAll { groups, reason }
            }
            _ if self.guard.cleared(now.mono, &self.ledger, percent) => {
                PolicyDecision::ReleaseAll { acknowledged: false }
            }
            _ => return,
        };
        self.guard.proposed_at = Some(now.mono);
        if matches!(decision, PolicyDecision::ReleaseAll { .. }) {
            // Groups that failed over meanwhile are resolved. Their next loss is a new one.
            self.guard.lost.retain(|_, loss| loss.gone);
        }
        // If the proposal is lost, the next check repeats it.
        let _ = self.propose(now, vec![Decision::Policy(decision)], actions);
    }
}

impl Work<'_> {
    /// Whether a guard holds back an automatic action now. `would` describes the action for operators.
    pub(crate) fn held_back(&mut self, would: &str) -> bool {
        let Some(hold) = active_hold(self.group, &self.fleet, self.wall_ms) else {
            self.guards_passed = true;
            return false;
        };
        self.hold = Some(Hold { reason: format!("{would}; {}", hold.reason), ..hold });
        true
    }

    /// Whether the automatic failover limit is reached, so that a restarted bundled master can at most keep
    /// its role. Stock masters are exempt: they serve their data at once, and their replicas would sync from
    /// them during the wait.
    pub(crate) fn can_only_keep_master(&self) -> bool {
        self.group.bundled && limited_until(self.group, self.wall_ms).is_some()
    }

    /// Whether only the failover limit blocks handling a restarted master, and the limit protects nothing:
    /// either the master would keep its role, so no client is redirected, or waiting would lose data.
    pub(crate) fn can_skip_failover_limit(&self) -> bool {
        let hold = active_hold(self.group, &self.fleet, self.wall_ms);
        if hold.is_none_or(|hold| hold.guard != Guard::AntiFlap) {
            return false;
        }
        let master = self.master().and_then(Instance::current).and_then(FrozenReplica::from_facts);
        let prospect = preview_failover(self.group, self.registry, &self.runtime.offset_history, self.now);
        let stays = |master: FrozenReplica| successor::may_stay(self.group, &master, &prospect.candidates);
        !self.group.bundled || master.is_some_and(stays)
    }

    /// Proposes a new or changed hold once, and its release when it ends.
    pub(crate) fn update_hold(&mut self, verdict: Verdict) {
        let group = self.group.name.clone();
        let committed = self.group.policy.held.as_ref();
        match self.hold.take() {
            // The fleet-wide hold is committed first, because it gives all groups the same reason.
            Some(hold) if hold.guard == Guard::BlastRadius && self.fleet.held.is_none() => {
                self.hold_fleet = true;
            }
            Some(Hold { guard, reason, until_ms }) => {
                if committed.is_none_or(|held| held.guard != guard || held.reason != reason) {
                    let hold = PolicyDecision::Hold { group, guard, reason, until_ms };
                    self.decisions.push(Decision::Policy(hold));
                }
            }
            None => {
                // A master that answers again may be a new process. Its INFO shows that a moment later.
                let well = verdict == Verdict::Well && self.master().and_then(Instance::current).is_some();
                let over = self.guards_passed || self.group.failing_over() || well;
                if committed.is_some() && over {
                    self.decisions.push(Decision::Policy(PolicyDecision::Release { group }));
                }
            }
        }
    }
}

#[cfg(test)]
#[path = "limits_tests.rs"]
mod tests;
