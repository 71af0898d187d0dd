//! Latency statistics: a histogram per command, and a history of events that reached
//! `latency-monitor-threshold`. They are used only for reporting.

use super::{Metrics, Recorder};
use crate::base::model::info::InfoWriter;
use crate::base::stdx::time::{Duration, Instant, Now};
use crate::server::common::table::{CommandId, Table};
use std::collections::{BTreeMap, VecDeque};

/// Samples kept per event, as in Redis.
const SAMPLES_MAX: usize = 160;
/// Each power of two is split into 64 buckets, for a resolution of 1.6%.
const STEPS_LOG2: u32 = 6;
const STEPS: usize = 1 << STEPS_LOG2;
/// Covers durations up to 2^30 ns, about 1 s.
const POWERS: usize = 30 - STEPS_LOG2 as usize + 2;

/// Counts of durations in buckets whose width grows with the duration.
#[derive(Clone, Debug)]
pub(crate) struct Histogram {
    counts: Box<[u32]>,
    pub total: u64,
}

impl Default for Histogram {
    fn default() -> Self {
        Histogram { counts: vec![0; POWERS * STEPS].into(), total: 0 }
    }
}

impl Histogram {
    #[inline]
    pub(crate) fn add(&mut self, took: Duration) {
        let ns = (took.as_nanos() as u64).clamp(1000, (1 << 30) - 1);
        let power = (ns | (STEPS as u64 - 1)).ilog2() - (STEPS_LOG2 - 1);
        let step = if power == 0 { ns as usize } else { (ns >> (power - 1)) as usize & (STEPS - 1) };
        let at = power as usize * STEPS + step;
        if let Some(count) = self.counts.get_mut(at) {
            *count = count.saturating_add(1);
        }
        self.total += 1;
    }

    /// Upper bound of a bucket, in nanoseconds.
    fn highest_ns(at: usize) -> u64 {
        let (power, step) = (at / STEPS, (at % STEPS) as u64);
        if power == 0 { step } else { ((STEPS as u64 + step + 1) << (power - 1)) - 1 }
    }

    pub(crate) fn percentile_us(&self, percentile: f64) -> f64 {
        let wanted = ((self.total as f64 * percentile / 100.0).ceil() as u64).max(1);
        let mut seen = 0;
        for (at, &count) in self.counts.iter().enumerate() {
            seen += u64::from(count);
            if seen >= wanted {
                return Self::highest_ns(at) as f64 / 1000.0;
            }
        }
        0.0
    }

    /// Cumulative counts as `(bound in microseconds, count)`. The bound starts at 1 and doubles. Bounds that
    /// add no samples are omitted.
    pub(crate) fn doubling(&self) -> Vec<(u64, u64)> {
        let (mut bound_ns, mut seen, mut at, mut all) = (1024, 0, 0, Vec::new());
        while seen < self.total && at < self.counts.len() {
            let before = seen;
            while at < self.counts.len() && Self::highest_ns(at) < bound_ns {
                seen += u64::from(self.counts[at]);
                at += 1;
            }
            if seen > before {
                all.push((bound_ns / 1000, seen));
            }
            bound_ns *= 2;
        }
        all
    }
}

/// Latency spikes of one event type.
#[derive(Debug, Default)]
pub(crate) struct Series {
    /// Unix time in seconds and latency in milliseconds, oldest first. At most one sample per second.
    pub samples: VecDeque<(u64, u64)>,
    pub max_ms: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Latency {
    /// By command; `None` until it is called.
    histograms: Vec<Option<Histogram>>,
    pub events: BTreeMap<&'static str, Series>,
}

impl Latency {
    pub(crate) fn new(commands: usize) -> Self {
        Latency { histograms: vec![None; commands], events: BTreeMap::new() }
    }

    #[inline]
    pub(crate) fn histogram(&mut self, id: CommandId) -> &mut Histogram {
        if self.histograms.len() <= id {
            self.histograms.resize(id + 1, None);
        }
        self.histograms[id].get_or_insert_with(Histogram::default)
    }

    pub(crate) fn histogram_of(&self, id: CommandId) -> Option<&Histogram> {
        self.histograms.get(id)?.as_ref()
    }

    pub(crate) fn drop_histograms(&mut self) {
        self.histograms.iter_mut().for_each(|histogram| *histogram = None);
    }

    pub(crate) fn note(&mut self, now: Now, event: &'static str, took: Duration) {
        let (second, ms) = (now.wall.as_millis() / 1000, took.as_millis() as u64);
        let series = self.events.entry(event).or_default();
        series.max_ms = series.max_ms.max(ms);
        match series.samples.back_mut() {
            Some((last, worst)) if *last == second => *worst = (*worst).max(ms),
            _ => {
                series.samples.push_back((second, ms));
                if series.samples.len() > SAMPLES_MAX {
                    series.samples.pop_front();
                }
            }
        }
    }
}

impl Recorder<'_> {
    /// Records background work if it was slow. `since` is the start time from
    /// [`Self::start_latency_timer`].
    pub(crate) fn note_cycle(&mut self, now: Now, event: &'static str, since: Option<Instant>) {
        if let (Some(since), Some(clock)) = (since, self.metrics.clock) {
            self.note_if_slow(now, event, clock().since(since));
        }
    }

    /// The current time, if the latency monitor is enabled.
    pub(crate) fn start_latency_timer(&self) -> Option<Instant> {
        if self.config.latency.threshold_ms == 0 { None } else { self.metrics.clock.map(|clock| clock()) }
    }

    pub(crate) fn note_if_slow(&mut self, now: Now, event: &'static str, took: Duration) {
        let threshold_ms = self.config.latency.threshold_ms;
        if threshold_ms > 0 && took.as_millis() as u64 >= threshold_ms {
            self.metrics.latency.note(now, event, took);
        }
    }
}

/// INFO latencystats.
pub(crate) fn info(metrics: &Metrics, percentiles: &[f64], table: &Table, out: &mut InfoWriter) {
    out.section("Latencystats");
    for slot in 0..table.slots() {
        let Some(histogram) = metrics.latency.histogram_of(slot) else { continue };
        let shown: Vec<String> =
            percentiles.iter().map(|p| format!("p{p}={:.3}", histogram.percentile_us(*p))).collect();
        out.field(&format!("latency_percentiles_usec_{}", table.name_of(slot)), shown.join(","));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_accurate_and_bounds_double() {
        let mut histogram = Histogram::default();
        for us in 1..=1000 {
            histogram.add(Duration::from_micros(us));
        }
        for (percentile, us) in [(50.0, 500.0), (99.0, 990.0), (100.0, 1000.0)] {
            let found = histogram.percentile_us(percentile);
            assert!((found - us).abs() < us * 0.02, "{percentile}: {found}");
        }
        let doubling = histogram.doubling();
        assert_eq!(
            doubling.iter().map(|(bound, _)| *bound).collect::<Vec<_>>(),
            [1, 2, 4, 8, 16, 32, 65, 131, 262, 524, 1048]
        );
        assert_eq!(doubling.last(), Some(&(1048, 1000)));
        assert!((495..=530).contains(&doubling[9].1), "{doubling:?}");
        histogram.add(Duration::from_secs(100));
        assert!(histogram.percentile_us(100.0) > 1_000_000.0);
    }
}
