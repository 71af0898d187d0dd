//! Webhook delivery as a state machine: `(state, now, input) -> actions`.
//!
//! All webhooks read one bounded ring of recent events, each with its own cursor and one request in flight.
//! This keeps order, bounds memory and isolates a dead receiver. A new owner starts at the committed cursor,
//! so events that the previous owner delivered but did not commit are resent with the same id.
//!
//! Every node must feed the ring, including replayed events, before [`Input::Own`]: events from `from` on
//! that are not in the ring count as dropped.

mod answer;
mod catch_up;
mod dead_letters;
mod direct;
mod path;
mod renewal;
mod unjoined;
mod webhook;

use crate::base::model::alert::AlertUpdate;
use crate::base::model::event::Event;
use crate::base::model::event_pairs::id::{OpenProblems, ProblemId};
use crate::base::model::status::WebhookStatus;
use crate::base::model::webhook::{Progress, WebhookAssignment};
use crate::base::stdx::Rng;
use crate::base::stdx::time::{Duration, Instant, Now};
use crate::monitoring::alerts::problems::Problems;
use crate::monitoring::alerts::{HttpRequest, Target};
#[cfg(test)]
pub(crate) use catch_up::is_sent_by_default;
use direct::Origin;
use std::collections::BTreeMap;
use unjoined::UnjoinedAlert;
use webhook::Webhook;

/// Capacity of the event ring. If it is mostly full of events that still wait, the older ones are dropped at once, so
/// a lagging webhook causes one notice instead of one per event.
pub const RING: usize = 2048;

#[derive(Debug)]
pub enum Input {
    /// The cluster name, which is part of every message id. No event is sent until it is known.
    Named { cluster: String },
    /// The time returned by `next_wakeup` has been reached.
    Tick,
    /// A committed event, in id order. Includes replayed events.
    Event(Event),
    /// This node now delivers this webhook. Repeated after an operator's change.
    Own { webhook: String, assignment: WebhookAssignment },
    /// Another node now delivers this webhook.
    Disown { webhook: String },
    /// New content of the webhook's secret file, used to sign later requests.
    Renew { webhook: String, secret: crate::base::config::Secret },
    /// The result of the request in flight.
    Answered { webhook: String, answer: Answer },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    Status {
        code: u16,
        retry_after: Option<Duration>,
    },
    /// No response was received. The text is safe to log.
    Failed(String),
    /// An error status, with a reason from the response body that is safe to log.
    Error {
        code: u16,
        retry_after: Option<Duration>,
        reason: String,
    },
}

#[derive(Debug, PartialEq, Eq)]
pub enum Action {
    Send {
        webhook: String,
        request: HttpRequest,
    },
    /// Progress to commit to the Raft log.
    Progress(Progress),
    /// For this node's log, at severity warning.
    Notice {
        webhook: String,
        text: String,
    },
}

pub struct Delivery {
    cluster: String,
    webhooks: Vec<Webhook>,
    ring: BTreeMap<u64, BufferedEvent>,
    /// The ring has every event from this id on that a webhook still has to send.
    complete_from: Option<u64>,
    rng: Rng,
    problems: Problems,
    /// Time at which this sentinel lost contact with a majority.
    majority_lost: Option<Instant>,
    unjoined: Option<UnjoinedAlert>,
}

struct BufferedEvent {
    event: Event,
    arrived: Instant,
    /// The problems that this event ended implicitly, without being their regular end event.
    ended: Vec<ProblemId>,
    /// A `+problem` whose alert was open with at least this severity, or a `-problem` whose alert stays open.
    continues_alert: bool,
}

impl Delivery {
    /// `cluster` may still be empty, because the fleet's name is first committed through Raft.
    pub fn new(cluster: String, targets: Vec<Target>, rng: Rng) -> Delivery {
        let webhooks = targets.into_iter().map(Webhook::new).collect();
        Delivery {
            cluster,
            webhooks,
            ring: BTreeMap::new(),
            complete_from: None,
            rng,
            problems: Problems::default(),
            majority_lost: None,
            unjoined: None,
        }
    }

