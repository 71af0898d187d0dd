//! Vedette loads what current servers write, and says why if it cannot.

use super::*;
use crate::replication::mock_master::{MockLink, MockMaster, encoded};
use crate::replication::{follow, info};
use vedette::data::rdb::{self, RdbError};

const MANIFEST: &str =
    "file appendonly.aof.1.base.rdb seq 1 type b\nfile appendonly.aof.1.incr.aof seq 1 type i\n";

/// An RDB file with these items and no checksum.
fn rdb_file(magic: &str, items: &[u8]) -> Vec<u8> {
    [magic.as_bytes(), items, b"\xff\0\0\0\0\0\0\0\0"].concat()
}

fn payload(body: &[u8], version: u16) -> Vec<u8> {
    let summed = [body, &version.to_le_bytes()].concat();
    let sum = crc_fast::checksum(crc_fast::CrcAlgorithm::Crc64Redis, &summed);
    [summed, sum.to_le_bytes().to_vec()].concat()
}

fn write_aof(dir: &Path, base: &[u8], commands: &[u8]) {
    let folder = dir.join("appendonlydir");
    std::fs::create_dir_all(&folder).unwrap();
    std::fs::write(folder.join("appendonly.aof.manifest"), MANIFEST).unwrap();
    std::fs::write(folder.join("appendonly.aof.1.base.rdb"), base).unwrap();
    std::fs::write(folder.join("appendonly.aof.1.incr.aof"), commands).unwrap();
}

/// The message of a server that refuses to start from this dump file or, with `commands`, this AOF.
fn start_error(file: &[u8], commands: Option<&[u8]>) -> String {
    let dir = tempfile::tempdir().unwrap();
    match commands {
        Some(commands) => write_aof(dir.path(), file, commands),
        None => std::fs::write(dir.path().join("dump.rdb"), file).unwrap(),
    }
    let output = std::process::Command::new(env!("CARGO_BIN_EXE_vedette"))
        .args(["server", "--bind", "127.0.0.1", "--port", "0", "--appendonly"])
        .args([if commands.is_some() { "yes" } else { "no" }, "--dir"])
        .arg(dir.path())
        .output()
        .unwrap();
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    String::from_utf8_lossy(&output.stderr).into_owned()
}

fn sync_from(replica: &Process, file: &[u8]) -> (MockMaster, MockLink) {
    let master = MockMaster::start();
    run(replica, &[&format!("REPLICAOF 127.0.0.1 {}", master.port)]);
    let link = master.full_sync(file);
    (master, link)
}

fn send_stream(link: &mut MockLink, stream: &[u8]) {
    link.write(stream);
    link.offset += stream.len() as u64;
}

/// What INFO shows after a replica refused this snapshot or stream.
fn replication_error(file: &[u8], stream: &[u8]) -> String {
    let replica = Process::vedette(&[]);
    let (_master, mut link) = sync_from(&replica, file);
    send_stream(&mut link, stream);
    link.last_ack();
    info(&mut replica.connect(), "vedette_apply_error").unwrap()
}

fn restore_command(payload: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode::command(&mut bytes, &[&b"RESTORE"[..], b"odd", b"0", payload]);
    bytes
}

#[track_caller]
fn assert_names(message: &str, parts: &[&str]) {
    assert!(parts.iter().all(|part| message.contains(part)) && !message.contains("damaged"), "{message}");
}

#[test]
fn recorded_files_load_as_dump_and_as_aof_base() {
    for peer in Peer::ALL {
        let (file, expected) = (recorded(peer, "data.rdb"), recorded_text(peer, "data.txt"));
        let mut server = Process::vedette(&["--enable-debug-command", "yes"]);
        restart_from(&mut server, &file);
        assert_eq!(contents(&server), expected, "{peer:?}");
        run(&server, &["DEBUG RELOAD"]);
        assert_eq!(contents(&server), expected, "{peer:?}");
        server.kill();
        std::fs::remove_file(server.path("dump.rdb")).unwrap();
        write_aof(server.dir(), &file, b"");
        server.restart_with(&["--appendonly", "yes"]);
        assert_eq!(contents(&server), expected, "{peer:?}");
    }
}

