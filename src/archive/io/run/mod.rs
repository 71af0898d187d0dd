//! The archiver process. It asks the sentinels for the shards, records each on its own thread, and reports its health.
//!
//! Every server, the sentinels and the store are used from separate threads, so none of them can block another.

mod fleet;
mod link;
mod poll;
mod presence;
mod shard;
mod shared;
mod shared_records;
mod snapshot;
mod upload;

use super::prune;
use super::store::{Recipients, Store};
use crate::archive::format::ShardPath;
use crate::archive::timeline::installation_directory;
use crate::client::data::connection::Access;
use crate::io::net::clock;
use crate::io::process::panics::abort_on_panic;
use crate::io::process::systemd::Notifier;
use fleet::Topology;
pub(crate) use fleet::{Sentinels, destination};
use shard::ShardHandle;
use shared::{ErrorSlot, Shared, StopOnDrop};
use slog::{Logger, info, warn};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

const TICK: Duration = Duration::from_millis(50);
const FLUSH_WAIT_MAX: Duration = Duration::from_secs(10);
const LAST_REPORT_WAIT_MAX: Duration = Duration::from_secs(1);
/// Objects expire with their snapshot, so each new snapshot prunes its shard. This covers removed and failing shards.
const PRUNE_INTERVAL: Duration = Duration::from_secs(24 * 3600);
const PRUNE_RETRY_DELAY_MIN: Duration = Duration::from_secs(5);
const PRUNE_RETRY_DELAY_MAX: Duration = Duration::from_secs(3600);

pub(crate) struct Settings {
    /// The group or cluster.
    pub(crate) name: String,
    pub(crate) store: Store,
    pub(crate) recipients: Recipients,
    pub(crate) access: Arc<Access>,
    /// Reads the password and certificate files again.
    pub(crate) reload_access: Box<dyn Fn() -> Option<Arc<Access>> + Send + Sync>,
    pub(crate) snapshot_every: Duration,
    pub(crate) retain: Duration,
    pub(crate) upload_every: Option<Duration>,
}

/// Runs until `must_stop`. Fails if the last writes could not be stored then.
pub(crate) fn run(
    settings: Settings,
    sentinels: impl Sentinels,
    logger: &Logger,
    must_stop: impl Fn() -> bool,
) -> Result<(), String> {
    abort_on_panic(logger);
    let activity = format!("archiving {} to {}", settings.name, settings.store.location());
    info!(logger, "{activity}");
    let mut notifier = Notifier::from_environment();
    notifier.ready(&activity);
    let random = getrandom::u32().map_err(|error| format!("cannot get random numbers: {error}"))?;
    let writer = (u32::from(settings.recipients.fingerprint()) << 16) | (random & 0xffff);
    let shared = Arc::new(Shared::new(settings, writer, logger.clone()));
    let (running, stop) = StopOnDrop::new();
    let reporter = shared.spawn(move |shared| fleet::run(shared, sentinels, &stop));
    shared.spawn(apply_retention);

    let mut shards = Shards::default();
    while !must_stop() {
        let topology = shared.topology.lock().clone();
        shards.update(&shared, topology);
        notifier.beat(clock::mono());
        thread::sleep(TICK);
    }
    notifier.stopping();
    if !shared.is_standby() && shared.health.lock().iter().any(|shard| shard.stored_until.is_none()) {
        let (name, url) = (&shared.settings.name, destination(shared.settings.store.location()));
        warn!(
            logger,
            "nothing restorable was stored; if this archive is not wanted, run `vedette archive forget {name} --to {url}`"
        );
    }
    shards.update(&shared, Topology::new());
    wait_for(&shards.stopping, FLUSH_WAIT_MAX);
    drop(running);
    wait_for(&[reporter], LAST_REPORT_WAIT_MAX);
    if shared.queued_bytes.load(Ordering::Relaxed) > 0 {
        return Err(format!(
            "the last writes are not in {}; the next archiver fetches them if a backlog still has them",
            shared.settings.store.location()
        ));
    }
    info!(logger, "stopped");
    Ok(())
}

#[derive(Default)]
struct Shards {
    running: BTreeMap<ShardPath, ShardHandle>,
    /// Threads that store their last segments.
    stopping: Vec<JoinHandle<()>>,
    is_standby: bool,
}

impl Shards {
    fn update(&mut self, shared: &Arc<Shared>, topology: Topology) {
        let was_standby = std::mem::replace(&mut self.is_standby, shared.is_standby());
        let became_standby = self.is_standby && !was_standby;
        let removed = self.running.extract_if(.., |path, _| became_standby || !topology.contains_key(path));
        self.stopping.extend(removed.map(|(_, shard)| shard.stop()));
        self.stopping.retain(|thread| !thread.is_finished());
        let count = topology.len();
        for path in topology.into_keys() {
            self.running.entry(path.clone()).or_insert_with(|| ShardHandle::start(shared, path, count));
        }
        *shared.health.lock() = self.running.values().map(ShardHandle::health).collect();
    }
}

fn wait_for(threads: &[JoinHandle<()>], limit: Duration) {
    let began = Instant::now();
    while began.elapsed() < limit && !threads.iter().all(JoinHandle::is_finished) {
        thread::sleep(TICK / 5);
    }
}

fn apply_retention(shared: &Arc<Shared>) {
    let Settings { store, retain, .. } = &shared.settings;
    let errors = ErrorSlot::new(shared);
    let interval = PRUNE_INTERVAL.min(*retain);
    // On a full disk, no new snapshot starts the first pass.
    let first_deadline = Instant::now() + interval;
    // The first pass is complete too, in case the archiver restarts more often than the interval.
    let (mut next_complete, mut not_before, mut retry_delay) = (None, Instant::now(), Duration::ZERO);
    loop {
        thread::sleep(Duration::from_secs(1));
        let Some(path) = shared.topology.lock().keys().next().filter(|_| !shared.is_standby()).cloned()
        else {
            errors.clear();
            continue;
        };
        let began = Instant::now();
        let has_due = !shared.prune_due.lock().is_empty();
        if began < not_before || !(has_due || began >= next_complete.unwrap_or(first_deadline)) {
            continue;
        }
        let due = std::mem::take(&mut *shared.prune_due.lock());
        let is_complete = next_complete.is_none_or(|at| began >= at);
        let shards = match is_complete {
            true => prune::shards(store, &path),
            false => Ok(due.iter().map(ShardPath::to_string).collect()),
        };
        let result = shards.and_then(|shards| {
            let now_ms = shared.retention_time_ms();
            let mut pruned = prune::prune(store, &shards, *retain, now_ms)?;
            let cutoff_ms = now_ms.saturating_sub(u64::try_from(retain.as_millis()).unwrap_or(u64::MAX));
            prune::prune_shared_records(store, &installation_directory(&path), cutoff_ms, &mut pruned)?;
            Ok(pruned)
        });
        let Some(pruned) =
            errors.check(result.map_err(|error| format!("cannot delete old objects: {error}")))
        else {
            // Each attempt lists the archive, and a bucket may refuse deletions for days.
            retry_delay = (retry_delay * 2).clamp(PRUNE_RETRY_DELAY_MIN, PRUNE_RETRY_DELAY_MAX);
            not_before = Instant::now() + retry_delay;
            shared.prune_due.lock().extend(due);
            continue;
        };
        retry_delay = Duration::ZERO;
        if is_complete {
            next_complete = Some(began + interval);
        }
        if pruned.objects > 0 {
            info!(shared.logger, "deleted {} old objects with {} bytes", pruned.objects, pruned.bytes);
        }
    }
}
