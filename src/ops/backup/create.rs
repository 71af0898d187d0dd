//! Takes a backup: chooses the servers, fetches their snapshots, and repeats after a failover or a slot move.

use super::files::{Output, TemporaryOptions};
use super::report::BackupReport;
use super::source::{Problem, Source};
use super::{BackupOptions, shared};
use crate::base::model::Address;
use crate::base::model::cluster::SlotSet;
use crate::base::model::restore::RestorePhase;
use crate::base::model::status::GroupStatus;
use crate::base::model::upgrade::BACKUP_LEVEL;
use crate::base::stdx::text::one_line;
use crate::client::Failure;
use crate::client::data::connection::{Access, Connection, in_parallel};
use crate::client::data::snapshot_stream::is_sending_snapshot;
use crate::client::dataset::{Dataset, Shard};
use crate::client::fleet::FleetClient;
use crate::client::interrupt::Interrupt;
use crate::client::progress::{self, Progress};
use crate::data::backup::{self, Contents, Manifest, SharedRecord, Snapshot};
use crate::io::net::clock::now_ms;
use std::fs::File;
use std::io::{BufWriter, Seek};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// Transient problems are retried for this long after the first one, which covers a failover.
const RETRY_PERIOD: Duration = Duration::from_secs(30);
const RETRY_DELAY: Duration = Duration::from_millis(250);
/// Shards are fetched together, so that their snapshots are close in time. Each needs a thread.
const PARALLEL_SHARDS_MAX: usize = 64;

struct Backup<'a> {
    from: &'a [Address],
    access: Arc<Access>,
    interrupt: Interrupt,
    output: Output,
    temporary: TemporaryOptions,
    /// The number of failed attempts.
    failures: usize,
    /// Whether to include the shared users and settings.
    includes_shared: bool,
    /// Those of the last attempt.
    shared: Option<SharedRecord>,
    /// Why the last attempt could not read them.
    shared_error: Option<String>,
}

pub(crate) fn run(options: &BackupOptions, path: &Path) -> Result<(), Failure> {
    // A signal must not leave the temporary file behind.
    let interrupt = Interrupt::listen()?;
    let output = Output::create(path, options.force)?;
    let access = options.access.load(&options.sentinel)?;
    let mut session = FleetClient::open(&options.sentinel, None, interrupt.clone())?;
    let mut backup = Backup {
        from: &options.from,
        access,
        interrupt,
        output,
        temporary: options.temporary.clone(),
        failures: 0,
        includes_shared: true,
        shared: None,
        shared_error: None,
    };
    let (dataset, contents, sources) = backup.take(&mut session, options.name.as_deref())?;
    let mut report = BackupReport::new(path, &contents, backup.shared.as_ref(), &sources);
    for shard in &dataset.shards {
        if let Some(source) = sources.iter().find(|source| is_member(shard, source)) {
            report.warnings.extend(source_warning(shard, source, options.from.contains(source)));
        }
        if shard.group.is_too_old_for_restore() {
            report.warnings.push(format!(
                "{} has a server older than Redis 7.0, so `vedette restore` cannot restore this backup into it; \
                 upgrade its servers",
                shard.group.name
            ));
        }
    }
    if let Some(reason) = &backup.shared_error {
        report.warnings.push(format!("the backup lacks the shared users and settings: {reason}"));
    }
    if let Some(restore) = dataset.restore().filter(|it| it.phase == RestorePhase::Incomplete) {
        let source = one_line(&restore.source);
        report
            .warnings
            .push(format!("the restore from {source} is incomplete, so this backup may hold partial data"));
    }
    let headline = format!("Backed up {} to {}", dataset.name, backup.output.name);
    let is_standard_output = backup.output.is_standard_output();
    backup.output.commit()?;
    if let Err(failure) = record(&mut session, &dataset.name) {
        report.warnings.push(format!("`vedette status` will not show this backup: {}", failure.message));
    }
    let text = report.render(&headline, options.json)?;
    if !(is_standard_output && options.json) {
        report.warnings.iter().for_each(|warning| progress::warn(warning));
    }
    if is_standard_output {
        progress::note(text.trim_end());
        return Ok(());
    }
    crate::client::print(text)
}

