//! What the status page and the command line both derive from a snapshot: which problems to show, the state of
//! each group, and the versions in use.

use super::durability::duration;
use crate::base::model::archive_status::ArchiveStatus;
use crate::base::model::problems::{Problem, Severity};
use crate::base::model::proxy_status::ProxyStatus;
use crate::base::model::situation::Situation;
use crate::base::model::status::{GroupStatus, InstanceStatus, Status};
use crate::base::stdx::calendar;
use crate::base::stdx::time::Wall;
use std::cmp::Reverse;
use std::collections::BTreeMap;

const SERVERS_NAMED_MAX: usize = 5;
/// More than one hello from each sentinel and a few heartbeats add to the replication stream.
const SUPERVISION_BYTES_MAX: u64 = 2048;

/// The problems of each group, most severe first.
#[derive(Default)]
pub(crate) struct GroupProblems<'a> {
    by_group: BTreeMap<&'a str, Vec<&'a Problem>>,
    /// The sentinel has no majority, so another master may have been promoted.
    is_stale: bool,
}

impl<'a> GroupProblems<'a> {
    pub(crate) fn new(status: &'a Status, problems: &'a [Problem]) -> Self {
        let mut by_group = BTreeMap::<_, Vec<_>>::new();
        for problem in problems {
            if let Some(group) = &problem.group {
                by_group.entry(group.as_str()).or_default().push(problem);
            } else if problem.cluster.is_some() {
                // A problem of a whole cluster names the shards concerned by their masters.
                for group in
                    status.groups.iter().filter(|group| problem.servers.contains(&group.master.address))
                {
                    by_group.entry(group.name.as_str()).or_default().push(problem);
                }
            }
        }
        GroupProblems { by_group, is_stale: !status.fresh }
    }

    fn worst(&self, group: &str) -> Option<&'a Problem> {
        self.by_group.get(group)?.iter().copied().find(|problem| problem.fails_status())
    }

    /// `None` for a healthy group.
    pub(crate) fn severity(&self, group: &str) -> Option<Severity> {
        self.worst(group).map(|problem| problem.severity)
    }

    /// The kind of the group's most severe problem. Otherwise `ok`, or `unknown` without a majority.
    pub(crate) fn state(&self, group: &str) -> &'a str {
        self.worst(group).map_or(if self.is_stale { "unknown" } else { "ok" }, |problem| problem.kind.name())
    }

    /// Whether the group must stay visible when healthy groups are folded.
    pub(crate) fn is_notable(&self, group: &GroupStatus) -> bool {
        self.worst(&group.name).is_some() || group.failover.is_some() || group.policy.paused.is_some()
    }

    /// A sort key that puts the most severe problems first, and then the other notable groups.
    pub(crate) fn rank(&self, group: &GroupStatus) -> Reverse<(Option<Severity>, bool)> {
        Reverse((self.severity(&group.name), self.is_notable(group)))
    }

    /// The group's summary, unless its problems state it more exactly.
    pub(crate) fn remaining_summary(&self, group: &GroupStatus) -> Option<String> {
        let is_replaced = |worst: &Problem| worst.fails_status() || group.situation != Situation::Ok;
        (!self.worst(&group.name).is_some_and(is_replaced)).then(|| group.summary.clone())
    }
}

/// Splits the list into at most `count` problems to show, and the rest. Both keep their order. The kinds take
/// turns, so that a fault of many groups does not hide a different one.
pub(crate) fn select(problems: &[Problem], count: usize) -> (Vec<&Problem>, Vec<&Problem>) {
    let mut seen = BTreeMap::<&str, usize>::new();
    let mut ranks = Vec::with_capacity(problems.len());
    for (index, problem) in problems.iter().enumerate() {
        let turn = seen.entry(problem.kind.name()).or_default();
        *turn += 1;
        ranks.push((!problem.fails_status(), *turn, index));
    }
    ranks.sort_unstable();
    let rest = ranks.split_off(count.min(ranks.len()));
    let in_order = |mut ranks: Vec<(bool, usize, usize)>| {
        ranks.sort_unstable_by_key(|(_, _, index)| *index);
        ranks.into_iter().map(|(_, _, index)| &problems[index]).collect()
    };
    (in_order(ranks), in_order(rest))
}

/// The group or cluster that a problem is about. `None` if it is about the fleet.
pub(crate) fn subject(problem: &Problem) -> Option<String> {
    problem.group.clone().or_else(|| problem.cluster.as_ref().map(|name| format!("cluster {name}")))
}

/// The evidence, followed by the servers concerned unless it names them all.
pub(crate) fn evidence(problem: &Problem) -> String {
    let servers: Vec<String> = problem.servers.iter().map(ToString::to_string).collect();
    match servers.as_slice() {
        _ if servers.iter().all(|server| problem.evidence.contains(server)) => problem.evidence.clone(),
        [server] => format!("{} Server: {server}.", problem.evidence),
        _ => format!("{} Servers: {}.", problem.evidence, first_servers(&servers)),
    }
}

