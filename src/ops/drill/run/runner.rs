//! Runs the steps of a drill: check the group, write the baseline, start the canary, inject the fault, wait
//! for the new master, revert the fault, wait for recovery, read each server's data and evaluate.
//!
//! On every exit path the fault is reverted, all drill tasks are stopped, and the drill's keys are deleted if
//! a master is reachable.

use super::canary::{Canary, StaleWrites, WriteLog, lock_write_log, write_to_old_master};
use super::cluster::ClusterDrill;
use super::discovery::Discovery;
use super::initial_state::{not_started_scorecard, wait_for_healthy_group};
use super::keys::Keys;
use super::proxy_clients::ProxyClients;
use super::slot_move::MoveSide;
use super::zone::ZoneDrill;
use super::{DrillTarget, POLL, observer};
use crate::base::model::Address;
use crate::base::model::drill::{Check, Scenario, Scorecard};
use crate::base::model::event::{Event, EventKind};
use crate::base::model::status::{GroupStatus, Status};
use crate::base::stdx::time::{Instant, Now};
use crate::io::process::clock;
use crate::ops::drill::scoring::evaluate::evaluate;
use crate::ops::drill::scoring::proxy::ProxyScore;
use crate::ops::drill::scoring::{Record, application, figure};
use std::collections::BTreeMap;
use std::future::Future;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

/// Minimum number of confirmed writes, and minimum time, before the fault is injected.
const WARM_UP_WRITES: u64 = 50;
const WARM_UP_MIN: Duration = Duration::from_millis(1000);
const WARM_UP_TIMEOUT: Duration = Duration::from_secs(30);
/// Time to wait for a new master, in addition to down-after.
const SWITCH_WITHIN: Duration = Duration::from_secs(30);
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(90);
/// Delay between the first write on the new master and reverting the fault, so that any later acknowledgement
/// by the old master is clearly stale.
const UNDO_AFTER: Duration = Duration::from_millis(500);
const BASELINE_MEMBERS: u64 = 100;
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(15);

/// Parameters of a drill.
#[derive(Clone, Debug)]
pub(crate) struct DrillPlan {
    pub id: u64,
    pub name: String,
    pub scenario: Scenario,
    pub live: bool,
    pub slo_gap_ms: Option<u64>,
    /// Interval between canary writes.
    pub pace: Duration,
    /// Whether to switch back to the old master afterwards.
    pub go_back: bool,
}

/// The options that only a drill on a temporary fleet has.
#[derive(Default)]
pub(crate) struct DrillVariant {
    /// The part that the target's group has in the move of `interrupt-move`.
    pub(crate) side: MoveSide,
    /// A transparent proxy, whose clients are scored too.
    pub(crate) proxy: Option<Address>,
}

/// A scorecard with the figures that sentinels never store.
#[derive(serde::Serialize)]
pub(crate) struct DrillOutcome {
    #[serde(flatten)]
    pub(crate) card: Scorecard,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) proxy: Option<ProxyScore>,
}

impl From<Scorecard> for DrillOutcome {
    fn from(card: Scorecard) -> Self {
        DrillOutcome { card, proxy: None }
    }
}

/// Injects and reverts a drill's fault.
pub(crate) trait FaultInjector: Send {
    /// Injects the fault and returns a human-readable description of it.
    fn fault(&mut self, master: &Address) -> impl Future<Output = Result<String, String>> + Send;
    /// Reverts a fault that does not end by itself. May be called when no fault was injected.
    fn heal(&mut self) -> impl Future<Output = Result<(), String>> + Send;
    /// The master's address for a client on the master's side of a network partition.
    fn beside(&self, master: &Address) -> Address {
        master.clone()
    }
}

/// A progress message for the user.
#[derive(Clone, Debug)]
pub struct Progress {
    /// Time since the drill began.
    pub at: Duration,
    pub text: String,
}

/// Runs the drill until it finishes or `abort` holds a reason.
pub(crate) async fn run_drill(
    target: &DrillTarget,
    plan: &DrillPlan,
    injector: &mut impl FaultInjector,
    progress: &mpsc::UnboundedSender<Progress>,
    abort: watch::Receiver<Option<String>>,
) -> Scorecard {
    run_drill_with(target, plan, &DrillVariant::default(), injector, progress, abort).await.card
}

