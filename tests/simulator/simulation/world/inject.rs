//! Injects one scheduled fault. The target is resolved at injection time, so that it hits the current master
//! or leader.

use super::{Event, MS, World};
use crate::simulation::data_node::ApplyFault;
use crate::simulation::network::{Host, NetworkFault};
use crate::simulation::schedule::{Fault, Kind, Who};

impl World {
    /// Resolves a fault target to a host, if one matches now.
    pub fn resolve_target(&self, who: Who) -> Option<Host> {
        match who {
            Who::Nobody => None,
            Who::Node(index) => (index < self.plan.nodes).then(|| self.node_host(index)),
            Who::Sentinel(index) => Some(index).filter(|index| *index < self.sentinels.len()),
            Who::Master if self.cluster.is_none() => self.newest_master().map(|index| self.node_host(index)),
            Who::Master | Who::Source | Who::Target | Who::SourceReplica | Who::TargetReplica => {
                self.resolve_cluster_target(who)
            }
            Who::Leader => (0..self.sentinels.len())
                .find(|&at| crate::simulation::adapter::is_leader(&self.sentinels[at])),
        }
    }

    /// The master of the newest epoch that any sentinel knows of.
    pub fn newest_master(&self) -> Option<usize> {
        let known = (0..self.sentinels.len()).filter_map(|index| self.committed_master(index));
        known.max_by_key(|(_, epoch)| *epoch).and_then(|(address, _)| self.node_at(&address))
    }

    pub(super) fn inject_scheduled_fault(&mut self, index: usize) {
        // A chained fault may become due after the fault phase has ended.
        if self.chained_faults.over {
            return;
        }
        let fault = self.faults[index].clone();
        self.inject_fault(&fault);
    }

    pub fn inject_fault(&mut self, fault: &Fault) {
        if self.is_combined() && self.inject_combined_fault(fault) {
            return;
        }
        if self.has_workload() && self.inject_durability_fault(fault) {
            return;
        }
        if self.cluster.is_some() && self.inject_cluster_fault(fault) {
            return;
        }
        let for_us = fault.for_ms * MS;
        let (who, with) = (self.resolve_target(fault.who), self.resolve_target(fault.with));
        let lose = fault.size & 1 == 1;
        let node = who.and_then(|host| host.checked_sub(self.sentinels.len()));
        if fault.kind != Kind::Reuse {
            self.addresses.note_fault(self.now_us);
        }
        let node_of = |world: &World, host: Host| host.checked_sub(world.sentinels.len());
        match (fault.kind, who) {
            (Kind::Kill | Kind::Bounce, Some(host)) => self.kill(host, fault.size, for_us),
            (Kind::Pause, Some(host)) => {
                self.pause(host);
                self.schedule(self.now_us + for_us, Event::Resume { host });
            }
            (Kind::Isolate, Some(host)) => {
                let others = (0..=self.client_host()).filter(|other| *other != host);
                let pairs = others.flat_map(|other| [(host, other), (other, host)]).collect();
                self.cut(NetworkFault::Blocks { pairs, lose }, for_us);
            }
            (Kind::Split, _) => {
                let far = |host: &Host| fault.size >> (host + 1) & 1 == 1;
                let hosts = 0..=self.client_host();
                let pairs = hosts
                    .clone()
                    .flat_map(|a| hosts.clone().map(move |b| (a, b)))
                    .filter(|(a, b)| far(a) != far(b))
                    .collect();
                self.cut(NetworkFault::Blocks { pairs, lose }, for_us);
            }
            (Kind::OneWay | Kind::Cut | Kind::Slow, Some(a)) => {
                let Some(b) = with.filter(|b| *b != a) else { return };
                let both = if fault.kind == Kind::OneWay { vec![(a, b)] } else { vec![(a, b), (b, a)] };
                self.cut(
                    match fault.kind {
                        Kind::Slow => NetworkFault::Slow { pairs: both, most_us: fault.size as u64 * MS },
                        _ => NetworkFault::Blocks { pairs: both, lose },
                    },
                    for_us,
                );
            }
            (Kind::Delay, _) => self.cut(NetworkFault::Delay { most_us: fault.size as u64 * MS }, for_us),
            (Kind::Loss, _) => self.cut(NetworkFault::Loss { percent: fault.size as u32 }, for_us),
            (Kind::Duplicate, _) => self.cut(NetworkFault::Duplicate { percent: fault.size as u32 }, for_us),
            (Kind::Reorder, _) => self.cut(NetworkFault::Reorder { percent: fault.size as u32 }, for_us),
            (Kind::WallJump, Some(host)) if host < self.sentinels.len() => {
                self.note(format!("s{}: the wall clock jumps by {} ms", host + 1, fault.size));
                self.sentinels[host].wall_skew_ms += fault.size;
            }
            (Kind::Drift, Some(host)) => {
                self.note(format!("{}: the clock runs {} ppm fast", self.host_name(host), fault.size));
                let now = self.now_us;
                match node_of(self, host) {
                    None => {
                        self.sentinels[host].clock.drift(now, fault.size);
                        self.rearm(host);
                    }
                    Some(node) => self.nodes[node].clock.drift(now, fault.size),
                }
            }
            (Kind::DiskSlow, Some(host)) => {
                self.note(format!("{}: a sync takes up to {} ms", self.host_name(host), fault.size));
                match node_of(self, host) {
                    None => self.slow_disk(host, fault.size as u64 * MS, for_us),
                    Some(node) => {
                        self.nodes[node].stutter_us = fault.size as u64 * MS;
                        let until_us = self.now_us + for_us;
                        self.schedule(self.now_us, Event::Stutter { node, until_us });
                    }
                }
            }
            (Kind::DiskFull, Some(host)) => {
                self.note(format!("{}: the disk is full", self.host_name(host)));
                match node_of(self, host) {
                    None => self.fill_disk(host, for_us),
                    Some(node) => {
                        self.nodes[node].node.disk_full = true;
                        self.schedule(self.now_us + for_us, Event::DiskFaultEnd { host, generation: 0 });
                    }
                }
            }
            (Kind::DiskTorn, Some(host)) if host < self.sentinels.len() => {
                self.tear_disk(host, fault.size == 1, for_us);
            }
            (Kind::DiskLies, Some(host)) if host < self.sentinels.len() => {
                self.note(format!("s{}: the disk lies", host + 1));
                self.fake_syncs(host, for_us);
            }
            (Kind::Rogue, Some(host)) => {
                if let Some(node) = node_of(self, host).filter(|node| self.nodes[*node].node.alive) {
                    self.note(format!("somebody makes {} a master", self.nodes[node].node.address));
                    let argv = ["REPLICAOF", "NO", "ONE"].map(|word| word.as_bytes().to_vec());
                    self.at_node(node, |node, now, out| drop(node.command(now, &argv, out)));
                }
            }
            (
                Kind::Add
                | Kind::Replace
                | Kind::Remove
                | Kind::Switchover
                | Kind::Set
                | Kind::Reset
                | Kind::Maintenance,
                who,
            ) => self.send_operator_command(fault, who),
            (Kind::Wipe, Some(host)) => self.wipe(host, fault.size, for_us),
            (Kind::Join, _) => self.start_non_voter((fault.size == 1).then_some(for_us)),
            (Kind::Relocate, _) => self.relocate_sentinels(for_us),
            (Kind::Rollout, _) => self.begin_rollout(fault.size, for_us),
            (Kind::Reuse, _) => self.reuse_address(fault.who, fault.size),
            (Kind::Move | Kind::MoveAll | Kind::FailoverTo | Kind::ApplyError, _) => {
                let Some(node) = node else { return };
                match fault.kind {
                    Kind::Move => self.move_server(node, fault.size, for_us),
                    Kind::MoveAll => self.move_all_but(node, fault.size, for_us),
                    Kind::FailoverTo => self.failover_to(node),
                    _ => self.break_apply(node, fault.size, for_us),
                }
            }
            _ => {}
        }
    }

