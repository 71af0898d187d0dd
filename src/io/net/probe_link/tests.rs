//! Links over real sockets, against a minimal scripted server.

use super::*;
use crate::base::resp::link::Rejection;
use crate::base::stdx::time::Instant;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

const TEST_TIMEOUT: Duration = Duration::from_secs(60);

async fn next(links: &mut Links<u8>) -> LinkEvent<u8> {
    timeout(TEST_TIMEOUT, links.next()).await.expect("an event in time")
}

/// Creates one link and starts connecting it.
fn dial(address: &Address, auth: Option<Auth>, limit: Duration) -> Links<u8> {
    let mut links = Links::new("0123abcd");
    links.add(1, address.clone(), auth, route());
    links.dial(&1, limit);
    links
}

/// Runs the scripted server while polling the links for their next event.
async fn meanwhile<T>(links: &mut Links<u8>, server: impl Future<Output = T>) -> (T, LinkEvent<u8>) {
    tokio::join!(server, next(links))
}

fn route() -> Route {
    Route { ways: Dialer::plain(), tls: None }
}

async fn listener() -> (TcpListener, Address) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    (listener, Address::new("127.0.0.1", port))
}

/// Accepts a connection and answers its CLIENT SETNAME.
async fn accept(listener: &TcpListener) -> Wire {
    let (stream, _) = listener.accept().await.unwrap();
    let mut wire = Wire { stream: stream.into(), buffer: Vec::new() };
    assert_eq!(request_args(wire.read().await.unwrap()), ["CLIENT", "SETNAME", "sentinel-0123abcd-cmd"]);
    wire.stream.write_all(b"+OK\r\n").await.unwrap();
    wire
}

fn request_args(request: Reply) -> Vec<String> {
    request.as_array().unwrap().iter().map(|word| word.as_str().unwrap().to_owned()).collect()
}

fn argv(args: &[&str]) -> Vec<Vec<u8>> {
    args.iter().map(|word| word.as_bytes().to_vec()).collect()
}

#[tokio::test]
async fn pipelined_requests_are_answered_in_order() {
    let (listener, address) = listener().await;
    let mut links = dial(&address, None, TEST_TIMEOUT);
    let (mut command, up) = meanwhile(&mut links, accept(&listener)).await;
    assert!(matches!(up, LinkEvent::Up { peer: 1 }));

    links.send(&1, 7, &argv(&["PING"]));
    links.send(&1, 8, &argv(&["INFO"]));
    links.flush();
    assert_eq!(request_args(command.read().await.unwrap()), ["PING"]);
    assert_eq!(request_args(command.read().await.unwrap()), ["INFO"]);
    // The second reply is split across two writes. Order and content must be preserved.
    command.stream.write_all(b"+PONG\r\n$4\r\nro").await.unwrap();
    let first = next(&mut links).await;
    let rest = async { command.stream.write_all(b"le\r\n").await.unwrap() };
    let ((), second) = meanwhile(&mut links, rest).await;
    for ((id, text), event) in [(7, "PONG"), (8, "role")].into_iter().zip([first, second]) {
        match event {
            LinkEvent::Replied { request, reply, .. } => {
                assert_eq!((request, reply.as_str()), (id, Some(text)));
            }
            other => panic!("{other:?}"),
        }
    }
}

#[tokio::test]
async fn each_failure_maps_to_its_link_error() {
    let (probe, address) = listener().await;
    drop(probe);
    let mut links = dial(&address, None, TEST_TIMEOUT);
    assert!(matches!(next(&mut links).await, LinkEvent::Down { why: LinkError::Refused, .. }));

    // The server accepts but never replies: the deadline also covers the login.
    let (silent, address) = listener().await;
    let mut links = dial(&address, None, Duration::from_millis(50));
    assert!(matches!(next(&mut links).await, LinkEvent::Down { why: LinkError::Timeout, .. }));
    drop((links, silent));

    let unknown = Address::new("no-such-host.invalid", 1);
    let mut links = dial(&unknown, None, TEST_TIMEOUT);
    assert!(matches!(next(&mut links).await, LinkEvent::Down { why: LinkError::Unreachable, .. }));

    for (bytes, expected) in [
        (&b"HTTP/1.1 400 Bad Request\r\n\r\n"[..], LinkError::Malformed),
        (b"-NOAUTH Authentication required.\r\n", LinkError::AuthRefused),
        (b"-ERR max number of clients reached\r\n", LinkError::Rejected(Rejection::MaxClients)),
        (b"-DENIED Redis is running in protected mode\r\n", LinkError::Rejected(Rejection::ProtectedMode)),
        (b"$2000000\r\n", LinkError::Malformed),
        (b"", LinkError::Reset),
    ] {
        let (listener, address) = self::listener().await;
        let mut links = dial(&address, None, TEST_TIMEOUT);
        let server = async {
            let (stream, _) = listener.accept().await.unwrap();
            let mut wire = Wire { stream: stream.into(), buffer: Vec::new() };
            wire.read().await.unwrap();
            wire.stream.write_all(bytes).await.unwrap();
        };
        match meanwhile(&mut links, server).await.1 {
            LinkEvent::Down { why, .. } => assert_eq!(why, expected),
            other => panic!("{other:?}"),
        }
    }
}

