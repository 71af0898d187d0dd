//! Handles instance links going up or down: what a failure proves about the server, and when to redial.
//!
//! Invariant: a link that this sentinel closed itself proves nothing.

use super::{DIAL_PACE_MAX, DIAL_PACE_MIN, healthy_ping_interval, may_be_unfenced};
use crate::base::model::Address;
use crate::base::resp::link::LinkError;
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::ledger::Ledger;
use crate::sentinel::monitor::Monitor;
use crate::sentinel::monitor::instances::{Link, PingError};

/// A link that ends sooner, or before any reply, counts as a failed connection attempt.
const ESTABLISHED_AFTER: Duration = Duration::from_millis(200);

impl Monitor {
    pub(crate) fn dial_now(&mut self, address: &Address, now: Instant) {
        if let Some(instance) = self.registry.get_mut(address).filter(|it| matches!(it.link, Link::Down)) {
            instance.next_dial = now;
            self.wake_instance(address, now);
        }
    }

    pub(crate) fn link_up(&mut self, now: Instant, address: &Address) {
        let Some(instance) = self.registry.get_mut(address) else { return };
        instance.link = Link::Up;
        instance.is_port_closed = false;
        instance.link_since = now;
        instance.generation += 1;
        instance.probe.connects += 1;
        instance.refused_since = None;
        instance.host_silence.end();
        instance.hanging_up = false;
        instance.asked.clear();
        instance.next_info = now;
        instance.next_ping = now;
        instance.next_hello = now;
        instance.served = false;
        instance.login_refused = false;
        instance.rejection = None;
        instance.checks.connection_fault = None;
        let group = instance.group.clone();
        self.wake_instance(address, now);
        self.wake_group(&group, now);
    }

    pub(crate) fn link_down(&mut self, now: Instant, address: &Address, why: LinkError, ledger: &Ledger) {
        let Some(instance) = self.registry.get_mut(address) else { return };
        let answered = instance.answered_at.is_some_and(|at| at >= instance.link_since);
        let established = instance.up() && answered && now.since(instance.link_since) >= ESTABLISHED_AFTER;
        let ours = std::mem::replace(&mut instance.hanging_up, false);
        let was_closed = !instance.up() && matches!(why, LinkError::Reset | LinkError::Malformed);
        instance.closed_connections =
            if was_closed { instance.closed_connections.saturating_add(1) } else { 0 };
        instance.write_errors.link_down(instance.asked.front().filter(|_| ours).map(|asked| &asked.request));
        instance.discount_idle_time(now);
        instance.link = Link::Down;
        instance.is_port_closed = why == LinkError::Refused;
        instance.login_refused = why == LinkError::AuthRefused;
        instance.rejection = match why {
            LinkError::Rejected(rejection) => Some(rejection),
            _ => None,
        };
        instance.probe.failures += 1;
        instance.link_since = now;
        instance.asked.clear();
        let is_timeout = ours || matches!(why, LinkError::Timeout | LinkError::Unreachable);
        if is_timeout {
            instance.host_silence.link_timed_out();
        } else {
            instance.host_silence.end();
        }
        match why {
            LinkError::Refused => {
                instance.refused_since.get_or_insert(now);
            }
            LinkError::Reset if !ours => {
                instance.refused_since.get_or_insert(now);
            }
            LinkError::AuthRefused | LinkError::Tls(_) | LinkError::Rejected(_) => {
                // The server is alive and the problem is authentication, TLS or admission. A promotion would
                // not fix that.
                instance.complaint = Some(match why {
                    LinkError::Tls(fault) => PingError::Tls(fault),
                    LinkError::Rejected(rejection) => PingError::Rejected(rejection),
                    _ => PingError::AuthRefused,
                });
                instance.valid_at = now;
                instance.answered_at = Some(now);
                instance.refused_since = None;
            }
            // The immediate redial will give better evidence.
            LinkError::Reset | LinkError::Timeout | LinkError::Unreachable | LinkError::Malformed => {}
        }
        let pause = if established {
            instance.dial_failures = 0;
            Duration::ZERO
        } else if instance.retired {
            DIAL_PACE_MAX
        } else if why == LinkError::Timeout
            && ledger.group(&instance.group).is_some_and(|group| may_be_unfenced(group, instance, now))
        {
            Duration::ZERO
        } else if let (LinkError::Rejected(_), Some(group)) = (why, ledger.group(&instance.group)) {
            // Each rejection is a sign of life, so it takes the place of a PING.
            healthy_ping_interval(group, ledger.fleet.ping_period())
        } else {
            let growth = DIAL_PACE_MIN * 2u32.saturating_pow(instance.dial_failures.min(8) / 4);
            instance.dial_failures = instance.dial_failures.saturating_add(1);
            growth.min(DIAL_PACE_MAX)
        };
        instance.next_dial = now + pause;
        if let Some(window) =
            ledger.group(&instance.group).and_then(|group| instance.last_probe_window(group, address))
            && (now < window.start || (now < window.end && matches!(why, LinkError::Timeout)))
        {
            instance.next_dial = instance.next_dial.min(window.start.max(now));
        }
        let (at, group) = (instance.next_dial, instance.group.clone());
        self.wake_instance(address, at);
        self.wake_group(&group, now);
    }
}
