//! Drives the raft crate's clock: runs due ticks, computes the next wakeup, and overrides the crate's
//! election timeouts.

use super::{Consensus, RoleState};
use crate::base::stdx::time::{Instant, Now};
use crate::sentinel::consensus::pace::{FOLLOWER_TICKS, HEARTBEAT_TICKS};
use crate::sentinel::consensus::{Action, Role};
use raft::StateRole;

impl Consensus {
    /// The latest time at which `handle` must be called with [`Input::Tick`](crate::sentinel::consensus::Input::Tick).
    pub fn next_wakeup(&self) -> Option<Instant> {
        (!self.ended).then(|| self.pace.after(self.idle_ticks()))
    }

    /// When a leader's next heartbeat is due.
    pub(crate) fn next_heartbeat(&self) -> Instant {
        self.pace.after(HEARTBEAT_TICKS.saturating_sub(self.node.raft.heartbeat_elapsed()).max(1))
    }

    /// Number of ticks until the next one that has an effect. The skipped ticks all run at that wakeup, so
    /// the result is capped at the number of ticks that one wakeup may run.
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

    pub(super) fn advance_time(&mut self, now: Now, actions: &mut Vec<Action>) {
        self.now = now.mono;
        for _ in 0..self.pace.due(now.mono) {
            // The crate needs its entries to be stable before the next tick.
            self.process_ready(actions);
            if self.role() == Role::Leader {
                self.postpone_quorum_check();
            } else if self.writes.any_pending() {
                // Do not count this tick towards the election timeout: peers cannot answer a request or a
                // vote that is still waiting for this node's disk.
                continue;
            }
            let was_candidate = self.node.raft.state == StateRole::Candidate;
            let has_ready = self.node.tick();
            if has_ready && was_candidate {
                self.timeouts.election_failed();
            }
            if has_ready && self.role() != Role::Leader {
                // A campaign started, possibly with the same role, term and leader as the previous one.
                self.draw_timeout();
            }
            self.refresh_election_timeout();
        }
        let limit = self.timeouts.follower();
        if self.role() == Role::Leader && self.writes.lags_followers(now.mono, self.commit_index(), limit) {
            // A leader applies only entries that are on its own disk, so a slow disk delays every decision.
            self.hand_over(|_| true, actions);
        }
    }

    /// The crate checks for a quorum after a fixed number of ticks. This holds its counter back until the
    /// leader's adaptive timeout has passed.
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

    /// The randomized election timeout in ticks, scaled up for the measured latencies.
    fn election_ticks(&self) -> usize {
        let timeout = match self.node.raft.state {
            StateRole::Candidate => self.timeouts.candidate(self.writes.duration()),
            _ => self.timeouts.follower(),
        };
        self.pace.scale(self.timeout, timeout)
    }

    /// Picks a new election timeout if the role, term or leader changed. Always overrides the timeout that
    /// the crate chose with the system RNG.
    pub(super) fn refresh_election_timeout(&mut self) {
        if self.current_role_state() != self.drawn_for {
            // Cancel a pending snapshot request: a new leader may have a shorter log, and this node accepts
            // no entries while it waits. The caller requests it again if needed.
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
        self.drawn_for = self.current_role_state();
        self.set_timeout();
    }

    fn set_timeout(&mut self) {
        let ticks = self.election_ticks();
        self.node.raft.set_randomized_election_timeout(ticks);
    }

    pub(super) fn current_role_state(&self) -> RoleState {
        (self.role(), self.term(), self.leader())
    }
}
