//! The files of a data server, loaded by a real process.

use super::{copy_fixture, fixture, fixture_text};
use crate::support::Process;
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs;
use vedette::base::resp::Reply;

/// Fields of XINFO that describe the memory layout or the time of loading, not the data.
const VOLATILE_FIELDS: [&str; 4] = ["radix-tree-keys", "radix-tree-nodes", "seen-time", "active-time"];

/// A server that started from this fixture, the only content of its directory.
fn start_from(name: &str, directives: &[&str]) -> Process {
    let mut server = Process::vedette(directives);
    server.kill();
    fs::remove_dir_all(server.dir()).unwrap();
    fs::create_dir(server.dir()).unwrap();
    copy_fixture(name, &server.path(name));
    server.restart();
    server
}

pub(super) fn info(server: &Process) -> BTreeMap<String, String> {
    let reply = server.connect().line("INFO everything");
    let fields = reply.as_str().unwrap().lines().filter_map(|line| line.split_once(':'));
    fields.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

/// In the form of `data.jsonl`, where each byte is one Latin-1 character.
pub(super) fn to_json(reply: &Reply) -> Value {
    match reply {
        Reply::Simple(text) => text.as_str().into(),
        Reply::Bulk(bytes) => bytes.iter().copied().map(char::from).collect::<String>().into(),
        Reply::Integer(number) => (*number).into(),
        Reply::Null => Value::Null,
        Reply::Array(items) => items.iter().map(to_json).collect(),
        other => format!("{other:?}").into(),
    }
}

fn without_volatile_fields(value: Value) -> Value {
    let Value::Array(items) = value else { return value };
    let (mut items, mut kept) = (items.into_iter(), Vec::new());
    while let Some(item) = items.next() {
        if VOLATILE_FIELDS.iter().any(|name| item == *name) {
            items.next();
        } else {
            kept.push(without_volatile_fields(item));
        }
    }
    kept.into()
}

/// Reads every key, and compares with the replies of the server that wrote the files.
fn assert_has_released_data(server: &Process) {
    let mut wire = server.connect();
    let text = fixture_text("data.jsonl");
    assert!(text.lines().count() > 50);
    for line in text.lines() {
        let (command, expected): (Vec<String>, Value) = serde_json::from_str(line).unwrap();
        let reply = wire.ask(&command.iter().map(String::as_str).collect::<Vec<_>>());
        assert_eq!(
            without_volatile_fields(to_json(&reply)),
            without_volatile_fields(expected),
            "{command:?}"
        );
    }
}

/// Without the position, replicas would need a full sync after the upgrade.
fn assert_has_released_position(server: &Process) {
    let log = String::from_utf8_lossy(&fixture("appendonlydir/appendonly.aof.2.incr.aof")).into_owned();
    let last = |prefix: &str| log.lines().rev().find_map(|line| line.strip_prefix(prefix)).unwrap();
    let info = info(server);
    assert_eq!(info["master_replid2"], last("#H:"));
    assert_eq!(info["master_repl_offset"], last("#P:").split_once(':').unwrap().0);
}

#[test]
fn the_rdb_file_is_loaded_completely() {
    let server = start_from("dump.rdb", &[]);
    assert_has_released_position(&server);
    assert_has_released_data(&server);
}

/// The log ends with a command that fails on replay, so it loads only if `#G` is understood.
#[test]
fn the_append_only_file_is_loaded_with_its_annotations() {
    let server = start_from("appendonlydir", &["--appendonly", "yes"]);
    assert_has_released_position(&server);
    assert_has_released_data(&server);
}

#[test]
fn state_files_restore_every_field() {
    for (role, epoch) in [("master", "7"), ("still", "8"), ("replica", "9")] {
        let name = format!("{role}.state");
        let text = fixture_text(&name);
        let stored: BTreeMap<&str, &str> = text.lines().filter_map(|line| line.split_once(' ')).collect();
        let record =
            vedette::server::supervision::state::Record::decode(text.split_once("data ").unwrap().0).unwrap();
        let list = vedette::server::supervision::state::record::list;
        assert_eq!(list(&record.peers), stored["peers"]);
        assert_eq!(list(&record.known), stored["known"]);
        assert_eq!(record.history.as_ref().map_or("", |id| id.as_str()), stored["history"]);

        // A restarted server dials its stored peers. Their addresses are not this test's, so they are removed.
        let mut server = Process::vedette(&[]);
        server.kill();
        let text = text.replace(&format!("peers {}\n", stored["peers"]), "peers \n");
        let text = text.replace(&format!("known {}\n", stored["known"]), "known \n");
        fs::write(server.path(&format!("vedette-{}.state", server.port)), text).unwrap();
        server.restart();
        let info = info(&server);
        let shown = ["node", "group", "epoch", "role", "was"].map(|field| &info[&format!("vedette_{field}")]);
        assert_eq!(shown, [stored["node"], "orders", epoch, "awaiting", role]);
    }
}

#[test]
fn a_divergent_file_is_plain_commands() {
    let server = Process::vedette(&[]);
    let mut wire = server.connect();
    wire.send_raw(&fixture("divergent.resp"));
    assert_eq!([wire.next(), wire.next()], [Some(Reply::Simple("OK".to_owned())), Some(Reply::Integer(2))]);
    assert_eq!(wire.line("GET only-here").as_str(), Some("a"));
    assert_eq!(to_json(&wire.line("LRANGE list 0 -1")), serde_json::json!(["x", "y"]));
}
