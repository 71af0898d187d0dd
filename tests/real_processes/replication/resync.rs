//! A full sync completes under writes, and within the memory of one data set.

use super::mock_master::{MockMaster, REPLID, snapshot};
use super::*;
use crate::support::Peer;
use crate::support::bench::Bench;
use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use vedette::base::model::ReplId;
use vedette::server::{Action, Input};

const MB: usize = 1 << 20;
const SMALL_LIMIT: &[&str] =
    &["--client-output-buffer-limit", "replica 3mb 0 0", "--repl-diskless-sync-delay", "0"];

/// A link to a master that holds back the snapshot until it is released.
#[derive(Default)]
struct SlowLink {
    is_holding: AtomicBool,
    is_released: AtomicBool,
    delivered: AtomicUsize,
}

impl SlowLink {
    /// Closes the connection with the index `refused` at once.
    fn connect(replica: &Process, master: &Process, refused: Option<usize>) -> Arc<SlowLink> {
        let (link, listener) = (Arc::<SlowLink>::default(), TcpListener::bind("127.0.0.1:0").unwrap());
        let (port, target, shared) = (listener.local_addr().unwrap().port(), master.address(), link.clone());
        std::thread::spawn(move || {
            for (_, near) in
                listener.incoming().flatten().enumerate().filter(|(index, _)| Some(*index) != refused)
            {
                let Ok(far) = TcpStream::connect(&target) else { return };
                for (from, to) in [(near.try_clone().unwrap(), far.try_clone().unwrap()), (far, near)] {
                    let link = shared.clone();
                    std::thread::spawn(move || link.forward(from, to));
                }
            }
        });
        assert!(replica.connect().line(&format!("REPLICAOF 127.0.0.1 {port}")).is_ok());
        eventually("the snapshot starts", || link.is_holding.load(SeqCst));
        link
    }

    fn forward(&self, mut from: TcpStream, mut to: TcpStream) -> std::io::Result<()> {
        let mut buffer = vec![0; 1 << 16];
        while let Ok(count @ 1..) = from.read(&mut buffer) {
            let start = memchr::memmem::find(&buffer[..count], b"$EOF:").unwrap_or(count);
            to.write_all(&buffer[..start])?;
            if start < count {
                self.is_holding.store(true, SeqCst);
                eventually("the snapshot is released", || self.is_released.load(SeqCst));
            }
            to.write_all(&buffer[start..count])?;
            self.delivered.fetch_add(count, SeqCst);
        }
        to.shutdown(Shutdown::Write)
    }
}

fn number(process: &Process, name: &str) -> usize {
    let reply = process.connect().line("INFO");
    reply
        .as_str()
        .unwrap()
        .lines()
        .find_map(|line| line.strip_prefix(name)?.strip_prefix(':')?.parse().ok())
        .unwrap()
}

fn assert_syncs_under_writes(master: &Process, replica: &Process) {
    let (mut wire, value) = (master.connect(), "x".repeat(MB));
    // Both connections must log in.
    for line in ["ACL SETUSER sync on >secret +@all", "ACL SETUSER default -psync -sync", "RPUSH order first"]
    {
        assert_accepted(&wire.line(line));
    }
    assert_accepted(&replica.connect().line("CONFIG SET masteruser sync masterauth secret"));
    let link = SlowLink::connect(replica, master, None);
    for count in 1..=8 {
        assert_accepted(&wire.ask(&["SET", "large", &value]));
        assert_accepted(&wire.line(&format!("RPUSH order {count}")));
        eventually("the stream passes the snapshot", || link.delivered.load(SeqCst) >= count * MB);
    }
    assert_accepted(&wire.line("DEL large"));
    assert_eq!(wire.line("WAIT 1 1"), Reply::Integer(0), "buffered writes are not acknowledged");
    link.is_released.store(true, SeqCst);
    same_content(master, replica);
    assert_eq!(wire.line("WAIT 1 0"), Reply::Integer(1));
    assert_eq!(number(master, "sync_full"), 1);
}

#[test]
fn writes_beyond_the_output_limit_wait_on_the_replica() {
    assert_syncs_under_writes(&Process::vedette(SMALL_LIMIT), &Process::vedette(&[]));
}

#[test]
fn stock_servers_use_two_connections_in_both_roles() {
    for (peer, switch) in
        [(Peer::Redis8, "--repl-rdb-channel"), (Peer::Valkey9, "--dual-channel-replication-enabled")]
    {
        let directives = [SMALL_LIMIT, &[switch, "yes"]].concat();
        let Some(master) = Process::peer(peer, &directives) else { continue };
        assert_syncs_under_writes(&master, &Process::vedette(&[switch, "yes"]));
        assert_syncs_under_writes(
            &Process::vedette(&directives),
            &Process::peer(peer, &[switch, "yes"]).unwrap(),
        );
    }
}

