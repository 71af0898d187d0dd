//! Checks that a replica serves a new connection before any request is sent on it. A TCP handshake does not show
//! that, because the kernel completes it for a process that hangs, loads its data or is at `maxclients`.

use crate::proxy::io::listener::TLS_HANDSHAKE;
use std::io;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

const TLS_RECORD_HEADER_BYTES: usize = 5;
const REPLY_BYTES_MAX: u64 = 4096;
/// Other errors, such as `NOAUTH`, only concern the proxy's `PING`.
const REFUSALS: [&str; 5] = ["-ERR max number of clients", "-LOADING", "-MASTERDOWN", "-BUSY", "-DENIED"];

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Protocol {
    Plaintext,
    Tls,
}

/// What the proxy sends first. It runs no command of the client, so it can be sent to several servers.
pub(super) enum Greeting {
    Ping,
    /// The first TLS record, which has been taken from the client's connection.
    ClientHello(Vec<u8>),
}

impl Greeting {
    /// Waits for the client's first bytes.
    pub(super) async fn for_client(client: &mut TcpStream) -> io::Result<Self> {
        if peek_byte(client).await? != TLS_HANDSHAKE {
            return Ok(Greeting::Ping);
        }
        let mut record = vec![0; TLS_RECORD_HEADER_BYTES];
        client.read_exact(&mut record).await?;
        let length = u16::from_be_bytes([record[3], record[4]]);
        record.resize(TLS_RECORD_HEADER_BYTES + usize::from(length), 0);
        client.read_exact(&mut record[TLS_RECORD_HEADER_BYTES..]).await?;
        Ok(Greeting::ClientHello(record))
    }

    pub(super) fn protocol(&self) -> Protocol {
        match self {
            Greeting::Ping => Protocol::Plaintext,
            Greeting::ClientHello(_) => Protocol::Tls,
        }
    }

    /// Sends only the bytes that were taken from the client.
    pub(super) async fn forward(&self, server: &mut TcpStream) -> io::Result<()> {
        match self {
            Greeting::Ping => Ok(()),
            Greeting::ClientHello(record) => server.write_all(record).await,
        }
    }

    /// Returns when the server has answered. An answer that is meant for the client stays unread.
    pub(super) async fn exchange(&self, server: &mut TcpStream) -> io::Result<()> {
        let Greeting::ClientHello(record) = self else { return ping(server).await };
        server.write_all(record).await?;
        if is_whole_message(record) && peek_byte(server).await? != TLS_HANDSHAKE {
            return Err(io::Error::other("it refuses the client's TLS handshake"));
        }
        Ok(())
    }
}

/// A server does not answer the first part of a message that spans several records.
fn is_whole_message(record: &[u8]) -> bool {
    let [_, high, middle, low, body @ ..] = &record[TLS_RECORD_HEADER_BYTES..] else { return false };
    u32::from_be_bytes([0, *high, *middle, *low]) as usize <= body.len()
}

async fn ping(server: &mut TcpStream) -> io::Result<()> {
    server.write_all(b"*1\r\n$4\r\nPING\r\n").await?;
    let mut reply = String::new();
    BufReader::new(server.take(REPLY_BYTES_MAX)).read_line(&mut reply).await?;
    if !reply.ends_with('\n') || !reply.starts_with(['+', '-']) {
        return Err(io::Error::other("it refuses a plaintext connection"));
    }
    if REFUSALS.iter().any(|refusal| reply.starts_with(refusal)) {
        return Err(io::Error::other(reply[1..].trim_end()));
    }
    Ok(())
}

async fn peek_byte(stream: &TcpStream) -> io::Result<u8> {
    let mut byte = [0];
    match stream.peek(&mut byte).await? {
        0 => Err(io::ErrorKind::UnexpectedEof.into()),
        _ => Ok(byte[0]),
    }
}