pub(crate) async fn run_drill_with(
    target: &DrillTarget,
    plan: &DrillPlan,
    variant: &DrillVariant,
    injector: &mut impl FaultInjector,
    progress: &mpsc::UnboundedSender<Progress>,
    mut abort: watch::Receiver<Option<String>>,
) -> DrillOutcome {
    let began = clock::now();
    let seen = tokio::select! {
        seen = wait_for_healthy_group(target, plan.id, began.mono) => seen,
        why = wait_for_abort(&mut abort) => Err(why),
    };
    let (group, keys) = match seen {
        Ok(seen) => seen,
        Err(why) => {
            // The progress receiver is optional.
            let _ = progress.send(Progress {
                at: clock::mono().since(began.mono),
                text: format!("cannot start the drill: {why}"),
            });
            return not_started_scorecard(target, plan, began, &why).into();
        }
    };
    let mut drill = Drill::new(target, plan, progress, began, &group, keys);
    let result = tokio::select! {
        result = drill.run(injector, variant) => result,
        why = wait_for_abort(&mut abort) => Err(why),
    };
    if let Err(why) = &result {
        drill.report(format!("giving up: {why}"));
    }
    drill.end(injector, result).await
}

/// Returns when there is a reason to stop.
async fn wait_for_abort(abort: &mut watch::Receiver<Option<String>>) -> String {
    let why = abort.wait_for(Option::is_some).await.map(|why| why.clone());
    match why {
        Ok(why) => why.unwrap_or_default(),
        // The sender is gone, so no abort can arrive.
        Err(_) => std::future::pending().await,
    }
}

struct Drill<'a> {
    target: &'a DrillTarget,
    plan: &'a DrillPlan,
    progress: &'a mpsc::UnboundedSender<Progress>,
    keys: Keys,
    start_time: Instant,
    record: Record,
    write_log: Arc<Mutex<WriteLog>>,
    stale_writes: Arc<Mutex<StaleWrites>>,
    events: BTreeMap<u64, Event>,
    tasks: JoinSet<()>,
    stop: watch::Sender<bool>,
    servers: Vec<Address>,
    /// The replicas that count for WAIT, which those in a standby zone do not.
    sync_replicas: usize,
    bundled: bool,
    baseline_written: bool,
    cluster: Option<ClusterDrill>,
    forecast_check: Option<Check>,
    application_check: Option<Check>,
    may_evict: bool,
    proxy_score: Option<ProxyScore>,
}

impl<'a> Drill<'a> {
    fn new(
        target: &'a DrillTarget,
        plan: &'a DrillPlan,
        progress: &'a mpsc::UnboundedSender<Progress>,
        began: Now,
        group: &GroupStatus,
        keys: Keys,
    ) -> Self {
        let master = &group.master.address;
        let servers: Vec<Address> = group.servers().map(|server| server.address.clone()).collect();
        let record = Record {
            id: plan.id,
            name: plan.name.clone(),
            group: target.group.clone(),
            scenario: plan.scenario,
            live: plan.live,
            slo_gap_ms: plan.slo_gap_ms,
            down_after_ms: group.down_after_ms,
            sync_quorum: group.sync_quorum,
            durability: group.durability.mode,
            replicas: group.replicas.len(),
            sentinels: target.sentinels.len(),
            started_ms: began.wall.as_millis(),
            fault_us: None,
            ended_us: 0,
            servers: Vec::new(),
            old_master: master.clone(),
            attempts: Vec::new(),
            events: Vec::new(),
            in_sync_us: None,
            doubts: Vec::new(),
            named: Vec::new(),
            holdings: Vec::new(),
            baseline: BASELINE_MEMBERS,
            late_acknowledged: None,
            returned: None,
            error: None,
            version: env!("CARGO_PKG_VERSION").to_owned(),
        };
        Drill {
            target,
            plan,
            progress,
            keys,
            start_time: began.mono,
            record,
            write_log: Arc::new(Mutex::new(WriteLog { servers: servers.clone(), ..WriteLog::default() })),
            stale_writes: Arc::default(),
            events: BTreeMap::new(),
            tasks: JoinSet::new(),
            stop: watch::channel(false).0,
            servers,
            sync_replicas: group.replicas.iter().filter(|replica| !replica.standby).count(),
            bundled: group.master.bundled,
            baseline_written: false,
            cluster: None,
            forecast_check: None,
            application_check: None,
            may_evict: false,
            proxy_score: None,
        }
    }

