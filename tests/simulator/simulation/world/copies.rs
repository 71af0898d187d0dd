//! Reports the sentinels' decisions and the servers' full syncs to the I18 checker.

use super::{GROUP, World};
use crate::simulation::data_node::{DataNode, Entry};
use crate::simulation::schedule::Who;
use vedette::base::model::event::{Event, EventKind};

impl World {
    pub(super) fn note_readable(&mut self) {
        // A change of leader takes longer than one probe, so it interrupts every server's readable time.
        let leader = self.resolve_target(Who::Leader).filter(|at| self.answer(*at).is_some());
        for node in 0..self.plan.nodes {
            let readable = leader.is_some_and(|leader| {
                let host = &self.nodes[node];
                let group = self.sentinels[leader].core.as_ref().and_then(|core| core.ledger().group(GROUP));
                host.fault_free_since.is_some()
                    && self.is_connected(leader, node)
                    && self.network.is_fault_free(leader, self.node_host(node))
                    && group.is_some_and(|group| group.knows(&host.node.address))
            });
            self.newest_copy.note_readable(self.now_us, node, readable);
        }
    }

    /// Called when any sentinel first emits this event.
    pub(super) fn check_decision(&mut self, event: &Event) {
        let (chooses, publishes) = match event.kind {
            EventKind::TryFailover => return self.newest_copy.attempt_begins(self.now_us),
            EventKind::DataLossRisk => return self.newest_copy.risk_reported(),
            EventKind::FailoverEnd => return self.newest_copy.attempt_ends(),
            kind if kind.ends_attempt() => return self.newest_copy.attempt_ends(),
            EventKind::SelectedReplica => (true, false),
            EventKind::SwitchMaster => (false, true),
            EventKind::Reconfirmed => (true, true),
            _ => return,
        };
        let Some(node) = event.instance.as_ref().and_then(|address| self.last_node_at(address)) else {
            return;
        };
        let servers: Vec<&DataNode> = self.nodes[..self.plan.nodes].iter().map(|host| &host.node).collect();
        // A server that restarted since the leader read it says nothing about the leader's choice.
        let unchanged = self.ledger_names_process(node);
        if chooses && unchanged {
            self.newest_copy.chosen(self.now_us, node, &servers);
        }
        let mixed = self.plan.deployment.as_ref().is_some_and(|deployment| deployment.mixed);
        let lost = (event.kind == EventKind::SwitchMaster && mixed && unchanged)
            .then(|| self.newest_copy.confirmed_and_missing(&self.held_anywhere(), servers[node]))
            .flatten();
        if publishes {
            self.newest_copy.published(node, &servers);
            self.newest_copy.attempt_ends();
        }
        if let Some(write) = lost {
            let address = &self.nodes[node].node.address;
            self.checkers.fail(violation!(
                P2,
                "{address} was promoted without write {write}, which WAIT had confirmed"
            ));
        }
        if chooses && unchanged {
            self.check_chosen_holds_own_data(node);
        }
    }

    /// Whether the newest ledger names the running process of this server as master or successor.
    fn ledger_names_process(&self, node: usize) -> bool {
        let server = &self.nodes[node].node;
        let Some(group) = self.newest_group().filter(|_| server.alive) else { return false };
        let successor = group.failover.as_ref().and_then(|failover| failover.successor_run.as_ref());
        group.run_id.iter().chain(successor).any(|run_id| run_id.to_string() == server.run_id())
    }

    pub(super) fn check_overwrite(&mut self, node: usize, before: &[Entry], after: &[Entry]) {
        // Only operations worlds report key counts. Without them, a stock server that restarted empty looks
        // the same as one that loaded its AOF.
        let visible = self.plan.bundled || self.plan.deployment.is_some();
        if let Some((write, chosen)) = self.newest_copy.overwritten(node, before, after).filter(|_| visible) {
            self.checkers.fail(violation!(I18, "{} held more than the chosen {} and lost write {write} on a sentinel's order, without +data-loss-risk",
                self.nodes[node].node.address, self.nodes[chosen].node.address
            ));
        }
    }
}
