//! Translates an operator command into the decisions to commit, using only the ledger.
//!
//! An invalid command is rejected with a reason before anything is proposed. A command that would change
//! nothing succeeds with no decisions.

use super::Command;
use super::failover_args::FailoverRequest;
use crate::base::config::limits::NAME_BYTES_MAX;
use crate::base::model::event::EventKind;
use crate::base::model::message::Message;
use crate::base::model::upgrade::{HOLD_TIMER, RAISE_LEVEL};
use crate::base::model::{Address, NodeId};
use crate::base::stdx::glob;
use crate::sentinel::ledger::decision::{Cause, Decision};
use crate::sentinel::ledger::settings::group::Settings;
use crate::sentinel::ledger::{Group, Ledger, RetiredChange};

const OPTIONS_MAX: usize = 64;

impl Command {
    /// Returns the decisions to commit, or the error reply. An empty list means success.
    pub fn decisions(&self, ledger: &Ledger) -> Result<Vec<Decision>, String> {
        match self {
            Command::Policy(command) => command.decisions(ledger),
            Command::Monitor { name, address, quorum } => monitor(ledger, name, address, *quorum),
            Command::Set { name, options } => set_group_options(ledger, name, options),
            Command::Remove { name } => {
                if ledger.was_removed(name) {
                    return Ok(Vec::new());
                }
                let group = known_group(ledger, name)?;
                if let Some(error) = group.removal_error() {
                    return Err(error);
                }
                if group.failing_over() {
                    return Err("INPROG Failover in progress; remove the group when it has ended".to_owned());
                }
                Ok(vec![Decision::Remove { group: name.clone() }])
            }
            Command::Failover { name, request } => failover(known_group(ledger, name)?, request),
            Command::Configure { options } => set_fleet_options(ledger, options),
            Command::ConfirmUpgrade => Err("ERR upgrades are confirmed by the leader".to_owned()),
            Command::Own { node, options, address } => {
                set_own_options(ledger, *node, options, address.as_ref())
            }
            Command::Webhook { name, request } => {
                Ok(vec![Decision::Webhook { name: name.clone(), request: *request }])
            }
            // The safety checks need more than the ledger: see `Sentinel::drill_decisions`.
            Command::Restore(command) => command.decisions(ledger),
            Command::Drill(_) => Err("ERR drills are decided by the leader".to_owned()),
            Command::Cluster(_) | Command::AbandonShard { .. } => {
                Err("ERR cluster commands are decided by the leader".to_owned())
            }
            Command::Shared(command) => command.decisions(ledger),
            Command::Peer(command) => command.decisions(ledger),
            Command::Forget { name, replica } => forget_replica(ledger, name, replica),
            Command::Archive(command) => command.decisions(ledger),
            Command::BackedUp { name } if ledger.has_group_or_cluster(name) => {
                Ok(vec![Decision::BackedUp { name: name.clone() }])
            }
            Command::BackedUp { .. } => Err("ERR No such group or cluster".to_owned()),
            Command::Verified { name, report } => {
                let group = known_group(ledger, name)?;
                if report.epoch != group.epoch {
                    return Err(format!("ERR the master of '{name}' has changed; verify it again"));
                }
                Ok(vec![Decision::Verified { group: name.clone(), report: report.clone() }])
            }
            Command::Retire { name, address } => {
                let group = known_group(ledger, name)?.name.clone();
                if let Some(owner) = ledger.group_of(address) {
                    return Err(format!(
                        "ERR {address} belongs to the group '{}'; stop and forget it first",
                        owner.name
                    ));
                }
                Ok(vec![Decision::Retired { group, address: address.clone(), change: RetiredChange::Watch }])
            }
            Command::Reset { pattern } => Ok(ledger
                .groups
                .values()
                .filter(|group| glob::matches(pattern.as_bytes(), group.name.as_bytes()))
                .flat_map(|group| {
                    let forget: Vec<Address> = group.replicas.iter().cloned().collect();
                    let odown_end = Decision::Flag {
                        group: group.name.clone(),
                        instance: group.master.clone(),
                        kind: EventKind::ODownEnd,
                        text: String::new(),
                        reason: None,
                    };
                    // During a failover the master is still down, and no replica is forgotten.
                    let odown_end = (!group.failing_over()).then_some(odown_end);
                    std::iter::once(Decision::Reset { group: group.name.clone(), forget }).chain(odown_end)
                })
                .collect()),
        }
    }
}

fn known_group<'a>(ledger: &'a Ledger, name: &str) -> Result<&'a Group, String> {
    ledger.group(name).ok_or_else(|| "ERR No such master with that name".to_owned())
}

