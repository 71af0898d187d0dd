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
fn handshakes_may_use_every_client_slot_and_then_replace_the_oldest() {
    let dir = tempfile::tempdir().unwrap();
    let ca = Authority::new(dir.path(), "ours");
    let (port, member) = (free_port(), ca.cli(Some(&ca.issue("client"))));
    let directives = ca.directives(&ca.issue("server"), port);
    let _process = server("vedette", dir.path(), "data", &directives, &["--maxclients", "8"]);
    eventually("it answers", || redis_cli(port, &member, &["PING"]) == "PONG");
    // After a machine stall the handshakes may have timed out, so retry.
    eventually("only the oldest of too many handshakes are closed, and a client is served", || {
        let mut stalled: Vec<TcpStream> = (0..12).map(|_| begin_handshake(port)).collect();
        redis_cli(port, &member, &["PING"]) == "PONG"
            && stalled[..3].iter_mut().all(is_closed)
            && !stalled[3..].iter_mut().any(is_closed)
    });
}
