//! Data that moves between Vedette and current Redis and Valkey, as files, payloads and replication streams.
//!
//! `record.rs` regenerates the files in `tests/real_processes/modern/files/rdb`.

mod reading;
mod record;
mod writing;

use crate::replication::{follows, offset};
use crate::support::{Peer, Process, Wire, eventually};
use std::fmt::Write;
use std::path::{Path, PathBuf};
use vedette::base::resp::{Reply, encode};

const NO_SYNC_DELAY: &[&str] = &["--repl-diskless-sync-delay", "0"];

fn file_path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/real_processes/modern/files/rdb").join(name)
}

fn recorded(peer: Peer, name: &str) -> Vec<u8> {
    std::fs::read(file_path(&format!("{}-{name}", peer.name()))).unwrap()
}

fn recorded_text(peer: Peer, name: &str) -> String {
    String::from_utf8(recorded(peer, name)).unwrap()
}

#[track_caller]
fn run(server: &Process, lines: &[&str]) {
    let mut wire = server.connect();
    for line in lines {
        let mut args = Vec::new();
        for word in line.split(if line.contains('|') { '|' } else { ' ' }) {
            match word.split_once("..") {
                Some((from, to)) => {
                    args.extend((from.parse::<u32>().unwrap()..to.parse().unwrap()).map(|n| n.to_string()));
                }
                None => args.push(word.replace("\\n", "\n")),
            }
        }
        assert_eq!(wire.ask(&Vec::from_iter(args.iter().map(String::as_str))).error(), None, "{line}");
    }
}

/// Runs the lines of a command file that `peer` supports.
fn run_file(server: &Process, name: &str, peer: Peer) {
    let text = std::fs::read_to_string(file_path(name)).unwrap();
    let lines =
        text.lines().filter(|line| !line.starts_with('#')).filter_map(|line| match line.split_once(": ") {
            Some((only, line)) => (only == peer.name()).then_some(line),
            None => Some(line),
        });
    run(server, &Vec::from_iter(lines));
}

fn ask_bytes(wire: &mut Wire, args: &[&[u8]]) -> Reply {
    let mut bytes = Vec::new();
    encode::command(&mut bytes, args);
    wire.send_raw(&bytes);
    wire.next().unwrap()
}

fn dump(server: &Process, line: &str) -> Vec<u8> {
    server.connect().line(line).as_bytes().unwrap().to_vec()
}

fn saved(server: &Process) -> Vec<u8> {
    run(server, &["SAVE"]);
    std::fs::read(server.path("dump.rdb")).unwrap()
}

/// Replaces the data of a server with this dump file.
fn restart_from(server: &mut Process, file: &[u8]) {
    server.kill();
    std::fs::write(server.path("dump.rdb"), file).unwrap();
    server.restart();
}

#[track_caller]
fn assert_replicated(master: &Process, replica: &Process) {
    eventually("the replica has caught up", || follows(replica) && offset(replica) == offset(master));
    assert_eq!(contents(replica), contents(master));
}

/// The leaves of a reply, as text.
fn words(reply: &Reply) -> Vec<String> {
    match reply {
        Reply::Array(items) => items.iter().flat_map(words).collect(),
        Reply::Integer(number) => vec![number.to_string()],
        Reply::Error(error) => panic!("{error}"),
        other => vec![other.as_bytes().map_or("nil".to_owned(), |bytes| bytes.escape_ascii().to_string())],
    }
}

/// The keys of database 0 and the libraries, one line each, in a form that all servers agree on.
fn contents(server: &Process) -> String {
    let mut wire = server.connect();
    let mut ask = |line: &str| words(&wire.line(line));
    let mut keys = ask("KEYS *");
    keys.sort();
    let mut text = String::new();
    for key in keys {
        let value = match ask(&format!("TYPE {key}")).concat().as_str() {
            "string" => ask(&format!("GET {key}")),
            "list" => ask(&format!("LRANGE {key} 0 -1")),
            "set" => sorted(ask(&format!("SMEMBERS {key}"))),
            "zset" => ask(&format!("ZRANGE {key} 0 -1 WITHSCORES")),
            "hash" => hash_contents(&mut ask, &key),
            _ => stream_contents(&mut ask, &key),
        };
        writeln!(text, "{key} {}: {}", ask(&format!("PEXPIRETIME {key}")).concat(), value.join(" ")).unwrap();
    }
    let libraries = ask("FUNCTION LIST WITHCODE").into_iter().filter(|word| word.starts_with("#!"));
    text + &Vec::from_iter(libraries).join("\n")
}

fn sorted(mut items: Vec<String>) -> Vec<String> {
    items.sort();
    items
}

fn hash_contents(ask: &mut impl FnMut(&str) -> Vec<String>, key: &str) -> Vec<String> {
    let pairs = ask(&format!("HGETALL {key}"));
    let names = Vec::from_iter(pairs.iter().step_by(2).map(String::as_str));
    let times = ask(&format!("HPEXPIRETIME {key} FIELDS {} {}", names.len(), names.join(" ")));
    let field = |(pair, time): (&[String], String)| match time.as_str() {
        "-1" => pair.join("="),
        _ => format!("{}@{time}", pair.join("=")),
    };
    sorted(pairs.chunks(2).zip(times).map(field).collect())
}

fn stream_contents(ask: &mut impl FnMut(&str) -> Vec<String>, key: &str) -> Vec<String> {
    let mut value = ask(&format!("XRANGE {key} - +"));
    let groups = ask(&format!("XINFO GROUPS {key}"));
    for pair in groups.chunks(2) {
        match pair[0].as_str() {
            "name" => {
                // The idle time, third of four, depends on the clock.
                let pending = ask(&format!("XPENDING {key} {} - + 100", pair[1]));
                value.push(format!("group={}", pair[1]));
                value.extend(pending.chunks(4).map(|it| format!("{}/{}/{}", it[0], it[1], it[3])));
            }
            "consumers" | "last-delivered-id" => value.push(pair.join("=")),
            _ => {}
        }
    }
    value
}
