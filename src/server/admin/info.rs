//! The sections of INFO about the process, the counters and the keyspace.

use super::Process;
use crate::base::model::info::InfoWriter;
use crate::base::model::rotation::RotationInfo;
use crate::base::resp::command::prelude::*;
use crate::base::session::Session;
use crate::base::stdx::text::one_line;
use crate::base::stdx::time::Now;
use crate::server::context::Context;
use crate::server::memory::Memory;

pub(crate) fn rotation_info(cx: &Context, asking: &Session, now: Now) -> RotationInfo {
    let config = &cx.config;
    let mut info = RotationInfo {
        accepts_tls: config.tls_port != 0,
        accepts_plaintext: config.port != 0 || config.tls.allow_plaintext,
        connects_with_tls: config.tls_replication,
        ..RotationInfo::default()
    };
    if let Some(password) = &config.masterauth {
        info.add_login(config.masteruser.as_deref(), &password.expose_bytes());
    }
    cx.hub.complete_rotation_info(&mut info, asking, now.mono);
    info
}

pub(crate) fn server(
    cx: &Context,
    process: &Process,
    shutdown_in_ms: Option<impl std::fmt::Display>,
    now: Now,
    out: &mut InfoWriter,
) {
    let uptime_s = now.mono.since(cx.started.mono).as_secs();
    out.section("Server")
        .field("redis_version", cx.config.compatibility.redis_version())
        .field("redis_git_sha1", "00000000")
        .field("redis_git_dirty", 0)
        .field("redis_build_id", "0")
        .field("vedette_version", env!("CARGO_PKG_VERSION"))
        .field("redis_mode", cx.hub.settings.mode)
        .field("os", &process.place.os)
        .field("arch_bits", usize::BITS)
        .field("monotonic_clock", process.place.monotonic_clock)
        .field("multiplexing_api", "epoll")
        .field("atomicvar_api", "std")
        // Redis reports this value when it is not built with GCC.
        .field("gcc_version", "0.0.0")
        .field("process_id", process.process_id)
        .field("process_supervised", &process.place.supervised)
        .field("run_id", &cx.run_id)
        .field("tcp_port", if cx.config.port == 0 { cx.config.tls_port } else { cx.config.port })
        .field("server_time_usec", now.wall.as_millis() * 1000)
        .field("uptime_in_seconds", uptime_s)
        .field("uptime_in_days", uptime_s / 86_400)
        .field("hz", cx.config.hz)
        .field("configured_hz", cx.config.hz)
        .field("lru_clock", (now.wall.as_millis() / 1000) & 0x00ff_ffff)
        .field("executable", one_line(&process.place.executable))
        .field("config_file", one_line(&process.place.config_file))
        .field("io_threads_active", u8::from(cx.config.io_threads > 1));
    if !cx.config.stock.availability_zone.is_empty() {
        out.field("availability_zone", one_line(&cx.config.stock.availability_zone));
    }
    if let Some(machine) = process.place.machine {
        out.field("vedette_machine", machine);
    }
    if let Some(left_ms) = shutdown_in_ms {
        out.field("shutdown_in_milliseconds", left_ms);
    }
    listeners(cx, out);
}

/// Writes one line per listener, as in Redis 7.2.
fn listeners(cx: &Context, out: &mut InfoWriter) {
    let config = &cx.config;
    let bound: String = config.bind.iter().map(|address| format!(",bind={address}")).collect();
    let by_port = |name: &str, port: u16| (port != 0).then(|| format!("name={name}{bound},port={port}"));
    let unix = config.unix.path.as_ref().map(|path| format!("name=unix,bind={}", path.display()));
    let all = [by_port("tcp", config.port), unix, by_port("tls", config.tls_port)];
    for (index, listener) in all.into_iter().flatten().enumerate() {
        out.field(&format!("listener{index}"), one_line(&listener));
    }
}

