//! A client's socket as an I/O thread has it: TCP or in the file system, with TLS or without.
//!
//! Promise: nothing here waits. What would is [`WouldBlock`], and until the kernel has told that it is worth
//! another try ([`Socket::heard`]) no system call is made for it. Has never heard of what is spoken inside.
//!
//! [`WouldBlock`]: io::ErrorKind::WouldBlock

use rustix::buffer::{Buffer, spare_capacity};
use rustix::event::epoll::EventFlags;
use rustix::io::Errno;
use rustix::net::{RecvFlags, SendFlags, recv, send};
use rustls::ServerConnection;
use std::io::{self, BufRead, Read, Write};
use std::os::fd::{AsFd, BorrowedFd};

/// What the kernel is to tell of a socket: every change, once.
pub(super) const INTEREST: EventFlags =
    EventFlags::IN.union(EventFlags::OUT).union(EventFlags::RDHUP).union(EventFlags::ET);
/// After one of these there is no further news, and every read says how it ended.
const OVER: EventFlags = EventFlags::RDHUP.union(EventFlags::HUP).union(EventFlags::ERR);

pub(super) struct Socket {
    wire: Wire,
    tls: Option<Box<ServerConnection>>,
    /// TLS has decrypted more than was read.
    has_plaintext: bool,
}

/// What the kernel has, and what it told of it.
struct Wire {
    socket: socket2::Socket,
    readable: bool,
    writable: bool,
    over: bool,
}

impl Socket {
    /// With TLS when its handshake is done.
    pub(super) fn new(socket: socket2::Socket, tls: Option<Box<ServerConnection>>) -> Self {
        let mut socket = Socket {
            wire: Wire { socket, readable: false, writable: true, over: false },
            tls,
            has_plaintext: false,
        };
        socket.look_inside();
        socket
    }

    pub(super) fn heard(&mut self, news: EventFlags) {
        let wire = &mut self.wire;
        wire.over |= news.intersects(OVER);
        wire.readable |= wire.over || news.contains(EventFlags::IN);
        wire.writable |= wire.over || news.contains(EventFlags::OUT);
    }

    /// The peer says nothing more, or is gone: what it sent is still to be read.
    pub(super) fn is_over(&self) -> bool {
        self.wire.over
    }

    /// Whether a read may bring something.
    pub(super) fn is_readable(&self) -> bool {
        self.wire.readable || self.has_plaintext
    }

    /// Appends to `buffer` what is there, as far as its capacity goes; 0 at the end of the connection.
    pub(super) fn read(&mut self, buffer: &mut Vec<u8>) -> io::Result<usize> {
        let Some(tls) = &mut self.tls else {
            let room = buffer.capacity() - buffer.len();
            return self.wire.receive(spare_capacity(buffer), room);
        };
        let mut stream = rustls::Stream::new(&mut **tls, &mut self.wire);
        let read = stream.fill_buf().map(|bytes| {
            let count = bytes.len().min(buffer.capacity() - buffer.len());
            buffer.extend_from_slice(&bytes[..count]);
            count
        });
        if let Ok(count) = read {
            stream.consume(count);
        }
        self.look_inside();
        read
    }

    /// How many of the bytes were taken.
    pub(super) fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let Some(tls) = &mut self.tls else { return self.wire.write(bytes) };
        let wrote = rustls::Stream::new(&mut **tls, &mut self.wire).write(bytes);
        // It reads as well where it cannot write.
        self.look_inside();
        wrote
    }

    /// Without TLS: others may write to its descriptor, and read from it if they tell what came of that.
    pub(super) fn is_plain(&self) -> bool {
        self.tls.is_none()
    }

    /// Somebody has read into so much room; what [`Socket::read`] would have said.
    pub(super) fn was_read(&mut self, received: Result<usize, Errno>, room: usize) -> io::Result<usize> {
        self.wire.received(received, room)
    }

    /// Whether bytes that were taken for writing have not gone to the kernel yet.
    pub(super) fn holds_back(&self) -> bool {
        self.tls.as_ref().is_some_and(|tls| tls.wants_write())
    }

    /// Hands on what is held back.
    pub(super) fn flush(&mut self) -> io::Result<()> {
        match &mut self.tls {
            None => Ok(()),
            Some(tls) => rustls::Stream::new(&mut **tls, &mut self.wire).flush(),
        }
    }

    /// Says that nothing more comes.
    pub(super) fn shutdown(&mut self) {
        if let Some(tls) = &mut self.tls {
            tls.send_close_notify();
            let _ = tls.write_tls(&mut self.wire);
        }
        let _ = self.wire.socket.shutdown(std::net::Shutdown::Write);
    }

    fn look_inside(&mut self) {
        self.has_plaintext = self.tls.as_mut().is_some_and(|tls| match tls.process_new_packets() {
            Ok(state) => state.plaintext_bytes_to_read() > 0 || state.peer_has_closed(),
            // The next read tells.
            Err(_) => true,
        });
    }
}

impl AsFd for Socket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.wire.socket.as_fd()
    }
}

impl Wire {
    fn receive(&mut self, buffer: impl Buffer<u8>, room: usize) -> io::Result<usize> {
        if !self.readable {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        let received = recv(&self.socket, buffer, RecvFlags::empty()).map(|(_, count)| count);
        self.received(received, room)
    }

    fn received(&mut self, received: Result<usize, Errno>, room: usize) -> io::Result<usize> {
        // Less than there was room for was all.
        self.readable = self.over || received.is_ok_and(|count| count == room);
        Ok(received?)
    }
}

impl Read for Wire {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let room = buffer.len();
        self.receive(buffer, room)
    }
}

impl Write for Wire {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if !self.writable {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        let sent = send(&self.socket, bytes, SendFlags::NOSIGNAL);
        self.writable = self.over || sent.is_ok_and(|count| count == bytes.len());
        Ok(sent?)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
