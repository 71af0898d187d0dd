//! `--mode transparent`: connects the [`crate::proxy`] core to sockets.
//!
//! | Threads | Job |
//! |---|---|
//! | main | Signals, discovery, file reloads and `http` |
//! | `connect` | `accept` and `dial`. Name lookups and TLS handshakes must not delay established clients. |
//! | `io` | Each `worker` owns some clients with all their links, so a request never changes threads. |

mod accept;
mod connection;
mod dial;
mod http;
mod inbox;
pub(crate) mod metrics;
mod schedule;
mod secrets;
mod transfer;
mod worker;

pub(crate) use secrets::{SecretFiles, Secrets};

use super::discovery::{Discovery, Probe, Scope, View};
use super::isolation::Isolation;
use super::stop::Cancellations;
use super::warnings::Warnings;
use super::{Settings, cannot_start, listener};
use crate::base::model::Address;
use crate::io::net::dial::Dialer;
use crate::io::net::tls::{Acceptor, Connector};
use crate::io::process::shutdown::Shutdown;
use crate::io::process::systemd::Notifier;
use crate::io::process::{machine, panics};
use crate::proxy::{self, Topology};
use inbox::{Inbox, Message};
use metrics::Metrics;
use slog::{Logger, info, warn};
use std::io;
use std::net::TcpListener;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

/// An epoll instance, a wakeup descriptor and an `io_uring`.
const DESCRIPTORS_PER_WORKER: usize = 3;
const LIVENESS_INTERVAL: Duration = Duration::from_secs(1);
const MISSED_CHECKS_MAX: usize = 5;
const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// A drain starts this long after the last accept, so that a new client can log in and send its first requests.
const NEW_CLIENT_GRACE: Duration = Duration::from_millis(200);

/// The settings that only this mode has.
pub(crate) struct Options {
    pub(crate) threads: usize,
    pub(crate) http: Option<Address>,
    pub(crate) splits_cross_slot: bool,
    pub(crate) recorded_read_bytes: Option<usize>,
}

/// What all threads share.
struct Context {
    core: Arc<proxy::Shared>,
    discovery: Arc<Discovery>,
    dialer: Dialer,
    client_tls: Option<Arc<Acceptor>>,
    server_tls: Option<Arc<Connector>>,
    connect_threads: Handle,
    workers: Vec<Arc<Inbox>>,
    knows_masters: AtomicBool,
    has_server_replied: AtomicBool,
    is_cut_off: AtomicBool,
    /// From the shutdown signal on.
    is_draining: AtomicBool,
    is_port_open: AtomicBool,
    metrics: Metrics,
    warnings: Warnings,
    logger: Logger,
}

impl Context {
    fn is_ready(&self) -> bool {
        self.unready_reason().is_none()
    }

    fn unready_reason(&self) -> Option<&'static str> {
        if self.is_draining.load(Relaxed) {
            Some(listener::DRAINING)
        } else if !self.knows_masters.load(Relaxed) {
            Some(listener::NO_MASTER_KNOWN)
        } else {
            self.is_cut_off.load(Relaxed).then_some(listener::NO_MASTER_REACHABLE)
        }
    }

    /// Includes clients that have not reached their worker yet.
    fn clients(&self) -> usize {
        self.workers.iter().map(|worker| worker.clients()).sum()
    }
}

/// Runs until a shutdown signal, then drains the connections.
pub(crate) fn run(
    settings: &Settings,
    options: &Options,
    secrets: Secrets,
    logger: &Logger,
) -> Result<(), String> {
    panics::abort_on_panic(logger);
    machine::disable_huge_pages(logger);
    let clients_max = fit_clients(settings, options, 1, logger);
    let sockets = listener::open_client_port(&settings.listen)?;
    let http = options.http.as_ref().map(|address| listener::bind(address, "--http")).transpose()?;
    let connect_threads = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(options.threads)
        .thread_name("connect")
        .enable_all()
        .build()
        .map_err(cannot_start)?;
    let dialer = Dialer::plain();
    let mut core = proxy::Shared::new(proxy::Settings {
        name: settings.name.clone(),
        wait: settings.wait,
        splits_cross_slot: options.splits_cross_slot,
        ..proxy::Settings::default()
    });
    core.recorded_read_bytes = options.recorded_read_bytes.unwrap_or(core.recorded_read_bytes);
    let context = Arc::new(Context {
        core: Arc::new(core),
        discovery: Discovery::new(settings, Scope::GroupOrCluster, &dialer, logger),
        dialer,
        client_tls: secrets.acceptor(),
        server_tls: secrets.connector(),
        connect_threads: connect_threads.handle().clone(),
        workers: (0..options.threads)
            .map(|_| Inbox::new())
            .collect::<io::Result<_>>()
            .map_err(cannot_start)?,
        knows_masters: AtomicBool::new(false),
        has_server_replied: AtomicBool::new(false),
        is_cut_off: AtomicBool::new(false),
        is_draining: AtomicBool::new(false),
        is_port_open: AtomicBool::new(true),
        metrics: Metrics::new(clients_max),
        warnings: Warnings::new(logger),
        logger: logger.clone(),
    });
    let ended = super::block_on(async {
        secrets.keep_current(context.clone())?;
        for socket in http.into_iter().flatten() {
            http::start(socket, context.clone())?;
        }
        tokio::select! {
            biased;
            ended = serve(sockets, settings, &context) => ended,
            () = follow_topology(settings, options, &context) => Ok(()),
            () = report_workers(&context) => Ok(()),
            () = context.discovery.check_masters(Probe::Request(context.server_tls.as_deref())) => Ok(()),
        }
    });
    connect_threads.shutdown_background();
    ended
}