pub(crate) fn stats(cx: &Context, memory: &Memory, migrate_sockets: usize, now: Now, out: &mut InfoWriter) {
    let stats = &cx.metrics.stats;
    let [input_bytes, output_bytes] = stats.total_bytes();
    let [input_rate, output_rate] = stats.replication_kib_per_second();
    let [exceeded, exceeded_in_all] = memory.eviction().exceeded(now.mono);
    out.section("Stats")
        .field("total_connections_received", cx.hub.connections_received)
        .field("total_commands_processed", stats.commands)
        .field("instantaneous_ops_per_sec", stats.commands_per_second())
        .field("instantaneous_client_ops_per_sec", stats.client_commands_per_second())
        .field("total_net_input_bytes", input_bytes)
        .field("total_net_output_bytes", output_bytes)
        .field("total_net_repl_input_bytes", stats.replication_input_bytes)
        .field("total_net_repl_output_bytes", stats.replication_output_bytes)
        .field("instantaneous_input_kbps", format_args!("{:.2}", stats.input_kib_per_second()))
        .field("instantaneous_output_kbps", format_args!("{:.2}", stats.output_kib_per_second()))
        .field("instantaneous_input_repl_kbps", format_args!("{input_rate:.2}"))
        .field("instantaneous_output_repl_kbps", format_args!("{output_rate:.2}"))
        .field("rejected_connections", cx.hub.connections_rejected)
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
        .field("evicted_keys", memory.eviction().evicted_keys)
        .field("evicted_clients", stats.evicted_clients)
        .field("evicted_scripts", stats.evicted_scripts)
        .field("total_eviction_exceeded_time", exceeded_in_all.as_millis())
        .field("current_eviction_exceeded_time", exceeded.as_millis())
        .field("keyspace_hits", stats.keyspace_hits)
        .field("keyspace_misses", stats.keyspace_misses)
        .field("pubsub_channels", cx.hub.pubsub.channel_count())
        .field("pubsub_patterns", cx.hub.pubsub.pattern_count())
        .field("pubsubshard_channels", cx.hub.pubsub.shard_channel_count())
        .field("latest_fork_usec", 0)
        .field("total_forks", 0)
        .field("migrate_cached_sockets", migrate_sockets)
        .field("slave_expires_tracked_keys", 0);
    memory.defrag().info(now.mono, out);
    out.field("tracking_total_keys", cx.hub.tracking.keys())
        .field("tracking_total_items", cx.hub.tracking.items())
        .field("tracking_total_prefixes", cx.hub.tracking.prefixes())
        .field("unexpected_error_replies", 0)
        .field("total_error_replies", stats.error_replies)
        // Payloads are validated while parsing, not in a separate pass. Reply buffers have no fixed size.
        .field("dump_payload_sanitizations", 0)
        .field("reply_buffer_shrinks", 0)
        .field("reply_buffer_expands", 0);
    // Field names follow Redis 7.2.
    for (reason, count) in cx.hub.auth.acl.log.denied {
        let short = if reason == "command" { "cmd" } else { reason };
        out.field(&format!("acl_access_denied_{short}"), count);
    }
    out.field("acl_access_denied_db", cx.hub.auth.acl.log.denied_databases);
}

pub(crate) fn cpu(process: &Process, out: &mut InfoWriter) {
    let [user, system] = process.cpu_seconds;
    let [first_user, first_system] = process.first_thread_seconds;
    out.section("CPU")
        .field("used_cpu_sys", format_args!("{system:.6}"))
        .field("used_cpu_user", format_args!("{user:.6}"))
        .field("used_cpu_sys_children", "0.000000")
        .field("used_cpu_user_children", "0.000000")
        .field("used_cpu_sys_main_thread", format_args!("{first_system:.6}"))
        .field("used_cpu_user_main_thread", format_args!("{first_user:.6}"));
}

pub(crate) fn errorstats(cx: &Context, out: &mut InfoWriter) {
    out.section("Errorstats");
    for (code, count) in &cx.metrics.stats.errors {
        out.field(&format!("errorstat_{code}"), format_args!("count={count}"));
    }
}

pub(crate) fn keyspace(cx: &Context, now: Now, out: &mut InfoWriter) {
    out.section("Keyspace");
    for db in cx.keyspace.occupied().filter(|&db| cx.keyspace.visible_len(db) > 0) {
        let (keys, expires) = (cx.keyspace.visible_len(db), cx.keyspace.visible_expires_len(db));
        let ttl_ms = if expires == 0 { 0 } else { cx.keyspace.mean_ttl_ms(db, now.wall.as_millis()) };
        let mut line = format!("keys={keys},expires={expires},avg_ttl={ttl_ms}");
        if cx.config.compatibility.has_latest_forms() {
            line += &format!(",subexpiry={}", cx.keyspace.visible_expiring_hashes(db));
        }
        out.field(&format!("db{db}"), line);
    }
}

pub(crate) fn commandstats(cx: &Context, out: &mut InfoWriter) {
    out.section("Commandstats");
    for (slot, calls) in cx.metrics.stats.calls.iter().enumerate() {
        if calls.calls + calls.rejected > 0 {
            let per_call = calls.micros as f64 / calls.calls.max(1) as f64;
            out.field(
                &format!("cmdstat_{}", cx.table.name_of(slot)),
                format_args!(
                    "calls={},usec={},usec_per_call={per_call:.2},rejected_calls={},failed_calls={}",
                    calls.calls, calls.micros, calls.rejected, calls.failed
                ),
            );
        }
    }
}

#[rustfmt::skip]
pub(crate) const INFO: Command =
    Command::new("info", AtLeast(1), LOADING | STALE, "Returns server information by section.")
        .acl(acl::DANGEROUS)
        .docs(DocGroup::Server, "1.0.0", "O(1)").args("[section...]")
        .tips("nondeterministic_output request_policy:all_shards response_policy:special")
        .history(&[("7.0.0", "Several sections.")]);
