//! Reads the certificate that a server presents now. An established connection knows only the certificate of
//! its own handshake, so a renewal can be seen only on a new connection.

use super::{Links, Route, State};
use crate::base::model::{Address, TlsFault};
use crate::io::net::dial::DialError;
use crate::io::net::tls::chain::Chain;
use crate::io::net::tls::fault_of;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

const CHECK_TIMEOUT: Duration = Duration::from_secs(5);

impl<K: Ord + Clone> Links<K> {
    /// The server's certificate chain and the route to it, if the link is up and uses TLS.
    pub(crate) fn presented_chain(&self, key: &K) -> Option<(Chain, Route)> {
        let link = self.links.get(self.numbers.get(key)?)?;
        let State::Up(connection) = &link.state else { return None };
        Some((Chain::new(connection.stream.peer_certificates()?)?, link.route.clone()))
    }
}

/// Makes a full handshake and closes the connection, without sending a command. Returns `None` if the
/// connection failed for a reason that says nothing about certificates.
pub(crate) async fn check_certificate(address: &Address, route: &Route) -> Option<Result<Chain, TlsFault>> {
    let connector = route.tls.as_ref()?.without_resumption();
    let check = async {
        let mut stream = match route.ways.dial(address, Some(&connector)).await {
            Ok(stream) => stream,
            Err(DialError::Tls(fault)) => return Some(Err(fault)),
            Err(_) => return None,
        };
        let chain = Chain::new(stream.peer_certificates()?)?;
        // Wait for the server to close. Redis logs an error if the client leaves before the server has finished
        // its side of the handshake, and with TLS 1.3 a refusal of our certificate arrives only now.
        let _ = stream.shutdown().await;
        match stream.read(&mut [0; 128]).await.err().as_ref().and_then(fault_of) {
            None | Some(TlsFault::Broken) => Some(Ok(chain)),
            Some(fault) => Some(Err(fault)),
        }
    };
    timeout(CHECK_TIMEOUT, check).await.ok()?.filter(|result| !matches!(result, Err(TlsFault::Broken)))
}
