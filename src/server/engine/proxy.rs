//! The sessions of the transparent proxy: runs `VPROXY`, and propagates each completion record in one transaction
//! with the effects that it covers.

use super::Server;
use crate::base::model::carrier::StateRecord;
use crate::base::resp::Writer;
use crate::base::resp::encode::SharedBulk;
use crate::base::resp::proxy::{Notice, Request, RequestError, SessionReply};
use crate::base::resp::proxy_extensions::{ExtensionRequest, Resume, UNRECORDED_ALLOWED};
use crate::base::resp::spec::{CommandSpec, MAY_REPLICATE, READONLY, RUNS_SCRIPT, WRITE};
use crate::base::session::outbox::Hold;
use crate::base::session::{Close, Session, SessionId};
use crate::base::stdx::time::Now;
use crate::data::commands::CommandError;
use crate::server::CompletionBugs;
use crate::server::common::table::{CommandId, Run};
use crate::server::proxied::link;
use crate::server::proxied::records::{Completions, Established};

pub(super) enum ProxyOutcome {
    Done(Option<Hold>),
    /// The request has not run, and is repeated when its connection resumes.
    Postponed,
}

const NO_AUTH: &str = "NOAUTH Authentication required.";

/// Deleting an expired key does not count, because a read that does so can still be repeated.
#[inline]
fn may_have_effects(spec: &CommandSpec) -> bool {
    !spec.has(READONLY)
        && (spec.flags & (WRITE | MAY_REPLICATE | RUNS_SCRIPT) != 0
            || matches!(spec.name, "function" | "script"))
}

impl Server {
    /// For tests of the simulator's checkers.
    pub fn inject_completion_bugs(&mut self, bugs: CompletionBugs) {
        self.cx.completions.inject_bugs(bugs);
    }

    /// Runs `VPROXY` on an attached link.
    pub(super) fn proxy_command(
        &mut self,
        now: Now,
        session: &mut Session,
        argv: &[&[u8]],
        out: &mut Vec<u8>,
    ) -> ProxyOutcome {
        let request = Request::parse(argv);
        if !matches!(request, Ok(Request::Ack { .. })) {
            self.end_recording(session.id, session.db);
        }
        let (clients_max, is_sync) = (self.cx.config.clients_max, self.commits.is_active());
        match request {
            Ok(Request::Ack { number }) => self.cx.completions.confirm(session.id, number),
            Ok(Request::End) => self.cx.completions.end(session.id),
            Ok(Request::Open { session: token }) => {
                return self.establish_session(now, session, out, |completions, link, out| {
                    completions.open(link, token, clients_max, is_sync, out)
                });
            }
            Ok(Request::Resume { session: token, attempt, answered, established }) => {
                return self.establish_session(now, session, out, |completions, link, out| {
                    completions.resume(link, Resume { token, attempt, answered, established }, is_sync, out)
                });
            }
            Err(RequestError::UnknownSubcommand) => {
                let mut out = Writer::new(out, session.protocol);
                match ExtensionRequest::parse(argv) {
                    Some(ExtensionRequest::Delay { read_bytes_max }) => {
                        session.link.read_bytes_max = Some(read_bytes_max);
                    }
                    Some(ExtensionRequest::Rejoin(request)) => match self.rejoin_session(session, request) {
                        Ok(highest) => SessionReply::Resumed { highest, is_sync }.write(&mut out),
                        Err(error) => link::refuse(session, &error, &mut out),
                    },
                    Some(ExtensionRequest::Unrecorded(is_on)) => session.link.has_unrecorded_messages = is_on,
                    None => self.message_command(now, session, argv, &mut out),
                }
            }
            other => {
                let mut out = Writer::new(out, session.protocol);
                self.link_command(now, session, other, &mut out);
            }
        }
        ProxyOutcome::Done(None)
    }

    /// Admits, propagates and gates `OPEN` or `RESUME` like a write, so that a failover cannot revoke its answer.
    fn establish_session(
        &mut self,
        now: Now,
        session: &mut Session,
        out: &mut Vec<u8>,
        run: impl FnOnce(&mut Completions, &Session, &mut Vec<u8>) -> Option<Established>,
    ) -> ProxyOutcome {
        let mut writer = Writer::new(out, session.protocol);
        if !session.authenticated {
            writer.error(NO_AUTH);
            return ProxyOutcome::Done(None);
        }
        if let Some(error) = self.session_refusal(now) {
            self.refuse_on_link(now, session, &error, &mut writer);
            return ProxyOutcome::Done(None);
        }
        if self.cx.hub.is_paused(now.mono, true) {
            self.cx.hub.wait_for_end_of_pause(session.id);
            return ProxyOutcome::Postponed;
        }
        let lacks_lease = self.replication.lacks_lease(now.mono);
        if lacks_lease || self.commits.holds_writes() {
            self.replication.hold_session(session.id, false, lacks_lease);
            return ProxyOutcome::Postponed;
        }
        if let Some(Established { record, replaced }) = run(&mut self.cx.completions, session, out) {
            self.close_links(replaced);
            self.propagate_completion(session.db, &record);
        }
        ProxyOutcome::Done(Some(self.persistence.hold(&self.cx)))
    }

