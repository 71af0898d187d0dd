//! Delivery state of one webhook: its next request, its cursor and its progress reports.
//!
//! At most one request is in flight, and the cursor never moves back while this node owns the webhook.

use super::catch_up::CatchUp;
use super::direct::{Direct, Origin};
use super::path::Path;
use super::renewal::{FIRST_AFTER, Renewal};
use super::{Action, BufferedEvent};
use crate::base::model::event::{Event, EventKind};
use crate::base::model::event_pairs::ProblemTransition;
use crate::base::model::event_pairs::id::ProblemId;
use crate::base::model::status::WebhookStatus;
use crate::base::model::webhook::{DeadLetter, Progress, WebhookAssignment};
use crate::base::stdx::time::{Duration, Instant, Now, Wall};
use crate::monitoring::alerts::problems::Problems;
use crate::monitoring::alerts::{
    AlertContext, HttpRequest, Target, Vendor, alertmanager, pagerduty, request, unsigned_request,
};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// Delay before committing a cursor that only skipped filtered events. Avoids one Raft entry per event.
const SKIP_REPORT_AFTER: Duration = Duration::from_secs(5);

/// The event that the in-flight request carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Flight {
    Queued(u64),
    Replayed(u64),
}

/// The progress of an event that needs several requests, as `-monitor` does for PagerDuty.
#[derive(Default)]
pub(super) struct Resolves {
    event: u64,
    pub done: BTreeSet<ProblemId>,
    /// `None` while the event's own request, which comes last, is in flight.
    pub in_flight: Option<ProblemId>,
    /// PagerDuty has accepted this test, so the next request resolves it.
    pub triggered_test: Option<u64>,
}

pub(super) struct Webhook {
    pub(super) target: Target,
    pub(super) owned_since: Option<Instant>,
    /// When this node first owned the webhook since its last successful request.
    pub(super) trying_since: Instant,
    /// All events up to this id are delivered, skipped or abandoned.
    pub(super) cursor: u64,
    /// The cursor last proposed to the Raft log.
    reported: u64,
    report_at: Option<Instant>,
    pub(super) in_flight: Option<Flight>,
    pub(super) retry_at: Option<Instant>,
    pub(super) failures_in_a_row: u32,
    /// How often the receiver has rejected the current message as invalid.
    pub(super) rejections: u32,
    pub(super) failures: u64,
    pub(super) delivered: u64,
    pub(super) last_error: Option<String>,
    /// Set after status 410. Delivery stops until an operator enables the webhook.
    pub(super) disabled: Option<String>,
    /// Events that an operator asked to resend. They are sent when no new event is waiting.
    pub(super) replay: VecDeque<BufferedEvent>,
    /// Finished replays that are not yet committed.
    replayed: BTreeSet<u64>,
    pub(super) resolves: Resolves,
    pub(super) renewal: Renewal,
    pub(super) catch_up: CatchUp,
    /// Uncommitted events, and when to send them.
    pub(super) local: BTreeMap<Origin, (Event, Instant)>,
    /// The uncommitted alerts whose start the receiver has accepted from this process.
    pub(super) announced: BTreeSet<Origin>,
    pub(super) heartbeat_at: Option<Instant>,
    pub(super) direct: Option<Direct>,
    pub(super) path: Path,
}

impl Webhook {
    pub(super) fn new(target: Target) -> Webhook {
        Webhook {
            target,
            owned_since: None,
            trying_since: Instant::ZERO,
            cursor: 0,
            reported: 0,
            report_at: None,
            in_flight: None,
            retry_at: None,
            failures_in_a_row: 0,
            rejections: 0,
            failures: 0,
            delivered: 0,
            last_error: None,
            disabled: None,
            replay: VecDeque::new(),
            replayed: BTreeSet::new(),
            resolves: Resolves::default(),
            renewal: Renewal::new(),
            catch_up: CatchUp::default(),
            local: BTreeMap::new(),
            announced: BTreeSet::new(),
            heartbeat_at: None,
            direct: None,
            path: Path::default(),
        }
    }

