//! MIGRATE: copies keys to another server with DUMP and RESTORE, then deletes them locally. The I/O layer
//! performs the transfer. Writes are paused meanwhile, so that the deleted value is the one that was sent;
//! reads continue. A synchronous master starts the transfer only once the values are committed.
//!
//! Invariant: a key is deleted only after the target has confirmed it. Otherwise the key stays and the reply
//! reports the error. MULTI and scripts must be atomic, so there the whole server waits for the target, as in
//! Redis, bounded by the command's timeout.

use super::shared::table::Run;
use super::{Action, Server, ServerRow};
use crate::commands::CommandError;
use crate::model::Address;
use crate::model::cluster::key_slot;
use crate::resp::command::prelude::*;
use crate::resp::{Protocol, Writer, encode};
#[doc(hidden)]
pub use crate::server::compat::in_migrate::*;
use crate::session::outbox::Hold;
use crate::session::{Close, GateDecision, Session, SessionId};
use crate::stdx::number::parse_i64;
use crate::stdx::time::{Duration, Now};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

type Done = Result<(), CommandError>;

const TIMEOUT_DEFAULT: Duration = Duration::from_secs(1);
/// Keeps deadline arithmetic from overflowing.
const TIMEOUT_MAX: Duration = Duration::from_secs(24 * 3600);
/// Number of transfer phases. Testing an idle connection, connect, write and read may each take the full timeout.
const PHASES: u32 = 4;

/// Commands to send to the target server. Each gets a one-line reply.
pub struct MigrateRequest {
    pub target: Address,
    pub timeout: Duration,
    /// AUTH and SELECT, sent first so that keys cannot land in the wrong database. May contain a password.
    pub preamble: Bytes,
    pub preamble_answers: usize,
    pub request: Bytes,
    pub keys: usize,
}

impl std::fmt::Debug for MigrateRequest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "MigrateRequest({} keys to {})", self.keys, self.target)
    }
}

/// Result of a transfer.
#[derive(Debug, Default)]
pub struct Outcome {
    /// One entry per key that got a reply, in order: the target's error, or `None` on success.
    pub answers: Vec<Option<String>>,
    /// The reason why some keys got no reply.
    pub failed: Option<String>,
}

/// Performs a transfer synchronously.
pub type MigrateTransport = Arc<dyn Fn(&MigrateRequest) -> Outcome + Send + Sync>;

#[derive(Default)]
pub struct Migrations {
    /// Migrations in progress.
    by_session: BTreeMap<SessionId, Migration>,
    /// Transfers that wait for a commit.
    uncommitted: Vec<(Hold, SessionId, MigrateRequest)>,
    /// Used inside MULTI and scripts, where the transfer must be synchronous.
    transport: Option<MigrateTransport>,
    /// The number of connections that the transport keeps open for reuse.
    pub(crate) idle_connections: Arc<AtomicUsize>,
}

impl Migrations {
    pub(crate) fn idle_connection_count(&self) -> usize {
        self.idle_connections.load(Ordering::Relaxed)
    }

    pub(crate) fn is_running(&self) -> bool {
        !self.by_session.is_empty()
    }
}

#[derive(Debug)]
struct Migration {
    db: usize,
    keys: Vec<Sent>,
    copy: bool,
    /// This migration started the write pause and must end it.
    paused: bool,
}

#[derive(Debug)]
struct Sent {
    key: Vec<u8>,
    /// Checksum of the DUMP payload.
    checksum: Vec<u8>,
}

/// Returns the checksum at the end of a DUMP payload.
fn checksum_of(payload: &[u8]) -> &[u8] {
    &payload[payload.len().saturating_sub(8)..]
}

#[derive(Default)]
struct Options {
    copy: bool,
    replace: bool,
    /// Indexes of the arguments for AUTH.
    login: std::ops::Range<usize>,
    /// Indexes of the keys.
    keys: std::ops::Range<usize>,
}

