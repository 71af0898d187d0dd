//! The client port in both modes: binding, the connection limit, and the replies that need no server.

use super::warnings::Warnings;
use crate::base::model::Address;
use crate::base::session::outbox::GRACEFUL_CLOSE_MAX;
use crate::io::net::tls::Acceptor;
use crate::io::net::{listener, send_queue};
use crate::io::process::{machine, stored_listener};
use slog::{Logger, warn};
use std::io::{self, Write};
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

/// All clients reconnect during a restart. The kernel lowers this to `net.core.somaxconn`.
const BACKLOG: u32 = 65_535;
/// Time for systemd to close its copy of a socket that is no longer wanted.
const RELEASE_DELAY: Duration = Duration::from_millis(500);
/// For the listener, the log, name lookups, the connections to sentinels and refused clients.
const OTHER_DESCRIPTORS: u64 = 128;
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// Frees the slot of a peer that vanished without closing its connection.
pub(super) const KEEPALIVE: Duration = Duration::from_secs(60);
/// How long a client that has all its replies may take to close.
pub(super) const CLOSE_LIMIT: Duration = Duration::from_secs(1);
/// How long a stopping relay waits for a client to close or to send more.
const SILENT_CLOSE_LIMIT: Duration = Duration::from_millis(100);

/// The first byte of a TLS client.
pub(super) const TLS_HANDSHAKE: u8 = 0x16;
/// How many clients beyond the limit can wait for their refusal. Each has a descriptor, and may cost a TLS handshake.
const REFUSALS_MAX: usize = 32;
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(5);
/// Clients speak first, so this delays only those that have nothing to send yet.
pub(super) const FIRST_BYTES_WAIT: Duration = Duration::from_secs(1);

pub(super) const NO_MASTER_KNOWN: &str = "no master is known";
pub(super) const NO_MASTER_REACHABLE: &str = "no master is reachable";
pub(super) const DRAINING: &str = "draining";

/// Under systemd the socket outlasts the process, so that clients wait in its backlog during a restart.
pub(super) fn open_client_port(address: &Address) -> Result<Vec<std::net::TcpListener>, String> {
    if let Some(socket) = stored_listener::take() {
        let wanted = listener::resolve(&address.host, address.port).ok();
        if socket.local_addr().is_ok_and(|actual| Some(actual) == wanted)
            && socket.set_nonblocking(true).is_ok()
        {
            return Ok(vec![socket]);
        }
        stored_listener::remove(socket);
        std::thread::sleep(RELEASE_DELAY);
    }
    bind(address, "--listen").inspect(|sockets| sockets.iter().take(1).for_each(stored_listener::store))
}

/// `flag` is the option that gave the address.
pub(super) fn bind(address: &Address, flag: &str) -> Result<Vec<std::net::TcpListener>, String> {
    listener::bind(&listener::hosts_for(&address.host), address.port, BACKLOG, |_| {})
        .map_err(|error| format!("cannot listen on {address} ({}); choose another {flag}", error.kind))
}

/// Registers the sockets with the current runtime.
pub(super) fn register(sockets: Vec<std::net::TcpListener>) -> io::Result<Vec<TcpListener>> {
    sockets.into_iter().map(TcpListener::from_std).collect()
}

/// Raises the descriptor limit, and returns how many of the `wanted` clients can each connect to every shard.
/// `reserved` descriptors are kept for other uses.
pub(super) fn fit_clients(wanted: u32, shards: usize, reserved: usize, logger: &Logger) -> u32 {
    let (per_client, others) = (1 + shards as u64, OTHER_DESCRIPTORS + reserved as u64);
    let needed = per_client * u64::from(wanted) + others;
    let available = machine::raise_descriptors(needed);
    if available >= needed {
        return wanted;
    }
    let lowered = (available.saturating_sub(others) / per_client).max(1) as u32;
    warn!(logger, "the limit of {available} open files allows only {lowered} connections; raise it"; "needed" => needed);
    lowered
}

