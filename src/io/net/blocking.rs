//! The blocking RESP client, for the command line, verifications and MIGRATE.
//!
//! It uses socket timeouts, so its callers need no async runtime. As with `io::net::client`, a connection must not be
//! reused after an error, or a reply could be matched to the wrong request.

use super::client::{ClientError, REPLY_BYTES_MAX, take_reply};
use super::dial::DialError;
use super::long_text::{INFO_BYTES_MIN, LongText};
use crate::base::model::Address;
use crate::base::resp::reply::BadReply;
use crate::base::resp::{Reply, encode};
use crate::base::stdx::byte_text;
use rustix::io::Errno;
use rustix::net::{RecvFlags, recv};
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection};
use socket2::Socket;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{IpAddr, TcpStream, ToSocketAddrs};
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::task::Poll;
use std::time::{Duration, Instant};

/// First byte of the alert that a TLS port sends to a plaintext client.
const TLS_ALERT: u8 = 0x15;

#[derive(Debug, thiserror::Error)]
pub(crate) enum CallError {
    #[error("timed out")]
    Timeout,
    #[error("unexpected end of file")]
    Closed,
    #[error(transparent)]
    Malformed(#[from] BadReply),
    /// Includes TLS errors, which `tls::fault_of` extracts.
    #[error(transparent)]
    Io(io::Error),
}

impl From<io::Error> for CallError {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            ErrorKind::WouldBlock | ErrorKind::TimedOut => CallError::Timeout,
            _ => CallError::Io(error),
        }
    }
}

impl From<CallError> for ClientError {
    fn from(error: CallError) -> Self {
        match error {
            CallError::Timeout => ClientError::Late,
            CallError::Closed => ClientError::Closed,
            CallError::Malformed(bad) => ClientError::Broken(bad.to_string()),
            CallError::Io(error) => error.into(),
        }
    }
}

pub(crate) struct BlockingClient {
    transport: Transport,
    input: Vec<u8>,
    timeout: Duration,
    reply_bytes_max: usize,
}

struct Transport {
    socket: Socket,
    tls: Option<Box<ClientConnection>>,
}

impl BlockingClient {
    /// Tries each address of the host. `timeout` applies to each attempt, and then as in `set_timeout`.
    pub(crate) fn connect(address: &Address, timeout: Duration) -> Result<Self, DialError> {
        let targets = (address.host.as_str(), address.port).to_socket_addrs();
        let mut socket = Err(ErrorKind::NotFound.into());
        for target in targets.map_err(|error| DialError::Name { host: address.host.clone(), error })? {
            socket = socket.or_else(|_| TcpStream::connect_timeout(&target, timeout));
        }
        let socket = socket.map_err(DialError::Io)?;
        socket.set_nodelay(true).and_then(|()| Self::over(socket, timeout)).map_err(DialError::Io)
    }

    /// Wraps a connected TCP or Unix socket.
    pub(crate) fn over(socket: impl Into<OwnedFd>, timeout: Duration) -> io::Result<Self> {
        let transport = Transport { socket: Socket::from(socket.into()), tls: None };
        let mut client = Self { transport, input: Vec::new(), timeout, reply_bytes_max: REPLY_BYTES_MAX };
        client.set_timeout(timeout)?;
        Ok(client)
    }

    /// Limits how long a read or a write may make no progress.
    pub(crate) fn set_timeout(&mut self, timeout: Duration) -> io::Result<()> {
        self.timeout = timeout;
        self.transport.socket.set_read_timeout(Some(timeout))?;
        self.transport.socket.set_write_timeout(Some(timeout))
    }

    pub(crate) fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Whether the peer has neither closed the connection nor sent anything that is unread. Does not wait.
    pub(crate) fn is_open_and_silent(&self) -> bool {
        let peeked = recv(&self.transport.socket, &mut [0_u8; 1], RecvFlags::PEEK | RecvFlags::DONTWAIT);
        self.input.is_empty() && matches!(peeked, Err(Errno::AGAIN))
    }

    pub(crate) fn limit_replies(&mut self, bytes_max: usize) {
        self.reply_bytes_max = bytes_max;
    }

    /// Encrypts all further traffic. The first request runs the handshake, unless `handshake` has done so.
    pub(crate) fn start_tls(
        &mut self,
        config: Arc<ClientConfig>,
        name: ServerName<'static>,
    ) -> io::Result<()> {
        self.transport.tls = Some(Box::new(ClientConnection::new(config, name).map_err(io::Error::other)?));
        Ok(())
    }

