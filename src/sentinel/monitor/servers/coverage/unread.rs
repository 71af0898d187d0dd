//! Lists the replicas that may hold more than every server that was read.

use super::Evidence;
use super::identity::{swapped_master, was_read};
use crate::base::model::Address;
use crate::base::model::safeguard::Safeguard;
use crate::sentinel::ledger::Group;
use crate::sentinel::monitor::frozen::FrozenReplica;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Unread {
    /// They may have the only copy of a confirmed write.
    pub awaited: Vec<Address>,
    /// They may have more, but are not waited for.
    pub given_up: Vec<Address>,
    /// Only the unreadable part of their files may have more. They keep those files through a resync.
    pub damaged: Vec<Address>,
}

impl Unread {
    pub(super) fn of(group: &Group, evidence: &Evidence) -> Self {
        let (master, replicas, best) = (evidence.master, evidence.replicas, evidence.best_offset(group));
        let has_offsets =
            group.bundled || best > 0 || !evidence.copies().any(|copy| has_loaded_stock_log(evidence, copy));
        let accepts_loss = !group.settings.safe() || !Safeguard::AwaitBetterCopy.is_enabled();
        let mut intact = replicas.clone();
        intact.retain(|_, copy| !copy.has_damaged_files);
        let mut unread = Unread::default();
        for address in group.replicas.iter().filter(|address| !was_read(group, address, master, &intact)) {
            let is_damaged = was_read(group, address, master, replicas);
            let list = match group.absence(address).filter(|_| !group.in_open_set(address)) {
                Some(absence) if absence.up_to <= best || !has_offsets => continue,
                _ if is_damaged
                    && best > 0
                    && (accepts_loss || !is_worth_repair(group, evidence, address)) =>
                {
                    &mut unread.damaged
                }
                // The servers that covered its writes have lost them.
                Some(absence) if absence.covered && accepts_loss => &mut unread.given_up,
                // `mode: available` waits for no server beyond down-after.
                _ if !group.settings.safe()
                    && (group.down.contains(address) || replicas.contains_key(address)) =>
                {
                    &mut unread.given_up
                }
                // A stock server cannot be recognised at its new address, and its master serves what it loaded.
                _ if !group.bundled && master.is_some_and(has_loaded_data) && group.is_replaced(address) => {
                    &mut unread.given_up
                }
                _ => &mut unread.awaited,
            };
            list.push(address.clone());
        }
        if !accepts_loss {
            unread.awaited.extend(swapped_master(group, master, replicas).cloned());
            let with_more = evidence.misplaced.iter().filter(|(_, offset)| *offset > best);
            unread.awaited.extend(with_more.map(|(address, _)| address.clone()));
        }
        unread
    }

    /// The text of `+data-loss-risk` for proceeding now.
    pub(crate) fn risk(&self) -> Option<String> {
        let some: Vec<String> =
            self.awaited.iter().chain(&self.given_up).take(4).map(Address::to_string).collect();
        let absent =
            (!some.is_empty()).then(|| format!("{} did not answer and may have more", some.join(", ")));
        let damaged =
            self.damaged.iter().take(4).map(|at| format!("the damaged files of {at} may have more"));
        absent.into_iter().chain(damaged).reduce(|first, second| format!("{first}; {second}"))
    }
}

/// Whether the intact part of a server's files has more than the best copy, or a member's files may be repaired by
/// hand while the best copy is known to be stale.
fn is_worth_repair(group: &Group, evidence: &Evidence, address: &Address) -> bool {
    let repairable = evidence.replicas.values().filter_map(|copy| copy.files.repairable.as_ref());
    let recoverable = repairable.filter_map(|(history, offset)| group.share(history, *offset)).max();
    let members = evidence.replicas.iter().filter(|(at, _)| group.in_open_set(at)).map(|(_, copy)| copy);
    let has_recent_copy = evidence.master.into_iter().chain(members).any(|copy| copy.holds(group) > Some(0));
    recoverable > Some(evidence.best_offset(group)) || (group.in_open_set(address) && !has_recent_copy)
}

fn has_loaded_data(copy: &FrozenReplica) -> bool {
    copy.keys > 0 && !copy.began_empty
}

/// A stock server that loaded an append-only file has its data and no offset to compare. A previous replication ID
/// shows that it loaded a snapshot instead, which may be old.
pub(crate) fn has_loaded_stock_log(evidence: &Evidence, copy: &FrozenReplica) -> bool {
    let has_copied_empty_server =
        evidence.copies().any(|other| other.began_empty && other.history == copy.history);
    has_loaded_data(copy) && copy.forgets_history && copy.history2.is_none() && !has_copied_empty_server
}
