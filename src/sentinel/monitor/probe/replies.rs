//! Records replies in the registry: PING for liveness, INFO for replication state.
//!
//! Routine replies do not wake the group. It is checked only when a reply shows a change, or on every reply
//! during a failover.

use crate::base::model::cluster::MapVersion;
use crate::base::model::commit_stats::CommitStats;
use crate::base::model::info::Info;
use crate::base::model::server_stats::{PersistenceStats, ServerStats};
use crate::base::model::{Address, GroupId};
use crate::base::resp::link::RequestId;
use crate::base::resp::{RedisError, Reply};
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::Action;
use crate::sentinel::ledger::{Group, Ledger};
use crate::sentinel::monitor::clock::ClockReading;
use crate::sentinel::monitor::hello::{on_hello_reply, on_numsub_reply};
use crate::sentinel::monitor::info::{InstanceInfo, Role};
use crate::sentinel::monitor::instances::{Instance, PendingRequest, PingError};
use crate::sentinel::monitor::request::Request;
use crate::sentinel::monitor::{Monitor, disks, reboot_grace};
use std::sync::Arc;

/// Far above the INFO size of a server with fewer than 1000 replicas.
const INFO_BYTES_KEPT: usize = 32 * 1024;
/// Limits the rate of hellos while INFO is requested often.
const PAUSE_CHECK_DELAY: Duration = Duration::from_millis(500);

impl Monitor {
    /// Matches a reply to its request. Returns the instance's group and the request.
    pub(crate) fn complete_request(
        &mut self,
        now: Instant,
        address: &Address,
        id: RequestId,
    ) -> Option<(String, PendingRequest)> {
        let instance = self.registry.get_mut(address)?;
        let at = instance.asked.iter().position(|asked| asked.id == id)?;
        // Replies arrive in order, so a skipped request will never be answered.
        let asked = instance.asked.drain(..=at).next_back()?;
        instance.answered_at = Some(now);
        instance.host_silence.end();
        instance.latency.record(now, now.since(asked.at));
        Some((instance.group.clone(), asked))
    }

    /// Updates a server's report after it has accepted a slot map, which saves an INFO. Replies arrive in order, so
    /// an older report cannot overwrite this.
    pub(crate) fn note_map_accepted(&mut self, address: &Address, id: &GroupId, version: MapVersion) {
        let info = self.registry.get_mut(address).and_then(|instance| instance.last_known_info.as_mut());
        if let Some(report) = info.and_then(|info| info.bundled.as_mut()?.cluster.as_mut()) {
            (report.cluster_id, report.version, report.confirmed) = (Some(id.clone()), version, true);
        }
    }

    /// Records the reply to PING, INFO, a hello, PUBSUB NUMSUB or CLIENT LIST. Returns whether the group must be
    /// checked at once.
    pub(crate) fn on_probe_reply(
        &mut self,
        now: Instant,
        ledger: &Ledger,
        address: &Address,
        asked: &PendingRequest,
        reply: &Reply,
    ) -> bool {
        let Some(instance) = self.registry.get_mut(address) else { return false };
        match asked.request {
            Request::Ping => {
                instance.probe.round_trip_us = Some(now.since(asked.at).as_micros() as u64);
                let as_master = ledger.group(&instance.group).filter(|group| group.master == *address);
                let is_kept = reply.error().is_some()
                    && as_master
                        .is_some_and(|group| disks::no_successor_can_write(group, &self.registry, now));
                self.registry
                    .get_mut(address)
                    .is_some_and(|instance| on_ping_reply(instance, now, reply, as_master, is_kept))
            }
            Request::Info => {
                let changed = on_info_reply(instance, asked, reply, now);
                if let Some(group) = ledger.group(&instance.group) {
                    self.date_silence_by_replicas(group);
                }
                changed
            }
            Request::Hello { .. } => {
                instance.write_errors.hello_answered(reply);
                on_hello_reply(instance, reply)
            }
            Request::CountListeners => on_numsub_reply(instance, reply),
            Request::ListBlockedClients => {
                instance.write_errors.clients_listed(now, reply);
                false
            }
            _ => false,
        }
    }

    /// Asks a stock master for its clients if nothing else can show whether it is paused. Call it after each INFO.
    pub(crate) fn check_pause(
        &mut self,
        now: Instant,
        ledger: &Ledger,
        address: &Address,
        actions: &mut Vec<Action>,
    ) {
        let Some(instance) = self.registry.get_mut(address) else { return };
        let Some(info) = instance.current_info().filter(|info| info.bundled.is_none()) else { return };
        let clients = info.connected_clients.and_then(|count| u32::try_from(count).ok()).unwrap_or(0);
        if instance.write_errors.begin_client_list(now, instance.read_only, clients)
            && let Some(group) = ledger.group(&instance.group).filter(|group| !group.failing_over())
        {
            self.send(now, group, address, Request::ListBlockedClients, actions);
        }
    }
}

/// Whether the configured master of a new group reports the replica role.
pub(crate) fn configured_master_is_replica(group: &Group, master: &Instance) -> bool {
    let follows = |facts: &InstanceInfo| facts.role == Role::Replica && !facts.awaiting();
    group.run_id.is_none() && master.current_info().is_some_and(follows)
}