#[test]
fn replica_falls_back_to_one_connection_and_the_master_names_its_limit() {
    let (master, replica) = (Logged::start(SMALL_LIMIT), Process::vedette(&[]));
    let link = SlowLink::connect(&replica, &master.process, Some(1));
    assert_accepted(&master.process.connect().ask(&["SET", "large", &"x".repeat(4 * MB)]));
    master.wait_for_log("client-output-buffer-limit for replicas during its full sync");
    link.is_released.store(true, SeqCst);
}

/// Writes 24 MB.
fn fill(process: &Process, prefix: &str) {
    let script = "for n = 1, 800 do redis.call('SETRANGE', ARGV[1] .. n, 30000, 'x') end";
    assert_accepted(&process.connect().ask(&["EVAL", script, "0", prefix]));
}

#[test]
fn resync_holds_two_data_sets_only_with_swapdb_or_without_a_disk() {
    let master = Process::vedette(&[]);
    fill(&master, "new");
    for (mode, has_disk, holds_both) in
        [("disabled", true, false), ("swapdb", true, true), ("disabled", false, true)]
    {
        let replica = Process::vedette(&["--repl-diskless-load", mode]);
        fill(&replica, "old");
        if !has_disk {
            std::fs::remove_dir_all(replica.dir()).unwrap();
        }
        let before = number(&replica, "used_memory");
        follow(&replica, &master);
        assert_eq!(replica.connect().line("EXISTS old1 new1 new800"), Reply::Integer(2));
        assert_eq!(number(&replica, "used_memory_peak") > before + 16 * MB, holds_both, "{mode}");
    }
}

#[test]
fn data_is_not_freed_for_a_damaged_snapshot() {
    let (master, replica) = (MockMaster::start(), Logged::start(&[]));
    fill(&replica.process, "old");
    let mut damaged = snapshot(&["SET new 1"]);
    *damaged.last_mut().unwrap() ^= 1;
    assert_accepted(&replica.process.connect().line(&format!("REPLICAOF 127.0.0.1 {}", master.port)));
    let _link = master.full_sync(&damaged);
    replica.wait_for_log("snapshot cannot be loaded");
    assert_eq!(replica.process.connect().line("DBSIZE"), Reply::Integer(800));
}

#[test]
fn load_from_disk_precedes_role_changes_and_the_final_snapshot() {
    let (data, replid) = (snapshot(&["SET new 1"]), ReplId::parse(REPLID).unwrap());
    for is_readable in [true, false] {
        let mut bench = Bench::new();
        bench.ask(&[b"CONFIG", b"SET", b"save", b"3600 1"]);
        bench.ask(&[b"REPLICAOF", b"127.0.0.1", b"9"]);
        let generation = bench
            .tick()
            .into_iter()
            .find_map(|action| match action {
                Action::Follow { generation } => Some(generation),
                _ => None,
            })
            .unwrap();
        bench.ask(&[b"MULTI"]);
        bench.ask(&[b"DBSIZE"]);
        let loaded = vedette::data::rdb::load(&data[..], bench.server.link_seed(), None).unwrap();
        assert!(bench.server.link_begin_load(bench.now, generation, &loaded, &replid, 7).unwrap().is_some());
        for line in ["EXEC", "GET new", "REPLICAOF NO ONE", "VEDETTE PROMOTE orders 1", "BGSAVE"] {
            let reply = bench.ask(&Vec::from_iter(line.split(' ').map(str::as_bytes)));
            assert!(String::from_utf8_lossy(&reply).contains("LOADING"), "{line}");
        }
        let step = |actions: Vec<Action>| {
            actions.into_iter().find(|action| matches!(action, Action::SnapshotBegin | Action::Exit { .. }))
        };
        let mut actions = Vec::new();
        bench.server.handle(bench.now, Input::Terminate { by_interrupt: false }, &mut actions);
        assert!(step(actions).or(step(bench.tick())).is_none());
        let loaded = if is_readable { Ok(loaded) } else { Err("I/O error".to_owned()) };
        let result = bench.server.link_end_load(bench.now, generation, loaded, replid.clone(), 7);
        assert_eq!((result.is_ok(), bench.server.key_count()), (is_readable, usize::from(is_readable)));
        let next = (is_readable, step(bench.tick()));
        assert!(
            matches!(next, (true, Some(Action::SnapshotBegin)) | (false, Some(Action::Exit { code: 1 }))),
            "{next:?}"
        );
    }
}

#[test]
fn acknowledgements_count_while_the_link_to_the_replica_is_full() {
    let master = Process::vedette(&["--repl-diskless-sync-delay", "0"]);
    let (mut client, mut replica) = (master.connect(), master.connect());
    let has = |client: &mut Wire, text: &str| info(client, "slave0").is_some_and(|line| line.contains(text));
    replica.send(&["PSYNC", "?", "-1"]);
    eventually("the replica is online", || has(&mut client, "state=online"));
    let value = "x".repeat(MB);
    (0..30).for_each(|_| assert!(client.ask(&["SET", "key", &value]).is_ok()));
    for offset in 1..=20 {
        replica.send(&["REPLCONF", "ACK", &offset.to_string()]);
        eventually("the master reads the acknowledgement", || has(&mut client, &format!("offset={offset},")));
    }
}
