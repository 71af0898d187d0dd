//! The sentinel process: connects the sentinel core to sockets, the Raft log and the clock. Contains no
//! election or failover logic.
//!
//! Everything except HTTP and Raft log writes (`log_writer`) runs in one loop on one thread. Each input
//! produces actions, which are executed strictly in order. The loop blocks on a file only when a reply
//! depends on it: ACL LOAD, ACL SAVE and the member list.

mod actions;
mod announce;
mod asks;
mod batch;
mod capacity;
mod clients;
mod connection;
mod drills;
mod errands;
mod founding;
mod housekeeping;
mod identity;
mod links;
mod log_writer;
mod majority_warning;
mod material;
mod process;
mod publisher;
pub(crate) mod recover;
mod rejoin;
mod requests;
mod secrets;
mod sources;
mod start;
mod stopping;
mod users;
mod view;
mod voters;

use crate::config::sentinel::SentinelConfig;
use crate::consensus::Role;
use crate::daemon::alert_sender::AlertSender;
use crate::daemon::clock;
use crate::daemon::errand_runner::{ErrandRunner, News, Report};
use crate::daemon::panics;
use crate::daemon::shutdown::Shutdown;
use crate::daemon::systemd::Notifier;
use crate::model::status::WebhookStatus;
use crate::model::webhook::Progress;
use crate::model::{Address, NodeId};
use crate::net::http::Door;
use crate::net::link::Links;
use crate::net::peer_link::{self, PeerLinks};
use crate::net::served::Served;
use crate::net::stream::Stream;
use crate::sentinel::{Action, Input, LinkError, Sentinel};
use crate::stdx::time::{Duration, Instant, Now};
use asks::Asks;
use clients::Clients;
use connection::Newcomer;
use log_writer::LogWriter;
use material::Material;
pub use material::unfit_material;
use secrets::Secrets;
use slog::Logger;
use sources::{Begun, Sources};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::{mpsc, watch};
pub use users::wrong_users;
use view::Cache;
use voters::Voters;

/// An error that ends the process. The message includes the remedy.
#[derive(Debug, thiserror::Error)]
pub enum Fatal {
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
    fn because(error: impl std::fmt::Display) -> Self {
        Fatal::Failed(error.to_string())
    }
}

/// Time allowed at exit for flushing output to peers and clients.
const LAST_WORDS: Duration = Duration::from_millis(100);

/// Runs a sentinel until it is asked to stop (`Ok`) or cannot go on.
pub fn run(config: SentinelConfig, logger: Logger) -> Result<(), Fatal> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| Fatal::Failed(format!("cannot start: {error}")))?;
    let ended = runtime.block_on(async {
        let shutdown = Shutdown::on_signals().map_err(Fatal::because)?;
        let Some((shell, first)) = start::start(config, logger.clone(), shutdown).await? else {
            return Ok(());
        };
        // Installed after start-up, where a database panic caused by a corrupt log is converted to an error.
        panics::end_the_process(&logger);
        // Spawned as a task because waking the `block_on` future costs the runtime a write syscall each time.
        tokio::spawn(shell.run(first)).await.unwrap_or_else(|error| Err(Fatal::because(error)))
    });
    // A hung DNS lookup must not delay the exit.
    runtime.shutdown_background();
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
    material: Material,
    fresh_secrets: mpsc::Receiver<Secrets>,
    secrets: Secrets,
    link_faults_logged: BTreeMap<Address, LinkError>,
    door: Arc<Door>,
    voters: Voters,
    logged_join_obstacle: Option<String>,
    peer_search: Option<founding::PeerSearch>,
    to_peers: mpsc::Receiver<Stream>,
    peer_events: mpsc::Receiver<peer_link::LinkEvent>,
    clients: Clients,
    served: Served,
    newcomers: mpsc::Receiver<Newcomer>,
    /// Commands submitted over HTTP.
    asks: Asks,
    alerts: AlertSender,
    alert_progress: mpsc::UnboundedReceiver<Progress>,
    alert_status: watch::Receiver<Vec<WebhookStatus>>,
    errands: ErrandRunner,
    errand_news: mpsc::UnboundedReceiver<News>,
    errand_reports: Vec<Report>,
    publisher: publisher::Publisher,
    cache: Cache,
    drills: drills::DrillRunner,
    notifier: Notifier,
    sources: Sources,
    batch: batch::Batch,
    started: Instant,
    status_due: Instant,
    small_due: Instant,
    /// Grows after each release, because the duration of start-up depends on the machine and the number of
    /// groups.
    small_every: Duration,
    told_role: Option<(Role, u64, Option<NodeId>)>,
    members_version: u64,
    told_removed: bool,
    told_outgrown: bool,
    majority_warning: majority_warning::MajorityWarning,
    limit_warnings: capacity::LimitWarnings,
    told_unreadable: Option<String>,
    told_unlike_file: bool,
    stopping: Option<String>,
    /// Set while a leader that is stopping waits for its successor.
    transfer: Option<stopping::Transfer>,
    /// A Raft log write failed and the peers were notified. No further action is allowed.
    last_words_said: bool,
}

