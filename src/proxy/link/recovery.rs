//! When a link connects and disconnects, and what each means for its requests.

use super::connection::{Connection, Stage};
use super::outage::{Cause, Failure};
use super::table::Progress;
use super::{Link, UnconfirmedWrites};
use crate::base::resp::proxy::Request as Command;
use crate::base::stdx::time::{Duration, Instant};
use crate::proxy::context::{Context, WAIT_MIN};
use crate::proxy::request::Effect;
use crate::proxy::{Action, CloseReason, Counter, Outcome};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a replaced master may take for replies that its successor cannot give.
const REPLACED_TIMEOUT: Duration = Duration::from_secs(2);
/// From this size of undelivered replies, more are probably on their way.
const BACKLOG_BYTES: usize = 64 << 10;
/// A blocking command that was not refused within this time had reached a working master.
const BLOCKED_MIN: Duration = Duration::from_millis(100);

impl Link {
    /// Does all that is due. Without `may_send`, the client's requests stay queued.
    pub(in crate::proxy) fn poll(&mut self, cx: &mut Context, may_send: bool) -> Outcome {
        self.deadline = None;
        if self.queue.is_empty() {
            self.outage.clear_unanswered();
        }
        self.check_connection(cx, !may_send)?;
        if let Some(since) = self.down_since {
            cx.may_need_notification = true;
            self.check_down_master(cx, since, !may_send)?;
        }
        self.treat_next_request(cx)?;
        let has_pushes = cx.pushes.wants_link(cx.link_info(self.shard));
        let is_idle = self.queue.is_empty() && !has_pushes;
        // A session is resumed even without a request, or it would expire.
        if is_idle
            && self.session.is_none()
            && cx.requires_login.is_some()
            && self.connection.stage == Stage::Disconnected
        {
            self.outage.end();
            return Ok(());
        }
        let is_urgent = !self.queue.is_empty() || !may_send || (has_pushes && cx.pushes.is_used());
        let is_reconnecting = matches!(self.connection.stage, Stage::Disconnected | Stage::Unresumed);
        let pause = if is_reconnecting && !is_urgent {
            self.interrupted_at.map(|at| at + cx.idle_pause()).filter(|&until| cx.now < until)
        } else {
            self.outage.paused_until(cx.now)
        };
        match (pause, self.connection.stage) {
            (Some(until), _) => self.wake_at(until),
            (None, Stage::Disconnected) => self.connect(cx),
            (None, Stage::Unresumed) => self.resume(),
            (None, Stage::Ready) => self.send(cx, may_send)?,
            (None, _) => {}
        }
        let is_serving = match self.connection.stage {
            Stage::Ready => pause.is_none(),
            Stage::Recovering(_) | Stage::ResolvingIds(_) => true,
            // The master holds OPEN as it would hold the write, for example during CLIENT PAUSE.
            Stage::Opening(_) => self.down_since.is_none() && cx.topology.is_master_available(&self.name),
            _ => false,
        };
        if !is_serving {
            cx.may_need_notification = true;
            return self.enforce_wait(cx, has_pushes);
        }
        if self.queue.is_empty() && !self.connection.pushes.is_waiting() {
            self.outage.end();
        }
        Ok(())
    }

    fn check_connection(&mut self, cx: &mut Context, is_rerouting: bool) -> Outcome {
        // The cancelled command was answered, and further requests need a new connection.
        if self.is_cancelled() && self.connection.blocked_at.is_none() {
            return self.disconnect(cx);
        }
        if let Some(at) = self.connection.replaced_at
            && (!self.needs_old_master(cx, is_rerouting) || self.is_due(cx.now, at + REPLACED_TIMEOUT))
        {
            self.outage.retry_at_once();
            return self.disconnect(cx);
        }
        if self.connection.stage == Stage::Connecting
            && self.is_due(cx.now, self.connection.started_at + CONNECT_TIMEOUT)
        {
            return self.fail(cx, Cause::Local("the master does not answer"));
        }
        Ok(())
    }

