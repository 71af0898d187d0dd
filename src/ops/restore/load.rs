//! Writes a backup to the masters, and confirms that the result is complete and replicated.

use super::Job;
use super::link::Link;
use super::origin::{Origin, Verified};
use super::record::Record;
use super::report::RestoreReport;
use super::writer::Writer;
use crate::base::model::cluster::{SLOT_COUNT, key_slot};
use crate::client::dataset::Dataset;
use crate::client::interrupt::Interrupt;
use crate::client::progress::{self, Progress};
use crate::data::backup::{self, Item, Selection};
use crate::io::net::clock::now_ms;
use std::time::{Duration, Instant};

const KEEP_ALIVE_INTERVAL: Duration = Duration::from_millis(500);
const FREE_POLL: Duration = Duration::from_millis(20);
/// Limits the wait for the old data to be freed, because other clients may keep deleting keys.
const FREE_TIMEOUT: Duration = Duration::from_secs(300);
/// The sentinels are asked again after each WAIT.
const WAIT_TIMEOUT: Duration = Duration::from_millis(500);
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(60);
/// The share of its keys that a master may evict. A full cache evicts some even for its own backup, or for a rollback.
const EVICTED_PERCENT_MAX: u64 = 5;

pub(super) struct Load<'a> {
    job: &'a mut Job,
    dataset: &'a Dataset,
    record: Option<&'a Record>,
    interrupt: Interrupt,
    /// One for each shard.
    writers: Vec<Writer>,
    /// The index of each slot's shard.
    owners: Vec<usize>,
    /// Each master's `evicted_keys` before the first key was written.
    evicted_keys: Vec<u64>,
    last_keep_alive: Instant,
    has_flushed: bool,
}

impl<'a> Load<'a> {
    pub(super) fn open(
        job: &'a mut Job,
        dataset: &'a Dataset,
        record: Option<&'a Record>,
        interrupt: Interrupt,
    ) -> Result<Self, String> {
        let (mut writers, mut owners) = (Vec::new(), vec![0; SLOT_COUNT]);
        for (index, shard) in dataset.shards.iter().enumerate() {
            let link = Link::open(&shard.group.master.address, &job.access)?;
            writers.push(Writer::new(link, shard.replicas_in_sync().len()));
            shard.slots.iter().for_each(|slot| owners[usize::from(slot)] = index);
        }
        let (evicted_keys, last_keep_alive) = (Vec::new(), Instant::now());
        Ok(Load {
            job,
            dataset,
            record,
            interrupt,
            writers,
            owners,
            evicted_keys,
            last_keep_alive,
            has_flushed: false,
        })
    }

    pub(super) fn restore(
        &mut self,
        origin: &Origin,
        verified: &Verified,
        report: &mut RestoreReport,
    ) -> Result<(), String> {
        report.expired_keys = self.write(origin, verified, "restoring")?;
        let confirmed = self.confirm_replication(&mut report.warnings)?;
        for (index, shard) in report.shards.iter_mut().enumerate() {
            let (found, evicted) = self.check_master(index, &mut report.warnings)?;
            let Writer { keys: written, expiring_keys, .. } = self.writers[index];
            // Every write was acknowledged, so only other clients can cause a further difference.
            if found + evicted < written - expiring_keys || (self.job.replaces_all() && found > written) {
                report.warnings.push(format!(
                    "{} received {written} keys but has {found}, because clients changed keys meanwhile",
                    shard.master
                ));
            }
            (shard.keys, shard.keys_after) = (written, Some(found));
            shard.confirmed_by_replicas = Some(confirmed[index]);
        }
        report.keys = report.shards.iter().map(|shard| shard.keys).sum();
        Ok(())
    }

    /// Writes the saved data back.
    pub(super) fn roll_back(&mut self, saved: &Origin, verified: &Verified) -> Result<(), String> {
        self.write(saved, verified, "rolling back")?;
        self.confirm_replication(&mut Vec::new())?;
        let mut warnings = Vec::new();
        (0..self.writers.len()).try_for_each(|index| self.check_master(index, &mut warnings).map(drop))?;
        warnings.iter().for_each(|warning| progress::warn(warning));
        Ok(())
    }

    /// Returns whether any data may have changed.
    pub(super) fn close(self) -> bool {
        self.writers.into_iter().fold(self.has_flushed, |has_changed, writer| has_changed | writer.close())
    }

