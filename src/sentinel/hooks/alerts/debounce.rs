//! Decides when a problem has lasted long enough for an alert, and when it has been absent long enough to end.

use super::lost_host::Host;
use super::{Check, STARTUP_GRACE, wording};
use crate::base::model::Address;
use crate::base::model::alert::Alert;
use crate::base::model::named::Name;
use crate::base::model::problems::{Problem, ProblemKind, Severity, write_availability};
use crate::base::stdx::time::{Duration, Instant};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

// An alert is due within down-after plus 10 s. These leave time to list the problem and to elect a leader.
const CRITICAL_AFTER: Duration = Duration::from_secs(4);
const WARNING_AFTER: Duration = Duration::from_secs(6);
/// The measurement has already shown that it lasts.
const SLOW_MASTER_AFTER: Duration = Duration::from_secs(2);
/// For a group without any alert, whose problems keep replacing each other.
const GROUP_AFTER: Duration = Duration::from_secs(7);
const END_AFTER: Duration = Duration::from_secs(3);
/// A problem that returns within `FLAP_WINDOW` ends later, so that it does not page each time.
const FLAPPING_END_AFTER: Duration = Duration::from_secs(30);
const FLAP_WINDOW: Duration = Duration::from_secs(120);
/// Keeps an entry well below its size limit.
pub(super) const CHANGES_PER_ENTRY: usize = 64;
/// Bounds the snapshot. Warnings leave room for critical alerts, and one alert counts the rest.
const ALERTS_MAX: usize = 1024;
const WARNINGS_MAX: usize = 768;
const OVERFLOW: &str = "too-many-problems";

/// A problem that has no alert, or an outdated one.
#[derive(Clone, Debug)]
struct Pending {
    group: Option<String>,
    servers: Vec<Address>,
    severity: Severity,
    /// Rises while the problem is listed and falls while it is not, so one with short gaps alerts too.
    lasted: Duration,
}

impl Pending {
    /// Warnings about different servers, as in a rolling restart, are separate events.
    fn continues_as(&self, next: &Problem) -> bool {
        self.severity == next.severity
            && (next.severity == Severity::Critical
                || self.servers.is_empty()
                || next.servers.is_empty()
                || self.servers.iter().any(|server| next.servers.contains(server)))
    }
}

#[derive(Debug, Default)]
pub(super) struct Debounce {
    pending: BTreeMap<String, Pending>,
    /// Like `Pending::lasted`, for each group that has problems and no alert.
    unalerted_groups: BTreeMap<String, Duration>,
    /// How long this leader has not seen the problem of an open alert.
    absent: BTreeMap<String, Duration>,
    ended_at: BTreeMap<String, Instant>,
}

impl Debounce {
    pub(super) fn observe(&mut self, check: &Check<'_>, problems: &[&Problem]) {
        let alerts = &check.node.ledger.alerts;
        // An alert about the whole fleet can outlast the outage of a group, or precede it.
        let of_fleet = write_availability(None, None, problems.iter().copied());
        let misstates_writes = |alert: &Alert| {
            alert.group.is_empty() && alert.cluster.is_empty() && !alert.evidence.starts_with(&of_fleet)
        };
        let needs_alert = |problem: &&&Problem| {
            let open = alerts.get(&problem.key).map(|open| &open.alert);
            open.is_none_or(|alert| alert.is_outdated_by(problem) || misstates_writes(alert))
                || Host::of(check, problem).is_some_and(|host| host.has_outdated_alert(check, problem))
        };
        let waiting: BTreeMap<&str, &Problem> =
            problems.iter().filter(needs_alert).map(|problem| (problem.key.as_str(), *problem)).collect();
        self.observe_groups(check, problems);
        // An outage changes its kind as it goes on, which must not restart the wait.
        let mut ended: BTreeMap<String, Vec<Pending>> = BTreeMap::new();
        self.pending.retain(|key, pending| {
            if waiting.contains_key(key.as_str()) {
                return true;
            }
            if alerts.contains_key(key) {
                return false;
            }
            if let Some(group) = &pending.group {
                ended.entry(group.clone()).or_default().push(pending.clone());
            }
            pending.lasted = pending.lasted.saturating_sub(check.step);
            !pending.lasted.is_zero()
        });
        for (key, problem) in waiting {
            let earlier = problem.group.as_ref().and_then(|group| ended.get(group)).into_iter().flatten();
            let lasted = earlier
                .filter(|old| old.continues_as(problem))
                .map(|old| old.lasted)
                .max()
                .unwrap_or_default();
            if let Some(pending) = self.pending.get_mut(key) {
                pending.lasted = (pending.lasted.max(lasted) + check.step).min(WARNING_AFTER);
                pending.severity = problem.severity;
                continue;
            }
            let (group, severity) = (problem.group.clone(), problem.severity);
            let servers = problem.servers.clone();
            self.pending.insert(key.to_owned(), Pending { group, servers, severity, lasted });
        }

        let listed: BTreeSet<&String> = problems.iter().map(|problem| &problem.key).collect();
        // The alert about one server lasts while a problem of the whole group has taken its place.
        let is_covered = |alert: &Alert| {
            let own = alert.servers.first().filter(|server| alert.key.ends_with(&format!("/{server}")));
            let mut of_group = problems.iter().filter(|problem| problem.group.as_ref() == Some(&alert.group));
            own.is_some_and(|server| of_group.any(|problem| problem.servers.contains(server)))
        };
        let is_absent = |key: &&String| {
            let alert = &alerts[*key].alert;
            !listed.contains(key) && !is_covered(alert) && !check.switching.contains(&&alert.group)
        };
        let absent = alerts.keys().filter(|key| check.can_commit && is_absent(key));
        let longer = |key: &String| self.absent.get(key).map_or(Duration::ZERO, |time| *time + check.step);
        self.absent = absent.map(|key| (key.clone(), longer(key))).collect();
        self.ended_at.retain(|key, at| alerts.contains_key(key) || check.now.mono.since(*at) < FLAP_WINDOW);
    }

