//! `vedette up`: runs a local fleet of real processes in one directory and shows it live until stopped.
//!
//! No process outlives this one, and no file is written outside the directory and the archive. A process that
//! dies is restarted, and a port in use is replaced by a free one. Both are reported.

mod archive;
mod cluster;
mod display;
mod durability;
mod edited_files;
mod fleet_dir;
mod readiness;

use super::drill;
use super::durability::DurabilityOptions;
use crate::base::model::Address;
use crate::base::model::drill::Scenario;
use crate::base::model::status::Status;
use crate::client::output::render;
use crate::client::sentinel::client::Client;
use crate::client::{Failure, duration, print};
use crate::deploy::local_fleet::plan::{ClusterSpec, FleetSpec, Node, Plan};
use crate::deploy::local_fleet::supervisor::{ProcessEvent, Supervisor};
use crate::io::process::shutdown::Shutdown;
use display::{FleetDisplay, Messages};
use fleet_dir::FleetDir;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior};

const READY_WITHIN: Duration = Duration::from_secs(60);
/// The problems of an ordinary restart end sooner.
const SHOW_PROBLEMS_AFTER: Duration = Duration::from_secs(10);
const REFRESH: Duration = Duration::from_millis(200);
/// The processes of a killed `vedette up` take a moment to exit.
const LEFTOVERS_END_WITHIN: Duration = Duration::from_secs(5);
const STATUS_TIMEOUT: Duration = Duration::from_millis(300);

/// Options of `vedette up`.
#[derive(clap::Args, Clone, Debug)]
pub(crate) struct UpOptions {
    /// Directory of the fleet; reusing it restarts the same fleet with its data [default: a temporary
    /// directory, removed at the end]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Port of the first server; sentinel ports start 20000 higher and are 100 apart
    #[arg(long, default_value_t = 6379, value_name = "PORT", value_parser = drill::port_base())]
    port_base: u16,
    /// Start a cluster with this many shards instead of a single group
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=32), conflicts_with = "drill")]
    shards: Option<u8>,
    /// With --shards: also start this many empty groups, for `vedette cluster add-shard`
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(0..=32), requires = "shards")]
    spare_shards: Option<u8>,
    /// Number of replicas of each master
    #[arg(long, default_value_t = 2, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=16))]
    replicas: u8,
    /// Number of sentinels; must be odd
    #[arg(long, default_value_t = 3, value_name = "N", value_parser = drill::sentinels)]
    sentinels: u8,
    /// Time without a reply after which a server is considered down; a plain number is milliseconds
    #[arg(long, default_value_t = 2000, value_name = "DURATION", value_parser = duration::down_after())]
    down_after: u64,
    #[command(flatten)]
    durability: DurabilityOptions,
    /// Archive all writes into a directory, file:///PATH or s3://BUCKET/PREFIX, for `vedette restore --at`; a
    /// fleet in --dir remembers it
    #[arg(long, value_name = "URL", conflicts_with = "drill")]
    archive: Option<PathBuf>,
    /// Also start a proxy in transparent mode, which hides failovers from its clients, on port 6390
    /// (--port-base plus 11) or the next free one; a fleet in --dir remembers it
    #[arg(long)]
    proxy: bool,
    /// Run this failover drill on the fleet, print its scorecard and stop (see vedette drill --help)
    #[arg(long, value_name = "SCENARIO", value_parser = drill::scenario)]
    drill: Option<Scenario>,
    /// With --drill: the longest acceptable time without an acknowledged write; a plain number is milliseconds
    #[arg(long, value_name = "DURATION", value_parser = duration::millis(0..=u64::MAX), requires = "drill")]
    slo_gap_ms: Option<u64>,
    /// For a cluster: print one line of JSON with its addresses when it is ready, and all else to stderr
    #[arg(long, conflicts_with = "drill")]
    json: bool,
    /// Also show the raw events, such as +sdown and +switch-master
    #[arg(long, short)]
    verbose: bool,
}

impl UpOptions {
    /// Whether an option differs from the existing fleet. Options at their default value are treated as not
    /// given.
    fn conflicts_with(&self, plan: &Plan) -> bool {
        let differs = |given: u64, default: u64, stored: u64| given != default && given != stored;
        differs(self.replicas.into(), 2, plan.group_size() as u64 - 1)
            || differs(self.sentinels.into(), 3, plan.sentinels.len() as u64)
            || differs(self.down_after, 2000, plan.down_after_ms)
            || differs(self.port_base.into(), 6379, plan.data.first().copied().unwrap_or(0).into())
    }