fn monitor(ledger: &Ledger, name: &str, address: &Address, quorum: usize) -> Result<Vec<Decision>, String> {
    let fits = (1..=NAME_BYTES_MAX).contains(&name.len());
    if !fits || !name.bytes().all(|b| b.is_ascii_graphic()) {
        return Err(format!(
            "ERR Invalid master name: use 1 to {NAME_BYTES_MAX} printable characters without spaces"
        ));
    }
    if quorum == 0 {
        return Err("ERR Quorum must be 1 or greater.".to_owned());
    }
    let allow_hostname = ledger.fleet.resolve_hostnames.unwrap_or(true) && !looks_like_ipv4(&address.host);
    if !allow_hostname && address.host.parse::<std::net::IpAddr>().is_err() {
        return Err("ERR Invalid IP address or hostname specified".to_owned());
    }
    if let Some(known) = ledger.group(name) {
        let same = known.master == *address && known.settings.quorum == quorum;
        return if same { Ok(Vec::new()) } else { Err("ERR Duplicate master name.".to_owned()) };
    }
    if let Some(other) = ledger.group_of(address) {
        return Err(format!("ERR {address} already belongs to the group '{}'", other.name));
    }
    if let Some(why) = ledger.capacity_error() {
        return Err(format!("ERR {why}"));
    }
    Ok(vec![Decision::Monitor {
        group: name.to_owned(),
        address: address.clone(),
        settings: Settings {
            down_after_ms: ledger.fleet.default_down_after_ms,
            failover_timeout_ms: ledger.fleet.default_failover_timeout_ms,
            ..Settings::with_quorum(quorum)
        },
        configured: false,
    }])
}

fn set_group_options(
    ledger: &Ledger,
    name: &str,
    options: &[(String, String)],
) -> Result<Vec<Decision>, String> {
    let group = known_group(ledger, name)?;
    if options.len() > OPTIONS_MAX {
        return Err(format!("ERR No more than {OPTIONS_MAX} options at once; split the command"));
    }
    let mut trial = group.settings.clone();
    for (name, value) in options {
        trial.set(name, value).map_err(|error| format!("ERR {error}"))?;
    }
    // Automation sends the same command to every sentinel, so a repeat must not create a log
    // entry. Setting the quorum that a recovery has lowered makes it permanent, so that is a change.
    let sets_quorum = options.iter().any(|(name, _)| name.eq_ignore_ascii_case("quorum"));
    let is_repeated = trial == group.settings && (!sets_quorum || trial.quorum == group.configured_quorum());
    let set = Decision::Set { group: name.to_owned(), options: options.to_vec() };
    // A value that the feature level cannot store is refused later, because the raise would replace it with the file's.
    Ok(if is_repeated && set.feature_level() <= ledger.writable_level() { Vec::new() } else { vec![set] })
}

fn set_fleet_options(ledger: &Ledger, options: &[(String, String)]) -> Result<Vec<Decision>, String> {
    let mut trial = ledger.fleet.clone();
    for (name, value) in options {
        trial.set(name, value).ok_or_else(|| format!("ERR Invalid value '{value}' for '{name}'"))?;
    }
    if trial == ledger.fleet {
        return Ok(Vec::new());
    }
    if ledger.fleet.holds_feature_level() && !trial.holds_feature_level() {
        return Err(format!(
            "ERR '{HOLD_TIMER}' cannot change while the feature level is held; {RAISE_LEVEL}"
        ));
    }
    Ok(vec![Decision::Configure { options: options.to_vec() }])
}

fn set_own_options(
    ledger: &Ledger,
    node: NodeId,
    options: &[(String, String)],
    address: Option<&Address>,
) -> Result<Vec<Decision>, String> {
    let known = ledger.own.get(&node).cloned().unwrap_or_default();
    let mut trial = known.clone();
    for (name, value) in options {
        trial.set(name, value).ok_or_else(|| format!("ERR Invalid value for '{name}'"))?;
    }
    if trial == known {
        return Ok(Vec::new());
    }
    let taken = |at: &Address| {
        ledger.voters.iter().any(|(id, voter)| *id != node && voter.address.as_ref() == Some(at))
    };
    if let Some(at) = address.filter(|at| taken(at)) {
        return Err(format!("ERR another sentinel is announced at {at}"));
    }
    Ok(vec![Decision::Own { node, options: options.to_vec(), address: address.cloned() }])
}

