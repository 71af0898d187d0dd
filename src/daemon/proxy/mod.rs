//! `vedette proxy`: a TCP proxy to the master of one group. It does not parse the traffic, so TLS and
//! authentication are between client and server.

mod choice;
mod connection;
mod discovery;
mod protection;
mod relay;

use super::process::machine;
use super::process::shutdown::Shutdown;
use super::process::systemd::Notifier;
use crate::config::Secret;
use crate::model::Address;
use crate::net::dial::Dialer;
use crate::net::listener;
use crate::net::tls::Connector;
use choice::Route;
use slog::{Logger, info, warn};
use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

/// The first bytes of `vedette health proxy`. The proxy answers them itself.
pub(crate) const HEALTH_REQUEST: &[u8] = b"VEDETTE PROXY-HEALTH\r\n";

const BACKLOG: u32 = 1024;
/// For the listener, the log, name lookups and the connections to sentinels.
const OTHER_DESCRIPTORS: u64 = 128;
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// How the proxy logs in to the sentinels.
pub(crate) struct Credentials {
    pub(crate) user: Option<String>,
    pub(crate) password: Option<Secret>,
    pub(crate) tls: Option<Connector>,
}

pub(crate) struct Settings {
    pub(crate) group: String,
    pub(crate) listen: Address,
    pub(crate) sentinels: Vec<Address>,
    /// Called for each new connection to a sentinel, so that rotated files need no restart.
    pub(crate) read_credentials: Arc<dyn Fn() -> Result<Credentials, String> + Send + Sync>,
    pub(crate) connections_max: u32,
    /// How long a new connection waits for a master.
    pub(crate) wait: Duration,
    /// How long requests in progress may take after a shutdown signal.
    pub(crate) drain: Duration,
}

/// What all connections share.
struct Shared {
    settings: Settings,
    dialer: Dialer,
    protection: protection::Protection,
    route: watch::Receiver<Route>,
    shutdown: Shutdown,
    logger: Logger,
    last_refusal_logged: parking_lot::Mutex<Option<Instant>>,
}

impl Shared {
    /// Logs at a limited rate, because clients retry at once.
    fn log_refusal(&self, reason: &str) {
        let mut last = self.last_refusal_logged.lock();
        if last.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
            *last = Some(Instant::now());
            warn!(self.logger, "refusing clients: {reason}");
        }
    }
}

/// Runs until a shutdown signal, then drains the connections.
pub(crate) fn run(mut settings: Settings, logger: &Logger) -> Result<(), String> {
    let wanted = 2 * u64::from(settings.connections_max) + OTHER_DESCRIPTORS;
    let available = machine::raise_descriptors(wanted);
    if available < wanted {
        settings.connections_max = (available.saturating_sub(OTHER_DESCRIPTORS) / 2).max(1) as u32;
        let lowered = settings.connections_max;
        warn!(logger, "the limit of {available} open files allows only {lowered} connections; raise it");
    }
    let listen = settings.listen.clone();
    let cannot_listen = |why: String| format!("cannot listen on {listen} ({why}); choose another --listen");
    let bound = listener::bind(std::slice::from_ref(&listen.host), listen.port, BACKLOG, |_| {});
    let socket = bound.map_err(|error| cannot_listen(error.kind.to_string()))?.pop();
    let socket = socket.ok_or_else(|| cannot_listen("no such address".to_owned()))?;
    let cannot_start = |error: io::Error| format!("cannot start: {error}");
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(cannot_start)?;
    let ended = runtime.block_on(serve(socket, settings, logger));
    // A hung DNS lookup must not delay the exit.
    runtime.shutdown_background();
    ended.map_err(cannot_start)
}

async fn serve(socket: std::net::TcpListener, settings: Settings, logger: &Logger) -> io::Result<()> {
    let socket = TcpListener::from_std(socket)?;
    let mut shutdown = Shutdown::on_signals()?;
    let mut notifier = Notifier::from_environment();
    let (sender, route) = watch::channel(Route::default());
    let shared = Arc::new(Shared {
        settings,
        dialer: Dialer::plain(),
        protection: protection::Protection::default(),
        route,
        shutdown: shutdown.clone(),
        logger: logger.clone(),
        last_refusal_logged: parking_lot::Mutex::default(),
    });
    tokio::spawn(discovery::follow(shared.clone(), sender));
    let settings = &shared.settings;
    info!(logger, "proxy listens on {}", settings.listen; "group" => &settings.group);
    notifier.ready("accepting connections");
    let mut connections = JoinSet::new();
    let signal = loop {
        let accepted = tokio::select! {
            accepted = socket.accept() => accepted,
            Some(_) = connections.join_next() => continue,
            signal = shutdown.requested() => break signal,
        };
        while connections.try_join_next().is_some() {}
        match accepted {
            Ok((client, peer)) if connections.len() < settings.connections_max as usize => {
                connections.spawn(connection::serve(client, peer, shared.clone()));
            }
            Ok((client, _)) => {
                shared.log_refusal("the limit of --max-connections is reached");
                // A new socket's buffer is empty, so this write does not block.
                let _ = client
                    .into_std()
                    .map(|mut client| client.write(b"-ERR max number of clients reached\r\n"));
            }
            Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
            Err(error) => {
                shared.log_refusal(&error.to_string());
                sleep(ACCEPT_PAUSE).await;
            }
        }
    };
    drop(socket);
    notifier.stopping();
    info!(logger, "stopping; draining {} connections", connections.len(); "reason" => signal);
    if timeout(settings.drain, async { while connections.join_next().await.is_some() {} }).await.is_err() {
        warn!(logger, "closing {} connections with requests in progress", connections.len());
    }
    Ok(())
}
