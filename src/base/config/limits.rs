//! Limits on the size of a configuration, and the errors that name them. docs/reference/limits.md lists the limits that users
//! can meet, and a test compares that page with the constants.

use super::ConfigError;
use super::sentinel::SentinelConfig;

/// A sentinel.yaml, sentinel.conf or agent.yaml. Redis Sentinel rewrites about 1 KiB into its file for each group.
pub(crate) const FILE_BYTES_MAX: usize = 4 << 20;
/// A redis.conf together with everything that it includes.
pub(crate) const SERVER_FILES_BYTES_MAX: usize = 16 << 20;
const SERVER_FILES_MAX: usize = 4096;
/// Errors reported for one file.
pub(super) const ERRORS_MAX: usize = 50;

/// Bounded by the size of a Raft snapshot; see `sentinel::ledger::limits`.
pub(crate) const GROUPS_MAX: usize = 2048;
pub(crate) const REPLICAS_MAX: usize = 128;
pub(crate) const CLUSTERS_MAX: usize = 64;
/// The list of shards must fit one log entry.
pub(crate) const SHARDS_MAX: usize = 1024;
pub(crate) const SENTINELS_MAX: usize = 32;
pub(crate) const WEBHOOKS_MAX: usize = 256;
pub(crate) const USERS_MAX: usize = 10_000;
/// The name of a group or a webhook.
pub(crate) const NAME_BYTES_MAX: usize = 128;

/// A maximum, what it counts, and what to do when it is exceeded.
pub(crate) struct Limit {
    max: usize,
    unit: &'static str,
    remedy: &'static str,
}

impl Limit {
    /// The error message, if `count` is past the limit.
    pub(crate) fn exceeded_by(&self, count: usize) -> Option<String> {
        let Limit { max, unit, remedy } = self;
        (count > *max).then(|| format!("more than the limit of {max} {unit}; {remedy}"))
    }
}

pub(super) const GROUPS: Limit =
    Limit { max: GROUPS_MAX, unit: "groups", remedy: "give some of them to another fleet of sentinels" };
pub(super) const REPLICAS: Limit =
    Limit { max: REPLICAS_MAX, unit: "replicas in a group", remedy: "leave out those that are gone" };
pub(super) const CLUSTERS: Limit =
    Limit { max: CLUSTERS_MAX, unit: "clusters", remedy: "give some of them to another fleet of sentinels" };
pub(super) const SHARDS: Limit =
    Limit { max: SHARDS_MAX, unit: "shards in a cluster", remedy: "use larger shards or a second cluster" };
pub(super) const SENTINELS: Limit =
    Limit { max: SENTINELS_MAX, unit: "sentinels in a fleet", remedy: "three or five are usual" };
pub(super) const GROUP_NAME: Limit =
    Limit { max: NAME_BYTES_MAX, unit: "bytes in a group's name", remedy: "shorten it" };
pub(super) const SERVER_FILES: Limit =
    Limit { max: SERVER_FILES_MAX, unit: "configuration files", remedy: "include each file only once" };
pub(crate) const SERVER_FILES_BYTES: Limit = Limit {
    max: SERVER_FILES_BYTES_MAX,
    unit: "bytes in all configuration files",
    remedy: "check which files `include` matches",
};
const WEBHOOKS: Limit =
    Limit { max: WEBHOOKS_MAX, unit: "webhooks", remedy: "let one webhook serve several `groups`" };
const USERS: Limit = Limit { max: USERS_MAX, unit: "users", remedy: "remove those that are not needed" };

pub(crate) fn file_too_large(bytes_max: usize) -> String {
    let limit =
        if bytes_max < 1 << 20 { format!("{bytes_max} bytes") } else { format!("{} MiB", bytes_max >> 20) };
    format!("the file is larger than the limit of {limit}; is it the right one?")
}

pub(super) fn check_file_size(text: &str) -> Result<(), ConfigError> {
    if text.len() > FILE_BYTES_MAX {
        return Err(ConfigError::key("", file_too_large(FILE_BYTES_MAX)));
    }
    Ok(())
}

/// Ends a list of errors that was cut short.
pub(super) fn more_errors() -> ConfigError {
    ConfigError::key("", "the rest of the file was not checked; correct the errors above and try again")
}

/// Returns an error for every list that exceeds its limit.
pub(super) fn check_counts(config: &SentinelConfig) -> Vec<ConfigError> {
    let lists = [
        ("peers", &SENTINELS, config.peers.len()),
        ("masters", &GROUPS, config.masters.len()),
        ("webhooks", &WEBHOOKS, config.webhooks.len()),
        ("users", &USERS, config.users.len()),
        ("http-users", &USERS, config.http_users.len()),
    ];
    let mut errors: Vec<ConfigError> = lists
        .into_iter()
        .filter_map(|(key, limit, count)| Some(ConfigError::key(key, limit.exceeded_by(count)?)))
        .collect();
    errors.extend(config.masters.iter().enumerate().filter_map(|(index, master)| {
        let message = REPLICAS.exceeded_by(master.replicas.len())?;
        Some(ConfigError::key(format!("masters[{index}].replicas"), message))
    }));
    errors
}
