//! Loads the AOF at start-up, or creates it if there is none.
//!
//! With `appendonly yes`, no AOF and an existing RDB snapshot, the snapshot becomes the AOF base, so that
//! enabling the AOF does not empty the server.

use super::loading::{LoadError, Loader, rdb_error};
use crate::base::config::server::ServerConfig;
use crate::base::model::carrier::StateRecord;
use crate::base::stdx::time::Now;
use crate::data::rdb::{Position, RdbError, RdbWriteOptions, RdbWriter};
use crate::io::process::clock;
use crate::server::io::disk::aof::manifest::Manifest;
use crate::server::io::disk::aof::read::{Cause, Consumer, Fault, read};
use crate::server::io::disk::aof::repair::{repair, truncate};
use crate::server::io::disk::aof::{BaseKind, Folder, Log, ManifestError};
use crate::server::persistence::aof::replay::{Replay, ReplayFault};
use parking_lot::MutexGuard;
use slog::{Logger, info, warn};
use std::io::ErrorKind;
use std::path::Path;

const WITHOUT_IT: &str = "to start without it";

/// The configured AOF directory.
pub(crate) fn folder(config: &ServerConfig) -> Folder {
    Folder::new(config.dir.join(&config.aof.directory), &config.aof.filename)
}

/// The open AOF and the replication position loaded from it.
pub(crate) struct Opened {
    pub log: Log,
    pub position: Option<Position>,
}

/// The AOF state for `appendonly no`. The AOF can still be enabled at run time.
pub(crate) fn closed(config: &ServerConfig, logger: &Logger) -> Log {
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

/// Loads the data set from the AOF and opens the AOF for appending.
pub(super) fn open(loader: &Loader) -> Result<Opened, LoadError> {
    let (config, logger) = (&loader.config, &loader.engine.logger);
    let folder = folder(config);
    let unusable = |error: std::io::Error| {
        LoadError::Other(format!(
            "the append-only file in {} cannot be written ({error}); free space, give this user access, or start with appendonly no",
            folder.dir().display()
        ))
    };
    let old = config.dir.join(&config.aof.filename);
    let mut manifest = match folder.read_manifest().map_err(|error| match error {
        ManifestError::Newer(what) => LoadError::Other(what),
        ManifestError::Unreadable(what) => {
            LoadError::Other(format!("{what}; give this user access, or restore a good copy"))
        }
        ManifestError::Damaged(what) => LoadError::Damaged {
            what,
            remedy: format!(
                "restore a good copy, or move {} away to start without it",
                folder.dir().display()
            ),
        },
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
        None if folder.needs_manifest() => {
            return Err(LoadError::Damaged {
                what: format!(
                    "{} contains AOF files, but {} is missing",
                    folder.dir().display(),
                    folder.manifest_path().display()
                ),
                remedy: "restore it, or move the directory away to start without them".to_owned(),
            });
        }
        None if old.is_file() => {
            info!(logger, "using the old-format append-only file as the base of a multi-part AOF"; "file" => %old.display());
            folder.take_over(&old, &config.aof.filename).map_err(unusable)?
        }
        None => return create(loader, &folder),
    };
    folder.clean(&mut manifest, config.aof.keep_history).map_err(unusable)?;
    let position = load(loader, &folder, &manifest, config.stock.aof_corrupt_tail_bytes_max)?;
    let log = Log::open(folder.clone(), manifest).map_err(unusable)?;
    Ok(Opened { log, position })
}

/// Creates the first AOF.
fn create(loader: &Loader, folder: &Folder) -> Result<Opened, LoadError> {
    let Loader { config, snapshot, progress, engine, .. } = loader;
    let unusable = |error: std::io::Error| {
        LoadError::Other(format!(
            "{} cannot be created ({error}); free space, give this user access, or start with appendonly no",
            folder.dir().display()
        ))
    };
    let now = clock::now();
    let mut position = None;
    let manifest = if let Ok(file) = snapshot.metadata() {
        progress.expect(file.len());
        // Keep expired keys: later commands in the AOF may depend on them.
        position =
            loader.load_rdb(snapshot, None).map_err(|error| rdb_error(snapshot, &error, WITHOUT_IT))?.0;
        info!(engine.logger, "creating the append-only file from the RDB snapshot";
            "keys" => engine.server.lock().key_count(), "file" => %snapshot.display());
        folder.begin(BaseKind::Snapshot, |path| {
            // Snapshots are replaced, never modified in place, so a hard link is safe.
            std::fs::hard_link(snapshot, path).or_else(|_| std::fs::copy(snapshot, path).map(drop))
        })
    } else if !config.aof.rdb_preamble {
        folder.begin(BaseKind::Commands, |path| std::fs::write(path, b""))
    } else {
        let order = StateRecord::ScanOrder(engine.server.lock().keyspace().scan_order());
        let writer = RdbWriter::base(RdbWriteOptions::default(), None, now.wall.as_millis() / 1000);
        let empty = writer.with_records([order]).finish();
        folder.begin(BaseKind::Snapshot, |path| std::fs::write(path, empty))
    };
    let manifest = manifest.map_err(unusable)?;
    Ok(Opened { log: Log::open(folder.clone(), manifest).map_err(unusable)?, position })
}

struct Replayer<'a> {
    loader: &'a Loader,
    /// All commands run at one time.
    now: Now,
}

impl Consumer for Replayer<'_> {
    fn snapshot(&mut self, path: &Path) -> Result<(Option<Position>, u64), RdbError> {
        self.loader.load_rdb(path, None)
    }

    fn commands(&mut self, replay: &mut Replay, chunk: &[u8]) -> Result<(), ReplayFault> {
        let mut server = self.loader.engine.server.lock();
        let result = server.replay(replay, self.now, chunk);
        // A fair unlock lets clients that poll the loading progress take the lock.
        MutexGuard::unlock_fair(server);
        self.loader.progress.advance(chunk.len() as u64);
        result
    }
}

