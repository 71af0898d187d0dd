//! INFO: builds the requested sections with `InfoWriter`, whose output the sentinels parse.

use super::super::Server;
use crate::commands::CommandError;
use crate::model::info::InfoWriter;
use crate::model::rotation::{self, RotationInfo};
use crate::resp::Writer;
use crate::resp::command::prelude::*;
use crate::server::ServerRow;
use crate::session::{Class, Session};
use crate::stdx::text::one_line;
use crate::stdx::time::Now;

type Section = fn(&Server, Now, &mut InfoWriter);

/// Sections in output order. Those after the first `DEFAULTS` appear only on request.
const SECTIONS: &[(&str, Section)] = &[
    ("server", server),
    ("clients", clients),
    ("memory", super::memory::info),
    ("persistence", persistence),
    ("stats", stats),
    ("replication", replication),
    ("cpu", cpu),
    ("modules", modules),
    ("errorstats", errorstats),
    ("cluster", cluster),
    ("keyspace", keyspace),
    ("commandstats", commandstats),
    ("latencystats", |s, _, out| {
        crate::server::metrics::latency::info(
            &s.cx.metrics,
            &s.cx.config.latency.percentiles,
            &s.cx.table,
            out,
        )
    }),
];
const DEFAULTS: usize = 11;
/// Number of keys per database that INFO samples for the average TTL.
const TTL_SAMPLES: usize = 200;

fn info(
    server: &mut Server,
    session: &mut Session,
    now: Now,
    argv: &[&[u8]],
    out: &mut Writer<'_>,
) -> Result<(), CommandError> {
    let wanted: Vec<String> =
        argv[1..].iter().map(|arg| String::from_utf8_lossy(arg).to_lowercase()).collect();
    let asked = |name: &str| wanted.iter().any(|arg| arg == name);
    let all = asked("all") || asked("everything");
    let defaults = wanted.is_empty() || asked("default");
    server.count_replica_bytes();
    let mut text = InfoWriter::default();
    for (index, (name, section)) in SECTIONS.iter().enumerate() {
        // The Vedette section is written together with Replication.
        let named = asked(name) || (*name == "replication" && asked("vedette"));
        if all || named || (defaults && index < DEFAULTS) {
            section(server, now, &mut text);
        }
    }
    if asked(rotation::SECTION) {
        rotation_info(server, session, now).write(&mut text);
    }
    out.verbatim("txt", text.finish());
    Ok(())
}

fn rotation_info(server: &Server, asking: &Session, now: Now) -> RotationInfo {
    let config = &server.cx.config;
    let mut info = RotationInfo {
        accepts_tls: config.tls_port != 0,
        accepts_plaintext: config.port != 0 || config.tls.allow_plaintext,
        connects_with_tls: config.tls_replication,
        ..RotationInfo::default()
    };
    if let Some(password) = &config.masterauth {
        info.add_login(config.masteruser.as_deref(), &password.expose_bytes());
    }
    server.cx.hub.complete_rotation_info(&mut info, asking, now.mono);
    info
}

impl Server {
    /// Adds the per-replica counters of sent bytes to the stats. Call it before reading or resetting the
    /// stats.
    pub(crate) fn count_replica_bytes(&mut self) {
        self.cx.metrics.stats.replication_output_bytes += self.replication.replicas.take_sent_bytes();
    }
}

fn server(server: &Server, now: Now, out: &mut InfoWriter) {
    let uptime_s = now.mono.since(server.cx.started.mono).as_secs();
    out.section("Server")
        .field("redis_version", server.cx.config.compatibility.redis_version())
        .field("redis_git_sha1", "00000000")
        .field("redis_git_dirty", 0)
        .field("redis_build_id", "0")
        .field("vedette_version", env!("CARGO_PKG_VERSION"))
        .field("redis_mode", server.cx.hub.settings.mode)
        .field("os", &server.process.place.os)
        .field("arch_bits", usize::BITS)
        .field("monotonic_clock", server.process.place.monotonic_clock)
        .field("multiplexing_api", "epoll")
        .field("atomicvar_api", "std")
        // Redis reports this value when it is not built with GCC.
        .field("gcc_version", "0.0.0")
        .field("process_id", server.process.process_id)
        .field("process_supervised", &server.process.place.supervised)
        .field("run_id", &server.cx.run_id)
        .field(
            "tcp_port",
            if server.cx.config.port == 0 { server.cx.config.tls_port } else { server.cx.config.port },
        )
        .field("server_time_usec", now.wall.as_millis() * 1000)
        .field("uptime_in_seconds", uptime_s)
        .field("uptime_in_days", uptime_s / 86_400)
        .field("hz", server.cx.config.hz)
        .field("configured_hz", server.cx.config.hz)
        .field("lru_clock", (now.wall.as_millis() / 1000) & 0x00ff_ffff)
        .field("executable", one_line(&server.process.place.executable))
        .field("config_file", one_line(&server.process.place.config_file))
        .field("io_threads_active", u8::from(server.cx.config.io_threads > 1));
    if !server.cx.config.stock.availability_zone.is_empty() {
        out.field("availability_zone", one_line(&server.cx.config.stock.availability_zone));
    }
    if let Some(left_ms) = server.shutdown.left_ms(now.mono) {
        out.field("shutdown_in_milliseconds", left_ms);
    }
    listeners(server, out);
}