/// Tells the sentinels, which show the age of the last backup.
fn record(session: &mut FleetClient, name: &str) -> Result<(), Failure> {
    if session.status_once()?.feature_level < BACKUP_LEVEL {
        return Ok(());
    }
    session.request(&["SENTINEL", "BACKED-UP", name])
}

/// What the operator should know about the server that sent a snapshot. `is_named`: `--from` chose it.
fn source_warning(shard: &Shard, source: &Address, is_named: bool) -> Option<String> {
    let group = &shard.group;
    if let Some(obstacle) = group.copy_obstacle(source) {
        return Some(format!(
            "the snapshot of {} is from {source}, which {}",
            group.name,
            one_line(obstacle)
        ));
    }
    let reason =
        if group.replicas.is_empty() { "no replica" } else { "no replica whose data can be trusted" };
    (*source == group.master.address && !is_named)
        .then(|| format!("{} has {reason}, so its master sent the snapshot", group.name))
}

/// Backs up only the data of a group or cluster, without a report.
pub(crate) fn save(
    session: &mut FleetClient,
    name: &str,
    access: &Arc<Access>,
    output: Output,
    interrupt: &Interrupt,
) -> Result<(), Failure> {
    let (access, interrupt, temporary) = (access.clone(), interrupt.clone(), TemporaryOptions::default());
    let mut backup = Backup {
        from: &[],
        access,
        interrupt,
        output,
        temporary,
        failures: 0,
        includes_shared: false,
        shared: None,
        shared_error: None,
    };
    backup.take(session, Some(name))?;
    backup.output.commit()
}

/// Writes all the data of one replica to a new RDB file.
pub(crate) fn save_replica(
    group: GroupStatus,
    replica: &Address,
    access: &Arc<Access>,
    path: &Path,
    interrupt: &Interrupt,
) -> Result<(), String> {
    let mut output = Output::create(path, false).map_err(|failure| failure.message)?;
    let saved =
        Source::open(&Shard { group, slots: SlotSet::all() }, replica, access).and_then(|mut source| {
            let progress = Progress::of_keys("saving", source.keys);
            source.fetch(None, &mut output, || progress.advance(1), &|| interrupt.is_set())
        });
    match saved {
        Ok(_) => output.commit().map_err(|failure| failure.message),
        Err(Problem::Transient(reason) | Problem::Permanent(reason)) => Err(reason),
        Err(Problem::Cancelled) => Err("interrupted".to_owned()),
    }
}

/// A restore between two snapshots would leave old data in one and restored data in the other.
fn check_not_restored(session: &mut FleetClient, before: &Dataset) -> Result<(), String> {
    let after = session.status().and_then(|status| Dataset::find(&status, Some(&before.name)));
    match after.map_err(|failure| failure.message)?.restore() {
        Some(restore) if restore.phase != RestorePhase::Staging && Some(restore) != before.restore() => {
            Err("a restore ran during the backup".to_owned())
        }
        _ => Ok(()),
    }
}

fn is_member(shard: &Shard, address: &Address) -> bool {
    shard.group.master.address == *address || shard.group.replicas.iter().any(|it| it.address == *address)
}

fn check_from(dataset: &Dataset, from: &[Address]) -> Result<(), Failure> {
    if let Some(address) = from.iter().find(|from| !dataset.shards.iter().any(|shard| is_member(shard, from)))
    {
        let servers = dataset.shards.iter().flat_map(|shard| shard.group.servers());
        let (name, known) =
            (&dataset.name, Vec::from_iter(servers.map(|it| it.address.to_string())).join(", "));
        return Err(Failure::usage(format!("{address} is not a server of {name}; name one of: {known}")));
    }
    match dataset.shards.iter().find(|shard| from.iter().filter(|from| is_member(shard, from)).count() > 1) {
        Some(shard) => Err(Failure::usage(format!("--from names several servers of {}", shard.group.name))),
        None => Ok(()),
    }
}

