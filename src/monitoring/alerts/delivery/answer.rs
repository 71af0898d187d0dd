//! Handles a receiver's response: completes, retries or abandons the event, or disables the webhook.
//!
//! Retries use exponential backoff with jitter. [`crate::monitoring::alerts::retry`] classifies status codes.

use super::direct::{Direct, Origin};
use super::webhook::{Flight, Webhook};
use super::{Action, Answer, BufferedEvent};
use crate::base::model::event::EventKind;
use crate::base::model::webhook::{Progress, shorten};
use crate::base::model::webhook_path::Activity;
use crate::base::stdx::time::{Duration, Now};
use crate::monitoring::alerts::Vendor;
use crate::monitoring::alerts::retry::{RETRY_AFTER_MAX, Verdict, verdict};
use std::collections::BTreeMap;

const RETRY_DELAY_BASE: Duration = Duration::from_secs(1);
const RETRY_DELAY_CAP: Duration = Duration::from_secs(300);
const GIVE_UP_AFTER: Duration = Duration::from_secs(24 * 3600);
/// Attempts for a message that the receiver rejects as invalid. Kept low so that later events are not
/// blocked.
pub(super) const REJECTED_ATTEMPTS_MAX: u32 = 5;

impl Webhook {
    pub(super) fn on_response(
        &mut self,
        now: Now,
        ring: &BTreeMap<u64, BufferedEvent>,
        answer: Answer,
        jitter: f64,
        actions: &mut Vec<Action>,
    ) {
        let test = match (&self.direct, self.in_flight) {
            (Some(Direct::Local(Origin::Test, event)), _) => Some(event.id),
            (_, Some(Flight::Queued(id))) => {
                ring.get(&id).filter(|held| held.event.kind == EventKind::WebhookTest).map(|_| id)
            }
            _ => None,
        };
        self.note_response(&answer, test);
        if let Some(direct) = self.direct.take() {
            return self.on_direct_response(now, direct, answer, jitter, actions);
        }
        if self.renewal.in_flight {
            return self.on_renewal_response(now, answer, actions);
        }
        let Some(flight) = self.in_flight.take() else { return };
        let held = match flight {
            Flight::Queued(id) if id <= self.cursor => return,
            Flight::Queued(id) => ring.get(&id),
            Flight::Replayed(id) => self.replay.iter().find(|held| held.event.id == id),
        };
        let Some((event, since)) = held.map(|held| (held.event.clone(), held.arrived.max(self.trying_since)))
        else {
            return;
        };
        let (outcome, why, retry_after) = self.classify_response(answer);
        // A former owner reports only a delivery, so that the next one does not repeat it.
        if self.owned_since.is_none() && outcome != Verdict::Taken {
            return;
        }
        match outcome {
            Verdict::Taken => {
                self.failures_in_a_row = 0;
                self.rejections = 0;
                // A receiver whose rate limit is used up asks for a pause.
                self.retry_at = retry_after.map(|wait| now.mono + wait.min(RETRY_AFTER_MAX));
                self.last_error = None;
                if let Some(resolved) = self.resolves.in_flight.take() {
                    self.resolves.done.insert(resolved);
                    return;
                }
                let opens_incident =
                    event.kind == EventKind::WebhookTest && self.target.vendor() == Vendor::PagerDuty;
                if opens_incident && self.resolves.triggered_test.replace(event.id) != Some(event.id) {
                    return;
                }
                self.delivered += 1;
                return self.finish_event(flight, None, actions);
            }
            Verdict::Gone => return self.disable(&why, actions),
            Verdict::Unfit => self.rejections += 1,
            Verdict::Later => {}
        }
        self.record_failure(&why, actions);
        let wait = self.backoff(jitter).max(retry_after.unwrap_or_default().min(RETRY_AFTER_MAX));
        self.retry_at = Some(now.mono + wait);
        let given_up = if self.rejections >= REJECTED_ATTEMPTS_MAX {
            Some(format!("{why}, {REJECTED_ATTEMPTS_MAX} times: the receiver rejects this message"))
        } else if now.mono - since >= GIVE_UP_AFTER {
            Some(format!("24 hours without success; last: {why}"))
        } else {
            None
        };
        if let Some(why) = given_up {
            // The next event may be valid, and fail only here.
            self.path.failure = Some(Activity::Failing);
            self.dead_letter(flight, event, &why, actions);
        }
    }

    /// The verdict, its description, and the wait that the receiver asked for.
    pub(super) fn classify_response(&self, answer: Answer) -> (Verdict, String, Option<Duration>) {
        let (code, retry_after, reason) = match answer {
            Answer::Failed(why) => return (Verdict::Later, why, None),
            Answer::Status { code, retry_after } => (code, retry_after, String::new()),
            Answer::Error { code, retry_after, reason } => (code, retry_after, format!(": {reason}")),
        };
        let (verdict, note) = match code {
            // Discord asks clients not to use a webhook again after a 404, and blocks those that keep trying.
            404 if self.target.vendor() == Vendor::Discord => (Verdict::Gone, " (webhook deleted)"),
            410 => (verdict(code), " (Gone)"),
            300..=399 => (verdict(code), "; redirects are not followed"),
            _ => (verdict(code), ""),
        };
        // Omit the reason to leave room for the remedy, because the ledger keeps only a short text.
        let reason = if verdict == Verdict::Gone { "" } else { &reason };
        (verdict, format!("the receiver answered {code}{note}{reason}"), retry_after)
    }

    pub(super) fn disable(&mut self, why: &str, actions: &mut Vec<Action>) {
        let why = format!("{why}: disabled until 'vedette webhooks enable'");
        self.record_failure(&why, actions);
        self.disabled = Some(why.clone());
        let (webhook, up_to) = (self.target.name.clone(), self.cursor);
        let progress = Progress { webhook, up_to, disabled: Some(shorten(&why)), ..Progress::default() };
        actions.push(Action::Progress(progress));
    }

    pub(super) fn record_failure(&mut self, why: &str, actions: &mut Vec<Action>) {
        self.failures += 1;
        self.failures_in_a_row = self.failures_in_a_row.saturating_add(1);
        // Log a persistent failure once at the start and then about once per hour.
        if self.last_error.as_deref() != Some(why) || self.failures_in_a_row.is_multiple_of(12) {
            let text =
                format!("{}: {why} (failure {} in a row)", self.target.endpoint, self.failures_in_a_row);
            actions.push(Action::Notice { webhook: self.target.name.clone(), text });
        }
        self.last_error = Some(why.to_owned());
    }

    /// Exponential backoff from 1 s to 300 s. Half is random, so that senders do not all hit a recovering
    /// receiver at once.
    pub(super) fn backoff(&self, jitter: f64) -> Duration {
        let doublings = self.failures_in_a_row.clamp(1, 16);
        let most = RETRY_DELAY_BASE.saturating_mul(1 << doublings).min(RETRY_DELAY_CAP);
        most.mul_f64(0.5 + 0.5 * jitter.clamp(0.0, 1.0))
    }
}
