//! The fleet-wide blast-radius guard, which `rule::hold` applies.
//!
//! A failover that has begun is never held, because a half-finished one is worse than either outcome. Neither
//! is one that an operator requested.

use crate::base::model::Address;
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::ledger::decision::Decision;
use crate::sentinel::ledger::policy::PolicyDecision;
use crate::sentinel::ledger::{Group, Ledger};
use crate::sentinel::monitor::odown::Verdict;
use crate::sentinel::rule::hold::FleetView;
use std::collections::{BTreeMap, BTreeSet};

/// Masters lost within this window count as one incident. It exceeds the longest default time from first
/// suspicion (2 s) to the final verdict, and is shorter than the usual gap between unrelated faults.
pub(crate) const BLAST_WINDOW: Duration = Duration::from_secs(30);
/// With fewer groups, a percentage is meaningless.
pub(crate) const GROUPS_MIN: usize = 3;
/// A fleet-wide proposal that has had no effect for this long is repeated.
const PROPOSAL_LIMIT: Duration = Duration::from_secs(2);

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
    proposed_at: Option<Instant>,
}

impl FleetGuard {
    /// Suspect masters count too. When the first of many masters is declared down, the others that failed
    /// with it are already suspect, so the guard need not wait for all verdicts.
    pub(crate) fn note(&mut self, now: Instant, group: &Group, verdict: Verdict, seen: bool) {
        let healthy = verdict == Verdict::Well || group.policy.pause.is_some();
        let known = self.lost.get_mut(&group.name);
        match (known, healthy) {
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

    pub(crate) fn forget(&mut self, group: &str) {
        self.lost.remove(group);
    }

    fn recent(&self, now: Instant) -> impl Iterator<Item = &String> {
        let together = move |loss: &LostMaster| loss.seen && now.since(loss.since) <= BLAST_WINDOW;
        self.lost.iter().filter(move |(_, loss)| together(loss)).map(|(name, _)| name)
    }

    pub(crate) fn view(&self, now: Instant, ledger: &Ledger, percent: u64) -> FleetView {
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

    /// As leader: the decision that sets or releases the fleet-wide hold, if one is due. `hold` gives the lost
    /// groups and the reason if a check asked for a hold.
    pub(crate) fn next_decision(
        &mut self,
        now: Instant,
        ledger: &Ledger,
        percent: u64,
        hold: Option<(BTreeSet<String>, String)>,
    ) -> Option<Decision> {
        if self.proposed_at.is_some_and(|at| now.since(at) <= PROPOSAL_LIMIT) {
            return None;
        }
        let decision = match hold {
            Some((groups, reason)) if ledger.held.is_none() => PolicyDecision::HoldAll { groups, reason },
            _ if self.cleared(now, ledger, percent) => PolicyDecision::ReleaseAll { acknowledged: false },
            _ => return None,
        };
        self.proposed_at = Some(now);
        if matches!(decision, PolicyDecision::ReleaseAll { .. }) {
            // Groups that failed over meanwhile are resolved. Their next loss is a new one.
            self.lost.retain(|_, loss| loss.gone);
        }
        Some(Decision::Policy(decision))
    }

    /// Whether the groups that triggered the hold, plus those lost since, are below the threshold again.
    fn cleared(&self, now: Instant, ledger: &Ledger, percent: u64) -> bool {
        let Some(held) = &ledger.held else { return false };
        let recent: BTreeSet<&String> = self.recent(now).collect();
        let counts = |name: &String| held.groups.contains(name) || recent.contains(name);
        let gone = self.lost.iter().filter(|(name, loss)| loss.gone && counts(name)).count();
        percent == 0 || !exceeds(gone, ledger.groups.len(), percent)
    }
}

fn exceeds(lost: usize, total: usize, percent: u64) -> bool {
    lost as u64 * 100 > percent * total as u64
}

#[cfg(test)]
#[path = "limits_tests.rs"]
mod tests;

/// Whether the guard would hold the failovers of this many masters that are lost together.
pub(crate) fn would_hold(ledger: &Ledger, lost: usize, percent: u64) -> bool {
    let total = ledger.groups.len();
    ledger.holds_all()
        || (ledger.held.is_none() && percent > 0 && total >= GROUPS_MIN && exceeds(lost, total, percent))
}
