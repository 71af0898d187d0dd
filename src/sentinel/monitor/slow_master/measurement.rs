//! The samples of one group's servers, and the verdict on its master. The replicas are the control: a delay that
//! they share comes from this sentinel, its link or a busy machine.

use super::SlowReport;
use super::delays::{DelayWindow, Delays};
use super::usage::{Usage, UsageWindow};
use crate::base::model::{Address, RunId};
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::ledger::Group;
use std::collections::BTreeMap;

/// How long, and how often, a master must have been slow.
const SLOW_FOR: Duration = Duration::from_secs(4);
const SLOW_SAMPLES_MIN: usize = 5;
/// Without a replica to compare with, only the duration speaks against a passing load on the machine.
const SLOW_FOR_WITHOUT_REPLICA: Duration = Duration::from_secs(30);
/// A measurement ends after this long without a late reply or a slow fsync.
const QUIET_FOR: Duration = Duration::from_secs(4);
/// A master whose replies have been in time for this long has recovered.
const RECOVERED_AFTER: Duration = Duration::from_millis(1500);
/// CPU times advance in steps, which distort a shorter span.
const USAGE_SPAN_MIN: Duration = Duration::from_secs(2);
/// 30% packet loss delays half of the replies, and 5% a tenth.
const LATE_SHARE_MIN: f64 = 0.3;
/// A replica is clearly better if the master's delay is this many times its own.
const BETTER_FACTOR: u32 = 5;
/// Work explains the delays if its share of the time is at least this part of the share of late replies.
const LOAD_PART: f64 = 0.25;
/// On a busy machine, even a saturated server gets little CPU time.
const LOAD_PART_BUSY_MACHINE: f64 = 0.08;
/// Replicas on the master's host with this delay show that the machine is busy.
const BUSY_MACHINE_DELAY: Duration = Duration::from_millis(2);
/// There, scheduling alone can delay one process by this much more than another.
const BUSY_MACHINE_JITTER: Duration = Duration::from_millis(50);
/// This much traffic may saturate a link or a disk, and would do so on any server.
const HEAVY_TRAFFIC_BYTES_PER_S: f64 = 10e6;
/// Traffic explains the delays if its share of the link's capacity is at least this part of the share of late replies.
const TRAFFIC_PART: f64 = 0.5;
/// If every replica has this delay, they wait for CPU time too, and much less traffic would saturate them.
const CONTENDED_DELAY: Duration = Duration::from_millis(1);
const HEAVY_TRAFFIC_CONTENDED_BYTES_PER_S: f64 = 1e6;

#[derive(Debug, Default)]
pub(super) struct Samples {
    pub delays: DelayWindow,
    pub usage: UsageWindow,
    pub next_usage: Option<Instant>,
    /// In bytes per second.
    pub link_capacity: f64,
}

impl Samples {
    fn summary(&self) -> Delays {
        self.delays.summary(self.usage.is_loop_blocked())
    }

    /// Whether the server sends so much that it matters in which direction the delays arise.
    pub(super) fn needs_server_time(&self) -> bool {
        let relevant = self.link_capacity * LATE_SHARE_MIN * TRAFFIC_PART;
        self.usage.since(Instant::ZERO).is_some_and(|usage| usage.output_bytes_per_s >= relevant)
    }

    /// The replicas' links are idle, so their prompt replies do not show that they could carry more.
    fn may_saturate_link(&self, usage: &Usage, late_share: f64) -> bool {
        let output = if self.delays.delays_requests() { 0.0 } else { usage.output_bytes_per_s };
        output.max(usage.input_bytes_per_s) >= self.link_capacity * late_share * TRAFFIC_PART
            && !self.usage.is_loop_blocked()
    }

    fn has_slow_fsync_since(&self, start: Instant) -> bool {
        self.usage.since(start).is_some_and(|usage| usage.fsyncs.slow_calls > 0)
    }

    fn has_late_reply_within(&self, now: Instant, period: Duration) -> bool {
        let delays = self.summary();
        delays.late_between.is_some_and(|(_, last)| now.since(last) < period)
            || self.delays.is_overdue(now, delays.path)
    }
}

#[derive(Debug)]
pub(super) struct Measurement {
    master: Address,
    run_id: Option<RunId>,
    began: Instant,
    pub servers: BTreeMap<Address, Samples>,
    pub report: Option<SlowReport>,
}

impl Measurement {
    pub(super) fn new(now: Instant, group: &Group) -> Self {
        let (master, run_id) = (group.master.clone(), group.run_id.clone());
        Measurement { master, run_id, began: now, servers: BTreeMap::new(), report: None }
    }

    pub(super) fn should_continue(&self, now: Instant, group: &Group) -> bool {
        let has_symptom = |master: &Samples| {
            master.has_late_reply_within(now, QUIET_FOR)
                || master.has_slow_fsync_since(now.earlier_by(QUIET_FOR))
        };
        (&self.master, &self.run_id) == (&group.master, &group.run_id)
            && (now.since(self.began) < QUIET_FOR || self.servers.get(&self.master).is_some_and(has_symptom))
    }

