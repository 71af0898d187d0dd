//! Which servers the sentinels could reach when they chose a master, and the losses that this excuses.
//!
//! The world judges that from its processes, its links and the replies that they carried. It does not model how the
//! sentinels discover a server, or how long they take.

use crate::simulation::adapter;
use crate::simulation::combined::Exemption;
use crate::simulation::combined::checker::Copies;
use crate::simulation::values::Values;
use crate::simulation::world::cluster::convergence::follows;
use crate::simulation::world::{MS, World};
use std::collections::{BTreeMap, BTreeSet};
use vedette::base::model::Address;
use vedette::base::model::event::{Event, EventKind};
use vedette::base::model::info::Info;
use vedette::base::resp::Reply;
use vedette::sentinel::ledger::SyncSet;

#[derive(Default)]
pub(super) struct Reach {
    /// When the operator last replaced the fleet or a group. The sentinels then start without addresses.
    started_again_us: Option<u64>,
    /// By server, the last address at which it answered this fleet, was in its log, or had to be discovered.
    known: BTreeMap<usize, Address>,
    /// By server that is not known yet, since when it has replicated from the master without a fault.
    replicating_since_us: BTreeMap<usize, u64>,
    /// By server, sentinel and its life, the first reply to `INFO` since that sentinel last could not reach the server.
    read_us: BTreeMap<(usize, usize, u64), u64>,
    absent_us: BTreeMap<usize, u64>,
    /// By group, when its open failover began.
    attempts_us: BTreeMap<usize, u64>,
    /// In disaster worlds, the servers without which a master was chosen, until they replicate again.
    passed_over: BTreeSet<usize>,
}

impl Reach {
    pub(super) fn start_again(&mut self, now_us: u64) {
        let passed_over = std::mem::take(&mut self.passed_over);
        *self = Reach { started_again_us: Some(now_us), passed_over, ..Reach::default() };
    }

    pub(super) fn forget(&mut self, node: usize) {
        self.known.remove(&node);
    }

    pub(super) fn record_replication(&mut self, node: usize) {
        self.passed_over.remove(&node);
    }
}

impl World {
    fn reach(&mut self) -> &mut Reach {
        &mut self.combined_mut().reach
    }

    pub(super) fn is_disaster(&self) -> bool {
        self.combined().plan.is_disaster
    }

    pub(super) fn has_moved(&self, node: usize) -> bool {
        self.nodes[node].node.address != self.initial_address(node)
    }

    /// A promised world begins with all servers known, so there the sentinels' ignorance excuses nothing.
    pub(super) fn must_be_known(&self, node: usize) -> bool {
        let reach = &self.combined().reach;
        reach.known.get(&node) == Some(&self.nodes[node].node.address)
            || !(self.is_disaster() || reach.started_again_us.is_some() || self.has_moved(node))
    }

    /// The state files name the other servers, so new sentinels find those that have not moved.
    pub(super) fn is_findable(&self, node: usize) -> bool {
        let combined = self.combined();
        self.plan.bundled
            && combined.operator.has_replaced_fleet
            && !combined.waits.has_changed_addresses
            && self.has_identity(node)
    }

    fn note_known(&mut self, node: usize) {
        let address = self.nodes[node].node.address.clone();
        self.reach().known.insert(node, address);
    }

    /// Whether the server carries an ID of its group.
    pub(super) fn has_identity(&self, node: usize) -> bool {
        let (server, host) = (&self.nodes[node].node, &self.cluster().processes[node]);
        if self.plan.bundled {
            return host.process.as_ref().map_or(&host.directory, |it| &it.directory).has_state_file();
        }
        let mut ids = server.replid2.map(|(id, _)| id).into_iter().chain([server.replid]);
        ids.any(|id| self.combined().master_replids.contains(&id))
            && !self.combined().operator.has_replaced_fleet
    }

    /// A slow or lossy link counts only while a segment takes so long that a round trip could exceed down-after.
    fn is_cut_off(&self, node: usize, sentinel: usize) -> bool {
        let most_us = self.plan.down_after_ms * MS / 2;
        !self.network.delivers_within(sentinel, self.node_host(node), most_us, self.now_us)
    }

