//! The connection to the running fleet, and its state by host.

use super::HostOptions;
use super::source::Source;
use crate::base::config::policy::{is_zone, zones_from_text};
use crate::base::model::Address;
use crate::base::model::status::{GroupStatus, InstanceStatus, Status};
use crate::client::data::access::ServerAccessOptions;
use crate::client::data::connection::{Access, Connection};
use crate::client::fleet::{self, FleetClient, Sent};
use crate::client::interrupt::Interrupt;
use crate::client::sentinel::peers::{self, Peer};
use crate::client::{Failure, SentinelOptions};
use crate::deploy::comparison::Comparison;
use crate::deploy::init::host::Host;
use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::sync::Arc;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Most waits end sooner and need no explanation.
const NOTICE_AFTER: Duration = Duration::from_secs(3);

pub(super) struct Fleet {
    pub(super) session: FleetClient,
    servers: Arc<Access>,
    timeout: Duration,
    standby_zone: Option<String>,
}

pub(super) struct State {
    pub(super) status: Status,
    pub(super) sentinels: Vec<Peer>,
    pub(super) standby_zone: Option<String>,
}

/// The result of one attempt at a step. The texts give the reason for the wait.
pub(super) enum Progress {
    Done,
    Waiting(String),
    /// Does not count towards the timeout, because the duration depends on the amount of data.
    Syncing(String),
}

impl Fleet {
    pub(super) fn connect(source: &Source, options: &HostOptions) -> Result<Self, Failure> {
        let to = SentinelOptions::from_config(source.cli_config()?);
        let session =
            FleetClient::open(&to, None, Interrupt::default()).map_err(|failure| source.explain(failure))?;
        let mut fleet = Self::with_session(session, &to, options)?;
        if !fleet.state()?.zones().is_empty() {
            let zones = fleet.setting("standby-zone", |text| is_zone(text).then(|| text.to_owned()))?;
            fleet.standby_zone = zones.into_values().next();
        }
        Ok(fleet)
    }

    /// Connects as the other operator commands do, so the fleet need not be from `vedette init`. Its states
    /// lack the standby zone.
    pub(super) fn open(to: &SentinelOptions, options: &HostOptions) -> Result<Self, Failure> {
        Self::with_session(FleetClient::open(to, None, Interrupt::default())?, to, options)
    }

    fn with_session(
        session: FleetClient,
        to: &SentinelOptions,
        options: &HostOptions,
    ) -> Result<Self, Failure> {
        let servers = ServerAccessOptions::default().load(to)?;
        let timeout = Duration::from_secs(options.timeout);
        Ok(Fleet { session, servers, timeout, standby_zone: None })
    }

    pub(super) fn server(&self, address: &Address) -> Connection {
        Connection::new(address, &self.servers)
    }

    pub(super) fn state(&mut self) -> Result<State, Failure> {
        let started = Instant::now();
        loop {
            let status = self.session.status()?;
            fleet::refuse_observers(&status)?;
            match self.session.send(&["SENTINEL", "PEERS"].map(str::to_owned)) {
                Sent::Accepted(reply) => {
                    let standby_zone = self.standby_zone.clone();
                    return Ok(State { status, sentinels: peers::parse(&reply), standby_zone });
                }
                Sent::Retry(_) | Sent::Unknown(_) if started.elapsed() < self.timeout => {
                    self.session.pause(started)?
                }
                Sent::Retry(failure) | Sent::Unknown(failure) | Sent::Refused(failure) => {
                    return Err(failure);
                }
            }
        }
    }

    /// Fails if every master that answers refuses the login. Single groups may have passwords of their own.
    pub(super) fn check_data_password(&self, state: &State) -> Result<(), Failure> {
        let mut refusal = None;
        for group in state.groups().filter(|group| group.master.reachable) {
            match self.server(&group.master.address).info_section("server") {
                Ok(_) => return Ok(()),
                Err(error) if error.is_permanent => refusal = Some(Failure::new(error.problem)),
                Err(_) => {}
            }
        }
        refusal.map_or(Ok(()), Err)
    }

    /// One replicated setting of every group that has a number for it.
    pub(super) fn numbers(&self, key: &str) -> Result<BTreeMap<String, usize>, Failure> {
        self.setting(key, |text| text.parse().ok())
    }