#[tokio::test]
async fn a_broken_link_is_reported_once_and_dialled_only_on_demand() {
    let (listener, address) = listener().await;
    let mut links = dial(&address, None, TEST_TIMEOUT);
    let (command, up) = meanwhile(&mut links, accept(&listener)).await;
    assert!(matches!(up, LinkEvent::Up { .. }));
    links.send(&1, 1, &argv(&["PING"]));
    links.flush();
    drop(command);
    assert!(matches!(next(&mut links).await, LinkEvent::Down { why: LinkError::Reset, .. }));
    // The link must not reconnect until `dial` is called.
    links.send(&1, 2, &argv(&["PING"]));
    links.flush();
    assert!(timeout(Duration::from_millis(100), listener.accept()).await.is_err());
    links.dial(&1, TEST_TIMEOUT);
    let (_second, up) = meanwhile(&mut links, accept(&listener)).await;
    assert!(matches!(up, LinkEvent::Up { .. }));
    links.hangup(&1);
    assert!(matches!(next(&mut links).await, LinkEvent::Down { why: LinkError::Reset, .. }));
}

/// Sends more than a socket buffer holds in both directions, then removes the link.
#[tokio::test]
async fn large_transfers_complete_and_removed_link_emits_nothing() {
    const BYTES: usize = 900_000;
    let (listener, address) = listener().await;
    let mut links = dial(&address, None, TEST_TIMEOUT);
    let (mut wire, _) = meanwhile(&mut links, accept(&listener)).await;
    for id in 0..32 {
        links.send(&1, id, &[vec![b'x'; BYTES]]);
    }
    links.flush();
    let server = async {
        for _ in 0..32 {
            assert_eq!(request_args(wire.read().await.unwrap())[0].len(), BYTES);
        }
        let mut answer = format!("${BYTES}\r\n").into_bytes();
        answer.resize(answer.len() + BYTES, b'y');
        answer.extend(b"\r\n");
        for _ in 0..2 {
            wire.stream.write_all(&answer).await.unwrap();
        }
    };
    let receive_replies = async {
        for id in 0..2 {
            match next(&mut links).await {
                LinkEvent::Replied { request, reply, .. } => {
                    assert_eq!((request, reply.as_bytes().map(<[u8]>::len)), (id, Some(BYTES)));
                }
                other => panic!("{other:?}"),
            }
        }
    };
    tokio::join!(server, receive_replies);
    wire.stream.write_all(b"+LATE\r\n").await.unwrap();
    links.remove(&1);
    assert!(timeout(Duration::from_millis(50), links.next()).await.is_err());
}

/// Otherwise an old command could arrive after a newer one from the next connection.
#[tokio::test]
async fn hangup_resets_the_connection() {
    let (listener, address) = listener().await;
    let mut links = dial(&address, None, TEST_TIMEOUT);
    let (mut wire, _) = meanwhile(&mut links, accept(&listener)).await;
    links.hangup(&1);
    assert!(matches!(next(&mut links).await, LinkEvent::Down { why: LinkError::Reset, .. }));
    let end = wire.stream.read(&mut [0]).await;
    assert_eq!(end.unwrap_err().kind(), std::io::ErrorKind::ConnectionReset);
}

#[tokio::test]
async fn a_password_is_sent_first_and_a_refusal_is_named() {
    let (listener, address) = listener().await;
    let auth = Auth { user: Some("sentinel".into()), password: "pass".into(), command: None };
    let mut links = dial(&address, Some(auth), TEST_TIMEOUT);
    let server = async {
        let (stream, _) = listener.accept().await.unwrap();
        let mut wire = Wire { stream: stream.into(), buffer: Vec::new() };
        assert_eq!(request_args(wire.read().await.unwrap()), ["AUTH", "sentinel", "pass"]);
        wire.stream.write_all(b"-WRONGPASS invalid username-password pair\r\n").await.unwrap();
    };
    assert!(matches!(
        meanwhile(&mut links, server).await.1,
        LinkEvent::Down { why: LinkError::AuthRefused, .. }
    ));
}

