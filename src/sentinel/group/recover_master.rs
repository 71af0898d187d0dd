//! Recovers a group whose master the log does not know and in which no server is master. This happens when
//! the sentinels lost their disks or were restored from old copies, and the master is gone or has restarted.
//! Every server stores its last epoch and peers, so the servers of the latest epoch name those that must
//! answer. One of them is treated as a restarted master, and all copies are compared as after any master
//! restart.
//!
//! Invariant: nothing happens until all of them have answered, unless an operator accepts the loss. A group
//! that was never supervised is not affected: its servers keep their roles.

use super::Work;
use crate::model::{Address, Epoch, ReplId};
use crate::sentinel::fleet::command::Command;
use crate::sentinel::fleet::command::failover_args::FailoverRequest;
use crate::sentinel::ledger::decision::Decision;
use crate::sentinel::ledger::{Ancestor, Group};
use crate::sentinel::monitor::info::{BundledRole, InstanceInfo, Role};
use crate::sentinel::monitor::instances::{Instance, PingError, Registry};
use crate::sentinel::monitor::request::Request;
use crate::sentinel::node::Sentinel;
use crate::stdx::time::Duration;

/// A server awaiting a role contacts a reachable peer within 1 s of that peer's start.
const PEER_CONTACT_WAIT: Duration = Duration::from_millis(2500);

/// The epochs that a group's servers report.
struct ReportedEpochs<'a> {
    group: &'a Group,
    registry: &'a Registry,
}

impl<'a> ReportedEpochs<'a> {
    /// Whether the log knows no master, the servers have epochs of this group, and none is master in the
    /// latest epoch.
    fn has_no_master(&self) -> bool {
        let unknown = self.group.run_id.is_none() && self.group.failover.is_none();
        unknown && self.latest() > 0 && !self.group.instances().any(|address| self.is_latest_master(address))
    }

    fn is_latest_master(&self, address: &Address) -> bool {
        self.current(address).is_some_and(|facts| {
            let latest = facts.bundled.as_ref().is_none_or(|bundled| bundled.epoch >= self.latest());
            facts.is_master() && !facts.awaiting() && latest
        })
    }

    fn latest(&self) -> Epoch {
        self.group.instances().filter_map(|address| self.epoch_of(address)).max().unwrap_or(0)
    }

    fn epoch_of(&self, address: &Address) -> Option<Epoch> {
        let bundled = self.current(address)?.bundled.as_ref()?;
        (bundled.group == self.group.name).then_some(bundled.epoch)
    }

    fn current(&self, address: &Address) -> Option<&'a InstanceInfo> {
        self.registry.get(address).and_then(Instance::current)
    }
}