impl Backup<'_> {
    /// Repeats the attempt after transient problems.
    fn take(
        &mut self,
        session: &mut FleetClient,
        name: Option<&str>,
    ) -> Result<(Dataset, Contents, Vec<Address>), Failure> {
        let (mut first_failure, mut last_reason) = (None, String::new());
        loop {
            let dataset = Dataset::find(&session.status()?, name)?;
            check_from(&dataset, self.from)?;
            let reason = match self.attempt(session, &dataset) {
                Ok((contents, sources)) => return Ok((dataset, contents, sources)),
                Err(Problem::Transient(reason)) => reason,
                Err(Problem::Permanent(reason)) => {
                    return Err(Failure::new(format!("{reason}; no backup was made")));
                }
                Err(Problem::Cancelled) => return Err(Failure::new("interrupted; no backup was made")),
            };
            if !self.output.reset() {
                return Err(Failure::new(format!(
                    "{reason}; the output is incomplete, so repeat the backup"
                )));
            }
            if first_failure.get_or_insert_with(Instant::now).elapsed() > RETRY_PERIOD {
                return Err(Failure::new(format!("{reason}; no backup was made")));
            }
            if reason != last_reason {
                progress::note(&format!("retrying: {reason}"));
            }
            (last_reason, self.failures) = (reason, self.failures + 1);
            std::thread::sleep(RETRY_DELAY);
        }
    }

    /// Returns what was written, and the servers that sent it.
    fn attempt(
        &mut self,
        session: &mut FleetClient,
        dataset: &Dataset,
    ) -> Result<(Contents, Vec<Address>), Problem> {
        if self.interrupt.is_set() {
            return Err(Problem::Cancelled);
        }
        if dataset
            .restore()
            .is_some_and(|it| matches!(it.phase, RestorePhase::Switching | RestorePhase::Writing))
        {
            return Err(Problem::Transient("a restore is replacing the data".to_owned()));
        }
        let created_ms = now_ms();
        let mut sources = self.open_sources(dataset)?;
        if self.includes_shared {
            (self.shared, self.shared_error) = match shared::read(session, dataset, &self.access) {
                Ok(record) => (Some(record).filter(|record| !record.is_empty()), None),
                // After a failover, the next attempt asks the new master.
                Err(reason) if self.failures == 0 => return Err(Problem::Transient(reason)),
                // A backup without users is better than none.
                Err(reason) => (None, Some(reason)),
            };
        }
        if let Some((_, first)) = sources.first_mut() {
            first.shared.clone_from(&self.shared);
        }
        let addresses = sources.iter().map(|(_, source)| source.address.clone()).collect();
        let progress = Progress::of_keys("backing up", sources.iter().map(|(_, source)| source.keys).sum());
        if let (None, [(_, source)]) = (&dataset.cluster, sources.as_mut_slice()) {
            let interrupt = &self.interrupt;
            let snapshot =
                source.fetch(None, &mut self.output, || progress.advance(1), &|| interrupt.is_set())?;
            return Ok((Contents { manifest: None, snapshots: vec![snapshot] }, addresses));
        }
        let mut fetched = Vec::new();
        for sources in sources.chunks_mut(PARALLEL_SHARDS_MAX) {
            fetched.extend(self.fetch_together(sources, &progress)?);
        }
        drop(progress);
        check_not_restored(session, dataset).map_err(Problem::Transient)?;
        let (snapshots, files): (Vec<Snapshot>, Vec<File>) = fetched.into_iter().unzip();
        let mut manifest = Manifest::new(&dataset.name, created_ms);
        for ((shard, _), snapshot) in sources.iter().zip(&snapshots) {
            manifest.add_shard(&shard.group.name, &shard.slots, snapshot);
        }
        let progress = Progress::of_bytes("writing", Some(snapshots.iter().map(|it| it.bytes).sum()));
        // Each file is closed once it is copied, which frees its disk space.
        let files = files.into_iter().map(|file| progress.track(file));
        backup::write_archive(&mut BufWriter::new(&mut self.output), &manifest, files)
            .map_err(|error| Problem::Permanent(format!("cannot write the backup: {error}")))?;
        Ok((Contents { manifest: Some(manifest), snapshots }, addresses))
    }

    /// Returns a source for each shard that has slots. All their masters have the same slot map as the sentinel.
    fn open_sources<'a>(&self, dataset: &'a Dataset) -> Result<Vec<(&'a Shard, Source)>, Problem> {
        let moves =
            || dataset.cluster.iter().flat_map(|cluster| &cluster.moves).filter(|it| it.state.is_open());
        let mut sources = Vec::new();
        for shard in &dataset.shards {
            // The target of a move may already own slots that this sentinel does not know about.
            let has_slots = !shard.slots.is_empty();
            if !has_slots && !moves().any(|it| it.target == shard.group.name) {
                continue;
            }
            shard.check_serving().map_err(Problem::Transient)?;
            let address = if has_slots { self.choose(shard)? } else { &shard.group.master.address };
            let source = Source::open(shard, address, &self.access)?;
            if let (Some(cluster), Some(version)) = (&dataset.cluster, source.map_version)
                && cluster.revision != version.revision
            {
                return Err(Problem::Transient("the slot map is changing".to_owned()));
            }
            if has_slots {
                sources.push((shard, source));
            }
        }
        Ok(sources)
    }

    /// Prefers a replica that is not sending a snapshot, and takes the master if every replica's data is in doubt. Each
    /// attempt starts at the next replica, in case the previous one caused the failure.
    fn choose<'a>(&'a self, shard: &'a Shard) -> Result<&'a Address, Problem> {
        let (group, mut replicas) = (&shard.group, shard.replicas_in_sync());
        match self.from.iter().find(|from| is_member(shard, from)) {
            Some(address) => Ok(address),
            None if group.replicas.is_empty() => Ok(&group.master.address),
            None if replicas.is_empty() => Err(Problem::Transient(format!(
                "no replica of {} is in sync (--from {} uses its master)",
                group.name, group.master.address
            ))),
            None => {
                replicas.retain(|replica| group.copy_obstacle(&replica.address).is_none());
                if replicas.is_empty() {
                    return Ok(&group.master.address);
                }
                let first = self.failures % replicas.len();
                replicas.rotate_left(first);
                let free = replicas.iter().position(|replica| self.is_free(&replica.address));
                Ok(&replicas[free.unwrap_or(0)].address)
            }
        }
    }

    fn is_free(&self, address: &Address) -> bool {
        Connection::new(address, &self.access).info().is_ok_and(|info| !is_sending_snapshot(&info))
    }

    /// A tar header holds the size of its file, so each snapshot first goes to a temporary file.
    fn fetch_together(
        &self,
        sources: &mut [(&Shard, Source)],
        progress: &Progress,
    ) -> Result<Vec<(Snapshot, File)>, Problem> {
        let has_failed = AtomicBool::new(false);
        let is_cancelled = || has_failed.load(Ordering::Relaxed) || self.interrupt.is_set();
        let fetch = |shard: &Shard, source: &mut Source| -> Result<(Snapshot, File), Problem> {
            let mut file = self.output.create_spool(&self.temporary).map_err(Problem::Permanent)?;
            let snapshot =
                source.fetch(Some(&shard.slots), &mut file, || progress.advance(1), &is_cancelled)?;
            file.rewind()
                .map_err(|error| Problem::Permanent(format!("cannot read a temporary file: {error}")))?;
            Ok((snapshot, file))
        };
        let mut results = in_parallel(sources.iter_mut(), |(shard, source)| {
            fetch(shard, source).inspect_err(|_| has_failed.store(true, Ordering::Relaxed))
        });
        // Report the cause, not the cancellations that it led to. The sort is stable, so shards keep their order.
        results.sort_by_key(|result| matches!(result, Err(Problem::Cancelled)));
        results.into_iter().collect()
    }
}
