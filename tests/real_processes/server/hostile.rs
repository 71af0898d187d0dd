//! Malformed requests, other protocols and unauthenticated clients.

use crate::support::{Process, Wire};
use std::time::Duration;
use vedette::base::resp::Reply;

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// Sends raw bytes and returns everything received until the server closes the connection.
fn answer(server: &Process, bytes: &[u8]) -> String {
    let mut wire = server.connect();
    wire.send_raw(bytes);
    text(&wire.rest())
}

#[test]
fn malformed_request_gets_an_error_and_closes_only_its_connection() {
    let server = Process::vedette(&[]);
    for (bytes, expected) in [
        (&b"*1\r\n:1\r\n"[..], "expected '$', got ':'"),
        (b"*9999999999\r\n", "invalid multibulk length"),
        (b"*1\r\n$-5\r\n", "invalid bulk length"),
        (b"*1\r\n$4\r\nPINGxx", "expected CRLF"),
        (b"SET a \"b\r\n", "unbalanced quotes"),
        (b"*0\r\n*2\r\n$3\r\nGET\r\n:1\r\n", "expected '$'"),
    ] {
        let got = answer(&server, bytes);
        assert!(got.starts_with("-ERR Protocol error") && got.contains(expected), "{got:?} for {expected}");
    }
    let got = answer(&server, b"PING\r\n*1\r\n:1\r\n");
    assert!(got.starts_with("+PONG\r\n-ERR Protocol error"), "earlier requests are answered: {got:?}");
    assert_eq!(server.connect().line("PING").as_str(), Some("PONG"));
}

#[test]
fn http_and_tls_get_no_answer() {
    let server = Process::vedette(&[]);
    for bytes in [
        &b"POST / HTTP/1.1\r\nHost: x\r\n\r\nSET a 1\r\n"[..],
        b"Host: evil\r\nFLUSHALL\r\n",
        b"\x16\x03\x01\x02\x00\x01",
    ] {
        assert_eq!(answer(&server, bytes), "");
    }
    assert_eq!(server.connect().line("DBSIZE"), Reply::Integer(0));
}

#[test]
fn requests_arrive_in_any_pieces() {
    let server = Process::vedette(&[]);
    let mut wire = server.connect();
    for byte in b"*3\r\n$3\r\nSET\r\n$1\r\na\r\n$5\r\nhello\r\nGET a\r\n" {
        wire.send_raw(&[*byte]);
    }
    assert!(wire.next().unwrap().is_ok());
    assert_eq!(wire.next().unwrap().as_str(), Some("hello"));
    let big = "x".repeat(3_000_000);
    assert!(wire.ask(&["SET", "big", &big]).is_ok());
    assert_eq!(wire.line("GET big").as_bytes().map(<[u8]>::len), Some(big.len()));
}

#[test]
fn unauthenticated_clients_are_restricted() {
    let server = Process::vedette(&["--requirepass", "secret"]);
    let mut wire = server.connect();
    assert_eq!(wire.line("GET a").error(), Some("NOAUTH Authentication required."));
    assert!(wire.line("HELLO 3").error().unwrap().starts_with("NOAUTH HELLO must be called"));
    assert!(wire.line("AUTH wrong").error().unwrap().starts_with("WRONGPASS"));
    assert!(wire.line("NOSUCH").error().unwrap().starts_with("ERR unknown command 'NOSUCH'"));
    assert!(wire.line("AUTH secret").is_ok());
    assert!(wire.line("SET a 1").is_ok());

    let many = format!("*11\r\n{}", "$1\r\na\r\n".repeat(11));
    assert!(answer(&server, many.as_bytes()).contains("unauthenticated multibulk length"));
    assert!(answer(&server, b"*2\r\n$3\r\nGET\r\n$20000\r\n").contains("unauthenticated bulk length"));
    let mut wire = server.connect();
    wire.send_raw(b"AUTH default secret\r\nHELLO 3 SETNAME me\r\nCLIENT GETNAME\r\n");
    assert!(wire.next().unwrap().is_ok());
    assert!(matches!(wire.next(), Some(Reply::Map(_))));
    assert_eq!(wire.next().unwrap().as_str(), Some("me"));
}

#[test]
fn idle_unauthenticated_client_is_closed_after_deadline() {
    let server = Process::vedette(&["--requirepass", "secret"]);
    let start = std::time::Instant::now();
    let mut wire = server.connect();
    assert_eq!(text(&wire.rest()), "");
    assert!(start.elapsed() >= Duration::from_secs(9), "{:?}", start.elapsed());
}

/// An unauthenticated client that never reads gets only a small output buffer and is disconnected.
#[test]
fn unauthenticated_output_buffer_is_bounded() {
    let server = Process::vedette(&["--requirepass", "secret"]);
    let mut authenticated = server.connect();
    assert!(authenticated.line("AUTH secret").is_ok());
    let mut unauthenticated = server.connect();
    // Sends short requests with long error replies until the server disconnects.
    let flood = std::thread::spawn(move || {
        let many = "x\r\n".repeat(20_000);
        while unauthenticated.try_send_raw(many.as_bytes()).is_some() {}
    });
    crate::support::eventually("the unauthenticated client is disconnected", || {
        let clients = authenticated.line("CLIENT LIST");
        let waiting = clients.as_str().unwrap().split(' ').filter_map(|word| word.strip_prefix("omem="));
        let most = waiting.map(|bytes| bytes.parse::<usize>().unwrap()).max().unwrap();
        assert!(most <= 2048, "{most} bytes are kept for a client that has not logged in");
        flood.is_finished()
    });
    flood.join().unwrap();
}

#[test]
fn clients_over_maxclients_get_an_error() {
    let server = Process::vedette(&["--maxclients", "2"]);
    // The startup probe's connection may still count briefly.
    let admitted = || {
        let mut found = None;
        crate::support::eventually("two are admitted", || {
            let mut wire = server.connect();
            let taken = wire.try_ask(&["PING"]).is_some_and(|reply| reply.error().is_none());
            found = taken.then_some(wire);
            taken
        });
        found.unwrap()
    };
    let (mut first, _second) = (admitted(), admitted());
    crate::support::eventually("a third is refused", || {
        let mut third = Wire::connect(server.port);
        third.next().is_some_and(|reply| reply.error() == Some("ERR max number of clients reached"))
    });
    assert_eq!(first.line("PING").as_str(), Some("PONG"));
}

#[test]
fn stalled_subscriber_is_disconnected() {
    let server = Process::vedette(&["--client-output-buffer-limit", "pubsub 1mb 0 0"]);
    let mut lazy = server.connect();
    lazy.line("SUBSCRIBE news");
    let mut publisher = server.connect();
    let message = "x".repeat(100_000);
    crate::support::eventually("the stalled subscriber is disconnected", || {
        publisher.ask(&["PUBLISH", "news", &message]) == Reply::Integer(0)
    });
}
