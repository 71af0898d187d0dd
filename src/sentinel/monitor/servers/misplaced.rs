//! Recognises a server of this fleet at another server's address or host name.
//!
//! If the server belongs to another group, the leader commits one `swap-addresses` entry. Both groups keep their
//! records and sync sets under the exchanged addresses, so the rules for restarted and missing servers apply
//! unchanged.

use crate::base::model::Address;
use crate::base::model::remedy::{Action, Finding, Step};
use crate::base::model::safeguard::Safeguard;
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::ledger::{Group, Ledger};
use crate::sentinel::monitor::info::InstanceInfo;
use crate::sentinel::monitor::instances::{Instance, Registry};
use crate::sentinel::monitor::sdown;

/// A name that has led to the same process for this long is no longer put down to a DNS cache.
const STALE_DNS_MAX: Duration = Duration::from_secs(60);

/// The group, other than `group`, whose id or replication ID the server shows.
pub(super) fn other_group<'a>(ledger: &'a Ledger, group: &Group, info: &InstanceInfo) -> Option<&'a Group> {
    if info.run_id == group.run_id || !Safeguard::FleetWideIds.is_enabled() {
        return None;
    }
    let has_history = |group: &Group| info.history.iter().chain(&info.history2).any(|id| group.has_had(id));
    let found = match &info.bundled {
        // Reinstalled sentinels have no group ids yet.
        Some(bundled) if !bundled.group.is_empty() => {
            ledger.group(&bundled.group).filter(|own| own.id.is_none() || own.id == bundled.group_id)
        }
        // An operator may split a group by monitoring one of its servers under a new name.
        _ if group.history.is_none() || has_history(group) => None,
        _ => ledger.groups.values().find(|own| has_history(own)),
    };
    found.filter(|own| own.name != group.name)
}

fn announced_host(info: &InstanceInfo) -> Option<&str> {
    info.bundled.as_ref()?.announced_host.as_deref()
}

fn recorded_node<'a>(group: &'a Group, address: &Address) -> Option<&'a str> {
    group.servers.get(address)?.node.as_deref()
}

/// The server's own host name, if the name in `address` stands for another server and DNS is therefore stale.
pub(super) fn own_name<'a>(
    group: &Group,
    registry: &Registry,
    address: &Address,
    info: &'a InstanceInfo,
) -> Option<&'a str> {
    let host = announced_host(info).filter(|host| !host.eq_ignore_ascii_case(&address.host))?;
    let expected = recorded_node(group, address);
    if expected == info.node() || address.is_ip() || !Safeguard::AnnouncedName.is_enabled() {
        return None;
    }
    let own = Some(Address::new(host, address.port)).filter(|own| !own.is_ip())?;
    // Within a group, two names may be aliases of one server.
    let are_two_servers = registry.get(&own)?.group != group.name
        || expected.zip(recorded_node(group, &own)).is_some_and(|(here, there)| here != there);
    are_two_servers.then_some(host)
}

/// Whether the name last led to another known server, so recently that a DNS cache can explain it.
pub(crate) fn may_be_cached(group: &Group, registry: &Registry, address: &Address, now: Instant) -> bool {
    registry.get(address).is_some_and(|instance| {
        instance.last_known_info.as_ref().is_some_and(|info| {
            own_name(group, registry, address, info).is_some()
                && instance.ownership.observed_for(info, now) < STALE_DNS_MAX
        })
    })
}

/// If a server without a state file has this address, the address of another group at which the recorded server
/// answers. The group has then not lost that server's directory, and must not continue with the empty one.
pub(super) fn moved_predecessor<'a>(
    group: &Group,
    registry: &'a Registry,
    address: &Address,
    info: &InstanceInfo,
) -> Option<&'a Address> {
    let node = recorded_node(group, address)
        .filter(|node| info.supervised().is_none() && info.node() != Some(*node))?;
    let is_predecessor = |other: &Instance| {
        other.group != group.name
            && is_taken(other)
            && other.possibly_foreign_info().and_then(InstanceInfo::node) == Some(node)
    };
    registry.iter().find(|(_, other)| is_predecessor(other)).map(|(at, _)| at)
}

/// Describes a bundled server that holds the data of another server or group, with a remedy that keeps that data.
pub(crate) fn describe(group: &Group, registry: &Registry, address: &Address) -> Option<Finding> {
    let info = registry.get(address).filter(|instance| is_taken(instance))?.possibly_foreign_info()?;
    if let Some(own) = own_name(group, registry, address, info) {
        let step = Step::new(Action::Configure, "Correct its DNS record, or wait until it expires");
        return Some(Finding::new(format!("{} resolves to {own}", address.host)).step(step));
    }
    let other = &info.supervised().filter(|bundled| bundled.group != group.name)?.group;
    let step = Step::new(Action::RestoreAddresses, "If this lasts, start each server at its former address");
    Some(Finding::new(format!("A server of the group '{other}' is at {address}")).about([address]).step(step))
}

