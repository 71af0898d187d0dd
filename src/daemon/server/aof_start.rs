//! Loads the AOF at start-up, or creates it if there is none. A corrupt AOF is never replaced with a new one.
//!
//! With `appendonly yes`, no AOF and an existing RDB snapshot, the snapshot becomes the AOF base, so that
//! enabling the AOF does not empty the server.

use super::ServerError;
use super::loading::{ProgressReader, load_error};
use crate::config::server::ServerConfig;
use crate::daemon::process::clock;
use crate::disk::aof::manifest::Manifest;
use crate::disk::aof::{BaseKind, Folder, Log, ManifestError};
use crate::rdb::{Loaded, Position, RdbError, RdbWriteOptions, RdbWriter};
use crate::server::Server;
use crate::server::persistence::aof::replay::{End, Replay, ReplayFault};
use crate::server::persistence::loading::Progress;
use parking_lot::{Mutex, MutexGuard};
use slog::{Logger, info, warn};
use std::fs::File;
use std::io::{BufReader, Read, Seek, SeekFrom};
use std::path::Path;

/// Bytes replayed per acquisition of the engine lock: about 1 ms of work.
const REPLAY_CHUNK_BYTES: usize = 64 << 10;

/// The configured AOF directory.
pub fn folder(config: &ServerConfig) -> Folder {
    Folder::new(config.dir.join(&config.aof.directory), &config.aof.filename)
}

/// The open AOF and the replication position loaded from it.
pub struct Opened {
    pub log: Log,
    pub position: Option<Position>,
}

/// The AOF state for `appendonly no`. The AOF can still be enabled at run time.
pub fn closed(config: &ServerConfig, logger: &Logger) -> Log {
    let folder = folder(config);
    match folder.manifest() {
        Ok(Some(manifest)) => {
            warn!(logger, "ignoring the existing append-only file because appendonly is no";
                "directory" => %folder.dir().display());
            Log::closed(folder, manifest)
        }
        Ok(None) => Log::closed(folder, Manifest::default()),
        Err(why) => Log::refused(folder, why),
    }
}

/// Loads the data set from the AOF and opens the AOF for appending. `snapshot` is the path of `dbfilename`.
pub fn open(
    server: &Mutex<Server>,
    config: &ServerConfig,
    snapshot: &Path,
    progress: &Progress,
    logger: &Logger,
) -> Result<Opened, ServerError> {
    let folder = folder(config);
    let unusable = |error: std::io::Error| {
        ServerError(format!(
            "the append-only file in {} cannot be written ({error}); free space, give this user access, or start with appendonly no",
            folder.dir().display()
        ))
    };
    let old = config.dir.join(&config.aof.filename);
    let mut manifest = match folder.read_manifest().map_err(|error| match error {
        ManifestError::Newer(what) => ServerError(what),
        ManifestError::Unreadable(what) => ServerError(format!(
            "{what}; restore a good copy, or move {} away to start without it",
            folder.dir().display()
        )),
    })? {
        Some(manifest) => {
            // Finish an interrupted upgrade from the single-file AOF format.
            if let Some(base) = &manifest.base
                && base.name == config.aof.filename
                && !folder.path(&base.name).exists()
                && old.exists()
            {
                folder.take_over(&old, &base.name.clone()).map_err(unusable)?;
            }
            manifest
        }
        None if folder.has_files() => {
            return Err(ServerError(format!(
                "{} contains AOF files, but {} is missing; restore it, or move the directory away to start \
                 without them",
                folder.dir().display(),
                folder.manifest_path().display()
            )));
        }
        None if old.is_file() => {
            info!(logger, "using the old-format append-only file as the base of a multi-part AOF"; "file" => %old.display());
            folder.take_over(&old, &config.aof.filename).map_err(unusable)?
        }
        None => return create(server, config, folder, snapshot, progress, logger),
    };
    folder.clean(&mut manifest, config.aof.keep_history).map_err(unusable)?;
    let position = read(server, &folder, &manifest, config.aof.load_truncated, progress, logger)?;
    let log = Log::open(folder.clone(), manifest).map_err(unusable)?;
    Ok(Opened { log, position })
}

/// Creates the first AOF.
fn create(
    server: &Mutex<Server>,
    config: &ServerConfig,
    folder: Folder,
    snapshot: &Path,
    progress: &Progress,
    logger: &Logger,
) -> Result<Opened, ServerError> {
    let unusable = |error: std::io::Error| {
        ServerError(format!(
            "{} cannot be created ({error}); free space, give this user access, or start with appendonly no",
            folder.dir().display()
        ))
    };
    let now = clock::now();
    let mut position = None;
    let manifest = if let Ok(file) = snapshot.metadata() {
        progress.expect(file.len());
        // Keep expired keys: later commands in the AOF may depend on them.
        let loaded = load_base(server, snapshot, progress)?.0;
        info!(logger, "creating the append-only file from the RDB snapshot";
            "keys" => loaded.keyspace.total_len(), "file" => %snapshot.display());
        position = loaded.position.clone();
        server.lock().load(now, loaded);
        folder.begin(BaseKind::Snapshot, |path| {
            // Snapshots are replaced, never modified in place, so a hard link is safe.
            std::fs::hard_link(snapshot, path).or_else(|_| std::fs::copy(snapshot, path).map(drop))
        })
    } else if !config.aof.rdb_preamble {
        folder.begin(BaseKind::Commands, |path| std::fs::write(path, b""))
    } else {
        let empty = RdbWriter::base(RdbWriteOptions::default(), None, now.wall.as_millis() / 1000).finish();
        folder.begin(BaseKind::Snapshot, |path| std::fs::write(path, empty))
    };
    let manifest = manifest.map_err(unusable)?;
    Ok(Opened { log: Log::open(folder.clone(), manifest).map_err(unusable)?, position })
}

