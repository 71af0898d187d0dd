//! Sentinel start-up: builds a running `Shell` from the configuration.

use super::identity::my_id;
use super::rejoin;
use crate::base::config::http_users::HttpView;
use crate::base::config::sentinel::SentinelConfig;
use crate::base::model::RunId;
use crate::base::model::status::Status;
use crate::base::stdx::Rng;
use crate::base::stdx::time::Instant;
use crate::io::net::http;
use crate::io::net::listener;
use crate::io::net::pending::PendingConnections;
use crate::io::net::probe_link::Links;
use crate::io::net::stream::Stream;
use crate::io::process::clock;
use crate::io::process::machine::host_name;
use crate::io::process::shutdown::Shutdown;
use crate::io::process::systemd::Notifier;
use crate::sentinel::consensus::Stored;
use crate::sentinel::io::clients::Clients;
use crate::sentinel::io::clients::accept;
use crate::sentinel::io::clients::accept::NewClient;
use crate::sentinel::io::clients::http_commands::HttpCommands;
use crate::sentinel::io::clients::reply_cache::{Cache, QUORUM_WAIT_MAX};
use crate::sentinel::io::delivery::alert_sender::AlertSender;
use crate::sentinel::io::delivery::hook_runner::HookRunner;
use crate::sentinel::io::event_loop::drills::DrillRunner;
use crate::sentinel::io::event_loop::sources::Sources;
use crate::sentinel::io::peer_link::{self, PeerLinks, PeerTransport};
use crate::sentinel::io::raft_log::{self, NodeIdentity, OpenError, RaftLog};
use crate::sentinel::io::security::secrets::Secrets;
use crate::sentinel::io::security::transport::TlsContext;
use crate::sentinel::io::security::voters::Voters;
use crate::sentinel::io::sentinel_clients::Served;
use crate::sentinel::io::status::capacity::{Descriptors, LimitWarnings};
use crate::sentinel::io::status::publisher::Publisher;
use crate::sentinel::io::{Fatal, Shell, bootstrap};
use crate::sentinel::ledger::decision::LOG_VERSION;
use crate::sentinel::{Action, Identity, Sentinel};
use slog::{Logger, info, warn};
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::sync::Arc;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};

/// New client connections that may queue for the loop.
const CLIENT_QUEUE: usize = 256;
/// Peer messages that may queue for the loop. When the queue is full, the links wait.
const PEER_QUEUE: usize = 1024;
const BACKLOG: u32 = 1024;

