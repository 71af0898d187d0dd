//! Detects a second live process with a known node uuid, which runs on a copy of a server's directory.
//!
//! A server that has moved looks the same until the link to its old address times out. The verdict therefore
//! needs a reply from each process to a request that was sent after the other was first seen. It then lasts as
//! long as the process, so that the copy is not promoted when the original fails.

use super::ownership::Verdict;
use crate::base::model::Address;
use crate::base::model::safeguard::Safeguard;
use crate::base::stdx::time::Duration;
use crate::sentinel::ledger::Group;
use crate::sentinel::monitor::info::InstanceInfo;
use crate::sentinel::monitor::instances::{Instance, Registry};

/// Paces the INFO that a verdict waits for, because a busy server answers it with an error.
pub(super) const INFO_DELAY: Duration = Duration::from_millis(20);
/// Completes the text of `+foreign-data`.
pub(super) const REASON: &str = "it has the node uuid of another server, so it runs on a copy of that server's \
    directory; to add it, restart it with an empty directory; to move the server, stop the original and restart this one";

#[derive(Clone, Copy)]
struct Process<'a> {
    address: &'a Address,
    instance: &'a Instance,
    info: &'a InstanceInfo,
}

impl<'a> Process<'a> {
    fn at(registry: &'a Registry, address: &'a Address) -> Option<Self> {
        let instance = registry.get(address)?;
        let info =
            instance.possibly_foreign_info().filter(|info| info.node().is_some() && info.run_id.is_some())?;
        Some(Process { address, instance, info })
    }

    /// The master and the sync set members hold confirmed writes, so they are never excluded. An earlier release
    /// may have admitted several with one uuid.
    fn is_admitted(self, group: &Group) -> bool {
        let members = group.sets.iter().flat_map(|set| set.members.values());
        members.chain(&group.run_id).any(|run_id| Some(run_id) == self.info.run_id.as_ref())
    }

    fn is_known_duplicate(self, group: &Group) -> bool {
        let is_committed = group.servers.values().any(|record| record.duplicate == self.info.run_id);
        (is_committed || self.instance.ownership.was_duplicate(self.info)) && !self.is_admitted(group)
    }

    /// The process with the highest rank counts as the original.
    fn rank(self, group: &Group) -> impl Ord + use<'a> {
        let record = group.servers.get(self.address);
        let is_recorded = record.is_some_and(|record| record.node.as_deref() == self.info.node());
        let epoch = self.info.bundled.as_ref().map(|bundled| bundled.epoch);
        let is_at_master = *self.address == group.master;
        (
            self.is_admitted(group),
            is_recorded,
            epoch,
            !self.info.awaiting(),
            self.info.offset,
            is_at_master,
            self.address,
        )
    }

    fn answered_after_start_of(self, other: Process<'_>) -> bool {
        self.info.asked_at >= other.instance.ownership.first_seen(other.info)
    }

    /// The other processes with this uuid that may be the original.
    fn with_same_uuid(self, group: &'a Group, registry: &'a Registry) -> impl Iterator<Item = Process<'a>> {
        group.instances().filter_map(move |address| Process::at(registry, address)).filter(move |other| {
            other.info.node() == self.info.node()
                && other.info.run_id != self.info.run_id
                && other.instance.ownership.foreign().is_none()
                && !other.is_known_duplicate(group)
        })
    }
}

/// `None` unless the process at `address` is, or may be, a duplicate.
pub(super) fn verdict(group: &Group, registry: &Registry, address: &Address) -> Option<Verdict> {
    let process = Process::at(registry, address)?;
    if process.is_admitted(group) || !Safeguard::UniqueNode.is_enabled() {
        return None;
    }
    if process.is_known_duplicate(group) {
        return Some(Verdict::Duplicate);
    }
    let original =
        process.with_same_uuid(group, registry).find(|other| other.rank(group) > process.rank(group))?;
    let both_live = original.answered_after_start_of(process) && process.answered_after_start_of(original);
    Some(if both_live { Verdict::Duplicate } else { Verdict::Pending })
}

/// Whether a verdict waits for a newer INFO from `address`.
pub(super) fn needs_info(group: &Group, registry: &Registry, address: &Address) -> bool {
    Process::at(registry, address).is_some_and(|process| {
        process.with_same_uuid(group, registry).any(|other| !process.answered_after_start_of(other))
    })
}