impl Work<'_> {
    /// Returns whether the group must wait or an action was taken.
    pub(crate) fn recover_last_master(&mut self) -> bool {
        if !self.has_no_master() {
            return false;
        }
        let group = self.group.name.clone();
        let witnesses = self.latest_epoch_servers();
        if !self.runtime.data_loss_accepted {
            let unknown = |at: &&Address| !self.group.knows(at) && self.registry.get(at).is_none();
            if let Some(address) = witnesses.iter().find(unknown).cloned() {
                self.decisions.push(Decision::AddReplica { group, address });
                return true;
            }
        }
        let shown_at =
            |address: &Address| self.registry.get(address).map(|i| i.role_since + PEER_CONTACT_WAIT);
        if let Some(until) = self.group.instances().filter_map(shown_at).max().filter(|at| *at > self.now) {
            self.next_check = self.next_check.min(until);
            return true;
        }
        let silent = |at: &&Address| !self.answers(at);
        if !self.runtime.data_loss_accepted && witnesses.iter().any(|at| silent(&at)) {
            return false;
        }
        let Some(last) = self.last_master() else { return false };
        if last != self.group.master {
            self.decisions.push(Decision::Relocate { group, to: last });
            return true;
        }
        // Other unreachable replicas are not needed, and are rediscovered when they return.
        let away: Vec<Address> = self.group.replicas.iter().filter(silent).cloned().collect();
        if !away.is_empty() {
            let reason = "not needed to find the last master".to_owned();
            self.decisions.push(Decision::Dismiss { group, replicas: away, reason });
            return true;
        }
        let Some(master) = self.current(&last) else { return false };
        if !master.awaiting() {
            let epoch = self.group.epoch;
            // The server already has a role in its current epoch, so fencing needs a higher one.
            if self.latest_epoch() >= epoch {
                let above = self.latest_epoch();
                self.decisions.push(Decision::EpochFloor { group, above, displaced: false });
                return true;
            }
            self.send_correction(&last, Request::Fence { group, epoch });
            return true;
        }
        // The previously configured master still has a `NotMaster` error. Wait for the next probe so that the
        // error does not count against it.
        let doubted =
            |at: &Address| self.registry.get(at).is_some_and(|i| i.complaint == Some(PingError::NotMaster));
        if self.group.replicas.iter().any(doubted) {
            return true;
        }
        let all: Vec<&InstanceInfo> = self.group.instances().filter_map(|at| self.current(at)).collect();
        let (Some(run_id), Some((history, before))) = (master.run_id.clone(), newest_history(master, &all))
        else {
            return false;
        };
        let epoch = self.group.epoch;
        self.runtime.data_loss_accepted = false;
        self.decisions.push(Decision::Identity { group, epoch, run_id, history, bundled: true, before });
        true
    }

    /// Explains why no server can be promoted, and how to proceed.
    pub(crate) fn unknown_last_master_reason(&self) -> Option<String> {
        if !self.has_no_master() {
            return None;
        }
        let silent = self.latest_epoch_servers().into_iter().filter(|address| !self.answers(address));
        let silent: Vec<String> = silent.map(|address| address.to_string()).collect();
        let name = &self.group.name;
        (!silent.is_empty()).then(|| {
            format!(
                "no server of {name} is master, and {}, which may hold the most, does not answer; start it, or take the \
                 loss with `vedette failover {name} --force`",
                silent.join(" or ")
            )
        })
    }

    fn epochs(&self) -> ReportedEpochs<'_> {
        ReportedEpochs { group: self.group, registry: self.registry }
    }

    pub(crate) fn has_no_master(&self) -> bool {
        self.epochs().has_no_master()
    }

    /// Whether the server answers as master and no other server has seen a later epoch.
    pub(crate) fn is_latest_master(&self, address: &Address) -> bool {
        self.epochs().is_latest_master(address)
    }

    fn latest_epoch(&self) -> Epoch {
        self.epochs().latest()
    }

    fn epoch_of(&self, address: &Address) -> Option<Epoch> {
        self.epochs().epoch_of(address)
    }

    /// The servers of the latest epoch and the peers they name: the last master and its sync set members.
    fn latest_epoch_servers(&self) -> Vec<Address> {
        let latest = self.latest_epoch();
        let newest = |address: &&Address| self.epoch_of(address) == Some(latest);
        let mut all: Vec<Address> = self.group.instances().filter(newest).cloned().collect();
        let mut at = 0;
        while let Some(address) = all.get(at) {
            at += 1;
            let Some(facts) = self.current(address) else { continue };
            let peers = match (&facts.bundled, facts.role) {
                (Some(bundled), _) if facts.awaiting() => bundled.last_peers.clone(),
                (_, Role::Replica) => facts.master.clone().into_iter().collect(),
                _ => Vec::new(),
            };
            all.extend(peers.into_iter().filter(|peer| !all.contains(peer)).collect::<Vec<_>>());
        }
        all
    }

    /// A hung server passes this test, but is detected when it fails to freeze.
    fn answers(&self, address: &Address) -> bool {
        self.current(address).is_some_and(|facts| !facts.loading)
    }

    /// The master of the latest epoch or, failing that, the best replica or server awaiting a role.
    fn last_master(&self) -> Option<Address> {
        let fitness = |address: &&Address| {
            let facts = self.current(address)?;
            let bundled = facts.bundled.as_ref().filter(|_| !facts.loading)?;
            let was_master = bundled.last_role == Some(BundledRole::Master) || facts.is_master();
            let named = **address == self.group.master;
            Some((facts.holds_data(), bundled.epoch, was_master, facts.awaiting(), named, facts.offset))
        };
        let all = self.group.instances().filter(|address| fitness(address).is_some());
        all.max_by_key(fitness).cloned()
    }

    fn current(&self, address: &Address) -> Option<&InstanceInfo> {
        self.registry.get(address).and_then(Instance::current)
    }
}

impl Sentinel {
    /// Handles FAILOVER with FORCE in a group without a known master: unreachable servers are no longer
    /// awaited. Returns whether it applied.
    pub(crate) fn accept_data_loss(&mut self, command: &Command) -> bool {
        let Command::Failover { name, wish: FailoverRequest::Now(how) } = command else { return false };
        let group = self.ledger.group(name).filter(|_| how.force);
        let over =
            group.is_some_and(|group| ReportedEpochs { group, registry: &self.registry }.has_no_master());
        let own = self.groups.get_mut(name).filter(|_| over);
        own.map(|own| own.data_loss_accepted = true).is_some()
    }
}

/// Whether the server loaded data older than its last epoch as master. That data may be several masters old,
/// so no other server names its replication ID any more.
fn loaded_stale_data(facts: &InstanceInfo) -> bool {
    let last = facts.bundled.as_ref().and_then(|bundled| bundled.last_history.as_ref());
    last.is_some() && [&facts.history, &facts.history2].iter().all(|held| held.as_ref() != last)
}

/// The replication ID to commit, with its ancestor: the last master's if no server continued from it,
/// otherwise the latest one that no server continued from.
fn newest_history(master: &InstanceInfo, all: &[&InstanceInfo]) -> Option<(ReplId, Option<Ancestor>)> {
    let holders = || all.iter().copied().filter(|facts| facts.holds_data());
    let left = |facts: &InstanceInfo| {
        let id = &facts.history;
        id.is_none()
            || loaded_stale_data(facts)
            || holders().any(|other| other.history2 == *id && other.history != *id)
    };
    let latest =
        |facts: &&InstanceInfo| (facts.bundled.as_ref().map_or(0, |bundled| bundled.epoch), facts.offset);
    let newest = || holders().filter(|facts| !left(facts)).max_by_key(latest);
    let own = Some(master).filter(|master| master.holds_data() && !left(master));
    let first = own.or_else(newest).unwrap_or(master);
    let before = first.history2.clone().map(|history| Ancestor::new(history, first.offset2));
    Some((first.history.clone()?, before))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stdx::time::Instant;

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
