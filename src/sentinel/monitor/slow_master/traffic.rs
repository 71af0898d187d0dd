//! Estimates the capacity of a server's link from the most that it has carried. A faulty link carries much less than
//! before, and a saturated one does not.

use crate::base::model::info::Info;
use crate::base::stdx::time::{Duration, Instant};

/// 10 Mbit/s. Without a minimum, the light traffic of a mostly idle server would count as saturation.
const CAPACITY_MIN_BYTES_PER_S: f64 = 1.25e6;
/// Socket buffers accept a shorter burst faster than the link sends it.
const SPAN_MIN: Duration = Duration::from_secs(5);
/// The bandwidth of all hosts may have been lowered since.
const PEAK_AGE_MAX: Duration = Duration::from_secs(3600);

#[derive(Clone, Debug, Default)]
pub struct PeakTraffic {
    /// The byte counters of both directions, and when they were requested.
    reading: Option<([u64; 2], Instant)>,
    /// Bytes per second in the busier direction, and when they were measured.
    peak: Option<(f64, Instant)>,
}

impl PeakTraffic {
    pub(crate) fn record(&mut self, asked_at: Instant, now: Instant, info: &Info<'_>) {
        if self.reading.is_some_and(|(_, at)| now.since(at) < SPAN_MIN) {
            return;
        }
        let Some(output) = info.offset("total_net_output_bytes") else { return };
        let input = info.offset("total_net_input_bytes").unwrap_or(0);
        let Some((before, since)) = self.reading.replace(([input, output], asked_at)) else { return };
        let bytes = input.saturating_sub(before[0]).max(output.saturating_sub(before[1]));
        let rate = bytes as f64 / now.since(since).as_secs_f64();
        if self.peak.is_none_or(|(peak, at)| rate >= peak || now.since(at) > PEAK_AGE_MAX) {
            self.peak = Some((rate, now));
        }
    }

    /// A lower bound for each direction, in bytes per second.
    pub(super) fn capacity(&self) -> f64 {
        self.peak.map_or(0.0, |(peak, _)| peak).max(CAPACITY_MIN_BYTES_PER_S)
    }
}
