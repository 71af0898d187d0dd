//! Servers that restart at each other's addresses.

use super::environment::Damage;
use crate::simulation::cluster::group_name;
use crate::simulation::process::Directory;
use crate::simulation::schedule::{Fault, Kind};
use crate::simulation::world::{MS, World};

/// The longest time for which a replaced pod is down.
const POD_RESTART_MAX_US: u64 = 300 * MS;

impl World {
    /// Injects [`Kind::SwapAddresses`] or [`Kind::StaleDns`].
    pub(super) fn rotate_addresses(&mut self, node: usize, fault: &Fault) {
        let (for_us, keeps_names) = (fault.for_ms * MS, fault.kind == Kind::StaleDns);
        let down_us = if keeps_names { POD_RESTART_MAX_US.min(for_us) } else { for_us };
        let others = self.rotation_partners(node, fault.size);
        self.crash(node, Damage::None, down_us);
        for other in others {
            self.crash(other, Damage::None, down_us / 2);
            match keeps_names {
                true => self.swap_ip_addresses([node, other], for_us),
                false if self.would_change_group([node, other]) => {}
                false => self.swap_addresses(node, other),
            }
        }
    }

    /// A running server at an address that its group does not know, and one of another group at an address of the first.
    pub(super) fn swapped_pair(&self) -> Option<(usize, usize)> {
        let is_listed = |node: usize, member: usize| {
            let group =
                self.newest_ledger().and_then(|ledger| ledger.group(&group_name(self.group_of(member))));
            group.is_some_and(|group| group.knows(&self.nodes[node].node.address))
        };
        let misplaced =
            || (0..self.plan.nodes).filter(|node| self.nodes[*node].node.alive && !is_listed(*node, *node));
        misplaced().find_map(|node| Some((node, misplaced().find(|other| is_listed(*other, node))?)))
    }

    pub(super) fn undo_swaps(&mut self) {
        while let Some((node, other)) = self.swapped_pair() {
            self.crash(node, Damage::None, MS);
            self.crash(other, Damage::None, MS);
            self.swap_addresses(node, other);
            self.run_until(self.now_us + 2 * MS);
        }
        (0..self.plan.nodes).for_each(|node| self.resolve_master_for(node));
    }

    /// A group of one rightly adopts an empty server at its address, but the checkers assign each host to one group.
    fn would_change_group(&self, nodes: [usize; 2]) -> bool {
        self.cluster().plan.group_size == 1
            && nodes.iter().any(|node| !self.copy_of_directory(*node).has_state_file())
    }

    /// For the same reason, a server at the address of another group of one loses its data but not its state file.
    pub(super) fn damage_within_group(&self, node: usize, damage: Damage) -> Damage {
        let loses_state_file = match damage {
            Damage::OldDirectory => {
                !self.combined().backups.get(&node).is_some_and(Directory::has_state_file)
            }
            _ => damage == Damage::DirectoryLost,
        };
        let address = &self.nodes[node].node.address;
        let has_address_of = |other: usize| match self.committed_group(self.group_of(other)) {
            Some(group) => group.knows(address),
            None => self.initial_address(other) == *address,
        };
        let would_change_group = loses_state_file
            && self.cluster().plan.group_size == 1
            && (0..self.plan.nodes).any(|other| other != node && has_address_of(other));
        if would_change_group { Damage::DataFilesLost } else { damage }
    }

    fn rotation_partners(&self, node: usize, size: i64) -> Vec<usize> {
        let (group, all) = (self.group_servers(node), self.plan.nodes);
        match size {
            0 => vec![if node + 1 < group.end { node + 1 } else { group.start }],
            1 => vec![(node + group.len().min(all - 1)) % all],
            _ => vec![(node + 1) % all, (node + 2) % all],
        }
    }

    fn swap_addresses(&mut self, node: usize, other: usize) {
        let Ok([a, b]) = self.nodes.get_disjoint_mut([node, other]) else { return };
        std::mem::swap(&mut a.node.address, &mut b.node.address);
        // A sentinel's connection is known by address and run, and must not continue with the other server.
        let run = a.node.run.max(b.node.run);
        (a.node.run, b.node.run) = (run, run);
        self.note(format!("n{} and n{} swap their addresses", node + 1, other + 1));
    }
}
