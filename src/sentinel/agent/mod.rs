//! State machine of the host agent for a stock Redis server. It holds the write lease that a bundled server
//! holds itself, and pauses the server's writes while there is no lease.
//!
//! A lease counts from the time of the *request*, on a clock that includes suspension, so a resumed machine
//! is fenced first. Only a sentinel with quorum contact grants a lease. A fence expires by itself, so a dead
//! agent cannot block a server forever. If the agent never had a lease because all reachable sentinels reject
//! it, it is misconfigured: it logs that and does not fence. Performs no I/O and reads no clock.

mod guard;
mod polling;
pub mod problem;

use crate::base::model::{Address, Epoch};
use crate::base::resp::Reply;
use crate::base::stdx::time::{Duration, Instant};
use problem::LinkProblem;

const RECONNECT_DELAY: Duration = Duration::from_millis(250);

/// The other end of a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Peer {
    Server,
    Sentinel(usize),
}

#[derive(Clone, Debug)]
pub enum Input {
    Tick,
    Up(Peer),
    Down { peer: Peer, why: LinkProblem },
    Replied { peer: Peer, id: u64, reply: Reply },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    Dial {
        peer: Peer,
        timeout: Duration,
    },
    Hangup(Peer),
    Send {
        peer: Peer,
        id: u64,
        argv: Vec<Vec<u8>>,
    },
    /// A log message about a state change.
    Log {
        warning: bool,
        text: String,
    },
}

/// The agent's configuration.
#[derive(Clone, Debug)]
pub struct Plan {
    pub group: String,
    /// Where the agent reaches the server.
    pub server: Address,
    /// The server as the sentinels know it.
    pub announced: Address,
    pub sentinels: Vec<Address>,
    pub lease: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RequestKind {
    Vouch,
    Role,
    Fence,
    Release,
}

#[derive(Clone, Copy, Debug)]
struct PendingRequest {
    id: u64,
    kind: RequestKind,
    at: Instant,
}

#[derive(Clone, Debug)]
struct Link {
    up: bool,
    next_dial: Instant,
    next_poll: Instant,
    pending: Vec<PendingRequest>,
    /// Why the link is currently unusable.
    error: Option<LinkProblem>,
    /// Whether the peer's last reply rejected this agent's configuration.
    refused: Option<bool>,
    /// Consecutive connections that the peer accepted and then closed.
    hang_ups: u32,
    /// The last message logged about this link; cleared on recovery.
    last_logged: Option<String>,
    /// The epoch in this sentinel's last reply.
    epoch: Epoch,
}

pub struct Agent {
    plan: Plan,
    server: Link,
    sentinels: Vec<Link>,
    /// The configured lease, capped by the group's down-after once that is known.
    lease: Duration,
    /// Expiry time of the write lease.
    lease_until: Instant,
    /// Highest epoch reported by any sentinel. Replies with an older epoch are ignored.
    epoch: Epoch,
    /// The server reports the replica role, so it rejects writes without a fence.
    replica: bool,
    /// The server has reported the replica role on this connection, so a master role is not the result of a restart.
    was_replica: bool,
    /// When the server became master, until the sentinels' verdict on that is due.
    promoted_at: Option<Instant>,
    fenced: bool,
    next_fence: Instant,
    /// End of the write pause that the server has confirmed.
    held_until: Option<Instant>,
    /// Whether the current fence has been logged.
    fence_logged: bool,
    /// Whether any sentinel has granted a lease since the agent started.
    had_lease: bool,
    /// Time of the next warning that the agent is misconfigured and the server unguarded.
    next_unguarded_warning: Option<Instant>,
    /// Expiry time of the current lease, if there is one.
    lease_expiry: Option<Instant>,
    /// A previous agent process may have left a fence on the server.
    inherited: bool,
    next_id: u64,
}

impl Agent {
    /// Starts with one lease period of grace, so that starting the agent does not fence a healthy server.
    pub fn new(plan: Plan, now: Instant) -> Self {
        let (asked, error, refused, last_logged) = (Vec::new(), None, None, None);
        let link = Link {
            up: false,
            next_dial: now,
            next_poll: now,
            pending: asked,
            error,
            refused,
            hang_ups: 0,
            last_logged,
            epoch: 0,
        };
        Agent {
            sentinels: vec![link.clone(); plan.sentinels.len()],
            server: link,
            lease: plan.lease,
            lease_until: now + plan.lease,
            plan,
            epoch: 0,
            replica: false,
            was_replica: false,
            promoted_at: None,
            fenced: false,
            next_fence: now,
            held_until: None,
            fence_logged: false,
            had_lease: false,
            next_unguarded_warning: None,
            lease_expiry: None,
            inherited: true,
            next_id: 1,
        }
    }

