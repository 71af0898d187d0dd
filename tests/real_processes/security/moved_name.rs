//! A host name that moves during a connection or a connection attempt, as when a pod is replaced.

use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use vedette::base::model::Address;
use vedette::io::net::dial::{DialError, Dialer};
use vedette::io::net::names::{Found, Names};

const OLD: [u8; 4] = [127, 0, 0, 2];
const NEW: [u8; 4] = [127, 0, 0, 3];

/// Resolves every name to the old address once, and then to the new one.
fn dialer() -> Dialer {
    let has_moved = AtomicBool::new(false);
    let lookup = move |_: String| -> Found {
        let ip = IpAddr::from(if has_moved.swap(true, Ordering::Relaxed) { NEW } else { OLD });
        Box::pin(async move { Ok(vec![ip]) })
    };
    Dialer { names: Names::new(Box::new(lookup), Box::new(|_, _, _| {}), Duration::ZERO), ..Dialer::plain() }
}

#[tokio::test]
async fn open_connection_ends_when_its_name_moves_but_not_when_dns_fails() {
    let listener = TcpListener::bind(SocketAddr::from((OLD, 0))).await.unwrap();
    let address = Address::new("pod", listener.local_addr().unwrap().port());
    // One answer with another address precedes the outage, and must not count more than once.
    let (count, mut lookups) = tokio::sync::watch::channel(0);
    let lookup = move |_: String| -> Found {
        let answer = [OLD, NEW].get(*count.borrow()).map(|ip: &[u8; 4]| vec![IpAddr::from(*ip)]);
        count.send_modify(|count: &mut usize| *count += 1);
        Box::pin(async move { answer.ok_or(std::io::ErrorKind::TimedOut.into()) })
    };
    let names = Names::new(Box::new(lookup), Box::new(|_, _, _| {}), Duration::ZERO);
    let mut kept = Dialer { names, ..Dialer::plain() }.dial(&address, None).await.unwrap();
    let (mut server, _) = listener.accept().await.unwrap();
    let mut moved = dialer().dial(&address, None).await.unwrap();

    let checks = async {
        assert!(moved.first_byte().await.unwrap_err().to_string().contains("has moved"));
        lookups.wait_for(|count| *count >= 5).await.unwrap();
        server.write_all(b"+").await.unwrap();
        assert_eq!(kept.first_byte().await.unwrap(), Some(b'+'));
    };
    tokio::time::timeout(Duration::from_secs(60), checks).await.unwrap();
}

#[tokio::test]
async fn pending_connection_follows_the_name() {
    // A listener with a full backlog drops further connection requests.
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(SocketAddr::from((OLD, 0))).unwrap();
    let silent = socket.listen(0).unwrap();
    let port = silent.local_addr().unwrap().port();
    let _queued = TcpStream::connect(silent.local_addr().unwrap()).await.unwrap();
    let moved = TcpListener::bind(SocketAddr::from((NEW, port))).await.unwrap();
    let address = Address::new("pod", port);

    let attempts = async {
        let refused = dialer().dial_if(&address, None, |ip| ip == IpAddr::from(OLD)).await;
        assert!(matches!(refused, Err(DialError::NotAllowed)), "the new address is checked too");
        let _stream = dialer().dial(&address, None).await.unwrap();
        moved.accept().await.unwrap();
    };
    tokio::time::timeout(Duration::from_secs(30), attempts).await.unwrap();
}
