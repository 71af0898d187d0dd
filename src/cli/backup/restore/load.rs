//! Writes the backup to the masters, and confirms that the result is complete and replicated.

use super::link::Link;
use super::writer::Writer;
use super::{Job, RestoreReport};
use crate::backup::{Item, Selection};
use crate::cli::Failure;
use crate::cli::backup::dataset::Dataset;
use crate::cli::backup::{now_ms, read};
use crate::cli::cluster::session::Session;
use crate::cli::interrupt::Interrupt;
use crate::model::cluster::{SLOT_COUNT, key_slot};
use std::time::{Duration, Instant};

const KEEP_ALIVE_INTERVAL: Duration = Duration::from_millis(500);
const FREE_POLL: Duration = Duration::from_millis(20);
/// Limits the wait for the old data to be freed, because other clients may keep deleting keys.
const FREE_TIMEOUT: Duration = Duration::from_secs(300);
/// The sentinels are asked again after each WAIT.
const WAIT_TIMEOUT: Duration = Duration::from_millis(500);
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(60);

struct Load<'a> {
    dataset: &'a Dataset,
    interrupt: Interrupt,
    /// One for each shard.
    writers: Vec<Writer>,
    /// Each master's `evicted_keys` before the first key was written.
    evicted_keys: Vec<u64>,
    last_keep_alive: Instant,
    has_changed_data: bool,
}

pub(super) fn run(
    job: &mut Job,
    dataset: &Dataset,
    session: &mut Session,
    report: &mut RestoreReport,
) -> Result<(), Failure> {
    job.input.rewind()?;
    let mut load = Load {
        dataset,
        interrupt: Interrupt::listen()?,
        writers: Vec::new(),
        evicted_keys: Vec::new(),
        last_keep_alive: Instant::now(),
        has_changed_data: false,
    };
    load.restore(job, session, report).map_err(|reason| match load.has_changed_data {
        false => Failure::new(format!("{reason}; nothing was changed")),
        true => Failure::new(format!(
            "{reason}. The restore is INCOMPLETE: {} may hold only a part of the backup. Repeat the restore",
            dataset.name
        )),
    })
}