    /// `buffered` are the first and the last id in the ring.
    pub(super) fn own(
        &mut self,
        now: Now,
        assignment: WebhookAssignment,
        buffered: Option<(u64, u64)>,
        problems: &Problems,
    ) {
        let committed = assignment.from.saturating_sub(1);
        // A replay that the ledger no longer lists has been committed as done.
        self.replayed.retain(|id| assignment.replay.iter().any(|event| event.id == *id));
        let known = std::mem::take(&mut self.replay);
        let again = assignment.replay.into_iter().filter(|event| !self.replayed.contains(&event.id));
        self.replay = again
            .map(|event| {
                let arrived = known.iter().find(|held| held.event.id == event.id).map(|held| held.arrived);
                BufferedEvent {
                    event,
                    arrived: arrived.unwrap_or(now.mono),
                    ended: Vec::new(),
                    continues_alert: false,
                }
            })
            .collect();
        if self.disabled.is_some() && assignment.disabled.is_none() {
            self.retry_at = None;
            self.last_error = None;
        }
        self.disabled = assignment.disabled;
        if assignment.wake {
            self.renewal.due = now.mono;
            self.retry_at = None;
        }
        if self.owned_since.is_some() {
            self.cursor = self.cursor.max(committed);
            return;
        }
        self.owned_since = Some(now.mono);
        self.renewal.due = now.mono + FIRST_AFTER;
        self.replayed.clear();
        self.catch_up.take_over(problems, buffered.map_or(0, |(_, last)| last));
        self.catch_up.history = buffered.filter(|_| committed == 0);
        // The sentinels take turns while a receiver is down, which must not restart the backoff or the time limit.
        if assignment.wake || committed > self.cursor || self.failures_in_a_row == 0 {
            (self.trying_since, self.retry_at, self.failures_in_a_row) = (now.mono, None, 0);
        }
        self.cursor = committed;
        self.reported = committed;
        self.report_at = None;
        self.rejections = 0;
        self.path.failure = None;
    }

    /// Skips filtered events, sends the next request and reports progress when due.
    pub(super) fn advance(
        &mut self,
        now: Now,
        ring: &BTreeMap<u64, BufferedEvent>,
        complete_from: Option<u64>,
        problems: &Problems,
        cluster: &str,
        actions: &mut Vec<Action>,
    ) {
        if self.owned_since.is_none() {
            return;
        }
        if self.skip_history() {
            self.report(Vec::new(), 0, Vec::new(), actions);
        }
        self.skip_lost(complete_from, actions);
        self.retry_at = self.retry_at.filter(|&at| at > now.mono);
        while !self.is_busy() && self.disabled.is_none() {
            let next = ring.range(self.cursor + 1..).find(|(id, held)| {
                let wanted = self.admit(now.mono, held, problems);
                if !wanted {
                    self.cursor = **id;
                }
                wanted
            });
            let (flight, event) = match (next, self.replay.front()) {
                _ if self.retry_at.is_some() => break,
                (Some((id, held)), _) => (Flight::Queued(*id), held.event.clone()),
                (None, Some(held)) => (Flight::Replayed(held.event.id), held.event.clone()),
                (None, None) => break,
            };
            if matches!(flight, Flight::Replayed(_)) && !self.target.wants(&event) {
                self.finish_event(flight, None, actions);
                continue;
            }
            let ended = ring.get(&event.id).map_or(&[][..], |held| held.ended.as_slice());
            let context = AlertContext { event: &event, cluster, target: &self.target };
            match next_request(&context, ended, problems, &mut self.resolves, now.wall) {
                Ok(None) => self.finish_event(flight, None, actions),
                Ok(Some(request)) => {
                    self.note_sent(&event, ended, problems);
                    self.in_flight = Some(flight);
                    actions.push(Action::Send { webhook: self.target.name.clone(), request });
                }
                // Rendering is deterministic, so a retry cannot succeed.
                Err(why) => {
                    self.failures += 1;
                    self.dead_letter(flight, event, &why, actions);
                }
            }
        }
        if self.cursor > self.reported {
            let at = *self.report_at.get_or_insert(now.mono + SKIP_REPORT_AFTER);
            // Until a cursor is committed, the next sender takes every waiting event for one from before the webhook existed.
            let is_first = self.reported == 0 && !self.target.format.standard;
            if at <= now.mono || is_first {
                self.report(Vec::new(), 0, Vec::new(), actions);
            }
        }
    }

