//! Directives of Redis 2.6 to 8.8 and Valkey 7.2 to 9.1 that have no effect here, because the feature either
//! does not exist (the logo, forking) or is always on.
//!
//! `kept!` rows accept what the stock servers accept and return it in CONFIG GET. `fixed!` rows accept only
//! the value that turns the feature off, because ignoring another would change safety or results.

use super::ServerConfig;
use super::directives::{COUNT_MAX, Directive, live, renamed, start};
use super::values::{choice, number, single_arg, size, yes_no, yes_no_text};
use std::collections::BTreeMap;

/// The configured values, by directive.
pub(super) type Values = BTreeMap<&'static str, String>;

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
    ($when:ident, $name:literal, $value:literal, [$min:expr, $max:expr]) => {
        kept!($when, $name, $value, |w| number(w, $min, $max).map(|v| v.to_string()))
    };
    ($when:ident, $name:literal, $value:literal, $read:expr) => {
        $when(
            $name,
            |c| c.stock.ignored.get($name).cloned().unwrap_or_else(|| $value.into()),
            |c, words| {
                let read: fn(&[String]) -> Result<String, String> = $read;
                c.stock.ignored.insert($name, read(words)?);
                Ok(())
            },
        )
    };
}

/// Parses `locale-collate`. Strings are compared bytewise, which is also the order of code points.
fn bytewise_locale(args: &[String]) -> Result<String, String> {
    match text(args)? {
        name if ["", "C", "POSIX", "C.UTF-8", "C.utf8"].contains(&name.as_str()) => Ok(name),
        _ => Err("strings are compared byte by byte; only \"\", C, C.UTF-8 and POSIX are supported".into()),
    }
}

fn text(args: &[String]) -> Result<String, String> {
    Ok(args.join(" "))
}

fn switch(args: &[String]) -> Result<String, String> {
    yes_no(args).map(yes_no_text)
}

fn memory(args: &[String]) -> Result<String, String> {
    size(args, 0, i64::MAX as u64).map(|value| value.to_string())
}

fn memory_or_unlimited(args: &[String]) -> Result<String, String> {
    if single_arg(args)? == "-1" { Ok("-1".into()) } else { memory(args) }
}

/// The value of a directive in this table, if it is set to something other than its default.
pub(super) fn changed_value<'a>(config: &'a ServerConfig, name: &str) -> Option<&'a str> {
    let value = config.stock.ignored.get(name)?;
    let row = ROWS.iter().find(|row| row.name == name)?;
    (*value != (row.get)(&ServerConfig::default())).then_some(value.as_str())
}