impl Load<'_> {
    fn restore(
        &mut self,
        job: &mut Job,
        session: &mut Session,
        report: &mut RestoreReport,
    ) -> Result<(), String> {
        for shard in &self.dataset.shards {
            let link = Link::open(&shard.group.master.address, &job.access)?;
            self.writers.push(Writer::new(link, shard.replicas_in_sync().len()));
        }
        if job.replaces_all {
            self.flush()?;
        }
        for writer in &mut self.writers {
            self.evicted_keys.push(writer.link()?.info()?.number("evicted_keys"));
        }
        self.has_changed_data = true;
        report.expired_keys = self.write_keys(job)?;
        if job.replaces_all {
            // Last, so that the keys are there even if a server rejects a library.
            let payload = job.requirements.functions_payload();
            for writer in &mut self.writers {
                writer.link()?.call(&[&b"FUNCTION"[..], b"RESTORE", &payload, b"FLUSH"])?;
            }
        }
        self.confirm_replication(session, report)?;
        self.compare_counts(job.replaces_all, report)
    }

    /// A synchronous flush of a large data set would block the master for long enough to cause a failover.
    fn flush(&mut self) -> Result<(), String> {
        for writer in &mut self.writers {
            let link = writer.link()?;
            // Without a reply, the flush may have happened.
            let changed_before = std::mem::replace(&mut self.has_changed_data, true);
            if let Some(error) = link.exchange(&["FLUSHALL", "ASYNC"])?.error() {
                self.has_changed_data = changed_before;
                return Err(link.describe_refusal("FLUSHALL", error));
            }
        }
        // The old data counts against `maxmemory` until it is freed.
        let began = Instant::now();
        for index in 0..self.writers.len() {
            while began.elapsed() < FREE_TIMEOUT {
                let info = self.writers[index].link()?.info()?;
                if info.number("maxmemory") == 0 || info.number("lazyfree_pending_objects") == 0 {
                    break;
                }
                self.tick()?;
                std::thread::sleep(FREE_POLL);
            }
        }
        Ok(())
    }

    /// Returns the number of expired keys.
    fn write_keys(&mut self, job: &mut Job) -> Result<u64, String> {
        let mut owners = vec![0; SLOT_COUNT];
        for (index, shard) in self.dataset.shards.iter().enumerate() {
            shard.slots.iter().for_each(|slot| owners[usize::from(slot)] = index);
        }
        let (selector, mut expired) = (&job.selector, 0);
        let written = read(&mut job.input, "restoring", &mut |item| {
            let Item::Entry(entry) = item else { return Ok(()) };
            match selector.select(entry, now_ms()) {
                Selection::Unmatched => {}
                Selection::Expired => expired += 1,
                Selection::Restore(mut key) => {
                    self.writers[owners[usize::from(key_slot(&key.name))]].write(&mut key)?;
                }
            }
            self.tick()
        });
        if written.map_err(|error| error.to_string())? != job.contents {
            return Err(format!("{} changed after it was verified", job.input.name));
        }
        Ok(expired)
    }

    fn tick(&mut self) -> Result<(), String> {
        if self.interrupt.is_set() {
            return Err("interrupted".to_owned());
        }
        if self.last_keep_alive.elapsed() >= KEEP_ALIVE_INTERVAL {
            self.last_keep_alive = Instant::now();
            self.writers.iter_mut().try_for_each(Writer::keep_alive)?;
        }
        Ok(())
    }

    /// Waits for every replica that is in sync, because in `available` mode any of them may be promoted. At the
    /// timeout, the sync quorum is enough.
    fn confirm_replication(
        &mut self,
        session: &mut Session,
        report: &mut RestoreReport,
    ) -> Result<(), String> {
        let began = Instant::now();
        let mut current = self.check_unchanged(session)?;
        for index in 0..self.writers.len() {
            report.shards[index].confirmed_by_replicas = Some(loop {
                let shard = &current.shards[index];
                let (name, quorum) = (&shard.group.name, shard.group.sync_quorum);
                let wanted = shard.replicas_in_sync().len().max(quorum);
                let count = self.writers[index].wait(wanted, WAIT_TIMEOUT)?;
                if count >= wanted {
                    break count;
                }
                if began.elapsed() > CONFIRM_TIMEOUT {
                    let shortfall =
                        format!("only {count} of {wanted} replicas of {name} confirmed the restore");
                    if count < quorum {
                        return Err(shortfall);
                    }
                    report.warnings.push(shortfall);
                    break count;
                }
                self.tick()?;
                current = self.check_unchanged(session)?;
            });
        }
        // A stock master accepts writes after a failover, until the sentinels reach it.
        self.check_unchanged(session).map(drop)
    }

    /// Fails if a failover or a slot move may have taken writes away. Returns the current state.
    fn check_unchanged(&self, session: &mut Session) -> Result<Dataset, String> {
        let status = session.status().map_err(|failure| failure.message)?;
        let current = Dataset::find(&status, Some(&self.dataset.name)).map_err(|failure| failure.message)?;
        let moves = |dataset: &Dataset| dataset.cluster.as_ref().map(|cluster| cluster.moves_committed);
        if moves(&current) != moves(self.dataset) || current.shards.len() != self.dataset.shards.len() {
            return Err("the shards or their slots changed".to_owned());
        }
        for (was, is) in self.dataset.shards.iter().zip(&current.shards) {
            let (was, is) = (&was.group, &is.group);
            if is.failover.is_some() || is.epoch != was.epoch || is.master.address != was.master.address {
                return Err(format!("{} had a failover", was.name));
            }
        }
        Ok(current)
    }

    /// Every write was acknowledged, so only eviction and other clients can cause a difference.
    fn compare_counts(&mut self, replaces_all: bool, report: &mut RestoreReport) -> Result<(), String> {
        let shards = self.writers.iter_mut().zip(&self.evicted_keys).zip(&mut report.shards);
        for ((writer, evicted_before), shard) in shards {
            let info = writer.link()?.info()?;
            let (master, found, written) = (&shard.master, info.keys(), writer.keys);
            let evicted = info.number("evicted_keys").saturating_sub(*evicted_before);
            if info.text("role") != "master" {
                return Err(format!("{} had a failover", shard.name));
            } else if evicted > 0 {
                return Err(format!("{master} evicted {evicted} keys; raise its maxmemory"));
            } else if found < written - writer.expiring_keys || (replaces_all && found > written) {
                report.warnings.push(format!(
                    "{master} received {written} keys but has {found}, because clients changed keys meanwhile"
                ));
            }
            (shard.keys, shard.keys_after) = (written, Some(found));
        }
        report.keys = report.shards.iter().map(|shard| shard.keys).sum();
        Ok(())
    }
}