/// Loads the RDB snapshot at the start of the file. Also returns its length in bytes.
fn load_base(server: &Mutex<Server>, path: &Path, progress: &Progress) -> Result<(Loaded, u64), ServerError> {
    let is_hidden = server.lock().config().stock.hides_user_data;
    let fault = |error: RdbError| load_error(path, &error.hiding_key(is_hidden), "to start without it");
    let file = File::open(path).map_err(|error| fault(RdbError::Io(error.to_string())))?;
    let file = BufReader::with_capacity(1 << 20, ProgressReader { file, progress });
    let seed = server.lock().hash_seed();
    crate::rdb::load_front(file, seed, None).map_err(fault)
}

fn read(
    server: &Mutex<Server>,
    folder: &Folder,
    manifest: &Manifest,
    load_truncated: bool,
    progress: &Progress,
    logger: &Logger,
) -> Result<Option<Position>, ServerError> {
    let now = clock::now();
    let started = std::time::Instant::now();
    let mut replay = Replay::new(now);
    server.lock().replay_begins();
    progress.expect(folder.bytes_of(manifest));
    let parts: Vec<_> = manifest.base.iter().chain(&manifest.increments).collect();
    for (index, part) in parts.iter().enumerate() {
        let path = folder.path(&part.name);
        let is_last = index + 1 == parts.len();
        let is_base = manifest.base.as_ref() == Some(*part);
        let end = read_part(server, &mut replay, &path, is_base, progress)?;
        if !end.is_torn {
            continue;
        }
        let bytes = end.valid_bytes;
        if !is_last {
            return Err(ServerError(format!(
                "{} ends in the middle of a command after byte {bytes}, and it is not the last file of the \
                 AOF; restore a good copy, or run redis-check-aof to see what would be lost",
                path.display()
            )));
        }
        if !load_truncated {
            return Err(ServerError(format!(
                "{} ends in the middle of a command after byte {bytes}; start with aof-load-truncated yes \
                 to truncate it there, or restore a good copy",
                path.display()
            )));
        }
        let file = File::options().write(true).open(&path);
        file.and_then(|file| file.set_len(bytes).and_then(|()| file.sync_all())).map_err(|error| {
            ServerError(format!("{} cannot be truncated at byte {bytes} ({error})", path.display()))
        })?;
        warn!(logger, "the append-only file ended in the middle of a command and was truncated";
            "file" => %path.display(), "at_byte" => bytes);
    }
    server.lock().replay_ends(now);
    info!(logger, "append-only file loaded"; "keys" => server.lock().key_count(),
        "commands" => replay.commands, "ms" => started.elapsed().as_millis() as u64);
    Ok(replay.position())
}

fn read_part(
    server: &Mutex<Server>,
    replay: &mut Replay,
    path: &Path,
    is_base: bool,
    progress: &Progress,
) -> Result<End, ServerError> {
    let now = clock::now();
    let fault = |error: &dyn std::fmt::Display| ServerError(format!("{}: {error}", path.display()));
    let unreadable = |error: std::io::Error| {
        ServerError(format!(
            "{} cannot be read ({error}); restore it, or move the whole directory away to start without the AOF",
            path.display()
        ))
    };
    let mut file = File::open(path).map_err(unreadable)?;
    let mut magic = [0; 5];
    let mut skipped = 0;
    let count = file.read(&mut magic).map_err(unreadable)?;
    if is_base && count == magic.len() && [b"REDIS", b"VALKE"].contains(&&magic) {
        let (loaded, bytes) = load_base(server, path, progress)?;
        replay.base(loaded.position.as_ref());
        server.lock().load(now, loaded);
        skipped = bytes;
    }
    file.seek(SeekFrom::Start(skipped)).map_err(unreadable)?;
    replay.begin_file(skipped);
    let replay_error = |error: ReplayFault| match error {
        // Nothing is wrong with the file.
        ReplayFault::NoDatabase { .. }
        | ReplayFault::UnsupportedType { .. }
        | ReplayFault::UnsupportedPayload { .. } => fault(&error),
        _ => fault(&format_args!(
            "{error}; restore a good copy, or run redis-check-aof to see what would be lost"
        )),
    };
    let mut piece = vec![0; REPLAY_CHUNK_BYTES];
    loop {
        match file.read(&mut piece) {
            Ok(0) => {
                server.lock().replay_edited_batches(replay, now).map_err(replay_error)?;
                return Ok(replay.end_file());
            }
            Ok(count) => {
                let mut server = server.lock();
                let result = server.replay(replay, now, &piece[..count]);
                // A fair unlock lets clients that poll the loading progress take the lock.
                MutexGuard::unlock_fair(server);
                progress.advance(count as u64);
                result.map_err(replay_error)?;
            }
            Err(error) if error.kind() == std::io::ErrorKind::Interrupted => {}
            Err(error) => return Err(unreadable(error)),
        }
    }
}