/// The first few addresses, and the number of the others.
pub(crate) fn first_servers(servers: &[String]) -> String {
    match servers.split_at_checked(SERVERS_NAMED_MAX) {
        Some((named, rest @ [_, ..])) => format!("{} and {} more", named.join(", "), rest.len()),
        _ => servers.join(", "),
    }
}

/// `since 12:03:04 UTC (5 min)`, with the date if it is not today. `None` if the start is unknown.
pub(crate) fn since(problem: &Problem, now_ms: u64) -> Option<String> {
    let start = Wall(Some(problem.since_ms).filter(|ms| *ms > 0)?);
    let date = calendar::date(start);
    let date = if date == calendar::date(Wall(now_ms)) { String::new() } else { date + " " };
    let age = duration(now_ms.saturating_sub(problem.since_ms));
    Some(format!("since {date}{:.8} UTC ({age})", calendar::time_of_day(start)))
}

/// A webhook's first failures are no problem yet, and are shown with the webhook instead.
pub(crate) fn has_webhook_problem(problems: &[Problem], name: &str) -> bool {
    let mut keys = problems.iter().filter_map(|problem| problem.key.split_once('/'));
    keys.any(|(kind, subject)| matches!(kind, "webhook-failing" | "webhook-disabled") && subject == name)
}

/// `1 s old, archiver db1:4711, 2 on standby`.
pub(crate) fn archive_progress(archive: &ArchiveStatus) -> String {
    let age = archive.age_ms.map(|ms| format!("{} old", duration(ms)));
    let active = match archive.archivers.as_slice() {
        [] => "no archiver".to_owned(),
        [only] => format!("archiver {only}"),
        several => format!("{} archivers", several.len()),
    };
    let standbys = (!archive.standbys.is_empty()).then(|| format!("{} on standby", archive.standbys.len()));
    Vec::from_iter([age, Some(active), standbys].into_iter().flatten()).join(", ")
}

/// `orders: 3.2 h ago`, for the oldest backups.
pub(crate) fn backups(status: &Status, shown_max: usize) -> impl Iterator<Item = String> {
    let shown = status.backups.iter().take(shown_max);
    let more = status.backups.len().saturating_sub(shown_max);
    shown
        .map(|backup| format!("{}: {} ago", backup.name, duration(backup.age_ms(status.time_ms))))
        .chain((more > 0).then(|| format!("{more} more recent; see vedette status --verbose")))
}

/// `transparent, vedette 0.3.0, 12 clients`.
pub(crate) fn proxy_details(proxy: &ProxyStatus) -> String {
    let noun = if proxy.clients == 1 { "client" } else { "clients" };
    format!("{}, vedette {}, {} {noun}", proxy.mode, proxy.version, proxy.clients)
}

/// Counts equal names: `master-down, replica-away (40)`.
pub(crate) fn tally<T: Ord + std::fmt::Display>(names: impl IntoIterator<Item = T>) -> String {
    let mut counts = BTreeMap::<T, usize>::new();
    for name in names {
        *counts.entry(name).or_default() += 1;
    }
    let label = |(name, count): (T, usize)| match count {
        1 => name.to_string(),
        _ => format!("{name} ({count})"),
    };
    counts.into_iter().map(label).collect::<Vec<_>>().join(", ")
}

/// `valkey 9.1.0`. Only the kind of server is known while it does not answer.
pub(crate) fn version(server: &InstanceStatus) -> String {
    match server.stats.as_ref().and_then(|stats| stats.software.as_ref()) {
        Some(software) => software.to_string(),
        None if server.bundled => "vedette".to_owned(),
        None if server.offset.is_some() => "stock".to_owned(),
        // It has never answered INFO, for example because it rejects the password.
        None => "unknown".to_owned(),
    }
}

/// A replica stays in the sync set while it lags, and while it or its master is down, so membership alone is not enough.
pub(crate) fn is_in_sync(replica: &InstanceStatus) -> bool {
    let is_streaming = replica.reachable && !replica.sdown && replica.link_up != Some(false);
    replica.in_sync_set && is_streaming && replica.seconds_behind().is_none()
}

/// The lag to show. Servers are polled at slightly different times, so the heartbeats and hellos in the stream of an
/// idle master would look like lag.
pub(crate) fn lag(group: &GroupStatus, replica: &InstanceStatus) -> Option<u64> {
    let is_idle =
        group.master.stats.as_ref().is_some_and(|stats| stats.commands.client_per_second == Some(0));
    let bytes = replica.lag_bytes?;
    Some(if is_idle && is_in_sync(replica) && bytes <= SUPERVISION_BYTES_MAX { 0 } else { bytes })
}

pub(crate) fn replicas_in_sync(group: &GroupStatus) -> usize {
    group.replicas.iter().filter(|replica| is_in_sync(replica)).count()
}

pub(crate) fn standby_lag(replica: &InstanceStatus) -> String {
    match replica.lag_ms {
        None => "lag unknown".to_owned(),
        Some(0..1000) => "up to date".to_owned(),
        Some(ms) => format!("{} s behind", ms / 1000),
    }
}
