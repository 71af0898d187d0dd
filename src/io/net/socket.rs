//! A socket owned by an I/O thread: TCP or Unix, with or without TLS.
//!
//! No call blocks. After [`WouldBlock`], the system call is not retried until epoll reports readiness
//! ([`Socket::update_readiness`]). Does not depend on the protocol.
//!
//! [`WouldBlock`]: io::ErrorKind::WouldBlock

use rustix::buffer::{Buffer, spare_capacity};
use rustix::event::epoll::EventFlags;
use rustix::io::Errno;
use rustix::net::{RecvFlags, SendAncillaryBuffer, SendFlags, recv, send, sendmsg};
use rustls::Connection;
use std::io::{self, BufRead, IoSlice, Read, Write};
use std::os::fd::{AsFd, BorrowedFd};

/// The epoll interest set: all readiness changes, edge-triggered.
pub(crate) const INTEREST: EventFlags =
    EventFlags::IN.union(EventFlags::OUT).union(EventFlags::RDHUP).union(EventFlags::ET);
/// No further events follow these flags, and reads then report how the connection ended.
const HANGUP_FLAGS: EventFlags = EventFlags::RDHUP.union(EventFlags::HUP).union(EventFlags::ERR);

pub(crate) struct Socket {
    wire: RawSocket,
    tls: Option<Box<Connection>>,
    /// TLS has decrypted more than was read.
    has_plaintext: bool,
}

/// The OS socket and its last known readiness.
struct RawSocket {
    socket: socket2::Socket,
    readable: bool,
    writable: bool,
    is_peer_closed: bool,
}

impl Socket {
    /// If `tls` is set, its handshake must be complete.
    pub(crate) fn new(socket: socket2::Socket, tls: Option<Box<Connection>>) -> Self {
        let mut socket = Socket {
            wire: RawSocket { socket, readable: false, writable: true, is_peer_closed: false },
            tls,
            has_plaintext: false,
        };
        socket.update_tls_state();
        socket
    }

    pub(crate) fn update_readiness(&mut self, events: EventFlags) {
        let wire = &mut self.wire;
        wire.is_peer_closed |= events.intersects(HANGUP_FLAGS);
        wire.readable |= wire.is_peer_closed || events.contains(EventFlags::IN);
        wire.writable |= wire.is_peer_closed || events.contains(EventFlags::OUT);
    }

    /// Whether the peer has closed its sending side or disconnected. Its earlier data may still be unread.
    pub(crate) fn is_peer_closed(&self) -> bool {
        self.wire.is_peer_closed
    }

    /// Whether a read may return data.
    pub(crate) fn is_readable(&self) -> bool {
        self.wire.readable || self.has_plaintext
    }

    /// Whether a write may be accepted.
    pub(crate) fn is_writable(&self) -> bool {
        self.wire.writable
    }

    /// Appends available data to `buffer`, up to its capacity. Returns 0 at EOF.
    pub(crate) fn read(&mut self, buffer: &mut Vec<u8>) -> io::Result<usize> {
        let Some(tls) = &mut self.tls else {
            let room = buffer.capacity() - buffer.len();
            return self.wire.receive(spare_capacity(buffer), room);
        };
        let read = read_tls(tls, &mut self.wire, buffer);
        self.update_tls_state();
        read
    }

