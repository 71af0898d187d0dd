//! I50 (P11): a group does not wait for an operator if the reachable servers provably hold every confirmed write.
//!
//! The proofs use the true state of processes, disks and links. The committed log only says what the masters were sent,
//! what an operator has paused, and whether an absent master had loaded changed files. No verdict or refusal of a
//! sentinel is read.
//!
//! A lost majority can leave a master without writes until the majority returns: in a switchover after the master was
//! fenced, because the switch may have been committed, and while stock replicas are frozen for a held failover.

use crate::simulation::SECOND;
use crate::simulation::adapter;
use crate::simulation::cluster::group_name;
use crate::simulation::combined::health::STALL_GRACE_US;
use crate::simulation::combined::{Count, Proof};
use crate::simulation::schedule::{Fault, Kind};
use crate::simulation::values::Values;
use crate::simulation::world::cluster::convergence::follows;
use crate::simulation::world::processes::Endpoint;
use crate::simulation::world::{MS, PROBE_US, World};
use std::collections::{BTreeMap, BTreeSet};
use vedette::base::model::info::Info;
use vedette::base::model::{Address, Durability, RunId};
use vedette::sentinel::ledger::Group;

const CHECK_PERIOD_US: u64 = 200 * MS;
/// Allowed beyond down-after: the longest retry backoff of 10 s, and time for an election and the failover.
const WAIT_MAX_US: u64 = 15 * SECOND;
/// After this long without a fault, the sentinels must know that a sync set's earlier writes are fsynced.
const STABLE_US: u64 = 3 * SECOND;

/// The only open sync set, which the master has acknowledged.
struct AdoptedSet {
    version: u64,
    master_run_id: Option<RunId>,
    master: Endpoint,
    members: Vec<Endpoint>,
    healthy_since_us: Option<u64>,
    is_on_disk: bool,
    /// Its members still count when an empty set follows.
    outlasts_empty_set: bool,
}

/// The hosts that can take part in a failover.
#[derive(PartialEq, Eq)]
struct Reachable {
    sentinels: Vec<usize>,
    servers: Vec<Endpoint>,
}

/// A group has no master although a proof holds.
struct Wait {
    reachable: Reachable,
    since_us: u64,
    has_reached_failover_limit: bool,
}

#[derive(Default)]
pub(super) struct Waits {
    /// By group, the newest state that any sentinel has applied, even if that sentinel has died.
    committed: BTreeMap<usize, Group>,
    is_fleet_held: bool,
    adopted: BTreeMap<usize, AdoptedSet>,
    open: BTreeMap<usize, Wait>,
    /// Servers that have ever lost more than their unsynced writes.
    pub(super) damaged: BTreeSet<usize>,
    /// An address may have led to another server, or a server was retired.
    pub(super) has_changed_addresses: bool,
    /// Groups that have not been whole since an address changed or the sentinels lost their log. The sync sets prove
    /// nothing to such sentinels, so only `Proof::AllServers` counts.
    unsettled: BTreeSet<usize>,
    /// By server, its address at the last check.
    addresses: BTreeMap<usize, Address>,
    /// Processes that saved their data at a clean shutdown.
    saved: BTreeSet<Endpoint>,
}

impl AdoptedSet {
    /// Whether no write can have been confirmed under another set, or by another master.
    fn is_current(&self, group: &Group) -> bool {
        let set = group.sync_set();
        let confirms_nothing = self.outlasts_empty_set
            && set.version == self.version + 1
            && set.members.is_empty()
            && set.durability.is_async()
            && group.restore.is_none();
        (set.version == self.version || confirms_nothing)
            && group.run_id == self.master_run_id
            && !has_successor(group)
    }
}

fn has_successor(group: &Group) -> bool {
    group.failover.as_ref().is_some_and(|failover| failover.successor.is_some() || failover.standby.is_some())
}

