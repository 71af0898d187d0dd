//! Fault injection for a temporary fleet: sends real signals to its processes and blocks traffic at its
//! proxies.

use super::fleet::Processes;
use super::proxy::Proxy;
use crate::base::model::Address;
use crate::base::model::drill::Scenario;
use crate::deploy::local_fleet::plan::{HOST_TIMEOUT_MS, Plan};
use crate::ops::drill::run::FaultInjector;
use rustix::process::{Pid, Signal, kill_process};
use std::path::PathBuf;
use std::time::Duration;
use tokio::task::JoinSet;

/// Length of each pause of a flapping master, as a fraction of down-after. `FLAPS` is the number of pauses.
const FLAP_SHARE: f64 = 0.4;
const FLAPS: usize = 4;
/// Each pause of a slow master: a fraction of down-after that raises no suspicion, up to a limit within its lease.
const SLOW_SHARE: f64 = 0.2;
const SLOW_PAUSE_LIMIT: Duration = Duration::from_millis(240);
const SLOW_PAUSE_PER_RUN: u32 = 24;
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct LocalFaultInjector {
    pub(super) scenario: Scenario,
    pub(super) processes: Processes,
    pub(super) down_after: Duration,
    /// For each server: announced port, real port and proxy.
    pub(super) proxies: Vec<(u16, u16, Proxy)>,
    pub(super) sentinels: Vec<Address>,
    /// The process paused with SIGSTOP that has not been resumed yet.
    stopped: Option<Pid>,
    /// Pauses and resumes a slow master.
    throttle: JoinSet<()>,
    group: String,
    plan: Plan,
}

impl LocalFaultInjector {
    pub(super) fn new(
        scenario: Scenario,
        processes: Processes,
        down_after: Duration,
        proxies: Vec<(u16, u16, Proxy)>,
        sentinels: Vec<Address>,
        group: &str,
        plan: Plan,
    ) -> Self {
        let group = group.to_owned();
        LocalFaultInjector {
            scenario,
            processes,
            down_after,
            proxies,
            sentinels,
            stopped: None,
            throttle: JoinSet::new(),
            group,
            plan,
        }
    }

    /// Name and pid of the process that listens on or announces this port.
    fn pid(&self, port: u16) -> Result<(String, Pid), String> {
        let (name, pid) =
            self.processes.running(port).ok_or(format!("no process is known at port {port}"))?;
        let pid = i32::try_from(pid).ok().and_then(Pid::from_raw);
        pid.map(|pid| (name, pid)).ok_or("the process has no valid pid".to_owned())
    }

    fn signal(pid: Pid, signal: Signal) -> Result<(), String> {
        kill_process(pid, signal).map_err(|error| format!("cannot signal process {pid:?}: {error}"))
    }