/// Writes one line per listener, as in Redis 7.2.
fn listeners(server: &Server, out: &mut InfoWriter) {
    let config = &server.cx.config;
    let bound: String = config.bind.iter().map(|address| format!(",bind={address}")).collect();
    let by_port = |name: &str, port: u16| (port != 0).then(|| format!("name={name}{bound},port={port}"));
    let unix = config.unix.path.as_ref().map(|path| format!("name=unix,bind={}", path.display()));
    let all = [by_port("tcp", config.port), unix, by_port("tls", config.tls_port)];
    for (index, listener) in all.into_iter().flatten().enumerate() {
        out.field(&format!("listener{index}"), one_line(&listener));
    }
}

fn clients(server: &Server, _: Now, out: &mut InfoWriter) {
    let count = |class| server.cx.hub.others().filter(|session| session.class == class).count();
    // Clients blocked on keys, in WAIT, or in WAITAOF.
    let blocked =
        server.blocking.len() + server.replication.waits.len() + server.persistence.aof.waits.count();
    let held = server.cx.hub.paused() + server.replication.write_hold.count() + server.cluster.holds.count();
    out.section("Clients")
        .field("connected_clients", server.cx.hub.len() - count(Class::Replica))
        .field("cluster_connections", server.cluster.bus.stats().connections)
        .field("maxclients", server.cx.config.clients_max)
        .field("blocked_clients", blocked + held + server.shutdown.waiting_clients())
        .field("pubsub_clients", count(Class::PubSub))
        .field("tracking_clients", server.cx.hub.tracking.clients())
        .field("clients_in_timeout_table", server.blocking.with_timeout())
        .field("total_blocking_keys", server.blocking.keys())
        .field("total_blocking_keys_on_nokey", server.blocking.keys_missed());
}

fn persistence(server: &Server, now: Now, out: &mut InfoWriter) {
    let snapshot = &server.persistence.snapshot;
    out.section("Persistence")
        .field("loading", u8::from(server.persistence.loading))
        .field("async_loading", 0);
    server.loading_info(now, out);
    let [processed, total] = snapshot.progress(server.cx.keyspace.snapshot_written());
    // The server never forks, so the copy-on-write figures are zero.
    out.field("current_cow_peak", 0)
        .field("current_cow_size", 0)
        .field("current_cow_size_age", 0)
        .field("current_fork_perc", "0.00")
        .field("current_save_keys_processed", processed)
        .field("current_save_keys_total", total)
        .field("rdb_changes_since_last_save", server.cx.metrics.stats.dirty)
        .field("rdb_bgsave_in_progress", u8::from(snapshot.is_running()))
        .field("rdb_last_save_time", snapshot.last_saved.as_millis() / 1000)
        .field("rdb_last_bgsave_status", if snapshot.failing { "err" } else { "ok" })
        .field("rdb_last_bgsave_time_sec", snapshot.last_took_s())
        .field("rdb_current_bgsave_time_sec", snapshot.running_for_s(now.mono))
        .field("rdb_saves", snapshot.saves)
        .field("rdb_last_cow_size", 0)
        .field("rdb_last_load_keys_expired", server.persistence.loaded_expired)
        .field("rdb_last_load_keys_loaded", server.persistence.loaded_keys);
    server.log_info(now, out);
    out.field("aof_last_cow_size", 0)
        .field("module_fork_in_progress", 0)
        .field("module_fork_last_cow_size", 0);
}

