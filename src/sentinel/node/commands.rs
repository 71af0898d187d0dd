//! Routes operator commands: the leader decides them, and other sentinels forward or queue them.

use super::Sentinel;
use crate::base::model::NodeId;
use crate::base::stdx::time::Now;
use crate::sentinel::fleet::command::archive::ArchiveCommand;
use crate::sentinel::fleet::leadership::takeover;
use crate::sentinel::fleet::membership::{PeerCommand, majority_loss_error};
use crate::sentinel::fleet::proposals::{QueuedCommand, REMOVED, ReplyTo};
use crate::sentinel::fleet::secrets::seal_command;
use crate::sentinel::group::restore::commit_obstacle;
use crate::sentinel::ledger::decision::{Decision, WebhookRequest};
use crate::sentinel::{Action, Command, SessionId};

const OBSERVING: &str =
    "ERR this fleet only observes and changes no server; use the fleet that supervises the group";

impl Sentinel {
    /// Executes a client's command here or forwards it to the leader. The reply comes once, as
    /// [`Action::Respond`], when the command is committed or refused.
    pub fn propose_command(
        &mut self,
        now: Now,
        session: SessionId,
        command: &Command,
        actions: &mut Vec<Action>,
    ) {
        let reply_to = ReplyTo::Session(session);
        if self.local.is_removed() {
            return reply_to.answer(Some(REMOVED), actions);
        }
        if let Command::Archive(ArchiveCommand::Report(report)) = command {
            return self.archives.on_report(&view!(self), now.mono, session, report, actions);
        }
        match seal_command(&view!(self), self.monitor.credentials(), command) {
            Ok(sealed) => self.submit_command(now, reply_to, sealed, actions),
            Err(refusal) => reply_to.answer(Some(refusal), actions),
        }
    }

    pub(super) fn on_forwarded_command(
        &mut self,
        now: Now,
        from: NodeId,
        request: u64,
        argv: &[Vec<u8>],
        actions: &mut Vec<Action>,
    ) {
        let reply_to = ReplyTo::Peer { id: from, request };
        match Command::parse(argv) {
            None => {
                reply_to.answer(Some("ERR the leader does not know this command; upgrade it"), actions);
            }
            Some(Command::Peer(PeerCommand::Failing { id })) if id == from => {
                // An event for each restart would push all others out of the history.
                if self.readiness.note_disk_exit(now.mono, id) {
                    self.membership.note_disk_failure(now.mono, id);
                }
                self.report_disk_failures(now, actions);
            }
            Some(Command::Peer(PeerCommand::Duplicate { id })) => self.on_duplicate_report(now, id, actions),
            Some(Command::Archive(ArchiveCommand::Report(report))) => {
                self.archives.on_relayed_report(now.mono, *report);
            }
            Some(command) => self.submit_command(now, reply_to, command, actions),
        }
    }

    /// Executes or forwards a command, or queues it until there is a leader.
    pub(super) fn submit_command(
        &mut self,
        now: Now,
        reply_to: ReplyTo,
        command: Command,
        actions: &mut Vec<Action>,
    ) {
        if let Err(command) = self.route_command(now, reply_to, command, actions) {
            self.proposals.enqueue(now.mono, &view!(self), reply_to, command, actions);
        }
    }

    pub(super) fn retry_queued_commands(&mut self, now: Now, actions: &mut Vec<Action>) {
        for QueuedCommand { reply_to, command, until } in self.proposals.take_queued() {
            if let Err(command) = self.route_command(now, reply_to, command, actions) {
                let until = self.first_election.deadline().map_or(until, |deadline| deadline.max(until));
                self.proposals.requeue(now.mono, QueuedCommand { reply_to, command, until }, actions);
            }
        }
    }

    /// Returns the command if there is no leader to decide it.
    fn route_command(
        &mut self,
        now: Now,
        reply_to: ReplyTo,
        command: Command,
        actions: &mut Vec<Action>,
    ) -> Result<(), Command> {
        // A new leader's first entry imports its configured groups, and the command may refer to one of them.
        if self.is_active_leader() && self.ledger.leader == Some(self.config.id) {
            let command = self.without_file_password(&command).unwrap_or(command);
            self.decide(now, reply_to, &command, actions);
            return Ok(());
        }
        self.proposals.forward(now.mono, &view!(self), reply_to, command, actions)
    }

