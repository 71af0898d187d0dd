//! Commands that block on keys: BLPOP and related commands, and the stream reads in `reads`.
//!
//! Each first tries its non-blocking counterpart (LPOP, LMOVE, LMPOP, ZPOPMIN, ZMPOP). When a key is
//! modified, its blocked clients are retried in arrival order against that key alone, so a client is served
//! from the key that was written first. Inside EXEC these commands never block.

mod cluster;
mod commands;
mod reads;
mod waits;

use super::Server;
use crate::commands::{CommandError, stream_read};
use crate::model::Address;
use crate::resp::{Argv, Writer};
#[doc(hidden)]
pub use crate::server::compat::in_blocking::*;
use crate::server::pipeline::admit::redirect_error;
use crate::session::client::wrong_subcommand;
use crate::session::memory::watch_bytes;
use crate::session::{Close, Session, SessionId};
use crate::stdx::number::{parse_f64, parse_i64, read_f64};
use crate::stdx::time::{Duration, Now};
use crate::store::Value;
use bytes::Bytes;
pub(crate) use commands::ROWS;
pub use reads::OVERRIDES;
pub use waits::Blocking;
use waits::{Wait, Waiter};

type Done = Result<(), CommandError>;

/// The error that Redis sends to blocked clients when a master becomes a replica.
const DEMOTED: &str =
    "UNBLOCKED force unblock from blocking operation, instance state changed (master -> replica?)";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    /// BLPOP, BRPOP: `[key, value]`.
    Pop(&'static str),
    /// BZPOPMIN, BZPOPMAX: `[key, member, score]`.
    ZPop(&'static str),
    /// BLMPOP, BZMPOP: the reply of the non-blocking command.
    Many(&'static str),
    /// BLMOVE, BRPOPLPUSH: the reply of LMOVE. The null reply is a null bulk string.
    Move,
    /// XREAD, XREADGROUP: reading removes no entries, so later waiters are tried too.
    Read { group: bool },
}

impl Kind {
    /// Whether the command can be served from `value`. A client stays blocked on a key of another type.
    fn accepts(self, value: &Value) -> bool {
        match self {
            Kind::Pop(_) | Kind::Move | Kind::Many("LMPOP") => matches!(value, Value::List(_)),
            Kind::ZPop(_) | Kind::Many(_) => matches!(value, Value::ZSet(_)),
            Kind::Read { .. } => matches!(value, Value::Stream(_)),
        }
    }
}

/// A blocking command as received.
struct BlockingRequest<'a> {
    kind: Kind,
    argv: &'a [&'a [u8]],
    timeout: &'a [u8],
    keys: &'a [&'a [u8]],
}

/// A command that found no data and must block.
struct Waiting<'a> {
    kind: Kind,
    argv: Vec<Box<[u8]>>,
    keys: &'a [&'a [u8]],
    timeout: Option<Duration>,
}

impl Server {
    /// Serves clients blocked on keys modified since the last call, in arrival order.
    pub(crate) fn serve_ready(&mut self, now: Now) {
        if !self.blocking.is_empty() {
            self.end_forbidden_waits();
        }
        // Serving a blocked client is a write, so it needs the write lease and must not be refused. The keys
        // stay queued until the first tick at which it can run.
        if self.lacks_lease(now.mono) || self.commits.is_refusing() {
            return;
        }
        while let Some((db, key)) = self.blocking.next_ready() {
            let queue = self.blocking.by_key.get(&(db, key.clone()));
            let waiting: Vec<_> = queue.into_iter().flatten().copied().collect();
            let mut is_empty = false;
            for Waiter { id, reads } in waiting {
                // Stream readers are always tried, because they must learn that a stream was deleted.
                if reads || !is_empty {
                    self.cx.hub.defer_invalidations(id);
                    is_empty |= !self.serve_one(now, id, &key);
                    self.cx.hub.send_deferred_invalidations();
                }
            }
        }
    }

