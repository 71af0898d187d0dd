//! What the archiver's threads share: settings, the memory budget, current errors and stop signals.

use super::Settings;
use super::fleet::{FleetView, Topology};
use super::policy::Applied;
use crate::archive::format::{CLOCK_SKEW_MS, ObjectKind, ObjectName, ShardPath};
use crate::archive::io::store::Recipients;
use crate::archive::policy::Policy;
use crate::archive::record::{Gap, Health, SnapshotBackoff};
use crate::archive::timeline::installation_directory;
use crate::client::data::connection::Access;
use crate::io::net::clock;
use crate::io::process::machine::host_name;
use parking_lot::Mutex;
use slog::{Logger, warn};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Instant;

/// Compressed segments of all shards that may wait for the store.
const QUEUED_BYTES_MAX: usize = 16 << 20;

pub(super) struct Shared {
    pub(super) settings: Settings,
    pub(super) logger: Logger,
    pub(super) own_policy: Policy,
    pub(super) started_at: Instant,
    pub(super) applied: Mutex<Applied>,
    pub(super) view: Mutex<Option<FleetView>>,
    /// The shards to record, or as a standby to poll.
    pub(super) topology: Mutex<Topology>,
    pub(super) is_standby: AtomicBool,
    pub(super) health: Mutex<Vec<Health>>,
    /// Gaps that another archiver may have covered.
    pub(super) unchecked_gaps: Mutex<VecDeque<(ShardPath, Gap)>>,
    /// The newest gap to report, also as a standby.
    pub(super) gap: Mutex<Option<Gap>>,
    pub(super) queued_bytes: AtomicUsize,
    /// Snapshots run one at a time, because each needs upload buffers.
    pub(super) snapshot_lock: Mutex<()>,
    /// Kept from the last time that this archiver was active.
    pub(super) snapshot_backoffs: Mutex<BTreeMap<ShardPath, SnapshotBackoff>>,
    /// The shards that have a new or an expired snapshot.
    pub(super) prune_due: Mutex<BTreeSet<ShardPath>>,
    pub(super) snapshots_stored: AtomicU64,
    /// The time that a sentinel last reported, or 0.
    fleet_time_ms: AtomicU64,
    errors: Mutex<BTreeMap<usize, String>>,
    error_slots: AtomicUsize,
}

impl Shared {
    pub(super) fn new(settings: Settings, writer: u32, logger: Logger) -> Self {
        let own_policy = Policy {
            stored_ms: 0,
            started_ms: clock::now().wall.as_millis(),
            retain_ms: u64::try_from(settings.retain.as_millis()).unwrap_or(u64::MAX),
            writer,
            is_encrypted: !settings.recipients.is_empty(),
            is_deployment: settings.deployment.is_some(),
            host: settings.deployment.clone().unwrap_or_else(host_name),
        };
        let (retain, recipients) = (settings.retain, settings.recipients.clone());
        Shared {
            settings,
            logger,
            own_policy,
            started_at: Instant::now(),
            applied: Mutex::new(Applied { installation: None, retain, recipients, differences: Vec::new() }),
            view: Mutex::default(),
            topology: Mutex::default(),
            is_standby: AtomicBool::new(false),
            health: Mutex::default(),
            unchecked_gaps: Mutex::default(),
            gap: Mutex::default(),
            queued_bytes: AtomicUsize::new(0),
            snapshot_lock: Mutex::default(),
            snapshot_backoffs: Mutex::default(),
            prune_due: Mutex::default(),
            snapshots_stored: AtomicU64::new(0),
            fleet_time_ms: AtomicU64::new(0),
            errors: Mutex::default(),
            error_slots: AtomicUsize::new(0),
        }
    }

    pub(super) fn spawn(self: &Arc<Self>, work: impl FnOnce(&Arc<Self>) + Send + 'static) -> JoinHandle<()> {
        let shared = self.clone();
        thread::spawn(move || work(&shared))
    }

    /// The credentials for a new connection, which may have been rotated since the start.
    pub(super) fn access(&self) -> Arc<Access> {
        (self.settings.reload_access)().unwrap_or_else(|| self.settings.access.clone())
    }

