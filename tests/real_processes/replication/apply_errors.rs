//! A replica acknowledges only what it applied, and recovers by a full sync with backoff.

use super::mock_master::{MockLink, MockMaster, REPLID, encoded, snapshot};
use super::*;
use crate::support::bench::Bench;
use vedette::base::model::ReplId;
use vedette::base::stdx::time::Duration;
use vedette::data::store::Keyspace;
use vedette::server::Action;

/// Has an option that a future master might know.
const NEWER_SET: &str = "SET secret-key secret-value IFNEWER old";
const HALF_APPLIED: &[&str] = &["MULTI", "SELECT 1", "SET first-half 1", NEWER_SET, "EXEC"];

fn attach(replica: &Process, data: &[u8]) -> (MockMaster, MockLink) {
    let master = MockMaster::start();
    assert!(replica.connect().line(&format!("REPLICAOF 127.0.0.1 {}", master.port)).is_ok());
    let mut link = master.full_sync(data);
    link.wait_for_ack();
    (master, link)
}

fn field(process: &Process, name: &str) -> Option<String> {
    info(&mut process.connect(), name)
}

#[test]
fn trimslots_from_the_master_deletes_keys_and_fails_watches() {
    for cluster in ["yes", "no"] {
        let replica = Process::vedette(&["--cluster-enabled", cluster]);
        let (_master, mut link) = attach(&replica, &snapshot(&["SET a 1", "SET b 2"]));
        let mut wire = replica.connect();
        // Without a slot map, a server in cluster mode refuses commands with keys.
        let is_watching = wire.line("WATCH b").is_ok();
        assert_eq!(is_watching, cluster == "no");
        // The slots of `a` and `b` are 15495 and 3300.
        link.propagate(&["TRIMSLOTS RANGES 2 0 5460 16000 16383"]);
        crate::support::eventually("the slots are deleted", || wire.line("DBSIZE") == Reply::Integer(1));
        assert!(wire.line("MULTI").is_ok());
        assert_eq!(wire.line("EXEC").as_array().is_none(), is_watching);
    }
}

#[test]
fn no_kind_of_failed_command_is_acknowledged() {
    let data = snapshot(&["SET text old"]);
    let library = "FUNCTION|LOAD|#!lua name=secret\nfuture.register_function('f', function() end)";
    // The commands, a part of the reason, and whether the data is still exact afterwards.
    let cases: &[(&[&str], &str, bool)] = &[
        (&[NEWER_SET], "'set' failed on this server: ERR syntax error", true),
        (&["FUTURE 1 secret-key 1 EX 100"], "'FUTURE'", true),
        (&["secret:key value"], "'?'", true),
        (&["LPUSH text secret-value"], "WRONGTYPE", true),
        (&["RESTORE secret-key 0 secret-payload"], "DUMP payload", true),
        (&["XGROUP CREATECONSUMER secret-key secret-group c"], "'xgroup'", true),
        (&["MOVE text 1 REPLACE"], "wrong number of arguments", true),
        (&["SELECT 99"], "databases", true),
        (&["SELECT -1"], "'select'", true),
        (&["RESET"], "'RESET'", true),
        (&[library], "'function'", true),
        (&["RPUSHX secret-key secret-value"], "not this server's", true),
        (&["EVAL|error('secret-value')|0"], "'eval'", true),
        (&["MULTI", "SET a 1", "FUTURE secret-key 1", "EXEC"], "'FUTURE'", true),
        (&["MULTI", "SELECT 1", NEWER_SET, "SET a 1", "EXEC"], "syntax error", true),
        (HALF_APPLIED, "syntax error", false),
        (&["EVAL|redis.call('SET', 'a', 1) redis.pcall('FUTURE', 'secret-key')|0"], "in the script", false),
        (&["EVAL|redis.call('SET', 'a', 1) future.call('SET', 'secret-key', 1)|0"], "'eval'", false),
    ];
    for &(commands, reason, is_exact) in cases {
        let replica = Process::vedette(&[]);
        let (_master, mut link) = attach(&replica, &data);
        let applied = link.offset + encoded(&["SET before 1"]).len() as u64;
        link.propagate(&[&["SET before 1"], commands, &["SET after 1"]].concat());
        assert!(link.last_ack() <= applied, "{commands:?}");
        assert_eq!(offset(&replica), applied, "{commands:?}");
        let error = field(&replica, "vedette_apply_error").unwrap();
        assert!(error.contains(reason) && !error.contains("secret"), "{commands:?}: {error}");
        assert_eq!(field(&replica, "vedette_synced").as_deref() == Some("1"), is_exact, "{commands:?}");
        assert_eq!(replica.connect().line("EXISTS text before"), Reply::Integer(2), "{commands:?}");
        assert_eq!(replica.connect().line("EXISTS after"), Reply::Integer(0), "{commands:?}");
    }
}

