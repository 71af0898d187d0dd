//! Answers whether a server that was not read can hold a confirmed write that those read lack, after a restart of the
//! master or of all servers. In `safe` mode the leader waits for such servers (P15), and for no others (P11). A bundled
//! server counts as read at any address where its node id answers.

use crate::base::model::safeguard::Safeguard;
use crate::base::model::{Address, Durability, Offset, RunId};
use crate::sentinel::ledger::{Group, Rule};
use crate::sentinel::monitor::frozen::FrozenReplica;
use std::collections::BTreeMap;

/// The replicas that were not read.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct UnreadReplicas {
    /// They may be the only ones with an acknowledged write.
    pub awaited: Vec<Address>,
    /// They are not waited for, but may hold more than any server that was read.
    pub given_up: Vec<Address>,
    /// Their damaged files may hold more. They keep those files through a resync, and are not waited for.
    pub damaged: Vec<Address>,
}

impl UnreadReplicas {
    /// `master`: the state read at the master's address. `replicas`: the states read at the other addresses.
    pub fn of(
        group: &Group,
        master: Option<&FrozenReplica>,
        replicas: &BTreeMap<Address, FrozenReplica>,
    ) -> Self {
        // What damaged one server's files may also have shortened another's.
        let are_disks_trusted =
            group.has_writes_on_disk() && !replicas.values().any(|copy| copy.has_damaged_files);
        if are_disks_trusted && disks_hold_every_write(group, master, replicas, has_fsynced_writes_of) {
            return UnreadReplicas::default();
        }
        let copies = || master.into_iter().chain(replicas.values());
        let best = copies().filter_map(|copy| copy.holds(group)).max().unwrap_or(0);
        let has_loaded_data = |copy: &FrozenReplica| copy.keys > 0 && !copy.began_empty;
        // A stock server that loaded an append-only file has its data and no offset to compare. A previous
        // replication ID shows that it loaded a snapshot instead, which may be old.
        let has_loaded_log = |copy: &FrozenReplica| {
            let has_copied_empty_server =
                copies().any(|other| other.began_empty && other.history == copy.history);
            has_loaded_data(copy)
                && copy.forgets_history
                && copy.history2.is_none()
                && !has_copied_empty_server
        };
        let incomparable = !group.bundled && best == 0 && copies().any(has_loaded_log);
        let may_hold_more = |up_to: Offset| best < up_to && !incomparable;
        let loaded_data = master.is_some_and(has_loaded_data);
        let accepts_loss = !group.settings.safe() || !Safeguard::AwaitBetterCopy.is_enabled();
        let mut unread = UnreadReplicas::default();
        let mut intact = replicas.clone();
        intact.retain(|_, copy| !copy.has_damaged_files);
        let members = intact.iter().filter(|(address, _)| group.in_open_set(address)).map(|(_, copy)| copy);
        let has_recent_copy = master.into_iter().chain(members).any(|copy| copy.holds(group) > Some(0));
        // A repair of a member's files is better than an empty group, or one that is known to be stale.
        let awaits_repair = |address: &Address| {
            best == 0 || (group.in_open_set(address) && !has_recent_copy && !accepts_loss)
        };
        for address in group.replicas.iter().filter(|address| !was_read(group, address, master, &intact)) {
            match group.absence(address).filter(|_| !group.in_open_set(address)) {
                Some(absence) if !may_hold_more(absence.up_to) => {}
                _ if !awaits_repair(address) && was_read(group, address, master, replicas) => {
                    unread.damaged.push(address.clone())
                }
                // The servers that covered its writes have lost them.
                Some(absence) if absence.covered && accepts_loss => unread.given_up.push(address.clone()),
                // `mode: available` waits for no server beyond down-after.
                _ if !group.settings.safe()
                    && (group.down.contains(address) || replicas.contains_key(address)) =>
                {
                    unread.given_up.push(address.clone())
                }
                // A stock server cannot be recognised at its new address, and its master serves what it loaded.
                _ if !group.bundled && loaded_data && group.is_replaced(address) => {
                    unread.given_up.push(address.clone())
                }
                _ => unread.awaited.push(address.clone()),
            }
        }
        if !accepts_loss {
            unread.awaited.extend(swapped_master(group, master, replicas).cloned());
        }
        unread
    }

    /// The text of `+data-loss-risk` for proceeding now.
    pub fn risk(&self) -> Option<String> {
        let some: Vec<String> =
            self.awaited.iter().chain(&self.given_up).take(4).map(Address::to_string).collect();
        let absent =
            (!some.is_empty()).then(|| format!("{} did not answer and may have more", some.join(", ")));
        let damaged =
            self.damaged.iter().take(4).map(|at| format!("the damaged files of {at} may have more"));
        absent.into_iter().chain(damaged).reduce(|first, second| format!("{first}; {second}"))
    }
}

/// Whether the servers that were read certainly hold every write that a synchronous group acknowledged. The best of
/// them can then take over without a data loss risk. `master` is the state of the restarted master, if it was read.
pub(crate) fn hold_every_acknowledged_write(
    group: &Group,
    master: Option<&FrozenReplica>,
    replicas: &BTreeMap<Address, FrozenReplica>,
) -> bool {
    let holders = replicas.iter().filter(|(_, copy)| copy.holds(group).is_some());
    let processes = holders.map(|(address, copy)| (address.clone(), copy.run_id.clone())).collect();
    match group.certain_durability() {
        Durability::Async => false,
        _ if group.promotion_rule(&processes) == Rule::Met => true,
        Durability::Sync => false,
        // Until the fsync of the sync set is committed, an inherited write may be on any disk.
        Durability::SyncDisk => {
            let unread = UnreadReplicas::of(group, master, replicas);
            unread.awaited.is_empty()
                && unread.damaged.is_empty()
                && disks_hold_every_write(group, master, replicas, has_directory_of)
        }
    }
}

