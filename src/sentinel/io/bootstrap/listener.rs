//! Serves clients during bootstrap: answers PING and reports that no master is known.

use crate::base::resp::decode::{Limits, Parser};
use crate::io::net::pending::PendingConnections;
use crate::io::net::stream::Stream;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::JoinSet;
use tokio::time::timeout;

/// Maximum concurrent clients. A further connection replaces the oldest.
const CLIENTS_MAX: usize = 256;
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) struct BootstrapListener {
    /// Dropped when bootstrap completes, so these clients must reconnect.
    clients: JoinSet<()>,
    slots: PendingConnections,
    refusal: Arc<str>,
}

impl BootstrapListener {
    pub(super) fn new(expect: usize) -> Self {
        let refusal = format!(
            "-ERR this sentinel knows no master yet: bootstrap completes when {expect} sentinels see each \
             other (bootstrap-expect); its log lists the missing ones\r\n"
        );
        BootstrapListener {
            clients: JoinSet::new(),
            slots: PendingConnections::new(CLIENTS_MAX),
            refusal: refusal.into(),
        }
    }

    pub(super) fn accept(&mut self, stream: Stream) {
        while self.clients.try_join_next().is_some() {}
        let mut slot = self.slots.admit();
        let refusal = self.refusal.clone();
        self.clients.spawn(async move {
            // An I/O error only ends this connection.
            let _ = slot.run(serve(stream, &refusal)).await;
        });
    }
}

async fn serve(mut stream: Stream, refusal: &str) -> std::io::Result<()> {
    let mut buffer = Vec::new();
    let mut parser = Parser::default();
    loop {
        let mut out = Vec::new();
        let mut ends = false;
        loop {
            let used = match parser.cut(&buffer, &Limits::BEFORE_AUTH) {
                Ok(None) => break,
                Ok(Some(used)) => used,
                Err(error) => {
                    out.extend_from_slice(format!("-ERR {error}\r\n").as_bytes());
                    ends = true;
                    break;
                }
            };
            let (answer, last) = {
                let mut args = smallvec::SmallVec::new();
                parser.words(&buffer, &mut args);
                answer(&args, refusal)
            };
            out.extend_from_slice(answer.as_bytes());
            buffer.drain(..used);
            ends = last;
            if ends {
                break;
            }
        }
        if !out.is_empty() {
            stream.write_all(&out).await?;
            stream.flush().await?;
        }
        if ends {
            return stream.shutdown().await;
        }
        if !matches!(timeout(IDLE_TIMEOUT, stream.read_buf(&mut buffer)).await, Ok(Ok(1..))) {
            return Ok(());
        }
    }
}

/// Returns the reply and whether to close the connection.
fn answer<'a>(args: &[&[u8]], refusal: &'a str) -> (&'a str, bool) {
    let is =
        |at: usize, name: &str| args.get(at).is_some_and(|word| word.eq_ignore_ascii_case(name.as_bytes()));
    if args.is_empty() {
        ("", false)
    } else if is(0, "PING") && args.len() == 1 {
        ("+PONG\r\n", false)
    } else if is(0, "QUIT") {
        ("+OK\r\n", true)
    } else if is(0, "SENTINEL") && (is(1, "GET-MASTER-ADDR-BY-NAME") || is(1, "GET-PRIMARY-ADDR-BY-NAME")) {
        // Most clients go on to the next sentinel.
        ("*-1\r\n", false)
    } else {
        (refusal, false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn answers_ping_and_reports_no_master_during_bootstrap() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let mut client = tokio::net::TcpStream::connect(("127.0.0.1", port)).await.unwrap();
        let mut bootstrap_listener = BootstrapListener::new(3);
        bootstrap_listener.accept(listener.accept().await.unwrap().0.into());
        let asked =
            b"PING\r\n*3\r\n$8\r\nsentinel\r\n$23\r\nget-master-addr-by-name\r\n$1\r\nm\r\nINFO\r\nQUIT\r\n";
        client.write_all(asked).await.unwrap();
        let mut replies = String::new();
        client.read_to_string(&mut replies).await.unwrap();
        assert!(replies.starts_with("+PONG\r\n*-1\r\n-ERR this sentinel knows no master yet"), "{replies}");
        assert!(replies.ends_with("+OK\r\n"), "{replies}");
    }
}
