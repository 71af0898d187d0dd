//! The archiver process. It asks the sentinels for the shards, records each on its own thread, and reports its health.
//!
//! Every server, the sentinels and the store are used from separate threads, so none of them can block another.

mod fleet;
mod gap_check;
mod link;
mod policy;
mod poll;
mod presence;
mod retention;
mod shard;
mod shared;
mod shared_records;
mod snapshot;
mod upload;

use super::store::{Recipients, Store};
use crate::archive::format::ShardPath;
use crate::client::data::connection::Access;
use crate::io::net::clock;
use crate::io::process::panics::abort_on_panic;
use crate::io::process::systemd::Notifier;
use fleet::Topology;
pub(crate) use fleet::{Sentinels, destination};
use shard::ShardHandle;
use shared::{Shared, StopOnDrop};
use slog::{Logger, info, warn};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

const TICK: Duration = Duration::from_millis(50);
const FLUSH_WAIT_MAX: Duration = Duration::from_secs(10);
const LAST_REPORT_WAIT_MAX: Duration = Duration::from_secs(1);

pub(crate) struct Settings {
    /// The group or cluster.
    pub(crate) name: String,
    pub(crate) store: Store,
    /// The keys and the retention time that this archiver proposes. `Shared::applied` has those of the archive.
    pub(crate) recipients: Recipients,
    pub(crate) retain: Duration,
    pub(crate) deployment: Option<String>,
    /// A warning about the options, for the log and the status.
    pub(crate) warning: Option<String>,
    pub(crate) access: Arc<Access>,
    /// Reads the password and certificate files again.
    pub(crate) reload_access: Box<dyn Fn() -> Option<Arc<Access>> + Send + Sync>,
    pub(crate) snapshot_every: Duration,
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
    if let Some(warning) = &settings.warning {
        warn!(logger, "{warning}");
    }
    let mut notifier = Notifier::from_environment();
    notifier.ready(&activity);
    let random = getrandom::u32().map_err(|error| format!("cannot get random numbers: {error}"))?;
    let writer = (u32::from(settings.recipients.fingerprint()) << 16) | (random & 0xffff);
    let shared = Arc::new(Shared::new(settings, writer, logger.clone()));
    let (running, stop) = StopOnDrop::new();
    let reporter = shared.spawn(move |shared| fleet::run(shared, sentinels, &stop));
    shared.spawn(policy::run);
    shared.spawn(retention::run);

    let mut shards = Shards::default();
    while !must_stop() {
        let topology = shared.topology.lock().clone();
        shards.update(&shared, topology);
        notifier.heartbeat(clock::mono());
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
    gap_check::report_unchecked(&shared);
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
    may_record: bool,
}

impl Shards {
    fn update(&mut self, shared: &Arc<Shared>, topology: Topology) {
        let may_record = !shared.is_standby() && shared.applied.lock().installation.is_some();
        let must_stop = std::mem::replace(&mut self.may_record, may_record) && !may_record;
        let removed = self.running.extract_if(.., |path, _| must_stop || !topology.contains_key(path));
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
