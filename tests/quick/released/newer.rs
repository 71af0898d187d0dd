//! State of a newer version is reported as newer, never as damaged, and is left in place.

use super::raft_log::{CLUSTER_SECRET, ENTRIES, META, NODE, released_directory, rows};
use super::{copy_fixture, fixture, fixture_text};
use crate::support::{Process, eventually, eventually_with_logs, free_port};
use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use vedette::sentinel::consensus::{LogEntry, Persist, SnapshotRecord, codec};
use vedette::sentinel::fleet::bootstrap::Statement;
use vedette::sentinel::fleet::peer::codec as peer_codec;
use vedette::sentinel::io::raft_log::{self, OpenError};
use vedette::sentinel::ledger::Ledger;
use vedette::sentinel::ledger::decision::{BadEntry, ENTRY_BYTES_MAX, Entry, LOG_VERSION};

/// A `vedette` process whose stderr is kept. Killed when dropped.
struct Run {
    child: Child,
    log: tempfile::NamedTempFile,
}

impl Run {
    fn start(arguments: &[&str]) -> Run {
        let log = tempfile::NamedTempFile::new().unwrap();
        let mut command = Command::new(env!("CARGO_BIN_EXE_vedette"));
        command.args(arguments).stdin(Stdio::null()).stdout(Stdio::null()).stderr(log.reopen().unwrap());
        Run { child: command.spawn().unwrap(), log }
    }

    /// `{own}` in `settings` stands for the sentinel's address.
    fn sentinel(dir: &Path, settings: &str) -> Run {
        let (config, port) = (dir.join("sentinel.yaml"), free_port());
        let settings = settings.replace("{own}", &format!("127.0.0.1:{port}"));
        fs::write(&config, format!("bind: 127.0.0.1\nport: {port}\ndir: {}\n{settings}\n", dir.display()))
            .unwrap();
        Run::start(&["sentinel", "--config", config.to_str().unwrap()])
    }

    fn log(&self) -> String {
        // Messages for the terminal are wrapped.
        fs::read_to_string(self.log.path()).unwrap().split_whitespace().collect::<Vec<_>>().join(" ")
    }

    #[track_caller]
    fn assert_refuses(mut self, code: i32, detail: &str) {
        eventually("the process exits", || self.child.try_wait().unwrap().is_some());
        assert_asks_for_upgrade(&self.log(), detail);
        assert_eq!(self.child.wait().unwrap().code(), Some(code), "{}", self.log());
    }
}

impl Drop for Run {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[track_caller]
fn assert_asks_for_upgrade(message: &str, detail: &str) {
    assert!(message.contains(detail) && message.contains("upgrade"), "{message}");
    assert!(!message.contains("damaged") && !message.contains(" away"), "{message}");
}

fn files(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = fs::read_dir(dir).unwrap().map(|file| file.unwrap().path());
    paths.map(|path| (path.clone(), fs::read(path).unwrap())).collect()
}

fn edit_tables(dir: &Path, edit: impl FnOnce(&redb::WriteTransaction)) {
    let database = redb::Database::open(dir.join("raft.redb")).unwrap();
    let write = database.begin_write().unwrap();
    edit(&write);
    write.commit().unwrap();
}

/// The log of a single sentinel with this snapshot and these committed entries.
fn log_with(state: Vec<u8>, proposals: &[&[u8]]) -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    let snapshot = SnapshotRecord { index: 1, term: 1, voters: vec![NODE], learners: Vec::new(), state };
    let entry = |(index, data): (u64, &&[u8])| LogEntry { index, term: 1, kind: 0, data: data.to_vec() };
    let entries: Vec<LogEntry> = (2..).zip(proposals).map(entry).collect();
    let hard_state = Some(vedette::sentinel::consensus::HardState {
        term: 1,
        vote: NODE,
        commit: 1 + entries.len() as u64,
    });
    let (mut log, ..) = raft_log::open(dir.path(), NODE).unwrap();
    log.append(&Persist { snapshot: Some(snapshot), entries, hard_state, ..Persist::default() }).unwrap();
    dir
}

fn as_member() -> String {
    format!("id: {NODE}\npeers: [{{ id: {NODE}, address: '{{own}}' }}]")
}

/// A normal start and `--join`, under the same and under a new id, all end with status 2.
#[track_caller]
fn assert_sentinel_refuses(dir: &Path, detail: &str) {
    let join = |id| format!("id: {id}\njoin: ['127.0.0.1:{}']", free_port());
    for settings in [as_member(), join(NODE), join(9)] {
        Run::sentinel(dir, &settings).assert_refuses(2, detail);
    }
    assert_eq!(
        files(dir).into_keys().collect::<Vec<_>>(),
        [dir.join("raft.redb"), dir.join("sentinel.yaml")]
    );
}

