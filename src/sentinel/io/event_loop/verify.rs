//! Runs the scheduled verifications on the leader, one group at a time.
//!
//! A run has its own thread and reports through the sentinel port, as `vedette verify` does. It therefore
//! cannot delay a failover, and it survives a change of leader.

use crate::base::config::cron;
use crate::base::model::auth::Auth;
use crate::base::model::status::{GroupStatus, Status};
use crate::base::stdx::time::Now;
use crate::client::data::connection::{Access, Connection};
use crate::io::net::probe_link::Route;
use crate::ops::drill::run::DrillTarget;
use crate::ops::verify::result::Verdict;
use crate::ops::verify::{self, Context, Plan, RETRY_SECONDS};
use crate::sentinel::io::Shell;
use slog::{info, warn};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

const RETRY_PERIOD: Duration = Duration::from_secs(RETRY_SECONDS);
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// Lets the replicas of a new group be discovered before their absence raises an alert.
const DISCOVERY_WAIT: Duration = Duration::from_secs(3);

#[derive(Default)]
pub(crate) struct VerifySchedule {
    /// The next start of each configured entry, by its index (Unix time in milliseconds).
    next_ms: BTreeMap<usize, u64>,
    /// The groups that are due, each with its `pause-writes`.
    queue: VecDeque<(String, bool)>,
    running: Option<JoinHandle<()>>,
}

impl Shell {
    pub(super) fn run_verify_schedule(&mut self, now: Now) {
        // An entry that becomes due during an election stays due for the next leader.
        if !self.core.is_fresh(now.mono) || self.core.leader().is_none() {
            return;
        }
        self.queue_due_verifications(now.wall.as_millis());
        if self.verify.running.as_ref().is_some_and(|thread| !thread.is_finished()) {
            return;
        }
        let Some((group, pause_writes)) = self.verify.queue.pop_front() else { return };
        let (target, logger) = (self.drills.target(&group, &self.core), self.logger.clone());
        let work = move || match run(&target, pause_writes) {
            Ok(verdict) => {
                info!(logger, "scheduled verification finished"; "group" => group, "result" => ?verdict)
            }
            Err(reason) => warn!(logger, "scheduled verification failed: {}", reason; "group" => group),
        };
        match std::thread::Builder::new().name("verify".into()).spawn(work) {
            Ok(thread) => self.verify.running = Some(thread),
            Err(error) => warn!(self.logger, "cannot start a scheduled verification: {}", error),
        }
    }

    fn queue_due_verifications(&mut self, now_ms: u64) {
        for (index, entry) in self.core.config().verify.iter().enumerate() {
            let next = || cron::next_after(&entry.schedule, now_ms).unwrap_or(u64::MAX);
            let due_ms = self.verify.next_ms.entry(index).or_insert_with(next);
            if *due_ms > now_ms {
                continue;
            }
            *due_ms = next();
            if self.core.leader() != Some(self.core.id()) {
                continue;
            }
            let groups = self.core.ledger().groups.values().filter(|group| {
                group.name == entry.name || group.cluster.as_ref().is_some_and(|it| it.name == entry.name)
            });
            let mut jobs: Vec<_> = groups.map(|group| (group.name.clone(), entry.pause_writes)).collect();
            if jobs.is_empty() {
                warn!(self.logger, "verify[{}]: no group or cluster is named '{}'", index, entry.name);
            }
            jobs.retain(|job| !self.verify.queue.contains(job));
            self.verify.queue.extend(jobs);
        }
    }
}

fn run(target: &DrillTarget, pause_writes: bool) -> Result<Verdict, String> {
    let access = |auth: Option<&Auth>, route: &Route| {
        Arc::new(Access {
            user: auth.and_then(|auth| auth.user.clone()),
            password: auth.map(|auth| auth.password.clone()),
            tls: route.tls.clone(),
            flag_prefix: "the configured ",
        })
    };
    let to_sentinels = access(target.sentinel_auth.as_ref(), &target.sentinel_route);
    let mut sentinels =
        Sentinels(target.sentinels.iter().map(|at| Connection::new(at, &to_sentinels)).collect());
    let access = access(target.data_auth.as_ref(), &target.data_route);
    let plan = Plan { access, replicas: Vec::new(), pause_writes, retry_period: RETRY_PERIOD };
    if sentinels.group(&target.group)?.replicas.is_empty() {
        std::thread::sleep(DISCOVERY_WAIT);
    }
    let result = verify::run(&target.group, &plan, &mut sentinels)?;
    let command = result.report_command(true);
    sentinels.ask(|sentinel| Ok(sentinel.call(&command.each_ref().map(String::as_str))?))?;
    Ok(result.verdict())
}

struct Sentinels(VecDeque<Connection>);

impl Sentinels {
    /// Tries the sentinels in turn, for long enough to outlast an election.
    fn ask<T>(&mut self, request: impl Fn(&mut Connection) -> Result<T, String>) -> Result<T, String> {
        let began = Instant::now();
        loop {
            let result = request(self.0.front_mut().ok_or("no sentinel is known")?);
            if result.is_ok() || began.elapsed() > RETRY_PERIOD {
                return result;
            }
            self.0.rotate_left(1);
            std::thread::sleep(RETRY_DELAY);
        }
    }
}

impl Context for Sentinels {
    fn group(&mut self, name: &str) -> Result<GroupStatus, String> {
        let status = self.ask(|sentinel| {
            let reply = sentinel.call(&["SENTINEL", "STATUS"])?;
            let status = serde_json::from_slice::<Status>(reply.as_bytes().unwrap_or_default()).ok();
            status.filter(|it| it.fresh).ok_or_else(|| format!("{} has no quorum contact", sentinel.address))
        })?;
        status
            .groups
            .into_iter()
            .find(|group| group.name == name)
            .ok_or_else(|| format!("{name} was removed"))
    }

    fn progress(&mut self, _: &str) -> Result<(), String> {
        Ok(())
    }
}
