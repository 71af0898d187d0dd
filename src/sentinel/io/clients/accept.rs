//! Accepts connections and distinguishes clients from peers by the first byte. The loop reads all further
//! client input (`io::net::sentinel_clients`).

use super::lookups::Transport;
use crate::io::net::listener::keep_alive;
use crate::io::net::pending::PendingConnections;
use crate::io::net::stream::Stream;
use crate::io::net::tls::{Acceptor, TlsError};
use slog::{Logger, debug, warn};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio::time::timeout;

const REFUSAL_WRITE_TIMEOUT: Duration = Duration::from_secs(1);
/// Time allowed for the TLS handshake and the first byte.
const FIRST_BYTE_TIMEOUT: Duration = Duration::from_secs(60);
/// The default of Redis's `tcp-keepalive`.
const KEEPALIVE: Duration = Duration::from_secs(300);
/// Minimum interval between log lines about accept errors.
const ACCEPT_ERROR_LOG_INTERVAL: Duration = Duration::from_secs(5);
/// The first byte of a peer's preface; no client begins with it.
const PEER_BYTE: u8 = 0;

/// A client connection that has sent its first byte.
pub(crate) struct NewClient {
    pub(crate) stream: Stream,
    pub(crate) from: SocketAddr,
    pub(super) transport: Transport,
}

/// A listener that expects TLS.
#[derive(Clone)]
pub(crate) struct TlsPort {
    pub(crate) acceptor: Arc<Acceptor>,
    /// The acceptor lets plaintext through for `open-lookups` alone.
    pub(crate) restricts_plaintext: bool,
}

/// Accepts connections until the process exits. Each counts as `pending` until it sends its first byte.
pub(crate) async fn accept(
    listener: TcpListener,
    tls: Option<TlsPort>,
    pending: PendingConnections,
    clients: mpsc::Sender<NewClient>,
    peers: mpsc::Sender<Stream>,
    logger: Logger,
) {
    let mut logged_at: Option<Instant> = None;
    loop {
        let (stream, from) = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                if logged_at.is_none_or(|logged_at| logged_at.elapsed() >= ACCEPT_ERROR_LOG_INTERVAL) {
                    logged_at = Some(Instant::now());
                    warn!(
                        logger,
                        "cannot accept connections: {error}; if descriptors ran out, raise ulimit -n"
                    );
                }
                // Back off, because a retry would fail at once while file descriptors are exhausted.
                tokio::time::sleep(Duration::from_millis(50)).await;
                continue;
            }
        };
        keep_alive(&stream, KEEPALIVE);
        if pending.is_full() {
            // Lets handshakes finish, and replaced connections release their descriptors.
            tokio::task::yield_now().await;
        }
        let mut slot = pending.admit();
        let (clients, peers) = (clients.clone(), peers.clone());
        let plaintext = match &tls {
            Some(port) if port.restricts_plaintext => Transport::PlaintextForLookups,
            _ => Transport::Plaintext,
        };
        let (tls, logger) = (tls.as_ref().map(|port| port.acceptor.clone()), logger.clone());
        tokio::spawn(async move {
            let Some(greeted) = slot.run(timeout(FIRST_BYTE_TIMEOUT, handshake(stream, tls))).await else {
                return;
            };
            drop(slot);
            match greeted {
                Ok(Ok((stream, Some(first)))) => {
                    let transport = if stream.is_tls() { Transport::Tls } else { plaintext };
                    if first != PEER_BYTE {
                        drop(clients.send(NewClient { stream, from, transport }).await);
                    } else if transport == Transport::PlaintextForLookups {
                        debug!(logger, "the sentinel at {} connected without TLS to the TLS port", from);
                    } else {
                        drop(peers.send(stream).await);
                    }
                }
                // No byte was received.
                Err(_) | Ok(Ok((_, None)) | Err(TlsError::Io(_))) => {}
                Ok(Err(TlsError::Fault(fault))) => {
                    debug!(logger, "no TLS session with {}: {}", from, fault.sentence_about_caller());
                }
            }
        });
    }
}

/// Performs the TLS handshake, if the port uses TLS, and peeks at the first byte.
async fn handshake(
    stream: tokio::net::TcpStream,
    tls: Option<Arc<Acceptor>>,
) -> Result<(Stream, Option<u8>), TlsError> {
    let mut stream = match tls {
        None => Stream::from(stream),
        // Boxed, so that the tasks of plaintext connections do not have the size of a TLS session.
        Some(acceptor) => Box::pin(acceptor.accept(stream)).await?,
    };
    let first = stream.first_byte().await.map_err(TlsError::from)?;
    Ok((stream, first))
}

/// Sends the refusal to a client and closes the connection.
pub(crate) fn refuse(mut stream: Stream, refusal: String) {
    tokio::spawn(async move {
        let send = async {
            stream.write_all(refusal.as_bytes()).await?;
            stream.shutdown().await
        };
        let _ = timeout(REFUSAL_WRITE_TIMEOUT, send).await;
    });
}
