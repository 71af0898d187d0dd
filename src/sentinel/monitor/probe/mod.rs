//! Schedules probes. Each instance has its own schedule, so an unresponsive one never delays the others.
//! Probing fills the registry and makes no health decisions.

mod acks;
mod links;
mod replies;
mod requests;
mod silence;
mod views;

use super::info::InstanceInfo;
use super::instances::{Instance, Link};
use super::request::Request;
use super::timers::{self, Timer};
use super::{Monitor, fleet_claim, slow_master};
use crate::base::model::Address;
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::Action;
use crate::sentinel::ledger::{Group, Ledger};
pub(crate) use replies::{configured_master_is_replica, is_committed_master};
pub(crate) use requests::can_send;
pub(super) use requests::send;

/// INFO interval while a master or its replicas have a problem, or a failover is running.
const INFO_INTERVAL_URGENT: Duration = Duration::from_millis(100);
const INFO_INTERVAL_DEGRADED: Duration = Duration::from_secs(1);
/// Retry delay for a postponed hello.
const HELLO_RETRY: Duration = Duration::from_millis(100);
/// Retry delay for a hello that was skipped because this sentinel's state may be stale.
const HELLO_RETRY_STALE: Duration = Duration::from_secs(1);
const BACKOFF_STEP: Duration = Duration::from_millis(250);
const DIAL_PACE_MIN: Duration = Duration::from_millis(50);
pub(crate) const DIAL_PACE_MAX: Duration = Duration::from_millis(500);
const DIAL_LIMIT: Duration = Duration::from_secs(1);
/// The connect timeout for a path of unknown latency.
const DIAL_LIMIT_LONG: Duration = Duration::from_secs(3);
/// Round trips allowed for a connection: one for TCP, two for TLS 1.2, one each for AUTH and CLIENT SETNAME,
/// and one spare.
const DIAL_ROUND_TRIPS: u32 = 6;
/// Every nth consecutive connection attempt uses the long timeout, because the path may have become slower.
const LONG_DIAL_EVERY: u32 = 8;
/// The kernel repeats a connection request only after 1 s, so an attempt that must not be late is replaced sooner.
const UNFENCED_DIAL_LIMIT: Duration = Duration::from_millis(100);
/// Longer than `min-replicas-max-lag` lets a master that is cut off take writes after down-after.
const UNFENCED_DIAL_FOR: Duration = Duration::from_secs(6);

/// The PING interval: min(ping-period, down-after / 5), or slightly longer for a healthy group. Silence is
/// measured from the request (`Instance::silence`), so a hang is detected at most one interval after down-after.
fn ping_pace(down_after: Duration, period: Duration, healthy: bool) -> Duration {
    let pace = if healthy { down_after / 4 } else { down_after / 5 };
    pace.min(period).max(Duration::from_millis(10))
}

/// The PING interval of a healthy master.
pub(crate) fn healthy_ping_interval(group: &Group, period: Duration) -> Duration {
    ping_pace(group.settings.down_after(), period, true)
}

/// A connection without a reply for this long is closed and redialled, because the peer may have vanished
/// without closing it.
fn reply_timeout(down_after: Duration, instance: &Instance) -> Duration {
    (down_after / 2).clamp(Duration::from_millis(100), Duration::from_secs(5)).max(instance.round_trip() * 3)
}

/// Whether this may be a stock master that is being replaced, and still acknowledges writes. Its clients reach it as
/// soon as the network is repaired, and what they write before its demotion is lost.
fn may_be_unfenced(group: &Group, instance: &Instance, now: Instant) -> bool {
    let down_after = group.settings.down_after();
    !group.bundled
        && instance.last_known_info.as_ref().is_some_and(InstanceInfo::is_master)
        && (down_after..down_after + UNFENCED_DIAL_FOR).contains(&instance.silence(now))
}

fn dial_timeout(group: &Group, instance: &Instance, now: Instant) -> Duration {
    if may_be_unfenced(group, instance, now) {
        return UNFENCED_DIAL_LIMIT.max(instance.round_trip() * DIAL_ROUND_TRIPS);
    }
    let down_after = group.settings.down_after();
    let usual =
        reply_timeout(down_after, instance).min(DIAL_LIMIT).max(instance.round_trip() * DIAL_ROUND_TRIPS);
    let retries_long = instance.dial_failures % LONG_DIAL_EVERY == LONG_DIAL_EVERY - 1;
    if instance.latency.is_measured() && !retries_long { usual } else { usual.max(DIAL_LIMIT_LONG) }
}

