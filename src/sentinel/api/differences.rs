//! Compares the users and settings of each replica with its master, of each shard's master with the first one, and of
//! every server with the shared state.

use crate::base::config::server::group_settings;
use crate::base::model::Address;
use crate::base::model::differences::{
    Differences, OverriddenFile, SettingDifference, Unapplied, UserDifference,
};
use crate::base::model::shared_state::{ServerReport, SharedState, UserSharing};
use crate::base::model::software::Software;
use crate::base::stdx::time::Instant;
use crate::sentinel::ledger::{Group, Ledger};
use crate::sentinel::monitor::configuration::settings::{config_set_obstacle, is_for_bundled_servers};
use crate::sentinel::monitor::configuration::{ServerConfiguration, printable, shared_report};
use crate::sentinel::monitor::instances::Registry;
use crate::sentinel::monitor::sdown;

const USERS_MAX: usize = 16;
/// Shards of different weights are meant to have different sizes.
const SIZE_SETTINGS: [&str; 3] = ["maxmemory", "maxmemory-clients", "maxclients"];

#[derive(Clone, Copy)]
struct Server<'a> {
    address: &'a Address,
    known: &'a ServerConfiguration,
    report: Option<&'a ServerReport>,
    software: Option<&'a Software>,
}

impl<'a> Server<'a> {
    fn reachable(registry: &'a Registry, group: &Group, address: &'a Address, now: Instant) -> Option<Self> {
        let instance = registry.get(address).filter(|it| !sdown::suspect(it, group, now))?;
        let info = instance.current_info().filter(|info| !info.loading)?;
        let software = instance.stats.as_ref().and_then(|stats| stats.software.as_ref());
        Some(Server { address, known: &instance.configuration, report: shared_report(info), software })
    }
}

pub(super) fn of_group(ledger: &Ledger, registry: &Registry, group: &Group, now: Instant) -> Differences {
    let shared = ledger.shared_state(group);
    let mut found =
        Differences { revision: shared.map_or(0, |state| state.revision), ..Differences::default() };
    let servers =
        Vec::from_iter(group.instances().filter_map(|it| Server::reachable(registry, group, it, now)));
    let master = servers.iter().find(|server| *server.address == group.master);
    let first_shard = first_shard(ledger, registry, group, now);
    let has_bundled = servers.iter().any(|server| server.report.is_some());
    for server in &servers {
        found.unread_users.extend(server.known.users.is_refused().then(|| server.address.clone()));
        found.unread_settings.extend(server.known.settings.is_refused().then(|| server.address.clone()));
        if let Some(report) = server.report.filter(|report| !report.overridden.is_empty()) {
            found.overridden_files.push(OverriddenFile {
                server: server.address.clone(),
                users: report.overridden.iter().take(USERS_MAX).map(|name| printable(name)).collect(),
                is_aclfile: report.has_aclfile,
            });
        }
        if let Some(unapplied) = unapplied(group, server, shared, has_bundled, now) {
            found.unapplied.push(unapplied);
        } else if let Some(shared) = shared {
            add_local_changes(&mut found, server, shared);
        }
        let reference =
            if *server.address == group.master { first_shard } else { master.map(|it| (*it, true)) };
        let Some((reference, is_same_size)) = reference else { continue };
        add_users(&mut found, server, &reference);
        let Some((ours, theirs)) = server.known.settings.confirmed_with(&reference.known.settings) else {
            continue;
        };
        for (name, value, expected) in ours.differences(theirs) {
            let is_shared =
                shared.is_some_and(|state| state.setting_values().any(|(other, _)| other == name));
            if !is_shared && (is_same_size || !SIZE_SETTINGS.contains(&name)) {
                add_setting(&mut found, server, name, value, Some(reference.address), expected);
            }
        }
    }
    let can_share = registry.get(&group.master).is_some_and(|it| !it.read_only);
    let reports =
        || servers.iter().chain(first_shard.iter().map(|(server, _)| server)).map(|server| server.report);
    found.can_adopt = !found.users.is_empty()
        && can_share
        && reports().all(|report| report.is_some_and(|it| it.sharing != UserSharing::No));
    for setting in &mut found.settings {
        setting.can_set = can_share
            && group_settings::validate(&setting.name, &setting.expected).is_ok()
            && (config_set_obstacle(group, &setting.name, &setting.expected).is_none()
                || reports().all(|report| report.is_some()));
    }
    found
}

