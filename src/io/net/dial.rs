//! Opens outgoing connections: applies the NAT map, resolves the host, connects, and performs the TLS
//! handshake if configured. Never falls back from TLS to plaintext.

use super::names::Names;
use super::stream::Stream;
use super::tls::{Connector, TlsError};
use crate::base::model::{Address, TlsFault};
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use tokio::net::{TcpSocket, TcpStream};
use tokio::sync::oneshot;

/// Settings shared by all outgoing connections.
#[derive(Clone, Debug)]
pub struct Dialer {
    pub names: Arc<Names>,
    /// Maps announced addresses or hosts to the ones to connect to.
    pub nat: Arc<NatMap>,
    /// Preferred source address. `None` lets the OS choose.
    pub source: Option<IpAddr>,
}

/// Maps announced addresses to the addresses to connect to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NatMap {
    pub addresses: BTreeMap<Address, Address>,
    pub hosts: BTreeMap<String, String>,
}

impl NatMap {
    /// An entry for the full address takes precedence over an entry for its host.
    pub(crate) fn map(&self, address: &Address) -> Address {
        if let Some(to) = self.addresses.get(address) {
            return to.clone();
        }
        match self.hosts.get(&address.host) {
            Some(host) => Address::new(host.as_str(), address.port),
            None => address.clone(),
        }
    }
}

#[derive(Debug, thiserror::Error)]
pub enum DialError {
    #[error("cannot resolve {host} ({error})")]
    Name { host: String, error: io::Error },
    #[error(transparent)]
    Io(io::Error),
    #[error("this address is not allowed")]
    NotAllowed,
    #[error("{0}")]
    Tls(TlsFault),
}

impl DialError {
    /// The cause alone, for a message that already names the address.
    pub(crate) fn into_io(self) -> io::Error {
        match self {
            DialError::Name { error, .. } | DialError::Io(error) => error,
            other => io::Error::other(other),
        }
    }
}

impl Dialer {
    /// No NAT mapping, and the system resolver.
    pub fn plain() -> Self {
        Dialer { names: Names::of_system(Box::new(|_, _, _| {})), nat: Arc::default(), source: None }
    }

    /// Connects to `address`. Reads fail once its host name has moved to another IP address.
    pub async fn dial(&self, address: &Address, tls: Option<&Connector>) -> Result<Stream, DialError> {
        self.dial_if(address, tls, |_| true).await
    }

    /// Like `dial`, but fails unless `allow` accepts every resolved address.
    pub async fn dial_if(
        &self,
        address: &Address,
        tls: Option<&Connector>,
        allow: impl Fn(IpAddr) -> bool,
    ) -> Result<Stream, DialError> {
        Self::handshake(self.connect(address, allow).await?, address, tls).await
    }

    /// The part of `dial` that follows [`Self::connect`]. It needs the server's process, and not only its kernel.
    pub(crate) async fn handshake(
        (socket, moved): (TcpStream, Option<oneshot::Receiver<()>>),
        address: &Address,
        tls: Option<&Connector>,
    ) -> Result<Stream, DialError> {
        let stream = match tls {
            None => Stream::from(socket),
            // Verify the certificate against the announced host, not the NAT-mapped one.
            Some(connector) => {
                connector.connect(socket, &address.host).await.map_err(|error| match error {
                    TlsError::Fault(fault) => DialError::Tls(fault),
                    TlsError::Io(error) => DialError::Io(error),
                })?
            }
        };
        Ok(stream.until_name_moves(moved))
    }

    /// Opens the TCP connection. For a host name, the receiver gets a message once the name has moved elsewhere.
    pub(crate) async fn connect(
        &self,
        address: &Address,
        allow: impl Fn(IpAddr) -> bool,
    ) -> Result<(TcpStream, Option<oneshot::Receiver<()>>), DialError> {
        let target = self.nat.map(address);
        let found = self.names.find(&target.host).await;
        let mut found = found.map_err(|error| DialError::Name { host: target.host.clone(), error })?;
        // The old address of a replaced container often drops packets. Without following the name, the attempt
        // would last until the caller's timeout.
        let stream = loop {
            if !found.iter().all(|ip| allow(*ip)) {
                return Err(DialError::NotAllowed);
            }
            found = tokio::select! {
                biased;
                result = connect_to_first(&found, target.port, self.source) => break result.map_err(DialError::Io)?,
                moved = self.names.wait_for_move(&target.host, &found) => moved,
            };
        };
        // A failure only adds latency.
        let _ = stream.set_nodelay(true);
        // Exponential backoff would stall a switchover over a lossy link for many seconds.
        let _ = socket2::SockRef::from(&stream).set_tcp_thin_linear_timeouts(true);
        let peer = if target.is_ip() { None } else { stream.peer_addr().ok() };
        Ok((stream, peer.map(|peer| self.names.watch(&target.host, peer.ip()))))
    }
}

/// Connects to the first address that accepts. Returns the last error if none does.
async fn connect_to_first(found: &[IpAddr], port: u16, source: Option<IpAddr>) -> io::Result<TcpStream> {
    let mut last = io::Error::from(io::ErrorKind::AddrNotAvailable);
    for ip in found {
        let to = SocketAddr::new(*ip, port);
        if let Some(source) = source.filter(|source| source.is_ipv4() == ip.is_ipv4())
            && let Ok(stream) = connect_from(source, to).await
        {
            return Ok(stream);
        }
        match TcpStream::connect(to).await {
            Ok(stream) => return Ok(stream),
            Err(error) => last = error,
        }
    }
    Err(last)
}

/// Like Redis' `bind-source-addr`. If this fails, the caller connects without a source address.
async fn connect_from(source: IpAddr, to: SocketAddr) -> io::Result<TcpStream> {
    let socket = if to.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    socket.bind(SocketAddr::new(source, 0))?;
    socket.connect(to).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_mapping_takes_precedence_over_host_mapping() {
        let address = |text: &str| text.parse::<Address>().unwrap();
        let nat = NatMap {
            addresses: BTreeMap::from([(address("10.0.0.1:6379"), address("203.0.113.7:7001"))]),
            hosts: BTreeMap::from([("10.0.0.1".into(), "203.0.113.8".into())]),
        };
        assert_eq!(nat.map(&address("10.0.0.1:6379")), address("203.0.113.7:7001"));
        assert_eq!(nat.map(&address("10.0.0.1:6380")), address("203.0.113.8:6380"));
        assert_eq!(nat.map(&address("10.0.0.2:6379")), address("10.0.0.2:6379"));
    }
}
