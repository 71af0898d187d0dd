//! Directives for compatibility with a stock `redis.conf`. The file that Redis ships loads unmodified, and an
//! unsupported value is rejected with a reason.
//!
//! `fixed!` rows accept only the one supported value. `kept!` rows accept any value that Redis accepts and
//! return it in CONFIG GET, but have no effect: the feature either does not exist (the logo, forking) or is
//! always on.

use super::directives::{COUNT_MAX, Directive, live, renamed, start};
use super::oom::OomConfig;
use super::values::{choice, maybe, number, size, yes_no, yes_no_text};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;

#[derive(Clone, Debug, PartialEq)]
pub struct StockConfig {
    /// Path of the PID file.
    pub pidfile: Option<PathBuf>,
    /// The supervisor to notify of readiness: `no`, `auto`, `systemd` or `upstart`. `auto` detects it.
    pub supervised: String,
    /// Only produces a log line. It is accepted because distributions ship it as `yes`.
    pub daemonize: bool,
    /// Entries that ACL LOG keeps.
    pub acl_log_max: usize,
    /// New users may use every channel (`acl-pubsub-default allchannels`).
    pub channels_open: bool,
    /// 1 to 10: how many entries active expiry looks at in a round.
    pub expire_effort: usize,
    /// Whether sentinels report this replica to clients.
    pub replica_announced: bool,
    /// Source address for connections to a master.
    pub source_address: Option<IpAddr>,
    pub oom: OomConfig,
    /// `disable-thp`: disable transparent huge pages for this process.
    pub huge_pages_disabled: bool,
    /// Passwords on the command line are overwritten (`set-proc-title`).
    pub hides_secrets: bool,
    /// `rename-command` pairs of old and new name. An empty new name disables the command.
    pub renames: Vec<(String, String)>,
    /// Values of directives that have no effect, stored for CONFIG GET.
    kept: BTreeMap<&'static str, String>,
}

impl Default for StockConfig {
    fn default() -> Self {
        StockConfig {
            pidfile: None,
            supervised: "auto".into(),
            daemonize: false,
            acl_log_max: 128,
            channels_open: false,
            expire_effort: 1,
            replica_announced: true,
            source_address: None,
            oom: OomConfig::default(),
            huge_pages_disabled: true,
            hides_secrets: true,
            renames: Vec::new(),
            kept: BTreeMap::new(),
        }
    }
}

/// Defines a directive that accepts only `$value`. `$when` is `live` if Redis allows CONFIG SET for it,
/// otherwise `start`.
macro_rules! fixed {
    ($when:ident, $name:literal, $value:literal, $why:literal) => {
        $when(
            $name,
            |_| $value.into(),
            |_, words| if words.join(" ").eq_ignore_ascii_case($value) { Ok(()) } else { Err($why.into()) },
        )
    };
}

/// Defines a directive without effect. `$read` validates the value and returns the text for CONFIG GET.
macro_rules! kept {
    ($when:ident, $name:literal, $value:literal, $read:expr) => {
        $when(
            $name,
            |c| c.stock.kept.get($name).cloned().unwrap_or_else(|| $value.into()),
            |c, words| {
                let read: fn(&[String]) -> Result<String, String> = $read;
                c.stock.kept.insert($name, read(words)?);
                Ok(())
            },
        )
    };
}

/// Parses `locale-collate`. Strings are compared bytewise, which matches only `C`, `POSIX` and the empty
/// locale.
fn bytewise_locale(args: &[String]) -> Result<String, String> {
    match text(args)? {
        name if ["", "C", "POSIX"].contains(&name.as_str()) => Ok(name),
        _ => Err("strings are compared byte by byte; only \"\", C and POSIX are supported".into()),
    }
}

fn text(args: &[String]) -> Result<String, String> {
    Ok(args.join(" "))
}

fn switch(args: &[String]) -> Result<String, String> {
    yes_no(args).map(yes_no_text)
}

fn count(args: &[String]) -> Result<String, String> {
    number(args, 0, COUNT_MAX).map(|value| value.to_string())
}

fn port(args: &[String]) -> Result<String, String> {
    number(args, 0, 65_535).map(|value| value.to_string())
}

macro_rules! pinned {
    ($name:literal) => {
        fixed!(start, $name, "", "CPU pinning is not supported; use systemd's CPUAffinity or taskset")
    };
}