    /// The zone of each server, for every group that has zones.
    pub(super) fn zones(&self) -> Result<BTreeMap<String, BTreeMap<Address, String>>, Failure> {
        self.setting("zones", |text| zones_from_text(text).filter(|zones| !zones.is_empty()))
    }

    fn setting<T>(
        &self,
        key: &str,
        parse: impl Fn(&str) -> Option<T>,
    ) -> Result<BTreeMap<String, T>, Failure> {
        let groups = Comparison::fetch(self.session.target())?.settings.replicated.groups.into_iter();
        Ok(groups.filter_map(|(name, group)| Some((name, parse(group.values.get(key)?.as_str())?))).collect())
    }

    /// Sends a command whose effect the next attempt of a step checks. A refusal is also a reason to wait, because it
    /// usually ends with a failover or an election.
    pub(super) fn submit(&mut self, command: &[&str], pending: &str) -> Progress {
        Progress::Waiting(match self.session.send(&Vec::from_iter(command.iter().map(ToString::to_string))) {
            Sent::Accepted(_) => pending.to_owned(),
            Sent::Retry(failure) | Sent::Unknown(failure) | Sent::Refused(failure) => failure.message,
        })
    }

    /// Repeats `attempt` with the current state until it is done.
    pub(super) fn step(
        &mut self,
        attempt: impl FnMut(&mut Fleet, &State) -> Result<Progress, Failure>,
    ) -> Result<(), Failure> {
        let timeout = self.timeout;
        self.step_within(timeout, attempt)?.map_err(|reason| {
            Failure::new(format!(
                "not finished after {} s: {reason}. Correct that, and repeat the command to continue",
                timeout.as_secs()
            ))
        })
    }

