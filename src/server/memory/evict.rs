//! Eviction: while memory exceeds `maxmemory`, keys are evicted according to the policy, before a command is
//! admitted and on timer wakeups. Each eviction is propagated to replicas and the AOF as a deletion.
//!
//! Invariants: a command waits for no more evictions than `maxmemory-eviction-tenacity` allows. A command
//! gets OOM only when nothing can be evicted. A master without a write lease does not evict, nor does a
//! replica that ignores `maxmemory`. Slices are measured in keys, so no clock is read.

use super::Memory;
use crate::base::config::server::ServerConfig;
use crate::base::config::server::memory::MemoryConfig;
use crate::base::stdx::time::{Duration, Instant, Now};
use crate::data::commands::CommandError;
use crate::data::store::access::{Lfu, Tracking};
use crate::data::store::eviction::{Policy, Pool};
use crate::data::store::stream::idempotence::IdempotenceSettings;
use crate::data::store::stream::node::NodeLimits;
use crate::data::store::{Lazy, Limits, SmallBytes};
use crate::server::context::Context;
use crate::server::{Action, Level};

/// Evictions per slice for each step of tenacity. At Redis's default of 10, a slice takes about 0.5 ms.
const KEYS_PER_STEP: usize = 20;
/// Tenacity 0 means the shortest slice, not that eviction is off.
const SLICE_KEYS_MIN: usize = 16;

/// Reads the number of bytes the process has allocated.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Meter {
    pub used: fn() -> u64,
    /// Peak usage since the previous call.
    pub peak: fn() -> u64,
}

/// A purge involves all threads, so it is not worth running for less than this.
const PURGE_BYTES_MIN: u64 = 4 << 20;

#[derive(Debug, Default)]
pub(crate) struct Eviction {
    pool: Pool,
    meter: Option<Meter>,
    pub startup_bytes: u64,
    pub peak_bytes: u64,
    /// Peak usage since the last purge.
    high_bytes: u64,
    /// Total memory of the machine.
    pub machine_bytes: u64,
    /// Usage exceeds the limit and no key can be evicted.
    is_out_of_memory: bool,
    /// Eviction continues after this slice.
    is_running: bool,
    pub evicted_keys: u64,
    oom_logged: bool,
    /// When usage last rose above the limit; `None` while it is within the limit.
    exceeded_since: Option<Instant>,
    /// Total time above the limit in earlier periods.
    exceeded_before: Duration,
}

impl Eviction {
    pub(crate) fn reset_stats(&mut self) {
        self.evicted_keys = 0;
        self.exceeded_since = None;
        self.exceeded_before = Duration::ZERO;
    }

    /// Updates the time spent above the limit. Called after each slice.
    fn update_exceeded_time(&mut self, now: Instant) {
        if self.is_running || self.is_out_of_memory {
            self.exceeded_since.get_or_insert(now);
        } else if let Some(since) = self.exceeded_since.take() {
            self.exceeded_before += now.since(since);
        }
    }

    /// Time spent above the limit: in the current period, and in total.
    pub(crate) fn exceeded(&self, now: Instant) -> [Duration; 2] {
        let current = self.exceeded_since.map_or(Duration::ZERO, |since| now.since(since));
        [current, self.exceeded_before + current]
    }
}

pub(crate) fn policy_of(config: &MemoryConfig) -> Policy {
    match config.policy {
        "volatile-lru" | "volatile-lrm" => Policy::VolatileLru,
        "volatile-lfu" => Policy::VolatileLfu,
        "volatile-random" => Policy::VolatileRandom,
        "volatile-ttl" => Policy::VolatileTtl,
        "allkeys-lru" | "allkeys-lrm" => Policy::AllKeysLru,
        "allkeys-lfu" => Policy::AllKeysLfu,
        "allkeys-random" => Policy::AllKeysRandom,
        _ => Policy::NoEviction,
    }
}

/// Maximum number of keys evicted per slice.
pub(crate) fn slice_keys(tenacity: u32) -> usize {
    match tenacity {
        0 => SLICE_KEYS_MIN,
        1..=10 => KEYS_PER_STEP * tenacity as usize,
        11..=99 => (KEYS_PER_STEP as f64 * 10.0 * 1.15f64.powi(tenacity as i32 - 10)) as usize,
        _ => usize::MAX,
    }
}

