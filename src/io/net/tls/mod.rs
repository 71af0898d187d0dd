//! Client and server TLS with rustls: versions 1.2 and 1.3, with certificates always verified.
//!
//! The caller reads the files and passes PEM text. A replacement ([`Acceptor::replace`],
//! [`Connector::replace`]) applies to new connections, and an invalid one changes nothing. A handshake ends
//! within [`HANDSHAKE`], failures are reported as a `TlsFault`, and a client never falls back to plaintext.
//! Does not depend on the application protocol, except that it must not start with the byte of a TLS handshake.

pub(crate) mod chain;
mod context;
pub mod dates;
mod fault;
mod pinned;
mod self_test;
mod verify;
mod version_1;
mod x509;

pub use context::{ClientAuth, ClientPems, ServerPems, TlsContextError, alt_names, common_name_only};
pub(crate) use context::{base_provider, https_client, install_provider};
pub use fault::TlsError;
pub(crate) use fault::fault_of;
pub(crate) use fault::{UNSUPPORTED_ALGORITHM, is_unsupported_algorithm};
pub(crate) use pinned::pinned_client;
pub(crate) use self_test::{HandshakeFailure, failed_handshake, self_test};

use crate::base::config::tls::VerifyName;
use crate::io::net::stream::Stream;
use parking_lot::RwLock;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ServerConfig};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::timeout;
use verify::NameRule;

/// Timeout for the TLS handshake.
pub(crate) const HANDSHAKE: Duration = Duration::from_secs(5);

/// The first byte that a TLS client sends. No RESP, HTTP or peer connection starts with it.
const HANDSHAKE_RECORD: u8 = 0x16;

/// The server side of TLS.
pub struct Acceptor {
    config: RwLock<Arc<ServerConfig>>,
    allows_plaintext: AtomicBool,
}

impl Acceptor {
    pub fn new(pems: &ServerPems) -> Result<Self, TlsContextError> {
        Ok(Acceptor { config: RwLock::new(context::server(pems)?), allows_plaintext: AtomicBool::new(false) })
    }

    /// Applies `tls-allow-plaintext` to new connections.
    pub(crate) fn allow_plaintext(&self, is_allowed: bool) {
        self.allows_plaintext.store(is_allowed, Relaxed);
    }

    pub(crate) fn allows_plaintext(&self) -> bool {
        self.allows_plaintext.load(Relaxed)
    }

    /// Whether the connection is to be served without TLS. Consumes no input. A TLS client speaks at once, so
    /// a silent one, such as an idle member of a connection pool, counts as plaintext.
    pub(crate) async fn is_allowed_plaintext(&self, stream: &TcpStream) -> bool {
        if !self.allows_plaintext() {
            return false;
        }
        let mut first = [0];
        let peeked = timeout(HANDSHAKE, stream.peek(&mut first)).await;
        !matches!(peeked, Ok(Ok(1))) || first[0] != HANDSHAKE_RECORD
    }

    /// Replaces the configuration for new connections.
    pub(crate) fn replace(&self, pems: &ServerPems) -> Result<(), TlsContextError> {
        let config = context::server(pems)?;
        *self.config.write() = config;
        Ok(())
    }

    /// Uses the configuration of `other` for new connections.
    pub(crate) fn take_over(&self, other: &Acceptor) {
        let config = other.config.read().clone();
        *self.config.write() = config;
        self.allow_plaintext(other.allows_plaintext());
    }

    pub async fn accept(&self, stream: TcpStream) -> Result<Stream, TlsError> {
        if self.is_allowed_plaintext(&stream).await {
            return Ok(Stream::allowed_plaintext(stream));
        }
        Ok(Stream::from(tokio_rustls::TlsStream::from(self.handshake(stream).await?)))
    }

    /// Like `accept`, but always expects TLS and returns the rustls stream, for callers that do their own I/O.
    pub(crate) async fn handshake(
        &self,
        stream: TcpStream,
    ) -> Result<tokio_rustls::server::TlsStream<TcpStream>, TlsError> {
        let acceptor = tokio_rustls::TlsAcceptor::from(self.config.read().clone());
        match timeout(HANDSHAKE, acceptor.accept(stream)).await {
            Err(_) => Err(TlsError::Io(std::io::ErrorKind::TimedOut.into())),
            Ok(result) => result.map_err(TlsError::from),
        }
    }
}

/// The client side of TLS.
pub struct Connector {
    config: RwLock<Arc<ClientConfig>>,
    /// The name to expect in server certificates instead of the dialled host.
    server_name: Option<String>,
    names: NameRule,
}

impl Connector {
    pub fn new(pems: &ClientPems, server_name: Option<String>) -> Result<Self, TlsContextError> {
        Self::verifying(pems, server_name, VerifyName::Yes)
    }

    /// Like `new`, with a value for `tls-verify-name`.
    pub(crate) fn verifying(
        pems: &ClientPems,
        server_name: Option<String>,
        verify: VerifyName,
    ) -> Result<Self, TlsContextError> {
        if let Some(name) = &server_name {
            context::server_name(name)?;
        }
        let names = NameRule { verify, configured: server_name.is_some() };
        Ok(Connector { config: RwLock::new(context::client(pems, names)?), server_name, names })
    }

    /// Replaces the configuration for new connections.
    pub(crate) fn replace(&self, pems: &ClientPems) -> Result<(), TlsContextError> {
        let config = context::client(pems, self.names)?;
        *self.config.write() = config;
        Ok(())
    }

    /// The configuration and the expected name, for callers that do their own I/O.
    pub(crate) fn parts(
        &self,
        host: &str,
    ) -> Result<(Arc<ClientConfig>, ServerName<'static>), TlsContextError> {
        let name = context::server_name(self.server_name.as_deref().unwrap_or(host))?;
        Ok((self.config.read().clone(), name))
    }

    /// Runs the handshake on an established connection. `host` is the dialled host.
    pub async fn connect(&self, stream: TcpStream, host: &str) -> Result<Stream, TlsError> {
        let (config, name) =
            self.parts(host).map_err(|_| TlsError::Fault(crate::base::model::TlsFault::WrongName))?;
        let connector = tokio_rustls::TlsConnector::from(config);
        match timeout(HANDSHAKE, connector.connect(name, stream)).await {
            Err(_) => Err(TlsError::Io(std::io::ErrorKind::TimedOut.into())),
            Ok(Err(error)) => Err(TlsError::from(error)),
            Ok(Ok(stream)) => Ok(Stream::from(tokio_rustls::TlsStream::from(stream))),
        }
    }
}

// Redacted, because the configurations contain private keys.
impl std::fmt::Debug for Acceptor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Acceptor(redacted)")
    }
}

impl std::fmt::Debug for Connector {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Connector(redacted)")
    }
}

#[cfg(test)]
pub(crate) mod tests;
