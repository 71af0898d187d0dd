//! The rule for waiting: can a server that was not read hold a confirmed write that those read lack? In `safe` mode
//! the leader waits for such servers (P15), and for no others (P11). Failovers, restarts, previews and loss reports
//! all get the answer from [`assess`].
//!
//! A confirmed write reached the master's process and a sync quorum of replica processes. The writes of the master, or
//! of one process from every possible quorum, therefore include all confirmed writes. Without such a proof, any server
//! may have the last copy, unless the ledger or the server bounds its offset.

pub(crate) mod acknowledgers;
mod identity;
#[cfg(test)]
mod tests;
mod unread;

use crate::base::model::{Address, Durability, Offset, RunId};
use crate::sentinel::ledger::{Group, Rule};
use crate::sentinel::monitor::frozen::FrozenReplica;
use crate::sentinel::monitor::instances::{Instance, Registry};
use std::collections::BTreeMap;
pub(crate) use unread::{Unread, has_loaded_stock_log};

pub(crate) type Copies = BTreeMap<Address, FrozenReplica>;

/// What was read from the servers of a group.
pub(crate) struct Evidence<'a> {
    /// The server at the master's address, if it has stopped taking writes.
    pub master: Option<&'a FrozenReplica>,
    /// A new process of this group answers at the master's address, even if it cannot be read yet.
    pub has_master_returned: bool,
    pub replicas: &'a Copies,
    /// Addresses that answer, but at which no replica of this group can acknowledge a write.
    pub inactive: Vec<&'a Address>,
    /// Unrecorded servers with this group's data at the addresses of other groups, and the offsets that they hold.
    pub misplaced: Vec<(Address, Offset)>,
    /// The replicas are not frozen yet. One in a full sync still counts, because the freeze may leave it its old data.
    pub is_preview: bool,
}

impl<'a> Evidence<'a> {
    pub(crate) fn new(
        group: &'a Group,
        registry: &Registry,
        master: Option<&'a FrozenReplica>,
        replicas: &'a Copies,
    ) -> Self {
        let is_inactive = |server: &Instance| {
            server.loads() || server.ownership.is_alias() || server.ownership.foreign().is_some()
        };
        let inactive = group.replicas.iter().filter(|at| registry.get(at).is_some_and(is_inactive)).collect();
        let has_master_returned =
            registry.get(&group.master).filter(|server| server.up()).is_some_and(|server| {
                server.loads() || server.current_info().is_some_and(|info| info.run_id != group.run_id)
            });
        // This reads the whole fleet, and matters only if a restarted master may be kept.
        let misplaced = master.map(|_| identity::misplaced_copies(group, registry)).unwrap_or_default();
        Evidence { master, has_master_returned, replicas, inactive, misplaced, is_preview: false }
    }

    fn copies(&self) -> impl Iterator<Item = &FrozenReplica> {
        self.master.into_iter().chain(self.replicas.values())
    }

