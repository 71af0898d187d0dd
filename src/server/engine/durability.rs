//! Connects synchronous commits and the message history to the other components.

use super::Server;
use crate::base::model::carrier::StateRecord;
use crate::base::resp::Writer;
use crate::base::resp::proxy_messages::{MessageNotice, MessageRequest, SubscriptionCommand};
use crate::base::session::Session;
use crate::base::stdx::time::{Instant, Now};
use crate::data::commands::CommandError;
use crate::server::common::table::CommandId;
use crate::server::durability::command::{DURABILITY, durability};
use crate::server::durability::{Access, ReadRefusal};
use crate::server::pipeline::capture::TO_REPLICAS;
use crate::server::proxied::link;
use crate::server::proxied::messages::published_message;
use crate::server::{InjectedBugs, Level, ServerRow};

pub(crate) const ROWS: &[ServerRow] =
    &[DURABILITY.run(|s, session, _, argv, out| durability(&s.commits, session, argv, out))];

impl Server {
    /// For tests of the simulator's checkers.
    pub fn inject_bugs(&mut self, bugs: InjectedBugs) {
        self.commits.inject_bugs(bugs);
    }

    /// Closes the batch of this turn. Runs after its writes are in the replication stream and the AOF.
    #[inline]
    pub(super) fn end_commit_turn(&mut self, now: Now) {
        if !self.commits.is_active() && self.replication.supervision().durability.is_async() {
            return;
        }
        self.follow_durability_mode(now);
        if self.commits.is_active()
            && !self.scripting.is_busy()
            && self.commits.close_batch(&mut self.cx, &self.replication, self.persistence.aof(), now)
        {
            self.cluster.release_bus_batches(&mut self.cx, now);
        }
    }

    fn follow_durability_mode(&mut self, now: Now) {
        let changed = self.commits.follow_mode(&mut self.cx, &mut self.replication, self.scripting.is_busy());
        let Some(mode) = changed else { return };
        if mode.is_async() {
            self.cluster.release_bus_batches(&mut self.cx, now);
        }
        self.log_policy_changed();
        if self.replication.is_master() {
            self.cx.log(Level::Info, format!("durability is now {mode}"));
            // The request also tells the replicas how to acknowledge.
            self.replication.ask_for_acknowledgements_soon(now.mono);
        }
        self.update_commits(now);
    }

    /// Call it when acknowledgements, the sync set or the AOF have changed.
    pub(crate) fn update_commits(&mut self, now: Now) {
        if self.commits.is_active() {
            let transition = self.commits.advance(&self.cx, &self.replication, self.persistence.aof(), now);
            self.cluster.release_bus_batches(&mut self.cx, now);
            self.commits.apply(&mut self.cx, &mut self.replication, transition);
        }
    }

    pub(super) fn tick_commits(&mut self, now: Now) {
        if !self.commits.is_active() {
            return;
        }
        self.commits.tick(now);
        self.update_commits(now);
        if self.commits.is_refusing() {
            self.commits.abandon_replies(&self.cx);
            self.cluster.release_bus_batches(&mut self.cx, now);
        }
    }

    #[inline]
    pub(crate) fn access(&self) -> Access<'_> {
        self.commits.access(&self.cx, &self.replication)
    }

    #[cold]
    pub(crate) fn is_read_paused(&self, now: Now, session: &Session, id: CommandId, argv: &[&[u8]]) -> bool {
        let is_internal_pause = self.stream_is_held() || self.migrations.is_running();
        self.access().is_read_paused(now, is_internal_pause, session, id, argv)
    }

    #[inline]
    pub(crate) fn note_access(&mut self, session: &Session, id: CommandId, argv: &[&[u8]]) {
        if self.commits.note_access(&self.cx, &self.replication, session, id, argv) && !self.stream_is_held()
        {
            self.replication.want_acknowledgements();
        }
    }

    #[inline]
    pub(crate) fn must_wait_for_commits(
        &self,
        now: Instant,
        session: &Session,
        id: CommandId,
        argv: &[&[u8]],
    ) -> bool {
        let may_write = || self.may_write_data(session, &self.cx.table.entry(id).spec, argv);
        self.access().must_wait_for_commits(now, session, id, argv, may_write)
    }

    #[inline]
    pub(crate) fn refuse_unsafe_read(
        &self,
        now: Now,
        session: &mut Session,
        id: CommandId,
        argv: &[&[u8]],
    ) -> Option<CommandError> {
        Some(match self.access().refuse_unsafe_read(now, session, id, argv)? {
            ReadRefusal::Error(error) => error,
            ReadRefusal::Isolated => self.isolation_error(session),
        })
    }
}

