//! The table of server directives. Each row has a name, a getter and a setter.

use super::ServerConfig;
use super::aof::{Fsync, plain_name};
use super::values::*;
use super::{cluster, compatibility, ignored, memory, notify, oom, shutdown, stock, tls, unix};
use super::{commandlog, defrag, password_files, slot_stats};
use crate::base::config::{Secret, conf_line};
use crate::base::model::Address;
use crate::base::stdx::byte_text;
use std::path::PathBuf;

pub(super) const INVALID_HOST: &str = "expected a host name or an IP address, without port or brackets";

#[derive(Clone, Copy)]
pub struct Directive {
    pub name: &'static str,
    /// Legacy name that is also accepted.
    pub alias: Option<&'static str>,
    /// May be changed by CONFIG SET.
    pub at_runtime: bool,
    pub get: fn(&ServerConfig) -> String,
    pub set: fn(&mut ServerConfig, &[String]) -> Result<(), String>,
}

pub(crate) fn find(name: &str) -> Option<&'static Directive> {
    DIRECTIVES.iter().find(|row| {
        row.name.eq_ignore_ascii_case(name) || row.alias.is_some_and(|alias| alias.eq_ignore_ascii_case(name))
    })
}

/// Whether the directive's value must be redacted: the same directives as in Redis, plus `user`, which
/// contains passwords.
pub fn is_secret(name: &[u8]) -> bool {
    const SECRETS: [&str; 8] = [
        "requirepass",
        "masterauth",
        "masteruser",
        "primaryauth",
        "primaryuser",
        "tls-key-file-pass",
        "tls-client-key-file-pass",
        "user",
    ];
    SECRETS.iter().any(|secret| name.eq_ignore_ascii_case(secret.as_bytes()))
}

/// Directives that take several arguments in a file, although CONFIG GET returns one string.
const LISTS: [&str; 12] = [
    "bind",
    "initial-master",
    "save",
    "replicaof",
    "client-output-buffer-limit",
    "latency-tracking-info-percentiles",
    "notify-keyspace-events",
    "oom-score-adj-values",
    "rename-command",
    "shutdown-on-sigint",
    "shutdown-on-sigterm",
    "user",
];

/// Names that CONFIG GET returns only when asked for exactly: those that the stock servers hide or no longer
/// list.
const HIDDEN: [&str; 23] = [
    "cluster-message-gossip-perc",
    "cluster-ping-interval",
    "cluster-slot-migration-max-archived-tasks",
    "cluster-slot-migration-sync-buffer-drain-timeout",
    "debug-context",
    "enable-debug-assert",
    "events-per-io-thread",
    "gopher-enabled",
    "io-threads-always-active",
    "key-load-delay",
    "lazyexpire-nested-arbitrary-keys",
    "list-max-ziplist-entries",
    "list-max-ziplist-value",
    "loading-process-events-interval-bytes",
    "lua-enable-insecure-api",
    "lua-replicate-commands",
    "min-io-threads-avoid-copy-reply",
    "min-string-size-avoid-copy-reply",
    "min-string-size-avoid-copy-reply-threaded",
    "rdb-key-save-delay",
    "repl-rdb-channel",
    "use-exit-on-panic",
    "watchdog-period",
];

impl Directive {
    pub(super) fn is_list(&self) -> bool {
        LISTS.contains(&self.name)
    }

    pub(crate) fn is_hidden(&self) -> bool {
        HIDDEN.contains(&self.name)
    }

    /// Calls the setter with arguments in the form of `base::stdx::byte_text`. Only secrets are decoded again
    /// before use, so a path or a name that is not UTF-8 is refused.
    pub(crate) fn apply(&self, config: &mut ServerConfig, args: &[String]) -> Result<(), String> {
        if !is_secret(self.name.as_bytes()) && !args.iter().all(|word| byte_text::is_plain(word)) {
            return Err(conf_line::NOT_UTF8.into());
        }
        (self.set)(config, args)
    }
}

/// Splits the text of a flag or of CONFIG SET into arguments. It holds several only if the directive is a
/// list, as in `--save "60 1"`.
pub(crate) fn split_value(name: &str, text: &str) -> Vec<String> {
    let words: Vec<String> = text.split_ascii_whitespace().map(str::to_owned).collect();
    let is_split = text.contains(' ') && (words.len() <= 1 || find(name).is_some_and(Directive::is_list));
    if is_split { words } else { vec![text.to_owned()] }
}

