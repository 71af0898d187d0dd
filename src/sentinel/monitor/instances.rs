//! This sentinel's own observations of each instance. Not replicated or persisted. Filled by `probe` and
//! evaluated by `sdown`.

use super::configuration::ServerConfiguration;
use super::hello::HelloSubscribers;
use super::host_silence::HostSilence;
use super::info::InstanceInfo;
use super::known_data::KnownData;
use super::latency::Latency;
use super::login_check::PasswordHistory;
use super::overload::Overload;
use super::readiness::ServerChecks;
use super::request::Request;
use super::servers::{Forks, Ownership};
use super::shared_state::SharedProgress;
use super::slow_master::PeakTraffic;
use super::write_errors::WriteErrors;
use crate::base::model::server_fault::ServerFault;
use crate::base::model::server_stats::ServerStats;
use crate::base::model::status::ProbeStatus;
use crate::base::model::{Address, TlsFault};
use crate::base::resp::link::Rejection;
use crate::base::resp::link::RequestId;
use crate::base::stdx::time::{Duration, Instant};
use std::collections::{BTreeSet, HashMap, VecDeque};
use std::sync::Arc;

/// A process that is exiting closes a few connections too.
const CLOSED_CONNECTIONS_MIN: u8 = 4;
/// Covers a change of the sentinels' permissions that takes several commands.
const INFO_FAILURE_MAX: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Link {
    Down,
    /// The attempt counts as failed after `until`.
    Dialing {
        until: Instant,
    },
    Up,
}

/// An error in reply to PING or to a connection attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PingError {
    Loading,
    Busy,
    CannotPersist,
    /// The configured master of a new group reports the replica role.
    NotMaster,
    /// The server rejects the configured credentials.
    AuthRefused,
    /// The server is reachable, but the TLS handshake failed.
    Tls(TlsFault),
    Other,
    /// It closes new connections with this error.
    Rejected(Rejection),
}

#[derive(Clone, Debug)]
pub struct PendingRequest {
    pub id: RequestId,
    pub request: Request,
    pub at: Instant,
}

#[derive(Clone, Debug)]
pub struct Instance {
    pub group: String,
    /// Another supervisor manages this server, so it gets only probes.
    pub read_only: bool,
    /// The address has left the group, and is watched only for the return of an old master.
    pub retired: bool,
    pub link: Link,
    /// Incremented per connection. Everything learned on one connection is about one process.
    pub generation: u64,
    pub link_since: Instant,
    /// Time of the last valid reply. Initially the time when monitoring began.
    pub valid_at: Instant,
    pub ever_valid: bool,
    /// Time of the last valid reply from the committed master process in the master role. Informational only.
    pub answered_as_master_at: Option<Instant>,
    /// The last PING on this connection got a valid reply.
    pub served: bool,
    /// The instance is presumed alive until the first request that it did not serve.
    pub presumed_at: Instant,
    /// The PING interval is so long that the time since the last reply says nothing.
    pub is_probed_rarely: bool,
    /// Time of the last reply of any kind.
    pub answered_at: Option<Instant>,
    pub complaint: Option<PingError>,
    /// The server refused the credentials on the last new connection. The link may still be up.
    pub login_refused: bool,
    /// Why the server rejected the last new connection. The link may still be up.
    pub rejection: Option<Rejection>,
    pub password: PasswordHistory,
    pub checks: ServerChecks,
    /// When the server began to report LOADING, while it does.
    pub loading_since: Option<Instant>,
    /// Time of the first refused or reset connection since the link was last up.
    pub refused_since: Option<Instant>,
    pub host_silence: HostSilence,
    /// The last connection attempt was refused, so no process runs at the address.
    pub is_port_closed: bool,
    /// This sentinel closed the link itself, so the disconnect proves nothing.
    pub hanging_up: bool,
    /// The last INFO, which may be from an earlier connection.
    pub last_known_info: Option<InstanceInfo>,
    /// Since when no reply to INFO could be read, so that `last_known_info` has not been refreshed.
    pub info_fails_since: Option<Instant>,
    /// Whether the server that answers here belongs to the group.
    pub ownership: Ownership,
    /// Request id and time of the last full INFO.
    pub whole_info: Option<(u64, Instant)>,
    /// The state of this address when it last held the group's data.
    pub own: Option<KnownData>,
    pub forks: Forks,
    /// The text of the last full INFO, for SENTINEL INFO-CACHE.
    pub info: Option<Arc<str>>,
    /// The figures of the last full INFO. Informational only.
    pub stats: Option<Arc<ServerStats>>,
    /// When the reported role last changed.
    pub role_since: Instant,
    /// The run id changed, and the event is not committed yet.
    pub rebooted: bool,
    /// The replica certainly received data from its master at or after this time.
    pub streamed_at: Option<Instant>,
    pub asked: VecDeque<PendingRequest>,
    pub next_ping: Instant,
    pub next_info: Instant,
    pub next_hello: Instant,
    /// No hello is sent before this, because a pause of this leader would hold up the link.
    pub hello_allowed_at: Instant,
    /// Subscribers to the hello channel.
    pub audience: HelloSubscribers,
    pub next_dial: Instant,
    pub dial_failures: u32,
    /// Consecutive connections that were accepted, but ended before a valid reply.
    pub closed_connections: u8,
    pub write_errors: WriteErrors,
    pub traffic: PeakTraffic,
    pub configuration: ServerConfiguration,
    pub shared: SharedProgress,
    /// Estimated round-trip time of a request.
    pub latency: Latency,
    /// Probe statistics. Informational only.
    pub probe: ProbeStatus,
}

