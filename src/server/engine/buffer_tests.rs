//! Data that does not grow loses no key and refuses no write, whatever the readers of the server's buffers do.

use crate::base::config::server::ServerConfig;
use crate::base::model::cluster::{
    Announcement, ClusterMap, MapVersion, MoveAttempt, Node, Shard, SlotSet, key_slot,
};
use crate::base::model::{Address, GroupId};
use crate::base::resp::{Batch, Limits, Parser, encode};
use crate::base::session::{Outbox, SessionId};
use crate::base::stdx::buffer::BufferKind;
use crate::base::stdx::test_allocator::used_bytes;
use crate::base::stdx::time::Now;
use crate::server::cluster::link::{LinkAction, LinkEvent, LinkId};
use crate::server::memory::evict::Meter;
use crate::server::persistence::aof::queue::Item;
use crate::server::replication::spill::{Event, Job};
use crate::server::{Action, Input, Server};
use bytes::Bytes;
use std::collections::VecDeque;
use std::sync::Arc;

/// A key always gets a value of the same size. 33,000 bytes are just over half of a block.
const VALUE_BYTES: [usize; 10] = [1, 20, 20, 90, 90, 700, 5_000, 33_000, 33_000, 70_000];
const KEYS: usize = 120;
const ROUNDS: usize = 4;
/// Holds one round of writes.
const BACKLOG: &str = "2mb";

#[derive(Clone, Copy, Debug, PartialEq)]
enum Reader {
    Replica,
    Archiver,
    SyncingReplica,
    Backup,
    AofWriter,
    MoveTarget,
    Peer,
    Subscriber,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Pace {
    Hangs,
    Lags,
    /// Is away for one round, and then catches up.
    Returns,
}

fn readers_of(kind: BufferKind) -> &'static [Reader] {
    match kind {
        BufferKind::Stream => &[Reader::Replica, Reader::Archiver],
        BufferKind::Snapshot => &[Reader::SyncingReplica, Reader::Backup],
        BufferKind::Aof => &[Reader::AofWriter],
        BufferKind::SlotMove => &[Reader::MoveTarget],
        BufferKind::Bus => &[Reader::Peer],
    }
}

/// A master and the I/O layer around it.
struct Master {
    server: Server,
    now_ms: u64,
    client: SessionId,
    readers: Vec<Arc<Outbox>>,
    link: Option<LinkId>,
    link_queue: VecDeque<Bytes>,
    /// The bytes of a slot move's stream that its target has read.
    imported_bytes: usize,
}

impl Master {
    fn new(directives: &str) -> Self {
        let mut config = ServerConfig::default();
        config.apply_text(directives, "test").unwrap();
        let (now_ms, has_aof) = (1_000_000, config.aof.enabled);
        let mut server = Server::new(config, 1, Now::at_millis(now_ms));
        server.set_meter(Meter { used: used_bytes, peak: used_bytes }, 0);
        if has_aof {
            server.log_opened(0);
        }
        let (readers, link_queue) = Default::default();
        let mut master =
            Master { server, now_ms, client: 0, readers, link: None, link_queue, imported_bytes: 0 };
        master.client = master.connect().0;
        master
    }

    fn connect(&mut self) -> (SessionId, Arc<Outbox>) {
        let (address, outbox) = (([127, 0, 0, 1], 5).into(), Arc::new(Outbox::default()));
        (self.server.open(Now::at_millis(self.now_ms), address, address, outbox.clone()).unwrap().0, outbox)
    }

    fn send(&mut self, session: SessionId, argv: &[impl AsRef<[u8]>]) -> String {
        let (mut request, mut batch, mut out) = (Vec::new(), Batch::default(), Vec::new());
        encode::command(&mut request, argv);
        batch.fill(&mut Parser::default(), &request, &Limits::AFTER_AUTH, 1).unwrap();
        let now = Now::at_millis(self.now_ms);
        self.server.execute_batch(now, session, &batch, &request, &|| now.mono, &mut out);
        String::from_utf8_lossy(&out).into_owned()
    }

    #[track_caller]
    fn run(&mut self, argv: &[impl AsRef<[u8]>]) {
        let reply = self.send(self.client, argv);
        assert!(!reply.is_empty() && !reply.starts_with('-'), "{reply}");
    }

