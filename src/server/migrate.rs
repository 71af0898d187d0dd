//! MIGRATE: copies keys to another server with DUMP and RESTORE, then deletes them locally. The I/O layer
//! performs the transfer. Writes are paused meanwhile, so that the deleted value is the one that was sent;
//! reads continue. A synchronous master starts the transfer only once the values are committed.
//!
//! Invariant: a key is deleted only after the target has confirmed it. Otherwise the key stays and the reply
//! reports the error. MULTI and scripts must be atomic, so there the whole server waits for the target, as in
//! Redis, bounded by the command's timeout.

use super::Action;
use crate::base::model::Address;
use crate::base::resp::command::prelude::*;
use crate::base::resp::encode;
use crate::base::session::outbox::Hold;
use crate::base::session::pause::PauseReason;
use crate::base::session::{Close, GateDecision, SessionId};
use crate::base::stdx::number::parse_i64;
use crate::base::stdx::time::{Duration, Now};
use crate::data::commands::CommandError;
use crate::server::context::Context;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

const CONNECT_ERROR: &str = "IOERR error or timeout connecting to the client";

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
pub(crate) type MigrateTransport = Arc<dyn Fn(&MigrateRequest) -> Outcome + Send + Sync>;

#[derive(Default)]
pub(crate) struct Migrations {
    /// Migrations in progress.
    by_session: BTreeMap<SessionId, Migration>,
    /// Transfers that wait for a commit.
    uncommitted: Vec<(Hold, SessionId, MigrateRequest)>,
    /// Used inside MULTI and scripts, where the transfer must be synchronous.
    transport: Option<MigrateTransport>,
    /// The number of connections that the transport keeps open for reuse.
    idle_connections: Arc<AtomicUsize>,
}

impl Migrations {
    pub(crate) fn idle_connection_count(&self) -> usize {
        self.idle_connections.load(Ordering::Relaxed)
    }

    pub(crate) fn is_running(&self) -> bool {
        !self.by_session.is_empty()
    }

    pub(crate) fn idle_connections(&self) -> Arc<AtomicUsize> {
        self.idle_connections.clone()
    }

    pub(crate) fn set_transport(&mut self, transport: MigrateTransport) {
        self.transport = Some(transport);
    }

    pub(crate) fn transfer_synchronously(&self, request: &MigrateRequest) -> Result<Outcome, CommandError> {
        Ok(self.transport.as_ref().ok_or(CONNECT_ERROR)?(request))
    }

    /// Pauses writes until `end`.
    pub(crate) fn begin(
        &mut self,
        cx: &mut Context,
        now: Now,
        session: SessionId,
        migration: Migration,
        timeout: Duration,
    ) {
        cx.hub.pause_writes(PauseReason::Migrate, now.mono + timeout * PHASES);
        self.by_session.insert(session, migration);
    }

    /// Starts the transfer, or lets it wait for the commit of `hold`.
    pub(crate) fn transfer(
        &mut self,
        cx: &mut Context,
        session: SessionId,
        request: MigrateRequest,
        hold: Option<Hold>,
    ) {
        match hold {
            Some(hold) => self.uncommitted.push((hold, session, request)),
            None => cx.actions.push(Action::Migrate { session, request }),
        }
    }

    #[inline]
    pub(crate) fn awaits_commit(&self) -> bool {
        !self.uncommitted.is_empty()
    }

    /// Starts the transfers whose values are committed. Stops at one whose values never will be, and returns its
    /// session, which is disconnected as after any uncommitted write.
    pub(crate) fn start_committed(&mut self, cx: &mut Context) -> Option<SessionId> {
        loop {
            let mut decisions =
                self.uncommitted.iter().map(|(hold, ..)| cx.gate.commit_decision(*hold)).enumerate();
            let (at, decision) = decisions
                .find(|(_, decision)| matches!(decision, GateDecision::Open | GateDecision::Never))?;
            let (_, id, request) = self.uncommitted.remove(at);
            if decision == GateDecision::Never {
                if let Some(session) = cx.hub.session(id) {
                    session.outbox.close(Close::Now);
                }
                return Some(id);
            }
            self.transfer(cx, id, request, None);
        }
    }

    pub(crate) fn end(&mut self, session: SessionId) -> Option<Migration> {
        self.by_session.remove(&session)
    }
}

#[derive(Debug)]
pub(crate) struct Migration {
    pub(crate) db: usize,
    keys: Vec<Sent>,
    copy: bool,
}

