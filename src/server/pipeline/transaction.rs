//! MULTI, EXEC, DISCARD, WATCH, UNWATCH. Queued commands were admitted when they were queued; EXEC is
//! admitted with the flags of all of them.

use super::admit::Origin;
use crate::commands::CommandError;
use crate::resp::command::prelude::*;
use crate::resp::{Argv, Writer};
use crate::server::metrics::calls::Call;
use crate::server::shared::table::CommandId;
use crate::server::{Server, ServerRow};
use crate::session::memory::watch_bytes;
use crate::session::{Session, SessionId};
use crate::stdx::time::{Instant, Now};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

type Done = Result<(), CommandError>;
type Key = (usize, Box<[u8]>);

#[derive(Debug, Default)]
pub struct Transactions {
    by_session: BTreeMap<SessionId, Transaction>,
    watchers: BTreeMap<Key, BTreeSet<SessionId>>,
}

#[derive(Debug, Default)]
struct Transaction {
    queue: Vec<Queued>,
    /// Memory used by the queue.
    bytes: usize,
    /// Combined flags of all queued commands.
    flags: Flags,
    /// A command was refused while queueing: EXEC aborts.
    failed: bool,
    /// A watched key was touched: EXEC replies null.
    dirty: bool,
    watched: Vec<Watched>,
}

#[derive(Debug)]
struct Watched {
    key: Key,
    /// Whether the key existed at WATCH. Flushing a database does not change a key that was and still is
    /// missing.
    existed: bool,
    /// The time of WATCH. A key that had expired by then stays missing in whichever database it is.
    since_ms: u64,
}

#[derive(Debug)]
struct Queued {
    command: CommandId,
    argv: Vec<Box<[u8]>>,
}

impl Transaction {
    fn drop_queue(&mut self) {
        self.queue = Vec::new();
        self.bytes = 0;
    }
}

impl Transactions {
    pub fn nothing_watched(&self) -> bool {
        self.watchers.is_empty()
    }

    /// Combined flags of the commands that a session has queued.
    pub fn flags(&self, id: SessionId) -> Flags {
        self.by_session.get(&id).map_or(0, |transaction| transaction.flags)
    }

    pub fn fail(&mut self, id: SessionId) {
        self.by_session.entry(id).or_default().failed = true;
    }

    pub fn touch(&mut self, db: usize, key: &[u8]) {
        if self.watchers.is_empty() {
            return;
        }
        for id in self.watchers.get(&(db, key.into())).into_iter().flatten() {
            if let Some(transaction) = self.by_session.get_mut(id) {
                transaction.dirty = true;
            }
        }
    }

    /// Marks watchers dirty after these databases were replaced. `exists` reports whether a key exists now.
    pub fn touch_databases(&mut self, databases: &[usize], exists: impl Fn(usize, &[u8]) -> bool) {
        self.touch_replaced(databases, |db, key, _| exists(db, key));
    }

    /// Like `touch_databases`. `is_live_at` reports whether a key exists now and had not expired at a time.
    pub(crate) fn touch_replaced(
        &mut self,
        databases: &[usize],
        is_live_at: impl Fn(usize, &[u8], u64) -> bool,
    ) {
        let changed = |Watched { key: (db, key), existed, since_ms }: &Watched| {
            databases.contains(db) && (*existed || is_live_at(*db, key, *since_ms))
        };
        for transaction in self.by_session.values_mut() {
            transaction.dirty |= transaction.watched.iter().any(changed);
        }
    }

    /// Marks the watchers of all keys that `matches` selects by database and name as dirty.
    pub(crate) fn touch_matching(&mut self, matches: impl Fn(usize, &[u8]) -> bool) {
        for transaction in self.by_session.values_mut() {
            transaction.dirty |=
                transaction.watched.iter().any(|Watched { key: (db, key), .. }| matches(*db, key));
        }
    }