/// Why an eviction slice ended.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum SliceEnd {
    /// Usage is within the limit, or this server may not evict now.
    Done,
    Unfinished,
    NoVictim,
}

impl Memory {
    /// Sets the allocation meter and the machine's total memory. Called once at startup.
    pub(crate) fn set_meter(&mut self, meter: Meter, machine_bytes: u64) {
        self.eviction.meter = Some(meter);
        self.eviction.startup_bytes = (meter.used)();
        self.eviction.machine_bytes = machine_bytes;
    }

    /// Allocated bytes, or the resident size if there is no meter.
    pub(crate) fn used_bytes(&self, cx: &Context) -> u64 {
        self.eviction.meter.map_or(cx.metrics.stats.resident_bytes, |meter| (meter.used)())
    }

    /// Brings the peaks up to date, and returns the current usage.
    pub(crate) fn sample_peak(&mut self, cx: &Context) -> u64 {
        let used = self.used_bytes(cx);
        // Usage may have risen and fallen between two samples.
        let peak = self.eviction.meter.map_or(used, |meter| (meter.peak)().max(used));
        self.eviction.peak_bytes = self.eviction.peak_bytes.max(peak);
        self.eviction.high_bytes = self.eviction.high_bytes.max(peak);
        used
    }

    pub(crate) fn note_peak(&mut self, cx: &mut Context) {
        let used = self.sample_peak(cx);
        let high = self.eviction.high_bytes;
        // Small values are freed by the threads that held them, and the allocator keeps their pages until a
        // purge. The cost of a purge grows with the memory still in use, so require a proportional gain.
        let should_purge = high - used >= PURGE_BYTES_MIN.max(used / 8);
        self.eviction.high_bytes = if should_purge { used } else { high };
        if should_purge {
            cx.actions.push(Action::PurgeMemory);
        }
    }

    /// The next key to evict under the configured policy.
    pub(crate) fn choose_victim(&mut self, cx: &mut Context, now: Now) -> Option<(usize, SmallBytes)> {
        let (policy, samples) = (policy_of(&cx.config.memory), cx.config.memory.samples as usize);
        cx.keyspace.choose_victim(policy, samples, now.wall.as_millis(), &mut self.eviction.pool, &mut cx.rng)
    }

