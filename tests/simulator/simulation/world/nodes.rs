//! Hosts of the simulated data nodes: executes their outputs over the network, and kills and restarts them.

use super::{CLIENT, Event, MS, NodeHost, REPLICATION, World};
use crate::simulation::data_node::{DataNode, Output, ReplMessage, Role};
use crate::simulation::network::Host;
use crate::simulation::values::Values;
use vedette::base::model::Address;
use vedette::base::resp::Reply;
use vedette::base::resp::link::LinkError;

impl World {
    pub(super) fn at_node(&mut self, index: usize, act: impl FnOnce(&mut DataNode, u64, &mut Vec<Output>)) {
        let now = self.node_clock(index);
        let mut out = Vec::new();
        act(&mut self.nodes[index].node, now, &mut out);
        if self.nodes[index].node.alive {
            self.nodes[index].node.advance_cluster(now, &mut out);
        }
        self.execute_outputs(index, out);
    }

    pub(super) fn execute_outputs(&mut self, node: usize, outputs: Vec<Output>) {
        for output in outputs {
            let output =
                if self.cluster.is_some() { self.cluster_output(node, output) } else { Some(output) };
            let Some(output) = output else { continue };
            match output {
                Output::Answered { .. } | Output::Observed(_) | Output::MoveChanged => {
                    unreachable!("only servers of cluster worlds produce {output:?}")
                }
                Output::Repl { to, message } => {
                    let Some(target) = self.server_at(&to) else { continue };
                    let (from_host, to_host) = (self.node_host(node), self.node_host(target));
                    let from = self.nodes[node].node.address.clone();
                    if !self.nodes[target].node.alive {
                        continue;
                    }
                    let run = self.nodes[target].node.run;
                    let event = Event::Repl { from, to: target, run, message };
                    self.send(REPLICATION, from_host, to_host, event);
                }
                Output::Resynced { after, .. } if self.is_foreign(node) => {
                    self.check_foreign_resync(node, &after)
                }
                // The other installation's clients and sentinels are not modelled.
                _ if self.is_foreign(node) => {}
                Output::TookOver { from } => self.took_over(node, &from),
                Output::Written { value, result } => {
                    let epoch = self.nodes[node].node.epoch;
                    if result.is_ok() {
                        let reason = self.nodes[node].node.describe_lease(self.node_clock(node));
                        self.checkers.acknowledged(self.now_us, node, epoch, value, &reason);
                    }
                    if let Ok(acks) = result {
                        self.newest_copy.acknowledged(node, &self.nodes[node].node, value, acks);
                    }
                    let (from, to) = (self.node_host(node), self.client_host());
                    self.send(CLIENT, from, to, Event::ClientAnswer { value, result });
                }
                Output::BecameMaster { epoch } => {
                    self.note(format!("{} became master at epoch {epoch}", self.nodes[node].node.address));
                    let data = self.nodes[node].node.data.clone();
                    let held = self.held_anywhere();
                    self.checkers.became_master(node, epoch, &data, &held);
                    // The sentinels notice a return only with their next probe and commit.
                    self.checkers.give_up_absent(epoch, self.now_us.saturating_sub(500_000));
                    self.check_handover(node, epoch);
                    self.check_old_lease_expired(node, epoch);
                }
                Output::Pushed { message } => {
                    let Some((sentinel, channel)) = self.nodes[node].lessor else { continue };
                    let instance = self.nodes[node].node.address.clone();
                    let (from, to) = (self.node_host(node), self.sentinel_host(sentinel));
                    self.send(channel, from, to, Event::Pushed { sentinel, channel, instance, message });
                }
                Output::Resynced { before, after } => {
                    self.note(format!(
                        "{} resynced: {} writes -> {} entries",
                        self.nodes[node].node.address,
                        before.len(),
                        after.len()
                    ));
                    // Until its first VEDETTE command, a server at a new address acts as plain Redis and
                    // follows its start script.
                    let unsupervised = self.plan.deployment.is_some() && self.nodes[node].node.epoch == 0;
                    if !self.note_foreign_data(node, &after) {
                        if !unsupervised {
                            self.checkers.resynced(node, &before, &after);
                        }
                        self.check_overwrite(node, &before, &after);
                    }
                }
            }
        }
    }

