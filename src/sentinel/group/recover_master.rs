//! Recovers a group whose master the log does not know and in which no server is master. This happens when
//! the sentinels lost their disks or were restored from old copies, and the master is gone or has restarted.
//! Every server stores its last epoch and peers, so the servers of the latest epoch name those that must
//! answer. One of them is treated as a restarted master, and all copies are compared as after any master
//! restart.
//!
//! Invariant: nothing happens until all of them have answered, unless an operator accepts the loss. A group
//! that was never supervised is not affected: its servers keep their roles.

use super::adopt::{MasterFinder, stored_servers};
use crate::base::model::{Address, ReplId, RunId};
use crate::base::stdx::time::Duration;
use crate::sentinel::failover::unknown_master::ReportedEpochs;
use crate::sentinel::ledger::decision::Decision;
use crate::sentinel::ledger::{Absence, Ancestor, Group, ServerRecord};
use crate::sentinel::monitor::info::{BundledRole, InstanceInfo};
use crate::sentinel::monitor::instances::{PingError, Registry};
use crate::sentinel::replicas::discovery::commit_records;
use crate::sentinel::roles::{RoleSender, Wanted};
use crate::sentinel::rule::{GroupView, Output};

/// A server awaiting a role contacts a reachable peer within 1 s of that peer's start.
const PEER_CONTACT_WAIT: Duration = Duration::from_millis(2500);

impl MasterFinder {
    /// Handles a forced failover in a group without a known master: unreachable servers are no longer awaited.
    /// Returns whether it applied.
    pub(crate) fn accept_data_loss(&mut self, group: &Group, registry: &Registry) -> bool {
        let epochs = ReportedEpochs::new(group, registry);
        let applies = epochs.has_no_master() || !epochs.possible_successors().is_empty();
        self.data_loss_accepted |= applies;
        applies
    }

    /// Returns whether the group must wait or an action was taken.
    pub(super) fn recover_last_master(
        &mut self,
        view: &GroupView,
        out: &mut Output,
        roles: &mut RoleSender,
    ) -> bool {
        let epochs = ReportedEpochs::new(view.group, view.registry);
        if !epochs.has_no_master() {
            return !self.data_loss_accepted && !epochs.possible_successors().is_empty();
        }
        let group = view.group.name.clone();
        let witnesses = epochs.latest_epoch_servers();
        if !self.data_loss_accepted {
            let unknown = |at: &&Address| !view.group.knows(at) && view.registry.get(at).is_none();
            if let Some(address) = witnesses.iter().find(unknown).cloned() {
                out.propose(Decision::AddReplica { group, address });
                return true;
            }
        }
        let contact_deadline = |address: &Address| {
            let server = view.registry.get(address)?;
            let since = if server.current_info().is_some() {
                server.role_since.max(server.link_since)
            } else {
                server.role_since
            };
            Some(since + PEER_CONTACT_WAIT)
        };
        if let Some(until) =
            view.group.instances().filter_map(contact_deadline).max().filter(|at| *at > view.now)
        {
            out.check_again_at(until);
            return true;
        }
        let silent = |at: &&Address| !epochs.answers(at);
        if !self.data_loss_accepted && !epochs.missing_servers().is_empty() {
            return false;
        }
        let Some(last) = last_master(view) else { return false };
        if last != view.group.master {
            out.propose(Decision::Relocate { group, to: last });
            return true;
        }
        // Other unreachable replicas are needed only if the servers of the latest epoch may have lost writes. An
        // address that only the configuration file lists may be outdated, so it is needed only if no server has data.
        let own = view.group.instances().filter(|at| !epochs.is_unrelated_stock_master(at));
        let all: Vec<&InstanceInfo> = own.filter_map(|at| view.info(at)).collect();
        let has_data = all.iter().any(|info| info.holds_data());
        let mut unreachable_replicas: Vec<Address> =
            view.group.replicas.iter().filter(silent).cloned().collect();
        if !self.data_loss_accepted && !has_recent_copy(&witnesses, |at| view.info(at)) {
            let stored = stored_servers(view);
            unreachable_replicas.retain(|address| !stored.contains(address));
        }
        if (has_data || self.data_loss_accepted) && stop_awaiting(view, out, unreachable_replicas) {
            return true;
        }
        let Some(master) = view.info(&last) else { return false };
        if !master.awaiting() {
            let epoch = view.group.epoch;
            // The server already has a role in its current epoch, so fencing needs a higher one.
            if epochs.latest() >= epoch {
                let above = epochs.latest();
                out.propose(Decision::EpochFloor { group, above, displaced: false });
                return true;
            }
            roles.correct(view, out, &last, &Wanted::Fenced { epoch });
            return true;
        }
        // The previously configured master still has a `NotMaster` error. Wait for the next probe so that the
        // error does not count against it.
        let has_stale_error =
            |at: &Address| view.registry.get(at).is_some_and(|i| i.complaint == Some(PingError::NotMaster));
        if view.group.replicas.iter().any(has_stale_error) {
            return true;
        }
        let Some((history, before)) = newest_history(master, &all) else { return false };
        // The copies are not compared yet. With its own run ID, this server would count as the elected process.
        let (run_id, epoch) = (RunId::unknown(), view.group.epoch);
        self.data_loss_accepted = false;
        out.propose(Decision::Identity { group, epoch, run_id, history, bundled: true, before });
        true
    }
}

