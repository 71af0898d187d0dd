//! Real servers that start from fixtures, and a mock that stands for a server of the release.

use super::fixture_path;
use crate::released::copy_path;
use crate::released::server::to_json;
use crate::support::{DEADLINE, Process, Wire, eventually};
use serde_json::{Value, json};
use std::io::Read;
use std::net::{TcpListener, TcpStream};
use std::path::PathBuf;
use vedette::base::resp::{Reply, encode, reply};

/// A stopped server with an empty directory.
pub(crate) fn stopped_server() -> Process {
    let mut server = Process::vedette(&[]);
    server.kill();
    server
}

pub(super) fn start_from(fixture: &str, file_name: &str, directives: &[&str]) -> Process {
    let mut server = stopped_server();
    copy_path(&fixture_path(fixture), &server.path(file_name));
    server.restart_with(directives);
    server
}

pub(crate) fn server_file(server: &Process, extension: &str) -> PathBuf {
    server.path(&format!("vedette-{}.{extension}", server.port))
}

pub(crate) fn ask(wire: &mut Wire, command: &str) -> Value {
    to_json(&wire.line(command))
}

pub(crate) fn ask_with_payload(wire: &mut Wire, command: &str, payload: &[u8]) -> Value {
    let arguments: Vec<&[u8]> = command.split(' ').map(str::as_bytes).chain([payload]).collect();
    send(wire, &arguments);
    to_json(&wire.next().unwrap())
}

pub(crate) fn send(wire: &mut Wire, arguments: &[&[u8]]) {
    let mut request = Vec::new();
    encode::command(&mut request, arguments);
    wire.send_raw(&request);
}

/// Every fixture with data has these six keys, all in slot 3300, and this function library.
#[track_caller]
pub(crate) fn assert_has_sample_data(wire: &mut Wire) {
    for (command, expected) in [
        ("DBSIZE", json!(6)),
        ("GET {b}string", json!("hello")),
        ("PEXPIRETIME {b}string", json!(4_102_444_800_000_u64)),
        ("LRANGE {b}list 0 -1", json!(["x", "y"])),
        ("SMEMBERS {b}set", json!(["m"])),
        ("ZRANGE {b}zset 0 -1 WITHSCORES", json!(["m", "1.5"])),
        ("HGETALL {b}hash", json!(["f", "v"])),
        ("XRANGE {b}stream - +", json!([["1-1", ["f", "v"]]])),
    ] {
        assert_eq!(ask(wire, command), expected, "{command}");
    }
    assert_eq!(ask(wire, "XPENDING {b}stream g - + 1")[0][0], "1-1");
    let code = "#!lua name=shop\nredis.register_function('answer', function() return 42 end)";
    assert_eq!(ask(wire, "FUNCTION LIST WITHCODE")[0][7], code);
}

pub(crate) struct MockServer {
    listener: TcpListener,
    pub(crate) port: u16,
}

impl MockServer {
    pub(crate) fn new() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        MockServer { port: listener.local_addr().unwrap().port(), listener }
    }

    #[track_caller]
    pub(crate) fn accept(&self) -> TcpStream {
        let mut accepted = None;
        eventually("the server connects", || {
            accepted = self.listener.accept().ok();
            accepted.is_some()
        });
        let (stream, _) = accepted.unwrap();
        stream.set_read_timeout(Some(DEADLINE)).unwrap();
        stream
    }
}

/// Reads byte by byte, so that whatever follows the value stays in `input`.
pub(crate) fn read_resp(input: &mut impl Read) -> Reply {
    let (mut bytes, mut byte) = (Vec::new(), [0]);
    loop {
        input.read_exact(&mut byte).unwrap();
        bytes.extend(byte);
        if let Some((value, _)) = reply::parse(&bytes, 1 << 20).unwrap() {
            return value;
        }
    }
}

pub(crate) fn parse_resp(mut bytes: &[u8]) -> Vec<Reply> {
    std::iter::from_fn(|| (!bytes.is_empty()).then(|| read_resp(&mut bytes))).collect()
}