    fn handle(&mut self, input: Input) {
        let mut actions = Vec::new();
        self.server.handle(Now::at_millis(self.now_ms), input, &mut actions);
        for action in actions {
            match action {
                Action::Keep { ticket, .. } | Action::KeepWithGroupId { ticket, .. } => {
                    self.handle(Input::Kept { ticket, result: Ok(()) });
                }
                Action::Spill(Job::Write { id, offset, bytes }) => {
                    self.handle(Input::Spill(id, Event::Written { offset, len: bytes.len() }));
                }
                Action::Spill(Job::Read { id, offset, len }) => {
                    self.handle(Input::Spill(id, Event::Read { offset, bytes: vec![0; len] }));
                }
                Action::Link(LinkAction::Open { link, .. }) => self.link = Some(link),
                Action::Link(LinkAction::Send { bytes, .. }) => self.link_queue.push_back(bytes),
                Action::Link(LinkAction::Close { .. }) => panic!("the server gave up on its reader"),
                _ => {}
            }
        }
    }

    fn tick(&mut self) {
        self.now_ms += 1;
        self.handle(Input::Tick);
    }

    fn receive_on_link(&mut self, reply: String) {
        self.handle(Input::Link(LinkEvent::Received { link: self.link.unwrap(), bytes: reply.into() }));
    }

    /// Makes this the master of one of two shards, with the slot of `{m}`.
    fn set_map(&mut self, is_moving: bool) {
        let slots = SlotSet::from_iter([key_slot(b"m")]);
        let shard = |name: &str, slots, port| {
            let address = Address::new("127.0.0.1", port);
            let master = Node { announced: Announcement::assumed(&address), address, failed: false };
            Shard {
                name: name.to_owned(),
                slots,
                epoch: 1,
                config_epoch: port.into(),
                master,
                replicas: Vec::new(),
            }
        };
        let shards = vec![shard("own", slots.clone(), 1), shard("other", slots.complement(), 2)];
        let attempt =
            MoveAttempt { attempt: 2, slots, source: "own".into(), target: "other".into(), acks: 0, rate: 0 };
        let map = ClusterMap {
            name: "test".to_owned(),
            id: GroupId::from_bytes([1; 16]),
            version: MapVersion { layout: 1, revision: 1 + u64::from(is_moving) },
            shards,
            moves: Vec::from_iter(is_moving.then_some(attempt)),
        };
        self.run(&[&b"VEDETTE"[..], b"MAP", b"own", &map.encode()]);
    }

    fn add_reader(&mut self, lines: &[&str]) {
        let (session, outbox) = self.connect();
        for line in lines {
            let reply = self.send(session, &line.split(' ').collect::<Vec<_>>());
            assert!(!reply.starts_with('-'), "{reply}");
        }
        self.readers.push(outbox);
    }

    fn start_stream(&mut self) {
        let session = self.connect().0;
        self.send(session, &["PSYNC", "?", "-1"]);
        self.server.close(session);
    }

    fn join_cluster(&mut self) {
        self.send(self.client, &["VEDETTE", "LEASE", "own", "1", "60000", "0", "0", "1", ""]);
        self.tick();
        self.set_map(false);
    }

    /// Replicas and archivers resume at `offset`.
    fn attach(&mut self, reader: Reader, offset: u64) {
        let resume = format!("PSYNC {} {}", self.server.replication.stream().replid(), offset + 1);
        let archiver = format!("REPLCONF capa {}", crate::base::model::timestamp::ARCHIVER_CAPABILITY);
        match reader {
            Reader::Replica => (0..2).for_each(|_| self.add_reader(&[&resume])),
            Reader::Archiver => self.add_reader(&[&archiver, &resume]),
            Reader::SyncingReplica => self.add_reader(&["REPLCONF capa eof", "PSYNC ? -1"]),
            Reader::Backup => self.add_reader(&["REPLCONF capa eof rdb-only 1", "SYNC"]),
            Reader::Subscriber => self.add_reader(&["SUBSCRIBE news"]),
            Reader::AofWriter => {}
            Reader::MoveTarget | Reader::Peer => {
                if reader == Reader::MoveTarget {
                    self.set_map(true);
                } else {
                    self.run(&["PUBLISH", "news", "first"]);
                }
                self.tick();
                self.read(reader);
                self.receive_on_link("+OK\r\n".into());
            }
        }
        self.tick();
    }

