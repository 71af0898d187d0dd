//! Checks, from the servers' reports, that a group can become a shard without hiding or losing a key.

use super::view::ClusterView;
use crate::base::model::GroupId;
use crate::base::model::cluster::{MapVersion, ServerReport, SlotSet};
use crate::sentinel::ledger::Group;

/// Checks that the group's master is known, and that all its reachable servers are fit for a cluster.
/// `needs_cluster_mode` is false only for a cluster of one shard.
pub(super) fn check_servers(
    view: ClusterView<'_>,
    group: &Group,
    needs_cluster_mode: bool,
) -> Result<(), String> {
    let name = &group.name;
    for address in group.instances() {
        let Some(info) = view.info(address) else { continue };
        if info.bundled.is_none() {
            return Err(format!(
                "ERR {address} of '{name}' is a stock Redis or Valkey server; a shard needs `vedette server` with \
                 `cluster-enabled yes`"
            ));
        }
        if *address == group.master && info.keys_outside_db0 > 0 {
            return Err(format!(
                "ERR {address} of '{name}' has keys outside database 0, and a cluster has only that database; move \
                 or delete them"
            ));
        }
        if needs_cluster_mode && info.cluster().is_none() {
            return Err(format!(
                "ERR {address} of '{name}' is not in cluster mode; restart it with `cluster-enabled yes`"
            ));
        }
    }
    let is_known = view.working_master(group).is_some_and(|info| {
        info.cluster().map(|report| &report.announced) == group.announced.get(&group.master)
    });
    if !is_known {
        let master = &group.master;
        return Err(format!("TRYAGAIN {master} has not been seen as the working master of '{name}' yet"));
    }
    Ok(())
}

/// Checks that no reachable server of the group has the map of another cluster.
pub(super) fn check_cluster_id(view: ClusterView<'_>, group: &Group, id: &GroupId) -> Result<(), String> {
    let is_foreign = |address: &&_| {
        view.report(address).is_some_and(|report| report.cluster_id.as_ref().is_some_and(|own| own != id))
    };
    match group.instances().find(is_foreign) {
        Some(address) => Err(format!(
            "ERR {address} of '{0}' belongs to another cluster; to reuse it, run vedette group remove {0}, which makes its \
             servers forget their slot map, and monitor the group again",
            group.name
        )),
        None => Ok(()),
    }
}

/// Checks that all keys of the group's master are in `slots`. It would delete any others.
pub(super) fn check_keys(view: ClusterView<'_>, group: &Group, slots: &SlotSet) -> Result<(), String> {
    let outside =
        view.report(&group.master).map(|report| report.key_slots.difference(slots)).unwrap_or_default();
    let Some(first) = outside.iter().next() else { return Ok(()) };
    Err(format!(
        "ERR {} of '{}' has keys in {} slots that the shard would not own, such as slot {first}; delete these keys, \
         or create a cluster in which the shard owns their slots",
        group.master,
        group.name,
        outside.len()
    ))
}

/// Checks that the master of a group that joins without slots has no keys. `check_keys` does not cover the master
/// of a removed shard, because a server that has a map reports no `key_slots`.
pub(super) fn check_no_keys(shard: &str, master: Option<&ServerReport>) -> Result<(), String> {
    match master.map_or(0, |report| report.keys) {
        0 => Ok(()),
        keys => Err(format!(
            "ERR the master of '{shard}' has {keys} keys, which it would delete as a shard without slots; use \
             another group, or send it FLUSHALL if they are not needed"
        )),
    }
}

/// The newest map that a server of these groups reports.
pub(super) fn newest_reported<'a>(
    view: ClusterView<'a>,
    groups: &[&Group],
) -> Option<(MapVersion, &'a GroupId)> {
    let reports =
        groups.iter().flat_map(|group| group.instances()).filter_map(|address| view.report(address));
    reports.filter_map(|report| Some((report.version, report.cluster_id.as_ref()?))).max()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::model::Address;
    use crate::base::model::cluster::Announcement;

    #[test]
    fn a_removed_shard_with_keys_cannot_join_again() {
        let report = |keys| ServerReport {
            announced: Announcement::assumed(&Address::new("host", 7000)),
            cluster_id: Some(GroupId::from_bytes([7; 16])),
            version: MapVersion { layout: 2, revision: 9 },
            confirmed: true,
            keys,
            key_slots: SlotSet::default(),
            data_bytes: 0,
            free_bytes: None,
            export: None,
        };
        assert_eq!(check_no_keys("s", Some(&report(0))), Ok(()));
        assert!(check_no_keys("s", Some(&report(3))).unwrap_err().contains("has 3 keys"));
    }
}
