//! Commits that a quorum finds the master slow, and starts a switchover if a replica is clearly better. The master
//! still takes writes, so it is replaced without loss or not at all.

use super::admission::{Admitted, Starter, admit};
use crate::base::model::Address;
use crate::base::stdx::tally::majority;
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::failover::successor;
use crate::sentinel::ledger::SlowMasterChange;
use crate::sentinel::ledger::decision::Decision;
use crate::sentinel::monitor::odown::Verdict;
use crate::sentinel::monitor::slow_master::SlowReport;
use crate::sentinel::rule::{GroupView, Output};
use std::cmp::Reverse;

/// The finding outlasts the reports by this long, so that a master near the thresholds raises one alert.
const ENDS_AFTER: Duration = Duration::from_secs(15);
/// Each step of the switchover may need several TCP retransmissions.
const PAUSE_LIMIT_MS: u64 = 10_000;
/// A failed attempt pauses writes in vain, so the time between attempts triples, up to 13.5 minutes.
const RETRY_GROWTH: u64 = 3;
const RETRY_STEPS_MAX: u32 = 4;

#[derive(Debug, Default)]
pub(crate) struct SlowMasterSwitchover {
    /// Since when the committed finding has lacked a quorum.
    unconfirmed_since: Option<Instant>,
}

impl SlowMasterSwitchover {
    pub(crate) fn tick(&mut self, view: &GroupView, out: &mut Output, verdict: Verdict) {
        let group = view.group;
        if group.failover.is_some() {
            return;
        }
        for (address, since_ms) in &group.policy.slow_replicas {
            if view.wall_ms.saturating_sub(*since_ms) >= group.settings.policy.failovers_window_ms {
                out.propose(decision(view, address, SlowMasterChange::Expired));
            }
        }
        let reports = view.slow_masters.reports(view.now, group);
        // With a quorum of 1, one sentinel's bad link to the master would be enough.
        let needed = group.settings.quorum.max(majority(view.voter_count));
        let Some(first) = reports.first().filter(|_| reports.len() >= needed) else {
            return self.end_finding(view, out);
        };
        self.unconfirmed_since = None;
        let is_wanted = group.settings.replaces_slow_master() && is_attempt_due(view);
        let switchover = is_wanted.then(|| best_switchover(view, verdict, &reports, needed)).flatten();
        if switchover.is_some() || group.slow_master().is_none() {
            let evidence =
                format!("{}; {} of {} sentinels agree", first.evidence, reports.len(), view.voter_count);
            let found = SlowMasterChange::Found { evidence, switchover: switchover.is_some() };
            out.propose(decision(view, &group.master, found));
        }
        if let Some(switchover) = switchover {
            switchover.begin(view, out, PAUSE_LIMIT_MS);
        }
    }

    fn end_finding(&mut self, view: &GroupView, out: &mut Output) {
        let Some(slow) = &view.group.policy.slow_master else { return };
        let since = *self.unconfirmed_since.get_or_insert(view.now);
        if slow.address != view.group.master || view.now.since(since) >= ENDS_AFTER {
            out.propose(decision(view, &slow.address, SlowMasterChange::Ended));
        }
    }
}

fn decision(view: &GroupView, address: &Address, change: SlowMasterChange) -> Decision {
    Decision::SlowMaster { group: view.group.name.clone(), address: address.clone(), change }
}

fn is_attempt_due(view: &GroupView) -> bool {
    view.group.slow_master().and_then(|slow| slow.last_attempt).is_none_or(|last| {
        let steps = last.number.saturating_sub(1).min(RETRY_STEPS_MAX);
        view.wall_ms.abs_diff(last.at_ms) >= PAUSE_LIMIT_MS * RETRY_GROWTH.pow(steps)
    })
}

/// A switchover to the preferred one of the eligible replicas that `needed` sentinels find clearly better.
fn best_switchover(
    view: &GroupView,
    verdict: Verdict,
    reports: &[&SlowReport],
    needed: usize,
) -> Option<Admitted> {
    let group = view.group;
    let better = group.replicas.iter().filter(|address| {
        reports.iter().filter(|report| report.better.contains(address)).count() >= needed
            && !group.was_slow(address)
    });
    let ranked = better.filter_map(|address| {
        let info = view.info(address).filter(|info| !info.cannot_persist)?;
        let rank = (successor::preference(group, address, info.priority), Reverse(info.offset), address);
        Some((rank, admit(view, verdict, Starter::SlowMaster, Some(address)).ok()?))
    });
    ranked.min_by(|a, b| a.0.cmp(&b.0)).map(|(_, admitted)| admitted)
}