#[test]
fn a_full_sync_recovers_and_a_repeated_failure_is_logged_once() {
    let (old, new) = (snapshot(&["SET k old"]), snapshot(&["SET k new"]));
    let replica = Logged::start(&[]);
    let (master, mut link) = attach(&replica.process, &old);
    for backoff in ["1000", "2000"] {
        link.propagate(&[NEWER_SET]);
        link.last_ack();
        assert_eq!(field(&replica.process, "vedette_apply_backoff_ms").as_deref(), Some(backoff));
        link = master.full_sync(&new);
        link.wait_for_ack();
        assert_eq!(field(&replica.process, "vedette_apply_error"), None);
        assert_eq!(replica.process.connect().line("GET k").as_str(), Some("new"));
    }
    eventually("all syncs are logged", || replica.log().matches("full resynchronization done").count() == 3);
    assert_eq!(replica.log().matches("syntax error").count(), 1, "{}", replica.log());
    assert!(!replica.log().contains("secret"));
}

#[test]
fn a_half_applied_transaction_reaches_neither_replicas_nor_the_append_only_file() {
    let mut replica = Process::vedette(&["--appendonly", "yes"]);
    let (master, mut link) = attach(&replica, &snapshot(&[]));
    eventually("the append-only file is complete", || {
        let reply = replica.connect().line("INFO persistence");
        ["aof_rewrite_in_progress:0", "aof_rewrite_scheduled:0", "aof_rewrites:1"]
            .iter()
            .all(|line| reply.as_str().unwrap().contains(line))
    });
    let downstream = Process::vedette(&[]);
    follow(&downstream, &replica);
    link.propagate(&["SET online 1"]);
    eventually("the stream is passed on", || downstream.connect().line("EXISTS online") == Reply::Integer(1));
    let applied = link.offset + encoded(&["SET before 1"]).len() as u64;
    link.propagate(&[&["SET before 1"], HALF_APPLIED].concat());
    link.last_ack();
    drop(master);
    eventually("the downstream replica is disconnected", || !follows(&downstream));
    let fenced = replica.connect().line("VEDETTE FENCE g 1");
    assert_eq!(fenced.as_array().unwrap()[6], Reply::Integer(0), "not synced");
    assert_error(&replica.connect().line("VEDETTE SUPPLY g 1"), &["NOTSYNCED"]);

    assert_eq!(replica.terminate(), Some(0));
    replica.restart();
    assert_eq!(field(&replica, "vedette_synced").as_deref(), Some("1"), "the file holds an exact copy");
    for server in [&replica, &downstream] {
        assert_eq!(offset(server), applied);
        let mut wire = server.connect();
        assert_eq!(wire.line("EXISTS before"), Reply::Integer(1));
        assert!(wire.line("SELECT 1").is_ok());
        assert_eq!(wire.line("DBSIZE"), Reply::Integer(0));
    }
}

#[test]
fn a_snapshot_with_a_half_applied_transaction_has_no_offset_to_resume_from() {
    // With save points, FLUSHALL starts a snapshot by itself.
    let flushing: &[&str] = &["MULTI", "FLUSHALL", NEWER_SET, "EXEC"];
    for (transaction, needs_save) in [(HALF_APPLIED, true), (flushing, false)] {
        let mut replica = Process::vedette(&["--save", "3600 1000"]);
        let (_master, mut link) = attach(&replica, &snapshot(&["SET k v"]));
        link.propagate(transaction);
        link.last_ack();
        assert_accepted(&replica.connect().line("VEDETTE FENCE g 1"));
        if needs_save {
            assert!(replica.connect().line("SAVE").is_ok());
        }
        eventually("the snapshot is written", || replica.path("dump.rdb").exists());
        replica.kill();
        replica.restart();
        assert_eq!(field(&replica, "vedette_synced").as_deref(), Some("0"));
        let master = MockMaster::start();
        assert!(
            replica.connect().line(&format!("VEDETTE FOLLOW g 1 127.0.0.1 {} STOCK", master.port)).is_ok()
        );
        assert_eq!(master.accept().handshake("+OK").as_deref(), Some("PSYNC ? -1"));
    }
}

