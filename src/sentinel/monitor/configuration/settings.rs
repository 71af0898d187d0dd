//! The data settings of one server, in the form in which the shared state holds them.

use super::replication_login;
use crate::base::config::server::{directives, group_settings};
use crate::base::model::server_stats::ServerStats;
use crate::base::model::shared_state::SharedState;
use crate::base::resp::Reply;
use crate::sentinel::ledger::Group;
use crate::sentinel::monitor::admission;
use crate::sentinel::monitor::info::InstanceInfo;
use crate::sentinel::monitor::request::Request;
use std::collections::BTreeSet;

/// Settings that clients notice after a failover, and whose defaults are equal in all supported servers.
const COMPARED: [&str; 13] = [
    "appendfsync",
    "appendonly",
    "client-output-buffer-limit",
    "client-query-buffer-limit",
    "databases",
    "maxclients",
    "maxmemory",
    "maxmemory-clients",
    "maxmemory-policy",
    "notify-keyspace-events",
    "proto-max-bulk-len",
    "save",
    "timeout",
];

/// The usual limit of Linux on the file descriptors of a process.
const CLIENTS_MAX: u64 = 1 << 20;

/// Sorted by name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Settings(Vec<(&'static str, Box<str>)>);

impl Settings {
    /// Takes the values of `names` from a reply to CONFIG GET.
    pub(super) fn parse(names: &[String], items: &[Reply]) -> Self {
        let values = names.iter().filter_map(|name| {
            let pair = items.as_chunks::<2>().0.iter().find(|pair| pair[0].as_str() == Some(name))?;
            if name == replication_login::PASSWORD {
                return Some((
                    replication_login::PASSWORD,
                    replication_login::password_rule(pair[1].as_bytes()?).into(),
                ));
            }
            let value = pair[1].as_str()?;
            let value =
                group_settings::validate(name, value).map_or_else(|_| value.into(), |(_, it)| it.into());
            let mut of_stock = admission::SETTINGS.into_iter().chain([replication_login::CERTIFICATE_USER]);
            let assumed = of_stock.find(|assumed| assumed == name);
            Some((assumed.or_else(|| Some(directives::find(name)?.name))?, value))
        });
        let mut values = Vec::from_iter(values);
        values.sort();
        Settings(values)
    }

    /// The few that INFO shows.
    pub(super) fn from_stats(stats: &ServerStats) -> Self {
        let values = [
            ("maxclients", stats.clients.limit.map(|limit| limit.to_string())),
            ("maxmemory", Some(stats.memory.limit_bytes.unwrap_or(0).to_string())),
            ("maxmemory-policy", stats.memory.policy.clone()),
        ];
        Settings(values.into_iter().filter_map(|(name, value)| Some((name, value?.into()))).collect())
    }

    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        let index = self.0.binary_search_by_key(&name, |(name, _)| name).ok()?;
        Some(&self.0[index].1)
    }

    /// The name, the own value and the other value of each compared setting that both servers have.
    pub(crate) fn differences<'a>(
        &'a self,
        other: &'a Self,
    ) -> impl Iterator<Item = (&'a str, &'a str, &'a str)> {
        let names: &[&str] = if self == other { &[] } else { &COMPARED };
        let has_effect = move |name: &str| {
            name != "appendfsync" || [self, other].iter().all(|it| it.get("appendonly") == Some("yes"))
        };
        let values = names.iter().filter_map(|name| Some((*name, self.get(name)?, other.get(name)?)));
        values.filter(move |(name, ours, theirs)| ours != theirs && has_effect(name))
    }
}

/// Reads the compared settings, the shared ones, and those that the admission and readiness checks need.
pub(crate) fn read_request(info: &InstanceInfo, shared: Option<&SharedState>) -> Request {
    let shared = shared.into_iter().flat_map(SharedState::setting_values).map(|(name, _)| name);
    let login = replication_login::SETTINGS.into_iter().filter(|_| !info.is_vedette);
    let assumed = admission::SETTINGS.into_iter().chain(login);
    let names = shared.filter(|name| !COMPARED.contains(name)).chain(COMPARED).chain(assumed);
    let names = BTreeSet::from_iter(names).into_iter().map(str::to_owned).collect();
    // Redis 7 added several arguments to INFO and to CONFIG GET alike.
    Request::ReadSettings { names, by_name: info.sections().is_some() }
}

/// Whether the stock servers of a group that also has bundled ones are exempt from this setting. A migration must be
/// able to give the new servers their persistence without changing that of the old ones.
pub(crate) fn is_for_bundled_servers(name: &str, value: &str) -> bool {
    matches!((name, value), ("appendonly", "yes") | ("appendfsync" | "save", _))
}

/// Why the sentinels must not apply this setting to a server of `group` with CONFIG SET.
pub(crate) fn config_set_obstacle(group: &Group, name: &str, value: &str) -> Option<&'static str> {
    match name {
        // After a restart it would load an outdated file, and enabling the AOF again would overwrite the current one.
        "appendonly" => Some("the server needs it at startup, so use CONFIG SET there and edit its file"),
        "min-replicas-to-write" | "min-replicas-max-lag" | "repl-ping-replica-period"
            if group.settings.manage_min_replicas =>
        {
            Some("the sentinels manage it unless manage-min-replicas is no")
        }
        // Redis searches for a limit that the kernel accepts in steps of 16, and serves no client meanwhile.
        "maxclients" if value.parse::<u64>().is_ok_and(|limit| limit > CLIENTS_MAX) => {
            Some("a value above 1048576 can block a stock server for minutes")
        }
        _ => None,
    }
}
