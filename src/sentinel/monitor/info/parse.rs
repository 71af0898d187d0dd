//! Parses INFO across Redis versions, and selects the sections to request next time.
//!
//! Missing or unrecognized fields are treated as unknown. This module makes no health decisions.

use super::bundled::bundled;
use super::{InstanceInfo, LISTED_MAX, LastAck, ListedReplica, Role};
use crate::base::config::policy::is_zone;
use crate::base::model::info::Info;
use crate::base::model::{Address, ReplId, RunId};
use crate::base::stdx::time::{Duration, Instant};

/// The sections that contain every parsed field.
const SECTIONS: &[&str] =
    &["server", "clients", "persistence", "stats", "replication", "errorstats", "keyspace"];
const SECTIONS_BUNDLED: &[&str] =
    &["server", "persistence", "replication", "errorstats", "keyspace", "vedette"];

/// The smallest AOF that can hold a key: an empty snapshot has 74 to 89 bytes, and SELECT with the shortest
/// write adds more than 40.
const AOF_WITH_A_KEY_BYTES_MIN: u64 = 110;
/// What the scan order adds to an empty snapshot. An older AOF of that size can hold a key.
const SCAN_ORDER_BYTES: u64 = 75;

impl InstanceInfo {
    /// `None` if the text has no data server role.
    pub(crate) fn read(text: &str, asked_at: Instant, generation: u64) -> Option<Self> {
        Self::from_fields(&Info::parse(text), asked_at, generation)
    }

    /// Like [`Self::read`], for a caller that needs the parsed fields too.
    pub(crate) fn from_fields(info: &Info<'_>, asked_at: Instant, generation: u64) -> Option<Self> {
        let role = match info.get("role")? {
            "master" => Role::Master,
            "slave" | "replica" => Role::Replica,
            _ => return None,
        };
        let replid =
            |field| info.get(field).filter(|id| id.bytes().any(|b| b != b'0')).and_then(ReplId::parse);
        let own_offset = info.offset("master_repl_offset").unwrap_or(0);
        let offset = match role {
            // Redis 8 restores the offset from the AOF manifest, but not the replication ID that it belongs to.
            Role::Master if has_aof_without_backlog(info) && replid("master_replid2").is_none() => 0,
            Role::Master => own_offset,
            Role::Replica => info.offset("slave_repl_offset").unwrap_or(own_offset),
        };
        let master = match (info.get("master_host"), info.number("master_port")) {
            (Some(host), Some(port)) => {
                u16::try_from(port).ok().filter(|port| *port != 0).map(|port| Address::new(host, port))
            }
            _ => None,
        };
        let bundled = bundled(info);
        let (history2, (keys, highest_db)) = (replid("master_replid2"), keyspace(info));
        let version = info.get("redis_version").and_then(major_and_minor);
        let link_up = info.get("master_link_status") == Some("up");
        let never_synced = history2.is_none() && !link_up;
        let seconds = info.number("master_last_io_seconds_ago").and_then(|s| u64::try_from(s).ok());
        let silence = match &bundled {
            Some(bundled) => bundled.silence,
            // Redis rounds down to whole seconds.
            None => seconds.map(|seconds| Duration::from_secs(seconds + 1)),
        };
        let listed = listed(info);
        let has_failed = |field| info.get(field) == Some("err");
        let aof_awaits_rewrite = bundled.is_some() && info.get("aof_pending_rewrite") == Some("1");
        let aof_fails = has_failed("aof_last_write_status")
            || (aof_awaits_rewrite && has_failed("aof_last_bgrewrite_status"));
        let replica_acks = listed.iter().filter(|(replica, _)| replica.online).map(|(_, ack)| *ack).collect();
        Some(InstanceInfo {
            asked_at,
            generation,
            run_id: info.get("run_id").and_then(RunId::parse),
            role,
            history: replid("master_replid"),
            offset,
            continues_own_data: history2.is_some(),
            history2,
            // INFO gives the first byte that is no longer shared, -1 for none.
            offset2: info.offset("second_repl_offset").unwrap_or(0).saturating_sub(1),
            backlog_start: info
                .offset("repl_backlog_first_byte_offset")
                .and_then(|first| first.checked_sub(1)),
            master: master.filter(|_| role == Role::Replica),
            link_up,
            syncing: info.get("master_sync_in_progress") == Some("1"),
            silence,
            loading: info.get("loading") == Some("1"),
            cannot_persist: aof_fails
                || has_failed("rdb_last_bgsave_status")
                || info.get("vedette_state").is_some(),
            has_aof: info.get("aof_enabled") == Some("1"),
            aof_fails,
            aof_awaits_rewrite,
            stock_aof_bytes: info.offset("aof_current_size").filter(|_| {
                bundled.is_none()
                    && info.offset("aof_rewrite_in_progress") != Some(1)
                    && info.offset("aof_rewrite_scheduled") != Some(1)
                    && info.get("aof_last_bgrewrite_status") != Some("err")
            }),
            has_config_file: info.get("config_file").map(|path| !path.is_empty()),
            priority: info
                .number("slave_priority")
                .or_else(|| info.number("replica_priority"))
                .unwrap_or(100),
            zone: info.get("availability_zone").filter(|zone| is_zone(zone)).map(str::to_owned),
            is_announced: info.get("replica_announced") != Some("0"),
            replicas: listed.into_iter().map(|(replica, _)| replica).collect(),
            replica_acks,
            keys,
            keys_outside_db0: keys.saturating_sub(info.get("db0").and_then(key_count).unwrap_or(0)),
            forgets_history: info.get("aof_enabled") == Some("1") || version.is_some_and(|it| it < (7, 0)),
            untouched: info.number("rdb_changes_since_last_save") == Some(0)
                && info.number("rdb_saves") == Some(0),
            lacks_backlog: bundled.is_none() && info.get("repl_backlog_active") == Some("0"),
            began_empty: never_synced.then(|| began_empty(info, keys, bundled.is_some())).flatten(),
            connected_clients: info.offset("connected_clients"),
            takes_sections: bundled.is_some() || version >= Some((7, 0)),
            is_writable_replica: info.get("slave_read_only").map(|value| value == "0"),
            highest_db,
            is_vedette: bundled.is_some(),
            is_too_old: version.is_some_and(|it| it < (6, 2)),
            is_in_cluster_mode: info.get("redis_mode").or_else(|| info.get("server_mode")) == Some("cluster"),
            bundled,
        })
    }

