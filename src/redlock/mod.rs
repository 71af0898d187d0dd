//! A lock over N independent masters (RedLock), as a state machine: `(state, now, input) -> actions`.
//!
//! [`Action::Acquired`] is emitted only after a majority of the servers accepted the token within its
//! validity period, allowing for clock drift. Each grant carries its expiry time. A failed or released
//! lock is deleted on all servers, even those that did not reply. Every holder has a fencing
//! token that no other holder has, greater than that of every holder before it, **whatever the clocks
//! do**, as long as a majority of the servers keep their data. Performs no I/O and reads no clock.
//!
//! ```
//! use std::time::Duration;
//! use vedette::redlock::{Action, Answer, Input, Lock, Plan, Request};
//! use vedette::stdx::time::Instant;
//!
//! // One server, to keep the example short; use three or five in production.
//! let plan = Plan::new(1, Duration::from_secs(30)).unwrap();
//! let now = Instant::from_millis(1000);
//! let (mut lock, actions) = Lock::acquire(plan, "0f3b", 1, now);
//! let Action::Ask { server: 0, id, request: Request::Acquire { .. }, .. } = &actions[0] else { panic!() };
//!
//! // The caller sends the requests (`redlock::wire` builds the commands) and passes in the replies.
//! let granted = Answer::Granted { uptime: Duration::from_secs(3600) };
//! let actions = lock.handle(now, Input::Answered { server: 0, id: *id, answer: granted });
//! let Action::Ask { id, request: Request::ReadFence, .. } = &actions[0] else { panic!() };
//! let actions = lock.handle(now, Input::Answered { server: 0, id: *id, answer: Answer::Fence(41) });
//! let Action::Ask { id, request: Request::Renew { fence: 42, .. }, .. } = &actions[0] else { panic!() };
//! let actions = lock.handle(now, Input::Answered { server: 0, id: *id, answer: Answer::Renewed });
//! let Action::Acquired(grant) = &actions[0] else { panic!() };
//! assert_eq!((grant.fence, grant.valid_until), (42, now + Duration::from_millis(30_000 - 302)));
//! ```

mod lock;
mod plan;
mod round;
#[cfg(test)]
mod tests;
pub mod validity;
pub mod wire;

pub use lock::Lock;
pub use plan::{BadPlan, Plan, Wait};

use crate::stdx::time::Instant;
use std::time::Duration;

/// What happened.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    /// Time passed; due at [`Lock::next_wake`] at the latest.
    Tick,
    /// A server replied or failed. Each `Ask` gets at most one answer.
    Answered { server: usize, id: u64, answer: Answer },
    /// Releases the lock or cancels the acquisition.
    GiveBack,
}

/// What is to be done.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// In this order for each server; the token is [`Lock::token`] at that moment.
    Ask { server: usize, id: u64, token: String, request: Request },
    /// The lock was acquired.
    Acquired(Grant),
    /// The lock was extended.
    Renewed(Grant),
    /// Renewal has not succeeded. Stop the protected work: the lock expires in [`Plan::stop_margin`].
    Expiring,
    /// It is no longer ours. Whatever it protects must have stopped.
    Lost(Loss),
    /// Acquisition failed. The token is deleted on every server that replied.
    Refused(Refusal),
    /// Given back.
    Released,
}

/// What is asked of one server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// Set the key with this TTL if it is free, and report the server's uptime.
    Acquire { ttl: Duration },
    /// If the key is ours, read the fence.
    ReadFence,
    /// If the key is ours, let it live so long from now, and raise the fence to this if it is lower.
    Renew { ttl: Duration, fence: u64 },
    /// If the key is ours, delete it.
    Release,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    Granted {
        uptime: Duration,
    },
    /// Another client holds the key. `holder` is its token, if readable.
    Taken {
        holder: Vec<u8>,
    },
    Fence(u64),
    Renewed,
    /// The key is not there, or not ours.
    NotOurs,
    Released,
    /// A timeout, error or malformed reply, with a readable description.
    Failed(String),
}

/// What a holder has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Grant {
    /// The value stored in the key: unguessable and unique to this holder.
    pub token: String,
    /// Greater than that of every holder before. Hand it to what the lock protects.
    pub fence: u64,
    /// On the clock that was handed in.
    pub valid_until: Instant,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loss {
    /// A majority could not be asked in time.
    Expired,
    /// A majority says that the key is not ours: deleted, or its server forgot it.
    Taken,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// A majority answered, and somebody else has it.
    Conflict,
    /// No majority gave an answer that counts.
    Unreachable,
    /// Not wanted any more before it was held.
    GivenBack,
}

impl std::fmt::Display for Loss {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Loss::Expired => "it could not be renewed on a majority of the servers in time",
            Loss::Taken => "a majority of the servers no longer holds its token",
        })
    }
}