/// Joins the arguments of a `user` directive. A quoted password with spaces is kept as its hash, because the
/// line is later split at spaces.
fn user_line(args: &[String]) -> String {
    let rule = |word: &String| {
        let has_space = word.contains(|c: char| c.is_ascii_whitespace());
        conf_line::hashed_password_rule(word).filter(|_| has_space).unwrap_or_else(|| word.clone())
    };
    args.iter().map(rule).collect::<Vec<_>>().join(" ")
}

fn diskless_load(args: &[String]) -> Result<String, String> {
    choice(args, &["flushdb", "flush-before-load"])
        .or_else(|_| choice(args, &["disabled", "on-empty-db", "swapdb"]))
}

type Get = fn(&ServerConfig) -> String;
type Set = fn(&mut ServerConfig, &[String]) -> Result<(), String>;

pub(super) const fn live(name: &'static str, get: Get, set: Set) -> Directive {
    Directive { name, alias: None, at_runtime: true, get, set }
}

pub(super) const fn start(name: &'static str, get: Get, set: Set) -> Directive {
    Directive { name, alias: None, at_runtime: false, get, set }
}

pub(super) const fn renamed(mut row: Directive, alias: &'static str) -> Directive {
    row.alias = Some(alias);
    row
}

/// CONFIG GET returns passwords to authorized clients, as in Redis.
fn secret_text(secret: &Option<Secret>) -> String {
    secret.as_ref().map(|secret| secret.expose().to_owned()).unwrap_or_default()
}

pub(super) fn path_text(path: &Option<PathBuf>) -> String {
    path.as_ref().map_or_else(String::new, |path| path.display().to_string())
}

/// Parses a Redis directive for which only `value` is supported, so that existing files still load.
fn require_value(args: &[String], value: &str, message: &str) -> Result<(), String> {
    if single_arg(args)?.eq_ignore_ascii_case(value) { Ok(()) } else { Err(message.to_owned()) }
}

pub(super) const COUNT_MAX: i64 = i32::MAX as i64;

/// Redis has no limit. Each database uses memory even when empty, about 200 bytes here.
const DATABASES_MAX: i64 = 65_536;

/// Lengths inside collections are 32-bit.
pub(super) const STRING_BYTES_MAX: u64 = (4 << 30) - (1 << 20);

pub const DIRECTIVES: &[Directive] = &concat_tables::<
    {
        GENERAL.len()
            + password_files::ROWS.len()
            + tls::ROWS.len()
            + memory::ROWS.len()
            + defrag::ROWS.len()
            + unix::ROWS.len()
            + shutdown::ROWS.len()
            + commandlog::ROWS.len()
            + slot_stats::ROWS.len()
            + oom::ROWS.len()
            + cluster::ROWS.len()
            + compatibility::ROWS.len()
            + stock::ROWS.len()
            + ignored::ROWS.len()
    },
>(&[
    GENERAL,
    password_files::ROWS,
    tls::ROWS,
    memory::ROWS,
    defrag::ROWS,
    unix::ROWS,
    shutdown::ROWS,
    commandlog::ROWS,
    slot_stats::ROWS,
    oom::ROWS,
    cluster::ROWS,
    compatibility::ROWS,
    stock::ROWS,
    ignored::ROWS,
]);

/// Concatenates directive tables at compile time.
const fn concat_tables<const COUNT: usize>(lists: &[&[Directive]]) -> [Directive; COUNT] {
    let mut rows = [GENERAL[0]; COUNT];
    let (mut list, mut at) = (0, 0);
    while list < lists.len() {
        let mut row = 0;
        while row < lists[list].len() {
            rows[at] = lists[list][row];
            (at, row) = (at + 1, row + 1);
        }
        list += 1;
    }
    rows
}

