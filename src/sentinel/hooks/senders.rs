//! Decides which sentinel delivers each webhook. The leader chooses from the readiness table, and announces its choice in
//! its own row. The choice is not committed: it ends with the term, or with the leader's reports.
//!
//! Within a term, a sender starts only after the previous one has stopped or is no longer heard, so a handover repeats no
//! event.

use crate::base::config::webhook::WebhookConfig;
use crate::base::model::NodeId;
use crate::base::model::webhook::WebhookAssignment;
use crate::base::model::webhook_path::{Activity, WebhookPath};
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::Action;
use crate::sentinel::fleet::readiness::webhooks::{Sender, WebhookReport, WebhookTable};
use crate::sentinel::fleet::view::NodeView;
use crate::sentinel::ledger::decision::Decision;
use std::collections::{BTreeMap, BTreeSet};

/// Probes and Raft timers wake the sentinel often enough, so this needs no timer of its own.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// When the last request of every sentinel has failed, the receiver is probably down. They then take turns, each for at
/// least this long, because only some of them may be able to deliver once it is back.
const TURN_MIN: Duration = Duration::from_secs(10);

/// The leader's choice for one webhook.
#[derive(Clone, Copy, Debug)]
struct Choice {
    sender: Sender,
    since: Instant,
    /// The sender that has yet to stop.
    previous: Option<NodeId>,
}

#[derive(Debug, Default)]
pub(crate) struct Senders {
    /// What this sentinel's delivery has last reported.
    paths: BTreeMap<String, WebhookPath>,
    /// The count of failures at the last refusal that came while no other sentinel could deliver either.
    shared_failures: BTreeMap<String, u64>,
    /// This sentinel has applied its own `Lead` entry, so it has the cursors of all earlier leaders.
    leads: bool,
    term: u64,
    choices: BTreeMap<String, Choice>,
    /// The highest cursor that any sender has reported to this leader.
    cursors: BTreeMap<String, u64>,
    /// The webhooks that this sentinel delivers.
    owned: BTreeSet<String>,
    /// Those that it has delivered since the last election or operator's request. Their backoff continues.
    tried: BTreeSet<String>,
    checked_at: Option<Instant>,
}

impl Senders {
    pub(crate) fn note_paths(&mut self, paths: BTreeMap<String, WebhookPath>) {
        self.paths = paths;
    }

    pub(super) fn note_cursor(&mut self, name: &str, cursor: u64) {
        let known = self.cursors.entry(name.to_owned()).or_default();
        *known = cursor.max(*known);
    }

    pub(super) fn set_leading(&mut self, node: &NodeView<'_>, leads: bool, actions: &mut Vec<Action>) {
        (self.leads, self.checked_at) = (leads, None);
        self.choices.clear();
        self.cursors.clear();
        // A follower stops with the term, but a leader can step down within one.
        if !leads && node.remote_leader().is_none() {
            self.follow(node, &BTreeMap::new(), actions);
        }
    }

    /// Starts and stops this sentinel's deliveries. Returns its row of the readiness table, if a check was due.
    pub(crate) fn check(
        &mut self,
        node: &NodeView<'_>,
        now: Instant,
        actions: &mut Vec<Action>,
    ) -> Option<WebhookReport> {
        if self.checked_at.is_some_and(|at| now.since(at) < CHECK_INTERVAL) {
            return None;
        }
        self.checked_at = Some(now);
        let (own, term) = (node.config.id, node.consensus.term());
        if std::mem::replace(&mut self.term, term) != term {
            self.tried.clear();
            self.follow(node, &BTreeMap::new(), actions);
        }
        let mut table = node.readiness.webhook_table(own);
        let paths = node.config.webhooks.iter().map(|it| (it.name.clone(), self.own_path(own, it, &table)));
        let mut report = WebhookReport { paths: paths.collect(), ..WebhookReport::default() };
        if self.leads && node.consensus.leader() == Some(own) {
            table.0.insert(own, &report);
            self.choose(now, own, &table);
            let senders = self.choices.iter().map(|(name, choice)| (name.clone(), choice.sender)).collect();
            (report.term, report.senders) = (term, senders);
            self.follow(node, &report.senders, actions);
        } else {
            report.is_stale = !report.paths.is_empty() && !node.is_fresh(now);
            let of_leader = node.remote_leader().and_then(|id| table.0.get(&id)).filter(|it| it.term == term);
            self.follow(node, of_leader.map_or(&BTreeMap::new(), |it| &it.senders), actions);
        }
        Some(report)
    }

    /// A refusal says nothing about this host if the requests of all others fail too. It must not become a problem once
    /// the receiver is back, because this sentinel may not send another request for a long time.
    fn own_path(&mut self, own: NodeId, webhook: &WebhookConfig, table: &WebhookTable<'_>) -> WebhookPath {
        let path = self.paths.get(&webhook.name).cloned().unwrap_or_default();
        let mut others = table.paths(&webhook.name).filter(|(id, _)| *id != own).peekable();
        if path.is_refused && others.peek().is_some() && others.all(|(_, other)| rank(other) != WORKS) {
            self.shared_failures.insert(webhook.name.clone(), path.failures);
        }
        let is_refused = path.is_refused && self.shared_failures.get(&webhook.name) != Some(&path.failures);
        WebhookPath { format: webhook.format.clone(), is_refused, ..path }
    }