fn forget_replica(ledger: &Ledger, name: &str, replica: &Address) -> Result<Vec<Decision>, String> {
    let group = known_group(ledger, name)?;
    if *replica == group.master {
        return Err(format!("ERR {replica} is the master of '{name}'; switch over first"));
    }
    // Only while a master is reported there, so that repeating a FORGET does not end the watch.
    if group.retired.running().any(|(address, _)| address == replica) {
        let (group, address) = (name.to_owned(), replica.clone());
        return Ok(vec![Decision::Retired { group, address, change: RetiredChange::Unwatch }]);
    }
    if !group.replicas.contains(replica) {
        return Err(Message::NoSuchReplica { address: &replica.to_string(), group: name }.to_string());
    }
    let lost = group
        .unheard
        .contains(replica)
        .then(|| Decision::ReplicaLost { group: name.to_owned(), replica: replica.clone() });
    // `Reset` also handles a replica that returns while the entry is being committed.
    let reset = Decision::Reset { group: name.to_owned(), forget: vec![replica.clone()] };
    Ok(lost.into_iter().chain([reset]).collect())
}

/// Whether the host has four numeric parts, and so is meant as an IPv4 address rather than a hostname.
fn looks_like_ipv4(host: &str) -> bool {
    host.split('.').count() == 4 && host.bytes().all(|b| b.is_ascii_digit() || b == b'.')
}

fn failover(group: &Group, request: &FailoverRequest) -> Result<Vec<Decision>, String> {
    let name = &group.name;
    let (switchover, at_ms) = match request {
        // The sentinel that received this query answers it.
        FailoverRequest::Scheduled => return Ok(Vec::new()),
        FailoverRequest::Cancel => {
            let scheduled = group.scheduled.as_ref();
            let at_ms = scheduled.ok_or_else(|| format!("ERR No switchover of '{name}' is scheduled"))?.at_ms;
            return Ok(vec![Decision::Unschedule { group: name.clone(), at_ms, refused: None }]);
        }
        FailoverRequest::Now(switchover) => (switchover, None),
        FailoverRequest::At { at_ms, how: switchover } => (switchover, Some(*at_ms)),
    };
    // A slow sync from the new master can keep the previous failover open for its whole timeout.
    let previous = group.failover.as_ref().filter(|previous| switchover.force && previous.switched());
    if group.failover.is_some() && previous.is_none() && at_ms.is_none() {
        return Err("INPROG Failover already in progress".to_owned());
    }
    // Replicas cannot be checked against the master's replication ID until a master has been seen.
    // FORCE can keep a restarted master, which needs no replica.
    let may_keep_master = switchover.force && at_ms.is_none();
    if (group.replicas.is_empty() && !may_keep_master) || group.run_id.is_none() {
        return Err("NOGOODSLAVE No suitable replica to promote".to_owned());
    }
    // FORCE can choose a master whose data files were modified. The leader's precheck refuses any other master.
    let keeps_master = |to| may_keep_master && to == &group.master;
    if let Some(to) = &switchover.to
        && !keeps_master(to)
    {
        if *to == group.master {
            return Err(format!("ERR {to} is already the master"));
        }
        if !group.replicas.contains(to) {
            return Err(Message::NoSuchReplica { address: &to.to_string(), group: name }.to_string());
        }
    }
    let (group_name, target, timeout_ms) = (name.clone(), switchover.to.clone(), switchover.timeout_ms);
    let end =
        previous.map(|previous| Decision::End { group: name.clone(), epoch: previous.epoch, timeout: true });
    let request = match at_ms {
        Some(at_ms) => Decision::Schedule { group: group_name, at_ms, target, timeout_ms },
        None => Decision::Begin {
            group: group_name,
            after: group.last_epoch,
            cause: if switchover.force { Cause::Forced } else { Cause::Manual },
            target,
            timeout_ms,
        },
    };
    Ok(end.into_iter().chain([request]).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sentinel::fleet::command::failover_args::Switchover;

    #[test]
    fn invalid_commands_are_rejected_before_proposal() {
        let ledger = Ledger::default();
        for command in [
            Command::Monitor { name: "a b".into(), address: Address::new("h", 1), quorum: 1 },
            Command::Monitor { name: "m".into(), address: Address::new("h", 1), quorum: 0 },
            Command::Monitor { name: "m".into(), address: Address::new("300.0.0.1", 1), quorum: 1 },
            Command::Remove { name: "m".into() },
            Command::Failover { name: "m".into(), request: FailoverRequest::Now(Switchover::default()) },
            Command::Failover { name: "m".into(), request: FailoverRequest::Cancel },
        ] {
            assert!(command.decisions(&ledger).is_err(), "{command:?}");
        }
    }
}
