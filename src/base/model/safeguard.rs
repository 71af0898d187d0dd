//! Switches with which tests turn off one protection against data loss, to show that the simulator notices.
//!
//! No configuration or command reaches them. A switch applies to one thread, because the simulator runs all
//! sentinels and servers of a world on one thread, and some protections act before a server exists.

use std::cell::Cell;

thread_local! {
    static DISABLED: Cell<Option<Safeguard>> = const { Cell::new(None) };
}

/// A protection of guarantee P15, P18 or P19.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Safeguard {
    /// The promotion rule covers every replica that can acknowledge to a stock master.
    StockAcknowledgers,
    /// Members that follow an empty or short sync set count only once they have settled.
    SettledMembers,
    /// After restarts, a failover waits for every server that may hold a better copy.
    AwaitBetterCopy,
    /// No write is acknowledged in a weaker mode than the one that was accepted.
    DurabilityInForce,
    /// A planned switchover delivers the reply of every executed request.
    SwitchoverReplies,
    /// The target of a slot move saves the keys before the source deletes them.
    SaveMovedKeys,
    /// Stored state is used only by the installation that wrote it.
    InstallationName,
    /// A second live process with a known node uuid is not admitted.
    UniqueNode,
    /// A replication position is kept only if the loaded files are the ones that the server wrote.
    VerifiedPosition,
    /// A retired server that returns as a master is demoted.
    WatchRetired,
    /// A server at an address of another group returns to its own.
    FleetWideIds,
    /// A server is not taken for the one whose host name leads to it through stale DNS.
    AnnouncedName,
    /// No client reaches the data while the shards switch to a restore.
    RestoreHold,
    /// Users and settings that only the servers have are adopted before the ledger's replace them.
    AdoptSharedState,
}

impl Safeguard {
    /// Turns off `safeguard` on this thread, and turns on all others.
    pub fn disable_on_this_thread(safeguard: Option<Self>) {
        DISABLED.set(safeguard);
    }

    /// True, except in a test that has disabled it.
    pub(crate) fn is_enabled(self) -> bool {
        DISABLED.get() != Some(self)
    }
}
