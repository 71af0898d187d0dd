//! Routes a command to the leader. During an election, commands wait briefly for its result.

use super::{NO_LEADER, OUTCOME_UNKNOWN, Proposals, ReplyTo, respond};
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::consensus::Role;
use crate::sentinel::fleet::command::Command;
use crate::sentinel::fleet::peer::codec;
use crate::sentinel::fleet::view::NodeView;
use crate::sentinel::{Action, PeerMessage, SessionId};
use std::collections::VecDeque;

const TOO_LONG: &str = "ERR the command is too long to forward to the leader: split it into several commands";
/// Minimum time to wait for the leader's reply.
const FORWARD_LIMIT: Duration = Duration::from_secs(5);
/// How long an accepted command's reply waits for this sentinel's own disk. The command is committed in any case.
const APPLY_LIMIT: Duration = Duration::from_secs(2);
/// Limit on queued commands. Further ones are refused at once.
const QUEUED_MAX: usize = 128;

/// A command that waits for a leader.
#[derive(Debug)]
pub(crate) struct QueuedCommand {
    pub reply_to: ReplyTo,
    pub command: Command,
    pub until: Instant,
}

/// A forwarded command that the leader has accepted.
#[derive(Debug)]
pub(super) struct AcceptedCommand {
    session: SessionId,
    /// The last index of this sentinel's log when the reply arrived. The leader sends the entry before the reply.
    index: u64,
    until: Instant,
}

/// The message for a command that expects no reply. Request id 0 is never assigned, so a reply is ignored.
pub(crate) fn notify(command: &Command) -> PeerMessage {
    PeerMessage::Forward { id: 0, argv: command.words() }
}

impl Proposals {
    /// Forwards or refuses a command that this sentinel cannot decide. Returns the command if it has to wait
    /// for a leader.
    pub(crate) fn forward(
        &mut self,
        now: Instant,
        node: &NodeView<'_>,
        reply_to: ReplyTo,
        command: Command,
        actions: &mut Vec<Action>,
    ) -> Result<(), Command> {
        let session = match reply_to {
            ReplyTo::Session(session) => session,
            ReplyTo::Peer { .. } if node.consensus.role() == Role::Leader => return Err(command),
            // The sender learns of the next leader by itself.
            ReplyTo::Peer { .. } => {
                reply_to.answer(Some(NO_LEADER), actions);
                return Ok(());
            }
        };
        let leader = node.consensus.leader().filter(|id| node.peers.get(id).is_some_and(|p| p.connected));
        let Some(to) = leader else { return Err(command) };
        let argv = command.words();
        if !codec::fits(&argv) {
            reply_to.answer(Some(TOO_LONG), actions);
            return Ok(());
        }
        self.last_forward_id += 1;
        let id = self.last_forward_id;
        let deadline = now + self.commit_timeout(node, FORWARD_LIMIT);
        self.forwarded.insert(id, (session, deadline));
        actions.push(Action::SendPeer { to, message: PeerMessage::Forward { id, argv } });
        Ok(())
    }

    /// Passes the leader's reply to the client. OK waits until this sentinel has applied the command, so that the
    /// client can read back what it has set.
    pub(crate) fn on_leader_reply(
        &mut self,
        now: Instant,
        last_index: u64,
        id: u64,
        error: Option<&str>,
        actions: &mut Vec<Action>,
    ) {
        let Some((session, _)) = self.forwarded.remove(&id) else { return };
        match error {
            Some(_) => actions.push(respond(session, error)),
            None => self.accepted.push_back(AcceptedCommand {
                session,
                index: last_index,
                until: now + APPLY_LIMIT,
            }),
        }
    }

    /// Answers the accepted commands that are applied, or have waited too long.
    pub(crate) fn answer_accepted(&mut self, now: Instant, applied: u64, actions: &mut Vec<Action>) {
        let due = self
            .accepted
            .iter()
            .take_while(|command| command.index <= applied || command.until <= now)
            .count();
        actions.extend(self.accepted.drain(..due).map(|command| respond(command.session, None)));
    }

    /// Answers the forwarded commands that the leader has not answered in time.
    pub(crate) fn expire_forwarded(&mut self, now: Instant, actions: &mut Vec<Action>) {
        self.forwarded.retain(|_, (session, deadline)| {
            let expired = *deadline <= now;
            if expired {
                actions.push(respond(*session, Some(OUTCOME_UNKNOWN)));
            }
            !expired
        });
    }

    /// Queues a command until there is a leader, or refuses it if the queue is full.
    pub(crate) fn enqueue(
        &mut self,
        now: Instant,
        node: &NodeView<'_>,
        reply_to: ReplyTo,
        command: Command,
        actions: &mut Vec<Action>,
    ) {
        if self.queued.len() >= QUEUED_MAX {
            return reply_to.answer(Some(NO_LEADER), actions);
        }
        // Two election timeouts, because the first election may fail.
        let limit =
            self.commit_timeout(node, Duration::from_millis(node.config.raft.election_milliseconds_max) * 2);
        self.queued.push_back(QueuedCommand { reply_to, command, until: now + limit });
    }

    /// Removes all queued commands for another attempt.
    pub(crate) fn take_queued(&mut self) -> VecDeque<QueuedCommand> {
        std::mem::take(&mut self.queued)
    }

    /// Queues a command again, or refuses it if it has waited too long for a leader.
    pub(crate) fn requeue(&mut self, now: Instant, queued: QueuedCommand, actions: &mut Vec<Action>) {
        if now < queued.until {
            self.queued.push_back(queued);
        } else {
            queued.reply_to.answer(Some(NO_LEADER), actions);
        }
    }

    /// Refuses all queued commands, when this sentinel can no longer route them. Accepted ones get their OK.
    pub(crate) fn refuse_queued(&mut self, error: &str, actions: &mut Vec<Action>) {
        actions.extend(self.accepted.drain(..).map(|command| respond(command.session, None)));
        for queued in self.take_queued() {
            queued.reply_to.answer(Some(error), actions);
        }
    }

    /// The earliest time at which a forwarded or queued command expires.
    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        let queued = self.queued.front().map(|queued| queued.until);
        let accepted = self.accepted.front().map(|accepted| accepted.until);
        self.forwarded.values().map(|(_, deadline)| *deadline).chain(queued).chain(accepted).min()
    }
}
