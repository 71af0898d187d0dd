//! Computes the record that the ledger should hold for each address, from the leader's current observations.

use super::aliases;
use crate::base::model::{Address, Offset};
use crate::base::stdx::time::Instant;
use crate::sentinel::ledger::Ledger;
use crate::sentinel::ledger::{Absence, Group, ServerRecord};
use crate::sentinel::monitor::frozen::FrozenReplica;
use crate::sentinel::monitor::info::InstanceInfo;
use crate::sentinel::monitor::instances::{Instance, Registry};
use crate::sentinel::monitor::sdown;

/// The records that differ from the committed ones. `master`: its INFO, if it matches the ledger. Without
/// such a master, identities are not updated, because a failover needs to know which server was at which
/// address before. `wait_unused`: whether that master shows that `WAIT` is unused, or `None` without a reading.
pub(crate) fn changed(
    group: &Group,
    registry: &Registry,
    master: Option<&InstanceInfo>,
    wait_unused: Option<bool>,
    ledger: &Ledger,
    now: Instant,
) -> Vec<(Address, ServerRecord)> {
    // Servers that have swapped addresses must swap their records in one entry, or one node uuid would be in none.
    let keeps_nodes = group.instances().any(|address| has_postponed_node(group, registry, address));
    let mut changed = Vec::new();
    for address in group.instances() {
        let Some(instance) = registry.get(address) else { continue };
        let committed = group.servers.get(address).cloned().unwrap_or_default();
        let mut record = committed.clone();
        if let Some(facts) = instance.current_info() {
            record.apply_error = facts.apply_error().filter(|_| *address != group.master).map(str::to_owned);
            record.replaced &= master.is_none();
            // The freeze of a server with foreign data does not outlast its next restart.
            record.was_master &= facts.is_master() || (facts.is_frozen() && group.foreign.contains(address));
        }
        match (master, instance.current_info()) {
            (Some(_), Some(facts)) => {
                (record.absence, record.chained) = (None, false);
                record.wait_unused = *address != group.master
                    && is_wait_unused(group, address, &committed, &record, wait_unused);
                if !(keeps_nodes && has_other_node(&committed, facts)) {
                    note_identity(group, registry, address, facts, &mut record);
                }
            }
            (Some(master), None) => {
                record.absence = absence(group, address, instance, master, now);
                record.chained = false;
                if let Some(absence) = &mut record.absence
                    && absence.up_to < Offset::MAX
                    && (is_chained(group, registry, address)
                        || (committed.chained && predates_replicas(group, registry, address, master)))
                {
                    (absence.up_to, record.chained) = (Offset::MAX, true);
                }
                if let Some(node) = displaced_node(group, registry, address) {
                    record.absence = None;
                    if !keeps_nodes {
                        // Both servers must stay known, so this record now stands for the one that lost its address.
                        (record.node, record.run_id) = (Some(node.to_owned()), None);
                    }
                }
                if !group.bundled && record.confirms_while_absent() {
                    // It confirms writes, so a failover must read this very process.
                    let last_seen = instance.last_known_info.as_ref().and_then(|facts| facts.run_id.clone());
                    record.run_id = record.run_id.or(last_seen);
                    record.was_master = false;
                }
                record.wait_unused = is_wait_unused(group, address, &committed, &record, wait_unused);
            }
            // It may have returned and synced just before the master was lost.
            (None, Some(facts)) => {
                let held = FrozenReplica::from_facts(facts).and_then(|copy| copy.holds(group));
                record.absence.take_if(|absence| held > Some(absence.up_to));
            }
            (None, None) => {}
        }
        let of_host = || ledger.host_zone(address).map(str::to_owned);
        // The zone is kept if nothing names one, because a recovery drops the sentinel of this host.
        record.zone = match instance.current_info() {
            Some(facts) => facts.zone.clone().or_else(of_host).or(record.zone),
            None => record.zone.or_else(of_host),
        };
        let is_duplicate = instance.ownership.is_duplicate();
        if let Some(facts) = instance.possibly_foreign_info() {
            record.duplicate = facts.run_id.clone().filter(|_| is_duplicate);
        }
        // No server of the group was ever seen here, so no failover has to wait for this address.
        if is_duplicate && record.node.is_none() && *address != group.master && !group.in_open_set(address) {
            record.absence = Some(Absence { up_to: 0, covered: true });
        }
        if record != committed {
            changed.push((address.clone(), record));
        }
    }
    changed
}

