//! What a sentinel knows of its own path to a receiver. The leader chooses each webhook's sender from this.
//!
//! The sender of a webhook gets a `+webhook-test` through its queue. Every other sentinel sends it directly, once.

use super::direct::Origin;
use super::webhook::{Flight, Webhook};
use super::{Answer, Delivery};
use crate::base::model::event::{Event, EventKind};
use crate::base::model::webhook::shorten;
use crate::base::model::webhook_path::{Activity, TEST_SENDER, TestResult, WebhookPath};
use crate::base::stdx::time::Now;
use crate::monitoring::alerts::retry::Verdict;
use std::collections::BTreeMap;

/// Nobody waits for the result of an older test, which a sentinel applies when it catches up.
const TEST_AGE_MAX_MS: u64 = 60_000;

#[derive(Default)]
pub(super) struct Path {
    connect_error: Option<String>,
    request_error: Option<String>,
    is_refused: bool,
    /// How the last request has failed, if this sentinel has sent it since it became the sender.
    pub failure: Option<Activity>,
    test: Option<TestResult>,
}

impl Delivery {
    /// The input for `Sentinel::note_webhook_paths`.
    pub fn paths(&self) -> BTreeMap<String, WebhookPath> {
        self.webhooks.iter().map(|webhook| (webhook.target.name.clone(), webhook.path_report())).collect()
    }

    /// Takes the result of a connection check.
    pub fn note_connection(&mut self, webhook: &str, error: Option<String>) {
        if let Some(webhook) = self.find(webhook) {
            webhook.path.connect_error = error;
        }
    }

    /// The events that a restart replays come before the cluster's name.
    pub(super) fn queue_test(&mut self, now: Now, event: &Event) {
        let is_recent = now.wall.as_millis().saturating_sub(event.at_ms) < TEST_AGE_MAX_MS;
        if event.kind == EventKind::WebhookTest
            && event.detail(TEST_SENDER).is_some()
            && is_recent
            && !self.cluster.is_empty()
            && let Some(webhook) = self.find(&event.payload).filter(|it| it.owned_since.is_none())
        {
            webhook.local.insert(Origin::Test, (event.clone(), now.mono));
        }
    }

    /// A test that was waiting in the queue of a former sender still gets a result from it.
    pub(super) fn queue_unsent_test(&mut self, now: Now, name: &str) {
        let Some(webhook) = self.webhooks.iter().find(|it| it.target.name == name) else { return };
        let tried = webhook.cursor.max(webhook.path.test.as_ref().map_or(0, |test| test.event));
        let mut waiting = self.ring.range(tried + 1..).map(|(_, held)| &held.event);
        let test = waiting.rfind(|event| event.kind == EventKind::WebhookTest && event.payload == name);
        if let Some(test) = test.filter(|it| webhook.in_flight != Some(Flight::Queued(it.id))).cloned() {
            self.queue_test(now, &test);
        }
    }
}

impl Webhook {
    /// Call it before the response changes any other state.
    pub(super) fn note_response(&mut self, answer: &Answer, test: Option<u64>) {
        let code = match answer {
            Answer::Status { code, .. } | Answer::Error { code, .. } => Some(*code),
            Answer::Failed(_) => None,
        };
        let (verdict, why, retry_after) = self.classify_response(answer.clone());
        // A receiver that asks for a pause would ask the same of any other sentinel.
        let is_pause = retry_after.is_some() || code == Some(429);
        self.path.failure = match verdict {
            Verdict::Unfit => Some(Activity::Rejected),
            Verdict::Later if !is_pause => Some(Activity::Failing),
            Verdict::Taken | Verdict::Gone | Verdict::Later => None,
        };
        // One refusal may come from one bad backend, and nothing would clear it. A rejected event shows nothing about the
        // path, but a test is always valid.
        let is_repeated = self.path.request_error.is_some() && verdict != Verdict::Unfit;
        self.path.is_refused =
            matches!(code, Some(300..=407 | 409..=499)) && !is_pause && (test.is_some() || is_repeated);
        if code.is_some() {
            self.path.connect_error = None;
        }
        if verdict == Verdict::Taken {
            self.path.request_error = None;
        } else if !is_pause {
            self.path.request_error = Some(shorten(&why));
        }
        if let Some(event) = test {
            self.path.test =
                Some(TestResult { event, error: (verdict != Verdict::Taken).then(|| shorten(&why)) });
        }
    }

    /// What was refused with the old URL or secrets may succeed now.
    pub(super) fn forget_refusal(&mut self) {
        (self.path.is_refused, self.path.failure, self.path.request_error) = (false, None, None);
    }

    pub(super) fn has_passed_test(&self, event: &Event) -> bool {
        self.path.test.as_ref().is_some_and(|test| test.event == event.id && test.error.is_none())
    }

    fn path_report(&self) -> WebhookPath {
        let activity = match self.owned_since {
            Some(_) => self.path.failure.unwrap_or(Activity::Sending),
            None if self.in_flight.is_some() => Activity::Sending,
            None => Activity::Standby,
        };
        WebhookPath {
            format: self.target.format.name.to_owned(),
            url_digest: self.target.url_digest,
            activity,
            connect_error: self.path.connect_error.as_deref().map(shorten),
            request_error: self.path.request_error.clone(),
            is_refused: self.path.is_refused,
            sender_error: self.owned_since.and(self.last_error.as_deref()).map(shorten),
            failures: self.failures,
            test: self.path.test.clone(),
        }
    }
}
