//! Time as the raft crate has it: which ticks are due, when the next one matters, and our own election
//! timeouts in the place of its own.

use super::{Consensus, Standing};
use crate::consensus::pace::{FOLLOWER_TICKS, HEARTBEAT_TICKS};
use crate::consensus::{Action, Role};
use crate::stdx::time::{Instant, Now};
use raft::StateRole;

impl Consensus {
    /// When `handle` wants to be called with a [`Input::Tick`](crate::consensus::Input::Tick) at the latest.
    pub fn next_wakeup(&self) -> Option<Instant> {
        (!self.ended).then(|| self.pace.after(self.idle_ticks()))
    }

    /// When a leader's next heartbeat is due.
    pub fn next_heartbeat(&self) -> Instant {
        self.pace.after(HEARTBEAT_TICKS.saturating_sub(self.node.raft.heartbeat_elapsed()).max(1))
    }

    /// Ticks until one of them does something: the others are made up for then. Never more than are
    /// made up for at once.
    fn idle_ticks(&self) -> usize {
        let raft = &self.node.raft;
        let (until, most) = match self.role() {
            Role::Leader => {
                let check = self.pace.min_ticks().saturating_sub(raft.election_elapsed);
                (check.min(HEARTBEAT_TICKS.saturating_sub(raft.heartbeat_elapsed())), HEARTBEAT_TICKS)
            }
            Role::Follower | Role::Candidate => {
                (self.election_ticks().saturating_sub(raft.election_elapsed), FOLLOWER_TICKS)
            }
        };
        until.clamp(1, most)
    }

    pub(super) fn pass_time(&mut self, now: Now, actions: &mut Vec<Action>) {
        self.now = now.mono;
        for _ in 0..self.pace.due(now.mono) {
            // A batch in between: the crate wants its own entries stable before it moves on.
            self.carry_on(actions);
            if self.role() == Role::Leader {
                self.postpone_quorum_check();
            } else if self.writes.any_pending() {
                // The others cannot respond to a request or a vote that still waits for this node's disk.
                continue;
            }
            let was_candidate = self.node.raft.state == StateRole::Candidate;
            let stirred = self.node.tick();
            if stirred && was_candidate {
                self.timeouts.election_failed();
            }
            if stirred && self.role() != Role::Leader {
                // A campaign began, perhaps anew from the same standing.
                self.draw_timeout();
            }
            self.follow_standing();
        }
        let limit = self.timeouts.follower();
        if self.role() == Role::Leader && self.writes.lags_followers(now.mono, self.commit_index(), limit) {
            // A leader applies only what its own disk has, so a slow one delays every decision.
            self.hand_over(|_| true, actions);
        }
    }

    /// The crate checks for a quorum after a fixed number of ticks. Its counter is held back until the leader's timeout.
    fn postpone_quorum_check(&mut self) {
        let fixed = self.pace.min_ticks();
        let elapsed = &mut self.node.raft.election_elapsed;
        if *elapsed + 1 < fixed {
            self.quorum_check_delay = 0;
        } else if fixed + self.quorum_check_delay < self.pace.scale(fixed, self.timeouts.leader()) {
            self.quorum_check_delay += 1;
            *elapsed -= 1;
        }
    }

    /// The drawn timeout, lengthened for the measured latencies.
    fn election_ticks(&self) -> usize {
        let timeout = match self.node.raft.state {
            StateRole::Candidate => self.timeouts.candidate(self.writes.duration()),
            _ => self.timeouts.follower(),
        };
        self.pace.scale(self.timeout, timeout)
    }

    /// Draws a new election timeout when role, term or leader moved, and in any case puts ours in the
    /// place of what the crate drew from the machine's generator.
    pub(super) fn follow_standing(&mut self) {
        if self.current_standing() != self.drawn_for {
            // A state that was asked of a leader is not waited for when another leads, who may have less of the log: until it
            // came no entry would be taken. Who still needs it asks again.
            self.node.raft.pending_request_snapshot = 0;
            if let Some(leader) = self.leader() {
                self.timeouts.leader_elected(leader == self.id);
            }
            self.draw_timeout();
        } else {
            self.set_timeout();
        }
    }

    pub(super) fn draw_timeout(&mut self) {
        self.timeout = self.pace.draw();
        self.drawn_for = self.current_standing();
        self.set_timeout();
    }

    fn set_timeout(&mut self) {
        let ticks = self.election_ticks();
        self.node.raft.set_randomized_election_timeout(ticks);
    }

    pub(super) fn current_standing(&self) -> Standing {
        (self.role(), self.term(), self.leader())
    }
}
