//! Detects a master that answers, but is slowed by packet loss, a starved CPU or a slow disk.
//!
//! A healthy group has no state here and gets no extra probes. One late reply or slow fsync starts a measurement
//! of all the group's servers, which lasts as long as the symptom. `failover::switchover::slow_master` counts the
//! resulting reports of all sentinels.
//!
//! A master whose CPU quota is above about a fifth of a core counts as loaded and not as slow, because its replicas
//! probably have the same quota.

mod delays;
mod measurement;
mod own_work;
mod traffic;
mod usage;

use super::instances::{Instance, PendingRequest};
use super::request::Request;
use super::timers::Timer;
use super::{Monitor, probe, sdown};
use crate::base::model::info::Info;
use crate::base::model::{Address, NodeId};
use crate::base::resp::Reply;
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::Action;
use crate::sentinel::ledger::{Group, Ledger};
use measurement::Measurement;
use own_work::OwnWork;
use std::collections::BTreeMap;
pub(super) use traffic::PeakTraffic;

/// Linux enforces CPU quotas in periods of this length.
const THROTTLING_PERIOD: Duration = Duration::from_millis(100);
/// Successive samples fall into all parts of the throttling period.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(137);
/// The interval grows by one period for this many measured groups, which bounds the total probe rate.
const GROUPS_PER_PERIOD: usize = 10;
const SAMPLES_PER_USAGE: u32 = 7;
/// Outlasts a few lost heartbeats.
const REPORT_AGE_MAX: Duration = Duration::from_secs(1);

/// One sentinel's finding that a master is slow.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SlowReport {
    pub(crate) group: String,
    pub(crate) master: Address,
    pub(crate) evidence: String,
    /// The replicas that are clearly better.
    pub(crate) better: Vec<Address>,
}

#[derive(Debug, Default)]
pub(crate) struct SlowMasters {
    measurements: BTreeMap<String, Measurement>,
    /// On the leader: the latest reports of each other voter, with their arrival time.
    received: BTreeMap<NodeId, (Instant, Vec<SlowReport>)>,
    /// When this process last resumed from a pause.
    resumed_at: Option<Instant>,
    own_work: OwnWork,
}

impl SlowMasters {
    pub(crate) fn own_reports(&self) -> Vec<SlowReport> {
        self.measurements.values().filter_map(|measurement| measurement.report.clone()).collect()
    }

    /// The current reports on the group's master, at most one per sentinel.
    pub(crate) fn reports(&self, now: Instant, group: &Group) -> Vec<&SlowReport> {
        let own = self.measurements.get(&group.name).and_then(|measurement| measurement.report.as_ref());
        let fresh = self.received.values().filter(|(at, _)| now.since(*at) < REPORT_AGE_MAX);
        let others =
            fresh.filter_map(|(_, reports)| reports.iter().find(|report| report.group == group.name));
        own.into_iter().chain(others).filter(|report| report.master == group.master).collect()
    }

    pub(super) fn on_process_pause(&mut self, now: Instant, pause: Duration) {
        // The same pause is reported with every reply that arrived during it.
        let pause = self.resumed_at.replace(now).map_or(pause, |at| pause.min(now.since(at)));
        for samples in self.measurements.values_mut().flat_map(|measurement| measurement.servers.values_mut())
        {
            samples.delays.discount(now, pause);
        }
    }
}

/// Shifts every other PING to a master if all would fall on the same point of the throttling period, where the
/// master may always happen to run.
pub(super) fn ping_offset(now: Instant, pace: Duration) -> Duration {
    let pace_us = pace.as_micros();
    let is_in_phase = pace > THROTTLING_PERIOD * 2 && pace_us.is_multiple_of(THROTTLING_PERIOD.as_micros());
    if is_in_phase && (u128::from(now.as_micros()) / pace_us).is_multiple_of(2) {
        THROTTLING_PERIOD / 2
    } else {
        Duration::ZERO
    }
}

fn sample_interval(measurements: usize) -> Duration {
    SAMPLE_INTERVAL + THROTTLING_PERIOD * (measurements / GROUPS_PER_PERIOD) as u32
}

/// Failure detection handles a master that refuses connections or commands.
fn has_failed(master: &Instance) -> bool {
    sdown::is_refusing_service(master) || (master.refused_since.is_some() && master.dial_failures > 0)
}

impl Monitor {
    pub(crate) fn slow_masters(&self) -> &SlowMasters {
        &self.slow_masters
    }

    pub(crate) fn record_slow_reports(&mut self, now: Instant, from: NodeId, reports: Vec<SlowReport>) {
        for report in &reports {
            self.wake_group(&report.group, now + SAMPLE_INTERVAL);
        }
        self.slow_masters.received.insert(from, (now, reports));
    }

