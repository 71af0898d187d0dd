//! One client connection: waits for a master, connects to it, and relays until either side or the master ends.

use super::copy::{self, Ending};
use super::{Shared, protection};
use crate::base::model::Address;
use crate::io::net::listener::keep_alive;
use crate::proxy::io::HEALTH_REQUEST;
use crate::proxy::io::listener::{self, FIRST_BYTES_WAIT, KEEPALIVE, reply_and_close};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::io::Interest;
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
pub(super) const RETRY_INTERVAL: Duration = Duration::from_millis(200);

pub(super) async fn serve(client: TcpStream, peer: SocketAddr, shared: Arc<Shared>) {
    let mut first = [0; HEALTH_REQUEST.len()];
    match timeout(FIRST_BYTES_WAIT, client.peek(&mut first)).await {
        // A TCP health check, or a client that gave up.
        Ok(Ok(0) | Err(_)) => return,
        Ok(Ok(_)) if first == HEALTH_REQUEST => {
            return listener::answer_health_request(client, shared.unready_reason()).await;
        }
        Ok(Ok(_)) | Err(_) => {}
    }
    if let Some(reads) = &shared.reads {
        // Boxed, so that connections to the master do not pay for its larger state.
        return Box::pin(reads.serve(client, peer, &shared)).await;
    }
    let mut problem = "no sentinel has named one".to_owned();
    let connected = timeout(shared.settings.wait, connect(&shared, &mut problem)).await;
    let Ok(connected) = connected else {
        shared.warnings.log_refusal(&format!("no master is reachable: {problem}"));
        // Job workers retry after a closed connection, but exit on an error reply.
        return listener::close(client).await;
    };
    let master = connected.address.clone();
    relay(client, peer, connected, &shared, replaced(&shared, &master), std::future::pending()).await;
}

/// `unusable` ends the connection without waiting long for a reply. `better_server` ends it between two requests.
pub(super) async fn relay(
    mut client: TcpStream,
    peer: SocketAddr,
    connected: Connected,
    shared: &Shared,
    unusable: impl Future<Output = ()>,
    better_server: impl Future<Output = ()>,
) {
    let Connected { mut server, name_moved, address, was_held } = connected;
    // A client that gave up may have retried on another connection, and its old request could overwrite the new.
    if was_held && has_closed(&client).await {
        return;
    }
    if !shared.protection.allows(peer, &server, &address, &shared.settings).await {
        shared.warnings.log_refusal(protection::REASON);
        return reply_and_close(client, &format!("-DENIED {}", protection::REASON)).await;
    }
    for stream in [&client, &server] {
        // A failure only adds latency.
        let _ = stream.set_nodelay(true);
        keep_alive(stream, KEEPALIVE);
    }
    let ending = async {
        tokio::select! {
            () = unusable => Ending::Replaced,
            Some(()) = async { name_moved?.await.ok() } => Ending::Replaced,
            () = shared.stages.draining() => Ending::Shutdown,
        }
    };
    copy::run(&mut client, &mut server, &shared.stages, ending, better_server).await;
    drop(server);
    if shared.stages.is_draining() {
        listener::close_promptly(client).await;
    } else {
        listener::close(client).await;
    }
}

async fn has_closed(client: &TcpStream) -> bool {
    let ready = timeout(Duration::ZERO, client.ready(Interest::READABLE)).await;
    matches!(ready, Ok(Ok(ready)) if ready.is_read_closed())
}

pub(super) struct Connected {
    pub(super) server: TcpStream,
    pub(super) name_moved: Option<oneshot::Receiver<()>>,
    pub(super) address: Address,
    /// The first attempt did not succeed.
    pub(super) was_held: bool,
}

/// Retries until a master accepts. `problem` keeps the last reason for a failure.
async fn connect(shared: &Shared, problem: &mut String) -> Connected {
    let mut route = shared.route.clone();
    let mut was_held = false;
    loop {
        let master = route.borrow_and_update().for_new_connections().cloned();
        let attempt = async {
            // It would answer READONLY, on which job workers exit. A client of the sentinels checks the role itself.
            if shared.is_master_replica.load(Relaxed) {
                *problem = "the master has the replica role".to_owned();
            } else if let Some(master) = master {
                match timeout(CONNECT_TIMEOUT, shared.dialer.connect(&master, |_| true)).await {
                    Ok(Ok(server)) => return Some((server, master.clone())),
                    Ok(Err(error)) => *problem = format!("{master}: {error}"),
                    Err(_) => *problem = format!("{master} does not answer"),
                }
            }
            shared.connect_failed.notify_one();
            sleep(RETRY_INTERVAL).await;
            None
        };
        tokio::select! {
            biased;
            Ok(()) = route.changed() => {}
            connected = attempt => {
                if let Some(((server, name_moved), master)) = connected {
                    return Connected { server, name_moved, address: master, was_held };
                }
            }
        }
        was_held = true;
    }
}

async fn replaced(shared: &Shared, master: &Address) {
    let mut route = shared.route.clone();
    // An error means that the process is ending.
    let _ = route.wait_for(|route| route.master.as_ref() != Some(master)).await.map(drop);
}
