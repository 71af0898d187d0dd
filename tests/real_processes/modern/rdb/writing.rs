//! Vedette writes the oldest RDB version that holds the data, in the dialect of the reader.

use super::*;
use crate::replication::follow;
use vedette::data::rdb;

const EXPIRING_FIELD: &str = "HSETEX h PXAT 4102444800000 FIELDS 1 f v";
const IDEMPOTENT_ENTRY: &str = "XADD s IDMP producer id * f v";
/// Large enough to be written in pieces.
const HUGE_HASH: &[&str] = &["HSET huge 0..6000", "HPEXPIREAT huge 4102444800000 FIELDS 3000 0..3000"];

fn payload_version(payload: &[u8]) -> u16 {
    u16::from_le_bytes(payload[payload.len() - 10..][..2].try_into().unwrap())
}

/// Asks for a full sync after these REPLCONF options.
fn request_sync(master: &Process, options: &[&str]) -> Wire {
    let mut wire = master.connect();
    for option in options {
        assert!(wire.line(&format!("REPLCONF {option}")).is_ok());
    }
    wire.send(&["PSYNC", "?", "-1"]).unwrap();
    wire
}

#[test]
fn files_and_payloads_have_the_oldest_version_that_holds_the_data() {
    let mut server = Process::vedette(&[]);
    let group = ["XADD r 1-1 f v", "XGROUP CREATE r g 0", "XREADGROUP GROUP g c STREAMS r >"];
    let steps: [(&[&str], &str, u16); 7] = [
        (&group, "r", 10),
        (&[EXPIRING_FIELD], "h", 12),
        (HUGE_HASH, "huge", 12),
        (&[IDEMPOTENT_ENTRY], "s", 13),
        (&["XNACK r g FAIL IDS 1 1-1"], "r", 14),
        (&["XACK r g 1-1"], "s", 13),
        (&["DEL s huge", "HPERSIST h FIELDS 1 f"], "h", 10),
    ];
    for (commands, key, version) in steps {
        run(&server, commands);
        assert_eq!(payload_version(&dump(&server, &format!("DUMP {key}"))), version, "{commands:?}");
        let (file, expected) = (saved(&server), contents(&server));
        assert!(file.starts_with(format!("REDIS00{version}").as_bytes()), "{commands:?}");
        restart_from(&mut server, &file);
        assert_eq!(contents(&server), expected, "{commands:?}");
    }
}

#[test]
fn replicas_that_wait_together_each_get_their_dialect() {
    let master =
        Process::vedette(&["--repl-diskless-sync-delay", "1", "--repl-diskless-sync-max-replicas", "3"]);
    run(&master, HUGE_HASH);
    let replicas: [(&[&str], &str); 3] = [
        (&["rdb-only 1"], "REDIS0012"),
        (&["rdb-only 1", "version 9.1.0"], "VALKEY080"),
        (&["rdb-only 1", "version 9.0.0", "capa vedette-rdb:14"], "REDIS0012"),
    ];
    let mut loader = Process::vedette(&[]);
    for (mut wire, magic) in replicas.map(|(options, magic)| (request_sync(&master, options), magic)) {
        let bytes = wire.rest();
        let start = bytes.windows(magic.len()).position(|window| window == magic.as_bytes()).expect(magic);
        restart_from(&mut loader, &bytes[start..]);
        assert_eq!(contents(&loader), contents(&master));
    }
}

#[test]
fn replicas_that_cannot_hold_the_data_are_refused_with_the_remedy() {
    let log = tempfile::NamedTempFile::new().unwrap();
    let master = Process::vedette(&[NO_SYNC_DELAY, &["--logfile", log.path().to_str().unwrap()]].concat());
    let answer = |options: &[&str]| {
        let reply = request_sync(&master, options).next().unwrap();
        reply.error().or(reply.as_str()).unwrap().to_owned()
    };
    run(&master, &[EXPIRING_FIELD]);
    for _ in 0..3 {
        assert!(answer(&["listening-port 1", "version 0.1.0"]).contains("upgrade the replica"));
    }
    assert!(answer(&["listening-port 2", "version 8.1.0"]).contains("upgrade the replica to Valkey 9"));
    run(&master, &[IDEMPOTENT_ENTRY]);
    assert!(answer(&["listening-port 3", "version 9.1.0"]).contains("XCFGSET), which Valkey cannot hold"));
    assert!(words(&master.connect().line("INFO stats"))[0].contains("sync_full:0"));
    let logged = || std::fs::read_to_string(log.path()).unwrap();
    eventually("the refusals are logged", || logged().contains("Valkey cannot hold"));
    assert_eq!(logged().matches("127.0.0.1:1: full sync refused").count(), 1);
}

