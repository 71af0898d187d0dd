//! This sentinel's own view of the data servers: probes, parsed INFO, and the SDOWN and ODOWN verdicts.
//! Nothing here is replicated. `Monitor` owns the state.

pub(crate) mod admission;
pub(crate) mod assessment;
pub(crate) mod clock;
pub(crate) mod configuration;
pub(crate) mod credentials;
pub(crate) mod disks;
pub(crate) mod durability;
mod fleet_claim;
pub(crate) mod frozen;
pub(crate) mod hello;
mod host_silence;
pub(crate) mod info;
pub(crate) mod instances;
pub(crate) mod known_data;
pub(crate) mod latency;
pub(crate) mod login_check;
pub(crate) mod odown;
mod overload;
pub(crate) mod peer_reports;
pub(crate) mod probe;
pub(crate) mod readiness;
pub(crate) mod reboot_grace;
pub(crate) mod request;
pub(crate) mod sdown;
pub(crate) mod servers;
pub(crate) mod shared_state;
pub(crate) mod slow_master;
pub(crate) mod timers;
pub(crate) mod wanted_durability;
pub(crate) mod write_errors;

use super::Action;
use super::ledger::{Group, Ledger};
use crate::base::model::Address;
use crate::base::model::auth::Auth;
use crate::base::model::event::{Event, EventKind};
use crate::base::resp::link::RequestId;
use crate::base::stdx::time::{Duration, Instant};
use credentials::Credentials;
use instances::{Instance, Registry};
use request::Request;
use slow_master::SlowMasters;
use std::collections::BTreeMap;
use timers::{Schedule, Timer};

/// The monitored instances, their credentials, and the timers for probes and group checks.
pub(crate) struct Monitor {
    registry: Registry,
    schedule: Schedule<Timer>,
    next_request: RequestId,
    credentials: Credentials,
    slow_masters: SlowMasters,
    read_only: bool,
}

impl Monitor {
    /// `auth` gives the credentials read from files, by group. With `read_only`, servers get only probes.
    pub(crate) fn new(auth: BTreeMap<String, Auth>, read_only: bool) -> Self {
        Monitor {
            registry: Registry::default(),
            schedule: Schedule::default(),
            next_request: 1,
            credentials: Credentials::new(auth),
            slow_masters: SlowMasters::default(),
            read_only,
        }
    }

    pub(crate) fn registry(&self) -> &Registry {
        &self.registry
    }

    pub(crate) fn credentials(&self) -> &Credentials {
        &self.credentials
    }

    /// Sends a request to an instance of `group`. Returns its number, or `None` if it could not be sent.
    pub(crate) fn send(
        &mut self,
        now: Instant,
        group: &Group,
        address: &Address,
        request: Request,
        actions: &mut Vec<Action>,
    ) -> Option<RequestId> {
        let (instance, id) = (self.registry.get_mut(address)?, self.next_request);
        probe::send(instance, address, now, request, group, &mut self.next_request, actions).then_some(id)
    }

    /// Closes the link so that it is dialled again, unless it is down or already closing.
    pub(crate) fn hang_up(&mut self, address: Address, actions: &mut Vec<Action>) {
        if let Some(instance) = self.registry.get_mut(&address).filter(|i| i.up() && !i.hanging_up) {
            instance.hanging_up = true;
            actions.push(Action::Hangup { instance: address });
        }
    }

    /// Makes the instance's next PING due now.
    pub(crate) fn ping_now(&mut self, address: &Address, now: Instant) {
        if let Some(instance) = self.registry.get_mut(address) {
            instance.next_ping = now;
        }
    }

