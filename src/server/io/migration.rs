//! Sends keys to another server for MIGRATE: all keys pipelined, one reply line per key. Runs on its own thread
//! because it blocks on the network. Connections and the thread are reused, so that moving keys one by one is cheap
//! and does not use up ports.

use crate::base::model::Address;
use crate::base::resp::Reply;
use crate::base::session::SessionId;
use crate::io::net::blocking::BlockingClient;
use crate::io::net::tls::Connector;
use crate::server::migrate::{MigrateRequest, MigrateTransport, Outcome};
use bytes::Bytes;
use parking_lot::Mutex;
use std::io::ErrorKind;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, Once};
use std::time::{Duration, Instant};

/// Maximum length of a reply line.
const LINE_BYTES_MAX: usize = 4096;
/// The limits on idle connections, as in Redis.
const IDLE_CONNECTIONS_MAX: usize = 64;
const IDLE_TIME_MAX: Duration = Duration::from_secs(10);
/// For this long after its last reply, an open connection needs no round trip to show that it works.
const PROVEN_TIME_MAX: Duration = Duration::from_millis(100);
const CONNECTING: &str = "IOERR error or timeout connecting to the client";
const WRITING: &str = "IOERR error or timeout writing to target instance";
const READING: &str = "IOERR error or timeout reading to target instance";

struct Connection {
    client: BlockingClient,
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

/// Receives the outcome of a transfer, on the thread that ran it.
type Completion = Box<dyn Fn(SessionId, Outcome) + Send + Sync>;

/// The threads that run transfers. A transfer never waits for another one, and one idle thread is kept.
pub(super) struct Transfers {
    transport: MigrateTransport,
    complete: Completion,
    idle: Mutex<Option<Sender<Job>>>,
}

struct Job {
    session: SessionId,
    request: MigrateRequest,
    /// The only sender to the thread, which ends when it is dropped.
    thread: Sender<Job>,
}

impl Transfers {
    pub(super) fn new(
        transport: MigrateTransport,
        complete: impl Fn(SessionId, Outcome) + Send + Sync + 'static,
    ) -> Arc<Self> {
        Arc::new(Transfers { transport, complete: Box::new(complete), idle: Mutex::default() })
    }

    /// Must not be called under the engine lock, because a failure to start completes the transfer at once.
    pub(super) fn start(self: &Arc<Self>, session: SessionId, request: MigrateRequest) {
        let idle = self.idle.lock().take();
        let sent = idle.map_or_else(|| self.spawn(), Ok).and_then(|thread| {
            let job = Job { session, request, thread: thread.clone() };
            thread.send(job).map_err(|_| ErrorKind::BrokenPipe.into())
        });
        if let Err(error) = sent {
            let failed = Some(format!("IOERR cannot start the MIGRATE thread: {error}"));
            (self.complete)(session, Outcome { failed, ..Outcome::default() });
        }
    }

    /// Starts its own thread, because tokio's blocking pool panics if the system refuses one.
    fn spawn(self: &Arc<Self>) -> std::io::Result<Sender<Job>> {
        let ((sender, jobs), transfers) = (channel(), self.clone());
        std::thread::Builder::new().name("migrate".into()).spawn(move || {
            for Job { session, request, thread } in jobs {
                let outcome = (transfers.transport)(&request);
                drop(request);
                // The reply may cause the next MIGRATE at once, which must find this thread.
                *transfers.idle.lock() = Some(thread);
                (transfers.complete)(session, outcome);
            }
        })?;
        Ok(sender)
    }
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
    let mut idle = pool.take(request, connector.as_ref());
    if let Some(ready) = idle.take_if(|idle| idle.is_ready_for(request)) {
        let started = Instant::now();
        match ready.transfer(request, answers) {
            // The target was about to close the connection. As in Redis, a timeout is not retried.
            Err(_) if answers.is_empty() && started.elapsed() < request.timeout / 2 => {}
            result => return result.map(|connection| pool.put(connection)),
        }
    }
    // The preamble also tests an idle connection. No key has been sent yet, so a new one can take its place.
    let connection = match idle.and_then(|idle| idle.prepare(request).ok()) {
        Some(connection) => connection,
        None => Connection::open(request, connector)?.prepare(request)?,
    };
    pool.put(connection.transfer(request, answers)?);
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
        let connected = BlockingClient::connect(&request.target, request.timeout);
        let mut client = connected.map_err(|error| match error.into_io().kind() {
            // Redis detects a refused connection only on its first write, so it reports a write error.
            ErrorKind::ConnectionRefused => WRITING,
            _ => CONNECTING,
        })?;
        client.limit_replies(LINE_BYTES_MAX);
        if let Some(connector) = &connector {
            let (config, name) = connector.parts(&request.target.host).map_err(|_| CONNECTING)?;
            client.start_tls(config, name).map_err(|_| CONNECTING)?;
        }
        let (target, preamble) = (request.target.clone(), request.preamble.clone());
        Ok(Connection { client, target, preamble, connector, used_at: Instant::now() })
    }

