//! Before a supervised master shuts down, it asks its sentinels for a planned switchover and keeps serving
//! until they demote it. It exits once its clients have their replies. If a switchover becomes impossible, the
//! shutdown continues at once.

use crate::base::session::{Session, SessionId};
use crate::base::stdx::time::{Duration, Instant};
use crate::server::Level;
use crate::server::context::Context;
use crate::server::replication::Replicator;

const REQUEST: &[u8] = b">1\r\n$25\r\nvedette-switchover-wanted\r\n";
/// Delay before the first request. If a whole group is being stopped, its replicas and sentinels exit within
/// this time, so no switchover is started and then left unfinished.
const REQUEST_DELAY: Duration = Duration::from_millis(250);
/// The request is repeated, so that a newly elected leader receives it too.
const REQUEST_PERIOD: Duration = Duration::from_millis(100);
/// Maximum wait for an order from the leader. An active leader sends several per second, and this also leaves
/// time for one election.
const LEADER_SILENCE_MAX: Duration = Duration::from_secs(2);
/// Prefix of a sentinel's client name. It identifies sentinels that have not sent an order yet.
const SENTINEL_NAME_PREFIX: &str = "sentinel-";
/// Time for resumed cluster clients to get MOVED before their connections close.
const REDIRECT_TIME: Duration = Duration::from_millis(50);

/// Progress of disconnecting the clients after the demotion.
#[derive(Debug)]
enum Disconnect {
    NotScheduled,
    At(Instant),
    Started,
}

#[derive(Debug)]
pub(crate) struct SwitchoverWait {
    started: Instant,
    deadline: Instant,
    next_request: Instant,
    declined: bool,
    disconnect: Disconnect,
}

impl SwitchoverWait {
    pub(crate) fn new(now: Instant, timeout: Duration) -> Self {
        SwitchoverWait {
            started: now,
            deadline: now + timeout,
            next_request: now + REQUEST_DELAY,
            declined: false,
            disconnect: Disconnect::NotScheduled,
        }
    }

    pub(crate) fn deadline(&self) -> Instant {
        self.deadline
    }

    pub(crate) fn decline(&mut self) {
        self.declined = true;
    }

    /// Repeats the request when it is due. Returns whether the shutdown must keep waiting.
    pub(crate) fn await_switchover(
        &mut self,
        cx: &mut Context,
        replication: &Replicator,
        now: Instant,
        has_held_clients: bool,
        stays_connected: impl Fn(SessionId) -> bool,
    ) -> bool {
        if replication.upstream().is_some() {
            // Held cluster clients get MOVED only once the map names the successor.
            let is_leader_active = now.since(replication.supervision().last_order_at) <= LEADER_SILENCE_MAX;
            if has_held_clients && is_leader_active && now < self.deadline {
                return true;
            }
            if now < self.deadline
                && replication.may_have_unsent_replies(now)
                && self.await_disconnect(cx, replication, now, stays_connected)
            {
                return true;
            }
            cx.log(Level::Info, "another server is master now; shutting down");
            return false;
        }
        if let Some(reason) = self.switchover_abort_reason(cx, replication, now) {
            cx.log(Level::Warning, format!("shutting down without a completed switchover: {reason}"));
            return false;
        }
        if now >= self.next_request {
            self.next_request = now + REQUEST_PERIOD;
            replication.push_to_supervisors(cx, REQUEST);
        }
        true
    }

    /// Closes the client connections, because an exit would reset them. Returns whether any is still closing.
    fn await_disconnect(
        &mut self,
        cx: &mut Context,
        replication: &Replicator,
        now: Instant,
        stays_connected: impl Fn(SessionId) -> bool,
    ) -> bool {
        match self.disconnect {
            Disconnect::NotScheduled if cx.config.cluster.enabled => {
                self.disconnect = Disconnect::At(now + REDIRECT_TIME);
                return true;
            }
            Disconnect::At(at) if now < at => return true,
            Disconnect::NotScheduled | Disconnect::At(_) => {
                self.disconnect = Disconnect::Started;
                replication.close_client_connections(cx, now, stays_connected);
            }
            Disconnect::Started => {}
        }
        cx.hub.others().any(delays_exit)
    }

    fn switchover_abort_reason(
        &self,
        cx: &Context,
        replication: &Replicator,
        now: Instant,
    ) -> Option<&'static str> {
        let last_order = replication.supervision().last_order_at.max(self.started);
        Some(if self.declined {
            "the sentinels declined: the group is paused, or no replica could take over"
        } else if now >= self.deadline {
            "shutdown-timeout has passed"
        } else if !replication.is_supervised() {
            "this server was released from its group"
        } else if !replication.is_replica() && replication.replicas().online().next().is_none() {
            "no replica is connected"
        } else if !has_sentinel_connection(cx, replication) {
            "no sentinel is connected"
        } else if now.since(last_order) > LEADER_SILENCE_MAX {
            "the sentinel leader did not respond"
        } else {
            return None;
        })
    }
}

/// Whether the session is closing, and an exit could discard its last replies.
fn delays_exit(session: &Session) -> bool {
    // Celery keeps changing its subscriptions without reading, which looks like a pipeline that never ends.
    let is_idle_subscriber = session.last_command.ends_with("subscribe") && session.outbox.is_empty();
    // A sentinel needs no last reply, and may be in a site that is cut off.
    (session.leaves || session.outbox.closes_gracefully())
        && !is_idle_subscriber
        && !session.name.starts_with(SENTINEL_NAME_PREFIX)
}

pub(crate) fn can_ask_for_switchover(cx: &Context, replication: &Replicator) -> bool {
    !replication.is_replica()
        && replication.supervision().leader_can_switch_over
        && replication.replicas().online().next().is_some()
        && has_sentinel_connection(cx, replication)
}

fn has_sentinel_connection(cx: &Context, replication: &Replicator) -> bool {
    let supervisors = &replication.supervision().supervisors;
    cx.hub
        .others()
        .any(|session| supervisors.contains(&session.id) || session.name.starts_with(SENTINEL_NAME_PREFIX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subscriber_delays_the_exit_only_with_unsent_output() {
        let rows = [
            ("set", "", true),
            ("subscribe", "", false),
            ("unsubscribe", "", false),
            ("subscribe", "news", true),
        ];
        for (command, output, expected) in rows {
            let peer = (std::net::Ipv4Addr::LOCALHOST, 1).into();
            let mut session = Session::new(1, peer, peer, Default::default(), Instant::ZERO);
            session.last_command = command;
            session.outbox.push(bytes::Bytes::from_static(output.as_bytes()), usize::MAX);
            session.outbox.close_gracefully();
            assert_eq!(delays_exit(&session), expected, "{command} {output}");
        }
    }
}