#[test]
fn recorded_streams_apply_and_reach_the_append_only_file() {
    for peer in Peer::ALL {
        let mut replica = Process::vedette(&["--appendonly", "yes"]);
        let (_master, mut link) = sync_from(&replica, &recorded(peer, "data.rdb"));
        link.wait_for_ack();
        eventually("the append-only file is rewritten", || {
            let text = words(&replica.connect().line("INFO persistence")).concat();
            ["rewrite_in_progress:0", "rewrite_scheduled:0", "aof_rewrites:1"]
                .iter()
                .all(|line| text.contains(line))
        });
        send_stream(&mut link, &recorded(peer, "writes.resp"));
        link.propagate(&[]);
        link.wait_for_ack();
        let expected = recorded_text(peer, "writes.txt");
        assert_eq!(contents(&replica), expected, "{peer:?}");
        assert_eq!(replica.terminate(), Some(0));
        replica.restart();
        assert_eq!(contents(&replica), expected, "{peer:?}");
    }
}

#[test]
fn files_and_streams_of_migrating_cluster_nodes_apply() {
    for peer in Peer::ALL {
        let loaded = rdb::load(&recorded(peer, "cluster.rdb")[..], 1, None).unwrap();
        assert_eq!(loaded.keyspace.total_len(), 2, "{peer:?}");
        for cluster in ["yes", "no"] {
            let replica = Process::vedette(&["--cluster-enabled", cluster]);
            let (_master, mut link) = sync_from(&replica, &rdb_file("REDIS0010", b""));
            send_stream(&mut link, &recorded(peer, "cluster.resp"));
            link.propagate(&[]);
            link.wait_for_ack();
            assert_eq!(sorted(words(&replica.connect().line("KEYS *"))), ["c", "last"], "{peer:?}");
        }
    }
    let mut server = Process::vedette(&[]);
    server.kill();
    let commands = encoded(&["SET b 1", "SET c 1", "CLUSTER SYNCSLOTS ACK", "CLUSTER FLUSHSLOT 3300 ASYNC"]);
    write_aof(server.dir(), &rdb_file("VALKEY080", b""), &commands);
    server.restart_with(&["--appendonly", "yes"]);
    assert_eq!(words(&server.connect().line("KEYS *")), ["c"]);
}

#[test]
fn live_masters_are_replicated() {
    for peer in Peer::ALL {
        let Some(master) = Process::peer(peer, NO_SYNC_DELAY) else { continue };
        let replica = Process::vedette(&[]);
        run_file(&master, "data.txt", peer);
        follow(&replica, &master);
        run_file(&master, "writes.txt", peer);
        assert_replicated(&master, &replica);
        assert_eq!(info(&mut replica.connect(), "vedette_apply_backoff_ms").as_deref().unwrap_or("0"), "0");
    }
}

#[test]
fn type_22_depends_on_the_dialect_and_expired_fields_follow_the_rules_for_keys() {
    // The field `a` expires at 5 ms and `b` never, in Valkey's layout and those of the Redis release candidates.
    let valkey = [&b"\x16\x01h\x02\x01a\x01x"[..], &5_i64.to_le_bytes(), b"\x01b\x01y", &[0xff; 8]].concat();
    let table = b"\x16\x01h\x02\x05\x01a\x01x\x00\x01b\x01y";
    let listpack = b"\x17\x01h\x17\x17\0\0\0\x06\0\x81a\x02\x81x\x02\x05\x01\x81b\x02\x81y\x02\x00\x01\xff";
    let replid = [&b"\xfa\x07repl-id\x28"[..], &[b'a'; 40]].concat();
    let fields = |file: Vec<u8>, now_ms| {
        let loaded = rdb::load(&file[..], 1, now_ms).unwrap();
        let vedette::data::store::Value::Hash(hash) = loaded.keyspace.entry(0, b"h").unwrap().value() else {
            panic!()
        };
        (hash.len(), hash.expiry(b"a"))
    };
    for (magic, hash) in [("VALKEY080", &valkey[..]), ("REDIS0012", &table[..]), ("REDIS0012", &listpack[..])]
    {
        assert_eq!(fields(rdb_file(magic, hash), None), (2, Some(5)));
        assert_eq!(fields(rdb_file(magic, hash), Some(5)), (2, Some(5)));
        assert_eq!(fields(rdb_file(magic, hash), Some(6)), (1, None));
        assert_eq!(fields(rdb_file(magic, &[&replid[..], hash].concat()), Some(6)), (2, Some(5)));
    }
    let only_expired =
        rdb::load(&rdb_file("REDIS0012", b"\x16\x01h\x01\x05\x01a\x01x")[..], 1, Some(6)).unwrap();
    assert_eq!((only_expired.keyspace.total_len(), only_expired.expired), (0, 1));
    let foreign = rdb::load(&rdb_file("VALKEY080", listpack)[..], 1, None).err();
    assert_eq!(foreign, Some(RdbError::UnknownType { key: "h".to_owned(), kind: 23 }));
}

