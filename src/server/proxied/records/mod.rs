//! Completion records, from which the transparent proxy learns which of a client's requests have run, and their
//! replies. `docs/internals/proxy-and-archive.md#completion-records` describes the mechanism.
//!
//! - If the table has a session, its `highest` number is that of the session's last request whose effects are in this
//!   server's data. The engine therefore propagates a record in the transaction of its effects, and clears the table
//!   when it may have skipped a record.
//! - Dropping a reply or a whole session is always safe, because the proxy then closes the client instead of guessing.
//! - A session has at most one link.
//!
//! Methods return encoded records for the engine to propagate, and connections for it to close.

mod link;
mod parts;
mod pending_reads;
mod read_record;
mod record;
mod scripts;
mod secret;
mod table;

use crate::base::model::carrier::StateRecord;
use crate::base::model::info::InfoWriter;
use crate::base::resp::proxy::{NOTICE_PREFIX, Notice, SessionReply, SessionToken};
use crate::base::resp::proxy_extensions::Resume;
use crate::base::resp::spec::CommandSpec;
use crate::base::session::{Session, SessionId};
use crate::base::stdx::time::{Duration, Instant, Wall};
use crate::server::CompletionBugs;
use bytes::Bytes;
use foldhash::fast::FixedState;
use hashbrown::HashMap;
use link::{Link, Storage};
use pending_reads::PendingReads;
use read_record::{PartId, PartKind, ReadRecordReader};
use record::{Header, Record, Reply, State};
use scripts::ScriptHistory;
use secret::{Name, Secret};
use std::collections::BTreeSet;
use table::{Entry, Table};

pub(crate) use read_record::ReadCommand;
pub(crate) use scripts::ScriptId;

/// A session's next write waits while it has more unconfirmed replies.
const WINDOW_BYTES_MAX: usize = 1 << 20;
/// Above this total, writes already wait at `SESSION_BYTES_MIN`.
const TOTAL_WINDOW_BYTES: usize = 64 << 20;
/// Replicating larger replies, as of GETEX, would delay the writes of all clients.
pub(crate) const REPLY_BYTES_MAX: usize = 1 << 20;
/// The limit for a reply that holds removed data, which is its only copy. A proxy streams a larger one to its client.
const POP_BYTES_MAX: usize = 16 << 20;
/// Beyond this, a session loses its oldest replies. Only links without `VPROXY DELAY` reach it.
const SESSION_BYTES_MAX: usize = POP_BYTES_MAX + 4 * WINDOW_BYTES_MAX;
/// Above this total, each session keeps only `SESSION_BYTES_MIN`, so that large replies cannot displace small ones.
const TOTAL_BYTES_MAX: usize = 256 << 20;
const SESSION_BYTES_MIN: usize = 4096;
/// A smaller confirmation reaches the replicas only with the session's next record.
const FREED_BYTES_MIN: usize = 1024;
const DETACHED_SECONDS_MAX: u32 = 60;
/// Bounds the reply to `RESUME`. A proxy has far fewer unanswered requests.
const REPLAY_COUNT_MAX: u64 = 1 << 16;
/// Leaves room to count on within the 63 bits of a record.
const NUMBER_MAX: u64 = 1 << 62;
/// Limit for the updates of one tick, so that they do not fill the backlog at once.
const UPDATES_MAX: usize = 512;

/// The approximate size of a read in a read record, besides its arguments.
const READ_OVERHEAD_BYTES: usize = 16;

/// The records that rebuild all sessions.
pub(crate) struct Snapshot {
    sessions: Vec<Vec<u8>>,
    reads: Vec<Vec<u8>>,
}

impl Snapshot {
    pub(crate) fn records(&self) -> impl Iterator<Item = StateRecord<'_>> {
        let sessions = self.sessions.iter().map(|record| StateRecord::Completion(record));
        sessions.chain(self.reads.iter().map(|record| StateRecord::Reads(record)))
    }
}

/// The parts of one read record.
#[derive(Default)]
pub(crate) struct EvaluatedReads {
    name: Name,
    parts: Vec<(PartId, PartKind, Box<[u8]>)>,
}

