//! Before a supervised master shuts down, it asks its sentinels for a planned switchover and keeps serving
//! until they demote it. It exits once its clients have their replies. If a switchover becomes impossible, the
//! shutdown continues at once.

use crate::server::{Level, Server};
use crate::session::outbox::GRACEFUL_CLOSE_MAX;
use crate::stdx::time::{Duration, Instant};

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
}

impl Server {
    pub(crate) fn can_ask_for_switchover(&self) -> bool {
        let replication = &self.replication;
        !replication.is_replica()
            && replication.supervision.leader_can_switch_over
            && !self.scripting.is_busy()
            && replication.replicas.online().next().is_some()
            && self.has_sentinel_connection()
    }

    fn has_sentinel_connection(&self) -> bool {
        let supervisors = &self.replication.supervision.supervisors;
        self.cx.hub.others().any(|session| {
            supervisors.contains(&session.id) || session.name.starts_with(SENTINEL_NAME_PREFIX)
        })
    }

    /// Repeats the request when it is due. Returns whether the shutdown must keep waiting.
    pub(crate) fn await_switchover(&mut self, now: Instant, wait: &mut SwitchoverWait) -> bool {
        if self.replication.upstream().is_some() {
            // Held cluster clients get MOVED only once the map names the successor.
            let is_leader_active =
                now.since(self.replication.supervision.last_order_at) <= LEADER_SILENCE_MAX;
            if self.cluster.holds.has_waiting_clients() && is_leader_active && now < wait.deadline {
                return true;
            }
            if now < wait.deadline && self.may_have_unsent_replies(now) && self.await_disconnect(now, wait) {
                return true;
            }
            self.cx.log(Level::Info, "another server is master now; shutting down");
            return false;
        }
        if let Some(reason) = self.switchover_abort_reason(now, wait) {
            self.cx.log(Level::Warning, format!("shutting down without a completed switchover: {reason}"));
            return false;
        }
        if now >= wait.next_request {
            wait.next_request = now + REQUEST_PERIOD;
            self.push_to_supervisors(REQUEST);
        }
        true
    }

    /// Whether clients may still be receiving replies from before a planned switchover.
    pub(crate) fn may_have_unsent_replies(&self, now: Instant) -> bool {
        self.replication.upstream().is_some()
            && self.replication.switched_over_at.is_some_and(|at| now.since(at) < GRACEFUL_CLOSE_MAX)
    }

    /// Closes the client connections, because an exit would reset them. Returns whether any is still closing.
    fn await_disconnect(&mut self, now: Instant, wait: &mut SwitchoverWait) -> bool {
        match wait.disconnect {
            Disconnect::NotScheduled if self.cx.config.cluster.enabled => {
                wait.disconnect = Disconnect::At(now + REDIRECT_TIME);
                return true;
            }
            Disconnect::At(at) if now < at => return true,
            Disconnect::NotScheduled | Disconnect::At(_) => {
                wait.disconnect = Disconnect::Started;
                self.close_client_connections(now);
            }
            Disconnect::Started => {}
        }
        self.cx.hub.others().any(|session| session.outbox.closes_gracefully())
    }

    fn switchover_abort_reason(&self, now: Instant, wait: &SwitchoverWait) -> Option<&'static str> {
        let replication = &self.replication;
        let last_order = replication.supervision.last_order_at.max(wait.started);
        Some(if wait.declined {
            "the sentinels declined: the group is paused, or no replica could take over"
        } else if now >= wait.deadline {
            "shutdown-timeout has passed"
        } else if !self.is_supervised() {
            "this server was released from its group"
        } else if !replication.is_replica() && replication.replicas.online().next().is_none() {
            "no replica is connected"
        } else if !self.has_sentinel_connection() {
            "no sentinel is connected"
        } else if now.since(last_order) > LEADER_SILENCE_MAX {
            "the sentinel leader did not respond"
        } else {
            return None;
        })
    }
}