fn stats(server: &Server, now: Now, out: &mut InfoWriter) {
    let stats = &server.cx.metrics.stats;
    let [input_bytes, output_bytes] = stats.total_bytes();
    let [input_rate, output_rate] = stats.replication_kib_per_second();
    let [exceeded, exceeded_in_all] = server.memory.eviction.exceeded(now.mono);
    out.section("Stats")
        .field("total_connections_received", server.cx.hub.connections_received)
        .field("total_commands_processed", stats.commands)
        .field("instantaneous_ops_per_sec", stats.commands_per_second())
        .field("total_net_input_bytes", input_bytes)
        .field("total_net_output_bytes", output_bytes)
        .field("total_net_repl_input_bytes", stats.replication_input_bytes)
        .field("total_net_repl_output_bytes", stats.replication_output_bytes)
        .field("instantaneous_input_kbps", format_args!("{:.2}", stats.input_kib_per_second()))
        .field("instantaneous_output_kbps", format_args!("{:.2}", stats.output_kib_per_second()))
        .field("instantaneous_input_repl_kbps", format_args!("{input_rate:.2}"))
        .field("instantaneous_output_repl_kbps", format_args!("{output_rate:.2}"))
        .field("rejected_connections", server.cx.hub.connections_rejected)
        .field("sync_full", stats.sync_full)
        .field("sync_partial_ok", stats.sync_partial_ok)
        .field("sync_partial_err", stats.sync_partial_err)
        .field("expired_subkeys", stats.expired_fields)
        .field("expired_subkeys_active", stats.actively_expired_fields)
        .field("expired_keys", stats.expired_keys)
        .field("expired_fields", stats.expired_fields)
        // Expired keys are found by expiry time, not by sampling.
        .field("expired_stale_perc", "0.00")
        .field("expired_time_cap_reached_count", stats.expiry_cut_short)
        .field("expire_cycle_cpu_milliseconds", stats.expiry_took.as_millis())
        .field("evicted_keys", server.memory.eviction.evicted_keys)
        .field("evicted_clients", stats.evicted_clients)
        .field("total_eviction_exceeded_time", exceeded_in_all.as_millis())
        .field("current_eviction_exceeded_time", exceeded.as_millis())
        .field("keyspace_hits", stats.keyspace_hits)
        .field("keyspace_misses", stats.keyspace_misses)
        .field("pubsub_channels", server.cx.hub.pubsub.channel_count())
        .field("pubsub_patterns", server.cx.hub.pubsub.pattern_count())
        .field("pubsubshard_channels", server.cx.hub.pubsub.shard_channel_count())
        .field("latest_fork_usec", 0)
        .field("total_forks", 0)
        .field("migrate_cached_sockets", server.migrations.idle_connection_count())
        .field("slave_expires_tracked_keys", 0)
        .field("active_defrag_hits", 0)
        .field("active_defrag_misses", 0)
        .field("active_defrag_key_hits", 0)
        .field("active_defrag_key_misses", 0)
        .field("total_active_defrag_time", 0)
        .field("current_active_defrag_time", 0)
        .field("tracking_total_keys", server.cx.hub.tracking.keys())
        .field("tracking_total_items", server.cx.hub.tracking.items())
        .field("tracking_total_prefixes", server.cx.hub.tracking.prefixes())
        .field("unexpected_error_replies", 0)
        .field("total_error_replies", stats.error_replies)
        // Payloads are validated while parsing, not in a separate pass. Reply buffers have no fixed size.
        .field("dump_payload_sanitizations", 0)
        .field("reply_buffer_shrinks", 0)
        .field("reply_buffer_expands", 0);
    // Field names follow Redis 7.2.
    for (reason, count) in server.cx.hub.auth.acl.log.denied {
        let short = if reason == "command" { "cmd" } else { reason };
        out.field(&format!("acl_access_denied_{short}"), count);
    }
    out.field("acl_access_denied_db", server.cx.hub.auth.acl.log.denied_databases);
}

fn replication(server: &Server, now: Now, out: &mut InfoWriter) {
    server.replication.info(now, out);
    if server.has_pending_replies(now.mono) {
        out.field("vedette_replies_pending", 1);
    }
    if let Some(host) = &server.cx.config.replica_announce_ip {
        out.field("vedette_announced_host", host);
    }
    if let Some(reason) = write_refusal(server, now) {
        out.field(crate::model::server_fault::INFO_FIELD, reason);
    }
    let refused =
        Vec::from_iter(server.replication.replicas.with_other_group_id(now.mono).map(ToString::to_string));
    if !refused.is_empty() {
        out.field("vedette_refused_replicas", refused.join(","));
    }
    server.durability_info(out);
    if server.cx.config.cluster.enabled {
        out.field("vedette_cluster", server.cluster_report().encode());
    }
    if let Some(attempt) = server.cluster.moves.confirmed_import() {
        out.field("vedette_confirmed_import", attempt);
    }
}