pub(super) const ROWS: &[Directive] = &[
    start(
        "pidfile",
        |c| c.stock.pidfile.as_ref().map_or_else(String::new, |path| path.display().to_string()),
        |c, w| maybe(w).map(|v| c.stock.pidfile = v.map(PathBuf::from)),
    ),
    start(
        "supervised",
        |c| c.stock.supervised.clone(),
        |c, w| choice(w, &["no", "auto", "systemd", "upstart"]).map(|v| c.stock.supervised = v),
    ),
    start("daemonize", |c| yes_no_text(c.stock.daemonize), |c, w| yes_no(w).map(|v| c.stock.daemonize = v)),
    live(
        "acllog-max-len",
        |c| c.stock.acl_log_max.to_string(),
        |c, w| number(w, 0, i64::MAX).map(|v| c.stock.acl_log_max = v as usize),
    ),
    live(
        "acl-pubsub-default",
        |c| if c.stock.channels_open { "allchannels" } else { "resetchannels" }.into(),
        |c, w| {
            choice(w, &["allchannels", "resetchannels"]).map(|v| c.stock.channels_open = v == "allchannels")
        },
    ),
    fixed!(
        live,
        "activedefrag",
        "no",
        "active defragmentation is not supported; use MEMORY PURGE to release unused memory"
    ),
    kept!(live, "active-defrag-cycle-min", "1", |w| number(w, 1, 99).map(|v| v.to_string())),
    kept!(live, "active-defrag-cycle-max", "25", |w| number(w, 1, 99).map(|v| v.to_string())),
    kept!(live, "active-defrag-ignore-bytes", "104857600", |w| size(w, 1, i64::MAX as u64)
        .map(|v| v.to_string())),
    kept!(live, "active-defrag-max-scan-fields", "1000", |w| number(w, 1, i64::MAX).map(|v| v.to_string())),
    kept!(live, "active-defrag-threshold-lower", "10", |w| number(w, 0, 1000).map(|v| v.to_string())),
    kept!(live, "active-defrag-threshold-upper", "100", |w| number(w, 0, 1000).map(|v| v.to_string())),
    live(
        "active-expire-effort",
        |c| c.stock.expire_effort.to_string(),
        |c, w| number(w, 1, 10).map(|v| c.stock.expire_effort = v as usize),
    ),
    kept!(live, "activerehashing", "yes", switch),
    kept!(start, "always-show-logo", "no", switch),
    kept!(live, "dynamic-hz", "yes", switch),
    start(
        "disable-thp",
        |c| yes_no_text(c.stock.huge_pages_disabled),
        |c, w| yes_no(w).map(|v| c.stock.huge_pages_disabled = v),
    ),
    start(
        "set-proc-title",
        |c| yes_no_text(c.stock.hides_secrets),
        |c, w| yes_no(w).map(|v| c.stock.hides_secrets = v),
    ),
    // The original command line is more informative, so it is kept, with only secrets overwritten.
    kept!(live, "proc-title-template", "{title} {listen-addr} {server-mode}", text),
    kept!(live, "rdb-del-sync-files", "no", switch),
    kept!(live, "jemalloc-bg-thread", "yes", switch),
    kept!(live, "ignore-warnings", "", text),
    kept!(live, "crash-log-enabled", "yes", switch),
    kept!(live, "crash-memcheck-enabled", "yes", switch),
    // Files are always synced incrementally so that the final fsync does not stall the disk.
    kept!(live, "rdb-save-incremental-fsync", "yes", switch),
    kept!(live, "aof-rewrite-incremental-fsync", "yes", switch),
    // Every I/O thread reads as well as it writes.
    kept!(start, "io-threads-do-reads", "no", switch),
    // A full sync is always diskless.
    kept!(live, "repl-diskless-sync", "yes", switch),
    // The replication stream is already sent in large batches, so it is never delayed to fill packets.
    kept!(live, "repl-disable-tcp-nodelay", "no", switch),
    // RESTORE and full sync payloads are always validated.
    kept!(live, "sanitize-dump-payload", "no", |w| choice(w, &["no", "yes", "clients"])),
    // A replica that cannot write its AOF logs the error, keeps replicating and starts a new AOF.
    kept!(live, "replica-ignore-disk-write-errors", "no", switch),
    live(
        "replica-announced",
        |c| yes_no_text(c.stock.replica_announced),
        |c, w| yes_no(w).map(|v| c.stock.replica_announced = v),
    ),
    fixed!(
        live,
        "propagation-error-behavior",
        "ignore",
        "only 'ignore' is supported: a replica that cannot apply a command logs the error and drops its \
         link instead of exiting"
    ),
    fixed!(
        start,
        "enable-protected-configs",
        "no",
        "only 'no' is supported: clients can never change where files are written"
    ),
    // There are no modules, so MODULE lists none.
    kept!(start, "enable-module-command", "no", |w| choice(w, &["yes", "no", "local"])),
    fixed!(
        start,
        "syslog-enabled",
        "no",
        "syslog is not supported; logs go to stderr, where systemd or a shell can collect them"
    ),
    kept!(start, "syslog-ident", "redis", text),
    kept!(start, "syslog-facility", "local0", text),
    live(
        "bind-source-addr",
        |c| c.stock.source_address.map_or_else(String::new, |ip| ip.to_string()),
        |c, w| {
            let ip = maybe(w)?.map(|text| text.parse()).transpose();
            c.stock.source_address = ip.map_err(|_| "argument must be an IP address of this machine")?;
            Ok(())
        },
    ),
    fixed!(start, "socket-mark-id", "0", "socket marks are not supported"),
    pinned!("server_cpulist"),
    pinned!("bio_cpulist"),
    pinned!("aof_rewrite_cpulist"),
    pinned!("bgsave_cpulist"),
    // The sentinels detect failures and decide failovers, so there is no gossip to tune.
    kept!(start, "cluster-config-file", "nodes.conf", text),
    kept!(start, "cluster-port", "0", port),
    kept!(live, "cluster-node-timeout", "15000", |w| number(w, 0, i64::MAX).map(|v| v.to_string())),
    kept!(live, "cluster-allow-pubsubshard-when-down", "yes", switch),
    kept!(live, "cluster-allow-reads-when-down", "no", switch),
    kept!(live, "cluster-allow-replica-migration", "yes", switch),
    kept!(live, "cluster-migration-barrier", "1", count),
    renamed(kept!(live, "cluster-replica-no-failover", "no", switch), "cluster-slave-no-failover"),
    renamed(kept!(live, "cluster-replica-validity-factor", "10", count), "cluster-slave-validity-factor"),
    kept!(live, "cluster-require-full-coverage", "yes", switch),
    // TLS sessions are resumed with tickets, so there is no cache to size.
    kept!(live, "tls-session-caching", "yes", switch),
    kept!(live, "tls-session-cache-size", "20480", count),
    kept!(live, "tls-session-cache-timeout", "300", count),
    // Present in the redis.conf of Redis 7.2.
    kept!(start, "locale-collate", "", bytewise_locale),
    kept!(start, "cluster-announce-human-nodename", "", text),
    // Valid only in a file. As in Redis, CONFIG GET does not show their values.
    start(
        "rename-command",
        |_| String::new(),
        |c, args| match args {
            [old, new] => {
                c.stock.renames.push((old.clone(), new.clone()));
                Ok(())
            }
            _ => Err("expected a command and its new name, or \"\"".into()),
        },
    ),
    start(
        "loadmodule",
        |_| String::new(),
        |_, args| Err(format!("modules are not supported, so '{}' cannot be loaded", args.join(" "))),
    ),
];

