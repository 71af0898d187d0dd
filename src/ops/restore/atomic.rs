//! The atomic restore: stages the backup on the servers, and asks the sentinels to switch all shards to it.
//!
//! Nothing changes before the commit, and the command only watches after it. docs/internals/proxy-and-archive.md#the-all-or-nothing-restore has the
//! protocol.

use super::origin::{Origin, Verified};
use super::record::Record;
use super::report::RestoreReport;
use super::upload::{Upload, data_command};
use super::{Job, check, shared, unchanged};
use crate::base::model::restore::RestorePhase;
use crate::client::Failure;
use crate::client::data::connection::{Connection, NodeInfo};
use crate::client::dataset::{Dataset, Shard};
use crate::client::fleet::Sent;
use crate::client::interrupt::Interrupt;
use crate::client::progress::{self, Progress};
use crate::data::backup::{self, Requirements};
use crate::io::net::clock::now_ms;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

const POLL: Duration = Duration::from_millis(20);
const QUEUED_CHUNKS_MAX: usize = 8;
/// Below the lowest idle `timeout` of a server.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_millis(500);
/// Covers a failover.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(45);
/// How long to watch a switch that makes no progress.
const STALL_TIMEOUT: Duration = Duration::from_secs(300);
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(10);

struct Restore<'a> {
    job: &'a mut Job,
    record: Record,
    interrupt: Interrupt,
}

pub(super) fn run(job: &mut Job, origin: &Origin) -> Result<RestoreReport, Failure> {
    check::run(job, &Requirements::default()).map_err(unchanged)?;
    let interrupt = Interrupt::listen()?;
    let record = Record::begin(job, origin.name(), None).map_err(unchanged)?;
    let mut restore = Restore { job, record, interrupt };
    let mut report = restore.stage(origin).map_err(|reason| {
        // If this fails, the sentinels abort the restore when the renewals stop.
        let _ = restore.abort(&reason);
        shared::give_up(restore.job, reason)
    })?;
    restore.commit()?;
    restore.wait_for_switch()?;
    restore.count_results(&mut report);
    Ok(report)
}