    /// Retries one client blocked on `key`. Returns false if the key is empty, so that other waiters can be
    /// skipped.
    fn serve_one(&mut self, now: Now, id: SessionId, key: &[u8]) -> bool {
        let Some(wait) = self.blocking.waits.get(&id) else { return true };
        if self.cx.config.cluster.enabled && !self.may_serve_blocked(now.mono, wait) {
            return true;
        }
        let (db, kind, protocol) = (wait.db, wait.kind, wait.protocol);
        // Check before building the command, so that a client blocked on many keys does not make every write
        // to them expensive.
        match self.cx.keyspace.entry(db, key).map(|entry| kind.accepts(entry.value())) {
            // A consumer must be notified if its stream was deleted.
            _ if matches!(kind, Kind::Read { .. }) => {}
            None => return false,
            Some(false) => return true,
            Some(true) => {}
        }
        let argv = wait.argv.clone();
        let argv = for_single_key(kind, &argv, key);
        let mut reply = Vec::new();
        let mut out = Writer::new(&mut reply, protocol);
        match self.attempt(now, db, kind, &argv, &mut out) {
            Ok(true) => {}
            Ok(false) => return matches!(kind, Kind::Read { .. }),
            // A destination of the wrong type, or a deleted group or stream, is reported to the client. A
            // source key of the wrong type leaves it blocked.
            Err(error) if kind == Kind::Move => {
                reply.clear();
                Writer::new(&mut reply, protocol).error(&error.to_string());
            }
            Err(error) if kind == (Kind::Read { group: true }) => {
                reply.clear();
                Writer::new(&mut reply, protocol).error(&self.missing_group_error(db, key, &error));
            }
            Err(_) => return true,
        }
        self.blocking.forget(id);
        // A supervised replica never has a lease, so a gated reply to XREAD would never be sent.
        let gated = (self.replication.is_master() || !self.is_supervised()).then(|| self.hold());
        self.cx.unblock(id, Bytes::from(reply), gated);
        true
    }

    pub(crate) fn expire_blocked(&mut self, now: Now) {
        while let Some(&(deadline, id)) = self.blocking.deadlines.first() {
            if deadline > now.mono {
                return;
            }
            self.end_wait(id, None);
        }
    }

    /// Unblocks a client with a null reply or with `error`. Returns whether it was blocked on keys.
    pub(crate) fn end_wait(&mut self, id: SessionId, error: Option<&str>) -> bool {
        let Some(wait) = self.blocking.waits.get(&id) else { return false };
        let mut reply = Vec::new();
        let mut out = Writer::new(&mut reply, wait.protocol);
        match (error, wait.kind) {
            (Some(error), _) => out.error(error),
            // Redis replies with a null array on timeout, even where the non-blocking reply is a null bulk
            // string.
            (None, _) => out.null_array(),
        }
        self.blocking.forget(id);
        // A timeout shows that the keys are empty, which may be the result of an uncommitted write.
        let gated = self.cx.hub.open_batch.hold().filter(|_| error.is_none());
        self.cx.unblock(id, Bytes::from(reply), gated);
        true
    }

    /// Ends the waits of clients that declared CLIENT CAPA redirect, which keep their connections.
    pub(crate) fn redirect_blocked(&mut self, master: &Address) {
        let error = redirect_error(master);
        let follows_redirects =
            |id: &SessionId| self.cx.hub.session(*id).is_some_and(|session| session.follows_redirects);
        let ids: Vec<_> = self.blocking.waits.keys().copied().filter(follows_redirects).collect();
        for id in ids {
            self.end_wait(id, Some(&error));
        }
    }

