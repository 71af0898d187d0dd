//! The peer handshake: five short messages that authenticate both sides as members.
//!
//! ```text
//! dialler                                   acceptor
//!   preface, hello(nonce, from, to)   ->
//!                                      <-  preface, hello(nonce, from)
//!   proof                             ->       (a wrong secret is rejected here)
//!                                      <-  authenticated verdict
//!   authenticated verdict             ->
//! ```
//!
//! A proof is an HMAC-SHA256 over the side's label and both complete hellos. Fresh nonces prevent replay, and
//! the labels prevent reflection. The dialler proves first, so an attacker who connects gets no data for
//! guessing the secret offline.

use super::frame::{FrameKey, PeerReader, PeerWriter};
use super::{Check, HANDSHAKE, HandshakeError, Hello, PREFACE, PeerIdentity, Refusal, Secret, asks};
use crate::base::model::{Address, NodeId};
use crate::base::stdx::cursor::{Malformed, Put, Reader};
use crate::io::net::dial::{DialError, Dialer};
use crate::io::net::stream::Stream;
use crate::io::net::tls::Connector;
use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use subtle::ConstantTimeEq;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadHalf, WriteHalf};

pub(super) const PROOF: usize = 32;
const MAX_MESSAGE: usize = 1024;
const MAX_TEXT: usize = 64;
/// A 253-byte host name, a port and brackets.
const MAX_ADDRESS: usize = 264;
/// How long a refused peer may take to hang up.
const DRAIN: Duration = Duration::from_millis(200);

const HELLO: u8 = 1;
const PROVE: u8 = 2;
const VERDICT: u8 = 3;
const REFUSAL: u8 = 4;

/// The target ID that a sentinel uses when it does not know the peer's ID yet.
pub const ANYONE: NodeId = 0;

/// A mutually authenticated peer connection.
pub struct PeerConnection {
    pub peer: Hello,
    pub reader: PeerReader<ReadHalf<Stream>>,
    pub writer: PeerWriter<WriteHalf<Stream>>,
}

/// Transport settings for peer connections.
#[derive(Clone, Debug)]
pub struct PeerTransport {
    pub ways: Dialer,
    /// If set, peers are dialled with TLS and must connect to the TLS port.
    pub tls: Option<Arc<Connector>>,
}

impl PeerTransport {
    pub fn plain() -> Self {
        PeerTransport { ways: Dialer::plain(), tls: None }
    }
}

/// Connects to `address` and authenticates node `expected`, or any node for [`ANYONE`].
pub async fn connect(
    address: &Address,
    transport: &PeerTransport,
    identity: &PeerIdentity,
    secret: &Secret,
    expected: NodeId,
    check: &Check<'_>,
) -> Result<PeerConnection, HandshakeError> {
    with_handshake_timeout(async {
        // Without a secret, only loopback addresses may be dialled.
        let allow = |ip: std::net::IpAddr| secret.is_set() || ip.to_canonical().is_loopback();
        let dialled = transport.ways.dial_if(address, transport.tls.as_deref(), allow).await;
        let mut stream = dialled.map_err(|error| match error {
            DialError::Io(error) => HandshakeError::Io(error),
            DialError::Name { .. } => HandshakeError::Io(std::io::Error::other(error.to_string())),
            DialError::NotAllowed => HandshakeError::Refusing(Refusal::SecretNeeded),
            DialError::Tls(fault) => HandshakeError::Tls(fault),
        })?;
        let dial = Side { identity, secret, check, dials: Some(expected) };
        let (peer, keys) = dial.dial(&mut stream).await?;
        established(stream, peer, keys)
    })
    .await
}

/// Runs the acceptor's handshake on a connection whose first byte was peeked and is NUL.
pub async fn accept(
    mut stream: Stream,
    identity: &PeerIdentity,
    secret: &Secret,
    check: &Check<'_>,
) -> Result<PeerConnection, HandshakeError> {
    with_handshake_timeout(async {
        let here = Side { identity, secret, check, dials: None };
        let is_local = is_loopback(stream.peer_addr()?);
        let (peer, keys) = here.answer(&mut stream, is_local).await?;
        established(stream, peer, keys)
    })
    .await
}

