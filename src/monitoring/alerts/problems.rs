//! Open and recently ended problems, for receivers that keep alerts open. Every sentinel tracks them, so a
//! new leader has them at once.
//!
//! Events update the state. It is then reconciled with the ledger's list of open problems, which includes
//! those that began before the oldest event this process saw.

use super::render;
use crate::base::config::webhook::Filter;
use crate::base::model::event::{Event, EventKind};
use crate::base::model::event_pairs::ProblemTransition;
use crate::base::model::event_pairs::id::{OpenProblems, ProblemId, Scope};
use crate::base::model::problems::Severity;
use crate::base::stdx::time::{Now, Wall};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

/// Alertmanager asks its clients to repeat resolved alerts for this long.
const REPEAT_ENDS_MS: u64 = 5 * 60 * 1000;
/// Expired problems are pruned once per this many events, which bounds memory when no ledger list arrives.
const PRUNE_EVERY: u64 = 1024;
/// Ended problems are kept up to this number, to resolve them at a pager whose events were dropped.
const ENDED_KEPT: usize = 4096;

pub(super) struct Problem {
    pub opened_by: Event,
    pub ended_ms: Option<u64>,
}

#[derive(Default)]
pub(super) struct Problems {
    known: BTreeMap<ProblemId, Problem>,
    last_event: u64,
    /// A ledger list that is newer than the last applied event. It is reconciled once the events catch up.
    pending: Option<OpenProblems>,
}

impl Problems {
    /// Applies `event`. Returns the problems that it makes obsolete, which get no end event of their own.
    pub(super) fn apply(&mut self, event: &Event, now: Now) -> Vec<ProblemId> {
        if event.id <= self.last_event {
            return Vec::new();
        }
        self.last_event = event.id;
        let mut ended = Vec::new();
        match event.kind.turn() {
            ProblemTransition::Begins => {
                let problem = Problem { opened_by: event.clone(), ended_ms: None };
                self.known.insert(ProblemId::new(event.kind, event), problem);
            }
            ProblemTransition::Ends(kind) => {
                if let Some(problem) = self.known.get_mut(&ProblemId::new(kind, event)) {
                    problem.ended_ms.get_or_insert(event.at_ms);
                }
            }
            ProblemTransition::Moment if event.kind.also_ends().is_empty() => {}
            ProblemTransition::Moment => {
                for (id, problem) in &mut self.known {
                    if problem.ended_ms.is_none() && makes_obsolete(event, id) {
                        problem.ended_ms = Some(event.at_ms);
                        ended.push(id.clone());
                    }
                }
            }
        }
        if event.id.is_multiple_of(PRUNE_EVERY) {
            self.prune(now.wall);
        }
        if let Some(open) = self.pending.take() {
            self.reconcile(open, now);
        }
        ended
    }

    pub(super) fn reconcile(&mut self, open: OpenProblems, now: Now) {
        if open.as_of != self.last_event {
            self.pending = (open.as_of > self.last_event).then_some(open);
            return;
        }
        let mut listed: BTreeMap<ProblemId, Event> =
            open.events.into_iter().map(|event| (ProblemId::new(event.kind, &event), event)).collect();
        for (id, problem) in &mut self.known {
            // The original event is kept, because it has the true start time and all details.
            if problem.ended_ms.is_none()
                && listed.remove(id).is_none()
                && OpenProblems::KINDS.contains(&id.kind)
            {
                problem.ended_ms = Some(now.wall.as_millis());
            }
        }
        self.known
            .extend(listed.into_iter().map(|(id, opened_by)| (id, Problem { opened_by, ended_ms: None })));
        self.prune(now.wall);
    }

    pub(super) fn is_open(&self, id: &ProblemId) -> bool {
        self.known.get(id).is_some_and(|problem| problem.ended_ms.is_none())
    }

    pub(super) fn get(&self, id: &ProblemId) -> Option<&Problem> {
        self.known.get(id)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&ProblemId, &Problem)> {
        self.known.iter()
    }

    /// Only the owner of a webhook is told that it is disabled, so other sentinels look here.
    pub(super) fn is_disabled(&self, webhook: &str) -> bool {
        let scope = Scope::Webhook(webhook.to_owned());
        self.is_open(&ProblemId {
            kind: EventKind::WebhookDisabled,
            scope,
            group: String::new(),
            listed: None,
        })
    }

    /// Whether the receiver gets an alert for this problem. By default only listed problems have one, because events
    /// such as `+sdown` report the same outages.
    pub(super) fn covers(&self, id: &ProblemId, filter: &Filter) -> bool {
        filter.covers(id) && (id.listed.is_some() || !filter.is_default())
    }