    /// Refuses to start an existing fleet with other shards than it has, since scripts rely on them.
    fn check_shards(&self, plan: &Plan, dir: &Path) -> Result<(), Failure> {
        let Some(shards) = self.shards else { return Ok(()) };
        let existing = match plan.cluster {
            None => "a fleet that is not a cluster".to_owned(),
            Some(stored) if stored.shards != shards => {
                format!("a cluster that was started with --shards {}", stored.shards)
            }
            Some(stored) if self.spare_shards.is_some_and(|spare| spare != stored.spare_shards) => {
                format!("a cluster that was started with --spare-shards {}", stored.spare_shards)
            }
            Some(_) => return Ok(()),
        };
        Err(Failure::usage(format!(
            "{} holds {existing}; omit the shard options to restart it, or give another --dir",
            dir.display()
        )))
    }
}

pub(crate) fn run(options: &UpOptions) -> Result<(), Failure> {
    if let Some(scenario) = options.drill {
        let fleet = drill::FleetOptions {
            replicas: options.replicas,
            shards: drill::SHARDS,
            kill: Default::default(),
            sentinels: options.sentinels,
            down_after: options.down_after,
            durability: options.durability,
            proxy: options.proxy,
            dir: options.dir.clone(),
            port_base: Some(options.port_base),
        };
        let report = drill::ReportOptions { slo_gap_ms: options.slo_gap_ms, ..Default::default() };
        return drill::on_fleet(&fleet, &report, scenario);
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let mut fleet_dir = FleetDir::open(options.dir.as_deref())?;
        let result = fleet(options, &mut fleet_dir).await;
        // Clean up on failure too.
        let cleanup = fleet_dir.clean_up();
        result.and(cleanup)
    })
}

async fn fleet(options: &UpOptions, fleet_dir: &mut FleetDir) -> Result<(), Failure> {
    let shutdown = Shutdown::on_first_signal()?;
    let dir = &fleet_dir.dir.clone();
    let previous = Plan::load(dir)?;
    let is_restart = previous.is_some();
    let (mut plan, mut moved) = plan(options, dir).await?;
    if options.json && plan.cluster.is_none() {
        return Err(Failure::usage("--json describes a cluster; start one with --shards N"));
    }
    if let Some(location) = &options.archive {
        plan.archive = Some(archive::prepare(location)?);
    }
    if options.proxy && plan.proxy.is_none() {
        let stored_base = plan.data.first().copied().filter(|_| is_restart);
        moved.extend(crate::deploy::local_fleet::proxy::add(
            &mut plan,
            stored_base.unwrap_or(options.port_base),
        )?);
    }
    let messages = if options.json { Messages::Stderr } else { Messages::Stdout };
    let edited = edited_files::prepare(&plan, previous.as_ref(), dir)?;
    plan.lay_out_except(dir, &edited)
        .map_err(|error| Failure::usage(format!("cannot write into {}: {error}", dir.display())))?;
    for notice in moved {
        messages.print(&(notice + "\n"))?;
    }
    for path in edited {
        messages
            .print(&format!("keeping the edited {}; delete it to restore the default\n", path.display()))?;
    }

    // A temporary directory needs no AOF.
    let mut nodes = plan.nodes(dir, options.dir.is_some());
    nodes.extend(archive::node(&plan));
    nodes.extend(crate::deploy::local_fleet::proxy::node(&plan));
    let (sender, events) = mpsc::unbounded_channel();
    let (stop_sender, stop) = watch::channel(false);
    let (archiver_stop_sender, _) = watch::channel(false);
    let (proxy_stop_sender, _) = watch::channel(false);
    let program = std::env::current_exe()?;
    let mut supervisors = JoinSet::new();
    for (index, node) in nodes.iter().cloned().enumerate() {
        let log = log_path(dir, &node);
        let stop = match node.name.as_str() {
            archive::PROCESS => archiver_stop_sender.subscribe(),
            crate::deploy::local_fleet::proxy::PROCESS => proxy_stop_sender.subscribe(),
            _ => stop.clone(),
        };
        let supervisor = Supervisor {
            index,
            node,
            program: program.clone(),
            log,
            events: sender.clone(),
            stop,
            restart_now: Arc::default(),
        };
        match plan.cluster {
            None => supervisors.spawn(supervisor.run()),
            Some(_) => supervisors.spawn(supervisor.run_without_backoff_after_kill()),
        };
    }
    let running = Running {
        plan: &plan,
        is_restart,
        durability: options.durability,
        must_commit_durability: is_restart && options.durability.assignments().next().is_some(),
        commit_error: None,
        fleet_dir,
        display: FleetDisplay::new(&plan, &nodes, messages, options.verbose),
        messages,
        nodes,
        events,
        shutdown,
    };
    let result = running.run().await;
    // The proxy needs the servers to answer the last writes, and the archiver to store them.
    for sender in [proxy_stop_sender, archiver_stop_sender] {
        sender.send_replace(true);
        sender.closed().await;
    }
    // Sending fails only if every supervisor has already ended.
    let _ = stop_sender.send(true);
    while supervisors.join_next().await.is_some() {}
    if result.is_ok() {
        messages.print("stopped; no process is left\n")?;
    }
    result
}