/// Otherwise a mistyped password would only be noticed on reconnect, possibly during a failover.
#[tokio::test]
async fn new_credentials_are_checked_on_a_separate_connection() {
    let (listener, address) = listener().await;
    let mut links = dial(&address, None, TEST_TIMEOUT);
    let (mut first, up) = meanwhile(&mut links, accept(&listener)).await;
    assert!(matches!(up, LinkEvent::Up { .. }));
    let auth = Auth { user: None, password: "typo".into(), command: None };
    links.log_in_with(&1, Some(auth));
    let server = async {
        let (stream, _) = listener.accept().await.unwrap();
        let mut wire = Wire { stream: stream.into(), buffer: Vec::new() };
        assert_eq!(request_args(wire.read().await.unwrap()), ["AUTH", "typo"]);
        wire.stream.write_all(b"-WRONGPASS invalid username-password pair\r\n").await.unwrap();
    };
    assert!(matches!(meanwhile(&mut links, server).await.1, LinkEvent::Tried { accepted: false, .. }));
    links.send(&1, 7, &argv(&["PING"]));
    links.flush();
    assert_eq!(request_args(first.read().await.unwrap()), ["PING"]);
}

/// Accepts a connection, and answers one request with each reply. Returns the requests too.
async fn answer(listener: &TcpListener, replies: &[&str]) -> (Wire, Vec<String>) {
    let (stream, _) = listener.accept().await.unwrap();
    let mut wire = Wire { stream: stream.into(), buffer: Vec::new() };
    let mut requests = Vec::new();
    for reply in replies {
        requests.push(request_args(wire.read().await.unwrap()).join(" "));
        wire.stream.write_all(format!("{reply}\r\n").as_bytes()).await.unwrap();
    }
    (wire, requests)
}

const NO_PASSWORD: &str = "-ERR AUTH <password> called without any password configured for the default user";

#[tokio::test]
async fn periodic_check_reports_what_a_new_client_would_meet() {
    for (replies, expected) in [
        (&[NO_PASSWORD, "+OK"][..], LoginResult::NoPassword),
        (&["-WRONGPASS invalid username-password pair"][..], LoginResult::CredentialsRefused),
        (&["-DENIED protected mode"][..], LoginResult::Rejected(Rejection::ProtectedMode)),
        (&["-ERR max number of clients reached"][..], LoginResult::Rejected(Rejection::MaxClients)),
    ] {
        let (listener, address) = listener().await;
        let auth = Auth { user: None, password: "pass".into(), command: None };
        let mut links = dial(&address, Some(auth), TEST_TIMEOUT);
        links.check_logins(Instant::ZERO);
        let (_link, up) = meanwhile(&mut links, answer(&listener, &["+OK", "+OK"])).await;
        assert!(matches!(up, LinkEvent::Up { .. }));
        assert!(matches!(links.queued_event(), Some(LinkEvent::Tried { accepted: true, .. })));
        assert_eq!(links.login_result(&1), Some(LoginResult::PasswordRequired));

        links.check_logins(Instant::from_millis(10_000));
        let (_check, tried) = meanwhile(&mut links, answer(&listener, replies)).await;
        assert!(matches!(tried, LinkEvent::Tried { accepted, .. } if accepted == expected.is_accepted()));
        assert_eq!(links.login_result(&1), Some(expected));
        let is_repeated = links.links[&1].credential_check.is_some();
        assert_eq!(is_repeated, !expected.is_accepted());
    }
}

#[tokio::test]
async fn check_of_the_default_user_also_sends_auth_without_the_name() {
    let (listener, address) = listener().await;
    let auth = Auth { user: Some("default".into()), password: "pass".into(), command: None };
    let mut links = dial(&address, Some(auth), TEST_TIMEOUT);
    links.check_logins(Instant::ZERO);
    let (_link, _) = meanwhile(&mut links, answer(&listener, &["+OK", "+OK"])).await;
    assert_eq!(links.login_result(&1), None);
    links.check_logins(Instant::from_millis(10_000));
    let ((_check, requests), _) =
        meanwhile(&mut links, answer(&listener, &["+OK", "+OK", NO_PASSWORD])).await;
    assert_eq!(requests, ["AUTH default pass", "CLIENT SETNAME sentinel-0123abcd-auth", "AUTH pass"]);
    assert_eq!(links.login_result(&1), Some(LoginResult::NoPassword));
}