#[test]
fn another_master_is_asked_for_a_partial_resync_if_the_data_is_exact() {
    let replica = Process::vedette(&[]);
    let (_master, mut link) = attach(&replica, &snapshot(&[]));
    link.propagate(&[NEWER_SET]);
    link.last_ack();
    let successor = MockMaster::start();
    assert!(replica.connect().line(&format!("REPLICAOF 127.0.0.1 {}", successor.port)).is_ok());
    let mut link = successor.accept();
    assert_eq!(link.handshake("+OK"), Some(format!("PSYNC {REPLID} 101")));
    link.write(b"+CONTINUE\r\n");
    eventually("the link is up", || follows(&replica));
    assert_eq!(field(&replica, "vedette_apply_error"), None);
}

#[test]
fn a_snapshot_that_cannot_be_loaded_is_reported_and_leaves_the_data() {
    // A key of an unknown type.
    let too_new = b"REDIS0099\x60\x01k\x01v\xff\0\0\0\0\0\0\0\0".to_vec();
    let library = b"#!lua name=l\nfuture.register_function('f', function() end)";
    let length = [u8::try_from(library.len()).unwrap()];
    // A function opcode, then the end of the file with its checksum switched off.
    let bad_library = [&b"REDIS0010\xf5"[..], &length, library, b"\xff\0\0\0\0\0\0\0\0"].concat();

    let (replica, master) = (Process::vedette(&[]), MockMaster::start());
    assert!(replica.connect().line("SET kept 1").is_ok());
    assert!(replica.connect().line(&format!("REPLICAOF 127.0.0.1 {}", master.port)).is_ok());
    for (data, reason, backoff) in
        [(too_new, "version 99", "1000"), (bad_library, "function libraries", "2000")]
    {
        assert_eq!(master.full_sync(&data).last_ack(), 0);
        let error = field(&replica, "vedette_apply_error").unwrap();
        assert!(error.contains(reason), "{error}");
        assert_eq!(field(&replica, "vedette_apply_backoff_ms").as_deref(), Some(backoff));
        assert_eq!(replica.connect().line("GET kept").as_str(), Some("1"));
    }
}

/// Runs the server without sockets, on a clock that the test moves.
#[test]
fn the_backoff_doubles_up_to_a_minute_and_resets_after_a_healthy_minute_or_for_another_master() {
    let follow = |bench: &mut Bench, port: &[u8]| {
        bench.ask(&[b"REPLICAOF", b"127.0.0.1", port]);
        bench.tick().into_iter().find_map(|action| match action {
            Action::Follow { generation } => Some(generation),
            _ => None,
        })
    };
    let fail_after = |bench: &mut Bench, generation, healthy_s| {
        let replid = ReplId::parse(REPLID).unwrap();
        bench.server.link_install(bench.now, generation, Keyspace::new(1), 0, replid, 0).unwrap();
        bench.now.mono = bench.now.mono + Duration::from_secs(healthy_s);
        bench.server.link_stream(bench.now, generation, &encoded(&[NEWER_SET])).unwrap_err();
        bench.server.link_retry_delay(bench.now).as_secs()
    };
    let mut bench = Bench::new();
    let generation = follow(&mut bench, b"9").unwrap();
    let delays =
        [59, 59, 0, 0, 0, 0, 0, 0, 60, 0].map(|healthy_s| fail_after(&mut bench, generation, healthy_s));
    assert_eq!(delays, [1, 2, 4, 8, 16, 32, 60, 60, 1, 2]);

    assert_eq!(follow(&mut bench, b"9"), None);
    assert!(!bench.server.link_retry_delay(bench.now).is_zero(), "repeating REPLICAOF keeps the backoff");
    let generation = follow(&mut bench, b"10").unwrap();
    assert!(bench.server.link_retry_delay(bench.now).is_zero());
    assert_eq!(fail_after(&mut bench, generation, 0), 1);
}
