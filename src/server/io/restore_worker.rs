//! The thread that stores, verifies and loads the data of a restore.

use super::engine::Engine;
use crate::io::process::{clock, memory_meter, memory_room};
use crate::server::Input;
use crate::server::io::disk::snapshot::SnapshotFile;
use crate::server::io::disk::staged_file::StagedFiles;
use crate::server::restore::job::{DataSet, Event, Gauges, Job, Load, Stage, Summary};
use bytes::Bytes;
use slog::warn;
use std::fs::File;
use std::io::{self, BufReader, Read, Seek};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};

const READ_BYTES: usize = 256 << 10;

/// Tells the server about a file that an earlier run staged. The thread exits when the sender is dropped.
pub(super) fn start(engine: Arc<Engine>, files: StagedFiles, new_base: PathBuf) -> io::Result<Sender<Job>> {
    let (sender, jobs) = channel();
    let mut worker = Worker { engine, files, new_base, jobs, file: None, preloaded: None };
    worker.engine.server.lock().set_staging_meter(memory_meter::staging_bytes);
    match worker.files.find() {
        Some((id, merges)) => {
            worker.file = Some(File::open(worker.files.path(id, merges))?);
            worker.engine.server.lock().recover_staged_restore(clock::now(), id, merges);
        }
        None => worker.discard(),
    }
    std::thread::Builder::new().name("restore".into()).spawn(move || worker.run())?;
    Ok(sender)
}

struct Worker {
    engine: Arc<Engine>,
    files: StagedFiles,
    new_base: PathBuf,
    jobs: Receiver<Job>,
    /// Kept open, so that the load cannot fail for lack of a descriptor or because the file was deleted.
    file: Option<File>,
    preloaded: Option<DataSet>,
}

impl Worker {
    fn run(mut self) {
        while let Ok(job) = self.jobs.recv() {
            match job {
                Job::Stage(stage) => {
                    memory_meter::count_as_staging(true);
                    let result = self.stage(&stage);
                    if result.is_err() {
                        self.discard();
                    }
                    self.report(Event::Staged(stage.id, result));
                }
                Job::Data(chunk) => self.report(Event::Consumed(chunk)),
                Job::Finish => {}
                Job::Load(load) => self.load(*load),
                Job::Discard => self.discard(),
            }
        }
    }

    fn report(&self, event: Event) {
        self.engine.send_input(Input::Restore(event));
    }

    fn stage(&mut self, stage: &Stage) -> Result<Summary, String> {
        let path = self.files.path(stage.id, false);
        let failed = |error: io::Error| {
            format!(
                "{} cannot be written ({error}); free disk space or give this user access",
                path.display()
            )
        };
        let file = SnapshotFile::create(&path).map_err(failed)?;
        let mut upload =
            Upload { worker: self, file, chunk: Bytes::new(), at: 0, is_finished: false, write_error: None };
        let verified =
            stage.verify(BufReader::with_capacity(READ_BYTES, &mut upload), self).and_then(|verified| {
                io::copy(&mut upload, &mut io::sink()).map(|_| verified).map_err(|error| error.to_string())
            });
        upload.release_chunk();
        let (summary, preloaded) = upload.write_error.map_or(verified, |error| Err(failed(error)))?;
        upload.file.publish().map_err(failed)?;
        let file = File::open(&path).map_err(failed)?;
        let needed = file.metadata().map_err(failed)?.len();
        if let Some(free) = self.files.free_bytes().filter(|free| stage.is_persistent && *free < needed) {
            return Err(format!(
                "saving the restored data needs about {needed} bytes beside {}, but {free} are free; free disk space",
                path.display()
            ));
        }
        (self.file, self.preloaded) = (Some(file), preloaded);
        Ok(summary)
    }

    fn load(&mut self, load: Load) {
        memory_meter::count_as_staging(false);
        let may_link_base = load.may_link_base;
        if let Some(data) = self.preloaded.take() {
            self.report(Event::Loaded(Ok(self.link_base(data, may_link_base))));
            // Frees the old data while the server continues.
            drop(load);
        } else {
            let file = self.file.as_ref().ok_or_else(|| io::Error::from(io::ErrorKind::NotFound));
            let file =
                file.and_then(|mut file| file.rewind().map(|()| file)).map_err(|error| error.to_string());
            let result = file.and_then(|file| load.run(BufReader::with_capacity(READ_BYTES, file)));
            if result.is_err() {
                // Otherwise every restart would fail in the same way.
                self.discard();
            }
            self.report(Event::Loaded(result.map(|data| self.link_base(data, may_link_base))));
        }
        memory_meter::flush();
        self.engine.wakeup.notify_one();
    }

    /// Without the link, the server rewrites its AOF.
    fn link_base(&self, mut data: DataSet, is_wanted: bool) -> DataSet {
        if is_wanted {
            data.linked_base = self.files.link_as_base(data.rdb_bytes, &self.new_base).ok().flatten();
        }
        data
    }

    fn discard(&mut self) {
        (self.file, self.preloaded) = (None, None);
        memory_meter::count_as_staging(false);
        memory_meter::purge();
        if let Err(error) = self.files.remove_all() {
            warn!(self.engine.logger, "cannot remove the staged file of a restore: {error}");
        }
    }
}

impl Gauges for Worker {
    fn allocated_bytes(&self) -> u64 {
        memory_meter::staging_bytes()
    }

    fn available_bytes(&self) -> u64 {
        memory_room::measure().available
    }

    fn obtainable_bytes(&self) -> u64 {
        memory_room::measure().limit
    }
}

/// Reads the uploaded chunks, and appends each to the file.
struct Upload<'a> {
    worker: &'a Worker,
    file: SnapshotFile,
    chunk: Bytes,
    at: usize,
    is_finished: bool,
    write_error: Option<io::Error>,
}

impl Upload<'_> {
    /// The engine frees the chunk. Freeing it here would be subtracted from the measured memory.
    fn release_chunk(&mut self) {
        self.worker.report(Event::Consumed(std::mem::take(&mut self.chunk)));
        self.at = 0;
    }
}

impl Read for Upload<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.at == self.chunk.len() && !self.is_finished {
            self.release_chunk();
            match self.worker.jobs.recv() {
                Ok(Job::Data(chunk)) => self.chunk = chunk,
                Ok(Job::Finish) => self.is_finished = true,
                // Only `Discard` interrupts an upload, and a failed upload is discarded.
                _ => return Err(io::Error::other("the restore was aborted")),
            }
            if let Err(error) = self.file.append(&self.chunk) {
                return Err(self.write_error.insert(error).kind().into());
            }
        }
        let count = (&self.chunk[self.at..]).read(buffer)?;
        self.at += count;
        Ok(count)
    }
}
