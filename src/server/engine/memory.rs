//! Decides when keys may be evicted or expired, and propagates each removal.

use super::Server;
use crate::base::config::server::notify;
use crate::base::session::Session;
use crate::base::stdx::time::Now;
use crate::data::store::eviction::Policy;
use crate::server::memory::clients;
use crate::server::memory::evict::{Meter, SliceEnd, policy_of, slice_keys};
use crate::server::memory::expiry::ROUND_ENTRIES;
use crate::server::pipeline::notify::publish_event;

impl Server {
    /// Sets the allocation meter and the machine's total memory. Called once at startup.
    pub(crate) fn set_meter(&mut self, meter: Meter, machine_bytes: u64) {
        self.memory.set_meter(meter, machine_bytes);
    }

    /// Memory that is excluded from the limit, because evicting would not shrink it. A buffer for another process
    /// needs no term here: it counts itself.
    pub(crate) fn not_counted_bytes(&self) -> u64 {
        // As in Redis, the backlog counts against the limit. Its growth for an absent replica must evict nothing.
        let stream = self.replication.stream();
        let buffers =
            self.cx.buffers.bytes().saturating_sub(stream.backlog_used().min(stream.backlog_bytes()));
        // Old values and output of a running snapshot or verification, and data that awaits a lazy free.
        let old_data = self.cx.keyspace.snapshot_bytes()
            + self.verification.result_bytes()
            + self.persistence.snapshot().ahead_bytes()
            + self.cx.keyspace.garbage_counters().pending_bytes();
        // The tables for proxies and for the next tracking broadcast.
        let tables = self.cx.completions.memory_bytes()
            + self.messages.memory_bytes()
            + self.cx.hub.tracking.pending_bytes();
        self.restore.staging_bytes() + (buffers + old_data + tables) as u64
    }

    /// Call it after flushing a database or dropping slots. The size of the removed keys is estimated from a sample, which
    /// can miss a few huge values. Until the keys are freed, memory that nothing else explains is therefore taken to be theirs.
    pub(super) fn measure_flushed_keys(&mut self) {
        let keyspace = &self.cx.keyspace;
        if self.cx.config.memory.max_bytes > 0
            && (keyspace.has_garbage() || keyspace.snapshot_holds_removed_keys())
        {
            let known = self.not_counted_bytes()
                + self.memory.eviction().startup_bytes
                + keyspace.estimated_bytes() as u64;
            let missed = self.memory.used_bytes(&self.cx).saturating_sub(known);
            self.cx.keyspace.add_flushed_bytes(missed as usize);
        }
    }

    /// Whether usage exceeds `maxmemory`.
    fn exceeds_maxmemory(&self) -> bool {
        let max = self.cx.config.memory.max_bytes;
        if max == 0 {
            return false;
        }
        if self.memory.used_bytes(&self.cx) <= max {
            return false;
        }
        // In this order, memory that another thread frees meanwhile causes no eviction.
        let excluded = self.not_counted_bytes() + self.cx.hub.evicted_client_bytes() as u64;
        self.memory.used_bytes(&self.cx).saturating_sub(excluded) > max
    }

    fn may_evict(&self, now: Now) -> bool {
        // A suspended script's writes are not yet propagated, so an eviction would be propagated ahead of
        // them.
        if self.persistence.is_loading()
            || self.cx.hub.pause.is_some()
            || self.restore.holds_clients()
            || self.scripting.is_busy()
        {
            return false;
        }
        match self.replication.is_replica() {
            true => !self.cx.config.memory.replica_ignores_max,
            false => {
                self.cx.gate.has_lease(now.mono) && !self.cluster.import_suspends_eviction(&self.cx, now.mono)
            }
        }
    }

    /// Evicts keys until usage is within the limit or the slice is used up. Cheap when already within the
    /// limit.
    pub(crate) fn evict(&mut self, now: Now) {
        let is_due = self.exceeds_maxmemory() && self.may_evict(now);
        let end = if is_due { self.evict_slice(now) } else { SliceEnd::Done };
        self.memory.end_slice(&mut self.cx, now.mono, end);
    }

