//! Recognizes a group whose master the ledger does not know, and explains why no failover can help it.
//! `group::adopt` and `group::recover_master` find the master of such a group.

use crate::base::model::remedy::{Action, Finding, Step};
use crate::base::model::{Address, Epoch};
use crate::sentinel::ledger::Group;
use crate::sentinel::monitor::info::{Bundled, BundledRole, InstanceInfo, Role};
use crate::sentinel::monitor::instances::{Instance, Registry};
use crate::sentinel::monitor::probe::configured_master_is_replica;

/// The epochs that a group's servers report.
pub(crate) struct ReportedEpochs<'a> {
    group: &'a Group,
    registry: &'a Registry,
}

impl<'a> ReportedEpochs<'a> {
    pub(crate) fn new(group: &'a Group, registry: &'a Registry) -> Self {
        ReportedEpochs { group, registry }
    }

    /// Whether the log knows no master, the servers have epochs of this group, and none is master in the
    /// latest epoch.
    pub(crate) fn has_no_master(&self) -> bool {
        let unknown = self.group.run_id.is_none() && self.group.failover.is_none();
        unknown && self.latest() > 0 && !self.group.instances().any(|address| self.is_latest_master(address))
    }

    /// Whether the server answers as master and no other server has seen a later epoch.
    pub(crate) fn is_latest_master(&self, address: &Address) -> bool {
        self.current(address).is_some_and(|info| {
            let latest = info.bundled.as_ref().is_none_or(|bundled| bundled.epoch >= self.latest());
            info.is_master() && !info.awaiting() && latest && !self.is_unrelated_stock_master(address)
        })
    }

    /// Whether a stock master has taken an address of a group whose servers have epochs. It has no epoch itself, so only
    /// the configuration and the other servers can show that it belongs to the group.
    pub(crate) fn is_unrelated_stock_master(&self, address: &Address) -> bool {
        let stock = self.current(address).filter(|info| info.bundled.is_none() && info.is_master());
        let Some(stock) = stock else { return false };
        let mut others = self.group.instances().filter(|at| *at != address).filter_map(|at| self.current(at));
        *address != self.group.master
            && self.latest() > 0
            && !others.any(|other| has_replicated_with(other, address, stock))
    }

    /// The unreachable members that earlier sentinels may have promoted in place of the configured master. A master
    /// that has a lease, or a sync set member that follows it, has not been replaced.
    pub(crate) fn possible_successors(&self) -> Vec<&'a Address> {
        let master = &self.group.master;
        if self.group.run_id.is_some() || !self.group.settings.safe() || !self.is_latest_master(master) {
            return Vec::new();
        }
        let without_lease =
            self.current(master).and_then(InstanceInfo::supervised).filter(|bundled| !bundled.has_lease);
        let members = || without_lease.into_iter().flat_map(|bundled| &bundled.sync_set);
        if members().filter_map(|member| self.current(member)).any(|info| info.follows(master)) {
            return Vec::new();
        }
        members().filter(|member| self.group.knows(member) && self.current(member).is_none()).collect()
    }

    pub(crate) fn latest(&self) -> Epoch {
        self.group.instances().filter_map(|address| self.epoch_of(address)).max().unwrap_or(0)
    }

    /// The servers of the latest epoch and the peers they name: the last master and its sync set members.
    pub(crate) fn latest_epoch_servers(&self) -> Vec<Address> {
        let latest = self.latest();
        let newest = |address: &&Address| self.epoch_of(address) == Some(latest);
        let mut all: Vec<Address> = self.group.instances().filter(newest).cloned().collect();
        let mut at = 0;
        while let Some(address) = all.get(at) {
            at += 1;
            let Some(info) = self.current(address) else { continue };
            let peers = match (&info.bundled, info.role) {
                (Some(bundled), _) if info.awaiting() => bundled.last_peers.clone(),
                (_, Role::Replica) => info.master.clone().into_iter().collect(),
                _ => Vec::new(),
            };
            all.extend(peers.into_iter().filter(|peer| !all.contains(peer)).collect::<Vec<_>>());
        }
        all
    }

    /// Describes the servers that may have the most data and do not answer.
    pub(crate) fn missing_servers(&self) -> Vec<String> {
        let answering = self.group.instances().filter(|address| self.answers(address));
        let answering: Vec<&Bundled> =
            answering.filter_map(|at| self.current(at)?.bundled.as_ref()).collect();
        let restored = answering.iter().map(|server| server.restored_servers).max().unwrap_or(0);
        // Restored servers know how many peers they had, but not where those are now.
        let mut needed = self.latest_epoch_servers();
        if restored > 0 || self.group.instances().any(|address| self.has_address_of_its_master(address)) {
            needed.retain(|address| !self.group.knows(address));
            needed.extend(self.group.instances().cloned());
        }
        let silent: Vec<String> =
            needed.iter().filter(|at| !self.answers(at)).map(Address::to_string).collect();
        if restored == 0 || !silent.is_empty() {
            return silent;
        }
        let mut latest = answering.iter().filter(|server| server.epoch == self.latest());
        if latest.all(|server| server.last_role == Some(BundledRole::Replica)) {
            vec!["the server that was master at the snapshot".to_owned()]
        } else if answering.len() < restored {
            vec![format!("one of the {restored} servers in the snapshot")]
        } else {
            Vec::new()
        }
    }

    /// Whether a former replica answers at the address that it followed. Its master may be at any other address.
    fn has_address_of_its_master(&self, address: &Address) -> bool {
        self.current(address).and_then(|info| info.bundled.as_ref()).is_some_and(|server| {
            server.last_role == Some(BundledRole::Replica) && server.last_peers.first() == Some(address)
        })
    }

    /// Whether the server has current INFO and is not loading. A hung server passes this check, but is
    /// detected when it fails to freeze.
    pub(crate) fn answers(&self, address: &Address) -> bool {
        self.current(address).is_some_and(|info| !info.loading)
    }

    /// While the configured master could be adopted, a replica that has stopped answering counts with its last epoch.
    fn epoch_of(&self, address: &Address) -> Option<Epoch> {
        let may_adopt = self.current(&self.group.master).is_some();
        let replica = self.registry.get(address).filter(|it| may_adopt && it.ownership.is_ours());
        let bundled =
            self.current(address).or_else(|| replica?.last_known_info.as_ref())?.bundled.as_ref()?;
        (bundled.group == self.group.name).then_some(bundled.epoch)
    }

    fn current(&self, address: &Address) -> Option<&'a InstanceInfo> {
        self.registry.get(address).and_then(Instance::current_info)
    }
}

