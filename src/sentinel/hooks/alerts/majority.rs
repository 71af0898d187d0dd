//! The alert of a sentinel that has no majority. All sentinels use one key for it.
//!
//! The sender may restart or be lost, and nothing records that it alerted. The alert is therefore resolved
//! whenever it could be open: by its sender, by a restarted sentinel, by the first leader after a time without
//! one, and by a leader that sees a lost sentinel return or leave. Only pagers get these precautionary ends.

use super::{Check, STARTUP_GRACE};
use crate::base::model::alert::{Alert, LocalAlert, NO_MAJORITY};
use crate::base::model::commit_stats::CommitState;
use crate::base::model::event::EventKind;
use crate::base::model::policy::Mode;
use crate::base::model::problems::Problem;
use crate::base::model::server_fault::ServerFault;
use crate::base::model::tolerance::enumerate;
use crate::base::stdx::time::{Duration, Instant, Now};
use crate::sentinel::fleet::view::NodeView;
use crate::sentinel::ledger::{Group, Ledger};
use crate::sentinel::monitor::instances::Instance;
use crate::sentinel::monitor::sdown;

/// Longer than an election. Shorter than `ALERT_AFTER`, so that the next leader knows of every alerted loss.
const LOST_AFTER: Duration = Duration::from_secs(4);
const ALERT_AFTER: Duration = Duration::from_secs(6);
/// A problem that a leader would have alerted by now shortens the wait, because its own deadline does not restart.
const OVERDUE_AFTER: Duration = Duration::from_secs(7);
const OVERDUE_ALERT_AFTER: Duration = Duration::from_millis(1500);
const END_AFTER: Duration = Duration::from_secs(2);
/// The alert also stands for the problems that could not be committed, so it waits this long for their alerts.
const END_AFTER_MAX: Duration = STARTUP_GRACE;
/// Alertmanager lets the alert expire, and another sentinel may have resolved it.
const REPEAT_INTERVAL: Duration = Duration::from_secs(60);
const MASTERS_NAMED: usize = 5;

#[derive(Debug, Default)]
pub(super) struct MajorityAlert {
    has_started: bool,
    /// The time without a majority since one last lasted for `END_AFTER`.
    without: Duration,
    with: Duration,
    /// Rises while some other problem has no alert, and falls otherwise.
    unalerted: Duration,
    /// This process or an earlier one was without a majority.
    may_be_open: bool,
    /// Another sentinel may have resolved the alert since this one sent it.
    may_be_resolved: bool,
    /// When the alert was last sent, and the most faults of masters that it has reported.
    sent: Option<(Instant, usize)>,
    commit_end: bool,
    local: Option<LocalAlert>,
}

impl MajorityAlert {
    pub(super) fn is_lost(&self) -> bool {
        self.without >= LOST_AFTER && self.with.is_zero()
    }

    pub(super) fn check(&mut self, check: &Check<'_>, problem: Option<&Problem>, others: &[&Problem]) {
        let node = check.node;
        let is_waiting = others.iter().any(|other| !node.ledger.alerts.contains_key(&other.key));
        self.unalerted = if is_waiting {
            (self.unalerted + check.step).min(OVERDUE_AFTER)
        } else {
            self.unalerted.saturating_sub(check.step)
        };
        let is_first = !std::mem::replace(&mut self.has_started, true);
        // Without a fleet id for the dedup key, the webhook delivery alerts instead.
        if node.ledger.cluster_id.is_empty() {
            return;
        }
        let had_peers =
            || node.ledger.membership.members.len() > 1 || node.ledger.lost_voters().next().is_some();
        self.may_be_open |= is_first && had_peers();
        if node.is_fresh(check.now.mono) {
            self.with += check.step;
            if self.with >= END_AFTER {
                self.without = Duration::ZERO;
                self.may_be_resolved = true;
                if (!is_waiting || self.with >= END_AFTER_MAX) && std::mem::take(&mut self.may_be_open) {
                    self.commit_end = check.can_commit;
                    self.resolve(node, check.now);
                }
            }
            return;
        }
        (self.with, self.commit_end) = (Duration::ZERO, false);
        self.without += check.step;
        self.may_be_open |= self.is_lost();
        let wait = if self.unalerted >= OVERDUE_AFTER { OVERDUE_ALERT_AFTER } else { ALERT_AFTER };
        if let Some(problem) = problem.filter(|_| self.without >= wait && check.uptime() >= STARTUP_GRACE) {
            self.may_be_open = true;
            self.trigger(check, problem);
        }
    }