async fn serve(sockets: Vec<TcpListener>, settings: &Settings, context: &Arc<Context>) -> io::Result<()> {
    let logger = &context.logger;
    let mut shutdown = Shutdown::on_signals()?;
    let mut notifier = Notifier::from_environment();
    worker::start_all(context)?;
    let (open_port, closing) = watch::channel(());
    let accepting = accept::start(sockets, context, closing)?;
    info!(logger, "proxy listens on {}", settings.listen;
        "name" => &settings.name, "mode" => "transparent", "threads" => context.workers.len());
    notifier.ready("accepting connections");
    let signal = shutdown.requested().await;
    context.is_draining.store(true, Relaxed);
    notifier.stopping();
    let drained = async || {
        while context.clients() > 0 {
            sleep(DRAIN_POLL_INTERVAL).await;
        }
    };
    let (signalled_at, cancellations) = (Instant::now(), Cancellations::default());
    context.workers.iter().for_each(|worker| worker.send(Message::CancelBlocking(cancellations.add())));
    cancellations.finish(settings.drain, context.clients() > 0).await;
    let drain = settings.drain.saturating_sub(signalled_at.elapsed());
    // The port closes before the connections, so that a drained client cannot connect to this process again.
    drop(open_port);
    let _ = accepting.await;
    context.workers.iter().for_each(|worker| worker.send(Message::PortClosed(drain)));
    let _ = timeout(NEW_CLIENT_GRACE.min(drain), drained()).await;
    context.is_port_open.store(false, Relaxed);
    info!(logger, "stopping; draining {} connections", context.clients(); "reason" => signal);
    context.workers.iter().for_each(|worker| worker.send(Message::Drain));
    if timeout(drain, drained()).await.is_err() {
        warn!(logger, "closing {} connections with requests in progress", context.clients());
    }
    Ok(())
}

/// Sends each new topology to the workers. It also runs during a drain, which a failover may interrupt.
async fn follow_topology(settings: &Settings, options: &Options, context: &Context) {
    let (mut version, mut current) = (0, Arc::new(Topology::unknown()));
    let metrics = &context.metrics;
    let mut isolation = Isolation::new(settings.wait);
    let publish = |view: &View| {
        let is_cut_off =
            isolation.update(view.reaches_no_master(), view.sentinels_reachable(), Instant::now());
        context.is_cut_off.store(is_cut_off, Relaxed);
        metrics.sentinels_reachable.store(view.sentinels_reachable(), Relaxed);
        metrics.master_changes.store(view.master_changes(), Relaxed);
        if std::mem::replace(&mut version, view.version()) == view.version() {
            return;
        }
        let topology = view.topology();
        if topology == *current {
            return;
        }
        let shards = topology.shards().len();
        if metrics.shards.swap(shards, Relaxed).max(1) != shards {
            metrics.clients_max.store(fit_clients(settings, options, shards, &context.logger), Relaxed);
        }
        current = Arc::new(topology);
        context.workers.iter().for_each(|worker| worker.send(Message::Topology(current.clone())));
        context.knows_masters.store(current.is_ready(), Relaxed);
    };
    context.discovery.clone().follow(publish).await;
}

/// Reports the number of clients to the sentinels, and a worker that has stopped while this thread still runs.
async fn report_workers(context: &Context) {
    loop {
        let missed_checks = context.workers.iter().map(|worker| worker.check_liveness()).max();
        context.discovery.update_report(|report| {
            (report.clients, report.hangs) = (context.clients(), missed_checks >= Some(MISSED_CHECKS_MAX));
        });
        sleep(LIVENESS_INTERVAL).await;
    }
}

fn fit_clients(settings: &Settings, options: &Options, shards: usize, logger: &Logger) -> usize {
    let for_http = if options.http.is_some() { http::CONNECTIONS_MAX } else { 0 };
    let reserved = DESCRIPTORS_PER_WORKER * options.threads + for_http;
    listener::fit_clients(settings.connections_max, shards, reserved, logger) as usize
}
