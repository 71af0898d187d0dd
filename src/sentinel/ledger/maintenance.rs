//! Which sentinels the maintenance of servers and groups covers, and the maintenance of a sentinel itself.

use super::{Group, Ledger, Pause};
use crate::base::model::Address;
use crate::base::model::tolerance::host_of;

impl Ledger {
    /// Whether a process on the host of `address` is in maintenance, by itself or with its group. A pause without an end
    /// does not count, because it would hide the loss of the host for ever.
    pub(crate) fn is_host_in_maintenance(&self, address: &Address) -> bool {
        let is_there = |other: &Address| host_of(other) == host_of(address);
        let has_end = |pause: &Pause| pause.until_ms.is_some();
        let has_maintenance = |group: &Group| {
            group.policy.instances.iter().any(|(at, pause)| has_end(pause) && is_there(at))
                || (group.policy.pause.as_ref().is_some_and(has_end) && group.instances().any(is_there))
        };
        self.groups.values().any(has_maintenance)
    }

    /// The sentinels that are in maintenance themselves, each with the group that stores it.
    pub(crate) fn paused_sentinels(&self) -> impl Iterator<Item = (&Group, &Address, &Pause)> {
        let all = self.groups.values().flat_map(|group| {
            group.policy.instances.iter().map(move |(address, pause)| (group, address, pause))
        });
        all.filter(|(_, address, _)| self.pausable_sentinel(address).is_some())
    }

    /// The run ID of the sentinel at `address`, if it can be paused like a replica. A witness has no server to pause.
    pub(super) fn pausable_sentinel(&self, address: &Address) -> Option<&str> {
        let voter = self.voters.values().find(|voter| voter.address.as_ref() == Some(address))?;
        Some(&voter.run_id)
    }
}
