//! The clients of a zone world. They run on the host of each present or former master, so that a master that is cut
//! off keeps getting writes. One sends `SET`, and another `SET` and `WAIT`.

use super::Run;
use crate::simulation::cluster::key_name;
use crate::simulation::process::ID_SEPARATOR;
use crate::simulation::values::Values;
use std::collections::BTreeMap;
use vedette::base::model::tolerance::AtRisk;
use vedette::base::resp::Reply;

#[derive(Clone, Copy)]
struct Write {
    id: u64,
    /// The replica count of its `WAIT`, or 0.
    wait: usize,
    sent_us: u64,
}

/// The clients of one group.
#[derive(Default)]
pub(super) struct Writers {
    /// Keeps its last value when no sentinel is left.
    pub(super) master: usize,
    /// The count for WAIT. Only a stock master with a fixed sync quorum needs more than 1.
    wait: usize,
    /// The write in flight, by server and by whether the client uses `WAIT`.
    clients: BTreeMap<(usize, bool), Option<Write>>,
    pub(super) acknowledged: Values,
    confirmed: Values,
    /// When the newest plain write was sent that a master outside the lost hosts has acknowledged.
    pub(super) served_us: u64,
    /// The longest time between two such writes.
    pub(super) longest_gap_us: u64,
}

impl Run {
    pub(super) fn send_writes(&mut self) {
        for group in self.groups() {
            if let Some(committed) = self.group(group) {
                let master = self.world.node_at(&committed.master).expect("no server moves");
                let fixed = committed.settings.policy.sync_quorum.filter(|_| !committed.bundled);
                let writers = &mut self.writers[group];
                writers.master = master;
                writers.wait = fixed.unwrap_or(1);
                for waits in [false, true] {
                    writers.clients.entry((master, waits)).or_default();
                }
            }
            for ((node, waits), pending) in self.writers[group].clients.clone() {
                let write = self.world.nodes[node]
                    .node
                    .alive
                    .then(|| pending.unwrap_or_else(|| self.send_write(node, waits)));
                self.writers[group].clients.insert((node, waits), write);
            }
        }
    }

    fn send_write(&mut self, node: usize, waits: bool) -> Write {
        self.last_write += 1;
        let (id, group) = (self.last_write, self.world.group_of(node));
        let wait = if waits { self.writers[group].wait } else { 0 };
        if self.world.has_real_servers() {
            let tag = key_name(self.world.cluster().plan.slot_of(group));
            let confirmation = if waits { format!("\r\nWAIT {wait} 400") } else { String::new() };
            self.world.send_local_request(
                node,
                id,
                &format!("SET {{{tag}}}{ID_SEPARATOR}{id} v{confirmation}"),
            );
        } else {
            self.world.at_node(node, |server, now, out| server.write(now, id, wait, out));
        }
        Write { id, wait, sent_us: self.world.now_us }
    }

    /// The number of replicas that confirmed the write, or an error. `None` while the client must wait.
    fn take_reply(&mut self, node: usize, write: Write) -> Option<Result<usize, &'static str>> {
        if !self.world.has_real_servers() {
            return self.world.cluster_mut().write_replies.remove(&write.id);
        }
        Some(match self.world.take_local_replies(node, write.id, 1 + usize::from(write.wait > 0))?[..] {
            [Reply::Simple(_), Reply::Integer(acks)] => Ok(acks as usize),
            [Reply::Simple(_), ..] => Ok(0),
            _ => Err("not acknowledged"),
        })
    }

    pub(super) fn collect_replies(&mut self) {
        for group in self.groups() {
            for ((node, waits), pending) in self.writers[group].clients.clone() {
                let Some(write) = pending else { continue };
                let Some(reply) = self.take_reply(node, write) else { continue };
                let is_serving = node == self.master(group) && !self.is_server_lost(node);
                let writers = &mut self.writers[group];
                writers.clients.insert((node, waits), None);
                let Ok(acks) = reply else { continue };
                writers.acknowledged.insert(write.id);
                if waits && acks >= write.wait {
                    writers.confirmed.insert(write.id);
                }
                if is_serving && !waits {
                    writers.longest_gap_us =
                        writers.longest_gap_us.max(write.sent_us.saturating_sub(writers.served_us));
                    writers.served_us = write.sent_us;
                }
            }
        }
    }

    /// The writes on the master, or if that is lost, on any remaining server.
    pub(super) fn surviving_writes(&self, group: usize) -> Values {
        let (master, mut writes) = (self.master(group), Values::default());
        for node in self.servers_left(group).filter(|node| *node == master || self.is_server_lost(master)) {
            writes.add(&self.world.writes_in_memory(node));
        }
        writes
    }

    pub(super) fn lost_writes(&self, group: usize) -> AtRisk {
        let (writers, surviving) = (&self.writers[group], self.surviving_writes(group));
        if self.servers_left(group).next().is_none() {
            AtRisk::All
        } else if writers.confirmed.without(&surviving).next().is_some() {
            AtRisk::Confirmed
        } else if writers.acknowledged.without(&surviving).next().is_some() {
            AtRisk::Unconfirmed
        } else {
            AtRisk::None
        }
    }

    /// Keeps the effects of earlier failures out of later checks.
    pub(super) fn reset_measurements(&mut self) {
        for group in self.groups() {
            let surviving = self.surviving_writes(group);
            let writers = &mut self.writers[group];
            writers.acknowledged.keep(&surviving);
            writers.confirmed.keep(&surviving);
            writers.longest_gap_us = 0;
        }
    }
}
