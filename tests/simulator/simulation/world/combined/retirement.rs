//! Retires a stock server with the steps of `vedette migrate`, and checks I37: it does not go on taking writes when its
//! service manager starts it again.

use super::environment::Damage;
use crate::simulation::combined::Count;
use crate::simulation::data_node::Role;
use crate::simulation::world::{GROUP, World};
use vedette::base::session::SessionId;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Step {
    AwaitReplicaRole,
    Forget,
    AwaitReply(SessionId),
    Done,
}

#[derive(Clone, Copy)]
pub(super) struct Retirement {
    node: usize,
    down_us: u64,
    step: Step,
}

impl Retirement {
    pub(super) fn on_ok(&mut self, session: SessionId) {
        if self.step == Step::AwaitReply(session) {
            self.step = Step::Done;
        }
    }
}

impl World {
    pub(super) fn retire(&mut self, node: usize, down_us: u64) {
        if self.combined().operator.retirement.is_some() {
            return;
        }
        self.operator_state().retirement = Some(Retirement { node, down_us, step: Step::AwaitReplicaRole });
        if self.is_committed_master(node) {
            self.submit(1, &format!("SENTINEL FAILOVER {GROUP}"));
        }
    }

    pub(super) fn continue_retirement(&mut self) {
        let Some(Retirement { node, down_us, step }) = self.combined().operator.retirement else { return };
        let address = self.nodes[node].node.address.clone();
        let is_removed = self.combined().operator.removed.contains(&node);
        let next = match step {
            Step::AwaitReplicaRole if self.chained_faults.over => None,
            Step::AwaitReplicaRole if self.is_committed_master(node) || !self.is_settled() => return,
            Step::AwaitReplicaRole => {
                self.operator_state().has_requested_removal = true;
                self.crash(node, Damage::None, down_us);
                Some(Step::Forget)
            }
            Step::Forget if is_removed => {
                let session = self.next_session();
                self.submit(session, &format!("SENTINEL RETIRE {GROUP} {address}"));
                Some(Step::AwaitReply(session))
            }
            Step::Forget if !self.nodes[node].node.alive => {
                self.submit(1, &format!("SENTINEL FORGET {GROUP} {address}"));
                return;
            }
            // A server that is in the group again is no longer retired.
            _ => is_removed.then_some(step),
        };
        self.operator_state().retirement = next.map(|step| Retirement { node, down_us, step });
    }

    fn retired_server(&self) -> Option<usize> {
        let done = self.combined().operator.retirement.filter(|retirement| retirement.step == Step::Done);
        done.map(|retirement| retirement.node)
    }

    /// A stock server in the master role takes writes from any client that has its address.
    pub(super) fn writable_retired_server(&self) -> Option<usize> {
        self.retired_server()
            .filter(|node| self.nodes[*node].node.alive && self.nodes[*node].node.role == Role::Master)
    }

    /// A server that restarts with an old `replicaof` copies any master at that address, so the shared ID proves nothing.
    pub(super) fn has_id_of_retired_master(&self, node: usize) -> bool {
        let server = &self.nodes[node].node;
        server.role != Role::Master
            && self
                .writable_retired_server()
                .is_some_and(|retired| self.nodes[retired].node.replid == server.replid)
    }

    pub(super) fn check_retired_server(&mut self) {
        let Some(node) = self.retired_server() else { return };
        let server = &self.nodes[node].node;
        if self.writable_retired_server().is_none() {
            self.checker().counts.increase(Count::RetiredServers, 1);
        } else if server.replid2.is_some_and(|(id, _)| self.combined().master_replids.contains(&id)) {
            self.checkers.fail(violation!(I37, "the retired {} goes on taking writes", server.address));
        } else {
            self.checker().counts.increase(Count::RetiredServersExempt, 1);
        }
    }
}