pub(super) async fn accept(sockets: &[TcpListener], warnings: &Warnings) -> (TcpStream, SocketAddr) {
    loop {
        let next = std::future::poll_fn(|context| {
            sockets
                .iter()
                .map(|socket| socket.poll_accept(context))
                .find(Poll::is_ready)
                .unwrap_or(Poll::Pending)
        });
        match next.await {
            Ok(accepted) => return accepted,
            Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
            Err(error) => {
                warnings.log_refusal(&error.to_string());
                sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

/// Tells the clients beyond `--max-connections` why they are closed.
pub(super) struct LimitRefusals {
    tls: Option<Arc<Acceptor>>,
    slots: Arc<Semaphore>,
}

impl LimitRefusals {
    const REPLY: &[u8] = b"-ERR max number of clients reached\r\n";

    /// Without `tls`, a TLS client is closed without a reply, which it would take for a broken handshake.
    pub(super) fn new(tls: Option<Arc<Acceptor>>) -> Self {
        LimitRefusals { tls, slots: Arc::new(Semaphore::new(REFUSALS_MAX)) }
    }

    pub(super) fn refuse(&self, client: TcpStream, warnings: &Warnings) {
        warnings.log_refusal("the limit of --max-connections is reached");
        let tls = self.tls.clone();
        if let Ok(slot) = self.slots.clone().try_acquire_owned() {
            tokio::spawn(async move {
                let _ = timeout(REFUSAL_TIMEOUT, Self::reply(client, tls)).await;
                drop(slot);
            });
        } else if tls.is_none() {
            // A new socket's buffer is empty, so this write does not block.
            let _ = client.into_std().map(|mut client| client.write(Self::REPLY));
        }
    }

    async fn reply(mut client: TcpStream, tls: Option<Arc<Acceptor>>) -> io::Result<()> {
        let mut first = [0];
        let _ = timeout(FIRST_BYTES_WAIT, client.peek(&mut first)).await;
        if first != [TLS_HANDSHAKE] {
            client.write_all(Self::REPLY).await?;
        } else if let Some(tls) = tls {
            let Ok(mut stream) = tls.handshake(client).await else { return Ok(()) };
            stream.write_all(Self::REPLY).await?;
            stream.shutdown().await?;
            client = stream.into_inner().0;
        }
        close(client).await;
        Ok(())
    }
}

/// `unready` is the reason why the proxy is not ready.
pub(super) async fn answer_health_request(client: TcpStream, unready: Option<&str>) {
    let line = unready.map_or_else(|| "+OK".to_owned(), |reason| format!("-MASTERDOWN {reason}"));
    reply_and_close(client, &line).await;
}

pub(super) async fn reply_and_close(mut client: TcpStream, line: &str) {
    if client.write_all(format!("{line}\r\n").as_bytes()).await.is_ok() {
        close(client).await;
    }
}

/// For a proxy that has closed its port. New clients wait until the process has ended, and a pool does not close an idle
/// connection before its next use.
pub(super) async fn close_promptly(mut client: TcpStream) {
    let _ = client.shutdown().await;
    let is_silent = timeout(SILENT_CLOSE_LIMIT, client.peek(&mut [0])).await.is_err();
    if !(is_silent && send_queue::is_empty(&client)) {
        close(client).await;
    }
}

/// Discards the client's input before closing. Closing with unread input would send a reset, which destroys the
/// replies that the client has not received yet.
pub(super) async fn close(mut client: TcpStream) {
    let _ = client.shutdown().await;
    let linger = async {
        while timeout(CLOSE_LIMIT, tokio::io::copy(&mut client, &mut tokio::io::sink())).await.is_err() {
            if send_queue::is_empty(&client) {
                break;
            }
        }
    };
    let _ = timeout(GRACEFUL_CLOSE_MAX, linger).await;
}
