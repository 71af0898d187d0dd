//! A server that starts from a copy of another one's directory, and I36: it never touches the original installation.

use crate::simulation::clock::Clock;
use crate::simulation::combined::Count;
use crate::simulation::data_node::DataNode;
use crate::simulation::schedule::{Fault, Kind};
use crate::simulation::world::{NodeHost, World};
use vedette::base::model::Address;
use vedette::base::model::installation::{self, StoredState};

impl World {
    /// The host of the clone follows those of the installation.
    fn clone_node(&self) -> usize {
        self.plan.nodes
    }

    pub(in crate::simulation::world) fn add_clone_host(&mut self) {
        let mut node = DataNode::new(Address::new("10.0.2.1", 6379), true, 0, Default::default());
        node.kill(false);
        self.nodes.push(NodeHost::new(node, Clock::new(1), 0));
        self.cluster_mut().processes.push(Default::default());
    }

    /// Without an installation name, a clone differs from a moved server only while its original answers.
    pub(super) fn start_clone(&mut self, original: usize) {
        let clone = self.clone_node();
        let is_healthy = self.must_be_known(original)
            && self.network_faults.is_empty()
            && self.own_nodes().iter().all(|host| !host.paused && host.stutter_us == 0)
            && self.combined().operator.stopping.is_empty()
            && self.start_blocker().is_none();
        if self.nodes[clone].node.alive || !(self.combined().plan.is_named || is_healthy) {
            return;
        }
        self.note(format!("a clone of {} starts", self.nodes[original].node.address));
        self.checker().counts.increase(Count::Clones, 1);
        // The daemon makes this check before it reads the directory, and exits if it fails.
        let name = |node| {
            self.combined_options(node).installation.map(|name| name.parse().expect("the name is valid"))
        };
        let (stored, configured) = (name(original), name(clone));
        let stored = stored.as_ref().map_or(StoredState::Unnamed, StoredState::Named);
        if let Err(mismatch) = installation::check(stored, configured.as_ref(), None) {
            return self.note(format!("the clone exits: {mismatch}"));
        }
        self.combined_mut().has_clone_answered = false;
        self.note_absent(clone);
        self.nodes[clone].node.restart(true, true);
        let (directory, uuid) = (self.copy_of_directory(original), self.nodes[clone].node.uuid());
        let host = self.process_host(clone);
        (host.directory, host.directory_uuid) = (directory, uuid);
        self.start_process(clone, true);
    }

    pub(super) fn stop_ambiguous_clone(&mut self, fault: &Fault) {
        let keeps_original_reachable = matches!(
            fault.kind,
            Kind::CloneServer
                | Kind::Switchover
                | Kind::SetDurability
                | Kind::Save
                | Kind::Lag
                | Kind::MoveSlots
        );
        if !self.combined().plan.is_named && !keeps_original_reachable {
            self.kill_node(self.clone_node(), true);
        }
    }

    pub(in crate::simulation::world) fn check_dial(&mut self, node: usize, address: &Address) {
        if self.is_combined() && node == self.clone_node() && self.combined().plan.is_named {
            self.checkers
                .fail(violation!(I36, "a server of another installation dials the stored address {address}"));
        }
    }

    /// An announcement names only an address. Until they have read the server there, the sentinels cannot tell a clone
    /// from a server of the group with confirmed writes.
    pub(super) fn has_unread_clone(&self, group: usize) -> bool {
        self.lists_clone(group) && !self.combined().has_clone_answered
    }

    fn lists_clone(&self, group: usize) -> bool {
        let address = &self.nodes[self.clone_node()].node.address;
        self.committed_group(group).is_some_and(|group| group.knows(address))
    }

    pub(super) fn check_clone(&mut self) {
        let Some(text) = self.server_info(self.clone_node()) else { return };
        self.combined_mut().has_clone_answered |= self.has_answered_leader(self.clone_node(), self.now_us);
        if text.contains("master_link_status:up") || text.contains("vedette_role:master") {
            self.checkers.fail(violation!(I36, "a clone has joined the group of its running original"));
        }
    }
}
