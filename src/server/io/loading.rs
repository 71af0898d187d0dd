//! Loads the data set on a separate thread while connections are already accepted, then starts the AOF writer
//! and admits requests. Damaged files stop the start, except on a supervised replica.

use super::ServerError;
use super::aof_start::{self, Opened};
use super::aof_writer::AofWriter;
use super::engine::Engine;
use crate::base::config::server::ServerConfig;
use crate::base::stdx::time::Duration;
use crate::data::rdb::{Position, RdbError, SkippedModules};
use crate::io::process::clock;
use crate::server::io::disk::aof::Log;
use crate::server::io::disk::aof::writer_file::WriterFile;
use crate::server::io::disk::damaged;
use crate::server::io::disk::position_file::PositionFile;
use crate::server::persistence::aof::queue::Queue;
use crate::server::persistence::loading::Progress;
use slog::{error, info, warn};
use std::fs::File;
use std::io::{ErrorKind, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::sync::oneshot::{self, Receiver};

/// Start-up timeout extension requested from systemd while loading.
pub(crate) const EXTENSION: Duration = Duration::from_secs(20);

pub(crate) struct Loader {
    pub engine: Arc<Engine>,
    pub config: ServerConfig,
    /// Path of the RDB snapshot (`dbfilename`).
    pub snapshot: PathBuf,
    pub position_file: PositionFile,
    pub queue: Arc<Queue>,
    pub progress: Arc<Progress>,
}

/// Handle to a load in progress.
pub(crate) struct Loading(Option<Receiver<Result<(), ServerError>>>);

impl Loading {
    pub(crate) fn begin(loader: Loader) -> Result<Loading, ServerError> {
        let (sender, receiver) = oneshot::channel();
        std::thread::Builder::new()
            .name("load".into())
            // The send fails only if the process is already exiting.
            .spawn(move || drop(sender.send(loader.load())))
            .map_err(|error| ServerError(format!("cannot start the loader thread: {error}")))?;
        Ok(Loading(Some(receiver)))
    }

    pub(crate) fn is_finished(&self) -> bool {
        self.0.is_none()
    }

    /// Waits for the load to finish. Cancel safe.
    pub(crate) async fn ended(&mut self) -> Result<(), ServerError> {
        let Some(receiver) = &mut self.0 else { return Ok(()) };
        let result = receiver.await;
        self.0 = None;
        result.unwrap_or_else(|_| Err(ServerError("the loader thread exited without a result".into())))
    }
}

impl Loader {
    fn load(self) -> Result<(), ServerError> {
        let engine = &self.engine;
        let folder = aof_start::folder(&self.config);
        let writer_file = WriterFile::of(&folder);
        let distrust = || {
            writer_file.remove().map_err(|error| {
                let dir = self.config.dir.display();
                ServerError(format!(
                    "the AOF's writer file in {dir} cannot be removed ({error}); give this user access"
                ))
            })
        };
        if !self.config.aof.enabled || !folder.manifest_path().exists() {
            distrust()?;
        }
        let loaded = if self.config.aof.enabled { aof_start::open(&self) } else { self.load_snapshot() };
        if loaded.is_err() {
            distrust()?;
        }
        let Opened { log, position } = loaded.or_else(|error| self.start_without_data(error))?;
        if let Err(reason) = self.check_shutdown_position(position.as_ref()) {
            warn!(engine.logger, "{reason}; remove the file, which holds no data");
        }
        let log_bytes = log.is_open().then(|| log.bytes());
        let writer_engine = engine.clone();
        let writer = AofWriter::start(log, self.queue.clone(), engine.gate.clone(), move |input| {
            writer_engine.send_input(input)
        })
        .map_err(|error| ServerError(format!("cannot start the AOF writer thread: {error}")))?;
        // Cannot fail: the writer is set only here.
        let _ = engine.log.set(writer);
        let previous_writer = writer_file.read();
        let mut server = engine.server.lock();
        let now = clock::now();
        server.log_written_by(previous_writer);
        if let Some(log_bytes) = log_bytes {
            server.log_opened(log_bytes);
        }
        server.take_up_role(now, position);
        server.loading_ends(now);
        drop(server);
        engine.wakeup.notify_one();
        Ok(())
    }

    fn check_shutdown_position(&self, loaded: Option<&Position>) -> Result<(), String> {
        let Some(recorded) = self.position_file.read()? else { return Ok(()) };
        let is_needed = self.engine.server.lock().check_shutdown_position(&recorded, loaded);
        if is_needed { Ok(()) } else { self.position_file.remove() }
    }

    fn load_snapshot(&self) -> Result<Opened, LoadError> {
        let Loader { engine, config, snapshot: path, progress, .. } = self;
        let position = match path.metadata() {
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            metadata => {
                progress.expect(metadata.map_or(0, |metadata| metadata.len()));
                let drops_expired = engine.server.lock().drops_expired_at_load();
                let loaded = self.load_rdb(path, drops_expired.then(|| clock::now().wall.as_millis()));
                let (position, _) = loaded.map_err(|error| rdb_error(path, &error, "to start empty"))?;
                let keys = engine.server.lock().key_count();
                info!(engine.logger, "data set loaded"; "keys" => keys, "file" => %path.display());
                position
            }
        };
        Ok(Opened { log: aof_start::closed(config, &engine.logger), position })
    }

    /// Installs the RDB snapshot at the start of the file. Returns its replication position and its length.
    pub(super) fn load_rdb(
        &self,
        path: &Path,
        expire_before_ms: Option<u64>,
    ) -> Result<(Option<Position>, u64), RdbError> {
        let file = File::open(path).map_err(|error| RdbError::Io(error.to_string()))?;
        let file = ProgressReader { file, progress: &self.progress };
        let options = self.engine.server.lock().hash_seed();
        let mut skipped = SkippedModules::default();
        let (loaded, bytes) =
            crate::data::rdb::load_noting_modules(file, options, expire_before_ms, &mut skipped)
                .map_err(|error| error.hiding_key(self.config.stock.hides_user_data))?;
        if let Some(warning) = skipped.warning() {
            warn!(self.engine.logger, "{warning}"; "file" => %path.display());
        }
        let position = loaded.position.clone();
        self.engine.server.lock().load(clock::now(), loaded);
        Ok((position, bytes))
    }

    /// Lets a supervised replica with damaged files wait for a full sync. The files also stay in place until the new
    /// data is saved, so a restart before that finds the damage again and does not pass for an empty server.
    fn start_without_data(&self, error: LoadError) -> Result<Opened, ServerError> {
        let Loader { engine, config, snapshot, .. } = self;
        let (what, remedy) = match error {
            LoadError::Damaged { what, remedy } => (what, remedy),
            LoadError::Other(message) => return Err(ServerError(message)),
        };
        if !engine.server.lock().await_resync(clock::now()) {
            return Err(ServerError(format!("{what}; {remedy}")));
        }
        let mut files = vec![snapshot.clone()];
        let log = if config.aof.enabled {
            let folder = aof_start::folder(config);
            let manifest = folder.manifest().ok().flatten().unwrap_or_else(|| folder.manifest_from_names());
            files.extend(folder.paths(&manifest));
            Log::closed(folder, manifest)
        } else {
            aof_start::closed(config, &engine.logger)
        };
        let kept = damaged::keep(&config.dir, &files).map_err(|error| {
            ServerError(format!("{what}, and the files cannot be set aside ({error}); {remedy}"))
        })?;
        error!(engine.logger, "{what}; this replica starts empty and waits for a full sync. If no other server has the \
            data, stop it and {remedy}"; "kept_in" => %kept.display());
        Ok(Opened { log, position: None })
    }
}

pub(super) enum LoadError {
    Damaged {
        what: String,
        remedy: String,
    },
    /// A full sync would not remove the cause. The message includes the remedy.
    Other(String),
}

/// `away` completes the advice "move it away ...".
pub(super) fn rdb_error(path: &Path, error: &RdbError, away: &str) -> LoadError {
    let path = path.display();
    LoadError::Other(match error {
        RdbError::Io(reason) => format!("{path} cannot be read ({reason}); give this user access"),
        RdbError::NoDatabase(_) => format!("{path} holds more databases than this server: {error}"),
        _ if error.is_newer_version() => {
            format!("{path}: {error}; upgrade Vedette, or load it with the server that wrote it")
        }
        _ if error.is_unsupported_type() => {
            format!("{path} cannot be loaded: {error}, and save the file again")
        }
        _ => {
            let what = format!("{path} is damaged or of an unknown kind: {error}");
            return LoadError::Damaged {
                what,
                remedy: format!("restore a good copy, or move it away {away}"),
            };
        }
    })
}

/// A reader that reports loading progress.
pub(crate) struct ProgressReader<'a> {
    pub file: File,
    pub progress: &'a Progress,
}

impl Read for ProgressReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        let count = self.file.read(buffer)?;
        self.progress.advance(count as u64);
        Ok(count)
    }
}
