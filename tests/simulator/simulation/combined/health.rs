//! Checks P16, and that remedies do no harm. It compares what clients and servers experience with what `status` and
//! the alert receiver show, and knows no rule of the problem list.
//!
//! Besides those in docs/reference/guarantees.md, P16 has these exceptions:
//!
//! - A client's own permissions, and a server whose address no other server reports, are invisible to the sentinels.
//! - A slow master takes several seconds to measure, and a server that refuses only new clients shows at the next
//!   login check.
//! - The `no-majority` alert of a sentinel that then dies stays open until it returns or is removed. Reinstalled
//!   sentinels resolve no earlier alert.
//! - If stock masters without an identity exchange addresses, the status lists the problem, but no alert opens.
//! - A stock master's own `min-replicas-to-write` may show only once writes fail, because Vedette writes no test keys.
//! - A `CLIENT PAUSE` on Redis, or on Valkey before 8.1, is missed if the sentinels may use neither `PUBLISH` nor
//!   `CLIENT LIST`. With only `CLIENT LIST`, it shows once a write waits.

use super::{Count, Counts};
use crate::simulation::SECOND;
use crate::simulation::check::{Verdict, Violation};
use crate::simulation::cluster::{Key, group_name};
use std::collections::{BTreeMap, BTreeSet};
use vedette::base::model::problems::{Problem, Severity};

/// P16 allows down-after plus this time.
const REPORT_US: u64 = 10 * SECOND;
/// Clients notice the end of an outage later than the sentinels, so a report may be missing for this long. The checks
/// begin earlier by the same time, which keeps the deadline.
const LAG_US: u64 = 3 * SECOND;
/// A leader opens no alert in its first 9 s, and the first one must then reach the receiver.
const FIRST_ALERT_US: u64 = 10 * SECOND;
/// An alert that recurs stays open this much longer, so that a flapping problem pages once.
pub const RECURRENCE_US: u64 = 30 * SECOND;
/// A key counts as served after this long without an interruption. A longer interruption is more than a switchover.
const STEADY_US: u64 = 5 * SECOND;
/// With the failover limit reached, a silent master is replaced this much later.
pub const STALL_GRACE_US: u64 = 30 * SECOND;
/// Longer than a request to a working master takes.
const REQUEST_US: u64 = SECOND / 2;
pub const NO_MAJORITY: &str = "no-majority";

/// A true state of the world that P16 requires to be reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Impairment {
    WritesFail,
    /// The group was deployed with replicas, and none replicates.
    NoReplica,
    /// A server reports that it cannot write its files.
    DiskFails,
    /// A running server has no connection from any sentinel.
    Unsupervised,
    NoMajority,
}

/// An impairment, and the group that has it.
pub type Finding = (Impairment, Option<usize>);

/// An incident at the receiver.
#[derive(Clone, Debug)]
pub struct Alert {
    /// Empty for a cluster or the fleet.
    pub group: String,
    pub kind: String,
    pub has_recurred: bool,
    /// Such a sentinel resolves its alert as soon as it joins.
    pub is_from_unjoined_sentinel: bool,
}

pub struct Observation {
    /// Without `WritesFail`, which follows from the clients' history.
    pub findings: BTreeSet<Finding>,
    /// No fault is active, every process runs, and every replica replicates.
    pub is_intact: bool,
    /// By running sentinel and its life, the problems that make it report the fleet as unhealthy.
    pub statuses: BTreeMap<(usize, u64), Vec<Problem>>,
    /// The sentinel that leads with a majority, and its life.
    pub leader: Option<(usize, u64)>,
    /// By deduplication key.
    pub alerts: BTreeMap<String, Alert>,
    /// By key, the group that owns its slot.
    pub owners: Vec<usize>,
    pub groups_at_failover_limit: BTreeSet<usize>,
}