    /// Alerts unless [`Input::Named`] soon brings the fleet's name. `name` identifies this sentinel across restarts.
    pub fn await_fleet(&mut self, now: Instant, name: String) {
        self.unjoined.get_or_insert_with(|| UnjoinedAlert::new(now, name));
    }

    fn queue_unjoined_alert(&mut self, now: Now) {
        let Some(unjoined) = &mut self.unjoined else { return };
        let origin = Origin::UnjoinedSentinel(unjoined.name().to_owned());
        let alert = if self.cluster.is_empty() {
            unjoined.trigger_if_due(now)
        } else {
            self.unjoined.take().map(|unjoined| unjoined.resolve(now))
        };
        if let Some(alert) = alert {
            self.webhooks
                .iter_mut()
                .for_each(|webhook| webhook.queue_local(now.mono, origin.clone(), &alert));
        }
    }

    /// Takes the result of `Sentinel::take_alert_update`.
    pub fn update(&mut self, now: Now, update: AlertUpdate, actions: &mut Vec<Action>) {
        self.set_majority_lost(update.majority_lost);
        if let Some(open) = update.open {
            self.set_open_problems(now, open);
        }
        if let Some(alert) = &update.local {
            self.webhooks.iter_mut().for_each(|webhook| webhook.queue_local(now.mono, Origin::Fleet, alert));
        }
        self.handle(now, Input::Named { cluster: update.cluster }, actions);
    }

    fn set_open_problems(&mut self, now: Now, open: OpenProblems) {
        self.problems.reconcile(open, now);
    }

    fn set_majority_lost(&mut self, since: Option<Instant>) {
        self.majority_lost = since;
    }

    /// Applies a changed URL or changed secrets. The old values may have caused the failures, so the backoff
    /// is cancelled.
    pub(crate) fn replace_target(&mut self, now: Now, target: Target) {
        if let Some(webhook) = self.find(&target.name) {
            webhook.target = target;
            webhook.forget_refusal();
            webhook.retry_at = None;
            webhook.renewal.due = now.mono;
        }
    }

    pub fn handle(&mut self, now: Now, input: Input, actions: &mut Vec<Action>) {
        let may_differ = !matches!(input, Input::Tick);
        match input {
            Input::Tick => {}
            Input::Named { cluster } => self.cluster = cluster,
            Input::Event(event) => self.buffer_event(now, event, actions),
            Input::Own { webhook, assignment } => {
                let buffered = self.complete_from.zip(self.ring.keys().next_back().copied());
                if let Some(webhook) = self.webhooks.iter_mut().find(|it| it.target.name == webhook) {
                    webhook.own(now, assignment, buffered, &self.problems);
                }
            }
            Input::Renew { webhook, secret } => {
                // The caller has validated the secret. If parsing fails anyway, the old secrets are kept.
                if let Ok(secrets) = Target::read_secrets(&webhook, secret.expose())
                    && let Some(webhook) = self.find(&webhook)
                {
                    webhook.target.secrets = secrets;
                }
            }
            Input::Disown { webhook } => {
                if let Some(webhook) = self.find(&webhook) {
                    webhook.owned_since = None;
                }
                self.queue_unsent_test(now, &webhook);
            }
            Input::Answered { webhook, answer } => self.on_response(now, &webhook, answer, actions),
        }
        self.queue_unjoined_alert(now);
        for webhook in &mut self.webhooks {
            // Message ids contain the cluster name. Without it, receivers could not recognize a duplicate after a
            // restart.
            if self.cluster.is_empty() {
                webhook.send_local(now, &self.problems, &self.cluster, actions);
                continue;
            }
            if may_differ {
                webhook.catch_up.compare_soon(now.mono);
            }
            webhook.queue_heartbeat(now, self.majority_lost.is_none());
            webhook.send_local(now, &self.problems, &self.cluster, actions);
            webhook.advance(now, &self.ring, self.complete_from, &self.problems, &self.cluster, actions);
            webhook.renew_alerts(now, self.majority_lost, &self.problems, &self.cluster, actions);
            webhook.send_catch_up(now, &self.problems, &self.cluster, actions);
        }
    }

