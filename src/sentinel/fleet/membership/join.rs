//! The join request and its reply: how a sentinel without a log asks a fleet to admit it.
//!
//! Both are JSON and travel on a one-shot connection after the peer handshake, so the sender has no Raft link until it
//! is admitted.

use crate::base::model::{Address, NodeId, RunId};
use serde::{Deserialize, Serialize};

const BYTES_MAX: usize = 2048;
const UUID_BYTES_MAX: usize = 64;
/// Higher numbers mark one-shot connections in the peer handshake.
const ID_MAX: NodeId = (1 << 32) - 1;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinRequest {
    /// 0: the sender has no id and asks for one.
    pub id: NodeId,
    /// The UUID of the sender's data directory.
    pub uuid: String,
    pub run_id: String,
    pub address: Address,
    /// The address is configured, not derived from a socket.
    pub announced: bool,
    /// False for a non-voter that kept its directory and may have expired.
    pub empty_log: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinReply {
    /// The id of the sentinel that answers.
    pub from: NodeId,
    pub verdict: JoinVerdict,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum JoinVerdict {
    /// The answering sentinel belongs to no fleet yet.
    NoFleet,
    /// The sender is an initial voter that started late, and needs no admission.
    #[serde(rename = "founder")]
    InitialVoter,
    /// The sender is admitted, or the leader is working on it.
    Accepted,
    NoMajority,
    /// Another running process has this id.
    Duplicate,
    /// The fleet is too old, or it runs 0.4.0 and is held at a feature level without admission.
    Unsupported,
    /// An operator removed this id, or another directory replaced this one.
    Removed,
    /// The fleet has the maximum number of non-voters.
    Full,
    /// For a request without an id: only the leader assigns ids.
    AskLeader(Address),
    /// For a request without an id.
    UseId(NodeId),
}

impl JoinRequest {
    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).unwrap_or_default()
    }

    /// Returns `None` for a malformed or invalid request, which must not reach the log.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let request: Self = decode(bytes)?;
        let uuid_valid = (1..=UUID_BYTES_MAX).contains(&request.uuid.len())
            && request.uuid.bytes().all(|byte| byte.is_ascii_graphic());
        (request.id <= ID_MAX && uuid_valid && RunId::parse(&request.run_id).is_some()).then_some(request)
    }
}

impl JoinReply {
    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).unwrap_or_default()
    }

    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let reply: Self = decode(bytes)?;
        let id_valid = !matches!(reply.verdict, JoinVerdict::UseId(id) if !(1..=ID_MAX).contains(&id));
        id_valid.then_some(reply)
    }
}

fn decode<T: serde::de::DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    (bytes.len() <= BYTES_MAX).then(|| serde_json::from_slice(bytes).ok()).flatten()
}