/// The new `wait_unused` of a replica. One that answers needs it too, because it may be lost together with the master.
fn is_wait_unused(
    group: &Group,
    address: &Address,
    committed: &ServerRecord,
    record: &ServerRecord,
    reading: Option<bool>,
) -> bool {
    if group.bundled || group.in_open_set(address) {
        return false;
    }
    if !record.may_be_connected() {
        // The current counters say nothing about what it confirmed under an earlier master.
        return committed.wait_unused && reading != Some(false);
    }
    // A new leader keeps the committed value until its first reading. A replica that reconnects needs a new one,
    // because the master was not read while it was away.
    reading.unwrap_or(committed.wait_unused && committed.may_be_connected())
}

/// Whether another replica passes the master's stream on to this address, as an old master does after a switchover.
fn is_chained(group: &Group, registry: &Registry, address: &Address) -> bool {
    let mut others = group.replicas.iter().filter_map(|other| registry.get(other)?.current_info());
    others.any(|other| other.link_up && other.is_acknowledged_by(address))
}

/// Whether the master was read before the last news of another replica. Its offset then does not bound what that
/// replica has passed on to this address.
fn predates_replicas(group: &Group, registry: &Registry, address: &Address, master: &InstanceInfo) -> bool {
    let mut others =
        group.replicas.iter().filter(|other| *other != address).filter_map(|other| registry.get(other));
    others.any(|other| {
        let lost_at = other.refused_since.unwrap_or(other.link_since);
        other.current_info().map_or(lost_at, |info| info.asked_at) > master.asked_at
    })
}

/// If the node of this silent address answers at an address that is recorded for another node, that other node. If
/// that one has taken a recorded address too, the last node of the chain.
pub(crate) fn displaced_node<'a>(
    group: &'a Group,
    registry: &Registry,
    address: &Address,
) -> Option<&'a str> {
    let recorded = |at: &Address| group.servers.get(at)?.node.as_deref();
    let displaced_by = |node: &&str| {
        let answers_there = |at: &&Address| {
            registry.get(at).and_then(Instance::current_info).and_then(InstanceInfo::node) == Some(*node)
        };
        group.instances().filter(answers_there).filter_map(recorded).find(|other| other != node)
    };
    std::iter::successors(recorded(address), displaced_by).skip(1).take(group.replicas.len()).last()
}

/// Whether another node answers at this address, and cannot be recorded yet.
fn has_postponed_node(group: &Group, registry: &Registry, address: &Address) -> bool {
    let facts = registry.get(address).and_then(Instance::current_info);
    facts.zip(group.servers.get(address)).is_some_and(|(facts, record)| {
        has_other_node(record, facts) && counts_earlier_process(group, address, facts)
    })
}

fn has_other_node(record: &ServerRecord, facts: &InstanceInfo) -> bool {
    record.node.is_some() && record.node.as_deref() != facts.node()
}

/// Whether an open sync set still counts the process that was at this address before.
fn counts_earlier_process(group: &Group, address: &Address, facts: &InstanceInfo) -> bool {
    let mut members = group.sets.iter().filter_map(|set| set.members.get(address));
    members.any(|member| Some(member) != facts.run_id.as_ref())
}

/// For each address that joins the group, marks one unresponsive replica as replaced, starting with the one
/// that failed most recently. An address from the configuration file is never replaced, because the
/// operator still expects a server there.
pub(crate) fn replaced(
    group: &Group,
    registry: &Registry,
    joining: usize,
    configured: &[Address],
    now: Instant,
) -> Vec<(Address, ServerRecord)> {
    let is_gone =
        |instance: &Instance| instance.current_info().is_none() && sdown::suspect(instance, group, now);
    let may_be_replaced = |address: &&Address| {
        !configured.contains(address)
            && !group.policy.instances.contains_key(*address)
            && !group.is_replaced(address)
    };
    let known = group.replicas.iter().filter(may_be_replaced).filter_map(|at| Some((at, registry.get(at)?)));
    let mut gone: Vec<(&Address, &Instance)> = known.filter(|(_, instance)| is_gone(instance)).collect();
    // A member that accepts connections without answering is suspended. It has not moved, and it keeps its data.
    gone.retain(|(at, instance)| {
        !(group.in_open_set(at) && instance.up() && instance.possibly_foreign_info().is_none())
    });
    gone.sort_by_key(|(_, instance)| instance.silence(now));
    let mark = |address: &Address| {
        let record = group.servers.get(address).cloned().unwrap_or_default();
        (address.clone(), ServerRecord { replaced: true, ..record })
    };
    gone.into_iter().take(joining).map(|(address, _)| mark(address)).collect()
}

/// The record for a configured address that is tried again. Nothing waits for it, and it must prove that it
/// belongs to the group.
pub(crate) fn of_seed() -> ServerRecord {
    ServerRecord {
        absence: Some(Absence { up_to: 0, covered: true }),
        replaced: true,
        ..ServerRecord::default()
    }
}

