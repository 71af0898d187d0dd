//! A connection that hides whether it uses TLS.
//!
//! Bytes that were read to detect the protocol can be put back with [`Stream::unread`].

use super::send_queue;
use super::socket::Socket;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tokio_rustls::TlsStream;

#[derive(Debug)]
pub struct Stream {
    wire: Wire,
    /// Bytes that were put back. The next read returns them first.
    head: Vec<u8>,
    /// Accepted on a TLS port because of `tls-allow-plaintext`.
    is_allowed_plaintext: bool,
    name_moved: Option<oneshot::Receiver<()>>,
}

#[derive(Debug)]
enum Wire {
    Plain(TcpStream),
    Tls(Box<TlsStream<TcpStream>>),
}

impl From<TcpStream> for Stream {
    fn from(stream: TcpStream) -> Self {
        Stream { wire: Wire::Plain(stream), head: Vec::new(), is_allowed_plaintext: false, name_moved: None }
    }
}

impl From<TlsStream<TcpStream>> for Stream {
    fn from(stream: TlsStream<TcpStream>) -> Self {
        Stream {
            wire: Wire::Tls(Box::new(stream)),
            head: Vec::new(),
            is_allowed_plaintext: false,
            name_moved: None,
        }
    }
}

impl Stream {
    pub(crate) fn allowed_plaintext(stream: TcpStream) -> Self {
        Stream { is_allowed_plaintext: true, ..Stream::from(stream) }
    }

    /// Makes a read fail when `name_moved` gets its message.
    pub(super) fn until_name_moves(self, name_moved: Option<oneshot::Receiver<()>>) -> Self {
        Stream { name_moved, ..self }
    }

    /// Whether the connection was accepted on a TLS port, with or without TLS.
    pub(crate) fn is_from_tls_port(&self) -> bool {
        self.is_tls() || self.is_allowed_plaintext
    }

    pub(crate) fn is_tls(&self) -> bool {
        matches!(self.wire, Wire::Tls(_))
    }

    /// The certificates that the other side presented, if this is a TLS connection.
    pub(crate) fn peer_certificates(&self) -> Option<&[rustls::pki_types::CertificateDer<'static>]> {
        match &self.wire {
            Wire::Plain(_) => None,
            Wire::Tls(stream) => stream.get_ref().1.peer_certificates(),
        }
    }

    fn socket(&self) -> &TcpStream {
        match &self.wire {
            Wire::Plain(stream) => stream,
            Wire::Tls(stream) => stream.get_ref().0,
        }
    }

    pub(crate) fn peer_addr(&self) -> io::Result<SocketAddr> {
        self.socket().peer_addr()
    }

    pub(crate) fn local_addr(&self) -> io::Result<SocketAddr> {
        self.socket().local_addr()
    }

    pub(crate) fn set_nodelay(&self, nodelay: bool) -> io::Result<()> {
        self.socket().set_nodelay(nodelay)
    }

    /// Makes closing reset the connection. Otherwise the kernel could keep delivering unsent data for
    /// minutes.
    pub(crate) fn forget_unsent(&self) {
        // If this fails, the connection closes normally.
        let _ = socket2::SockRef::from(self.socket()).set_linger(Some(std::time::Duration::ZERO));
    }

    /// See [`send_queue::unacknowledged`].
    pub(crate) fn unacknowledged(&self) -> Option<std::time::Duration> {
        send_queue::unacknowledged(self.socket())
    }

    /// Makes the kernel end the connection if the peer acknowledges nothing for `timeout`, idle or not.
    pub(crate) fn set_peer_timeout(&self, timeout: std::time::Duration) {
        let socket = socket2::SockRef::from(self.socket());
        let keepalive = socket2::TcpKeepalive::new().with_time(timeout / 2).with_interval(timeout / 6);
        // If these fail, a lost peer is only detected later.
        let _ = socket.set_tcp_keepalive(&keepalive);
        let _ = socket.set_tcp_user_timeout(Some(timeout));
    }

    /// Takes the connection out of the async runtime, for an I/O thread. No bytes may have been put back.
    pub(crate) fn into_socket(self) -> io::Result<Socket> {
        debug_assert!(self.head.is_empty());
        let (stream, tls) = match self.wire {
            Wire::Plain(stream) => (stream, None),
            Wire::Tls(stream) => match *stream {
                TlsStream::Client(stream) => {
                    let (stream, tls) = stream.into_inner();
                    (stream, Some(Box::new(tls.into())))
                }
                TlsStream::Server(stream) => {
                    let (stream, tls) = stream.into_inner();
                    (stream, Some(Box::new(tls.into())))
                }
            },
        };
        Ok(Socket::new(stream.into_std()?.into(), tls))
    }

    /// The next read begins with these bytes.
    pub(crate) fn unread(&mut self, bytes: &[u8]) {
        self.head.splice(..0, bytes.iter().copied());
    }

    /// Waits for the first byte and leaves it to be read; `None` at the end of the connection.
    pub async fn first_byte(&mut self) -> io::Result<Option<u8>> {
        if let Some(first) = self.head.first() {
            return Ok(Some(*first));
        }
        let mut first = [0];
        if self.read(&mut first).await? == 0 {
            return Ok(None);
        }
        self.unread(&first);
        Ok(Some(first[0]))
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if let Some(Poll::Ready(message)) =
            self.name_moved.as_mut().map(|moved| Pin::new(moved).poll(context))
        {
            self.name_moved = None;
            if message.is_ok() {
                self.forget_unsent();
                // A reset would count as evidence that the peer has crashed.
                return Poll::Ready(Err(io::Error::other("the host name has moved to another address")));
            }
        }
        if !self.head.is_empty() {
            let count = self.head.len().min(buffer.remaining());
            buffer.put_slice(&self.head[..count]);
            self.head.drain(..count);
            if self.head.is_empty() {
                self.head = Vec::new();
            }
            return Poll::Ready(Ok(()));
        }
        match &mut self.wire {
            Wire::Plain(stream) => Pin::new(stream).poll_read(context, buffer),
            Wire::Tls(stream) => Pin::new(stream).poll_read(context, buffer),
        }
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        match &mut self.wire {
            Wire::Plain(stream) => Pin::new(stream).poll_write(context, bytes),
            Wire::Tls(stream) => Pin::new(stream).poll_write(context, bytes),
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.wire {
            Wire::Plain(stream) => Pin::new(stream).poll_flush(context),
            Wire::Tls(stream) => Pin::new(stream).poll_flush(context),
        }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.wire {
            Wire::Plain(stream) => Pin::new(stream).poll_shutdown(context),
            Wire::Tls(stream) => Pin::new(stream).poll_shutdown(context),
        }
    }
}