const GENERAL: &[Directive] = &[
    live(
        "bind",
        |c| c.bind.join(" "),
        |c, w| {
            if w.is_empty() || w.iter().any(String::is_empty) {
                return Err("expected at least one address; `port 0` with unixsocket turns TCP off".into());
            }
            c.bind = w.to_vec();
            c.stock.has_bind = true;
            Ok(())
        },
    ),
    live("port", |c| c.port.to_string(), |c, w| number(w, 0, 65_535).map(|v| c.port = v as u16)),
    start("aclfile", |c| path_text(&c.aclfile), |c, w| maybe(w).map(|v| c.aclfile = v.map(PathBuf::from))),
    // Never returned by CONFIG GET. ACL LIST shows users to authorized clients.
    start(
        "user",
        |_| String::new(),
        |c, w| {
            c.users.push(Secret::new(user_line(w)));
            Ok(())
        },
    ),
    start(
        "tcp-backlog",
        |c| c.tcp_backlog.to_string(),
        |c, w| number(w, 0, COUNT_MAX).map(|v| c.tcp_backlog = v as u32),
    ),
    live(
        "tcp-keepalive",
        |c| c.tcp_keepalive_s.to_string(),
        |c, w| number(w, 0, COUNT_MAX).map(|v| c.tcp_keepalive_s = v as u64),
    ),
    live(
        "timeout",
        |c| c.timeout_s.to_string(),
        |c, w| number(w, 0, COUNT_MAX).map(|v| c.timeout_s = v as u64),
    ),
    start(
        "io-threads",
        |c| c.io_threads.to_string(),
        |c, w| number(w, 1, 256).map(|v| c.io_threads = v as usize),
    ),
    start("io-uring", |c| yes_no_text(c.io_uring), |c, w| yes_no(w).map(|v| c.io_uring = v)),
    start(
        "databases",
        |c| c.databases.to_string(),
        |c, w| number(w, 1, DATABASES_MAX).map(|v| c.databases = v as usize),
    ),
    // Immutable so that a client cannot change where files are written.
    start(
        "dir",
        |c| c.dir.display().to_string(),
        |c, w| {
            c.dir = PathBuf::from(single_arg(w)?);
            Ok(())
        },
    ),
    start(
        "dbfilename",
        |c| c.dbfilename.clone(),
        |c, w| {
            let name = single_arg(w)?;
            if name.is_empty() {
                return Err("expected a file name; `save \"\"` turns snapshots off".into());
            }
            if name.contains('/') {
                return Err("dbfilename can't be a path, just a filename".into());
            }
            c.dbfilename = name.to_owned();
            Ok(())
        },
    ),
    live("save", |c| save_text(&c.save), |c, w| save_points(w).map(|v| c.save = v)),
    live(
        "stop-writes-on-bgsave-error",
        |c| yes_no_text(c.stop_writes_on_bgsave_error),
        |c, w| yes_no(w).map(|v| c.stop_writes_on_bgsave_error = v),
    ),
    live(
        "rdbcompression",
        |c| yes_no_text(c.rdb_compression),
        |c, w| yes_no(w).map(|v| c.rdb_compression = v),
    ),
    start("rdbchecksum", |c| yes_no_text(c.rdb_checksum), |c, w| yes_no(w).map(|v| c.rdb_checksum = v)),
    live("appendonly", |c| yes_no_text(c.aof.enabled), |c, w| yes_no(w).map(|v| c.aof.enabled = v)),
    start(
        "appenddirname",
        |c| c.aof.directory.clone(),
        |c, w| plain_name(w, "appenddirname").map(|v| c.aof.directory = v),
    ),
    start(
        "appendfilename",
        |c| c.aof.filename.clone(),
        |c, w| plain_name(w, "appendfilename").map(|v| c.aof.filename = v),
    ),
    live(
        "appendfsync",
        |c| c.aof.fsync.name().to_owned(),
        |c, w| {
            c.aof.fsync = Fsync::parse(single_arg(w)?)
                .ok_or("argument(s) must be one of the following: everysec, always, no")?;
            Ok(())
        },
    ),
    live(
        "auto-aof-rewrite-percentage",
        |c| c.aof.rewrite_percentage.to_string(),
        |c, w| number(w, 0, COUNT_MAX).map(|v| c.aof.rewrite_percentage = v as u64),
    ),
    live(
        "auto-aof-rewrite-min-size",
        |c| c.aof.rewrite_min_bytes.to_string(),
        |c, w| bytes(w).map(|v| c.aof.rewrite_min_bytes = v),
    ),
    live(
        "no-appendfsync-on-rewrite",
        |c| yes_no_text(c.aof.no_fsync_on_rewrite),
        |c, w| yes_no(w).map(|v| c.aof.no_fsync_on_rewrite = v),
    ),
    live(
        "aof-load-truncated",
        |c| yes_no_text(c.aof.load_truncated),
        |c, w| yes_no(w).map(|v| c.aof.load_truncated = v),
    ),
    live(
        "aof-load-corrupt-tail-max-size",
        |c| c.stock.aof_corrupt_tail_bytes_max.to_string(),
        |c, w| number(w, 0, i64::MAX).map(|v| c.stock.aof_corrupt_tail_bytes_max = v as u64),
    ),
    live(
        "aof-timestamp-enabled",
        |c| yes_no_text(c.aof.timestamps),
        |c, w| yes_no(w).map(|v| c.aof.timestamps = v),
    ),
    live(
        "aof-use-rdb-preamble",
        |c| yes_no_text(c.aof.rdb_preamble),
        |c, w| yes_no(w).map(|v| c.aof.rdb_preamble = v),
    ),
    live(
        "aof-disable-auto-gc",
        |c| yes_no_text(c.aof.keep_history),
        |c, w| yes_no(w).map(|v| c.aof.keep_history = v),
    ),
    live(
        "requirepass",
        |c| secret_text(&c.requirepass),
        |c, w| maybe(w).map(|v| c.requirepass = v.map(Secret::new)),
    ),
    live("protected-mode", |c| yes_no_text(c.protected_mode), |c, w| yes_no(w).map(|v| c.protected_mode = v)),
    live(
        "maxclients",
        |c| c.clients_max.to_string(),
        |c, w| number(w, 1, i64::from(u32::MAX)).map(|v| c.clients_max = v as usize),
    ),
    live(
        "client-output-buffer-limit",
        |c| output_limits_text(&c.output_limits),
        |c, w| output_limits(&mut c.output_limits, w),
    ),
    live(
        "proto-max-bulk-len",
        |c| c.proto_max_bulk_bytes.to_string(),
        |c, w| size(w, 1 << 20, i64::MAX as u64).map(|v| c.proto_max_bulk_bytes = v.min(STRING_BYTES_MAX)),
    ),
    live(
        "client-query-buffer-limit",
        |c| c.query_buffer_bytes_max.to_string(),
        |c, w| size(w, 1 << 20, i64::MAX as u64).map(|v| c.query_buffer_bytes_max = v),
    ),
    super::role::REPLICAOF,
    super::role::INITIAL_MASTER,
    renamed(
        live(
            "masterauth",
            |c| secret_text(&c.masterauth),
            |c, w| maybe(w).map(|v| c.masterauth = v.map(Secret::new)),
        ),
        "primaryauth",
    ),
    renamed(
        live(
            "masteruser",
            |c| c.masteruser.clone().unwrap_or_default(),
            |c, w| maybe(w).map(|v| c.masteruser = v),
        ),
        "primaryuser",
    ),
    renamed(
        live(
            "replica-read-only",
            |c| yes_no_text(c.replica_read_only),
            |_, w| require_value(w, "yes", "writable replicas are not supported"),
        ),
        "slave-read-only",
    ),
    renamed(
        live(
            "replica-serve-stale-data",
            |c| yes_no_text(c.replica_serve_stale_data),
            |c, w| yes_no(w).map(|v| c.replica_serve_stale_data = v),
        ),
        "slave-serve-stale-data",
    ),
    renamed(
        live(
            "replica-priority",
            |c| c.replica_priority.to_string(),
            |c, w| number(w, 0, COUNT_MAX).map(|v| c.replica_priority = v as u32),
        ),
        "slave-priority",
    ),
    renamed(
        live(
            "replica-announce-ip",
            |c| c.replica_announce_ip.clone().unwrap_or_default(),
            |c, w| match maybe(w)? {
                Some(host) if !Address::is_valid_host(&host) => Err(INVALID_HOST.into()),
                host => {
                    c.replica_announce_ip = host;
                    Ok(())
                }
            },
        ),
        "slave-announce-ip",
    ),
    renamed(
        live(
            "replica-announce-port",
            |c| c.replica_announce_port.to_string(),
            |c, w| number(w, 0, 65_535).map(|v| c.replica_announce_port = v as u16),
        ),
        "slave-announce-port",
    ),
    live(
        "repl-backlog-size",
        |c| c.repl_backlog_bytes.to_string(),
        |c, w| {
            size(w, 1, i64::MAX as u64)
                .map(|v| (c.repl_backlog_bytes, c.has_backlog_size) = (v.max(16 << 10), true))
        },
    ),
    live(
        "repl-timeout",
        |c| c.repl_timeout_s.to_string(),
        |c, w| number(w, 1, COUNT_MAX).map(|v| c.repl_timeout_s = v as u64),
    ),
    renamed(
        live(
            "repl-ping-replica-period",
            |c| c.repl_ping_period_s.to_string(),
            |c, w| number(w, 1, COUNT_MAX).map(|v| c.repl_ping_period_s = v as u64),
        ),
        "repl-ping-slave-period",
    ),
    live(
        "repl-diskless-sync-delay",
        |c| c.sync.delay_s.to_string(),
        |c, w| number(w, 0, COUNT_MAX).map(|v| c.sync.delay_s = v as u64),
    ),
    live(
        "repl-diskless-sync-max-replicas",
        |c| c.sync.replicas_max.to_string(),
        |c, w| number(w, 0, COUNT_MAX).map(|v| c.sync.replicas_max = v as usize),
    ),
    live("repl-diskless-load", |c| c.sync.load.clone(), |c, w| diskless_load(w).map(|v| c.sync.load = v)),
    live(
        "repl-backlog-ttl",
        |c| c.sync.backlog_ttl_s.to_string(),
        |c, w| number(w, 0, i64::MAX).map(|v| c.sync.backlog_ttl_s = v.min(COUNT_MAX) as u64),
    ),
    renamed(
        live(
            "min-replicas-to-write",
            |c| c.min_replicas_to_write.to_string(),
            |c, w| number(w, 0, COUNT_MAX).map(|v| c.min_replicas_to_write = v as usize),
        ),
        "min-slaves-to-write",
    ),
    renamed(
        live(
            "min-replicas-max-lag",
            |c| c.min_replicas_max_lag_s.to_string(),
            |c, w| number(w, 0, COUNT_MAX).map(|v| c.min_replicas_max_lag_s = v as u64),
        ),
        "min-slaves-max-lag",
    ),
    renamed(
        live(
            "busy-reply-threshold",
            |c| c.scripts.busy_reply_threshold_ms.to_string(),
            |c, w| number(w, 0, i64::MAX).map(|v| c.scripts.busy_reply_threshold_ms = v as u64),
        ),
        "lua-time-limit",
    ),
    renamed(
        live(
            "slowlog-log-slower-than",
            |c| c.slowlog_slower_than_us.to_string(),
            |c, w| number(w, -1, i64::MAX).map(|v| c.slowlog_slower_than_us = v),
        ),
        "commandlog-execution-slower-than",
    ),
    renamed(
        live(
            "slowlog-max-len",
            |c| c.slowlog_len_max.to_string(),
            |c, w| number(w, 0, i64::MAX).map(|v| c.slowlog_len_max = v as usize),
        ),
        "commandlog-slow-execution-max-len",
    ),
    live(
        "tracking-table-max-keys",
        |c| c.tracking_keys_max.to_string(),
        |c, w| number(w, 0, i64::MAX).map(|v| c.tracking_keys_max = v as usize),
    ),
    live(
        "maxmemory-clients",
        |c| c.clients_max_memory.text(),
        |c, w| ClientsMemory::parse(w).map(|v| c.clients_max_memory = v),
    ),
    live(
        "latency-monitor-threshold",
        |c| c.latency.threshold_ms.to_string(),
        |c, w| number(w, 0, i64::MAX).map(|v| c.latency.threshold_ms = v as u64),
    ),
    live(
        "latency-tracking",
        |c| yes_no_text(c.latency.tracking),
        |c, w| yes_no(w).map(|v| c.latency.tracking = v),
    ),
    live(
        "latency-tracking-info-percentiles",
        |c| c.latency.percentiles_text(),
        |c, w| c.latency.set_percentiles(w),
    ),
    live(
        "notify-keyspace-events",
        |c| notify::text(c.notify_events),
        |c, w| notify::parse(&w.concat()).map(|v| c.notify_events = v),
    ),
    // Out-of-range values are clamped, as in Redis.
    live("hz", |c| c.hz.to_string(), |c, w| number(w, 0, COUNT_MAX).map(|v| c.hz = v.clamp(1, 500) as u32)),
    live(
        "require-supervision",
        |c| yes_no_text(c.require_supervision),
        |c, w| yes_no(w).map(|v| c.require_supervision = v),
    ),
    super::read_consistency::DIRECTIVE,
    super::share_users::DIRECTIVE,
    super::installation::INSTALLATION,
    super::installation::RESTORE_FROM,
    start(
        "enable-drill-command",
        |c| c.enable_drill_command.clone(),
        |c, w| choice(w, &["no", "yes", "local"]).map(|v| c.enable_drill_command = v),
    ),
    start(
        "enable-debug-command",
        |c| c.enable_debug_command.clone(),
        |c, w| choice(w, &["no", "yes", "local"]).map(|v| c.enable_debug_command = v),
    ),
    live(
        "loglevel",
        |c| c.loglevel.clone(),
        |c, w| choice(w, &["debug", "verbose", "notice", "warning", "nothing"]).map(|v| c.loglevel = v),
    ),
    start("logfile", |c| c.logfile.clone(), |c, w| maybe(w).map(|v| c.logfile = v.unwrap_or_default())),
];
