//! Runs the production delivery core beside each sentinel, and models a PagerDuty service. In half of the worlds
//! it refuses one sentinel, whenever another could deliver instead.

use crate::simulation::combined::health::Alert;
use crate::simulation::combined::{Count, Defect};
use crate::simulation::world::World;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use vedette::base::stdx::Rng;
use vedette::monitoring::alerts::delivery::{Action, Answer, Delivery, Input};
use vedette::monitoring::alerts::{Files, Target};
use vedette::sentinel;

const WEBHOOKS: &str =
    ", webhooks: [{ name: pager, format: pagerduty, url: \"https://pager.invalid/\", key-file: /nowhere }]";
/// Begins the key of an alert about a past event, which only a person resolves.
const EVENT_KEY_PREFIX: &str = "evt_";

struct Sender {
    life: u64,
    delivery: Delivery,
    /// Handled at the next probe, so a sentinel can die with a request in flight.
    inputs: Vec<Input>,
}

#[derive(Default)]
pub(super) struct Pager {
    /// By sentinel.
    senders: BTreeMap<usize, Sender>,
    pub(super) open: BTreeMap<String, Alert>,
    resolved: BTreeSet<String>,
    /// The keys of problems that have ended. An alert that two problems share is not resolved then.
    ended: BTreeSet<String>,
}

impl World {
    pub(in crate::simulation::world) fn webhook_config(&self) -> &str {
        if self.has_lasting_faults() { WEBHOOKS } else { "" }
    }

    fn pager(&mut self) -> &mut Pager {
        &mut self.combined_mut().pager
    }

    fn sender(&mut self, index: usize) -> &mut Sender {
        let life = self.sentinels[index].life;
        if self.pager().senders.get(&index).is_none_or(|sender| sender.life != life) {
            let files = Files { key: Some("k".repeat(32)), ..Files::default() };
            let target = Target::new(&self.config(index).webhooks[0], &files).expect("the webhook is valid");
            let mut delivery =
                Delivery::new(String::new(), vec![target], Rng::with_seed(self.plan.seed ^ life));
            if self.sentinels[index].core.as_ref().is_some_and(|core| core.ledger().cluster_id.is_empty()) {
                delivery.await_fleet(self.sentinel_now(index).mono, format!("s{}", index + 1));
            }
            self.pager().senders.insert(index, Sender { life, delivery, inputs: Vec::new() });
        }
        self.pager().senders.get_mut(&index).expect("it was just inserted")
    }

    pub(in crate::simulation::world) fn forward_to_delivery(
        &mut self,
        index: usize,
        action: &sentinel::Action,
    ) {
        let input = match action {
            _ if !self.has_lasting_faults() => return,
            sentinel::Action::Emit { event, .. } => {
                let ended = event
                    .details
                    .iter()
                    .filter(|(name, _)| name == "problem" && event.kind.name() == "-problem");
                self.pager().ended.extend(ended.map(|(_, key)| key.clone()));
                Input::Event(event.clone())
            }
            sentinel::Action::Webhook { name, assignment: Some(assignment) } => {
                Input::Own { webhook: name.clone(), assignment: assignment.clone() }
            }
            sentinel::Action::Webhook { name, assignment: None } => Input::Disown { webhook: name.clone() },
            _ => return,
        };
        self.sender(index).inputs.push(input);
    }

    pub(super) fn deliver_alerts(&mut self) {
        for index in self.running_sentinels() {
            let now = self.sentinel_now(index);
            let update = self.sentinels[index].core.as_mut().and_then(|core| core.take_alert_update(now));
            let (Sender { delivery, inputs, .. }, mut actions) = (self.sender(index), Vec::new());
            inputs.extend(delivery.next_wakeup().filter(|at| *at <= now.mono).map(|_| Input::Tick));
            inputs.drain(..).for_each(|input| delivery.handle(now, input, &mut actions));
            if let Some(update) = update {
                delivery.update(now, update, &mut actions);
            }
            for action in actions {
                match action {
                    Action::Send { webhook, request } => {
                        let body = serde_json::from_slice(&request.body).expect("the body is JSON");
                        let is_refused = self.is_refused(index, &body);
                        if is_refused {
                            self.note(format!("pager: refuses s{}", index + 1));
                        } else {
                            self.receive_alert(index, &body);
                        }
                        let answer =
                            Answer::Status { code: if is_refused { 403 } else { 202 }, retry_after: None };
                        self.sender(index).inputs.push(Input::Answered { webhook, answer });
                    }
                    Action::Progress(progress) => self.input(index, sentinel::Input::Webhook(progress)),
                    Action::Notice { text, .. } => self.note(format!("s{}: {text}", index + 1)),
                }
            }
            let paths = self.sender(index).delivery.paths();
            if let Some(core) = &mut self.sentinels[index].core {
                core.note_webhook_paths(paths);
            }
        }
    }

    /// Nobody can take over the alert of a sentinel without a majority.
    fn is_refused(&self, index: usize, body: &Value) -> bool {
        let can_take_over = |other: &usize| {
            self.sentinels[*other]
                .core
                .as_ref()
                .is_some_and(|core| core.is_fresh(self.sentinel_now(*other).mono))
        };
        self.plan.seed % (2 * self.sentinels.len() as u64) == index as u64
            && !body["dedup_key"].as_str().is_some_and(|key| key.contains("no-majority"))
            && self.running_sentinels().iter().filter(|other| **other != index).any(can_take_over)
    }

    fn receive_alert(&mut self, from: usize, body: &Value) {
        let text =
            |pointer: &str| body.pointer(pointer).and_then(Value::as_str).unwrap_or_default().to_owned();
        let (key, action, kind) =
            (text("/dedup_key"), text("/event_action"), text("/payload/custom_details/kind"));
        let is_trigger = action == "trigger";
        if self.has_defect(if is_trigger { Defect::NoTriggers } else { Defect::NoResolves }) {
            return;
        }
        self.note(format!("pager: s{} sends {action} {key} {kind}", from + 1));
        if is_trigger && self.is_calm() {
            self.checkers.fail(violation!(I41, "a world without faults pages: {}", text("/payload/summary")));
        } else if is_trigger && !key.starts_with(EVENT_KEY_PREFIX) {
            let alert = Alert {
                group: text("/payload/group"),
                kind,
                has_recurred: self.pager().resolved.contains(&key)
                    || self.pager().ended.contains(&text("/payload/custom_details/problem")),
                is_from_unjoined_sentinel: key.contains(&format!("/s{}/", from + 1)),
            };
            self.pager().open.insert(key, alert);
        } else if self.pager().open.remove(&key).is_some() {
            self.pager().resolved.insert(key);
            self.checker().counts.increase(Count::ResolvedAlerts, 1);
        }
    }
}