#[tokio::test]
async fn links_take_turns_at_a_bounded_rate() {
    let (listener, address) = listener().await;
    let mut links = Links::new("0123abcd");
    (1..=200).for_each(|key: u8| links.add(key, address.clone(), None, route()));
    let mut connections = Vec::new();
    for key in [1, 12, 13] {
        links.dial(&key, TEST_TIMEOUT);
        connections.push(meanwhile(&mut links, accept(&listener)).await);
    }
    let mut checked_at = |ms: u64| {
        links.check_logins(Instant::from_millis(ms));
        let checked = links.links.values().filter(|link| link.credential_check.is_some());
        Vec::from_iter(checked.map(|link| link.key))
    };
    assert!(checked_at(0).is_empty() && checked_at(99).is_empty());
    assert_eq!(checked_at(100), [1]);
    // A long pause is worth only 11 turns.
    assert_eq!(checked_at(60_000), [1, 12]);
    assert_eq!(checked_at(60_100), [1, 12, 13]);
}

#[tokio::test]
async fn a_long_list_of_users_is_read_and_a_client_list_is_still_shortened() {
    let (listener, address) = listener().await;
    let mut links = dial(&address, None, TEST_TIMEOUT);
    let (mut wire, _) = meanwhile(&mut links, accept(&listener)).await;
    links.send(&1, 1, &argv(&["ACL", "LIST"]));
    links.send(&1, 2, &argv(&["VEDETTE", "GETMAP", "group"]));
    links.send(&1, 3, &argv(&["CLIENT", "LIST", "TYPE", "normal"]));
    links.flush();
    let users = format!("$1000\r\n{}\r\n", "u".repeat(1000)).repeat(10_000);
    let clients = "id=1 name=\n".repeat(200_000);
    let replies = format!("*10000\r\n{users}+OK\r\n${}\r\n{clients}\r\n", clients.len());
    let receive = async {
        let mut received = Vec::new();
        for _ in 0..3 {
            match next(&mut links).await {
                LinkEvent::Replied { reply, .. } => received.push(reply),
                other => panic!("{other:?}"),
            }
        }
        received
    };
    let (written, received) = tokio::join!(wire.stream.write_all(replies.as_bytes()), receive);
    written.unwrap();
    assert_eq!(received[0].as_array().map(<[Reply]>::len), Some(10_000));
    assert!(received[2].as_str().unwrap().len() < 1 << 20);
}

#[tokio::test]
async fn a_server_that_stops_reading_differs_from_a_lost_host() {
    let (listener, address) = listener().await;
    for is_lost in [false, true] {
        let mut links = dial(&address, None, TEST_TIMEOUT);
        let (server, _) = meanwhile(&mut links, accept(&listener)).await;
        let server = server.stream.into_socket().unwrap();
        crate::io::net::packet_drop::set(&server, is_lost).unwrap();
        // More than the receive window.
        links.send(&1, 1, &[vec![0; 16 << 20]]);
        links.flush();
        let has_acks = async {
            loop {
                tokio::time::sleep(Duration::from_millis(20)).await;
                links.check_acks(&1);
                match links.queued_event() {
                    Some(LinkEvent::AcksChecked { unacknowledged: None, .. }) => return true,
                    Some(LinkEvent::AcksChecked { unacknowledged: Some(age), .. }) => {
                        if is_lost && age > Duration::from_millis(300) {
                            return false;
                        }
                    }
                    other => panic!("{other:?}"),
                }
            }
        };
        assert_eq!(timeout(TEST_TIMEOUT, has_acks).await.unwrap(), !is_lost);
    }
}

#[tokio::test]
async fn a_host_that_accepts_a_connection_is_back_before_its_server_answers() {
    let (listener, address) = listener().await;
    let mut links = dial(&address, None, TEST_TIMEOUT);
    let (server, _) = meanwhile(&mut links, accept(&listener)).await;
    let server = server.stream.into_socket().unwrap();
    crate::io::net::packet_drop::set(&server, true).unwrap();
    links.send(&1, 1, &argv(&["PING"]));
    links.flush();
    links.check_acks(&1);
    assert!(matches!(next(&mut links).await, LinkEvent::AcksChecked { unacknowledged: Some(_), .. }));
    links.hangup(&1);
    assert!(matches!(next(&mut links).await, LinkEvent::Down { .. }));
    links.dial(&1, TEST_TIMEOUT);
    assert!(matches!(next(&mut links).await, LinkEvent::AcksChecked { unacknowledged: None, .. }));
}