pub(super) const ROWS: &[Directive] = &[
    // There is no jemalloc. Tables grow one small segment at a time.
    kept!(live, "jemalloc-bg-thread", "yes", switch),
    kept!(live, "activerehashing", "yes", switch),
    kept!(start, "hash-seed", "", text),
    kept!(live, "key-memory-histograms", "no", switch),
    // Encodings that do not exist here.
    kept!(start, "list-max-ziplist-entries", "512", text),
    kept!(start, "list-max-ziplist-value", "64", text),
    kept!(live, "array-slice-size", "4096", [256, 65_536]),
    kept!(live, "array-sparse-kmax", "10", [0, 256]),
    kept!(live, "array-sparse-kmin", "5", [0, 256]),
    kept!(live, "vset-force-single-threaded-execution", "no", switch),
    // Scheduling and I/O threads. Every I/O thread reads as well as it writes.
    kept!(live, "dynamic-hz", "yes", switch),
    kept!(start, "io-threads-do-reads", "no", switch),
    kept!(live, "io-threads-always-active", "no", switch),
    kept!(live, "events-per-io-thread", "2", [0, COUNT_MAX]),
    kept!(live, "lookahead", "16", [1, COUNT_MAX]),
    kept!(live, "prefetch-batch-max-size", "16", [0, 128]),
    kept!(live, "max-new-connections-per-cycle", "10", [1, 1000]),
    kept!(live, "max-new-tls-connections-per-cycle", "1", [1, 1000]),
    kept!(live, "min-io-threads-avoid-copy-reply", "7", [0, COUNT_MAX]),
    kept!(live, "min-string-size-avoid-copy-reply", "16384", [0, COUNT_MAX]),
    kept!(live, "min-string-size-avoid-copy-reply-threaded", "65536", [0, COUNT_MAX]),
    kept!(live, "loading-process-events-interval-bytes", "2097152", [1024, COUNT_MAX]),
    kept!(live, "lazyexpire-nested-arbitrary-keys", "yes", switch),
    renamed(kept!(start, "server_cpulist", "", text), "server-cpulist"),
    renamed(kept!(start, "bio_cpulist", "", text), "bio-cpulist"),
    renamed(kept!(start, "aof_rewrite_cpulist", "", text), "aof-rewrite-cpulist"),
    renamed(kept!(start, "bgsave_cpulist", "", text), "bgsave-cpulist"),
    // Logging and debugging. The command line is kept as it is, with only secrets overwritten.
    kept!(start, "always-show-logo", "no", switch),
    kept!(live, "proc-title-template", "{title} {listen-addr} {server-mode}", text),
    kept!(live, "ignore-warnings", "", text),
    kept!(start, "syslog-enabled", "no", switch),
    kept!(start, "syslog-ident", "redis", text),
    kept!(start, "syslog-facility", "local0", text),
    kept!(live, "log-timestamp-format", "legacy", |w| choice(w, &["legacy", "iso8601", "milliseconds"])),
    kept!(live, "crash-log-enabled", "yes", switch),
    kept!(live, "crash-memcheck-enabled", "yes", switch),
    kept!(live, "debug-context", "", text),
    kept!(start, "enable-debug-assert", "no", switch),
    kept!(live, "key-load-delay", "0", [-COUNT_MAX - 1, COUNT_MAX]),
    kept!(live, "rdb-key-save-delay", "0", [-COUNT_MAX - 1, COUNT_MAX]),
    kept!(live, "use-exit-on-panic", "no", switch),
    kept!(live, "watchdog-period", "0", [0, COUNT_MAX]),
    // Files are always synced incrementally so that the final fsync does not stall the disk.
    kept!(live, "rdb-save-incremental-fsync", "yes", switch),
    kept!(live, "aof-rewrite-incremental-fsync", "yes", switch),
    // RESTORE and full sync payloads are always validated.
    kept!(live, "rdb-version-check", "relaxed", |w| choice(w, &["strict", "relaxed"])),
    kept!(live, "sanitize-dump-payload", "no", |w| choice(w, &["no", "yes", "clients"])),
    // A master writes no file for a full sync, and a replica's files are always temporary.
    kept!(live, "repl-diskless-sync", "yes", switch),
    kept!(live, "rdb-del-sync-files", "no", switch),
    // The replication stream is already sent in large batches, so it is never delayed to fill packets.
    kept!(live, "repl-disable-tcp-nodelay", "no", switch),
    // A replica that cannot write its AOF logs the error, keeps replicating and starts a new AOF.
    kept!(live, "replica-ignore-disk-write-errors", "no", switch),
    kept!(live, "propagation-error-behavior", "ignore", |w| choice(
        w,
        &["ignore", "panic", "panic-on-replicas"]
    )),
    // There are no modules, and scripts are always replicated by their effects.
    kept!(start, "enable-module-command", "no", |w| choice(w, &["yes", "no", "local"])),
    kept!(start, "enable-protected-configs", "no", |w| choice(w, &["yes", "no", "local"])),
    kept!(start, "lua-replicate-commands", "yes", text),
    renamed(kept!(start, "lua-enable-insecure-api", "no", switch), "lua-enable-deprecated-api"),
    kept!(live, "locale-collate", "", bytewise_locale),
    // The server always identifies itself as Redis.
    kept!(live, "extended-redis-compatibility", "no", switch),
    fixed!(
        live,
        "import-mode",
        "no",
        "only 'no' is supported: keys would still expire and be evicted during the import; use `vedette \
         migrate` or REPLICAOF to bring data in"
    ),
    // Transports.
    kept!(start, "socket-mark-id", "0", [0, u32::MAX as i64]),
    kept!(start, "mptcp", "no", switch),
    kept!(start, "repl-mptcp", "no", switch),
    fixed!(live, "rdma-port", "0", "RDMA is not supported; remove this directive and connect over TCP"),
    kept!(live, "rdma-bind", "", text),
    kept!(start, "rdma-completion-vector", "-1", [-1, COUNT_MAX]),
    kept!(start, "rdma-rx-size", "1048576", memory),
    fixed!(start, "gopher-enabled", "no", "the Gopher protocol is not supported; remove this directive"),
    // TLS sessions are resumed with tickets, key exchange uses elliptic curves, and certificates are reloaded
    // whenever their files change.
    kept!(live, "tls-session-caching", "yes", switch),
    kept!(live, "tls-session-cache-size", "20480", [0, COUNT_MAX]),
    kept!(live, "tls-session-cache-timeout", "300", [0, COUNT_MAX]),
    kept!(live, "tls-dh-params-file", "", text),
    kept!(live, "tls-auto-reload-interval", "0", [0, COUNT_MAX]),
    fixed!(
        live,
        "tls-auth-clients-user",
        "off",
        "only 'off' is supported: clients would get the rights of the default user instead of those of their \
         certificate's user; have them send AUTH"
    ),
    // The sentinels detect failures, decide failovers and move slots, so there is no gossip to tune.
    kept!(start, "cluster-config-file", "nodes.conf", text),
    kept!(live, "cluster-config-save-behavior", "sync", |w| choice(w, &["sync", "best-effort"])),
    kept!(start, "cluster-port", "0", [0, 65_535]),
    kept!(live, "cluster-node-timeout", "15000", [0, i64::MAX]),
    kept!(live, "cluster-ping-interval", "0", [0, i64::MAX]),
    kept!(live, "cluster-message-gossip-perc", "10", [1, 100]),
    kept!(live, "cluster-blacklist-ttl", "60", [0, i64::MAX]),
    kept!(live, "cluster-manual-failover-timeout", "5000", [1, COUNT_MAX]),
    kept!(live, "cluster-allow-pubsubshard-when-down", "yes", switch),
    kept!(live, "cluster-allow-replica-migration", "yes", switch),
    kept!(live, "cluster-migration-barrier", "1", [0, COUNT_MAX]),
    renamed(
        kept!(live, "cluster-replica-validity-factor", "10", [0, COUNT_MAX]),
        "cluster-slave-validity-factor",
    ),
    kept!(live, "cluster-require-full-coverage", "yes", switch),
    kept!(live, "cluster-announce-human-nodename", "", text),
    kept!(live, "cluster-compatibility-sample-ratio", "0", [0, 100]),
    kept!(live, "cluster-slot-migration-handoff-max-lag-bytes", "1048576", memory),
    kept!(live, "cluster-slot-migration-log-max-len", "1000", [0, i64::MAX]),
    kept!(live, "cluster-slot-migration-max-archived-tasks", "32", [1, COUNT_MAX]),
    kept!(live, "cluster-slot-migration-sync-buffer-drain-timeout", "60000", [0, i64::MAX]),
    kept!(live, "cluster-slot-migration-write-pause-timeout", "10000", [0, i64::MAX]),
    kept!(live, "slot-migration-max-failover-repl-bytes", "0", memory_or_unlimited),
    // These would change replies in cluster mode, where `ServerConfig::check_cluster_mode` refuses them.
    kept!(start, "cluster-databases", "1", [1, COUNT_MAX]),
    kept!(live, "cluster-announce-client-ipv4", "", text),
    kept!(live, "cluster-announce-client-ipv6", "", text),
    kept!(live, "cluster-announce-client-port", "0", [0, 65_535]),
    kept!(live, "cluster-announce-client-tls-port", "0", [0, 65_535]),
];

const ANNOUNCE_HOST: &str = "clients and servers are given the same address; use cluster-announce-hostname \
                             with cluster-preferred-endpoint-type, or cluster-announce-ip";
const ANNOUNCE_PORT: &str =
    "clients and servers are given the same port; use cluster-announce-port or cluster-announce-tls-port";
const REFUSED_IN_CLUSTER_MODE: [(&str, &str); 5] = [
    ("cluster-databases", "a cluster has one database; remove this directive"),
    ("cluster-announce-client-ipv4", ANNOUNCE_HOST),
    ("cluster-announce-client-ipv6", ANNOUNCE_HOST),
    ("cluster-announce-client-port", ANNOUNCE_PORT),
    ("cluster-announce-client-tls-port", ANNOUNCE_PORT),
];

impl ServerConfig {
    /// Returns the first directive that cannot be ignored because cluster mode is on, and the reason.
    pub(crate) fn check_cluster_mode(&self) -> Result<(), (&'static str, &'static str)> {
        let is_refused =
            |(name, _): &(&str, &str)| self.cluster.enabled && changed_value(self, name).is_some();
        REFUSED_IN_CLUSTER_MODE.into_iter().find(is_refused).map_or(Ok(()), Err)
    }
}
