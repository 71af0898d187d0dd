//! Applies imported commands, scripts and libraries, and decides when the target may do so.

use super::copy::count_keys;
use super::protocol::Failure;
use crate::commands::CommandContext;
use crate::model::cluster::{SlotSet, key_slot};
use crate::resp::spec::{MAY_REPLICATE, WRITE};
use crate::resp::{Protocol, Writer};
use crate::server::Server;
use crate::server::shared::table::Run;
use crate::stdx::time::{Duration, Now};
use std::collections::BTreeSet;

/// Kept free for the growth of tables and for one slice of the import.
const MEMORY_MARGIN_BYTES: u64 = 256 * 1024;
/// The import waits while a replica has more output queued. Lower output buffer limits reduce this.
const REPLICA_BYTES_MAX: usize = 32 << 20;
/// A quarter of the queue length at which a stalled disk makes the server refuse writes.
const AOF_BYTES_MAX: u64 = 16 << 20;
/// Eviction waits at most this long for the keys of a failed import to be freed.
pub(super) const FREEING_TIME_MAX: Duration = Duration::from_secs(2);

impl Server {
    /// What must pass before this server may write, under the same rules as for a client.
    pub(super) fn import_obstacle(&self, now: Now) -> Option<&'static str> {
        Some(if self.master_topology().is_none() || self.persistence.loading {
            "a slot map that names it as master"
        } else if self.scripting.is_busy() {
            "the end of a busy script"
        } else if self.cx.hub.is_paused(now.mono, true) || self.stream_is_held() {
            "the end of a write pause"
        } else if self.lacks_lease(now.mono) {
            "its write lease"
        } else if self.replication.refuse_write(now).is_some() {
            "the replicas that min-replicas-to-write requires"
        } else if self.disk_write_refusal().is_some() {
            "its disk, which is failing"
        } else {
            return None;
        })
    }

    /// The queue that is too long for more imported data, if any.
    pub(super) fn import_backpressure(&self) -> Option<&'static str> {
        let limit = self.replication.settings.limit;
        let limits = [limit.hard_bytes / 4, limit.soft_bytes / 2].into_iter().filter(|&bytes| bytes > 0);
        let bytes_max = limits.fold(REPLICA_BYTES_MAX, usize::min);
        if self.replication.replicas.attached().any(|replica| replica.waiting_bytes() > bytes_max) {
            return Some("a replica to read its stream");
        }
        (self.persistence.aof.queue.waiting_bytes() > AOF_BYTES_MAX)
            .then_some("its append-only file to be written")
    }

    /// Whether usage exceeds `maxmemory`, without `buffer_bytes` of the import's own buffers.
    pub(super) fn exceeds_maxmemory_without(&self, buffer_bytes: usize) -> bool {
        let max = self.cx.config.memory.max_bytes;
        max > 0 && self.used_bytes().saturating_sub(self.not_counted_bytes() + buffer_bytes as u64) > max
    }

    /// Fails unless `bytes` more fit into `maxmemory` and the machine's memory.
    pub(super) fn check_import_memory(&self, bytes: u64, buffer_bytes: usize) -> Result<(), Failure> {
        let used = self.used_bytes();
        let counted = used.saturating_sub(self.not_counted_bytes() + buffer_bytes as u64);
        let needed = bytes.saturating_add(MEMORY_MARGIN_BYTES);
        let limits = [
            ("maxmemory", self.cx.config.memory.max_bytes, counted, "raise maxmemory"),
            ("the machine's memory", self.memory.eviction.machine_bytes, used, "add memory"),
        ];
        for (name, limit, used, remedy) in limits {
            if limit > 0 && used.saturating_add(needed) > limit {
                return Err(Failure::permanent(format!(
                    "the target lacks memory: it uses {used} bytes and needs at least {needed} more, but {name} \
                     is {limit} bytes; {remedy} on the target, or move fewer slots"
                )));
            }
        }
        Ok(())
    }

    /// Whether deleted keys still use memory, so that a lack of memory may be temporary.
    pub(super) fn holds_deleted_keys(&self) -> bool {
        self.is_freeing() || self.cx.keyspace.snapshot_holds_removed_keys()
    }

    pub(super) fn delete_imported_keys(&mut self, now: Now, slots: &SlotSet) {
        if count_keys(&self.cx.keyspace, slots) > 0 {
            self.cluster.moves.freeing_until = now.mono + FREEING_TIME_MAX;
            self.trim_slots(now, slots);
        }
    }

    /// Runs a data command as a replica would: keys do not expire, and no client is notified. `reply` is
    /// scratch space.
    pub(super) fn import_command(
        &mut self,
        now: Now,
        slots: &SlotSet,
        argv: &[&[u8]],
        reply: &mut Vec<u8>,
    ) -> Result<(), Failure> {
        let id = argv.first().and_then(|name| self.cx.table.find(name));
        let id = id.ok_or_else(|| Failure::transient("the target does not know a command of the import"))?;
        let entry = self.cx.table.entry(id);
        let name = entry.spec.name;
        let failed = |reason: &str| Failure::transient(format!("{name} failed on the target: {reason}"));
        self.cx.table.takes(id, argv).map_err(|_| failed("wrong arguments"))?;
        let flags = entry.spec.flags | entry.command.subcommand(argv).map_or(0, |row| row.spec.flags);
        let handler = match entry.run {
            Run::Data(handler) if flags & (WRITE | MAY_REPLICATE) != 0 => handler,
            _ => return Err(failed("only writes to keys can be imported")),
        };
        let mut keys = entry.command.key_positions(argv).filter_map(|at| argv.get(at)).peekable();
        if keys.peek().is_none() || !keys.all(|key| slots.contains(key_slot(key))) {
            return Err(failed("its keys are not in the moving slots"));
        }
        self.effects.noting = false;
        let mut context = CommandContext {
            now,
            keyspace: &mut self.cx.keyspace,
            db: 0,
            rng: &mut self.cx.rng,
            effects: &mut self.effects,
            keep_expired: true,
            obeys: true,
            no_touch: false,
            string_bytes_max: usize::MAX,
            in_script: false,
        };
        reply.clear();
        let result = handler(&mut context, argv, &mut Writer::new(reply, Protocol::Resp2));
        (self.effects.keyspace_hits, self.effects.keyspace_misses) = (0, 0);
        self.apply_effects(0, argv);
        // Only the error code is reported, because the text may quote a user's data.
        let code =
            |text: &str| failed(&format!("{} error", text.split([' ', '\r']).next().unwrap_or_default()));
        match (result, reply.strip_prefix(b"-")) {
            (Err(error), _) => Err(code(&error.to_string())),
            (Ok(()), Some(text)) => Err(code(&String::from_utf8_lossy(text))),
            (Ok(()), None) => Ok(()),
        }
    }

    pub(super) fn import_script(&mut self, text: &[u8]) -> Result<(), Failure> {
        let loaded = self.load_script(text);
        loaded
            .map(drop)
            .map_err(|error| Failure::transient(format!("the target cannot load a script: {error}")))
    }

    /// `imported` holds the sources of the libraries that this import has loaded.
    pub(super) fn import_library(
        &mut self,
        text: &[u8],
        imported: &mut BTreeSet<Vec<u8>>,
    ) -> Result<(), Failure> {
        if let Some((name, existing)) = self.functions.library_named_in(text) {
            if existing == text {
                return Ok(());
            }
            if !imported.remove(existing) {
                return Err(Failure::permanent(format!(
                    "function library '{name}' has different code on the source and the target; load the same \
                     code on both with FUNCTION LOAD REPLACE"
                )));
            }
        }
        self.replace_library(text).map_err(|reason| {
            Failure::permanent(format!(
                "the target cannot load a function library of the source: {reason}; delete the conflicting \
                 library with FUNCTION DELETE"
            ))
        })?;
        imported.insert(text.to_vec());
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::rebuild::CommandSink;
    use crate::config::server::ServerConfig;
    use crate::stdx::time::{Instant, Wall};
    use crate::store::{Str, Value};

    #[test]
    fn keys_that_a_snapshot_still_needs_count_as_deleted_keys() {
        let now = Now { mono: Instant::from_millis(1), wall: Wall(1_700_000_000_000) };
        let mut config = ServerConfig::default();
        config.cluster.enabled = true;
        let mut server = Server::new(config, 7, now);
        server.cx.keyspace.insert_loaded(0, b"key", Value::Str(Str::text(b"value")), None, None);
        assert!(server.cx.keyspace.begin_snapshot(Box::new(CommandSink::new())));
        assert!(!server.holds_deleted_keys());
        server.delete_imported_keys(now, &SlotSet::all());
        assert!(server.holds_deleted_keys());
    }
}
