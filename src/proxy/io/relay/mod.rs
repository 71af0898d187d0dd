//! `--mode relay`: a TCP proxy to the master or the replicas of one group. It does not parse the traffic, so
//! TLS and authentication are between client and server.

mod balancer;
mod connection;
mod copy;
mod greeting;
mod protection;
mod reads;
mod stages;

use super::discovery::{Discovery, Probe, Route, Scope};
use super::isolation::Isolation;
use super::listener::LimitRefusals;
use super::warnings::Warnings;
use super::{Settings, listener};
use crate::io::net::dial::Dialer;
use crate::io::process::shutdown::Shutdown;
use crate::io::process::systemd::Notifier;
use balancer::{Balancer, Rank};
use reads::Reads;
use slog::{Logger, info, warn};
use stages::{Stage, Stages};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};
use tokio::net::TcpListener;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;

/// How often the master is checked while no sentinel answers.
const ISOLATION_CHECK_INTERVAL: Duration = Duration::from_secs(5);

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
    /// A client could not be connected to the master, or no sentinel answers.
    connect_failed: Notify,
    route: watch::Receiver<Route>,
    /// Only for [`Destination::Replicas`].
    reads: Option<Reads>,
    is_cut_off: AtomicBool,
    is_master_replica: AtomicBool,
    stages: Stages,
    warnings: Warnings,
}

impl Shared {
    fn unready_reason(&self) -> Option<&'static str> {
        let best = match &self.reads {
            Some(reads) => reads.balancer.ranks().borrow().values().min().copied(),
            None => self.route.borrow().for_new_connections().map(|_| Rank::Master),
        };
        match best {
            _ if self.stages.is_stopping() => Some(listener::DRAINING),
            None => Some(listener::NO_MASTER_KNOWN),
            Some(Rank::Master) if self.is_cut_off.load(Relaxed) => Some(listener::NO_MASTER_REACHABLE),
            Some(_) => None,
        }
    }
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
        is_cut_off: AtomicBool::new(false),
        is_master_replica: AtomicBool::new(false),
        stages: Stages::new(),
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
        let (mut isolation, mut check_at) = (Isolation::new(settings.wait), Instant::now());
        move |view| {
            let (sentinels, now) = (view.sentinels_reachable(), Instant::now());
            shared.is_cut_off.store(isolation.update(view.reaches_no_master(), sentinels, now), Relaxed);
            if sentinels == 0 && now >= check_at {
                check_at = now + ISOLATION_CHECK_INTERVAL;
                shared.connect_failed.notify_one();
            }
            shared.is_master_replica.store(view.is_master_replica(), Relaxed);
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
    let (mut connections, refusals) = (JoinSet::new(), LimitRefusals::new(None));
    let port = Port { sockets, refusals, discovery, shared: shared.clone() };
    let signal = tokio::select! {
        signal = shutdown.requested() => signal,
        () = port.accept(&mut connections) => return Ok(()),
    };
    notifier.stopping();
    let signalled_at = Instant::now();
    shared.stages.begin(Stage::Cancelling);
    let has_clients = !connections.is_empty();
    tokio::select! {
        () = shared.stages.cancellations.finish(settings.drain, has_clients) => {}
        () = port.accept(&mut connections) => {}
    }
    drop(port);
    shared.stages.begin(Stage::Draining);
    info!(logger, "stopping; draining {} connections", connections.len(); "reason" => signal);
    let drain = settings.drain.saturating_sub(signalled_at.elapsed());
    if timeout(drain, async { while connections.join_next().await.is_some() {} }).await.is_err() {
        warn!(logger, "closing {} connections with requests in progress", connections.len());
    }
    Ok(())
}

struct Port {
    sockets: Vec<TcpListener>,
    refusals: LimitRefusals,
    discovery: Arc<Discovery>,
    shared: Arc<Shared>,
}

impl Port {
    /// Runs until it is dropped.
    async fn accept(&self, connections: &mut JoinSet<()>) {
        let shared = &self.shared;
        loop {
            self.discovery.update_report(|report| report.clients = connections.len());
            let (client, peer) = tokio::select! {
                accepted = listener::accept(&self.sockets, &shared.warnings) => accepted,
                Some(_) = connections.join_next() => continue,
            };
            while connections.try_join_next().is_some() {}
            if connections.len() < shared.settings.connections_max as usize {
                connections.spawn(connection::serve(client, peer, shared.clone()));
            } else {
                self.refusals.refuse(client, &shared.warnings);
            }
        }
    }
}
