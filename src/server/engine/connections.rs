//! Opens and closes sessions, and defines the users that they log in as.

use crate::base::config::Secret;
use crate::base::resp::Writer;
use crate::base::resp::proxy::{Request, RequestError};
use crate::base::session::acl::{Order, definitions_in};
use crate::base::session::{Outbox, Refusal, Session, SessionId};
use crate::base::stdx::time::{Duration, Instant, Now};
use crate::data::commands::CommandError;
use crate::server::proxied::link;
use crate::server::shared_state::{Change, Files, Lines, Peers, ReadOnDisk};
use crate::server::{Level, Server};
use bytes::Bytes;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

impl Server {
    /// Opens a session for a new connection. Returns its ID and whether it is already authenticated, or the
    /// reason for refusal.
    pub fn open(
        &mut self,
        now: Now,
        peer: SocketAddr,
        local: SocketAddr,
        outbox: Arc<Outbox>,
    ) -> Result<(SessionId, bool), Refusal> {
        match self.cx.hub.open(now, peer, local, outbox) {
            Ok(id) => Ok((id, !self.cx.hub.auth.is_required())),
            Err(refusal) => {
                self.log_refusal(now, peer, refusal);
                Err(refusal)
            }
        }
    }

    /// Like `open`, for a TCP connection without TLS.
    pub(crate) fn open_plaintext(
        &mut self,
        now: Now,
        peer: SocketAddr,
        local: SocketAddr,
        outbox: Arc<Outbox>,
    ) -> Result<(SessionId, bool), Refusal> {
        self.open(now, peer, local, outbox).inspect(|&(id, _)| self.cx.hub.note_plaintext(id))
    }

    pub(crate) fn free_client_slots(&self) -> usize {
        self.cx.hub.free_slots()
    }

    /// Like `open`, for a connection on the Unix socket at `path`.
    pub(crate) fn open_unix(
        &mut self,
        now: Now,
        path: &Arc<str>,
        outbox: Arc<Outbox>,
    ) -> Result<(SessionId, bool), Refusal> {
        let opened = self.cx.hub.open_unix(now, path, outbox);
        opened.map(|id| (id, !self.cx.hub.auth.is_required())).inspect_err(|&refusal| {
            self.log_refusal(now, (Ipv4Addr::LOCALHOST, 0).into(), refusal);
        })
    }

    /// Logs at most one line per second, so that a reconnect loop cannot fill the disk.
    fn log_refusal(&mut self, now: Now, peer: SocketAddr, refusal: Refusal) {
        let is_recent = |last: Instant| now.mono.since(last) < Duration::from_secs(1);
        if self.refusal_logged_at.is_some_and(is_recent) {
            return;
        }
        self.refusal_logged_at = Some(now.mono);
        let reason = match refusal {
            Refusal::TooMany => "maxclients reached; raise it, or inspect the connections with CLIENT LIST",
            Refusal::Protected => {
                "protected mode requires a password for clients on other machines; set requirepass"
            }
        };
        let count = self.cx.hub.connections_rejected;
        self.cx.log(Level::Warning, format!("refused {peer} ({count} so far): {reason}"));
    }

    /// Handles the `VPROXY` commands that concern only the connection.
    pub(super) fn link_command(
        &mut self,
        now: Now,
        session: &mut Session,
        request: Result<Request<'_>, RequestError>,
        out: &mut Writer<'_>,
    ) {
        let invalid = |error: RequestError| CommandError::Text(error.to_string());
        let result = request.map_err(invalid).and_then(|request| match request {
            Request::Attach { client, credentials } => link::attach(
                &mut self.cx,
                self.replication.supervision(),
                now,
                session,
                client,
                credentials,
                out,
            ),
            Request::Continue if session.is_attached => {
                if std::mem::take(&mut session.link.is_halted) {
                    self.transactions.end(session);
                    session.link.slots = None;
                }
                Ok(())
            }
            Request::Slots { ranges } if session.is_attached => {
                session.link.slots =
                    Some(ranges.parse().map_err(|_| invalid(RequestError::InvalidArguments))?);
                Ok(())
            }
            _ => Err("ERR VPROXY ATTACH must come first; only 'vedette proxy' uses this command".into()),
        });
        if let Err(error) = result {
            out.error(&error.to_string());
        }
    }

    /// Releases all state of a closed connection.
    pub fn close(&mut self, id: SessionId) {
        let is_killed = self.cx.hub.session(id).is_some_and(|session| session.outbox.is_killed());
        self.cx.completions.on_close(id, is_killed);
        self.transactions.forget(id);
        self.cx.metrics.session_closed(id);
        self.cluster.forget_session(id);
        self.blocking.forget(id);
        self.persistence.aof_mut().waits.forget(id);
        self.replication.session_closed(id);
        self.supervisor.session_closed(id);
        self.shutdown.forget(id);
        self.cx.hub.close(id);
    }

