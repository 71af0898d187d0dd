//! The faults of a combined world that stop servers, damage their directories or separate them from the sentinels.

use super::lasting::FOREVER_MS;
use crate::simulation::combined::Exemption;
use crate::simulation::network::{Host, NetworkFault};
use crate::simulation::process::{Directory, Persistence};
use crate::simulation::schedule::{Fault, Kind};
use crate::simulation::world::{MS, World};

/// What happens to the directory of a stopped server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Damage {
    None,
    PowerLoss,
    DataFilesLost,
    DirectoryLost,
    FileCutShort,
    CommandRemoved,
    Corruption,
    OldDirectory,
}

impl World {
    /// Returns whether the fault is one of these kinds.
    pub(super) fn inject_environment_fault(&mut self, fault: &Fault, node: Option<usize>) -> bool {
        let for_us = fault.for_ms * MS;
        match (fault.kind, node) {
            (Kind::Kill | Kind::Bounce, Some(node)) => {
                let by_size = [Damage::None, Damage::DataFilesLost, Damage::DirectoryLost, Damage::PowerLoss];
                let damage = by_size.get(fault.size as usize).copied().unwrap_or(Damage::FileCutShort);
                self.crash(node, self.damage_within_group(node, damage), for_us);
            }
            (Kind::CutFile, Some(node)) => self.crash(node, Damage::FileCutShort, for_us),
            (Kind::EditFile, Some(node)) => self.crash(node, Damage::CommandRemoved, for_us),
            (Kind::CorruptFile, Some(node)) => self.crash(node, Damage::Corruption, for_us),
            (Kind::OldDirectory, Some(node)) => {
                self.crash(node, self.damage_within_group(node, Damage::OldDirectory), for_us);
            }
            (Kind::Destroy, Some(node)) if self.combined().destroyed.is_empty() => {
                self.crash(node, Damage::DirectoryLost, for_us);
                self.combined_mut().destroyed.insert(node);
            }
            (Kind::Move, Some(node)) => {
                self.crash(
                    node,
                    if fault.size & 1 == 1 { Damage::DirectoryLost } else { Damage::None },
                    for_us,
                );
                self.move_server(node, fault.size & !1, for_us);
            }
            (Kind::SwapAddresses | Kind::StaleDns, Some(node)) => self.rotate_addresses(node, fault),
            (Kind::DnsDown, _) => self.stop_dns(fault),
            (Kind::CloneServer, Some(node)) => self.start_clone(node),
            (Kind::PowerCut, _) => self.cut_power_everywhere(for_us, None),
            (Kind::CutSentinels, Some(node)) => {
                self.cut_off(self.node_host(node), 0..self.sentinels.len(), fault)
            }
            (Kind::Partition, _) => self.partition_servers(fault),
            (Kind::Lag, Some(node)) => {
                let pairs = self
                    .group_servers(node)
                    .map(|from| (self.node_host(from), self.node_host(node)))
                    .collect();
                self.cut(NetworkFault::Slow { pairs, most_us: fault.size as u64 * MS }, for_us);
            }
            _ => return false,
        }
        true
    }

    pub(super) fn crash(&mut self, node: usize, damage: Damage, down_us: u64) {
        if !self.may_restart(node) {
            return;
        }
        self.combined_mut().operator.stopping.remove(&node);
        self.note_absent(node);
        let now_us = self.now_us;
        self.combined_mut().crashed_us.insert(node, now_us);
        if !matches!(damage, Damage::None | Damage::PowerLoss) {
            self.combined_mut().waits.damaged.insert(node);
        }
        self.destroy_copies(node, Exemption::Environment, |world| {
            if world.has_real_servers() {
                world.kill_node(node, true);
                world.damage_directory(node, damage);
            } else {
                world.crash_stock_server(node, damage);
            }
        });
        if damage != Damage::None {
            self.note(format!("{}: {damage:?}", self.nodes[node].node.address));
        }
        self.restart_later(self.node_host(node), down_us);
    }

    fn damage_directory(&mut self, node: usize, damage: Damage) {
        let (mut directory, rng) =
            (std::mem::take(&mut self.process_host(node).directory), &mut self.rng.fork());
        match damage {
            Damage::None => {}
            Damage::PowerLoss => directory.drop_unsynced(rng),
            Damage::DataFilesLost => directory.discard_data(),
            Damage::DirectoryLost => directory = Directory::default(),
            Damage::FileCutShort => directory.tear(rng.u64(..), false),
            Damage::CommandRemoved => {
                if let Some(id) = directory.cut_command(rng) {
                    self.checker().exempt(id, Exemption::Deleted);
                    self.combined_mut().edited.insert(node);
                }
            }
            Damage::Corruption => {
                // Only an append-only file can be repaired.
                if self.combined().plan.persistence != Persistence::AppendOnly {
                    directory.discard_data();
                }
                directory.is_corrupt = true;
            }
            Damage::OldDirectory => {
                directory = self.combined_mut().backups.insert(node, directory).unwrap_or_default();
            }
        }
        // No server can notice that its disk has lost synced writes, so the manual asks this of the operator.
        if matches!(damage, Damage::FileCutShort | Damage::OldDirectory) {
            directory.delete_writer_file();
        }
        self.process_host(node).directory = directory;
    }

    /// A volume snapshot, which may be taken while the server runs.
    pub(super) fn copy_of_directory(&self, node: usize) -> Directory {
        let host = &self.cluster().processes[node];
        host.process.as_ref().map_or(&host.directory, |process| &process.directory).clone()
    }

    pub(super) fn back_up_directory(&mut self, node: usize) {
        let copy = self.copy_of_directory(node);
        self.combined_mut().backups.insert(node, copy);
    }

    /// The `absent` host stays down until an operator starts it.
    pub(super) fn cut_power_everywhere(&mut self, for_us: u64, absent: Option<Host>) {
        // The check needs a running sentinel to tell which servers are unknown.
        self.check_copies();
        for host in 0..self.node_host(self.plan.nodes) {
            let down_us =
                if absent == Some(host) { FOREVER_MS * MS } else { self.rng.u64(for_us / 2..=for_us) };
            match host.checked_sub(self.sentinels.len()) {
                Some(node) => self.crash(node, Damage::PowerLoss, down_us),
                None => {
                    self.kill_sentinel(host);
                    self.restart_later(host, down_us);
                }
            }
        }
    }

    fn partition_servers(&mut self, fault: &Fault) {
        let is_inside = |host: Host| {
            host.checked_sub(self.sentinels.len()).is_some_and(|node| fault.size >> (node + 1) & 1 == 1)
        };
        let hosts = 0..self.client_host();
        let all = hosts.clone().flat_map(|a| hosts.clone().map(move |b| (a, b)));
        let pairs = all.filter(|(a, b)| is_inside(*a) != is_inside(*b)).collect();
        self.cut(NetworkFault::Blocks { pairs, lose: fault.size & 1 == 1 }, fault.for_ms * MS);
    }
}
