//! Asking the fleet to agree: what this sentinel wants itself, and what clients want, here or by way of the
//! leader. Promises each client one answer. Commands that find no leader are the business of [`held`].

pub(super) mod held;

use super::command::Command;
use super::decision::{BadEntry, Decision, Entry, WebhookWish};
use super::members::PeerCommand;
use super::node::{Asker, Sentinel};
use super::{Action, PeerMessage, SessionId, peer_codec};
use crate::consensus::ProposeError;
use crate::model::NodeId;
use crate::resp::{Protocol, Writer};
use crate::stdx::time::Now;

const NO_LEADER: &str = "ERR no sentinel leads: a majority of the fleet cannot be reached; nothing was changed, try again; \
    if that majority is lost for good, use `vedette recover`";
/// What a sentinel that is no member any more answers.
pub const REMOVED: &str = "ERR this sentinel was removed from the fleet; ask another one, and stop this one";
pub(super) const UNKNOWN_FATE: &str =
    "ERR leadership changed before this was agreed; it may or may not happen: look, then try again";

/// A finished answer: OK, or an error that names its code.
pub(super) fn respond(session: SessionId, error: Option<&str>) -> Action {
    let mut bytes = Vec::new();
    // Simple strings and errors look alike in both protocols.
    let mut writer = Writer::new(&mut bytes, Protocol::Resp2);
    match error {
        None => writer.ok(),
        Some(error) => writer.error(error),
    }
    Action::Respond { session, bytes }
}

impl Sentinel {
    /// The bytes of one entry, with what this sentinel saw that bears on it.
    pub(super) fn entry(&mut self, now: Now, mut decisions: Vec<Decision>) -> Result<Vec<u8>, String> {
        let level = self.ledger.feature_level();
        if let Some(needed) = decisions.iter().map(Decision::feature_level).find(|needed| *needed > level) {
            return Err(format!(
                "ERR this needs feature level {needed} and the fleet is at {level}: upgrade every sentinel"
            ));
        }
        self.testify(now, &mut decisions);
        let entry = Entry { at_ms: now.wall.as_millis(), by: self.config.id, decisions };
        entry.encode().map_err(|error| {
            if matches!(error, BadEntry::Unreadable { .. }) {
                self.unreadable = Some(error.to_string());
            }
            format!("ERR {error}")
        })
    }

    /// What was last not proposed, since no sentinel could have read it from the log.
    pub fn unreadable(&self) -> Option<&str> {
        self.unreadable.as_deref()
    }

    /// Asks the fleet to agree; the index it will have if it is agreed in this term.
    pub(super) fn propose(
        &mut self,
        now: Now,
        decisions: Vec<Decision>,
        actions: &mut Vec<Action>,
    ) -> Result<u64, String> {
        let data = self.entry(now, decisions)?;
        let mut out = Vec::new();
        // A fleet of one agrees before it returns.
        self.commits.proposed(self.consensus.last_index() + 1, now.mono);
        let result = self.consensus.propose(now, data, &mut out);
        self.carry_out(now, out, false, actions);
        result.map_err(|error| match error {
            ProposeError::NotLeader { .. } => NO_LEADER.to_owned(),
            other => format!("ERR {other}"),
        })
    }

    /// A client's command, here or passed to the leader. The answer comes as [`Action::Respond`],
    /// once, when it is agreed or refused.
    pub fn propose_command(
        &mut self,
        now: Now,
        session: SessionId,
        command: &Command,
        actions: &mut Vec<Action>,
    ) {
        if self.removed {
            actions.push(respond(session, Some(REMOVED)));
            return;
        }
        match self.sealed(command) {
            Ok(sealed) => self.take(now, Asker::Session(session), sealed, actions),
            Err(refusal) => actions.push(respond(session, Some(refusal))),
        }
    }

    pub(super) fn take_forwarded(
        &mut self,
        now: Now,
        from: NodeId,
        request: u64,
        argv: &[Vec<u8>],
        actions: &mut Vec<Action>,
    ) {
        let asker = Asker::Peer { id: from, request };
        match Command::parse(argv) {
            None => {
                self.answer(asker, Some("ERR the leader does not know this command; upgrade it"), actions);
            }
            Some(Command::Peer(PeerCommand::Failing { id })) if id == from => {
                self.take_last_words(now, id, actions);
            }
            Some(Command::Peer(PeerCommand::Duplicate { id })) => self.take_duplicate(now, id, actions),
            Some(command) => self.take(now, asker, command, actions),
        }
    }

    fn decide(&mut self, now: Now, asker: Asker, command: &Command, actions: &mut Vec<Action>) {
        if let Command::Peer(change) = command
            && let Some(error) = self.too_few_left(change)
        {
            return self.answer(asker, Some(&error), actions);
        }
        if let Command::Webhook { name, wish: WebhookWish::Enable } = command {
            self.webhooks.enabled(name);
        }
        if self.takes_loss(command) {
            return self.answer(asker, None, actions);
        }
        if let Command::Drill(command) = command
            && self.rehearses_first(now, asker, command, actions)
        {
            return;
        }
        let decisions = match command {
            Command::Drill(command) => self.drill_decisions(now, command),
            other => {
                let refused =
                    self.refuses_switchover(now.mono, other).or_else(|| self.refuses_time(now, other));
                refused.map_or_else(|| other.decisions(&self.ledger), Err)
            }
        };
        let decisions = match decisions {
            Ok(decisions) if decisions.is_empty() => return self.answer(asker, None, actions),
            Ok(mut decisions) => {
                let through = match asker {
                    Asker::Session(_) => self.config.id,
                    Asker::Peer { id, .. } => id,
                };
                self.testify_asked(now, through, &mut decisions);
                self.spare_copies(now.mono, &mut decisions);
                self.give_back_before(now.mono, &decisions, actions);
                decisions
            }
            Err(error) => return self.answer(asker, Some(&error), actions),
        };
        // A fleet of one agrees at once: who asked must be known before.
        let index = self.consensus.last_index() + 1;
        self.pending.insert(index, (self.consensus.term(), asker));
        if let Err(error) = self.propose(now, decisions, actions)
            && self.pending.remove(&index).is_some()
        {
            self.answer(asker, Some(&error), actions);
        }
    }

    pub(super) fn answer(&self, asker: Asker, error: Option<&str>, actions: &mut Vec<Action>) {
        actions.push(match asker {
            Asker::Session(session) => respond(session, error),
            Asker::Peer { id, request } => Action::SendPeer {
                to: id,
                message: PeerMessage::Forwarded {
                    id: request,
                    error: error.map(|text| peer_codec::fitting(text).to_owned()),
                },
            },
        });
    }
}
