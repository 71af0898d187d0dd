//! The faults that stay at the end of a combined world, and the physical repairs that end them.

use super::environment::Damage;
use crate::simulation::combined::{Defect, Repair};
use crate::simulation::network::{Host, NetworkFault};
use crate::simulation::schedule::{Fault, Kind, When};
use crate::simulation::world::{MS, World};
use vedette::base::model::info::Info;

/// Longer than any run.
pub(super) const FOREVER_MS: u64 = 3_600_000;
const MAXMEMORY: u64 = 1 << 30;
/// The option of `move_server` that discards the directory.
const WITHOUT_DIRECTORY: i64 = 1;

impl World {
    pub(in crate::simulation::world) fn has_lasting_faults(&self) -> bool {
        self.plan.combined.as_ref().is_some_and(|plan| plan.operator.is_some())
    }

    pub(super) fn inject_lasting_faults(&mut self) {
        let healed_us = self.now_us;
        for fault in self.faults.clone().into_iter().filter(|fault| fault.when == When::Lasting) {
            self.run_until(healed_us + fault.at_ms * MS);
            // A recovery since the last check must not count as part of the next impairment.
            self.check_health();
            if let Some(host) = self.resolve_target(fault.who).filter(|_| !self.checkers.failed()) {
                self.note(format!("--- {fault} ---"));
                let for_ms = if fault.for_ms == 0 { FOREVER_MS } else { fault.for_ms };
                self.inject_lasting_fault(host, &Fault { for_ms, ..fault });
            }
        }
    }

    fn inject_lasting_fault(&mut self, host: Host, fault: &Fault) {
        // An alert needs a sentinel. The heartbeat webhook covers the loss of all of them.
        if self.running_sentinels() == [host] || self.is_destroyed(host) {
            return;
        }
        self.combined_mut().has_fault = !self.has_defect(Defect::PagesWithoutFault);
        self.stop_ambiguous_clone(fault);
        let earlier = self.sequence;
        match (fault.kind, host.checked_sub(self.sentinels.len())) {
            // The world has no hosts for a whole new cluster.
            (Kind::Destroy, Some(_))
                if self.group_count() > 1
                    && (0..self.group_count()).any(|group| self.is_group_destroyed(group)) => {}
            (Kind::Destroy, node) => {
                if fault.size == 1 {
                    self.cut_off(host, 0..self.client_host() + 1, fault);
                }
                self.destroy_host(host, node);
            }
            (Kind::PowerCut, _) => self.cut_power_everywhere(fault.for_ms * MS, Some(host)),
            (Kind::Maxmemory, Some(node)) => {
                self.set_maxmemory(node, MAXMEMORY);
                self.at_process(node, |process, now| process.set_used_memory(now, 2 * MAXMEMORY));
            }
            (Kind::LossyHost, _) => {
                self.cut(NetworkFault::HostLoss { host, percent: fault.size as u32 }, fault.for_ms * MS)
            }
            _ => self.inject_fault(fault),
        }
        for id in self.network_faults.range(earlier + 1..).map(|(id, _)| *id).collect::<Vec<_>>() {
            self.combined_mut().lasting_links.insert(id, host);
        }
    }

    pub(super) fn destroy_host(&mut self, host: Host, node: Option<usize>) {
        if let Some(node) = node {
            self.crash(node, Damage::DirectoryLost, FOREVER_MS * MS);
            self.combined_mut().destroyed.insert(node);
        } else {
            self.kill_sentinel(host);
            self.sentinels[host].enrolled = false;
        }
    }

    pub(super) fn is_destroyed(&self, host: Host) -> bool {
        match host.checked_sub(self.sentinels.len()) {
            Some(node) => self.combined().destroyed.contains(&node),
            None => !self.sentinels[host].enrolled,
        }
    }

    fn set_maxmemory(&mut self, node: usize, bytes: u64) {
        self.query_process(
            node,
            &["CONFIG", "SET", "maxmemory-policy", "noeviction", "maxmemory", &bytes.to_string()],
        );
    }

    pub(super) fn is_at_maxmemory(&mut self, node: usize) -> bool {
        let reply = self.query_process(node, &["INFO", "memory"]);
        reply.and_then(|reply| Info::parse(reply.as_str()?).number("maxmemory")) == Some(MAXMEMORY as i64)
    }

    pub(super) fn needs_repair(&mut self, host: Host, repair: Repair) -> bool {
        match (repair, host.checked_sub(self.sentinels.len())) {
            _ if self.is_destroyed(host) => repair == Repair::Replace,
            (Repair::Network, _) => self.combined().lasting_links.values().any(|faulty| *faulty == host),
            (Repair::Start, Some(node)) => !self.nodes[node].node.alive || self.nodes[node].paused,
            (Repair::Start, None) => !self.running_sentinels().contains(&host),
            (Repair::Disk, Some(node)) => self.nodes[node].node.disk_full,
            (Repair::Memory, Some(node)) => self.is_at_maxmemory(node),
            (Repair::Wipe, Some(_)) => true,
            _ => false,
        }
    }

    pub(super) fn repair(&mut self, host: Host, repair: Repair) {
        match (repair, host.checked_sub(self.sentinels.len())) {
            (Repair::Network, _) => {
                let links = self.combined_mut().lasting_links.extract_if(.., |_, faulty| *faulty == host);
                for (id, _) in links.collect::<Vec<_>>() {
                    self.end_network_fault(id);
                }
            }
            (Repair::Start, _) => {
                self.resume(host);
                self.restart(host, true, true);
            }
            (Repair::Disk, Some(node)) => self.nodes[node].node.disk_full = false,
            (Repair::Memory, Some(node)) => self.set_maxmemory(node, 4 * MAXMEMORY),
            (Repair::Replace, Some(node)) => {
                self.combined_mut().destroyed.remove(&node);
                self.repair(host, Repair::Network);
                self.repair(host, Repair::Disk);
                self.move_server(node, WITHOUT_DIRECTORY, MS);
            }
            (Repair::Replace, None) => {
                self.sentinels[host].enrolled = true;
                self.wipe(host, super::operator::AT_ONCE, MS);
                self.repair(host, Repair::Network);
            }
            (Repair::Wipe, Some(node)) => {
                self.crash(node, Damage::DirectoryLost, MS);
                self.resolve_master_for(node);
            }
            (Repair::Disk | Repair::Memory | Repair::Wipe, None) => {}
        }
    }
}
