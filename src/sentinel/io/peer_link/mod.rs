//! Links between sentinels, on the client port.
//!
//! A peer starts with [`PREFACE`], whose first byte, NUL, cannot start a RESP request. Both sides then
//! identify themselves and prove that they know the cluster secret ([`handshake`]). Only then are frames read
//! ([`frame`]). Frames are size-limited and carry a MAC, so they cannot be injected, changed, replayed or
//! reordered. Without TLS (`tls-peers`) the traffic is not encrypted.
//!
//! [`links`] keeps one link to every peer. In each pair the lower ID dials, and the other side dials if that
//! takes too long.
//!
//! No peer is trusted before its proof. A refusal that can stop a process must be authenticated. An
//! unauthenticated connection costs at most [`HANDSHAKE`] and a few kilobytes. Sending never blocks.

pub(crate) mod frame;
pub mod handshake;
pub(crate) mod links;
mod one_shot;
mod queue;

use crate::base::model::upgrade::{OLDEST_LOG_VERSION, OLDEST_RELEASE, UPGRADE_PATHS};
use crate::base::model::{Address, NodeId, TlsFault};
use std::time::Duration;

pub use handshake::{PeerTransport, accept, connect};
pub use links::LinkEvent;
pub(crate) use links::{LinkSettings, PeerLinks};
pub(crate) use one_shot::asks;
pub(crate) use one_shot::request_join;
pub use one_shot::{answer, ask, id_of_asker};

/// The first bytes that each side sends. The digit is the protocol version.
pub(crate) const PREFACE: &[u8; 16] = b"\0VEDETTE-PEER/1\n";
/// Timeout for the whole handshake.
pub(crate) const HANDSHAKE: Duration = Duration::from_secs(2);

/// The cluster secret. Never printed: it has neither `Debug` nor `Display`.
#[derive(Clone)]
pub struct Secret {
    key: Vec<u8>,
    is_set: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the cluster secret has {bytes} bytes; use at least 16, such as `head -c 32 /dev/urandom | base64`")]
pub struct SecretTooShort {
    bytes: usize,
}

impl Secret {
    /// No secret. Only peers on loopback are allowed without one.
    pub fn none() -> Self {
        Secret { key: Vec::new(), is_set: false }
    }

    /// Parses the contents of a secret file. Surrounding whitespace is ignored.
    pub fn new(text: &[u8]) -> Result<Self, SecretTooShort> {
        let trimmed = text.trim_ascii();
        if trimmed.len() < 16 {
            return Err(SecretTooShort { bytes: trimmed.len() });
        }
        Ok(Secret { key: trimmed.to_vec(), is_set: true })
    }

    pub(crate) fn is_set(&self) -> bool {
        self.is_set
    }

    /// A key that only sentinels in observe mode derive. A fleet with one acting member could fail over.
    pub(crate) fn for_observers(&self) -> Self {
        Secret { key: handshake::hmac(&self.key, &[b"vedette observe mode"]).to_vec(), is_set: self.is_set }
    }
}

impl Drop for Secret {
    fn drop(&mut self) {
        self.key.fill(0);
        // Prevents the compiler from removing the zeroing as a dead store.
        std::hint::black_box(&self.key);
    }
}

/// The identity that a sentinel announces.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerIdentity {
    /// Empty until known.
    pub cluster: String,
    pub id: NodeId,
    /// UUID of the data directory.
    pub uuid: String,
    /// Changes at every process start.
    pub run_id: String,
    /// Its configured address, if any. Otherwise the fleet's record applies.
    pub address: Option<Address>,
    /// The newest version of the replicated log that it can read.
    pub log_version: u16,
}

impl PeerIdentity {
    fn is_too_old(&self) -> bool {
        self.log_version < OLDEST_LOG_VERSION
    }
}

/// The authenticated identity of the other side, as passed to the daemon's check.
pub(crate) type Hello = PeerIdentity;

/// The daemon's admission check for an authenticated peer.
pub(crate) type Check<'a> = dyn Fn(&Hello) -> Result<(), Refusal> + Send + Sync + 'a;

macro_rules! refusals {
    ($($name:ident = $code:literal $text:literal;)*) => {
        /// Why a peer is refused. Only the code is sent. Each side logs its own text.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Refusal { $(#[doc = $text] $name = $code,)* }

        impl Refusal {
            pub(crate) const ALL: &[Refusal] = &[$(Refusal::$name,)*];

            pub(crate) fn sentence(self) -> &'static str {
                match self { $(Refusal::$name => $text,)* }
            }
        }
    };
}