/// Whether `server` has been the master or a replica of `peer`, which answers at `address`, or has the same data.
fn has_replicated_with(server: &InstanceInfo, address: &Address, peer: &InstanceInfo) -> bool {
    let bundled = server.bundled.as_ref();
    let last_id = bundled.and_then(|bundled| bundled.last_history.as_ref());
    let mut ids = server.history.iter().chain(&server.history2).chain(last_id);
    server.follows(address)
        || bundled.is_some_and(|bundled| bundled.last_peers.contains(address))
        || ids.any(|id| peer.history.iter().chain(&peer.history2).any(|other| other == id))
}

/// Why no replica can replace a master that was never seen in that role.
pub(super) fn refusal(group: &Group, registry: &Registry) -> Option<Finding> {
    let (name, master) = (&group.name, &group.master);
    let unknown = group.run_id.is_none() && !group.replicas.is_empty();
    let never_seen = || {
        let evidence = format!(
            "{master} was never seen as the master of {name}, so it is unknown what data its replicas should have"
        );
        let step = Step::new(Action::Configure, "Make one of them master (REPLICAOF NO ONE), then run")
            .template(&["group", "remove", name])
            .then(" and")
            .template(&["group", "add", name, "HOST:PORT"])
            .then(" with its address");
        Finding::new(evidence).about([master]).step(step)
    };
    uncertain_master(group, registry)
        .or_else(|| configured_replica(group, registry))
        .or_else(|| unknown.then(never_seen))
}

/// A server that does not answer may be the last master.
pub(crate) fn uncertain_master(group: &Group, registry: &Registry) -> Option<Finding> {
    let (name, master) = (&group.name, &group.master);
    let epochs = ReportedEpochs::new(group, registry);
    let finding = if epochs.has_no_master() {
        let silent = Some(epochs.missing_servers()).filter(|silent| !silent.is_empty())?.join(" or ");
        let servers = epochs.latest_epoch_servers();
        Finding::new(format!(
            "no server of {name} is master, and {silent}, which may have the most data, does not answer"
        ))
        .about(servers.iter().filter(|server| !epochs.answers(server)))
    } else {
        let member = *epochs.possible_successors().first()?;
        Finding::new(format!(
            "{member} does not answer, and earlier sentinels may have promoted it in place of {master}"
        ))
        .about([member])
    };
    let force = Step::force("If it is gone for good, take the loss with", name, None);
    Some(finding.step(Step::new(Action::Start, "Start it")).step(force))
}

