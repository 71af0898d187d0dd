//! Log writes that run in the background, and the messages that must not be sent before they are durable.
//!
//! Writes are numbered from 1 in the order of their [`Action::Persist`](super::Action::Persist).

use crate::base::stdx::time::{Duration, Instant};
use raft::eraftpb::Message;
use std::collections::VecDeque;

/// Messages beyond this are dropped; Raft retries.
const HELD_MAX: usize = 1024;
/// A disk that completes no write for this long counts as hung. This allows for two commits, each with two
/// syncs of 1 s.
const STALL_LIMIT: Duration = Duration::from_secs(5);

/// What a write changes.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Contents {
    pub term_or_vote: bool,
    /// A snapshot received from the leader.
    pub snapshot: bool,
    pub last_index: Option<u64>,
}

struct Write {
    number: u64,
    contents: Contents,
    issued_at: Instant,
    /// The newest `Ready` that depends on no later write.
    ready: u64,
    held: Vec<Message>,
    /// The followers committed its entries quickly, without this node.
    committed_early: bool,
}

#[derive(Default)]
pub(super) struct Writes {
    background: bool,
    issued: u64,
    pending: VecDeque<Write>,
    completed_at: Option<Instant>,
    /// How long the disk took for the last write.
    duration: Duration,
}

impl Writes {
    pub(super) fn enable_background(&mut self) {
        self.background = true;
    }

    pub(super) fn in_background(&self) -> bool {
        self.background
    }

    pub(super) fn issue(&mut self, now: Instant, contents: Contents) {
        self.issued += 1;
        if self.background {
            let (number, held) = (self.issued, Vec::new());
            let write = Write { number, contents, issued_at: now, ready: 0, held, committed_early: false };
            self.pending.push_back(write);
        }
    }

    pub(super) fn any_pending(&self) -> bool {
        !self.pending.is_empty()
    }

    pub(super) fn vote_pending(&self) -> bool {
        self.pending.iter().any(|write| write.contents.term_or_vote)
    }

    pub(super) fn snapshot_pending(&self) -> bool {
        self.pending.iter().any(|write| write.contents.snapshot)
    }

    pub(super) fn is_stalled(&self, now: Instant) -> bool {
        self.pending.front().is_some_and(|write| now.since(self.started_at(write)) > STALL_LIMIT)
    }

    pub(super) fn duration(&self) -> Duration {
        self.duration
    }

    /// Keeps a `Ready` and its messages until all writes issued so far are durable.
    pub(super) fn hold(&mut self, ready: u64, messages: Vec<Message>) {
        let room = HELD_MAX.saturating_sub(self.pending.iter().map(|write| write.held.len()).sum());
        if let Some(write) = self.pending.back_mut() {
            write.ready = ready;
            write.held.extend(messages.into_iter().take(room));
        }
    }

    /// The first `count` writes are durable. Returns the newest `Ready` that is complete, and the messages to send.
    pub(super) fn complete(&mut self, now: Instant, count: u64) -> (u64, Vec<Message>) {
        let Some(first) = self.pending.front().filter(|write| write.number <= count) else {
            return (0, Vec::new());
        };
        self.duration = now.since(self.started_at(first)).min(STALL_LIMIT);
        self.completed_at = Some(now);
        let done = self.pending.iter().take_while(|write| write.number <= count).count();
        let (mut ready, mut messages) = (0, Vec::new());
        for write in self.pending.drain(..done) {
            ready = ready.max(write.ready);
            messages.extend(write.held);
        }
        (ready, messages)
    }

    /// Leader only: whether the followers committed an entry within `limit` while this node's own write has
    /// taken twice as long. If all disks are slow the first condition never holds, so leadership is not
    /// transferred repeatedly.
    pub(super) fn lags_followers(&mut self, now: Instant, committed: u64, limit: Duration) -> bool {
        let mut lags = false;
        for write in &mut self.pending {
            let age = now.since(write.issued_at);
            write.committed_early |=
                age < limit && write.contents.last_index.is_some_and(|last| last <= committed);
            lags |= write.committed_early && age > limit * 2;
        }
        lags
    }

    /// Time spent waiting for earlier writes does not count.
    fn started_at(&self, write: &Write) -> Instant {
        self.completed_at.map_or(write.issued_at, |at| at.max(write.issued_at))
    }
}
