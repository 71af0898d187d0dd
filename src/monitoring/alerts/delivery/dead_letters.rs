//! Events that a webhook never delivers because retries ran out or they left the ring.
//!
//! Each loss is reported in the local log and the Raft log. The Raft entry holds as many of the events as
//! fit, and a count of the rest.

use super::webhook::{Flight, Webhook};
use super::{Action, BufferedEvent};
use crate::base::model::event::{Event, EventKind};
use crate::base::model::webhook::{DEAD_LETTERS_MAX, DeadLetter, shorten};
use std::collections::BTreeMap;

/// Dropping a `WebhookDropped` event is not reported, because that would loop forever.
fn is_reported_when_dropped(kind: EventKind) -> bool {
    kind != EventKind::WebhookDropped
}

impl Webhook {
    /// Stops retrying and keeps the event as a dead letter for an operator.
    pub(super) fn dead_letter(&mut self, flight: Flight, event: Event, why: &str, actions: &mut Vec<Action>) {
        let text = format!("gave up on event {}: {why}", event.id);
        actions.push(Action::Notice { webhook: self.target.name.clone(), text });
        self.rejections = 0;
        let letter = is_reported_when_dropped(event.kind).then(|| DeadLetter { event, why: shorten(why) });
        self.finish_event(flight, letter, actions);
    }

    /// Skips events that are older than the ring and can no longer be delivered.
    pub(super) fn skip_lost(&mut self, complete_from: Option<u64>, actions: &mut Vec<Action>) {
        let Some(first) = complete_from else { return };
        if self.cursor + 1 >= first {
            return;
        }
        // A webhook without a committed cursor is new, so it starts at the oldest buffered event.
        if self.cursor > 0 {
            self.give_up(self.cursor + 1, first - 1, Vec::new(), first - 1 - self.cursor, actions);
        } else {
            self.cursor = first - 1;
        }
    }

    /// Handles undelivered events that were evicted from the ring.
    pub(super) fn overflowed(&mut self, lost: &BTreeMap<u64, BufferedEvent>, actions: &mut Vec<Action>) {
        let Some((&last, _)) = lost.last_key_value() else { return };
        if self.cursor >= last {
            return;
        }
        let from = self.cursor + 1;
        let why = "the event buffer overflowed while the receiver accepted nothing";
        let mut dead: Vec<DeadLetter> = lost
            .range(from..)
            .filter(|(_, held)| self.target.wants(&held.event) && is_reported_when_dropped(held.event.kind))
            .map(|(_, held)| DeadLetter { event: held.event.clone(), why: why.to_owned() })
            .collect();
        // The newest are kept.
        let more = dead.len().saturating_sub(DEAD_LETTERS_MAX);
        dead.drain(..more);
        self.give_up(from, last, dead, more as u64, actions);
    }

    fn give_up(
        &mut self,
        from: u64,
        up_to: u64,
        dead: Vec<DeadLetter>,
        lost: u64,
        actions: &mut Vec<Action>,
    ) {
        let count = dead.len() as u64 + lost;
        let text = format!("events {from} to {up_to} are no longer held here: {count} were not delivered");
        actions.push(Action::Notice { webhook: self.target.name.clone(), text });
        self.cursor = up_to;
        self.rejections = 0;
        self.report(dead, lost, Vec::new(), actions);
    }
}