#[cfg(test)]
mod tests {
    use crate::config::server::ServerConfig;

    /// The `/etc/redis/redis.conf` of Debian 12, without comments.
    const DEBIAN: &str = "\
bind 127.0.0.1 -::1
protected-mode yes
port 6379
tcp-backlog 511
timeout 0
tcp-keepalive 300
daemonize yes
pidfile /run/redis/redis-server.pid
loglevel notice
logfile /var/log/redis/redis-server.log
databases 16
always-show-logo no
set-proc-title yes
proc-title-template \"{title} {listen-addr} {server-mode}\"
stop-writes-on-bgsave-error yes
rdbcompression yes
rdbchecksum yes
dbfilename dump.rdb
rdb-del-sync-files no
dir /var/lib/redis
replica-serve-stale-data yes
replica-read-only yes
repl-diskless-sync yes
repl-diskless-sync-delay 5
repl-diskless-sync-max-replicas 0
repl-diskless-load disabled
repl-disable-tcp-nodelay no
replica-priority 100
acllog-max-len 128
lazyfree-lazy-eviction no
lazyfree-lazy-expire no
lazyfree-lazy-server-del no
replica-lazy-flush no
lazyfree-lazy-user-del no
lazyfree-lazy-user-flush no
oom-score-adj no
oom-score-adj-values 0 200 800
disable-thp yes
appendonly no
appendfilename \"appendonly.aof\"
appenddirname \"appendonlydir\"
appendfsync everysec
no-appendfsync-on-rewrite no
auto-aof-rewrite-percentage 100
auto-aof-rewrite-min-size 64mb
aof-load-truncated yes
aof-use-rdb-preamble yes
aof-timestamp-enabled no
slowlog-log-slower-than 10000
slowlog-max-len 128
latency-monitor-threshold 0
notify-keyspace-events \"\"
hash-max-listpack-entries 512
hash-max-listpack-value 64
list-max-listpack-size -2
list-compress-depth 0
set-max-intset-entries 512
zset-max-listpack-entries 128
zset-max-listpack-value 64
hll-sparse-max-bytes 3000
stream-node-max-bytes 4096
stream-node-max-entries 100
activerehashing yes
client-output-buffer-limit normal 0 0 0
client-output-buffer-limit replica 256mb 64mb 60
client-output-buffer-limit pubsub 32mb 8mb 60
hz 10
dynamic-hz yes
aof-rewrite-incremental-fsync yes
rdb-save-incremental-fsync yes
jemalloc-bg-thread yes
";

    /// Additional directives in the redis.conf of Redis 7.2.
    const NEWER: &str = "set-max-listpack-entries 128\nset-max-listpack-value 64\nlocale-collate \"\"\n";

    #[test]
    fn debian_redis_conf_is_accepted_unmodified() {
        let mut config = ServerConfig::default();
        config.apply_text(DEBIAN, "redis.conf").unwrap();
        config.apply_text(NEWER, "redis.conf").unwrap();
        assert!(config.stock.daemonize && config.stock.supervised == "auto");
        assert_eq!(config.logfile, "/var/log/redis/redis-server.log");
    }
}