/// The result of a successful `OPEN` or `RESUME`.
pub(crate) struct Established {
    pub(crate) record: Vec<u8>,
    /// The session's previous link, which must run nothing more.
    pub(crate) replaced: Option<SessionId>,
}

#[derive(Default)]
struct Counters {
    resumed: u64,
    refused: u64,
    expired: u64,
    replayed: u64,
    lost: u64,
}

#[derive(Default)]
pub(crate) struct Completions {
    table: Table,
    links: HashMap<SessionId, Box<Link>, FixedState>,
    buffered_bytes: usize,
    reads: PendingReads,
    scripts: ScriptHistory,
    /// The link whose script or transaction is running, and whether its connection has closed meanwhile.
    running: Option<(SessionId, bool)>,
    /// Sessions whose current state the replicas may lack.
    outdated: BTreeSet<Name>,
    /// Sessions whose removal the replicas lack.
    removed: BTreeSet<Name>,
    next_sweep: Instant,
    counters: Counters,
    bugs: CompletionBugs,
}

impl Completions {
    #[inline]
    pub(crate) fn has_session(&self, link: SessionId) -> bool {
        self.links.contains_key(&link)
    }

    /// Answers `VPROXY OPEN`.
    pub(crate) fn open(
        &mut self,
        link: &Session,
        token: SessionToken,
        clients_max: usize,
        is_sync: bool,
        out: &mut Vec<u8>,
    ) -> Option<Established> {
        let is_new = |secret: &Secret| self.table.get_mut(secret.name).is_none();
        let Some(secret) = Secret::derive(token, &link.user).filter(is_new) else {
            SessionReply::NoSession.encode(out);
            return None;
        };
        if self.table.len() >= clients_max.saturating_mul(2) {
            self.evict_detached();
        }
        SessionReply::Opened { is_sync }.encode(out);
        Some(self.establish(link, secret, Header::default()))
    }

    /// Answers `VPROXY RESUME`.
    pub(crate) fn resume(
        &mut self,
        link: &Session,
        request: Resume,
        is_sync: bool,
        out: &mut Vec<u8>,
    ) -> Option<Established> {
        let result = self.try_resume(link, request, is_sync, out);
        if let Err(refusal) = &result {
            self.counters.refused += 1;
            refusal.encode(out);
        }
        result.ok()
    }

    fn try_resume(
        &mut self,
        link: &Session,
        request: Resume,
        is_sync: bool,
        out: &mut Vec<u8>,
    ) -> Result<Established, SessionReply> {
        let (secret, entry, header) = self.find(link, request, REPLAY_COUNT_MAX)?;
        SessionReply::Resumed { highest: header.highest, is_sync }.encode(out);
        let lost = entry.replay(&secret, request.answered, out);
        self.counters.resumed += 1;
        self.counters.replayed += header.highest.saturating_sub(request.answered) - lost;
        self.counters.lost += lost;
        Ok(self.establish(link, secret, header))
    }

    /// `VPROXY REJOIN`. Returns the session's highest number, and its previous link.
    pub(crate) fn rejoin(
        &mut self,
        link: &Session,
        request: Resume,
    ) -> Result<(u64, Option<SessionId>), SessionReply> {
        let (secret, _, header) = self.find(link, request, 0)?;
        Ok((header.highest, self.establish(link, secret, header).replaced))
    }

    /// The session that a request may continue, and its new header. The proxy may lack `unanswered_max` replies.
    fn find(
        &mut self,
        link: &Session,
        Resume { token, attempt, answered, established }: Resume,
        unanswered_max: u64,
    ) -> Result<(Secret, &Entry, Header), SessionReply> {
        let secret = Secret::derive(token, &link.user).ok_or(SessionReply::NoSession)?;
        let entry = &*self.table.get_mut(secret.name).ok_or(SessionReply::NoSession)?;
        let known = entry.header;
        if known.state == State::Killed {
            return Err(SessionReply::Ended);
        }
        // Numbers are reused after a resume, so in a history without that resume they belong to other requests.
        let is_current = (established..attempt).contains(&known.attempt.into());
        if !is_current || known.highest.saturating_sub(answered) > unanswered_max || answered > NUMBER_MAX {
            return Err(SessionReply::NoSession);
        }
        let attempt = attempt.try_into().map_err(|_| SessionReply::NoSession)?;
        Ok((secret, entry, Header { attempt, confirmed: answered, ..known }))
    }

