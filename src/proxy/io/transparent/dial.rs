//! Opens links to data servers. The core decides when to give up and when to try again.

use super::Context;
use super::inbox::{ClientKey, Dialed, Inbox, Message};
use crate::base::model::Address;
use crate::io::net::stream::Stream;
use crate::proxy::LinkId;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::timeout;

/// Ends a link whose packets are not acknowledged, for example because a firewall has forgotten it. Only the kernel
/// can tell such a link from one with a blocked or slow command.
const PEER_TIMEOUT: Duration = Duration::from_secs(8);
/// A slower attempt is logged, because the core cancels it without an error.
const SLOW_CONNECT: Duration = Duration::from_millis(900);

/// Connects, and then watches the server's host name. Dropping it cancels both.
pub(super) struct DialTask(JoinHandle<()>);

impl Drop for DialTask {
    fn drop(&mut self) {
        self.0.abort();
    }
}

pub(super) fn start(
    context: &Arc<Context>,
    worker: Arc<Inbox>,
    client: ClientKey,
    link: LinkId,
    address: Address,
) -> DialTask {
    let threads = &context.connect_threads;
    let context = context.clone();
    DialTask(threads.spawn(async move {
        // Boxed, because the task's memory lasts as long as the link.
        if let Some((dialed, name_moved)) = Box::pin(connect_or_log(&context, &address)).await {
            worker.send(Message::LinkConnected(client, link, dialed));
            let Some(name_moved) = name_moved else { return };
            if name_moved.await.is_err() {
                return;
            }
        }
        worker.send(Message::LinkFailed(client, link));
    }))
}

/// The link, and for a host name a receiver that gets a message once the name has moved.
type Connected = (Dialed, Option<oneshot::Receiver<()>>);

async fn connect_or_log(context: &Context, address: &Address) -> Option<Connected> {
    let mut attempt = std::pin::pin!(connect(context, address));
    let result = match timeout(SLOW_CONNECT, &mut attempt).await {
        Ok(result) => result,
        Err(_) => {
            let step =
                if context.server_tls.is_some() { "TLS connections (--server-tls)" } else { "connections" };
            context
                .warnings
                .log("slow connect", format_args!("the server {address} does not accept {step} in time"));
            attempt.await
        }
    };
    let log = |error: &io::Error| {
        context.metrics.connect_errors.fetch_add(1, Relaxed);
        context.warnings.log("connect", format_args!("cannot connect to the server {address}: {error}"));
    };
    result.inspect_err(log).ok()
}

async fn connect(context: &Context, address: &Address) -> io::Result<Connected> {
    let (socket, name_moved) = context.dialer.connect(address, |_| true).await.map_err(io::Error::other)?;
    let (source, server) = (socket.local_addr()?, socket.peer_addr()?);
    // Repeated attempts at a closed local port can get that port as their source, and requests would be echoed.
    if source == server {
        Stream::from(socket).forget_unsent();
        return Err(io::ErrorKind::ConnectionRefused.into());
    }
    let stream = match &context.server_tls {
        None => Stream::from(socket),
        Some(tls) => tls.connect(socket, &address.host).await.map_err(io::Error::other)?,
    };
    stream.set_peer_timeout(PEER_TIMEOUT);
    // The requests of a dropped link must not arrive when a partition heals. A reset also skips TIME_WAIT, in
    // which short-lived clients would use up the local ports.
    stream.forget_unsent();
    let is_loopback = [source, server].iter().any(|end| end.ip().to_canonical().is_loopback());
    Ok((Dialed { socket: stream.into_socket()?, server, is_loopback }, name_moved))
}
