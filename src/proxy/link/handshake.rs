//! The proxy's own exchanges with a server: attach, login, opening or resuming the session, and the client's settings.

use super::Link;
use super::connection::Stage;
use super::outage::Cause;
use crate::base::resp::proxy::{
    AddressTrust, AttachReply, Credentials, Request as Command, SessionReply, SessionToken,
};
use crate::base::resp::proxy_extensions::{ExtensionRequest, Extensions};
use crate::base::resp::{RedisError, encode};
use crate::base::stdx::byte_text;
use crate::proxy::commands::{SettingCounts, blocking};
use crate::proxy::context::Context;
use crate::proxy::framing::{elements, is_error, string, with_argv};
use crate::proxy::request::Effect;
use crate::proxy::session::Session;
use crate::proxy::{CloseReason, Counter, Outcome};

const TOO_OLD: &str =
    "the server runs a release before 0.4.0; upgrade through 0.4.0, or with every process stopped";

const PROTECTED_MODE: &[u8] =
    b"-DENIED the proxy reaches the master over loopback and the master requires no \
    password, so the proxy accepts only local clients; set requirepass on the data servers\r\n";

impl Link {
    pub(in crate::proxy) fn on_connected(&mut self, cx: &Context, is_loopback: bool) {
        if self.connection.stage != Stage::Connecting {
            return;
        }
        let login = cx.shared.server_login();
        let login = login.as_ref().map(|(user, password)| (user.as_bytes(), byte_text::decode(password)));
        let credentials = login.as_ref().map(|(user, password)| Credentials { user, password });
        Command::Attach { client: cx.peer, credentials }.encode(self.connection.output.tail());
        (self.connection.stage, self.connection.is_loopback) = (Stage::Attaching, is_loopback);
        self.connection.awaits_attach = true;
        if self.connection_count == 0
            && !cx.lacks_login()
            && self.master_id().is_some_and(|master| cx.shared.masters.was_just_attached(&master, cx.now))
        {
            self.connection.is_attach_pipelined = true;
            self.continue_attached(cx);
        }
    }

    fn continue_attached(&mut self, cx: &Context) {
        let connection = &mut self.connection;
        connection.is_attached = true;
        connection.pushes = cx.pushes.attach(connection.output.tail());
        ExtensionRequest::Delay { read_bytes_max: cx.shared.recorded_read_bytes }
            .encode(connection.output.tail());
        self.log_in(cx);
    }

    pub(super) fn on_handshake_reply(&mut self, cx: &mut Context, reply: &[u8]) -> Outcome {
        match self.connection.stage {
            Stage::Probing => self.on_probe_reply(cx, reply),
            Stage::LoggingIn(_) if is_error(reply) => self.on_rejected(cx, reply, CloseReason::LoginRefused),
            Stage::LoggingIn(count) => {
                self.await_login(count - 1);
                Ok(())
            }
            Stage::CheckingRole if is_replica(reply) => {
                self.fail(cx, Cause::Local("the server is not the master"))
            }
            Stage::CheckingRole => {
                self.await_stored_replies(0);
                Ok(())
            }
            Stage::CheckingWrites(sequence) => {
                self.connection.stage = Stage::Ready;
                // The script may have timed out, and a refusal does not apply to a read behind it.
                if let Some(script) = self.queue.next_unsent_mut().filter(|next| next.sequence == sequence) {
                    if reply.starts_with(b"-NOREPLICAS") {
                        self.note_failure(cx, Cause::Reply(reply));
                    } else {
                        script.details_mut().needs_write_check = false;
                    }
                }
                Ok(())
            }
            Stage::Resuming => self.on_resume_reply(cx, reply),
            Stage::Restoring(mut counts) => {
                if counts.required == 0 && !is_no_auth(reply) {
                    counts.labels -= 1;
                } else if is_error(reply) {
                    return self.on_rejected(cx, reply, CloseReason::StateLost);
                } else {
                    counts.required -= 1;
                }
                self.count_reply(reply);
                self.await_settings(counts);
                Ok(())
            }
            Stage::Opening(token) => {
                self.on_open_reply(cx, token, reply);
                Ok(())
            }
            Stage::ResolvingIds(count) => {
                self.on_stream_id(count - 1, reply);
                Ok(())
            }
            _ => Err(CloseReason::BadReply),
        }
    }

