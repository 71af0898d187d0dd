//! Known bugs that tests can inject to prove that the simulator's checkers catch them. They are off
//! everywhere else: no configuration or command can enable them.

/// Each flag breaks one guarantee.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct InjectedBugs {
    /// A failover reuses the previous epoch.
    pub epoch_reused: bool,
    /// The successor is chosen from offsets read before the freeze.
    pub offsets_before_freeze: bool,
    /// The old master's offset takes part in the selection.
    pub old_master_competes: bool,
    /// A successor is promoted while the old master may still hold a write lease.
    pub lease_not_awaited: bool,
    /// Any frozen replica is enough to promote.
    pub rule_ignored: bool,
    /// The replica with the lowest offset is chosen.
    pub least_is_chosen: bool,
    /// A replica that never completed a sync may be chosen.
    pub unsynced_is_eligible: bool,
    /// A sync set is never recorded as being on disk, so a restart of all servers waits for every disk.
    pub fsyncs_not_recorded: bool,
    /// Data under any replication ID counts as the group's.
    pub any_history_counts: bool,
    /// A restarted replica still counts as a sync set member.
    pub restarted_members_count: bool,
    /// A lease has full length regardless of the age of the majority's confirmation.
    pub lease_never_shortened: bool,
    /// Clients are answered without quorum contact.
    pub stale_answers: bool,
    /// A follower answers before it has applied all committed entries.
    pub behind_is_fresh: bool,
    /// A leader acts without quorum contact.
    pub acts_unconfirmed: bool,
    /// A new sync set replaces the old one before the master has adopted it.
    pub sets_settle_at_once: bool,
    /// A restarted master keeps its role regardless of the data on it and its replicas.
    pub restarted_master_kept: bool,
    /// Replicas that still receive data from the master are ignored.
    pub witnesses_ignored: bool,
    /// One sentinel's vote is enough to declare a master down.
    pub one_vote_is_enough: bool,
    /// The successor is promoted before the choice is committed.
    pub told_before_agreed: bool,
    /// Replicas that report the master role, or no role, are not reconfigured.
    pub strays_left_alone: bool,
    /// A lease timestamp is accepted from any server.
    pub any_stamp_counts: bool,
    /// A new leader does not wait for its predecessor's leases.
    pub old_leases_forgotten: bool,
    /// A new leader reuses the last event id.
    pub event_number_reused: bool,
    /// Each node timestamps committed entries with its own clock.
    pub dated_by_own_clock: bool,
    /// A planned switchover waits for no replica to catch up.
    pub handover_not_awaited: bool,
    /// A planned switchover does not fence the old master.
    pub handover_not_fenced: bool,
    /// State digests are not compared, so diverged sentinels stay diverged.
    pub states_not_compared: bool,
}
