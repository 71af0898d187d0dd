//! The shell's counters, and the Prometheus text of these and the core's.

use super::Context;
use crate::proxy::{CloseReason, Counter, Shared};
use prometheus::process_collector::ProcessCollector;
use prometheus::{IntCounter, IntCounterVec, IntGauge, Opts, Registry, TextEncoder};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};

#[derive(Default)]
pub(super) struct Metrics {
    /// `--max-connections`, or fewer if the descriptor limit requires that.
    pub(super) clients_max: AtomicUsize,
    pub(super) plaintext_clients: AtomicUsize,
    pub(super) links: AtomicUsize,
    pub(super) shards: AtomicUsize,
    pub(super) sentinels_reachable: AtomicUsize,
    pub(super) accepted: AtomicU64,
    pub(super) refused_at_limit: AtomicU64,
    pub(super) refused_by_tls: AtomicU64,
    pub(super) connect_errors: AtomicU64,
    pub(super) master_changes: AtomicU64,
    /// In the order of [`CloseReason::ALL`].
    closed: [AtomicU64; CloseReason::ALL.len()],
}

impl Metrics {
    pub(super) fn new(clients_max: usize) -> Self {
        Metrics { clients_max: AtomicUsize::new(clients_max), ..Metrics::default() }
    }

    pub(super) fn count_close(&self, reason: CloseReason) {
        if let Some(index) = CloseReason::ALL.iter().position(|listed| *listed == reason) {
            self.closed[index].fetch_add(1, Relaxed);
        }
    }
}

pub(super) fn text(context: &Context) -> prometheus::Result<String> {
    let registry = registry(&context.metrics, &context.core, context.is_ready(), context.clients())?;
    TextEncoder::new().encode_to_string(&registry.gather())
}

fn registry(
    metrics: &Metrics,
    core: &Shared,
    is_ready: bool,
    clients: usize,
) -> prometheus::Result<Registry> {
    let page = Page(Registry::new());
    for (name, help, value) in [
        (
            "ready",
            "1 if every master is known, and the proxy is neither cut off nor draining.",
            usize::from(is_ready),
        ),
        ("clients", "Open client connections.", clients),
        ("clients_max", "The limit on client connections.", metrics.clients_max.load(Relaxed)),
        (
            "plaintext_clients",
            "Clients that are served without TLS.",
            metrics.plaintext_clients.load(Relaxed),
        ),
        ("server_connections", "Open connections to data servers.", metrics.links.load(Relaxed)),
        ("shards", "Known shards. A group counts as one.", metrics.shards.load(Relaxed)),
        ("sentinels_reachable", "Sentinels that answer.", metrics.sentinels_reachable.load(Relaxed)),
        ("buffered_bytes", "Bytes held for all clients.", core.buffered_bytes()),
    ] {
        page.gauge(name, help, value)?;
    }
    for (name, help, count) in [
        ("clients_accepted", "Clients that were served, without health probes.", &metrics.accepted),
        ("server_connect_errors", "Failed attempts to connect to a data server.", &metrics.connect_errors),
        ("master_changes", "Changes of a master's address.", &metrics.master_changes),
    ] {
        page.counter(name, help, count.load(Relaxed))?;
    }
    for counter in Counter::ALL {
        page.counter(counter.name(), counter.help(), core.count(counter))?;
    }
    let refused = [("max_connections", &metrics.refused_at_limit), ("tls", &metrics.refused_by_tls)];
    page.by_reason("clients_refused", "Clients that were refused.", refused)?;
    let closed = CloseReason::ALL.iter().map(|reason| reason.name()).zip(&metrics.closed);
    page.by_reason("clients_closed", "Client connections that have ended.", closed)?;
    page.0.register(Box::new(ProcessCollector::for_self()))?;
    Ok(page.0)
}

struct Page(Registry);

impl Page {
    fn gauge(&self, name: &str, help: &str, value: usize) -> prometheus::Result<()> {
        let gauge = IntGauge::new(format!("vedette_proxy_{name}"), help)?;
        gauge.set(value as i64);
        self.0.register(Box::new(gauge))
    }

    fn counter(&self, name: &str, help: &str, count: u64) -> prometheus::Result<()> {
        let counter = IntCounter::new(format!("vedette_proxy_{name}_total"), help)?;
        counter.inc_by(count);
        self.0.register(Box::new(counter))
    }

    fn by_reason<'a>(
        &self,
        name: &str,
        help: &str,
        counts: impl IntoIterator<Item = (&'static str, &'a AtomicU64)>,
    ) -> prometheus::Result<()> {
        let family = IntCounterVec::new(Opts::new(format!("vedette_proxy_{name}_total"), help), &["reason"])?;
        for (reason, count) in counts {
            family.with_label_values(&[reason]).inc_by(count.load(Relaxed));
        }
        self.0.register(Box::new(family))
    }
}

/// What the metrics reference is generated from.
#[cfg(test)]
pub(crate) mod reference {
    use super::{CloseReason, Metrics, Shared, registry};
    use crate::proxy::Settings;
    use prometheus::proto::MetricFamily;

    /// Every metric has a series from the start.
    pub(crate) fn families() -> Vec<MetricFamily> {
        registry(&Metrics::default(), &Shared::new(Settings::default()), false, 0).unwrap().gather()
    }

    pub(crate) fn close_reasons() -> impl Iterator<Item = (&'static str, &'static str)> {
        CloseReason::ALL.into_iter().map(|reason| (reason.name(), reason.explanation()))
    }
}
