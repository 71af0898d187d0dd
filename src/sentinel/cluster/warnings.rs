//! Warnings for the status and for plans. Each kind appears once, however many shards it concerns.

use super::view::ClusterView;
use crate::base::model::Address;
use crate::base::model::cluster::status::PlannedMove;
use crate::sentinel::ledger::Group;
use crate::sentinel::monitor::info::InstanceInfo;
use std::collections::BTreeMap;
use std::fmt::Display;

const NAMES_SHOWN: usize = 5;

/// `problem: names; remedy.`, or `None` without names.
pub(super) fn sentence<T: Display>(
    problem: &str,
    names: impl Iterator<Item = T>,
    remedy: &str,
) -> Option<String> {
    let mut names = names.fuse();
    let shown: Vec<String> = names.by_ref().take(NAMES_SHOWN).map(|name| name.to_string()).collect();
    let more = match names.count() {
        0 => String::new(),
        count => format!(" and {count} more"),
    };
    (!shown.is_empty()).then(|| format!("{problem}: {}{more}; {remedy}.", shown.join(", ")))
}

/// Whether the group has replicas, and one host or zone has them all and the master.
pub(super) fn is_colocated(group: &Group) -> bool {
    let zone = |address| group.settings.policy.zone(address);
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

pub(super) fn about_shards(view: ClusterView<'_>, groups: &[&Group]) -> Vec<String> {
    let shards_where = |matches: fn(&Group) -> bool| {
        groups.iter().filter(move |group| matches(group)).map(|group| group.name.as_str())
    };
    let warnings = [
        sentence(
            "Shards with no replica cannot fail over",
            shards_where(|group| group.replicas.is_empty()),
            "add a replica to each",
        ),
        sentence(
            "Shards have their master and all replicas on one host or in one zone",
            shards_where(is_colocated),
            "run a replica of each elsewhere",
        ),
        sentence(
            "Servers are not in cluster mode",
            servers_where(view, groups, |info| info.bundled.is_some() && info.cluster().is_none()),
            "restart them one at a time with `cluster-enabled yes`",
        ),
        sentence(
            "Stock servers cannot serve slots and are not promoted in a cluster of several shards",
            servers_where(view, groups, |info| info.bundled.is_none()),
            "replace them with `vedette server`",
        ),
    ];
    warnings.into_iter().flatten().collect()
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
