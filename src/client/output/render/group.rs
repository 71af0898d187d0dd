//! The lines of one group and its table of servers.

use super::{indent, table};
use crate::base::model::durability_status::DurabilityStatus;
use crate::base::model::incident::Outcome;
use crate::base::model::status::{GroupStatus, InstanceStatus, LeaseStatus, ReportedRole, Status};
use crate::client::output::events;
use crate::client::output::summary::{self, Naming};
use crate::monitoring::status::overview::{self, GroupProblems};
use crate::monitoring::status::{durability, usage};
use std::collections::BTreeMap;

pub(super) fn details(
    group: &GroupStatus,
    status: &Status,
    problems: &GroupProblems<'_>,
    verbose: bool,
) -> String {
    let mut text = format!("{}\n", headline(group, problems, verbose));
    let lines = problems.remaining_summary(group).into_iter().chain(durability_facts(
        &group.durability,
        status.time_ms,
        verbose,
    ));
    for line in lines
        .chain(zones(group))
        .chain(standby(group))
        .chain(policy_lines(group))
        .chain(last_failover(group, status))
    {
        text.push_str(&format!("  {line}\n"));
    }
    let mut table = table(&instance_columns(group, verbose));
    for instance in group.servers() {
        table.add_row(instance_row(group, instance, verbose));
    }
    text.push_str(&indent(&table));
    // A line of its own, because more columns would not fit in a terminal of 80.
    if let Some(usage) = group.master.stats.as_deref().and_then(usage::summary) {
        text.push_str(&format!("  Master: {usage}\n"));
    }
    text + "\n"
}

/// Aborted attempts are skipped, because the remedy in their reason may no longer apply.
fn last_failover(group: &GroupStatus, status: &Status) -> Option<String> {
    let incident = status.incidents.iter().find(|incident| {
        incident.group == group.name && !matches!(incident.outcome, Outcome::Open | Outcome::Aborted)
    })?;
    let time = events::clock(summary::settled_at_ms(incident)?);
    Some(format!("Last failover, at {time}: {}.", summary::outcome(incident, status, Naming::HostAndPort)?))
}

/// The problems and facts of a group's durability, for output without the list of problems.
pub(crate) fn durability_lines(status: &DurabilityStatus, now_ms: u64) -> Vec<String> {
    [durability::problems(status), durability_facts(status, now_ms, true)].concat()
}

/// Empty for an asynchronous group.
fn durability_facts(status: &DurabilityStatus, now_ms: u64, verbose: bool) -> Vec<String> {
    if status.is_async() {
        return Vec::new();
    }
    let mut lines = vec![format!("Durability: {}", durability::summary(status, now_ms))];
    lines.extend(
        status
            .commit_latency
            .filter(|_| verbose)
            .map(|latency| format!("Commit latency: {}", durability::latency(latency))),
    );
    lines
}

/// `Zones: east (a:6379, b:6379), west (c:6379)`. `None` if no server has one.
fn zones(group: &GroupStatus) -> Option<String> {
    let mut by_zone = BTreeMap::<&str, Vec<String>>::new();
    for server in group.servers() {
        if let Some(zone) = server.zone.as_deref() {
            by_zone.entry(zone).or_default().push(server.address.to_string());
        }
    }
    let zones =
        Vec::from_iter(by_zone.iter().map(|(zone, servers)| format!("{zone} ({})", servers.join(", "))));
    (!zones.is_empty()).then(|| format!("Zones: {}", zones.join(", ")))
}

/// The lag of the replica that a takeover would choose.
fn standby(group: &GroupStatus) -> Option<String> {
    let best =
        group.replicas.iter().filter(|it| it.standby).min_by_key(|it| it.lag_ms.unwrap_or(u64::MAX))?;
    Some(format!("Standby site: {}", overview::standby_lag(best)))
}