    pub(crate) fn delay_hello(&mut self, address: &Address, until: Instant) {
        if let Some(instance) = self.registry.get_mut(address) {
            instance.next_hello = instance.next_hello.max(until);
            instance.hello_allowed_at = until;
        }
    }

    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.schedule.next()
    }

    /// Removes and returns the earliest timer that is due.
    pub(crate) fn pop_due(&mut self, now: Instant) -> Option<Timer> {
        self.schedule.pop_due(now)
    }

    /// Schedules a probe of the instance no later than `at`.
    fn wake_instance(&mut self, address: &Address, at: Instant) {
        self.schedule.sooner(&Timer::Instance(address.clone()), at);
    }

    /// Schedules a check of the group no later than `at`.
    pub(crate) fn wake_group(&mut self, group: &str, at: Instant) {
        self.schedule.sooner(&Timer::Group(group.to_owned()), at);
    }

    /// Sets the time of the group's next check, even if an earlier one was scheduled.
    pub(crate) fn schedule_group(&mut self, group: &str, at: Instant) {
        self.schedule.set(&Timer::Group(group.to_owned()), at);
    }

    /// Schedules a probe of the instance if its next PING is due.
    pub(crate) fn wake_if_ping_due(&mut self, address: &Address, now: Instant) {
        if self.registry.get(address).is_some_and(|instance| instance.up() && instance.next_ping <= now) {
            self.wake_instance(address, now);
        }
    }

    /// Makes INFO due on every instance of the group.
    pub(crate) fn poll_info(&mut self, group: &Group, now: Instant) {
        for address in group.instances() {
            if let Some(instance) = self.registry.get_mut(address) {
                instance.next_info = now;
                self.wake_instance(address, now);
            }
        }
    }

    /// Starts monitoring the group's new instances, and schedules a check of the group.
    pub(crate) fn watch_group(
        &mut self,
        now: Instant,
        ledger: &Ledger,
        name: &str,
        actions: &mut Vec<Action>,
    ) {
        self.sync_credentials(ledger, name, actions);
        let auth = self.credentials.auth_of(ledger, name);
        let Some(group) = ledger.group(name) else { return };
        for address in group.instances().chain(group.retired.watched.keys()) {
            let retired = !group.knows(address);
            // The address has passed from one group to another.
            if self.registry.get_with_retired(address).is_some_and(|known| known.group != name) {
                self.registry.remove(address);
                actions.push(Action::Unwatch { instance: address.clone() });
            }
            if self.registry.get_with_retired(address).is_none() {
                actions.push(Action::Watch { instance: address.clone(), auth: auth.clone() });
                let instance = Instance { read_only: self.read_only, retired, ..Instance::new(name, now) };
                self.registry.insert(address.clone(), instance);
                self.schedule.set(&Timer::Instance(address.clone()), now);
            }
        }
        self.wake_group(name, now);
    }

    /// Stops monitoring the instances that the group no longer has, and returns them. The caller closes their
    /// links, because it may still expect a reply on them.
    pub(crate) fn remove_departed(&mut self, ledger: &Ledger, name: &str) -> Vec<Address> {
        let group = ledger.group(name);
        let is_kept = |address: &Address, instance: &Instance| {
            group.is_some_and(|group| match instance.retired {
                true => group.retired.watched.contains_key(address),
                false => group.knows(address),
            })
        };
        let departed: Vec<Address> = self
            .registry
            .iter()
            .filter(|(address, instance)| instance.group == name && !is_kept(address, instance))
            .map(|(address, _)| address.clone())
            .collect();
        for address in &departed {
            self.registry.remove(address);
            self.schedule.remove(&Timer::Instance(address.clone()));
        }
        departed
    }

    /// Drops the timer and the cached credentials of a removed group.
    pub(crate) fn forget_group(&mut self, name: &str) {
        self.credentials.forget(name);
        self.schedule.remove(&Timer::Group(name.to_owned()));
    }

    /// Closes all links and cancels all timers.
    pub(crate) fn stop(&mut self, actions: &mut Vec<Action>) {
        let registry = std::mem::take(&mut self.registry);
        actions.extend(registry.iter().map(|(address, _)| Action::Unwatch { instance: address.clone() }));
        self.schedule = Schedule::default();
    }

    /// Discards outdated observations after this process was paused, so that the pause does not count as
    /// silence of an instance.
    pub(crate) fn on_process_pause(&mut self, now: Instant, pause: Duration, ledger: &Ledger) {
        self.slow_masters.on_process_pause(now, pause);
        let discount = self.registry.record_lateness(now, pause);
        for (address, instance) in self.registry.iter_mut() {
            if !discount.is_zero() {
                instance.presumed_at = (instance.valid_at.max(instance.presumed_at) + discount).min(now);
            }
            let half = ledger.group(&instance.group).map(|group| group.settings.down_after() / 2);
            if half.is_some_and(|half| pause > half) {
                instance.forget(now);
                self.schedule.sooner(&Timer::Instance(address.clone()), now);
            }
        }
    }

    /// Clears a pending restart report once its event is committed.
    pub(crate) fn on_event(&mut self, event: &Event) {
        let rebooted = event.instance.as_ref().filter(|_| event.kind == EventKind::Reboot);
        if let Some(instance) = rebooted.and_then(|address| self.registry.get_mut(address)) {
            instance.rebooted = false;
        }
    }
}