#[derive(Clone, Default)]
struct KeyHistory {
    /// The first attempt since the last acknowledgement.
    waiting_since_us: Option<u64>,
    served_since_us: u64,
    /// The last check of the current wait's first outage of the whole group.
    group_stopped_us: Option<u64>,
    /// That outage has ended.
    has_group_resumed: bool,
    /// The owner has been at its failover limit during the current wait.
    has_reached_failover_limit: bool,
    /// The last remedy that was applied while the key was served.
    remedy: Option<String>,
}

#[derive(Default)]
pub struct HealthChecker {
    pub down_after_us: u64,
    keys: BTreeMap<Key, KeyHistory>,
    findings_since_us: BTreeMap<Finding, u64>,
    /// Findings that a status or the receiver lacks.
    omitted_since_us: BTreeMap<Finding, u64>,
    running_since_us: BTreeMap<(usize, u64), u64>,
    /// When each finding last had an alert from a member of the fleet.
    alerted_us: BTreeMap<Finding, u64>,
    /// Open alerts for whose group no status has a problem.
    unfounded_since_us: BTreeMap<String, u64>,
    impaired_us: u64,
    reported: BTreeSet<Finding>,
}

/// Keeps the start times of the `current` items, and drops all others.
pub fn track<T: Ord>(since_us: &mut BTreeMap<T, u64>, current: impl IntoIterator<Item = T>, now_us: u64) {
    let earlier = std::mem::take(since_us);
    for item in current {
        let start_us = earlier.get(&item).copied().unwrap_or(now_us);
        since_us.insert(item, start_us);
    }
}

/// A lost majority covers every group, because such a sentinel cannot know their masters.
fn covers(problem: &Problem, (impairment, group): Finding) -> bool {
    let is_about_group = group.is_some_and(|group| match &problem.group {
        Some(name) => *name == group_name(group),
        None => problem.cluster.is_some() && impairment == Impairment::WritesFail,
    });
    let is_severe_enough = impairment != Impairment::WritesFail || problem.severity == Severity::Critical;
    problem.kind.name() == NO_MAJORITY || (is_about_group && is_severe_enough)
}

fn alerts_for(finding: Finding, seen: &Observation) -> impl Iterator<Item = &Alert> {
    let covering = move || seen.statuses.values().flatten().filter(move |problem| covers(problem, finding));
    seen.alerts.values().filter(move |alert| match alert.group.as_str() {
        "" => alert.kind == NO_MAJORITY || covering().any(|problem| problem.kind.name() == alert.kind),
        name => finding.1.is_some_and(|group| name == group_name(group)),
    })
}

/// I38 and I39.
fn check_reported(
    finding: Finding,
    sentinel: usize,
    problems: &[Problem],
    seen: &Observation,
    is_alert_due: bool,
) -> Verdict {
    let (impairment, subject) = (finding.0, finding.1.map_or("the fleet".into(), group_name));
    if !problems.iter().any(|problem| covers(problem, finding)) {
        let listed: Vec<_> = problems.iter().map(|problem| (&problem.key, problem.severity)).collect();
        return Err(violation!(I38, "{subject} has {impairment:?}, and s{} lists {listed:?}", sentinel + 1));
    }
    if is_alert_due && alerts_for(finding, seen).next().is_none() {
        return Err(violation!(
            I39,
            "{subject} has {impairment:?}, and the open alerts are {:?}",
            seen.alerts.keys()
        ));
    }
    Ok(())
}

impl HealthChecker {
    pub fn deadline_us(&self) -> u64 {
        self.down_after_us + REPORT_US
    }

    pub fn record_attempt(&mut self, key: Key, now_us: u64) {
        self.keys.entry(key).or_default().waiting_since_us.get_or_insert(now_us);
    }

    pub fn record_acknowledgement(&mut self, key: Key, now_us: u64) {
        let history = self.keys.entry(key).or_default();
        history.has_reached_failover_limit = false;
        (history.group_stopped_us, history.has_group_resumed) = (None, false);
        if history.waiting_since_us.take().is_some_and(|since_us| now_us > since_us + REQUEST_US) {
            history.served_since_us = now_us;
        }
    }