#[track_caller]
fn assert_records_are_refused_and_kept(dir: &Path, detail: &str) {
    let before = rows(dir);
    assert_sentinel_refuses(dir, detail);
    assert_eq!(rows(dir), before);
}

#[test]
fn the_log_format_is_compared_before_any_record_is_decoded() {
    let dir = released_directory();
    edit_tables(dir.path(), |write| {
        let mut meta = write.open_table(META).unwrap();
        meta.insert("format", 2u64.to_le_bytes().as_slice()).unwrap();
        meta.insert("hard_state", b"another layout".as_slice()).unwrap();
        meta.remove("node").unwrap();
    });
    assert_records_are_refused_and_kept(dir.path(), "format 2");
}

#[test]
fn a_raft_record_of_an_unknown_kind() {
    let dir = released_directory();
    let mut record = Vec::new();
    codec::put_entry(&mut record, &LogEntry { index: 9000, term: 9, kind: 3, data: Vec::new() });
    edit_tables(dir.path(), |write| {
        drop(write.open_table(ENTRIES).unwrap().insert(9000, record.as_slice()).unwrap())
    });
    assert_records_are_refused_and_kept(dir.path(), "its kind, 3,");
}

#[test]
fn redb_versions_are_told_from_damage() {
    let with_versions = |first, second| {
        let (dir, mut bytes) = (tempfile::tempdir().unwrap(), fixture("raft.redb"));
        (bytes[64], bytes[192]) = (first, second);
        fs::write(dir.path().join("raft.redb"), &bytes).unwrap();
        (dir, bytes)
    };
    for (first, second) in [(4, 4), (3, 4), (9, 9)] {
        let (dir, bytes) = with_versions(first, second);
        assert_sentinel_refuses(dir.path(), &format!("redb file format, {second}, is newer"));
        assert!(fs::read(dir.path().join("raft.redb")).unwrap() == bytes);
    }
    let error = raft_log::open_to_join(with_versions(2, 2).0.path(), NODE).err().unwrap().to_string();
    assert!(error.contains("is older") && !error.contains("damaged"), "{error}");
    let flipped_bits = (0..8).map(|bit| (3 ^ (1 << bit), 3));
    for (first, second) in flipped_bits.chain([(0, 0), (255, 255)]) {
        let opened = raft_log::open(with_versions(first, second).0.path(), NODE);
        assert!(matches!(opened, Err(OpenError::Damaged { .. })), "{first} {second}");
    }
}

#[test]
fn a_snapshot_of_a_newer_version_or_feature_level() {
    assert_records_are_refused_and_kept(log_with(b"\x02another layout".to_vec(), &[]).path(), "version 2");
    // Apart from the level, this one would decode without an error.
    let level = LOG_VERSION + 1;
    let state = fixture_text("ledger-empty.bin").replacen('{', &format!("{{\"feature_level\":{level},"), 1);
    assert_records_are_refused_and_kept(
        log_with(state.into(), &[]).path(),
        &format!("feature level {level}"),
    );
}

#[test]
fn a_damaged_snapshot_is_not_called_newer() {
    for bytes in [&b""[..], b"\0", b"\x01{}", &fixture("ledger-full.bin")[..999]] {
        let message = Ledger::decode(bytes).unwrap_err().to_string();
        assert!(message.contains("is damaged") && !message.contains("newer"), "{message}");
    }
}

#[test]
fn an_entry_of_a_newer_version_or_with_an_unknown_decision() {
    let empty = || fixture("ledger-empty.bin");
    assert_records_are_refused_and_kept(log_with(empty(), &[b"\x02"]).path(), "version 2");
    let unknown = b"\x01{\"at_ms\":1,\"by\":1,\"decisions\":[{\"later\":{}}]}";
    assert_records_are_refused_and_kept(log_with(empty(), &[unknown]).path(), "`later`");
    assert_eq!(Entry::decode(&vec![2; ENTRY_BYTES_MAX + 1]), Err(BadEntry::Version(2)));
}