    /// `REJOIN` decides the outcome of no write, so it also works on a master that refuses writes. Returns the
    /// session's highest number.
    fn rejoin_session(&mut self, session: &Session, request: Resume) -> Result<u64, CommandError> {
        if self.replication.is_replica() || self.access().awaits_supervision() {
            return Err(link::NOT_MASTER.into());
        }
        if !session.authenticated {
            return Err(NO_AUTH.into());
        }
        self.refusal_while_busy().map_or(Ok(()), Err)?;
        let (highest, replaced) = self.cx.completions.rejoin(session, request).map_err(|refusal| {
            CommandError::from(if refusal == SessionReply::Ended { "ENDED" } else { "NOSESSION" })
        })?;
        self.close_links(replaced);
        Ok(highest)
    }

    /// A master that lacks the replicas or the disk for a completion record may still serve the PUBLISH of a direct
    /// client. It then lets the proxy publish without a record.
    #[cold]
    pub(super) fn refuse_on_link(
        &self,
        now: Now,
        session: &mut Session,
        error: &CommandError,
        out: &mut Writer<'_>,
    ) {
        let text = error.to_string();
        let is_degraded = (text.starts_with("NOREPLICAS") || text.starts_with("MISCONF"))
            && self.replication.is_master()
            && !self.replication.lacks_lease(now.mono);
        let messages_need_commit =
            self.commits.is_active() && (self.messages.has_history() || self.commits.is_stalled());
        let has_extensions = session.link.read_bytes_max.is_some();
        if is_degraded && !messages_need_commit && has_extensions {
            out.raw(&Notice::Other { kind: UNRECORDED_ALLOWED, text: &[] }.to_vec());
        }
        link::refuse(session, error, out);
    }

    fn refusal_while_busy(&self) -> Option<CommandError> {
        if self.scripting.is_busy() {
            // The script may be a request of this session, whose outcome is not known yet.
            return Some(self.scripting.busy_error());
        }
        (self.persistence.is_loading() || self.replication.is_loading())
            .then(|| "LOADING Redis is loading the dataset in memory".into())
    }

    fn session_refusal(&self, now: Now) -> Option<CommandError> {
        self.refusal_while_busy().or_else(|| match self.stream_is_held() {
            true => Some("MASTERDOWN This server is shutting down or failing over.".into()),
            false => self.attached_write_refusal(now),
        })
    }

    /// Whether the effects of a request get a completion record.
    #[inline]
    pub(super) fn needs_record(&self, link: SessionId, spec: &CommandSpec) -> bool {
        match spec.name {
            "exec" => {
                self.transactions.queued(link).any(|(id, _)| may_have_effects(&self.cx.table.entry(id).spec))
            }
            _ => may_have_effects(spec),
        }
    }

    /// Call before a request of an attached link runs. Consecutive data commands share one record.
    pub(super) fn begin_recording(&mut self, session: &Session, id: CommandId) {
        let entry = self.cx.table.entry(id);
        let (spec, is_data) = (entry.spec, matches!(entry.run, Run::Data(_)));
        // Other commands may start a snapshot, change the role or be suspended. A flush starts a transaction, because
        // an archive restores to the start of the flush's transaction.
        if !is_data || spec.name.starts_with("flush") {
            self.end_recording(session.id, session.db);
        }
        if self.propagation.is_recording
            || self.scripting.is_busy()
            || !self.cx.completions.has_session(session.id)
            || (session.link.has_unrecorded_messages && matches!(spec.name, "publish" | "spublish"))
        {
            return;
        }
        let is_nested = spec.has(RUNS_SCRIPT) || spec.name == "exec";
        self.propagation.is_recording = is_data
            || is_nested
            || spec.has(WRITE | MAY_REPLICATE)
            || matches!(spec.name, "function" | "script");
        if is_nested {
            self.cx.completions.begin_request(session.id);
            self.propagation.writes_before_script = self.propagation.writes;
        }
    }