/// The configured master reports the replica role.
pub(crate) fn configured_replica(group: &Group, registry: &Registry) -> Option<Finding> {
    if ReportedEpochs::new(group, registry).has_no_master() {
        return None;
    }
    let info = registry
        .get(&group.master)
        .filter(|i| configured_master_is_replica(group, i))
        .and_then(Instance::current_info)?;
    let (name, master, quorum) = (&group.name, &group.master, group.settings.quorum);
    let followed = info.master.as_ref().filter(|_| !info.is_frozen());
    let (role, step) = match followed {
        None if info.is_frozen() => (
            "with no master, as after its restart, and these sentinels do not know its data".to_owned(),
            Step::new(Action::Promote, "Unless another server has newer data, run REPLICAOF NO ONE on it")
                .on([master]),
        ),
        Some(other) => (
            format!("of {other}"),
            Step::new(Action::AddAgain, "If that is the master, run")
                .command(&["group", "remove", name])
                .then(", then")
                .command(&["group", "add", name, &other.to_string(), "--quorum", &quorum.to_string()])
                .on([other]),
        ),
        None => (
            "with no master".to_owned(),
            Step::new(Action::Promote, "Run REPLICAOF NO ONE on it to make it the master").on([master]),
        ),
    };
    let evidence = format!("{master} should be the master of {name} and is a replica {role}");
    Some(Finding::new(evidence).about([master].into_iter().chain(followed)).step(step))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::stdx::time::Instant;
    use crate::sentinel::ledger::settings::group::Settings;
    use crate::sentinel::monitor::instances::Link;
    use crate::sentinel::rule::fixture::at;

    const RESTARTED: &str = "role:slave vedette_role:awaiting vedette_group:m vedette_epoch:3";

    /// A group with these servers on ports 1 and 2.
    fn read(configured: u16, servers: [&str; 2]) -> (Group, Registry) {
        let mut group = Group::new("m", &at(configured), &Settings::with_quorum(1), 1);
        group.replicas.insert(at(3 - configured));
        let mut registry = Registry::default();
        for (port, fields) in (1..).zip(servers) {
            let facts = InstanceInfo::read(&format!("{fields} ").replace(' ', "\r\n"), Instant::ZERO, 0);
            assert!(facts.is_some(), "{fields}");
            registry.insert(
                at(port),
                Instance { link: Link::Up, last_known_info: facts, ..Instance::new("m", Instant::ZERO) },
            );
        }
        (group, registry)
    }

    /// Whether a group of this server and a stock master has no master.
    fn has_no_master(configured: u16, server: &str) -> bool {
        let (group, registry) = read(configured, [server, "role:master master_replid:b master_replid2:c"]);
        ReportedEpochs::new(&group, &registry).has_no_master()
    }

    #[test]
    fn the_address_that_a_frozen_server_follows_is_never_offered_as_its_master() {
        let (group, registry) = read(1, ["role:slave master_host:127.0.0.1 master_port:1", "role:slave"]);
        let finding = configured_replica(&group, &registry).unwrap();
        assert_eq!((finding.steps[0].action, &finding.servers), (Action::Promote, &vec![at(1)]));
    }

    #[test]
    fn stock_replica_of_a_lost_master_belongs_to_the_group() {
        let (group, registry) =
            read(1, [RESTARTED, "role:slave master_host:h master_port:3 master_replid:b"]);
        assert!(!ReportedEpochs::new(&group, &registry).is_unrelated_stock_master(&at(2)));
    }

    #[test]
    fn stock_master_counts_only_if_it_is_configured_or_has_replicated_with_a_server() {
        assert!(has_no_master(1, &format!("{RESTARTED} master_replid:a vedette_servers:h:2")));
        assert!(!has_no_master(2, &format!("{RESTARTED} master_replid:a")));
        for link in ["vedette_last_peers:h:2", "master_replid:b", "master_replid:c", "vedette_last_history:c"]
        {
            assert!(!has_no_master(1, &format!("{RESTARTED} {link}")), "{link}");
        }
        let follower =
            "role:slave vedette_role:replica vedette_group:m vedette_epoch:3 master_host:h master_port:2";
        assert!(!has_no_master(1, follower));
    }
}