    fn elapsed(&self) -> Duration {
        clock::mono().since(self.start_time)
    }

    fn now_us(&self) -> u64 {
        self.elapsed().as_micros() as u64
    }

    fn report(&self, text: impl Into<String>) {
        // The progress receiver is optional.
        let _ = self.progress.send(Progress { at: self.elapsed(), text: text.into() });
    }

    async fn run(&mut self, injector: &mut impl FaultInjector, variant: &DrillVariant) -> Result<(), String> {
        let master = self.record.old_master.clone();
        observer::write_baseline(self.target, &self.keys, &master, BASELINE_MEMBERS, self.sync_replicas)
            .await?;
        self.baseline_written = true;
        let loses_zone = self.plan.scenario == Scenario::KillZone;
        if self.plan.scenario.needs_cluster() || (loses_zone && self.keys.slot.is_some()) {
            let started =
                ClusterDrill::start(self.target, self.plan, variant.side, &self.keys, self.start_time);
            self.cluster = Some(started.await?);
        }
        let proxy_clients = self.start_proxy_clients(variant).await?;
        let discovery = Arc::new(Discovery::start(self.target));
        let canary = Canary {
            key: self.keys.canary.clone(),
            rule: self.record.loss_rule(),
            marks_wait: !self.bundled && self.record.sync_quorum > 1,
            pause: self.plan.pace,
            start_time: self.start_time,
            write_log: self.write_log.clone(),
        };
        self.tasks.spawn(canary.run(self.target.clone(), discovery.clone(), self.stop.subscribe()));
        self.warm_up().await?;
        if self.bundled && self.plan.scenario.row().switches {
            self.tasks.spawn(write_to_old_master(
                self.target.clone(),
                injector.beside(&master),
                self.keys.late.clone(),
                discovery.subscribe(),
                self.stale_writes.clone(),
                self.stop.subscribe(),
            ));
            self.record.late_acknowledged = Some(0);
        }
        if let Some(cluster) = &mut self.cluster {
            let state = cluster.prepare_fault().await?;
            self.report(state);
        }
        let zone = if loses_zone { Some(self.read_forecast().await?) } else { None };
        self.report(format!("{}: {}", self.plan.scenario.name(), self.plan.scenario.row().summary));
        self.record.fault_us = Some(self.now_us());
        let done = injector.fault(&master).await?;
        self.report(done);
        if self.plan.scenario.row().switches {
            self.await_new_master(&discovery).await;
            tokio::time::sleep(UNDO_AFTER).await;
        }
        if let Some(zone) = zone {
            let within = SWITCH_WITHIN + Duration::from_millis(self.record.down_after_ms);
            let check = zone.check(self.target, self.plan.id, within).await;
            self.report(&check.detail);
            self.forecast_check = Some(check);
        }
        self.stale_writes.lock().unwrap_or_else(PoisonError::into_inner).reverted_at = Some(clock::mono());
        injector.heal().await?;
        self.await_recovery().await;
        if let Some(cluster) = &mut self.cluster {
            let state = cluster.await_recovery().await;
            self.report(state);
        }
        tokio::time::sleep(Duration::from_millis(300)).await;
        self.stop.send_replace(true);
        // This deletes their lists, so it must precede the count of the moved keys.
        if let Some(clients) = proxy_clients {
            self.proxy_score = Some(clients.finish().await?);
        }
        if let Some(cluster) = &mut self.cluster {
            cluster.read_data().await;
        }
        let outcome = self.read_server_data().await;
        if self.plan.go_back {
            self.switch_back().await;
        }
        if self.plan.live {
            self.application_check = self.check_incidents().await;
        }
        outcome
    }

    /// Incident records are committed, so a sentinel that has just lost quorum contact will do.
    async fn check_incidents(&self) -> Option<Check> {
        for sentinel in &self.target.sentinels {
            if let Some(status) = observer::status(self.target, sentinel).await {
                return Some(application::check(
                    &status.incidents,
                    &self.target.group,
                    self.record.started_ms,
                ));
            }
        }
        None
    }

    async fn read_forecast(&mut self) -> Result<ZoneDrill, String> {
        let zone = ZoneDrill::start(self.target).await?;
        self.report(zone.summary());
        if let Some(cluster) = &mut self.cluster {
            cluster.allow_errors(&zone.interrupted_groups());
        }
        Ok(zone)
    }