    fn establish(&mut self, session: &Session, secret: Secret, header: Header) -> Established {
        let (link, name) = (session.id, secret.name);
        self.removed.remove(&name);
        let replaced = self.table.apply(Record::without_replies(name, header), usize::MAX);
        if let Some(replaced) = replaced {
            self.detach(replaced);
        }
        self.end(link);
        if let Some(entry) = self.table.get_mut(name) {
            entry.link = Some(link);
        }
        self.links.insert(link, Box::new(Link::new(secret, header, session.link.read_bytes_max)));
        Established { record: self.table.state_record(name), replaced: replaced.filter(|&id| id != link) }
    }

    /// Whether the link's next write may run. If not, the proxy must first confirm its replies. `output` is that
    /// of the turn so far.
    #[inline]
    pub(crate) fn admit_write(
        &mut self,
        id: SessionId,
        spec: &CommandSpec,
        script: Option<ScriptId>,
        output: &[u8],
    ) -> bool {
        let window =
            if self.reply_bytes() < TOTAL_WINDOW_BYTES { WINDOW_BYTES_MAX } else { SESSION_BYTES_MIN };
        let Some(link) = self.links.get_mut(&id) else { return true };
        if !link.admit_write(spec.name, script.is_some_and(|it| self.scripts.has_only_read(it)), window) {
            return false;
        }
        if script.is_some() {
            link.storage = Storage::Script;
        }
        if self.reads.link() == Some(id) {
            self.reads.claim(link, &mut self.table, output);
        }
        if spec.name == "exec" && self.reads.link().is_none_or(|it| it == id) {
            self.reads.begin_transaction(id);
        }
        true
    }

    pub(crate) fn note_script_call(&mut self, script: ScriptId, may_have_written: bool) {
        self.scripts.note_call(script, may_have_written);
    }

    /// Whether a read record should stand for a reply of this size. Outside a transaction, a reply that fits into the
    /// completion record stays there, because that also serves a write in a later batch.
    #[inline]
    pub(crate) fn wants_read(&self, id: SessionId, reply_bytes: usize) -> bool {
        self.links.get(&id).is_some_and(|link| {
            link.can_delay()
                && (self.reads.is_in_transaction() || !link.has_room_for_read(reply_bytes))
                && self.reads.link().is_none_or(|it| it == id)
                && self.reply_bytes() < TOTAL_WINDOW_BYTES
        })
    }

    /// Takes a wanted read that replicas can repeat. Its reply is the end of `output`.
    pub(crate) fn note_read(&mut self, id: SessionId, read: &ReadCommand<'_>, time: Wall, output: &[u8]) {
        let Some(link) = self.links.get_mut(&id) else { return };
        let command_bytes =
            READ_OVERHEAD_BYTES + read.argv.iter().map(|argument| argument.len()).sum::<usize>();
        let (is_shorter, start) = (command_bytes < read.reply_bytes, output.len() - read.reply_bytes);
        if self.reads.is_in_transaction() {
            if is_shorter && self.reads.note_queued(id, link, read, time, start) {
                self.reads.claim(link, &mut self.table, output);
            }
        } else if self.reads.note(id, link, read, time, start) {
            link.storage = Storage::Parts;
        }
    }

    /// Whether the link is running an `EXEC` that may write.
    #[inline]
    pub(crate) fn is_in_transaction(&self, link: SessionId) -> bool {
        self.reads.is_in_transaction() && self.reads.link() == Some(link)
    }

    /// The reply of a transaction whose script was suspended continues in another buffer, and is recorded whole.
    pub(crate) fn suspend_transaction(&mut self) {
        self.reads.abandon_transaction();
    }