    /// Writes the selected keys. Returns the number of expired keys.
    fn write(&mut self, origin: &Origin, verified: &Verified, activity: &str) -> Result<u64, String> {
        self.tick()?;
        if self.job.replaces_all() {
            self.flush()?;
        }
        for writer in &mut self.writers {
            self.evicted_keys.push(writer.link()?.info()?.number("evicted_keys"));
        }
        let (selector, mut expired) = (self.job.selector(), 0);
        let contents = backup::read(origin.read(activity)?, &mut |item| {
            let Item::Entry(entry) = item else { return Ok(()) };
            match selector.select(entry, now_ms()) {
                Selection::Restore(key) => self.writer_of(&key.name).write(key)?,
                Selection::Expired => expired += 1,
                Selection::Unmatched => {}
            }
            self.tick()
        });
        if contents.map_err(|error| origin.describe(error))? != verified.contents && !verified.is_selection {
            return Err(format!("{} changed after it was verified", origin.name()));
        }
        if self.job.replaces_all() {
            // Last, so that the keys are there even if a server rejects a library.
            let payload = verified.requirements.functions_payload();
            for writer in &mut self.writers {
                writer.link()?.call(&[&b"FUNCTION"[..], b"RESTORE", &payload, b"FLUSH"])?;
            }
        }
        Ok(expired)
    }

    fn writer_of(&mut self, key: &[u8]) -> &mut Writer {
        &mut self.writers[self.owners[usize::from(key_slot(key))]]
    }

    /// A synchronous flush of a large data set would block the master for long enough to cause a failover.
    fn flush(&mut self) -> Result<(), String> {
        for writer in &mut self.writers {
            let link = writer.link()?;
            // Without a reply, the flush may have happened.
            let flushed_before = std::mem::replace(&mut self.has_flushed, true);
            if let Some(error) = link.exchange(&[crate::data::backup::RESTORE_FLUSH, "ASYNC"])?.error() {
                self.has_flushed = flushed_before;
                return Err(link.describe_refusal("FLUSHALL", error));
            }
        }
        self.wait_for_memory()
    }

    /// Deleted data counts against `maxmemory` until it is freed.
    fn wait_for_memory(&mut self) -> Result<(), String> {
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

    fn tick(&mut self) -> Result<(), String> {
        if self.interrupt.is_set() {
            return Err("interrupted".to_owned());
        }
        self.record.map_or(Ok(()), Record::check_open)?;
        if self.last_keep_alive.elapsed() >= KEEP_ALIVE_INTERVAL {
            self.last_keep_alive = Instant::now();
            self.writers.iter_mut().try_for_each(Writer::keep_alive)?;
        }
        Ok(())
    }

    /// Waits for every replica that is in sync, because in `available` mode any of them may be promoted. At the
    /// timeout, the sync quorum is enough.
    fn confirm_replication(&mut self, warnings: &mut Vec<String>) -> Result<Vec<usize>, String> {
        let (began, mut confirmed) = (Instant::now(), Vec::new());
        let progress = Progress::of_wait("waiting for the replicas");
        let mut current = self.check_unchanged()?;
        for index in 0..self.writers.len() {
            confirmed.push(loop {
                let shard = &current.shards[index];
                let (name, quorum) = (&shard.group.name, shard.confirmations_needed());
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
                    warnings.push(shortfall);
                    break count;
                }
                self.tick()?;
                progress.advance(0);
                current = self.check_unchanged()?;
            });
        }
        // A stock master accepts writes after a failover, until the sentinels reach it.
        self.check_unchanged().map(|_| confirmed)
    }

    /// Fails if a failover or a slot move may have taken writes away. Returns the current state.
    fn check_unchanged(&mut self) -> Result<Dataset, String> {
        let current = self.job.dataset()?;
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

    /// Fails if a shard's master may have lost keys that it acknowledged, except for a few evictions. Returns the numbers
    /// of its keys and of evicted keys.
    fn check_master(&mut self, index: usize, warnings: &mut Vec<String>) -> Result<(u64, u64), String> {
        let (group, info) = (&self.dataset.shards[index].group, self.writers[index].link()?.info()?);
        if !info.replication().is_master {
            return Err(format!("{} had a failover", group.name));
        }
        let (keys, evicted) =
            (info.keys(), info.number("evicted_keys").saturating_sub(self.evicted_keys[index]));
        if evicted > 0 {
            let master = &group.master.address;
            if evicted * 100 > keys * EVICTED_PERCENT_MAX || self.writers[index].may_have_partial_value {
                return Err(format!("{master} evicted {evicted} keys; raise its maxmemory"));
            }
            warnings.push(format!(
                "{master} is at its maxmemory and evicted {evicted} keys, which may include restored ones"
            ));
        }
        Ok((keys, evicted))
    }
}