#[derive(Debug)]
pub(crate) struct Sent {
    pub(crate) key: Vec<u8>,
    /// Checksum of the DUMP payload.
    checksum: Vec<u8>,
}

impl Sent {
    /// Whether the reply to a new DUMP shows the value that was sent. A key that no longer exists counts as unchanged.
    pub(crate) fn is_unchanged(&self, dump_reply: &[u8]) -> bool {
        bulk(dump_reply).is_none_or(|payload| checksum_of(payload) == self.checksum)
    }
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

impl Migration {
    /// Parses MIGRATE and reads its keys with `run`, which returns the reply of a data command. `None` if no key exists.
    pub(crate) fn prepare(
        source_db: usize,
        argv: &[&[u8]],
        mut run: impl FnMut(&[&[u8]]) -> Vec<u8>,
    ) -> Result<Option<(Self, MigrateRequest)>, CommandError> {
        let options = Options::parse(argv)?;
        let timeout = parse_i64(argv[5]).ok_or(CommandError::NotInteger)?;
        let db = parse_i64(argv[4]).ok_or(CommandError::NotInteger)?;
        let port = parse_i64(argv[2]).and_then(|port| u16::try_from(port).ok());
        let port = port.ok_or(CONNECT_ERROR)?;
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
            let payload = run(&[b"DUMP", key]);
            let Some(payload) = bulk(&payload) else { continue };
            let left = run(&[b"PTTL", key]);
            let left = std::str::from_utf8(&left)
                .ok()
                .and_then(|text| text.strip_prefix(':')?.trim_end().parse().ok());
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
            return Ok(None);
        }
        let target = Address::new(String::from_utf8_lossy(argv[1]).into_owned(), port);
        let (preamble, request) = (preamble.into(), request.into());
        let request =
            MigrateRequest { target, timeout, preamble, preamble_answers, request, keys: keys.len() };
        Ok(Some((Migration { db: source_db, keys, copy: options.copy }, request)))
    }

    /// Calls `delete` for each key that the target confirmed. Returns the first error.
    pub(crate) fn finish(
        &self,
        outcome: Outcome,
        mut delete: impl FnMut(&Sent) -> Result<(), &'static str>,
    ) -> Result<(), String> {
        let mut first_error = None;
        for (sent, answer) in self.keys.iter().zip(outcome.answers) {
            let error = match answer {
                None if self.copy => None,
                None => delete(sent).err().map(str::to_owned),
                Some(reason) => Some(format!("ERR Target instance replied with error: {reason}")),
            };
            first_error = first_error.or(error);
        }
        first_error.or(outcome.failed).map_or(Ok(()), Err)
    }
}

/// The bytes of a bulk reply.
fn bulk(reply: &[u8]) -> Option<&[u8]> {
    let end = memchr::memchr(b'\n', reply)?;
    reply.starts_with(b"$").then_some(())?;
    let length: usize = std::str::from_utf8(&reply[1..end]).ok()?.trim_end().parse().ok()?;
    reply.get(end + 1..end + 1 + length)
}

#[rustfmt::skip]
pub(crate) const MIGRATE: Command =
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
        ]);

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
    fn only_confirmed_keys_are_deleted() {
        let argv = Vec::from_iter("MIGRATE h 1  0 9 KEYS a b c".split(' ').map(str::as_bytes));
        let (migration, request) =
            Migration::prepare(0, &argv, |_| b"$1\r\nv\r\n".to_vec()).unwrap().unwrap();
        assert_eq!(request.keys, 3);
        let outcome = Outcome { answers: vec![Some("BUSYKEY".into()), None], failed: Some("IOERR".into()) };
        let mut deleted = Vec::new();
        let result = migration.finish(outcome, |sent| {
            deleted.push(sent.key.clone());
            Ok(())
        });
        assert_eq!(deleted, [b"b"]);
        assert!(result.unwrap_err().ends_with("BUSYKEY"));
    }

    #[test]
    fn debug_output_hides_password() {
        let request = MigrateRequest {
            target: Address::new("h", 1),
            timeout: TIMEOUT_DEFAULT,
            preamble: Bytes::from_static(b"AUTH secret"),
            preamble_answers: 1,
            request: Bytes::new(),
            keys: 1,
        };
        assert!(!format!("{request:?}").contains("secret"));
    }
}