    pub fn record_remedy(&mut self, remedy: &str, now_us: u64, counts: &mut Counts) {
        for history in self.keys.values_mut() {
            if !history.has_waited(REQUEST_US, now_us) && now_us > history.served_since_us + STEADY_US {
                history.remedy = Some(remedy.to_owned());
                counts.increase(Count::ServedDuringRemedy, 1);
            }
        }
    }

    pub fn unserved_key(&self, now_us: u64) -> Option<Key> {
        self.keys.iter().find(|(_, history)| history.has_waited(REQUEST_US, now_us)).map(|(key, _)| *key)
    }

    pub fn has_findings(&self) -> bool {
        !self.findings_since_us.is_empty()
    }

    /// The outage of a whole group ends with its first acknowledgement. Over a lossy network, the clients can take
    /// longer than `LAG_US` to reach its other keys, so their deadline begins again. That happens once per wait, or a
    /// group that keeps stopping would never have to be reported.
    fn failing_writes(&mut self, now_us: u64, seen: &Observation) -> Vec<(Finding, u64)> {
        let groups = |is_waiting: bool| -> BTreeSet<usize> {
            let keys = self.keys.iter().filter(|(_, it)| it.has_waited(STEADY_US, now_us) == is_waiting);
            keys.map(|(key, _)| seen.owners[*key]).collect()
        };
        let stopped = &groups(true) - &groups(false);
        let failing = self.keys.iter_mut().filter_map(|(key, history)| {
            let group = seen.owners[*key];
            let since_us = history.report_due_since(stopped.contains(&group), now_us)?;
            Some(((Impairment::WritesFail, Some(group)), since_us))
        });
        failing.collect()
    }

    /// Only the leader opens alerts, and one that has just started needs down-after to see a silent server. A restart
    /// does not excuse the early end of an alert.
    fn is_alert_due(&self, finding: Finding, now_us: u64, seen: &Observation) -> bool {
        seen.leader.map(|leader| self.running_since_us[&leader]).is_none_or(|started_us| {
            now_us + LAG_US >= started_us + FIRST_ALERT_US.max(self.down_after_us + STEADY_US)
                || self.alerted_us.get(&finding).is_some_and(|alerted_us| *alerted_us >= started_us)
        })
    }

    /// Whether a report has missed its deadline, and is still missing.
    pub fn is_report_overdue(&self, now_us: u64) -> bool {
        self.omitted_since_us.values().any(|since_us| now_us >= since_us + LAG_US)
    }

    /// Whether a key that was served until a remedy has now waited this long.
    pub fn has_outage_after_remedy(&self, duration_us: u64, now_us: u64) -> bool {
        self.keys.values().any(|history| history.remedy.is_some() && history.has_waited(duration_us, now_us))
    }

    /// Returns every deadline that is being missed.
    pub fn check(&mut self, now_us: u64, seen: &Observation, counts: &mut Counts) -> Vec<Violation> {
        track(&mut self.findings_since_us, seen.findings.iter().copied(), now_us);
        track(&mut self.running_since_us, seen.statuses.keys().copied(), now_us);
        let mut all = self.failing_writes(now_us, seen);
        all.extend(self.findings_since_us.clone());
        let mut omissions = BTreeMap::new();
        for (finding, since_us) in all {
            if alerts_for(finding, seen).any(|alert| !alert.is_from_unjoined_sentinel) {
                self.alerted_us.insert(finding, now_us);
            }
            let is_alert_due = self.is_alert_due(finding, now_us, seen);
            let witnesses = seen.statuses.iter().filter(|(process, _)| {
                now_us + LAG_US >= since_us.max(self.running_since_us[process]) + self.deadline_us()
            });
            let verdicts =
                Vec::from_iter(witnesses.map(|((index, _), problems)| {
                    check_reported(finding, *index, problems, seen, is_alert_due)
                }));
            if let Some(Err(violation)) = verdicts.iter().find(|verdict| verdict.is_err()) {
                omissions.insert(finding, violation.clone());
            } else if is_alert_due && !verdicts.is_empty() && self.reported.insert(finding) {
                counts.increase(Count::Reported(finding.0), 1);
            }
        }
        track(&mut self.omitted_since_us, omissions.keys().copied(), now_us);
        let deadline_us = self.deadline_us();
        let mut missed = Vec::from_iter(self.omitted_since_us.iter().filter_map(|(finding, since_us)| {
            let overdue_us = now_us.checked_sub(since_us + LAG_US)?;
            Some(omissions[finding].clone().after(deadline_us + overdue_us, deadline_us))
        }));
        self.check_ended(now_us, seen, &mut missed);
        self.check_remedies_did_no_harm(now_us, seen, &mut missed);
        missed
    }

