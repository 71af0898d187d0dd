//! MULTI, EXEC, DISCARD, WATCH, UNWATCH. Queued commands were admitted when they were queued; EXEC is
//! admitted with the flags of all of them.

use crate::base::resp::Writer;
use crate::base::resp::command::prelude::*;
use crate::base::session::memory::watch_bytes;
use crate::base::session::{Session, SessionId};
use crate::base::stdx::time::Now;
use crate::data::commands::CommandError;
use crate::data::store::Keyspace;
use crate::server::common::table::CommandId;
use crate::server::context::Context;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};

type Done = Result<(), CommandError>;
type Key = (usize, Box<[u8]>);

#[derive(Debug, Default)]
pub(crate) struct Transactions {
    by_session: BTreeMap<SessionId, Transaction>,
    /// Each with whether the key existed at its WATCH.
    watchers: BTreeMap<Key, BTreeMap<SessionId, bool>>,
}

#[derive(Debug, Default)]
struct Transaction {
    queue: Vec<Queued>,
    /// Memory used by the queue.
    bytes: usize,
    /// Combined flags of all queued commands.
    flags: Flags,
    /// The flags that at least one queued command lacks.
    lacking_flags: Flags,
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
    pub(crate) fn nothing_watched(&self) -> bool {
        self.watchers.is_empty()
    }

    /// Combined flags of the commands that a session has queued.
    pub(crate) fn flags(&self, id: SessionId) -> Flags {
        self.by_session.get(&id).map_or(0, |transaction| transaction.flags)
    }

    /// The flags with which EXEC is admitted. It may run on stale data or while loading only if every queued command
    /// may, and never beside a busy script.
    pub(crate) fn exec_flags(&self, id: SessionId, own: Flags) -> Flags {
        let Some(transaction) = self.by_session.get(&id) else { return own };
        (own | transaction.flags) & !(transaction.lacking_flags & (STALE | LOADING)) & !ALLOW_BUSY
    }

    pub(crate) fn fail(&mut self, id: SessionId) {
        self.by_session.entry(id).or_default().failed = true;
    }

    pub(crate) fn touch(&mut self, db: usize, key: &[u8]) {
        self.mark_watchers(db, key, false);
    }

    /// The removal of a key that had expired before a WATCH is no change for that watcher.
    pub(crate) fn touch_expired(&mut self, db: usize, key: &[u8]) {
        self.mark_watchers(db, key, true);
    }