    /// `None` unless the master is slow for a reason that would not follow its role.
    pub(super) fn evaluate(&self, now: Instant, group: &Group) -> Option<SlowReport> {
        let master = self.servers.get(&self.master)?;
        let has_lasted = now.since(self.began) >= SLOW_FOR_WITHOUT_REPLICA || group.slow_master().is_some();
        if self.replicas().next().is_none() && !has_lasted {
            return None;
        }
        let (evidence, better) =
            self.slow_disk(now, master, has_lasted).or_else(|| self.late_replies(now, master))?;
        Some(SlowReport { group: group.name.clone(), master: self.master.clone(), evidence, better })
    }

    /// The replicas that have answered often enough for a comparison.
    fn replicas(&self) -> impl Iterator<Item = (&Address, &Samples, Delays)> {
        let replicas = self.servers.iter().filter(|(address, _)| **address != self.master);
        let summaries = replicas.map(|(address, samples)| (address, samples, samples.summary()));
        summaries.filter(|(_, _, delays)| delays.count >= SLOW_SAMPLES_MIN)
    }

    /// Returns the evidence and the better replicas.
    fn late_replies(&self, now: Instant, master: &Samples) -> Option<(String, Vec<Address>)> {
        let delays = master.summary();
        let (first, last) = delays.late_between?;
        let late_share = delays.late as f64 / delays.count as f64;
        let best = self.replicas().map(|(_, _, replica)| replica.mean).min();
        let is_jitter = best.is_some() && self.may_share_busy_machine() && delays.mean < BUSY_MACHINE_JITTER;
        let is_slow = delays.late >= SLOW_SAMPLES_MIN
            && late_share >= LATE_SHARE_MIN
            && !is_jitter
            && last.since(first) >= SLOW_FOR
            && master.has_late_reply_within(now, RECOVERED_AFTER);
        let usage = master.usage.since(first).filter(|usage| is_slow && usage.span >= USAGE_SPAN_MIN)?;
        let is_prompt = |replica: Duration| replica * BETTER_FACTOR <= delays.mean;
        let waits_for_snapshot = usage.was_saving && master.usage.is_loop_blocked();
        let is_load = self.is_load(&usage, late_share) || master.may_saturate_link(&usage, late_share);
        if !best.is_none_or(is_prompt) || waits_for_snapshot || is_load {
            return None;
        }
        let better = self.replicas().filter(|(_, samples, replica)| {
            is_prompt(replica.mean)
                && replica.path < delays.path + delays.mean / 2
                && !samples.has_slow_fsync_since(first)
        });
        let evidence = format!(
            "{} of {} probes were late; mean delay {} ms{} at {:.0}% CPU",
            delays.late,
            delays.count,
            delays.mean.as_millis(),
            comparison(best),
            usage.cpu_share * 100.0
        );
        Some((evidence, better.map(|(address, ..)| address.clone()).collect()))
    }

    fn may_share_busy_machine(&self) -> bool {
        self.replicas()
            .all(|(address, _, delays)| address.host == self.master.host && delays.mean >= BUSY_MACHINE_DELAY)
    }

    fn is_load(&self, usage: &Usage, late_share: f64) -> bool {
        let cpu_part = if self.may_share_busy_machine() { LOAD_PART_BUSY_MACHINE } else { LOAD_PART };
        let is_contended = self.replicas().map(|(_, _, delays)| delays.mean).min() >= Some(CONTENDED_DELAY);
        let heavy_traffic =
            if is_contended { HEAVY_TRAFFIC_CONTENDED_BYTES_PER_S } else { HEAVY_TRAFFIC_BYTES_PER_S };
        usage.cpu_share >= late_share * cpu_part
            || usage.slow_command_share >= late_share * LOAD_PART
            || usage.network_bytes_per_s() >= heavy_traffic
    }

    /// Returns the evidence and the better replicas.
    fn slow_disk(&self, now: Instant, master: &Samples, has_lasted: bool) -> Option<(String, Vec<Address>)> {
        let usage = master.usage.since(self.began)?;
        let (fsyncs, mean) = (usage.fsyncs, usage.fsyncs.mean()?);
        let is_slow = usage.span >= SLOW_FOR
            && fsyncs.slow_calls >= (SLOW_SAMPLES_MIN as u64).max(fsyncs.calls / 2)
            && master.has_slow_fsync_since(now.earlier_by(QUIET_FOR));
        if !is_slow || usage.was_saving || usage.network_bytes_per_s() >= HEAVY_TRAFFIC_BYTES_PER_S {
            return None;
        }
        let fsync_time = |samples: &Samples| samples.usage.since(self.began)?.fsyncs.mean();
        let is_fast = |replica: Duration| replica <= mean / BETTER_FACTOR;
        let best = self.replicas().filter_map(|(_, samples, _)| fsync_time(samples)).min();
        let better = self
            .replicas()
            .filter(|(_, samples, delays)| is_fast(delays.mean) && fsync_time(samples).is_some_and(is_fast));
        best.map_or(has_lasted, is_fast).then(|| {
            let evidence = format!(
                "{} of {} fsyncs were slow; mean time {} ms{}",
                fsyncs.slow_calls,
                fsyncs.calls,
                mean.as_millis(),
                comparison(best)
            );
            (evidence, better.map(|(address, ..)| address.clone()).collect())
        })
    }
}

fn comparison(best_replica: Option<Duration>) -> String {
    best_replica.map_or_else(String::new, |time| format!(" (best replica: {} ms)", time.as_millis()))
}