/// Status lines about a group's maintenance, planned switchover and restore.
pub(super) fn policy_lines(group: &GroupStatus) -> Vec<String> {
    let mut lines = Vec::new();
    if let Some(pause) = &group.policy.paused {
        let end =
            pause.until_ms.map_or("until resumed".to_owned(), |at| format!("until {}", events::clock(at)));
        lines.push(format!("In maintenance since {}, {end}.", events::clock(pause.since_ms)));
    }
    if let Some(restore) = &group.restore {
        lines.push(format!("Since {}, the {}.", events::clock(restore.since_ms), restore.summary()));
    }
    if let Some(to) = &group.policy.handover_to {
        lines.push(format!("The preferred replica {to} becomes master once it has caught up."));
    }
    lines
}

/// `mymaster  ok`, and if `verbose`, `  epoch 2  mode safe  sync quorum 1`.
pub(crate) fn headline(group: &GroupStatus, problems: &GroupProblems<'_>, verbose: bool) -> String {
    let mut line = format!("{}  {}", group.name, problems.state(&group.name));
    if verbose {
        line.push_str(&format!(
            "  epoch {}  mode {}  sync quorum {}",
            group.epoch, group.mode, group.sync_quorum
        ));
        line.extend(group.failover.iter().map(|it| format!("  failover: {} ({})", it.phase, it.cause)));
    }
    line
}

/// The lease's column is blank for a stock master, which has no lease, and on a follower, which does not know it.
pub(crate) fn instance_columns(group: &GroupStatus, verbose: bool) -> Vec<&'static str> {
    let mut columns = vec!["role", "address", "version", "state", "lag"];
    if verbose {
        let lease = if group.master.lease_status() == LeaseStatus::Unknown { "" } else { "lease from" };
        columns.extend(["offset", lease]);
    }
    columns
}

/// One cell per column of [`instance_columns`].
pub(crate) fn instance_row(group: &GroupStatus, instance: &InstanceStatus, verbose: bool) -> Vec<String> {
    let is_master = instance.address == group.master.address;
    let mut cells = vec![
        if is_master { "master" } else { "replica" }.to_owned(),
        instance.address.to_string(),
        overview::version(instance),
        state(instance, is_master, verbose),
        overview::lag(group, instance).filter(|_| !is_master).map(usage::size).unwrap_or_default(),
    ];
    if verbose {
        let lease = match instance.lease_status() {
            LeaseStatus::ByReplicas => "replicas",
            LeaseStatus::ByLease { .. } => "sentinels",
            LeaseStatus::NoLease => "no lease",
            LeaseStatus::Unknown => "",
        };
        cells
            .extend([instance.offset.map(|offset| offset.to_string()).unwrap_or_default(), lease.to_owned()]);
    }
    cells
}

fn state(instance: &InstanceStatus, is_master: bool, verbose: bool) -> String {
    let mut state = match (instance.odown, instance.sdown, instance.reachable) {
        (true, _, _) if verbose => "down (quorum)",
        (true, _, _) | (_, true, _) => "down",
        (_, _, false) => "unreachable",
        _ => "up",
    }
    .to_owned();
    if !is_master && instance.link_up == Some(false) {
        state.push_str(", not streaming");
    }
    if instance.standby {
        state.push_str(", standby");
    }
    if instance.paused.is_some() {
        state.push_str(", in maintenance");
    }
    if let Some(seconds) = instance.seconds_behind().filter(|_| !instance.standby) {
        state.push_str(&format!(", {seconds} s behind"));
    } else if !is_master && instance.in_sync_set && overview::is_in_sync(instance) {
        state.push_str(", in sync");
    } else if !is_master && instance.in_sync_set && verbose {
        state.push_str(", in sync set");
    }
    if instance.reachable
        && is_master != (instance.role == ReportedRole::Master)
        && instance.role != ReportedRole::Unknown
    {
        state.push_str(&format!(", reports role {}", instance.role));
    }
    state
}
