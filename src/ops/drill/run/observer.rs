//! Queries the sentinels and data servers for the state before a drill, and for health and data after it.

use super::discovery::ask_one;
use super::keys::{Keys, shard_of};
use super::{CALL_DEADLINE, CONNECT_DEADLINE, DrillTarget};
use crate::base::model::Address;
use crate::base::model::durability::Durability;
use crate::base::model::info::Info;
use crate::base::model::own_wait;
use crate::base::model::problems::ProblemKind;
use crate::base::model::server_stats::ServerStats;
use crate::base::model::situation::Situation;
use crate::base::model::status::{GroupStatus, Status};
use crate::base::resp::Reply;
use crate::ops::drill::scoring::Holding;
use std::collections::BTreeSet;
use std::time::Duration;

/// Allows for reading a large set, and for a stall of the server.
const READ_DEADLINE: Duration = Duration::from_secs(10);
/// Maximum attempts to read a server's data, or the master that a sentinel reports.
const ATTEMPTS: usize = 5;

pub(super) async fn status(target: &DrillTarget, sentinel: &Address) -> Option<Status> {
    let mut client = target.to_sentinel(sentinel, CONNECT_DEADLINE).await.ok()?;
    let reply = client.call(&["SENTINEL", "STATUS"], CALL_DEADLINE).await.ok()?;
    serde_json::from_slice(reply.as_bytes()?).ok()
}

/// The status from the first sentinel that has quorum contact.
pub(super) async fn fresh_status(target: &DrillTarget) -> Option<Status> {
    for sentinel in &target.sentinels {
        if let Some(status) = status(target, sentinel).await.filter(|status| status.fresh) {
            return Some(status);
        }
    }
    None
}

pub(super) fn group<'a>(target: &DrillTarget, status: &'a Status) -> Option<&'a GroupStatus> {
    status.groups.iter().find(|group| group.name == target.group)
}

/// Lists the health problems; empty if there are none. `servers` are all data servers present before the
/// drill.
pub(super) async fn health_problems(target: &DrillTarget, servers: &[Address]) -> Vec<String> {
    let mut problems = Vec::new();
    let mut masters = BTreeSet::new();
    for sentinel in &target.sentinels {
        let Some(status) = status(target, sentinel).await else {
            problems.push(format!("sentinel {sentinel} does not answer"));
            continue;
        };
        if !status.fresh {
            problems.push(format!("sentinel {sentinel} has lost quorum contact"));
        }
        let Some(group) = group(target, &status) else {
            problems.push(format!("sentinel {sentinel} does not know the group"));
            continue;
        };
        masters.insert(group.master.address.clone());
        if let Some(problem) = group_problem(group, servers) {
            problems.push(format!("sentinel {sentinel}: {problem}"));
        } else if shard_of(&status, &target.group).is_some_and(|(_, shard)| !shard.serving) {
            problems.push(format!("sentinel {sentinel}: the shard does not serve its slots"));
        }
    }
    if masters.len() > 1 {
        problems.push("the sentinels report different masters".to_owned());
    }
    problems
}

/// Whether every sentinel reports that the group commits in `mode`.
pub(crate) async fn is_durability_in_force(target: &DrillTarget, mode: Durability) -> bool {
    for sentinel in &target.sentinels {
        let Some(status) = status(target, sentinel).await else { return false };
        if !group(target, &status).is_some_and(|group| group.durability.is_ready_in(mode)) {
            return false;
        }
    }
    true
}

fn group_problem(group: &GroupStatus, servers: &[Address]) -> Option<String> {
    let expects_no_replica = group.problem_kind() == Some(ProblemKind::NoReplicas) && servers.len() == 1;
    if group.situation != Situation::Ok && !expects_no_replica {
        return Some(format!("{} ({})", group.summary.trim_end_matches('.'), group.situation));
    }
    if group.failover.is_some() {
        return Some("the failover is not finished".to_owned());
    }
    let missing = servers.iter().find(|server| {
        let replica = group.replicas.iter().find(|replica| replica.address == **server);
        let healthy = replica.is_some_and(|replica| {
            let has_joined = replica.in_sync_set || replica.standby;
            replica.reachable && !replica.sdown && has_joined && replica.link_up == Some(true)
        });
        group.master.address != **server && !healthy
    });
    missing.map(|server| format!("{server} is not in sync"))
}

/// The master that each sentinel reports.
pub(super) async fn reported_masters(target: &DrillTarget) -> Vec<(Address, Option<Address>)> {
    let mut masters = Vec::new();
    for sentinel in &target.sentinels {
        masters.push((sentinel.clone(), ask_one(target, sentinel).await));
    }
    masters
}

/// Like `reported_masters`, for the verdict. A sentinel that names none is asked again, because a stall or an election
/// at this moment says nothing about the failover.
pub(super) async fn final_masters(target: &DrillTarget) -> Vec<(Address, Option<Address>)> {
    let mut masters = reported_masters(target).await;
    for _ in 1..ATTEMPTS {
        if masters.iter().all(|(_, named)| named.is_some()) {
            break;
        }
        tokio::time::sleep(CALL_DEADLINE).await;
        for (sentinel, named) in masters.iter_mut().filter(|(_, named)| named.is_none()) {
            *named = ask_one(target, sentinel).await;
        }
    }
    masters
}

