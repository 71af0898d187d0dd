//! Commands that wait for a key: BLPOP and its kin, and in [`reads`] those of streams. Each is its plain sister (LPOP, LMOVE, LMPOP,
//! ZPOPMIN, ZMPOP) tried now, and tried again in the order of arrival whenever one of its keys was
//! touched: for that key alone, so that it is served from the one that was written first, whatever
//! became of the others. Inside EXEC they never wait.

mod commands;
mod reads;
mod waits;

use super::Server;
use crate::commands::{CommandError, stream_read};
use crate::resp::{Argv, Writer};
use crate::session::client::wrong_subcommand;
use crate::session::{Close, Session, SessionId};
use crate::stdx::number::{parse_f64, parse_i64, read_f64};
use crate::stdx::time::{Duration, Now};
use crate::store::Value;
use bytes::Bytes;
pub use commands::COMMANDS;
pub use reads::INSTEAD;
pub use waits::Blocking;
use waits::{Wait, Waiter};

type Done = Result<(), CommandError>;

/// What Redis says to those who wait at a master that is one no longer.
const DEMOTED: &str =
    "UNBLOCKED force unblock from blocking operation, instance state changed (master -> replica?)";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    /// BLPOP, BRPOP: `[key, value]`.
    Pop(&'static str),
    /// BZPOPMIN, BZPOPMAX: `[key, member, score]`.
    ZPop(&'static str),
    /// BLMPOP, BZMPOP: the sister's reply as it is.
    Many(&'static str),
    /// BLMOVE, BRPOPLPUSH: likewise; its null is a bulk.
    Move,
    /// XREAD, XREADGROUP: what they read they leave, so whoever waits behind is tried too.
    Read { group: bool },
}

impl Kind {
    /// Whether it can be served from such a value; a key of another type is waited out.
    fn takes(self, value: &Value) -> bool {
        match self {
            Kind::Pop(_) | Kind::Move | Kind::Many("LMPOP") => matches!(value, Value::List(_)),
            Kind::ZPop(_) | Kind::Many(_) => matches!(value, Value::ZSet(_)),
            Kind::Read { .. } => matches!(value, Value::Stream(_)),
        }
    }
}

/// A blocking command as it came.
struct Asked<'a> {
    kind: Kind,
    argv: &'a [&'a [u8]],
    timeout: &'a [u8],
    keys: &'a [&'a [u8]],
}

/// One that found nothing and is to wait.
struct Waiting<'a> {
    kind: Kind,
    argv: Vec<Box<[u8]>>,
    keys: &'a [&'a [u8]],
    timeout: Option<Duration>,
}

impl Server {
    /// Serves whoever waits for keys touched since the last call, first come first served.
    pub(in crate::server) fn serve_ready(&mut self, now: Now) {
        if !self.blocking.is_empty() {
            self.end_forbidden_waits();
        }
        // Serving a waiter is a write. The keys stay queued for the tick after the renewal.
        if self.lacks_lease(now.mono) {
            return;
        }
        while let Some((db, key)) = self.blocking.next_ready() {
            let queue = self.blocking.by_key.get(&(db, key.clone()));
            let waiting: Vec<_> = queue.into_iter().flatten().copied().collect();
            let mut is_empty = false;
            for Waiter { id, reads } in waiting {
                // A consumer must hear even of a stream that is gone.
                if reads || !is_empty {
                    is_empty |= !self.serve_one(now, id, &key);
                }
            }
        }
    }

    /// Tries one that waits for `key`. False when it turned out to hold nothing, so that nobody else need try.
    fn serve_one(&mut self, now: Now, id: SessionId, key: &[u8]) -> bool {
        let Some(wait) = self.blocking.waits.get(&id) else { return true };
        let (db, kind, protocol) = (wait.db, wait.kind, wait.protocol);
        // Before anything is made ready: who waits for very many keys must not make each write to one of them dear.
        match self.keyspace.entry(db, key).map(|entry| kind.takes(entry.value())) {
            // A consumer hears of a stream that is gone.
            _ if matches!(kind, Kind::Read { .. }) => {}
            None => return false,
            Some(false) => return true,
            Some(true) => {}
        }
        let argv = wait.argv.clone();
        let argv = only_of(kind, &argv, key);
        let mut reply = Vec::new();
        let mut out = Writer::new(&mut reply, protocol);
        match self.attempt(now, db, kind, &argv, &mut out) {
            Ok(true) => {}
            Ok(false) => return matches!(kind, Kind::Read { .. }),
            // The destination is of another type, the group or its stream is gone: that is told. A key
            // of another type is waited out.
            Err(error) if kind == Kind::Move => {
                reply.clear();
                Writer::new(&mut reply, protocol).error(&error.to_string());
            }
            Err(_) if kind == (Kind::Read { group: true }) => {
                reply.clear();
                Writer::new(&mut reply, protocol).error(self.why_group_is_gone(db, key));
            }
            Err(_) => return true,
        }
        self.blocking.forget(id);
        let gated = Some(self.hold());
        self.unblock(id, Bytes::from(reply), gated);
        true
    }

    pub(in crate::server) fn expire_blocked(&mut self, now: Now) {
        while let Some(&(deadline, id)) = self.blocking.deadlines.first() {
            if deadline > now.mono {
                return;
            }
            self.end_wait(id, None);
        }
    }

