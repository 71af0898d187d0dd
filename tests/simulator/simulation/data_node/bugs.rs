//! Bugs that can be planted in a modelled server, to prove that the checkers detect them.

/// Bugs that tests inject into a bundled server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Bugs {
    /// The write lease is checked when a command arrives, but not when its reply is sent.
    pub unchecked_replies: bool,
    /// Accepts a full resync from any server.
    pub takes_any_resync: bool,
    /// Acknowledges FENCE but keeps replicating.
    pub fence_is_talk: bool,
    /// The epoch is forgotten when the process ends.
    pub epoch_in_memory: bool,
    /// A former master restarts as master instead of waiting for a role.
    pub boots_as_master: bool,
    /// Acknowledgements from outside the sync set count.
    pub counts_strangers: bool,
    /// Acknowledgements of another epoch count.
    pub counts_old_epochs: bool,
    /// A lease runs from its receipt instead of from the timestamp it echoes.
    pub lease_from_receipt: bool,
    /// Commands of older epochs are executed.
    pub obeys_the_past: bool,
    /// Pending writes are acknowledged when the master is fenced.
    pub acknowledges_when_fenced: bool,
    /// A partial resync on the previous replication ID is accepted at any offset.
    pub second_offset_ignored: bool,
    /// A replica acknowledges data that it has not received yet.
    pub acknowledges_too_much: bool,
    /// Leases from replica acknowledgements never expire.
    pub replicas_vouch_for_ever: bool,
    /// A gap in the stream is not noticed.
    pub gaps_unnoticed: bool,
    /// A promoted replica keeps the old replication ID.
    pub history_kept: bool,
    /// Writes are acknowledged without a lease.
    pub lease_ignored: bool,
    /// WAIT counts every attached replica.
    pub wait_counts_links: bool,
    /// A full resync leaves out the newest write.
    pub resync_is_short: bool,
    /// A replica skips a command that it cannot apply, and acknowledges it.
    pub skips_failed_commands: bool,
}
