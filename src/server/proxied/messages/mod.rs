//! Keeps a group's recent pub/sub messages, so that a subscriber behind the transparent proxy can continue on another
//! link or server. See `docs/internals/proxy-and-archive.md#subscriptions-and-client-tracking`.
//!
//! The history holds exactly the messages of the replication stream, in its order, so every server computes the
//! same positions. It exists only while the master has, or recently had, such a subscriber.
//!
//! [`history`] stores the messages, [`log`] keeps them in the AOF, and [`subscribers`] issues tickets and restores
//! subscriptions.

mod history;
mod log;
mod subscribers;

use crate::base::resp::proxy_messages::MessageNotice;
use crate::base::session::Class;
use crate::base::stdx::time::{Duration, Instant};
use crate::server::common::SENTINEL_HELLO_CHANNEL;
use crate::server::context::Context;
use history::{Checkpoint, History};

/// How long the history outlasts the last subscriber on a master, and the last checkpoint on a replica.
const RETENTION: Duration = Duration::from_secs(120);
const CHECKPOINT_PERIOD: Duration = Duration::from_secs(10);
/// Subscribers of quiet channels get the current position this often, so that theirs stays within the history.
const PROGRESS_PERIOD: Duration = Duration::from_secs(1);
const PROGRESS_BYTES: usize = history::BYTES_MAX / 8;

#[derive(Default)]
pub(crate) struct Messages {
    history: Option<History>,
    /// The end of the history that the AOF has.
    logged: Option<Checkpoint>,
    needed_at: Instant,
    /// `None` if the next checkpoint is due at once.
    checkpoint_at: Option<Instant>,
    progress_at: Instant,
    bytes_since_progress: usize,
    /// A subscriber of a group may still lack its ticket.
    has_deferred_tickets: bool,
}

impl Messages {
    #[inline]
    pub(crate) fn has_history(&self) -> bool {
        self.history.is_some()
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.history.as_ref().map_or(0, History::memory_bytes)
    }

    /// Starts a history on a master. Returns the record that starts it on the replicas.
    pub(crate) fn start(&mut self, cx: &mut Context, now: Instant) -> Vec<u8> {
        let mut key = [0; 16];
        if !cx.hub.settings.port.entropy.is_some_and(|fill| fill(&mut key)) {
            cx.rng.fill(&mut key);
        }
        let checkpoint = Checkpoint::first(u128::from_be_bytes(key));
        self.history = Some(History::new(checkpoint));
        (self.needed_at, self.checkpoint_at) = (now, Some(now));
        checkpoint.encode()
    }

    /// Call it directly before a message of the replication stream is delivered.
    pub(crate) fn append(&mut self, cx: &mut Context, is_sharded: bool, channel: &[u8], payload: &[u8]) {
        let Some(history) = &mut self.history else { return };
        self.bytes_since_progress += history.append(is_sharded, channel, payload);
        if cx.hub.pubsub.has_proxy_links() {
            cx.hub
                .pubsub
                .set_next_notice(MessageNotice::Message(history.end().to_string().as_bytes()).to_vec());
        }
    }

    /// Any other record ends the history.
    pub(crate) fn apply_checkpoint(&mut self, cx: &mut Context, now: Instant, record: &[u8]) {
        let Some(checkpoint) = Checkpoint::parse(record) else { return self.reset(cx) };
        if !cx.config.cluster.enabled && self.history.as_ref().map(History::checkpoint) != Some(checkpoint) {
            self.reset(cx);
            self.history = Some(History::new(checkpoint));
        }
        self.needed_at = now;
    }

    /// Drops the history after a gap in the stream. Its subscribers must continue on another server.
    pub(crate) fn reset(&mut self, cx: &mut Context) {
        if self.history.take().is_some() {
            cx.hub.pubsub.close_proxy_links();
        }
    }

    /// For a replica that starts to read the stream.
    pub(crate) fn repeat_checkpoint(&mut self) {
        self.checkpoint_at = None;
    }

    /// The checkpoint that a master must now append to its stream, if one is due.
    pub(crate) fn take_checkpoint(&mut self, cx: &Context, now: Instant) -> Option<Vec<u8>> {
        if self.checkpoint_at.is_some_and(|at| now.since(at) < CHECKPOINT_PERIOD) {
            return None;
        }
        self.checkpoint_at = Some(now);
        // A new replica can only serve positions from here on.
        self.send_progress(cx, now);
        Some(self.history.as_ref()?.checkpoint().encode())
    }

    /// `has_master` is false during a failover, when subscribers cannot come back yet.
    pub(crate) fn end_turn(&mut self, cx: &mut Context, now: Instant, has_master: bool) {
        if cx.hub.pubsub.has_proxy_links() || !has_master {
            self.needed_at = now;
        }
        if now.since(self.needed_at) > RETENTION {
            self.reset(cx);
        } else if self.bytes_since_progress >= PROGRESS_BYTES
            || now.since(self.progress_at) >= PROGRESS_PERIOD
        {
            self.send_progress(cx, now);
        }
    }

    fn send_progress(&mut self, cx: &Context, now: Instant) {
        self.progress_at = now;
        if std::mem::take(&mut self.bytes_since_progress) > 0
            && let Some(history) = &self.history
        {
            let notice = MessageNotice::Progress(history.end().to_string().as_bytes()).to_vec();
            cx.hub.pubsub.notify_proxy_links(&notice.into(), cx.hub.settings.output_bytes_max(Class::PubSub));
        }
    }
}

/// The channel and payload of a `PUBLISH` or `SPUBLISH`. Sentinels' hello messages do not count: they must never wait,
/// because their connection also carries the lease.
pub(crate) fn published_message<'a>(name: &str, argv: &[&'a [u8]]) -> Option<(&'a [u8], &'a [u8])> {
    let ("publish" | "spublish", &[_, channel, payload]) = (name, argv) else { return None };
    (channel != SENTINEL_HELLO_CHANNEL).then_some((channel, payload))
}