impl Shell {
    async fn run(mut self, first: Vec<Action>) -> Result<(), Fatal> {
        let ended = self.work(first).await;
        if ended.is_ok() || self.last_words_said {
            let words = async {
                loop {
                    self.served.next().await;
                }
            };
            // The future never completes, so the timeout is expected.
            let _ = tokio::time::timeout(LAST_WORDS, words).await;
        }
        match ended {
            Err(Fatal::Forgotten(why)) => {
                let (config, way) = (self.core.config().clone(), self.material.peer_way());
                let secret = start::cluster_secret(&self.secrets)?;
                let next = self.core.ledger().membership.next_id();
                Err(rejoin::advise(&why, &config, &way, &secret, next).await)
            }
            ended => ended,
        }
    }

    async fn work(&mut self, first: Vec<Action>) -> Result<(), Fatal> {
        self.carry_out(clock::now(), first)?;
        self.notifier.ready("no quorum contact yet");
        loop {
            let now = clock::now();
            // A hung disk must trip the watchdog although this loop keeps running.
            if !self.core.is_disk_stalled(now.mono) {
                self.notifier.beat(now.mono);
            }
            self.run_batch(now)?;
            self.tend_errands(now)?;
            self.tend_held(now)?;
            let may_exit = self.advance_stop(now)?;
            self.look_around(now)?;
            if may_exit {
                return Ok(());
            }
            self.links.flush();
            self.collect_batch(now).await?;
        }
    }

    fn take_input(&mut self, begun: Begun) -> Result<(), Fatal> {
        match begun {
            Begun::Peer(event) => self.batch.peers.push(event),
            Begun::PeerConnection(stream) => self.peers.accept(stream),
            Begun::Link(event) => self.batch.links.push_back(event),
            Begun::Client(arrived) => self.client(arrived)?,
            Begun::Newcomer(newcomer) => self.accept(newcomer),
            Begun::Secrets(secrets) => self.take_up(*secrets)?,
            Begun::Webhook(progress) => self.input(clock::now(), Input::Webhook(progress))?,
            Begun::Ask(ask) => self.ask(ask)?,
            Begun::Drill(news) => self.input(clock::now(), *news)?,
            Begun::Errand(news) => self.errand_news(news)?,
            Begun::Stop(name) => self.stopping = Some(name.to_owned()),
            Begun::Log(progress) => self.log_progress(progress)?,
            Begun::Time => {}
        }
        Ok(())
    }

    fn input(&mut self, now: Now, input: Input) -> Result<(), Fatal> {
        let mut actions = Vec::new();
        self.core.handle(now, input, &mut actions);
        self.carry_out(now, actions)
    }
}
