//! The temporary fleet for drills: the same processes as `vedette up`, in their own directory. Each scenario
//! gets a new fleet, which is removed after scoring.

use super::faults::LocalFaultInjector;
use super::proxy::Proxy;
use super::{FleetOptions, progress};
use crate::base::model::Address;
use crate::base::model::drill::{Scenario, Scorecard, Verdict};
use crate::client::Failure;
use crate::client::progress::note;
use crate::deploy::local_fleet::plan::{self, ClusterSpec, FleetSpec, GROUP, Node, Plan};
use crate::deploy::local_fleet::proxy as transparent;
use crate::deploy::local_fleet::supervisor::{ProcessEvent, ProcessEventKind, Supervisor};
use crate::io::process::shutdown::Shutdown;
use crate::ops::drill::run::{
    DrillOutcome, DrillPlan, DrillTarget, DrillVariant, health_problems, is_cluster_serving,
    is_durability_in_force, run_drill_with,
};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::{Notify, mpsc, watch};
use tokio::task::JoinSet;

const READY_WITHIN: Duration = Duration::from_secs(60);
/// Another process may take a port between the availability check and the bind.
pub(super) const TRIES: usize = 3;
const PACE: Duration = Duration::from_millis(2);

/// Runs the scenarios in order. A signal aborts the current one and skips the rest. With `prefers_cluster`, a
/// scenario that supports both a group and a cluster gets a cluster.
pub(super) async fn drill(
    options: &FleetOptions,
    prefers_cluster: bool,
    slo_gap_ms: Option<u64>,
    scenarios: &[Scenario],
) -> Result<Vec<DrillOutcome>, Failure> {
    let mut shutdown = Shutdown::on_signals_and_hangup()?;
    let (abort, abort_reason) = watch::channel(None);
    tokio::spawn(async move {
        let name = shutdown.requested().await;
        abort.send_replace(Some(format!("interrupted by {name}")));
    });
    let mut cards = Vec::new();
    for (index, scenario) in scenarios.iter().enumerate() {
        let drill = DrillPlan {
            id: index as u64 + 1,
            name: String::new(),
            scenario: *scenario,
            live: false,
            slo_gap_ms,
            pace: PACE,
            go_back: false,
        };
        let card = run_with_retries(options, prefers_cluster, &drill, &abort_reason).await;
        let interrupted = abort_reason.borrow().is_some();
        cards.push(card);
        if interrupted {
            break;
        }
    }
    Ok(cards)
}

async fn run_with_retries(
    options: &FleetOptions,
    prefers_cluster: bool,
    drill: &DrillPlan,
    abort_reason: &watch::Receiver<Option<String>>,
) -> DrillOutcome {
    let mut why = String::new();
    for attempt in 1..=TRIES {
        match run_once(options, prefers_cluster, drill, abort_reason).await {
            Ok(card) => return card,
            Err(failure) => why = failure.message,
        }
        if abort_reason.borrow().is_some() {
            break;
        }
        let next = if attempt < TRIES { "; trying again with a new fleet" } else { "" };
        note(&format!("{}: {why}{next}", drill.scenario.name()));
    }
    Scorecard::aborted(GROUP, drill.scenario, drill.id, &why).into()
}

async fn run_once(
    options: &FleetOptions,
    prefers_cluster: bool,
    drill: &DrillPlan,
    abort_reason: &watch::Receiver<Option<String>>,
) -> Result<DrillOutcome, Failure> {
    let fleet_dir = FleetDir::make(options.dir.as_deref(), drill.scenario.name())?;
    let base = options.port_base.unwrap_or_else(|| fastrand::u16(10_000..30_000));
    let has_zones = drill.scenario == Scenario::KillZone;
    let wanted = FleetSpec {
        port_base: base,
        replicas: options.replicas.into(),
        sentinels: options.sentinels.into(),
        down_after_ms: options.down_after,
        durability: options.durability,
        cluster: (drill.scenario.needs_cluster() || (has_zones && prefers_cluster))
            .then_some(ClusterSpec { shards: options.shards, spare_shards: 0 }),
    };
    let (mut plan, _) = Plan::choose(wanted, plan::is_free)?;
    plan.has_zones = has_zones;
    if options.proxy {
        transparent::add(&mut plan, base)?;
    }
    plan.lay_out(&fleet_dir.dir)?;
    let mut nodes = plan.nodes(&fleet_dir.dir, false);
    let proxies = match drill.scenario {
        Scenario::Isolate => add_proxies(&mut nodes, &plan).await?,
        _ => Vec::new(),
    };
    nodes.extend(transparent::node(&plan));
    let fleet = Fleet::start(nodes, &fleet_dir.dir)?;
    let sentinels: Vec<Address> =
        plan.sentinels.iter().map(|ports| Address::new("127.0.0.1", ports.port)).collect();
    // In a cluster, the fault is injected into the first shard.
    let group = plan.groups().next().map_or(GROUP.to_owned(), |(name, _)| name);
    let target = DrillTarget::open(&group, &sentinels);
    let result = match ready(&plan, &target, &fleet.processes, abort_reason).await {
        Err(failure) => Err(failure),
        Ok(()) => {
            let mut injector = LocalFaultInjector::new(
                drill.scenario,
                fleet.processes.clone(),
                Duration::from_millis(options.down_after),
                proxies,
                target.sentinels.clone(),
                &group,
                plan.clone(),
            );
            let (progress_sender, lines) = mpsc::unbounded_channel();
            let printer = tokio::spawn(progress::print_progress(drill.scenario.name().to_owned(), lines));
            let card = run_drill_with(
                &target,
                drill,
                &DrillVariant { side: options.kill, proxy: transparent::address(&plan) },
                &mut injector,
                &progress_sender,
                abort_reason.clone(),
            )
            .await;
            drop(progress_sender);
            // The task ends when its sender is dropped.
            let _ = printer.await;
            Ok(card)
        }
    };
    fleet.end().await;
    let succeeded = result
        .as_ref()
        .is_ok_and(|outcome| !matches!(outcome.card.verdict, Verdict::Failed | Verdict::Aborted));
    fleet_dir.clean_up(succeeded);
    result
}

