//! Warnings for the status and for plans. Each kind appears once, however many shards it concerns.

use super::view::ClusterView;
use crate::base::model::Address;
use crate::base::model::cluster::status::PlannedMove;
use crate::base::model::remedy::{Action, ClusterWarning, Finding, Step};
use crate::sentinel::ledger::Group;
use crate::sentinel::monitor::info::InstanceInfo;
use std::collections::BTreeMap;
use std::fmt::Display;

const NAMES_SHOWN: usize = 5;

/// `problem: names`, or `None` without names.
pub(super) fn finding<T: Display>(
    problem: &str,
    names: impl Iterator<Item = T>,
    remedy: &str,
) -> Option<Finding> {
    let mut names = names.fuse();
    let shown: Vec<String> = names.by_ref().take(NAMES_SHOWN).map(|name| name.to_string()).collect();
    let more = match names.count() {
        0 => String::new(),
        count => format!(" and {count} more"),
    };
    (!shown.is_empty()).then(|| {
        Finding::new(format!("{problem}: {}{more}", shown.join(", ")))
            .step(Step::new(Action::Configure, remedy))
    })
}

/// The same as one sentence, for a plan.
pub(super) fn sentence<T: Display>(
    problem: &str,
    names: impl Iterator<Item = T>,
    remedy: &str,
) -> Option<String> {
    finding(problem, names, remedy).map(|finding| format!("{finding}."))
}

/// Keeps those that were found. The ids end the keys of released problems, so they are fixed.
pub(super) fn with_ids<const N: usize>(found: [(&str, Option<Finding>); N]) -> Vec<ClusterWarning> {
    let warning = |(id, finding): (&str, Option<Finding>)| {
        Some(ClusterWarning { id: id.to_owned(), finding: finding? })
    };
    found.into_iter().filter_map(warning).collect()
}

pub(super) fn sentences(warnings: &[ClusterWarning]) -> Vec<String> {
    warnings.iter().map(|warning| format!("{}.", warning.finding)).collect()
}

/// Whether the group has replicas, and one host or zone has them all and the master.
pub(super) fn is_colocated(group: &Group) -> bool {
    let zone = |address| group.zone(address);
    let master = &group.master;
    let shares_host =
        |replica: &Address| replica.host == master.host || (replica.is_loopback() && master.is_loopback());
    let one_zone =
        zone(master).is_some() && group.replicas.iter().all(|replica| zone(replica) == zone(master));
    !group.replicas.is_empty() && (one_zone || group.replicas.iter().all(shares_host))
}

/// The reachable servers of these groups whose INFO matches.
pub(super) fn servers_where<'a>(
    view: ClusterView<'a>,
    groups: &'a [&'a Group],
    matches: impl Fn(&InstanceInfo) -> bool + 'a,
) -> impl Iterator<Item = &'a Address> {
    groups
        .iter()
        .flat_map(|group| group.instances())
        .filter(move |address| view.info(address).is_some_and(&matches))
}

pub(super) fn about_shards(view: ClusterView<'_>, groups: &[&Group]) -> Vec<ClusterWarning> {
    let shards_where = |matches: fn(&Group) -> bool| {
        groups.iter().filter(move |group| matches(group)).map(|group| group.name.as_str())
    };
    with_ids([
        (
            "shards-with-no-replica",
            finding(
                "Shards with no replica cannot fail over",
                shards_where(|group| group.replicas.is_empty()),
                "Add a replica to each",
            ),
        ),
        (
            "shards-have-their-master",
            finding(
                "Shards have their master and all replicas on one host or in one zone",
                shards_where(is_colocated),
                "Run a replica of each elsewhere",
            ),
        ),
        (
            "servers-are-not-in",
            finding(
                "Servers are not in cluster mode",
                servers_where(view, groups, |info| info.bundled.is_some() && info.cluster().is_none()),
                "Restart them one at a time with `cluster-enabled yes`",
            ),
        ),
        (
            "stock-servers-cannot-serve",
            finding(
                "Stock servers cannot serve slots and are not promoted in a cluster of several shards",
                servers_where(view, groups, |info| info.bundled.is_none()),
                "Replace them with `vedette server`",
            ),
        ),
    ])
}

/// Warns of targets whose free memory is below the estimate for their moves. The servers make the exact check.
pub(super) fn about_memory(view: ClusterView<'_>, moves: &[PlannedMove]) -> Vec<String> {
    let mut needed: BTreeMap<&str, u64> = BTreeMap::new();
    for planned in moves {
        let sum = needed.entry(&planned.target).or_default();
        *sum = sum.saturating_add(planned.estimated_bytes.unwrap_or(0));
    }
    let short = needed.into_iter().filter_map(|(target, needed)| {
        let free = view.report(&view.ledger.group(target)?.master)?.free_bytes?;
        (needed > free).then(|| format!("{target} (about {needed} bytes needed, {free} free)"))
    });
    let remedy = "raise their maxmemory or move fewer slots";
    sentence("Targets lack memory and will probably evict keys or refuse the move", short, remedy)
        .into_iter()
        .collect()
}
