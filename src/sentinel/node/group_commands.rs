//! Calls the group rules that an operator's command involves: before it is proposed, when it is applied, and
//! when its reply is due.

use super::Sentinel;
use crate::base::model::{Address, NodeId};
use crate::base::resp::link::RequestId;
use crate::base::stdx::time::{Instant, Now};
use crate::sentinel::failover::switchover::scheduled;
use crate::sentinel::fleet::proposals::ReplyTo;
use crate::sentinel::group::evidence::Observations;
use crate::sentinel::group::precheck;
use crate::sentinel::ledger::decision::Decision;
use crate::sentinel::replicas::durability_replies::ModeChange;
use crate::sentinel::replicas::{durability, reset};
use crate::sentinel::roles::{min_replicas, release};
use crate::sentinel::{Action, Command, FailoverRequest};

impl Sentinel {
    /// The error if this leader's observations rule out the requested switchover.
    pub(super) fn switchover_error(&self, now: Instant, command: &Command) -> Option<String> {
        let Command::Failover { name, request: FailoverRequest::Now(how) } = command else { return None };
        let runtime = self.groups.get(name).map(Box::as_ref);
        precheck::switchover_error(now, self.ledger.group(name)?, self.monitor.registry(), runtime, how)
    }

    /// The error if a switchover is scheduled for a time in the past.
    pub(super) fn past_schedule_error(&self, now: Now, command: &Command) -> Option<String> {
        let Command::Failover { name, request: FailoverRequest::At { at_ms, .. } } = command else {
            return None;
        };
        self.ledger.group(name)?;
        scheduled::past_schedule_error(now.wall.as_millis(), *at_ms)
    }

    /// The error if it is not safe to forget the replica now.
    pub(super) fn forget_error(&self, now: Instant, command: &Command) -> Option<String> {
        let Command::Forget { name, replica } = command else { return None };
        let group = self.ledger.group(name).filter(|group| group.replicas.contains(replica))?;
        reset::forget_error(&self.ledger, self.monitor.registry(), now, group, replica)
    }

    /// The error if `SENTINEL SET` asks for a durability that the group cannot provide.
    pub(super) fn durability_error(&mut self, now: Instant, command: &Command) -> Option<String> {
        let Command::Set { name, options } = command else { return None };
        let group = self.ledger.group(name)?;
        let mut settings = group.settings.clone();
        // An invalid option is reported by `Command::decisions`.
        options.iter().try_for_each(|(name, value)| settings.set(name, value)).ok()?;
        if self.config.observe && settings.uses_durability() {
            return Some(
                "ERR this fleet only observes, so it cannot provide synchronous durability".to_owned(),
            );
        }
        let error = durability::change_refusal(group, self.monitor.registry(), &settings, now)?;
        // The operator may have just reconfigured a server, and will try again.
        self.monitor.poll_info(group, now);
        Some(error)
    }

    /// Handles FAILOVER with FORCE in a group without a known master. Returns whether it applied.
    pub(super) fn accept_data_loss(&mut self, command: &Command) -> bool {
        let Command::Failover { name, request: FailoverRequest::Now(how) } = command else { return false };
        let (Some(group), Some(runtime)) = (self.ledger.group(name), self.groups.get_mut(name)) else {
            return false;
        };
        how.force && runtime.accept_data_loss(group, self.monitor.registry())
    }

    pub(super) fn attach_evidence(&self, now: Now, decisions: &mut Vec<Decision>) {
        self.observations().attach_evidence(now, decisions);
    }

    pub(super) fn attach_request_evidence(&self, now: Now, through: NodeId, decisions: &mut Vec<Decision>) {
        self.observations().attach_request_evidence(now, through, decisions);
    }

    fn observations(&self) -> Observations<'_> {
        Observations {
            id: self.config.id,
            started_at: self.local.started_at(),
            ledger: &self.ledger,
            registry: self.monitor.registry(),
            peers: &self.peers,
            groups: &self.groups,
        }
    }

    /// Replies to a command whose entry was applied. The reply is deferred if the command began a plain
    /// switchover or set a synchronous mode.
    pub(super) fn reply_to_applied_command(
        &mut self,
        now: Instant,
        reply_to: ReplyTo,
        decisions: &[Decision],
        actions: &mut Vec<Action>,
    ) {
        if !self.failover_replies.defer(
            now,
            &self.ledger,
            decisions,
            reply_to,
            self.proposals.latency().latest(),
        ) {
            let change = ModeChange::from_decisions(&self.ledger, decisions);
            self.answer_when_in_force(now, reply_to, change, actions);
        }
    }

    pub(super) fn answer_failovers(&mut self, now: Instant, actions: &mut Vec<Action>) {
        for (reply_to, error) in self.failover_replies.take_due(now, &self.ledger) {
            reply_to.answer(error.as_deref(), actions);
        }
    }

    pub(super) fn protect_replicas_from_reset(&self, now: Instant, decisions: &mut Vec<Decision>) {
        reset::protect_replicas(&self.ledger, self.monitor.registry(), now, decisions);
    }

    /// Notes replicas that returned while an applied SENTINEL RESET was being committed.
    pub(super) fn note_replicas_returned_during_reset(&mut self, now: Instant, decisions: &[Decision]) {
        for decision in decisions {
            if let Decision::Reset { group, forget } = decision
                && let Some(runtime) = self.groups.get_mut(group)
            {
                let returned = reset::returned_replicas(&self.ledger, self.monitor.registry(), group, forget);
                runtime.note_returned_replicas(now, returned);
            }
        }
    }

    pub(super) fn restore_min_replicas_on_remove(
        &mut self,
        now: Instant,
        decisions: &[Decision],
        actions: &mut Vec<Action>,
    ) {
        for group in decisions.iter().filter_map(removed_group).filter_map(|name| self.ledger.group(name)) {
            for (address, request) in min_replicas::restore_requests(group) {
                self.monitor.send(now, group, address, request, actions);
            }
        }
    }

    /// Called before the entry at `index` is applied, while the ledger still has the groups that it removes.
    pub(super) fn release_servers(
        &mut self,
        now: Instant,
        index: u64,
        decisions: &[Decision],
        actions: &mut Vec<Action>,
    ) {
        let named = decisions.iter().filter_map(removed_group).filter_map(|name| self.ledger.group(name));
        // The ledger ignores the removal of a group that has become a shard since it was proposed.
        for group in named.filter(|group| group.shard_of().is_none()) {
            for (address, request) in release::release_requests(group, self.monitor.registry()) {
                if let Some(id) = self.monitor.send(now, group, address, request, actions) {
                    self.releases.note_sent(now, address.clone(), id, index);
                }
            }
        }
    }

    pub(super) fn on_release_reply(
        &mut self,
        address: &Address,
        request: RequestId,
        actions: &mut Vec<Action>,
    ) {
        if self.releases.is_release(address, request) {
            self.end_release(address, actions);
        }
    }

    pub(super) fn expire_releases(&mut self, now: Instant, actions: &mut Vec<Action>) {
        for address in self.releases.overdue(now) {
            self.end_release(&address, actions);
        }
    }

    pub(super) fn end_release(&mut self, address: &Address, actions: &mut Vec<Action>) {
        if let Some(reply_to) = self.releases.end(address, actions) {
            reply_to.answer(None, actions);
        }
    }
}

fn removed_group(decision: &Decision) -> Option<&str> {
    match decision {
        Decision::Remove { group } => Some(group),
        _ => None,
    }
}
