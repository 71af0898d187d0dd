//! Maintenance notifications, for a client that has sent CLIENT MAINT_NOTIFICATIONS.
//!
//! `FAILING_OVER` says that the next reply is late, whatever the cause, and `FAILED_OVER` directly precedes that reply.
//! The two alternate, because node-redis and go-redis count them.
//!
//! Every push is followed by a reply or the close. A connection pool takes an idle connection with an unread push
//! for open, even after the proxy has closed it.

use super::{CLEANUP_DELAY, Client};
use crate::base::resp::Protocol;
use crate::base::session::maintenance::{Mode, Notification};
use crate::base::stdx::time::{Duration, Instant};
use crate::proxy::commands::{Class, blocking};
use crate::proxy::framing::with_argv;
use crate::proxy::link::Link;
use crate::proxy::replies::Sequence;

/// A reply is late after this time, even if no failure is known. The cleanup timer runs that long after each request,
/// so a request that is answered in time needs no timer of its own.
const SILENCE_MAX: Duration = CLEANUP_DELAY;
/// redis-py and node-redis replace their timeout with the relaxed one, 10 s by default, even if theirs is longer. Each
/// `FAILING_OVER` restarts it.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(7);

#[derive(Default)]
pub(super) struct Notifications {
    last_number: u64,
    pause: Option<Pause>,
    deadline: Option<Instant>,
    /// When the process ends at the latest. Set once it accepts no more connections.
    exit_at: Option<Instant>,
    has_sent_moving: bool,
}

/// The wait for one late reply.
#[derive(Clone, Copy)]
struct Pause {
    reply: Sequence,
    /// From then on the client's own timeout applies, so that it can give up on a request that never ends.
    ends_at: Instant,
    renews_at: Instant,
}

impl Notifications {
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.deadline
    }

    pub(super) fn on_port_closed(&mut self, exit_at: Instant) {
        self.exit_at = Some(exit_at);
    }

    fn encode(&mut self, notification: Notification) -> Vec<u8> {
        self.last_number += 1;
        notification.encode(self.last_number)
    }
}

impl Client {
    /// Sends the notifications that are due.
    #[cold]
    pub(super) fn notify(&mut self) {
        let (mode, replies) = (self.dispatcher.notification_mode(), &self.cx.replies);
        let is_waiting = !replies.is_empty() && !replies.is_streaming();
        self.notifications.deadline = None;
        if is_waiting && mode != Mode::Off && self.cx.state.protocol() == Protocol::Resp3 {
            self.notifications.deadline = self.announce_pause();
            if self.is_moving_due() && self.may_move() {
                self.notifications.has_sent_moving = true;
                self.cx.replies.push_ahead(&self.notifications.encode(Notification::Moving));
            }
        }
        // A stopping proxy must see each request, because any of them may be the client's last.
        self.cx.may_need_notification =
            self.notifications.exit_at.is_some() && !self.notifications.has_sent_moving;
    }

    /// Starts, renews or ends a pause. Returns when to do that again.
    fn announce_pause(&mut self) -> Option<Instant> {
        let (now, reply) = (self.cx.now, self.cx.replies.next_sequence());
        let mut pause = match self.notifications.pause.filter(|pause| pause.reply == reply) {
            Some(pause) if self.cx.replies.has_prefix() => pause,
            Some(_) => return None,
            // It needs no longer timeout. FAILED_OVER would make redis-py return to the one with which its pool was created,
            // and a worker that has raised it since, as RQ does, would then time out in every wait for a job.
            None if self.dispatcher.has_long_timeout() => return None,
            // The delay is the client's own. When it has read its replies, the cleanup timer runs again.
            None if self.cx.replies.output().len() > 0 => return None,
            None => match self.late_at()? {
                late_at if now < late_at => return Some(late_at),
                _ => Pause { reply, ends_at: now + self.cx.wait(), renews_at: now },
            },
        };
        // node-redis keeps its relaxed timeout on the next connection too, unless it gets FAILED_OVER.
        pause.ends_at = self.notifications.exit_at.map_or(pause.ends_at, |at| at.min(pause.ends_at));
        if now >= pause.ends_at {
            self.cx.replies.write_prefix();
        } else if now >= pause.renews_at {
            self.cx.replies.write_prefix();
            let ttl_s = pause.ends_at.since(now).as_micros().div_ceil(1_000_000) as u64;
            self.cx.replies.push_ahead(&self.notifications.encode(Notification::FailingOver { ttl_s }));
            self.cx.replies.set_prefix(self.notifications.encode(Notification::FailedOver));
            pause.renews_at = now + RENEWAL_INTERVAL;
        }
        self.notifications.pause = Some(pause);
        self.cx.replies.has_prefix().then(|| pause.renews_at.min(pause.ends_at))
    }

    /// When the client's wait stops being normal.
    fn late_at(&self) -> Option<Instant> {
        let of_link = |link: &Link| {
            let request = link.oldest_request()?;
            // The client's own timeout allows for the command's, and a relaxed one may be shorter.
            let allowed = match request.may_block() {
                true => with_argv(&request.bytes, blocking::timeout)?,
                false => Duration::ZERO,
            };
            let silence = if link.is_interrupted() && allowed.is_zero() { allowed } else { SILENCE_MAX };
            Some(request.received_at + allowed + silence)
        };
        let of_subscription = self.cx.push_request.map(|_| self.cx.pushes_wait_from + SILENCE_MAX);
        self.links.iter().filter_map(of_link).chain(of_subscription).min()
    }

    /// The proxy cannot know its address behind NAT, a load balancer or a TLS name, and node-redis would keep a wrong
    /// one for good. So only a client that needs no address gets MOVING: any other node-redis client exits on it.
    fn is_moving_due(&self) -> bool {
        self.notifications.exit_at.is_some()
            && !self.notifications.has_sent_moving
            && self.dispatcher.notification_mode() == Mode::WithoutAddress
    }

    /// Libraries change the connection without telling the application, which could lose its WATCH or subscriptions.
    /// In a pause, redis-py would also return to its own timeout.
    fn may_move(&self) -> bool {
        let mut requests = self.links.iter().flat_map(Link::requests);
        let has_state = self.dispatcher.transaction().is_in_progress()
            || self.cx.pushes.is_used()
            || self.cx.push_request.is_some()
            || self.links.iter().any(Link::is_monitor);
        !has_state
            && !self.cx.replies.has_prefix()
            && requests
                .all(|it| matches!(it.command.class, Class::Read | Class::Write | Class::Multi | Class::Exec))
    }
}
