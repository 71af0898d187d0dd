//! Attaches the new servers to the old master, and shows the progress of their syncs.

use super::POLL;
use super::group::{Group, is_following, replica_with_run_id};
use crate::base::model::Address;
use crate::base::model::status::GroupStatus;
use crate::client::Failure;
use crate::client::data::connection::{Connection, NodeInfo};
use crate::client::operator::Operator;
use std::time::{Duration, Instant};

/// The most bytes that a server may lag, so that the write pause of the switchover stays short.
const LAG_MAX: u64 = 1 << 20;
const RETURN_TIMEOUT: Duration = Duration::from_secs(15);

enum Stage {
    Unlinked,
    Copying,
    /// Replicating, but lagging or not yet admitted to the sync set.
    CatchingUp,
    /// With the address by which the sentinels know the server.
    InSync(Address),
}

/// Gives the sentinels time to find the servers that a rollback has shut down, and that have just been started again.
/// Such a server closes its connections when it gets its role. Returns the group's status.
pub(super) fn await_returning(group: &mut Group, servers: &[Address]) -> Result<GroupStatus, Failure> {
    // The compatibility checks report a server that does not answer.
    let infos = Vec::from_iter(servers.iter().filter_map(|address| group.connect(address).info().ok()));
    group.wait(RETURN_TIMEOUT, |status| {
        let mut returning = infos.iter().filter(|info| info.text("vedette_group") == status.name);
        returning.all(|info| {
            replica_with_run_id(status, info.text("run_id")).is_some_and(|it| it.link_up == Some(true))
        })
    })?;
    group.status()
}

/// Returns when all servers are in the sync set: the group's status, and their addresses in it.
pub(super) fn until_in_sync(
    group: &mut Group,
    servers: &mut [Connection],
    link_timeout: Duration,
    operator: &mut Operator,
) -> Result<(GroupStatus, Vec<Address>), Failure> {
    // Copying does not reset this, so that syncs that fail again and again also reach the limit.
    let mut stalled = Duration::ZERO;
    loop {
        let began = Instant::now();
        operator.check_interrupt().map_err(Failure::new)?;
        let status = group.status()?;
        if status.master.bundled {
            let master = &status.master.address;
            return Err(Failure::new(format!(
                "a failover has already made the new server {master} the master"
            )));
        }
        // A master that does not answer is the sentinels' to handle.
        let master_info = group.connect(&status.master.address).info_section("replication");
        let mut is_copying = master_info.is_ok_and(|info| info.has_syncing_replica());
        let (mut members, mut problem) = (Vec::new(), None);
        let (mut keys, mut received) = (0, 0);
        for server in servers.iter_mut() {
            let info = attach(group, server, &status, operator).map_err(Failure::new)?;
            (keys, received) = (keys.max(info.keys()), received + info.replication().sync_read_bytes);
            let address = &server.address;
            match stage(&info, &status) {
                Stage::InSync(member) => members.push(member),
                Stage::Copying => is_copying = true,
                Stage::Unlinked => {
                    problem = Some(format!(
                        "{address} has no link to the master; see the logs of both (common causes: a firewall, a \
                         certificate, masterauth, or a user without +psync +replconf)"
                    ));
                }
                Stage::CatchingUp => {
                    problem = Some(format!(
                        "{address} replicates, but lags or is not in the sync set; the sentinels need to reach it with \
                         the group's auth-pass (see {})",
                        group.status_command()
                    ));
                }
            }
        }
        if members.len() == servers.len() && status.failover.is_none() {
            return Ok((status, members));
        }
        operator.status(&format!(
            "{} of {} new servers in sync: {keys} keys, {} MiB of snapshots being received",
            members.len(),
            servers.len(),
            received >> 20
        ));
        std::thread::sleep(POLL);
        // A master serves one full sync at a time, so the others may have to wait for it.
        if let Some(problem) = problem.filter(|_| !is_copying) {
            stalled += began.elapsed();
            if stalled > link_timeout {
                return Err(Failure::new(format!("after {} s, {problem}", link_timeout.as_secs())));
            }
        }
    }
}

/// Points the server at the master, unless the sentinels already manage it. Returns its INFO.
fn attach(
    group: &Group,
    server: &mut Connection,
    status: &GroupStatus,
    operator: &Operator,
) -> Result<NodeInfo, String> {
    let (info, master) = (server.info()?, &status.master.address);
    let (address, port) = (server.address.clone(), master.port.to_string());
    let error = info.text("vedette_apply_error");
    if !error.is_empty() {
        return Err(format!("{address} cannot apply the master's data: {error}"));
    }
    let (limit, used) = (info.number("maxmemory"), info.number("used_memory"));
    let evicts =
        |info: &NodeInfo| info.number("maxmemory") > 0 && info.text("maxmemory_policy") != "noeviction";
    let keeps_all_keys = || group.connect(master).info_section("memory").is_ok_and(|old| !evicts(&old));
    if limit > 0 && used > limit && (!evicts(&info) || keeps_all_keys()) {
        // A replica ignores the limit, but as master it would refuse writes, or evict keys of what was not a cache.
        return Err(format!(
            "{address} needs {used} bytes for the data, but its maxmemory is {limit}; raise it"
        ));
    }
    let is_managed = replica_with_run_id(status, info.text("run_id")).is_some();
    if !info.follows(master) && !is_managed && info.text("vedette_role") == "unsupervised" {
        server.call(&["REPLICAOF", &master.host, &port])?;
        operator.note(&format!("{address} replicates from {master}"));
    }
    Ok(info)
}

fn stage(info: &NodeInfo, status: &GroupStatus) -> Stage {
    let replication = info.replication();
    if replication.is_syncing || info.number("aof_rewrite_in_progress") > 0 {
        return Stage::Copying;
    }
    if !replication.is_link_up {
        return Stage::Unlinked;
    }
    let lag = status.master.offset.unwrap_or(0).saturating_sub(replication.replica_offset);
    match replica_with_run_id(status, info.text("run_id")) {
        Some(member) if is_following(member, &status.master.address) && lag <= LAG_MAX => {
            Stage::InSync(member.address.clone())
        }
        _ => Stage::CatchingUp,
    }
}
