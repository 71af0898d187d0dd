//! Metrics for Raft commits, probes, failover steps and webhooks.

use super::{Metrics, flag, seconds};
use crate::base::model::incident::{Incident, StepKind};
use crate::base::model::status::{InstanceStatus, Status, WebhookStatus};
use std::collections::BTreeMap;

fn micros(us: u64) -> f64 {
    us as f64 / 1_000_000.0
}

pub(super) fn raft_commits(m: &Metrics, status: &Status) -> Result<(), prometheus::Error> {
    let one = |value: f64| [([], value)];
    let commits = &status.commits;
    m.counter(
        "vedette_raft_commits_total",
        "Proposals committed while this sentinel was the leader.",
        [],
        one(commits.count as f64),
    )?;
    m.counter(
        "vedette_raft_commit_seconds_total",
        "Total time from proposal to commit for this sentinel's proposals.",
        [],
        one(micros(commits.total_us)),
    )
}

pub(super) fn probes(m: &Metrics, status: &Status) -> Result<(), prometheus::Error> {
    let all = || {
        status.groups.iter().flat_map(|group| {
            group
                .servers()
                .map(move |instance| ([group.name.clone(), instance.address.to_string()], instance))
        })
    };
    let each = |value: &dyn Fn(&InstanceStatus) -> f64| {
        all().map(|(labels, instance)| (labels, value(instance))).collect::<Vec<_>>()
    };
    let labels = ["group", "address"];
    m.gauge(
        "vedette_link_up",
        "1 while this sentinel is connected to the data server.",
        labels,
        each(&|i| flag(i.probe.linked)),
    )?;
    m.counter(
        "vedette_link_connects_total",
        "Connections made to the data server.",
        labels,
        each(&|i| i.probe.connects as f64),
    )?;
    m.counter(
        "vedette_link_failures_total",
        "Connections to the data server that failed or broke.",
        labels,
        each(&|i| i.probe.failures as f64),
    )?;
    m.counter(
        "vedette_probes_total",
        "Probes and commands sent to the data server.",
        labels,
        each(&|i| i.probe.asked as f64),
    )?;
    m.counter(
        "vedette_probe_timeouts_total",
        "Connections closed because a reply timed out.",
        labels,
        each(&|i| i.probe.timeouts as f64),
    )?;
    let trips = all().filter_map(|(labels, i)| Some((labels, micros(i.probe.round_trip_us?))));
    m.gauge("vedette_probe_round_trip_seconds", "Round-trip time of the latest PING.", labels, trips)
}

/// Metrics of each group's most recent finished failover.
pub(super) fn failovers(m: &Metrics, status: &Status) -> Result<(), prometheus::Error> {
    let mut last: BTreeMap<&str, &Incident> = BTreeMap::new();
    for incident in status.incidents.iter().filter(|incident| !incident.outcome.is_open()) {
        if status.groups.iter().any(|group| group.name == incident.group) {
            last.entry(&incident.group).or_insert(incident);
        }
    }
    let of = |value: &dyn Fn(&Incident) -> Option<u64>| {
        let rows = last.iter().filter_map(|(group, i)| Some(([(*group).to_owned()], seconds(value(i)?))));
        rows.collect::<Vec<_>>()
    };
    m.gauge(
        "vedette_last_failover_outage_seconds",
        "Time from the old master's last valid reply until the new master was published, in the last failover.",
        ["group"],
        of(&|incident| incident.outage_ms),
    )?;
    m.gauge(
        "vedette_last_failover_repair_seconds",
        "Time from the start of the last failover until the last reachable replica was reconfigured.",
        ["group"],
        of(&|incident| incident.repair_ms),
    )?;
    let steps = last.iter().flat_map(|(group, incident)| {
        let began = incident.step(StepKind::Began).map(|step| step.at_ms);
        let mut first: BTreeMap<StepKind, u64> = BTreeMap::new();
        for step in &incident.steps {
            first.entry(step.step).or_insert(step.at_ms);
        }
        first.into_iter().filter_map(move |(step, at_ms)| {
            let since = at_ms as f64 - began? as f64;
            Some(([(*group).to_owned(), step.name().to_owned()], since / 1000.0))
        })
    });
    m.gauge(
        "vedette_last_failover_step_seconds",
        "Time of this step relative to the start of the last failover; negative if before the start.",
        ["group", "step"],
        steps.collect::<Vec<_>>(),
    )
}

/// `vedette_failovers_total` also counts switchovers, of which a rolling restart has several.
pub(super) fn unplanned_failovers(m: &Metrics, status: &Status) -> Result<(), prometheus::Error> {
    const HOUR_MS: u64 = 3_600_000;
    let mut counts = BTreeMap::from_iter(status.groups.iter().map(|group| (group.name.as_str(), 0.0)));
    for incident in status.incidents.iter().filter(|incident| !incident.planned) {
        let published = incident.step(StepKind::Published);
        if published.is_some_and(|step| step.at_ms + HOUR_MS > status.time_ms)
            && let Some(count) = counts.get_mut(incident.group.as_str())
        {
            *count += 1.0;
        }
    }
    m.gauge(
        "vedette_failovers_unplanned_last_hour",
        "Failovers of the last hour that nobody requested, among the incident records.",
        ["group"],
        counts.into_iter().map(|(group, count)| ([group.to_owned()], count)),
    )
}

pub(super) fn webhooks(m: &Metrics, status: &Status) -> Result<(), prometheus::Error> {
    let hooks = |value: &dyn Fn(&WebhookStatus) -> f64| {
        status.webhooks.iter().map(|hook| ([hook.name.clone()], value(hook))).collect::<Vec<_>>()
    };
    let label = ["webhook"];
    m.gauge("vedette_webhook_pending", "Events still to deliver.", label, hooks(&|w| w.pending as f64))?;
    m.counter(
        "vedette_webhook_delivered_total",
        "Events delivered since this sentinel took the webhook over.",
        label,
        hooks(&|w| w.delivered as f64),
    )?;
    m.counter(
        "vedette_webhook_failures_total",
        "Failed delivery attempts; most are retried.",
        label,
        hooks(&|w| w.failures as f64),
    )?;
    m.counter(
        "vedette_webhook_given_up_total",
        "Events whose delivery was abandoned.",
        label,
        hooks(&|w| w.given_up as f64),
    )?;
    m.gauge(
        "vedette_webhook_dead",
        "Events whose delivery failed permanently and that can be replayed.",
        label,
        hooks(&|w| w.dead.len() as f64),
    )?;
    m.gauge(
        "vedette_webhook_disabled",
        "1 while delivery is disabled because the receiver reported the webhook as gone.",
        label,
        hooks(&|w| flag(w.disabled.is_some())),
    )?;
    m.gauge(
        "vedette_webhook_delivered_event_id",
        "Every event up to this id was delivered, filtered out or abandoned.",
        label,
        hooks(&|w| w.delivered_up_to as f64),
    )
}