    pub fn next_wakeup(&self) -> Option<Instant> {
        let owned = self.webhooks.iter().filter(|webhook| webhook.owned_since.is_some());
        // Nothing is sent without the cluster's name, so a renewal would stay due.
        let renewing = self.webhooks.iter().filter(|_| !self.cluster.is_empty());
        let renewals = renewing
            .flat_map(|webhook| [webhook.next_renewal(self.majority_lost), webhook.next_direct()])
            .flatten();
        let local = self.webhooks.iter().filter_map(Webhook::next_local);
        let unjoined = self.unjoined.as_ref().map(UnjoinedAlert::due);
        owned.filter_map(Webhook::next_wakeup).chain(renewals).chain(local).chain(unjoined).min()
    }

    /// Status of the webhooks that this node delivers.
    pub(crate) fn status(&self) -> Vec<WebhookStatus> {
        let owned = self.webhooks.iter().filter(|webhook| webhook.owned_since.is_some());
        owned.map(|webhook| webhook.status(&self.ring)).collect()
    }

    fn find(&mut self, name: &str) -> Option<&mut Webhook> {
        self.webhooks.iter_mut().find(|webhook| webhook.target.name == name)
    }

    fn buffer_event(&mut self, now: Now, event: Event, actions: &mut Vec<Action>) {
        // The set of webhooks is fixed by the configuration file, so no event will be needed later.
        if self.webhooks.is_empty() {
            return;
        }
        self.queue_test(now, &event);
        self.webhooks.iter_mut().for_each(|webhook| webhook.note_drop(&event));
        let before = self.problems.listed_severity(&event);
        let ended = self.problems.apply(&event, now);
        let after = self.problems.listed_severity(&event);
        let continues_alert = after.is_some() && after <= before;
        self.complete_from.get_or_insert(event.id);
        self.ring.entry(event.id).or_insert(BufferedEvent {
            event,
            arrived: now.mono,
            ended,
            continues_alert,
        });
        if self.ring.len() > RING {
            self.make_room(actions);
        }
    }

    fn make_room(&mut self, actions: &mut Vec<Action>) {
        // The cursors skip unwanted events by passing the newest one.
        let newest = self.ring.keys().next_back().copied();
        self.ring.retain(|&id, held| {
            let waits_for = |webhook: &Webhook| id > webhook.cursor && webhook.target.wants(&held.event);
            Some(id) == newest || self.webhooks.iter().any(waits_for)
        });
        if self.ring.len() <= RING - RING / 8 {
            return;
        }
        let keep_from = self.ring.keys().nth(self.ring.len() - RING / 2).copied().unwrap_or(0);
        let kept = self.ring.split_off(&keep_from);
        let lost = std::mem::replace(&mut self.ring, kept);
        self.complete_from = lost.keys().next_back().map(|last| last + 1);
        for webhook in self.webhooks.iter_mut().filter(|webhook| webhook.owned_since.is_some()) {
            webhook.overflowed(&lost, actions);
        }
    }

    fn on_response(&mut self, now: Now, name: &str, answer: Answer, actions: &mut Vec<Action>) {
        let jitter = self.rng.f64();
        let ring = &self.ring;
        if let Some(webhook) = self.webhooks.iter_mut().find(|webhook| webhook.target.name == name) {
            webhook.on_response(now, ring, answer, jitter, actions);
        }
    }
}

#[cfg(test)]
mod problem_tests;
#[cfg(test)]
mod tests;
