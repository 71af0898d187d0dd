//! Sends keys to another server for MIGRATE: one connection, all keys pipelined, one reply line per key. Runs
//! on its own thread because it blocks on the network.

use crate::net::tls::Connector;
use crate::server::migrate::{MigrateRequest, MigrateTransport, Outcome};
use rustls::{ClientConnection, StreamOwned};
use std::io::{BufRead, BufReader, ErrorKind, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;

/// Maximum length of a reply line.
const LINE_BYTES_MAX: u64 = 4096;
const CONNECTING: &str = "IOERR error or timeout connecting to the client";
const WRITING: &str = "IOERR error or timeout writing to target instance";
const READING: &str = "IOERR error or timeout reading to target instance";

/// `connector` returns the TLS connector, if any. It is called for each migration.
pub(crate) fn carrier(
    connector: impl Fn() -> Option<Arc<Connector>> + Send + Sync + 'static,
) -> MigrateTransport {
    Arc::new(move |request| {
        let mut outcome = Outcome::default();
        outcome.failed = migrate(request, connector().as_deref(), &mut outcome.answers).err();
        outcome
    })
}

fn migrate(
    request: &MigrateRequest,
    connector: Option<&Connector>,
    answers: &mut Vec<Option<String>>,
) -> Result<(), String> {
    let timeout = request.timeout;
    let stream = connect(request, timeout).map_err(|error| match error.kind() {
        // Redis detects a refused connection only on its first write, so it reports a write error.
        ErrorKind::ConnectionRefused => WRITING,
        _ => CONNECTING,
    })?;
    let set = stream.set_nodelay(true).and_then(|()| stream.set_read_timeout(Some(timeout)));
    set.and_then(|()| stream.set_write_timeout(Some(timeout))).map_err(|_| CONNECTING)?;
    let Some(connector) = connector else { return send_keys(request, stream, answers) };
    let (config, name) = connector.parts(&request.target.host).map_err(|_| CONNECTING)?;
    let connection = ClientConnection::new(config, name).map_err(|_| CONNECTING)?;
    send_keys(request, StreamOwned::new(connection, stream), answers)
}

fn write(stream: &mut impl Write, bytes: &[u8]) -> Result<(), String> {
    stream.write_all(bytes).and_then(|()| stream.flush()).map_err(|_| WRITING.to_owned())
}

fn send_keys(
    request: &MigrateRequest,
    stream: impl Read + Write,
    answers: &mut Vec<Option<String>>,
) -> Result<(), String> {
    let mut reader = BufReader::new(stream);
    write(reader.get_mut(), &request.preamble)?;
    for _ in 0..request.preamble_answers {
        if let Some(why) = read_reply(&mut reader)? {
            return Err(format!("ERR Target instance replied with error: {why}"));
        }
    }
    // Writing all keys first cannot deadlock: the replies are short and fit in the socket buffer.
    write(reader.get_mut(), &request.request)?;
    for _ in 0..request.keys {
        answers.push(read_reply(&mut reader)?);
    }
    Ok(())
}

fn connect(request: &MigrateRequest, timeout: Duration) -> std::io::Result<TcpStream> {
    let mut last = ErrorKind::NotFound.into();
    for address in (request.target.host.as_str(), request.target.port).to_socket_addrs()? {
        match TcpStream::connect_timeout(&address, timeout) {
            Ok(stream) => return Ok(stream),
            Err(error) => last = error,
        }
    }
    Err(last)
}

/// Reads one reply line. Returns the error text for an error reply and `None` for a status reply.
fn read_reply(reader: &mut impl BufRead) -> Result<Option<String>, String> {
    let mut line = Vec::new();
    let read = reader.take(LINE_BYTES_MAX).read_until(b'\n', &mut line);
    match (read, line.split_first()) {
        (Ok(_), Some((b'+', _))) if line.ends_with(b"\n") => Ok(None),
        (Ok(_), Some((b'-', why))) if line.ends_with(b"\n") => {
            Ok(Some(String::from_utf8_lossy(why).trim_end().to_owned()))
        }
        _ => Err(READING.to_owned()),
    }
}