    #[inline]
    pub(crate) fn has_pending_reads(&self) -> bool {
        self.reads.link().is_some()
    }

    /// The read record that must precede a write with these arguments. `None` stands for a write to all keys.
    pub(crate) fn take_reads_before(&mut self, arguments: Option<&[&[u8]]>) -> Option<Vec<u8>> {
        if arguments.is_some_and(|arguments| !self.reads.shares_argument(arguments)) {
            return None;
        }
        self.reads.take_record(self.links.get_mut(&self.reads.link()?)?)
    }

    /// The read record that goes with the link's completion record.
    pub(crate) fn take_reads(&mut self, link: SessionId) -> Option<Vec<u8>> {
        self.reads.link().filter(|&it| it == link).and_then(|_| self.reads.take_claimed())
    }

    /// Call before another client can change the data, and after the record of the link's writes has been taken. The
    /// reads that those writes have claimed go with that record.
    #[inline]
    pub(crate) fn release_reads(&mut self) {
        if let Some(link) = self.reads.link()
            && let Some(number) = self.reads.release()
        {
            self.change_link(link, |link| link.require_confirmation(number));
        }
    }

    /// Runs the commands of a read record from the master or a data file. The parts behind an invalid one are left out.
    pub(crate) fn evaluate_reads(
        record: &[u8],
        mut run: impl FnMut(&ReadCommand<'_>, Wall) -> Option<Vec<u8>>,
    ) -> EvaluatedReads {
        let Some(mut reader) = ReadRecordReader::new(record) else { return EvaluatedReads::default() };
        let (name, mut room_bytes) = (reader.name, SESSION_BYTES_MAX);
        let parts = std::iter::from_fn(|| {
            reader.next_part(|read, time| {
                room_bytes = room_bytes.checked_sub(read.reply_bytes)?;
                run(read, time)
            })
        });
        EvaluatedReads { name, parts: parts.collect() }
    }

    pub(crate) fn apply_reads(&mut self, EvaluatedReads { name, parts }: EvaluatedReads) {
        self.table.add_parts(name, parts);
        self.table.trim(name, self.session_bytes_max());
    }

    /// `VPROXY ACK`.
    pub(crate) fn confirm(&mut self, link: SessionId, number: u64) {
        if let Some((name, confirmed)) = self.change_link(link, |link| (link.name(), link.confirm(number))) {
            let bytes = self.table.confirm(name, confirmed);
            self.change_link(link, |link| link.recorded_bytes = bytes);
        }
    }

    /// `VPROXY END`.
    pub(crate) fn end(&mut self, link: SessionId) {
        if let Some(name) = self.detach(link) {
            self.remove(name);
        }
    }

    /// Numbers the reply of a request, which is `output` from `start` on, and keeps it if it is not empty.
    #[inline]
    pub(crate) fn push_output(&mut self, id: SessionId, output: &[u8], start: usize, had_effects: bool) {
        let frame = &output[start..];
        if self.is_in_transaction(id)
            && let Some(link) = self.links.get_mut(&id)
        {
            let is_kept = had_effects && frame.len() <= REPLY_BYTES_MAX;
            if self.reads.end_transaction(link, &mut self.table, (start, frame), is_kept) {
                link.storage = Storage::Parts;
            }
        }
        self.push_reply(id, frame, had_effects);
    }

    fn push_reply(&mut self, link: SessionId, frame: &[u8], had_effects: bool) {
        let bytes_max = self.session_bytes_max();
        self.change_link(link, |link| {
            let is_kept = frame.len() <= bytes_max.min(REPLY_BYTES_MAX)
                || (had_effects && link.is_popping() && frame.len() <= bytes_max.min(POP_BYTES_MAX));
            link.push(Reply { frame: if is_kept { frame } else { &[] }, had_effects }, bytes_max);
        });
    }

    /// Like [`Self::push_output`], for a blocked request with effects. [`Self::on_deferred_reply`] follows.
    pub(crate) fn push_deferred_write(&mut self, link: SessionId, frame: &[u8]) {
        self.push_reply(link, frame, true);
        self.change_link(link, |link| link.is_deferred_reply_recorded = true);
    }

    /// Returns the bytes to send for the reply of a blocked request.
    pub(crate) fn on_deferred_reply(&mut self, link: SessionId, reply: Bytes) -> Bytes {
        match self.change_link(link, |link| std::mem::take(&mut link.is_deferred_reply_recorded)) {
            Some(true) => return [Notice::WRITTEN, &reply].concat().into(),
            // A refusal has no number.
            Some(false) if reply.first() != Some(&NOTICE_PREFIX) => self.push_reply(link, &reply, false),
            _ => {}
        }
        reply
    }

    /// The record of the link's effects since its last record, if there were any.
    pub(crate) fn take_record(&mut self, link: SessionId) -> Option<Vec<u8>> {
        let record = self.change_link(link, Link::take_record)??;
        let bytes = record.encode();
        self.table.apply(record, self.session_bytes_max());
        (!self.bugs.record_not_replicated).then_some(bytes)
    }

    /// Keeps the link until [`Self::end_request`], because a script needs its record even if its connection closes.
    pub(crate) fn begin_request(&mut self, link: SessionId) {
        self.running.get_or_insert((link, false));
    }

    pub(crate) fn end_request(&mut self) {
        if let Some((link, true)) = self.running.take() {
            self.detach(link);
        }
    }

    /// Removes the session of the running request, whose effects so far must be propagated without its reply.
    pub(crate) fn abandon_request(&mut self) -> Option<Vec<u8>> {
        let (link, _) = self.running.take()?;
        let name = self.detach(link)?;
        self.table.remove(name);
        Some(self.table.state_record(name))
    }

    pub(crate) fn on_close(&mut self, link: SessionId, is_killed: bool) {
        let Some(name) = self.links.get(&link).map(|link| link.name()) else { return };
        if is_killed && let Some(entry) = self.table.get_mut(name) {
            entry.header.state = State::Killed;
            self.outdated.insert(name);
        }
        match &mut self.running {
            Some((running, is_closed)) if *running == link => *is_closed = true,
            _ => _ = self.detach(link),
        }
    }

    /// Applies a record from the master or a data file. Returns the links to close, whose sessions have moved on.
    pub(crate) fn apply(&mut self, bytes: &[u8]) -> Vec<SessionId> {
        // An unreadable record could belong to any session.
        let Some(record) = Record::parse(bytes) else { return self.clear() };
        self.removed.remove(&record.name);
        let link = self.table.apply(record, self.session_bytes_max());
        Vec::from_iter(link.inspect(|&link| _ = self.detach(link)))
    }

    /// Forgets all sessions, and returns the links to close.
    pub(crate) fn clear(&mut self) -> Vec<SessionId> {
        (self.table, self.buffered_bytes) = (Table::default(), 0);
        self.reads.release();
        self.outdated.clear();
        self.removed.clear();
        BTreeSet::from_iter(std::mem::take(&mut self.links).into_keys()).into_iter().collect()
    }

    /// For RDB files and exports, which are copied and kept. The replies of read records are not encrypted, and may
    /// hold values that have been deleted.
    pub(crate) fn snapshot_without_reads(&self) -> Snapshot {
        // Replicas still hold these sessions, so a master that restarts must expire them again. No resume can
        // exceed this attempt.
        let header = Header { attempt: u32::MAX, ..Header::default() };
        let removed = self.removed.iter().map(|&name| Record::without_replies(name, header).encode());
        let sessions = self.table.snapshot().into_iter().chain(removed).collect();
        Snapshot { sessions, reads: Vec::new() }
    }

    /// For the AOF and for bundled replicas, which must have every reply to continue a session.
    pub(crate) fn snapshot(&self) -> Snapshot {
        Snapshot { reads: self.table.snapshot_parts(), ..self.snapshot_without_reads() }
    }

    /// Schedules an update of every session, for a replica that may have cleared its table or had none.
    pub(crate) fn begin_resend(&mut self) {
        self.outdated.extend(self.table.iter_mut().map(|(name, _)| name));
    }

    /// Expires sessions. Only time as a working master counts, because no session can be resumed otherwise.
    pub(crate) fn tick(&mut self, now: Instant, accepts_writes: bool) {
        if self.bugs.record_dropped_early {
            self.table.drop_unconfirmed();
        }
        if now < self.next_sweep {
            return;
        }
        self.next_sweep = now + Duration::from_secs(1);
        let mut expired = Vec::new();
        for (name, entry) in self.table.iter_mut() {
            entry.detached_s = if accepts_writes && entry.link.is_none() { entry.detached_s + 1 } else { 0 };
            if entry.detached_s > DETACHED_SECONDS_MAX {
                expired.push(name);
            } else if entry.freed_bytes >= FREED_BYTES_MIN {
                entry.freed_bytes = 0;
                self.outdated.insert(name);
            }
        }
        self.expire(expired);
    }

    /// Records of changes that no reply waits for.
    pub(crate) fn take_updates(&mut self) -> Vec<Vec<u8>> {
        let outdated = std::iter::from_fn(|| self.outdated.pop_first()).take(UPDATES_MAX);
        let names = std::mem::take(&mut self.removed).into_iter().chain(outdated);
        names.map(|name| self.table.state_record(name)).collect()
    }

    /// An estimate of the memory in use.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.reply_bytes() + self.table.len() * size_of::<Entry>() + self.links.len() * size_of::<Link>()
    }