    fn break_apply(&mut self, node: usize, size: i64, for_us: u64) {
        if !self.nodes[node].node.bundled {
            return;
        }
        let fault = if size == 1 { ApplyFault::Partial } else { ApplyFault::Rejected };
        self.note(format!("{} cannot apply writes ({fault:?})", self.nodes[node].node.address));
        if fault == ApplyFault::Partial {
            // Its data will match no offset, so it is no usable copy of any write.
            self.record_destroyed_writes(node, 0);
        }
        self.nodes[node].node.apply_fault = Some(fault);
        self.schedule(self.now_us + for_us, Event::ApplyFaultEnd { node });
    }

    pub(super) fn cut(&mut self, fault: NetworkFault, for_us: u64) {
        self.note(self.describe(&fault));
        self.begin_network_fault(fault, for_us);
    }

    pub(super) fn describe(&self, fault: &NetworkFault) -> String {
        let names = |pairs: &[(Host, Host)]| {
            let pair = |(a, b): &(Host, Host)| format!("{}>{}", self.host_name(*a), self.host_name(*b));
            pairs.iter().map(pair).collect::<Vec<_>>().join(" ")
        };
        match fault {
            NetworkFault::Blocks { pairs, lose } => {
                format!("{} {}", if *lose { "losing" } else { "blocked" }, names(pairs))
            }
            NetworkFault::Slow { pairs, most_us } => {
                format!("slow up to {} ms: {}", most_us / MS, names(pairs))
            }
            NetworkFault::Delay { most_us } => format!("all is late by up to {} ms", most_us / MS),
            NetworkFault::Loss { percent } => format!("{percent} % are lost"),
            NetworkFault::HostLoss { host, percent } => {
                format!("{percent} % are lost at {}", self.host_name(*host))
            }
            NetworkFault::Duplicate { percent } => format!("{percent} % come twice"),
            NetworkFault::Reorder { percent } => format!("{percent} % come out of order"),
        }
    }

    fn kill(&mut self, host: Host, size: i64, for_us: u64) {
        let Some(node) = host.checked_sub(self.sentinels.len()) else {
            if self.sentinels[host].core.is_some() {
                self.kill_sentinel(host);
                self.restart_later(host, for_us);
            }
            return;
        };
        let (keep_data, keep_dir) = (size == 0 || size >= 3, size != 2);
        self.kill_node(node, keep_data);
        if size >= 3 {
            self.record_lost_copy(node);
        }
        if size >= 3 && self.has_real_servers() {
            self.tear_directory(node, size == 4);
        } else if size >= 3 && self.plan.bundled {
            let most = self.nodes[node].node.offset().min(40);
            let lost = self.rng.u64(0..=most);
            self.note(format!("{} loses the last {lost} entries", self.nodes[node].node.address));
            let kept = self.nodes[node].node.data.len().saturating_sub(lost as usize);
            self.record_destroyed_writes(node, kept);
            self.nodes[node].node.tear(lost, size == 4);
        }
        self.schedule(self.now_us + for_us, Event::Restart { host, keep_data, keep_dir });
    }
}