/// The message history, which makes a message as durable as a write.
impl Server {
    /// Whether a pub/sub command is admitted like a write.
    pub(super) fn is_message_write(&self, session: &Session, name: &str, argv: &[&[u8]]) -> bool {
        let is_sync = self.commits.is_active();
        match published_message(name, argv) {
            Some(_) => {
                (session.is_attached && !session.link.has_unrecorded_messages)
                    || (is_sync && self.messages.has_history())
            }
            None => is_sync && self.starts_message_history(session, name),
        }
    }

    /// A cluster has no history, because its messages do not pass through one replication stream.
    pub(super) fn starts_message_history(&self, session: &Session, name: &str) -> bool {
        self.cx.hub.client_ids.has_stable_id(session.id)
            && !self.messages.has_history()
            && !self.cx.config.cluster.enabled
            && SubscriptionCommand::parse(name.as_bytes()).is_some_and(|command| command.subscribes)
    }

    #[inline]
    pub(super) fn before_session_command(
        &mut self,
        now: Now,
        session: &Session,
        id: CommandId,
        argv: &[&[u8]],
    ) {
        if !(session.is_attached
            || session.in_script
            || self.propagation.is_recording
            || self.cx.hub.pubsub.has_proxy_links()
            || self.messages.has_history())
        {
            return;
        }
        let name = self.cx.table.entry(id).spec.name;
        if let Some((channel, payload)) = published_message(name, argv) {
            self.before_publish(session, name == "spublish", channel, payload);
        } else if self.cx.hub.client_ids.has_stable_id(session.id)
            && let Some(command) = SubscriptionCommand::parse(name.as_bytes())
        {
            if self.starts_message_history(session, name) && self.may_start_message_history(now) {
                self.start_message_history(now, session.db);
            }
            self.messages.issue_ticket(&mut self.cx, session, command, &argv[1..], self.commits.is_stalled());
        }
    }

    fn may_start_message_history(&self, now: Now) -> bool {
        let is_refused = self.commits.is_active() && self.attached_write_refusal(now).is_some();
        // A suspended script may have delivered messages that are not in the stream yet.
        !is_refused && self.may_extend_stream(now) && !self.scripting.is_busy()
    }

    fn start_message_history(&mut self, now: Now, db: usize) {
        let checkpoint = self.messages.start(&mut self.cx, now.mono);
        self.commits.note_record();
        self.feed_replicas(db, &[b"PING", &StateRecord::Messages(&checkpoint).encode()]);
        self.log_messages();
    }

    /// Once the master accepts writes again, its subscribers must be able to continue on another link.
    #[cold]
    fn issue_deferred_tickets(&mut self, now: Now) {
        if self.commits.can_commit()
            && !self.replication.lacks_lease(now.mono)
            && !self.persistence.is_loading()
            && self.may_start_message_history(now)
        {
            if !self.messages.has_history() {
                self.start_message_history(now, 0);
            }
            self.messages.issue_deferred_tickets(&mut self.cx);
        }
    }