    pub(super) fn is_busy(&self) -> bool {
        self.in_flight.is_some() || self.renewal.in_flight || self.direct.is_some()
    }

    /// Finishes an event that was delivered or abandoned.
    pub(super) fn finish_event(
        &mut self,
        flight: Flight,
        dead: Option<DeadLetter>,
        actions: &mut Vec<Action>,
    ) {
        self.resolves = Resolves::default();
        let replayed = match flight {
            Flight::Queued(id) => {
                self.cursor = id;
                Vec::new()
            }
            Flight::Replayed(id) => {
                self.replay.retain(|held| held.event.id != id);
                self.replayed.insert(id);
                vec![id]
            }
        };
        self.report(dead.into_iter().collect(), 0, replayed, actions);
    }

    pub(super) fn report(
        &mut self,
        dead: Vec<DeadLetter>,
        lost: u64,
        replayed: Vec<u64>,
        actions: &mut Vec<Action>,
    ) {
        self.reported = self.cursor;
        self.report_at = None;
        let (webhook, up_to) = (self.target.name.clone(), self.cursor);
        actions.push(Action::Progress(Progress { webhook, up_to, dead, lost, replayed, disabled: None }));
    }

    pub(super) fn next_wakeup(&self) -> Option<Instant> {
        let idle = !self.is_busy() && self.disabled.is_none();
        [self.report_at, self.retry_at.filter(|_| idle)].into_iter().flatten().min()
    }

    pub(super) fn status(&self, ring: &BTreeMap<u64, BufferedEvent>) -> WebhookStatus {
        let waiting = ring.range(self.cursor + 1..).filter(|(_, held)| self.target.wants(&held.event));
        let again = self.replay.iter().filter(|held| self.target.wants(&held.event));
        WebhookStatus {
            name: self.target.name.clone(),
            format: self.target.format.name.to_owned(),
            endpoint: self.target.endpoint.to_string(),
            delivered_up_to: self.cursor,
            delivered: self.delivered,
            pending: (waiting.count() + again.count()) as u64,
            failures: self.failures,
            last_error: self.last_error.clone(),
            disabled: self.disabled.clone(),
            ..WebhookStatus::default()
        }
    }
}

/// The next request for an event. `ended` are the problems that the event ended implicitly, without being
/// their regular end event. `None` if it would resolve an alert that another problem keeps open.
fn next_request(
    context: &AlertContext<'_>,
    ended: &[ProblemId],
    problems: &Problems,
    resolves: &mut Resolves,
    at: Wall,
) -> Result<Option<HttpRequest>, String> {
    let AlertContext { event, cluster, target } = *context;
    let further_ends = || problems.further_ends(ended, &target.filter);
    let own = pagerduty::resolved(event);
    let own_stays_open = own.as_ref().is_some_and(|id| problems.keeps_open(id, &target.filter));
    let body = match target.vendor() {
        Vendor::Alertmanager if own_stays_open && event.kind.turn() != ProblemTransition::Moment => {
            return Ok(None);
        }
        Vendor::Alertmanager => alertmanager::body_at(context, &further_ends(), problems, at),
        Vendor::PagerDuty
            if event.kind == EventKind::WebhookTest && resolves.triggered_test == Some(event.id) =>
        {
            pagerduty::resolve_test_body(context)?
        }
        Vendor::PagerDuty => {
            if resolves.event != event.id {
                *resolves = Resolves { event: event.id, ..Resolves::default() };
            }
            let is_left = |id: &ProblemId| !resolves.done.contains(id) && own.as_ref() != Some(id);
            resolves.in_flight = further_ends().into_iter().find(is_left);
            match &resolves.in_flight {
                Some(id) => pagerduty::resolve_body(context, id)?,
                None if own_stays_open => return Ok(None),
                None => pagerduty::body(context)?,
            }
        }
        Vendor::Discord | Vendor::Other => return request(event, target, cluster, at).map(Some),
    };
    Ok(Some(unsigned_request(target, body)))
}