/// The result of a group's last check, which sets the probe intervals of its instances.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Urgency {
    pub urgent: bool,
    pub degraded: bool,
    pub is_follower: bool,
}

impl Urgency {
    /// For a group without runtime state.
    pub(crate) const UNKNOWN: Urgency = Urgency { urgent: false, degraded: true, is_follower: false };
}

/// The identity of this sentinel in a hello message.
pub(crate) struct HelloSender<'a> {
    pub address: &'a Address,
    pub run_id: &'a str,
}

impl HelloSender<'_> {
    fn message(&self, group: &Group) -> String {
        format!(
            "{},{},{},{},{},{},{},{}",
            self.address.host,
            self.address.port,
            self.run_id,
            group.last_epoch,
            group.name,
            group.master.host,
            group.master.port,
            group.epoch
        )
    }
}

impl Monitor {
    /// Sends the probes that are due for one instance, and schedules the next. `urgency_of` takes a group name.
    /// `hello_sender` returns `None` while this sentinel's state may be stale.
    pub(crate) fn probe_instance<'a>(
        &mut self,
        now: Instant,
        address: &Address,
        ledger: &Ledger,
        urgency_of: impl FnOnce(&str) -> Urgency,
        hello_sender: impl Fn() -> Option<HelloSender<'a>>,
        actions: &mut Vec<Action>,
    ) {
        let Some(instance) = self.registry.get_with_retired(address) else { return };
        let Some(group) = ledger.group(&instance.group) else { return };
        let down_after = group.settings.down_after();
        let fleet = &ledger.fleet;
        let Urgency { urgent, degraded, is_follower } = urgency_of(&instance.group);
        // A failover may pause writes on the master or on a replica, and PUBLISH would hold up the link until then.
        let failing_over = group.failing_over();
        // A stock master stays paused after the switch, and CLIENT UNPAUSE would wait behind a PUBLISH.
        let may_be_paused = !group.bundled
            && group
                .failover
                .as_ref()
                .is_some_and(|open| open.cause.planned() && open.old_master == *address);
        let healthy = !urgent && !degraded;
        // Only the leader acts on the state of a replica, so the others save most of those probes.
        let rarely = healthy && is_follower && group.master != *address;
        let period = fleet.ping_period();
        let ping_pace = if rarely { down_after.min(period) } else { ping_pace(down_after, period, healthy) };
        let host_timeout = group.settings.host_timeout().filter(|_| group.master == *address);
        // Only a request can go unacknowledged, so the wait for the next PING adds to the outage.
        let ping_pace = host_timeout.map_or(ping_pace, |limit| ping_pace.min(limit / 4));
        let overload = self.registry.overload();
        let grace = overload.backoff(now) * 2;
        let pace_min = if failing_over { Duration::ZERO } else { overload.interval_min(now, down_after) };
        // In steps, because aligned deadlines need a stable interval.
        let pace_min = BACKOFF_STEP * (pace_min.as_millis() / BACKOFF_STEP.as_millis()) as u32;
        let (rarely, ping_pace) = (rarely || pace_min > ping_pace, ping_pace.max(pace_min));
        let instances = self.registry.len();
        let soon = |pace| timers::aligned_deadline(now, pace, address, instances);
        // Probes due soon are sent with those due now: one write here, one wakeup on the server.
        let slack = if instance.next_ping <= now { ping_pace / 2 } else { Duration::ZERO };
        // No hello is published on a server until INFO has shown which group it belongs to.
        let hello_due = instance.possibly_foreign_info().is_some()
            && instance.next_hello <= now + slack
            && instance.hello_allowed_at <= now + slack
            && !failing_over
            && !may_be_paused
            && !instance.retired;
        // Redis Sentinel trusts the highest epoch it hears, so a hello from a stale sentinel could point it
        // at an old master.
        let hello = hello_due.then(&hello_sender).flatten().map(|sender| sender.message(group));
        let next_request = &mut self.next_request;
        let Some(instance) = self.registry.get_mut(address) else { return };
        if std::mem::replace(&mut instance.is_probed_rarely, rarely) && !rarely {
            instance.next_ping = now;
        }
        let last_probe =
            instance.last_probe_window(group, address).map(|window| window.start).filter(|at| *at > now);
        let next = match instance.link {
            Link::Down if instance.next_dial <= now => {
                let limit = dial_timeout(group, instance, now);
                // A connection request that was lost during a stall would not be repeated in time.
                let limit =
                    last_probe.map_or(limit, |at| limit.min(at.since(now) + Duration::from_millis(1)));
                let limit = limit + grace;
                instance.link = Link::Dialing { until: now + limit };
                let timeout_ms = limit.as_millis() as u64;
                actions.push(Action::Dial { instance: address.clone(), timeout_ms });
                now + limit * 2
            }
            Link::Down => instance.next_dial,
            // The shell enforces the dial timeout. Retry anyway in case its report is lost.
            Link::Dialing { until } if until + DIAL_LIMIT <= now => {
                instance.link = Link::Down;
                instance.next_dial = now + DIAL_PACE_MIN;
                instance.next_dial
            }
            Link::Dialing { until } => until + DIAL_LIMIT,
            Link::Up => {
                if let Some(payload) = hello {
                    instance.next_hello = soon(fleet.publish_period().max(pace_min * 2));
                    if instance.audience.heard {
                        send(instance, address, now, Request::CountListeners, group, next_request, actions);
                    }
                    send(instance, address, now, Request::Hello { payload }, group, next_request, actions);
                } else if hello_due {
                    instance.next_hello = now + HELLO_RETRY_STALE;
                }
                if instance.next_info <= now + slack {
                    // Each reply that is lost holds up the commands of the switchover behind it.
                    let is_handing_over =
                        group.master == *address && group.slow_switchover().is_some() && failing_over;
                    let pace = match (urgent && !is_handing_over, degraded) {
                        (true, _) => INFO_INTERVAL_URGENT,
                        (false, true) => INFO_INTERVAL_DEGRADED,
                        (false, false) => Duration::MAX,
                    };
                    let info_pace_min = if healthy { pace_min * 2 } else { pace_min };
                    instance.next_info = soon(pace.min(fleet.info_period()).max(info_pace_min));
                    if !instance.awaits(|request| *request == Request::Info) {
                        // Sentinels without a majority cannot supervise, so they must not keep another fleet out.
                        if let Some(claim) =
                            hello_sender().and_then(|_| fleet_claim::renewal(instance, ledger, now))
                        {
                            send(instance, address, now, claim, group, next_request, actions);
                        }
                        send(instance, address, now, Request::Info, group, next_request, actions);
                    }
                }
                if instance.next_ping <= now {
                    let shifts = group.master == *address && instance.served;
                    let offset =
                        if shifts { slow_master::ping_offset(now, ping_pace) } else { Duration::ZERO };
                    let regular = soon(ping_pace) + offset;
                    instance.next_ping = last_probe.map_or(regular, |at| at.min(regular));
                    if !instance.awaits(|request| *request == Request::Ping) {
                        instance.discount_idle_time(now);
                        send(instance, address, now, Request::Ping, group, next_request, actions);
                    }
                }
                let limit = reply_timeout(down_after, instance) + grace;
                let next = check_reply_timeout(instance, address, now, limit, pace_min, actions);
                let ack_check =
                    host_timeout.and_then(|limit| acks::check(instance, address, now, limit, actions));
                ack_check.map_or(next, |at| at.min(next))
            }
        };
        let next = next.max(now + Duration::from_millis(1));
        self.schedule.set(&Timer::Instance(address.clone()), next);
    }
}

/// Closes the link if its oldest request has had no reply for `limit`. Returns when to probe again.
fn check_reply_timeout(
    instance: &mut Instance,
    address: &Address,
    now: Instant,
    limit: Duration,
    pace_min: Duration,
    actions: &mut Vec<Action>,
) -> Instant {
    let oldest = instance.asked.front().map(|asked| asked.at + limit);
    match oldest {
        Some(at) if at <= now && !instance.hanging_up => {
            instance.hanging_up = true;
            instance.probe.timeouts += 1;
            actions.push(Action::Hangup { instance: address.clone() });
            now + limit
        }
        // Already hung up, but the shell has not reported the link down yet.
        Some(at) if at <= now => now + limit,
        oldest => {
            [instance.next_info, instance.next_ping, instance.next_hello.max(now + HELLO_RETRY.max(pace_min))]
                .into_iter()
                .chain(oldest)
                .min()
                .unwrap_or(now + limit)
        }
    }
}
