//! The sentinel's HTTP server: accepts and limits connections, and passes queries to `monitoring::status`.
//! [`HttpAuth`] controls who may view and act.
//!
//! The publisher sends a snapshot at least once per second. A snapshot older than `monitoring::status::STALE_AFTER_MS`
//! is marked as not fresh, so a sentinel whose loop is blocked does not report old state as current.

pub(crate) mod access;
mod actions;
mod checks;
mod commands;
mod freshness;
mod outcome;
mod page;
mod plaintext;
mod routes;
mod snapshots;
mod stream;
mod thread;

use crate::base::model::status::Status;
use crate::io::net::names::Names;
use crate::io::net::stream::Stream;
use crate::io::net::tls::Acceptor;
pub use access::HttpAuth;
pub(crate) use commands::{ACTION_REQUESTS_MAX, ActionRequest, EXPIRED};
pub(crate) use freshness::Freshness;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
pub(crate) use plaintext::PlaintextClients;
use snapshots::Snapshots;
use std::future::Future;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;
pub(crate) use thread::spawn;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// Further connections wait in the listener's backlog.
const CONNECTIONS_MAX: usize = 256;
/// How long a connection keeps its slot while others wait. It is then closed after its current response.
const GRACE_PERIOD: Duration = Duration::from_secs(1);
/// Time allowed from the start of a connection, or the end of a request, to the end of the next request's
/// headers.
const HEAD_TIMEOUT: Duration = Duration::from_secs(10);
const HEAD_BYTES_MAX: usize = 16 * 1024;
const HEADERS_MAX: usize = 64;
/// Stops a client from holding a connection slot forever.
const CONNECTION_LIFE: Duration = Duration::from_secs(15 * 60);
/// How long in-flight responses may take to finish at shutdown.
const DRAIN: Duration = Duration::from_secs(2);

/// Serves until `shutdown` resolves or the sender of `status` is dropped, then lets in-flight responses
/// finish.
pub async fn serve(
    listener: TcpListener,
    status: watch::Receiver<Arc<Status>>,
    auth: Arc<HttpAuth>,
    asks: mpsc::Sender<ActionRequest>,
    tls: Option<Arc<Acceptor>>,
    shutdown: impl Future<Output = ()>,
) {
    let plaintext = PlaintextClients::default();
    Service { status, auth, action_requests: asks, tls, plaintext, live: None }
        .serve(listener, shutdown)
        .await;
}

#[derive(Clone)]
pub(crate) struct Service {
    pub(crate) status: watch::Receiver<Arc<Status>>,
    pub(crate) auth: Arc<HttpAuth>,
    pub(crate) action_requests: mpsc::Sender<ActionRequest>,
    pub(crate) tls: Option<Arc<Acceptor>>,
    pub(crate) plaintext: PlaintextClients,
    /// If `None`, health checks are answered immediately and from the snapshot alone.
    pub(crate) live: Option<Live>,
}

/// Sentinel state that health checks need in addition to the snapshots.
#[derive(Clone)]
pub(crate) struct Live {
    pub(crate) freshness: Arc<Freshness>,
    pub(crate) names: Arc<Names>,
}

impl Service {
    async fn serve(self, listener: TcpListener, shutdown: impl Future<Output = ()>) {
        let Service { status, auth, action_requests: asks, tls, plaintext, live } = self;
        let stop = CancellationToken::new();
        let snapshots = Arc::new(Snapshots::new(status));
        let mut follower = tokio::spawn(snapshots::follow(snapshots.clone()));
        let router = routes::router(snapshots, live, auth, asks, stop.clone());
        let slots = Arc::new(Semaphore::new(CONNECTIONS_MAX));
        let slot_is_needed = watch::Sender::new(false);
        let mut connections = JoinSet::new();
        tokio::pin!(shutdown);
        loop {
            let accepted = tokio::select! {
                () = &mut shutdown => break,
                _ = &mut follower => break,
                accepted = accept(&listener, &slots, &slot_is_needed) => accepted,
            };
            while connections.try_join_next().is_some() {}
            let Some((stream, from, slot)) = accepted else { break };
            let service = TowerToHyperService::new(router.clone().layer(axum::Extension(access::Peer(from))));
            let (tls, plaintext) = (tls.clone(), plaintext.clone());
            let must_close = must_close(stop.clone(), slot_is_needed.subscribe());
            connections.spawn(async move {
                tokio::pin!(must_close);
                let stream = match tls {
                    None => Stream::from(stream),
                    Some(acceptor) => {
                        let accepted = tokio::select! {
                            accepted = acceptor.accept(stream) => accepted.ok(),
                            () = &mut must_close => None,
                        };
                        let Some(stream) = accepted else { return };
                        stream
                    }
                };
                let will_be_refused = stream.is_from_tls_port() && !stream.is_tls();
                let _counted = will_be_refused.then(|| plaintext.open(from));
                serve_connection(stream, service, must_close).await;
                drop(slot);
            });
        }
        stop.cancel();
        follower.abort();
        let ended = async { while connections.join_next().await.is_some() {} };
        let _ = tokio::time::timeout(DRAIN, ended).await;
    }
}