/// The plan of the directory's earlier fleet, or a new one.
async fn plan(options: &UpOptions, dir: &Path) -> Result<(Plan, Vec<String>), Failure> {
    let Some(mut plan) = Plan::load(dir)? else {
        let spec = FleetSpec {
            port_base: options.port_base,
            replicas: options.replicas.into(),
            sentinels: options.sentinels.into(),
            down_after_ms: options.down_after,
            durability: options.durability,
            cluster: options
                .shards
                .map(|shards| ClusterSpec { shards, spare_shards: options.spare_shards.unwrap_or(0) }),
        };
        let reserved =
            options.proxy.then(|| crate::deploy::local_fleet::proxy::usual_port(options.port_base));
        return Plan::choose_around(spec, reserved, crate::deploy::local_fleet::plan::is_free);
    };
    options.check_shards(&plan, dir)?;
    plan.durability = plan.durability.overridden_by(options.durability);
    let deadline = Instant::now() + LEFTOVERS_END_WITHIN;
    let busy_port = loop {
        let busy_port = plan.ports().find(|port| !crate::deploy::local_fleet::plan::is_free(*port));
        if busy_port.is_none() || Instant::now() >= deadline {
            break busy_port;
        }
        tokio::time::sleep(REFRESH).await;
    };
    match busy_port {
        None => {
            let mut notes = vec![format!("restarting the fleet in {}", dir.display())];
            if options.conflicts_with(&plan) {
                notes.push(
                    "the existing fleet keeps its settings: --replicas, --sentinels, --down-after and \
                     --port-base apply only to a new --dir"
                        .to_owned(),
                );
            }
            Ok((plan, notes))
        }
        Some(port) => Err(Failure::new(format!(
            "port {port} belongs to the fleet of {} but another process holds it; stop that process or give another --dir",
            dir.display()
        ))),
    }
}

fn log_path(dir: &Path, node: &Node) -> PathBuf {
    dir.join("log").join(format!("{}.log", node.name))
}

struct Running<'a> {
    plan: &'a Plan,
    is_restart: bool,
    durability: DurabilityOptions,
    /// The durability options of a restarted fleet are not committed yet.
    must_commit_durability: bool,
    /// Why the last attempt to commit them failed.
    commit_error: Option<String>,
    fleet_dir: &'a mut FleetDir,
    nodes: Vec<Node>,
    display: FleetDisplay,
    messages: Messages,
    events: mpsc::UnboundedReceiver<ProcessEvent>,
    shutdown: Shutdown,
}