    /// Writes that some node still holds. The guarantee does not cover a write whose copies are all lost.
    pub fn held_anywhere(&self) -> Values {
        let forgotten = &self.checkers.forgotten;
        let known = self.own_nodes().iter().filter(|host| !forgotten.contains(&host.node.address));
        known.flat_map(|host| host.node.writes()).collect()
    }

    /// After a switchover, the successor must have every write that the master acknowledged before it was
    /// fenced.
    fn check_handover(&mut self, successor: usize, epoch: u64) {
        // If the master dies meanwhile, other servers are fenced too. One may be a master of an earlier epoch
        // with writes that were already lost.
        let Some(old) = self.checkers.master_before(epoch).filter(|old| *old != successor) else { return };
        if !self.nodes[old].node.alive || self.nodes[old].node.fenced_at != Some(epoch) {
            return;
        }
        let (had, has) = (self.nodes[old].node.data.clone(), self.nodes[successor].node.data.clone());
        self.checkers.handed_over(epoch, &had, &has);
    }

    /// A promotion must wait until the previous master's write lease has expired.
    fn check_old_lease_expired(&mut self, successor: usize, epoch: u64) {
        let vouched = (0..self.plan.nodes).find(|&other| {
            let node = &self.nodes[other].node;
            let is_master = node.alive && node.bundled && node.role == Role::Master && node.epoch > 0;
            other != successor && is_master && node.epoch < epoch && node.has_lease(self.node_clock(other))
        });
        if let Some(old) = vouched {
            let reason = self.nodes[old].node.describe_lease(self.node_clock(old));
            let old_epoch = self.nodes[old].node.epoch;
            self.checkers.still_leased((old, old_epoch), successor, epoch, &reason);
        }
    }

    /// Records that a fault destroys this server's copy of the entries from position `first` on.
    pub(super) fn record_destroyed_writes(&mut self, index: usize, first: usize) {
        // The entries of a cluster include their key, and `ClusterChecker` judges them.
        if self.cluster.is_none() {
            let writes = self.nodes[index].node.data.iter().skip(first).copied().collect();
            self.checkers.accepted_loss.record_destroyed(index, &writes);
        }
    }

    pub fn kill_node(&mut self, index: usize, keep_data: bool) {
        // Also if the server is down already, because it then restarts without its data.
        if !keep_data {
            self.record_lost_copy(index);
            self.record_destroyed_writes(index, 0);
        }
        if !self.nodes[index].node.alive {
            return;
        }
        self.note(format!("kill {}", self.nodes[index].node.address));
        self.nodes[index].paused = false;
        for event in std::mem::take(&mut self.nodes[index].deferred) {
            self.reset_unaccepted_link(event);
        }
        self.nodes[index].supervisors.clear();
        self.newest_copy.stopped(index);
        if self.has_real_servers() {
            self.kill_process(index, keep_data);
        }
        let closed = self.nodes[index].node.kill(keep_data);
        let from = self.nodes[index].node.address.clone();
        for (to, link) in closed {
            if let Some(target) = self.server_at(&to).filter(|&target| self.nodes[target].node.alive) {
                let run = self.nodes[target].node.run;
                let (from_host, to_host) = (self.node_host(index), self.node_host(target));
                let message = ReplMessage::Closed { link };
                let event = Event::Repl { from: from.clone(), to: target, run, message };
                self.send(REPLICATION, from_host, to_host, event);
            }
        }
        for sentinel in 0..self.sentinels.len() {
            if let Some(&(channel, _)) = self.sentinels[sentinel].links.get(&from)
                && self.server_reached_by(channel).is_none_or(|reached| reached == index)
            {
                let life = self.sentinels[sentinel].life;
                let reason = LinkError::Reset;
                let event = Event::LinkDown {
                    sentinel,
                    life,
                    channel: Some(channel),
                    instance: from.clone(),
                    why: reason,
                };
                self.send(channel, self.node_host(index), sentinel, event);
            }
        }
    }