    /// Unblocks all clients, including those in WAIT and WAITAOF, after this server stops being a master.
    /// Their connections are closed so that they rediscover the master. With `cut_off` no error is sent
    /// first, because some job queues give up on the first error.
    pub(crate) fn unblock_all(&mut self, cut_off: bool) {
        let mut ids: Vec<_> = self.blocking.waits.keys().copied().collect();
        ids.extend(
            self.replication.waits.take_all().into_iter().chain(self.persistence.aof.waits.take_all()),
        );
        let is_planned = self.replication.switched_over_at.is_some();
        for id in ids {
            let Some(session) = self.cx.hub.session_mut(id) else { continue };
            let outbox = session.outbox.clone();
            if is_planned {
                outbox.begin_graceful_close();
            }
            if cut_off {
                // Closed before it resumes, or the next request's reply would be taken for this one's.
                session.answers_nobody = true;
                outbox.close(if is_planned { Close::AfterFlush } else { Close::Now });
            }
            if !self.end_wait(id, Some(DEMOTED)) {
                self.cx.unblock(id, Bytes::from(format!("-{DEMOTED}\r\n")), None);
            }
            outbox.close(Close::AfterFlush);
        }
    }

    /// CLIENT UNBLOCK id [TIMEOUT|ERROR].
    pub(crate) fn client_unblock(&mut self, argv: &[&[u8]], out: &mut Writer<'_>) -> Done {
        let error = match argv {
            [_, _, _] => None,
            [_, _, _, how] if how.eq_ignore_ascii_case(b"timeout") => None,
            [_, _, _, how] if how.eq_ignore_ascii_case(b"error") => {
                Some("UNBLOCKED client unblocked via CLIENT UNBLOCK")
            }
            [_, _, _, _] => {
                return Err("ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR".into());
            }
            _ => return Err(wrong_subcommand("client", argv).into()),
        };
        let id = parse_i64(argv[2]).ok_or(CommandError::NotInteger)?;
        let id = u64::try_from(id).unwrap_or(0);
        let done = match error {
            Some(error) if self.replication.waits.forget(id) || self.persistence.aof.waits.forget(id) => {
                self.cx.unblock(id, Bytes::from(format!("-{error}\r\n")), None);
                true
            }
            _ => {
                self.end_wait(id, error)
                    || self.replication.cancel_wait(id)
                    || self.persistence.aof.waits.expire(id)
            }
        };
        out.integer(i64::from(done));
        Ok(())
    }

    /// Runs the non-blocking command once. Returns whether it found data and wrote a reply.
    fn attempt(
        &mut self,
        now: Now,
        db: usize,
        kind: Kind,
        argv: &[&[u8]],
        out: &mut Writer<'_>,
    ) -> Result<bool, CommandError> {
        match kind {
            Kind::Pop(base_command) | Kind::ZPop(base_command) => {
                for &key in &argv[1..argv.len() - 1] {
                    let mut reply = Vec::new();
                    let mut inner = Writer::new(&mut reply, out.protocol());
                    if !self.run_nonblocking(now, db, &[base_command.as_bytes(), key], &mut inner)? {
                        continue;
                    }
                    if matches!(kind, Kind::Pop(_)) {
                        out.array(2);
                        out.bulk(key);
                        out.raw(&reply);
                    } else {
                        // `*2 member score` becomes `*3 key member score`.
                        let body = memchr::memchr(b'\n', &reply).map_or(0, |end| end + 1);
                        out.array(3);
                        out.bulk(key);
                        out.raw(&reply[body..]);
                    }
                    return Ok(true);
                }
                Ok(false)
            }
            Kind::Read { group } => self.attempt_read(now, db, group, argv, out),
            Kind::Many(base_command) => {
                let mut args: Argv<'_> = argv[1..].into();
                args[0] = base_command.as_bytes();
                self.run_nonblocking(now, db, &args, out)
            }
            Kind::Move => {
                let mut args: Argv<'_> = argv[..argv.len() - 1].into();
                args[0] = b"LMOVE";
                if args.len() == 3 {
                    args.extend([&b"RIGHT"[..], b"LEFT"]);
                }
                self.run_nonblocking(now, db, &args, out)
            }
        }
    }

