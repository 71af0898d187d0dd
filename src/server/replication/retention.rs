//! Lets a backlog of the default size grow while a replica is away or behind, so that a restart needs no full sync.
//! While all replicas are current, it costs no memory.

use super::Replicator;
use super::stream::Stream;
use crate::base::config::server::ServerConfig;
use crate::base::model::{Address, Offset, ReplId};
use crate::base::stdx::time::{Duration, Instant};
use std::collections::BTreeMap;

/// Long enough for a host to reboot.
const ABSENCE_MAX: Duration = Duration::from_secs(600);
const CHECK_PERIOD: Duration = Duration::from_millis(100);
const REPLICAS_MAX: usize = 256;
/// Beyond this part of the data set, the memory would cost more than a full sync.
const DATA_PER_BACKLOG: u64 = 8;

#[derive(Default)]
pub(super) struct Retention {
    /// The replication ID that `positions` refer to.
    replid: Option<ReplId>,
    /// The offset from which each replica would resume, and when it was last online.
    positions: BTreeMap<Address, (Offset, Instant)>,
    next_check: Instant,
}

impl Retention {
    /// Returns the lowest offset that a replica needs, if one is away or lags by more than half of the configured size.
    /// `expected` are the servers that will follow this one if it has just been promoted.
    fn needed_offset<'a>(
        &mut self,
        now: Instant,
        stream: &Stream,
        online: impl Iterator<Item = (&'a Address, Offset)>,
        expected: &[Address],
    ) -> Option<Offset> {
        let backlog = stream.backlog()?;
        if self.replid.as_ref() != Some(stream.replid()) {
            self.replid = Some(stream.replid().clone());
            let fork = stream.replid2().map(|(_, offset)| *offset);
            self.positions =
                expected.iter().filter_map(|address| Some((address.clone(), (fork?, now)))).collect();
        }
        for (address, acked) in online {
            let position = (acked.clamp(backlog.start(), backlog.end()), now);
            if let Some(known) = self.positions.get_mut(address) {
                *known = position;
            } else if self.positions.len() < REPLICAS_MAX {
                self.positions.insert(address.clone(), position);
            }
        }
        self.positions.retain(|_, (offset, seen)| backlog.covers(*offset) && now.since(*seen) < ABSENCE_MAX);
        let lowest = self.positions.values().map(|(offset, _)| *offset).min()?;
        let is_any_away = self.positions.values().any(|(_, seen)| *seen < now);
        (is_any_away || backlog.end() - lowest > stream.backlog_bytes() as u64 / 2).then_some(lowest)
    }
}

/// `used_bytes` is the memory that counts against `maxmemory`. The growth does not count, so it must leave room for data.
fn bytes_max(config: &ServerConfig, used_bytes: u64, output_bytes_max: usize) -> usize {
    let room = match config.memory.max_bytes {
        _ if config.has_backlog_size => 0,
        0 => u64::MAX,
        limit => limit.saturating_sub(used_bytes) / 4,
    };
    // A partial resync queues all missed bytes at once, and new writes follow them.
    usize::try_from(room.min(used_bytes / DATA_PER_BACKLOG)).unwrap_or(usize::MAX).min(output_bytes_max / 2)
}

impl Replicator {
    /// Returns the oldest offset that the backlog should hold, if a check is due and finds one. The caller then measures
    /// its memory for [`Replicator::grow_backlog`].
    pub(crate) fn check_backlog(&mut self, now: Instant) -> Option<Offset> {
        if now < self.retention.next_check {
            return None;
        }
        self.retention.next_check = now + CHECK_PERIOD;
        let online = self.replicas.readers().filter(|replica| replica.is_online() && replica.acked > 0);
        let online = online.map(|replica| (&replica.address, replica.acked));
        let expected = if self.is_master() { &self.supervision.servers[..] } else { &[] };
        let needed = self.retention.needed_offset(now, &self.stream, online, expected);
        if needed.is_none() {
            self.stream.resize_backlog(self.stream.backlog_bytes());
        }
        needed
    }

