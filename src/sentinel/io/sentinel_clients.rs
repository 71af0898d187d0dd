//! Inbound client connections, all driven by the task that owns them. That task reads a request and writes
//! the reply itself, without waking another task.
//!
//! No call blocks. A client that does not read its replies is not read from, and is disconnected after
//! [`WRITE_TIMEOUT`]. Outbox data is sent in order. Every connection ends with exactly one [`Arrived::End`].
//! Does not interpret the bytes.

use crate::base::session::{Close, Outbox, SessionId};
use crate::io::net::ready::Ready;
use crate::io::net::stream::Stream;
use bytes::{Buf, Bytes};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Instant;

/// A client that reads nothing for this long is disconnected.
pub(crate) const WRITE_TIMEOUT: Duration = Duration::from_secs(10);
/// Size of the read buffer that all connections share.
const SCRATCH_BYTES: usize = 16 * 1024;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Arrived {
    /// `count` bytes were read. They are available from [`Served::bytes`] until the next call.
    Bytes {
        id: SessionId,
        count: usize,
    },
    End {
        id: SessionId,
    },
}

/// Every client of one process. Dropping it closes their connections.
pub(crate) struct Served {
    connections: BTreeMap<SessionId, Connection>,
    ready: Arc<Ready<SessionId>>,
    woken: Vec<SessionId>,
    scratch: Box<[u8]>,
}

struct Connection {
    stream: Stream,
    outbox: Arc<Outbox>,
    waker: Waker,
    /// The unsent part of the data taken from the outbox.
    out: Bytes,
    /// TLS may still buffer written bytes.
    unflushed: bool,
    /// When writing started to block.
    write_blocked_since: Option<Instant>,
    /// Close the connection after `out` is sent.
    close_after_write: bool,
}

impl Default for Served {
    fn default() -> Self {
        Served {
            connections: BTreeMap::new(),
            ready: Arc::default(),
            woken: Vec::new(),
            scratch: vec![0; SCRATCH_BYTES].into(),
        }
    }
}

impl Served {
    pub(crate) fn add(&mut self, id: SessionId, stream: Stream, outbox: Arc<Outbox>) {
        // A failure only adds latency.
        let _ = stream.set_nodelay(true);
        let waker = self.ready.waker_for(id);
        outbox.attend(waker.clone());
        let connection = Connection {
            stream,
            outbox,
            waker,
            out: Bytes::new(),
            unflushed: false,
            write_blocked_since: None,
            close_after_write: false,
        };
        self.connections.insert(id, connection);
    }

    /// Waits for the next input or disconnect. Cancel safe.
    pub(crate) async fn next(&mut self) -> Arrived {
        poll_fn(|context| self.poll(context)).await
    }

    /// The bytes of the last [`Arrived::Bytes`].
    pub(crate) fn bytes(&self, count: usize) -> &[u8] {
        &self.scratch[..count]
    }

    /// Writes this session's outbox immediately instead of at the next poll.
    pub(crate) fn answer(&mut self, id: SessionId) {
        // If the connection has ended, the next poll reports it.
        if let Some(connection) = self.connections.get_mut(&id) {
            let waker = connection.waker.clone();
            if connection.write(&mut Context::from_waker(&waker)) == Poll::Ready(Err(Ended)) {
                waker.wake();
            }
        }
    }

    /// Ends the connection once the client's machine has not answered for `timeout`.
    pub(crate) fn set_peer_timeout(&self, id: SessionId, timeout: Duration) {
        if let Some(connection) = self.connections.get(&id) {
            connection.stream.set_peer_timeout(timeout);
        }
    }

    /// Closes connections whose writes have been blocked for too long. Call periodically.
    pub(crate) fn cut_off_the_stuck(&mut self) {
        for connection in self.connections.values_mut() {
            if connection.write_blocked_since.is_some_and(|since| since.elapsed() > WRITE_TIMEOUT) {
                connection.outbox.close(Close::Now);
            }
        }
    }

    /// The poll form of [`next`](Self::next).
    pub(crate) fn poll(&mut self, context: &mut Context<'_>) -> Poll<Arrived> {
        loop {
            if self.woken.is_empty() && self.ready.poll(context, &mut self.woken).is_pending() {
                return Poll::Pending;
            }
            while let Some(id) = self.woken.pop() {
                let Some(connection) = self.connections.get_mut(&id) else { continue };
                match connection.poll_io(&mut self.scratch) {
                    Poll::Pending => {}
                    Poll::Ready(Ok(count)) => {
                        // There may be more.
                        connection.waker.wake_by_ref();
                        return Poll::Ready(Arrived::Bytes { id, count });
                    }
                    Poll::Ready(Err(Ended)) => {
                        self.connections.remove(&id);
                        return Poll::Ready(Arrived::End { id });
                    }
                }
            }
        }
    }
}

/// The connection is closed.
#[derive(Debug, PartialEq, Eq)]
struct Ended;

impl Connection {
    /// Writes pending output, then reads.
    fn poll_io(&mut self, scratch: &mut [u8]) -> Poll<Result<usize, Ended>> {
        let waker = self.waker.clone();
        let mut context = Context::from_waker(&waker);
        match self.write(&mut context) {
            Poll::Pending => return Poll::Pending,
            Poll::Ready(Err(Ended)) => return Poll::Ready(Err(Ended)),
            Poll::Ready(Ok(())) => {}
        }
        let mut buffer = ReadBuf::new(scratch);
        match Pin::new(&mut self.stream).poll_read(&mut context, &mut buffer) {
            Poll::Pending => Poll::Pending,
            Poll::Ready(Ok(())) if !buffer.filled().is_empty() => Poll::Ready(Ok(buffer.filled().len())),
            Poll::Ready(_) => Poll::Ready(Err(Ended)),
        }
    }

