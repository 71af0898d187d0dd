//! Metrics for the data servers' resource usage and for certificates.
//!
//! The series have no `role` label, so that a failover does not interrupt them. A figure that is unknown has no
//! series.

use super::{Metrics, flag, seconds};
use crate::base::model::certificate::{CertificateFile, ServerCertificate};
use crate::base::model::server_stats::ServerStats;
use crate::base::model::status::{InstanceStatus, Status};

const LABELS: [&str; 2] = ["group", "address"];

/// The name, the help text and the value of a metric. It is a counter if the name ends in `_total`.
type Figure = (&'static str, &'static str, fn(&ServerStats) -> Option<u64>);

const FIGURES: &[Figure] = &[
    ("vedette_instance_memory_used_bytes", "Memory allocated by the server.", |s| s.memory.used_bytes),
    ("vedette_instance_memory_resident_bytes", "Resident memory of the server.", |s| s.memory.resident_bytes),
    ("vedette_instance_memory_limit_bytes", "maxmemory; absent without a limit.", |s| s.memory.limit_bytes),
    ("vedette_instance_clients_connected", "Client connections, without replicas.", |s| s.clients.connected),
    ("vedette_instance_clients_blocked", "Clients waiting in a blocking command.", |s| s.clients.blocked),
    ("vedette_instance_clients_limit", "The value of maxclients.", |s| s.clients.limit),
    ("vedette_instance_clients_rejected_total", "Connections rejected.", |s| s.clients.rejected_total),
    ("vedette_instance_proxy_sessions", "Sessions of transparent proxies.", |s| s.clients.proxy_sessions),
    ("vedette_instance_proxy_reply_bytes", "Replies kept for proxies.", |s| s.clients.proxy_reply_bytes),
    ("vedette_instance_commands_total", "Commands processed.", |s| s.commands.total),
    ("vedette_instance_commands_per_second", "Commands per second, as the server estimates them.", |s| {
        s.commands.per_second
    }),
    ("vedette_instance_error_replies_total", "Error replies sent.", |s| s.commands.errors_total),
    ("vedette_instance_keyspace_hits_total", "Lookups that found the key.", |s| s.commands.hits_total),
    ("vedette_instance_keyspace_misses_total", "Lookups of a missing key.", |s| s.commands.misses_total),
    ("vedette_instance_keys", "Keys in all databases.", |s| Some(s.keys.count)),
    ("vedette_instance_keys_with_expiry", "Keys that have an expiry time.", |s| Some(s.keys.with_expiry)),
    ("vedette_instance_evicted_keys_total", "Keys evicted because of maxmemory.", |s| s.keys.evicted_total),
    ("vedette_instance_expired_keys_total", "Keys deleted because they expired.", |s| s.keys.expired_total),
    ("vedette_instance_loading", "1 while the server loads its data.", |s| {
        s.persistence.loading.map(u64::from)
    }),
    (
        "vedette_instance_rdb_last_save_timestamp_seconds",
        "Unix time of the last successful save, or of the server's start.",
        |s| s.persistence.last_save_ms.map(|ms| ms / 1000),
    ),
    ("vedette_instance_rdb_last_save_ok", "0 if the last background save failed.", |s| {
        s.persistence.last_save_ok.map(u64::from)
    }),
    ("vedette_instance_rdb_changes_since_save", "Changes since the last save.", |s| {
        s.persistence.changes_since_save
    }),
    ("vedette_instance_aof_enabled", "1 while the AOF is on.", |s| s.persistence.aof_enabled.map(u64::from)),
    ("vedette_instance_aof_last_write_ok", "0 if the last AOF write failed; absent without an AOF.", |s| {
        s.persistence.aof_write_ok.map(u64::from)
    }),
    (
        "vedette_instance_aof_last_rewrite_ok",
        "0 if the last AOF rewrite failed; absent without an AOF.",
        |s| s.persistence.aof_rewrite_ok.map(u64::from),
    ),
];

fn servers(status: &Status) -> impl Iterator<Item = ([String; 2], &InstanceStatus)> {
    status.groups.iter().flat_map(|group| {
        group.servers().map(move |server| ([group.name.clone(), server.address.to_string()], server))
    })
}

pub(super) fn stats(m: &Metrics, status: &Status) -> Result<(), prometheus::Error> {
    let all: Vec<([String; 2], &ServerStats)> =
        servers(status).filter_map(|(labels, server)| Some((labels, server.stats.as_deref()?))).collect();
    for (name, help, value) in FIGURES {
        let rows = all.iter().filter_map(|(labels, stats)| Some((labels.clone(), value(stats)? as f64)));
        if name.ends_with("_total") {
            m.counter(name, help, LABELS, rows)?;
        } else {
            m.gauge(name, help, LABELS, rows)?;
        }
    }
    let policies = all.iter().filter_map(|([group, address], stats)| {
        Some(([group.clone(), address.clone(), stats.memory.policy.clone()?], 1.0))
    });
    m.gauge(
        "vedette_instance_memory_policy",
        "Always 1; the label is the server's maxmemory-policy.",
        ["group", "address", "policy"],
        policies,
    )
}

pub(super) fn certificates(m: &Metrics, status: &Status) -> Result<(), prometheus::Error> {
    let files = |value: fn(&CertificateFile) -> u64| {
        status
            .certificates
            .iter()
            .map(move |file| ([file.kind.clone(), file.file.clone()], seconds(value(file))))
    };
    m.gauge(
        "vedette_certificate_expiry_timestamp_seconds",
        "Unix time at which this sentinel's certificate, or the first of the CAs in use, expires.",
        ["kind", "file"],
        files(|file| file.validity.not_after_ms),
    )?;
    m.gauge(
        "vedette_certificate_start_timestamp_seconds",
        "Unix time at which the certificate in this file became valid.",
        ["kind", "file"],
        files(|file| file.validity.not_before_ms),
    )?;
    let all: Vec<([String; 2], &ServerCertificate)> =
        servers(status).filter_map(|(labels, server)| Some((labels, server.certificate.as_ref()?))).collect();
    let presented = |value: fn(&ServerCertificate) -> f64| {
        all.iter().map(move |(labels, certificate)| (labels.clone(), value(certificate)))
    };
    m.gauge(
        "vedette_instance_certificate_expiry_timestamp_seconds",
        "Unix time at which the certificate presented by the server expires.",
        LABELS,
        presented(|certificate| seconds(certificate.validity.not_after_ms)),
    )?;
    m.gauge(
        "vedette_instance_certificate_start_timestamp_seconds",
        "Unix time at which the certificate presented by the server became valid.",
        LABELS,
        presented(|certificate| seconds(certificate.validity.not_before_ms)),
    )?;
    m.gauge(
        "vedette_instance_tls_handshake_ok",
        "0 if new TLS connections to the server fail while the established one still works.",
        LABELS,
        presented(|certificate| flag(certificate.handshake_error.is_none())),
    )
}