    pub(super) fn on_attach_reply(&mut self, cx: &mut Context, reply: &[u8]) -> Outcome {
        let (extensions, is_pipelined) = (Extensions::parse(reply), self.connection.is_attach_pipelined);
        match AttachReply::parse(reply) {
            Some(AttachReply::Denied) => {
                if is_pipelined {
                    self.queue.take_back(cx, 0);
                }
                return self.on_denied(cx, reply);
            }
            // This server would run a write without its session.
            _ if is_pipelined && extensions.is_none() => {
                self.session = None;
                return self.fail(cx, Cause::Local("another server has taken the master's address"));
            }
            Some(AttachReply::Attached(attached)) => {
                // Its error replies to the extensions would be taken for replies to the client's requests.
                let Some(extensions) = extensions else {
                    return self.fail(cx, Cause::Local(TOO_OLD));
                };
                let group = if cx.topology.is_cluster() { &self.name } else { &cx.shared.settings.name };
                if !group.is_empty() && attached.is_other_group(group, None) {
                    return self.fail(cx, Cause::Local("the server belongs to another group"));
                }
                cx.shared.add(
                    Counter::RejectedServerLogins,
                    u64::from(attached.address == AddressTrust::Rejected),
                );
                let address = self.connection.address.clone();
                if self.last_attached.is_some()
                    && self.last_attached == address.clone().zip(attached.killed_id)
                {
                    return Err(CloseReason::Killed);
                }
                self.last_attached = address.zip(Some(attached.client_id));
                cx.set_idle_timeout(attached.idle_timeout_s);
                cx.requires_login = Some(attached.needs_login);
                if !is_pipelined {
                    self.continue_attached(cx);
                }
                cx.pushes.note_keyspace_events(&mut self.connection.pushes, extensions.has_keyspace_events);
                if let Some(master) = self.master_id() {
                    cx.shared.masters.note_attached(master, cx.now);
                }
            }
            Some(AttachReply::Unsupported) => {
                cx.shared.add(Counter::PlainLinks, 1);
                encode::command(self.connection.output.tail(), &["PING"]);
                self.connection.stage = Stage::Probing;
            }
            None => return self.fail(cx, Cause::Local("the server sent an unexpected reply")),
        }
        Ok(())
    }

    fn on_probe_reply(&mut self, cx: &mut Context, reply: &[u8]) -> Outcome {
        let requires_login = is_no_auth(reply);
        // The server sees only the proxy's address, so its protected mode would admit a remote client.
        if self.connection.is_loopback && !cx.peer.ip().to_canonical().is_loopback() && !requires_login {
            return self.on_denied(cx, PROTECTED_MODE);
        }
        if self.session.is_some() {
            self.abandon_session(cx)?;
        }
        cx.requires_login = Some(requires_login);
        self.log_in(cx);
        Ok(())
    }

    /// A new client gets the server's error. An established one waits, because its old connection may still count
    /// against `maxclients`.
    fn on_denied(&mut self, cx: &mut Context, error: &[u8]) -> Outcome {
        if cx.requires_login.is_some() || self.queue.sent_count() > 0 {
            return self.fail(cx, Cause::Reply(error));
        }
        cx.replies.push_message(error);
        Err(CloseReason::Denied)
    }

    /// A server that has just started may not have the group's users yet, so this is not final. The server's error
    /// is not kept, because it may repeat a password.
    fn on_rejected(&mut self, cx: &mut Context, error: &[u8], reason: CloseReason) -> Outcome {
        if (error.starts_with(b"-WRONGPASS") || error.starts_with(b"-NOPERM"))
            && !self.outage.note_acl_error()
        {
            return Err(reason);
        }
        self.rejection = Some(reason);
        self.fail(cx, Cause::Local(reason.explanation()))
    }

    fn log_in(&mut self, cx: &Context) {
        cx.shared.add(Counter::Reconnects, u64::from(self.connection_count > 0));
        self.connection_count = self.connection_count.saturating_add(1);
        self.connection.state = cx.state.clone();
        let count = cx.state.write_login(self.connection.output.tail());
        self.await_login(count);
    }

    fn await_login(&mut self, count: usize) {
        match count {
            0 if self.session.is_some() => self.connection.stage = Stage::Unresumed,
            // Sentinels disconnect the clients of a demoted master, which would leave a repeated write in doubt.
            0 if !self.connection.is_attached && self.refused_by == self.connection.address => {
                // Unlike ROLE, HELLO needs no ACL right.
                encode::command(self.connection.output.tail(), &["HELLO"]);
                self.connection.stage = Stage::CheckingRole;
            }
            0 => self.await_stored_replies(0),
            _ => self.connection.stage = Stage::LoggingIn(count),
        }
    }

