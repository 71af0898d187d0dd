//! Requests outside the queue of committed events: the alert of a sentinel without a majority, heartbeats, the
//! test of a sentinel that is not the sender, and those of `catch_up`. They describe the present, so a newer one
//! replaces one that is still being retried.

use super::answer::REJECTED_ATTEMPTS_MAX;
use super::webhook::Webhook;
use super::{Action, Answer};
use crate::base::model::alert::LocalAlert;
use crate::base::model::event::{Event, EventKind};
use crate::base::model::event_pairs::id::ProblemId;
use crate::base::stdx::time::{Duration, Instant, Now};
use crate::monitoring::alerts::problems::Problems;
use crate::monitoring::alerts::retry::{RETRY_AFTER_MAX, Verdict};
use crate::monitoring::alerts::{AlertContext, Vendor, pagerduty, request, unsigned_request};

const LOCAL_RETRY_MAX: Duration = Duration::from_secs(30);

/// Whose name is in the ids and dedup keys of an uncommitted event.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Origin {
    Fleet,
    UnjoinedSentinel(String),
    /// A committed `+webhook-test`, with the name of the fleet. It is sent only once.
    Test,
}

/// What a request in flight carries.
pub(super) enum Direct {
    Local(Origin, Event),
    CatchUp { id: ProblemId, is_open: bool },
}

impl Webhook {
    pub(super) fn queue_local(&mut self, now: Instant, origin: Origin, alert: &LocalAlert) {
        // A pager ignores a repeated start and an end without a start, so it also gets the end of an alert that
        // another process may have sent.
        let is_due = match alert.event.kind {
            _ if self.target.is_pager() => true,
            EventKind::ProblemEnd => {
                let is_start = |sent: &Event| sent.kind == EventKind::Problem;
                self.announced.contains(&origin)
                    || matches!(&self.direct, Some(Direct::Local(of, sent)) if *of == origin && is_start(sent))
            }
            _ => !alert.pagers_only,
        };
        if is_due && self.target.wants(&alert.event) {
            self.local.insert(origin, (alert.event.clone(), now));
        } else if alert.event.kind == EventKind::ProblemEnd {
            self.local.retain(|queued, (event, _)| *queued != origin || event.kind != EventKind::Problem);
        }
    }

    /// Only the owner sends heartbeats, and they stop when the majority is lost.
    pub(super) fn queue_heartbeat(&mut self, now: Now, has_majority: bool) {
        let Some(interval) = self.target.filter.heartbeat() else { return };
        if self.owned_since.is_none() || !has_majority {
            self.local.remove(&Origin::Fleet);
            self.heartbeat_at = None;
        } else if self.heartbeat_at.is_none_or(|at| at <= now.mono) {
            self.heartbeat_at = Some(now.mono + interval);
            let event = Event::local(EventKind::Heartbeat, now.wall.as_millis());
            self.local.insert(Origin::Fleet, (event, now.mono));
        }
    }

    pub(super) fn send_local(
        &mut self,
        now: Now,
        problems: &Problems,
        cluster: &str,
        actions: &mut Vec<Action>,
    ) {
        let due = self.local.iter().find(|(_, (_, due))| *due <= now.mono && !self.is_busy());
        let Some((origin, event)) = due.map(|(origin, (event, _))| (origin.clone(), event.clone())) else {
            return;
        };
        if problems.is_disabled(&self.target.name) {
            self.local.clear();
            return;
        }
        let name = match &origin {
            Origin::Fleet | Origin::Test => cluster,
            Origin::UnjoinedSentinel(name) => name,
        };
        let request = if origin == Origin::Test && self.target.vendor() == Vendor::PagerDuty {
            // The sender triggers the incident. Another trigger could follow its resolve, and page again.
            let context = AlertContext { event: &event, cluster, target: &self.target };
            pagerduty::resolve_test_body(&context).map(|body| unsigned_request(&self.target, body))
        } else {
            request(&event, &self.target, name, now.wall)
        };
        match request {
            Ok(request) => {
                self.direct = Some(Direct::Local(origin, event));
                actions.push(Action::Send { webhook: self.target.name.clone(), request });
            }
            Err(why) => {
                self.local.remove(&origin);
                self.record_failure(&why, actions);
            }
        }
    }

    pub(super) fn send_catch_up(
        &mut self,
        now: Now,
        problems: &Problems,
        cluster: &str,
        actions: &mut Vec<Action>,
    ) {
        if self.can_catch_up()
            && let Some((direct, request)) = self.next_catch_up(now, problems, cluster)
        {
            self.direct = Some(direct);
            actions.push(Action::Send { webhook: self.target.name.clone(), request });
        }
    }

    fn can_catch_up(&self) -> bool {
        self.owned_since.is_some() && !self.is_busy() && self.disabled.is_none() && self.retry_at.is_none()
    }

    pub(super) fn next_local(&self) -> Option<Instant> {
        self.local.values().map(|(_, due)| *due).min().filter(|_| !self.is_busy())
    }

    pub(super) fn next_direct(&self) -> Option<Instant> {
        let compare = self.catch_up.compare_at.filter(|_| self.can_catch_up());
        [compare, self.heartbeat_at].into_iter().flatten().min()
    }

    pub(super) fn on_direct_response(
        &mut self,
        now: Now,
        direct: Direct,
        answer: Answer,
        jitter: f64,
        actions: &mut Vec<Action>,
    ) {
        let (verdict, why, retry_after) = self.classify_response(answer);
        let pause = retry_after.map(|wait| wait.min(RETRY_AFTER_MAX));
        match verdict {
            Verdict::Taken => {
                self.delivered += 1;
                (self.failures_in_a_row, self.last_error) = (0, None);
            }
            Verdict::Gone if self.owned_since.is_some() => self.disable(&why, actions),
            Verdict::Gone | Verdict::Unfit | Verdict::Later => self.record_failure(&why, actions),
        }
        if let (Verdict::Taken, Direct::Local(origin, sent)) = (&verdict, &direct) {
            if sent.kind == EventKind::Problem {
                self.announced.insert(origin.clone());
            } else {
                self.announced.remove(origin);
            }
        }
        let is_done = verdict == Verdict::Taken
            || (verdict == Verdict::Unfit && self.failures_in_a_row >= REJECTED_ATTEMPTS_MAX);
        let backoff = self.backoff(jitter);
        match direct {
            // A newer event has replaced it.
            Direct::Local(origin, sent)
                if self.local.get(&origin).is_none_or(|(event, _)| *event != sent) => {}
            Direct::Local(origin, _) if is_done || verdict == Verdict::Gone || origin == Origin::Test => {
                self.local.remove(&origin);
            }
            Direct::Local(origin, sent) => {
                let wait = backoff.min(LOCAL_RETRY_MAX).max(pause.unwrap_or_default());
                self.local.insert(origin, (sent, now.mono + wait));
            }
            Direct::CatchUp { id, .. } if verdict == Verdict::Unfit && self.target.is_pager() => {
                self.catch_up.reject(now.mono, id)
            }
            Direct::CatchUp { id, is_open } if is_done => {
                self.retry_at = pause.map(|wait| now.mono + wait);
                if !is_open {
                    self.catch_up.note_resolved(&id);
                } else if self.target.is_pager() {
                    self.catch_up.triggered.insert(id);
                }
            }
            Direct::CatchUp { id, .. } => {
                self.retry_at = Some(now.mono + backoff.max(pause.unwrap_or_default()));
                self.catch_up.queue.push_front(id);
            }
        }
    }
}