    /// Returns whether the command changed data. If not, its reply is discarded.
    fn run_nonblocking(
        &mut self,
        now: Now,
        db: usize,
        argv: &[&[u8]],
        out: &mut Writer<'_>,
    ) -> Result<bool, CommandError> {
        let found = self.cx.table.find(argv[0]).map(|id| self.cx.table.entry(id).run);
        let Some(super::shared::table::Run::Data(handler)) = found else {
            return Err("ERR this command is not available".into());
        };
        let (mark, writes) = (out.len(), self.propagation.writes);
        let result = self.call_data(now, db, handler, argv, out);
        let changed = self.propagation.writes != writes;
        if result.is_err() || !changed {
            out.truncate(mark);
        }
        result.map(|()| changed)
    }

    fn wait_or_reply(
        &mut self,
        session: &mut Session,
        now: Now,
        request: BlockingRequest<'_>,
        out: &mut Writer<'_>,
    ) -> Done {
        let BlockingRequest { kind, argv, timeout, keys } = request;
        let timeout = parse_timeout(timeout)?;
        if self.attempt(now, session.db, kind, argv, out)? {
            return Ok(());
        }
        let argv = argv.iter().map(|&word| word.into()).collect();
        self.wait(session, now, Waiting { kind, argv, keys, timeout }, out);
        Ok(())
    }

    fn wait(&mut self, session: &mut Session, now: Now, waiting: Waiting<'_>, out: &mut Writer<'_>) {
        let Waiting { kind, argv, keys, timeout } = waiting;
        if self.propagation.in_exec {
            return write_null(kind, out);
        }
        let wait = Wait {
            db: session.db,
            protocol: session.protocol,
            kind,
            argv: argv.into(),
            keys: keys.iter().map(|&key| key.into()).collect(),
            deadline: timeout.map(|timeout| now.mono + timeout),
        };
        let argv_bytes: usize = wait.argv.iter().map(|arg| size_of_val(arg) + arg.len()).sum();
        let key_bytes: usize = keys.iter().map(|key| watch_bytes(key)).sum();
        self.blocking.add(session.id, wait);
        self.cx.block(session);
        session.memory.blocked_command = argv_bytes + key_bytes;
    }
}

/// Rewrites the command to name only `key`.
fn for_single_key<'a>(kind: Kind, argv: &'a [Box<[u8]>], key: &'a [u8]) -> Argv<'a> {
    let from = |at: usize| argv[at..].iter().map(|word| &**word);
    match kind {
        Kind::Pop(_) | Kind::ZPop(_) => [&argv[0], key, &argv[argv.len() - 1]].into_iter().collect(),
        Kind::Many(_) => {
            let count = parse_i64(&argv[2]).map_or(0, |count| count as usize);
            [&*argv[0], &argv[1], b"1", key].into_iter().chain(from(3 + count)).collect()
        }
        Kind::Move => from(0).collect(),
        Kind::Read { .. } => {
            let args: Argv<'a> = from(0).collect();
            let keys = stream_read::key_positions(&args);
            let at = args[keys.clone()].iter().position(|&word| word == key).unwrap_or(0);
            let head = args[..keys.start].iter().copied();
            head.chain([key, args[keys.end + at]]).collect()
        }
    }
}

fn write_null(kind: Kind, out: &mut Writer<'_>) {
    if kind == Kind::Move { out.null() } else { out.null_array() }
}

/// Parses a timeout in fractional seconds. 0 means no timeout.
fn parse_timeout(word: &[u8]) -> Result<Option<Duration>, CommandError> {
    let seconds =
        read_f64(word).filter(|s| s.is_finite()).ok_or("ERR timeout is not a float or out of range")?;
    if seconds < 0.0 {
        return Err("ERR timeout is negative".into());
    }
    if seconds > i64::MAX as f64 / 1000.0 {
        return Err("ERR timeout is out of range".into());
    }
    // A value that underflows to zero is still a timeout.
    let is_infinite = parse_f64(word) == Some(0.0);
    Ok((!is_infinite).then(|| Duration::from_secs_f64(seconds.max(0.001))))
}
