//! One-shot requests between sentinels that may have no IDs yet. After the normal handshake, each side sends
//! one frame.
//!
//! The requester uses a number above all valid IDs, so it is never mistaken for a member.

use super::frame::FrameError;
use super::handshake::{self, PeerConnection, PeerTransport};
use super::{Check, HANDSHAKE, HandshakeError, Hello, PeerIdentity, Secret};
use crate::base::model::{Address, NodeId};
use crate::sentinel::fleet::membership::{JoinReply, JoinRequest, JoinVerdict};
use std::time::Duration;
use tokio::time::timeout;

/// All member IDs are below this value.
const NO_ID_FROM: NodeId = 1 << 32;
/// How long the responder waits for the requester to close first.
const LINGER: Duration = Duration::from_secs(1);

/// Turns a random number into a temporary ID for a requester.
pub fn id_of_asker(random: u64) -> NodeId {
    random | 1 << 63
}

/// Whether this peer wants a one-shot reply instead of a link.
pub(crate) fn asks(peer: &Hello) -> bool {
    peer.id >= NO_ID_FROM
}

#[derive(Debug, thiserror::Error)]
pub enum QuestionError {
    #[error(transparent)]
    Handshake(#[from] HandshakeError),
    #[error(transparent)]
    Frame(#[from] FrameError),
    #[error("no answer within two seconds")]
    Late,
}

impl From<std::io::Error> for QuestionError {
    fn from(error: std::io::Error) -> Self {
        QuestionError::Handshake(error.into())
    }
}

/// Sends `ours` to the sentinel at `address` and returns its reply.
pub async fn ask(
    address: &Address,
    transport: &PeerTransport,
    identity: &PeerIdentity,
    secret: &Secret,
    ours: &[u8],
) -> Result<Vec<u8>, QuestionError> {
    exchange(connect(address, transport, identity, secret).await?, ours).await
}

/// Sends a join request. Returns `None` if no sentinel with the cluster secret answers at `address`.
pub(crate) async fn request_join(
    address: &Address,
    transport: &PeerTransport,
    identity: &PeerIdentity,
    secret: &Secret,
    request: &JoinRequest,
) -> Option<JoinReply> {
    let connection = connect(address, transport, identity, secret).await.ok()?;
    let (from, has_fleet) = (connection.peer.id, !connection.peer.cluster.is_empty());
    let verdict = if has_fleet { JoinVerdict::Unsupported } else { JoinVerdict::NoFleet };
    // Its fleet would admit this sentinel, which could then never connect.
    if connection.peer.is_too_old() {
        return Some(JoinReply { from, verdict });
    }
    let reply = match exchange(connection, &request.encode()).await {
        Ok(bytes) => JoinReply::decode(&bytes),
        // The handshake alone shows that a fleet exists.
        Err(_) if has_fleet => None,
        Err(_) => return None,
    };
    // A sentinel that is still bootstrapping replies with its bootstrap statement, which is no `JoinReply`.
    Some(reply.unwrap_or(JoinReply { from, verdict }))
}

async fn connect(
    address: &Address,
    transport: &PeerTransport,
    identity: &PeerIdentity,
    secret: &Secret,
) -> Result<PeerConnection, HandshakeError> {
    let anyone: &Check<'_> = &|_| Ok(());
    handshake::connect(address, transport, identity, secret, handshake::ANYONE, anyone).await
}

async fn exchange(connection: PeerConnection, ours: &[u8]) -> Result<Vec<u8>, QuestionError> {
    let PeerConnection { mut reader, mut writer, .. } = connection;
    let talk = async {
        writer.put(ours);
        writer.flush().await?;
        Ok(reader.read_body().await?)
    };
    timeout(HANDSHAKE, talk).await.unwrap_or(Err(QuestionError::Late))
}

/// Replies with `ours` on a connection whose peer [`asks`]. Returns the request.
pub async fn answer(connection: PeerConnection, ours: &[u8]) -> Result<Vec<u8>, QuestionError> {
    answer_with(connection, |_: &[u8]| std::future::ready(Some(ours.to_vec()))).await
}

/// Like [`answer`], but `respond` builds the reply from the request. If it returns `None`, the connection
/// closes without a reply.
pub(super) async fn answer_with<F: Future<Output = Option<Vec<u8>>>>(
    connection: PeerConnection,
    respond: impl FnOnce(&[u8]) -> F,
) -> Result<Vec<u8>, QuestionError> {
    let PeerConnection { mut reader, mut writer, .. } = connection;
    let talk = async {
        let theirs = reader.read_body().await?;
        writer.put(&respond(&theirs).await.ok_or(QuestionError::Late)?);
        writer.flush().await?;
        Ok(theirs)
    };
    let theirs = timeout(HANDSHAKE, talk).await.unwrap_or(Err(QuestionError::Late))?;
    // Closing first could reset the connection before the reply is read.
    let _ = timeout(LINGER, reader.read_body()).await;
    Ok(theirs)
}
