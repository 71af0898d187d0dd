//! Sends keys to another server for MIGRATE: all keys pipelined, one reply line per key. Runs on its own thread
//! because it blocks on the network. Connections are reused, so that moving keys one by one does not use up ports.

use crate::model::Address;
use crate::net::tls::Connector;
use crate::server::migrate::{MigrateRequest, MigrateTransport, Outcome};
use bytes::Bytes;
use parking_lot::Mutex;
use rustls::{ClientConnection, StreamOwned};
use std::io::{BufRead, BufReader, ErrorKind, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Once};
use std::time::{Duration, Instant};

/// Maximum length of a reply line.
const LINE_BYTES_MAX: u64 = 4096;
/// The limits on idle connections, as in Redis.
const IDLE_CONNECTIONS_MAX: usize = 64;
const IDLE_TIME_MAX: Duration = Duration::from_secs(10);
const CONNECTING: &str = "IOERR error or timeout connecting to the client";
const WRITING: &str = "IOERR error or timeout writing to target instance";
const READING: &str = "IOERR error or timeout reading to target instance";

trait Duplex: Read + Write + Send {}

impl<T: Read + Write + Send> Duplex for T {}

struct Connection {
    stream: BufReader<Box<dyn Duplex>>,
    /// The socket under `stream`, for setting timeouts.
    socket: TcpStream,
    target: Address,
    /// Only a request with the same preamble may reuse the connection, or it would inherit a login.
    preamble: Bytes,
    connector: Option<Arc<Connector>>,
    used_at: Instant,
}

struct Pool {
    idle: Mutex<Vec<Connection>>,
    idle_count: Arc<AtomicUsize>,
    cleaner: Once,
}

/// `connector` returns the TLS connector, if any. It is called for each migration.
pub(crate) fn carrier(
    idle_count: Arc<AtomicUsize>,
    connector: impl Fn() -> Option<Arc<Connector>> + Send + Sync + 'static,
) -> MigrateTransport {
    let pool = Arc::new(Pool { idle: Mutex::default(), idle_count, cleaner: Once::new() });
    Arc::new(move |request| {
        let mut outcome = Outcome::default();
        outcome.failed = migrate(&pool, request, connector(), &mut outcome.answers).err();
        outcome
    })
}

fn migrate(
    pool: &Arc<Pool>,
    request: &MigrateRequest,
    connector: Option<Arc<Connector>>,
    answers: &mut Vec<Option<String>>,
) -> Result<(), String> {
    // The preamble also tests an idle connection. No key has been sent yet, so a new one can take its place.
    let reused = pool.take(request, connector.as_ref()).and_then(|idle| idle.prepare(request).ok());
    let mut connection = match reused {
        Some(connection) => connection,
        None => Connection::open(request, connector)?.prepare(request)?,
    };
    // Writing all keys first cannot deadlock: the replies are short and fit in the socket buffer.
    connection.write(&request.request)?;
    for _ in 0..request.keys {
        answers.push(read_reply(&mut connection.stream)?);
    }
    pool.put(connection);
    Ok(())
}

impl Pool {
    fn change<T>(&self, change: impl FnOnce(&mut Vec<Connection>) -> T) -> T {
        let mut idle = self.idle.lock();
        let result = change(&mut idle);
        self.idle_count.store(idle.len(), Ordering::Relaxed);
        result
    }

    fn take(&self, request: &MigrateRequest, connector: Option<&Arc<Connector>>) -> Option<Connection> {
        let fits = |idle: &Connection| {
            idle.target == request.target
                && idle.preamble == request.preamble
                && idle.connector.as_ref().map(Arc::as_ptr) == connector.map(Arc::as_ptr)
        };
        self.change(|idle| idle.iter().position(fits).map(|at| idle.remove(at)))
    }

    fn put(self: &Arc<Self>, connection: Connection) {
        self.change(|idle| {
            idle.drain(..(idle.len() + 1).saturating_sub(IDLE_CONNECTIONS_MAX));
            idle.push(Connection { used_at: Instant::now(), ..connection });
        });
        self.cleaner.call_once(|| {
            let pool = Arc::downgrade(self);
            // Without the thread, the limit on their number still bounds the idle connections.
            let _ = std::thread::Builder::new().name("migrate-idle".into()).spawn(move || {
                while let Some(pool) = pool.upgrade() {
                    pool.change(|idle| idle.retain(|idle| idle.used_at.elapsed() < IDLE_TIME_MAX));
                    drop(pool);
                    std::thread::sleep(IDLE_TIME_MAX / 4);
                }
            });
        });
    }
}

impl Connection {
    fn open(request: &MigrateRequest, connector: Option<Arc<Connector>>) -> Result<Self, String> {
        let socket = connect(request, request.timeout).map_err(|error| match error.kind() {
            // Redis detects a refused connection only on its first write, so it reports a write error.
            ErrorKind::ConnectionRefused => WRITING,
            _ => CONNECTING,
        })?;
        let plain = socket.set_nodelay(true).and_then(|()| socket.try_clone()).map_err(|_| CONNECTING)?;
        let stream: Box<dyn Duplex> = match &connector {
            None => Box::new(plain),
            Some(connector) => {
                let (config, name) = connector.parts(&request.target.host).map_err(|_| CONNECTING)?;
                Box::new(StreamOwned::new(
                    ClientConnection::new(config, name).map_err(|_| CONNECTING)?,
                    plain,
                ))
            }
        };
        let (target, preamble) = (request.target.clone(), request.preamble.clone());
        Ok(Connection {
            stream: BufReader::new(stream),
            socket,
            target,
            preamble,
            connector,
            used_at: Instant::now(),
        })
    }

    /// Sets the request's timeout, logs in and selects the database.
    fn prepare(mut self, request: &MigrateRequest) -> Result<Self, String> {
        let timeout = Some(request.timeout);
        let set = self.socket.set_read_timeout(timeout).and_then(|()| self.socket.set_write_timeout(timeout));
        set.map_err(|_| CONNECTING)?;
        self.write(&request.preamble)?;
        for _ in 0..request.preamble_answers {
            if let Some(why) = read_reply(&mut self.stream)? {
                return Err(format!("ERR Target instance replied with error: {why}"));
            }
        }
        Ok(self)
    }

    fn write(&mut self, bytes: &[u8]) -> Result<(), String> {
        let stream = self.stream.get_mut();
        stream.write_all(bytes).and_then(|()| stream.flush()).map_err(|_| WRITING.to_owned())
    }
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