    /// Sends a deferred reply on behalf of the I/O layer (`Action::Respond`).
    pub fn respond(&mut self, id: SessionId, reply: Bytes) {
        self.cx.unblock(id, reply, None);
    }

    /// Sets the entropy source for ACL GENPASS.
    pub(crate) fn set_entropy(&mut self, fill: fn(&mut [u8]) -> bool) {
        self.cx.hub.settings.port.entropy = Some(fill);
    }

    /// Whether this user exists and may not exchange the shared users and settings, as a sentinel does.
    pub(crate) fn user_cannot_share(&self, name: &str) -> bool {
        self.cx.hub.auth.acl.user(name).is_some_and(|user| !user.may_run("vedette|setshared"))
    }

    /// The password of `requirepass-file`, if it replaces the passwords in the line of `default`.
    pub(crate) fn overriding_password(&self) -> Option<&Secret> {
        self.cx.config.requirepass.as_ref().filter(|_| self.group_state.has_stale_default(&self.cx))
    }

    /// Defines the initial users from `user` directives.
    pub(crate) fn define_users<'a>(
        &mut self,
        lines: impl IntoIterator<Item = &'a str>,
    ) -> Result<(), String> {
        let lines = Vec::from_iter(lines);
        let users = self.cx.hub.auth.acl.parse_definitions(lines.iter().copied())?;
        self.reload_users(Files::new(users, Lines::of(lines), false));
        Ok(())
    }

    pub fn load_users(&mut self, text: &str, file: &str) -> Result<(), String> {
        self.cx.hub.auth.acl.has_file = true;
        self.parse_aclfile(text, file).map(|files| self.reload_users(files))
    }

    /// Without it, the server takes its files to be as it has last loaded them.
    pub(crate) fn set_user_file_reader(&mut self, read: ReadOnDisk) {
        self.group_state.set_file_reader(read);
    }

    fn parse_aclfile(&self, text: &str, file: &str) -> Result<Files, String> {
        let users = self.cx.hub.auth.acl.parse_file(text, file)?;
        Ok(Files::new(users, Lines::of(definitions_in(text)), true))
    }

    fn reload_users(&mut self, files: Files) {
        let peers = Peers { replication: &self.replication, supervisor: &self.supervisor };
        self.group_state.reload_users(&mut self.cx, peers, files);
    }

    /// Completes an ACL LOAD or ACL SAVE after the I/O layer has accessed the file.
    pub(crate) fn acl_file_done(
        &mut self,
        session: SessionId,
        order: &Order,
        result: Result<String, String>,
    ) {
        let parse = |text: &str| self.parse_aclfile(text, "aclfile").map_err(|why| format!("ERR {why}"));
        let is_supervised = self.replication.is_supervised();
        let result = match (order, result) {
            (_, Err(reason)) => Err(format!("ERR cannot access the ACL file: {reason}")),
            (Order::Load, Ok(text)) if self.shares_users() => {
                match parse(&text).and_then(|files| self.group_state.submit(session, Change::Load(files))) {
                    // The reply follows the commit.
                    Ok(()) => return,
                    refused => refused,
                }
            }
            (Order::Load, Ok(text)) => parse(&text).map(|files| {
                self.group_state.leave_former_group(is_supervised);
                self.reload_users(files);
                self.group_state.on_local_load(&self.cx);
            }),
            (Order::Save { text }, Ok(_)) => {
                self.group_state.on_users_saved(&mut self.cx, Lines::of(definitions_in(text)), is_supervised);
                let read = |path: &std::path::Path| self.config_applier.as_ref()?.read_password_file(path);
                self.group_state.check_saved_users(&self.cx, &read)
            }
        };
        let reply = match result {
            Ok(()) => Bytes::from_static(b"+OK\r\n"),
            Err(reason) => Bytes::from(format!("-{}\r\n", reason.replace(['\r', '\n'], " "))),
        };
        self.respond(session, reply);
    }

    pub(super) fn shares_users(&self) -> bool {
        let peers = Peers { replication: &self.replication, supervisor: &self.supervisor };
        self.group_state.shares_users(&self.cx, peers)
    }

    pub(super) fn submit_acl_change(&mut self, session: &mut Session, change: Change) -> Result<(), String> {
        self.group_state.submit(session.id, change).map(|()| self.cx.defer_reply(session))
    }

    pub(super) fn watch_sentinel_logins(&mut self, now: Now) {
        self.group_state.watch_sentinel_logins(&mut self.cx, &self.supervisor, now.mono);
    }

    pub(super) fn advance_acl_changes(&mut self, now: Now) {
        let peers = Peers { replication: &self.replication, supervisor: &self.supervisor };
        self.group_state.advance(&mut self.cx, peers, now.mono);
    }
}
