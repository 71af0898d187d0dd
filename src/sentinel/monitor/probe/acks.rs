//! Asks the kernel whether a master's host acknowledges a request that has no reply yet.

use crate::base::model::Address;
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::Action;
use crate::sentinel::ledger::Ledger;
use crate::sentinel::monitor::Monitor;
use crate::sentinel::monitor::instances::Instance;

/// One for the TCP handshake, and two because the estimate is the path's best case.
const CONNECT_ROUND_TRIPS: u32 = 3;

/// Requests the check that is due, and returns when the next one is. The first check of a request needs no timer,
/// because it is due before the next PING.
pub(super) fn check(
    instance: &mut Instance,
    address: &Address,
    now: Instant,
    limit: Duration,
    actions: &mut Vec<Action>,
) -> Option<Instant> {
    let asked_at =
        instance.asked.front().map(|asked| asked.at).filter(|at| *at < now && !instance.hanging_up)?;
    if instance.host_silence.next_check(asked_at, limit) <= now {
        instance.host_silence.begin_check(now);
        actions.push(Action::CheckAcks { instance: address.clone() });
    }
    Some(instance.host_silence.next_check(asked_at, limit))
}

impl Monitor {
    pub(crate) fn acks_checked(
        &mut self,
        now: Instant,
        address: &Address,
        unacknowledged: Option<Duration>,
        ledger: &Ledger,
        actions: &mut Vec<Action>,
    ) {
        let Some(instance) = self.registry.get_mut(address) else { return };
        let limit = ledger.group(&instance.group).and_then(|group| group.settings.host_timeout());
        let Some((age, limit)) = unacknowledged.zip(limit) else { return instance.host_silence.end() };
        if !instance.up() || instance.hanging_up {
            return;
        }
        let dial_time = instance.round_trip() * CONNECT_ROUND_TRIPS;
        let requests = instance.asked.iter().map(|asked| asked.at);
        if instance.host_silence.record(now, now.earlier_by(age), requests, limit, dial_time) {
            instance.hanging_up = true;
            instance.probe.timeouts += 1;
            actions.push(Action::Hangup { instance: address.clone() });
        }
        if instance.host_silence.is_suspect(limit) {
            let group = instance.group.clone();
            self.wake_group(&group, now);
        }
    }
}