/// A degraded master may have acknowledged writes that no other server has.
fn is_degraded(group: &Group) -> bool {
    group.degraded_since_ms.is_some() || group.sets.iter().any(|set| set.degraded)
}

impl World {
    fn waits(&mut self) -> &mut Waits {
        &mut self.combined_mut().waits
    }

    pub(super) fn record_address_fault(&mut self, fault: &Fault) {
        if matches!(fault.kind, Kind::Move | Kind::SwapAddresses | Kind::StaleDns | Kind::Retire) {
            self.waits().has_changed_addresses = true;
            self.unsettle_groups();
        }
    }

    pub(super) fn unsettle_groups(&mut self) {
        let groups = 0..self.group_count();
        self.waits().unsettled.extend(groups);
    }

    fn track_settling(&mut self, group: usize) {
        for node in self.cluster().plan.nodes_of(group) {
            let (address, initial) = (self.nodes[node].node.address.clone(), self.initial_address(node));
            if self.waits().addresses.insert(node, address.clone()).unwrap_or(initial) != address {
                self.waits().unsettled.insert(group);
            }
        }
        if self.combined().waits.unsettled.contains(&group) && self.is_whole(group) {
            self.waits().unsettled.remove(&group);
        }
    }

    /// Whether the leader has read every server that is not gone for good, and they all follow the one master.
    fn is_whole(&mut self, group: usize) -> bool {
        let Some(master) = self.sole_master(group) else { return false };
        let address = self.nodes[master].node.address.clone();
        self.cluster().plan.nodes_of(group).all(|node| {
            self.combined().destroyed.contains(&node)
                || (self.has_answered_leader(node, self.now_us)
                    && (node == master
                        || self.server_info(node).is_some_and(|it| follows(&Info::parse(&it), &address))))
        })
    }

    /// Called whenever a sentinel is the first to apply an entry.
    pub(in crate::simulation::world) fn record_committed_groups(&mut self) {
        let committed: BTreeMap<usize, Group> = (0..self.group_count())
            .filter_map(|group| Some((group, self.committed_group(group)?.clone())))
            .collect();
        let is_fleet_held = self.newest_ledger().is_some_and(|ledger| ledger.holds_all());
        let waits = self.waits();
        waits.adopted.retain(|group, set| committed.get(group).is_some_and(|group| set.is_current(group)));
        let has_new_master = |group: &usize| {
            let (new, old) = (&committed[group].run_id, waits.committed.get(group));
            new.is_some() && old.is_none_or(|old| old.run_id != *new)
        };
        let changed = Vec::from_iter(committed.keys().copied().filter(has_new_master));
        let earlier = std::mem::replace(&mut waits.committed, committed);
        waits.is_fleet_held = is_fleet_held;
        self.track_reach();
        for group in changed {
            self.on_master_chosen(group, earlier.get(&group).map_or(&[], |group| &group.sets));
            if self.has_real_servers() {
                self.record_rolled_back_writes(group);
            }
        }
    }

    /// The saved position counts only in the epoch of the state file, so that file must be current.
    pub(super) fn record_clean_exit(&mut self, node: usize) {
        let (endpoint, process) = (self.endpoint(node), self.cluster().processes[node].process.as_ref());
        if !process.is_some_and(|process| process.has_outdated_state_file) {
            self.waits().saved.insert(endpoint);
        }
    }

    pub(super) fn groups_at_failover_limit(&self) -> BTreeSet<usize> {
        let committed = self.combined().waits.committed.iter();
        committed.filter(|(_, group)| group.policy.flapping).map(|(group, _)| *group).collect()
    }

    /// Whether a group must get a master by itself.
    pub(super) fn is_master_due(&self) -> bool {
        !self.combined().waits.open.is_empty()
    }

    pub(super) fn probe_waits(&mut self) {
        if self.now_us % CHECK_PERIOD_US >= PROBE_US {
            return;
        }
        for group in 0..self.group_count() {
            self.track_settling(group);
            let earlier = self.waits().open.remove(&group);
            if !self.observe_master(group) && self.chained_faults.over {
                self.check_wait(group, earlier);
            }
        }
    }

