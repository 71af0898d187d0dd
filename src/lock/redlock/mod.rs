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
//! use vedette::redlock::{Action, Answer, Input, Instant, Lock, Plan, Request};
//!
//! // One server, to keep the example short; use three or five in production.
//! let plan = Plan::new(1, Duration::from_secs(30)).unwrap();
//! let now = Instant::from_millis(1000);
//! let (mut lock, actions) = Lock::acquire(plan, "0f3b", 1, now);
//! let Action::Ask { server: 0, id, request: Request::Acquire { .. }, .. } = &actions[0] else { panic!() };
//!
//! // The caller sends the requests (`lock::redlock::wire` builds the commands) and passes in the replies.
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

pub use crate::base::resp::Reply;
pub use crate::base::stdx::time::Instant;
pub use lock::Lock;
pub use plan::{BadPlan, Plan, Wait};

use std::time::Duration;

/// An input to the state machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    /// Time passed; due at [`Lock::next_wake`] at the latest.
    Tick,
    /// A server replied or failed. Each `Ask` gets at most one answer.
    Answered { server: usize, id: u64, answer: Answer },
    /// Releases the lock or cancels the acquisition.
    GiveBack,
}

/// A request that the caller must send, or a change of the lock's state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Send `request` to `server`. Requests to one server must be sent in order. `token` is the value of
    /// [`Lock::token`] when the action was emitted.
    Ask { server: usize, id: u64, token: String, request: Request },
    /// The lock was acquired.
    Acquired(Grant),
    /// The lock was extended.
    Renewed(Grant),
    /// Renewal has not succeeded. Stop the protected work: the lock expires in [`Plan::stop_margin`].
    Expiring,
    /// The lock was lost. The protected work must already have stopped.
    Lost(Loss),
    /// Acquisition failed. The token is deleted on every server that replied.
    Refused(Refusal),
    /// The lock was released.
    Released,
}

/// A request to one server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// Set the key with this TTL if it is free, and report the server's uptime.
    Acquire { ttl: Duration },
    /// If the key is ours, read the fence.
    ReadFence,
    /// If the key holds our token, reset its TTL to `ttl` and raise the stored fencing token to at least
    /// `fence`.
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
    /// The key is missing or holds another client's token.
    NotOurs,
    Released,
    /// A timeout, error or malformed reply, with a readable description.
    Failed(String),
}

/// A granted lock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Grant {
    /// The value stored in the key: unguessable and unique to this holder.
    pub token: String,
    /// The fencing token, greater than that of every earlier holder. Pass it to the resource that the lock
    /// protects.
    pub fence: u64,
    /// Expiry time, on the caller's clock.
    pub valid_until: Instant,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loss {
    /// The lock could not be renewed on a majority of the servers in time.
    Expired,
    /// A majority of the servers no longer holds our token, because the key was deleted or a server lost its
    /// data.
    Taken,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// A majority replied, and another client holds the lock.
    Conflict,
    /// Fewer than a majority of the servers gave a usable reply.
    Unreachable,
    /// The caller cancelled the acquisition.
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
