//! Chooses the data servers of a new host.

use super::fleet::{State, is_stock_group};
use crate::base::model::status::GroupStatus;
use crate::client::Failure;
use crate::client::dataset::find_group;
use crate::deploy::init::host::Host;
use crate::deploy::init::layout::SERVERS_PER_SHARD;

pub(super) struct Server<'a> {
    pub(super) group: &'a GroupStatus,
    pub(super) port: u16,
}

/// A replica of each named group or, without names, of the smallest groups.
pub(super) fn for_addition<'a>(
    state: &'a State,
    names: &[String],
    zone: Option<&str>,
) -> Result<Vec<Server<'a>>, Failure> {
    if names.is_empty() {
        return Ok(smallest_groups(state, zone));
    }
    let groups: Result<Vec<_>, _> = names.iter().map(|name| find_group(&state.status, name)).collect();
    Ok(assign_ports(groups?))
}

/// The servers of `old`, except those of stock groups. If the sentinels have forgotten them, a replica of each group
/// that lacks one.
pub(super) fn for_replacement<'a>(state: &'a State, old: &Host, zone: Option<&str>) -> Vec<Server<'a>> {
    let known = state.servers_on(old.as_str());
    if known.is_empty() {
        let is_short = |server: &Server| state.servers_in_site(server.group, zone).len() < SERVERS_PER_SHARD;
        return smallest_groups(state, zone).into_iter().filter(is_short).collect();
    }
    let bundled = known.into_iter().filter(|(group, _)| !is_stock_group(group));
    bundled.map(|(group, server)| Server { group, port: server.address.port }).collect()
}

/// As many as the busiest host has. Groups that run on other machines or on stock servers are left alone.
/// Only the site of `zone` counts, and among equals the groups with the fewest servers in `zone` come first.
fn smallest_groups<'a>(state: &'a State, zone: Option<&str>) -> Vec<Server<'a>> {
    let hosts = || state.sentinels.iter().map(|peer| peer.address.host.as_str());
    let is_hosted = |group: &&GroupStatus| {
        group.servers().any(|server| server.bundled && hosts().any(|host| host == server.address.host))
    };
    let mut groups = Vec::from_iter(state.groups().filter(is_hosted));
    groups.sort_by_key(|group| {
        let site = state.servers_in_site(group, zone);
        (site.len(), site.iter().filter(|server| zone.is_some() && server.zone.as_deref() == zone).count())
    });
    groups.truncate(hosts().map(|host| state.servers_on(host).len()).max().unwrap_or(0));
    assign_ports(groups)
}

/// Each server gets the port of its group, or the next free one.
fn assign_ports(mut groups: Vec<&GroupStatus>) -> Vec<Server<'_>> {
    let port_of =
        |group: &GroupStatus| group.servers().fold(u16::MAX, |port, server| port.min(server.address.port));
    groups.sort_by_key(|group| (port_of(group), group.name.clone()));
    groups.dedup_by_key(|group| group.name.clone());
    let mut placed: Vec<Server> = Vec::new();
    for group in groups {
        let free = placed.last().map_or(0, |last| last.port.saturating_add(1));
        placed.push(Server { group, port: port_of(group).max(free) });
    }
    placed
}