    /// Ready once all output is written. Pending while the socket is full.
    fn write(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Ended>> {
        loop {
            if self.out.is_empty() && !self.unflushed {
                // Releases the shared buffer behind the empty slice.
                self.out = Bytes::new();
                if self.write_blocked_since.take().is_some() {
                    self.outbox.note_untaken(0);
                }
                if self.close_after_write {
                    // Shut down gracefully, so that the client reads all output before EOF.
                    return Pin::new(&mut self.stream).poll_shutdown(context).map(|_| Err(Ended));
                }
                if !self.outbox.has_pending() {
                    return Poll::Ready(Ok(()));
                }
                let (out, drained) = self.outbox.take();
                self.out = out;
                self.close_after_write = drained.close.is_some();
                if drained.close == Some(Close::Now) {
                    // Tries once to send the TLS `close_notify` alert.
                    let _ = Pin::new(&mut self.stream).poll_shutdown(context);
                    return Poll::Ready(Err(Ended));
                }
                if self.out.is_empty() {
                    continue;
                }
            }
            if self.outbox.is_closed_now() {
                return Poll::Ready(Err(Ended));
            }
            let wrote = self.write_some(context);
            if wrote.is_pending() {
                self.write_blocked_since.get_or_insert_with(Instant::now);
                self.outbox.note_untaken(self.out.len());
                return Poll::Pending;
            }
            if wrote != Poll::Ready(Ok(())) {
                return Poll::Ready(Err(Ended));
            }
        }
    }

    /// Performs one write or flush.
    fn write_some(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Ended>> {
        let stream = Pin::new(&mut self.stream);
        if self.out.is_empty() {
            return stream.poll_flush(context).map(|flushed| {
                self.unflushed = false;
                flushed.map_err(|_| Ended)
            });
        }
        stream.poll_write(context, &self.out).map(|wrote| match wrote {
            Ok(count @ 1..) => {
                self.out.advance(count);
                self.unflushed = true;
                Ok(())
            }
            Ok(0) | Err(_) => Err(Ended),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpStream};
    use tokio::time::timeout;

    const TEST_TIMEOUT: Duration = Duration::from_secs(20);
    const ID: SessionId = 1;

    #[tokio::test]
    async fn disconnected_tls_client_gets_close_notify() {
        let (accepted, mut dialled) = crate::io::net::tls::tests::connected_pair().await;
        let (mut served, outbox) = (Served::default(), Arc::new(Outbox::default()));
        served.add(ID, accepted, outbox.clone());
        outbox.close(Close::Now);
        assert_eq!(served.next().await, Arrived::End { id: ID });
        assert_eq!(dialled.read(&mut [0]).await.unwrap(), 0);
    }

    async fn served() -> (Served, TcpStream, Arc<Outbox>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (stream, _) = listener.accept().await.unwrap();
        let (mut served, outbox) = (Served::default(), Arc::new(Outbox::default()));
        served.add(ID, stream.into(), outbox.clone());
        (served, client, outbox)
    }

    async fn next(served: &mut Served) -> Arrived {
        timeout(TEST_TIMEOUT, served.next()).await.expect("something in time")
    }

    #[tokio::test]
    async fn a_request_is_answered_in_the_same_turn_and_a_message_when_it_comes() {
        let (mut served, mut client, outbox) = served().await;
        client.write_all(b"question").await.unwrap();
        assert_eq!(next(&mut served).await, Arrived::Bytes { id: ID, count: 8 });
        assert_eq!(served.bytes(8), b"question");
        outbox.push(b"answer".as_slice().into(), 100);
        served.answer(ID);
        let mut answer = [0; 6];
        client.read_exact(&mut answer).await.unwrap();
        assert_eq!(&answer, b"answer");

        outbox.push(b"message".as_slice().into(), 100);
        outbox.close(Close::AfterFlush);
        assert_eq!(next(&mut served).await, Arrived::End { id: ID });
        let mut rest = Vec::new();
        client.read_to_end(&mut rest).await.unwrap();
        assert_eq!(rest, b"message");
    }

    #[tokio::test]
    async fn disconnect_is_reported_once() {
        let (mut served, client, _outbox) = served().await;
        drop(client);
        assert_eq!(next(&mut served).await, Arrived::End { id: ID });
        assert!(timeout(Duration::from_millis(20), served.next()).await.is_err());
    }

    #[tokio::test]
    async fn client_is_not_read_until_it_reads_its_replies() {
        const BYTES: usize = 16 << 20;
        let (mut served, mut client, outbox) = served().await;
        outbox.push(vec![b'x'; BYTES].into(), BYTES);
        client.write_all(b"more").await.unwrap();
        assert!(timeout(Duration::from_millis(50), served.next()).await.is_err());
        let mut taken = vec![0; BYTES];
        let (arrived, read) = tokio::join!(next(&mut served), client.read_exact(&mut taken));
        assert_eq!((arrived, read.unwrap()), (Arrived::Bytes { id: ID, count: 4 }, BYTES));

        outbox.push(vec![b'x'; BYTES].into(), BYTES);
        assert!(timeout(Duration::from_millis(50), served.next()).await.is_err());
        outbox.close(Close::Now);
        assert_eq!(next(&mut served).await, Arrived::End { id: ID });
    }
}