    pub(super) fn watched_keys(&self, id: SessionId) -> impl Iterator<Item = &[u8]> {
        let watched = self.by_session.get(&id).into_iter().flat_map(|transaction| &transaction.watched);
        watched.map(|watched| &*watched.key.1)
    }

    /// The commands that EXEC would run.
    pub(super) fn queued(&self, id: SessionId) -> impl Iterator<Item = (CommandId, &[Box<[u8]>])> {
        let transaction = self.by_session.get(&id).filter(|transaction| !transaction.failed);
        let queue = transaction.into_iter().flat_map(|transaction| &transaction.queue);
        queue.map(|queued| (queued.command, &queued.argv[..]))
    }

    fn watch(&mut self, id: SessionId, key: Key, existed: bool, since_ms: u64) -> usize {
        let transaction = self.by_session.entry(id).or_default();
        if self.watchers.entry(key.clone()).or_default().insert(id) {
            transaction.watched.push(Watched { key, existed, since_ms });
        }
        transaction.watched.len()
    }

    fn unwatch(&mut self, id: SessionId) {
        let Some(transaction) = self.by_session.get_mut(&id) else { return };
        transaction.dirty = false;
        for Watched { key, .. } in std::mem::take(&mut transaction.watched) {
            if let Some(watchers) = self.watchers.get_mut(&key) {
                watchers.remove(&id);
                if watchers.is_empty() {
                    self.watchers.remove(&key);
                }
            }
        }
    }
}

/// Commands that MULTI does not queue.
pub(crate) fn bypasses_queue(name: &str) -> bool {
    matches!(name, "exec" | "discard" | "multi" | "watch" | "quit" | "reset")
}

impl Server {
    pub(crate) fn queue(
        &mut self,
        session: &mut Session,
        command: CommandId,
        argv: &[&[u8]],
        out: &mut Writer<'_>,
    ) {
        let spec = self.cx.table.entry(command).spec;
        if spec.has(NO_MULTI) {
            self.transactions.fail(session.id);
            out.error("ERR Command not allowed inside a transaction");
            return;
        }
        let bytes_max = usize::try_from(self.cx.config.query_buffer_bytes_max).unwrap_or(usize::MAX);
        let flags = self.flags_of_request(&spec, argv);
        let transaction = self.transactions.by_session.entry(session.id).or_default();
        if transaction.failed {
            // EXEC will abort, so the queue is no longer needed.
            transaction.drop_queue();
            out.simple("QUEUED");
            return;
        }
        transaction.flags |= flags;
        let arg_bytes: usize = argv.iter().map(|arg| size_of::<Box<[u8]>>() + arg.len()).sum();
        transaction.bytes += size_of::<Queued>() + arg_bytes;
        if transaction.bytes > bytes_max {
            transaction.failed = true;
            transaction.drop_queue();
            out.error(
                "ERR transaction is larger than client-query-buffer-limit; EXEC will abort, send it in parts",
            );
            return;
        }
        transaction.queue.push(Queued { command, argv: argv.iter().map(|&arg| arg.into()).collect() });
        session.multi = Some(transaction.queue.len());
        session.multi_bytes = transaction.bytes;
        if spec.name == "select" {
            session.queued_db = self.cx.hub.db_context(session).parse(argv[1]).or(session.queued_db);
        }
        out.simple("QUEUED");
    }

    /// Discards the session's queue and watches.
    pub(crate) fn forget_transaction(&mut self, id: SessionId) {
        self.transactions.unwatch(id);
        self.transactions.by_session.remove(&id);
    }

    fn end_transaction(&mut self, session: &mut Session) {
        self.forget_transaction(session.id);
        session.multi = None;
        session.multi_bytes = 0;
        session.watching = 0;
    }

