//! Compares the replicas of a group with its master, for `vedette verify` and for the sentinels' schedule.
//!
//! A result counts only if the group kept its master and epoch throughout. A comparison that was disturbed is
//! repeated, and finally reported as unverified. All calls block.

mod checksums;
pub(crate) mod command;
pub(super) mod reads;
pub(crate) mod result;

use crate::base::model::status::GroupStatus;
use crate::base::model::verify::CAPABILITY;
use crate::base::model::{Address, Offset};
use crate::client::data::connection::{Access, Connection, NodeInfo, RequestError};
use result::{GroupResult, ReplicaResult};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Covers a failover.
pub(crate) const RETRY_SECONDS: u64 = 30;
const RETRY_DELAY_MIN: Duration = Duration::from_millis(250);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(4);
/// How long a replica may take to reach an offset of its master.
const CATCH_UP_MAX: Duration = Duration::from_secs(60);

/// The caller of a verification.
pub(crate) trait Context {
    /// The current state of a group, from a sentinel with quorum contact.
    fn group(&mut self, name: &str) -> Result<GroupStatus, String>;
    /// Shows progress. An error cancels the verification.
    fn progress(&mut self, text: &str) -> Result<(), String>;
}

pub(crate) struct Plan {
    pub access: Arc<Access>,
    /// The replicas to compare, or empty for all.
    pub replicas: Vec<Address>,
    pub pause_writes: bool,
    /// Attempts are repeated for this long after the first one has failed.
    pub retry_period: Duration,
}

/// For each replica, its result or why the attempt failed.
type Outcomes = BTreeMap<Address, Result<ReplicaResult, RequestError>>;

/// Fails only if `context` does.
pub(crate) fn run(name: &str, plan: &Plan, context: &mut dyn Context) -> Result<GroupResult, String> {
    let (mut outcomes, mut replid) = (Outcomes::new(), String::new());
    let (mut first_failure, mut delay) = (None::<Instant>, RETRY_DELAY_MIN);
    let mut group = context.group(name)?;
    loop {
        let (mut open, _) = select(&group, plan);
        open.retain(|address| !matches!(outcomes.get(address), Some(Ok(_))));
        let is_last = first_failure.map_or(Duration::ZERO, |at| at.elapsed()) >= plan.retry_period;
        match attempt(&group, &open, plan, is_last, context) {
            Ok((current, results)) => {
                if std::mem::replace(&mut replid, current) != replid {
                    outcomes.clear();
                }
                outcomes.extend(results);
            }
            Err(reason) => outcomes.extend(open.into_iter().map(|address| (address, Err(reason.clone())))),
        }
        let before = std::mem::replace(&mut group, context.group(name)?);
        if (before.epoch, &before.master.address) != (group.epoch, &group.master.address) {
            outcomes.clear();
        }
        let (selected, skipped) = select(&group, plan);
        let outcome = |address: &Address| {
            outcomes
                .get(address)
                .cloned()
                .unwrap_or_else(|| Err(format!("{name} changed during the comparison").into()))
        };
        if let Some(reason) = selected.iter().filter_map(|at| outcome(at).err()).find(|it| !it.is_permanent)
            && !is_last
        {
            first_failure = first_failure.or_else(|| Some(Instant::now()));
            context.progress(&format!("{name}: retrying: {reason}"))?;
            std::thread::sleep(delay);
            delay = RETRY_DELAY_MAX.min(delay * 2);
            continue;
        }
        let result =
            |at: &Address| outcome(at).unwrap_or_else(|why| ReplicaResult::unverified(at, Some(why.into())));
        let replicas = selected.iter().map(result).collect();
        let (epoch, master) = (group.epoch, group.master.address);
        return Ok(GroupResult { name: group.name, epoch, master, replicas, replid, skipped });
    }
}

/// The replicas to compare, and the others.
fn select(group: &GroupStatus, plan: &Plan) -> (Vec<Address>, Vec<Address>) {
    let all = group.replicas.iter().map(|replica| replica.address.clone());
    all.partition(|address| plan.replicas.is_empty() || plan.replicas.contains(address))
}

