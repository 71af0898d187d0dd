//! Reads which writes of a combined world a process or a directory holds, and edits them as an operator would.

use super::{Directory, Options, Persistence, Process};
use crate::simulation::values::Values;
use vedette::base::stdx::time::Now;
use vedette::data::store::{Keyspace, Value};
use vedette::server::Server;

/// Precedes the ID of the write in the name of its key.
pub const ID_SEPARATOR: char = '@';

pub(super) fn write_id(key: &[u8]) -> Option<u64> {
    let start = key.iter().rposition(|byte| char::from(*byte) == ID_SEPARATOR)? + 1;
    Some(key[start..].iter().fold(0, |id, digit| id * 10 + u64::from(digit - b'0')))
}

pub(super) fn writes_of(keyspace: &Keyspace) -> Values {
    keyspace.iter(0).filter_map(|entry| write_id(entry.key())).collect()
}

impl Process {
    pub fn writes_in_memory(&self) -> Values {
        // The offset is already that of the restored data.
        if let Some(load) = &self.restore.load {
            return load.writes.clone();
        }
        // A stored snapshot lasts exactly as long as the process.
        writes_of(self.out.load.as_ref().map_or(self.server.keyspace(), |load| &load.snapshot.keyspace))
    }

    pub fn key_count(&self) -> usize {
        self.server.key_count()
    }

    /// Each execution of a proxied write appends one byte.
    pub fn repeated_writes(&self) -> Values {
        let entries = self.server.keyspace().iter(0);
        entries
            .filter(|entry| matches!(entry.value(), Value::Str(text) if text.to_vec().len() > 1))
            .filter_map(|entry| write_id(entry.key()))
            .collect()
    }

    /// Whether the append-only file has everything that the core has executed.
    pub fn is_aof_current(&self) -> bool {
        self.aof_writer.as_ref().is_some_and(|writer| writer.is_complete() && self.server.is_log_on())
    }
}

impl Directory {
    /// What a start from this directory would load. Loading is slow, so the result is kept until a file changes.
    pub fn writes(&mut self, now: Now, options: Options) -> Values {
        let files: Vec<&[u8]> = match options.persistence {
            Persistence::AppendOnly => self.aof.files().collect(),
            _ => self.snapshot.as_deref().into_iter().collect(),
        };
        if files.is_empty() {
            return Values::default();
        }
        // A snapshot ends with its checksum, and an append-only file with its offset.
        let summarize = |file: &&[u8]| (file.len(), file[file.len().saturating_sub(32)..].to_vec());
        let version: Vec<_> = files.iter().map(summarize).collect();
        if self.loaded_version != version {
            let mut server = Server::new(options.config(1, None), 0, now);
            server.loading_begins(now);
            self.clone().load(now, &mut server, options);
            (self.loaded_version, self.loaded_writes) = (version, writes_of(server.keyspace()));
        }
        self.loaded_writes.clone()
    }

    pub fn has_staged_file(&self) -> bool {
        self.staged.is_some()
    }

    pub fn delete_writer_file(&mut self) {
        self.aof.writer = None;
    }

    /// Drops what was not fsynced. A snapshot is fsynced before it replaces the previous one.
    pub fn drop_unsynced(&mut self, rng: &mut vedette::base::stdx::Rng) {
        self.aof.cut_power(rng);
    }

    /// Cuts one command from the append-only file, and returns the ID of its write.
    pub fn cut_command(&mut self, rng: &mut vedette::base::stdx::Rng) -> Option<u64> {
        self.aof.cut_command(rng)
    }
}
