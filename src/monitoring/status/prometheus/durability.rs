//! Metrics for synchronous durability. Asynchronous groups report only their mode and their missing conditions.

use super::{Metrics, flag, seconds};
use crate::base::model::commit_stats::{CommitHistogram, CommitStats};
use crate::base::model::durability_status::DurabilityStatus;
use crate::base::model::status::Status;
use prometheus::proto::{Bucket, Histogram, LabelPair, Metric, MetricFamily, MetricType};

const SERVER_LABELS: [&str; 2] = ["group", "address"];

pub(super) fn groups(m: &Metrics, status: &Status) -> Result<(), prometheus::Error> {
    m.gauge(
        "vedette_group_durability",
        "Always 1; the label is the durability mode in force.",
        ["group", "mode"],
        status.groups.iter().map(|group| ([group.name.clone(), group.durability.mode.to_string()], 1.0)),
    )?;
    m.gauge(
        "vedette_group_condition_missing",
        "1 for each condition of a guarantee that the group does not meet; absent otherwise.",
        ["group", "condition", "guarantee"],
        status.groups.iter().flat_map(|group| {
            let conditions = group.missing_conditions.iter();
            conditions.map(|missing| {
                ([group.name.clone(), missing.name.to_string(), missing.guarantee.clone()], 1.0)
            })
        }),
    )?;
    m.gauge(
        "vedette_group_protection_reduced",
        "1 while a missing condition makes a synchronous group unhealthy.",
        ["group"],
        status.groups.iter().map(|group| {
            ([group.name.clone()], flag(group.missing_conditions.iter().any(|missing| missing.critical)))
        }),
    )?;
    let synchronous = || status.groups.iter().filter(|group| !group.durability.is_async());
    m.gauge(
        "vedette_group_durability_wanted",
        "Always 1; the labels are the configured durability and when-degraded.",
        ["group", "mode", "when_degraded"],
        synchronous().map(|group| {
            let DurabilityStatus { wanted, when_degraded, .. } = group.durability;
            ([group.name.clone(), wanted.to_string(), when_degraded.to_string()], 1.0)
        }),
    )?;
    let each = |value: fn(&DurabilityStatus) -> Option<f64>| {
        synchronous().filter_map(move |group| Some(([group.name.clone()], value(&group.durability)?)))
    };
    let label = ["group"];
    m.gauge(
        "vedette_group_durability_in_force",
        "1 while the configured durability mode is in force.",
        label,
        each(|d| Some(flag(d.mode == d.wanted))),
    )?;
    m.gauge(
        "vedette_group_degraded",
        "1 while the sync set of a synchronous group is smaller than its sync quorum.",
        label,
        each(|d| Some(flag(d.degraded))),
    )?;
    m.gauge(
        "vedette_group_degraded_since_timestamp_seconds",
        "Unix time at which the group became degraded; absent otherwise.",
        label,
        each(|d| d.degraded_since_ms.map(seconds)),
    )?;
    // The current period is left out: with clock skew the counter would fall when it ends, which reads as a reset.
    m.counter(
        "vedette_group_degraded_seconds_total",
        "Total length of the degraded periods that have ended.",
        label,
        each(|d| Some(seconds(d.degraded_total_ms))),
    )?;
    m.gauge(
        "vedette_group_writes_refused",
        "1 while a synchronous group acknowledges no writes for lack of replicas.",
        label,
        each(|d| Some(flag(d.refuses_writes()))),
    )
}

/// The commit statistics of each master, with the values of [`SERVER_LABELS`].
fn commit_stats(status: &Status) -> impl Iterator<Item = ([String; 2], &CommitStats)> {
    status.groups.iter().filter_map(|group| {
        let commits = group.master.stats.as_ref()?.commits.as_ref()?;
        Some(([group.name.clone(), group.master.address.to_string()], commits))
    })
}

pub(super) fn masters(m: &Metrics, status: &Status) -> Result<(), prometheus::Error> {
    let each = |value: fn(&CommitStats) -> Option<u64>| {
        commit_stats(status).filter_map(move |(labels, commits)| Some((labels, value(commits)? as f64)))
    };
    m.gauge(
        "vedette_commit_required_acks",
        "Replica acknowledgements that the master waits for.",
        SERVER_LABELS,
        each(|commits| commits.required_acks),
    )?;
    m.gauge(
        "vedette_commit_pending_bytes",
        "Size of the writes and replies that wait for a commit.",
        SERVER_LABELS,
        each(|commits| commits.pending_bytes),
    )?;
    m.counter(
        "vedette_commit_timeouts_total",
        "Times that the master gave up waiting for a commit.",
        SERVER_LABELS,
        each(|commits| commits.timeouts_total),
    )
}

/// Built directly, because the library's histogram accepts only single observations. `None` without series.
pub(super) fn commit_latency(status: &Status) -> Option<MetricFamily> {
    let series: Vec<Metric> = commit_stats(status)
        .filter_map(|(labels, commits)| Some(histogram_series(labels, commits.histogram.as_ref()?)))
        .collect();
    if series.is_empty() {
        return None;
    }
    let mut family = MetricFamily::default();
    family.set_name("vedette_commit_latency_seconds".to_owned());
    family.set_help("Time from the execution of a batch of writes to its commit.".to_owned());
    family.set_field_type(MetricType::HISTOGRAM);
    family.set_metric(series);
    Some(family)
}

fn histogram_series([group, address]: [String; 2], source: &CommitHistogram) -> Metric {
    let buckets = source.cumulative().map(|(bound_us, count)| {
        let mut bucket = Bucket::default();
        bucket.set_upper_bound(bound_us as f64 / 1e6);
        bucket.set_cumulative_count(count);
        bucket
    });
    let mut histogram = Histogram::default();
    histogram.set_sample_count(source.count);
    histogram.set_sample_sum(source.sum_us as f64 / 1e6);
    histogram.set_bucket(buckets.collect());
    let labels = [("address", address), ("group", group)].map(|(name, value)| {
        let mut label = LabelPair::default();
        label.set_name(name.to_owned());
        label.set_value(value);
        label
    });
    let mut metric = Metric::default();
    metric.set_label(labels.into());
    metric.set_histogram(histogram);
    metric
}
