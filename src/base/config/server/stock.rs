//! Directives of a stock `redis.conf` that concern the process, its log and its users. Those without effect
//! are in `ignored`.

use super::defrag::DefragConfig;
use super::directives::{Directive, live, start};
use super::ignored;
use super::oom::OomConfig;
use super::sync::ChannelConfig;
use super::values::{choice, maybe, number, size, yes_no, yes_no_text};
use std::net::IpAddr;
use std::path::{Path, PathBuf};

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
    pub(crate) channels: ChannelConfig,
    pub(crate) defrag: DefragConfig,
    pub(crate) share_users: super::share_users::ShareUsers,
    /// `disable-thp`: disable transparent huge pages for this process.
    pub huge_pages_disabled: bool,
    /// Passwords on the command line are overwritten (`set-proc-title`).
    pub hides_secrets: bool,
    /// `rename-command` pairs of old and new name. An empty new name disables the command.
    pub renames: Vec<(String, String)>,
    /// Values of directives that have no effect, stored for CONFIG GET.
    pub(super) ignored: ignored::Values,
    /// `legacy`, `logfmt` or `json`.
    pub(crate) log_format: String,
    /// Messages that would quote a key or an argument leave it out.
    pub(crate) hides_user_data: bool,
    /// Reported by INFO and HELLO, so that clients can prefer a nearby replica. Empty: not reported.
    pub(crate) availability_zone: String,
    /// The size up to which a damaged end of the AOF is discarded at startup.
    pub(crate) aof_corrupt_tail_bytes_max: u64,
    /// `bind` was set, even if to its default.
    pub(super) has_bind: bool,
    /// The file says `replica-read-only no`.
    pub(super) wants_writable_replica: bool,
    /// The file gives a passphrase for a TLS key.
    pub(super) has_key_passphrase: bool,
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
            share_users: Default::default(),
            defrag: DefragConfig::default(),
            replica_announced: true,
            source_address: None,
            oom: OomConfig::default(),
            channels: ChannelConfig::default(),
            huge_pages_disabled: true,
            hides_secrets: true,
            renames: Vec::new(),
            ignored: ignored::Values::new(),
            log_format: "legacy".into(),
            hides_user_data: false,
            availability_zone: String::new(),
            aof_corrupt_tail_bytes_max: 0,
            has_bind: false,
            wants_writable_replica: false,
            has_key_passphrase: false,
        }
    }
}

/// Parts of Redis and Valkey that some builds ship as modules, and that are built in here.
const BUILT_IN_MODULES: [&str; 3] = ["redis-tls.so", "valkey-tls.so", "libvalkeylua.so"];

fn load_module(args: &[String]) -> Result<(), String> {
    // Only the path is shown, because a module's arguments may include a password.
    let path = args.first().map_or("", String::as_str);
    match Path::new(path).file_name() {
        Some(name) if BUILT_IN_MODULES.iter().any(|known| name == *known) => Ok(()),
        _ => Err(format!(
            "modules are not supported, so '{path}' cannot be loaded; remove the line if no client uses its \
             commands"
        )),
    }
}

pub(super) const ROWS: &[Directive] = &[
    live(
        "repl-rdb-channel",
        |c| yes_no_text(c.stock.channels.rdb_channel),
        |c, w| yes_no(w).map(|v| c.stock.channels.rdb_channel = v),
    ),
    live(
        "dual-channel-replication-enabled",
        |c| yes_no_text(c.stock.channels.dual_channel),
        |c, w| yes_no(w).map(|v| c.stock.channels.dual_channel = v),
    ),
    live(
        "replica-full-sync-buffer-limit",
        |c| c.stock.channels.buffer_limit.to_string(),
        |c, w| size(w, 0, i64::MAX as u64).map(|v| c.stock.channels.buffer_limit = v),
    ),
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
    live(
        "active-expire-effort",
        |c| c.stock.expire_effort.to_string(),
        |c, w| number(w, 1, 10).map(|v| c.stock.expire_effort = v as usize),
    ),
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
    start(
        "log-format",
        |c| c.stock.log_format.clone(),
        |c, w| choice(w, &["legacy", "logfmt", "json"]).map(|v| c.stock.log_format = v),
    ),
    live(
        "hide-user-data-from-log",
        |c| yes_no_text(c.stock.hides_user_data),
        |c, w| yes_no(w).map(|v| c.stock.hides_user_data = v),
    ),
    live(
        "availability-zone",
        |c| c.stock.availability_zone.clone(),
        |c, w| maybe(w).map(|v| c.stock.availability_zone = v.unwrap_or_default()),
    ),
    live(
        "replica-announced",
        |c| yes_no_text(c.stock.replica_announced),
        |c, w| yes_no(w).map(|v| c.stock.replica_announced = v),
    ),
    live(
        "bind-source-addr",
        |c| c.stock.source_address.map_or_else(String::new, |ip| ip.to_string()),
        |c, w| {
            let ip = maybe(w)?.map(|text| text.parse()).transpose();
            c.stock.source_address = ip.map_err(|_| "argument must be an IP address of this machine")?;
            Ok(())
        },
    ),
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
    start("loadmodule", |_| String::new(), |_, args| load_module(args)),
];

#[cfg(test)]
mod tests {
    use crate::base::config::server::ServerConfig;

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