pub(crate) async fn start(
    mut config: SentinelConfig,
    logger: Logger,
    mut shutdown: Shutdown,
) -> Result<Option<(Shell, Vec<Action>)>, Fatal> {
    for warning in crate::base::config::validate::warnings(&config) {
        warn!(logger, "{}", warning);
    }
    let secrets = Secrets::read(&config, &logger).map_err(Fatal::Failed)?;
    let tls_context = TlsContext::read(&config, &logger)?;
    let descriptors = Descriptors::reserve(&config).map_err(Fatal::Unfit)?;
    // Bind the ports first, so that a second instance fails before it touches the running sentinel's log.
    let (mut new_clients, mut to_peers) =
        open_ports(&config, &tls_context, descriptors.pending_connections, &logger)?;
    bootstrap::installation::verify(&config, &logger)?;
    let seed =
        getrandom::u64().map_err(|error| Fatal::Failed(format!("the system has no entropy: {error}")))?;
    let mut rng = Rng::with_seed(seed);
    let (alerts, alert_progress) =
        AlertSender::start(&config.named_webhooks(), String::new(), logger.clone(), clock::now, rng.fork())
            .map_err(Fatal::from_error)?;
    // Not the id, which bootstrap has yet to assign.
    let own_name =
        format!("{}:{}", host_name(), if config.port == 0 { config.tls_port } else { config.port });
    let await_fleet = || alerts.await_fleet(own_name.clone());
    let mut notifier = Notifier::from_environment();
    let bootstrap_io = bootstrap::BootstrapIo {
        clients: &mut new_clients,
        peers: &mut to_peers,
        shutdown: &mut shutdown,
        notifier: &mut notifier,
        on_wait: &await_fleet,
    };
    if !bootstrap::bootstrap(&mut config, &tls_context, &secrets, bootstrap_io, &logger).await? {
        return Ok(None);
    }
    let (peer_transport, peer_secret) = (tls_context.peer_transport(), cluster_secret(&secrets)?);
    let (mut log, stored, node) = open_log(&config, &peer_transport, &peer_secret).await?;
    // Peers get an ID that changes on every start; clients get one derived from the data directory.
    let incarnation = RunId::random(&mut rng).to_string();
    let run_id = my_id(&node.uuid);
    let now = clock::now();
    let identity = Identity { uuid: node.uuid.clone(), run_id: run_id.clone() };
    let created = Sentinel::new(&config, identity, stored, rng.u64(..), now, secrets.masters.clone());
    let (mut core, mut first) = match created {
        Ok(created) => created,
        Err(error) => {
            let why = format!("{}: {error}", log.path().display());
            return Err(match error.must_rejoin() {
                true => rejoin::advise(&why, &config, &peer_transport, &peer_secret, 0).await,
                false => Fatal::Unfit(why),
            });
        }
    };
    core.log_to(logger.clone());
    core.write_in_background();
    core.enable_joining(now.mono);
    core.take_credentials(secrets.masters.clone(), secrets.cluster.as_ref(), &mut first);
    let cluster = core.ledger().cluster_id.clone();
    if cluster.is_empty() {
        await_fleet();
    } else {
        log.bind_cluster(&core.ledger().cluster_name()).map_err(Fatal::from_error)?;
        alerts.named(&cluster);
    }

    alerts.check_connections();
    let alert_status = alerts.status();
    let (hooks, hook_events) = HookRunner::new(logger.clone());

    let voters = Voters::default();
    voters.update(&core);
    let (peer_sender, peer_events) = mpsc::channel(PEER_QUEUE);
    let links = link_settings(&config, &core, &voters, node.uuid, incarnation, peer_secret, peer_transport);
    crate::sentinel::io::recover::ask_if_superseded(&links, &peer_sender);
    let peers = PeerLinks::start(links, peer_sender);
    let (action_sender, asks) = mpsc::channel(http::ACTION_REQUESTS_MAX);
    let (status, status_reader) = watch::channel(Arc::new(Status::default()));
    let http_view = config.http_view.unwrap_or_else(|| HttpView::default_for(&config.http_users));
    let http_auth = Arc::new(http::HttpAuth::new(secrets.http_users(), http_view));
    let freshness = Arc::new(http::Freshness::new(QUORUM_WAIT_MAX));
    let http_plaintext = http::PlaintextClients::default();
    let mut http_thread = None;
    if let Some(http) = &config.http {
        let listeners = listen("http", &listener::hosts_for(&http.host), http.port, &logger)?;
        let service = http::Service {
            status: status_reader,
            auth: http_auth.clone(),
            action_requests: action_sender,
            tls: tls_context.https.clone(),
            plaintext: http_plaintext.clone(),
            live: Some(http::Live { freshness: freshness.clone(), names: tls_context.ways.names.clone() }),
        };
        let started = http::spawn(listeners, service).await;
        http_thread =
            Some(started.map_err(|error| Fatal::Failed(format!("cannot start the HTTP thread: {error}")))?);
    }
    info!(logger, "sentinel starts"; "id" => config.id, "run_id" => &run_id);
    let clients = configure_clients(&config, &secrets, descriptors.clients, &logger)?;
    let cache = Cache::new(
        tls_context.ways.names.clone(),
        tls_context.certificates.clone(),
        http_plaintext,
        now.mono,
    );
    let fresh_secrets = tls_context.watch(logger.clone())?;
    let peer_search = bootstrap::PeerSearch::start_if_moved(&core, &tls_context, &secrets);
    // Another fleet must not count an observer's connections as those of a rival.
    let link_name = format!("{}{}", if config.observe { "observer-" } else { "" }, &run_id[..8]);
    let shell = Shell {
        http_commands: HttpCommands::new(asks),
        clients,
        verify: Default::default(),
        drills: DrillRunner::new(&secrets, tls_context.clone(), logger.clone()),
        logger,
        core,
        log: crate::sentinel::io::LogWriter::start(log).map_err(Fatal::from_error)?,
        cluster,
        links: Links::new(&link_name),
        tls: tls_context,
        reloaded_secrets: fresh_secrets,
        secrets,
        link_faults_logged: BTreeMap::new(),
        http_auth,
        http_thread,
        peers,
        peer_events,
        voters,
        logged_join_obstacle: None,
        peer_search,
        peer_connections: to_peers,
        served: Served::default(),
        new_clients,
        alerts,
        alert_progress,
        alert_status,
        hooks,
        hook_events,
        hook_reports: Vec::new(),
        publisher: Publisher::new(status, freshness),
        config_file: Default::default(),
        cache,
        notifier,
        sources: Sources::new(shutdown).map_err(Fatal::from_error)?,
        batch: Default::default(),
        started: now.mono,
        status_due: Instant::ZERO,
        logged_role: None,
        members_version: 0,
        logged_removed: false,
        logged_snapshot_too_large: false,
        majority_warning: Default::default(),
        limit_warnings: LimitWarnings::new(descriptors),
        readiness_checks: Default::default(),
        logged_unreadable: None,
        logged_config_differences: false,
        stopping: None,
        restart: None,
        transfer: None,
        disk_failure_announced: false,
    };
    Ok(Some((shell, first)))
}

fn link_settings(
    config: &SentinelConfig,
    core: &Sentinel,
    voters: &Voters,
    uuid: String,
    incarnation: String,
    secret: peer_link::Secret,
    transport: PeerTransport,
) -> peer_link::LinkSettings {
    peer_link::LinkSettings {
        identity: peer_link::PeerIdentity {
            cluster: core.ledger().cluster_name(),
            id: config.id,
            uuid,
            run_id: incarnation,
            address: core.announced(),
            log_version: LOG_VERSION,
        },
        secret,
        way: transport,
        peers: core.reach(),
        // Needed even if a Raft log exists, because all member addresses in it may be stale.
        join: config.join.clone(),
        statement: bootstrap::statement(core),
        check: voters.check(),
    }
}

