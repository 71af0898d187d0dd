//! Makes a receiver's alerts follow the state where the stream of events cannot.
//!
//! A pager does not get the start of a problem that is brief or has ended. Whenever its queue is empty, its alerts
//! are compared with the open problems. A new leader does not know what the pager has, so it triggers all that are
//! open, which dedup keys make harmless. Other receivers get the open `+problem` events that they may have missed.

use super::BufferedEvent;
use super::direct::Direct;
use super::webhook::Webhook;
use crate::base::model::event::{Event, EventKind};
use crate::base::model::event_pairs::ProblemTransition;
use crate::base::model::event_pairs::id::ProblemId;
use crate::base::model::problems::Severity;
use crate::base::stdx::time::{Duration, Instant, Now};
use crate::monitoring::alerts::HttpRequest;
use crate::monitoring::alerts::problems::{HOLD, Problems};
use crate::monitoring::alerts::{AlertContext, Vendor, alertmanager, pagerduty, request, unsigned_request};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// A comparison visits every problem, so it is not done for each event.
const COMPARE_AFTER: Duration = Duration::from_millis(250);
/// A rejected request waits this long, without delaying others. The cause may be a key that is corrected later.
const REJECTED_RETRY_AFTER: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct CatchUp {
    /// The webhook had no cursor when this node took it over, and these events were buffered then.
    pub history: Option<(u64, u64)>,
    /// Events up to this id may not have been delivered.
    missed_up_to: Option<u64>,
    /// The alerts that may be open at a pager.
    pub triggered: BTreeSet<ProblemId>,
    pub queue: VecDeque<ProblemId>,
    rejected: BTreeMap<ProblemId, Instant>,
    pub compare_at: Option<Instant>,
}

impl CatchUp {
    pub(super) fn compare_soon(&mut self, now: Instant) {
        self.compare_by(Some(now + COMPARE_AFTER));
    }

    pub(super) fn reject(&mut self, now: Instant, id: ProblemId) {
        self.rejected.insert(id, now + REJECTED_RETRY_AFTER);
    }

    fn compare_by(&mut self, at: Option<Instant>) {
        self.compare_at = self.compare_at.into_iter().chain(at).min();
    }
}

impl Webhook {
    /// People get no events from before their webhook existed. Programs do. Returns whether the cursor moved.
    pub(super) fn skip_history(&mut self, problems: &Problems) -> bool {
        let Some((first, last)) = self.catch_up.history.take().filter(|_| problems.follows_state) else {
            return false;
        };
        let skips = !self.target.format.standard;
        if skips {
            self.cursor = self.cursor.max(last);
        }
        if !self.target.is_pager() {
            self.catch_up.missed_up_to = Some(if skips { last } else { first.saturating_sub(1) });
        }
        skips
    }

    /// Whether the next event of the queue is sent.
    pub(super) fn admit(&mut self, now: Instant, held: &BufferedEvent, problems: &Problems) -> bool {
        let event = &held.event;
        // This event is committed, so the next leader also learns of the drop.
        if event.kind == EventKind::WebhookDropped && event.detail("webhook") == Some(&self.target.name) {
            self.catch_up.missed_up_to = Some(event.id);
        }
        if !self.target.wants(event) {
            return false;
        }
        let Some(id) = pagerduty::opened(event).filter(|_| problems.follows_state && self.target.is_pager())
        else {
            return true;
        };
        if !self.target.filter.is_default() {
            return problems.is_open(&id) || now.since(held.arrived) < HOLD;
        }
        problems.is_open(&id)
            && match event.kind.turn() {
                ProblemTransition::Begins => event.kind == EventKind::Problem,
                // An aborted failover adds its reason to the master's alert.
                _ => self.target.vendor() == Vendor::Alertmanager || self.catch_up.triggered.contains(&id),
            }
    }

    /// Records what the request for `event` does at a pager.
    pub(super) fn note_sent(&mut self, event: &Event, ended: &[ProblemId], problems: &Problems) {
        // Below feature level 8 an abort triggers the master's alert, and no event may follow that ends it.
        if !problems.follows_state
            && self.target.is_pager()
            && self.target.vendor() != Vendor::Alertmanager
            && event.kind.turn() != ProblemTransition::Begins
        {
            self.catch_up.triggered.extend(pagerduty::opened(event));
        }
        if !problems.follows_state || !self.target.is_pager() {
            return;
        }
        if event.kind.turn() == ProblemTransition::Begins {
            self.catch_up.triggered.insert(ProblemId::new(event.kind, event).alert());
        }
        for id in ended.iter().chain(&pagerduty::resolved(event)) {
            if !problems.keeps_open(id, &self.target.filter) {
                self.catch_up.triggered.remove(&id.alert());
            }
        }
    }

