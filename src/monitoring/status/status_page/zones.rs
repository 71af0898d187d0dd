//! The card that draws the processes by zone and host, and marks the losses that the fleet would not survive.

use super::group::Groups;
use crate::base::model::tolerance::{Place, PlaceKind, host_of};
use crate::monitoring::status::view::{Element, el};
use std::collections::BTreeMap;

const ZONES_SHOWN_MAX: usize = 12;
const HOSTS_SHOWN_MAX: usize = 12;

/// The number of processes by role, and by whether they answer.
type Host = BTreeMap<(&'static str, bool), usize>;

pub(super) fn card(groups: &Groups<'_>) -> Option<Element> {
    let status = groups.status;
    let tolerance = status.tolerance.as_ref().filter(|_| status.fresh)?;
    let sentinels = tolerance
        .sentinels
        .iter()
        .map(|it| (&it.zone, &it.address, if it.voter { "sentinel" } else { "non-voter" }, it.reachable));
    let servers = status.groups.iter().filter(|group| !group.abandoned).flat_map(|group| {
        group.servers().map(|it| {
            let role = match it.standby {
                _ if it.address == group.master.address => "master",
                true => "standby replica",
                false => "replica",
            };
            // A switchover closes the connections to the old master.
            (&it.zone, &it.address, role, it.reachable || (!it.sdown && groups.is_switching(&group.name)))
        })
    });
    let mut zones: BTreeMap<Option<&str>, BTreeMap<&str, Host>> = BTreeMap::new();
    for (zone, address, role, is_up) in sentinels.chain(servers) {
        let host = zones.entry(zone.as_deref()).or_default().entry(host_of(address)).or_default();
        *host.entry((role, is_up)).or_default() += 1;
    }
    // A group cannot fail over while it switches over, so the forecast would be alarming for that moment.
    let is_switching = status.groups.iter().any(|group| groups.is_switching(&group.name));
    let summary =
        if is_switching { "The forecast returns after the switchover." } else { &tolerance.summary };
    let critical = if is_switching { &[] } else { tolerance.critical.as_slice() };
    let drawn = zones.iter().take(ZONES_SHOWN_MAX).map(|(name, hosts)| zone(critical, *name, hosts));
    Some(
        el("section", "card")
            .attr("aria-label", "Zones and hosts")
            .child(el("h3", "").text(summary))
            .child(el("ul", "zones").children(drawn).children(more(zones.len(), ZONES_SHOWN_MAX))),
    )
}

fn zone(critical: &[Place], name: Option<&str>, hosts: &BTreeMap<&str, Host>) -> Element {
    let mark = |kind: PlaceKind, name: &str| {
        let is_critical = critical.iter().any(|place| place.kind == kind && place.name == name);
        is_critical.then(|| el("span", "tag warn").text("single point of failure"))
    };
    let rows = hosts.iter().take(HOSTS_SHOWN_MAX).map(|(name, processes)| {
        let tags = processes.iter().map(|(&(role, is_up), &count)| {
            let text = if count == 1 { role.to_owned() } else { format!("{count} {role}s") };
            match is_up {
                true => el("span", if role == "master" { "tag busy" } else { "tag" }).text(text),
                false => el("span", "tag bad").text(format!("{text}, down")),
            }
        });
        el("li", "place")
            .child(el("span", "mono").text(*name))
            .children(tags)
            .children(mark(PlaceKind::Host, name))
    });
    let title = name.map(|name| {
        el("div", "place")
            .child(el("strong", "").text(format!("zone {name}")))
            .children(mark(PlaceKind::Zone, name))
    });
    el("li", "zone")
        .children(title)
        .child(el("ul", "").children(rows).children(more(hosts.len(), HOSTS_SHOWN_MAX)))
}

fn more(count: usize, shown: usize) -> Option<Element> {
    (count > shown).then(|| el("li", "dim").text(format!("and {} more", count - shown)))
}
