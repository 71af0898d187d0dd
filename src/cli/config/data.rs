//! `vedette config set`, `unset` and `show` for the settings that the data servers of a group or cluster share.

use super::change::{CLUSTER_KEYS, Change, FLEET_KEYS, canonical_key, print_dry_run};
use super::eviction::{self, MemorySettings};
use super::set::{NamedScope, Options, Pair};
use crate::base::config::server::{directives, group_settings};
use crate::base::model::Address;
use crate::base::model::differences::Unapplied;
use crate::base::model::settings::Scope;
use crate::base::model::shared_state::SharedStatus;
use crate::base::model::status::{InstanceStatus, Status};
use crate::base::stdx::text::one_line;
use crate::client::dataset::{Dataset, resolve_name};
use crate::client::fleet::{FleetClient, Sent, list, refuse_observers};
use crate::client::output::render;
use crate::client::sentinel::client::Client;
use crate::client::{Failure, print_result};
use crate::sentinel::io::group_setting_keys;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// Longer than the time after which a sentinel reports a server as failed.
const WAIT_MAX: Duration = Duration::from_secs(20);

/// The new value of each setting. `None` unsets it.
type Values = BTreeMap<&'static str, Option<String>>;

/// Whether the key names a directive of the data server, and no setting of the sentinels.
pub(crate) fn is_data_key(key: &str) -> bool {
    !is_sentinel_key(key) && directives::find(key).is_some()
}

pub(super) fn is_sentinel_key(key: &str) -> bool {
    let key = canonical_key(key);
    group_setting_keys().chain(CLUSTER_KEYS).chain(FLEET_KEYS).any(|known| known == key)
}

/// Whether the first word of a command is a key, so that the name was left out. A name takes precedence.
pub(super) fn is_key_and_no_name(status: &Status, word: &str) -> bool {
    resolve_name(status, Some(word)).is_err() && (is_sentinel_key(word) || is_data_key(word))
}