async fn with_handshake_timeout<T>(
    work: impl Future<Output = Result<T, HandshakeError>>,
) -> Result<T, HandshakeError> {
    tokio::time::timeout(HANDSHAKE, work).await.unwrap_or(Err(HandshakeError::Timeout))
}

fn is_loopback(socket: SocketAddr) -> bool {
    socket.ip().to_canonical().is_loopback()
}

fn established(stream: Stream, peer: Hello, keys: Keys) -> Result<PeerConnection, HandshakeError> {
    stream.set_nodelay(true)?;
    let (read, write) = tokio::io::split(stream);
    let Keys { sending, receiving } = keys;
    Ok(PeerConnection {
        peer,
        reader: PeerReader::new(read, receiving),
        writer: PeerWriter::new(write, sending),
    })
}

pub(super) struct Keys {
    sending: FrameKey,
    receiving: FrameKey,
}

pub(super) struct Side<'a> {
    pub(super) identity: &'a PeerIdentity,
    pub(super) secret: &'a Secret,
    pub(super) check: &'a Check<'a>,
    /// The target node ID. `None` on the accepting side.
    pub(super) dials: Option<NodeId>,
}

impl Side<'_> {
    pub(super) async fn dial<S>(&self, stream: &mut S) -> Result<(Hello, Keys), HandshakeError>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let ours = self.hello()?;
        write(stream, Some(PREFACE), HELLO, &ours).await?;
        read_preface(stream).await?;
        let theirs = expect(stream, HELLO).await?;
        let (peer, _, secured) = read_hello(&theirs).map_err(|_| HandshakeError::NotAPeer)?;
        if secured != self.secret.is_set() {
            return Err(refuse(stream, Refusal::OneSidedSecret).await);
        }
        let proofs = Proofs { secret: self.secret, dialler: &ours, acceptor: &theirs };
        write(stream, None, PROVE, &proofs.prove("dialler", &[])).await?;
        let verdict = expect(stream, VERDICT).await?;
        let verdict = match proofs.verify_verdict("acceptor", &verdict) {
            Some(verdict) => verdict,
            None => return Err(refuse(stream, Refusal::WrongSecret).await),
        };
        let decision = match verdict {
            Ok(()) => self.check_peer(&peer, self.identity.id, true),
            // The remedy for its refusal would not bring the link up.
            Err(Refusal::NotAdmitted) if peer.is_too_old() => return Err(HandshakeError::TooOld(peer.id)),
            Err(refusal) => return Err(HandshakeError::Refused { refusal, proven: true }),
        };
        write(stream, None, VERDICT, &proofs.encode_verdict("dialler", decision)).await?;
        decision.map_err(|refusal| refusing(refusal, &peer))?;
        let (sending, receiving) = proofs.frame_keys();
        Ok((peer, Keys { sending, receiving }))
    }

    pub(super) async fn answer<S>(
        &self,
        stream: &mut S,
        is_local: bool,
    ) -> Result<(Hello, Keys), HandshakeError>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        if let Err(error) = read_preface(stream).await {
            if let HandshakeError::Refusing(Refusal::Version) = error {
                stream.write_all(PREFACE).await?;
                return Err(refuse(stream, Refusal::Version).await);
            }
            return Err(error);
        }
        let theirs = expect(stream, HELLO).await?;
        let Ok((peer, target, secured)) = read_hello(&theirs) else {
            stream.write_all(PREFACE).await?;
            return Err(refuse(stream, Refusal::Malformed).await);
        };
        let refusal = if !is_local && !self.secret.is_set() {
            Some(Refusal::SecretNeeded)
        } else {
            (secured != self.secret.is_set()).then_some(Refusal::OneSidedSecret)
        };
        if let Some(refusal) = refusal {
            stream.write_all(PREFACE).await?;
            return Err(refuse(stream, refusal).await);
        }
        let ours = self.hello()?;
        write(stream, Some(PREFACE), HELLO, &ours).await?;
        let proofs = Proofs { secret: self.secret, dialler: &theirs, acceptor: &ours };
        let proof = expect(stream, PROVE).await?;
        if !equal(&proof, &proofs.prove("dialler", &[])) {
            return Err(refuse(stream, Refusal::WrongSecret).await);
        }
        let decision = self.check_peer(&peer, target, false);
        write(stream, None, VERDICT, &proofs.encode_verdict("acceptor", decision)).await?;
        decision.map_err(|refusal| refusing(refusal, &peer))?;
        let verdict = expect(stream, VERDICT).await?;
        match proofs.verify_verdict("dialler", &verdict) {
            Some(Ok(())) => {}
            Some(Err(refusal)) => return Err(HandshakeError::Refused { refusal, proven: true }),
            None => return Err(HandshakeError::Refusing(Refusal::WrongSecret)),
        }
        let (receiving, sending) = proofs.frame_keys();
        Ok((peer, Keys { sending, receiving }))
    }

    /// Decides whether to admit an authenticated peer. `target` is the ID that it meant to reach.
    fn check_peer(&self, peer: &Hello, target: NodeId, dialled: bool) -> Result<(), Refusal> {
        let ours = self.identity;
        if peer.id == ours.id {
            return Err(Refusal::SameId);
        }
        let dials = self.dials.filter(|_| dialled).unwrap_or(ANYONE);
        if (target != ours.id && target != ANYONE) || (dials != peer.id && dials != ANYONE) {
            return Err(Refusal::WrongId);
        }
        if !ours.cluster.is_empty() && !peer.cluster.is_empty() && ours.cluster != peer.cluster {
            return Err(Refusal::of_other_cluster(&ours.cluster, peer));
        }
        // One-shot requests pass, because a sentinel that sees no fleet would bootstrap or recover a second one.
        if peer.is_too_old() && !asks(peer) && !asks(ours) {
            return Err(Refusal::Version);
        }
        (self.check)(peer)
    }

    fn hello(&self) -> std::io::Result<Vec<u8>> {
        let mut nonce = [0u8; 32];
        getrandom::fill(&mut nonce).map_err(|error| std::io::Error::other(error.to_string()))?;
        let mut out = nonce.to_vec();
        out.put_u64(self.identity.id);
        out.put_u64(self.dials.unwrap_or(0));
        out.put_flag(self.secret.is_set());
        for text in [&self.identity.cluster, &self.identity.uuid, &self.identity.run_id] {
            out.put_bytes(text.as_bytes());
        }
        let address = self.identity.address.as_ref().map(Address::to_string).unwrap_or_default();
        out.put_bytes(address.as_bytes());
        out.put_u16(self.identity.log_version);
        Ok(out)
    }
}