    /// Whether the server is stopped, unable to write, or cut off from a leader. Without one, every sentinel counts.
    pub(super) fn is_absent(&self, node: usize) -> bool {
        let has_leader = self.sentinels.iter().any(adapter::is_leader);
        let mut sentinels = (0..self.sentinels.len())
            .filter(|index| !has_leader || adapter::is_leader(&self.sentinels[*index]));
        !self.is_up(node)
            || !self.has_working_disk(node)
            || sentinels.any(|index| self.is_cut_off(node, index))
            || self.is_name_misdirected(node)
    }

    pub(super) fn note_absent(&mut self, node: usize) {
        let now_us = self.now_us;
        self.reach().absent_us.insert(node, now_us);
        self.reach().read_us.retain(|(server, ..), _| *server != node);
    }

    /// Runs at every probe and commit.
    pub(super) fn track_reach(&mut self) {
        for node in 0..self.plan.nodes {
            if self.is_absent(node) {
                self.note_absent(node);
            }
            // A follower may be the next leader, and must then read the server again.
            for index in 0..self.sentinels.len() {
                if self.is_cut_off(node, index) {
                    let now_us = self.now_us;
                    self.reach().absent_us.insert(node, now_us);
                    self.reach().read_us.retain(|(server, reader, _), _| (*server, *reader) != (node, index));
                }
            }
            // The log can only narrow an exemption.
            let address = &self.nodes[node].node.address;
            if !self.must_be_known(node)
                && self.committed_group(self.group_of(node)).is_some_and(|it| it.knows(address))
            {
                self.note_known(node);
            }
        }
    }

    /// Runs at every probe. A master lists its replicas, so by the deadline of P16 the sentinels must know each one,
    /// whether or not they have listed or polled it.
    pub(super) fn track_unknown_replicas(&mut self) {
        let earlier = std::mem::take(&mut self.reach().replicating_since_us);
        for node in 0..self.plan.nodes {
            if !self.must_be_known(node) && self.replicates_without_faults(node) {
                let since_us = earlier.get(&node).copied().unwrap_or(self.now_us);
                self.reach().replicating_since_us.insert(node, since_us);
                if self.now_us > since_us + self.combined().health.deadline_us() {
                    self.note_known(node);
                }
            }
        }
    }

    fn replicates_without_faults(&mut self, node: usize) -> bool {
        let master =
            self.cluster().plan.nodes_of(self.group_of(node)).find(|it| self.is_committed_master(*it));
        let Some(master) = master else { return false };
        !self.is_absent(node)
            && !self.is_absent(master)
            && self.network.reachable(self.node_host(node), self.node_host(master))
            && self.has_connected_majority()
            && self
                .server_info(node)
                .is_some_and(|it| follows(&Info::parse(&it), &self.nodes[master].node.address))
    }

    /// Called for every reply that a sentinel gets from a server.
    pub(in crate::simulation::world) fn observe_reply(
        &mut self,
        sentinel: usize,
        from: &Address,
        reply: &Reply,
    ) {
        if !self.is_combined() {
            return;
        }
        self.observe_stock_reply(sentinel, from, reply);
        let is_info = reply.as_str().is_some_and(|text| text.contains("connected_slaves"));
        if let Some(node) = self.server_at(from).filter(|node| is_info && self.is_connected(sentinel, *node))
        {
            let (life, now_us) = (self.sentinels[sentinel].life, self.now_us);
            self.reach().read_us.entry((node, sentinel, life)).or_insert(now_us);
            self.note_known(node);
        }
    }

    /// Whether this server has answered the leader since it was last absent, and by this time.
    pub(super) fn has_answered_leader(&self, node: usize, by_us: u64) -> bool {
        let mut leaders = self.sentinels.iter().enumerate().filter(|(_, host)| adapter::is_leader(host));
        let read_us = &self.combined().reach.read_us;
        leaders
            .any(|(index, host)| read_us.get(&(node, index, host.life)).is_some_and(|at_us| *at_us <= by_us))
    }