    /// I40.
    fn check_ended(&mut self, now_us: u64, seen: &Observation, missed: &mut Vec<Violation>) {
        let problems = || seen.statuses.values().flatten();
        if !seen.is_intact || self.has_findings() || self.unserved_key(now_us).is_some() {
            self.impaired_us = now_us;
        }
        // A problem with a command may wait for a decision, such as that an old address is gone for good.
        if now_us > self.impaired_us + self.deadline_us()
            && let Some(Problem { key, evidence, .. }) =
                problems().find(|problem| problem.commands.is_empty())
        {
            let violation = violation!(I40, "everything works, and status still lists {key}: {evidence}");
            missed.push(violation.after(now_us - self.impaired_us, self.deadline_us()));
        }
        let is_founded = |alert: &Alert| {
            problems().any(|problem| {
                problem.kind.name() == NO_MAJORITY || problem.group.as_deref().unwrap_or("") == alert.group
            })
        };
        let unfounded =
            seen.alerts.iter().filter(|(_, alert)| !seen.statuses.is_empty() && !is_founded(alert));
        track(&mut self.unfounded_since_us, unfounded.map(|(key, _)| key.clone()), now_us);
        for (key, since_us) in &self.unfounded_since_us {
            let extra_us = if seen.alerts[key].has_recurred { RECURRENCE_US } else { 0 };
            let (waited_us, deadline_us) = (now_us - since_us, self.deadline_us() + extra_us);
            if waited_us > deadline_us {
                let violation = violation!(I40, "the alert {key} stays open after its problem has ended");
                missed.push(violation.after(waited_us, deadline_us));
            }
        }
    }

    /// I43. No fault begins after the first remedy, so only a remedy can have stopped the writes.
    fn check_remedies_did_no_harm(&mut self, now_us: u64, seen: &Observation, missed: &mut Vec<Violation>) {
        for (key, history) in &mut self.keys {
            history.has_reached_failover_limit |= seen.groups_at_failover_limit.contains(&seen.owners[*key]);
            let grace_us = if history.has_reached_failover_limit { STALL_GRACE_US } else { 0 };
            let deadline_us = self.down_after_us + STEADY_US + grace_us;
            if let (Some(remedy), Some(since_us)) = (&history.remedy, history.waiting_since_us)
                && history.has_waited(deadline_us, now_us)
            {
                let violation = violation!(I43, "key {key} was served until the remedy `{remedy}`");
                missed.push(violation.after(now_us - since_us, deadline_us));
            }
        }
    }
}

impl KeyHistory {
    /// Records the state of the key's group, and returns the time from which the deadline for a report counts.
    fn report_due_since(&mut self, is_group_stopped: bool, now_us: u64) -> Option<u64> {
        let waiting_since_us = self.waiting_since_us?;
        if is_group_stopped {
            if !self.has_group_resumed {
                self.group_stopped_us = Some(now_us);
            }
            return Some(waiting_since_us);
        }
        self.has_group_resumed = self.group_stopped_us.is_some();
        Some(self.group_stopped_us.unwrap_or(waiting_since_us))
    }

    fn has_waited(&self, duration_us: u64, now_us: u64) -> bool {
        self.waiting_since_us.is_some_and(|since_us| now_us > since_us + duration_us)
    }
}