impl Restore<'_> {
    /// Does everything that precedes the commit.
    fn stage(&mut self, origin: &Origin) -> Result<RestoreReport, String> {
        shared::before_data(self.job)?;
        // Slots may have moved until the restore began.
        let target = check::run(self.job, &Requirements::default())?;
        let mut uploads = Vec::new();
        for shard in &target.dataset.shards {
            uploads.push(Upload::begin(shard, self.record.id(), &self.job.access)?);
        }
        let verified = self.send(origin, &target.dataset, &mut uploads)?;
        let report = RestoreReport::new(self.job, &verified, &target)?;
        uploads.iter_mut().try_for_each(Upload::finish)?;
        let progress = Progress::of_wait("waiting for the servers to verify the data");
        while !poll(&mut uploads)? {
            self.check_running()?;
            progress.advance(0);
            std::thread::sleep(POLL);
        }
        self.job.show_plan(&report);
        self.check_running()?;
        shared::before_commit(self.job, &Vec::from_iter(uploads.iter().map(Upload::memory_bytes)))?;
        Ok(report)
    }

    /// Another thread reads, so that a stalled pipe hides neither a signal nor a server's refusal.
    fn send(&self, origin: &Origin, dataset: &Dataset, uploads: &mut [Upload]) -> Result<Verified, String> {
        let (from, id) = (origin.read("staging")?, self.record.id());
        let slots: Vec<_> = dataset.shards.iter().map(|shard| shard.slots.clone()).collect();
        let (sender, commands) = mpsc::sync_channel(QUEUED_CHUNKS_MAX);
        let is_cluster = dataset.cluster.is_some();
        let reader = std::thread::spawn(move || {
            backup::split(from, is_cluster.then_some(&slots[..]), now_ms(), &mut |shard, chunk| {
                sender.send((shard, data_command(id, chunk))).map_err(|error| error.to_string())
            })
        });
        let mut last_poll = Instant::now();
        loop {
            self.check_running()?;
            match commands.recv_timeout(POLL) {
                Ok((shard, command)) => uploads[shard].send(&command)?,
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => break,
            }
            if last_poll.elapsed() >= KEEP_ALIVE_INTERVAL {
                poll(uploads)?;
                last_poll = Instant::now();
            }
        }
        let split = reader.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        let (contents, requirements) = split.map_err(|error| origin.describe(error))?;
        Ok(Verified { contents, requirements, is_selection: false })
    }

    fn check_running(&self) -> Result<(), String> {
        if self.interrupt.is_set() { Err("interrupted".to_owned()) } else { self.record.check_open() }
    }

    fn abort(&mut self, reason: &str) -> Result<(), String> {
        self.record.end(&mut self.job.session, "ABORT", Some(reason))
    }

    fn commit(&mut self) -> Result<(), Failure> {
        let (began, progress) = (Instant::now(), Progress::of_wait("committing"));
        let mut is_in_doubt = false;
        let reason = loop {
            if self.interrupt.is_set() {
                break "interrupted".to_owned();
            }
            let sent = self.job.session.send(&self.record.args("COMMIT"));
            is_in_doubt |= matches!(sent, Sent::Unknown(_));
            match sent {
                Sent::Accepted(_) => return Ok(()),
                Sent::Retry(_) | Sent::Unknown(_) if began.elapsed() < COMMIT_TIMEOUT => progress.advance(0),
                Sent::Retry(failure) | Sent::Unknown(failure) | Sent::Refused(failure) => {
                    break failure.message;
                }
            }
            std::thread::sleep(POLL);
        };
        // Only one of COMMIT and ABORT can succeed.
        if self.abort(&reason).is_ok() || !is_in_doubt {
            return Err(shared::give_up(self.job, reason));
        }
        let status = self.job.session.status().ok();
        match status.as_ref().and_then(|status| self.record.find(status)).map(|restore| restore.phase) {
            Some(RestorePhase::Switching | RestorePhase::Done | RestorePhase::Incomplete) => Ok(()),
            Some(RestorePhase::Aborted) => Err(shared::give_up(self.job, reason)),
            _ => Err(Failure::new(format!(
                "{reason}. The restore may be committed; `{}` says which data is served",
                self.job.options.status_command()
            ))),
        }
    }

    fn wait_for_switch(&mut self) -> Result<(), Failure> {
        progress::note("The restore is committed, and finishes even if this command ends.");
        let status_command = self.job.options.status_command();
        let unfinished = |reason: &str| {
            Failure::new(format!(
                "{reason}. The restore is committed; `{status_command}` shows when it is done"
            ))
        };
        let (began, progress) = (Instant::now(), Progress::of_wait("switching"));
        let (mut stall, mut stalled_since) = (None, began);
        loop {
            let status = self.job.session.status().map_err(|failure| unfinished(&failure.message))?;
            // The next restore can begin only after this one.
            let Some(restore) = self.record.find(&status) else { return Ok(()) };
            match restore.phase {
                RestorePhase::Done => return Ok(()),
                phase if phase.is_open() => {}
                _ => {
                    return Err(Failure::new(format!(
                        "{}. The restore is INCOMPLETE; repeat it",
                        restore.summary()
                    )));
                }
            }
            if restore.reason != stall {
                (stall, stalled_since) = (restore.reason.clone(), Instant::now());
                stall.iter().for_each(|reason| progress::note(&format!("waiting: {reason}")));
            }
            if let Some(reason) = stall.as_ref().filter(|_| stalled_since.elapsed() > STALL_TIMEOUT) {
                return Err(unfinished(reason));
            } else if self.interrupt.is_set() {
                return Err(unfinished("interrupted"));
            }
            progress.advance(0);
            self.job.session.pause(began)?;
        }
    }

    /// The restore is done, so a failure here is only a warning.
    fn count_results(&mut self, report: &mut RestoreReport) {
        let (shards, began) = (self.job.dataset().map(|it| it.shards).unwrap_or_default(), Instant::now());
        for entry in &mut report.shards {
            let found = shards.iter().find(|shard| shard.group.name == entry.name).and_then(|shard| {
                Some((shard, Connection::new(&shard.group.master.address, &self.job.access).info().ok()?))
            });
            let Some((shard, master)) = found else {
                report.warnings.push(format!("the keys of {} could not be counted afterwards", entry.name));
                continue;
            };
            entry.master = shard.group.master.address.clone();
            entry.keys_after = Some(master.keys());
            entry.confirmed_by_replicas = Some(self.count_replicas(shard, &master, began));
        }
    }

    /// Counts the replicas that reach an offset which the master had after the switch.
    fn count_replicas(&self, shard: &Shard, master: &NodeInfo, began: Instant) -> usize {
        let master = master.replication();
        let should_stop = || began.elapsed() > CONFIRM_TIMEOUT || self.interrupt.is_set();
        let has_data =
            |mut replica: Connection| replica.wait_for_offset(&master, POLL, should_stop).unwrap_or(false);
        let replicas = shard.replicas_in_sync().into_iter();
        replicas.filter(|replica| has_data(Connection::new(&replica.address, &self.job.access))).count()
    }
}

/// Asks every server, which also keeps idle connections open.
fn poll(uploads: &mut [Upload]) -> Result<bool, String> {
    uploads.iter_mut().try_fold(true, |is_staged, upload| Ok(upload.poll()? && is_staged))
}