    pub(crate) fn grow_backlog(&mut self, needed: Offset, config: &ServerConfig, used_bytes: u64) {
        self.stream.keep_from(needed, bytes_max(config, used_bytes, self.settings.limit.bytes_max()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::stdx::Rng;
    use crate::base::stdx::buffer::BufferCounter;

    const SIZE: usize = 1000;

    struct Master {
        stream: Stream,
        retention: Retention,
        now: Instant,
        servers: [Address; 2],
    }

    impl Master {
        fn new() -> Self {
            let replid = ReplId::random(&mut Rng::with_seed(1));
            let mut stream = Stream::counted_in(BufferCounter::default(), replid.clone(), SIZE);
            stream.adopt(replid, 0);
            let servers = [1, 2].map(|port| Address::new("host", port));
            Master { stream, retention: Retention::default(), now: Instant::ZERO, servers }
        }

        /// Writes for some seconds, while the first `online` servers acknowledge everything.
        fn run(&mut self, seconds: u64, bytes_per_second: usize, online: usize) {
            for _ in 0..seconds {
                self.now = self.now + Duration::from_secs(1);
                self.stream.repeat(&vec![0; bytes_per_second]);
                self.stream.drop_fresh();
                let acked = self.servers[..online].iter().map(|address| (address, self.stream.offset()));
                match self.retention.needed_offset(self.now, &self.stream, acked, &self.servers) {
                    Some(offset) => self.stream.keep_from(offset, 100 * SIZE),
                    None => self.stream.resize_backlog(SIZE),
                }
            }
        }

        fn covers(&self, offset: Offset) -> bool {
            self.stream.backlog().unwrap().covers(offset)
        }
    }

    #[test]
    fn the_backlog_grows_only_while_a_replica_is_away() {
        let mut master = Master::new();
        master.run(50, 300, 2);
        assert_eq!(master.stream.backlog_used(), SIZE);
        let left_at = master.stream.offset();
        master.run(200, 300, 1);
        // A replica may return without its last writes.
        assert!(master.covers(left_at - 500));
        master.run(1, 300, 2);
        assert_eq!(master.stream.backlog_used(), SIZE);
    }

    #[test]
    fn the_memory_is_freed_when_a_replica_cannot_resume_or_stays_away() {
        for (seconds, bytes_per_second) in [(340, 300), (601, 10)] {
            let mut master = Master::new();
            master.run(5, 300, 2);
            master.run(seconds - 20, bytes_per_second, 1);
            assert!(master.stream.backlog_used() > 5 * SIZE);
            master.run(20, bytes_per_second, 1);
            assert_eq!(master.stream.backlog_used(), SIZE);
        }
    }

    #[test]
    fn a_promoted_server_waits_for_the_former_master() {
        let mut master = Master::new();
        master.run(50, 300, 0);
        let fork = master.stream.offset();
        master.stream.fork(ReplId::random(&mut Rng::with_seed(2)));
        master.run(200, 300, 1);
        assert!(master.covers(fork));
        master.run(1, 300, 2);
        assert_eq!(master.stream.backlog_used(), SIZE);
    }

    #[test]
    fn growth_is_bounded_by_the_data_by_maxmemory_and_by_the_output_limit() {
        let mut config = ServerConfig::default();
        assert_eq!((bytes_max(&config, 8000, usize::MAX), bytes_max(&config, 8000, 600)), (1000, 300));
        for (limit, expected) in [(100_000, 1000), (8400, 100), (7000, 0)] {
            config.memory.max_bytes = limit;
            assert_eq!(bytes_max(&config, 8000, usize::MAX), expected);
        }
        let explicit = ServerConfig { has_backlog_size: true, ..ServerConfig::default() };
        assert_eq!(bytes_max(&explicit, 8000, usize::MAX), 0);
    }
}