impl Instance {
    /// Whether the server is loading its data set.
    pub(crate) fn loads(&self) -> bool {
        self.complaint == Some(PingError::Loading) || self.current_info().is_some_and(|facts| facts.loading)
    }

    /// Whether the server rejects the credentials, now or at the next login.
    pub(crate) fn refuses_login(&self) -> bool {
        self.login_refused || self.refuses_link()
    }

    /// Whether the server rejects the link's own login. Unlike a refusal of new logins, this keeps the
    /// sentinel from observing the server, so only this may affect a failover.
    pub(crate) fn refuses_link(&self) -> bool {
        self.complaint == Some(PingError::AuthRefused)
    }

    pub(crate) fn new(group: &str, now: Instant) -> Self {
        Instance {
            group: group.to_owned(),
            read_only: false,
            retired: false,
            link: Link::Down,
            generation: 0,
            link_since: now,
            valid_at: now,
            ever_valid: false,
            answered_as_master_at: None,
            served: false,
            presumed_at: Instant::ZERO,
            is_probed_rarely: false,
            answered_at: None,
            complaint: None,
            login_refused: false,
            rejection: None,
            password: PasswordHistory::default(),
            checks: ServerChecks::default(),
            loading_since: None,
            refused_since: None,
            host_silence: HostSilence::default(),
            is_port_closed: false,
            hanging_up: false,
            last_known_info: None,
            info_fails_since: None,
            ownership: Ownership::default(),
            whole_info: None,
            own: None,
            forks: Forks::default(),
            info: None,
            stats: None,
            role_since: now,
            rebooted: false,
            streamed_at: None,
            asked: VecDeque::new(),
            next_ping: now,
            next_info: now,
            next_hello: now,
            hello_allowed_at: now,
            audience: HelloSubscribers::default(),
            next_dial: now,
            dial_failures: 0,
            closed_connections: 0,
            write_errors: WriteErrors::default(),
            traffic: PeakTraffic::default(),
            configuration: ServerConfiguration::default(),
            shared: SharedProgress::new(0, now),
            latency: Latency::default(),
            probe: ProbeStatus::default(),
        }
    }

    /// Informational only.
    pub(crate) fn fault(&self) -> Option<ServerFault> {
        // The link to a paused server is closed and opened again and again.
        if self.write_errors.is_paused() {
            return Some(ServerFault::Paused);
        }
        if !self.up() {
            return (self.closed_connections >= CLOSED_CONNECTIONS_MIN)
                .then_some(ServerFault::ClosesConnections);
        }
        match self.complaint {
            Some(PingError::CannotPersist) => Some(ServerFault::Disk),
            _ => self.current_info().and(self.write_errors.fault()),
        }
    }

    pub(crate) fn round_trip(&self) -> Duration {
        self.latency.get()
    }

    pub(crate) fn up(&self) -> bool {
        self.link == Link::Up
    }

    /// Connected, and not known to be an alias or a foreign server.
    pub(crate) fn may_answer(&self) -> bool {
        self.up() && !self.ownership.is_alias() && self.ownership.foreign().is_none()
    }