#[test]
fn unsupported_types_are_refused_with_key_type_and_remedy() {
    let empty = rdb_file("REDIS0014", b"");
    for (name, what, command) in
        [("vector-set", "vector set", "VADD odd 1"), ("array", "array", "ARSET odd 0 x")]
    {
        let (file, dump) =
            (recorded(Peer::Redis8, &format!("{name}.rdb")), recorded(Peer::Redis8, &format!("{name}.dump")));
        let reply = ask_bytes(&mut Process::vedette(&[]).connect(), &[b"RESTORE", b"odd", b"0", &dump]);
        assert_names(reply.error().unwrap(), &["ERR Bad data format", "'odd'", what]);
        let (write, restore) = (encoded(&[command]), restore_command(&dump));
        for (file, commands) in [(&file, &[][..]), (&empty, &write[..]), (&empty, &restore[..])] {
            assert_names(&start_error(file, Some(commands)), &["'odd'", what, "delete"]);
            let shown = replication_error(file, commands);
            assert_names(&shown, &[what, "delete"]);
            assert!(!shown.contains("odd"), "{shown}");
        }
        assert_names(&start_error(&file, None), &["'odd'", what, "delete"]);
    }
}

#[test]
fn module_data_is_refused_with_the_name_of_the_module() {
    let error =
        |items: &[u8]| rdb::load(&rdb_file("REDIS0013", items)[..], 1, None).err().map(|e| e.to_string());
    let json = b"\x81\x45\xe2\x52\x38\xdf\x91\x2c\x03";
    assert_names(
        &error(&[&b"\x07\x03doc"[..], &json[..]].concat()).unwrap(),
        &["'doc'", "'ReJSON-RL'", "delete"],
    );
    // Metadata of the class `ABCD` on the key `k`. The lowest bit allows dropping it.
    let metadata =
        |flags: u8| [&[0xf3, 1, flags, 0x83, 0x10, 0x00][..], b"\x02\x07\x00\x00\x01k\x01v"].concat();
    assert_names(&error(&metadata(0)).unwrap(), &["'k'", "'ABCD'", "delete"]);
    assert_eq!(error(&metadata(1)), None);
}

#[test]
fn module_records_outside_keys_are_skipped_with_a_warning() {
    let file = rdb_file("REDIS0012", b"\xf7\x81\x45\xe2\x52\x38\xdf\x91\x2c\x03\x02\x02\x00\x00\x01k\x01v");
    let check = |server: &Process| {
        crate::support::eventually("the key is loaded and the module is named", || {
            let log = std::fs::read_to_string(server.path("messages")).unwrap();
            log.contains("module types ReJSON-RL") && server.connect().line("GET k").as_str() == Some("v")
        });
    };
    for appendonly in ["no", "yes"] {
        let mut server = Process::vedette(&[]);
        server.kill();
        std::fs::write(server.path("dump.rdb"), &file).unwrap();
        server.restart_with(&["--appendonly", appendonly, "--logfile", "messages"]);
        check(&server);
    }
    let replica = Process::vedette(&["--logfile", "messages"]);
    let _link = sync_from(&replica, &file);
    check(&replica);
}

#[test]
fn newer_versions_load_unless_they_have_unknown_data() {
    let (known, unknown) = (b"\x00\x01k\x01v", b"\x30\x01k\x01v");
    for (magic, version) in [("REDIS0015", 15), ("VALKEY081", 81)] {
        let newer = format!("version {version} is newer");
        let parts = [newer.as_str(), "upgrade Vedette"];
        let file = rdb_file(magic, unknown);
        assert_names(&start_error(&file, None), &parts);
        assert_names(&start_error(&file, Some(b"")), &parts);
        assert_names(&replication_error(&file, b""), &parts);

        let (empty, restore) = (rdb_file("REDIS0010", b""), restore_command(&payload(b"\x30\x01v", version)));
        assert_names(&start_error(&empty, Some(&restore)), &["newer RDB version"]);
        assert_names(&replication_error(&empty, &restore), &["newer RDB version"]);

        let mut server = Process::vedette(&[]);
        restart_from(&mut server, &rdb_file(magic, known));
        assert_eq!(server.connect().line("GET k").as_str(), Some("v"));
        let reply =
            ask_bytes(&mut server.connect(), &[b"RESTORE", b"n", b"0", &payload(b"\x00\x01v", version)]);
        assert_eq!(reply.error(), Some("ERR DUMP payload version or checksum are wrong"));
    }
}

#[test]
fn compact_hashes_are_refused_by_name() {
    assert_names(&start_error(&rdb_file("REDIS0015", b"\x1d\x01k\x01v"), None), &["key 'k'", "compact hash"]);
    assert_names(&start_error(&rdb_file("REDIS0015", b"\xf2\x01"), None), &["compact hashes"]);
}
