//! Keeps the proxy from bypassing protected mode. A server sees the proxy's address instead of the client's, so
//! over loopback it would take a remote client for a local one.

use crate::base::model::Address;
use crate::base::resp::RedisError;
use crate::io::net::client::Client;
use crate::io::net::stream::Stream;
use crate::io::net::tls::Connector;
use crate::proxy::io::Settings;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

pub(super) const REASON: &str = "the proxy reaches the master over loopback and could not confirm that it requires \
    a password, so it accepts only local clients; set requirepass on the data servers";

const DEADLINE: Duration = Duration::from_secs(2);

fn is_loopback(address: SocketAddr) -> bool {
    address.ip().to_canonical().is_loopback()
}

#[derive(Default)]
pub(super) struct Protection {
    /// Locked during a check, so that a burst of clients shares one instead of doubling its connections.
    last_check: Mutex<Option<Check>>,
}

struct Check {
    target: SocketAddr,
    started: Instant,
    is_protected: bool,
}

impl Protection {
    /// Whether `client` may use the connection `server`. Only a check that starts after this call counts, because a
    /// password can be removed at any time.
    pub(super) async fn allows(
        &self,
        client: SocketAddr,
        server: &TcpStream,
        master: &Address,
        settings: &Settings,
    ) -> bool {
        let (Ok(source), Ok(target)) = (server.local_addr(), server.peer_addr()) else { return false };
        if is_loopback(client) || !(is_loopback(source) || is_loopback(target)) {
            return true;
        }
        let connected = Instant::now();
        let mut last_check = self.last_check.lock().await;
        if let Some(check) =
            last_check.as_ref().filter(|check| check.target == target && check.started > connected)
        {
            return check.is_protected;
        }
        let started = Instant::now();
        let is_protected = is_protected(target, master, settings).await;
        *last_check = Some(Check { target, started, is_protected });
        is_protected
    }
}

async fn is_protected(target: SocketAddr, master: &Address, settings: &Settings) -> bool {
    // The master may or may not use TLS, whatever the sentinels do.
    let tls = (settings.read_credentials)().ok().and_then(|credentials| credentials.tls);
    if let Some(tls) = &tls
        && requires_password(target, Some(tls), &master.host).await
    {
        return true;
    }
    requires_password(target, None, &master.host).await
}

async fn requires_password(target: SocketAddr, tls: Option<&Connector>, host: &str) -> bool {
    let ping = async {
        let socket = TcpStream::connect(target).await.ok()?;
        let stream: Stream = match tls {
            Some(tls) => tls.connect(socket, host).await.ok()?,
            None => socket.into(),
        };
        Client::over(stream, None, DEADLINE).await.ok()?.call(&["PING"], DEADLINE).await.ok()
    };
    let reply = timeout(DEADLINE, ping).await.ok().flatten();
    reply.is_some_and(|reply| reply.error_kind() == Some(RedisError::NoAuth))
}