    /// The highest severity of the open listed problems that share the alert of a `+problem` or `-problem`.
    pub(super) fn listed_severity(&self, event: &Event) -> Option<Severity> {
        let id = event.kind.is_listed().then(|| ProblemId::new(EventKind::Problem, event))?;
        let open = self.same_alert(&id).filter(|(_, problem)| problem.ended_ms.is_none());
        open.filter_map(|(other, _)| other.listed_severity()).max()
    }

    /// The severity with which the alert of `id` is open.
    pub(super) fn open_severity(&self, id: &ProblemId, filter: &Filter) -> Option<Severity> {
        let open = self.open_as(id, filter)?;
        Some(render::severity(open, &self.known.get(open)?.opened_by))
    }

    /// The severities of the open and recently ended problems that share the alert of `id`.
    pub(super) fn recent_severities(&self, id: &ProblemId, filter: &Filter, now: Wall) -> BTreeSet<Severity> {
        self.same_alert(id)
            .filter(|(other, problem)| self.covers(other, filter) && !is_expired(problem, now))
            .map(|(other, problem)| render::severity(other, &problem.opened_by))
            .collect()
    }

    fn same_alert<'a>(
        &'a self,
        id: &ProblemId,
    ) -> impl Iterator<Item = (&'a ProblemId, &'a Problem)> + use<'a> {
        let alert = id.alert();
        self.known.range(alert.clone()..).take_while(move |(other, _)| other.is_same_alert(&alert))
    }

    /// Whether the alert of the ended problem `id` is shared with one that is still open.
    pub(super) fn keeps_open(&self, id: &ProblemId, filter: &Filter) -> bool {
        self.open_as(id, filter).is_some_and(|open| open.listed.is_some() || id.listed.is_some())
    }

    /// The alerts to resolve along with an event. `ended` is what [`Problems::apply`] returned for it.
    pub(super) fn further_ends(&self, ended: &[ProblemId], filter: &Filter) -> BTreeSet<ProblemId> {
        let is_over = |id: &&ProblemId| self.covers(id, filter) && self.open_as(id, filter).is_none();
        ended.iter().filter(is_over).cloned().collect()
    }

    /// The alerts to repeat, in a stable order, starting after `after`.
    pub(super) fn to_repeat<'a>(
        &'a self,
        after: Option<&ProblemId>,
        filter: &'a Filter,
        now: Now,
    ) -> impl Iterator<Item = (&'a ProblemId, &'a Problem)> + use<'a> {
        let mut previous = after.cloned();
        let start = after.cloned().map_or(Bound::Unbounded, Bound::Excluded);
        self.known.range((start, Bound::Unbounded)).filter_map(move |(id, problem)| {
            let repeated = previous.as_ref().is_some_and(|previous| previous.is_same_alert(id));
            if repeated || !self.covers(id, filter) || is_expired(problem, now.wall) {
                return None;
            }
            previous = Some(id.clone());
            self.known.get_key_value(self.open_as(id, filter).unwrap_or(id))
        })
    }

    /// An open problem that the receiver sees as the same alert as `id`. The most severe listed one is preferred.
    pub(super) fn open_as(&self, id: &ProblemId, filter: &Filter) -> Option<&ProblemId> {
        let same = self.same_alert(id);
        let mut open =
            same.filter(|(other, problem)| problem.ended_ms.is_none() && self.covers(other, filter));
        let best = match id.scope {
            // There is one for each group, and the listed one sorts first.
            Scope::Sentinel(_) => open.next(),
            _ => open.max_by_key(|(other, problem)| (other.listed_severity(), problem.opened_by.id)),
        };
        best.map(|(id, _)| id)
    }

    fn prune(&mut self, now: Wall) {
        let mut ends: Vec<u64> = self.known.values().filter_map(|problem| problem.ended_ms).collect();
        let Some(excess) = ends.len().checked_sub(ENDED_KEPT) else { return };
        let oldest_kept = *ends.select_nth_unstable(excess).1;
        self.known.retain(|_, problem| !is_expired(problem, now) || problem.ended_ms >= Some(oldest_kept));
    }
}

fn is_expired(problem: &Problem, now: Wall) -> bool {
    problem.ended_ms.is_some_and(|ended| now.as_millis().saturating_sub(ended) > REPEAT_ENDS_MS)
}

/// Whether `event` makes the ledger drop the problem `id` without an end event.
fn makes_obsolete(event: &Event, id: &ProblemId) -> bool {
    let same_server = id.server().is_some() && id.server() == event.instance.as_ref();
    id.listed.is_none()
        && id.group == event.group
        && match event.kind {
            EventKind::MonitorEnd => true,
            EventKind::ReplicaGone => same_server,
            // The instance of this event is the new master, which is no longer down.
            EventKind::SwitchMaster if id.kind == EventKind::SDown => same_server,
            kind => kind.also_ends().contains(&id.kind),
        }
}
