//! Routes replies, push messages, hook verdicts and relayed leases to their group.

use super::{Sentinel, Timer};
use crate::model::event::{Event, EventKind};
use crate::model::{Address, Epoch, NodeId};
use crate::resp::Reply;
use crate::sentinel::group::Sender;
use crate::sentinel::monitor::request::Request;
use crate::sentinel::replicas::lease::relay::{self, RelayRequest};
use crate::sentinel::{Action, Verdict};
use crate::stdx::time::Instant;

impl Sentinel {
    /// Handles the reply to a command that reconfigures an instance. Returns whether the group must be
    /// checked at once.
    pub(crate) fn command_answered(
        &mut self,
        now: Instant,
        name: &str,
        address: &Address,
        request: &Request,
        reply: &Reply,
    ) -> bool {
        let Some(runtime) = self.groups.get_mut(name) else { return false };
        let (Some(group), Some(instance)) = (self.ledger.group(name), self.registry.get(address)) else {
            return false;
        };
        runtime.on_command_reply(now, Sender { address, instance, group }, request, reply, self.bugs)
    }

    pub(super) fn on_push_message(&mut self, now: Instant, address: &Address, message: &[Reply]) {
        let Some(instance) = self.registry.get(address) else { return };
        let name = instance.group.clone();
        let (Some(group), Some(runtime)) = (self.ledger.group(&name), self.groups.get_mut(&name)) else {
            return;
        };
        if runtime.on_push_message(now, Sender { address, instance, group }, message) {
            self.wake_group(&name, now);
        }
    }

    pub(super) fn hook_answered(&mut self, now: Instant, group: &str, epoch: Epoch, verdict: Verdict) {
        if self.groups.get_mut(group).is_some_and(|runtime| runtime.on_hook_verdict(epoch, verdict)) {
            self.schedule.sooner(&Timer::Group(group.to_owned()), now);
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
        let Some(request) = relay.accept(from, &self.ledger, &self.registry) else { return };
        if let Some(master) = self.ledger.group(name).map(|group| group.master.clone()) {
            self.send_request(now, name, &master, request, actions);
        }
    }

    /// As relay: returns the master's reply to the leader.
    pub(crate) fn relay_answer(
        &self,
        to: NodeId,
        group: &str,
        address: &Address,
        reply: &Reply,
        actions: &mut Vec<Action>,
    ) {
        if let Some(message) = relay::relayed_reply(&self.registry, group, address, reply) {
            actions.push(Action::SendPeer { to, message });
        }
    }

    /// Clears pending reports that this committed event covers.
    pub(crate) fn note_emitted_event(&mut self, event: &Event) {
        self.clear_reported_disk_failure(event);
        let Some(instance) = event.instance.as_ref().filter(|_| event.kind == EventKind::Reboot) else {
            return;
        };
        if let Some(instance) = self.registry.get_mut(instance) {
            instance.rebooted = false;
        }
    }
}