/// The error for our refusal of an authenticated peer.
fn refusing(refusal: Refusal, peer: &Hello) -> HandshakeError {
    match refusal {
        Refusal::Version => HandshakeError::TooOld(peer.id),
        _ => HandshakeError::Refusing(refusal),
    }
}

/// Returns the sender's identity, the target ID, and whether the sender has a secret.
fn read_hello(bytes: &[u8]) -> Result<(Hello, NodeId, bool), Malformed> {
    let mut reader = Reader::new(bytes);
    reader.array::<32>()?;
    let (id, target, secured) = (reader.u64()?, reader.u64()?, reader.flag()?);
    let mut text = || {
        let text = reader.text(MAX_TEXT)?;
        // These values appear in logs and on the status page.
        if text.bytes().all(|byte| byte.is_ascii_graphic()) {
            Ok(text.to_owned())
        } else {
            Err(Malformed::Meaningless)
        }
    };
    let (cluster, uuid, run_id) = (text()?, text()?, text()?);
    let address = match reader.text(MAX_ADDRESS)? {
        "" => None,
        text => Some(text.parse().map_err(|_| Malformed::Meaningless)?),
    };
    let log_version = reader.u16()?;
    // Trailing bytes are allowed, because later versions may add fields.
    Ok((Hello { id, cluster, uuid, run_id, address, log_version }, target, secured))
}

struct Proofs<'a> {
    secret: &'a Secret,
    dialler: &'a [u8],
    acceptor: &'a [u8],
}

