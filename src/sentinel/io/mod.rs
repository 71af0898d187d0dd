//! The sentinel process: connects the sentinel core to sockets, the Raft log and the clock. Contains no
//! election or failover logic.
//!
//! Everything except HTTP and Raft log writes (`event_loop::log_writer`) runs in one loop on one thread. Each input
//! produces actions, which are executed strictly in order. The loop blocks on a file only when a reply
//! depends on it: ACL LOAD, ACL SAVE and the member list.

pub mod agent;
mod bootstrap;
mod clients;
pub mod delivery;
mod event_loop;
mod lifecycle;
pub mod peer_link;
pub mod raft_log;
pub(crate) mod recover;
mod security;
pub(crate) mod sentinel_clients;
mod status;

use super::io::delivery::alert_sender::AlertSender;
use super::io::delivery::hook_runner::{HookEvent, HookRunner, Report};
use crate::base::config::sentinel::SentinelConfig;
use crate::base::model::status::WebhookStatus;
use crate::base::model::webhook::Progress;
use crate::base::model::{Address, NodeId};
use crate::base::resp::link::LinkError;
use crate::base::stdx::time::{Duration, Instant, Now};
use crate::io::net::http::HttpAuth;
use crate::io::net::probe_link::Links;
use crate::io::net::stream::Stream;
use crate::io::process::clock;
use crate::io::process::panics;
use crate::io::process::shutdown::Shutdown;
use crate::io::process::systemd::Notifier;
use crate::sentinel::consensus::Role;
pub(crate) use crate::sentinel::forecast::{PlannedGroup, describe_layout};
use crate::sentinel::io::sentinel_clients::Served;
use crate::sentinel::{Action, Input, Sentinel};
pub(crate) use bootstrap::installation::has_state;
use clients::Clients;
use clients::accept::NewClient;
use clients::http_commands::HttpCommands;
use clients::reply_cache::Cache;
use event_loop::log_writer::LogWriter;
use event_loop::sources::{LoopInput, Sources};
pub(crate) use lifecycle::rejoin::next_free_id;
use lifecycle::restart::Restart;
use peer_link::PeerLinks;
pub(crate) use security::default_user::PasswordConflict;
use security::secrets::Secrets;
use security::transport::TlsContext;
pub(crate) use security::transport::check_tls_and_cluster_secret;
pub(crate) use security::users::check_users;
pub(crate) use security::users::requires_password;
use security::voters::Voters;
use slog::Logger;
use status::config_file::{ConfigFile, Loader, Reader};
pub(crate) use status::config_file::{check_group_setting, default_values, file_values, group_setting_keys};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::{mpsc, watch};

/// An error that ends the process. The message includes the remedy.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Fatal {
    /// A restart may succeed.
    #[error("{0}")]
    Failed(String),
    /// A restart will not help and an operator must intervene, for example if the Raft log is unsafe to vote
    /// with.
    #[error("{0}")]
    Unfit(String),
    /// Like `Unfit`, but the remedy is to rejoin. Converted to `Unfit` with the rejoin command appended.
    #[error("{0}")]
    Forgotten(String),
}

impl Fatal {
    fn from_error(error: impl std::fmt::Display) -> Self {
        Fatal::Failed(error.to_string())
    }
}

/// Time allowed at exit for flushing output to peers and clients.
const EXIT_FLUSH_TIME: Duration = Duration::from_millis(100);
/// Login checks that start together share their wakeups.
const LOGIN_BATCH_INTERVAL: Duration = Duration::from_secs(1);

/// Like `run`. With a `loader`, the sentinel notices edits of its configuration file and reports them.
pub(crate) fn run_with_loader(
    mut config: SentinelConfig,
    loader: Option<Loader>,
    logger: Logger,
) -> Result<(), Fatal> {
    let reader = loader.and_then(|loader| Reader::new(&config, loader));
    while let Some(restart) = run_once(config.clone(), reader.clone(), &logger)? {
        restart.prepare(&mut config, &logger)?;
    }
    Ok(())
}

fn run_once(
    config: SentinelConfig,
    reader: Option<Reader>,
    logger: &Logger,
) -> Result<Option<Restart>, Fatal> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| Fatal::Failed(format!("cannot start: {error}")))?;
    let mut http_thread = None;
    let ended = runtime.block_on(async {
        let shutdown = Shutdown::on_signals().map_err(Fatal::from_error)?;
        let Some((mut shell, first)) = lifecycle::start::start(config, logger.clone(), shutdown).await?
        else {
            return Ok(None);
        };
        shell.config_file = ConfigFile::new(reader);
        http_thread = shell.http_thread.take();
        // Installed after start-up, where a database panic caused by a corrupt log is converted to an error.
        panics::abort_on_panic(logger);
        tokio::spawn(crate::io::process::program_pages::release_after_start());
        // Spawned as a task because waking the `block_on` future costs the runtime a write syscall each time.
        tokio::spawn(shell.run(first)).await.unwrap_or_else(|error| Err(Fatal::from_error(error)))
    });
    // A hung DNS lookup must not delay the exit.
    runtime.shutdown_background();
    // The next start needs its port.
    if let (Ok(Some(_)), Some(thread)) = (&ended, http_thread) {
        let _ = thread.join();
    }
    ended
}