    /// Whether the connection needs no preamble. A login is always repeated, because its password may have been revoked.
    fn is_ready_for(&self, request: &MigrateRequest) -> bool {
        request.preamble_answers == 1
            && self.client.timeout() == request.timeout
            && self.used_at.elapsed() < PROVEN_TIME_MAX
            && self.client.is_open_and_silent()
    }

    /// Sets the request's timeout, logs in and selects the database.
    fn prepare(mut self, request: &MigrateRequest) -> Result<Self, String> {
        self.client.set_timeout(request.timeout).map_err(|_| CONNECTING)?;
        self.client.send_bytes(&request.preamble).map_err(|_| WRITING)?;
        for _ in 0..request.preamble_answers {
            if let Some(why) = self.read_reply()? {
                return Err(format!("ERR Target instance replied with error: {why}"));
            }
        }
        Ok(self)
    }

    fn transfer(
        mut self,
        request: &MigrateRequest,
        answers: &mut Vec<Option<String>>,
    ) -> Result<Self, String> {
        // Writing all keys first cannot deadlock: the replies are short and fit in the socket buffer.
        self.client.send_bytes(&request.request).map_err(|_| WRITING)?;
        for _ in 0..request.keys {
            answers.push(self.read_reply()?);
        }
        Ok(self)
    }

    /// Returns the text of an error reply, and `None` for a status reply.
    fn read_reply(&mut self) -> Result<Option<String>, String> {
        match self.client.read() {
            Ok(Reply::Simple(_)) => Ok(None),
            Ok(Reply::Error(why)) => Ok(Some(why.trim_end().to_owned())),
            _ => Err(READING.to_owned()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(keys: usize) -> MigrateRequest {
        let (target, timeout) = (Address::new("target", 1), Duration::from_secs(1));
        MigrateRequest {
            target,
            timeout,
            preamble: Bytes::new(),
            preamble_answers: 1,
            request: Bytes::new(),
            keys,
        }
    }

    #[test]
    fn transfer_is_repeated_if_the_target_closes_a_reused_connection() {
        use std::io::{BufRead, BufReader, Write};
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let request = MigrateRequest {
            target: Address::new("127.0.0.1", listener.local_addr().unwrap().port()),
            timeout: Duration::from_secs(60),
            preamble: Bytes::from_static(b"SELECT\n"),
            request: Bytes::from_static(b"RESTORE\n"),
            ..request(1)
        };
        // Each connection answers two requests, and closes when the third arrives.
        let target = std::thread::spawn(move || {
            for socket in listener.incoming().take(2).map(Result::unwrap) {
                for (index, _) in BufReader::new(&socket).lines().take(3).enumerate() {
                    if index < 2 {
                        (&socket).write_all(b"+OK\r\n").unwrap();
                    }
                }
            }
        });
        let transport = carrier(Arc::default(), || None);
        for _ in 0..2 {
            let outcome = transport(&request);
            assert_eq!((outcome.answers, outcome.failed), (vec![None], None));
        }
        drop(transport);
        target.join().unwrap();
    }

    #[test]
    fn idle_thread_is_reused_and_a_slow_transfer_delays_no_other() {
        let (release, released) = channel::<()>();
        let (released, (done, completed)) = (Mutex::new(released), channel());
        let transport = Arc::new(move |request: &MigrateRequest| {
            if request.keys > 1 {
                released.lock().recv().unwrap();
            }
            Outcome::default()
        });
        let transfers = Transfers::new(transport, move |session, _| {
            done.send((session, std::thread::current().id())).unwrap()
        });
        transfers.start(1, request(1));
        let (_, first_thread) = completed.recv().unwrap();
        transfers.start(2, request(2));
        transfers.start(3, request(1));
        assert_eq!(completed.recv().unwrap().0, 3);
        release.send(()).unwrap();
        assert_eq!(completed.recv().unwrap(), (2, first_thread));
    }
}
