//! Replicated webhook state other than cursors: disabled status, dead letters and pending replays. All of it
//! is bounded.

use super::Ledger;
use crate::base::model::event::Event;
use crate::base::model::webhook::{DEAD_LETTERS_MAX, DeadLetter, WebhookAssignment};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};

/// Webhooks whose dead letters and disabled state are kept.
pub(super) const WEBHOOKS_MAX: usize = 256;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct WebhookState {
    /// Why delivery is disabled. Set when the receiver answers 410 Gone.
    pub disabled: Option<String>,
    /// Oldest first.
    pub dead: VecDeque<DeadLetter>,
    /// Total number of events whose delivery was abandoned.
    pub given_up: u64,
    /// To be sent again.
    pub replay: Vec<Event>,
}

impl Ledger {
    pub(crate) fn webhook_assignment(&self, name: &str) -> WebhookAssignment {
        let state = self.webhook_states.get(name);
        WebhookAssignment {
            from: self.webhooks.get(name).map_or(1, |cursor| cursor + 1),
            disabled: state.and_then(|state| state.disabled.clone()),
            replay: state.map(|state| state.replay.clone()).unwrap_or_default(),
            wake: false,
        }
    }

    fn webhook_state_mut(&mut self, name: &str) -> Option<&mut WebhookState> {
        if !self.webhook_states.contains_key(name) && self.webhook_states.len() >= WEBHOOKS_MAX {
            return None;
        }
        Some(self.webhook_states.entry(name.to_owned()).or_default())
    }

    /// `dropped` counts all abandoned events. `dead` holds those whose content was still available.
    pub(super) fn record_deliveries(
        &mut self,
        dropped: &BTreeMap<String, u64>,
        dead: &BTreeMap<String, Vec<DeadLetter>>,
        replayed: &BTreeMap<String, Vec<u64>>,
    ) {
        for (name, count) in dropped {
            if let Some(state) = self.webhook_state_mut(name) {
                state.given_up += count;
            }
        }
        for (name, letters) in dead {
            let Some(state) = self.webhook_state_mut(name) else { continue };
            for letter in letters {
                state.dead.retain(|known| known.event.id != letter.event.id);
                state.dead.push_back(letter.clone());
            }
            while state.dead.len() > DEAD_LETTERS_MAX {
                state.dead.pop_front();
            }
        }
        for (name, ids) in replayed {
            if let Some(state) = self.webhook_states.get_mut(name) {
                state.replay.retain(|event| !ids.contains(&event.id));
            }
        }
    }

    /// Returns whether the webhook was enabled before.
    pub(super) fn disable_webhook(&mut self, name: &str, reason: &str) -> bool {
        let Some(state) = self.webhook_state_mut(name) else { return false };
        state.disabled.replace(reason.to_owned()).is_none()
    }

    pub(super) fn enable_webhook(&mut self, name: &str) -> bool {
        self.webhook_states.get_mut(name).is_some_and(|state| state.disabled.take().is_some())
    }

    pub(super) fn replay_webhook(&mut self, name: &str, from: Option<u64>) {
        let delivered = self.webhooks.get(name).copied().unwrap_or(0);
        // Events after the cursor will be delivered anyway.
        let redeliver: Vec<Event> = match from {
            None => Vec::new(),
            Some(from) => {
                let range = |event: &&Event| (from..=delivered).contains(&event.id);
                self.events.iter().filter(range).cloned().collect()
            }
        };
        let Some(state) = self.webhook_state_mut(name) else { return };
        let wanted = |letter: &DeadLetter| from.is_none_or(|from| letter.event.id >= from);
        let (to_replay, rest): (VecDeque<DeadLetter>, VecDeque<DeadLetter>) =
            std::mem::take(&mut state.dead).into_iter().partition(wanted);
        state.dead = rest;
        for event in to_replay.into_iter().map(|letter| letter.event).chain(redeliver) {
            if !state.replay.iter().any(|known| known.id == event.id) {
                state.replay.push(event);
            }
        }
        state.replay.sort_by_key(|event| event.id);
    }
}
