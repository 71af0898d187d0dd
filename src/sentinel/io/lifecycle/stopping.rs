//! A planned stop. A leader first transfers leadership, so that the others need no election timeout.
//!
//! The loop keeps running meanwhile: the successor may need log entries from this sentinel, and its vote.

use crate::base::stdx::time::{Duration, Instant, Now};
use crate::sentinel::consensus::Role;
use crate::sentinel::io::{Fatal, Shell};
use slog::{info, warn};

/// The transfer is requested again at this interval, because Raft picks only a follower that has answered
/// since its last quorum check, and gives up on one that does not take over.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);
/// The longest wait for a successor, in election timeouts: one for each of two attempts.
const ELECTION_TIMEOUTS_MAX: u32 = 2;

pub(crate) struct Transfer {
    next_attempt: Instant,
    deadline: Instant,
}

impl Transfer {
    pub(crate) fn next_wakeup(&self) -> Instant {
        self.next_attempt.min(self.deadline)
    }
}

impl Shell {
    /// Advances a requested shutdown. Returns whether the process may exit now.
    pub(crate) fn advance_stop(&mut self, now: Now) -> Result<bool, Fatal> {
        let leads = self.core.role() == Role::Leader;
        if let Some(reason) = self.stopping.take().filter(|_| self.transfer.is_none()) {
            info!(self.logger, "stopping"; "reason" => reason);
            self.notifier.stopping();
            if !leads {
                return Ok(true);
            }
            let timeout = Duration::from_millis(self.core.config().raft.election_milliseconds_max);
            let deadline = now.mono + timeout * ELECTION_TIMEOUTS_MAX;
            self.transfer = Some(Transfer { next_attempt: now.mono, deadline });
        }
        let Some(transfer) = &mut self.transfer else { return Ok(false) };
        let id = self.core.id();
        if let Some(leader) = self.core.leader().filter(|leader| *leader != id) {
            info!(self.logger, "leadership transferred"; "leader" => leader);
            return Ok(true);
        }
        if !self.core.peers().iter().any(|(other, peer)| *other != id && peer.connected && !peer.learner) {
            return Ok(true);
        }
        if transfer.deadline <= now.mono {
            warn!(self.logger, "no other sentinel took over leadership in time; stopping anyway");
            return Ok(true);
        }
        if transfer.next_attempt <= now.mono {
            transfer.next_attempt = now.mono + RETRY_INTERVAL;
            let mut actions = Vec::new();
            self.core.hand_over(now, &mut actions);
            self.execute(now, actions)?;
        }
        Ok(false)
    }
}