    fn check_wait(&mut self, group: usize, earlier: Option<Wait>) {
        let Some(reachable) = self.reachable_hosts(group) else { return };
        let proofs = self.proofs(group, &reachable.servers);
        if proofs.is_empty() || (self.plan.safe && !self.has_complete_copy(group, &reachable.servers)) {
            return;
        }
        let mut wait = match earlier {
            Some(wait) if wait.reachable == reachable => wait,
            _ => {
                for proof in &proofs {
                    self.checker().counts.increase(Count::Proved(*proof), 1);
                }
                Wait { reachable, since_us: self.now_us, has_reached_failover_limit: false }
            }
        };
        let committed = &self.combined().waits.committed[&group];
        wait.has_reached_failover_limit |= committed.policy.flapping;
        let grace_us = if wait.has_reached_failover_limit { STALL_GRACE_US } else { 0 };
        let waited_us = self.now_us - wait.since_us;
        let deadline_us = committed.settings.down_after_ms * MS + WAIT_MAX_US + grace_us;
        if waited_us > deadline_us {
            let (name, seconds) = (group_name(group), waited_us / SECOND);
            let violation = violation!(
                I50,
                "{name} has had no master for {seconds} s, although {proofs:?} shows that the reachable servers hold \
                 every confirmed write"
            );
            self.fail_with_statuses(violation.after(waited_us, deadline_us));
        }
        self.waits().open.insert(group, wait);
    }

    /// Records the master's sync set, and returns whether the group has a master that is not cut off.
    fn observe_master(&mut self, group: usize) -> bool {
        let run_id = self.combined().waits.committed.get(&group).and_then(|group| group.run_id.as_ref());
        let master = run_id.and_then(|run_id| self.node_running(group, run_id));
        let text = master.filter(|node| !self.nodes[*node].paused).and_then(|node| self.server_info(node));
        let info = Info::parse(text.as_deref().unwrap_or_default());
        let master = master.filter(|_| info.get("role") == Some("master"));
        if let Some(master) = master
            && !self.combined().waits.adopted.contains_key(&group)
            && let Some(set) = self.adopted_set(group, master, info.offset("vedette_set_version"))
        {
            self.waits().adopted.insert(group, set);
        }
        self.track_fsyncs(group);
        master.is_some_and(|master| {
            // Replicas keep a master in its role while they hear from it.
            let replicas = self.group_servers(master).filter(|node| *node != master && self.is_up(*node));
            let mut hosts = replicas.map(|node| self.node_host(node)).chain(self.running_sentinels());
            hosts.any(|host| self.network.reachable(host, self.node_host(master)))
        })
    }

    pub(super) fn is_up(&self, node: usize) -> bool {
        self.nodes[node].node.alive && !self.nodes[node].paused
    }

    fn node_running(&self, group: usize, run_id: &RunId) -> Option<usize> {
        let wanted = run_id.to_string();
        self.cluster().plan.nodes_of(group).find(|node| {
            let server = &self.nodes[*node].node;
            let own = self.process_run_id(*node).map_or_else(|| server.run_id(), ToString::to_string);
            server.alive && own == wanted
        })
    }

    fn adopted_set(&self, group: usize, master: usize, reported_version: Option<u64>) -> Option<AdoptedSet> {
        let committed = self.combined().waits.committed.get(&group)?;
        let [set] = committed.sets.as_slice() else { return None };
        let is_adopted = match self.plan.bundled {
            true => reported_version == Some(set.version),
            // A stock master counts every replica.
            false => set.members.len() + 1 == self.cluster().plan.group_size,
        };
        if !is_adopted || has_successor(committed) || is_degraded(committed) || set.members.len() < set.quorum
        {
            return None;
        }
        let member = |run_id: &RunId| self.node_running(group, run_id).map(|node| self.endpoint(node));
        Some(AdoptedSet {
            version: set.version,
            master_run_id: committed.run_id.clone(),
            master: self.endpoint(master),
            members: set.members.values().map(member).collect::<Option<_>>()?,
            healthy_since_us: None,
            is_on_disk: false,
            outlasts_empty_set: self.plan.bundled && set.durability.is_async(),
        })
    }