/// Reads the drill's keys from one server. Retries so that a briefly overloaded host does not fail the drill.
pub(super) async fn read_keys(target: &DrillTarget, keys: &Keys, server: &Address, index: usize) -> Holding {
    let mut holding = read_keys_once(target, keys, server, index).await;
    for _ in 1..ATTEMPTS {
        if holding.numbers.is_some() && holding.baseline.is_some() {
            break;
        }
        tokio::time::sleep(CALL_DEADLINE).await;
        holding = read_keys_once(target, keys, server, index).await;
    }
    holding
}

async fn read_keys_once(target: &DrillTarget, keys: &Keys, server: &Address, index: usize) -> Holding {
    let mut holding = Holding { server: index, ..Holding::default() };
    let Ok(mut client) = target.to_server(server, CALL_DEADLINE).await else {
        return holding;
    };
    if let Ok(reply) = client.call(&["ROLE"], CALL_DEADLINE).await {
        let role = reply.as_array().and_then(|items| items.first()?.as_str());
        holding.is_master = role == Some("master");
    }
    // A replica in cluster mode redirects reads until the client sends READONLY.
    if keys.slot.is_some() && client.call(&["READONLY"], CALL_DEADLINE).await.is_err() {
        return holding;
    }
    let numbers = |reply: &Reply| -> Option<BTreeSet<u64>> {
        reply.as_array()?.iter().map(|item| item.as_str()?.parse().ok()).collect()
    };
    // A replica with stale data shows it here. One that refuses the read is recorded as unread.
    if let Ok(reply) = client.call(&["SMEMBERS", &keys.canary], READ_DEADLINE).await {
        holding.numbers = numbers(&reply);
    }
    if let Ok(Reply::Integer(count)) = client.call(&["SCARD", &keys.baseline], CALL_DEADLINE).await {
        holding.baseline = u64::try_from(count).ok();
    }
    holding
}

/// Whether the server has a memory limit and an eviction policy. The figures in the status can be older than a change of
/// these settings.
pub(super) async fn may_evict(target: &DrillTarget, server: &Address) -> bool {
    let Ok(mut client) = target.to_server(server, CALL_DEADLINE).await else { return false };
    let Ok(reply) = client.call(&["INFO", "memory"], READ_DEADLINE).await else { return false };
    let memory = ServerStats::read(&Info::from_bytes(reply.as_bytes().unwrap_or_default())).memory;
    memory.limit_bytes.is_some() && memory.policy.is_some_and(|policy| policy != "noeviction")
}

/// Writes the keys that every server must still have after the drill, and waits for `replicas`. The keys
/// expire after 1 hour in case the drill cannot delete them.
pub(super) async fn write_baseline(
    target: &DrillTarget,
    keys: &Keys,
    master: &Address,
    count: u64,
    replicas: usize,
) -> Result<(), String> {
    let failed = |what: String| format!("cannot write to the master {master}: {what}");
    let mut client = target.to_server(master, CALL_DEADLINE).await.map_err(|e| failed(e.to_string()))?;
    let mut members = vec!["SADD".to_owned(), keys.baseline.clone()];
    members.extend((1..=count).map(|number| number.to_string()));
    let first = ["SADD", keys.canary.as_str(), "0"].map(str::to_owned).to_vec();
    let late = ["SADD", keys.late.as_str(), "0"].map(str::to_owned).to_vec();
    let expire = |key: &str| vec!["EXPIRE".to_owned(), key.to_owned(), "3600".to_owned()];
    let mut commands = vec![members, first, late];
    commands.extend(keys.all().map(expire));
    for command in &commands {
        match client.call(command, READ_DEADLINE).await {
            Ok(Reply::Error(text)) => return Err(failed(text)),
            Ok(_) => {}
            Err(error) => return Err(failed(error.to_string())),
        }
    }
    client.call(&own_wait::MARKER, READ_DEADLINE).await.map_err(|error| failed(error.to_string()))?;
    let wait = ["WAIT", &replicas.to_string(), "5000"];
    match client.call(&wait, Duration::from_secs(7)).await {
        Ok(Reply::Integer(have)) if have >= replicas as i64 => Ok(()),
        Ok(Reply::Integer(have)) => {
            Err(format!("only {have} of {replicas} replicas acknowledged the baseline write"))
        }
        Ok(other) => Err(failed(other.error().unwrap_or("unexpected reply type").to_owned())),
        Err(error) => Err(failed(error.to_string())),
    }
}

/// Deletes the drill's keys.
pub(super) async fn clean(target: &DrillTarget, keys: &Keys, master: &Address) -> Result<(), String> {
    let args: Vec<&str> = ["DEL"].into_iter().chain(keys.all()).collect();
    let mut client = target.to_server(master, CALL_DEADLINE).await.map_err(|error| error.to_string())?;
    match client.call(&args, READ_DEADLINE).await {
        Ok(Reply::Integer(_)) => Ok(()),
        Ok(other) => Err(other.error().unwrap_or("unexpected reply type").to_owned()),
        Err(error) => Err(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    #[tokio::test]
    async fn a_sentinel_that_misses_one_query_still_names_the_final_master() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let sentinel = Address::new("127.0.0.1", listener.local_addr().unwrap().port());
        tokio::spawn(async move {
            drop(listener.accept().await);
            while let Ok((mut stream, _)) = listener.accept().await {
                while stream.read(&mut [0; 1024]).await.is_ok_and(|count| count > 0) {
                    let _ = stream.write_all(b"*2\r\n$9\r\n127.0.0.1\r\n$4\r\n6380\r\n").await;
                }
            }
        });
        let masters = final_masters(&DrillTarget::open("m", std::slice::from_ref(&sentinel))).await;
        assert_eq!(masters, [(sentinel, Some(Address::new("127.0.0.1", 6380)))]);
    }
}
