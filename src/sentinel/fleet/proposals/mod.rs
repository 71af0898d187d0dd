//! Proposes decisions: this sentinel's own, and client commands, either locally or through the leader. Each
//! client gets exactly one reply. Commands that find no leader are queued in [`held`].

pub(crate) mod batch;
pub(crate) mod forward;
pub(crate) mod latency;

use super::command::Command;
use super::membership::PeerCommand;
use super::peer::codec;
use crate::consensus::ProposeError;
use crate::model::NodeId;
use crate::resp::{Protocol, Writer};
use crate::sentinel::ledger::decision::{BadEntry, Decision, Entry, WebhookRequest};
use crate::sentinel::node::{ReplyTo, Sentinel};
use crate::sentinel::{Action, PeerMessage, SessionId};
use crate::stdx::time::Now;

const NO_LEADER: &str = "ERR no sentinel leads: a majority of the fleet cannot be reached; nothing was changed, try again; \
    if that majority is lost for good, use `vedette recover`";
/// The reply of a sentinel that was removed from the fleet.
pub const REMOVED: &str = "ERR this sentinel was removed from the fleet; ask another one, and stop this one";
pub(crate) const OUTCOME_UNKNOWN: &str = "ERR leadership changed before the command was committed; it may or may not take effect: check the \
     state, then try again";

/// An encoded reply: OK, or an error that includes its code.
pub(crate) fn respond(session: SessionId, error: Option<&str>) -> Action {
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
    /// Encodes one log entry, adding this sentinel's evidence for the incident records.
    pub(crate) fn encode_entry(&mut self, now: Now, mut decisions: Vec<Decision>) -> Result<Vec<u8>, String> {
        let level = self.ledger.feature_level();
        if let Some(needed) = decisions.iter().map(Decision::feature_level).find(|needed| *needed > level) {
            return Err(format!(
                "ERR this needs feature level {needed} and the fleet is at {level}: upgrade every sentinel"
            ));
        }
        self.attach_evidence(now, &mut decisions);
        let entry = Entry { at_ms: now.wall.as_millis(), by: self.config.id, decisions };
        entry.encode().map_err(|error| {
            if matches!(error, BadEntry::Unreadable { .. }) {
                self.unreadable = Some(error.to_string());
            }
            format!("ERR {error}")
        })
    }

    /// The error of the last entry that was not proposed because no sentinel could have decoded it.
    pub fn unreadable(&self) -> Option<&str> {
        self.unreadable.as_deref()
    }

    /// Proposes one entry. Returns the index it will have if it commits in this term.
    pub(crate) fn propose(
        &mut self,
        now: Now,
        decisions: Vec<Decision>,
        actions: &mut Vec<Action>,
    ) -> Result<u64, String> {
        let data = self.encode_entry(now, decisions)?;
        let mut out = Vec::new();
        // A single-node fleet commits before `propose` returns.
        self.commits.proposed(self.consensus.last_index() + 1, now.mono);
        let result = self.consensus.propose(now, data, &mut out);
        self.handle_consensus_actions(now, out, false, actions);
        result.map_err(|error| match error {
            ProposeError::NotLeader { .. } => NO_LEADER.to_owned(),
            other => format!("ERR {other}"),
        })
    }

    /// Executes a client's command here or forwards it to the leader. The reply comes once, as
    /// [`Action::Respond`], when the command is committed or refused.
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
            Ok(sealed) => self.submit_command(now, ReplyTo::Session(session), sealed, actions),
            Err(refusal) => actions.push(respond(session, Some(refusal))),
        }
    }

    pub(crate) fn on_forwarded_command(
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
                self.answer(reply_to, Some("ERR the leader does not know this command; upgrade it"), actions);
            }
            Some(Command::Peer(PeerCommand::Failing { id })) if id == from => {
                self.receive_disk_failure(now, id, actions);
            }
            Some(Command::Peer(PeerCommand::Duplicate { id })) => self.on_duplicate_report(now, id, actions),
            Some(command) => self.submit_command(now, reply_to, command, actions),
        }
    }

    fn decide(&mut self, now: Now, reply_to: ReplyTo, command: &Command, actions: &mut Vec<Action>) {
        if let Command::Peer(change) = command
            && let Some(error) = self.too_few_left(change)
        {
            return self.answer(reply_to, Some(&error), actions);
        }
        if let Command::Webhook { name, wish: WebhookRequest::Enable } = command {
            self.webhooks.enabled(name);
        }
        if self.accept_data_loss(command) {
            return self.answer(reply_to, None, actions);
        }
        if let Command::Drill(command) = command
            && self.defer_for_preflight(now, reply_to, command, actions)
        {
            return;
        }
        let decisions = match command {
            Command::Drill(command) => self.drill_decisions(now, command),
            other => {
                let refused =
                    self.switchover_error(now.mono, other).or_else(|| self.past_schedule_error(now, other));
                refused.map_or_else(|| other.decisions(&self.ledger), Err)
            }
        };
        let decisions = match decisions {
            Ok(decisions) if decisions.is_empty() => return self.answer(reply_to, None, actions),
            Ok(mut decisions) => {
                let through = match reply_to {
                    ReplyTo::Session(_) => self.config.id,
                    ReplyTo::Peer { id, .. } => id,
                };
                self.attach_request_evidence(now, through, &mut decisions);
                self.protect_replicas_from_reset(now.mono, &mut decisions);
                self.restore_min_replicas_on_remove(now.mono, &decisions, actions);
                decisions
            }
            Err(error) => return self.answer(reply_to, Some(&error), actions),
        };
        // A single-node fleet commits at once, so the recipient must be registered first.
        let index = self.consensus.last_index() + 1;
        self.pending.insert(index, (self.consensus.term(), reply_to));
        if let Err(error) = self.propose(now, decisions, actions)
            && self.pending.remove(&index).is_some()
        {
            self.answer(reply_to, Some(&error), actions);
        }
    }

    pub(crate) fn answer(&self, reply_to: ReplyTo, error: Option<&str>, actions: &mut Vec<Action>) {
        actions.push(match reply_to {
            ReplyTo::Session(session) => respond(session, error),
            ReplyTo::Peer { id, request } => Action::SendPeer {
                to: id,
                message: PeerMessage::Forwarded {
                    id: request,
                    error: error.map(|text| codec::truncate_error(text).to_owned()),
                },
            },
        });
    }
}