refusals! {
    Version = 1 "the two sentinels speak different versions of the peer protocol; upgrade the older one";
    WrongSecret = 2 "the cluster secrets differ; give every sentinel the same cluster-secret-file";
    OneSidedSecret = 3 "one sentinel has a cluster secret and the other has none; give both the same cluster-secret-file";
    SecretNeeded = 4 "a peer that is not on loopback needs a cluster secret; set cluster-secret-file on every sentinel";
    OtherCluster = 5 "the sentinel belongs to another cluster; correct `peers`, or give it an empty directory if it is to move";
    WrongId = 6 "an unexpected node id answers at this address; correct `id` or `peers`";
    SameId = 7 "both sentinels are configured with the same id; every sentinel needs its own";
    UnknownPeer = 8 "the fleet does not know this node id; add it with: vedette peer add ID HOST:PORT --sentinel ANY-MEMBER";
    LostLog = 9 "the node id is known to the fleet under another data directory: its log was lost or replaced";
    Duplicate = 10 "another running process with the same node id is connected; stop one of the two";
    Malformed = 11 "the data received is not a valid peer handshake";
    Removed = 12 "the sentinel was removed from the fleet, and its id is never used again";
    NotFounded = 13 "that sentinel is waiting for its fleet to bootstrap";
    NotAdmitted = 14 "the node id has a new data directory, which the leader has not admitted yet";
    Superseded = 15 "the fleet was rebuilt with `vedette recover`, and the sentinel still has a log from before";
}

impl Refusal {
    fn from_code(code: u8) -> Option<Self> {
        Self::ALL.iter().copied().find(|refusal| *refusal as u8 == code)
    }

    /// Whether the refused node must stop participating. Only refusals based on committed fleet state are
    /// fatal: a sentinel of another cluster refuses every peer, and must not stop a healthy fleet that way.
    pub(crate) fn is_fatal(self) -> bool {
        matches!(self, Refusal::LostLog | Refusal::Removed | Refusal::Superseded)
    }

    /// The refusal for a peer whose cluster name differs from `ours`.
    fn of_other_cluster(ours: &str, peer: &Hello) -> Self {
        match crate::base::model::recovery::supersedes(ours, &peer.cluster) {
            true => Refusal::Superseded,
            false => Refusal::OtherCluster,
        }
    }
}

impl std::fmt::Display for Refusal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.sentence())
    }
}

/// Why a peer connection could not be established.
#[derive(Debug, thiserror::Error)]
pub enum HandshakeError {
    #[error("cannot reach it: {0}")]
    Io(std::io::Error),
    #[error("no TLS session with it: {0}")]
    Tls(TlsFault),
    /// The peer connected without TLS, but TLS is required.
    #[error(
        "it connected in plain text and this sentinel requires TLS (tls-peers); set tls-peers on every \
         sentinel and name TLS ports in `peers`"
    )]
    PlainText,
    #[error("it did not finish the handshake within two seconds")]
    Timeout,
    #[error("the other side is not a Vedette sentinel")]
    NotAPeer,
    /// The peer refused us. Only an authenticated (`proven`) refusal comes from a member and may stop this
    /// process.
    #[error("refused by the peer: {refusal}")]
    Refused { refusal: Refusal, proven: bool },
    /// We refused the peer.
    #[error("refused: {0}")]
    Refusing(Refusal),
    /// We refused the authenticated peer with this ID. It gets [`Refusal::Version`].
    #[error("refused: it runs a release before {OLDEST_RELEASE}. {UPGRADE_PATHS}")]
    TooOld(NodeId),
}

impl From<std::io::Error> for HandshakeError {
    /// With TLS 1.3, a rejection of our certificate only shows on the first read.
    fn from(error: std::io::Error) -> Self {
        match crate::io::net::tls::fault_of(&error) {
            Some(fault) => HandshakeError::Tls(fault),
            None => HandshakeError::Io(error),
        }
    }
}

impl HandshakeError {
    /// Returns the refusal if it means that this process must stop participating.
    pub(crate) fn fatal(&self) -> Option<Refusal> {
        match self {
            HandshakeError::Refused { refusal, proven: true } if refusal.is_fatal() => Some(*refusal),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests;
