//! Routes replies, push messages, hook verdicts and relayed leases to their group.

use super::Sentinel;
use crate::base::model::{Address, Epoch, NodeId};
use crate::base::resp::Reply;
use crate::base::stdx::time::Instant;
use crate::sentinel::group::Sender;
use crate::sentinel::monitor::instances::PendingRequest;
use crate::sentinel::replicas::lease::relay::{self, RelayRequest};
use crate::sentinel::{Action, Verdict};

impl Sentinel {
    /// Handles the reply to a command that reconfigures an instance. Returns whether the group must be
    /// checked at once.
    pub(super) fn on_command_reply(
        &mut self,
        now: Instant,
        name: &str,
        address: &Address,
        asked: &PendingRequest,
        reply: &Reply,
    ) -> bool {
        let Some(runtime) = self.groups.get_mut(name) else { return false };
        let (Some(group), Some(instance)) = (self.ledger.group(name), self.monitor.registry().get(address))
        else {
            return false;
        };
        runtime.on_command_reply(now, Sender { address, instance, group }, asked, reply, self.bugs)
    }

    pub(super) fn on_push_message(&mut self, now: Instant, address: &Address, message: &[Reply]) {
        let Some(instance) = self.monitor.registry().get(address) else { return };
        let name = instance.group.clone();
        let (Some(group), Some(runtime)) = (self.ledger.group(&name), self.groups.get_mut(&name)) else {
            return;
        };
        if runtime.on_push_message(now, Sender { address, instance, group }, message) {
            self.monitor.wake_group(&name, now);
        }
    }

    pub(super) fn on_hook_verdict(&mut self, now: Instant, group: &str, epoch: Epoch, verdict: Verdict) {
        if self.groups.get_mut(group).is_some_and(|runtime| runtime.on_hook_verdict(epoch, verdict)) {
            self.monitor.wake_group(group, now);
        }
    }

    /// As relay: forwards a LEASE from the current leader to the master.
    pub(super) fn relay_lease(
        &mut self,
        now: Instant,
        from: NodeId,
        relay: RelayRequest<'_>,
        actions: &mut Vec<Action>,
    ) {
        if self.consensus.leader() != Some(from) {
            return;
        }
        let name = relay.group;
        let Some(request) = relay.accept(from, &self.ledger, self.monitor.registry()) else { return };
        if let Some(group) = self.ledger.group(name) {
            self.monitor.send(now, group, &group.master, request, actions);
        }
    }

    /// As relay: returns the master's reply to the leader.
    pub(super) fn relay_lease_reply(
        &self,
        to: NodeId,
        group: &str,
        address: &Address,
        reply: &Reply,
        actions: &mut Vec<Action>,
    ) {
        if let Some(message) = relay::relayed_reply(self.monitor.registry(), group, address, reply) {
            actions.push(Action::SendPeer { to, message });
        }
    }
}