    /// As leader, validates a command and proposes its decisions.
    fn decide(&mut self, now: Now, reply_to: ReplyTo, command: &Command, actions: &mut Vec<Action>) {
        if self.config.observe
            && matches!(
                command,
                Command::Failover { .. }
                    | Command::Restore(_)
                    | Command::Shared(_)
                    | Command::Drill(_)
                    | Command::Cluster(_)
                    | Command::AbandonShard { .. }
            )
        {
            return reply_to.answer(Some(OBSERVING), actions);
        }
        if let Command::Peer(change) = command
            && let Some(error) = majority_loss_error(&view!(self), change)
        {
            return reply_to.answer(Some(&error), actions);
        }
        if let Command::Webhook { name, request: WebhookRequest::Enable } = command {
            self.hooks.webhook_enabled(name);
        }
        if let Command::Cluster(command) = command {
            return self.submit_cluster_command(now.mono, reply_to, command.clone(), actions);
        }
        if self.accept_data_loss(command) {
            return reply_to.answer(None, actions);
        }
        if let Command::Drill(command) = command
            && self.defer_for_preflight(now, reply_to, command, actions)
        {
            return;
        }
        if self.defer_for_setting_check(now, reply_to, command, actions) {
            return;
        }
        let decisions = match command {
            Command::ConfirmUpgrade => takeover::confirm_upgrade(&view!(self)),
            Command::Drill(command) => self.drill_decisions(now, command),
            Command::AbandonShard { cluster, shard } => self.abandon_shard(now, cluster, shard, actions),
            other => {
                let refused = self
                    .switchover_error(now.mono, other)
                    .or_else(|| self.past_schedule_error(now, other))
                    .or_else(|| self.restore_error(other))
                    .or_else(|| self.forget_error(now.mono, other))
                    .or_else(|| self.durability_error(now.mono, other));
                refused.map_or_else(|| other.decisions(&self.ledger), Err)
            }
        };
        let decisions = match decisions {
            Ok(decisions) if decisions.is_empty() => {
                return self.answer_repeated_command(now.mono, reply_to, command, actions);
            }
            Ok(mut decisions) => {
                let through = match reply_to {
                    ReplyTo::Session(_) => self.config.id,
                    ReplyTo::Peer { id, .. } => id,
                };
                self.attach_request_evidence(now, through, &mut decisions);
                self.protect_replicas_from_reset(now.mono, &mut decisions);
                self.apply_file_durability(&mut decisions);
                self.withhold_file_login(&mut decisions);
                self.prevent_import_after_removal(&mut decisions);
                self.restore_min_replicas_on_remove(now.mono, &decisions, actions);
                decisions
            }
            Err(error) => return reply_to.answer(Some(&error), actions),
        };
        self.propose_for_client(now, reply_to, decisions, actions);
    }

    fn restore_error(&self, command: &Command) -> Option<String> {
        let Command::Restore(command) = command else { return None };
        let mut groups = self.ledger.restore_members(&command.committed_group(&self.ledger)?.name);
        groups.find_map(|group| commit_obstacle(group, self.monitor.registry()))
    }

    /// Proposes one entry. The client is answered when it is applied or refused.
    pub(super) fn propose_for_client(
        &mut self,
        now: Now,
        reply_to: ReplyTo,
        decisions: Vec<Decision>,
        actions: &mut Vec<Action>,
    ) {
        // A single-node fleet commits at once, so the recipient must be registered first.
        let index = self.consensus.last_index() + 1;
        self.proposals.await_commit(index, self.consensus.term(), reply_to);
        if let Err(error) = self.propose(now, decisions, actions)
            && self.proposals.take_pending(index).is_some()
        {
            reply_to.answer(Some(&error), actions);
        }
    }
}