/// A damaged end of the last file is discarded if it has at most `tail_bytes_max` bytes.
fn load(
    loader: &Loader,
    folder: &Folder,
    manifest: &Manifest,
    tail_bytes_max: u64,
) -> Result<Option<Position>, LoadError> {
    let Loader { config, engine, progress, .. } = loader;
    let now = clock::now();
    let mut replay = Replay::new(now);
    engine.server.lock().replay_begins();
    progress.expect(folder.bytes_of(manifest));
    if let Err(fault) = read(folder, manifest, &mut replay, &mut Replayer { loader, now }) {
        engine.server.lock().set_repairable(replay.last_position());
        let Some(cut) = fault.cut.filter(|cut| cut.later_files == 0) else {
            return Err(describe(folder, &fault));
        };
        let (path, bytes) = (&fault.path, cut.intact_bytes);
        let failed = |error| {
            LoadError::Other(format!("{} cannot be truncated at byte {bytes} ({error})", path.display()))
        };
        match fault.cause {
            Cause::Truncated { at, .. } if config.aof.load_truncated => {
                // A damaged EXEC makes all later commands look like an unfinished transaction.
                let kept = replay
                    .ends_in_transaction_or_batch()
                    .then(|| config.dir.join(format!("truncated-{}", now.wall.as_millis())));
                truncate(path, at, kept.as_deref()).map_err(failed)?;
                warn!(engine.logger, "the append-only file ended in the middle of a command and was truncated";
                    "file" => %path.display(), "at_byte" => at, "removed_bytes" => cut.tail_bytes,
                    "copy" => %kept.as_deref().unwrap_or(Path::new("none")).display());
            }
            Cause::Truncated { has_zeros: true, .. } | Cause::Command(ReplayFault::Damaged { .. })
                if cut.tail_bytes <= tail_bytes_max =>
            {
                let original = repair(folder, manifest, path, cut, &config.dir).map_err(failed)?;
                warn!(engine.logger, "{fault}; truncated it, as aof-load-corrupt-tail-max-size allows";
                    "at_byte" => bytes, "original" => %original.display());
                // The start of the discarded batch may have been applied.
                engine.server.lock().discard_loaded_data(now);
                return load(loader, folder, manifest, 0);
            }
            Cause::Truncated { .. } => {
                return Err(LoadError::Other(format!(
                    "{fault}; start with aof-load-truncated yes to truncate it there, or restore a good copy"
                )));
            }
            _ => return Err(describe(folder, &fault)),
        }
    }
    engine.server.lock().replay_ends(now);
    if replay.has_wrong_checksum() {
        warn!(
            engine.logger,
            "the append-only file does not match its checksums, so values may be damaged; restore a good \
            copy, or run BGREWRITEAOF to accept the data"
        );
    }
    info!(engine.logger, "append-only file loaded"; "keys" => engine.server.lock().key_count(),
        "commands" => replay.commands, "ms" => clock::now().mono.since(now.mono).as_millis() as u64);
    Ok(replay.position())
}

fn describe(folder: &Folder, fault: &Fault) -> LoadError {
    let damaged = |remedy: &str| LoadError::Damaged {
        what: fault.to_string(),
        remedy: format!("restore a good copy, or {remedy}"),
    };
    match &fault.cause {
        Cause::Snapshot(error) => rdb_error(&fault.path, error, WITHOUT_IT),
        Cause::Unreadable(error) if error.kind() != ErrorKind::NotFound => {
            LoadError::Other(format!("{fault}; give this user access, or check the disk"))
        }
        // Nothing is wrong with the file.
        Cause::Command(
            ReplayFault::NoDatabase { .. }
            | ReplayFault::UnsupportedType { .. }
            | ReplayFault::UnsupportedPayload { .. },
        ) => LoadError::Other(fault.to_string()),
        Cause::Command(ReplayFault::Failed { .. }) => damaged("delete that command from the file"),
        _ if fault.cut.is_none() => damaged("move the whole directory away to start without the AOF"),
        _ => damaged(&format!(
            "run `vedette check-aof {}` to see what a repair would lose",
            folder.manifest_path().display()
        )),
    }
}
