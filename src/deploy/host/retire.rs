//! Takes a host out of the fleet. A server is stopped only while the rest of its group can confirm writes.

use super::fleet::{Fleet, Progress, State, is_in_sync, is_stock, note};
use super::source::Source;
use super::switchover::{move_master, successor};
use super::{HostOptions, voters};
use crate::base::model::Address;
use crate::base::model::status::{GroupStatus, InstanceStatus};
use crate::base::stdx::tally::majority;
use crate::client::sentinel::peers::Peer;
use crate::client::{Failure, confirm, print_result};
use crate::deploy::init::host::Host;
use crate::deploy::init::layout::{HOSTS_MIN, SERVERS_PER_SHARD};
use crate::deploy::init::proxy;
use serde::Serialize;
use std::time::{Duration, Instant};

/// A failover needs a second server, and a second sentinel to agree.
const LEFT_MIN: usize = 2;
/// Ends the maintenance of a server if the command is interrupted.
const PAUSE_SECONDS: &str = "600";
/// Debian's unit starts a stock server again after any exit. It would then rejoin the group that has forgotten it.
const RESTART_WAIT: Duration = Duration::from_secs(3);

#[derive(Serialize)]
pub(super) struct Retired {
    host: String,
    servers: Vec<Address>,
    /// The units to disable on the host.
    units: Vec<String>,
}

impl Retired {
    pub(super) fn instructions(&self) -> String {
        if self.units.is_empty() {
            return format!("{} has left the fleet, and keeps its files.\n", self.host);
        }
        let effect =
            if self.servers.is_empty() { "sentinel would start again" } else { "servers would rejoin" };
        format!(
            "{} has left the fleet, and keeps its files. Its {effect} at the next boot,\n\
             so unless it is gone for good, run there:\n  sudo systemctl disable --now {}\n",
            self.host,
            self.units.join(" ")
        )
    }
}

pub(super) fn run(options: &HostOptions, host: &Host, force: bool, yes: bool) -> Result<(), Failure> {
    let source = Source::find(&options.config_dir, &options.dir)?;
    let mut fleet = Fleet::connect(&source, options)?;
    let state = fleet.state()?;
    state.require_host(host)?;
    check_remainder(&fleet, &state, host, force)?;
    fleet.check_data_password(&state).map_err(|failure| source.explain(failure))?;
    if !yes {
        confirm::ask(&format!("stop the servers of {host} and remove it"), "remove the host")?;
    }
    // A witness has no proxy or archiver, so its files do not show the units of a data host, nor the reverse.
    let may_differ = source.has_only_sentinel() || state.servers_on(host.as_str()).is_empty();
    let folder = if may_differ { Source::open(&options.dir.join(host.as_str()), false)? } else { None };
    let retired = retire(&mut fleet, folder.as_ref().unwrap_or(&source), host)?;
    if state.sentinel_on(host).is_none() && !state.status.unreplaced_sentinels.is_empty() {
        note("A recovery dropped sentinels. If one ran on this host, run: vedette peer remove ID");
    }
    print_result(options.json, &retired, retired.instructions() + &fleet.state()?.client_advice())
}

fn check_remainder(fleet: &Fleet, state: &State, host: &Host, force: bool) -> Result<(), Failure> {
    let require = |left: usize, usual: usize, what: &str| {
        if left >= if force { LEFT_MIN } else { usual } {
            return Ok(());
        }
        let or_force = if left >= LEFT_MIN { ", or accept that with --force" } else { "" };
        Err(Failure::usage(format!(
            "without {host}, the number of {what} would be {left}, too few for a further failure; use `vedette \
             host replace {host} NEW`{or_force}. Nothing was changed"
        )))
    };
    // The running site does not depend on the standby, so --force may remove all of it.
    let require_standby = |left: usize, usual: usize, what: &str| {
        if force || left >= usual {
            return Ok(());
        }
        Err(Failure::usage(format!(
            "without {host}, the number of {what} in the standby site would be {left}, and it needs {usual} to run \
             on its own; use `vedette host replace {host} NEW`, or accept that with --force. Nothing was changed"
        )))
    };
    if let Some(own) = state.sentinel_on(host) {
        let is_left =
            |peer: &&Peer| peer.id != own.id && state.is_same_site(state.zone_of(peer), state.zone_of(own));
        let left = state.sentinels.iter().filter(is_left).count();
        match state.is_in_voting_site(own) {
            true => require(left, HOSTS_MIN, "sentinels")?,
            false => require_standby(left, majority(state.voters().count()), "sentinels")?,
        }
    }
    let sync_quorums = fleet.numbers("sync-quorum")?;
    for (group, own) in state.servers_on(host.as_str()) {
        let name = &group.name;
        let site = group.servers().filter(|server| server.standby == own.standby);
        let left = site.filter(|server| server.address.host != host.as_str()).count();
        if own.standby {
            require_standby(left, LEFT_MIN, &format!("servers of {name}"))?;
            continue;
        }
        require(left, SERVERS_PER_SHARD, &format!("servers of {name}"))?;
        if sync_quorums.get(name).is_some_and(|quorum| *quorum >= left) {
            return Err(Failure::usage(format!(
                "without {host}, {name} would have fewer replicas than its sync-quorum; first run: vedette config \
                 set {name} sync-quorum auto"
            )));
        }
    }
    Ok(())
}

