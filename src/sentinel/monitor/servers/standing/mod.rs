//! What may be done with the server at one address: whether it may be counted, promoted, copied from, frozen or
//! overwritten. Rules ask [`Standing`], and judge no server's data themselves.
//!
//! A server that `classify` has not accepted has no current INFO and is sent only probes. A stock server has no
//! identity, so an accepted one may still hold other data, which the files of this folder find out.
//!
//! | file | job |
//! |---|---|
//! | `data` | whether the keys at an address are the group's |
//! | `unelected` | whether an unelected master has writes that the elected one lacks |
//! | `retired` | whether the server at an address that has left the group is its old master |

mod data;
mod retired;
mod unelected;

use crate::base::model::Address;
use crate::base::model::condition::DIFFERENT_DATA;
use crate::base::stdx::time::Instant;
use crate::sentinel::ledger::Group;
use crate::sentinel::monitor::admission::Violation;
use crate::sentinel::monitor::frozen::FrozenReplica;
use crate::sentinel::monitor::info::InstanceInfo;
use crate::sentinel::monitor::instances::{Instance, Registry};
pub(crate) use data::committed_master_info;
pub(crate) use retired::{RetiredIdentity, identify_retired};
pub(crate) use unelected::UniqueWrites;

/// Each answer is computed from the ledger and the registry when it is asked for. Neither changes during a check, so
/// all rules get the same answers.
#[derive(Clone, Copy)]
pub(crate) struct Standing<'a> {
    group: &'a Group,
    registry: &'a Registry,
    address: &'a Address,
    server: Option<&'a Instance>,
    now: Instant,
}

impl<'a> Standing<'a> {
    pub(crate) fn of(group: &'a Group, registry: &'a Registry, address: &'a Address, now: Instant) -> Self {
        Standing { group, registry, address, server: registry.get(address), now }
    }

    /// Whether the address stands for a server of its own: it is no alias, and no other installation has taken it.
    pub(crate) fn is_distinct_member(self) -> bool {
        self.server.is_some_and(|it| !it.ownership.is_alias() && it.ownership.foreign().is_none())
    }

    /// Whether this replica has keys with no evidence that they are the group's. It is sent no command.
    pub(crate) fn holds_foreign_data(self) -> bool {
        data::is_foreign(self, committed_master_info(self.group, self.registry))
    }

    /// Whether it counts as one of the group's replicas for the sync quorum.
    pub(crate) fn may_be_counted(self) -> bool {
        self.is_distinct_member() && !self.holds_foreign_data()
    }

    /// Whether `copy`, its frozen state, may become the group's data although it lacks the group's replication IDs.
    ///
    /// A stock replica has none of them if it restarted from an AOF, or copied a master that no sentinel saw. That its
    /// data is foreign is then only a guess, which an operator can override. Proof of another group always counts.
    pub(crate) fn may_be_promoted(self, copy: &FrozenReplica, overrides_guess: bool) -> bool {
        let may_be_last_copy =
            overrides_guess && self.server.is_some_and(|server| server.ownership.is_ours());
        (may_be_last_copy || !self.holds_foreign_data()) && !data::came_from_foreign_server(self, copy)
    }

    /// Why a backup or an archive should not copy its data, as the rest of a sentence that begins with its address.
    pub(crate) fn copy_obstacle(self) -> Option<&'static str> {
        let violates = |violation: Violation| violation.applies(self.group, self.registry, self.address);
        let is_master = *self.address == self.group.master;
        // An operator who promotes a differing server declares that its data is right.
        let is_chosen = self.group.has_chosen_master() && !self.group.verification.different.is_empty();
        let differs = if is_chosen { !is_master } else { self.group.differs(self.address) };
        if differs {
            Some(DIFFERENT_DATA)
        } else if is_master {
            None
        } else if self.holds_foreign_data() {
            Some("holds data that is not the group's")
        } else if violates(Violation::ReplicaEvicts) {
            Some("may have dropped keys, because it has replica-ignore-maxmemory no")
        } else if violates(Violation::TooFewDatabases) {
            Some("lacks a database of its master")
        } else if violates(Violation::DroppedCommands) {
            Some("has failed to execute writes of its master")
        } else {
            None
        }
    }

    /// Whether it may be frozen while the master is lost. That keeps its data, so the master's last INFO is evidence
    /// enough.
    pub(crate) fn may_be_frozen(self) -> bool {
        let Some(info) = self.info() else { return false };
        let lost_master =
            self.registry.get(&self.group.master).and_then(|master| master.last_known_info.as_ref());
        // A replica that was started from an append-only file looks foreign, but is about to copy our master.
        let is_ours = info.follows(&self.group.master)
            || !self.holds_foreign_data()
            || (info.is_master() && !data::is_foreign(self, lost_master));
        is_ours && !self.group.policy.spared.contains(self.address)
    }

    /// Whether it may be made a replica of the master, which replaces its data.
    pub(crate) fn may_be_overwritten(self) -> bool {
        let Some(info) = self.info() else { return false };
        // Its data is unknown until it has loaded, and a stock server would be wiped.
        let is_unread = info.loading && info.bundled.is_none();
        !is_unread
            && !data::may_belong_to_other_group(self, info)
            && !self.holds_foreign_data()
            && self.unique_writes() == UniqueWrites::No
    }

    /// Whether it is an unelected master with writes that a demotion would discard.
    pub(crate) fn unique_writes(self) -> UniqueWrites {
        unelected::unique_writes(self)
    }

    fn info(self) -> Option<&'a InstanceInfo> {
        self.server?.current_info()
    }

    fn master_info(self) -> Option<&'a InstanceInfo> {
        self.registry.get(&self.group.master)?.current_info()
    }
}