    /// Takes one part of what waits for the reader.
    fn read(&mut self, reader: Reader) {
        self.readers.iter().for_each(|outbox| _ = outbox.drain(&mut Vec::new()));
        let queue = self.server.log_queue();
        if let Some(Item::Bytes { bytes, .. }) = queue.take_bytes() {
            queue.done(bytes);
        }
        let Some(bytes) = self.link_queue.pop_front() else { return };
        self.handle(Input::Link(LinkEvent::Written { link: self.link.unwrap(), bytes: bytes.len() }));
        let mut batch = Batch::default();
        batch.fill(&mut Parser::default(), &bytes, &Limits::TRUSTED, 1).unwrap();
        if let (Reader::MoveTarget, [_, _, chunk]) = (reader, &batch.argv(0, &bytes)[..]) {
            self.imported_bytes += chunk.len();
            self.receive_on_link(format!("+PROGRESS {}\r\n", self.imported_bytes));
        }
    }

    fn write(&mut self, key: usize, publishes: bool) {
        // Not allocated, because the meter would count it.
        static LONGEST: [u8; 70_000] = [b'v'; 70_000];
        let value = &LONGEST[..VALUE_BYTES[key % VALUE_BYTES.len()]];
        self.run(&[&b"SET"[..], format!("{{m}}{key}").as_bytes(), value]);
        if publishes {
            self.run(&[&b"PUBLISH"[..], b"news", value]);
        }
        self.tick();
    }
}

/// Fills a server to 90% of `maxmemory` and overwrites its keys. Returns by how much the buffers of `kind` grew, as
/// a multiple of the free memory.
fn overwrite(kind: BufferKind, reader: Reader, pace: Pace, policy: &str) -> usize {
    let case = format!("{reader:?} {pace:?} under {policy}");
    let is_cluster = matches!(reader, Reader::MoveTarget | Reader::Peer);
    let follows_stream = matches!(reader, Reader::Replica | Reader::Archiver | Reader::SyncingReplica);
    let yes_if = |condition| if condition { "yes" } else { "no" };
    let mut master = Master::new(&format!(
        "maxmemory-policy {policy}\nrepl-backlog-size {}\nrepl-diskless-sync-delay 0\ncluster-enabled {}\n\
         appendonly {}\nclient-output-buffer-limit pubsub 40kb 0 0\n",
        if follows_stream { BACKLOG } else { "16kb" },
        yes_if(is_cluster),
        yes_if(reader == Reader::AofWriter),
    ));
    if is_cluster {
        master.join_cluster();
    } else if follows_stream {
        // The backlog counts against `maxmemory`, so it must be full before the limit is chosen.
        master.start_stream();
    }
    for key in 0..2 * KEYS {
        master.write(key % KEYS, false);
        master.read(reader);
    }
    let used = used_bytes() - master.server.not_counted_bytes();
    master.run(&["CONFIG", "SET", "maxmemory", &(used * 10 / 9).to_string()]);

    let (buffers, offset) = (master.server.cx.buffers.clone(), master.server.replication.stream().offset());
    let reconnects = pace == Pace::Returns && kind == BufferKind::Stream && reader != Reader::Subscriber;
    let (before, mut peak) = (buffers.bytes_of(kind), 0);
    for step in 0..ROUNDS * KEYS {
        if step == if reconnects { KEYS } else { 0 } {
            master.attach(reader, offset);
        }
        master.write(step % KEYS, matches!(reader, Reader::Peer | Reader::Subscriber));
        peak = peak.max(buffers.bytes_of(kind));
        let reads = match pace {
            Pace::Hangs => 0,
            // The AOF writer takes up to 1 MiB at once, the others about 64 KiB.
            Pace::Lags => {
                usize::from((step + 1).is_multiple_of(if reader == Reader::AofWriter { 200 } else { 20 }))
            }
            Pace::Returns => 2 * usize::from(step > 2 * KEYS),
        };
        (0..reads).for_each(|_| master.read(reader));
        assert_eq!(master.server.memory.eviction().evicted_keys, 0, "{case}, step {step}");
        let counted = used_bytes() - master.server.not_counted_bytes();
        assert!(counted > used * 9 / 10, "{case}, step {step}: data is excluded from maxmemory");
    }
    assert_eq!(master.server.cx.keyspace.total_len(), KEYS, "{case}");
    let is_closed = master.readers.iter().any(|outbox| outbox.is_closed_now());
    assert_eq!(is_closed, reader == Reader::Subscriber, "{case}");
    if kind == BufferKind::Stream && follows_stream {
        assert_eq!(master.server.cx.metrics.stats.sync_partial_ok, master.readers.len() as u64, "{case}");
    }
    drop(master);
    assert_eq!(buffers.bytes(), 0, "{case}");
    peak.saturating_sub(before) / (used / 9) as usize
}