impl Options {
    fn parse(argv: &[&[u8]]) -> Result<Options, CommandError> {
        let mut options = Options { keys: 3..4, ..Options::default() };
        let mut at = 6;
        while let Some(arg) = argv.get(at) {
            let left = argv.len() - at - 1;
            let is = |name: &str| arg.eq_ignore_ascii_case(name.as_bytes());
            match () {
                () if is("copy") => options.copy = true,
                () if is("replace") => options.replace = true,
                () if is("auth") && left >= 1 => {
                    options.login = at + 1..at + 2;
                    at += 1;
                }
                () if is("auth2") && left >= 2 => {
                    options.login = at + 1..at + 3;
                    at += 2;
                }
                () if is("keys") => {
                    if !argv[3].is_empty() {
                        return Err("ERR When using MIGRATE KEYS option, the key argument must be set to the empty string".into());
                    }
                    options.keys = at + 1..argv.len();
                    break;
                }
                () => return Err(CommandError::Syntax),
            }
            at += 1;
        }
        Ok(options)
    }
}

fn migrate_keys(argv: &[&[u8]]) -> KeyPositions {
    KeyPositions::new(None, Options::parse(argv).map_or(3..4, |options| options.keys))
}

fn migrate(
    server: &mut Server,
    session: &mut Session,
    now: Now,
    argv: &[&[u8]],
    out: &mut Writer<'_>,
) -> Done {
    let options = Options::parse(argv)?;
    let timeout = parse_i64(argv[5]).ok_or(CommandError::NotInteger)?;
    let db = parse_i64(argv[4]).ok_or(CommandError::NotInteger)?;
    let port = parse_i64(argv[2]).and_then(|port| u16::try_from(port).ok());
    let port = port.ok_or("IOERR error or timeout connecting to the client")?;
    let timeout = match u64::try_from(timeout) {
        Ok(ms @ 1..) => Duration::from_millis(ms).min(TIMEOUT_MAX),
        _ => TIMEOUT_DEFAULT,
    };
    let (mut preamble, mut preamble_answers) = (Vec::new(), 1);
    if !options.login.is_empty() {
        preamble_answers += 1;
        let mut args = vec![&b"AUTH"[..]];
        args.extend(&argv[options.login]);
        encode::command(&mut preamble, &args);
    }
    encode::command(&mut preamble, &[&b"SELECT"[..], db.to_string().as_bytes()]);
    let (mut request, mut keys) = (Vec::new(), Vec::new());
    for at in options.keys.clone() {
        let key = argv[at];
        let payload = server.run_data_command(now, session.db, &[b"DUMP", key]);
        let Some(payload) = bulk(&payload) else { continue };
        let left = server.run_data_command(now, session.db, &[b"PTTL", key]);
        let left =
            std::str::from_utf8(&left).ok().and_then(|text| text.strip_prefix(':')?.trim_end().parse().ok());
        // For RESTORE, a TTL of 0 means no expiry.
        let ttl_ms = left.map_or(0, |left: i64| if left < 0 { 0 } else { left.max(1) }).to_string();
        let mut args = vec![&b"RESTORE"[..], key, ttl_ms.as_bytes(), payload];
        if options.replace {
            args.push(b"REPLACE");
        }
        encode::command(&mut request, &args);
        keys.push(Sent { key: key.to_vec(), checksum: checksum_of(payload).to_vec() });
    }
    if keys.is_empty() {
        out.simple("NOKEY");
        return Ok(());
    }
    let target = Address::new(String::from_utf8_lossy(argv[1]).into_owned(), port);
    let (preamble, request) = (preamble.into(), request.into());
    let errand = MigrateRequest { target, timeout, preamble, preamble_answers, request, keys: keys.len() };
    let mut migration = Migration { db: session.db, keys, copy: options.copy, paused: false };
    if server.propagation.in_exec {
        let transport = server.migrations.transport.clone();
        let outcome = transport.ok_or("IOERR error or timeout connecting to the client")?(&errand);
        return match server.finish_migration(now, &migration, outcome) {
            None => {
                out.ok();
                Ok(())
            }
            Some(reason) => Err(CommandError::Text(reason)),
        };
    }
    migration.paused = server.cx.hub.pause.is_none();
    server.cx.hub.pause(now.mono + timeout * PHASES, true);
    server.migrations.by_session.insert(session.id, migration);
    let hold = server.reply_hold(session, false, server.batch_of_request());
    match hold.filter(|hold| !server.commits.is_committed(hold.batch)) {
        Some(hold) => server.migrations.uncommitted.push((hold, session.id, errand)),
        None => server.cx.actions.push(Action::Migrate { session: session.id, errand }),
    }
    server.cx.block(session);
    Ok(())
}

