//! The health evaluation of one group, which every sentinel runs. It sets how often the group is probed and
//! checked, and whether it is reported to the leader.

use super::diagnosis::diagnose;
use crate::base::model::Address;
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::failover::loss::OffsetHistory;
use crate::sentinel::monitor::assessment::Assessment;
use crate::sentinel::monitor::instances::Instance;
use crate::sentinel::monitor::odown::{self, Verdict};
use crate::sentinel::monitor::sdown;
use crate::sentinel::replicas::refusals::Refusals;
use crate::sentinel::rule::{GroupView, Output};

/// Check interval for a healthy group. Events and silence deadlines trigger earlier checks.
pub(super) const CHECK_INTERVAL_HEALTHY: Duration = Duration::from_secs(1);
const CHECK_INTERVAL_DEGRADED: Duration = Duration::from_millis(100);
const CHECK_INTERVAL_URGENT: Duration = Duration::from_millis(20);
/// How long after down-after a suspect master is still checked at the urgent interval. If no failover is
/// running by then, the group is waiting for a server to return or for an operator. Both trigger a check, so
/// the interval can grow, and hundreds of such groups do not delay those that can be repaired.
const URGENT_CHECKS_FOR: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(super) struct GroupHealth {
    urgent: bool,
    degraded: bool,
    assessment: Assessment,
    suspected_since: Option<Instant>,
    /// The committed master, and when this sentinel learned of it.
    master: Option<(Address, Instant)>,
}

impl GroupHealth {
    /// The group has a problem or an operation in progress, so it is checked often.
    pub(super) fn is_urgent(&self) -> bool {
        self.urgent
    }

    /// An instance is suspect or the master restarted, so the group is reported to the leader.
    pub(super) fn is_degraded(&self) -> bool {
        self.degraded
    }

    pub(super) fn assessment(&self) -> &Assessment {
        &self.assessment
    }

    /// Since when the master has been continuously suspect.
    pub(super) fn suspected_since(&self) -> Option<Instant> {
        self.suspected_since
    }

    /// Updates the group's health and returns the verdict on its master.
    pub(super) fn evaluate(
        &mut self,
        view: &GroupView,
        out: &mut Output,
        refusals: &Refusals,
        offsets: &OffsetHistory,
    ) -> Verdict {
        let verdict = match odown::evaluate(view.group, view.registry, view.peers, view.now) {
            Verdict::Unreachable if view.bugs.witnesses_ignored => {
                Verdict::Down { votes: view.group.settings.quorum }
            }
            Verdict::Suspect if view.bugs.one_vote_is_enough => Verdict::Down { votes: 1 },
            verdict => verdict,
        };
        let suspect = |i: &Instance| sdown::suspect(i, view.group, view.now);
        let master_suspect = view.master().is_some_and(suspect);
        let is_active = |a: &&Address| sdown::is_silence_reported(view.group, a);
        let watched = || view.group.instances().filter(is_active).filter_map(|a| view.registry.get(a));
        let any_suspect = watched().any(suspect);
        let limit = sdown::suspect_after(view.group);
        let silences = watched().map(|instance| instance.silence(view.now));
        let longest = silences.filter(|silence| *silence <= limit).max();
        if let Some(longest) = longest {
            out.check_again_at(view.now + (limit - longest) + Duration::from_millis(1));
        }
        let members = &view.group.sync_set().members;
        let unsettled = view.group.has_set_to_settle()
            || view.group.local_replicas().any(|a| {
                let may_join = |i: &Instance| {
                    i.ownership.is_ours() && i.current_info().is_none_or(|info| info.apply_error().is_none())
                };
                let live = view.registry.get(a).is_some_and(|i| i.up() && !suspect(i) && may_join(i));
                live && !members.contains_key(a)
            });
        let restarted = view.master_restarted();
        self.suspected_since = master_suspect.then(|| self.suspected_since.unwrap_or(view.now));
        self.degraded = any_suspect || restarted;
        let demoted = view.master_info().is_some_and(|info| !info.is_master());
        let acting = view.group.confirm || view.group.failover.is_some();
        let was_urgent = self.urgent;
        self.urgent =
            (master_suspect && !view.is_standby_sentinel) || restarted || demoted || unsettled || acting;
        if self.urgent && !was_urgent {
            out.poll_info_now();
        }
        self.master.take_if(|(address, _)| *address != view.group.master);
        let (_, master_since) = self.master.get_or_insert_with(|| (view.group.master.clone(), view.now));
        self.assessment = diagnose(view, refusals, offsets, verdict, restarted, *master_since);
        verdict
    }

    /// Shortens the check interval of an unhealthy group. `has_attempt` is true while this leader runs a
    /// failover attempt.
    pub(super) fn schedule_next_check(&self, view: &GroupView, out: &mut Output, has_attempt: bool) {
        let acting = view.group.failover.is_some() || has_attempt || view.group.confirm;
        let urgent_limit = view.group.settings.down_after() + URGENT_CHECKS_FOR;
        let waits = !acting && self.suspected_since.is_some_and(|at| view.now.since(at) > urgent_limit);
        let interval_min = match view.group.failing_over() {
            true => Duration::ZERO,
            false => view.registry.overload().interval_min(view.now, view.group.settings.down_after()),
        };
        if self.urgent && !waits {
            out.check_again_at(view.now + CHECK_INTERVAL_URGENT.max(interval_min));
        } else if self.urgent || self.degraded {
            out.check_again_at(view.now + CHECK_INTERVAL_DEGRADED.max(interval_min));
        }
    }
}
