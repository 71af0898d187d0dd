//! One sentinel as a process: the core in the middle, its sockets, log and clock around it.
//!
//! Everything but HTTP and writing the Raft log (`log_writer`) happens on one thread, in one loop: an input goes
//! in, and the actions that come out are carried out strictly in their order. Files are
//! waited for where the answer depends on them: ACL LOAD and SAVE, the list of members. Has never heard of votes, masters or failovers.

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

/// Why the process ends: one or two sentences with the remedy.
#[derive(Debug, thiserror::Error)]
pub enum Fatal {
    /// Another start may go better.
    #[error("{0}")]
    Failed(String),
    /// No other start changes that, as with a log by which it must not vote: a person has to look.
    #[error("{0}")]
    Unfit(String),
    /// The same, and only a new id helps. Becomes `Unfit` with the command for it, see `rejoin`.
    #[error("{0}")]
    Forgotten(String),
}

impl Fatal {
    fn because(error: impl std::fmt::Display) -> Self {
        Fatal::Failed(error.to_string())
    }
}

/// Messages to peers and to clients that were written last leave within this.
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
        // Not before: what a damaged log makes the database do becomes an error that says so.
        panics::end_the_process(&logger);
        // As a task: to wake the future that `block_on` drives, the runtime writes to itself each time.
        tokio::spawn(shell.run(first)).await.unwrap_or_else(|error| Err(Fatal::because(error)))
    });
    // A name lookup that hangs does not keep the process.
    runtime.shutdown_background();
    ended
}

/// The core and everything around it.
struct Shell {
    logger: Logger,
    core: Sentinel,
    log: LogWriter,
    /// The cluster that the log is bound to; empty until the fleet has a name.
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
    /// What users of the HTTP side ask for.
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
    /// Longer each time: how long a start takes depends on the machine and the number of groups.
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
    /// The log could not be written and the others were told: nothing may be done any more.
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
            // That it takes all its time is what is meant.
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
        self.notifier.ready("in touch with nobody yet");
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