/// Returns the master's replication ID with the outcomes.
///
/// Checksums need the one snapshot of each server, which an archive or a backup can hold for hours. Aborting that
/// export could keep it from ever finishing, so the last attempt reads the keys instead.
fn attempt(
    group: &GroupStatus,
    replicas: &[Address],
    plan: &Plan,
    is_last: bool,
    context: &mut dyn Context,
) -> Result<(String, Outcomes), RequestError> {
    if group.failover.is_some() {
        return Err(format!("a failover of {} is running", group.name).into());
    }
    let connect = |address: &Address| Connection::new(address, &plan.access);
    let mut master = connect(&group.master.address);
    let info = master.info()?;
    let replication = info.replication();
    let replid = replication.replid.as_str();
    master_offset(&mut master, replid)?;
    let mut progress = |activity: &str, keys: u64| {
        context.progress(&format!(
            "{}: {activity}: {} of {} keys",
            group.name,
            keys.min(info.keys()),
            info.keys()
        ))
    };
    let (mut outcomes, mut capable) = (Outcomes::new(), Vec::new());
    for address in replicas {
        let mut replica = connect(address);
        let other = replica_offset(&mut replica, replid).and_then(|_| replica.info());
        let pause = plan.pause_writes.then(|| reads::pause_length(group.down_after_ms));
        let read = || reads::compare(connect(&group.master.address), replica, replid, pause, &mut progress);
        let outcome = match other {
            Ok(other) if has_checksums(&info) && has_checksums(&other) => {
                match describe_export(&group.master.address, &info)
                    .or_else(|| describe_export(address, &other))
                {
                    Some(export) if is_last => with_cause(read(), &export),
                    Some(export) => Err(export.into()),
                    None => {
                        capable.push(address.clone());
                        continue;
                    }
                }
            }
            Ok(_) => read(),
            Err(reason) => Err(reason),
        };
        outcomes.insert(address.clone(), outcome);
    }
    // New connections, because a server may have closed the idle ones meanwhile.
    let (master, capable) = (connect(&group.master.address), capable.iter().map(connect).collect());
    outcomes.extend(checksums::compare(master, capable, replid, &mut progress));
    master_offset(&mut connect(&group.master.address), replid)?;
    Ok((replid.to_owned(), outcomes))
}

/// Says who reads the server's snapshot, if that is not a replica.
fn describe_export(address: &Address, info: &NodeInfo) -> Option<String> {
    let reader = match info.text("vedette_snapshot_export") {
        "" => return None,
        "archiver" => "the archiver",
        _ => "a backup client",
    };
    Some(format!("{address} is sending a snapshot to {reader}"))
}

/// Adds to the reason of an incomplete comparison why it used no checksums.
fn with_cause(
    outcome: Result<ReplicaResult, RequestError>,
    cause: &str,
) -> Result<ReplicaResult, RequestError> {
    let explain = |reason: &str| format!("{cause}, so the keys were read one by one: {reason}");
    match outcome {
        Ok(mut result) => {
            result.reason = result.reason.as_deref().map(explain);
            Ok(result)
        }
        Err(mut error) => {
            error.problem = explain(&error.problem);
            Err(error)
        }
    }
}

/// Reports an activity and the number of keys done.
type Progress<'a> = &'a mut dyn FnMut(&str, u64) -> Result<(), String>;

pub(crate) fn has_checksums(info: &NodeInfo) -> bool {
    info.text("vedette_capabilities").split(',').any(|name| name == CAPABILITY)
}

/// Fails unless the server is a master with this replication ID.
pub(crate) fn master_offset(master: &mut Connection, replid: &str) -> Result<Offset, RequestError> {
    let state = master.replication()?;
    if !state.is_master || state.replid != replid {
        return Err(format!("{} is no longer the master, or has restarted", master.address).into());
    }
    Ok(state.master_offset)
}

/// Fails unless the server is a connected replica with this replication ID.
pub(crate) fn replica_offset(replica: &mut Connection, replid: &str) -> Result<Offset, RequestError> {
    let state = replica.replication()?;
    if !state.is_replicating(replid) {
        return Err(
            format!("{} is not replicating from the master; see vedette status", replica.address).into()
        );
    }
    Ok(state.replica_offset)
}

/// Whether the replica has applied the stream up to `offset`, which the master reported at `since`.
fn has_reached(
    replica: &mut Connection,
    replid: &str,
    offset: Offset,
    since: Instant,
) -> Result<bool, RequestError> {
    let has_reached = replica_offset(replica, replid)? >= offset;
    if !has_reached && since.elapsed() > CATCH_UP_MAX {
        return Err(format!(
            "{} is more than {} s behind the master",
            replica.address,
            CATCH_UP_MAX.as_secs()
        )
        .into());
    }
    Ok(has_reached)
}