    /// Whether the leader commits the end of this alert along with the ends of `ended`.
    pub(super) fn take_end(&mut self, ledger: &Ledger, ended: &[String]) -> bool {
        let alerts = ended.iter().filter_map(|key| Some(&ledger.alerts.get(key)?.alert));
        // The servers of a lost host share the key of its sentinel.
        let mut shared =
            alerts.filter(|alert| alert.group.is_empty()).filter_map(|alert| alert.shares.as_ref());
        let of_sentinel = shared.any(|key| key.event == EventKind::SDown && key.subject.is_some());
        std::mem::take(&mut self.commit_end) || of_sentinel
    }

    pub(super) fn take_local(&mut self, node: &NodeView<'_>, now: Now) -> Option<LocalAlert> {
        // A removed sentinel runs no more checks.
        if node.local.is_removed() && self.sent.is_some() {
            self.resolve(node, now);
        }
        self.local.take()
    }

    fn trigger(&mut self, check: &Check<'_>, problem: &Problem) {
        let (node, now) = (check.node, check.now);
        let master = |group: &Group| check.registry.get(&group.master);
        let is_down = |group: &&Group| master(group).is_some_and(|it| sdown::down(it, group, now.mono));
        let is_stopped = |group: &&Group| is_down(group) || master(group).is_some_and(refuses_writes);
        let down: Vec<&Group> = node.ledger.groups.values().filter(is_down).collect();
        let stopped: Vec<&Group> = node.ledger.groups.values().filter(is_stopped).collect();
        let faults = down.len() + stopped.len();
        let is_news =
            std::mem::take(&mut self.may_be_resolved) || self.sent.is_none_or(|(_, most)| faults > most);
        if !is_news && self.sent.is_some_and(|(at, _)| now.mono.since(at) < REPEAT_INTERVAL) {
            return;
        }
        self.sent = Some((now.mono, self.sent.map_or(0, |(_, most)| most).max(faults)));
        // The other sentinels may have a majority and a new master, which this one cannot know.
        let writes = if !stopped.is_empty() {
            let names = enumerate(stopped.iter().map(|group| &group.name), "and");
            format!(
                "Clients cannot write to {names}, unless the other hosts run and only this one is cut off."
            )
        } else if node.ledger.groups.values().any(|group| group.settings.mode == Mode::Safe) {
            "Connected clients can write, but new ones get no master's address from this sentinel.".to_owned()
        } else {
            "Clients can write.".to_owned()
        };
        let named = down.iter().take(MASTERS_NAMED).map(|group| format!("{} ({})", group.name, group.master));
        let masters = match down.len() {
            0 => String::new(),
            count => {
                let (all, more) =
                    (node.ledger.groups.len(), if count > MASTERS_NAMED { " and others" } else { "" });
                let named = named.collect::<Vec<_>>().join(", ");
                format!(" Sentinel {} sees {count} of {all} masters down: {named}{more}.", node.config.id)
            }
        };
        let alert = Alert {
            evidence: format!("{writes} {}{masters}", problem.evidence),
            remedy: problem.remedy.clone(),
            ..Alert::critical(NO_MAJORITY)
        };
        self.send(node, now, EventKind::Problem, &alert, !is_news);
    }

    fn resolve(&mut self, node: &NodeView<'_>, now: Now) {
        self.sent = None;
        self.send(node, now, EventKind::ProblemEnd, &Alert::critical(NO_MAJORITY), false);
    }

    fn send(&mut self, node: &NodeView<'_>, now: Now, kind: EventKind, alert: &Alert, pagers_only: bool) {
        self.local = Some(alert.local(kind, now, &node.config.id.to_string(), pagers_only));
    }
}

/// A master that answers, but has lost its write lease or its replicas along with the other sentinels.
fn refuses_writes(master: &Instance) -> bool {
    let bundled = master.current_info().and_then(|info| info.bundled.as_ref());
    let commits = master.stats.as_ref().and_then(|stats| stats.commits.as_ref());
    bundled.is_some_and(|bundled| !bundled.group.is_empty() && !bundled.has_lease)
        || commits
            .is_some_and(|commits| matches!(commits.state, CommitState::Waiting | CommitState::Refusing))
        || master.fault().is_some_and(|fault| fault != ServerFault::ClosesConnections)
}