    /// Whether a watched key has expired without being touched.
    fn watched_key_expired(&mut self, now: Now, id: SessionId) -> bool {
        let Some(transaction) = self.transactions.by_session.get(&id) else { return false };
        let watched = &transaction.watched;
        watched.iter().any(|Watched { key: (db, key), existed, .. }| {
            *existed && self.keyspace_has_expired(now, *db, key)
        })
    }
}

fn multi(server: &mut Server, session: &mut Session, _: Now, _: &[&[u8]], out: &mut Writer<'_>) -> Done {
    if session.multi.is_some() {
        return Err("ERR MULTI calls can not be nested".into());
    }
    session.multi = Some(0);
    session.multi_bytes = 0;
    session.queued_db = None;
    server.transactions.by_session.entry(session.id).or_default();
    out.ok();
    Ok(())
}

fn discard(server: &mut Server, session: &mut Session, _: Now, _: &[&[u8]], out: &mut Writer<'_>) -> Done {
    if session.multi.is_none() {
        return Err("ERR DISCARD without MULTI".into());
    }
    server.end_transaction(session);
    out.ok();
    Ok(())
}

fn exec(server: &mut Server, session: &mut Session, now: Now, _: &[&[u8]], out: &mut Writer<'_>) -> Done {
    if session.multi.is_none() {
        return Err("ERR EXEC without MULTI".into());
    }
    let mark = out.len();
    let expired = server.watched_key_expired(now, session.id);
    let transaction = server.transactions.by_session.get_mut(&session.id).map(std::mem::take);
    let mut transaction = transaction.unwrap_or_default();
    let dirty = transaction.dirty || expired;
    // Restore the watched keys so that `end_transaction` removes them from the watcher index.
    let watched = std::mem::take(&mut transaction.watched);
    if let Some(rest) = server.transactions.by_session.get_mut(&session.id) {
        rest.watched = watched;
    }
    server.end_transaction(session);
    if transaction.failed {
        return Err("EXECABORT Transaction discarded because of previous errors.".into());
    }
    if dirty {
        out.null_array();
        return Ok(());
    }
    out.array(transaction.queue.len());
    let queue = PendingExec { queue: transaction.queue.into(), db: session.db, replies: Vec::new() };
    server.begin_exec();
    server.exec_queue(session, now, queue, mark, out);
    Ok(())
}

/// The remainder of a transaction whose script was suspended: the replies so far and the commands still to
/// run.
#[derive(Debug)]
pub struct PendingExec {
    queue: VecDeque<Queued>,
    /// The database selected when EXEC began.
    db: usize,
    pub replies: Vec<u8>,
}

impl PendingExec {
    pub fn db(&self) -> usize {
        self.db
    }
}

impl Server {
    /// Runs the queued commands. If a script is suspended, the remaining commands and the replies since
    /// `mark` are stored until it ends.
    pub(crate) fn exec_queue(
        &mut self,
        session: &mut Session,
        now: Now,
        mut rest: PendingExec,
        mark: usize,
        out: &mut Writer<'_>,
    ) {
        let clock = self.scripting.clock().unwrap_or(|| Instant::ZERO);
        let mut lap = clock();
        loop {
            let may_write = |queued: &Queued| {
                self.cx.table.entry(queued.command).spec.has(WRITE | MAY_REPLICATE | RUNS_SCRIPT)
            };
            if self.has_deferred_master() && !rest.queue.iter().rev().any(may_write) {
                self.follow_deferred_master(now);
            }
            let Some(Queued { command, argv }) = rest.queue.pop_front() else { break };
            let argv: Argv<'_> = argv.iter().map(|arg| &**arg).collect();
            let mut writer_protocol = session.protocol;
            if let Err(refusal) = self.check_admission(Origin::Exec, now, session, command, &argv) {
                out.error(&refusal.to_string());
                continue;
            }
            let reply_start = out.len();
            self.call(now, session, command, &argv, out);
            if session.protocol != writer_protocol {
                writer_protocol = session.protocol;
                out.set_protocol(writer_protocol);
            }
            let end = clock();
            let (request_bytes, reply_bytes) = (encoded_len(&argv), out.len() - reply_start);
            let call = Call { command, took: end.since(lap), request_bytes, reply_bytes };
            self.cx.recorder().record_client_call(now, session, call, &argv);
            lap = end;
            if self.scripting.is_busy() {
                rest.replies = out.since(mark).to_vec();
                out.truncate(mark);
                return self.scripting.leave_rest(rest);
            }
        }
        self.end_exec(rest.db);
    }
}

