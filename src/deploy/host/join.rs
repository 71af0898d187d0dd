//! Runs on a new host: waits for its daemons, then retires the host that it replaces.

use super::fleet::{Fleet, Progress, State, has_caught_up, is_in_sync, note};
use super::source::Source;
use super::{HostOptions, retire, revoked_users, voters};
use crate::base::config::policy::Policy;
use crate::base::model::Address;
use crate::base::model::status::GroupStatus;
use crate::client::progress::warn;
use crate::client::{Failure, SentinelOptions, print_result};
use crate::deploy::init::host::Host;
use crate::deploy::rotate::revoked;
use serde_json::json;

#[derive(clap::Args, Debug)]
pub(super) struct JoinOptions {
    host: Host,
    /// A data server of this host
    #[arg(long, value_name = "GROUP=PORT", value_parser = parse_pair)]
    server: Vec<(String, u16)>,
    /// The host to retire
    #[arg(long, value_name = "HOST")]
    replaces: Option<Host>,
    /// The zone to which a host moves that keeps its address
    #[arg(long, conflicts_with = "replaces")]
    zone: Option<String>,
    /// A login that was in the copied files, but that no server had loaded yet
    #[arg(long, value_name = "USER:FINGERPRINT")]
    unloaded_login: Vec<String>,
    /// Only prepare the fleet, because the units have not started yet
    #[arg(long)]
    before_start: bool,
}

fn parse_pair(text: &str) -> Result<(String, u16), &'static str> {
    let pair =
        text.split_once('=').and_then(|(group, number)| Some((group.to_owned(), number.parse().ok()?)));
    pair.ok_or("expected GROUP=NUMBER")
}

pub(super) fn run(options: &HostOptions, join: &JoinOptions) -> Result<(), Failure> {
    let source = Source::find(&options.config_dir, &options.dir)?;
    let (host, id) = (&join.host, source.id);
    let mut fleet = Fleet::connect(&source, options)?;
    let state = fleet.state()?;
    // The script may run again after the old address has passed to a later host, which has a higher id.
    let is_pending = |old: &&Host| {
        state.hosts().contains(old.as_str()) && state.sentinel_on(old).is_none_or(|peer| peer.id < id)
    };
    let old = join.replaces.as_ref().filter(is_pending);
    if join.before_start {
        fleet.check_data_password(&state)?;
        revoked::check(&source.path(""), &SentinelOptions::from_config(source.cli_config()?))?;
        for (name, port) in &join.server {
            let Some(group) = state.group(name) else { continue };
            let is_known = group.servers().any(|server| server.address == host.with_port(*port));
            if !is_known && let Some(reason) = maintenance(group) {
                warn(&reason);
            }
            revoked_users::check(&mut fleet, &source, group, *port, &join.unloaded_login)?;
        }
        return Ok(());
    }
    let has_zone = source.zone().is_some();
    fleet.step(|_, state| {
        Ok(match state.sentinel_on(host) {
            // Its zone decides whether it gets a vote.
            Some(peer) if peer.connected && has_zone && state.zone_of(peer).is_none() => Progress::Waiting(
                "the fleet does not know the sentinel's zone; all sentinels need a release with zones"
                    .to_owned(),
            ),
            Some(peer) if peer.id == id && peer.connected => Progress::Done,
            _ => Progress::Waiting(format!(
                "the sentinel has not joined; see `journalctl -u vedette-sentinel@{id}`"
            )),
        })
    })?;
    for (group, port) in &join.server {
        fleet.step(|fleet, state| Ok(attach(fleet, state, group, &host.with_port(*port))))?;
    }
    if let Some(old) = old {
        move_zones(&mut fleet, join, old, state.changed_zone(old, source.zone().as_deref()))?;
    } else if join.zone.is_some() {
        move_zones(&mut fleet, join, host, join.zone.clone())?;
    }
    let retired = old.map(|old| retire::retire(&mut fleet, &source, old)).transpose()?;
    voters::promote(&mut fleet)?;
    let state = fleet.state()?;
    if source.has_only_sentinel() && state.sentinel_on(host).is_some_and(|peer| peer.state == "non-voter") {
        note(&format!(
            "sentinel {id} has no vote yet: the number of voters stays odd and at most 7, and no zone is given a \
             majority. It can get one when a host is added or removed"
        ));
    }

    let instructions = retired.as_ref().map(retire::Retired::instructions).unwrap_or_default();
    let text = format!("{host} has joined the fleet.\n{instructions}{}", state.client_advice());
    print_result(options.json, &json!({ "host": host.as_str(), "retired": retired }), text)
}

/// The setting `zones` assigns zones by address, and overrides what a server reports.
fn move_zones(
    fleet: &mut Fleet,
    join: &JoinOptions,
    old: &Host,
    changed: Option<String>,
) -> Result<(), Failure> {
    let mut groups = fleet.zones()?;
    for (group, port) in &join.server {
        let Some(zones) = groups.get_mut(group) else { continue };
        let Some(zone) = zones.remove(&old.with_port(*port)) else { continue };
        let address = join.host.with_port(*port);
        let zone = zones.entry(address.clone()).or_insert(changed.clone().unwrap_or(zone)).clone();
        let text = Policy { zones: zones.clone(), ..Policy::default() }.zones_text();
        fleet.session.request(&["SENTINEL", "SET", group.as_str(), "zones", text.as_str()])?;
        note(&format!(
            "{group}: {address} is in the zone {zone}. Make the same change to `zones` in the other \
             sentinels' files, or `vedette config apply` will undo it"
        ));
    }
    Ok(())
}

/// The sentinels give a new server no role while its group is in maintenance.
pub(super) fn maintenance(group: &GroupStatus) -> Option<String> {
    let name = &group.name;
    group
        .policy
        .paused
        .is_some()
        .then(|| format!("{name} is in maintenance, so no server can join it; run `vedette resume {name}`"))
}

fn attach(fleet: &Fleet, state: &State, name: &str, address: &Address) -> Progress {
    let Some(group) = state.group(name) else {
        note(&format!("{name} is no longer monitored, so {address} is not needed"));
        return Progress::Done;
    };
    let (master, known) =
        (&group.master.address, group.replicas.iter().find(|replica| replica.address == *address));
    if known.is_some_and(is_in_sync) || (master == address && group.why_not_served().is_none()) {
        note(&format!("{name}: {address} is in sync"));
        return Progress::Done;
    }
    if known.is_some_and(|it| it.standby && has_caught_up(group, it)) {
        note(&format!("{name}: {address} replicates as a standby"));
        return Progress::Done;
    }
    let mut connection = fleet.server(address);
    let info = match connection.info() {
        Ok(info) => info,
        Err(error) => return Progress::Waiting(error.problem),
    };
    // The master may have changed since the folder was written, and sentinels discover only its direct replicas.
    if known.is_none()
        && master != address
        && !info.follows(master)
        && let Err(error) = connection.call(&["REPLICAOF", &master.host, &master.port.to_string()])
    {
        return Progress::Waiting(error.problem);
    }
    if info.replication().is_syncing || info.number("loading") > 0 {
        return Progress::Syncing(format!("{address} is copying the data of {name}"));
    }
    Progress::Waiting(maintenance(group).unwrap_or_else(|| {
        format!("{address} is not in sync; see `journalctl -u vedette-server@{}`", address.port)
    }))
}