pub(super) fn set(
    session: &mut FleetClient,
    name: &str,
    pairs: &[Pair<'_>],
    Options { scope, dry_run, json }: Options,
) -> Result<(), Failure> {
    let mut values = Values::new();
    for &(key, value) in pairs {
        if is_sentinel_key(key) {
            return Err(needs_own_command(key));
        }
        let (key, value) = group_settings::validate(key, value).map_err(unchanged)?;
        values.insert(key, Some(value));
    }
    let dataset = find(session, Some(name))?;
    match (scope, scope_of(&dataset)) {
        (Some(NamedScope::Group), Scope::Cluster) => {
            Err(unchanged(format!("for data settings, '{name}' is the cluster")))
        }
        (Some(NamedScope::Cluster), Scope::Group) => Err(unchanged(format!("no cluster is named '{name}'"))),
        _ => {
            let memory = MemorySettings::read(|key| values.get(key)?.as_deref());
            let shared = fetch(session, name, |_| true)?.settings;
            if !memory.is_empty() {
                eviction::warn_of_set(&dataset, &shared, memory);
            }
            if dry_run {
                return print_dry_run(&changes(&dataset, &shared, &values), line, json);
            }
            commit(session, &dataset, &values, json)
        }
    }
}

pub(super) fn unset(
    session: &mut FleetClient,
    name: Option<&str>,
    keys: &[String],
    json: bool,
) -> Result<(), Failure> {
    let entry = |key: &String| match is_sentinel_key(key) {
        true => Err(needs_own_command(key)),
        false => group_settings::find(key).map(|row| (row.name, None)).map_err(unchanged),
    };
    let values = keys.iter().map(entry).collect::<Result<Values, _>>()?;
    let dataset = find(session, name)?;
    let name = dataset.name.as_str();
    eviction::warn_of_unset(name, &fetch(session, name, |_| true)?.settings, |key| values.contains_key(key));
    commit(session, &dataset, &values, json)
}

/// The two kinds are separate log entries, so one command could succeed by half.
pub(crate) fn needs_own_command(key: &str) -> Failure {
    unchanged(format!(
        "{key} is a setting of the sentinels; change it and the data settings with separate commands"
    ))
}

pub(crate) fn unchanged(reason: impl std::fmt::Display) -> Failure {
    Failure::usage(format!("{reason}. Nothing was changed"))
}

pub(crate) fn find(session: &mut FleetClient, name: Option<&str>) -> Result<Dataset, Failure> {
    let status = session.status()?;
    refuse_observers(&status)?;
    Dataset::find(&status, name)
}

fn scope_of(dataset: &Dataset) -> Scope {
    if dataset.cluster.is_some() { Scope::Cluster } else { Scope::Group }
}

fn commit(session: &mut FleetClient, dataset: &Dataset, values: &Values, json: bool) -> Result<(), Failure> {
    let name = dataset.name.as_str();
    let before = fetch(session, name, |_| true)?;
    submit(session, name, values)?;

    let committed =
        |failure: Failure| Failure::new(format!("the change is committed, but {}", failure.message));
    let is_current = |state: &SharedStatus| {
        state.revision > before.revision
            || values.iter().all(|(key, value)| state.settings.get(*key) == value.as_ref())
    };
    let after = fetch(session, name, is_current).map_err(committed)?;
    let (failed, answering) = await_servers(session, &after).map_err(committed)?;
    let sets = values.values().any(Option::is_some);
    let others = after.servers.iter().filter(|server| failed.iter().all(|it| it.server != server.address));
    let (reachable, pending): (Vec<_>, Vec<_>) =
        others.partition(|server| answering.contains(&server.address));
    let (applied, kept): (Vec<_>, Vec<_>) =
        reachable.into_iter().partition(|it| sets || it.revision.is_some());
    let [applied, kept, pending] =
        [applied, kept, pending].map(|all| Vec::from_iter(all.into_iter().map(|it| &it.address)));

    let changes = changes(dataset, &before.settings, values);
    let mut text: String = changes.iter().map(line).collect();
    text.push_str(&servers_line(
        if sets { "In force on" } else { "The values from their start apply again on" },
        &applied,
    ));
    text.push_str(&servers_line("The last values stay until you change them with CONFIG SET on", &kept));
    text.push_str(&servers_line(if sets { "Applied when they return" } else { "Not reachable" }, &pending));
    let result = serde_json::json!({
        "changes": changes, "applied": applied, "kept": kept, "pending": pending, "failed": failed,
    });
    print_result(json, &result, text)?;
    match failed.first() {
        None => Ok(()),
        Some(Unapplied { server, reason, .. }) => Err(committed(Failure::new(format!(
            "{server} has not applied it: {reason}. Remove that cause, set another value, or run: {}",
            session.command(&Vec::from_iter(
                ["config", "unset", name].into_iter().chain(values.keys().copied())
            ))
        )))),
    }
}

fn changes(dataset: &Dataset, shared: &BTreeMap<String, String>, values: &Values) -> Vec<Change> {
    let change = |(key, new): (&&str, &Option<String>)| Change {
        scope: scope_of(dataset),
        name: dataset.name.clone(),
        key: (*key).to_owned(),
        old: shared.get(*key).map(|old| shown(old)).unwrap_or_default(),
        new: new.as_deref().map(shown).unwrap_or_default(),
    };
    values.iter().map(change).collect()
}

/// Without a shared value, a server has that of its file, and not none.
fn line(change: &Change) -> String {
    let Change { name, key, old, new, .. } = change;
    match old.is_empty() && !new.is_empty() {
        true => format!("{name}: {key} (each server's own) -> {new}\n"),
        false => change.line(),
    }
}

fn submit(session: &mut FleetClient, name: &str, values: &Values) -> Result<(), Failure> {
    let set =
        Vec::from_iter(values.iter().filter_map(|(key, value)| Some([*key, value.as_deref()?])).flatten());
    let unset = Vec::from_iter(values.iter().filter(|(_, value)| value.is_none()).map(|(key, _)| *key));
    for (verb, words) in [("SET", set), ("UNSET", unset)] {
        if !words.is_empty() {
            session.request(&[vec!["SENTINEL", "SHARED", verb, name], words].concat())?;
        }
    }
    Ok(())
}

/// An empty value differs from none, as in `save ""`.
fn shown(value: &str) -> String {
    if value.is_empty() { "\"\"".to_owned() } else { one_line(value).into_owned() }
}

/// Empty if there is no server.
pub(crate) fn servers_line(label: &str, servers: &[&Address]) -> String {
    let names = Vec::from_iter(servers.iter().map(ToString::to_string));
    if names.is_empty() {
        String::new()
    } else {
        format!("{label}: {}\n", list(names.iter().map(String::as_str)))
    }
}

fn fetch(
    session: &mut FleetClient,
    name: &str,
    is_current: impl Fn(&SharedStatus) -> bool,
) -> Result<SharedStatus, Failure> {
    let (command, since) = (["SENTINEL", "SHARED", "STATUS", name].map(str::to_owned), Instant::now());
    loop {
        let failure = match session.send(&command) {
            Sent::Accepted(reply) => match serde_json::from_slice(reply.as_bytes().unwrap_or_default()) {
                Ok(state) if is_current(&state) => return Ok(state),
                Ok(_) => Failure::new(format!("the sentinel at {} does not show it", session.address())),
                Err(error) => {
                    return Err(Failure::new(format!(
                        "{} sent settings that this version cannot read ({error}); use the same vedette version",
                        session.address()
                    )));
                }
            },
            Sent::Refused(failure) => return Err(failure),
            Sent::Retry(failure) | Sent::Unknown(failure) => failure,
        };
        if since.elapsed() > WAIT_MAX {
            return Err(failure);
        }
        session.pause(since)?;
    }
}

/// Waits until each reachable server has applied the state or failed to. Returns those that failed, and all that
/// were checked.
fn await_servers(
    session: &mut FleetClient,
    state: &SharedStatus,
) -> Result<(Vec<Unapplied>, Vec<Address>), Failure> {
    let since = Instant::now();
    loop {
        let dataset = Dataset::find(&leader_status(session)?, Some(&state.name))?;
        let groups = || dataset.shards.iter().map(|shard| &shard.group.differences);
        let unapplied = Vec::from_iter(groups().flat_map(|it| it.unapplied.clone()));
        let is_late = since.elapsed() > WAIT_MAX;
        match groups().all(|it| it.revision >= state.revision) {
            true if is_late || unapplied.iter().all(|it| it.failed) => {
                let is_loading = |it: &InstanceStatus| {
                    it.stats.as_ref().is_none_or(|it| it.persistence.loading == Some(true))
                };
                let servers = dataset.shards.iter().flat_map(|shard| shard.group.servers());
                let checked = servers.filter(|server| server.reachable && !is_loading(server));
                return Ok((unapplied, checked.map(|server| server.address.clone()).collect()));
            }
            false if is_late => {
                let status = session.command(&["status"]);
                return Err(Failure::new(format!("the sentinels do not show it yet; see {status}")));
            }
            _ => session.pause(since)?,
        }
    }
}

/// Prefers the leader, because only it gets the servers' replies to the change.
fn leader_status(session: &mut FleetClient) -> Result<Status, Failure> {
    let status = session.status()?;
    let leader = status.peers.iter().find(|peer| Some(peer.id) == status.raft_leader && peer.connected);
    let of_leader =
        leader.and_then(|peer| Client::connect_to(session.target(), &peer.address).ok()?.status().ok());
    Ok(of_leader.filter(|it| it.fresh && it.cluster_id == status.cluster_id).unwrap_or(status))
}

/// The shared state of the named group or cluster, or of all, and its text.
pub(crate) fn show(
    session: &mut FleetClient,
    name: Option<&str>,
) -> Result<(Vec<SharedStatus>, String), Failure> {
    let status = session.status()?;
    let (mut owners, mut unread_users, mut unread_settings) = (BTreeSet::new(), Vec::new(), Vec::new());
    for group in status.groups.iter().filter(|group| !group.differences.is_empty()) {
        let cluster =
            status.clusters.iter().find(|cluster| cluster.shards.iter().any(|it| it.name == group.name));
        let owner = cluster.map_or(&group.name, |cluster| &cluster.name);
        if name.is_none_or(|name| name == owner || name == group.name) {
            owners.extend((group.differences.revision > 0).then_some(owner));
            unread_users.extend(&group.differences.unread_users);
            unread_settings.extend(&group.differences.unread_settings);
        }
    }
    let states =
        owners.into_iter().map(|owner| fetch(session, owner, |_| true)).collect::<Result<Vec<_>, _>>()?;
    let mut text: String = states.iter().map(section).collect();
    text.push_str(&servers_line("Users are not compared, because ACL LIST is refused by", &unread_users));
    text.push_str(&servers_line(
        "Settings are not fully compared, because CONFIG GET is refused by",
        &unread_settings,
    ));
    Ok((states, text))
}

fn section(state: &SharedStatus) -> String {
    let mut table = render::table(&["key", "shared"]);
    for (key, value) in &state.settings {
        table.add_row([shown(key), shown(value)]);
    }
    for (label, users) in [("users", &state.users), ("deleted users", &state.deleted_users)] {
        if !users.is_empty() {
            table.add_row([label.to_owned(), shown(&list(users.iter().map(String::as_str)))]);
        }
    }
    if table.is_empty() {
        String::new()
    } else {
        format!("data servers of {}\n{}\n", state.name, render::indent(&table))
    }
}