    pub(crate) fn handshake(&mut self) -> io::Result<()> {
        let Transport { socket, tls } = &mut self.transport;
        tls.as_mut().map_or(Ok(()), |tls| tls.complete_io(socket).map(drop))
    }

    pub(crate) fn is_tls(&self) -> bool {
        self.transport.tls.is_some()
    }

    pub(crate) fn local_ip(&self) -> Option<IpAddr> {
        Some(self.transport.socket.local_addr().ok()?.as_socket()?.ip())
    }

    pub(crate) fn call(&mut self, args: &[&str]) -> Result<Reply, CallError> {
        self.send(args)?;
        if args.first() == Some(&"INFO") { self.read_info() } else { self.read() }
    }

    /// The arguments are `byte_text`, because a password may hold bytes that are not UTF-8.
    pub(crate) fn send(&mut self, args: &[&str]) -> Result<(), CallError> {
        let mut bytes = Vec::new();
        encode::command(&mut bytes, &Vec::from_iter(args.iter().map(|arg| byte_text::decode(arg))));
        self.send_bytes(&bytes)
    }

    /// Sends commands that are already encoded.
    pub(crate) fn send_bytes(&mut self, bytes: &[u8]) -> Result<(), CallError> {
        let Transport { socket, tls } = &mut self.transport;
        let Some(tls) = tls else { return Ok(socket.write_all(bytes)?) };
        let mut stream = rustls::Stream::new(&mut **tls, socket);
        stream.write_all(bytes)?;
        Ok(stream.flush()?)
    }

    pub(crate) fn read(&mut self) -> Result<Reply, CallError> {
        self.read_within(self.timeout)
    }

    fn read_info(&mut self) -> Result<Reply, CallError> {
        let mut long_text = None;
        self.read_with(self.timeout, |input, bytes_max| {
            if long_text.is_none() {
                let Poll::Ready(start) = LongText::begin_info(input, INFO_BYTES_MIN) else { return Ok(None) };
                let Some((reader, header)) = start else { return take_reply(input, bytes_max) };
                input.drain(..header);
                long_text = Some(reader);
            }
            Ok(long_text.as_mut().and_then(|reader| {
                let used = reader.read(input);
                input.drain(..used);
                reader.result().map(Reply::Bulk)
            }))
        })
    }

    /// Gives up on a reply that is still arriving after `limit`.
    pub(crate) fn read_within(&mut self, limit: Duration) -> Result<Reply, CallError> {
        self.read_with(limit, take_reply)
    }

    /// `take` removes the bytes that it has used from the input, and returns the reply once it is complete.
    fn read_with(
        &mut self,
        limit: Duration,
        mut take: impl FnMut(&mut Vec<u8>, usize) -> Result<Option<Reply>, BadReply>,
    ) -> Result<Reply, CallError> {
        let (started, mut is_at_start) = (Instant::now(), true);
        loop {
            if is_at_start && self.input.first() == Some(&TLS_ALERT) {
                return Err(CallError::Closed);
            }
            is_at_start &= self.input.is_empty();
            if let Some(reply) = take(&mut self.input, self.reply_bytes_max)? {
                return Ok(reply);
            }
            if !is_at_start && started.elapsed() > limit {
                return Err(CallError::Timeout);
            }
            // An incomplete reply is parsed again after each read, so reads grow with it.
            let mut chunk = vec![0; self.input.len().clamp(16 << 10, 1 << 20)];
            match self.transport.read(&mut chunk) {
                Ok(0) => return Err(CallError::Closed),
                Ok(count) => self.input.extend_from_slice(&chunk[..count]),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Reads at least one byte of a stream that follows a reply. The connection stays usable after a timeout.
    pub(crate) fn read_bytes(&mut self, buffer: &mut [u8]) -> Result<usize, CallError> {
        if !self.input.is_empty() {
            let count = self.input.as_slice().read(buffer)?;
            self.input.drain(..count);
            return Ok(count);
        }
        loop {
            match self.transport.read(buffer) {
                Ok(0) => return Err(CallError::Closed),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                result => return Ok(result?),
            }
        }
    }

    /// Gives up the connection, for a reply that is not RESP.
    pub(crate) fn into_reader(self) -> Box<dyn Read + Send> {
        Box::new(io::Cursor::new(self.input).chain(self.transport))
    }
}

impl Read for Transport {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match &mut self.tls {
            Some(tls) => rustls::Stream::new(&mut **tls, &mut self.socket).read(buffer),
            None => self.socket.read(buffer),
        }
    }
}
