//! Runs the HTTP service on a thread of its own, so that no request can delay consensus.

use super::Service;
use std::io;
use tokio::net::TcpListener;
use tokio::sync::oneshot;
use tokio::task::JoinSet;

/// Serves on `listeners` until the sender of the snapshots is dropped.
pub(crate) async fn spawn(
    listeners: Vec<TcpListener>,
    service: Service,
) -> io::Result<std::thread::JoinHandle<()>> {
    // A listener is registered with the runtime that created it.
    let listeners: Vec<_> = listeners.into_iter().map(TcpListener::into_std).collect::<io::Result<_>>()?;
    let (started, outcome) = oneshot::channel();
    let thread = std::thread::Builder::new().name("http".to_owned()).spawn(move || {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        // One thread renders, so that a flood of requests cannot occupy every core.
        builder.enable_all().max_blocking_threads(1).thread_name("http-render");
        match builder.build() {
            Ok(runtime) => runtime.block_on(run(listeners, service, started)),
            Err(error) => drop(started.send(Err(error))),
        }
    })?;
    outcome.await.map_err(io::Error::other)?.map(|()| thread)
}

async fn run(
    listeners: Vec<std::net::TcpListener>,
    service: Service,
    started: oneshot::Sender<io::Result<()>>,
) {
    let mut servers = JoinSet::new();
    let registered = listeners.into_iter().try_for_each(|listener| {
        servers.spawn(service.clone().serve(TcpListener::from_std(listener)?, std::future::pending()));
        Ok(())
    });
    drop(started.send(registered));
    while servers.join_next().await.is_some() {}
}
