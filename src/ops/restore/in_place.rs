//! The restore with ordinary writes. A whole restore saves the current data first, and rolls back after a failure.
//! A partial one does neither, and is repeated after a failure.
//!
//! The keys go to the current masters, so the replicas follow and no role changes.

use super::load::Load;
use super::origin::{Origin, Verified};
use super::record::Record;
use super::report::RestoreReport;
use super::{Job, check, shared, unchanged};
use crate::client::Failure;
use crate::client::interrupt::Interrupt;
use crate::client::progress::{self, Progress};
use crate::io::net::clock::now_ms;
use crate::ops::backup::create;
use crate::ops::backup::files::{Input, Output};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// How long a rollback waits for masters that take writes. This covers a failover.
const ROLLBACK_WAIT: Duration = Duration::from_secs(60);
const ROLLBACK_POLL: Duration = Duration::from_millis(250);
const ROLLBACK_ATTEMPTS_MAX: usize = 3;

struct Restore<'a> {
    job: &'a mut Job,
    origin: &'a Origin,
    interrupt: Interrupt,
    record: Option<Record>,
    has_changed_data: bool,
}

pub(super) fn run(job: &mut Job, origin: &Origin, verified: &Verified) -> Result<RestoreReport, Failure> {
    let interrupt = Interrupt::listen()?;
    let saved = job.method.saves.then(|| save(job, &interrupt)).transpose().map_err(|failure| {
        unchanged(format!("cannot save the current data (see --temp-dir and --no-save): {}", failure.message))
    })?;
    let mut restore = Restore { job, origin, interrupt, record: None, has_changed_data: false };
    let result = match restore.write(verified, saved.as_deref()) {
        Ok(report) => {
            restore.record_end("COMMIT", None);
            Ok(report)
        }
        Err(reason) if !restore.has_changed_data => {
            restore.record_end("ABORT", Some(&reason));
            Err(shared::give_up(restore.job, reason))
        }
        Err(reason) => {
            restore.recover(&reason, saved.as_deref())?;
            Err(Failure::new(format!("{reason}. The restore was rolled back to the data saved before it")))
        }
    };
    if let Some(path) = saved
        && let Err(error) = std::fs::remove_file(&path)
    {
        progress::warn(&format!("cannot remove {}: {error}", path.display()));
    }
    result
}

fn save(job: &mut Job, interrupt: &Interrupt) -> Result<PathBuf, Failure> {
    let extension = if job.dataset().map_err(Failure::new)?.cluster.is_some() { "tar" } else { "rdb" };
    let name = format!("vedette-before-restore-{}-{:08x}.{extension}", now_ms(), fastrand::u32(..));
    let path = std::path::absolute(job.options.temporary.directory().join(name))?;
    progress::note(&format!("Saving the current data to {} until the restore ends.", path.display()));
    let output = Output::create(&path, false)?;
    create::save(&mut job.session, &job.options.name, &job.access, output, interrupt)?;
    Ok(path)
}

impl Restore<'_> {
    fn write(&mut self, verified: &Verified, saved: Option<&Path>) -> Result<RestoreReport, String> {
        if self.job.method.is_recorded {
            let saved = saved.map(Path::to_string_lossy);
            self.record = Some(Record::begin(self.job, self.origin.name(), saved.as_deref())?);
        }
        shared::before_data(self.job)?;
        // The question and the save may have taken long.
        let target = check::run(self.job, &verified.requirements)?;
        let mut report = RestoreReport::new(self.job, verified, &target)?;
        let mut load = Load::open(self.job, &target.dataset, self.record.as_ref(), self.interrupt.clone())?;
        let result = load.restore(self.origin, verified, &mut report);
        self.has_changed_data = load.close();
        result?;
        shared::before_commit(self.job, &[]).map(|()| report)
    }

    /// Rolls back, or records that the data is incomplete and fails.
    fn recover(&mut self, reason: &str, saved: Option<&Path>) -> Result<(), Failure> {
        let mut advice = "Repeat the restore".to_owned();
        if let Some(path) = saved {
            progress::note(&format!("{reason}; rolling back"));
            // The old data may not fit under the backup's settings.
            shared::undo(self.job).iter().for_each(|left| progress::warn(left));
            let Err(error) = self.roll_back(path) else {
                self.record_end("ABORT", Some(&format!("rolled back: {reason}")));
                return Ok(());
            };
            advice = format!(
                "The rollback failed: {error}. {advice}, or restore the old data from {}",
                path.display()
            );
        }
        self.record_end("FAIL", Some(reason));
        let name = &self.job.options.name;
        Err(Failure::new(format!(
            "{reason}. The restore is INCOMPLETE: {name} may hold only a part of the backup. {advice}"
        )))
    }

    fn roll_back(&mut self, path: &Path) -> Result<(), String> {
        let saved = Origin::of_file(Input::open(path).map_err(|failure| failure.message)?);
        let verified = saved.verify(&self.job.selector())?;
        let (mut attempts, mut since, mut waiting) = (0, Instant::now(), None);
        loop {
            self.record.iter().try_for_each(Record::check_open)?;
            let result = self.job.dataset().and_then(|dataset| {
                dataset.shards.iter().try_for_each(|shard| shard.check_serving())?;
                // A signal may have caused the rollback, so only a second one ends it.
                let mut load = Load::open(self.job, &dataset, self.record.as_ref(), Interrupt::default())?;
                waiting = None;
                let result = load.roll_back(&saved, &verified);
                if load.close() {
                    (attempts, since) = (attempts + 1, Instant::now());
                }
                result
            });
            if result.is_ok() || attempts == ROLLBACK_ATTEMPTS_MAX || since.elapsed() > ROLLBACK_WAIT {
                return result;
            }
            waiting.get_or_insert_with(|| Progress::of_wait("waiting for a master")).advance(0);
            std::thread::sleep(ROLLBACK_POLL);
        }
    }

    fn record_end(&mut self, action: &str, reason: Option<&str>) {
        if let Some(record) = self.record.take()
            && let Err(error) = record.end(&mut self.job.session, action, reason)
        {
            progress::warn(&format!("the status may show this restore as incomplete: {error}"));
        }
    }
}