    /// Time since the first request without a valid reply, because time without a request is not silence. Between
    /// probes, it is the time since the last reply.
    pub(crate) fn silence(&self, now: Instant) -> Duration {
        if self.is_probed_rarely && self.is_between_pings() {
            return Duration::ZERO;
        }
        now.since(self.valid_at.max(self.presumed_at))
    }

    /// The INFO received on the current connection, if the server belongs to the group. To every caller, an
    /// address taken over by a foreign server looks unresponsive.
    pub(crate) fn current_info(&self) -> Option<&InstanceInfo> {
        self.possibly_foreign_info().filter(|_| self.ownership.is_ours())
    }

    /// The INFO received on the current connection, regardless of ownership.
    pub(crate) fn possibly_foreign_info(&self) -> Option<&InstanceInfo> {
        self.last_known_info.as_ref().filter(|facts| self.up() && facts.generation == self.generation)
    }

    /// Whether the server answers, but not with an INFO that can be read. What is known of it is then out of date.
    pub(crate) fn has_outdated_info(&self, now: Instant) -> bool {
        self.up() && self.info_fails_since.is_some_and(|since| now.since(since) > INFO_FAILURE_MAX)
    }

    /// The current INFO, if it was requested at or after `moment`.
    pub(crate) fn since(&self, moment: Instant) -> Option<&InstanceInfo> {
        self.current_info().filter(|facts| facts.asked_at >= moment)
    }

    /// Whether a request that matches `of` is outstanding on this connection.
    pub(crate) fn awaits(&self, of: impl Fn(&Request) -> bool) -> bool {
        self.asked.iter().any(|asked| of(&asked.request))
    }

    /// Discards observations after a pause of this process, because they are outdated.
    pub(crate) fn forget(&mut self, now: Instant) {
        self.valid_at = now;
        self.refused_since = None;
        self.host_silence.end();
        self.streamed_at = None;
        self.next_info = now;
        self.next_ping = now;
    }
}

#[derive(Debug, Default)]
pub struct Registry {
    /// The highest link generation of any removed instance.
    removed_generation: u64,
    /// Hashed, because every probe and every rule looks instances up. The iterators sort, to stay deterministic.
    instances: HashMap<Address, Box<Instance>, foldhash::fast::FixedState>,
    sorted: BTreeSet<Address>,
    overload: Overload,
}

impl Registry {
    pub(crate) fn overload(&self) -> &Overload {
        &self.overload
    }

    /// See [`Overload::record`].
    pub(super) fn record_lateness(&mut self, now: Instant, late: Duration) -> Duration {
        self.overload.record(now, late, self.instances.len())
    }

    /// A member of any group.
    pub(crate) fn get(&self, address: &Address) -> Option<&Instance> {
        self.get_with_retired(address).filter(|instance| !instance.retired)
    }

    pub(crate) fn get_with_retired(&self, address: &Address) -> Option<&Instance> {
        self.instances.get(address).map(Box::as_ref)
    }

    pub(crate) fn get_mut(&mut self, address: &Address) -> Option<&mut Instance> {
        self.instances.get_mut(address).map(Box::as_mut)
    }

    pub(crate) fn insert(&mut self, address: Address, mut instance: Instance) {
        // An address may return with another server, whose link must not be taken for an earlier one.
        instance.generation = instance.generation.max(self.removed_generation);
        self.sorted.insert(address.clone());
        self.instances.insert(address, Box::new(instance));
    }

    pub(crate) fn remove(&mut self, address: &Address) -> Option<Instance> {
        self.removed_generation = self.removed_generation.max(self.instances.get(address)?.generation);
        self.sorted.remove(address);
        self.instances.remove(address).map(|instance| *instance)
    }

    pub(crate) fn len(&self) -> usize {
        self.instances.len()
    }

    pub fn iter(&self) -> impl Iterator<Item = (&Address, &Instance)> {
        self.sorted.iter().filter_map(|address| Some((address, self.get_with_retired(address)?)))
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = (&Address, &mut Instance)> {
        let mut all: Vec<_> = self.instances.iter_mut().map(|(address, it)| (address, it.as_mut())).collect();
        all.sort_unstable_by_key(|(address, _)| *address);
        all.into_iter()
    }
}