    fn track_fsyncs(&mut self, group: usize) {
        let waits = &self.combined().waits;
        let Some(set) = waits.adopted.get(&group) else { return };
        let leader = self.sentinels.iter().position(adapter::is_leader);
        let is_working = |server: &Endpoint| {
            self.is_running(*server)
                && self.is_up(server.0)
                && self.has_working_disk(server.0)
                && leader.is_some_and(|leader| self.is_connected(leader, server.0))
        };
        let is_healthy = waits.committed[&group].sync_set().durability == Durability::SyncDisk
            && self.network_faults.is_empty()
            && self.sentinels.iter().all(|host| !host.disk.full)
            && set.members.iter().chain([&set.master]).all(is_working);
        let now_us = self.now_us;
        if let Some(set) = self.waits().adopted.get_mut(&group) {
            set.healthy_since_us = is_healthy.then_some(set.healthy_since_us.unwrap_or(now_us));
            set.is_on_disk |= set.healthy_since_us.is_some_and(|since_us| now_us >= since_us + STABLE_US);
        }
    }

    pub(super) fn has_working_disk(&self, node: usize) -> bool {
        !self.nodes[node].node.disk_full && self.nodes[node].stutter_us == 0
    }

    /// Whether the operator or a clone may rightly keep the group waiting.
    fn is_exempt_from_serving(&self, group: usize) -> bool {
        let (combined, waits) = (self.combined(), &self.combined().waits);
        let is_paused = |group: &Group| group.policy.pause.is_some() || !group.policy.instances.is_empty();
        waits.committed.get(&group).is_none_or(is_paused)
            || waits.is_fleet_held
            || combined.operator.abandoned.contains(&group)
            || combined.checker.accepts_loss(group)
            // The host after the last server runs the clone.
            || self.nodes[self.plan.nodes].node.alive
    }

    /// A majority of sentinels that have their logs, and no faults between them.
    pub(super) fn connected_sentinels(&self) -> Option<Vec<usize>> {
        let mut running = self.running_sentinels();
        running.retain(|index| self.joining.directory(*index) == 0 && !self.sentinels[*index].disk.full);
        let peers_of = |index: &usize| -> Vec<usize> {
            running.iter().copied().filter(|peer| self.network.is_fault_free(*index, *peer)).collect()
        };
        running.iter().map(peers_of).find(|peers| {
            peers.len() * 2 > self.plan.sentinels
                && peers.iter().all(|a| peers.iter().all(|b| self.network.is_fault_free(*a, *b)))
        })
    }

    /// `None` if a precondition is not met. Each server must be either absent, or eligible and fully connected.
    fn reachable_hosts(&mut self, group: usize) -> Option<Reachable> {
        if self.is_exempt_from_serving(group) {
            return None;
        }
        let sentinels = self.connected_sentinels()?;
        let is_present = |node: &usize| {
            self.is_up(*node)
                && sentinels.iter().any(|index| self.network.reachable(*index, self.node_host(*node)))
        };
        let present: Vec<usize> = self.cluster().plan.nodes_of(group).filter(is_present).collect();
        let hosts = present.iter().map(|node| self.node_host(*node)).chain(sentinels.iter().copied());
        let hosts: Vec<usize> = hosts.collect();
        let is_connected = hosts.iter().all(|a| hosts.iter().all(|b| self.network.is_fault_free(*a, *b)));
        if !is_connected
            || !present.iter().all(|node| self.is_eligible(*node))
            || self.is_modified_master_absent(group, &present)
        {
            return None;
        }
        Some(Reachable { sentinels, servers: present.iter().map(|node| self.endpoint(*node)).collect() })
    }