/// Returns whether it proposed a change. The replicas stay in the group, so that the status reports them.
fn stop_awaiting(view: &GroupView, out: &mut Output, mut replicas: Vec<Address>) -> bool {
    let absence = Some(Absence { up_to: 0, covered: true });
    replicas.retain(|address| view.group.absence(address) != absence);
    let record = ServerRecord { absence, ..ServerRecord::default() };
    let has_changed = !replicas.is_empty();
    commit_records(view, out, replicas.into_iter().map(|address| (address, record.clone())).collect());
    has_changed
}

/// Whether the last master, which is one of `witnesses`, or a member of its sync set has kept its writes. Without that
/// master's state file the members are unknown, so any replica may have confirmed a write that the others lack.
fn has_recent_copy<'a>(witnesses: &[Address], info: impl Fn(&Address) -> Option<&'a InstanceInfo>) -> bool {
    witnesses.iter().any(|address| {
        let master = info(address).and_then(InstanceInfo::supervised).filter(|it| it.is_or_was_master());
        master.is_some_and(|it| {
            it.last_peers.iter().chain([address]).any(|at| info(at).is_some_and(has_kept_writes))
        })
    })
}

/// After a crash, a server without an append-only file has only its last snapshot, which may be of any age.
fn has_kept_writes(info: &InstanceInfo) -> bool {
    info.holds_data()
        && info.bundled.as_ref().is_none_or(|server| {
            let was_saved = server.files.as_ref().is_some_and(|files| files.saved_by.is_some());
            server.last_role.is_none() || server.aof_enabled || was_saved
        })
}

/// The master of the latest epoch or, failing that, the best replica or server awaiting a role.
fn last_master(view: &GroupView) -> Option<Address> {
    let rank = |address: &&Address| {
        let info = view.info(address)?;
        let bundled = info.bundled.as_ref().filter(|_| !info.loading)?;
        let was_master = bundled.last_role == Some(BundledRole::Master) || info.is_master();
        let named = **address == view.group.master;
        Some((info.holds_data(), bundled.epoch, was_master, info.awaiting(), named, info.offset))
    };
    let all = view.group.instances().filter(|address| rank(address).is_some());
    all.max_by_key(rank).cloned()
}

/// Whether the server loaded data older than its last epoch as master. That data may be several masters old,
/// so no other server names its replication ID any more.
fn loaded_stale_data(info: &InstanceInfo) -> bool {
    let last = info.bundled.as_ref().and_then(|bundled| bundled.last_history.as_ref());
    last.is_some() && [&info.history, &info.history2].iter().all(|held| held.as_ref() != last)
}

