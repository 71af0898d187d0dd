//! Known bugs that tests can inject to prove that the simulator's checkers catch them. No configuration or
//! command can enable them.

/// Each flag breaks guarantee P12.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct InjectedBugs {
    /// The reply to a write does not wait for its commit.
    pub reply_released_early: bool,
    /// A read does not wait for the commit of the writes that it shows.
    pub dirty_reads: bool,
    /// A master stops waiting for silent replicas without a decision of the sentinels.
    pub degrades_without_commit: bool,
    /// A read of committed data needs no write lease.
    pub reads_without_lease: bool,
}

/// Each flag lets a write through the transparent proxy run twice.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CompletionBugs {
    /// The record of a write stays on the master.
    pub record_not_replicated: bool,
    /// A record is dropped at the next tick, although the proxy has not confirmed its replies.
    pub record_dropped_early: bool,
}
