//! Events that a webhook never delivers: given up after its tries, or no longer held here.
//!
//! Promise: a loss is told in this node's log and in the one that the fleet agrees on, there with the events
//! themselves as far as they can be kept for an operator, and with the number of the others.

use super::webhook::{Flight, Webhook};
use super::{Action, Remembered};
use crate::model::event::{Event, EventKind};
use crate::model::webhook::{DEAD_LETTERS_MAX, DeadLetter, shorten};
use std::collections::BTreeMap;

/// To tell that a notice of a drop was dropped would never end.
fn tell(kind: EventKind) -> bool {
    kind != EventKind::WebhookDropped
}

impl Webhook {
    /// No further try; the event is kept for an operator.
    pub(super) fn bury(&mut self, flight: Flight, event: Event, why: &str, actions: &mut Vec<Action>) {
        let text = format!("gave up on event {}: {why}", event.id);
        actions.push(Action::Notice { webhook: self.target.name.clone(), text });
        self.unfit = 0;
        let letter = tell(event.kind).then(|| DeadLetter { event, why: shorten(why) });
        self.done(flight, letter, actions);
    }

    /// What this node never held and nobody can hand it any more.
    pub(super) fn pass_lost(&mut self, ring: &BTreeMap<u64, Remembered>, actions: &mut Vec<Action>) {
        let Some((&first, _)) = ring.first_key_value() else { return };
        if self.cursor + 1 >= first {
            return;
        }
        // A webhook without a committed cursor is new: it starts with what is there.
        if self.cursor > 0 {
            self.give_up(self.cursor + 1, first - 1, Vec::new(), first - 1 - self.cursor, actions);
        } else {
            self.cursor = first - 1;
        }
    }

    /// The receiver was too slow for what is remembered.
    pub(super) fn overflowed(&mut self, lost: &BTreeMap<u64, Remembered>, actions: &mut Vec<Action>) {
        let Some((&last, _)) = lost.last_key_value() else { return };
        if self.cursor >= last {
            return;
        }
        let from = self.cursor + 1;
        let why = "too many newer events came while the receiver took none";
        let mut dead: Vec<DeadLetter> = lost
            .range(from..)
            .filter(|(_, held)| self.target.wants(&held.event) && tell(held.event.kind))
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
        self.unfit = 0;
        self.report(dead, lost, Vec::new(), actions);
    }
}
