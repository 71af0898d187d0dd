//! Ends a migration: shuts down the replicas of one kind and removes them from the group.

use super::group::{Group, Kind, is_following};
use super::on_disk;
use crate::base::model::Address;
use crate::base::model::status::{GroupStatus, InstanceStatus};
use crate::base::resp::Reply;
use crate::client::Failure;
use crate::client::operator::Operator;
use std::time::{Duration, Instant};

/// Includes the final snapshot of a server with save points.
const STOP_TIMEOUT: Duration = Duration::from_secs(300);
const RESET_INTERVAL: Duration = Duration::from_millis(500);
const QUORUM_WAIT: Duration = Duration::from_millis(1500);

/// Returns the servers that were removed. They go one at a time, so that the sync quorum can follow.
pub(super) fn stop_all(
    group: &mut Group,
    kind: Kind,
    operator: &mut Operator,
) -> Result<Vec<Address>, Failure> {
    let status = group.status()?;
    check_remaining_servers(group, &status, kind)?;
    match kind {
        Kind::Stock => on_disk::ensure(group, operator)?,
        Kind::Bundled => on_disk::withdraw(group, &status, operator)?,
    }
    let mut stopped = Vec::new();
    loop {
        let status = group.status()?;
        check_remaining_servers(group, &status, kind)?;
        let Some(server) = status.replicas.iter().find(|replica| Kind::of(replica) == kind) else {
            return Ok(stopped);
        };
        if stopped.contains(&server.address) {
            return Err(started_again(&server.address));
        }
        stop(group, server, operator)?;
        // SENTINEL RESET has also removed the servers that were already stopped.
        let after = group.status()?;
        let was_removed = |address: &&Address| {
            **address == server.address || after.servers().all(|member| member.address != **address)
        };
        let leaving = status.replicas.iter().filter(|replica| Kind::of(replica) == kind);
        for address in leaving.map(|replica| &replica.address).filter(was_removed) {
            if kind == Kind::Stock
                && let Err(failure) = group.request("RETIRE", &[&address.to_string()])
            {
                operator
                    .note(&format!("warning: {address} is not watched for a restart: {}", failure.message));
            }
            stopped.push(address.clone());
        }
    }
}

/// A stock master counts every replica for `WAIT`. If the new servers on its own host can confirm a write alone, no failover
/// may follow the loss of that host, so they are shut down. Returns them.
pub(super) fn stop_beside_stock_master(
    group: &mut Group,
    operator: &Operator,
) -> Result<Vec<Address>, Failure> {
    let mut stopped = Vec::new();
    // The sentinels raise the quorum of a new master once they have read that no client calls WAIT.
    while !group.wait(QUORUM_WAIT, |status| confirming_beside_master(status).is_none())? {
        let status = group.status()?;
        let Some(server) = confirming_beside_master(&status) else { break };
        // SENTINEL RESET would also remove a replica that is down.
        if let Some(absent) = status.replicas.iter().find(|it| !is_following(it, &status.master.address)) {
            return Err(Failure::new(format!("run the command again once {} is in sync", absent.address)));
        }
        stop(group, server, operator)?;
        stopped.push(server.address.clone());
    }
    Ok(stopped)
}

fn confirming_beside_master(status: &GroupStatus) -> Option<&InstanceStatus> {
    let members = status.replicas.iter().filter(|replica| replica.in_sync_set);
    let (beside, elsewhere): (Vec<_>, Vec<_>) =
        members.partition(|replica| replica.address.host == status.master.address.host);
    let blocks_failover =
        !status.master.bundled && beside.len() >= status.sync_quorum && !elsewhere.is_empty();
    beside.into_iter().find(|replica| blocks_failover && replica.bundled)
}

fn started_again(address: &Address) -> Failure {
    Failure::new(format!(
        "{address} has started again and stays in the group as a replica; stop and disable its service, and run the \
         command again"
    ))
}

fn check_remaining_servers(group: &Group, status: &GroupStatus, leaving: Kind) -> Result<(), Failure> {
    let (name, master) = (&status.name, &status.master.address);
    let mut remaining = status.replicas.iter().filter(|replica| Kind::of(replica) != leaving);
    let problem = match (Kind::of(&status.master) == leaving, leaving) {
        (true, Kind::Stock) => {
            format!("the master {master} is an old server; switch over first, with --servers")
        }
        (true, Kind::Bundled) => {
            format!(
                "the master {master} is a new server; switch back first: {}",
                group.options.command(&["rollback", name])
            )
        }
        _ if status.failover.is_some() || !status.master.reachable => {
            format!("{name} has no working master at the moment; see {}", group.status_command())
        }
        _ => match remaining.find(|replica| !is_following(replica, master)) {
            Some(replica) => {
                format!("the replica {} is not in sync; see {}", replica.address, group.status_command())
            }
            None => return Ok(()),
        },
    };
    Err(Failure::new(problem))
}

fn stop(group: &mut Group, server: &InstanceStatus, operator: &Operator) -> Result<(), Failure> {
    operator.note(&format!("shutting down {}", server.address));
    shut_down_and_remove(group, server).inspect_err(|_| {
        // In maintenance, a server that returns as a master is not demoted. The first error is the one to show.
        let _ = group.request("RESUME", &["INSTANCE", &server.address.to_string()]);
    })
}

fn shut_down_and_remove(group: &mut Group, server: &InstanceStatus) -> Result<(), Failure> {
    let address = &server.address;
    let mut connection = group.connect(address);
    if server.reachable {
        // The status may be older than a failover.
        if connection.info().map_err(Failure::new)?.replication().is_master {
            return Err(Failure::new(format!("{address} is a master now; see {}", group.status_command())));
        }
        // Maintenance keeps the server from being promoted, and its end from raising an alert.
        let (instance, seconds) = (address.to_string(), STOP_TIMEOUT.as_secs().to_string());
        group.request("PAUSE", &["INSTANCE", &instance, "FOR", &seconds, "REASON", "migration"])?;
        // A server that shuts down closes the connection without a reply.
        if let Ok(Reply::Error(error)) = connection.exchange(&["SHUTDOWN"]) {
            let refusal = connection.describe_refusal(&["SHUTDOWN"], &error);
            return Err(Failure::new(format!("{refusal}; stop it yourself, and run the command again")));
        }
    }
    let began = Instant::now();
    // SENTINEL RESET keeps a server for as long as it answers.
    while began.elapsed() < STOP_TIMEOUT {
        if !connection.is_listening() {
            group.request("RESET", &[])?;
        }
        let is_gone =
            |status: &GroupStatus| status.replicas.iter().all(|replica| replica.address != *address);
        let is_back = |status: &GroupStatus| {
            let mut replicas = status.replicas.iter().filter(|replica| replica.address == *address);
            replicas.any(|replica| replica.reachable && replica.run_id != server.run_id)
        };
        if group.wait(RESET_INTERVAL, |status| is_gone(status) || is_back(status))? {
            return if is_gone(&group.status()?) { Ok(()) } else { Err(started_again(address)) };
        }
    }
    Err(Failure::new(format!("{address} is still in the group; stop it yourself, and run the command again")))
}