    fn observe_groups(&mut self, check: &Check<'_>, problems: &[&Problem]) {
        // An alert about the archive says nothing about the group's servers.
        let alerts =
            check.node.ledger.alerts.values().filter(|open| {
                !ProblemKind::named(&open.alert.kind).is_some_and(ProblemKind::is_about_archive)
            });
        let alerted: BTreeSet<&String> = alerts.map(|open| &open.alert.group).collect();
        // The group stays protected while its spare replicas restart in turn.
        let counted = problems
            .iter()
            .filter(|problem| problem.kind != ProblemKind::ReplicaAway && !problem.is_about_archive());
        let mut unhealthy: BTreeSet<&String> = counted.filter_map(|problem| problem.group.as_ref()).collect();
        self.unalerted_groups.retain(|group, lasted| {
            *lasted = match unhealthy.remove(group) {
                true => (*lasted + check.step).min(GROUP_AFTER),
                false => lasted.saturating_sub(check.step),
            };
            !lasted.is_zero() && !alerted.contains(group)
        });
        self.unalerted_groups
            .extend(unhealthy.difference(&alerted).map(|group| ((*group).clone(), Duration::ZERO)));
    }

    /// The alerts to open or update, and the keys of those to end.
    pub(super) fn changes(
        &mut self,
        check: &Check<'_>,
        problems: Vec<&Problem>,
    ) -> (Vec<Alert>, Vec<String>) {
        if check.uptime() < STARTUP_GRACE {
            return Default::default();
        }
        let opened = self.open_due(check, problems);
        let ended = self.due_to_end(check);
        self.ended_at.extend(ended.iter().map(|key| (key.clone(), check.now.mono)));
        (opened, ended)
    }

    fn open_due(&mut self, check: &Check<'_>, mut problems: Vec<&Problem>) -> Vec<Alert> {
        let alerts = &check.node.ledger.alerts;
        let limits = |problem: &Problem| match problem.severity {
            Severity::Critical => (CRITICAL_AFTER, ALERTS_MAX),
            _ if problem.kind == ProblemKind::SlowMaster => (SLOW_MASTER_AFTER, WARNINGS_MAX),
            Severity::Warning | Severity::Notice => (WARNING_AFTER, WARNINGS_MAX),
        };
        problems.sort_by_key(|problem| Reverse(problem.severity));
        let all = problems.clone();
        let overdue = self.unalerted_groups.iter().filter(|(_, lasted)| **lasted >= GROUP_AFTER);
        let mut overdue: BTreeSet<&String> = overdue.map(|(group, _)| group).collect();
        problems.retain(|problem| {
            problem.group.as_ref().is_some_and(|group| !problem.is_about_archive() && overdue.remove(group))
                || self.pending.get(&problem.key).is_some_and(|p| p.lasted >= limits(problem).0)
        });
        let (mut opened, mut left_out) = (Vec::new(), 0);
        for problem in problems {
            if !alerts.contains_key(&problem.key) && alerts.len() + opened.len() >= limits(problem).1 {
                left_out += 1;
            } else if opened.len() < CHANGES_PER_ENTRY && self.pending.remove(&problem.key).is_some() {
                opened.push(wording::alert(check, problem, &all));
            }
        }
        if left_out > 0 {
            self.absent.remove(OVERFLOW);
            opened.extend((!alerts.contains_key(OVERFLOW)).then(|| Alert {
                evidence: format!(
                    "{} Too many alerts are open, so at least {left_out} further problems have none.",
                    write_availability(None, None, all.iter().copied())
                ),
                remedy: ProblemKind::TooManyProblems.listed().map_or("", |listed| listed.remedy).to_owned(),
                ..Alert::critical(OVERFLOW)
            }));
        }
        opened
    }

    fn due_to_end(&self, check: &Check<'_>) -> Vec<String> {
        let ledger = check.node.ledger;
        let changing: BTreeSet<&String> = self.pending.values().filter_map(|p| p.group.as_ref()).collect();
        let is_due = |(key, absent): &(&String, &Duration)| {
            let Some(name) = ledger.alerts.get(*key).map(|open| &open.alert.group) else { return false };
            match ledger.group(name) {
                None if !name.is_empty() => true,
                // A process that has just started cannot know yet that a server is still down.
                Some(group) if check.uptime() < group.settings.down_after() + END_AFTER => false,
                _ if self.ended_at.contains_key(*key) => **absent >= FLAPPING_END_AFTER,
                // The next problem of the same outage gets its alert first.
                _ if changing.contains(name) => **absent >= WARNING_AFTER + END_AFTER,
                _ => **absent >= END_AFTER,
            }
        };
        self.absent.iter().filter(is_due).take(CHANGES_PER_ENTRY).map(|(key, _)| key.clone()).collect()
    }
}
