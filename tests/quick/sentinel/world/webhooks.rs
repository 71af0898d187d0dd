//! The production webhook delivery of each sentinel, with receivers that answer at once.

use super::{Message, World};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use vedette::base::config::webhook::WebhookConfig;
use vedette::base::stdx::Rng;
use vedette::monitoring::alerts::delivery::{Action, Answer, Delivery, Input};
use vedette::monitoring::alerts::{Files, Target};
use vedette::sentinel::PeerMessage;

#[derive(Default)]
pub struct Webhooks {
    senders: BTreeMap<u64, Delivery>,
    paths_due: BTreeMap<u64, u64>,
    /// The accepted bodies, by the name of the webhook.
    pub received: BTreeMap<String, Vec<Value>>,
    /// The status with which all receivers refuse requests.
    pub failure: Option<u16>,
    /// The sentinels to which all receivers answer 403.
    pub refused: BTreeSet<u64>,
    /// The number of requests that were not accepted.
    pub failed: usize,
}

impl World {
    /// Effective at the next start of each sentinel.
    pub fn add_webhook(&mut self, webhook: &WebhookConfig) {
        self.add_webhook_on(&Vec::from_iter(self.configs.keys().copied()), webhook);
    }

    pub fn add_webhook_on(&mut self, ids: &[u64], webhook: &WebhookConfig) {
        ids.iter().for_each(|id| self.configs.get_mut(id).unwrap().webhooks.push(webhook.clone()));
        self.webhooks.received.entry(webhook.name.clone()).or_default();
    }

    /// Puts sentinel N and the Nth server on the host 10.0.0.N, in the installation `staging`. The fleet must not have
    /// run yet, and needs a restart.
    pub fn spread_over_hosts(&mut self) {
        let host = |number: u64| format!("10.0.0.{number}");
        for (number, mut node) in (1..).zip(std::mem::take(&mut self.nodes).into_values()) {
            node.address.host = host(number);
            node.follows.iter_mut().for_each(|master| master.host = host(1));
            self.nodes.insert(node.address.clone(), node);
        }
        for config in self.configs.values_mut() {
            config.installation = Some("staging".parse().unwrap());
            config.masters[0].address.host = host(1);
            config.peers.iter_mut().for_each(|peer| peer.address.host = host(peer.id));
        }
        self.disks.clear();
    }

    /// Gives a sentinel the result of a connection check.
    pub fn set_connect_error(&mut self, id: u64, webhook: &str, error: Option<&str>) {
        self.webhooks.senders.get_mut(&id).unwrap().note_connection(webhook, error.map(str::to_owned));
    }

    /// Transfers the leadership of a fleet of three, while the third sentinel is briefly cut off.
    pub fn make_leader(&mut self, id: u64) {
        for _ in 0..10 {
            let leader = self.leader();
            if leader == id {
                return;
            }
            if leader != 0 {
                self.isolate(6 - leader - id);
                // A new entry leaves only one follower with the whole log.
                let value = (self.now % 100 + 2).to_string();
                let words: [&[u8]; 5] = [b"SENTINEL", b"SET", b"m", b"parallel-syncs", value.as_bytes()];
                self.command(&vedette::sentinel::Command::from_client(&words).unwrap());
                self.run(50);
                let (now, mut actions) = (self.current_time(), Vec::new());
                self.sentinels.get_mut(&leader).unwrap().hand_over(now, &mut actions);
                self.execute_all(leader, actions);
                self.run(50);
                self.heal_partitions();
            }
            self.run(1001);
        }
        panic!("sentinel {id} does not become the leader");
    }

    /// Tells the other sentinels that this one has these webhooks, as its daemon does when a link comes up.
    pub fn report_webhooks(&mut self, from: u64, names: &[&str]) {
        let digests = Value::from_iter(names.iter().map(|name| json!(["webhook", name, from])));
        let argv = vec![b"LOCAL-SETTINGS".to_vec(), digests.to_string().into_bytes()];
        for to in Vec::from_iter(self.sentinels.keys().copied().filter(|id| *id != from)) {
            let message = PeerMessage::Forward { id: 0, argv: argv.clone() };
            self.handle(to, super::Input::Peer { from, message });
        }
    }

    /// Advances all clocks at once, as if every process had been paused.
    pub fn skip(&mut self, ms: u64) {
        self.now += ms;
    }

    pub(super) fn start_delivery(&mut self, id: u64) {
        let targets = self.configs[&id].named_webhooks().into_iter().map(|webhook| {
            // The name of a `url-file` stands for its content.
            let url = webhook.url_file.as_ref().map(|path| format!("http://127.0.0.1:1/{}", path.display()));
            Target::new(&webhook, &Files { url, key: Some("k".repeat(32)), ..Files::default() }).unwrap()
        });
        let mut delivery = Delivery::new(String::new(), targets.collect(), Rng::with_seed(id));
        if self.sentinels[&id].ledger().cluster_id.is_empty() {
            delivery.await_fleet(self.current_time().mono, format!("host-{id}"));
        }
        self.webhooks.senders.insert(id, delivery);
    }

    pub(super) fn run_delivery(&mut self, id: u64, actions: &[vedette::sentinel::Action]) {
        use vedette::sentinel::Action::{Emit, Webhook};
        let (now, mut out) = (self.current_time(), Vec::new());
        let Some(mut delivery) = self.webhooks.senders.remove(&id) else { return };
        for action in actions {
            let input = match action {
                Emit { event, .. } => match self.sentinels.get(&id) {
                    Some(sentinel) => Input::Event(sentinel.event_for_webhooks(event.clone())),
                    None => Input::Event(event.clone()),
                },
                Webhook { name, assignment: Some(assignment) } => {
                    Input::Own { webhook: name.clone(), assignment: assignment.clone() }
                }
                Webhook { name, assignment: None } => Input::Disown { webhook: name.clone() },
                _ => continue,
            };
            delivery.handle(now, input, &mut out);
        }
        if let Some(update) = self.sentinels.get_mut(&id).and_then(|sentinel| sentinel.take_alert_update(now))
        {
            delivery.update(now, update, &mut out);
        }
        if delivery.next_wakeup().is_some_and(|at| at <= now.mono) {
            delivery.handle(now, Input::Tick, &mut out);
        }
        while !out.is_empty() {
            match out.remove(0) {
                Action::Send { webhook, request } => {
                    let failure =
                        self.webhooks.refused.contains(&id).then_some(403).or(self.webhooks.failure);
                    if failure.is_none() {
                        let body = serde_json::from_slice(&request.body).unwrap();
                        self.webhooks.received.get_mut(&webhook).unwrap().push(body);
                    }
                    self.webhooks.failed += usize::from(failure.is_some());
                    let answer = Answer::Status { code: failure.unwrap_or(200), retry_after: None };
                    delivery.handle(now, Input::Answered { webhook, answer }, &mut out);
                }
                Action::Progress(progress) => {
                    self.push(1, id, Message::Input(super::Input::Webhook(progress)))
                }
                Action::Notice { .. } => {}
            }
        }
        assert!(delivery.next_wakeup().is_none_or(|at| at > now.mono), "the delivery task would spin");
        // Not after every input, which would slow down all tests with webhooks.
        if let Some(sentinel) = self.sentinels.get_mut(&id)
            && self.webhooks.paths_due.get(&id).is_none_or(|due| *due <= self.now)
        {
            sentinel.note_webhook_paths(delivery.paths());
            self.webhooks.paths_due.insert(id, self.now + 50);
        }
        self.webhooks.senders.insert(id, delivery);
    }
}
