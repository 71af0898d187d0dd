//! RDB files, `DUMP` payloads, append-only files and divergent writes, loaded by a real server.

use super::servers::{ask, ask_with_payload, assert_has_sample_data, start_from, stopped_server};
use super::{fixture, fixture_path};
use crate::released::copy_path;
use crate::released::server::info;
use crate::support::{Process, Wire};
use serde_json::json;
use std::fs;

const APPEND_ONLY: &[&str] = &["--appendonly", "yes"];
/// `XINFO` shows the `XCFGSET` settings only in this mode.
const LATEST_REPLIES: &[&str] = &["--redis-compatibility", "latest"];

fn assert_field_expires(wire: &mut Wire) {
    assert_eq!(ask(wire, "HPEXPIRETIME {b}hash FIELDS 1 f"), json!([4_102_444_800_001_u64]));
}

fn assert_has_idmp_settings(wire: &mut Wire) {
    let info = ask(wire, "XINFO STREAM {b}stream");
    let field = |name: &str| &info.as_array().unwrap().chunks(2).find(|pair| pair[0] == name).unwrap()[1];
    assert_eq!(["idmp-duration", "idmp-maxsize"].map(field), [5000, 7]);
}

/// A newer version than the data needs could not be loaded by an older replica.
#[test]
fn rdb_files_are_loaded_and_saved_in_the_oldest_version_that_holds_them() {
    for (version, header, saved, owner) in [
        (12, b"REDIS0012", b"REDIS0012", "alice"),
        (13, b"REDIS0013", b"REDIS0013", "alice"),
        (14, b"REDIS0014", b"REDIS0014", ""),
        (80, b"VALKEY080", b"REDIS0012", "alice"),
    ] {
        let name = format!("version-{version}.rdb");
        assert!(fixture(&name).starts_with(header), "{name}");
        let server = start_from(&name, "dump.rdb", LATEST_REPLIES);
        let wire = &mut server.connect();
        assert_has_sample_data(wire);
        assert_field_expires(wire);
        assert_eq!(ask(wire, "XPENDING {b}stream g - + 1")[0][1], owner, "{name}");
        if matches!(version, 13 | 14) {
            assert_has_idmp_settings(wire);
        }
        assert_eq!(ask(wire, "SAVE"), "OK");
        assert!(fs::read(server.path("dump.rdb")).unwrap().starts_with(saved), "{name}");
    }
}

#[test]
fn dump_payloads_are_restored() {
    let server = Process::vedette(LATEST_REPLIES);
    let wire = &mut server.connect();
    for (version, key) in [(10, "list"), (12, "{b}hash"), (13, "{b}stream"), (14, "nacked")] {
        let payload = fixture(&format!("version-{version}.dump"));
        assert_eq!(ask_with_payload(wire, &format!("RESTORE {key} 0"), &payload), "OK");
    }
    assert_eq!(ask(wire, "LRANGE list 0 -1"), json!(["x", "y"]));
    assert_field_expires(wire);
    assert_has_idmp_settings(wire);
    assert_eq!(ask(wire, "XPENDING nacked g - + 1"), json!([["1-1", "", -1, 1]]));
    assert_eq!(ask_with_payload(wire, "FUNCTION RESTORE", &fixture("functions.dump")), "OK");
    assert_eq!(ask(wire, "FCALL answer 0"), 42);
}

#[test]
fn divergent_files_hold_the_whole_data_set() {
    assert_has_sample_data(&mut start_from("divergent.rdb", "dump.rdb", &[]).connect());
    assert_has_sample_data(&mut start_from("divergent.aof", "appendonlydir", APPEND_ONLY).connect());
}

#[test]
fn trimslots_in_the_aof_deletes_only_the_moved_keys() {
    let server = start_from("appendonlydir", "appendonlydir", APPEND_ONLY);
    let wire = &mut server.connect();
    assert_eq!(ask(wire, "MGET {b}string c {c}1 {c}2"), json!([null, "stays", "one", "two"]));
    assert_eq!(ask(wire, "DBSIZE"), 3);
    assert_eq!(info(&server)["master_repl_offset"], "1598");
}

/// Both commands of the last batch stay complete, so only `#B:` shows that the batch is not.
#[test]
fn a_truncated_aof_batch_is_dropped_whole() {
    let mut server = stopped_server();
    copy_path(&fixture_path("appendonlydir"), &server.path("appendonlydir"));
    let name = "appendonlydir/appendonly.aof.1.incr.aof";
    fs::write(server.path(name), fixture(name).strip_suffix(b"#P:1598:0\r\n").unwrap()).unwrap();
    server.restart_with(APPEND_ONLY);
    assert_eq!(ask(&mut server.connect(), "KEYS *"), json!(["c"]));
    assert_eq!(info(&server)["master_repl_offset"], "1423");
}
