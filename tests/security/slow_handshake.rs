//! Unfinished TLS handshakes are closed after a deadline and limited in number, on both the data and sentinel
//! ports.

use super::tls_fleet::tls_fleet;
use super::tls_server::server;
use crate::support::ReadSome;
use crate::support::fleet::Data;
use crate::support::{Authority, eventually, free_port, redis_cli};
use std::io::{ErrorKind, Write};
use std::net::TcpStream;
use std::time::Duration;

/// A TLS record header that announces 512 bytes, followed by only 2 of them.
const PARTIAL_RECORD: &[u8] = &[0x16, 0x03, 0x01, 0x02, 0x00, 0x01, 0x00];

fn begin_handshake(port: u16) -> TcpStream {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    let _ = stream.write_all(PARTIAL_RECORD);
    stream.set_read_timeout(Some(Duration::from_millis(20))).unwrap();
    stream
}

fn is_closed(stream: &mut TcpStream) -> bool {
    let mut bytes = [0; 64];
    loop {
        match stream.read_some(&mut bytes) {
            Ok(0) => return true,
            // A TLS alert precedes EOF.
            Ok(_) => {}
            Err(error) => return !matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut),
        }
    }
}

#[test]
fn unfinished_handshake_times_out_on_both_ports() {
    let dir = tempfile::tempdir().unwrap();
    let ca = Authority::new(dir.path(), "ours");
    let fleet = tls_fleet(&ca, Data::Bundled).start();
    for port in [fleet.data[0].port, fleet.sentinels[0].port] {
        // One client sends a partial handshake and one sends nothing.
        let mut slow = [begin_handshake(port), TcpStream::connect(("127.0.0.1", port)).unwrap()];
        slow[1].set_read_timeout(Some(Duration::from_millis(20))).unwrap();
        assert_eq!(fleet.cli(port, &["PING"]), "PONG", "others are served meanwhile");
        eventually(&format!("both are closed\n{}", fleet.logs()), || slow.iter_mut().all(is_closed));
    }
}

#[test]
fn handshakes_count_against_a_quarter_of_maxclients() {
    let dir = tempfile::tempdir().unwrap();
    let ca = Authority::new(dir.path(), "ours");
    let (port, member) = (free_port(), ca.cli(Some(&ca.issue("client"))));
    let directives = ca.directives(&ca.issue("server"), port);
    let process = server("vedette", dir.path(), "data", &directives, &["--maxclients", "8"]);
    eventually("it answers", || redis_cli(port, &member, &["PING"]) == "PONG");
    eventually(&format!("two handshakes are admitted and the third is refused\n{}", process.log()), || {
        let (mut first, mut second) = (begin_handshake(port), begin_handshake(port));
        let mut third = begin_handshake(port);
        let refused = (0..50).any(|_| is_closed(&mut third));
        // After a machine stall the first two may have timed out too, so retry.
        refused && !is_closed(&mut first) && !is_closed(&mut second)
    });
    eventually("their slots are free again", || redis_cli(port, &member, &["PING"]) == "PONG");
}