    /// The next request that brings the receiver up to date. It is built from the state at this moment.
    pub(super) fn next_catch_up(
        &mut self,
        now: Now,
        problems: &Problems,
        cluster: &str,
    ) -> Option<(Direct, HttpRequest)> {
        if self.catch_up.compare_at.take_if(|at| *at <= now.mono).is_some() {
            self.compare(now.mono, problems);
        }
        while let Some(id) = self.catch_up.queue.pop_front() {
            if let Some((is_open, request)) = self.catch_up_request(now, &id, problems, cluster) {
                return Some((Direct::CatchUp { id, is_open }, request));
            }
        }
        None
    }

    fn compare(&mut self, now: Instant, problems: &Problems) {
        let (state, filter) = (&mut self.catch_up, &self.target.filter);
        let missed = state.missed_up_to.take();
        let covered = || problems.iter().filter(|(id, _)| filter.covers(id));
        let open = covered().filter(|(_, problem)| problem.ended_ms.is_none());
        if !self.target.is_pager() {
            if let Some(missed) = missed {
                let listed =
                    open.filter(|(id, problem)| id.listed.is_some() && problem.opened_by.id <= missed);
                state.queue = listed.map(|(id, _)| id.clone()).collect();
            }
            return;
        }
        let is_over = |id: &ProblemId| problems.open_as(id, filter).is_none();
        if missed.is_some() {
            state.triggered.extend(covered().map(|(id, _)| id.alert()));
            state.triggered.retain(is_over);
        }
        state.rejected.retain(|_, until| *until > now);
        state.compare_by(state.rejected.values().copied().min());
        // Alertmanager groups related alerts itself, while PagerDuty opens an incident for each.
        let merges = self.target.vendor() == Vendor::PagerDuty && filter.is_default();
        let critical = covered().filter(|(_, problem)| {
            merges
                && problem.ended_ms.is_none()
                && problem.opened_by.detail("severity") == Some(Severity::Critical.name())
        });
        let outages: BTreeSet<&String> = critical.map(|(id, _)| &id.group).collect();
        let open = open.filter(|(id, _)| !(id.is_symptom() && outages.contains(&id.group)));
        let mut due = BTreeSet::new();
        for (id, problem) in open.filter(|(id, _)| !state.triggered.contains(&id.alert())) {
            match problems.held_until(problem, filter).filter(|until| *until > now) {
                Some(until) => state.compare_at = Some(state.compare_at.map_or(until, |at| at.min(until))),
                None => drop(due.insert(id.alert())),
            }
        }
        // A listed problem keeps its PagerDuty key when its severity changes, so the old alert ends first.
        let over = state.triggered.iter().filter(|id| is_over(id)).cloned();
        let (first, last): (Vec<_>, Vec<_>) = over.partition(|id| id.kind == EventKind::Problem);
        state.queue =
            first.into_iter().chain(due).chain(last).filter(|id| !state.rejected.contains_key(id)).collect();
    }

    fn catch_up_request(
        &self,
        now: Now,
        id: &ProblemId,
        problems: &Problems,
        cluster: &str,
    ) -> Option<(bool, HttpRequest)> {
        let target = &self.target;
        let open = if target.is_pager() { problems.open_as(id, &target.filter) } else { Some(id) };
        let open = open.and_then(|id| problems.get(id)).filter(|problem| problem.ended_ms.is_none());
        if open.is_some() == self.catch_up.triggered.contains(id) {
            return None;
        }
        if let Some(problem) = open {
            return Some((true, request(&problem.opened_by, target, cluster, now.wall).ok()?));
        }
        let event = &Event::local(EventKind::ProblemEnd, now.wall.as_millis());
        let context = AlertContext { event, cluster, target };
        let body = match target.vendor() {
            Vendor::Alertmanager => alertmanager::resolve_body(&context, id, now.wall),
            _ => pagerduty::resolve_body(&context, id).ok()?,
        };
        Some((false, unsigned_request(target, body)))
    }
}