    /// Like `step`. The inner error is the reason for the wait that has reached `timeout`.
    pub(super) fn step_within(
        &mut self,
        timeout: Duration,
        mut attempt: impl FnMut(&mut Fleet, &State) -> Result<Progress, Failure>,
    ) -> Result<Result<(), String>, Failure> {
        let (mut since, mut shown_at, mut shown) = (Instant::now(), Instant::now(), String::new());
        loop {
            let state = self.state()?;
            let reason = match attempt(self, &state)? {
                Progress::Done => return Ok(Ok(())),
                Progress::Waiting(reason) if since.elapsed() >= timeout => {
                    return Ok(Err(reason.trim_end_matches('.').to_owned()));
                }
                Progress::Waiting(reason) => reason,
                Progress::Syncing(reason) => {
                    since = Instant::now();
                    reason
                }
            };
            if reason != shown && shown_at.elapsed() >= NOTICE_AFTER {
                note(&format!("waiting: {reason}"));
                (shown, shown_at) = (reason, Instant::now());
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}

impl State {
    pub(super) fn groups(&self) -> impl Iterator<Item = &GroupStatus> {
        self.status.groups.iter().filter(|group| !group.abandoned)
    }

    pub(super) fn group(&self, name: &str) -> Option<&GroupStatus> {
        self.groups().find(|group| group.name == name)
    }

    pub(super) fn voters(&self) -> impl Iterator<Item = &Peer> {
        let is_learner =
            |peer: &Peer| self.status.peers.iter().any(|known| known.id == peer.id && known.learner);
        self.sentinels
            .iter()
            .filter(move |peer| peer.state == "voter" || (peer.state == "leaving" && !is_learner(peer)))
    }

    /// The sentinels that vote after a switch of sites.
    pub(super) fn standby_sentinels(&self) -> impl Iterator<Item = &Peer> {
        self.sentinels.iter().filter(|peer| peer.state == "standby")
    }

    pub(super) fn zone_of(&self, peer: &Peer) -> Option<&str> {
        self.status.tolerance.as_ref()?.sentinels.iter().find(|known| known.id == peer.id)?.zone.as_deref()
    }

    /// The zone of the host that replaces `old`, if it is not that of `old`.
    pub(super) fn changed_zone(&self, old: &Host, zone: Option<&str>) -> Option<String> {
        let before = self.sentinel_on(old).and_then(|peer| self.zone_of(peer));
        zone.filter(|_| zone != before).map(str::to_owned)
    }

    /// The zones of the sentinels.
    pub(super) fn zones(&self) -> BTreeSet<&str> {
        // After a takeover, only the servers of the old site are known.
        let of_servers = self
            .groups()
            .flat_map(GroupStatus::servers)
            .filter(|it| it.standby)
            .filter_map(|it| it.zone.as_deref());
        self.sentinels.iter().filter_map(|peer| self.zone_of(peer)).chain(of_servers).collect()
    }

    /// The standby zone is one site, and all other zones are the other.
    pub(super) fn is_same_site(&self, one: Option<&str>, other: Option<&str>) -> bool {
        self.standby_zone.as_deref().is_none_or(|zone| (one == Some(zone)) == (other == Some(zone)))
    }

    pub(super) fn is_in_voting_site(&self, peer: &Peer) -> bool {
        self.voters().any(|voter| self.is_same_site(self.zone_of(voter), self.zone_of(peer)))
    }

    /// Whether a server of `group` in `zone` is a standby replica. That changes with each switch of sites.
    pub(super) fn is_standby(&self, group: &GroupStatus, zone: Option<&str>) -> bool {
        !self.is_same_site(group.master.zone.as_deref(), zone)
    }

    /// The servers of `group` in the site that `zone` belongs to.
    pub(super) fn servers_in_site<'a>(
        &self,
        group: &'a GroupStatus,
        zone: Option<&str>,
    ) -> Vec<&'a InstanceStatus> {
        group.servers().filter(|server| self.is_same_site(server.zone.as_deref(), zone)).collect()
    }

    pub(super) fn sentinel_on(&self, host: &Host) -> Option<&Peer> {
        self.sentinels.iter().find(|peer| peer.address.host == host.as_str())
    }

    pub(super) fn servers_on(&self, host: &str) -> Vec<(&GroupStatus, &InstanceStatus)> {
        let all = self.groups().flat_map(|group| group.servers().map(move |server| (group, server)));
        all.filter(|(_, server)| server.address.host == host).collect()
    }

    /// The hosts with a sentinel or a data server.
    pub(super) fn hosts(&self) -> BTreeSet<&str> {
        let servers = self.groups().flat_map(GroupStatus::servers).map(|server| &server.address);
        servers
            .chain(self.sentinels.iter().map(|peer| &peer.address))
            .map(|address| address.host.as_str())
            .collect()
    }

    /// Clients read their list of addresses only from their own configuration.
    pub(super) fn client_advice(&self) -> String {
        let hosts = Vec::from_iter(self.sentinels.iter().map(|peer| peer.address.host.as_str()));
        format!("Give applications and monitoring the current hosts: {}\n", hosts.join(", "))
    }

    pub(super) fn require_host(&self, host: &Host) -> Result<(), Failure> {
        if self.hosts().contains(host.as_str()) {
            return Ok(());
        }
        Err(Failure::usage(format!(
            "{host} is not a host of the fleet (hosts: {})",
            fleet::list(self.hosts().into_iter())
        )))
    }
}

pub(super) fn is_in_sync(replica: &InstanceStatus) -> bool {
    replica.in_sync_set && replica.reachable && !replica.sdown && replica.seconds_behind().is_none()
}

/// Whether the server does its job: it serves as the master, or has the master's data.
pub(super) fn has_caught_up(group: &GroupStatus, server: &InstanceStatus) -> bool {
    if server.address == group.master.address {
        return server.reachable && group.why_not_served().is_none();
    }
    let replicates = server.reachable
        && server.link_up == Some(true)
        && server.follows.as_ref() == Some(&group.master.address);
    // A standby replica never enters the sync set.
    replicates && (server.standby || is_in_sync(server))
}

/// Whether the server is known to be Redis or Valkey. One that has never answered is judged by its group.
pub(super) fn is_stock(group: &GroupStatus, server: &InstanceStatus) -> bool {
    if server.run_id.is_some() { !server.bundled } else { is_stock_group(group) }
}

pub(super) fn is_stock_group(group: &GroupStatus) -> bool {
    group.servers().any(|server| server.run_id.is_some()) && !group.servers().any(|server| server.bundled)
}

/// Reports progress. A closed terminal must not end a change halfway.
pub(super) fn note(text: &str) {
    let _ = writeln!(std::io::stderr(), "{}", text.trim_end());
}