#[test]
fn a_peer_message_or_bootstrap_statement() {
    assert_asks_for_upgrade(&peer_codec::decode(&[250, 1, 2]).unwrap_err().to_string(), "250");
    assert_asks_for_upgrade(&Statement::decode(br#"{"stage":[],"version":2}"#).unwrap_err(), "version 2");
}

#[test]
fn the_bootstrap_file() {
    let dir = tempfile::tempdir().unwrap();
    let (path, text) = (dir.path().join("founding.json"), r#"{"members":[],"version":2}"#);
    fs::write(&path, text).unwrap();
    let settings =
        format!("bootstrap-expect: 3\nmasters: [{{ name: m, address: '127.0.0.1:{}' }}]", free_port());
    Run::sentinel(dir.path(), &settings).assert_refuses(2, "founding.json has version 2");
    assert_eq!(fs::read_to_string(path).unwrap(), text);
}

#[test]
fn sealed_passwords() {
    let master = Process::vedette(&[]);
    let monitor =
        fixture_text("entries.bin").lines().find(|line| line.contains("cache.example")).unwrap().to_owned();
    let monitor = monitor.replace("cache.example:6379", &master.address()).replace("sealed:", "sealed-v3:");
    let monitor = monitor.replace("\"/opt/notify\"", "null").replace("\"/opt/reconfig\"", "null");
    let own = format!(r#""own":{{"{NODE}":{{"sealed_pass":"sealed-v4:00"}}}}"#);
    let dir =
        log_with(fixture_text("ledger-empty.bin").replace(r#""own":{}"#, &own).into(), &[monitor.as_bytes()]);
    let secret = dir.path().join("cluster.secret");
    fs::write(&secret, CLUSTER_SECRET).unwrap();
    fs::set_permissions(&secret, fs::Permissions::from_mode(0o600)).unwrap();
    let run =
        Run::sentinel(dir.path(), &format!("{}\ncluster-secret-file: {}", as_member(), secret.display()));
    let warnings = || run.log().matches("is sealed in version").count();
    eventually_with_logs("both passwords are reported", || run.log(), || warnings() >= 2);
    assert_asks_for_upgrade(&run.log(), "'cache' is sealed in version 3");
    assert_asks_for_upgrade(&run.log(), "sentinel-pass is sealed in version 4");
    assert!(!run.log().contains("set it again"), "{}", run.log());
}

#[test]
fn the_plan_of_a_local_fleet() {
    let dir = tempfile::tempdir().unwrap();
    let (path, text) = (dir.path().join("fleet.json"), r#"{"version":3,"data":{}}"#);
    fs::write(&path, text).unwrap();
    Run::start(&["up", "--dir", dir.path().to_str().unwrap()]).assert_refuses(2, "fleet.json has version 3");
    assert_eq!(fs::read_to_string(path).unwrap(), text);
}

fn start_server(dir: &Path, appendonly: &str) -> Run {
    let (port, dir) = (free_port().to_string(), dir.to_str().unwrap());
    Run::start(&["server", "--bind", "127.0.0.1", "--port", &port, "--dir", dir, "--appendonly", appendonly])
}

#[test]
fn an_append_only_file_is_neither_loaded_nor_rewritten() {
    let mut server = Process::vedette(&[]);
    server.kill();
    let log = server.path("appendonlydir");
    copy_fixture("appendonlydir", &log);
    let manifest = fixture_text("appendonlydir/appendonly.aof.manifest");
    // A normal start deletes files of type h.
    let manifest = format!("#vedette-aof-version 2\n{manifest}file old.aof seq 1 type h\n");
    fs::write(log.join("appendonly.aof.manifest"), manifest).unwrap();
    fs::write(log.join("old.aof"), "").unwrap();
    let before = files(&log);
    start_server(server.dir(), "yes").assert_refuses(1, "manifest has version 2");

    server.restart();
    let mut wire = server.connect();
    wire.line("BGREWRITEAOF");
    eventually("the rewrite fails", || {
        wire.line("INFO persistence").as_str().unwrap().contains("aof_last_bgrewrite_status:err")
    });
    wire.line("CONFIG SET appendonly yes");
    wire.line("SET key value");
    wire.send(&["SHUTDOWN", "NOSAVE", "FORCE"]);
    server.wait();
    // A refused rewrite leaves its temporary base, which is not part of the log.
    let mut after = files(&log);
    after.retain(|path, _| !path.to_string_lossy().contains("temp-appendonly.aof.base.rdb"));
    assert!(after == before);
}

#[test]
fn an_rdb_file_with_an_unknown_type() {
    let dir = tempfile::tempdir().unwrap();
    let bytes = [&b"REDIS0070\x60\x01k"[..], &fixture("dump.rdb")[9..]].concat();
    fs::write(dir.path().join("dump.rdb"), &bytes).unwrap();
    start_server(dir.path(), "no").assert_refuses(1, "RDB version 70");
    assert!(fs::read(dir.path().join("dump.rdb")).unwrap() == bytes);
}
