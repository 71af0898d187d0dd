//! Determines which replicas must be read before a group continues without the promotion rule, after a
//! restart of its master or of all its servers. In `safe` mode the leader waits for every server that may hold
//! more than the best copy that it has read (P15). A bundled server counts as read at any address where its
//! node id answers.

use crate::base::model::safeguard::Safeguard;
use crate::base::model::{Address, Offset};
use crate::sentinel::ledger::Group;
use crate::sentinel::monitor::frozen::FrozenReplica;
use std::collections::BTreeMap;

/// The replicas that were not read.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct UnreadReplicas {
    /// They may be the only ones with an acknowledged write.
    pub awaited: Vec<Address>,
    /// They are not waited for, but may hold more than any server that was read.
    pub given_up: Vec<Address>,
    /// Their damaged files may hold more. They keep those files through a resync, so they are not waited for.
    pub damaged: Vec<Address>,
}

impl UnreadReplicas {
    /// `master`: the state read at the master's address. `replicas`: the states read at the other addresses.
    pub fn of(
        group: &Group,
        master: Option<&FrozenReplica>,
        replicas: &BTreeMap<Address, FrozenReplica>,
    ) -> Self {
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
        for address in group.replicas.iter().filter(|address| !was_read(group, address, master, &intact)) {
            match group.absence(address).filter(|_| !group.in_open_set(address)) {
                Some(absence) if !may_hold_more(absence.up_to) => {}
                // If no other server has data, a repair of these files is better than an empty group.
                _ if best > 0 && was_read(group, address, master, replicas) => {
                    unread.damaged.push(address.clone())
                }
                // The servers that covered its writes have lost them.
                Some(absence) if absence.covered && accepts_loss => unread.given_up.push(address.clone()),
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
    // With every address read, the master has returned without its directory.
    let is_all_read = group.replicas.iter().all(|address| replicas.contains_key(address));
    (!is_all_read && !master_moved(group, replicas)).then_some(left)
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
