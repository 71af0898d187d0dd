//! The leader batches the delivery progress of all senders into the log a few times per second. `io::delivery` sends
//! the requests.

use super::Hooks;
use crate::base::model::status::{DeadLetterStatus, WebhookStatus};
use crate::base::model::webhook::{DeadLetter, Progress};
use crate::base::model::webhook_path::Activity;
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::fleet::view::NodeView;
use crate::sentinel::ledger::decision::Decision;
use std::collections::BTreeMap;

const REPORT_INTERVAL: Duration = Duration::from_millis(200);
/// Maximum number of dead letters per log entry. The rest go into later entries.
const DEAD_LETTERS_PER_ENTRY: usize = 32;

/// Delivery progress that has not been proposed yet.
#[derive(Debug, Default)]
pub(super) struct WebhookCursors {
    cursors: BTreeMap<String, u64>,
    dropped: BTreeMap<String, u64>,
    dead: BTreeMap<String, Vec<DeadLetter>>,
    replayed: BTreeMap<String, Vec<u64>>,
    disabled: BTreeMap<String, String>,
    pub(super) due: Option<Instant>,
}

impl WebhookCursors {
    fn record(&mut self, now: Instant, progress: Progress) {
        let Progress { webhook, up_to, dead, lost, replayed, disabled } = progress;
        let known = self.cursors.entry(webhook.clone()).or_default();
        *known = (*known).max(up_to);
        let dropped = dead.len() as u64 + lost;
        if dropped > 0 {
            *self.dropped.entry(webhook.clone()).or_default() += dropped;
        }
        if !dead.is_empty() {
            self.dead.entry(webhook.clone()).or_default().extend(dead);
        }
        if !replayed.is_empty() {
            self.replayed.entry(webhook.clone()).or_default().extend(replayed);
        }
        if let Some(reason) = disabled {
            self.disabled.insert(webhook, reason);
        }
        self.due.get_or_insert(now + REPORT_INTERVAL);
    }

    /// Takes the content of one log entry. Each dropped count is committed together with its dead letters.
    fn take_decision(&mut self) -> Decision {
        let mut dead = BTreeMap::new();
        let mut dropped = BTreeMap::new();
        let mut room = DEAD_LETTERS_PER_ENTRY;
        for (name, letters) in &mut self.dead {
            let now: Vec<DeadLetter> = letters.drain(..letters.len().min(room)).collect();
            room -= now.len();
            let all = letters.is_empty();
            let count = self.dropped.get_mut(name).map_or(0, |count| {
                let reported = if all { *count } else { now.len() as u64 };
                *count -= reported;
                reported
            });
            if count > 0 {
                dropped.insert(name.clone(), count);
            }
            if !now.is_empty() {
                dead.insert(name.clone(), now);
            }
        }
        self.dead.retain(|_, letters| !letters.is_empty());
        self.dropped.retain(|name, count| {
            let later = self.dead.contains_key(name);
            if !later && *count > 0 {
                *dropped.entry(name.clone()).or_default() += *count;
            }
            later
        });
        // A cursor that passed unreported losses would hide them from the next leader.
        let (later, cursors) =
            std::mem::take(&mut self.cursors).into_iter().partition(|(name, _)| self.dead.contains_key(name));
        self.cursors = later;
        Decision::Webhooks {
            cursors,
            dropped,
            dead,
            replayed: std::mem::take(&mut self.replayed),
            disabled: std::mem::take(&mut self.disabled),
        }
    }

    /// Restores the content of a failed proposal.
    fn put_back(&mut self, decision: Decision) {
        let Decision::Webhooks { cursors, dropped, dead, replayed, disabled } = decision else { return };
        for (name, cursor) in cursors {
            let known = self.cursors.entry(name).or_default();
            *known = (*known).max(cursor);
        }
        for (name, count) in dropped {
            *self.dropped.entry(name).or_default() += count;
        }
        for (name, mut letters) in dead {
            let later = self.dead.remove(&name).unwrap_or_default();
            letters.extend(later);
            self.dead.insert(name, letters);
        }
        for (name, ids) in replayed {
            self.replayed.entry(name).or_default().extend(ids);
        }
        self.disabled.extend(disabled);
    }
}

impl Hooks {
    pub(crate) fn on_webhook_progress(&mut self, now: Instant, progress: Progress) {
        self.senders.note_cursor(&progress.webhook, progress.up_to);
        self.webhooks.record(now, progress);
    }

    /// Drops a pending "disabled" report, because the operator's ENABLE is newer.
    pub(crate) fn webhook_enabled(&mut self, name: &str) {
        self.webhooks.disabled.remove(name);
    }

    /// As leader, returns the decision that records delivery progress, if one is due. The caller proposes it
    /// and then calls [`Self::webhook_report_done`].
    pub(crate) fn take_webhook_report(&mut self, now: Instant) -> Option<Decision> {
        self.webhooks.due.is_some_and(|at| at <= now).then(|| self.webhooks.take_decision())
    }

    /// Schedules the next report. `refused` is the last one, if it could not be proposed.
    pub(crate) fn webhook_report_done(&mut self, now: Instant, refused: Option<Decision>) {
        if let Some(decision) = refused {
            self.webhooks.put_back(decision);
        }
        let left = !self.webhooks.cursors.is_empty() || !self.webhooks.dead.is_empty();
        self.webhooks.due = left.then(|| now + REPORT_INTERVAL);
    }
}

/// The committed delivery status, with the failures of all sentinels and the error of the sender. If this sentinel is the sender, the
/// daemon adds its own.
pub(crate) fn statuses(node: &NodeView<'_>) -> Vec<WebhookStatus> {
    let (config, ledger, table) = (node.config, node.ledger, node.readiness.webhook_table(node.config.id));
    let status = |webhook: &crate::base::config::webhook::WebhookConfig| {
        let delivered_up_to = ledger.webhooks.get(&webhook.name).copied().unwrap_or(0);
        let state = ledger.webhook_states.get(&webhook.name);
        let filter = webhook.filter();
        let waiting = ledger.events_after(delivered_up_to).filter(|event| filter.wants(event));
        let replay = state.map_or(0, |state| state.replay.iter().filter(|event| filter.wants(event)).count());
        let dead = state.map(|state| state.dead.iter().map(dead_letter).collect());
        let paths = || table.paths(&webhook.name);
        // The sentinels take turns at a failing receiver, and its problem must last through each handover.
        let last_error = match paths().find(|(_, path)| path.activity != Activity::Standby) {
            Some((id, _)) if id == config.id => None,
            Some((_, path)) => path.sender_error.clone().or_else(|| path.request_error.clone()),
            None => paths().find_map(|(_, path)| path.request_error.clone()),
        };
        WebhookStatus {
            name: webhook.name.clone(),
            format: webhook.format.clone(),
            delivered_up_to,
            pending: (waiting.count() + replay) as u64,
            failures: paths().fold(0, |sum, (_, path)| path.failures.saturating_add(sum)),
            last_error,
            disabled: state.and_then(|state| state.disabled.clone()),
            dead: dead.unwrap_or_default(),
            given_up: state.map_or(0, |state| state.given_up),
            ..WebhookStatus::default()
        }
    };
    config.webhooks.iter().map(status).collect()
}

fn dead_letter(letter: &DeadLetter) -> DeadLetterStatus {
    let event = &letter.event;
    let (group, reason) = (event.group.clone(), letter.why.clone());
    DeadLetterStatus { id: event.id, at_ms: event.at_ms, kind: event.kind, group, why: reason }
}
