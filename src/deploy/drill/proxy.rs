//! A TCP proxy that simulates a network partition. It listens on a server's announced port and forwards to
//! its real port. While cut, it forwards nothing, and the kernel drops every packet to that port, so that the host
//! looks lost. Connections stay open, and TCP retransmits their data after the partition heals.
//!
//! It replaces a firewall rule, which would need root.

use crate::io::net::packet_drop;
use std::net::SocketAddr;
use std::os::fd::{AsFd, OwnedFd};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(20);

pub(super) struct Proxy {
    cut: watch::Sender<bool>,
    _tasks: JoinSet<()>,
}

impl Proxy {
    pub(super) async fn start(outside: u16, inside: u16) -> std::io::Result<Self> {
        let listener = TcpListener::bind(("127.0.0.1", outside)).await?;
        let (cut, _) = watch::channel(false);
        let mut tasks = JoinSet::new();
        // A kernel that cannot drop packets must fail the drill, and not rehearse another fault.
        packet_drop::set(&listener, false)?;
        tasks.spawn(drop_packets_while_cut(listener.as_fd().try_clone_to_owned()?, cut.subscribe()));
        let cut_sender = cut.clone();
        tasks.spawn(async move {
            let mut streams = JoinSet::new();
            loop {
                tokio::select! {
                    accepted = listener.accept() => match accepted {
                        Ok((stream, _)) => {
                            streams.spawn(proxy_connection(stream, ([127, 0, 0, 1], inside).into(), cut_sender.subscribe()));
                        }
                        Err(_) => tokio::time::sleep(ACCEPT_RETRY_DELAY).await,
                    },
                    Some(_) = streams.join_next() => {}
                }
            }
        });
        Ok(Proxy { cut, _tasks: tasks })
    }

    pub(super) fn set_cut(&self, cut: bool) {
        self.cut.send_replace(cut);
    }
}

async fn proxy_connection(outside: TcpStream, inside: SocketAddr, mut cut: watch::Receiver<bool>) {
    if wait_until_healed(&mut cut).await.is_err() {
        return;
    }
    // If the server is down, the client sees its connection close immediately.
    let Ok(inside) = TcpStream::connect(inside).await else { return };
    let _ = (outside.set_nodelay(true), inside.set_nodelay(true));
    let Ok(socket) = outside.as_fd().try_clone_to_owned() else { return };
    let (out_read, out_write) = outside.into_split();
    let (in_read, in_write) = inside.into_split();
    // EOF on either side closes both, as it would without a proxy.
    tokio::select! {
        () = copy_until_eof(out_read, in_write, cut.clone()) => {}
        () = copy_until_eof(in_read, out_write, cut.clone()) => {}
        () = drop_packets_while_cut(socket, cut) => {}
    }
}

async fn drop_packets_while_cut(socket: OwnedFd, mut cut: watch::Receiver<bool>) {
    loop {
        let is_cut = *cut.borrow_and_update();
        if packet_drop::set(&socket, is_cut).is_err() || cut.changed().await.is_err() {
            return;
        }
    }
}

async fn copy_until_eof(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    mut cut: watch::Receiver<bool>,
) {
    let mut chunk = vec![0; 32 * 1024];
    loop {
        let Ok(count @ 1..) = from.read(&mut chunk).await else {
            // A partition delays EOF too.
            let _ = wait_until_healed(&mut cut).await;
            return;
        };
        if wait_until_healed(&mut cut).await.is_err() || to.write_all(&chunk[..count]).await.is_err() {
            return;
        }
    }
}

/// Waits until the proxy is not cut. Fails if the proxy was dropped.
async fn wait_until_healed(cut: &mut watch::Receiver<bool>) -> Result<(), watch::error::RecvError> {
    cut.wait_for(|cut| !*cut).await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn cut_proxy_holds_data_until_healed() {
        let server = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let inside = server.local_addr().unwrap().port();
        let free = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let outside = free.local_addr().unwrap().port();
        drop(free);
        let proxy = Proxy::start(outside, inside).await.unwrap();
        let mut client = TcpStream::connect(("127.0.0.1", outside)).await.unwrap();
        let (mut behind, _) = server.accept().await.unwrap();
        client.write_all(b"one").await.unwrap();
        let mut got = [0; 3];
        behind.read_exact(&mut got).await.unwrap();
        assert_eq!(&got, b"one");
        proxy.set_cut(true);
        tokio::time::sleep(Duration::from_millis(10)).await;
        client.write_all(b"two").await.unwrap();
        let silence = tokio::time::timeout(Duration::from_millis(200), behind.read_exact(&mut got)).await;
        assert!(silence.is_err(), "data passed through a cut proxy");
        assert!(crate::io::net::send_queue::unacknowledged(&client).is_some());
        proxy.set_cut(false);
        let passed = tokio::time::timeout(Duration::from_secs(20), behind.read_exact(&mut got)).await;
        passed.expect("it passes in time").unwrap();
        assert_eq!(&got, b"two");
    }
}