    pub(crate) fn info(&self, out: &mut InfoWriter) {
        out.field("proxy_sessions", self.table.len())
            .field("proxy_sessions_detached", self.table.len().saturating_sub(self.links.len()))
            .field("proxy_reply_bytes", self.reply_bytes())
            .field("proxy_sessions_resumed", self.counters.resumed)
            .field("proxy_resumes_refused", self.counters.refused)
            .field("proxy_sessions_expired", self.counters.expired)
            .field("proxy_replies_replayed", self.counters.replayed)
            .field("proxy_replies_lost", self.counters.lost);
    }

    pub(crate) fn reset_stats(&mut self) {
        self.counters = Counters::default();
    }

    pub(crate) fn inject_bugs(&mut self, bugs: CompletionBugs) {
        self.bugs = bugs;
    }

    fn reply_bytes(&self) -> usize {
        self.table.reply_bytes() + self.buffered_bytes
    }

    fn session_bytes_max(&self) -> usize {
        if self.reply_bytes() < TOTAL_BYTES_MAX { SESSION_BYTES_MAX } else { SESSION_BYTES_MIN }
    }

    /// Keeps `buffered_bytes` in step with the link's buffer.
    #[inline]
    fn change_link<T>(&mut self, link: SessionId, change: impl FnOnce(&mut Link) -> T) -> Option<T> {
        let link = self.links.get_mut(&link)?;
        self.buffered_bytes -= link.bytes();
        let result = change(link);
        self.buffered_bytes += link.bytes();
        Some(result)
    }

    fn detach(&mut self, link: SessionId) -> Option<Name> {
        if self.reads.link() == Some(link) {
            self.reads.release();
        }
        let link = self.links.remove(&link)?;
        self.buffered_bytes -= link.bytes();
        self.table.get_mut(link.name())?.link = None;
        Some(link.name())
    }

    fn remove(&mut self, name: Name) {
        self.table.remove(name);
        self.outdated.remove(&name);
        self.removed.insert(name);
    }

    fn expire(&mut self, names: impl IntoIterator<Item = Name>) {
        for name in names {
            self.counters.expired += 1;
            self.remove(name);
        }
    }

    /// Expires the oldest eighth at once, so that not every `OPEN` scans a full table.
    fn evict_detached(&mut self) {
        let detached = self.table.iter_mut().filter(|(_, entry)| entry.link.is_none());
        let mut by_age = Vec::from_iter(detached.map(|(name, entry)| (entry.detached_s, name)));
        by_age.sort_unstable();
        self.expire(by_age.iter().rev().take(by_age.len().div_ceil(8)).map(|&(_, name)| name));
    }
}
