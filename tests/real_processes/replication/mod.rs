//! Replication and supervision between real bundled and stock servers, in both directions.

mod apply_errors;
mod bad_snapshots;
mod failover;
mod group_identity;
mod hosts;
mod idle_periods;
mod migrate;
mod mixed_groups;
pub mod mock_master;
mod older_masters;
mod operator_control;
mod release;
mod restart;
mod resync;
mod scripts_and_scans;
mod state_file;
mod supervised;
mod sync;
mod write_hold;

use super::support::{Process, Wire, eventually};
use vedette::base::resp::Reply;

pub const ALL_TYPES: &[&str] = &[
    "SET text value",
    "SET number 12345",
    "SET passing x PX 100000000",
    "RPUSH list a b 3 -70000",
    "SADD ints 1 2 3 70000",
    "SADD words x y z",
    "HSET hash f v g 12",
    "ZADD zset 1.5 a -inf b 3 c",
    "XADD stream 1-1 field value number 12",
    "XADD stream 1-2 field other number -70000",
    "XADD stream 2-0 another field",
    "XADD stream 3-0 field 4",
    "XGROUP CREATE stream group 0",
    "XREADGROUP GROUP group first COUNT 2 STREAMS stream >",
    "XREADGROUP GROUP group second COUNT 1 STREAMS stream >",
    "XACK stream group 1-1",
    "XDEL stream 1-2",
];

/// A field of INFO.
pub fn info(wire: &mut Wire, field: &str) -> Option<String> {
    let reply = wire.line("INFO replication");
    let vedette = wire.line("INFO vedette");
    let text = format!("{}{}", reply.as_str().unwrap_or(""), vedette.as_str().unwrap_or(""));
    text.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':').map(|v| v.trim().to_owned()))
}

#[track_caller]
fn assert_error(reply: &Reply, parts: &[&str]) {
    let has_all = reply.error().is_some_and(|error| parts.iter().all(|part| error.contains(part)));
    assert!(has_all, "expected an error with {parts:?}, got {reply:?}");
}

#[track_caller]
fn assert_accepted(reply: &Reply) {
    assert_eq!(reply.error(), None);
}

/// A bundled server whose log can be read.
struct Logged {
    process: Process,
    log: tempfile::NamedTempFile,
}

impl Logged {
    fn start(directives: &[&str]) -> Logged {
        let log = tempfile::NamedTempFile::new().unwrap();
        let process = Process::vedette(&[directives, &["--logfile", log.path().to_str().unwrap()]].concat());
        Logged { process, log }
    }

    fn log(&self) -> String {
        std::fs::read_to_string(self.log.path()).unwrap()
    }

    #[track_caller]
    fn wait_for_log(&self, text: &str) {
        crate::support::eventually_with_logs(text, || self.log(), || self.log().contains(text));
    }
}

pub fn follows(process: &Process) -> bool {
    info(&mut process.connect(), "master_link_status").as_deref() == Some("up")
}

pub fn offset(process: &Process) -> u64 {
    info(&mut process.connect(), "master_repl_offset").and_then(|text| text.parse().ok()).unwrap_or(0)
}

pub fn follow(replica: &Process, master: &Process) {
    let reply = replica.connect().line(&format!("REPLICAOF 127.0.0.1 {}", master.port));
    assert!(reply.is_ok(), "{reply:?}");
    eventually("the link comes up", || follows(replica));
}

/// All keys of a server with their values and expiry times, in a form that is comparable between bundled and
/// stock servers.
pub fn content(process: &Process) -> Vec<String> {
    let mut wire = process.connect();
    let keys = wire.line("KEYS *");
    let mut keys: Vec<String> =
        keys.as_array().unwrap_or(&[]).iter().filter_map(|key| key.as_str().map(str::to_owned)).collect();
    keys.sort();
    let mut all = Vec::new();
    for key in keys {
        let kind = wire.ask(&["TYPE", &key]);
        let mut value = match kind.as_str() {
            Some("string") => vec![wire.ask(&["GET", &key])],
            Some("list") => items(wire.ask(&["LRANGE", &key, "0", "-1"])),
            Some("set") => items(wire.ask(&["SMEMBERS", &key])),
            Some("hash") => items(wire.ask(&["HGETALL", &key])),
            // Compare pending entries by consumer, because Redis does not replicate delivery and read
            // counters.
            Some("stream") => {
                [&["XRANGE", &key, "-", "+"][..], &["XINFO", "STREAM", &key], &["XPENDING", &key, "group"]]
                    .map(|args| wire.ask(args))
                    .to_vec()
            }
            _ => items(wire.ask(&["ZRANGE", &key, "0", "-1", "WITHSCORES"])),
        };
        if matches!(kind.as_str(), Some("set" | "hash")) {
            value.sort_by_key(|item| item.as_bytes().map(<[u8]>::to_vec));
        }
        let time = wire.ask(&["PEXPIRETIME", &key]);
        all.push(format!("{key} {kind:?} {value:?} {time:?}"));
    }
    all
}

fn items(reply: Reply) -> Vec<Reply> {
    reply.as_array().map(<[Reply]>::to_vec).unwrap_or_default()
}

pub fn same_content(a: &Process, b: &Process) {
    eventually("both servers have the same offset and data", || {
        offset(a) == offset(b) && content(a) == content(b)
    });
}
