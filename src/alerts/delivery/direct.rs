//! Requests outside the queue of committed events: the alert of a sentinel without a majority, heartbeats, and
//! those of `catch_up`. They describe the present, so a newer one replaces one that is still being retried.

use super::answer::REJECTED_ATTEMPTS_MAX;
use super::webhook::Webhook;
use super::{Action, Answer};
use crate::alerts::problems::Problems;
use crate::alerts::request;
use crate::alerts::retry::{RETRY_AFTER_MAX, Verdict};
use crate::model::alert::LocalAlert;
use crate::model::event::{Event, EventKind};
use crate::model::problem_id::ProblemId;
use crate::stdx::time::{Duration, Instant, Now};

const LOCAL_RETRY_MAX: Duration = Duration::from_secs(30);

/// What a request in flight carries.
pub(super) enum Direct {
    Local(Event),
    CatchUp { id: ProblemId, is_open: bool },
}

impl Webhook {
    pub(super) fn queue_local(&mut self, now: Instant, alert: &LocalAlert) {
        if self.target.wants(&alert.event) && (self.target.is_pager() || !alert.pagers_only) {
            self.local = Some((alert.event.clone(), now));
        } else if alert.event.kind == EventKind::ProblemEnd {
            self.local.take_if(|(event, _)| event.kind == EventKind::Problem);
        }
    }

    /// Only the leader sends heartbeats, so they also stop when the majority is lost.
    pub(super) fn queue_heartbeat(&mut self, now: Now, has_majority: bool) {
        let Some(interval) = self.target.filter.heartbeat() else { return };
        if self.owned_since.is_none() || !has_majority {
            (self.local, self.heartbeat_at) = (None, None);
        } else if self.heartbeat_at.is_none_or(|at| at <= now.mono) {
            self.heartbeat_at = Some(now.mono + interval);
            self.local = Some((Event::local(EventKind::Heartbeat, now.wall.as_millis()), now.mono));
        }
    }

    pub(super) fn send_local(
        &mut self,
        now: Now,
        problems: &Problems,
        cluster: &str,
        actions: &mut Vec<Action>,
    ) {
        let Some((event, _)) = self.local.as_ref().filter(|(_, due)| *due <= now.mono && !self.is_busy())
        else {
            return;
        };
        if problems.is_disabled(&self.target.name) {
            self.local = None;
            return;
        }
        match request(event, &self.target, cluster, now.wall) {
            Ok(request) => {
                self.direct = Some(Direct::Local(event.clone()));
                actions.push(Action::Send { webhook: self.target.name.clone(), request });
            }
            Err(why) => {
                self.local = None;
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

    pub(super) fn next_direct(&self) -> Option<Instant> {
        let local = self.local.as_ref().map(|(_, due)| *due).filter(|_| !self.is_busy());
        let compare = self.catch_up.compare_at.filter(|_| self.can_catch_up());
        [local, compare, self.heartbeat_at].into_iter().flatten().min()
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
        let is_done = verdict == Verdict::Taken
            || (verdict == Verdict::Unfit && self.failures_in_a_row >= REJECTED_ATTEMPTS_MAX);
        let backoff = self.backoff(jitter);
        match direct {
            Direct::Local(sent) => {
                let is_current = self.local.take_if(|(event, _)| *event == sent).is_some();
                if is_current && !is_done && verdict != Verdict::Gone {
                    let wait = backoff.min(LOCAL_RETRY_MAX).max(pause.unwrap_or_default());
                    self.local = Some((sent, now.mono + wait));
                }
            }
            Direct::CatchUp { id, .. } if verdict == Verdict::Unfit && self.target.is_pager() => {
                self.catch_up.reject(now.mono, id)
            }
            Direct::CatchUp { id, is_open } if is_done => {
                self.retry_at = pause.map(|wait| now.mono + wait);
                if is_open && self.target.is_pager() {
                    self.catch_up.triggered.insert(id);
                } else {
                    self.catch_up.triggered.remove(&id);
                }
            }
            Direct::CatchUp { id, .. } => {
                self.retry_at = Some(now.mono + backoff.max(pause.unwrap_or_default()));
                self.catch_up.queue.push_front(id);
            }
        }
    }
}