    async fn start_proxy_clients(&self, variant: &DrillVariant) -> Result<Option<ProxyClients>, String> {
        let Some(proxy) = &variant.proxy else { return Ok(None) };
        let mut keys = self.cluster.as_ref().map(ClusterDrill::keys).unwrap_or_default();
        keys.push(&self.keys.canary);
        let down_after = Duration::from_millis(self.record.down_after_ms);
        ProxyClients::start(self.target, proxy, &keys, self.plan.pace, down_after).await.map(Some)
    }

    async fn warm_up(&mut self) -> Result<(), String> {
        let began = self.elapsed();
        let criterion = self.record.loss_rule().criterion();
        loop {
            let promised = lock_write_log(&self.write_log).confirmed_writes;
            let waited = self.elapsed() - began;
            if promised >= WARM_UP_WRITES && waited >= WARM_UP_MIN {
                self.report(format!("the canary is running: {promised} writes {criterion}"));
                return Ok(());
            }
            if waited > WARM_UP_TIMEOUT {
                return Err(format!(
                    "only {promised} writes were {criterion} within {} s",
                    WARM_UP_TIMEOUT.as_secs()
                ));
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Returns when another server has acknowledged a write, or on timeout, which is visible in the record.
    async fn await_new_master(&mut self, discovery: &Discovery) {
        let limit = self.elapsed() + SWITCH_WITHIN + Duration::from_millis(self.record.down_after_ms);
        let fault_us = self.record.fault_us.unwrap_or(0);
        let mut switch_reported = false;
        while self.elapsed() < limit {
            let known = discovery.known();
            if let (false, Some(_), Some(master)) = (switch_reported, known.switched_at, &known.master) {
                switch_reported = true;
                self.report(format!("+switch-master: clients are sent to {master}"));
            }
            let first = lock_write_log(&self.write_log)
                .attempts
                .iter()
                .rev()
                .take_while(|attempt| attempt.sent_us >= fault_us)
                .filter(|attempt| attempt.server != 0)
                .filter_map(|attempt| attempt.acknowledged_us)
                .min();
            if let Some(at) = first {
                self.report(format!(
                    "first write acknowledged {} after the fault",
                    figure(at.saturating_sub(fault_us))
                ));
                return;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        self.report("no new master accepted a write in time");
    }

    async fn await_recovery(&mut self) {
        let limit = self.elapsed() + RECOVERY_TIMEOUT;
        let moved = lock_write_log(&self.write_log)
            .attempts
            .iter()
            .any(|a| a.server != 0 && a.acknowledged_us.is_some());
        loop {
            if let Some(status) = observer::fresh_status(self.target).await {
                self.collect_events(&status);
            }
            let mut problems = observer::health_problems(self.target, &self.servers).await;
            if problems.is_empty() && moved {
                let named = observer::reported_masters(self.target).await;
                let old = Some(self.record.old_master.clone());
                if named.iter().any(|(_, named)| *named == old) {
                    problems.push("a sentinel still reports the old master".to_owned());
                }
            }
            if problems.is_empty() {
                self.record.in_sync_us = Some(self.now_us());
                self.record.doubts.clear();
                let after = self.now_us().saturating_sub(self.record.fault_us.unwrap_or(0));
                return self
                    .report(format!("every replica is in sync again, {} after the fault", figure(after)));
            }
            if self.elapsed() > limit {
                self.report(format!("the group has not recovered: {}", problems.join("; ")));
                self.record.doubts = problems;
                return;
            }
            tokio::time::sleep(POLL).await;
        }
    }

    fn collect_events(&mut self, status: &Status) {
        let since = self.record.started_ms.saturating_sub(1000);
        // Events of a move name its source, which need not be this group.
        let is_of_move = |event: &Event| {
            use EventKind::{MoveAborted, MoveCommitted, MoveFailed, MoveStarted};
            self.cluster.is_some()
                && matches!(event.kind, MoveStarted | MoveAborted | MoveCommitted | MoveFailed)
        };
        let ours: Vec<&Event> = (status.events.iter())
            .filter(|event| (event.group == self.target.group || is_of_move(event)) && event.at_ms >= since)
            .collect();
        self.events.extend(ours.into_iter().map(|event| (event.id, event.clone())));
    }

    /// Reads each server's data, retrying while replicas catch up with the last write.
    async fn read_server_data(&mut self) -> Result<(), String> {
        if let Some(status) = observer::fresh_status(self.target).await {
            self.collect_events(&status);
            self.keys.check_owner(&status, &self.target.group)?;
            // Plain writes that were acknowledged after such a change may be lost legitimately.
            let is_turned_off =
                observer::group(self.target, &status).is_some_and(|group| group.durability.wanted.is_async());
            if is_turned_off && !self.record.durability.is_async() {
                return Err("durability was set to async during the drill".to_owned());
            }
        }
        self.record.named = observer::final_masters(self.target).await;
        let limit = self.elapsed() + CONVERGENCE_TIMEOUT;
        loop {
            let mut holdings = Vec::new();
            for (index, server) in self.servers.iter().enumerate() {
                holdings.push(observer::read_keys(self.target, &self.keys, server, index).await);
            }
            let first = holdings.first().and_then(|holding| holding.numbers.clone());
            let equal = first.is_some() && holdings.iter().all(|holding| holding.numbers == first);
            self.record.holdings = holdings;
            if equal || self.elapsed() > limit {
                break;
            }
            tokio::time::sleep(POLL).await;
        }
        for server in &self.servers {
            self.may_evict = self.may_evict || observer::may_evict(self.target, server).await;
        }
        self.report("every server's data was read and compared");
        Ok(())
    }

    /// Restores the old master with a planned switchover.
    async fn switch_back(&mut self) {
        let old = self.record.old_master.clone();
        let now = observer::reported_masters(self.target).await.into_iter().find_map(|(_, named)| named);
        if now.as_ref() == Some(&old) {
            return;
        }
        self.report(format!("switching back to {old}"));
        let returned = match super::live::switchover(self.target, Some(&old)).await {
            Err(why) => Err(why),
            Ok(()) => self.await_return(&old).await,
        };
        self.record.returned = Some(returned);
    }

    async fn await_return(&self, old: &Address) -> Result<(), String> {
        let limit = self.elapsed() + RECOVERY_TIMEOUT;
        loop {
            let named = observer::reported_masters(self.target).await;
            let back = named.iter().all(|(_, named)| named.as_ref() == Some(old));
            let problems = observer::health_problems(self.target, &self.servers).await;
            if back && problems.is_empty() {
                return Ok(());
            }
            if self.elapsed() > limit {
                let why = if back {
                    problems.join("; ")
                } else {
                    "the switchover back was not committed".to_owned()
                };
                return Err(why);
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// Stops the tasks, reverts the fault and deletes the drill's keys, whatever the result.
    async fn end(mut self, injector: &mut impl FaultInjector, result: Result<(), String>) -> DrillOutcome {
        self.stop.send_replace(true);
        self.tasks.abort_all();
        while self.tasks.join_next().await.is_some() {}
        if result.is_err()
            && let Err(why) = injector.heal().await
        {
            self.report(why);
        }
        if self.baseline_written {
            let named =
                observer::reported_masters(self.target).await.into_iter().find_map(|(_, named)| named);
            if let Some(master) = named
                && let Err(why) = observer::clean(self.target, &self.keys, &master).await
            {
                self.report(format!("the drill's keys stay on {master} until they expire: {why}"));
            }
        }
        self.record.ended_us = self.now_us();
        self.record.error = result.err();
        let late = self.stale_writes.lock().unwrap_or_else(PoisonError::into_inner).acknowledged;
        self.record.late_acknowledged = self.record.late_acknowledged.map(|_| late);
        let write_log = std::mem::take(&mut *lock_write_log(&self.write_log));
        self.record.servers = write_log.servers;
        self.record.attempts = write_log.attempts;
        self.record.events = self.events.into_values().collect();
        let fault_us = self.record.fault_us.unwrap_or(0);
        let mut checks = self.cluster.map_or_else(Vec::new, |cluster| cluster.checks(fault_us));
        checks.extend(self.forecast_check);
        checks.extend(self.application_check);
        if let Some(score) = &self.proxy_score {
            checks.extend(score.checks(self.plan.scenario, self.record.durability));
        }
        DrillOutcome { card: evaluate(&self.record, checks, self.may_evict), proxy: self.proxy_score }
    }
}