    fn best_offset(&self, group: &Group) -> Offset {
        self.copies().filter_map(|copy| copy.holds(group)).max().unwrap_or(0)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Coverage {
    /// Whether the replicas alone hold every confirmed write. Otherwise the master must be read too.
    pub rule: Rule,
    /// The replicas that may hold more than the best copy. Empty if that copy has every confirmed write.
    pub unread: Unread,
    /// The master was read at the address of a replica.
    pub has_master_moved: bool,
    /// The best copy has every acknowledged write, whether confirmed or not.
    pub is_lossless: bool,
}

impl Coverage {
    pub(crate) fn awaits_replicas(&self) -> bool {
        !self.unread.awaited.is_empty()
    }
}

pub(crate) fn assess(group: &Group, evidence: &Evidence) -> Coverage {
    assess_former_sets(group, evidence).unwrap_or_else(|| assess_open_sets(group, evidence))
}

/// The proof for a master that is lost while its sync set is empty. One that has restarted is read instead, because it
/// may have many unconfirmed writes.
fn assess_former_sets(group: &Group, evidence: &Evidence) -> Option<Coverage> {
    let former =
        group.needed_former_sets().filter(|_| evidence.master.is_none() && !evidence.has_master_returned)?;
    let former = Group { sets: former.sets.clone(), ..group.clone() };
    // A stock master counts every replica for `WAIT`, even while the sync set is empty.
    let has_later_writes = acknowledgers::cover_non_members(group, evidence, |_| true) == Rule::Met;
    Some(assess_open_sets(&former, evidence))
        .filter(|coverage| coverage.rule == Rule::Met && has_later_writes)
}

fn assess_open_sets(group: &Group, evidence: &Evidence) -> Coverage {
    let unread = Unread::of(group, evidence);
    let was_read = |run_id: &RunId| {
        evidence.replicas.values().any(|copy| {
            // An unread replica may have what an overwritten one has lost.
            let is_intact = unread.awaited.is_empty() || !acknowledgers::was_overwritten(group, copy);
            is_intact
                && (has_writes_of(group, run_id, copy) || (evidence.is_preview && copy.run_id == *run_id))
        })
    };
    let answers = |address: &Address| {
        evidence.replicas.get(address).is_some_and(|copy| evidence.is_preview || copy.holds(group).is_some())
    };
    let rule = match group.count_members(|_, run_id| was_read(run_id), answers) {
        Rule::Met => acknowledgers::cover_non_members(group, evidence, was_read),
        unmet => unmet,
    };
    // Nothing in a disk shows that it is an old copy, but a replica may then have more. The quorum needs one anyway.
    let can_compare_disks = evidence.replicas.values().any(|copy| copy.holds(group).is_some())
        || group.replicas.iter().all(|at| evidence.replicas.contains_key(at))
        || group.sets.iter().all(|set| set.members.is_empty());
    let has_master = group.run_id.as_ref().is_some_and(|run_id| {
        evidence.copies().any(|copy| {
            has_saved_writes_of(group, run_id, copy)
                || (can_compare_disks && has_fsynced_writes_of(group, run_id, copy))
        })
    });
    let is_lossless = has_master
        || (rule == Rule::Met && !group.certain_durability().is_async())
        || (unread.awaited.is_empty()
            && unread.damaged.is_empty()
            && has_enough_directories(group, evidence));
    Coverage {
        unread: if has_master || rule == Rule::Met { Unread::default() } else { unread },
        rule,
        has_master_moved: identity::master_moved(group, evidence.replicas),
        is_lossless,
    }
}

/// Whether this copy is what the committed master saved at a clean shutdown.
pub(crate) fn is_saved_master(group: &Group, copy: &FrozenReplica) -> bool {
    group.run_id.as_ref().is_some_and(|run_id| has_saved_writes_of(group, run_id, copy))
}

/// Whether the copy has every write that this process has confirmed.
fn has_writes_of(group: &Group, run_id: &RunId, copy: &FrozenReplica) -> bool {
    let has_data = || copy.holds(group).is_some() || copy.recency_before_restart(group).is_some();
    (copy.run_id == *run_id && has_data())
        || has_saved_writes_of(group, run_id, copy)
        || has_fsynced_writes_of(group, run_id, copy)
}

/// After `vedette recover`, the group may have continued without this process, unknown to the ledger.
fn has_saved_writes_of(group: &Group, run_id: &RunId, copy: &FrozenReplica) -> bool {
    copy.files.saved_by.as_ref() == Some(run_id)
        && copy.holds(group).is_some()
        && !group.has_recovered_sync_set()
}

/// A disk is trusted to keep what it has synced. The server reports whether its files were repaired or replaced.
fn has_fsynced_writes_of(group: &Group, run_id: &RunId, copy: &FrozenReplica) -> bool {
    group.has_writes_on_disk()
        && has_log(group, copy)
        && (copy.run_id == *run_id || copy.files.log_written_by.as_ref() == Some(run_id))
}

fn has_log(group: &Group, copy: &FrozenReplica) -> bool {
    copy.durability_limit.is_none() && copy.holds(group).is_some()
}

/// Whether a `sync-disk` group still has the directory of its master, or of enough members. That is all the evidence
/// until fsyncs are recorded. It ends no wait, but once every server was read it shows that nothing is lost.
fn has_enough_directories(group: &Group, evidence: &Evidence) -> bool {
    let has_directory = |address: &Address| {
        let node = identity::node_of(group, address);
        node.is_some() && evidence.copies().any(|copy| has_log(group, copy) && copy.node.as_deref() == node)
    };
    group.certain_durability() == Durability::SyncDisk
        && !group.has_writes_on_disk()
        && (has_directory(&group.master)
            || group.count_members(|at, _| has_directory(at), |_| false) == Rule::Met)
}