    /// Ends a wait with its null, or with an error; whether there was one.
    pub(in crate::server) fn end_wait(&mut self, id: SessionId, error: Option<&str>) -> bool {
        let Some(wait) = self.blocking.waits.get(&id) else { return false };
        let mut reply = Vec::new();
        let mut out = Writer::new(&mut reply, wait.protocol);
        match (error, wait.kind) {
            (Some(error), _) => out.error(error),
            // Redis gives the null of an array here, whatever the command gives at once.
            (None, _) => out.null_array(),
        }
        self.blocking.forget(id);
        self.unblock(id, Bytes::from(reply), None);
        true
    }

    /// This server is no master any more: nobody waits for a write here, or for replicas or disks to have one. Their
    /// connections end with that, so that they look for the master again. `cut_off`: without a word, for some job queues give
    /// up at the first error.
    pub(in crate::server) fn unblock_all(&mut self, cut_off: bool) {
        let mut ids: Vec<_> = self.blocking.waits.keys().copied().collect();
        for id in &ids {
            self.end_wait(*id, Some(DEMOTED));
        }
        for id in self.replication.waits.take_all().into_iter().chain(self.aof.waits.take_all()) {
            self.unblock(id, Bytes::from(format!("-{DEMOTED}\r\n")), None);
            ids.push(id);
        }
        for id in ids {
            if let Some(session) = self.hub.session_mut(id) {
                session.outbox.close(if cut_off { Close::Now } else { Close::AfterFlush });
            }
        }
    }

    /// CLIENT UNBLOCK id [TIMEOUT|ERROR].
    pub(in crate::server) fn client_unblock(&mut self, argv: &[&[u8]], out: &mut Writer<'_>) -> Done {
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
            Some(error) if self.replication.waits.forget(id) || self.aof.waits.forget(id) => {
                self.unblock(id, Bytes::from(format!("-{error}\r\n")), None);
                true
            }
            _ => self.end_wait(id, error) || self.replication.cancel_wait(id) || self.aof.waits.expire(id),
        };
        out.integer(i64::from(done));
        Ok(())
    }

    /// Tries the sister once: whether it found something, its reply written.
    fn attempt(
        &mut self,
        now: Now,
        db: usize,
        kind: Kind,
        argv: &[&[u8]],
        out: &mut Writer<'_>,
    ) -> Result<bool, CommandError> {
        match kind {
            Kind::Pop(sister) | Kind::ZPop(sister) => {
                for &key in &argv[1..argv.len() - 1] {
                    let mut reply = Vec::new();
                    let mut inner = Writer::new(&mut reply, out.protocol());
                    if !self.run_sister(now, db, &[sister.as_bytes(), key], &mut inner)? {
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
            Kind::Many(sister) => {
                let mut words: Argv<'_> = argv[1..].into();
                words[0] = sister.as_bytes();
                self.run_sister(now, db, &words, out)
            }
            Kind::Move => {
                let mut words: Argv<'_> = argv[..argv.len() - 1].into();
                words[0] = b"LMOVE";
                if words.len() == 3 {
                    words.extend([&b"RIGHT"[..], b"LEFT"]);
                }
                self.run_sister(now, db, &words, out)
            }
        }
    }

    /// Whether it changed anything; takes back its reply if not.
    fn run_sister(
        &mut self,
        now: Now,
        db: usize,
        argv: &[&[u8]],
        out: &mut Writer<'_>,
    ) -> Result<bool, CommandError> {
        let found = self.table.find(argv[0]).map(|id| self.table.entry(id).run);
        let Some(super::table::Run::Data(handler)) = found else {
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
        asked: Asked<'_>,
        out: &mut Writer<'_>,
    ) -> Done {
        let Asked { kind, argv, timeout, keys } = asked;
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
        self.blocking.add(session.id, wait);
        self.block(session);
    }
}

/// The command as if it had been given for one of its keys.
fn only_of<'a>(kind: Kind, argv: &'a [Box<[u8]>], key: &'a [u8]) -> Argv<'a> {
    let from = |at: usize| argv[at..].iter().map(|word| &**word);
    match kind {
        Kind::Pop(_) | Kind::ZPop(_) => [&argv[0], key, &argv[argv.len() - 1]].into_iter().collect(),
        Kind::Many(_) => {
            let count = parse_i64(&argv[2]).map_or(0, |count| count as usize);
            [&*argv[0], &argv[1], b"1", key].into_iter().chain(from(3 + count)).collect()
        }
        Kind::Move => from(0).collect(),
        Kind::Read { .. } => {
            let words: Argv<'a> = from(0).collect();
            let keys = stream_read::key_positions(&words);
            let at = words[keys.clone()].iter().position(|&word| word == key).unwrap_or(0);
            let head = words[..keys.start].iter().copied();
            head.chain([key, words[keys.end + at]]).collect()
        }
    }
}

fn write_null(kind: Kind, out: &mut Writer<'_>) {
    if kind == Kind::Move { out.null() } else { out.null_array() }
}

/// Seconds with fractions; 0 is for ever.
fn parse_timeout(word: &[u8]) -> Result<Option<Duration>, CommandError> {
    let seconds =
        read_f64(word).filter(|s| s.is_finite()).ok_or("ERR timeout is not a float or out of range")?;
    if seconds < 0.0 {
        return Err("ERR timeout is negative".into());
    }
    if seconds > i64::MAX as f64 / 1000.0 {
        return Err("ERR timeout is out of range".into());
    }
    // So little that a double takes it for zero is not for ever.
    let is_for_ever = parse_f64(word) == Some(0.0);
    Ok((!is_for_ever).then(|| Duration::from_secs_f64(seconds.max(0.001))))
}