/// Puts each server behind a proxy that can block traffic. The server announces the proxy's port.
async fn add_proxies(nodes: &mut [Node], plan: &Plan) -> Result<Vec<(u16, u16, Proxy)>, Failure> {
    let mut proxies = Vec::new();
    for (node, announced) in nodes.iter_mut().zip(plan.data.iter().copied()) {
        let taken: Vec<u16> = plan.ports().chain(proxies.iter().map(|(_, real, _)| *real)).collect();
        let real = (announced.saturating_add(1000)..u16::MAX)
            .find(|port| !taken.contains(port) && plan::is_free(*port))
            .ok_or_else(|| {
                Failure::usage("no free port for a server behind its proxy; use a lower --port-base")
            })?;
        let at = node.argv.iter().position(|arg| arg == "--port").map(|at| at + 1);
        if let Some(arg) = at.and_then(|at| node.argv.get_mut(at)) {
            *arg = real.to_string();
        }
        let announce =
            ["--replica-announce-ip", "127.0.0.1", "--replica-announce-port", &announced.to_string()]
                .map(str::to_owned);
        node.argv.extend(announce);
        proxies.push((announced, real, Proxy::start(announced, real).await?));
    }
    Ok(proxies)
}

/// Waits until every process runs and the sentinels report a healthy fleet.
pub(super) async fn ready(
    plan: &Plan,
    target: &DrillTarget,
    processes: &Processes,
    abort_reason: &watch::Receiver<Option<String>>,
) -> Result<(), Failure> {
    let deadline = tokio::time::Instant::now() + READY_WITHIN;
    loop {
        let problems = match processes.ended() {
            Some(text) => return Err(Failure::new(format!("the fleet failed to start: {text}"))),
            None => fleet_problems(plan, target).await,
        };
        if problems.is_empty() {
            return Ok(());
        }
        if abort_reason.borrow().is_some() {
            return Err(Failure::new("interrupted while the fleet was starting"));
        }
        if tokio::time::Instant::now() > deadline {
            return Err(Failure::new(format!(
                "the fleet was not ready within {} s: {}",
                READY_WITHIN.as_secs(),
                problems.join("; ")
            )));
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

async fn fleet_problems(plan: &Plan, fleet: &DrillTarget) -> Vec<String> {
    let mut problems = Vec::new();
    for (group, ports) in plan.groups() {
        let servers: Vec<Address> = ports.iter().map(|port| Address::new("127.0.0.1", *port)).collect();
        let (target, mode) = (DrillTarget { group: group.clone(), ..fleet.clone() }, plan.durability.mode);
        problems.extend(health_problems(&target, &servers).await);
        if !mode.is_async() && !is_durability_in_force(&target, mode).await {
            problems.push(format!("durability {mode} is not in force in {group}"));
        }
    }
    if plan.cluster.is_some() && !is_cluster_serving(fleet).await {
        problems.push("the cluster is not serving".to_owned());
    }
    if !transparent::is_ready(plan).await {
        problems.push("the proxy is not ready".to_owned());
    }
    problems
}

/// The fleet's directory. It is removed at the end unless the user chose it with `--dir`.
pub(super) struct FleetDir {
    pub(super) dir: PathBuf,
    is_temporary: bool,
}

impl FleetDir {
    pub(super) fn make(parent: Option<&Path>, name: &str) -> Result<Self, Failure> {
        let dir = match parent {
            Some(parent) => parent.join(name),
            None => {
                let name = format!("vedette-drill-{}-{:08x}", std::process::id(), fastrand::u32(..));
                std::env::temp_dir().join(name)
            }
        };
        let unusable =
            |error: std::io::Error| Failure::usage(format!("cannot use {}: {error}", dir.display()));
        if dir.join("fleet.json").exists() {
            return Err(Failure::usage(format!(
                "{} already contains a fleet; a drill needs its own directory",
                dir.display()
            )));
        }
        std::fs::create_dir_all(&dir).map_err(unusable)?;
        let dir = dir.canonicalize().map_err(unusable)?;
        Ok(FleetDir { dir, is_temporary: parent.is_none() })
    }

    pub(super) fn clean_up(&self, succeeded: bool) {
        if !self.is_temporary {
            return;
        }
        if !succeeded {
            note("pass --dir DIR to keep the logs of a drill");
        }
        if let Err(error) = std::fs::remove_dir_all(&self.dir) {
            note(&format!("cannot remove {}: {error}", self.dir.display()));
        }
    }
}

/// The current pid of each process, as reported by its supervisor.
#[derive(Clone, Default)]
pub(super) struct Processes {
    known: Arc<Mutex<BTreeMap<u16, Process>>>,
    dir: PathBuf,
    restart_now: BTreeMap<String, Arc<Notify>>,
    restarts_suspended: watch::Sender<bool>,
}

struct Process {
    name: String,
    pid: Option<u32>,
    /// Describes how the process exited or why it failed to start.
    ended: Option<String>,
}

impl Processes {
    fn with<T>(&self, read: impl FnOnce(&mut BTreeMap<u16, Process>) -> T) -> T {
        read(&mut self.known.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Name and pid of the process that announces this port.
    pub(super) fn running(&self, port: u16) -> Option<(String, u32)> {
        self.with(|known| known.get(&port).and_then(|process| Some((process.name.clone(), process.pid?))))
    }

    pub(super) fn dir_of(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    /// Restarts the process now, skipping the restart delay.
    pub(super) fn restart_now(&self, name: &str) {
        if let Some(restart) = self.restart_now.get(name) {
            restart.notify_one();
        }
    }

    pub(super) fn suspend_restarts(&self, suspended: bool) {
        self.restarts_suspended.send_replace(suspended);
    }

    fn ended(&self) -> Option<String> {
        self.with(|known| known.values().find_map(|process| process.ended.clone()))
    }
}

fn log_path(dir: &Path, name: &str) -> PathBuf {
    dir.join("log").join(format!("{name}.log"))
}

/// The reason for an exit is in the process's log, which is deleted with the temporary fleet.
fn last_log_line(dir: &Path, name: &str) -> String {
    let log = std::fs::read_to_string(log_path(dir, name)).unwrap_or_default();
    log.lines().next_back().map(|line| format!(" (its log ends with: {line})")).unwrap_or_default()
}

pub(super) struct Fleet {
    pub(super) processes: Processes,
    supervisors: JoinSet<()>,
    stop: watch::Sender<bool>,
    listener: tokio::task::JoinHandle<()>,
}

impl Fleet {
    pub(super) fn start(nodes: Vec<Node>, dir: &Path) -> Result<Self, Failure> {
        let program = std::env::current_exe()?;
        let (sender, mut receiver) = mpsc::unbounded_channel::<ProcessEvent>();
        let (stop, stop_receiver) = watch::channel(false);
        let mut supervisors = JoinSet::new();
        let mut processes = Processes { dir: dir.to_owned(), ..Processes::default() };
        let ports: Vec<u16> = nodes.iter().map(|node| node.port).collect();
        for (index, node) in nodes.into_iter().enumerate() {
            let restart = Arc::new(Notify::new());
            processes.restart_now.insert(node.name.clone(), restart.clone());
            let process = Process { name: node.name.clone(), pid: None, ended: None };
            processes.with(|known| known.insert(node.port, process));
            let log = log_path(dir, &node.name);
            let supervisor = Supervisor {
                index,
                node,
                program: program.clone(),
                log,
                events: sender.clone(),
                stop: stop_receiver.clone(),
                restart_now: restart,
            };
            supervisors.spawn(supervisor.run_suspendable(processes.restarts_suspended.subscribe()));
        }
        let shared = processes.clone();
        let listener = tokio::spawn(async move {
            while let Some(ProcessEvent { index, kind }) = receiver.recv().await {
                shared.with(|known| {
                    let Some(process) = ports.get(index).and_then(|port| known.get_mut(port)) else { return };
                    match kind {
                        ProcessEventKind::Started { pid } => process.pid = Some(pid),
                        ProcessEventKind::Ended { how, .. } => {
                            process.pid = None;
                            let reason = last_log_line(&shared.dir, &process.name);
                            process.ended = Some(format!("{} {how}{reason}", process.name));
                        }
                        ProcessEventKind::CannotStart { why, .. } => {
                            process.ended = Some(format!("{} cannot be started: {why}", process.name));
                        }
                    }
                });
            }
        });
        Ok(Fleet { processes, supervisors, stop, listener })
    }

    /// Stops all processes and waits for them to exit.
    pub(super) async fn end(mut self) {
        self.stop.send_replace(true);
        while self.supervisors.join_next().await.is_some() {}
        self.listener.abort();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reason_for_an_exit_is_taken_from_the_log() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(last_log_line(dir.path(), "sentinel-3"), "");
        std::fs::create_dir(dir.path().join("log")).unwrap();
        std::fs::write(log_path(dir.path(), "sentinel-3"), "starting\nport in use\n").unwrap();
        assert_eq!(last_log_line(dir.path(), "sentinel-3"), " (its log ends with: port in use)");
    }
}