/// Serves the routes of another daemon in plaintext, with the same timeouts, until the runtime ends.
pub(crate) async fn serve_router(listener: TcpListener, router: axum::Router, connections_max: usize) {
    let slots = Arc::new(Semaphore::new(connections_max));
    let slot_is_needed = watch::Sender::new(false);
    while let Some((stream, _, slot)) = accept(&listener, &slots, &slot_is_needed).await {
        let service = TowerToHyperService::new(router.clone());
        let must_close = must_close(CancellationToken::new(), slot_is_needed.subscribe());
        tokio::spawn(async move {
            serve_connection(stream.into(), service, must_close).await;
            drop(slot);
        });
    }
}

/// Accepts a connection and waits for its slot. Further connections queue in the listen backlog meanwhile.
async fn accept(
    listener: &TcpListener,
    slots: &Arc<Semaphore>,
    slot_is_needed: &watch::Sender<bool>,
) -> Option<(TcpStream, SocketAddr, tokio::sync::OwnedSemaphorePermit)> {
    let (stream, from) = loop {
        match listener.accept().await {
            Ok(accepted) => break accepted,
            // An aborted connection or a temporary lack of file descriptors must not stop the server.
            Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
        }
    };
    if let Ok(slot) = slots.clone().try_acquire_owned() {
        return Some((stream, from, slot));
    }
    slot_is_needed.send_replace(true);
    let slot = slots.clone().acquire_owned().await.ok()?;
    slot_is_needed.send_replace(false);
    Some((stream, from, slot))
}

/// Resolves at shutdown, or when a new connection needs a slot. Idle and keep-alive connections would otherwise
/// keep out the health checks of load balancers.
async fn must_close(stop: CancellationToken, mut slot_is_needed: watch::Receiver<bool>) {
    let displaced = async {
        tokio::time::sleep(GRACE_PERIOD).await;
        // An error means that the listener has ended.
        let _ = slot_is_needed.wait_for(|is_needed| *is_needed).await;
    };
    stop.run_until_cancelled(displaced).await;
}

async fn serve_connection(
    stream: Stream,
    service: TowerToHyperService<axum::Router>,
    must_close: impl Future<Output = ()>,
) {
    let _ = stream.set_nodelay(true);
    let has_request = AtomicBool::new(false);
    let service = hyper::service::service_fn(|request: hyper::Request<hyper::body::Incoming>| {
        has_request.store(true, Relaxed);
        hyper::service::Service::call(&service, request)
    });
    let connection = hyper::server::conn::http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_TIMEOUT)
        .max_headers(HEADERS_MAX)
        .max_buf_size(HEAD_BYTES_MAX)
        .serve_connection(TokioIo::new(stream), service);
    tokio::pin!(connection);
    let serve = async {
        tokio::select! {
            biased;
            // Client errors need no handling here: hyper has already sent any possible response.
            _ = connection.as_mut() => return,
            () = must_close => {}
        }
        // A graceful shutdown would wait for the rest of an incomplete first request.
        if has_request.load(Relaxed) {
            connection.as_mut().graceful_shutdown();
            let _ = connection.await;
        }
    };
    let _ = tokio::time::timeout(CONNECTION_LIFE, serve).await;
}

#[cfg(test)]
mod tests;