fn configure_clients(
    config: &SentinelConfig,
    secrets: &Secrets,
    clients_max: usize,
    logger: &Logger,
) -> Result<Clients, Fatal> {
    let mut clients = Clients::new(config.protected_mode, secrets.requirepass.as_ref(), clients_max);
    clients.has_open_lookups = config.open_lookups;
    clients.load_users(config, secrets).map_err(|why| Fatal::Unfit(format!("users: {why}")))?;
    if let Some(why) = &secrets.requirepass_extra.incomplete {
        warn!(logger, "{}; ignoring that line", why);
    }
    clients.set_extra_passwords(&secrets.requirepass_extra.passwords);
    Ok(clients)
}

/// Starts accepting clients and peers.
fn open_ports(
    config: &SentinelConfig,
    tls_context: &TlsContext,
    silent_max: usize,
    logger: &Logger,
) -> Result<(mpsc::Receiver<NewClient>, mpsc::Receiver<Stream>), Fatal> {
    let mut listeners = Vec::new();
    if config.port != 0 {
        let plain = listen("port", &config.bind.0, config.port, logger)?;
        listeners.extend(plain.into_iter().map(|listener| (listener, None)));
    }
    if let Some(acceptor) = &tls_context.acceptor {
        let encrypted = listen("tls-port", &config.bind.0, config.tls_port, logger)?;
        let restricts_plaintext = !config.tls_allow_plaintext;
        let port = accept::TlsPort { acceptor: acceptor.clone(), restricts_plaintext };
        listeners.extend(encrypted.into_iter().map(|listener| (listener, Some(port.clone()))));
    }
    let (client_sender, new_clients) = mpsc::channel(CLIENT_QUEUE);
    let (to_peers_sender, to_peers) = mpsc::channel(PEER_QUEUE);
    let silent = PendingConnections::new(silent_max);
    for (listener, tls) in listeners {
        let address = listener.local_addr().map_or_else(|_| "?".to_owned(), |address| address.to_string());
        info!(logger, "sentinel listens"; "address" => address, "tls" => tls.is_some(),
            "dir" => %config.dir.display());
        let (clients, peers) = (client_sender.clone(), to_peers_sender.clone());
        tokio::spawn(accept::accept(listener, tls, silent.clone(), clients, peers, logger.clone()));
    }
    Ok((new_clients, to_peers))
}

/// Opens the Raft log. A log that is unsafe to vote with is a fatal error, reported with its remedy.
async fn open_log(
    config: &SentinelConfig,
    transport: &PeerTransport,
    secret: &peer_link::Secret,
) -> Result<(RaftLog, Stored, NodeIdentity), Fatal> {
    let opened = if config.joins() {
        rejoin::refuse_newer_log(config)?;
        raft_log::open_to_join(&config.dir, config.id)
    } else {
        raft_log::open(&config.dir, config.id)
    };
    match opened {
        Ok(opened) => Ok(opened),
        Err(error @ OpenError::Damaged { .. }) => {
            Err(rejoin::advise(&error.to_string(), config, transport, secret, 0).await)
        }
        Err(
            error @ (OpenError::OtherNode { .. }
            | OpenError::OtherFormat { .. }
            | OpenError::OtherVersion { .. }),
        ) => Err(Fatal::Unfit(error.to_string())),
        Err(error) => Err(Fatal::from_error(error)),
    }
}

pub(crate) fn cluster_secret(secrets: &Secrets) -> Result<peer_link::Secret, Fatal> {
    let secret = match &secrets.cluster {
        None => peer_link::Secret::none(),
        Some(secret) => peer_link::Secret::new(secret.expose().as_bytes())
            .map_err(|error| Fatal::Failed(format!("cluster-secret-file: {error}")))?,
    };
    Ok(if secrets.observes { secret.for_observers() } else { secret })
}

fn listen(key: &str, hosts: &[String], port: u16, logger: &Logger) -> Result<Vec<TcpListener>, Fatal> {
    let missing =
        |host: &str| warn!(logger, "bind: address {} is not available on this host; skipping it", host);
    let listeners = listener::bind(hosts, port, BACKLOG, missing).map_err(|error| {
        let host = &error.host;
        Fatal::Failed(match error.kind {
            ErrorKind::AddrInUse => {
                format!("port {port} of {host} is in use by another process: stop it, or set another `{key}`")
            }
            ErrorKind::AddrNotAvailable => format!(
                "this machine has no address {host}: set `bind` (or `http` for the status page) to a local \
                 address, or write \"-{host}\" to make it optional"
            ),
            ErrorKind::PermissionDenied => {
                format!("permission denied for port {port}: set a `{key}` above 1023")
            }
            _ => error.to_string(),
        })
    })?;
    listeners.into_iter().map(TcpListener::from_std).collect::<Result<_, _>>().map_err(Fatal::from_error)
}
