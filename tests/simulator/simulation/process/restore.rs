//! The simulator's counterpart of `server/io/restore_worker`. Loads take virtual time.

use super::contents::writes_of;
use super::{DISK_FULL, Process};
use crate::simulation::values::Values;
use vedette::base::stdx::time::{Duration, Instant, Now};
use vedette::server::Input;
use vedette::server::restore::job::{DataSet, Event, Gauges, Job, LinkedBase, Stage};

#[derive(Clone)]
pub(super) struct StagedFile {
    pub(super) id: u64,
    bytes: Vec<u8>,
}

#[derive(Default)]
pub(super) struct RestoreWorker {
    upload: Option<(Box<Stage>, Vec<u8>)>,
    pub(super) load: Option<RunningLoad>,
}

/// The data is built at once, so that the checkers can read it, and reaches the core at `done_at`.
pub(super) struct RunningLoad {
    pub(super) done_at: Instant,
    pub(super) writes: Values,
    data: DataSet,
    may_link_base: bool,
}

struct Unlimited;

impl Gauges for Unlimited {
    fn allocated_bytes(&self) -> u64 {
        0
    }

    fn available_bytes(&self) -> u64 {
        u64::MAX
    }
}

impl Process {
    pub fn has_staged_file(&self) -> bool {
        self.directory.has_staged_file()
    }

    pub fn is_loading_restore(&self) -> bool {
        self.restore.load.is_some()
    }

    /// Runs a command and the work that it causes, and drops its reply.
    pub fn send_command(&mut self, now: Now, argv: &[&[u8]]) {
        self.query(now, argv);
        self.run_until_idle(now);
    }

    pub(super) fn run_restore_job(&mut self, now: Now, job: Job) -> Option<Event> {
        match job {
            Job::Stage(stage) => self.restore.upload = Some((stage, Vec::new())),
            Job::Data(chunk) => {
                self.restore.upload.iter_mut().for_each(|(_, bytes)| bytes.extend_from_slice(&chunk));
                return Some(Event::Consumed(chunk));
            }
            Job::Finish => {
                let (stage, bytes) = self.restore.upload.take()?;
                let result = if self.is_disk_full {
                    Err(DISK_FULL.to_owned())
                } else {
                    stage.verify(&bytes[..], &Unlimited)
                };
                self.directory.staged = result.is_ok().then_some(StagedFile { id: stage.id, bytes });
                return Some(Event::Staged(stage.id, result.map(|(summary, _)| summary)));
            }
            Job::Load(load) => {
                // Each host has its own clock, which varies the duration without a draw from the world's RNG.
                let took_ms = [1, 50, 400, 3000][now.mono.as_micros() as usize % 4];
                let (done_at, may_link_base) =
                    (now.mono + Duration::from_millis(took_ms), load.may_link_base);
                let bytes = &self.directory.staged.as_ref().expect("only a staged file is loaded").bytes;
                let data = load.run(&bytes[..]).expect("the staged file was verified");
                let writes = writes_of(data.keyspace());
                self.restore.load = Some(RunningLoad { done_at, writes, data, may_link_base });
            }
            Job::Discard => (self.restore.upload, self.directory.staged) = (None, None),
        }
        None
    }

    pub(super) fn finish_restore_load(&mut self, now: Now) {
        let Some(load) = self.restore.load.take_if(|load| load.done_at <= now.mono) else { return };
        let bytes = &self.directory.staged.as_ref().expect("only a staged file is loaded").bytes;
        let links_base = load.may_link_base && !self.is_disk_full;
        let mut data = load.data;
        if let Some(writer) = self.aof_writer.as_mut().filter(|_| links_base) {
            (writer.new_base, data.linked_base) = (Some(bytes.clone()), Some(LinkedBase::Portable));
        }
        self.input(now, Input::Restore(Event::Loaded(Ok(data))));
    }
}
