//! Resource figures of one data server, read from its INFO. They are only reported; no decision uses them.
//!
//! A figure that the server omits, or that is not a plain number, is `None`. Of the server's text, only
//! its version is kept.

use super::commit_stats::CommitStats;
use super::info::Info;
use super::software::Software;
use serde::{Deserialize, Serialize};

/// The values of `maxmemory-policy`. Any other is reported as `other`, so that a server cannot create metric
/// labels.
const POLICIES: [&str; 10] = [
    "noeviction",
    "allkeys-lru",
    "allkeys-lfu",
    "allkeys-lrm",
    "allkeys-random",
    "volatile-lru",
    "volatile-lfu",
    "volatile-lrm",
    "volatile-random",
    "volatile-ttl",
];

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ServerStats {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub software: Option<Software>,
    pub memory: MemoryStats,
    pub clients: ClientStats,
    pub commands: CommandStats,
    pub keys: KeyStats,
    pub persistence: PersistenceStats,
    /// Only a synchronous master has them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub commits: Option<CommitStats>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MemoryStats {
    pub used_bytes: Option<u64>,
    pub resident_bytes: Option<u64>,
    /// `maxmemory`. `None` if there is no limit.
    pub limit_bytes: Option<u64>,
    /// `total_system_memory`. Only within the sentinel.
    #[serde(skip)]
    pub machine_bytes: Option<u64>,
    /// `maxmemory-policy`.
    pub policy: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClientStats {
    pub connected: Option<u64>,
    pub blocked: Option<u64>,
    /// `maxclients`.
    pub limit: Option<u64>,
    pub rejected_total: Option<u64>,
    /// Sessions of transparent proxies. Only a bundled server reports them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub proxy_sessions: Option<u64>,
    /// The size of the replies that are kept for those sessions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub proxy_reply_bytes: Option<u64>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CommandStats {
    pub total: Option<u64>,
    /// The server's own estimate, from its last few seconds.
    pub per_second: Option<u64>,
    /// The same without supervision and replication heartbeats. Only a bundled server reports it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) client_per_second: Option<u64>,
    pub errors_total: Option<u64>,
    pub hits_total: Option<u64>,
    pub misses_total: Option<u64>,
}

impl CommandStats {
    /// Commands per second: those of clients if known, or else all.
    pub(crate) fn shown_rate(&self) -> Option<u64> {
        self.client_per_second.or(self.per_second)
    }
}

/// Sums over all databases.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct KeyStats {
    pub count: u64,
    pub with_expiry: u64,
    pub evicted_total: Option<u64>,
    pub expired_total: Option<u64>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PersistenceStats {
    pub loading: Option<bool>,
    /// Milliseconds since the Unix epoch. A server that has not saved reports its start time.
    pub last_save_ms: Option<u64>,
    pub last_save_ok: Option<bool>,
    pub changes_since_save: Option<u64>,
    pub aof_enabled: Option<bool>,
    /// `None` while the AOF is off.
    pub aof_write_ok: Option<bool>,
    /// `None` while the AOF is off.
    pub aof_rewrite_ok: Option<bool>,
}

/// Of `maxmemory`.
pub(crate) const NEAR_LIMIT_PERCENT: u128 = 90;

impl ServerStats {
    pub(crate) fn is_near_memory_limit(&self) -> bool {
        let figures = self.memory.used_bytes.zip(self.memory.limit_bytes);
        figures.is_some_and(|(used, limit)| u128::from(used) * 100 > NEAR_LIMIT_PERCENT * u128::from(limit))
    }

    /// Whether it makes room at its `maxmemory`. A few keys with an expiry time would soon be gone.
    pub(crate) fn evicts(&self) -> bool {
        let has_volatile_keys = self.keys.with_expiry > 0 && self.keys.with_expiry >= self.keys.count / 10;
        self.memory.policy.as_ref().is_some_and(|policy| {
            policy.starts_with("allkeys-") || (policy.starts_with("volatile-") && has_volatile_keys)
        })
    }

    /// Reads a full INFO.
    pub fn read(info: &Info<'_>) -> Self {
        let mut stats = ServerStats {
            software: Software::read(info),
            persistence: PersistenceStats::read(info),
            commits: CommitStats::read(info),
            ..ServerStats::default()
        };
        let ServerStats { memory, clients, commands, keys, .. } = &mut stats;
        for (name, value) in info.fields() {
            let number = || value.parse::<u64>().ok();
            match name {
                "used_memory" => memory.used_bytes = number(),
                "used_memory_rss" => memory.resident_bytes = number(),
                "maxmemory" => memory.limit_bytes = number().filter(|limit| *limit > 0),
                "total_system_memory" => memory.machine_bytes = number().filter(|total| *total > 0),
                "maxmemory_policy" => {
                    memory.policy = Some(if POLICIES.contains(&value) { value } else { "other" }.to_owned());
                }
                "connected_clients" => clients.connected = number(),
                "blocked_clients" => clients.blocked = number(),
                "maxclients" => clients.limit = number().filter(|limit| *limit > 0),
                "rejected_connections" => clients.rejected_total = number(),
                "proxy_sessions" => clients.proxy_sessions = number(),
                "proxy_reply_bytes" => clients.proxy_reply_bytes = number(),
                "total_commands_processed" => commands.total = number(),
                "instantaneous_ops_per_sec" => commands.per_second = number(),
                "instantaneous_client_ops_per_sec" => commands.client_per_second = number(),
                "total_error_replies" => commands.errors_total = number(),
                "keyspace_hits" => commands.hits_total = number(),
                "keyspace_misses" => commands.misses_total = number(),
                "evicted_keys" => keys.evicted_total = number(),
                "expired_keys" => keys.expired_total = number(),
                _ if is_database(name) => keys.add_database(value),
                _ => {}
            }
        }
        stats
    }
}

fn is_database(field: &str) -> bool {
    field.strip_prefix("db").is_some_and(|index| index.parse::<u32>().is_ok())
}

impl KeyStats {
    /// Adds `keys=12,expires=3,avg_ttl=0`.
    fn add_database(&mut self, line: &str) {
        for (name, value) in line.split(',').filter_map(|pair| pair.split_once('=')) {
            let sum = match name {
                "keys" => &mut self.count,
                "expires" => &mut self.with_expiry,
                _ => continue,
            };
            *sum = sum.saturating_add(value.parse().unwrap_or(0));
        }
    }
}

impl PersistenceStats {
    /// Needs only the `persistence` section.
    pub(crate) fn read(info: &Info<'_>) -> Self {
        let flag = |field: &str, yes: &str, no: &str| {
            info.get(field).filter(|value| *value == yes || *value == no).map(|value| value == yes)
        };
        let aof_enabled = flag("aof_enabled", "1", "0");
        // Redis keeps an AOF error after the AOF is turned off.
        let aof_status = |field: &str| flag(field, "ok", "err").filter(|_| aof_enabled == Some(true));
        PersistenceStats {
            loading: flag("loading", "1", "0"),
            last_save_ms: info.offset("rdb_last_save_time").and_then(|seconds| seconds.checked_mul(1000)),
            last_save_ok: flag("rdb_last_bgsave_status", "ok", "err"),
            changes_since_save: info.offset("rdb_changes_since_last_save"),
            aof_enabled,
            aof_write_ok: aof_status("aof_last_write_status"),
            aof_rewrite_ok: aof_status("aof_last_bgrewrite_status"),
        }
    }

    /// The operations whose last attempt failed.
    pub(crate) fn failures(&self) -> Vec<&'static str> {
        let results = [
            ("RDB save", self.last_save_ok),
            ("AOF write", self.aof_write_ok),
            ("AOF rewrite", self.aof_rewrite_ok),
        ];
        results.into_iter().filter(|(_, ok)| *ok == Some(false)).map(|(operation, _)| operation).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> ServerStats {
        ServerStats::read(&Info::parse(text))
    }

    #[test]
    fn keys_are_summed_over_databases() {
        let keys = read("db0:keys=12,expires=3,avg_ttl=9\r\ndb7:keys=5,expires=1\r\ndbx:keys=100\r\n").keys;
        assert_eq!((keys.count, keys.with_expiry), (17, 4));
        assert_eq!(read("db0:keys=18446744073709551615\r\ndb1:keys=1\r\n").keys.count, u64::MAX);
    }

    #[test]
    fn malformed_values_are_unknown() {
        let text = "used_memory:-1\r\nconnected_clients:NaN\r\nloading:yes\r\nrdb_last_bgsave_status:?\r\n\
                    rdb_last_save_time:18446744073709551615\r\nmaxmemory:0\r\n";
        assert_eq!(read(text), ServerStats::default());
        assert_eq!(read("maxmemory_policy:\"} 1\r\n").memory.policy.as_deref(), Some("other"));
    }

    #[test]
    fn aof_errors_count_only_while_the_aof_is_on() {
        let failures = |on: u8| {
            let text =
                format!("aof_enabled:{on}\r\naof_last_write_status:err\r\nrdb_last_bgsave_status:ok\r\n");
            read(&text).persistence.failures()
        };
        assert_eq!(failures(1), ["AOF write"]);
        assert!(failures(0).is_empty());
    }
}
