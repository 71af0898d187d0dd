//! Passes replies, push messages and hook verdicts to the rules that wait for them. They only record what
//! arrived, and act on it at the group's next check.

use super::GroupRuntime;
use crate::base::model::{Address, Epoch};
use crate::base::resp::Reply;
use crate::base::stdx::time::Instant;
use crate::sentinel::failover::pre_hook::Verdict;
use crate::sentinel::injected_bugs::InjectedBugs;
use crate::sentinel::ledger::Group;
use crate::sentinel::monitor::instances::{Instance, PendingRequest};
use crate::sentinel::monitor::request::Request;
use crate::sentinel::replicas::lease::LeaseReply;

/// First element of the push message with which a master requests a lease.
const LEASE_WANTED: &str = "vedette-lease-wanted";
/// Pushed by a master before a clean shutdown.
const STOPPING: &str = "vedette-stopping";
/// Pushed repeatedly by a master whose shutdown waits for a switchover.
const SWITCHOVER_WANTED: &str = "vedette-switchover-wanted";

/// The server that sent a reply or a push message.
#[derive(Clone, Copy)]
pub(crate) struct Sender<'a> {
    pub address: &'a Address,
    pub instance: &'a Instance,
    pub group: &'a Group,
}

impl GroupRuntime {
    /// Records whether the server accepted or refused a command. Called for every reply.
    pub(crate) fn note_outcome(&mut self, address: &Address, request: &Request, reply: &Reply) {
        self.leader.refusals.note(address, request, reply);
    }

    /// Handles any reply from an address that has left the group.
    pub(crate) fn on_retired_reply(&mut self, address: &Address, request: &Request, reply: &Reply) {
        self.leader.retired.on_reply(address, request, reply);
    }

    /// Handles the reply to a command that reconfigures an instance. Returns whether the group must be
    /// checked at once.
    pub(crate) fn on_command_reply(
        &mut self,
        now: Instant,
        from: Sender,
        asked: &PendingRequest,
        reply: &Reply,
        bugs: InjectedBugs,
    ) -> bool {
        let Sender { address, instance, group } = from;
        let (leader, generation) = (&mut self.leader, instance.generation);
        if let Some(run_id) = instance.current_info().and_then(|info| info.run_id.as_ref()) {
            leader.roles.start_roles.on_reply(now, group, (address, run_id), &asked.request, reply);
        }
        match &asked.request {
            Request::Lease { .. } if bugs.any_stamp_counts => {
                leader.lease.accept_any_reply(now, address, generation, reply);
            }
            Request::Lease { quorum, .. } => {
                let changed = leader.lease.answered(now, address, generation, reply);
                let withdrawn = leader.lease.quorum_answered(address, *quorum, reply);
                return changed || (withdrawn && !group.settings.safe());
            }
            Request::Fence { epoch, .. } => {
                if let (Some(attempt), Some(info)) = (leader.failover.attempt_mut(), instance.current_info())
                {
                    let epoch = if bugs.epoch_reused { attempt.epoch() } else { *epoch };
                    attempt.record_fence_reply(now, epoch, address, &group.master, info, reply);
                }
            }
            Request::PauseWrites { .. } => {
                if let Some(attempt) = leader.failover.attempt_mut() {
                    attempt.record_pause_reply(now, asked.at, instance.possibly_foreign_info(), reply);
                }
            }
            Request::ReadMinReplicas | Request::SetMinReplicas { .. } | Request::SetMinReplicasLag { .. } => {
                leader.min_replicas.answered(now, address, generation, reply);
            }
            Request::CountReplicas => return leader.min_replicas.replica_count.on_reply(now, reply),
            Request::KillScript => self.script_killer.on_reply(address, reply),
            Request::ReadCommandStats => leader.wait_usage.on_reply(address, generation, reply),
            Request::ListClientOutput => leader.roles.demotions.on_client_list(address, reply),
            // The effect is verified through INFO.
            _ => {}
        }
        true
    }

    /// Handles a push message. Returns whether the group must be checked at once. A sentinel that does not grant
    /// the master's lease ignores lease requests.
    pub(crate) fn on_push_message(&mut self, now: Instant, from: Sender, message: &[Reply]) -> bool {
        let Sender { address, instance, group } = from;
        let Some((kind, fields)) = message.split_first() else { return false };
        let is_master = group.master == *address;
        let run_id = || instance.current_info().and_then(|info| info.run_id.clone());
        match kind.as_str() {
            Some(STOPPING) if is_master => {
                self.trigger.note_stopping(run_id());
                false
            }
            Some(SWITCHOVER_WANTED) if is_master => {
                let Some(run_id) = run_id() else { return false };
                self.leader.shutdown_switchover.note_request(now, run_id);
                true
            }
            Some(LEASE_WANTED) => LeaseReply::of(fields).is_some_and(|stamped| {
                self.leader.lease.on_lease_request(now, address, instance.generation, stamped)
            }),
            _ => false,
        }
    }

    /// Records the pre-failover hook's verdict. Returns false if the attempt of this epoch is over.
    pub(crate) fn on_hook_verdict(&mut self, epoch: Epoch, verdict: Verdict) -> bool {
        let attempt = self.leader.failover.attempt_mut().filter(|attempt| attempt.epoch() == epoch);
        attempt.map(|attempt| attempt.record_hook_verdict(verdict)).is_some()
    }
}