/// The replication ID to commit, with its ancestor: the last master's if no server continued from it,
/// otherwise the latest one that no server continued from.
fn newest_history(master: &InstanceInfo, all: &[&InstanceInfo]) -> Option<(ReplId, Option<Ancestor>)> {
    let holders = || all.iter().copied().filter(|info| info.holds_data());
    let is_superseded = |info: &InstanceInfo| {
        let id = &info.history;
        id.is_none()
            || loaded_stale_data(info)
            || holders().any(|other| other.history2 == *id && other.history != *id)
    };
    let latest =
        |info: &&InstanceInfo| (info.bundled.as_ref().map_or(0, |bundled| bundled.epoch), info.offset);
    let newest = || holders().filter(|info| !is_superseded(info)).max_by_key(latest);
    let own = Some(master).filter(|master| master.holds_data() && !is_superseded(master));
    let first = own.or_else(newest).unwrap_or(master);
    let before = first.history2.clone().map(|history| Ancestor::new(history, first.offset2));
    Some((first.history.clone()?, before))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::model::Epoch;
    use crate::base::stdx::time::Instant;

    fn holds(history: &str, before: &str, epoch: Epoch, offset: u64) -> InstanceInfo {
        let text = format!(
            "role:slave\r\nmaster_replid:{history}\r\nmaster_replid2:{before}\r\nsecond_repl_offset:8\r\n\
             slave_repl_offset:{offset}\r\nvedette_role:awaiting\r\nvedette_synced:{}\r\nvedette_epoch:{epoch}\r\n",
            u8::from(offset > 0)
        );
        InstanceInfo::read(&text, Instant::ZERO, 1).unwrap()
    }

    fn newest(all: &[&InstanceInfo]) -> String {
        newest_history(all[0], all).unwrap().0.to_string()
    }

    #[test]
    fn recent_copy_needs_the_state_of_the_last_master_and_more_than_a_snapshot() {
        let server = |fields: &str| {
            let text =
                format!("role:slave vedette_role:awaiting vedette_epoch:3 {fields} ").replace(' ', "\r\n");
            InstanceInfo::read(&text, Instant::ZERO, 1).unwrap()
        };
        let (data, members) = ("slave_repl_offset:9 vedette_synced:1", "vedette_last_peers:h:2");
        for (master, replica, expected) in [
            ("vedette_epoch:0".to_owned(), data.to_owned(), false),
            ("vedette_was:master".to_owned(), data.to_owned(), false),
            (format!("vedette_was:master {members}"), data.to_owned(), true),
            (format!("vedette_was:master {members}"), format!("vedette_was:replica {data}"), false),
            (format!("vedette_was:master {data}"), String::new(), false),
            (format!("vedette_was:master {data} aof_enabled:1"), String::new(), true),
            (format!("vedette_was:master {data} vedette_saved_by:abc"), String::new(), true),
        ] {
            let servers = [server(&master), server(&replica)];
            let witnesses = [Address::new("h", 1), Address::new("h", 2)];
            let is_recent = has_recent_copy(&witnesses, |at| servers.get(usize::from(at.port) - 1));
            assert_eq!(is_recent, expected, "{master}; {replica}");
        }
    }

    #[test]
    fn newest_history_is_the_one_without_successor() {
        let (old, new, none) = (holds("a", "0", 2, 9), holds("b", "a", 3, 9), holds("c", "0", 3, 0));
        assert_eq!(newest(&[&old, &new, &none]), "b", "another server continued from the master's");
        assert_eq!(newest(&[&none, &old]), "a", "the master holds nothing");
        assert_eq!(newest(&[&none]), "c", "no server holds data");
        let ancestor = newest_history(&new, &[&new]).unwrap().1.unwrap();
        assert_eq!((ancestor.history.as_str(), ancestor.up_to), ("a", 7));
        // The last master loaded a snapshot from two masters earlier. The other servers must not sync from
        // it.
        let mut older = holds("x", "0", 3, 9);
        assert_eq!(newest(&[&older, &new]), "x", "nothing shows that it is stale");
        older.bundled.as_mut().unwrap().last_history = ReplId::parse("b");
        assert_eq!(newest(&[&older, &new]), "b");
        assert_eq!(newest(&[&older]), "x", "there is nothing else");
        // A restart from an AOF loses the previous replication ID, so the epochs decide which is later.
        let forgot = holds("b", "0", 3, 9);
        assert_eq!(newest(&[&forgot, &old]), "b");
        assert_eq!(newest(&[&none, &old, &forgot]), "b");
    }
}
