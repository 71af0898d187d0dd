//! The fsync counters in the INFO of a bundled server. Its fsyncs do not delay PING, so sentinels need them to
//! notice a slow disk.

use super::info::{Info, InfoWriter};
use crate::base::stdx::time::Duration;

const CALLS: &str = "vedette_fsyncs";
const TOTAL: &str = "vedette_fsync_usec";
const SLOW_CALLS: &str = "vedette_slow_fsyncs";
/// Well above the fsync time of a rotating disk or a network volume.
const SLOW_FSYNC: Duration = Duration::from_millis(100);

/// Fsyncs of the append-only file since the server started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct FsyncStats {
    pub calls: u64,
    pub total_us: u64,
    /// Slow fsyncs that replies had to wait for.
    pub slow_calls: u64,
}

impl FsyncStats {
    pub(crate) fn record(&mut self, took: Duration, delays_replies: bool) {
        self.calls += 1;
        self.total_us += took.as_micros() as u64;
        self.slow_calls += u64::from(delays_replies && took >= SLOW_FSYNC);
    }

    pub(crate) fn write(self, out: &mut InfoWriter) {
        if self.calls > 0 {
            out.field(CALLS, self.calls).field(TOTAL, self.total_us).field(SLOW_CALLS, self.slow_calls);
        }
    }

    pub(crate) fn read(info: &Info<'_>) -> Self {
        let Some(calls) = info.offset(CALLS) else { return FsyncStats::default() };
        let [total_us, slow_calls] = [TOTAL, SLOW_CALLS].map(|field| info.offset(field).unwrap_or(0));
        FsyncStats { calls, total_us, slow_calls }
    }

    pub(crate) fn since(self, earlier: Self) -> Self {
        FsyncStats {
            calls: self.calls.saturating_sub(earlier.calls),
            total_us: self.total_us.saturating_sub(earlier.total_us),
            slow_calls: self.slow_calls.saturating_sub(earlier.slow_calls),
        }
    }

    pub(crate) fn mean(self) -> Option<Duration> {
        self.total_us.checked_div(self.calls).map(Duration::from_micros)
    }
}