    /// A server counts from its first answer to the leader. If the leader never asks one that it must know or can find,
    /// the server counts after the deadline of P16. That deadline begins again when the fleet or a group is replaced.
    fn was_reachable(&self, node: usize) -> bool {
        let combined = self.combined();
        let began_us = combined.reach.attempts_us.get(&self.group_of(node)).copied().unwrap_or(self.now_us);
        let absent_us = combined.reach.absent_us.get(&node).copied().unwrap_or(0);
        let since_us = absent_us.max(combined.reach.started_again_us.unwrap_or(0));
        let is_overdue = (self.must_be_known(node) || self.is_findable(node))
            && began_us > since_us + combined.health.deadline_us();
        (self.has_answered_leader(node, began_us) || is_overdue)
            && !combined.operator.removed.contains(&node)
            && !combined.edited.contains(&node)
    }

    pub(super) fn track_attempt(&mut self, group: usize, event: &Event) {
        let now_us = self.now_us;
        if event.kind == EventKind::TryFailover {
            self.reach().attempts_us.insert(group, now_us);
        } else if event.kind.ends_attempt()
            || matches!(event.kind, EventKind::SwitchMaster | EventKind::Reconfirmed)
        {
            self.reach().attempts_us.remove(&group);
        }
    }

    /// Called when a group has committed another master process. `sets` were open until then.
    pub(super) fn on_master_chosen(&mut self, group: usize, sets: &[SyncSet]) {
        self.give_up_unreachable_copies(group);
        if !self.plan.safe {
            self.exempt_copies_on(group, Exemption::Available, |world, node| !world.was_reachable(node));
        }
        if self.nodes[0].node.is_append_only {
            let mut nodes = self.cluster().plan.nodes_of(group);
            let has_no_offset = nodes.any(|node| self.is_committed_master(node) && !self.has_identity(node));
            self.exempt_copies_on(group, Exemption::StockWithoutOffset, |world, node| {
                let is_member =
                    sets.iter().any(|set| set.members.contains_key(&world.nodes[node].node.address));
                !world.has_identity(node) || (has_no_offset && !world.was_reachable(node) && !is_member)
            });
        }
        if self.is_disaster() {
            // Only a state file tells a server with older data from a new replica.
            self.exempt_copies_on(group, Exemption::UndiscoveredReplica, |world, node| {
                !(world.must_be_known(node) || (world.plan.bundled && world.has_identity(node)))
            });
            self.record_passed_over(group);
        }
    }

    /// An operator's `--force` or `recover` gives up only what no reachable server has.
    pub(super) fn give_up_unreachable_copies(&mut self, group: usize) {
        if let Some(reason) = self.combined().checker.accepted_loss(group) {
            let kept = self.exempt_copies_on(group, reason, |world, node| !world.was_reachable(node));
            self.checker().limit_accepted_loss(group, kept);
        }
    }

    /// If all bundled servers are present with their addresses and directories, none may be passed over. The group must
    /// then keep the same writes as with the sentinels' logs.
    fn record_passed_over(&mut self, group: usize) {
        let nodes = self.cluster().plan.nodes_of(group);
        let is_intact =
            |node: usize| !self.is_absent(node) && !self.has_moved(node) && self.has_identity(node);
        if !(self.plan.bundled && nodes.clone().all(is_intact)) {
            let others =
                Vec::from_iter(nodes.filter(|node| !self.was_reachable(*node) || self.has_moved(*node)));
            self.reach().passed_over.extend(others);
        }
    }

    /// The group may serve without these, but must not erase them.
    pub(super) fn writes_left_alone(&self) -> Values {
        let mut writes = Values::default();
        for node in self.combined().reach.passed_over.iter().filter(|node| !self.is_committed_master(**node))
        {
            writes.add(&self.writes_in_memory(*node));
        }
        writes
    }

    /// Exempts the writes that only the servers left out have, and returns those of the others.
    fn exempt_copies_on(
        &mut self,
        group: usize,
        reason: Exemption,
        is_left_out: impl Fn(&World, usize) -> bool,
    ) -> Values {
        let mut kept = Values::default();
        for node in self.cluster().plan.nodes_of(group) {
            if self.is_committed_master(node) || !is_left_out(self, node) {
                kept.add(&self.writes_in_memory(node));
                if !self.nodes[node].node.alive {
                    kept.add(&self.writes_on_disk(node, &Values::default()));
                }
            }
        }
        let before = self.copies(group);
        let after = Copies { anywhere: kept, ..before.clone() };
        self.checker().record_loss(group, &before, &after, reason);
        after.anywhere
    }
}