/// Advice for a stock master that is kept although nothing shows whose data it loaded, if other groups have stock
/// masters too.
pub(crate) fn swap_advice(group: &Group, registry: &Registry) -> Option<String> {
    let info = registry.get(&group.master)?.current_info()?;
    let has_proof =
        info.bundled.is_some() || info.history.iter().chain(&info.history2).any(|id| group.has_had(id));
    let is_other_stock_master = |(_, other): (&Address, &Instance)| {
        other.group != group.name
            && other.last_known_info.as_ref().is_some_and(|last| last.bundled.is_none() && last.is_master())
    };
    (!has_proof && info.keys > 0 && registry.iter().any(is_other_stock_master)).then(|| {
        "; its data has no replication ID of the group, so if it swapped addresses with another group's master, remove \
         both groups and add them at their new addresses"
            .to_owned()
    })
}

/// A server of `group` has left `from`, and answers at `to`, an address of another group.
pub(crate) struct Move<'a> {
    pub group: &'a Group,
    pub from: &'a Address,
    pub to: &'a Address,
}

/// Finds a server of another group that has moved to an address of `holder`.
pub(crate) fn find_move<'a>(
    ledger: &'a Ledger,
    registry: &Registry,
    holder: &'a Group,
    now: Instant,
) -> Option<Move<'a>> {
    holder.instances().find_map(|to| {
        let instance = registry.get(to).filter(|instance| instance.ownership.foreign().is_some())?;
        let info = instance.possibly_foreign_info()?;
        let group = other_group(ledger, holder, info)?;
        let from = former_address(group, registry, info)?;
        let is_stale_dns_possible = match announced_host(info) {
            _ if from.host == to.host || (from.is_ip() && to.is_ip()) => false,
            Some(host) if host == to.host => false,
            Some(host) if host == from.host => true,
            _ => instance.ownership.observed_for(info, now) < STALE_DNS_MAX,
        };
        let has_moved = !is_stale_dns_possible
            && is_vacated(group, registry, from, now)
            && is_vacated(holder, registry, to, now)
            && !is_copy(group, registry, instance, info);
        (has_moved && !group.failing_over() && !holder.failing_over()).then_some(Move { group, from, to })
    })
}

/// The address that `group` can give up for this server.
fn former_address<'a>(group: &'a Group, registry: &Registry, info: &InstanceInfo) -> Option<&'a Address> {
    let recorded_at = |info: &InstanceInfo| {
        let node = info.node()?;
        group.instances().find(|address| recorded_node(group, address) == Some(node))
    };
    let member_at = |address: &Address| registry.get(address)?.current_info();
    if let Some(recorded) = recorded_at(info) {
        // Another member may have taken that address, and so left its own.
        let chain = std::iter::successors(Some(recorded), |address| recorded_at(member_at(address)?));
        return chain.take(group.replicas.len() + 1).find(|address| member_at(address).is_none());
    }
    // Without a node uuid to compare, only another server at an address shows that it was left.
    group.instances().find(|address| {
        let fits_role = **address != group.master || info.is_master() || info.bundled.is_some();
        fits_role && recorded_node(group, address).is_none() && registry.get(address).is_some_and(is_taken)
    })
}

fn is_taken(instance: &Instance) -> bool {
    instance.possibly_foreign_info().is_some() && instance.ownership.foreign().is_some()
}

/// Whether the group's server is gone from this address, and not only hidden from this sentinel.
fn is_vacated(group: &Group, registry: &Registry, address: &Address, now: Instant) -> bool {
    let Some(instance) = registry.get(address) else { return false };
    if *address != group.master {
        return is_taken(instance) || (!instance.up() && sdown::suspect(instance, group, now));
    }
    let is_heard = group.replicas.iter().filter_map(|replica| registry.get(replica)).any(|replica| {
        replica.current_info().is_some_and(|info| info.history == group.history)
            && sdown::hears_master(replica, group, now)
    });
    !is_heard && (is_taken(instance) || (!instance.up() && group.odown))
}

/// Whether the process ran at the same time as a member with its node uuid.
fn is_copy(group: &Group, registry: &Registry, instance: &Instance, info: &InstanceInfo) -> bool {
    let mut last_seen =
        group.instances().filter_map(|address| registry.get(address)?.last_known_info.as_ref());
    let first_seen = instance.ownership.first_seen(info);
    info.node().is_some()
        && last_seen.any(|member| member.node() == info.node() && member.asked_at > first_seen)
}