    /// A short status line for the service manager.
    pub fn standing(&self, now: Instant) -> &'static str {
        if self.next_unguarded_warning.is_some() {
            "NOT GUARDED: the sentinels refuse this agent, see its log"
        } else if self.fenced && self.fence_logged {
            "fenced: the server has no lease, its writes are paused"
        } else if self.fenced {
            "the server has no lease and does not respond"
        } else if self.has_lease(now) {
            "the server has a valid lease"
        } else if self.promoted_at.is_some() {
            "the server has become master, and awaits its first lease"
        } else {
            "the server is a replica"
        }
    }

    /// The shutdown message, if a fence remains in effect.
    pub(crate) fn shutdown_message(&self, now: Instant) -> Option<String> {
        let left = self.held_until.filter(|until| *until > now)?.since(now);
        Some(format!(
            "writes to {0} stay paused for up to {1} s, until the fence expires; run CLIENT UNPAUSE on {0} \
             to end it now",
            self.plan.server,
            left.as_millis().div_ceil(1000)
        ))
    }

    pub(crate) fn has_lease(&self, now: Instant) -> bool {
        now < self.lease_until
    }

    pub fn handle(&mut self, now: Instant, input: Input, actions: &mut Vec<Action>) {
        match input {
            Input::Tick => {}
            Input::Up(peer) => {
                let link = self.link(peer);
                (link.up, link.next_poll) = (true, now);
                link.pending.clear();
                if peer == Peer::Server {
                    (link.error, link.last_logged) = (None, None);
                    // The server may have restarted and lost the pause.
                    self.next_fence = now;
                    (self.was_replica, self.promoted_at) = (false, None);
                }
            }
            Input::Down { peer, why } => {
                let link = self.link(peer);
                (link.up, link.next_dial) = (false, now + RECONNECT_DELAY);
                link.pending.clear();
                self.record_error(peer, why, actions);
            }
            Input::Replied { peer, id, reply } => self.on_reply(now, peer, id, &reply, actions),
        }
        self.guard(now, actions);
        self.lease_expiry = self.has_lease(now).then_some(self.lease_until);
        for peer in self.peers() {
            self.poll(now, peer, actions);
        }
    }

    /// The latest time at which `handle` must be called with [`Input::Tick`].
    pub fn next_wakeup(&self) -> Instant {
        let lines = std::iter::once(&self.server).chain(&self.sentinels);
        let timeout = self.reply_timeout();
        let link = |link: &Link| {
            let next = if link.up { link.next_poll } else { link.next_dial };
            link.pending.first().map_or(next, |asked| next.min(asked.at + timeout))
        };
        let earliest = lines.map(link).min().unwrap_or(self.next_fence);
        let own = if self.fenced {
            Some(self.next_fence)
        } else {
            self.lease_expiry.or(self.promotion_grace_end())
        };
        own.map_or(earliest, |own| earliest.min(own))
    }

    fn peers(&self) -> impl Iterator<Item = Peer> + use<> {
        std::iter::once(Peer::Server).chain((0..self.sentinels.len()).map(Peer::Sentinel))
    }

    fn link(&mut self, peer: Peer) -> &mut Link {
        match peer {
            Peer::Sentinel(index) if index < self.sentinels.len() => &mut self.sentinels[index],
            _ => &mut self.server,
        }
    }
}

#[cfg(test)]
mod tests;
