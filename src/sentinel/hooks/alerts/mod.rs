//! Turns the list of problems into alerts. The leader commits those that last, and their ends. A sentinel
//! without a majority cannot commit, so it alerts by itself.

mod debounce;
mod lost_host;
mod majority;
mod shared_key;
mod wording;

pub(crate) use wording::resolution;

use crate::base::model::alert::{AlertUpdate, NO_MAJORITY};
use crate::base::model::problems::{Problem, ProblemKind};
use crate::base::stdx::time::{Duration, Instant, Now};
use crate::sentinel::fleet::view::NodeView;
use crate::sentinel::ledger::decision::Decision;
use crate::sentinel::monitor::instances::Registry;
use debounce::Debounce;
use majority::MajorityAlert;

/// Probes and Raft timers wake the sentinel often enough, so this needs no timer of its own.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// Used while changes exceed one entry, so that an outage of many groups alerts in time.
const BACKLOG_INTERVAL: Duration = Duration::from_millis(50);
/// A longer gap between checks is a pause of this process, during which nothing was observed.
const STEP_MAX: Duration = Duration::from_secs(1);
/// The processes of a fleet start at different times, and replicas need their first sync.
const STARTUP_GRACE: Duration = Duration::from_secs(9);
/// Listing the ledger's open problems visits every group, so it is not done for each event.
const LIST_INTERVAL: Duration = Duration::from_secs(1);

/// What one check reads.
struct Check<'a> {
    node: &'a NodeView<'a>,
    registry: &'a Registry,
    now: Now,
    /// The time since the previous check.
    step: Duration,
    can_commit: bool,
    /// A planned switchover hides some problems of these groups, which must not end their alerts.
    switching: Vec<&'a String>,
}

impl Check<'_> {
    fn uptime(&self) -> Duration {
        self.now.mono.since(self.node.local.started_at())
    }
}

#[derive(Debug, Default)]
pub(crate) struct Alerts {
    checked_at: Option<Instant>,
    has_backlog: bool,
    debounce: Debounce,
    majority: MajorityAlert,
    /// The term and index of the last proposal. Until it is applied, a check would propose the same again.
    proposed: (u64, u64),
    /// The last event id that delivery was told, and when.
    listed: Option<(u64, Instant)>,
    had_majority: bool,
    majority_lost: Option<Instant>,
}

impl Alerts {
    /// Runs on every sentinel, so that a new leader knows how long each problem has lasted. Returns the leader's
    /// decision, if alerts open or end.
    pub(crate) fn check<'a>(
        &mut self,
        node: &NodeView<'_>,
        registry: &Registry,
        now: Now,
        problems: impl Iterator<Item = &'a Problem>,
    ) -> Option<Decision> {
        let step = self.checked_at.map_or(CHECK_INTERVAL, |at| now.mono.since(at));
        let interval = if self.has_backlog { BACKLOG_INTERVAL } else { CHECK_INTERVAL };
        let has_webhooks = || !node.config.webhooks.is_empty() || node.readiness.has_webhooks();
        if step < interval || (node.ledger.alerts.is_empty() && !has_webhooks()) {
            return None;
        }
        self.checked_at = Some(now.mono);
        let can_commit = node.is_active_leader() && node.is_fresh(now.mono);
        let problems = Vec::from_iter(problems);
        let switchovers = problems.iter().filter(|problem| problem.is(ProblemKind::SwitchingOver));
        let switching = switchovers.filter_map(|problem| problem.group.as_ref()).collect();
        let check = Check { node, registry, now, step: step.min(STEP_MAX), can_commit, switching };
        let (no_majority, mut problems): (Vec<_>, Vec<_>) = problems
            .into_iter()
            .filter(|problem| problem.is_unhealthy())
            .partition(|problem| problem.key == NO_MAJORITY);
        self.majority.check(&check, no_majority.first().copied(), &problems);
        if self.majority.is_lost() {
            // These are mostly consequences, which end when the majority returns.
            problems.clear();
        }
        self.debounce.observe(&check, &problems);
        self.has_backlog &= can_commit;
        let (term, index) = self.proposed;
        if !can_commit || (term == node.consensus.term() && index > node.consensus.applied()) {
            return None;
        }
        let (opened, mut ended) = self.debounce.changes(&check, problems);
        self.has_backlog = opened.len().max(ended.len()) >= debounce::CHANGES_PER_ENTRY;
        if self.majority.take_end(node.ledger, &ended) {
            ended.push(NO_MAJORITY.to_owned());
        }
        (!opened.is_empty() || !ended.is_empty()).then_some(Decision::Alerts { opened, ended })
    }

    pub(crate) fn has_majority(&self) -> bool {
        self.had_majority
    }

    pub(crate) fn proposed(&mut self, term: u64, index: u64) {
        self.proposed = (term, index);
    }

    pub(crate) fn take_update(&mut self, node: &NodeView<'_>, now: Now) -> Option<AlertUpdate> {
        if node.config.webhooks.is_empty() {
            return None;
        }
        // A removed sentinel has not lost its majority: the fleet goes on without it.
        let has_majority = node.is_fresh(now.mono) || node.local.is_removed();
        // A sentinel that never had a majority renews no alerts: its ledger may be arbitrarily old.
        let changed = std::mem::replace(&mut self.had_majority, has_majority) != has_majority;
        if changed {
            self.majority_lost = (!has_majority).then_some(now.mono);
        }
        let last_id = node.ledger.last_event_id;
        let list = self.listed.is_none_or(|(id, at)| id != last_id && now.mono.since(at) >= LIST_INTERVAL);
        if list {
            self.listed = Some((last_id, now.mono));
        }
        let local = self.majority.take_local(node, now);
        (changed || list || local.is_some()).then(|| AlertUpdate {
            cluster: node.ledger.cluster_id.clone(),
            majority_lost: self.majority_lost,
            open: list.then(|| node.ledger.open_problems(now.wall.as_millis())),
            local,
        })
    }
}
