//! The list of a group's servers that each bundled server stores. The ledger owns the list, and every LEASE and FOLLOW
//! replaces the server's copy. Sentinels that have lost their log read it back, because a replica that does not answer
//! may have the last copy of a confirmed write (P15).

use crate::base::model::Address;
use crate::base::model::address::STORED_SERVERS_MAX;
use crate::sentinel::ledger::Group;
use crate::sentinel::monitor::info::{Bundled, InstanceInfo};
use std::collections::BTreeSet;

/// The list that the server at `holder` should store.
fn wanted<'a>(group: &'a Group, holder: &'a Address) -> impl Iterator<Item = &'a Address> {
    group
        .instances()
        // A server would refuse the whole order for an invalid host.
        .filter(move |at| *at != holder && Address::is_valid_host(&at.host) && !has_left(group, at))
        .take(STORED_SERVERS_MAX)
}

/// Whether the ledger keeps an address that no longer leads to a server of the group. New sentinels would take it for
/// a replica that is down.
fn has_left(group: &Group, address: &Address) -> bool {
    let is_covered = group.absence(address).is_some_and(|absence| absence.covered);
    !group.in_open_set(address)
        && (group.foreign.contains(address) || (group.is_replaced(address) && is_covered))
}

/// The value of `SERVERS` for the server at `holder`, or `None` if the option is omitted.
pub(crate) fn option_value(group: &Group, holder: &Address, server: &Bundled) -> Option<String> {
    server.servers.as_ref()?;
    let addresses: Vec<String> = wanted(group, holder).map(Address::to_string).collect();
    (!addresses.is_empty()).then(|| addresses.join(","))
}

pub(crate) fn is_outdated(group: &Group, holder: &Address, server: &Bundled) -> bool {
    server.servers.as_ref().is_some_and(|stored| !stored.iter().eq(wanted(group, holder)))
}

/// The addresses in the newest lists that these servers store. A server that was away may still name removed replicas,
/// so only the latest epoch counts, and within it the master if it was read.
pub(crate) fn newest<'a>(
    group: &Group,
    read: impl Iterator<Item = &'a InstanceInfo>,
) -> BTreeSet<&'a Address> {
    let holders: Vec<&Bundled> =
        read.filter_map(InstanceInfo::supervised).filter(|server| server.group == group.name).collect();
    let rank = |server: &Bundled| (server.epoch, server.is_or_was_master());
    let best = holders.iter().copied().map(rank).max();
    let newest = holders.into_iter().filter(|server| Some(rank(server)) == best);
    newest.flat_map(|server| server.servers.iter().flatten()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::stdx::time::Instant;
    use crate::sentinel::ledger::Absence;
    use crate::sentinel::ledger::settings::group::Settings;

    fn at(port: u16) -> Address {
        Address::new("h", port)
    }

    fn group() -> Group {
        Group::new("m", &at(1), &Settings::with_quorum(1), 1)
    }

    fn server(fields: &str) -> InstanceInfo {
        let text = format!("role:slave vedette_role:awaiting vedette_group:m {fields} ").replace(' ', "\r\n");
        InstanceInfo::read(&text, Instant::ZERO, 0).unwrap()
    }

    #[test]
    fn list_has_the_other_servers_that_may_hold_data() {
        let (mut group, empty) = (group(), server("vedette_servers:").bundled.unwrap());
        assert_eq!(option_value(&group, &at(1), &empty), None, "a single server");
        assert!(!is_outdated(&group, &at(1), &empty));

        group.replicas.extend((2..=6).map(at).chain([Address::new("a,b", 1)]));
        group.foreign.insert(at(3));
        for (port, replaced, covered) in [(4, true, true), (5, true, false), (6, false, true)] {
            let record = group.servers.entry(at(port)).or_default();
            (record.replaced, record.absence) = (replaced, Some(Absence { up_to: 9, covered }));
        }
        assert_eq!(option_value(&group, &at(1), &empty).as_deref(), Some("h:2,h:5,h:6"));
        assert_eq!(option_value(&group, &at(2), &empty).as_deref(), Some("h:1,h:5,h:6"));
        assert!(is_outdated(&group, &at(2), &empty));
        assert!(!is_outdated(&group, &at(2), &server("vedette_servers:h:1,h:5,h:6").bundled.unwrap()));

        let released = server("vedette_epoch:1").bundled.unwrap();
        assert_eq!(option_value(&group, &at(2), &released), None);
        assert!(!is_outdated(&group, &at(2), &released));

        group.replicas.extend((7..100).map(at));
        assert_eq!(wanted(&group, &at(1)).count(), STORED_SERVERS_MAX);
    }

    #[test]
    fn newest_list_is_that_of_the_last_master_or_else_of_its_replicas() {
        let servers = [
            "vedette_epoch:4 vedette_was:master vedette_servers:h:9",
            "vedette_epoch:9 vedette_group:other vedette_servers:h:8",
            "vedette_epoch:5 vedette_was:replica vedette_servers:h:1,h:3",
            "vedette_epoch:5 vedette_was:replica vedette_servers:h:1,h:4",
            "vedette_epoch:5 vedette_was:master vedette_servers:h:2",
        ]
        .map(server);
        let ports = |count: usize| -> Vec<u16> {
            newest(&group(), servers.iter().take(count)).into_iter().map(|address| address.port).collect()
        };
        assert_eq!(ports(2), [9]);
        assert_eq!(ports(4), [1, 3, 4]);
        assert_eq!(ports(5), [2]);
    }
}