/// Whether a copy comes from the disk of the process with this address and run ID.
type DiskTest = fn(&Group, &Address, &RunId, &FrozenReplica) -> bool;

/// In `sync-disk`, a write is on the disks of the master and of the sync quorum before it is acknowledged.
fn disks_hold_every_write(
    group: &Group,
    master: Option<&FrozenReplica>,
    replicas: &BTreeMap<Address, FrozenReplica>,
    has_disk_of: DiskTest,
) -> bool {
    let copies = || master.into_iter().chain(replicas.values());
    let is_usable = |copy: &FrozenReplica| copy.durability_limit.is_none() && copy.holds(group).is_some();
    let was_read = |address: &Address, run_id: &RunId| {
        copies().any(|copy| is_usable(copy) && has_disk_of(group, address, run_id, copy))
    };
    let members = || group.sets.iter().flat_map(|set| &set.members);
    let read = members().filter(|(at, run_id)| was_read(at, run_id));
    let read: BTreeMap<Address, RunId> = read.map(|(at, run_id)| (at.clone(), run_id.clone())).collect();
    // Nothing in a disk shows that it is an old copy, but a member then has more. The quorum needs a member anyway.
    let can_compare = !read.is_empty()
        || group.replicas.iter().all(|at| replicas.contains_key(at))
        || members().next().is_none();
    (can_compare && group.run_id.as_ref().is_some_and(|run_id| was_read(&group.master, run_id)))
        || group.promotion_rule(&read) == Rule::Met
}

/// Whether these replicas have every acknowledged write on their disks, although some have restarted.
pub(super) fn members_prove_by_disk(group: &Group, replicas: &BTreeMap<Address, FrozenReplica>) -> bool {
    group.has_writes_on_disk() && disks_hold_every_write(group, None, replicas, has_fsynced_writes_of)
}

/// A disk is trusted to keep what it has synced. The server reports whether its files were repaired or replaced.
fn has_fsynced_writes_of(_: &Group, _: &Address, run_id: &RunId, copy: &FrozenReplica) -> bool {
    copy.run_id == *run_id || copy.log_written_by.as_ref() == Some(run_id)
}

/// Weaker, but all that an older server reports. It suffices once every server was read and the best is chosen.
fn has_directory_of(group: &Group, address: &Address, _: &RunId, copy: &FrozenReplica) -> bool {
    node_of(group, address).is_some_and(|node| copy.node.as_deref() == Some(node))
}

/// Whether the committed master, a bundled server, was restarted at the address of one of these replicas.
pub(crate) fn master_moved(group: &Group, replicas: &BTreeMap<Address, FrozenReplica>) -> bool {
    let node = node_of(group, &group.master);
    node.is_some() && replicas.values().any(|copy| copy.node.as_deref() == node)
}

/// If a replica has taken the master's address and the master was not read elsewhere, the address that the replica left.
fn swapped_master<'a>(
    group: &'a Group,
    master: Option<&FrozenReplica>,
    replicas: &BTreeMap<Address, FrozenReplica>,
) -> Option<&'a Address> {
    let node = master?.node.as_deref()?;
    let left = group.replicas.iter().find(|address| node_of(group, address) == Some(node))?;
    // If every address was read and one has no data, the master has returned there without its directory. Otherwise it
    // may be at an address that has left the group.
    let has_lost_directory = group.replicas.iter().all(|address| replicas.contains_key(address))
        && replicas.values().any(|copy| copy.holds(group).is_none());
    (!has_lost_directory && !master_moved(group, replicas)).then_some(left)
}

fn was_read(
    group: &Group,
    address: &Address,
    master: Option<&FrozenReplica>,
    replicas: &BTreeMap<Address, FrozenReplica>,
) -> bool {
    let mut members = group.sets.iter().filter_map(|set| set.members.get(address));
    if members.any(|member| replicas.values().any(|copy| copy.run_id == *member)) {
        return true;
    }
    let Some(node) = node_of(group, address) else { return replicas.contains_key(address) };
    if master.into_iter().chain(replicas.values()).any(|copy| copy.node.as_deref() == Some(node)) {
        return true;
    }
    // A new node at the address means that the directory is lost. Another of our nodes means that addresses were swapped.
    let is_ours = |node: &str| group.servers.values().any(|record| record.node.as_deref() == Some(node));
    replicas.get(address).is_some_and(|copy| !copy.node.as_deref().is_some_and(is_ours))
}

/// The node that was committed for this address, unless the record is out of date or a copied directory shares it.
pub(crate) fn node_of<'a>(group: &'a Group, address: &Address) -> Option<&'a str> {
    let record = group.servers.get(address)?;
    let committed = match *address == group.master {
        true => group.run_id.as_ref(),
        false => group.sets.iter().rev().find_map(|set| set.members.get(address)),
    };
    let current = committed.is_none() || committed == record.run_id.as_ref();
    let shared = group.servers.iter().any(|(other, theirs)| {
        other != address && theirs.node == record.node && (*other == group.master || group.in_open_set(other))
    });
    record.node.as_deref().filter(|_| current && !shared)
}
