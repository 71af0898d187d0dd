//! RDB snapshots, the AOF, and loading the data set at startup.

pub mod aof;
pub mod integrity;
pub(crate) mod loading;
mod report;
pub mod snapshot;

use crate::base::config::server::ServerConfig;
use crate::base::model::persistence::Persistence as Kind;
use crate::base::stdx::buffer::BufferCounter;
use crate::base::stdx::time::Now;
use crate::data::commands::CommandError;
use crate::data::rdb::RdbWriteOptions;
use aof::Aof;
use snapshot::Snapshot;

#[derive(Default)]
pub(crate) struct Persistence {
    aof: Aof,
    snapshot: Snapshot,
    loading: bool,
    load_state: Option<loading::Loading>,
    /// Keys read by the last load. `loaded_expired` counts the keys that had expired.
    loaded_keys: u64,
    loaded_expired: u64,
    /// Keys that the server had after it replayed its AOF.
    replayed_keys: usize,
    loaded_files: integrity::LoadedFiles,
}

impl Persistence {
    pub(crate) fn new(now: Now, buffers: &BufferCounter) -> Self {
        let mut persistence = Persistence { aof: Aof::counted_in(buffers), ..Persistence::default() };
        // Save points count from the start, not from 1970.
        persistence.snapshot.last_saved = now.wall;
        persistence
    }

    #[inline]
    pub(crate) fn aof(&self) -> &Aof {
        &self.aof
    }

    #[inline]
    pub(crate) fn aof_mut(&mut self) -> &mut Aof {
        &mut self.aof
    }

    #[inline]
    pub(crate) fn snapshot(&self) -> &Snapshot {
        &self.snapshot
    }

    /// The MISCONF error for writes while persistence is failing.
    #[inline]
    pub(crate) fn disk_write_refusal(&self, config: &ServerConfig, is_replica: bool) -> Option<CommandError> {
        if !is_replica && let Some(refusal) = self.aof.refuse_write() {
            return Some(refusal);
        }
        (self.snapshot.failing && config.stop_writes_on_bgsave_error && !config.save.is_empty()).then(|| {
            "MISCONF Redis is configured to save RDB snapshots, but it's currently unable to persist to disk. Commands that may modify the data set are disabled, because this instance is configured to report errors during writes if RDB snapshotting fails (stop-writes-on-bgsave-error option). Please check the Redis logs for details about the RDB error.".into()
        })
    }
}

pub(crate) fn configured_kind(config: &ServerConfig) -> Kind {
    if config.aof.enabled {
        Kind::Aof
    } else if config.save.is_empty() {
        Kind::None
    } else {
        Kind::Snapshots
    }
}

pub(crate) fn rdb_write_options(config: &ServerConfig) -> RdbWriteOptions {
    RdbWriteOptions { compress: config.rdb_compression, sum: config.rdb_checksum }
}