    pub(super) fn restart(&mut self, host: Host, keep_data: bool, keep_dir: bool) {
        let Some(index) = host.checked_sub(self.sentinels.len()) else {
            if self.sentinels[host].core.is_none() && self.sentinels[host].enrolled {
                self.start_sentinel(host);
            }
            return;
        };
        if !self.nodes[index].node.alive && self.may_restart(index) {
            self.nodes[index].node.restart(keep_data, keep_dir);
            self.note(format!(
                "{} restarts (data {keep_data}, dir {keep_dir})",
                self.nodes[index].node.address
            ));
            if self.has_real_servers() {
                self.start_process(index, keep_data);
            }
        }
    }

    /// A supervised master that shuts down cleanly notifies its sentinels first.
    pub(super) fn announce_shutdown(&mut self, index: usize) {
        let NodeHost { node, paused, .. } = &self.nodes[index];
        if !node.alive || *paused || node.epoch == 0 || node.role != Role::Master {
            return;
        }
        self.push_to_supervisors(index, "vedette-stopping");
    }

    pub(super) fn push_to_supervisors(&mut self, index: usize, text: &str) {
        let instance = self.nodes[index].node.address.clone();
        for (sentinel, channel) in self.nodes[index].supervisors.clone() {
            let message = vec![Reply::Bulk(text.into())];
            let event = Event::Pushed { sentinel, channel, instance: instance.clone(), message };
            self.send(channel, self.node_host(index), self.sentinel_host(sentinel), event);
        }
    }

    /// An operator sends `FAILOVER TO` to the master of `target`.
    pub(super) fn failover_to(&mut self, target: usize) {
        let replica = &self.nodes[target].node;
        let Role::Replica { master } = &replica.role else { return };
        let runs = |node: &usize| self.nodes[*node].node.alive && !self.nodes[*node].paused;
        let Some(master) = self.node_at(master).filter(runs) else { return };
        if replica.bundled || replica.priority == 0 {
            return;
        }
        let address = replica.address.clone();
        let reply = self.send_directly(master, &["FAILOVER", "TO", &address.host, &address.port.to_string()]);
        let answer = reply.error().unwrap_or("OK");
        self.note(format!(
            "operator: FAILOVER TO {address} on {}: {answer}",
            self.nodes[master].node.address
        ));
    }

    fn took_over(&mut self, node: usize, from: &Address) {
        let address = self.nodes[node].node.address.clone();
        self.note(format!("{address} took over from {from} by FAILOVER"));
        if self.node_at(from).is_some_and(|from| self.newest_copy.handed_over(from, node)) {
            // The operator's application does not wait for the sentinels.
            self.client.target = Some(address);
        }
    }

    /// Sends a command from a client that is not one of this fleet's sentinels.
    pub(super) fn send_directly(&mut self, node: usize, args: &[&str]) -> Reply {
        let argv: Vec<Vec<u8>> = args.iter().map(|word| word.as_bytes().to_vec()).collect();
        let (now, mut out) = (self.node_clock(node), Vec::new());
        let reply = self.nodes[node].node.command(now, &argv, &mut out);
        self.execute_outputs(node, out);
        reply
    }

    /// Simulates blocking disk syncs: the server alternates between stalling and running briefly.
    pub(super) fn stutter(&mut self, node: usize, until_us: u64) {
        let host = self.node_host(node);
        if self.nodes[node].stutter_us == 0 || self.now_us >= until_us {
            self.nodes[node].stutter_us = 0;
            return;
        }
        let stall_us = self.rng.u64(1..=self.nodes[node].stutter_us);
        if self.nodes[node].node.alive && !self.nodes[node].paused {
            self.nodes[node].paused = true;
            self.schedule(self.now_us + stall_us, Event::Resume { host });
        }
        let again = self.now_us + stall_us + self.rng.u64(5..100) * MS;
        self.schedule(again, Event::Stutter { node, until_us });
    }
}
