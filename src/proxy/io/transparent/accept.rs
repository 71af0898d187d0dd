//! Accepts clients, answers health probes, runs TLS handshakes, and gives each client to the worker with the fewest.

use super::inbox::{Accepted, ClientSlot, Message};
use super::{Context, NEW_CLIENT_GRACE};
use crate::io::net::listener::keep_alive;
use crate::io::net::stream::Stream;
use crate::io::net::tls::{HANDSHAKE, TlsError};
use crate::proxy::io::{HEALTH_REQUEST, listener};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

/// The task ends when the sender of `closing` is dropped, and closes the port.
pub(super) fn start(
    sockets: Vec<std::net::TcpListener>,
    context: &Arc<Context>,
    closing: watch::Receiver<()>,
) -> io::Result<JoinHandle<()>> {
    let _runtime = context.connect_threads.enter();
    Ok(tokio::spawn(accept(listener::register(sockets)?, context.clone(), closing)))
}

async fn accept(sockets: Vec<TcpListener>, context: Arc<Context>, mut closing: watch::Receiver<()>) {
    let refusals = listener::LimitRefusals::new(context.client_tls.clone());
    loop {
        let (client, peer) = tokio::select! {
            accepted = listener::accept(&sockets, &context.warnings) => accepted,
            _ = closing.changed() => return,
        };
        let has_room = context.clients() < context.metrics.clients_max.load(Relaxed);
        match context.workers.iter().min_by_key(|worker| worker.clients()) {
            Some(worker) if has_room => {
                tokio::spawn(admit(client, peer, worker.reserve(), context.clone(), closing.clone()));
            }
            _ => {
                context.metrics.refused_at_limit.fetch_add(1, Relaxed);
                refusals.refuse(client, &context.warnings);
            }
        }
    }
}

async fn admit(
    client: TcpStream,
    peer: SocketAddr,
    slot: ClientSlot,
    context: Arc<Context>,
    mut closing: watch::Receiver<()>,
) {
    // A failure only adds latency.
    let _ = client.set_nodelay(true);
    keep_alive(&client, listener::KEEPALIVE);
    let mut first = [0; HEALTH_REQUEST.len()];
    let peeked = tokio::select! {
        peeked = timeout(HANDSHAKE, client.peek(&mut first)) => peeked.ok(),
        () = async { let _ = closing.changed().await; sleep(NEW_CLIENT_GRACE).await } => return,
    };
    // The larger futures are boxed, because a whole connection pool can wait in these tasks.
    let stream = match (peeked, &context.client_tls) {
        // A TCP health check, or a client that gave up.
        (Some(Ok(0) | Err(_)), _) => return,
        _ if first == HEALTH_REQUEST => {
            return Box::pin(listener::answer_health_request(client, context.unready_reason())).await;
        }
        (Some(_), Some(tls)) => match Box::pin(tls.accept(client)).await {
            Ok(stream) => stream,
            Err(TlsError::Fault(fault)) => return refuse_tls(peer, fault.sentence_about_caller(), &context),
            Err(TlsError::Io(error)) => return refuse_tls(peer, &error.to_string(), &context),
        },
        (None, Some(tls)) if !tls.allows_plaintext() => {
            return refuse_tls(peer, "it started no handshake", &context);
        }
        _ => Stream::from(client),
    };
    if let Err(error) = hand_over(stream, peer, slot) {
        context.warnings.log_refusal(&error.to_string());
    }
}

fn hand_over(stream: Stream, peer: SocketAddr, slot: ClientSlot) -> io::Result<()> {
    let mut seed = [0; 16];
    getrandom::fill(&mut seed).map_err(|error| io::Error::other(format!("no random numbers: {error}")))?;
    slot.worker().send(Message::Client(Accepted { socket: stream.into_socket()?, peer, seed, slot }));
    Ok(())
}

fn refuse_tls(peer: SocketAddr, reason: &str, context: &Context) {
    context.metrics.refused_by_tls.fetch_add(1, Relaxed);
    context.warnings.log("handshake", format_args!("no TLS session with the client {peer}: {reason}"));
}
