//! The standard `process_*` metrics of Prometheus.

use prometheus::core::{Collector, Desc};
use prometheus::process_collector::ProcessCollector;
use prometheus::proto::{Gauge, MetricFamily};
use rustix::time::{ClockId, clock_gettime};
use std::sync::LazyLock;

const START_TIME: &str = "process_start_time_seconds";

/// The library's collector, with a start time that needs no `/proc/stat`. The units of 0.3.0 and earlier hide that
/// file, and the library then reports 0.
pub(crate) struct ProcessMetrics(ProcessCollector);

impl ProcessMetrics {
    pub(crate) fn new() -> Self {
        ProcessMetrics(ProcessCollector::for_self())
    }
}

impl Collector for ProcessMetrics {
    fn desc(&self) -> Vec<&Desc> {
        self.0.desc()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        // Computed once, because queries take a change for a restart.
        static STARTED: LazyLock<u64> = LazyLock::new(|| start_time_seconds().unwrap_or(0));
        let mut families = self.0.collect();
        let start_times = families.iter_mut().filter(|family| family.name() == START_TIME);
        for metric in start_times.flat_map(|family| family.mut_metric()) {
            let mut gauge = Gauge::default();
            gauge.set_value(*STARTED as f64);
            metric.set_gauge(gauge);
        }
        families
    }
}

fn start_time_seconds() -> Option<u64> {
    /// The clock tick that the kernel reports to user space is always 10 ms.
    const TICK_MS: u64 = 10;
    let stat = std::fs::read_to_string("/proc/self/stat").ok()?;
    // Field 22 counts from the boot. Field 2, the name in parentheses, may contain spaces.
    let ticks: u64 = stat.rsplit_once(')')?.1.split_whitespace().nth(19)?.parse().ok()?;
    let [now_ms, since_boot_ms] = [ClockId::Realtime, ClockId::Boottime].map(|clock| {
        let time = clock_gettime(clock);
        time.tv_sec as u64 * 1000 + time.tv_nsec as u64 / 1_000_000
    });
    Some((now_ms + ticks * TICK_MS).saturating_sub(since_boot_ms) / 1000)
}