#[test]
fn redis_7_0_is_told_why_it_cannot_sync_and_syncs_once_the_data_allows_it() {
    let log = tempfile::NamedTempFile::new().unwrap();
    let master = Process::vedette(NO_SYNC_DELAY);
    let replica = Process::redis(&["--logfile", log.path().to_str().unwrap()]);
    run(&master, &[EXPIRING_FIELD]);
    run(&replica, &[&format!("REPLICAOF 127.0.0.1 {}", master.port)]);
    eventually("the replica logs the reason", || {
        std::fs::read_to_string(log.path()).unwrap().contains("needs RDB version 12 for hash fields")
    });
    run(&master, &["HPERSIST h FIELDS 1 f"]);
    eventually("the replica syncs", || follows(&replica));
    assert_eq!(replica.connect().line("HGET h f").as_str(), Some("v"));
}

#[test]
fn newer_payloads_are_propagated_in_a_version_that_redis_7_0_loads() {
    let (master, replica) = (Process::vedette(NO_SYNC_DELAY), Process::redis(&[]));
    let bundled = Process::vedette(&[]);
    follow(&replica, &master);
    follow(&bundled, &master);
    let corpus = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/quick/fuzz/corpus/restore_payloads");
    let mut wire = master.connect();
    let keys =
        ["redis8_stream", "redis8_small_expiring_hash", "redis8_expiring_hash", "valkey9_expiring_hash"];
    for key in keys {
        let payload = std::fs::read(corpus.join(key)).unwrap();
        assert!(payload_version(&payload) > rdb::VERSION_WRITTEN);
        assert!(ask_bytes(&mut wire, &[b"RESTORE", key.as_bytes(), b"0", &payload]).is_ok());
    }
    let functions = std::fs::read(corpus.join("valkey9_functions")).unwrap();
    assert!(ask_bytes(&mut wire, &[b"FUNCTION", b"RESTORE", &functions]).is_ok());
    assert_eq!(wire.line("WAIT 2 0"), Reply::Integer(2));
    assert_replicated(&master, &bundled);
    // Redis 7.0 discards the transactions that contain HPEXPIREAT.
    assert_eq!(words(&replica.connect().line("KEYS *")), ["redis8_stream"]);
    assert_eq!(words(&replica.connect().line("FUNCTION LIST"))[1], "lib");
}

#[test]
fn live_peers_replicate_and_restore_what_vedette_writes() {
    for peer in Peer::ALL {
        let Some(replica) = Process::peer(peer, &["--sanitize-dump-payload", "yes"]) else { continue };
        let master = Process::vedette(NO_SYNC_DELAY);
        run_file(&master, "data.txt", peer);
        run(&master, HUGE_HASH);
        follow(&replica, &master);
        run_file(&master, "writes.txt", peer);
        assert_replicated(&master, &replica);
        if peer == Peer::Redis8 {
            run(&replica, &["REPLICAOF NO ONE", "FLUSHALL"]);
            let keys = words(&master.connect().line("KEYS *")).join(" ");
            run(
                &master,
                &[&format!(
                    "MIGRATE|127.0.0.1|{}||0|10000|COPY|KEYS|{}",
                    replica.port,
                    keys.replace(' ', "|")
                )],
            );
            // MIGRATE sends a relative time for each key.
            let values = |server| {
                Vec::from_iter(
                    contents(server).lines().map(|line| line.split(": ").last().map(str::to_owned)),
                )
            };
            assert_eq!(values(&replica), values(&master));
        }
    }
}