fn cases() -> impl Iterator<Item = (Pace, &'static str)> {
    [Pace::Hangs, Pace::Lags, Pace::Returns]
        .into_iter()
        .flat_map(|pace| [(pace, "allkeys-lru"), (pace, "noeviction")])
}

#[test]
fn slow_readers_cost_no_key_and_no_write() {
    for kind in BufferKind::ALL {
        for &reader in readers_of(kind) {
            for (pace, policy) in cases() {
                let growth = overwrite(kind, reader, pace, policy);
                assert!(growth >= 2, "{reader:?} {pace:?}: the buffers must far exceed the free memory");
            }
        }
    }
}

/// As in Redis, a subscriber's output counts against `maxmemory`, so only its own limit protects the keys.
#[test]
fn hung_subscriber_is_closed_at_its_limit_and_costs_no_key() {
    for policy in ["allkeys-lru", "noeviction"] {
        assert_eq!(overwrite(BufferKind::Stream, Reader::Subscriber, Pace::Hangs, policy), 0);
    }
}

/// Each write is a batch of its own, whose queue entries could take more memory than its bytes.
#[test]
fn short_writes_for_a_hung_reader_do_not_count_as_data() {
    for reader in [Reader::Replica, Reader::Peer] {
        let is_peer = reader == Reader::Peer;
        let mut master =
            Master::new(if is_peer { "cluster-enabled yes\n" } else { "repl-backlog-size 16kb\n" });
        if is_peer {
            master.join_cluster();
        } else {
            master.start_stream();
        }
        master.attach(reader, master.server.replication.stream().offset());
        let mut counted_after = |writes| {
            for _ in 0..writes {
                master.run(&[if is_peer { "PUBLISH" } else { "SET" }, "{m}", "v"]);
                master.tick();
            }
            used_bytes() - master.server.not_counted_bytes()
        };
        let (before, after) = (counted_after(1000), counted_after(3000));
        assert!(after < before + 32_000, "{reader:?}: {before} to {after}");
    }
}

#[test]
fn writes_of_a_script_are_not_buffered_without_replication_or_an_aof() {
    const SCRIPT: &str = "local value = string.rep('v', 50000)
        for _ = 1, 100 do redis.call('SET', 'key', value) end
        return string.match(redis.call('INFO', 'memory'), 'used_memory:(%d+)') + 0";
    for (directives, is_buffered) in [("", false), ("appendonly yes\n", true)] {
        let mut master = Master::new(directives);
        let before = used_bytes();
        let reply = master.send(master.client, &["EVAL", SCRIPT, "0"]);
        let during: u64 = reply[1..].trim().parse().expect(&reply);
        assert_eq!(during > before + 2_500_000, is_buffered, "{before} to {during}");
        assert_eq!(master.server.log_queue().waiting_bytes() > 5_000_000, is_buffered);
    }
}

#[test]
fn transaction_without_replicas_leaves_only_the_backlog_in_the_stream() {
    let mut master = Master::new("repl-backlog-size 16kb\n");
    master.start_stream();
    master.run(&["MULTI"]);
    (0..100).for_each(|_| master.run(&["SET", "key", &"v".repeat(50_000)]));
    master.run(&["INFO", "memory"]);
    let reply = master.send(master.client, &["EXEC"]);
    let excluded = reply.lines().find_map(|line| line.strip_prefix("mem_not_counted_for_evict:")).unwrap();
    assert!(excluded.parse::<u64>().unwrap() < 250_000, "{excluded}");
    assert!(master.server.replication.stream().offset() > 5_000_000);
}