    fn before_publish(&mut self, session: &Session, is_sharded: bool, channel: &[u8], payload: &[u8]) {
        // What a replica's own clients publish stays on that replica.
        let is_kept = self.messages.has_history() && (self.replication.is_master() || session.id == 0);
        if is_kept {
            self.messages.append(&mut self.cx, is_sharded, channel, payload);
            if let Some(capture) = &mut self.propagation.capture {
                // Overrides `redis.set_repl`, or the replicas would compute other positions.
                capture.targets |= TO_REPLICAS;
            } else {
                self.log_messages();
            }
        }
        // A script that was suspended continues outside the recording.
        let is_recorded = self.propagation.is_recording
            || (self.cx.completions.has_session(session.id) && !session.link.has_unrecorded_messages);
        // A replica counts it too, so that it ranks above a restarted master that has lost the message.
        if is_recorded || (is_kept && (self.commits.is_active() || session.id == 0)) {
            self.propagation.writes += 1;
            self.commits.note_record();
        }
    }

    /// A script's messages are logged with its effects, so that a restart has both or neither.
    #[inline]
    pub(super) fn log_messages(&mut self) {
        if self.messages.is_in_use() && !self.scripting.is_busy() && !self.persistence.is_loading() {
            let (aof, is_atomic) = (self.persistence.aof_mut(), self.propagation.is_atomic());
            // Messages are accepted while the disk fails, so they could fill the AOF's queue without limit.
            let is_writable = self.cx.config.aof.enabled && aof.refuse_write().is_none();
            // The AOF takes no state records before the replication stream starts.
            let keeps_history = is_writable && self.replication.stream().is_active();
            self.messages.write_log(keeps_history, |record| {
                aof.feed_record(&self.replication, StateRecord::Messages(record), is_atomic);
            });
        }
    }

    /// Runs the `VPROXY` subcommands for pub/sub and tracking.
    pub(super) fn message_command(
        &mut self,
        now: Now,
        session: &mut Session,
        argv: &[&[u8]],
        out: &mut Writer<'_>,
    ) {
        match MessageRequest::parse(argv) {
            Err(error) => out.error(&error.to_string()),
            Ok(MessageRequest::Id { .. }) if session.is_subscribed() => {
                out.error("ERR VPROXY ID must precede SUBSCRIBE")
            }
            Ok(MessageRequest::Id { secret }) => self.cx.hub.set_stable_id(session, secret),
            Ok(_) if !session.authenticated => out.error("NOAUTH Authentication required."),
            Ok(MessageRequest::Invalidate) => {
                self.cx.hub.notify_redirect_target(session.id, MessageNotice::Flush);
                out.ok();
            }
            // Only the current master can tell that a position is lost.
            Ok(MessageRequest::Resubscribe(_))
                if !self.replication.is_master()
                    || self.replication.lacks_lease(now.mono)
                    || self.access().awaits_supervision() =>
            {
                link::refuse(session, &link::NOT_MASTER.into(), out);
            }
            Ok(MessageRequest::Resubscribe(request)) => {
                match self.messages.resubscribe(&mut self.cx, now, session, request) {
                    Ok(()) => out.ok(),
                    Err(error) => out.error(&error.to_string()),
                }
            }
        }
    }

    /// Waits for a suspended script, whose messages have positions but are not in the stream yet.
    #[inline]
    pub(super) fn end_message_turn(&mut self, now: Now) {
        if self.messages.has_deferred_tickets(&self.cx) {
            self.issue_deferred_tickets(now);
        }
        if !self.messages.is_in_use() || self.scripting.is_busy() {
            return;
        }
        let is_serving = self.replication.is_master() && !self.replication.lacks_lease(now.mono);
        let has_master = is_serving || self.replication.upstream().is_some_and(|upstream| upstream.is_up());
        self.messages.end_turn(&mut self.cx, now.mono, has_master);
        self.log_messages();
        if is_serving
            && self.may_extend_stream(now)
            && let Some(checkpoint) = self.messages.take_checkpoint(&self.cx, now.mono)
        {
            self.replication.feed_control(&[b"PING", &StateRecord::Messages(&checkpoint).encode()]);
        }
    }
}
