//! The result of running a batch of requests, as reported to the connection.

use super::outbox::Hold;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Turn {
    /// Number of requests completed. The rest are submitted again later.
    pub executed: usize,
    pub stop: Stop,
    /// Set if the replies acknowledge a write. They are sent once this hold is satisfied.
    pub gated: Option<Hold>,
    pub authenticated: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stop {
    /// Continue reading.
    No,
    /// Write the replies, then resubmit the remaining requests.
    Yield,
    /// Run nothing more until the outbox reports `resumed`.
    Blocked,
    /// Write the replies, then close.
    Close,
}

/// The gate's decision on a reply that acknowledges a write, made just before it is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GateDecision {
    Open,
    /// Hold the reply and check again when the gate changes.
    Wait,
    /// The AOF bytes are not written yet. Let other connections run first, so that one write covers all of
    /// them.
    Unwritten,
    /// This server was demoted after the write, or could not commit it in time: close the connection without replying.
    Never,
}