/// The size of a request in RESP.
fn encoded_len(argv: &[&[u8]]) -> usize {
    let header_len = |count: usize| count.max(1).ilog10() as usize + "*0\r\n".len();
    header_len(argv.len()) + argv.iter().map(|arg| header_len(arg.len()) + arg.len() + 2).sum::<usize>()
}

fn watch(server: &mut Server, session: &mut Session, now: Now, argv: &[&[u8]], out: &mut Writer<'_>) -> Done {
    if session.multi.is_some() {
        return Err("ERR WATCH inside MULTI is not allowed".into());
    }
    for &key in &argv[1..] {
        // An already expired key counts as missing, so that only a later change aborts the transaction.
        server.drop_if_expired(now, session.db, key);
        let entry = server.cx.keyspace.entry(session.db, key);
        let existed = entry.is_some_and(|entry| !entry.is_expired(now.wall.as_millis()));
        let watching =
            server.transactions.watch(session.id, (session.db, key.into()), existed, now.wall.as_millis());
        if watching > session.watching {
            let earlier_bytes = if session.watching == 0 { 0 } else { session.memory.watched_keys };
            session.memory.watched_keys = earlier_bytes + watch_bytes(key);
        }
        session.watching = watching;
    }
    out.ok();
    Ok(())
}

fn unwatch(server: &mut Server, session: &mut Session, _: Now, _: &[&[u8]], out: &mut Writer<'_>) -> Done {
    server.transactions.unwatch(session.id);
    session.watching = 0;
    out.ok();
    Ok(())
}

#[rustfmt::skip]
pub(crate) const ROWS: &[ServerRow] = &[
    Command::new("multi", Exactly(1), NO_SCRIPT | LOADING | STALE | FAST | ALLOW_BUSY,
        "Starts a transaction.")
        .acl(acl::TRANSACTION)
        .docs(DocGroup::Transactions, "1.2.0", "O(1)")
        .run(multi),
    // Not in the slow log, because the queued commands are logged individually.
    Command::new("exec", Exactly(1), NO_SCRIPT | LOADING | STALE | SKIP_SLOWLOG | FAST,
        "Executes all commands of a transaction.")
        .report_without(FAST).acl(acl::TRANSACTION)
        .docs(DocGroup::Transactions, "1.2.0", "As its commands.")
        .run(exec),
    Command::new("discard", Exactly(1), NO_SCRIPT | LOADING | STALE | FAST | ALLOW_BUSY,
        "Discards a transaction.")
        .acl(acl::TRANSACTION)
        .docs(DocGroup::Transactions, "2.0.0", "O(N)")
        .run(discard),
    Command::new("watch", AtLeast(2), NO_SCRIPT | LOADING | STALE | FAST | NO_MULTI | ALLOW_BUSY,
        "Makes EXEC fail if these keys change first.")
        .report_without(NO_MULTI).acl(acl::TRANSACTION).keys(&[KeySpec::all_from(1, RO)])
        .docs(DocGroup::Transactions, "2.2.0", "O(1)").args("key:key...")
        .run(watch),
    Command::new("unwatch", Exactly(1), NO_SCRIPT | LOADING | STALE | FAST | ALLOW_BUSY,
        "Forgets watched keys.")
        .acl(acl::TRANSACTION)
        .docs(DocGroup::Transactions, "2.2.0", "O(1)")
        .run(unwatch),
];