/// The first reachable master among the shards before this one, and whether both shards have the same weight.
fn first_shard<'a>(
    ledger: &'a Ledger,
    registry: &'a Registry,
    group: &Group,
    now: Instant,
) -> Option<(Server<'a>, bool)> {
    let cluster = ledger.cluster_of(group)?;
    let weight = cluster.state_of(group)?.weight;
    cluster.map.shards.iter().take_while(|shard| shard.name != group.name).find_map(|shard| {
        let other = ledger.group(&shard.name)?;
        Some((
            Server::reachable(registry, other, &other.master, now)?,
            cluster.state_of(other)?.weight == weight,
        ))
    })
}

fn unapplied(
    group: &Group,
    server: &Server<'_>,
    shared: Option<&SharedState>,
    has_bundled: bool,
    now: Instant,
) -> Option<Unapplied> {
    let known = server.known;
    let result = |reason: String, settings: Vec<String>, is_certain: bool| {
        Some(Unapplied {
            server: server.address.clone(),
            reason,
            settings,
            failed: is_certain || known.is_overdue(now),
        })
    };
    if let Some(report) = server.report {
        if shared.is_some_and(|state| report.revision < state.revision) {
            let reason = "it has an older revision; the leader must reach it, with the permission +vedette";
            return result(reason.to_owned(), Vec::new(), false);
        }
        let error = report.error.as_ref()?;
        let names = shared.into_iter().flat_map(SharedState::setting_values).map(|(name, _)| name.to_owned());
        return result(
            printable(error),
            names.filter(|name| error.contains(&format!("'{name}'"))).collect(),
            true,
        );
    }
    let shared = shared?;
    let (name, wanted) =
        known.missing(shared).find(|(name, value)| !(has_bundled && is_for_bundled_servers(name, value)))?;
    let refusal = config_set_obstacle(group, name, wanted).or_else(|| known.rejection(shared, name));
    let reason = match (refusal, known.settings.latest().and_then(|settings| settings.get(name))) {
        (Some(refusal), _) => format!("{name} cannot be set ({refusal})"),
        _ if known.settings.is_refused() => "it refuses CONFIG GET to the sentinels".to_owned(),
        (_, Some(value)) => {
            format!("its {name} is '{}' instead of '{}'", printable(value), printable(wanted))
        }
        (_, None) => format!("it reports no {name}"),
    };
    result(reason, vec![name.to_owned()], known.rejection(shared, name).is_some())
}

/// Shared settings that CONFIG SET has overridden on this server.
fn add_local_changes(found: &mut Differences, server: &Server<'_>, shared: &SharedState) {
    let Some((settings, _)) = server.known.settings.confirmed_with(&server.known.settings) else { return };
    for (name, expected) in server.known.missing(shared) {
        if let Some(value) = settings.get(name) {
            add_setting(found, server, name, value, None, expected);
        }
    }
}

fn add_setting(
    found: &mut Differences,
    server: &Server<'_>,
    name: &str,
    value: &str,
    reference: Option<&Address>,
    expected: &str,
) {
    if found.settings.iter().all(|listed| listed.name != name) {
        found.settings.push(SettingDifference {
            name: name.to_owned(),
            server: server.address.clone(),
            value: printable(value),
            reference: reference.cloned(),
            expected: printable(expected),
            can_set: false,
        });
    }
}

fn add_users(found: &mut Differences, server: &Server<'_>, reference: &Server<'_>) {
    let (ours, theirs) = (server.known, reference.known);
    let same_software = server.software == reference.software;
    let difference = |user: &str, mismatch| UserDifference {
        user: Some(printable(user)),
        server: server.address.clone(),
        reference: reference.address.clone(),
        mismatch,
    };
    if let Some((ours, theirs)) = ours.users.confirmed_with(&theirs.users) {
        let all = ours.differences(theirs, same_software).map(|(user, mismatch)| difference(user, mismatch));
        found.users.extend(all.take(USERS_MAX));
    }
    found.users.truncate(USERS_MAX);
}
