//! Which servers the sentinels could reach when they chose a master, and the losses that this excuses.
//!
//! The world judges that from its processes, its links and the replies that they carried. It does not model how the
//! sentinels discover a server, or how long they take.

use crate::simulation::adapter;
use crate::simulation::combined::Exemption;
use crate::simulation::combined::checker::Copies;
use crate::simulation::values::Values;
use crate::simulation::world::World;
use std::collections::{BTreeMap, BTreeSet};
use vedette::base::model::Address;
use vedette::base::model::event::{Event, EventKind};
use vedette::base::resp::Reply;
use vedette::sentinel::ledger::SyncSet;

#[derive(Default)]
pub(super) struct Reach {
    /// The operator has replaced the fleet or a group, so the sentinels start without addresses.
    has_started_again: bool,
    /// By server, the last address at which it answered this fleet, or was in its log.
    known: BTreeMap<usize, Address>,
    /// By server, sentinel and its life, the first reply to `INFO` since the server was last absent.
    read_us: BTreeMap<(usize, usize, u64), u64>,
    absent_us: BTreeMap<usize, u64>,
    /// By group, when its open failover began.
    attempts_us: BTreeMap<usize, u64>,
    /// In disaster worlds, the servers without which a master was chosen, until they replicate again.
    passed_over: BTreeSet<usize>,
}

impl Reach {
    pub(super) fn start_again(&mut self) {
        let passed_over = std::mem::take(&mut self.passed_over);
        *self = Reach { has_started_again: true, passed_over, ..Reach::default() };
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
            || !(self.is_disaster() || reach.has_started_again || self.has_moved(node))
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

    /// Whether the server is stopped, unable to write, or cut off from a sentinel.
    pub(super) fn is_absent(&self, node: usize) -> bool {
        let is_reached = |index| self.network.is_fault_free(index, self.node_host(node));
        !self.is_up(node)
            || !self.has_working_disk(node)
            || !(0..self.sentinels.len()).all(is_reached)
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
            // The log can only narrow an exemption.
            let address = &self.nodes[node].node.address;
            if !self.must_be_known(node)
                && self.committed_group(self.group_of(node)).is_some_and(|it| it.knows(address))
            {
                let address = address.clone();
                self.reach().known.insert(node, address);
            }
        }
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
        }
    }

    /// Whether this server has answered the leader since it was last absent, and by this time.
    pub(super) fn has_answered_leader(&self, node: usize, by_us: u64) -> bool {
        let mut leaders = self.sentinels.iter().enumerate().filter(|(_, host)| adapter::is_leader(host));
        let read_us = &self.combined().reach.read_us;
        leaders
            .any(|(index, host)| read_us.get(&(node, index, host.life)).is_some_and(|at_us| *at_us <= by_us))
    }

    /// A server counts from its first answer to the leader. If the leader never asks one that it must know, the server
    /// counts after the deadline of P16.
    fn was_reachable(&self, node: usize) -> bool {
        let combined = self.combined();
        let began_us = combined.reach.attempts_us.get(&self.group_of(node)).copied().unwrap_or(self.now_us);
        let absent_us = combined.reach.absent_us.get(&node).copied().unwrap_or(0);
        let is_overdue = !combined.reach.has_started_again
            && self.must_be_known(node)
            && began_us > absent_us + combined.health.deadline_us();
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