    /// The sections to request next time, if the server accepts several.
    pub(crate) fn sections(&self) -> Option<&'static [&'static str]> {
        let sections = if self.bundled.is_some() { SECTIONS_BUNDLED } else { SECTIONS };
        self.takes_sections.then_some(sections)
    }
}

/// A stock server with an append-only file that has no replication backlog.
fn has_aof_without_backlog(info: &Info<'_>) -> bool {
    info.get("aof_enabled") == Some("1")
        && info.get("repl_backlog_active") == Some("0")
        && info.get("vedette_role").is_none()
}

/// Each replica with its last acknowledgement, from `slave0:ip=10.0.0.2,port=6379,state=online,offset=1,lag=0`.
fn listed(info: &Info<'_>) -> Vec<(ListedReplica, LastAck)> {
    let line = |(name, value): (&str, &str)| {
        let number = name.strip_prefix("slave")?;
        if number.is_empty() || !number.bytes().all(|b| b.is_ascii_digit()) {
            return None;
        }
        let field = |wanted: &str| {
            value
                .split(',')
                .find_map(|pair| pair.split_once('=').filter(|(n, _)| *n == wanted))
                .map(|(_, v)| v)
        };
        // Valkey's dual-channel sync lists its second connection, which may come from another address.
        if field("type") == Some("rdb-channel") {
            return None;
        }
        let address = format!("{}:{}", bracketed(field("ip")?), field("port")?).parse().ok()?;
        let state = field("state");
        let lag = field("lag").and_then(|lag| lag.parse().ok()).unwrap_or(0);
        Some((
            ListedReplica { address, online: state == Some("online"), awaiting: state == Some("awaiting") },
            LastAck { age_s: lag, offset: field("offset").and_then(|offset| offset.parse().ok()) },
        ))
    };
    info.fields().filter_map(line).take(LISTED_MAX).collect()
}

/// The number of keys and the highest database that has any, from lines like `db0:keys=12,expires=0,avg_ttl=0`.
fn keyspace(info: &Info<'_>) -> (u64, u64) {
    let line = |(name, value): (&str, &str)| {
        let number = name.strip_prefix("db").filter(|n| n.bytes().all(|b| b.is_ascii_digit()))?;
        Some((number.parse::<u64>().ok()?, key_count(value)?))
    };
    let add = |(keys, highest): (u64, u64), (db, count)| (keys.saturating_add(count), highest.max(db));
    info.fields().filter_map(line).fold((0, 0), add)
}

fn key_count(database: &str) -> Option<u64> {
    database.strip_prefix("keys=")?.split(',').next()?.parse().ok()
}

/// Redis 7 reports the number of keys loaded from the RDB and the AOF size at startup. An AOF without an RDB
/// preamble may report 0 for both; the server then has more keys than processed commands.
///
/// A bundled server counts all files of its AOF, including the empty snapshot that a new one begins with.
fn began_empty(info: &Info<'_>, keys: u64, is_bundled: bool) -> Option<Duration> {
    let is = |field: &str, number: i64| info.number(field) == Some(number);
    let no_command_replayed = if is_bundled {
        let limit =
            AOF_WITH_A_KEY_BYTES_MIN + if is("vedette_replayed_keys", 0) { SCAN_ORDER_BYTES } else { 0 };
        is("aof_enabled", 0) || info.offset("aof_base_size").is_some_and(|bytes| bytes < limit)
    } else {
        (is("aof_enabled", 0) || is("aof_base_size", 0))
            && info.offset("total_commands_processed").is_some_and(|commands| keys <= commands)
    };
    // The counters are not final until loading ends.
    let nothing_read = !is("loading", 1) && is("rdb_last_load_keys_loaded", 0) && no_command_replayed;
    info.offset("uptime_in_seconds").filter(|_| nothing_read).map(Duration::from_secs)
}

fn major_and_minor(version: &str) -> Option<(u64, u64)> {
    let mut numbers = version.split('.').map(|number| number.parse().ok());
    Some((numbers.next()??, numbers.next().flatten().unwrap_or(0)))
}

fn bracketed(host: &str) -> String {
    if host.contains(':') { format!("[{host}]") } else { host.to_owned() }
}
