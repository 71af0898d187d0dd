//! Makes a receiver's alerts follow the state where the stream of events cannot.
//!
//! A pager does not get the start of a problem that has ended. Whenever its queue is empty, its alerts
//! are compared with the open problems. A new leader does not know what the pager has, so it triggers all that are
//! open, which dedup keys make harmless. Other receivers get the open `+problem` events that they may have missed.
//!
//! By default, pagers and chats get the end of a listed problem only if its start may have reached them.

use super::BufferedEvent;
use super::direct::Direct;
use super::webhook::Webhook;
use crate::base::model::alert::NO_MAJORITY;
use crate::base::model::event::{Event, EventKind};
use crate::base::model::event_pairs::ProblemTransition;
use crate::base::model::event_pairs::id::ProblemId;
use crate::base::stdx::time::{Duration, Instant, Now};
use crate::monitoring::alerts::HttpRequest;
use crate::monitoring::alerts::problems::Problems;
use crate::monitoring::alerts::{AlertContext, Vendor, alertmanager, pagerduty, request, unsigned_request};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// A comparison visits every problem, so it is not done for each event.
const COMPARE_AFTER: Duration = Duration::from_millis(250);
/// A rejected request waits this long, without delaying others. The cause may be a key that is corrected later.
const REJECTED_RETRY_AFTER: Duration = Duration::from_secs(60);
/// A pager with a filter gets the start of an ended problem only while the event is this recent.
const STALE_AFTER: Duration = Duration::from_secs(8);

/// Whether a pager or chat without a filter gets events of a kind that its format selects.
pub(crate) fn is_sent_by_default(kind: EventKind, is_pager: bool) -> bool {
    match kind {
        EventKind::Problem | EventKind::ProblemEnd | EventKind::WebhookTest => true,
        // What lasts becomes a listed problem.
        EventKind::AbortNoGoodReplica | EventKind::AbortReplicaTimeout => false,
        kind if is_pager => kind.is_one_off_alarm(),
        kind => kind.turn() == ProblemTransition::Moment,
    }
}

#[derive(Default)]
pub(super) struct CatchUp {
    /// The webhook had no cursor when this node took it over, and these events were buffered then.
    pub history: Option<(u64, u64)>,
    /// Events up to this id may not have been delivered.
    missed_up_to: Option<u64>,
    /// The alerts whose start this owner or an earlier one may have sent.
    opened: BTreeSet<ProblemId>,
    /// Events up to this id may have been sent, by this owner or an earlier one.
    attempted_up_to: u64,
    /// The alerts that a pager has, and that a comparison resolves once their problems have ended.
    pub triggered: BTreeSet<ProblemId>,
    pub queue: VecDeque<ProblemId>,
    rejected: BTreeMap<ProblemId, Instant>,
    pub compare_at: Option<Instant>,
}

impl CatchUp {
    /// Starts afresh as a new owner, which does not know how far the previous one got.
    pub(super) fn take_over(&mut self, problems: &Problems, last_event: u64) {
        let open = problems.iter().filter(|(_, problem)| problem.ended_ms.is_none());
        let opened = open.map(|(id, _)| id.alert()).collect();
        let missed_up_to = self.missed_up_to;
        *self = CatchUp { opened, missed_up_to, attempted_up_to: last_event, ..CatchUp::default() };
    }

    pub(super) fn note_resolved(&mut self, alert: &ProblemId) {
        self.opened.remove(alert);
        self.triggered.remove(alert);
    }

    /// Whether the receiver may have the alert that `end` resolves.
    fn may_be_open(&self, id: &ProblemId, end: &Event) -> bool {
        end.id <= self.attempted_up_to || self.opened.contains(&id.alert())
    }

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
    pub(super) fn skip_history(&mut self) -> bool {
        let Some((first, last)) = self.catch_up.history.take() else {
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

    /// Every sentinel notes a drop, because the sender can change before it has brought the receiver up to date.
    pub(super) fn note_drop(&mut self, event: &Event) {
        if event.kind == EventKind::WebhookDropped && event.detail("webhook") == Some(&self.target.name) {
            self.catch_up.missed_up_to = Some(event.id);
        }
    }

    /// Whether the next event of the queue is sent.
    pub(super) fn admit(&mut self, now: Instant, held: &BufferedEvent, problems: &Problems) -> bool {
        let event = &held.event;
        // This sentinel may have sent a test before it became the sender. PagerDuty has then got no trigger.
        let is_repeated_test = self.has_passed_test(event) && self.target.vendor() != Vendor::PagerDuty;
        if !self.target.wants(event) || is_repeated_test {
            return false;
        }
        if self.target.format.standard {
            return true;
        }
        let is_pager = self.target.is_pager();
        if !self.target.filter.is_default() {
            let start = pagerduty::opened(event).filter(|_| is_pager);
            return start.is_none_or(|id| problems.is_open(&id) || now.since(held.arrived) < STALE_AFTER);
        }
        let listed = || ProblemId::new(EventKind::Problem, event);
        match event.kind {
            // The warning that continues the alert is not sent to this receiver.
            EventKind::ProblemEnd if held.continues_alert && self.target.filter.is_critical_only() => {
                !problems.keeps_open(&listed(), &self.target.filter)
                    && self.catch_up.may_be_open(&listed(), event)
            }
            // A pager updates its alert, but a chat would show another message.
            EventKind::Problem | EventKind::ProblemEnd if held.continues_alert && !is_pager => false,
            EventKind::Problem => !is_pager || problems.is_open(&listed()),
            // Any sentinel may have sent the start of `no-majority`.
            EventKind::ProblemEnd => {
                event.detail("problem") == Some(NO_MAJORITY) || self.catch_up.may_be_open(&listed(), event)
            }
            kind => is_sent_by_default(kind, is_pager),
        }
    }

    /// Records what the request for `event` does at a pager or a chat.
    pub(super) fn note_sent(&mut self, event: &Event, ended: &[ProblemId], problems: &Problems) {
        // At a chat, only `-problem` ends the alert of a listed problem.
        if self.target.format.standard || !(self.target.is_pager() || event.kind.is_listed()) {
            return;
        }
        let state = &mut self.catch_up;
        state.attempted_up_to = state.attempted_up_to.max(event.id);
        if event.kind.turn() == ProblemTransition::Begins {
            let alert = ProblemId::new(event.kind, event).alert();
            if self.target.is_pager() {
                state.triggered.insert(alert.clone());
            }
            state.opened.insert(alert);
        }
        for id in ended.iter().chain(&pagerduty::resolved(event)) {
            if !problems.keeps_open(id, &self.target.filter) {
                state.note_resolved(&id.alert());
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
                self.catch_up.opened.extend(is_open.then(|| id.alert()));
                return Some((Direct::CatchUp { id, is_open }, request));
            }
        }
        None
    }

    fn compare(&mut self, now: Instant, problems: &Problems) {
        let (state, filter) = (&mut self.catch_up, &self.target.filter);
        let missed = state.missed_up_to.take();
        let covered = || problems.iter().filter(|(id, _)| problems.covers(id, filter));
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
        let due: BTreeSet<ProblemId> =
            open.map(|(id, _)| id.alert()).filter(|alert| !state.triggered.contains(alert)).collect();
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
            Vendor::Alertmanager => alertmanager::resolve_body(&context, id, problems, now.wall),
            _ => pagerduty::resolve_body(&context, id).ok()?,
        };
        Some((false, unsigned_request(target, body)))
    }
}