    /// A hung master keeps its connections open, so only the sentinels can tell it from a slow request.
    fn check_down_master(&mut self, cx: &mut Context, down_since: Instant, is_rerouting: bool) -> Outcome {
        // The next request would wait again, and a write would be in doubt.
        let has_state = self.is_monitor() || self.connection.has_watch || self.connection.pushes.is_used();
        if std::mem::take(&mut self.connection.is_suspect) && self.queue.sent_count() == 0 && !has_state {
            return self.fail(cx, Cause::Local("the master is down"));
        }
        let blocked_at = self.connection.blocked_at;
        let asked_at = blocked_at.or(self.queue.oldest().map(|request| request.received_at));
        let asked_at = asked_at.or(cx.push_request.map(|_| cx.pushes_wait_from));
        let is_awaited = match self.connection.stage {
            Stage::Ready => self.queue.sent_count() > 0 || self.connection.pushes.is_waiting(),
            Stage::Recovering(_) | Stage::ResolvingIds(_) => true,
            _ => false,
        };
        let Some(since) = asked_at.filter(|_| is_awaited).map(|at| at.max(down_since)) else { return Ok(()) };
        // An unanswered read would keep the client from using another shard.
        let blocks_other_shards = (is_rerouting
            || self.queue.oldest().is_some_and(|it| it.details().is_optional))
            && self.queue.effect_in_doubt() == Effect::None
            && self.check_recoverable().is_ok();
        let wait = if self.stalls_other_shards(cx) { WAIT_MIN } else { cx.wait() };
        if blocks_other_shards || self.is_due(cx.now, since + wait) {
            self.fail(cx, Cause::Local("the master is down"))?;
            // A working master does not answer a blocked command either, so that gets time to resume.
            self.outage.backdate(if blocked_at.is_some() { since + WAIT_MIN } else { since });
            cx.needs_another_pass = true;
        }
        Ok(())
    }

    /// Whether the replaced master may have replies that its successor cannot give.
    fn needs_old_master(&mut self, cx: &Context, is_rerouting: bool) -> bool {
        let waiting_bytes = self.connection.input.len() + cx.replies.output().len() + cx.replies.held_bytes();
        self.connection.has_backlog |=
            waiting_bytes >= BACKLOG_BYTES && self.connection.stage == Stage::Ready;
        // An asynchronous successor cannot prove that a write did not run before its slot moved away.
        let needs_refusal = (is_rerouting || self.outage.failure() == Some(Failure::Redirected))
            && self.connection.stage == Stage::Ready
            && self.session.as_ref().is_some_and(|session| !session.is_sync());
        self.check_recoverable().is_err()
            || ((self.connection.has_backlog || needs_refusal)
                && self.queue.effect_in_doubt() != Effect::None)
    }

    pub(in crate::proxy) fn connect(&mut self, cx: &mut Context) {
        let Some(address) = self.master.clone() else { return };
        self.connection.address = Some(address.clone());
        (self.connection.stage, self.connection.started_at) = (Stage::Connecting, cx.now);
        cx.actions.push_back(Action::Connect { link: self.connection.id, address });
        self.wake_at(cx.now + CONNECT_TIMEOUT);
    }

    fn resume(&mut self) {
        // RESUME waits until the master takes writes, so that the next write is not in doubt meanwhile.
        let awaits_writes = self.queue.first_unsent_write().is_some() && self.progress() != Progress::Refused;
        if let Some(session) = &mut self.session {
            if self.queue.sent_count() == 0 && !awaits_writes {
                session.write_rejoin(self.connection.output.tail());
            } else {
                session.write_resume(self.connection.output.tail());
            }
            self.connection.stage = Stage::Resuming;
        }
    }

    pub(in crate::proxy) fn on_closed(&mut self, cx: &mut Context) -> Outcome {
        if let Some(reason) = self.connection.cancellation {
            return Err(reason);
        }
        if self.connection.has_protocol_error {
            return Err(CloseReason::ProtocolError);
        }
        // A plain server does not say that it closes on purpose, as it does for a reply above its output limit.
        if !self.connection.is_attached
            && self.connection.stage == Stage::Ready
            && self.outage.is_at_restart_limit()
            && self.queue.sent().any(|request| !request.may_block())
        {
            self.check_recoverable()?;
            return Err(CloseReason::RepeatLimit);
        }
        self.fail(cx, Cause::Local("the connection to the master failed"))
    }

    /// Drops the connection, and pauses before the next.
    pub(super) fn fail(&mut self, cx: &mut Context, cause: Cause<'_>) -> Outcome {
        if let Some(master) = self.master_id() {
            cx.shared.masters.forget_attached(&master);
        }
        self.disconnect(cx)?;
        self.note_failure(cx, cause);
        Ok(())
    }

    pub(super) fn note_failure(&mut self, cx: &mut Context, cause: Cause<'_>) {
        // Before the first refusal, the time may have gone into a slow request.
        if self.connection.stage == Stage::Ready && self.outage.cause().is_none() {
            self.outage.restart(cx.now);
        }
        self.interrupted_at = Some(cx.now);
        self.outage.note_failure(cx.now, cause);
        let master = self
            .master_id()
            .filter(|_| self.connection.stage == Stage::Ready && self.progress() == Progress::Refused);
        self.outage.refusing_since =
            master.map(|it| cx.shared.masters.note_refused_write(it, cx.now, cx.wait()));
        cx.actions.push_back(Action::RefreshTopology);
    }