/// Records a reply to PING and returns whether anything changed. `as_master`: the group, if the instance is
/// its committed master. `is_kept`: no replica could write in its place.
fn on_ping_reply(
    instance: &mut Instance,
    now: Instant,
    reply: &Reply,
    as_master: Option<&Group>,
    is_kept: bool,
) -> bool {
    let before = instance.complaint;
    let ping_error = match reply.error() {
        None => as_master
            .filter(|group| configured_master_is_replica(group, instance))
            .map(|_| PingError::NotMaster),
        Some(error) => match RedisError::of(error) {
            RedisError::Loading => Some(PingError::Loading),
            RedisError::Busy => Some(PingError::Busy),
            RedisError::Misconf => Some(PingError::CannotPersist),
            RedisError::NoAuth | RedisError::WrongPass | RedisError::NoPerm => Some(PingError::AuthRefused),
            // A replica that lost its master is still alive.
            RedisError::MasterDown => None,
            _ => Some(PingError::Other),
        },
    };
    instance.complaint = ping_error;
    instance.note_loading(ping_error, now);
    let valid = match ping_error {
        None
        | Some(PingError::AuthRefused | PingError::Tls(_) | PingError::Other | PingError::Rejected(_)) => {
            true
        }
        // A replica may load for any time. A master that serves no clients for down-after has failed.
        Some(PingError::Loading) => {
            as_master.is_none_or(|group| reboot_grace::counts_as_answer(instance, group, now))
        }
        // A replica still holds its master's data even if its disk fails. A master that is kept still serves reads.
        Some(PingError::CannotPersist) => as_master.is_none() || is_kept,
        Some(PingError::Busy | PingError::NotMaster) => false,
    };
    // A reply from a foreign server does not show that ours is alive.
    let valid = valid && instance.ownership.counts_as_alive();
    let first = valid && !instance.ever_valid;
    instance.served = valid;
    if valid {
        instance.valid_at = now;
        instance.ever_valid = true;
        if ping_error != Some(PingError::Loading)
            && as_master.is_some_and(|group| is_committed_master(instance, group))
        {
            instance.answered_as_master_at = Some(now);
        }
    }
    before != ping_error || first
}

/// Whether the instance is the committed master process and has the master role. A restarted server answers
/// PING long before that is true.
pub(crate) fn is_committed_master(instance: &Instance, group: &Group) -> bool {
    instance.current_info().is_some_and(|facts| facts.is_master() && facts.run_id == group.run_id)
}

/// Truncates INFO text to the size that is cached.
fn truncate_info(text: &str) -> Arc<str> {
    let mut end = text.len().min(INFO_BYTES_KEPT);
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    text[..end].into()
}

/// Records an INFO reply. Returns whether it shows a change that needs an immediate check.
fn on_info_reply(instance: &mut Instance, asked: &PendingRequest, reply: &Reply, now: Instant) -> bool {
    let info = Info::from_bytes(reply.as_bytes().unwrap_or_default());
    let Some(mut facts) = InstanceInfo::from_fields(&info, asked.at, instance.generation) else {
        instance.stats = None;
        // A busy server is reported as such, and answers again once its script has ended.
        let is_busy = reply.error_kind() == Some(RedisError::Busy);
        instance.info_fails_since = (!is_busy).then(|| instance.info_fails_since.unwrap_or(now));
        return false;
    };
    instance.info_fails_since = None;
    if instance.read_only {
        // An observer issues no epochs or leases, so it treats a bundled server like a stock one.
        facts.bundled = None;
    }
    instance.write_errors.observe(&info, facts.is_master(), now);
    instance.checks.observe(&info, &facts);
    instance.checks.clock = ClockReading::of(&info, asked.at, now);
    instance.traffic.record(asked.at, now, &info);
    let before = instance.last_known_info.take();
    if facts.bundled.is_none() && instance.write_errors.needs_hello() {
        instance.next_hello = instance.next_hello.min(now + PAUSE_CHECK_DELAY);
    }
    if instance.whole_info.is_some_and(|(id, _)| id == asked.id) {
        instance.info = reply.as_bytes().map(|text| truncate_info(&String::from_utf8_lossy(text)));
        instance.stats = Some(Arc::new(ServerStats::read(&info)));
    } else if let (Some(stats), Some(old)) = (&mut instance.stats, &before)
        && (old.loading, old.cannot_persist) != (facts.loading, facts.cannot_persist)
    {
        // Otherwise the figures would contradict the group's situation until the next full INFO.
        Arc::make_mut(stats).persistence = PersistenceStats::read(&info);
    }
    // Health and alerts depend on the commit state, so it cannot wait for the next full INFO.
    let commits = CommitStats::read(&info);
    if let Some(stats) = instance.stats.as_mut().filter(|stats| stats.commits != commits) {
        Arc::make_mut(stats).commits = commits;
    }
    if before.as_ref().is_some_and(|old| old.run_id.is_some() && old.run_id != facts.run_id) {
        instance.rebooted = true;
    }
    if before.as_ref().is_some_and(|old| old.role != facts.role) {
        instance.role_since = now;
    }
    if facts.role == Role::Replica && facts.link_up {
        let grown = before.as_ref().filter(|old| {
            old.run_id == facts.run_id && old.history == facts.history && old.offset < facts.offset
        });
        // Data arrived after the previous INFO was requested, or at the reported time before this one.
        let by_growth = grown.map(|old| old.asked_at);
        let by_report = facts.silence.map(|silence| facts.asked_at.earlier_by(silence));
        instance.streamed_at = instance.streamed_at.max(by_growth).max(by_report);
    }
    let changed = before.as_ref().is_none_or(|old| {
        old.generation != facts.generation
            || old.role != facts.role
            || old.run_id != facts.run_id
            || old.link_up != facts.link_up
            || old.master != facts.master
            || old.replicas != facts.replicas
            || old.history != facts.history
            || old.apply_error() != facts.apply_error()
            || old.cluster().map(|report| &report.announced)
                != facts.cluster().map(|report| &report.announced)
            || old.bundled.as_ref().map(|b| (b.epoch, b.role, b.set_version))
                != facts.bundled.as_ref().map(|b| (b.epoch, b.role, b.set_version))
    });
    instance.last_known_info = Some(facts);
    changed
}