    pub(super) fn note_fleet_time(&self, unix_ms: u64) {
        self.fleet_time_ms.store(unix_ms, Ordering::Relaxed);
    }

    /// Readers order replication streams by this host's clock, so a wrong one can make an old state the latest.
    pub(super) fn check_clock(&self) -> Result<(), &'static str> {
        let fleet_ms = self.fleet_time_ms.load(Ordering::Relaxed);
        if fleet_ms != 0 && fleet_ms.abs_diff(clock::now().wall.as_millis()) > CLOCK_SKEW_MS {
            return Err(
                "the clocks of this archiver and a sentinel differ by over 5 minutes, so a restore may choose \
                        the wrong state; correct them",
            );
        }
        Ok(())
    }

    /// The earlier of this host's time and the sentinels', so that one clock that is ahead expires nothing.
    pub(super) fn retention_time_ms(&self) -> u64 {
        let own_ms = clock::now().wall.as_millis();
        match self.fleet_time_ms.load(Ordering::Relaxed) {
            0 => own_ms,
            fleet_ms => fleet_ms.min(own_ms),
        }
    }

    pub(super) fn is_standby(&self) -> bool {
        self.is_standby.load(Ordering::Relaxed)
    }

    pub(super) fn is_queue_full(&self) -> bool {
        self.queued_bytes.load(Ordering::Relaxed) >= QUEUED_BYTES_MAX
    }

    /// Whether this archiver is active, and knows how the archive is encrypted.
    pub(super) fn may_store(&self, shard: &ShardPath) -> bool {
        !self.is_standby() && self.applied.lock().installation == Some(installation_directory(shard))
    }

    /// They can change at any time, so use one result for both the name and the content of an object.
    pub(super) fn recipients(&self) -> Recipients {
        self.applied.lock().recipients.clone()
    }

    pub(super) fn writer(&self, recipients: &Recipients) -> u32 {
        (u32::from(recipients.fingerprint()) << 16) | (self.own_policy.writer & 0xffff)
    }

    pub(super) fn object_name(
        &self,
        shard: &ShardPath,
        created_ms: u64,
        kind: ObjectKind,
        recipients: &Recipients,
    ) -> ObjectName {
        let is_encrypted = !recipients.is_empty() && !matches!(kind, ObjectKind::Branch(_));
        ObjectName { shard: shard.clone(), created_ms, writer: self.writer(recipients), is_encrypted, kind }
    }

    pub(super) fn error(&self) -> Option<String> {
        self.errors.lock().values().next().cloned()
    }
}

/// The last error of a repeated operation. It is logged once, and reported until the operation succeeds or ends.
pub(super) struct ErrorSlot {
    shared: Arc<Shared>,
    id: usize,
}

impl ErrorSlot {
    pub(super) fn new(shared: &Arc<Shared>) -> Self {
        ErrorSlot { shared: shared.clone(), id: shared.error_slots.fetch_add(1, Ordering::Relaxed) }
    }

    pub(super) fn set(&self, error: String) {
        if self.shared.errors.lock().insert(self.id, error.clone()).as_ref() != Some(&error) {
            warn!(self.shared.logger, "{error}");
        }
    }

    pub(super) fn clear(&self) {
        self.shared.errors.lock().remove(&self.id);
    }

    pub(super) fn check<T>(&self, result: Result<T, impl ToString>) -> Option<T> {
        result.inspect(|_| self.clear()).map_err(|error| self.set(error.to_string())).ok()
    }
}

impl Drop for ErrorSlot {
    fn drop(&mut self) {
        self.clear();
    }
}

/// Asks a thread to end when it is dropped.
pub(super) struct StopOnDrop(Stop);

#[derive(Clone, Default)]
pub(super) struct Stop(Arc<AtomicBool>);

impl StopOnDrop {
    pub(super) fn new() -> (Self, Stop) {
        let stop = Stop::default();
        (StopOnDrop(stop.clone()), stop)
    }
}

impl Drop for StopOnDrop {
    fn drop(&mut self) {
        self.0.0.store(true, Ordering::Relaxed);
    }
}

impl Stop {
    pub(super) fn is_set(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}