    /// Numbers the reply that starts at `mark`, and marks it if its request had effects.
    pub(super) fn record_reply(
        &mut self,
        link: SessionId,
        changed: bool,
        out: &mut Vec<u8>,
        mark: usize,
        shared: Option<&mut SharedBulk>,
    ) {
        let had_effects = changed && self.propagation.is_recording;
        // A reply with a shared string is too large to keep.
        let kept_from = if shared.is_some() { out.len() } else { mark };
        self.cx.completions.push_output(link, out, kept_from, had_effects);
        if had_effects && out.len() > mark {
            shared.into_iter().for_each(|bulk| bulk.at += Notice::WRITTEN.len());
            let end = out.len();
            out.extend_from_slice(Notice::WRITTEN);
            out.copy_within(mark..end, mark + Notice::WRITTEN.len());
            out[mark..mark + Notice::WRITTEN.len()].copy_from_slice(Notice::WRITTEN);
        }
        if !self.scripting.is_busy() {
            self.cx.completions.end_request();
        }
    }

    /// Appends the link's record to the open transaction, and closes it.
    pub(super) fn end_recording(&mut self, link: SessionId, db: usize) {
        if self.propagation.is_recording {
            self.end_deferred_recording(link, db, false);
        }
    }

    /// Call before a blocked request continues. Returns whether another link's transaction is open, which it joins.
    pub(super) fn begin_deferred_recording(&mut self, link: SessionId) -> bool {
        let is_nested = self.propagation.is_recording;
        self.propagation.is_recording |= self.cx.completions.has_session(link);
        is_nested
    }

    pub(super) fn end_deferred_recording(&mut self, link: SessionId, db: usize, is_nested: bool) {
        if let Some(record) = self.cx.completions.take_record(link) {
            if let Some(reads) = self.cx.completions.take_reads(link) {
                self.propagate_session_record(db, StateRecord::Reads(&reads));
            }
            self.propagate_completion(db, &record);
        }
        // An EXEC stays open while its script is suspended.
        if !is_nested && std::mem::take(&mut self.propagation.is_recording) && !self.propagation.in_exec {
            self.end_exec(db);
        }
    }

    pub(super) fn propagate_completion(&mut self, db: usize, record: &[u8]) {
        self.propagate_session_record(db, StateRecord::Completion(record));
    }

    /// Unlike other state records, these are sent even if no replica has asked for them: one that returns with a
    /// partial resync must not find effects without their record.
    pub(super) fn propagate_session_record(&mut self, db: usize, record: StateRecord<'_>) {
        self.commits.note_record();
        self.feed_replicas(db, &[b"PING", &record.encode()]);
        self.log_record(record);
    }

    pub(super) fn tick_sessions(&mut self, now: Now) {
        if self.cx.config.cluster.enabled {
            self.cx.hub.announce_idle_timeout(self.cx.config.timeout_s);
        }
        let may_propagate = self.may_extend_stream(now)
            && !self.replication.lacks_lease(now.mono)
            && self.session_refusal(now).is_none();
        self.cx.completions.tick(now.mono, may_propagate && self.commits.can_commit());
        if may_propagate {
            for record in self.cx.completions.take_updates() {
                self.replication.feed_record(StateRecord::Completion(&record));
                self.log_record(StateRecord::Completion(&record));
            }
        }
    }

    pub(super) fn apply_completion(&mut self, record: &[u8]) {
        let links = self.cx.completions.apply(record);
        self.close_links(links);
    }

    /// Call when the data may have effects whose records this server has not applied.
    pub(super) fn forget_sessions(&mut self) {
        let links = self.cx.completions.clear();
        self.close_links(links);
    }

    /// Replaces the sessions with those of a newly installed snapshot.
    pub(super) fn install_loaded_sessions(&mut self) {
        self.forget_sessions();
        for bytes in std::mem::take(&mut self.cx.keyspace.loaded_records) {
            match StateRecord::parse(&bytes) {
                Some(StateRecord::Completion(record)) => self.apply_completion(record),
                Some(StateRecord::Reads(record)) => self.apply_read_record(record),
                _ => self.cx.keyspace.loaded_records.push(bytes),
            }
        }
    }

    /// These links have lost their sessions, so whatever they ran from now on would have no record.
    fn close_links(&mut self, links: impl IntoIterator<Item = SessionId>) {
        for id in links {
            self.blocking.forget(id);
            if let Some(session) = self.cx.hub.session_mut(id) {
                session.close = true;
                session.outbox.close(Close::Now);
            }
        }
    }
}