    /// The change of a master's files may be an operator's rescue, so only an operator may choose between its data and
    /// the replicas'. `is_eligible` covers such a master while it is present.
    fn is_modified_master_absent(&self, group: usize, present: &[usize]) -> bool {
        let waits = &self.combined().waits;
        let committed = &waits.committed[&group];
        self.plan.safe
            && committed.master_modified
            && self
                .node_at(&committed.master)
                .is_some_and(|node| waits.damaged.contains(&node) && !present.contains(&node))
    }

    fn is_eligible(&mut self, node: usize) -> bool {
        let Some(text) = self.server_info(node) else { return false };
        let (info, combined) = (Info::parse(&text), self.combined());
        let is_member = (self.must_be_known(node) || self.is_findable(node))
            && !combined.operator.removed.contains(&node)
            && !combined.operator.stopping.contains_key(&node);
        is_member
            && self.has_working_disk(node)
            && info.get("vedette_state").is_none()
            && !matches!(info.get("vedette_modified_files"), Some("damaged" | "loaded"))
            && !self.is_at_maxmemory(node)
            && !self.has_failed_to_persist(node)
    }

    fn proofs(&self, group: usize, servers: &[Endpoint]) -> Vec<Proof> {
        let waits = &self.combined().waits;
        let committed = &waits.committed[&group];
        let (quorum, durability) = (committed.sync_set().quorum, committed.sync_set().durability);
        let are_files_intact = servers.iter().all(|(node, _)| !waits.damaged.contains(node));
        let mut proofs = Vec::new();
        if let Some(set) = waits.adopted.get(&group)
            && (durability.is_async() || servers.len() > quorum)
        {
            let needed = set.members.len() + 1 - quorum;
            // The replicas of a restarted stock master may have copied it.
            let may_have_resynced = !self.plan.bundled && self.endpoint(set.master.0) != set.master;
            let running = set.members.iter().filter(|member| servers.contains(member)).count();
            if running >= needed && !may_have_resynced {
                proofs.push(Proof::RunningReplicas);
            }
            let is_saved = |&(node, run): &Endpoint| {
                waits.saved.contains(&(node, run)) && servers.contains(&(node, run + 1)) && are_files_intact
            };
            let saved = set.members.iter().copied().filter(is_saved).count();
            if is_saved(&set.master) || (saved > 0 && running + saved >= needed) {
                proofs.push(Proof::SavedFiles);
            }
            let has_disk = |server: &Endpoint| servers.iter().any(|(node, _)| *node == server.0);
            let disks = set.members.iter().copied().filter(has_disk).count();
            if set.is_on_disk && are_files_intact && ((has_disk(&set.master) && disks > 0) || disks >= needed)
            {
                proofs.push(Proof::SyncedDisks);
            }
        }
        let is_recognized = |(node, _): &Endpoint| self.has_identity(*node);
        if !self.plan.safe && committed.run_id.is_some() && servers.iter().any(is_recognized) {
            proofs.push(Proof::NotNeeded);
        }
        if waits.unsettled.contains(&group) {
            proofs.clear();
        }
        // A restarted stock server cannot show that it is the one that had its address.
        let are_identified =
            self.plan.bundled && (committed.run_id.is_some() || servers.iter().all(is_recognized));
        let are_all_present =
            servers.len() == self.cluster().plan.group_size && !self.has_unread_clone(group);
        if are_identified && are_all_present && are_files_intact && !is_degraded(committed) {
            proofs.push(Proof::AllServers);
        }
        proofs
    }

    /// No proof covers an exception of P2, such as a replica that has freed its data for a full sync.
    fn has_complete_copy(&mut self, group: usize, servers: &[Endpoint]) -> bool {
        let all = self.copies(group).anywhere;
        servers.iter().any(|(node, _)| {
            let missing: Values = all.without(&self.writes_in_memory(*node)).collect();
            !self.combined().checker.protects_any(&missing)
        })
    }
}
