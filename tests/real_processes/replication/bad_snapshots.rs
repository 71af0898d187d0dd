//! On a corrupt RDB snapshot, a replica keeps its data, reports the error and retries.

use super::*;
use crate::support::ReadSome;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};

const MARK: &str = "0123456789abcdef0123456789abcdef01234567";

/// An RDB snapshot with one key.
fn snapshot() -> Vec<u8> {
    let source = Process::vedette(&[]);
    let mut wire = source.connect();
    assert!(wire.line("SET sent whole").is_ok() && wire.line("SAVE").is_ok());
    std::fs::read(source.path("dump.rdb")).expect("it was saved")
}

/// Answers the replication handshake up to the snapshot.
fn answer_handshake(link: &mut TcpStream) {
    let (mut request, mut buffer) = (Vec::new(), [0; 1024]);
    loop {
        let count = link.read_some(&mut buffer).expect("a handshake request from the replica");
        assert_ne!(count, 0, "the replica hung up: {}", request.escape_ascii());
        request.extend_from_slice(&buffer[..count]);
        if !request.ends_with(b"\r\n") {
            continue;
        }
        if memchr::memmem::find(&request, b"PSYNC").is_some() {
            return write!(link, "+FULLRESYNC {MARK} 100\r\n").expect("the replica reads");
        }
        let answer: &[u8] =
            if memchr::memmem::find(&request, b"PING").is_some() { b"+PONG\r\n" } else { b"+OK\r\n" };
        link.write_all(answer).expect("the replica reads");
        request.clear();
    }
}

#[test]
fn corrupt_snapshot_keeps_data_and_next_one_is_loaded() {
    let valid = snapshot();
    let mut bad_checksum = valid.clone();
    *bad_checksum.last_mut().expect("it is not empty") ^= 1;
    let truncated = valid[..valid.len() - 12].to_vec();
    // Long enough that the replica detects the error before the transfer ends.
    let not_rdb = vec![b'?'; 8 << 20];

    let master = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let port = master.local_addr().expect("it is bound").port();
    let replica = Process::vedette(&[]);
    let mut wire = replica.connect();
    assert!(wire.line("SET kept 1").is_ok());
    assert!(wire.line(&format!("REPLICAOF 127.0.0.1 {port}")).is_ok());
    for bad in [bad_checksum, truncated, not_rdb] {
        let (mut link, _) = master.accept().expect("the replica connects");
        answer_handshake(&mut link);
        write!(link, "$EOF:{MARK}\r\n").expect("the replica reads");
        // It may hang up in the middle.
        let _ = link.write_all(&bad).and_then(|()| link.write_all(MARK.as_bytes()));
        let _ = link.read_to_end(&mut Vec::new());
        assert_eq!(wire.line("GET kept").as_str(), Some("1"));
        assert_eq!(info(&mut wire, "master_link_status").as_deref(), Some("down"));
    }
    let (mut link, _) = master.accept().expect("the replica connects");
    answer_handshake(&mut link);
    write!(link, "${}\r\n", valid.len()).expect("the replica reads");
    link.write_all(&valid).expect("the replica reads");
    eventually("the snapshot is loaded", || follows(&replica));
    assert_eq!(wire.line("GET sent").as_str(), Some("whole"));
    assert_eq!(wire.line("EXISTS kept").as_integer(), Some(0));
}
