//! Periodic repetition of open and recently ended alerts for Alertmanager, which lets an alert expire and
//! forgets all alerts when it restarts.
//!
//! The owner of the webhook renews only while no event is waiting, so a renewal never overtakes an event.

use super::webhook::Webhook;
use super::{Action, Answer};
use crate::base::model::event_pairs::id::ProblemId;
use crate::base::stdx::time::{Duration, Instant, Now};
use crate::monitoring::alerts::problems::Problems;
use crate::monitoring::alerts::retry::Verdict;
use crate::monitoring::alerts::{Vendor, alertmanager, unsigned_request};

pub(super) const INTERVAL: Duration = Duration::from_secs(30);
/// Delay before a new leader's first renewal, so that its list of problems is reconciled with the ledger
/// first.
pub(super) const FIRST_AFTER: Duration = Duration::from_secs(2);
const RETRY_AFTER: Duration = Duration::from_secs(10);
pub(super) const ALERTS_PER_REQUEST: usize = 200;
/// Without a majority the webhook has no owner, so every sentinel renews the alerts that it knows, starting
/// before they expire. It stops after `STANDBY_UNTIL`, because it may be the only one partitioned, and then
/// its list is stale.
pub(super) const STANDBY_FROM: Duration = Duration::from_millis(alertmanager::LIFETIME_MS / 2);
pub(super) const STANDBY_UNTIL: Duration = Duration::from_secs(3600);

pub(super) struct Renewal {
    pub due: Instant,
    pub in_flight: bool,
    /// The last alert of the previous request, while a round has more to send.
    resume_after: Option<ProblemId>,
    /// The webhook's last error came from a renewal.
    failed: bool,
}

impl Renewal {
    pub(super) fn new() -> Renewal {
        Renewal { due: Instant::ZERO, in_flight: false, resume_after: None, failed: false }
    }
}

impl Webhook {
    pub(super) fn next_renewal(&self, majority_lost: Option<Instant>) -> Option<Instant> {
        if self.target.vendor() != Vendor::Alertmanager || self.is_busy() {
            return None;
        }
        if self.owned_since.is_some() {
            return (self.disabled.is_none() && self.retry_at.is_none()).then_some(self.renewal.due);
        }
        let lost = majority_lost?;
        Some(self.renewal.due.max(lost + STANDBY_FROM)).filter(|due| *due < lost + STANDBY_UNTIL)
    }

    pub(super) fn renew_alerts(
        &mut self,
        now: Now,
        majority_lost: Option<Instant>,
        problems: &Problems,
        cluster: &str,
        actions: &mut Vec<Action>,
    ) {
        if self.next_renewal(majority_lost).is_none_or(|due| due > now.mono) {
            return;
        }
        self.renewal.due = now.mono + INTERVAL;
        let after = self.renewal.resume_after.take();
        if self.owned_since.is_none() && problems.is_disabled(&self.target.name) {
            return;
        }
        let alerts = problems.to_repeat(after.as_ref(), &self.target.filter, now);
        let alerts: Vec<_> = alerts.take(ALERTS_PER_REQUEST).collect();
        let Some((last, _)) = alerts.last() else { return self.renewal_succeeded() };
        self.renewal.resume_after = (alerts.len() == ALERTS_PER_REQUEST).then(|| (*last).clone());
        self.renewal.in_flight = true;
        let body = alertmanager::renewal(&alerts, problems, &self.target, cluster, now.wall);
        let request = unsigned_request(&self.target, body);
        actions.push(Action::Send { webhook: self.target.name.clone(), request });
    }

    /// A failed renewal does not add to the back-off of events.
    pub(super) fn on_renewal_response(&mut self, now: Now, answer: Answer, actions: &mut Vec<Action>) {
        self.renewal.in_flight = false;
        let (verdict, why, retry_after) = self.classify_response(answer);
        match verdict {
            Verdict::Taken => self.renewal_succeeded(),
            Verdict::Gone if self.owned_since.is_some() => self.disable(&why, actions),
            Verdict::Gone | Verdict::Later | Verdict::Unfit => {
                self.failures += 1;
                let why = format!("cannot renew alerts: {why}");
                if self.last_error.as_ref() != Some(&why) {
                    let text = format!("{}: {why}", self.target.endpoint);
                    actions.push(Action::Notice { webhook: self.target.name.clone(), text });
                }
                self.last_error = Some(why);
                self.renewal.failed = true;
                // Capped, because the alerts expire during a long wait.
                self.renewal.due =
                    now.mono + retry_after.unwrap_or_default().clamp(RETRY_AFTER, INTERVAL * 4);
                return;
            }
        }
        if self.renewal.resume_after.is_some() {
            self.renewal.due = now.mono;
        }
    }

    fn renewal_succeeded(&mut self) {
        if std::mem::take(&mut self.renewal.failed) {
            self.last_error = None;
        }
    }
}