    fn evict_slice(&mut self, now: Now) -> SliceEnd {
        // Lua collects only while a script runs, so its garbage could displace keys or block writes indefinitely.
        self.scripting.free_garbage();
        self.functions.free_garbage();
        if !self.exceeds_maxmemory() {
            return SliceEnd::Done;
        }
        for _ in 0..slice_keys(self.cx.config.memory.eviction_tenacity) {
            let Some((db, key)) = self.memory.choose_victim(&mut self.cx, now) else {
                // The keys of frozen slots are about to leave or to become evictable again.
                let will_pass = self.cx.keyspace.has_frozen_slots()
                    && policy_of(&self.cx.config.memory) != Policy::NoEviction;
                return if will_pass { SliceEnd::Done } else { SliceEnd::NoVictim };
            };
            if let Some(command) = self.memory.evict(&mut self.cx, db, &key) {
                self.feed(db, &[command, &key]);
                self.touch(db, &key);
                publish_event(&self.cx, notify::EVICTED, "evicted", db, &key);
            }

            if !self.exceeds_maxmemory() {
                return SliceEnd::Done;
            }
        }
        SliceEnd::Unfinished
    }

    pub(super) fn evict_clients(&mut self, running: Option<(&mut Session, usize)>) {
        // Closing these connections would interrupt a failover, a slot move or cluster pub/sub.
        clients::evict(&mut self.cx, running, |id| {
            self.replication.supervision().supervisors.contains(&id)
                || self.cluster.bus().is_link(id)
                || self.cluster.moves().is_import_session(id)
        });
    }

    /// Runs one active expiry cycle.
    pub(super) fn expire_actively(&mut self, now: Now) {
        // The data set must not change while clients are paused, so that replicas can catch up.
        let is_suspended =
            self.restore.holds_clients() || self.stream_is_held() || self.cx.hub.is_paused(now.mono, true);
        // A deletion that cannot be committed would make later reads and messages wait.
        let cannot_write = self.replication.lacks_lease(now.mono) || !self.commits.can_commit();
        if !self.memory.begin_expiry_cycle() || self.replication.is_replica() || is_suspended || cannot_write
        {
            return;
        }
        let began = self.cx.metrics.clock().map(|clock| clock());
        let (expired, has_more_keys) = self.cx.keyspace.expire_some(now.wall.as_millis(), ROUND_ENTRIES);
        expired.into_iter().for_each(|(db, key)| self.report_expired_key(db, &key));
        let (hashes, has_more_fields) =
            self.cx.keyspace.expire_some_fields(now.wall.as_millis(), ROUND_ENTRIES);
        for expired in &hashes {
            self.cx.metrics.stats.actively_expired_fields += expired.names.len() as u64;
            self.report_expired_fields(expired);
        }
        self.memory.end_expiry_cycle(&mut self.cx, now, began, has_more_keys || has_more_fields);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::config::server::ServerConfig;
    use crate::base::stdx::time::Duration;
    use crate::data::store::{Str, Value};
    use crate::server::Input;

    #[test]
    fn mass_expiry_completes_within_one_second() {
        const KEYS: usize = 100_000;
        let start = Now::at_millis(1_000_000);
        let mut server = Server::new(ServerConfig::default(), 1, start);
        for number in 0..KEYS {
            let (key, end) = (format!("key:{number}"), start.wall.as_millis() + 5);
            server.cx.keyspace.insert_loaded(0, key.as_bytes(), Value::Str(Str::new(b"v")), Some(end), None);
        }
        let (mut now, mut rounds) = (start, 0);
        while server.cx.keyspace.total_len() > 0 {
            let wakeup = server.next_wakeup(now).unwrap();
            let passed = wakeup.since(start.mono).max(Duration::from_millis(10));
            now = Now::at_millis(1_000_001 + passed.as_millis() as u64);
            server.handle(now, Input::Tick, &mut Vec::new());
            rounds += 1;
            assert!(
                rounds < 1000 && passed < Duration::from_secs(1),
                "{} left",
                server.cx.keyspace.total_len()
            );
        }
    }

    /// In a large cache, expired keys accumulate if the cycles examine only 20,000 keys per second.
    #[test]
    fn sparse_expired_keys_are_removed_promptly() {
        let start = Now::at_millis(1_000_000);
        let mut server = Server::new(ServerConfig::default(), 1, start);
        for number in 0..100_000 {
            let end = (number % 20 == 0).then(|| start.wall.as_millis() + 5);
            server.cx.keyspace.insert_loaded(
                0,
                format!("key:{number}").as_bytes(),
                Value::Str(Str::new(b"v")),
                end,
                None,
            );
        }
        let mut passed = Duration::from_millis(10);
        while server.cx.keyspace.total_len() > 95_000 {
            server.handle(
                Now::at_millis(1_000_000 + passed.as_millis() as u64),
                Input::Tick,
                &mut Vec::new(),
            );
            passed += Duration::from_millis(10);
            assert!(passed < Duration::from_secs(1), "{} left", server.cx.keyspace.total_len());
        }
    }
}
