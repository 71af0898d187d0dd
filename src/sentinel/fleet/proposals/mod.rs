//! [`Proposals`]: tracks decisions and client commands until they are committed or refused. Each client gets
//! exactly one reply.

mod batch;
mod forward;
pub(crate) mod latency;

use super::peer::codec;
use super::view::NodeView;
use crate::base::model::NodeId;
use crate::base::model::message::Message;
use crate::base::model::upgrade::RAISE_LEVEL;
use crate::base::resp::{Protocol, Writer};
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::consensus::ProposeError;
use crate::sentinel::ledger::Ledger;
use crate::sentinel::ledger::decision::{BadEntry, Decision, Entry};
use crate::sentinel::{Action, PeerMessage, SessionId};
pub(crate) use forward::{QueuedCommand, notify};
use latency::CommitLatency;
use std::collections::{BTreeMap, VecDeque};

const NO_LEADER: &str = Message::NoLeader.template();
/// The reply of a sentinel that was removed from the fleet.
pub(crate) const REMOVED: &str = Message::Removed.template();
pub(crate) const OUTCOME_UNKNOWN: &str = Message::OutcomeUnknown.template();

/// The recipient of a command's reply.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ReplyTo {
    Session(SessionId),
    Peer { id: NodeId, request: u64 },
}

impl ReplyTo {
    /// Sends OK, or an error that includes its code.
    pub(crate) fn answer(self, error: Option<&str>, actions: &mut Vec<Action>) {
        actions.push(match self {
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

/// An encoded reply: OK, or an error that includes its code.
fn respond(session: SessionId, error: Option<&str>) -> Action {
    let mut bytes = Vec::new();
    // Simple strings and errors look alike in both protocols.
    let mut writer = Writer::new(&mut bytes, Protocol::Resp2);
    match error {
        None => writer.ok(),
        Some(error) => writer.error(error),
    }
    Action::Respond { session, bytes }
}

/// Returns the error reply if a decision needs a higher feature level than the fleet has.
pub(crate) fn check_feature_level(ledger: &Ledger, decisions: &[Decision]) -> Result<(), String> {
    let mut level = ledger.writable_level();
    for decision in decisions {
        if let Decision::FeatureLevel { level: raised } = decision {
            level = level.max(*raised);
        }
        let needed = decision.feature_level();
        if needed > level {
            return Err(format!(
                "ERR this needs feature level {needed} and the fleet is at {level}: {RAISE_LEVEL}"
            ));
        }
    }
    Ok(())
}

/// The error reply for a proposal that Raft refused.
pub(crate) fn refusal(error: ProposeError) -> String {
    match error {
        ProposeError::NotLeader { .. } => NO_LEADER.to_owned(),
        ProposeError::Busy => Message::LeaderBusy.to_string(),
        other @ ProposeError::TooLarge { .. } => format!("ERR {other}"),
    }
}

#[derive(Debug, Default)]
pub(crate) struct Proposals {
    /// Decisions from this turn's group checks, by group, to be proposed together.
    batch: Vec<(String, Vec<Decision>)>,
    /// Commands that wait for their commit, by log index, each with the term of its proposal.
    pending: BTreeMap<u64, (u64, ReplyTo)>,
    /// Commands that wait for the leader's reply, by request id, each with its deadline.
    forwarded: BTreeMap<u64, (SessionId, Instant)>,
    /// Forwarded commands that wait until this sentinel has applied them, oldest first.
    accepted: VecDeque<forward::AcceptedCommand>,
    /// The last request id. Ids start at 1, because 0 marks a message that expects no reply.
    last_forward_id: u64,
    /// Commands that wait for a leader, oldest first.
    queued: VecDeque<QueuedCommand>,
    unreadable: Option<String>,
    latency: CommitLatency,
}

impl Proposals {
    /// Encodes a log entry, or returns the error reply.
    pub(crate) fn encode(&mut self, entry: &Entry) -> Result<Vec<u8>, String> {
        entry.encode().map_err(|error| {
            if matches!(error, BadEntry::Unreadable { .. }) {
                self.unreadable = Some(error.to_string());
            }
            format!("ERR {error}")
        })
    }

    /// The error of the last entry that was not proposed because no sentinel could have decoded it.
    pub(crate) fn unreadable(&self) -> Option<&str> {
        self.unreadable.as_deref()
    }

    pub(crate) fn latency(&self) -> &CommitLatency {
        &self.latency
    }

    /// Starts measuring the commit latency of the entry at `index`.
    pub(crate) fn proposed(&mut self, index: u64, now: Instant) {
        self.latency.proposed(index, now);
    }

    pub(crate) fn applied(&mut self, index: u64, now: Instant) {
        self.latency.applied(index, now);
    }

    /// `floor`, or the time for a commit that queues behind another one, if that is longer.
    pub(crate) fn commit_timeout(&self, node: &NodeView<'_>, floor: Duration) -> Duration {
        let heartbeats = node.leadership.heartbeats();
        let round_trip = heartbeats.round_trip().max(heartbeats.lag() / 2);
        floor.max(self.latency.latest().max(node.consensus.write_duration() + round_trip) * 3)
    }

    /// Registers the recipient of the reply for the entry that is proposed at `index` in `term`.
    pub(crate) fn await_commit(&mut self, index: u64, term: u64, reply_to: ReplyTo) {
        self.pending.insert(index, (term, reply_to));
    }

    /// Whether a client waits for the entry at `index`.
    pub(crate) fn is_pending(&self, index: u64) -> bool {
        self.pending.contains_key(&index)
    }

    /// Removes the recipient that waits for `index`, and returns it with the term of its proposal.
    pub(crate) fn take_pending(&mut self, index: u64) -> Option<(u64, ReplyTo)> {
        self.pending.remove(&index)
    }

    /// Answers all commands in flight. After a change of term or role, their outcome is unknown.
    pub(crate) fn role_changed(&mut self, actions: &mut Vec<Action>) {
        self.latency.reset();
        for (_, reply_to) in std::mem::take(&mut self.pending).into_values() {
            reply_to.answer(Some(OUTCOME_UNKNOWN), actions);
        }
        for (session, _) in std::mem::take(&mut self.forwarded).into_values() {
            actions.push(respond(session, Some(OUTCOME_UNKNOWN)));
        }
    }
}
