//! Which clients a worker serves in the current turn, and when the others are due. Clients are slab indices.

use crate::base::stdx::time::Instant;
use std::collections::BTreeSet;

#[derive(Default)]
pub(super) struct Schedule {
    turn: Vec<usize>,
    timers: BTreeSet<(Instant, usize)>,
    entries: Vec<Entry>,
}

#[derive(Default)]
struct Entry {
    is_queued: bool,
    timer: Option<Instant>,
}

/// When a client needs its next turn.
pub(super) struct Next {
    pub(super) has_work: bool,
    pub(super) deadline: Option<Instant>,
}

impl Schedule {
    pub(super) fn turn(&self) -> &[usize] {
        &self.turn
    }

    pub(super) fn next_timer(&self) -> Option<Instant> {
        self.timers.first().map(|&(at, _)| at)
    }

    pub(super) fn queue(&mut self, index: usize) {
        if index >= self.entries.len() {
            self.entries.resize_with(index + 1, Entry::default);
        }
        if !std::mem::replace(&mut self.entries[index].is_queued, true) {
            self.turn.push(index);
        }
    }

    /// Queues and returns a client whose timer has expired.
    pub(super) fn pop_expired(&mut self, now: Instant) -> Option<usize> {
        self.next_timer().filter(|at| *at <= now)?;
        let (_, index) = self.timers.pop_first()?;
        self.entries[index].timer = None;
        self.queue(index);
        Some(index)
    }

    /// Calls `settle` for each client of the turn. It returns `None` for a client that has ended.
    pub(super) fn end_turn(&mut self, mut settle: impl FnMut(usize) -> Option<Next>) {
        self.turn.retain(|&index| {
            let (entry, next) = (&mut self.entries[index], settle(index));
            // A timer is never postponed: firing early is harmless, and cheaper than an update for each request.
            let timer = next.as_ref().and_then(|next| next.deadline.into_iter().chain(entry.timer).min());
            if timer != entry.timer {
                if let Some(old) = entry.timer {
                    self.timers.remove(&(old, index));
                }
                self.timers.extend(timer.map(|at| (at, index)));
            }
            *entry = Entry { is_queued: next.is_some_and(|next| next.has_work), timer };
            entry.is_queued
        });
    }
}