    /// Removes a key, and returns the name of the command that propagates the removal.
    pub(crate) fn evict(&mut self, cx: &mut Context, db: usize, key: &[u8]) -> Option<&'static [u8]> {
        let value = cx.keyspace.remove(db, key)?;
        self.eviction.evicted_keys += 1;
        if !cx.config.memory.lazy.eviction {
            return Some(b"DEL");
        }
        cx.keyspace.discard_for_new_data(value);
        Some(b"UNLINK")
    }

    #[inline]
    pub(crate) fn end_slice(&mut self, cx: &mut Context, now: Instant, end: SliceEnd) {
        let is_stuck = end == SliceEnd::NoVictim;
        self.eviction.is_out_of_memory = is_stuck;
        self.eviction.is_running = end == SliceEnd::Unfinished;
        if is_stuck {
            self.log_out_of_memory(cx);
        }
        self.eviction.update_exceeded_time(now);
    }

    #[cold]
    fn log_out_of_memory(&mut self, cx: &mut Context) {
        if !std::mem::replace(&mut self.eviction.oom_logged, true) {
            let text = format!(
                "used memory exceeds maxmemory ({} bytes) and maxmemory-policy {} can evict no key: \
                 commands that need memory are refused; raise maxmemory, choose a policy that evicts, or \
                 delete keys",
                cx.config.memory.max_bytes, cx.config.memory.policy
            );
            cx.log(Level::Warning, text);
        }
    }

    /// The OOM error for commands that need memory, if it applies.
    pub(crate) fn refuse_for_memory(&self) -> Option<CommandError> {
        self.eviction
            .is_out_of_memory
            .then(|| "OOM command not allowed when used memory > 'maxmemory'.".into())
    }

    pub(crate) fn is_out_of_memory(&self, config: &ServerConfig) -> bool {
        config.memory.max_bytes > 0 && self.eviction.is_out_of_memory
    }

    /// Whether another eviction slice is due.
    pub(crate) fn is_evicting(&self) -> bool {
        self.eviction.is_running
    }

    /// Updates the keyspace's copies of the memory settings.
    pub(crate) fn config_changed(&mut self, cx: &mut Context) {
        let config = &cx.config.memory;
        let lfu = Lfu { log_factor: config.lfu_log_factor, decay_minutes: config.lfu_decay_minutes };
        let tracking = if policy_of(config).is_lfu() { Tracking::Frequency(lfu) } else { Tracking::Recency };
        let small = |limit: u64| u32::try_from(limit).unwrap_or(u32::MAX);
        let encodings = &config.encodings;
        cx.keyspace.set_limits(Limits {
            hash_entries: small(encodings.hash_entries),
            hash_bytes: small(encodings.hash_bytes),
            set_ints: small(encodings.set_ints),
            set_entries: small(encodings.set_entries),
            set_bytes: small(encodings.set_bytes),
            zset_entries: small(encodings.zset_entries),
            zset_bytes: small(encodings.zset_bytes),
            list_node: encodings.list_node.clamp(i64::from(i32::MIN), i64::from(i32::MAX)) as i32,
            list_compress_depth: u8::try_from(encodings.list_compress_depth).unwrap_or(u8::MAX),
            stream_node: NodeLimits {
                bytes: usize::try_from(encodings.stream_node_bytes).unwrap_or(usize::MAX),
                entries: usize::try_from(encodings.stream_node_entries).unwrap_or(usize::MAX),
            },
            hll_sparse_bytes: small(encodings.hll_sparse_bytes),
            stream_idempotence: IdempotenceSettings::new(
                encodings.stream_idmp_duration_s,
                encodings.stream_idmp_max_size,
            )
            .unwrap_or(IdempotenceSettings::DEFAULT),
        });
        let lazy = &config.lazy;
        cx.keyspace.lazy = Lazy {
            deleted: lazy.user_del,
            replaced: lazy.server_del,
            expired: lazy.expire,
            flushed: lazy.user_flush,
            resynced: lazy.replica_flush,
        };
        if cx.keyspace.tracking() != tracking {
            cx.keyspace.track(tracking);
        }
        cx.keyspace.saves_key_usage = policy_of(config).is_by_use();
        cx.keyspace.tracks_changes_only = config.is_lrm();
        self.eviction.pool.forget();
        self.eviction.oom_logged = false;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slice_size_grows_with_tenacity() {
        assert_eq!([0, 1, 10].map(slice_keys), [16, 20, 200]);
        assert!(slice_keys(50) > 10_000 && slice_keys(99) > slice_keys(98));
        assert_eq!(slice_keys(100), usize::MAX);
    }

    #[test]
    fn commands_are_refused_only_when_no_key_can_be_evicted() {
        let (mut memory, mut cx) = (Memory::default(), Context::for_test());
        let now = cx.started;
        cx.config.memory.policy = "allkeys-random";
        cx.keyspace.insert(
            0,
            b"key",
            crate::data::store::Value::Str(crate::data::store::Str::new(b"v")),
            None,
        );
        let (db, key) = memory.choose_victim(&mut cx, now).unwrap();
        assert_eq!(memory.evict(&mut cx, db, &key), Some(b"UNLINK".as_slice()));
        memory.end_slice(&mut cx, now.mono, SliceEnd::Unfinished);
        assert!(memory.is_evicting() && memory.refuse_for_memory().is_none());
        assert!(memory.choose_victim(&mut cx, now).is_none());
        memory.end_slice(&mut cx, now.mono, SliceEnd::NoVictim);
        assert!(!memory.is_evicting() && memory.refuse_for_memory().is_some());
    }

    #[test]
    fn time_over_limit_accumulates() {
        let at = |ms| Now::at_millis(ms).mono;
        let mut eviction = Eviction::default();
        for (ms, is_running) in [(10, true), (20, true), (30, false), (40, false), (50, true)] {
            eviction.is_running = is_running;
            eviction.update_exceeded_time(at(ms));
        }
        assert_eq!(eviction.exceeded(at(55)), [5, 25].map(Duration::from_millis));
        eviction.reset_stats();
        assert_eq!(eviction.exceeded(at(60)), [Duration::ZERO; 2]);
    }
}