impl Proofs<'_> {
    fn prove(&self, label: &str, payload: &[u8]) -> [u8; PROOF] {
        let mut text = Vec::with_capacity(512);
        text.put(PREFACE);
        for part in [label.as_bytes(), self.dialler, self.acceptor, payload] {
            text.put_bytes(part);
        }
        hmac(&self.secret.key, &[&text])
    }

    fn encode_verdict(&self, label: &str, verdict: Result<(), Refusal>) -> Vec<u8> {
        let code = verdict.err().map_or(0, |refusal| refusal as u8);
        let mut out = vec![code];
        out.put(&self.prove(&format!("verdict of the {label}"), &[code]));
        out
    }

    /// Returns `None` if the verdict's proof is invalid.
    fn verify_verdict(&self, label: &str, bytes: &[u8]) -> Option<Result<(), Refusal>> {
        let (code, proof) = bytes.split_first()?;
        if !equal(proof, &self.prove(&format!("verdict of the {label}"), &[*code])) {
            return None;
        }
        // An unknown code from a later version is still a refusal.
        Some(if *code == 0 { Ok(()) } else { Err(Refusal::from_code(*code).unwrap_or(Refusal::Version)) })
    }

    /// The keys for the dialler's frames and for the acceptor's frames.
    fn frame_keys(&self) -> (FrameKey, FrameKey) {
        let key = |label| FrameKey::new(self.prove(label, &[]));
        (key("frames of the dialler"), key("frames of the acceptor"))
    }
}

pub(super) fn hmac(key: &[u8], parts: &[&[u8]]) -> [u8; PROOF] {
    // HMAC accepts keys of any length, so this cannot fail.
    let Ok(mut mac) = Hmac::<Sha256>::new_from_slice(key) else { return [0; PROOF] };
    for part in parts {
        mac.update(part);
    }
    mac.finalize().into_bytes().into()
}

pub(super) fn equal(one: &[u8], two: &[u8]) -> bool {
    one.ct_eq(two).into()
}

async fn read_preface<S: AsyncRead + Unpin>(stream: &mut S) -> Result<(), HandshakeError> {
    let mut preface = [0u8; PREFACE.len()];
    stream.read_exact(&mut preface).await?;
    if preface == *PREFACE {
        return Ok(());
    }
    let same_family = preface[..14] == PREFACE[..14];
    Err(if same_family { HandshakeError::Refusing(Refusal::Version) } else { HandshakeError::NotAPeer })
}

async fn write<S: AsyncWrite + Unpin>(
    stream: &mut S,
    preface: Option<&[u8; 16]>,
    kind: u8,
    body: &[u8],
) -> std::io::Result<()> {
    let mut out = preface.map_or_else(Vec::new, |preface| preface.to_vec());
    // Bodies are built locally and stay far below the `u16` limit.
    out.put_u16(u16::try_from(body.len() + 1).unwrap_or(u16::MAX));
    out.put_u8(kind);
    out.put(body);
    stream.write_all(&out).await?;
    stream.flush().await
}

/// Reads a message of this kind. Returns an error if the peer sent a refusal instead.
async fn expect<S: AsyncRead + AsyncWrite + Unpin>(
    stream: &mut S,
    kind: u8,
) -> Result<Vec<u8>, HandshakeError> {
    let length = usize::from(stream.read_u16_le().await?);
    if length == 0 || length > MAX_MESSAGE {
        return Err(refuse(stream, Refusal::Malformed).await);
    }
    let mut message = vec![0; length];
    stream.read_exact(&mut message).await?;
    let body = message.split_off(1);
    match (message[0], body.as_slice()) {
        (found, _) if found == kind => Ok(body),
        (REFUSAL, [code]) => {
            let refusal = Refusal::from_code(*code).unwrap_or(Refusal::Version);
            Err(HandshakeError::Refused { refusal, proven: false })
        }
        _ => Err(refuse(stream, Refusal::Malformed).await),
    }
}

/// Sends an unauthenticated refusal and shuts the connection down.
async fn refuse<S: AsyncRead + AsyncWrite + Unpin>(stream: &mut S, refusal: Refusal) -> HandshakeError {
    // The peer may already be gone. The refusal is logged locally in any case.
    let _ = write(stream, None, REFUSAL, &[refusal as u8]).await;
    let _ = stream.shutdown().await;
    // Closing with unread input would reset the connection and could discard the refusal.
    let mut rest = [0; MAX_MESSAGE];
    let drain = async { while stream.read(&mut rest).await.is_ok_and(|count| count > 0) {} };
    let _ = tokio::time::timeout(DRAIN, drain).await;
    HandshakeError::Refusing(refusal)
}
