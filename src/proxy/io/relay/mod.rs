//! `--mode relay`: a TCP proxy to the master or the replicas of one group. It does not parse the traffic, so
//! TLS and authentication are between client and server.

mod balancer;
mod connection;
mod copy;
mod greeting;
mod protection;
mod reads;

use super::discovery::{Discovery, Probe, Route, Scope};
use super::warnings::Warnings;
use super::{Settings, listener};
use crate::io::net::dial::Dialer;
use crate::io::process::shutdown::Shutdown;
use crate::io::process::systemd::Notifier;
use balancer::Balancer;
use reads::Reads;
use slog::{Logger, info, warn};
use std::io;
use std::sync::Arc;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;

/// Where the relay sends its clients.
pub(crate) enum Destination {
    Master,
    /// The replicas in sync, those in `zone` first, or else the master.
    Replicas {
        zone: Option<String>,
    },
}

/// What all connections share.
struct Shared {
    settings: Settings,
    dialer: Dialer,
    protection: protection::Protection,
    /// A client could not be connected to the master.
    connect_failed: Notify,
    route: watch::Receiver<Route>,
    /// Only for [`Destination::Replicas`].
    reads: Option<Reads>,
    shutdown: Shutdown,
    warnings: Warnings,
}

/// Runs until a shutdown signal, then drains the connections.
pub(crate) fn run(mut settings: Settings, destination: Destination, logger: &Logger) -> Result<(), String> {
    settings.connections_max = listener::fit_clients(settings.connections_max, 1, 0, logger);
    let sockets = listener::open_client_port(&settings.listen)?;
    super::block_on(serve(sockets, settings, destination, logger))
}

async fn serve(
    sockets: Vec<std::net::TcpListener>,
    settings: Settings,
    destination: Destination,
    logger: &Logger,
) -> io::Result<()> {
    let sockets = listener::register(sockets)?;
    let mut shutdown = Shutdown::on_signals()?;
    let mut notifier = Notifier::from_environment();
    let (sender, route) = watch::channel(Route::default());
    let (scope, reads) = match destination {
        Destination::Master => (Scope::Group, None),
        Destination::Replicas { zone } => {
            (Scope::GroupWithReplicas, Some(Reads::new(Balancer::new(zone, logger))))
        }
    };
    let shared = Arc::new(Shared {
        settings,
        dialer: Dialer::plain(),
        protection: protection::Protection::default(),
        connect_failed: Notify::new(),
        route,
        reads,
        shutdown: shutdown.clone(),
        warnings: Warnings::new(logger),
    });
    let settings = &shared.settings;
    let discovery = Discovery::new(settings, scope, &shared.dialer, logger);
    tokio::spawn({
        let (discovery, shared) = (discovery.clone(), shared.clone());
        async move { discovery.check_masters(Probe::ConnectAfter(&shared.connect_failed)).await }
    });
    tokio::spawn(discovery.clone().follow({
        let shared = shared.clone();
        move |view| {
            if view.group_route() != *sender.borrow() {
                sender.send_replace(view.group_route());
            }
            if let Some(reads) = &shared.reads {
                reads.balancer.update(view);
            }
        }
    }));
    info!(logger, "proxy listens on {}", settings.listen; "group" => &settings.name);
    notifier.ready("accepting connections");
    let mut connections = JoinSet::new();
    let signal = loop {
        discovery.update_report(|report| report.clients = connections.len());
        let (client, peer) = tokio::select! {
            accepted = listener::accept(&sockets, &shared.warnings) => accepted,
            Some(_) = connections.join_next() => continue,
            signal = shutdown.requested() => break signal,
        };
        while connections.try_join_next().is_some() {}
        if connections.len() < settings.connections_max as usize {
            connections.spawn(connection::serve(client, peer, shared.clone()));
        } else {
            listener::refuse_at_limit(client, &shared.warnings);
        }
    };
    drop(sockets);
    notifier.stopping();
    info!(logger, "stopping; draining {} connections", connections.len(); "reason" => signal);
    if timeout(settings.drain, async { while connections.join_next().await.is_some() {} }).await.is_err() {
        warn!(logger, "closing {} connections with requests in progress", connections.len());
    }
    Ok(())
}