/// The sentinel core and all its I/O state.
struct Shell {
    logger: Logger,
    core: Sentinel,
    log: LogWriter,
    /// The cluster ID that the Raft log is bound to; empty until the cluster has one.
    cluster: String,
    links: Links<Address>,
    peers: PeerLinks,
    tls: TlsContext,
    reloaded_secrets: mpsc::Receiver<Secrets>,
    secrets: Secrets,
    link_faults_logged: BTreeMap<Address, LinkError>,
    http_auth: Arc<HttpAuth>,
    http_thread: Option<std::thread::JoinHandle<()>>,
    voters: Voters,
    logged_join_obstacle: Option<String>,
    peer_search: Option<bootstrap::PeerSearch>,
    peer_connections: mpsc::Receiver<Stream>,
    peer_events: mpsc::Receiver<peer_link::LinkEvent>,
    clients: Clients,
    served: Served,
    new_clients: mpsc::Receiver<NewClient>,
    /// Commands submitted over HTTP.
    http_commands: HttpCommands,
    alerts: AlertSender,
    alert_progress: mpsc::UnboundedReceiver<Progress>,
    alert_status: watch::Receiver<Vec<WebhookStatus>>,
    hooks: HookRunner,
    hook_events: mpsc::UnboundedReceiver<HookEvent>,
    hook_reports: Vec<Report>,
    publisher: status::publisher::Publisher,
    config_file: ConfigFile,
    cache: Cache,
    drills: event_loop::drills::DrillRunner,
    verify: event_loop::verify::VerifySchedule,
    notifier: Notifier,
    sources: Sources,
    batch: event_loop::batch::Batch,
    started: Instant,
    status_due: Instant,
    logged_role: Option<(Role, u64, Option<NodeId>)>,
    members_version: u64,
    logged_removed: bool,
    logged_snapshot_too_large: bool,
    majority_warning: status::majority_warning::MajorityWarning,
    limit_warnings: status::capacity::LimitWarnings,
    readiness_checks: status::readiness::ReadinessChecks,
    logged_unreadable: Option<String>,
    logged_config_differences: bool,
    stopping: Option<String>,
    restart: Option<Restart>,
    /// Set while a leader that is stopping waits for its successor.
    transfer: Option<lifecycle::stopping::Transfer>,
    /// A Raft log write failed and the peers were notified. No further action is allowed.
    disk_failure_announced: bool,
}

impl Shell {
    async fn run(mut self, first: Vec<Action>) -> Result<Option<Restart>, Fatal> {
        let ended = self.run_loop(first).await;
        if ended.is_ok() || self.disk_failure_announced {
            let flush = async {
                loop {
                    self.served.next().await;
                }
            };
            // The future never completes, so the timeout is expected.
            let _ = tokio::time::timeout(EXIT_FLUSH_TIME, flush).await;
        }
        match ended {
            Err(Fatal::Forgotten(why)) => {
                let (config, transport) = (self.core.config().clone(), self.tls.peer_transport());
                let secret = lifecycle::start::cluster_secret(&self.secrets)?;
                let next = self.core.ledger().membership.next_id();
                Err(lifecycle::rejoin::advise(&why, &config, &transport, &secret, next).await)
            }
            ended => ended.map(|()| self.restart.take()),
        }
    }

    async fn run_loop(&mut self, first: Vec<Action>) -> Result<(), Fatal> {
        self.execute(clock::now(), first)?;
        self.notifier.ready("no quorum contact yet");
        loop {
            let now = clock::now();
            // A hung disk must trip the watchdog although this loop keeps running.
            if !self.core.is_disk_stalled(now.mono) {
                self.notifier.heartbeat(now.mono);
            }
            self.run_batch(now)?;
            self.poll_hooks(now)?;
            self.release_held_clients(now)?;
            let may_exit = self.advance_stop(now)?;
            self.housekeeping(now)?;
            if may_exit {
                self.restart = None;
            }
            if may_exit || self.restart.is_some() {
                return Ok(());
            }
            self.links.flush();
            // Halfway between the probes, whose replies must not wait for TLS handshakes.
            self.links.check_logins((now.mono + LOGIN_BATCH_INTERVAL / 2).down_to(LOGIN_BATCH_INTERVAL));
            self.collect_batch(now).await?;
        }
    }

    fn take_input(&mut self, input: LoopInput) -> Result<(), Fatal> {
        match input {
            LoopInput::Peer(event) => self.batch.peers.push(event),
            LoopInput::PeerConnection(stream) => self.peers.accept(stream),
            LoopInput::Link(event) => self.batch.links.push_back(event),
            LoopInput::Client(arrived) => self.handle_client_input(arrived)?,
            LoopInput::NewClient(client) => self.accept(client),
            LoopInput::Secrets(secrets) => self.apply_secrets(*secrets)?,
            LoopInput::Webhook(progress) => self.input(clock::now(), Input::Webhook(progress))?,
            LoopInput::HttpCommand(request) => self.handle_http_command(request)?,
            LoopInput::Drill(event) => self.input(clock::now(), *event)?,
            LoopInput::Hook(event) => self.handle_hook_event(event)?,
            LoopInput::Stop(name) => self.stopping = Some(name.to_owned()),
            LoopInput::Log(progress) => self.log_progress(progress)?,
            LoopInput::FileChecked(check) => self.on_file_checked(check)?,
            LoopInput::Timer => {}
        }
        Ok(())
    }

    fn input(&mut self, now: Now, input: Input) -> Result<(), Fatal> {
        let mut actions = Vec::new();
        self.core.handle(now, input, &mut actions);
        self.execute(now, actions)
    }
}