pub(super) fn retire(fleet: &mut Fleet, source: &Source, host: &Host) -> Result<Retired, Failure> {
    let state = fleet.state()?;
    let leaving = state.servers_on(host.as_str());
    let sync_quorums = fleet.numbers("sync-quorum")?;
    let replicas_needed = |group: &GroupStatus| sync_quorums.get(&group.name).copied().unwrap_or(1);
    fleet.step(|_, state| {
        let mut groups = state.servers_on(host.as_str()).into_iter();
        let reason = groups.find_map(|(group, _)| obstacle(group, host.as_str(), replicas_needed(group)));
        Ok(reason.map_or(Progress::Done, Progress::Waiting))
    })?;
    voters::remove(fleet, host)?;
    for (group, server) in &leaving {
        retire_server(fleet, &group.name, &server.address, replicas_needed(group))?;
        note(&format!("{}: removed {}", group.name, server.address));
    }
    let servers = Vec::from_iter(leaving.iter().map(|(_, server)| server.address.clone()));
    let mut units = Vec::from_iter(source.proxies().map(proxy::unit));
    units.extend(source.archives().map(|name| format!("vedette-archive@{name}")));
    for (group, server) in &leaving {
        match is_stock(group, server) {
            true => note(&format!("{} is a stock server; also disable its service.", server.address)),
            false => units.push(format!("vedette-server@{}", server.address.port)),
        }
    }
    match state.sentinel_on(host) {
        Some(peer) => units.push(format!("vedette-sentinel@{}", peer.id)),
        // An interrupted run may have removed it and some servers, which the fleet then no longer lists.
        None => {
            note(&format!("If {host} has other vedette-sentinel or vedette-server units, disable them too."))
        }
    }
    Ok(Retired { host: host.to_string(), servers, units })
}

/// Why the group cannot do without `host` now.
fn obstacle(group: &GroupStatus, host: &str, replicas_needed: usize) -> Option<String> {
    let name = &group.name;
    if group.failover.is_some() {
        return Some(format!("a failover of {name} is in progress"));
    }
    if !group.master.reachable || group.master.sdown || group.why_not_served().is_some() {
        return Some(format!("{name} has no working master; see `vedette status`"));
    }
    let others = || group.replicas.iter().filter(|replica| replica.address.host != host && !replica.standby);
    let needed = (replicas_needed + usize::from(group.master.address.host == host)).min(others().count());
    (others().filter(|replica| is_in_sync(replica)).count() < needed)
        .then(|| format!("{name} has too few replicas in sync on other hosts; see `vedette status`"))
}

fn retire_server(
    fleet: &mut Fleet,
    name: &str,
    address: &Address,
    replicas_needed: usize,
) -> Result<(), Failure> {
    let instance = address.to_string();
    let (mut attempts, mut stopped_at) = (0, None::<Instant>);
    fleet.step(|fleet, state| {
        let Some(group) = state.group(name) else { return Ok(Progress::Done) };
        let Some(server) = group.servers().find(|server| server.address == *address) else {
            return Ok(Progress::Done);
        };
        if let Some(reason) = obstacle(group, &address.host, replicas_needed) {
            return Ok(Progress::Waiting(reason));
        }
        if group.master.address == *address {
            return move_master(fleet, group, successor(state, group), &mut attempts);
        }
        if server.reachable && server.paused.is_none() {
            // The server is then never promoted, and its shutdown raises no alert.
            let pause = [
                "SENTINEL",
                "PAUSE",
                name,
                "INSTANCE",
                &instance,
                "FOR",
                PAUSE_SECONDS,
                "REASON",
                "retiring",
            ];
            return Ok(fleet.submit(&pause, &format!("{address} is entering maintenance")));
        }
        if server.reachable && stopped_at.is_none() {
            if let Err(why) = shut_down(fleet, server) {
                let service = match is_stock(group, server) {
                    true => "this server".to_owned(),
                    false => format!("vedette-server@{}", address.port),
                };
                return Ok(Progress::Waiting(format!("{why}; stop {service} on its host")));
            }
            stopped_at = Some(Instant::now());
        }
        if let Some(stopped_at) = stopped_at.filter(|_| is_stock(group, server)) {
            if stopped_at.elapsed() < RESTART_WAIT {
                return Ok(Progress::Syncing(format!("{address} is stopping")));
            }
            if server.reachable {
                let remedy = "stop and disable its service on its host";
                return Ok(Progress::Waiting(format!("{address} was started again; {remedy}")));
            }
        }
        Ok(fleet.submit(&["SENTINEL", "FORGET", name, &instance], &format!("{address} is being removed")))
    })?;
    // Otherwise a new server at this address would start in maintenance. The pause also ends by itself.
    let _ = fleet.session.request(&["SENTINEL", "RESUME", name, "INSTANCE", &instance]);
    Ok(())
}

/// The server exits with status 0, so our unit does not restart it.
fn shut_down(fleet: &Fleet, server: &InstanceStatus) -> Result<(), String> {
    let mut connection = fleet.server(&server.address);
    let info = connection.info_section("server").map_err(|error| error.problem)?;
    if server.run_id.as_deref() != Some(info.text("run_id")) {
        return Err(format!("{} is not the process that the sentinels monitor", server.address));
    }
    // A successful SHUTDOWN has no reply.
    match connection.exchange(&["SHUTDOWN"]) {
        Ok(reply) => Err(connection.describe_refusal(&["SHUTDOWN"], reply.error().unwrap_or_default())),
        Err(_) => Ok(()),
    }
}
