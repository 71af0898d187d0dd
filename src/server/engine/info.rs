//! INFO: collects the requested sections from the components. The sentinels parse the result.

use super::Server;
use crate::commands::CommandError;
use crate::model::info::InfoWriter;
use crate::model::rotation;
use crate::resp::Writer;
use crate::server::admin::info;
use crate::server::admin::memory::{self, Overhead};
use crate::server::metrics::latency;
use crate::session::{Class, Session};
use crate::stdx::time::Now;

type Section = fn(&Server, Now, &mut InfoWriter);

/// Sections in output order. Those after the first `DEFAULTS` appear only on request.
const SECTIONS: &[(&str, Section)] = &[
    ("server", |s, now, out| info::server(&s.cx, &s.process, s.shutdown.left_ms(now.mono), now, out)),
    ("clients", clients),
    ("memory", |s, _, out| memory::info(&s.cx, &s.memory, &s.overhead(), out)),
    ("persistence", |server, now, out| server.persistence.info(&server.cx, now, out)),
    ("stats", |s, now, out| info::stats(&s.cx, &s.memory, s.migrations.idle_connection_count(), now, out)),
    ("replication", replication),
    ("cpu", |s, _, out| info::cpu(&s.process, out)),
    ("modules", |_, _, out| _ = out.section("Modules")),
    ("errorstats", |s, _, out| info::errorstats(&s.cx, out)),
    ("cluster", |s, _, out| s.cluster.write_info(&s.cx, out)),
    ("keyspace", |s, now, out| info::keyspace(&s.cx, now, out)),
    ("commandstats", |s, _, out| info::commandstats(&s.cx, out)),
    ("latencystats", |s, _, out| {
        latency::info(&s.cx.metrics, &s.cx.config.latency.percentiles, &s.cx.table, out)
    }),
];
const DEFAULTS: usize = 11;

pub(super) fn info(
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
    server.memory.sample_peak(&server.cx);
    let mut text = InfoWriter::default();
    for (index, (name, section)) in SECTIONS.iter().enumerate() {
        // The Vedette section is written together with Replication.
        let named = asked(name) || (*name == "replication" && asked("vedette"));
        if all || named || (defaults && index < DEFAULTS) {
            section(server, now, &mut text);
            if *name == "replication" {
                text.field("vedette_shared", server.group_state.report(&server.cx, session));
            }
        }
    }
    if asked(rotation::SECTION) {
        info::rotation_info(&server.cx, session, now).write(&mut text);
    }
    out.verbatim("txt", text.finish());
    Ok(())
}

impl Server {
    /// Adds the per-replica counters of sent bytes to the stats. Call it before reading or resetting the
    /// stats.
    pub(crate) fn count_replica_bytes(&mut self) {
        self.cx.metrics.stats.replication_output_bytes += self.replication.take_sent_bytes();
    }

    pub(super) fn overhead(&self) -> Overhead {
        Overhead {
            backlog: self.replication.stream().backlog_used() as u64,
            aof_buffer: self.persistence.aof().waiting_bytes(),
            cluster_links: self.cluster.bus().stats().buffered_bytes as u64,
            not_counted: self.not_counted_bytes(),
            scripts: self.scripting.sizes(),
            functions: self.functions.sizes(),
            function_count: self.functions.function_count(),
            library_count: self.functions.library_count(),
        }
    }
}

fn clients(server: &Server, _: Now, out: &mut InfoWriter) {
    let count = |class| server.cx.hub.others().filter(|session| session.class == class).count();
    // Clients blocked on keys, in WAIT, or in WAITAOF.
    let blocked =
        server.blocking.len() + server.replication.waits().len() + server.persistence.aof().waits.count();
    let held =
        server.cx.hub.paused() + server.replication.write_hold().count() + server.cluster.holds().count();
    out.section("Clients")
        .field("connected_clients", server.cx.hub.len() - count(Class::Replica))
        .field("cluster_connections", server.cluster.bus().stats().connections)
        .field("maxclients", server.cx.config.clients_max)
        .field("blocked_clients", blocked + held + server.shutdown.waiting_clients())
        .field("pubsub_clients", count(Class::PubSub))
        .field("tracking_clients", server.cx.hub.tracking.clients());
    server.blocking.info(out);
}

fn replication(server: &Server, now: Now, out: &mut InfoWriter) {
    let (fleet, is_pending) = (server.supervisor.fleet(now.mono), server.has_pending_replies(now.mono));
    server.replication.info(&server.cx.config, now, fleet, is_pending, write_refusal(server, now), out);
    server.commits.info(&server.cx.config, &server.replication, out);
    if server.cx.config.aof.enabled && !server.persistence.is_loading() {
        out.field("vedette_replayed_keys", server.persistence.replayed_keys());
    }
    if server.cx.config.cluster.enabled {
        out.field("vedette_cluster", server.cluster_report().encode());
    }
    if let Some(report) = server.restore.report() {
        out.field("vedette_restore", report);
    }
    if let Some(attempt) = server.cluster.moves().confirmed_import() {
        out.field("vedette_confirmed_import", attempt);
    }
}

/// Why a master accepts no writes, unless PING, the lease or the commit state already shows it.
fn write_refusal(server: &Server, now: Now) -> Option<&'static str> {
    if server.replication.is_replica() {
        None
    } else if server.cx.hub.is_paused(now.mono, true) && !server.cx.hub.is_paused_for_switchover() {
        Some("paused")
    } else if server.memory.refuse_for_memory().is_some() {
        Some("memory")
    } else if server.cx.hub.len() >= server.cx.hub.settings.clients_max {
        Some("max-clients")
    } else {
        server.replication.lacks_min_replicas(now).then_some("min-replicas")
    }
}