impl Running<'_> {
    /// Runs until the user stops the fleet.
    async fn run(mut self) -> Result<(), Failure> {
        let dir = self.fleet_dir.dir.display();
        self.messages.print(&format!("starting {} processes in {dir}\n", self.nodes.len()))?;
        if cfg!(debug_assertions) {
            self.messages
                .print("debug build: for production and benchmarks, use `cargo build --release`\n")?;
        }
        let Some(status) = self.wait_until_ready().await? else { return Ok(()) };
        self.display.start_reporting();
        print(match self.messages {
            Messages::Stdout => self.display.overview(self.plan, &self.fleet_dir.dir),
            Messages::Stderr => {
                cluster::ready_line(self.plan, &status).map_err(std::io::Error::other)? + "\n"
            }
        })?;
        self.display.open()?;
        let mut tick = tokio::time::interval(REFRESH);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                _ = self.shutdown.requested() => break,
                Some(event) = self.events.recv() => self.display.on_process_event(event),
                _ = tick.tick() => {
                    let status = self.fetch_status().await;
                    self.display.on_status(status);
                    if self.display.refresh()? {
                        break;
                    }
                }
            }
        }
        self.display.close();
        Ok(())
    }

    /// Returns the status once every process runs and the sentinels report a healthy fleet, or `None` if the
    /// user stops it. On timeout, the error includes the last lines of each log.
    async fn wait_until_ready(&mut self) -> Result<Option<Status>, Failure> {
        let mut deadline = Instant::now() + READY_WITHIN;
        let mut show_problems_at = Some(Instant::now() + SHOW_PROBLEMS_AFTER);
        let mut tick = tokio::time::interval(REFRESH);
        loop {
            tokio::select! {
                _ = self.shutdown.requested() => return Ok(None),
                Some(event) = self.events.recv() => {
                    self.display.on_process_event(event);
                    continue;
                }
                _ = tick.tick() => {}
            }
            let status = self.fetch_status().await;
            self.display.on_status(status.clone());
            if let Some(status) = status {
                if self.is_ready(&status).await {
                    return Ok(Some(status));
                }
                if self.waits_for_user(&status) {
                    deadline = Instant::now() + READY_WITHIN;
                    if show_problems_at.take_if(|at| Instant::now() >= *at).is_some() {
                        self.messages.print(&format!(
                            "\n{}\nThe fleet is not ready. It keeps running, so that you can apply a remedy in another \
                             terminal.\n",
                            render::status(&status, false)
                        ))?;
                    }
                }
            }
            if self.display.refresh()? {
                return Ok(None);
            }
            if Instant::now() > deadline {
                return Err(Failure::new(self.why_not_ready()));
            }
        }
    }

    async fn is_ready(&mut self, status: &Status) -> bool {
        self.is_healthy(status)
            && self.commit_durability().await
            && durability::is_in_force(self.plan, self.durability, status)
            && self.is_cluster_ready(status).await
            && crate::deploy::local_fleet::proxy::is_ready(self.plan).await
    }

    /// An earlier run may have left a problem, such as a low maxmemory, whose remedy needs a running fleet. A script that
    /// waits for the JSON line gets a timeout instead.
    fn waits_for_user(&self, status: &Status) -> bool {
        self.is_restart
            && self.messages == Messages::Stdout
            && status.fresh
            && self.display.has_no_restarts()
            && !readiness::is_healthy(self.plan, status, self.is_restart)
    }

    /// Returns whether the options are committed. A failure is retried, because the sentinels may still be
    /// electing a leader.
    async fn commit_durability(&mut self) -> bool {
        if self.must_commit_durability {
            let (plan, options) = (self.plan.clone(), self.durability);
            self.commit_error =
                match tokio::task::spawn_blocking(move || durability::commit(&plan, options)).await {
                    Ok(result) => result.err().map(|failure| failure.message),
                    Err(error) => Some(error.to_string()),
                };
            self.must_commit_durability = self.commit_error.is_some();
        }
        !self.must_commit_durability
    }

    /// True for a fleet without a cluster.
    async fn is_cluster_ready(&self, status: &Status) -> bool {
        if self.plan.cluster.is_none() {
            return true;
        }
        let (plan, status) = (self.plan.clone(), readiness::own_part(self.plan, status));
        tokio::task::spawn_blocking(move || cluster::is_ready(&plan, &status)).await.unwrap_or(false)
    }

    fn is_healthy(&self, status: &Status) -> bool {
        readiness::is_healthy(self.plan, status, self.is_restart)
            && archive::is_ready(self.plan, status)
            && self.display.all_running()
    }

    fn why_not_ready(&mut self) -> String {
        self.fleet_dir.keep();
        let mut text = format!("the fleet was not ready within {} s; ", READY_WITHIN.as_secs());
        if let Some(error) = &self.commit_error {
            text.push_str(&format!("the durability options were not applied ({error}); "));
        }
        text.push_str(&self.display.not_ready_reason());
        for node in &self.nodes {
            let log = std::fs::read_to_string(log_path(&self.fleet_dir.dir, node)).unwrap_or_default();
            let lines: Vec<&str> = log.lines().collect();
            for line in &lines[lines.len().saturating_sub(2)..] {
                text.push_str(&format!("\n  {}: {line}", node.name));
            }
        }
        text.push_str(&format!("\nFull logs: {}", self.fleet_dir.dir.join("log").display()));
        text
    }

    /// Returns the status of the first sentinel that has quorum contact, or else of any sentinel.
    async fn fetch_status(&self) -> Option<Status> {
        let ports: Vec<u16> = self.plan.sentinels.iter().map(|ports| ports.port).collect();
        let task = tokio::task::spawn_blocking(move || {
            let mut stale = None;
            for port in ports {
                let address = Address::new("127.0.0.1", port);
                let status =
                    Client::connect_plain(&address, STATUS_TIMEOUT).and_then(|mut client| client.status());
                match status {
                    Ok(status) if status.fresh => return Some(status),
                    Ok(status) => stale = stale.or(Some(status)),
                    Err(_) => {}
                }
            }
            stale
        });
        task.await.ok().flatten()
    }
}
