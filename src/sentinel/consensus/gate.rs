//! Validates a peer's message before the raft crate sees it.
//!
//! The crate trusts its peers and panics on impossible input. Peers are authenticated, but one may be faulty,
//! restored from a backup, or on another version. Invalid messages are dropped here. Evidence that *this*
//! node lost part of its log stops the node with an error message.

use super::codec;
use super::members::{self, Members};
use super::mirror::Mirror;
use super::start::members_error;
use crate::base::model::NodeId;
use raft::eraftpb::{EntryType, Message, MessageType};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Pass,
    /// The message is invalid. The reason is logged.
    Drop(&'static str),
    /// The peer acknowledges entries that were never sent. Another leader of this term wrote them, before a
    /// disk lost the term.
    Ahead,
    /// This node acknowledged entries that are no longer in its log.
    LostLog {
        committed: u64,
        last: u64,
    },
    /// The leader's log differs from this node's at an index that this node has committed.
    Contradiction {
        index: u64,
    },
}

/// Classifies a message by its effect, for callers that restrict a peer or a node with an empty log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MessageClass {
    /// Sent by a leader. A node with an empty log can accept only a snapshot from these.
    Replication,
    /// A vote request, or an append from the first log entry. Both rely on the receiver's own list of
    /// bootstrap voters.
    Bootstrap,
    /// Counts towards a majority, starts an election, or cannot be decoded.
    Response,
}

impl MessageClass {
    pub(crate) fn of(bytes: &[u8]) -> Self {
        let Ok(message) = codec::decode_message(bytes, 0, 0) else { return MessageClass::Response };
        match message.get_msg_type() {
            MessageType::MsgAppend if message.index == 0 => MessageClass::Bootstrap,
            MessageType::MsgRequestVote | MessageType::MsgRequestPreVote => MessageClass::Bootstrap,
            MessageType::MsgAppend | MessageType::MsgHeartbeat | MessageType::MsgSnapshot => {
                MessageClass::Replication
            }
            _ => MessageClass::Response,
        }
    }
}

/// The receiving node's state. Its membership may be out of date, so requests from unknown nodes are
/// accepted, but responses from them are not.
pub(super) struct LocalState<'a> {
    pub id: NodeId,
    pub term: u64,
    pub committed: u64,
    pub log: &'a Mirror,
    pub members: &'a Members,
}

pub(super) fn inspect(message: &Message, own: &LocalState<'_>) -> Verdict {
    let LocalState { id, term, committed, log, members } = *own;
    let is_request = matches!(
        message.get_msg_type(),
        MessageType::MsgAppend
            | MessageType::MsgHeartbeat
            | MessageType::MsgSnapshot
            | MessageType::MsgRequestVote
            | MessageType::MsgRequestPreVote
    );
    if message.from == id || message.from == 0 || !(is_request || members.contains(message.from)) {
        return Verdict::Drop("the sender is not another member");
    }
    if message.term == 0 {
        return Verdict::Drop("the message has no term");
    }
    let last = log.last();
    match message.get_msg_type() {
        // Replaying the log from its first entry would not give this node the initial voters.
        MessageType::MsgAppend if message.index == 0 && log.has_no_voters() => {
            Verdict::Drop("a joining node must start from a snapshot")
        }
        MessageType::MsgAppend => match append(message) {
            Verdict::Pass if message.term >= term => contradiction(message, log, committed),
            other => other,
        },
        // A leader never sends a commit index beyond what the follower has acknowledged.
        MessageType::MsgHeartbeat if message.term >= term && message.commit > last => {
            Verdict::LostLog { committed: message.commit, last }
        }
        MessageType::MsgSnapshot => snapshot(message),
        MessageType::MsgAppendResponse | MessageType::MsgHeartbeatResponse
            if message.term == term
                && message.index.max(message.reject_hint).max(message.request_snapshot) > last =>
        {
            Verdict::Ahead
        }
        _ => Verdict::Pass,
    }
}

fn append(message: &Message) -> Verdict {
    // The crate reports term 0 for indexes that it does not hold, so this would count as a match.
    if (message.index == 0) != (message.log_term == 0) {
        return Verdict::Drop("the previous index and term are inconsistent");
    }
    let (mut index, mut newest) = (message.index, message.log_term);
    for entry in message.entries.iter() {
        if entry.index != index + 1 || entry.term < newest || entry.term > message.term || entry.term == 0 {
            return Verdict::Drop("the entries are out of order");
        }
        let known = match entry.get_entry_type() {
            EntryType::EntryNormal => true,
            EntryType::EntryConfChange => false,
            EntryType::EntryConfChangeV2 => members::decode(&entry.context).is_ok(),
        };
        if !known {
            return Verdict::Drop("the membership change is not supported by this version");
        }
        (index, newest) = (entry.index, entry.term);
    }
    Verdict::Pass
}

/// A leader holds every committed entry, unless a disk lost data that it had acknowledged.
fn contradiction(message: &Message, log: &Mirror, committed: u64) -> Verdict {
    let held = message.entries.iter().map(|entry| (entry.index, entry.term));
    let mut held = std::iter::once((message.index, message.log_term)).chain(held);
    let differs = |(index, term): &(u64, u64)| {
        (1..=committed).contains(index) && log.term_at(*index).is_some_and(|known| known != *term)
    };
    held.find(differs).map_or(Verdict::Pass, |(index, _)| Verdict::Contradiction { index })
}

fn snapshot(message: &Message) -> Verdict {
    let metadata = message.get_snapshot().get_metadata();
    if metadata.index == 0 || metadata.term == 0 || metadata.term > message.term {
        return Verdict::Drop("the snapshot has an invalid index or term");
    }
    let conf = metadata.get_conf_state();
    if members_error(&conf.voters, &conf.learners).is_some() {
        return Verdict::Drop("the snapshot has an invalid set of voters");
    }
    Verdict::Pass
}
