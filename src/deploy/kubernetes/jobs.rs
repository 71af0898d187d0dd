//! The chart's two Jobs. They run and log the commands that an operator would.

use super::drain::{self, Step};
use super::files::{self, SENTINEL_FILE};
use super::layout::{Group, Layout, Peer};
use super::tls_step::{self, TlsStep};
use super::{Logins, secrets};
use crate::base::model::message::Message;
use crate::base::model::status::{PeerStatus, Status};
use crate::client::Failure;
use crate::client::fleet::FleetClient;
use crate::client::interrupt::Interrupt;
use std::cell::Cell;
use std::process::Command;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Covers an election or a failover.
const PREPARE_RETRY_MAX: Duration = Duration::from_secs(30);
/// Covers the start of new pods, and the kubelet's update of a mounted ConfigMap.
const CONFIGURE_RETRY_MAX: Duration = Duration::from_secs(180);
/// A command that keeps succeeding without effect, as a rebalance does if its moves fail.
const REPETITIONS_MAX: usize = 5;

/// Needs the fleet only for a scale-down or a TLS step, so that an upgrade can repair a fleet that is down.
pub(super) fn prepare(logins: &Logins) -> Result<(), Failure> {
    let job = Job::start(logins, false)?;
    let (wanted, applied) = (&job.layout, Layout::applied()?);
    files::check_configuration()?;
    let copied = secrets::copy();
    let Some(applied) = applied else {
        return if job.session().is_ok() { job.take_steps(drain::before_pods_stop) } else { Ok(()) };
    };
    // Under the same name, this upgrade may be what renews the Secret.
    if wanted.secret_names != applied.secret_names {
        copied?;
    }
    wanted.tls_step.check_follows(applied.tls_step)?;
    if wanted.tls_step != applied.tls_step && applied.tls_step != TlsStep::Off {
        job.retry(|| tls_step::check_daemons(wanted, &full_status(&mut job.session()?)?, logins))?;
    }
    // The fleet refuses the id of a removed sentinel, whose pod would never become ready.
    if let Some(Peer { id, address }) = wanted.peers.get(applied.peers.len())
        && let Ok(mut session) = job.session()
        && let Err(failure) =
            session.request(&["SENTINEL", "PEER", "ADD", &id.to_string(), &address.to_string()])
        && matches!(session.last_refusal(), Some(Message::IdUsedBefore { .. }))
    {
        return Err(Failure::usage(format!("{}; list new ids in sentinel.ids", failure.message)));
    }
    if wanted.removes_any_of(&applied) {
        job.take_steps(drain::before_pods_stop)?;
    }
    if wanted.cluster.is_some()
        && let Err(failure) = job.monitor_new_shards()
    {
        eprintln!("leaving new shards to the configure Job: {}", failure.message);
    }
    Ok(())
}

/// Also drains, because `kubectl apply` runs no Job before the others.
pub(super) fn configure(logins: &Logins) -> Result<(), Failure> {
    let job = Job::start(logins, true)?;
    let result = job.retry(secrets::copy).and_then(|()| job.apply_layout());
    if result.is_err() && job.is_superseded()? {
        eprintln!("other values were applied since, and their Job takes over");
        return Ok(());
    }
    result
}

struct Job<'a> {
    logins: &'a Logins,
    layout: Layout,
    /// The Job acts only while its layout is the applied one.
    follows_apply: bool,
    /// Until then, the kubelet may still show the previous layout.
    has_seen_own_layout: Cell<bool>,
    interrupt: Interrupt,
}

impl<'a> Job<'a> {
    fn start(logins: &'a Logins, follows_apply: bool) -> Result<Self, Failure> {
        let layout = Layout::wanted()?;
        files::write_configuration()?;
        Ok(Job {
            logins,
            layout,
            follows_apply,
            has_seen_own_layout: Cell::new(false),
            interrupt: Interrupt::listen()?,
        })
    }

