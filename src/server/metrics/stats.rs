//! Counters and rates for INFO, including commandstats.

use crate::base::stdx::time::{Duration, Instant};
use crate::server::common::table::CommandId;
use std::collections::BTreeMap;

/// Maximum number of distinct error codes that are counted.
const ERROR_CODES_MAX: usize = 128;
/// Number of samples kept per rate. INFO shows their mean.
const RATE_SAMPLES: usize = 16;

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Calls {
    pub calls: u64,
    pub micros: u64,
    pub rejected: u64,
    pub failed: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Stats {
    pub commands: u64,
    /// The part of `commands` that an idle fleet also runs.
    pub(super) supervision_commands: u64,
    pub calls: Vec<Calls>,
    pub keyspace_hits: u64,
    pub keyspace_misses: u64,
    pub expired_keys: u64,
    pub expired_fields: u64,
    pub actively_expired_fields: u64,
    /// Expiry cycles that stopped at their limit.
    pub expiry_cut_short: u64,
    pub expiry_took: Duration,
    /// Connections closed for `maxmemory-clients`.
    pub evicted_clients: u64,
    pub(crate) evicted_scripts: u64,
    pub error_replies: u64,
    /// Number of full resynchronizations.
    pub sync_full: u64,
    /// Accepted partial resynchronizations. `sync_partial_err` counts the rejected ones.
    pub sync_partial_ok: u64,
    pub sync_partial_err: u64,
    pub input_bytes: u64,
    pub output_bytes: u64,
    /// Replication traffic, which is not included in `input_bytes` and `output_bytes`.
    pub replication_input_bytes: u64,
    pub replication_output_bytes: u64,
    /// Changes since the last snapshot.
    pub dirty: u64,
    pub resident_bytes: u64,
    pub resident_bytes_peak: u64,
    /// Error counts by error code.
    pub errors: BTreeMap<String, u64>,
    pub(crate) slots: super::slots::SlotStats,
    /// Per-second samples of commands, total bytes in and out, replication bytes in and out, and clients' commands.
    rates: [[u64; 6]; RATE_SAMPLES],
    rate_next: usize,
    sampled: Option<(Instant, [u64; 6])>,
}

impl Stats {
    pub(crate) fn new(commands: usize) -> Self {
        Stats { calls: vec![Calls::default(); commands], ..Stats::default() }
    }

    #[inline]
    pub(crate) fn called(&mut self, id: CommandId, took: Duration) {
        self.commands += 1;
        if let Some(calls) = self.calls.get_mut(id) {
            calls.calls += 1;
            calls.micros += took.as_micros() as u64;
        }
    }

    /// Counts an error reply.
    pub(crate) fn error(&mut self, text: &str) {
        self.error_replies += 1;
        let code = text.split(' ').next().unwrap_or_default();
        if let Some(count) = self.errors.get_mut(code) {
            *count += 1;
            return;
        }
        // Scripts choose their own codes, and a code becomes a field name in INFO.
        let safe = |c: char| if c.is_ascii_graphic() && c != ':' && c != '#' { c } else { '_' };
        let code: String = code.chars().take(64).map(safe).collect();
        if self.errors.len() < ERROR_CODES_MAX || self.errors.contains_key(&code) {
            *self.errors.entry(code).or_default() += 1;
        }
    }

    pub(crate) fn resident(&mut self, bytes: u64) {
        self.resident_bytes = bytes;
        self.resident_bytes_peak = self.resident_bytes_peak.max(bytes);
    }

    /// Records the rates since the last sample.
    pub(crate) fn sample(&mut self, now: Instant) {
        let replication = [self.replication_input_bytes, self.replication_output_bytes];
        let [input, output] = self.total_bytes();
        let of_clients = self.commands.saturating_sub(self.supervision_commands);
        let totals = [self.commands, input, output, replication[0], replication[1], of_clients];
        if let Some((then, before)) = self.sampled {
            let ms = now.since(then).as_millis().max(1) as u64;
            let rates = &mut self.rates[self.rate_next % RATE_SAMPLES];
            for (rate, (total, before)) in rates.iter_mut().zip(totals.into_iter().zip(before)) {
                *rate = (total - before) * 1000 / ms;
            }
            self.rate_next += 1;
        }
        self.sampled = Some((now, totals));
    }

    /// Bytes in and out, including replication as in Redis.
    pub(crate) fn total_bytes(&self) -> [u64; 2] {
        [self.input_bytes + self.replication_input_bytes, self.output_bytes + self.replication_output_bytes]
    }

    fn rate(&self, of: usize) -> u64 {
        let count = self.rate_next.clamp(1, RATE_SAMPLES) as u64;
        self.rates.iter().map(|rates| rates[of]).sum::<u64>() / count
    }

    pub(crate) fn commands_per_second(&self) -> u64 {
        self.rate(0)
    }

    pub(crate) fn client_commands_per_second(&self) -> u64 {
        self.rate(5)
    }

    pub(crate) fn input_kib_per_second(&self) -> f64 {
        self.rate(1) as f64 / 1024.0
    }

    pub(crate) fn output_kib_per_second(&self) -> f64 {
        self.rate(2) as f64 / 1024.0
    }

    /// Replication input and output rates.
    pub(crate) fn replication_kib_per_second(&self) -> [f64; 2] {
        [3, 4].map(|of| self.rate(of) as f64 / 1024.0)
    }

    /// CONFIG RESETSTAT.
    pub(crate) fn reset(&mut self) {
        let (dirty, resident) = (self.dirty, self.resident_bytes);
        *self = Stats::new(self.calls.len());
        self.dirty = dirty;
        self.resident(resident);
    }
}