    /// Returns the number of bytes accepted.
    pub(crate) fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.tls.is_none() { self.wire.write(bytes) } else { self.write_vectored(&[IoSlice::new(bytes)]) }
    }

    pub(crate) fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        let Some(tls) = &mut self.tls else { return self.wire.write_vectored(slices) };
        flush_tls(tls, &mut self.wire)?;
        let accepted = tls.writer().write_vectored(slices)?;
        // The bytes are accepted either way. The next call reports an error.
        let _ = flush_tls(tls, &mut self.wire);
        Ok(accepted)
    }

    /// Whether the socket has no TLS. Callers may then use its descriptor directly, and must report reads
    /// with `was_read`.
    pub(crate) fn is_plain(&self) -> bool {
        self.tls.is_none()
    }

    /// Records a direct read into `room` bytes of space. Returns what [`Socket::read`] would have returned.
    pub(crate) fn was_read(&mut self, received: Result<usize, Errno>, room: usize) -> io::Result<usize> {
        self.wire.received(received, room)
    }

    /// Records a direct write of `length` bytes. Returns what [`Socket::write`] would have returned.
    pub(crate) fn was_written(&mut self, sent: Result<usize, Errno>, length: usize) -> io::Result<usize> {
        self.wire.sent(sent, length)
    }

    /// Whether TLS still buffers accepted bytes.
    pub(crate) fn has_buffered_output(&self) -> bool {
        self.tls.as_ref().is_some_and(|tls| tls.wants_write())
    }

    /// Writes the bytes that TLS has buffered.
    pub(crate) fn flush(&mut self) -> io::Result<()> {
        match &mut self.tls {
            None => Ok(()),
            Some(tls) => flush_tls(tls, &mut self.wire),
        }
    }

    /// Closes the sending side.
    pub(crate) fn shutdown(&mut self) {
        if let Some(tls) = &mut self.tls {
            tls.send_close_notify();
            let _ = tls.write_tls(&mut self.wire);
        }
        let _ = self.wire.socket.shutdown(std::net::Shutdown::Write);
    }

    fn update_tls_state(&mut self) {
        self.has_plaintext = self.tls.as_mut().is_some_and(|tls| match tls.process_new_packets() {
            Ok(state) => state.plaintext_bytes_to_read() > 0 || state.peer_has_closed(),
            // The next read reports the error.
            Err(_) => true,
        });
    }
}

/// Unlike `rustls::Stream`, also reads while output is blocked: the peer may not read until it has sent everything.
fn read_tls(tls: &mut Connection, wire: &mut RawSocket, buffer: &mut Vec<u8>) -> io::Result<usize> {
    loop {
        let mut reader = tls.reader();
        match reader.fill_buf() {
            Ok(bytes) => {
                let count = bytes.len().min(buffer.capacity() - buffer.len());
                buffer.extend_from_slice(&bytes[..count]);
                reader.consume(count);
                return Ok(count);
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            Err(error) => return Err(error),
        }
        // An earlier failure takes precedence over `WouldBlock`.
        let received = tls.read_tls(wire);
        if let Err(error) = tls.process_new_packets() {
            // Sends the alert.
            let _ = flush_tls(tls, wire);
            return Err(io::Error::new(io::ErrorKind::InvalidData, error));
        }
        received?;
    }
}

fn flush_tls(tls: &mut Connection, wire: &mut RawSocket) -> io::Result<()> {
    while tls.wants_write() {
        tls.write_tls(wire)?;
    }
    Ok(())
}

impl Drop for Socket {
    /// TLS libraries report an EOF without `close_notify` as a protocol error. The alert is left out if it would follow
    /// buffered replies, because the reply gate may no longer allow those.
    fn drop(&mut self) {
        // A proxy resets the links that it abandons.
        let is_accepted = matches!(self.tls.as_deref(), Some(Connection::Server(_)));
        if is_accepted && !self.has_buffered_output() && !self.is_peer_closed() {
            self.shutdown();
        }
    }
}

impl AsFd for Socket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.wire.socket.as_fd()
    }
}

impl RawSocket {
    fn receive(&mut self, buffer: impl Buffer<u8>, room: usize) -> io::Result<usize> {
        if !self.readable {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        let received = recv(&self.socket, buffer, RecvFlags::empty()).map(|(_, count)| count);
        self.received(received, room)
    }

    fn received(&mut self, received: Result<usize, Errno>, room: usize) -> io::Result<usize> {
        // A short read means that the socket is drained.
        self.readable = self.is_peer_closed || received.is_ok_and(|count| count == room);
        Ok(received?)
    }

    fn sent(&mut self, sent: Result<usize, Errno>, length: usize) -> io::Result<usize> {
        // Epoll reports new room only after a write has found none. After other errors, a write must fail again.
        self.writable = sent.map_or_else(|error| error != Errno::AGAIN, |count| count == length);
        Ok(sent?)
    }
}

impl Read for RawSocket {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let room = buffer.len();
        self.receive(buffer, room)
    }
}

impl Write for RawSocket {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if !self.writable {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        let sent = send(&self.socket, bytes, SendFlags::NOSIGNAL);
        self.sent(sent, bytes.len())
    }

    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        if let [bytes] = slices {
            return self.write(bytes);
        }
        if !self.writable {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        let sent = sendmsg(&self.socket, slices, &mut SendAncillaryBuffer::default(), SendFlags::NOSIGNAL);
        self.sent(sent, slices.iter().map(|slice| slice.len()).sum())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