/// Why a master accepts no writes, unless PING, the lease or the commit state already shows it.
fn write_refusal(server: &Server, now: Now) -> Option<&'static str> {
    if server.replication.is_replica() {
        None
    } else if server.cx.hub.is_paused(now.mono, true) && !server.cx.hub.is_paused_for_switchover() {
        Some("paused")
    } else if server.refuse_for_memory().is_some() {
        Some("memory")
    } else if server.cx.hub.len() >= server.cx.hub.settings.clients_max {
        Some("max-clients")
    } else {
        server.replication.lacks_min_replicas(now).then_some("min-replicas")
    }
}

fn cpu(server: &Server, _: Now, out: &mut InfoWriter) {
    let [user, system] = server.process.cpu_seconds;
    let [first_user, first_system] = server.process.first_thread_seconds;
    out.section("CPU")
        .field("used_cpu_sys", format_args!("{system:.6}"))
        .field("used_cpu_user", format_args!("{user:.6}"))
        .field("used_cpu_sys_children", "0.000000")
        .field("used_cpu_user_children", "0.000000")
        .field("used_cpu_sys_main_thread", format_args!("{first_system:.6}"))
        .field("used_cpu_user_main_thread", format_args!("{first_user:.6}"));
}

fn modules(_: &Server, _: Now, out: &mut InfoWriter) {
    out.section("Modules");
}

fn cluster(server: &Server, _: Now, out: &mut InfoWriter) {
    out.section("Cluster").field("cluster_enabled", u8::from(server.cx.config.cluster.enabled));
    if server.cx.config.cluster.enabled {
        server.cluster.moves.write_info(out);
    }
}

fn errorstats(server: &Server, _: Now, out: &mut InfoWriter) {
    out.section("Errorstats");
    for (code, count) in &server.cx.metrics.stats.errors {
        out.field(&format!("errorstat_{code}"), format_args!("count={count}"));
    }
}

/// Average TTL of a sample of keys. Redis also reports an estimate, based on the keys its expiry cycle
/// visits.
fn mean_ttl_ms(server: &Server, db: usize, now: Now) -> u64 {
    let now_ms = now.wall.as_millis();
    let times =
        server.cx.keyspace.iter_visible(db).take(TTL_SAMPLES).filter_map(|entry| entry.expire_at_ms());
    let (count, sum) = times.fold((0, 0u64), |(count, sum), at| (count + 1, sum + at.saturating_sub(now_ms)));
    sum.checked_div(count).unwrap_or(0)
}

fn keyspace(server: &Server, now: Now, out: &mut InfoWriter) {
    out.section("Keyspace");
    for db in server.cx.keyspace.occupied().filter(|&db| server.cx.keyspace.visible_len(db) > 0) {
        let (keys, expires) =
            (server.cx.keyspace.visible_len(db), server.cx.keyspace.visible_expires_len(db));
        let ttl_ms = if expires == 0 { 0 } else { mean_ttl_ms(server, db, now) };
        let mut line = format!("keys={keys},expires={expires},avg_ttl={ttl_ms}");
        if server.cx.config.compatibility.has_latest_forms() {
            line += &format!(",subexpiry={}", server.cx.keyspace.visible_expiring_hashes(db));
        }
        out.field(&format!("db{db}"), line);
    }
}

fn commandstats(server: &Server, _: Now, out: &mut InfoWriter) {
    out.section("Commandstats");
    for (slot, calls) in server.cx.metrics.stats.calls.iter().enumerate() {
        if calls.calls + calls.rejected > 0 {
            let per_call = calls.micros as f64 / calls.calls.max(1) as f64;
            out.field(
                &format!("cmdstat_{}", server.cx.table.name_of(slot)),
                format_args!(
                    "calls={},usec={},usec_per_call={per_call:.2},rejected_calls={},failed_calls={}",
                    calls.calls, calls.micros, calls.rejected, calls.failed
                ),
            );
        }
    }
}

#[rustfmt::skip]
pub(crate) const ROWS: &[ServerRow] = &[
    Command::new("info", AtLeast(1), LOADING | STALE, "Returns server information by section.")
        .acl(acl::DANGEROUS)
        .docs(DocGroup::Server, "1.0.0", "O(1)").args("[section...]")
        .tips("nondeterministic_output request_policy:all_shards response_policy:special")
        .history(&[("7.0.0", "Several sections.")])
        .run(info),
];
