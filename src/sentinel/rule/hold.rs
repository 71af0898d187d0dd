//! Guards that hold back an automatic action: maintenance, too many failovers of one group, or too many groups
//! failing at once. They are evaluated at every check. Holds are committed (`ledger::policy`), so all sentinels
//! report the same state and a new leader keeps them.

use super::{GroupView, Output};
use crate::base::model::policy::Guard;
use crate::base::stdx::time::Duration;
use crate::sentinel::ledger::Group;
use crate::sentinel::ledger::decision::Decision;
use crate::sentinel::ledger::policy::PolicyDecision;
use crate::sentinel::monitor::odown::Verdict;
use std::collections::BTreeSet;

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

/// With the failover limit reached, how much longer than down-after a master may stall before it counts as dead.
pub(crate) const STALL_GRACE: Duration = Duration::from_secs(30);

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
        "{} automatic failovers within {} s reached the limit, so a stalled master gets {} s more; SENTINEL \
         ACKNOWLEDGE {} releases the hold",
        limits.failovers_max,
        limits.failovers_window_ms / 1000,
        STALL_GRACE.as_secs(),
        group.name
    );
    Some(Hold { guard: Guard::AntiFlap, reason, until_ms: Some(until_ms) })
}

/// When the group's automatic failover limit ends. `None` if the limit is not reached.
fn limited_until(group: &Group, wall_ms: u64) -> Option<u64> {
    group.policy.next_failover_ms(&group.settings.policy).filter(|until| wall_ms < *until)
}

/// What the guards decided in one check.
#[derive(Debug, Default)]
pub(super) struct HoldStatus {
    /// Set when a guard holds back a due action.
    active: Option<Hold>,
    /// An action was due and no guard held it back.
    guards_passed: bool,
}

impl Output {
    /// The hold that a rule has set in this check.
    pub(crate) fn hold(&self) -> Option<&Hold> {
        self.hold.active.as_ref()
    }

    /// Replaces any hold that an earlier rule set, because a group has one hold at a time.
    pub(crate) fn set_hold(&mut self, hold: Hold) {
        self.hold.active = Some(hold);
    }

    /// Whether a guard holds back an automatic action now. `would` describes the action for operators.
    pub(crate) fn held_back(&mut self, view: &GroupView, would: &str) -> bool {
        self.apply_hold(active_hold(view.group, view.fleet, view.wall_ms), would)
    }

    /// Like [`Self::held_back`], for the replacement of a dead master. The failover limit only protects a live one.
    pub(crate) fn held_back_despite_dead_master(&mut self, view: &GroupView, would: &str) -> bool {
        let hold = active_hold(view.group, view.fleet, view.wall_ms);
        self.apply_hold(hold.filter(|hold| hold.guard != Guard::AntiFlap), would)
    }

    fn apply_hold(&mut self, hold: Option<Hold>, would: &str) -> bool {
        let Some(hold) = hold else {
            self.hold.guards_passed = true;
            return false;
        };
        self.set_hold(Hold { reason: format!("{would}; {}", hold.reason), ..hold });
        true
    }

    /// Proposes a new or changed hold once, and its release when it ends. Runs after every rule that may set one.
    pub(crate) fn update_hold(&mut self, view: &GroupView, verdict: Verdict) {
        let committed = view.group.policy.held.as_ref();
        match self.hold.active.take() {
            // The fleet-wide hold is committed first, because it gives all groups the same reason.
            Some(hold) if hold.guard == Guard::BlastRadius && view.fleet.held.is_none() => {
                self.propose_fleet_hold();
            }
            Some(Hold { guard, reason, until_ms }) => {
                if committed.is_none_or(|held| held.guard != guard || held.reason != reason) {
                    let group = view.group.name.clone();
                    self.propose(Decision::Policy(PolicyDecision::Hold { group, guard, reason, until_ms }));
                }
            }
            None => {
                // A master that answers again may be a new process. Its INFO shows that a moment later.
                let is_healthy = verdict == Verdict::Well && view.master_info().is_some();
                let over = self.hold.guards_passed || view.group.failing_over() || is_healthy;
                if committed.is_some() && over {
                    let group = view.group.name.clone();
                    self.propose(Decision::Policy(PolicyDecision::Release { group }));
                }
            }
        }
    }
}