    pub(in crate::proxy) fn disconnect(&mut self, cx: &mut Context) -> Outcome {
        if cx.shared.settings.bugs.repeats_without_resume {
            self.queue.take_back(cx, 0);
        }
        self.check_recoverable()?;
        self.end_blocking(cx);
        if self.connection.stage == Stage::Ready && self.queue.refused().is_empty() {
            self.outage.restart(cx.now);
            if self.queue.sent().any(|request| !request.command.class.is_blocking()) {
                self.outage.note_unanswered(self.sent_epoch);
            }
        }
        if self.session.is_none() {
            self.abandon_session(cx)?;
        } else if self.queue.effect_in_doubt() == Effect::None {
            if let Some(session) = &mut self.session {
                session.skip(self.queue.sent_count() + usize::from(self.connection.pushes.is_waiting()));
            }
            self.queue.take_back(cx, 0);
        }
        let old = std::mem::replace(&mut self.connection, Connection::new(cx));
        if old.stage != Stage::Disconnected {
            cx.actions.push_back(Action::Disconnect(old.id));
        }
        cx.with_pushes(self.shard, |pushes, at, out| pushes.on_link_lost(old.pushes, at, out))
    }

    /// Whether another connection could continue where this one is.
    fn check_recoverable(&self) -> Outcome {
        let recoverable = if self.session.is_some() { Effect::Recorded } else { Effect::None };
        if self.connection.is_streaming {
            Err(CloseReason::ReplyLost)
        } else if self.connection.is_monitor {
            Err(CloseReason::StateLost)
        } else if self.queue.effect_in_doubt() > recoverable {
            Err(CloseReason::OutcomeUnknown)
        } else {
            Ok(())
        }
    }

    /// Continues without any record of what earlier connections did.
    pub(super) fn abandon_session(&mut self, cx: &mut Context) -> Outcome {
        self.session = None;
        self.check_recoverable()?;
        self.queue.take_back(cx, 0);
        if self.writes == UnconfirmedWrites::OnMaster {
            self.writes = UnconfirmedWrites::Unknown;
        }
        Ok(())
    }

    /// The server has executed neither the oldest unanswered request nor any later one.
    pub(super) fn on_refused(&mut self, cx: &mut Context, error: &[u8]) -> Outcome {
        cx.shared.add(Counter::Refusals, 1);
        // A request that belongs to another shard cannot be what makes this one's masters fail.
        if error.starts_with(b"MOVED") {
            self.outage.clear_unanswered();
        }
        if std::mem::take(&mut self.connection.awaits_spare) {
            (self.session, self.connection.has_session) = (None, false);
        }
        // The write that needed the session has timed out, and the refusal does not apply to a read behind it.
        let is_obsolete = matches!(self.connection.stage, Stage::Opening(_)) && !self.queue.is_write_next();
        match self.connection.stage {
            // REJOIN reports these errors of RESUME as refusals.
            Stage::Resuming
                if ["NOSESSION", "ENDED", "NOAUTH"].iter().any(|it| error.starts_with(it.as_bytes())) =>
            {
                Command::Continue.encode(self.connection.output.tail());
                return self.on_resume_reply(cx, &[b"-", error].concat());
            }
            // The requests of the earlier connection are still in doubt.
            Stage::Resuming => self.connection.stage = Stage::Unresumed,
            Stage::Ready | Stage::Opening(_) => {
                self.connection.stage = Stage::Ready;
                self.queue.take_back(cx, 0);
            }
            _ => return self.fail(cx, Cause::Reply(error)),
        }
        // A demoted master soon closes the connection. A write that was sent again would then be in doubt, and could
        // not follow its slot to another shard. On a new connection, RESUME finds out when a master is back.
        if cx.topology.is_cluster()
            && self.connection.has_session
            && self.session.as_ref().is_some_and(|session| !session.is_sync())
            && error.starts_with(b"READONLY")
        {
            return self.fail(cx, Cause::Reply(error));
        }
        cx.pushes.on_refused(&mut self.connection.pushes);
        Command::Continue.encode(self.connection.output.tail());
        self.connection.end_generation(cx);
        self.end_blocking(cx);
        if !self.retry_unrecorded(cx) && !is_obsolete {
            self.note_failure(cx, Cause::Reply(error));
        }
        Ok(())
    }

    fn end_blocking(&mut self, cx: &Context) {
        if self.connection.blocked_at.take().is_some_and(|at| cx.now >= at + BLOCKED_MIN) {
            self.outage.end();
        }
    }
}