    fn apply_layout(&self) -> Result<(), Failure> {
        let run = |line: String| self.retry(|| run_command(&line));
        let before = self.retry(|| full_status(&mut self.session()?))?;
        self.take_steps(|layout, status| {
            drain::before_pods_stop(layout, status).or_else(|| drain::after_pods_stop(layout, status))
        })?;
        drain::release_sync_quorums(&self.layout, &before).into_iter().try_for_each(run)?;
        for Peer { id, address } in &self.layout.peers {
            run(format!("peer add {id} {address} --timeout 20"))?;
        }
        // The file names no default quorum, and a single sentinel had no choice but 1.
        if before.peers.iter().filter(|peer| !peer.learner).count() == 1 {
            let is_too_low = |quorum| quorum == 1 && self.layout.quorum > 1;
            for group in before.groups.iter().filter(|group| is_too_low(group.quorum)) {
                run(format!("config set --scope group {} quorum {}", group.name, self.layout.quorum))?;
            }
        }
        // The values are authoritative, so a shard that returns after a scale-down is monitored again.
        run(format!("config apply {SENTINEL_FILE} --restore-removed"))?;
        if let Some(cluster) = &self.layout.cluster {
            for group in self.layout.groups.iter().skip(1) {
                run(format!("cluster add-shard {cluster} {} --if-absent --no-wait", group.name))?;
            }
        }
        Ok(())
    }

    /// Their pods are ready only once they are monitored, and a rollback may configure only after that.
    fn monitor_new_shards(&self) -> Result<(), Failure> {
        let mut session = self.session()?;
        let status = session.status()?;
        let quorum = self.layout.quorum.to_string();
        for Group { name, hosts } in &self.layout.groups {
            if let Some(master) = hosts.first()
                && status.groups.iter().all(|known| known.name != *name)
            {
                session.request(&["SENTINEL", "MONITOR", name, master, "6379", &quorum])?;
            }
        }
        Ok(())
    }

    fn session(&self) -> Result<FleetClient, Failure> {
        FleetClient::open(&self.logins.sentinels, None, self.interrupt.clone())
    }

    fn is_superseded(&self) -> Result<bool, Failure> {
        Ok(self.follows_apply && Layout::applied()?.as_ref() != Some(&self.layout))
    }

    fn take_steps(&self, next: impl Fn(&Layout, &Status) -> Option<Step>) -> Result<(), Failure> {
        let mut session = self.retry(|| self.session())?;
        let mut take_step = || match next(&self.layout, &full_status(&mut session)?) {
            Some(Step::Run(line)) => run_command(&line).map(|()| Some(Step::Run(line))),
            Some(Step::Blocked(why)) => {
                Err(Failure::new(format!("cannot scale down: {why}; see vedette status")))
            }
            other => Ok(other),
        };
        let (mut commands, mut previous) = (Vec::new(), None);
        while let Some(step) = self.retry(&mut take_step)? {
            match &step {
                Step::Run(line)
                    if commands.iter().filter(|done| *done == line).count() >= REPETITIONS_MAX =>
                {
                    return Err(Failure::new(format!(
                        "`vedette {line}` has no lasting effect; see vedette status"
                    )));
                }
                Step::Run(line) => commands.push(line.clone()),
                Step::Wait(why) if previous.as_ref() != Some(&step) => eprintln!("waiting: {why}"),
                _ => {}
            }
            previous = Some(step);
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }

    fn retry<T>(&self, mut attempt: impl FnMut() -> Result<T, Failure>) -> Result<T, Failure> {
        let limit = if self.follows_apply { CONFIGURE_RETRY_MAX } else { PREPARE_RETRY_MAX };
        let (started, mut shown) = (Instant::now(), String::new());
        while !self.interrupt.is_set() {
            let result = if !self.is_superseded()? {
                self.has_seen_own_layout.set(true);
                attempt()
            } else if self.has_seen_own_layout.get() {
                break;
            } else {
                Err(Failure::new("the values of this Job are not the applied ones"))
            };
            match result {
                Err(failure) if started.elapsed() < limit => {
                    if failure.message != shown {
                        eprintln!("retrying: {}", failure.message);
                        shown = failure.message;
                    }
                    std::thread::sleep(POLL_INTERVAL.max(started.elapsed() / 10));
                }
                result => return result,
            }
        }
        Err(Failure::new("interrupted"))
    }
}

/// A voter does not list itself among its peers. The Jobs dial only pod names, so the dialled address is its own.
fn full_status(session: &mut FleetClient) -> Result<Status, Failure> {
    let mut status = session.status()?;
    if status.peers.iter().all(|peer| peer.id != status.node) {
        status.peers.push(PeerStatus {
            id: status.node,
            address: session.address().clone(),
            run_id: status.run_id.clone(),
            connected: true,
            last_heard_ms: None,
            down: false,
            learner: false,
        });
    }
    Ok(status)
}

/// A child process, because commands install their own signal handlers.
fn run_command(line: &str) -> Result<(), Failure> {
    eprintln!("vedette {line}");
    let status = Command::new(std::env::current_exe()?).args(line.split(' ')).status()?;
    if status.success() { Ok(()) } else { Err(Failure::new(format!("`vedette {line}` failed"))) }
}