/// The bytes of a bulk reply.
fn bulk(reply: &[u8]) -> Option<&[u8]> {
    let end = memchr::memchr(b'\n', reply)?;
    reply.starts_with(b"$").then_some(())?;
    let length: usize = std::str::from_utf8(&reply[1..end]).ok()?.trim_end().parse().ok()?;
    reply.get(end + 1..end + 1 + length)
}

impl Server {
    /// Starts the transfers whose values are committed. If they never will be, the client is disconnected, as
    /// after any uncommitted write.
    #[inline]
    pub(crate) fn start_committed_migrations(&mut self, now: Now) {
        if self.migrations.uncommitted.is_empty() || self.scripting.is_busy() {
            return;
        }
        for (hold, session, errand) in std::mem::take(&mut self.migrations.uncommitted) {
            match self.cx.gate.commit_decision(hold) {
                GateDecision::Open => self.cx.actions.push(Action::Migrate { session, errand }),
                GateDecision::Wait | GateDecision::Unwritten => {
                    self.migrations.uncommitted.push((hold, session, errand))
                }
                GateDecision::Never => {
                    if let Some(session) = self.cx.hub.session(session) {
                        session.outbox.close(Close::Now);
                    }
                    self.migrated(now, session, Outcome::default());
                }
            }
        }
    }

    /// Runs a data command synchronously and returns its reply.
    fn run_data_command(&mut self, now: Now, db: usize, argv: &[&[u8]]) -> Vec<u8> {
        let mut reply = Vec::new();
        let run = self.cx.table.find(argv[0]).map(|id| self.cx.table.entry(id).run);
        if let Some(Run::Data(handler)) = run {
            // An error leaves the reply empty, which callers treat as a missing key.
            let _ = self.call_data(now, db, handler, argv, &mut Writer::new(&mut reply, Protocol::Resp2));
        }
        reply
    }

    /// Whether the key still has the value that was sent. A key that no longer exists counts as unchanged.
    fn is_unchanged_since_dump(&mut self, now: Now, db: usize, key: &[u8], sum: &[u8]) -> bool {
        let reply = self.run_data_command(now, db, &[b"DUMP", key]);
        bulk(&reply).is_none_or(|payload| checksum_of(payload) == sum)
    }

    /// Sets the synchronous transport used inside MULTI and scripts.
    pub fn set_carrier(&mut self, transport: MigrateTransport) {
        self.migrations.transport = Some(transport);
    }