    fn choose(&mut self, now: Instant, leader: NodeId, table: &WebhookTable<'_>) {
        let before = std::mem::take(&mut self.choices);
        let (of_leader, others): (Vec<_>, Vec<_>) =
            table.names().into_iter().partition(|name| table.path(leader, name).is_some());
        for name in of_leader.into_iter().chain(others) {
            // One receiver under two names would get each alert twice.
            let replaces = |(other, choice): (&String, &Choice)| {
                table.path(choice.sender.id, other).is_some_and(|path| rank(path) == WORKS)
                    && table.are_alternatives(name, other)
            };
            if table.path(leader, name).is_none() && self.choices.iter().any(replaces) {
                continue;
            }
            let current = before.get(name).copied();
            let Some(id) = next_sender(now, leader, name, table, current.as_ref()) else { continue };
            let mut choice = current.filter(|it| it.sender.id == id).unwrap_or(Choice {
                sender: Sender { id, after: None },
                since: now,
                previous: current.map(|it| it.previous.unwrap_or(it.sender.id)).filter(|it| *it != id),
            });
            choice.previous = choice
                .previous
                .filter(|id| table.path(*id, name).is_some_and(|path| path.activity != Activity::Standby));
            if choice.previous.is_none() {
                choice.sender.after.get_or_insert(self.cursors.get(name).copied().unwrap_or(0));
            }
            self.choices.insert(name.clone(), choice);
        }
    }

    fn follow(&mut self, node: &NodeView<'_>, senders: &BTreeMap<String, Sender>, actions: &mut Vec<Action>) {
        for name in node.config.webhooks.iter().map(|webhook| &webhook.name) {
            let after =
                senders.get(name).filter(|sender| sender.id == node.config.id).and_then(|it| it.after);
            let assignment = match after {
                Some(after) if self.owned.insert(name.clone()) => {
                    let committed = node.ledger.webhook_assignment(name);
                    let (from, wake) =
                        (committed.from.max(after.saturating_add(1)), self.tried.insert(name.clone()));
                    Some(WebhookAssignment { from, wake, ..committed })
                }
                None if self.owned.remove(name) => None,
                _ => continue,
            };
            actions.push(Action::Webhook { name: name.clone(), assignment });
        }
    }

    /// Passes on what a log entry has changed for the webhooks that this sentinel delivers.
    pub(crate) fn on_applied(
        &mut self,
        node: &NodeView<'_>,
        decisions: &[Decision],
        actions: &mut Vec<Action>,
    ) {
        if !decisions.iter().any(Decision::changes_webhooks) {
            return;
        }
        let is_asked = |name: &String| {
            decisions.iter().any(|it| matches!(it, Decision::Webhook { name: of, .. } if of == name))
        };
        self.tried.retain(|name| self.owned.contains(name) || !is_asked(name));
        for name in &self.owned {
            let assignment =
                Some(WebhookAssignment { wake: is_asked(name), ..node.ledger.webhook_assignment(name) });
            actions.push(Action::Webhook { name: name.clone(), assignment });
        }
    }
}

/// Lower is better.
type Rank = (bool, bool);
const WORKS: Rank = (false, false);

fn rank(path: &WebhookPath) -> Rank {
    (path.connect_error.is_some(), path.request_error.is_some())
}

fn next_sender(
    now: Instant,
    leader: NodeId,
    name: &str,
    table: &WebhookTable<'_>,
    current: Option<&Choice>,
) -> Option<NodeId> {
    let is_current = |id: &NodeId| table.0.get(id).is_some_and(|report| !report.is_stale);
    let able = BTreeMap::from_iter(table.paths(name).filter(|(id, _)| is_current(id)));
    if able.get(&leader).is_some_and(|path| rank(path) == WORKS) {
        return Some(leader);
    }
    let Some((choice, path)) = current.and_then(|it| Some((it, *able.get(&it.sender.id)?))) else {
        return able.iter().min_by_key(|(id, path)| (rank(path), **id != leader)).map(|(id, _)| *id);
    };
    let sender = choice.sender.id;
    // Among equals, the next id after the sender's.
    let best =
        able.iter().filter(|(id, _)| **id != sender).min_by_key(|(id, path)| (rank(path), **id < sender));
    let takes_over = |other: &WebhookPath| match path.activity {
        _ if path.connect_error.is_some() != other.connect_error.is_some() => path.connect_error.is_some(),
        Activity::Standby | Activity::Sending => rank(path) != WORKS && rank(other) == WORKS,
        // The last sender keeps a message that all reject, until it becomes a dead letter.
        Activity::Rejected => rank(other) == WORKS,
        Activity::Failing => rank(other) == WORKS || now.since(choice.since) >= TURN_MIN,
    };
    Some(best.filter(|(_, other)| takes_over(other)).map_or(sender, |(id, _)| *id))
}