    pub(super) fn await_stored_replies(&mut self, count: usize) {
        self.connection.stage = Stage::Recovering(count);
        if count == 0 {
            let counts = self.connection.state.write_settings(self.connection.output.tail());
            self.await_settings(counts);
        }
    }

    pub(super) fn await_settings(&mut self, counts: SettingCounts) {
        self.connection.stage = Stage::Restoring(counts);
        if counts.is_empty() {
            (self.connection.stage, self.rejection) = (Stage::Ready, None);
        }
    }

    pub(super) fn on_spare_reply(&mut self, reply: &[u8]) -> Outcome {
        let Some(SessionReply::Resumed { highest, is_sync }) = SessionReply::parse(reply) else {
            return Err(CloseReason::BadReply);
        };
        self.session.as_mut().map_or(Ok(()), |session| session.on_resumed(highest, is_sync).map(drop))
    }

    pub(super) fn on_resume_reply(&mut self, cx: &mut Context, reply: &[u8]) -> Outcome {
        let session = self.session.as_mut().ok_or(CloseReason::BadReply)?;
        let stored = match SessionReply::parse(reply) {
            Some(SessionReply::Resumed { highest, is_sync }) => {
                let may_lack_records = !(session.is_sync() && is_sync) && self.session_epoch != self.epoch;
                let stored = session.on_resumed(highest, is_sync)?;
                if may_lack_records && cx.topology.is_cluster() {
                    let writes = self.queue.sent_mut().filter(|request| request.effect != Effect::None);
                    writes.for_each(|request| request.details_mut().must_stay_on_shard = true);
                }
                self.queue.take_back(cx, stored);
                (self.connection.has_session, self.session_epoch) = (true, self.epoch);
                cx.shared.add(Counter::SessionsResumed, 1);
                stored
            }
            Some(SessionReply::NoSession) if session.has_async_write() => return Err(CloseReason::WriteLost),
            Some(SessionReply::NoSession) => {
                self.abandon_session(cx)?;
                0
            }
            Some(SessionReply::Ended) => return Err(CloseReason::Killed),
            _ if is_no_auth(reply) => return self.on_rejected(cx, reply, CloseReason::LoginRefused),
            _ => return self.fail(cx, Cause::Reply(reply)),
        };
        self.await_stored_replies(stored);
        Ok(())
    }

    fn on_open_reply(&mut self, cx: &mut Context, token: SessionToken, reply: &[u8]) {
        self.connection.stage = Stage::Ready;
        if let Some(SessionReply::Opened { is_sync }) = SessionReply::parse(reply) {
            self.session = Some(Session::new(token, is_sync));
            (self.connection.has_session, self.session_epoch) = (true, self.epoch);
            cx.shared.add(Counter::SessionsOpened, 1);
        } else {
            if is_no_auth(reply) {
                cx.requires_login = Some(true);
            }
            self.note_failure(cx, Cause::Reply(reply));
        }
    }

    fn on_stream_id(&mut self, remaining: usize, reply: &[u8]) {
        let replies = self.connection.id_replies.get_or_insert_default();
        replies.push(reply.to_vec());
        self.connection.stage = if remaining == 0 { Stage::Ready } else { Stage::ResolvingIds(remaining) };
        if let Some(request) = self.queue.next_unsent_mut().filter(|_| remaining == 0) {
            let ids = with_argv(&request.bytes, |argv| blocking::resolved_ids(argv, replies));
            request.details_mut().stream_ids = ids.unwrap_or_default();
        }
    }
}

/// False for an error, as from a server that is too old for HELLO without arguments.
fn is_replica(hello_reply: &[u8]) -> bool {
    let fields = elements(hello_reply).into_iter().flatten().map(|field| string(field).unwrap_or_default());
    fields.skip_while(|field| *field != b"role").nth(1).is_some_and(|role| role == b"replica")
}

fn is_no_auth(reply: &[u8]) -> bool {
    reply
        .strip_prefix(b"-")
        .is_some_and(|text| RedisError::of(&String::from_utf8_lossy(text)) == RedisError::NoAuth)
}