    fn mark_watchers(&mut self, db: usize, key: &[u8], is_expiry: bool) {
        if self.watchers.is_empty() {
            return;
        }
        for (id, existed) in self.watchers.get(&(db, key.into())).into_iter().flatten() {
            if let Some(transaction) = self.by_session.get_mut(id) {
                transaction.dirty |= *existed || !is_expiry;
            }
        }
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

    pub(crate) fn watched_keys(&self, id: SessionId) -> impl Iterator<Item = &[u8]> {
        let watched = self.by_session.get(&id).into_iter().flat_map(|transaction| &transaction.watched);
        watched.map(|watched| &*watched.key.1)
    }

    /// The commands that EXEC would run.
    pub(crate) fn queued(&self, id: SessionId) -> impl Iterator<Item = (CommandId, &[Box<[u8]>])> {
        let transaction = self.by_session.get(&id).filter(|transaction| !transaction.failed);
        let queue = transaction.into_iter().flat_map(|transaction| &transaction.queue);
        queue.map(|queued| (queued.command, &queued.argv[..]))
    }

    pub(crate) fn watch(&mut self, keyspace: &Keyspace, session: &mut Session, now: Now, name: &[u8]) {
        let (key, since_ms): (Key, _) = ((session.db, name.into()), now.wall.as_millis());
        let existed = keyspace.entry(session.db, name).is_some_and(|entry| !entry.is_expired(since_ms));
        let transaction = self.by_session.entry(session.id).or_default();
        if let Entry::Vacant(entry) = self.watchers.entry(key.clone()).or_default().entry(session.id) {
            entry.insert(existed);
            transaction.watched.push(Watched { key, existed, since_ms });
        }
        if transaction.watched.len() > session.watching {
            let earlier_bytes = if session.watching == 0 { 0 } else { session.memory.watched_keys };
            session.memory.watched_keys = earlier_bytes + watch_bytes(name);
        }
        session.watching = transaction.watched.len();
    }

    pub(crate) fn unwatch(&mut self, id: SessionId) {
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

impl Transactions {
    /// `flags` are those of the request, which for a script depend on its text.
    pub(crate) fn queue(
        &mut self,
        cx: &Context,
        session: &mut Session,
        command: CommandId,
        flags: Flags,
        argv: &[&[u8]],
        out: &mut Writer<'_>,
    ) {
        let spec = cx.table.entry(command).spec;
        if spec.has(NO_MULTI) {
            self.fail(session.id);
            out.error("ERR Command not allowed inside a transaction");
            return;
        }
        let bytes_max = usize::try_from(cx.config.query_buffer_bytes_max).unwrap_or(usize::MAX);
        let transaction = self.by_session.entry(session.id).or_default();
        if transaction.failed {
            // EXEC will abort, so the queue is no longer needed.
            transaction.drop_queue();
            out.simple("QUEUED");
            return;
        }
        transaction.flags |= cx.table.entry(command).command.with_subcommand_oom_flag(flags, argv);
        let subcommand = cx.table.entry(command).command.subcommand(argv);
        transaction.lacking_flags |= !(flags | subcommand.map_or(0, |row| row.spec.flags));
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
            session.queued_db = cx.hub.db_context(session).parse(argv[1]).or(session.queued_db);
        }
        out.simple("QUEUED");
    }

    pub(crate) fn multi(&mut self, session: &mut Session, out: &mut Writer<'_>) -> Done {
        if session.multi.is_some() {
            return Err("ERR MULTI calls can not be nested".into());
        }
        session.multi = Some(0);
        session.multi_bytes = 0;
        session.queued_db = None;
        self.by_session.entry(session.id).or_default();
        out.ok();
        Ok(())
    }

    pub(crate) fn discard(&mut self, session: &mut Session, out: &mut Writer<'_>) -> Done {
        if session.multi.is_none() {
            return Err("ERR DISCARD without MULTI".into());
        }
        self.end(session);
        out.ok();
        Ok(())
    }

    /// Ends the transaction and returns the commands to run, or `None` if a watched key has changed.
    pub(crate) fn exec(
        &mut self,
        keyspace: &Keyspace,
        session: &mut Session,
        now: Now,
    ) -> Result<Option<PendingExec>, CommandError> {
        if session.multi.is_none() {
            return Err("ERR EXEC without MULTI".into());
        }
        let transaction = self.by_session.entry(session.id).or_default();
        // A key can expire without being touched.
        let has_expired = |Watched { key: (db, key), existed, .. }: &Watched| {
            *existed && keyspace.entry(*db, key).is_some_and(|entry| entry.is_expired(now.wall.as_millis()))
        };
        let dirty = transaction.dirty || transaction.watched.iter().any(has_expired);
        let (failed, queue) = (transaction.failed, std::mem::take(&mut transaction.queue));
        self.end(session);
        if failed {
            return Err("EXECABORT Transaction discarded because of previous errors.".into());
        }
        Ok((!dirty).then(|| PendingExec { queue: queue.into(), db: session.db, replies: Vec::new() }))
    }

    /// Discards the session's queue and watches.
    pub(crate) fn forget(&mut self, id: SessionId) {
        self.unwatch(id);
        self.by_session.remove(&id);
    }

    pub(crate) fn end(&mut self, session: &mut Session) {
        self.forget(session.id);
        session.multi = None;
        session.multi_bytes = 0;
        session.watching = 0;
    }
}

/// The remainder of a transaction whose script was suspended: the replies so far and the commands still to
/// run.
#[derive(Debug)]
pub(crate) struct PendingExec {
    queue: VecDeque<Queued>,
    /// The database selected when EXEC began.
    db: usize,
    pub replies: Vec<u8>,
}

impl PendingExec {
    pub(crate) fn db(&self) -> usize {
        self.db
    }

    pub(crate) fn commands(&self) -> impl DoubleEndedIterator<Item = CommandId> + ExactSizeIterator {
        self.queue.iter().map(|queued| queued.command)
    }

    pub(crate) fn pop(&mut self) -> Option<(CommandId, Vec<Box<[u8]>>)> {
        self.queue.pop_front().map(|queued| (queued.command, queued.argv))
    }
}

#[rustfmt::skip]
pub(crate) const MULTI: Command =
    Command::new("multi", Exactly(1), NO_SCRIPT | LOADING | STALE | FAST | ALLOW_BUSY,
        "Starts a transaction.")
        .acl(acl::TRANSACTION)
        .docs(DocGroup::Transactions, "1.2.0", "O(1)");

/// Not in the slow log, because the queued commands are logged individually.
#[rustfmt::skip]
pub(crate) const EXEC: Command =
    Command::new("exec", Exactly(1), NO_SCRIPT | LOADING | STALE | SKIP_SLOWLOG | FAST,
        "Executes all commands of a transaction.")
        .report_without(FAST).acl(acl::TRANSACTION)
        .docs(DocGroup::Transactions, "1.2.0", "As its commands.");

#[rustfmt::skip]
pub(crate) const DISCARD: Command =
    Command::new("discard", Exactly(1), NO_SCRIPT | LOADING | STALE | FAST | ALLOW_BUSY,
        "Discards a transaction.")
        .acl(acl::TRANSACTION)
        .docs(DocGroup::Transactions, "2.0.0", "O(N)");

#[rustfmt::skip]
pub(crate) const WATCH: Command =
    Command::new("watch", AtLeast(2), NO_SCRIPT | LOADING | STALE | FAST | NO_MULTI | ALLOW_BUSY,
        "Makes EXEC fail if these keys change first.")
        .report_without(NO_MULTI).acl(acl::TRANSACTION).keys(&[KeySpec::all_from(1, RO)])
        .docs(DocGroup::Transactions, "2.2.0", "O(1)").args("key:key...");

#[rustfmt::skip]
pub(crate) const UNWATCH: Command =
    Command::new("unwatch", Exactly(1), NO_SCRIPT | LOADING | STALE | FAST | ALLOW_BUSY,
        "Forgets watched keys.")
        .acl(acl::TRANSACTION)
        .docs(DocGroup::Transactions, "2.2.0", "O(1)");