    async fn stop(&mut self, pid: Pid) -> Result<(), String> {
        self.stopped = Some(pid);
        Self::signal(pid, Signal::STOP)?;
        let deadline = tokio::time::Instant::now() + STOP_TIMEOUT;
        while !all_threads_stopped(pid) {
            if tokio::time::Instant::now() > deadline {
                return Err("the master did not stop after SIGSTOP".to_owned());
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        Ok(())
    }

    fn resume(&mut self) -> Result<(), String> {
        self.stopped.take().map_or(Ok(()), |pid| Self::signal(pid, Signal::CONT))
    }

    async fn leader_port(&self) -> Result<u16, String> {
        for sentinel in &self.sentinels {
            let leader = crate::ops::drill::run::leader_of(sentinel, &self.sentinels).await;
            if let Some(leader) = leader {
                return Ok(leader.port);
            }
        }
        Err("no sentinel knows a leader".to_owned())
    }

    /// Kills the server, empties its directory and restarts it immediately.
    async fn restart_empty(&mut self, port: u16) -> Result<String, String> {
        let (name, pid) = self.pid(port)?;
        let dir = self.processes.dir_of(&name);
        Self::signal(pid, Signal::KILL)?;
        let deadline = tokio::time::Instant::now() + EXIT_TIMEOUT;
        while self.processes.running(port).is_some_and(|(_, now)| Pid::from_raw(now as i32) == Some(pid)) {
            if tokio::time::Instant::now() > deadline {
                return Err(format!("{name} did not exit"));
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        empty(dir).await.map_err(|error| format!("cannot empty the directory of {name}: {error}"))?;
        self.processes.restart_now(&name);
        Ok(format!("{name} was killed and restarted immediately with an empty directory"))
    }

    /// Kills every process in the zone of this server. None restarts before `heal`.
    fn kill_zone(&self, port: u16) -> Result<String, String> {
        let zone = self.plan.zone_of(port).ok_or("the master has no zone")?;
        let ports = self.plan.ports().filter(|port| self.plan.zone_of(*port).as_ref() == Some(&zone));
        let (names, pids): (Vec<_>, Vec<_>) = ports.map(|port| self.pid(port)).collect::<Result<_, _>>()?;
        self.processes.suspend_restarts(true);
        pids.into_iter().try_for_each(|pid| Self::signal(pid, Signal::KILL))?;
        Ok(format!("{zone} is down: {} were killed", names.join(", ")))
    }

    /// Imitates a CPU quota with signals, which needs no privileges.
    fn slow_down(&mut self, port: u16) -> Result<String, String> {
        let (name, pid) = self.pid(port)?;
        let pause = self.down_after.mul_f64(SLOW_SHARE).min(SLOW_PAUSE_LIMIT);
        let run = pause / SLOW_PAUSE_PER_RUN;
        self.stopped = Some(pid);
        self.throttle.spawn(async move {
            for (signal, length) in [(Signal::STOP, pause), (Signal::CONT, run)].into_iter().cycle() {
                if Self::signal(pid, signal).is_err() {
                    return;
                }
                tokio::time::sleep(length).await;
            }
        });
        Ok(format!("{name} runs for {} ms after each pause of {} ms", run.as_millis(), pause.as_millis()))
    }

    async fn flap(&mut self, port: u16) -> Result<String, String> {
        let (name, pid) = self.pid(port)?;
        let silence = self.down_after.mul_f64(FLAP_SHARE);
        for _ in 0..FLAPS {
            self.stop(pid).await?;
            tokio::time::sleep(silence).await;
            self.resume()?;
            tokio::time::sleep(silence).await;
        }
        Ok(format!("{name} was paused {FLAPS} times for {} ms", silence.as_millis()))
    }
}

impl FaultInjector for LocalFaultInjector {
    async fn fault(&mut self, master: &Address) -> Result<String, String> {
        let port = master.port;
        match self.scenario {
            Scenario::Kill | Scenario::KillShard | Scenario::InterruptMove => {
                let (name, pid) = self.pid(port)?;
                Self::signal(pid, Signal::KILL)?;
                Ok(format!("{name} (pid {}) was killed", pid.as_raw_nonzero()))
            }
            Scenario::LeaderAndMaster => {
                let leader = self.leader_port().await?;
                let (name, pid) = self.pid(port)?;
                let (sentinel, other) = self.pid(leader)?;
                Self::signal(pid, Signal::KILL)?;
                Self::signal(other, Signal::KILL)?;
                Ok(format!("{name} and the leader {sentinel} were killed"))
            }
            Scenario::Hang => {
                let (name, pid) = self.pid(port)?;
                self.stop(pid).await?;
                Ok(format!("{name} (pid {}) is paused", pid.as_raw_nonzero()))
            }
            Scenario::Isolate => {
                let entry = self.proxies.iter().find(|(announced, ..)| *announced == port);
                let (.., proxy) = entry.ok_or("the master has no proxy to block")?;
                proxy.set_cut(true);
                Ok(format!("{master} is cut off, with a host timeout of {HOST_TIMEOUT_MS} ms"))
            }
            Scenario::Planned => {
                crate::ops::drill::run::switchover_of(&self.group, &self.sentinels).await?;
                Ok("a switchover was committed".to_owned())
            }
            Scenario::RestartEmpty => self.restart_empty(port).await,
            Scenario::Flap => self.flap(port).await,
            Scenario::Slow => self.slow_down(port),
            Scenario::KillZone => self.kill_zone(port),
        }
    }

    async fn heal(&mut self) -> Result<(), String> {
        self.proxies.iter().for_each(|(.., proxy)| proxy.set_cut(false));
        self.processes.suspend_restarts(false);
        self.throttle.shutdown().await;
        self.resume()
    }

    /// Returns the server's real address, bypassing the proxy.
    fn beside(&self, master: &Address) -> Address {
        let entry = self.proxies.iter().find(|(announced, ..)| *announced == master.port);
        entry.map_or_else(|| master.clone(), |(_, real, _)| Address::new(master.host.clone(), *real))
    }
}

/// SIGSTOP stops a process one thread at a time.
fn all_threads_stopped(pid: Pid) -> bool {
    let Ok(threads) = std::fs::read_dir(format!("/proc/{}/task", pid.as_raw_nonzero())) else { return false };
    let mut states = threads.flatten().map(|thread| {
        let stat = std::fs::read_to_string(thread.path().join("stat")).unwrap_or_default();
        stat.rsplit_once(')').and_then(|(_, rest)| rest.trim_start().chars().next())
    });
    states.all(|state| state.is_none_or(|state| matches!(state, 'T' | 'Z' | 'X')))
}

async fn empty(dir: PathBuf) -> std::io::Result<()> {
    tokio::fs::remove_dir_all(&dir).await?;
    tokio::fs::create_dir_all(&dir).await
}
