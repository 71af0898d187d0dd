//! Loads the data set on a separate thread while connections are already accepted, then starts the AOF writer
//! and admits requests. A corrupt data set is never replaced with an empty one.

use super::ServerError;
use super::aof_start;
use super::aof_writer::AofWriter;
use super::engine::Engine;
use crate::config::server::ServerConfig;
use crate::daemon::process::clock;
use crate::disk::position_file::PositionFile;
use crate::rdb::{Position, RdbError};
use crate::server::persistence::aof::queue::Queue;
use crate::server::persistence::loading::Progress;
use crate::stdx::time::Duration;
use slog::{Logger, info, warn};
use std::fs::File;
use std::io::{BufReader, ErrorKind, Read};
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
    /// Loads the AOF if it is enabled, otherwise the RDB snapshot if there is one.
    fn load(self) -> Result<(), ServerError> {
        let Loader { engine, config, snapshot, progress, .. } = &self;
        let (log, position) = if config.aof.enabled {
            let opened = aof_start::open(&engine.server, config, snapshot, progress, &engine.logger)?;
            (opened.log, opened.position)
        } else {
            let position = self.load_snapshot(&engine.logger)?;
            (aof_start::closed(config, &engine.logger), position)
        };
        if let Err(reason) = self.check_shutdown_position(position.as_ref()) {
            warn!(engine.logger, "{reason}; remove the file, which holds no data");
        }
        let log_bytes = log.bytes();
        let writer_engine = engine.clone();
        let writer = AofWriter::start(log, self.queue.clone(), engine.gate.clone(), move |input| {
            writer_engine.send_input(input)
        })
        .map_err(|error| ServerError(format!("cannot start the AOF writer thread: {error}")))?;
        // Cannot fail: the writer is set only here.
        let _ = engine.log.set(writer);
        let mut server = engine.server.lock();
        let now = clock::now();
        if config.aof.enabled {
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

    fn load_snapshot(&self, logger: &Logger) -> Result<Option<Position>, ServerError> {
        let Loader { engine, snapshot: path, progress, .. } = self;
        let file = match File::open(path) {
            Ok(file) => file,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            Err(error) => {
                let what = format!("{} cannot be read ({error}); give this user access", path.display());
                return Err(ServerError(what));
            }
        };
        progress.expect(file.metadata().map_or(0, |metadata| metadata.len()));
        let file = BufReader::with_capacity(1 << 20, ProgressReader { file, progress });
        let now = clock::now();
        let (seed, drops_expired) = {
            let mut server = engine.server.lock();
            (server.hash_seed(), server.drops_expired_at_load())
        };
        let expire_before_ms = drops_expired.then_some(now.wall.as_millis());
        let loaded = crate::rdb::load(file, seed, expire_before_ms).map_err(|error| {
            load_error(path, &error.hiding_key(self.config.stock.hides_user_data), "to start empty")
        })?;
        info!(logger, "data set loaded"; "keys" => loaded.keyspace.total_len(), "file" => %path.display());
        let position = loaded.position.clone();
        engine.server.lock().load(clock::now(), loaded);
        Ok(position)
    }
}

/// Describes an RDB load error with its remedy. `away` completes the advice "move it away ...".
pub(crate) fn load_error(path: &Path, error: &RdbError, away: &str) -> ServerError {
    let path = path.display();
    ServerError(match error {
        // Nothing is wrong with the file.
        RdbError::NoDatabase(_) => format!("{path} holds more databases than this server: {error}"),
        _ if error.is_newer_version() => format!(
            "{path}: {error}; upgrade Vedette, or load it with the server that wrote it. With \
             `rdb-version-check relaxed` it loads if it contains only known types"
        ),
        _ if error.is_unsupported_type() => {
            format!("{path} cannot be loaded: {error}, and save the file again")
        }
        _ => format!(
            "{path} is damaged or of an unknown kind: {error}; restore a good copy, or move it away {away}"
        ),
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