    /// Deletes the keys that the target confirmed. Returns the first error, if any.
    fn finish_migration(&mut self, now: Now, migration: &Migration, outcome: Outcome) -> Option<String> {
        let Migration { db, keys, copy, .. } = migration;
        let mut error = None;
        let is_master = !self.replication.is_replica();
        for (Sent { key, checksum: sum }, answer) in keys.iter().zip(outcome.answers) {
            match answer {
                None if *copy => {}
                // A deletion would not reach the slot's next owner.
                None if self.cx.config.cluster.enabled && !self.is_local_slot(key_slot(key)) => {
                    error.get_or_insert(
                        "ERR the slot is moving to another shard: the keys now exist on both servers"
                            .to_owned(),
                    );
                }
                // The pause may have ended early (CLIENT UNPAUSE, or a slow target). Keep a key that was
                // modified since, because its new value exists only here.
                None if is_master && !self.is_unchanged_since_dump(now, *db, key, sum) => {
                    error.get_or_insert(
                        "ERR a key was modified during migration and now exists on both servers".to_owned(),
                    );
                }
                None if is_master => drop(self.run_data_command(now, *db, &[b"DEL", key])),
                None => {
                    error.get_or_insert(
                        "ERR this server is no longer a master: the keys now exist on both servers"
                            .to_owned(),
                    );
                }
                Some(reason) => {
                    error.get_or_insert(format!("ERR Target instance replied with error: {reason}"));
                }
            }
        }
        error.or(outcome.failed)
    }

    /// Handles the result of a transfer and replies to the session.
    pub(crate) fn migrated(&mut self, now: Now, session: SessionId, outcome: Outcome) {
        let Some(migration) = self.migrations.by_session.remove(&session) else { return };
        let error = self.finish_migration(now, &migration, outcome);
        let paused = migration.paused;
        let mut reply = Vec::new();
        let mut out = Writer::new(&mut reply, Protocol::Resp2);
        match error {
            None => out.ok(),
            Some(reason) => out.error(&reason),
        }
        if paused && !self.stream_is_held() && !self.cx.hub.is_paused_for_switchover() {
            self.cx.hub.end_pause(None);
        }
        self.serve_ready(now);
        let hold = self.hold();
        self.cx.unblock(session, reply.into(), Some(hold));
    }
}

#[rustfmt::skip]
pub(crate) const ROWS: &[ServerRow] = &[
    Command::new("migrate", AtLeast(6), WRITE, "Moves keys to another server.")
        .acl(acl::KEYSPACE | acl::DANGEROUS)
        .keys(&[
            KeySpec::at(3, RW | ACCESS | DELETE),
            KeySpec::after("KEYS", -2, RW | ACCESS | DELETE | INCOMPLETE).range(-1, 1, 0),
        ])
        .find_keys(migrate_keys)
        .docs(DocGroup::Generic, "2.6.0", "O(N)")
        .args("host port:int key_or_empty_string(key:key|=empty_string:token) destination-db:int \
               timeout:int [COPY@3.0.0] [REPLACE@3.0.0] [authentication([AUTH=password@4.0.7]|\
               [AUTH2=username_password@6.0.0(username password)])] [KEYS=key:key1@3.0.6...]")
        .tips("nondeterministic_output")
        .history(&[
            ("3.0.0", "`COPY`, `REPLACE`."),
            ("3.0.6", "`KEYS`."),
            ("4.0.7", "`AUTH`."),
            ("6.0.0", "`AUTH2`."),
        ])
        .run(migrate),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_positions_follow_options() {
        let find = |line: &str| {
            let argv: Vec<&[u8]> = line.split(' ').map(|arg| arg.trim_matches('"').as_bytes()).collect();
            migrate_keys(&argv).collect::<Vec<_>>()
        };
        assert_eq!(find("MIGRATE h 1 key 0 9 COPY"), [3]);
        assert_eq!(find("MIGRATE h 1 \"\" 0 9 AUTH keys REPLACE KEYS a b"), [10, 11]);
        assert_eq!(find("MIGRATE h 1 \"\" 0 9 AUTH2 u keys"), [3]);
    }

    #[test]
    fn debug_output_hides_password() {
        let errand = MigrateRequest {
            target: Address::new("h", 1),
            timeout: TIMEOUT_DEFAULT,
            preamble: Bytes::from_static(b"AUTH secret"),
            preamble_answers: 1,
            request: Bytes::new(),
            keys: 1,
        };
        assert!(!format!("{errand:?}").contains("secret"));
    }
}
