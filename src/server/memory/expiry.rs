//! Active expiry of keys and hash fields. A cycle runs about 10 times per second and repeats after a short pause while expired keys
//! remain. A million keys that expire together are therefore gone in seconds, sparse expired keys do not
//! accumulate, and no request waits longer than one cycle. A cycle is bounded by an entry count; the clock
//! only measures its duration.

use crate::config::server::notify;
use crate::server::Server;
use crate::stdx::time::{Duration, Instant, Now};

/// Maximum entries examined per cycle, for keys and again for fields: each about 1 ms of work.
const ROUND_ENTRIES: usize = 2000;

/// Pause between cycles while expired keys remain, by `active-expire-effort`. Expiry takes about 20% of the
/// engine's time at effort 1 and 67% at effort 10.
fn cycle_pause(effort: usize) -> Duration {
    Duration::from_micros(4500_u64.saturating_sub(400 * effort as u64))
}

impl Server {
    /// Runs one active expiry cycle.
    pub(crate) fn expire_actively(&mut self, now: Now) {
        self.memory.next_expiry = None;
        // The data set must not change while clients are paused, so that replicas can catch up.
        let is_suspended =
            self.memory.active_expire_off || self.stream_is_held() || self.cx.hub.is_paused(now.mono, true);
        // A deletion that cannot be committed would make later reads and messages wait.
        let cannot_write = self.lacks_lease(now.mono) || !self.commits.can_commit();
        if self.replication.is_replica() || is_suspended || cannot_write {
            return;
        }
        let clock = self.scripting.clock();
        let began = clock.map(|clock| clock());
        let (expired, is_cut_short) = self.cx.keyspace.expire_some(now.wall.as_millis(), ROUND_ENTRIES);
        for (db, key) in expired {
            self.cx.metrics.stats.expired_keys += 1;
            self.feed(db, &[b"DEL", &key]);
            self.touch(db, &key);
            self.notify(notify::EXPIRED, "expired", db, &key);
        }
        let (hashes, has_more_fields) =
            self.cx.keyspace.expire_some_fields(now.wall.as_millis(), ROUND_ENTRIES);
        for expired in &hashes {
            self.cx.metrics.stats.actively_expired_fields += expired.names.len() as u64;
            self.report_expired_fields(expired);
        }
        if is_cut_short || has_more_fields {
            self.cx.metrics.stats.expiry_cut_short += 1;
            self.memory.next_expiry = Some(now.mono + cycle_pause(self.cx.config.stock.expire_effort));
        }
        if let (Some(clock), Some(began)) = (clock, began) {
            let took = clock().since(began);
            self.cx.metrics.stats.expiry_took += took;
            self.cx.note_if_slow(now, "expire-cycle", took);
        }
    }

    /// Runs the next cycle if the previous one left expired keys and the pause has elapsed.
    pub(crate) fn continue_expiry(&mut self, now: Now) {
        if self.memory.next_expiry.is_some_and(|at| now.mono >= at) {
            self.expire_actively(now);
        }
    }

    pub(crate) fn expiry_wakeup(&self) -> Option<Instant> {
        self.memory.next_expiry
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::server::ServerConfig;
    use crate::server::Input;
    use crate::store::{Str, Value};

    #[test]
    fn higher_effort_shortens_pause() {
        assert!(cycle_pause(1) > Duration::from_millis(4) && cycle_pause(10) < Duration::from_millis(1));
    }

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