fn note_identity(
    group: &Group,
    registry: &Registry,
    address: &Address,
    facts: &InstanceInfo,
    record: &mut ServerRecord,
) {
    if counts_earlier_process(group, address, facts) {
        return;
    }
    if group.replicas.is_empty() && facts.bundled.is_some() && facts.supervised().is_none() {
        // Its node uuid is not stored yet. `awaits_identity` recognises a lone master until then.
        return;
    }
    let known = record.listed_as.take().filter(|_| record.run_id == facts.run_id);
    let mut others = aliases::same_process(group, registry, address);
    record.listed_as = others.find(|other| other.is_ip() && !address.is_ip()).cloned().or(known);
    record.node = facts.node().map(str::to_owned);
    record.run_id = facts.run_id.clone().filter(|_| record.node.is_some() || record.listed_as.is_some());
}

fn absence(
    group: &Group,
    address: &Address,
    instance: &Instance,
    master: &InstanceInfo,
    now: Instant,
) -> Option<Absence> {
    if group.in_open_set(address) {
        return None;
    }
    if instance.ownership.is_alias() {
        return Some(Absence { up_to: 0, covered: true });
    }
    let committed = group.absence(address);
    let away = committed.is_some() || sdown::suspect(instance, group, now) || instance.refuses_link();
    let settled = group.sets.len() == 1 && !group.sync_set().members.is_empty();
    let listed_as = group.servers.get(address).and_then(|record| record.listed_as.as_ref());
    let listed_as = listed_as.unwrap_or(address);
    let is_connected =
        if group.bundled { master.lists(listed_as) } else { master.is_acknowledged_by(listed_as) };
    // A connected replica may still receive more data.
    let up_to = match is_connected {
        true => Offset::MAX,
        false => last_write(master).min(committed.map_or(Offset::MAX, |absence| absence.up_to)),
    };
    away.then(|| Absence { up_to, covered: settled || committed.is_some_and(|absence| absence.covered) })
}

/// The offset of the master's last write. Later pings and acknowledgement requests raise the offset but carry
/// no data.
fn last_write(master: &InstanceInfo) -> Offset {
    master
        .bundled
        .as_ref()
        .and_then(|bundled| bundled.wrote)
        .filter(|wrote| *wrote > 0)
        .unwrap_or(master.offset)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::model::RunId;
    use crate::sentinel::ledger::settings::group::Settings;
    use crate::sentinel::monitor::instances::Link;

    /// The recorded nodes after a check. The master `a` and the replicas `b`, `c` and `d` were at the ports 1 to 4.
    /// `answering` has the node that has restarted at each port, or `-`.
    fn recorded_nodes(answering: &str, member_ports: &[u16]) -> String {
        let (at, now) = (|port| Address::new("h", port), Instant::from_millis(100_000));
        let mut group = Group::new("m", &at(1), &Settings::with_quorum(1), 1);
        group.replicas = [2, 3, 4].map(at).into();
        group.sets[0].members =
            member_ports.iter().map(|port| (at(*port), RunId::parse("old").unwrap())).collect();
        let mut registry = Registry::default();
        for ((port, recorded), node) in (1..).zip("abcd".chars()).zip(answering.chars()) {
            group.servers.entry(at(port)).or_default().node = Some(recorded.into());
            let text = format!(
                "run_id:new\nrole:slave\nvedette_role:replica\nvedette_epoch:1\nvedette_node:{node}\n"
            );
            let facts = InstanceInfo::read(&text, now, 0).filter(|_| node != '-');
            registry.insert(
                at(port),
                Instance { link: Link::Up, last_known_info: facts, ..Instance::new("m", now) },
            );
        }
        let master = registry.get(&at(1)).and_then(Instance::current_info);
        let records = changed(&group, &registry, master, None, &Ledger::default(), now);
        group.servers.extend(records);
        group.servers.values().filter_map(|record| record.node.as_deref()).collect()
    }

    #[test]
    fn a_change_of_addresses_keeps_every_node_recorded() {
        let table: &[(&str, &[u16], &str)] = &[
            ("acbd", &[], "acbd"),
            ("ac-d", &[], "acbd"),
            ("acd-", &[], "acdb"),
            ("ac-d", &[2], "abcd"),
            ("acbd", &[2], "abcd"),
            ("ac-d", &[3, 4], "acbd"),
            ("axcd", &[], "axcd"),
        ];
        for &(answering, members, expected) in table {
            assert_eq!(recorded_nodes(answering, members), expected, "{answering} {members:?}");
        }
    }
}
