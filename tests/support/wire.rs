//! A minimal RESP client that sends commands or raw bytes and parses replies.

use super::DEADLINE;
use super::ReadSome;
use std::io::{ErrorKind, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::time::{Duration, Instant};
use vedette::base::resp::{Reply, encode, reply};

pub struct Wire {
    stream: TcpStream,
    buffer: Vec<u8>,
}

impl Wire {
    #[track_caller]
    pub fn connect(port: u16) -> Wire {
        Wire::try_connect(port).unwrap_or_else(|| panic!("nothing listens on port {port}"))
    }

    pub fn try_connect(port: u16) -> Option<Wire> {
        let stream = TcpStream::connect(("127.0.0.1", port)).ok()?;
        stream.set_nodelay(true).ok()?;
        stream.set_read_timeout(Some(DEADLINE)).ok()?;
        Some(Wire { stream, buffer: Vec::new() })
    }

    /// Like `try_connect`, with a timeout for connecting and for each read and write.
    pub fn with_timeout(port: u16, timeout: Duration) -> Option<Self> {
        let address = SocketAddr::from(([127, 0, 0, 1], port));
        let stream = TcpStream::connect_timeout(&address, timeout).ok()?;
        stream.set_read_timeout(Some(timeout)).ok()?;
        stream.set_write_timeout(Some(timeout)).ok()?;
        stream.set_nodelay(true).ok()?;
        Some(Wire { stream, buffer: Vec::new() })
    }

    /// Sends one command on a new connection. Returns `None` on any failure. The timeout is long to allow for
    /// busy machines.
    pub fn once(port: u16, args: &[&str]) -> Option<Reply> {
        Self::with_timeout(port, Duration::from_secs(10))?.try_ask(args)
    }

    /// Sends a command and waits for the reply.
    #[track_caller]
    pub fn ask(&mut self, args: &[&str]) -> Reply {
        self.try_ask(args).unwrap_or_else(|| panic!("no reply to {args:?}"))
    }

    /// Sends a command line, and expects the server to close the connection instead of replying.
    #[track_caller]
    pub fn assert_closed_by(&mut self, line: &str) {
        self.send(&line.split_whitespace().collect::<Vec<_>>());
        assert_eq!(self.rest().escape_ascii().to_string(), "", "{line}");
    }

    /// Sends a command line, split at spaces.
    #[track_caller]
    pub fn line(&mut self, line: &str) -> Reply {
        self.ask(&line.split_whitespace().collect::<Vec<_>>())
    }

    pub fn try_ask(&mut self, args: &[&str]) -> Option<Reply> {
        self.send(args)?;
        self.next()
    }

    pub fn send(&mut self, args: &[&str]) -> Option<()> {
        let mut bytes = Vec::new();
        encode::command(&mut bytes, args);
        self.stream.write_all(&bytes).ok()
    }

    #[track_caller]
    pub fn send_raw(&mut self, bytes: &[u8]) {
        self.try_send_raw(bytes).expect("the connection takes bytes");
    }

    /// `None` when the other side closed before it had read all of them.
    pub fn try_send_raw(&mut self, bytes: &[u8]) -> Option<()> {
        self.stream.write_all(bytes).ok()
    }

    /// The next reply or push; `None` when the connection ended or nothing came in time.
    pub fn next(&mut self) -> Option<Reply> {
        let mut piece = [0; 16 * 1024];
        loop {
            if let Some((reply, used)) = reply::parse(&self.buffer, 1 << 30).ok()? {
                self.buffer.drain(..used);
                return Some(reply);
            }
            match self.stream.read_some(&mut piece) {
                Ok(count) if count > 0 => self.buffer.extend_from_slice(&piece[..count]),
                ended => {
                    eprintln!(
                        "connection ended: {ended:?}; unread {:?}",
                        self.buffer.escape_ascii().to_string()
                    );
                    return None;
                }
            }
        }
    }

    /// All bytes until the server closes; panics when it does not.
    #[track_caller]
    pub fn rest(&mut self) -> Vec<u8> {
        let mut bytes = std::mem::take(&mut self.buffer);
        match self.stream.read_to_end(&mut bytes) {
            Ok(_) => bytes,
            // A close with unread data arrives as a reset.
            Err(error) if error.kind() == ErrorKind::ConnectionReset => bytes,
            Err(error) => {
                panic!("the server did not close: {error}; so far {:?}", bytes.escape_ascii().to_string())
            }
        }
    }

    /// Reads until the received bytes end with `end`, and returns them all.
    #[track_caller]
    pub fn bytes_until(&mut self, end: &[u8]) -> Vec<u8> {
        let mut bytes = std::mem::take(&mut self.buffer);
        let mut piece = vec![0; 1 << 20];
        while !bytes.ends_with(end) {
            match self.stream.read_some(&mut piece) {
                Ok(count) if count > 0 => bytes.extend_from_slice(&piece[..count]),
                ended => panic!("received {} bytes without the expected ending: {ended:?}", bytes.len()),
            }
        }
        bytes
    }

    /// Reads until no byte has arrived for `duration`, and returns all bytes.
    pub fn bytes_until_silent_for(&mut self, duration: Duration) -> Vec<u8> {
        let mut bytes = std::mem::take(&mut self.buffer);
        let _ = self.stream.set_read_timeout(Some(duration));
        let mut piece = vec![0; 1 << 20];
        while let Ok(count @ 1..) = self.stream.read_some(&mut piece) {
            bytes.extend_from_slice(&piece[..count]);
        }
        let _ = self.stream.set_read_timeout(Some(DEADLINE));
        bytes
    }

    /// Reads until the peer closes or `within` has passed. Returns the bytes and whether the peer closed.
    pub fn drain(&mut self, within: Duration) -> (Vec<u8>, bool) {
        let deadline = Instant::now() + within;
        let mut all = std::mem::take(&mut self.buffer);
        let mut chunk = [0; 4096];
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() || self.stream.set_read_timeout(Some(left)).is_err() {
                return (all, false);
            }
            match self.stream.read_some(&mut chunk) {
                Ok(0) => return (all, true),
                Ok(read) => all.extend_from_slice(&chunk[..read]),
                Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {}
                Err(_) => return (all, true),
            }
        }
    }

    /// Whether no byte arrives within `duration`.
    pub fn is_silent_for(&mut self, duration: Duration) -> bool {
        if !self.buffer.is_empty() {
            return false;
        }
        let _ = self.stream.set_read_timeout(Some(duration));
        let mut one = [0];
        // Unlike `read`, this retries when a signal for another test's child interrupts it.
        let silent = matches!(self.stream.read_exact(&mut one), Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut));
        let _ = self.stream.set_read_timeout(Some(DEADLINE));
        if !silent {
            self.buffer.push(one[0]);
        }
        silent
    }

    pub fn close(self) {
        let _ = self.stream.shutdown(Shutdown::Both);
    }
}
