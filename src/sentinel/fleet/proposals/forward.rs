//! Routes a command to the leader. A starting fleet has no leader for a few hundred milliseconds, and setup
//! scripts send commands as soon as it answers, so commands wait briefly for a leader.

use super::NO_LEADER;
use crate::consensus::Role;
use crate::sentinel::fleet::command::Command;
use crate::sentinel::fleet::peer::codec;
use crate::sentinel::node::{FORWARD_LIMIT, ReplyTo, Sentinel};
use crate::sentinel::{Action, PeerMessage};
use crate::stdx::time::{Duration, Instant, Now};

const TOO_LONG: &str = "ERR the command is too long to forward to the leader: split it into several commands";
/// Limit on queued commands. Further ones are refused at once.
const QUEUED_MAX: usize = 128;

/// A command that waits for a leader.
#[derive(Debug)]
pub(crate) struct QueuedCommand {
    reply_to: ReplyTo,
    command: Command,
    pub(crate) until: Instant,
}

impl Sentinel {
    /// Executes or forwards a command, or queues it until there is a leader.
    pub(crate) fn submit_command(
        &mut self,
        now: Now,
        reply_to: ReplyTo,
        command: Command,
        actions: &mut Vec<Action>,
    ) {
        let Err(command) = self.route_command(now, reply_to, command, actions) else { return };
        if self.queued_commands.len() >= QUEUED_MAX {
            return self.answer(reply_to, Some(NO_LEADER), actions);
        }
        // Two election timeouts, because the first election may fail.
        let limit =
            self.commit_timeout(Duration::from_millis(self.config.raft.election_milliseconds_max) * 2);
        self.queued_commands.push_back(QueuedCommand { reply_to, command, until: now.mono + limit });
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
        if self.consensus.leads_and_is_current() && self.ledger.leader == Some(self.config.id) {
            self.decide(now, reply_to, &command, actions);
            return Ok(());
        }
        let session = match reply_to {
            ReplyTo::Session(session) => session,
            ReplyTo::Peer { .. } if self.consensus.role() == Role::Leader => return Err(command),
            // The sender learns of the next leader by itself.
            ReplyTo::Peer { .. } => {
                self.answer(reply_to, Some(NO_LEADER), actions);
                return Ok(());
            }
        };
        let leader = self.consensus.leader().filter(|id| self.peers.get(id).is_some_and(|p| p.connected));
        let Some(to) = leader else { return Err(command) };
        let argv = command.words();
        if !codec::fits(&argv) {
            self.answer(reply_to, Some(TOO_LONG), actions);
            return Ok(());
        }
        let id = self.next_forward;
        self.next_forward += 1;
        let deadline = now.mono + self.commit_timeout(FORWARD_LIMIT);
        self.forwarded.insert(id, (session, deadline));
        actions.push(Action::SendPeer { to, message: PeerMessage::Forward { id, argv } });
        Ok(())
    }

    /// Retries queued commands, and refuses those that have waited too long for a leader.
    pub(crate) fn retry_queued_commands(&mut self, now: Now, actions: &mut Vec<Action>) {
        for QueuedCommand { reply_to, command, until } in std::mem::take(&mut self.queued_commands) {
            match self.route_command(now, reply_to, command, actions) {
                Ok(()) => {}
                Err(command) if now.mono < until => {
                    self.queued_commands.push_back(QueuedCommand { reply_to, command, until })
                }
                Err(_) => self.answer(reply_to, Some(NO_LEADER), actions),
            }
        }
    }

    /// Refuses all queued commands, when this sentinel can no longer route them.
    pub(crate) fn refuse_queued_commands(&mut self, error: &str, actions: &mut Vec<Action>) {
        for held in std::mem::take(&mut self.queued_commands) {
            self.answer(held.reply_to, Some(error), actions);
        }
    }
}