    pub(crate) fn note_own_work(&mut self, began: Instant, ended: Instant) {
        self.slow_masters.own_work.record(began, ended);
    }

    /// The count of slow fsyncs in the server's last INFO.
    pub(crate) fn slow_fsyncs(&self, address: &Address) -> Option<u64> {
        Some(self.registry.get(address)?.last_known_info.as_ref()?.bundled.as_ref()?.slow_fsyncs)
    }

    /// Starts a measurement if a master's reply to PING was late.
    pub(crate) fn measure_if_late(
        &mut self,
        now: Instant,
        ledger: &Ledger,
        address: &Address,
        asked: &PendingRequest,
    ) {
        let round_trip = self.slow_masters.own_work.wait(asked.at, now);
        let is_late = |server: &Instance| delays::is_late(round_trip, server.round_trip());
        let was_paused = self.slow_masters.resumed_at.is_some_and(|at| at > asked.at);
        if round_trip > delays::LATE_BY && !was_paused && self.registry.get(address).is_some_and(is_late) {
            self.measure_master(now, ledger, address);
        }
    }

    /// Starts a measurement of the group whose master this is, unless one is running.
    pub(crate) fn measure_master(&mut self, now: Instant, ledger: &Ledger, address: &Address) {
        let group = self.registry.get(address).and_then(|instance| ledger.group(&instance.group));
        let Some(group) = group.filter(|group| group.master == *address) else { return };
        let measurements = &mut self.slow_masters.measurements;
        if self.read_only || measurements.contains_key(&group.name) {
            return;
        }
        self.schedule.set(&Timer::Samples(group.name.clone()), now + sample_interval(measurements.len()));
        measurements.insert(group.name.clone(), Measurement::new(now, group));
    }

    /// Updates the verdict of the group's measurement and sends its next probes, or ends it.
    pub(crate) fn take_samples(
        &mut self,
        now: Instant,
        ledger: &Ledger,
        name: &str,
        actions: &mut Vec<Action>,
    ) {
        let Monitor { slow_masters, registry, next_request, schedule, .. } = self;
        let interval = sample_interval(slow_masters.measurements.len());
        let Some(measurement) = slow_masters.measurements.get_mut(name) else { return };
        let Some(group) = ledger.group(name).filter(|group| {
            !registry.get(&group.master).is_none_or(has_failed) && measurement.should_continue(now, group)
        }) else {
            slow_masters.measurements.remove(name);
            return;
        };
        schedule.set(&Timer::Samples(name.to_owned()), now + interval);
        measurement.servers.retain(|address, _| group.knows(address));
        measurement.report = measurement.evaluate(now, group);
        // A probe that is lost would hold up the commands of a switchover.
        for address in group.instances().filter(|_| !group.failing_over()) {
            let Some(instance) = registry.get_mut(address) else { continue };
            let samples = measurement.servers.entry(address.clone()).or_default();
            samples.delays.begin_wait(now);
            samples.link_capacity = instance.traffic.capacity();
            if !instance.awaits(|request| matches!(request, Request::SampleDelay | Request::SampleClock)) {
                let needs_time = *address == group.master && samples.needs_server_time();
                let request = if needs_time { Request::SampleClock } else { Request::SampleDelay };
                probe::send(instance, address, now, request, group, next_request, actions);
            }
        }
    }

    pub(crate) fn on_sample_reply(
        &mut self,
        now: Instant,
        ledger: &Ledger,
        address: &Address,
        asked: &PendingRequest,
        reply: &Reply,
        actions: &mut Vec<Action>,
    ) {
        let interval = sample_interval(self.slow_masters.measurements.len());
        let Some(instance) = self.registry.get(address) else { return };
        let measurement = self.slow_masters.measurements.get_mut(&instance.group);
        let samples = measurement.and_then(|measurement| measurement.servers.get_mut(address));
        let Some((samples, group)) = samples.zip(ledger.group(&instance.group)) else { return };
        let info = Info::from_bytes(reply.as_bytes().unwrap_or_default());
        if matches!(asked.request, Request::SampleUsage { .. }) {
            samples.delays.record_follow_up(now.since(asked.at));
            return samples.usage.record(now, &info);
        }
        samples.delays.end_wait(now, info.offset("server_time_usec"));
        if samples.next_usage.is_none_or(|at| at <= now) && !group.failing_over() {
            samples.next_usage = Some(now + interval * SAMPLES_PER_USAGE);
            let by_section = instance.last_known_info.as_ref().is_some_and(|info| info.sections().is_some());
            self.send(now, group, address, Request::SampleUsage { by_section }, actions);
        }
    }
}
