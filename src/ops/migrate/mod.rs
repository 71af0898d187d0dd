//! `vedette migrate`: moves a monitored group from stock servers onto bundled ones.
//!
//! The new servers join the group as replicas, and the sentinels make an ordinary planned switchover. The
//! command stores nothing: the group's members show how far a migration is, so it can be run again at any step.

mod attach;
mod check;
mod group;
mod on_disk;
mod options;
mod report;
mod retire;
mod users;

use crate::base::model::Address;
use crate::base::model::status::GroupStatus;
use crate::client::Failure;
use crate::client::data::connection::{Connection, RequestError};
use crate::client::fleet::{FleetClient, refuse_observers};
use crate::client::operator::Operator;
use crate::ops::verify::reads;
use crate::ops::verify::result::ReplicaResult;
use group::{Group, Kind};
use options::Action;
pub(crate) use options::MigrateOptions;
use report::{Comparison, Report};
use std::time::Duration;

const POLL: Duration = Duration::from_millis(100);
const QUESTION: &str = "The new servers have the data and keep replicating. The old servers stay as replicas after \
                        the switchover.\nType yes to switch over, or no to stop here:";

pub(crate) fn run(options: &MigrateOptions) -> Result<(), Failure> {
    let access = options.access.load(&options.sentinel)?;
    let mut operator = Operator::new(options.yes)?;
    let mut session = FleetClient::open(&options.sentinel, None, operator.interrupt())?;
    let status = session.status()?;
    let (action, name) = options.action(|name| status.groups.iter().any(|group| group.name == name))?;
    if !options.dry_run {
        refuse_observers(&status)?;
    }
    let mut group = Group::find(&status, name, session, access, options)?;
    let mut report = Report::default();
    match action {
        Action::Confirm => report.stopped = retire::stop_all(&mut group, Kind::Stock, &mut operator)?,
        Action::Cancel => report.stopped = retire::stop_all(&mut group, Kind::Bundled, &mut operator)?,
        Action::Rollback => roll_back(&mut group, &operator, &mut report)?,
        Action::Migrate => migrate(options, &mut group, &mut operator, &mut report)?,
        Action::Show => {}
    }
    report.print(&group.status()?, options)
}

fn migrate(
    options: &MigrateOptions,
    group: &mut Group,
    operator: &mut Operator,
    report: &mut Report,
) -> Result<(), Failure> {
    let status = group.status()?;
    if status.master.bundled {
        if let Some(warning) = check::describe_non_members(group, &status) {
            report.warn(warning, operator);
        }
        // A failover may have promoted a new server before the command got that far.
        return if options.dry_run { Ok(()) } else { on_disk::ensure(group, operator) };
    }
    let status = attach::await_returning(group, &options.servers)?;
    let mut servers: Vec<Connection> = options.servers.iter().map(|address| group.connect(address)).collect();
    let findings = check::run(group, &status, &mut servers, operator)
        .map_err(|reason| Failure::new(format!("{reason}; nothing was changed")))?;
    let refusal = format!("{} cannot be migrated, and nothing was changed", status.name);
    report.accept(findings, &refusal, operator)?;
    operator.note("the compatibility checks passed");
    if options.dry_run {
        return Ok(());
    }
    copy_and_switch(options, group, &mut servers, operator, report).map_err(|failure| Failure {
        message: format!(
            "{}\nRun the command again to continue. To give up: {}",
            failure.message,
            options.command(&["cancel", &status.name])
        ),
        ..failure
    })
}

fn copy_and_switch(
    options: &MigrateOptions,
    group: &mut Group,
    servers: &mut [Connection],
    operator: &mut Operator,
    report: &mut Report,
) -> Result<(), Failure> {
    let link_timeout = Duration::from_secs(options.link_timeout);
    // A stock master gets a new replication ID when the sentinels write its start role, which ends a comparison.
    for may_repeat in [true, false] {
        let (status, _) = attach::until_in_sync(group, servers, link_timeout, operator)?;
        let Some(first) = servers.first().filter(|_| !options.skip_comparison) else { break };
        let (old, new) = (group.connect(&status.master.address), group.connect(&first.address));
        let result = match read_differences(old, new, status.down_after_ms, operator) {
            Err(error) if may_repeat && !error.is_permanent && operator.check_interrupt().is_ok() => {
                operator.note(&format!("comparing again: {}", error.problem));
                continue;
            }
            result => result.map_err(|error| Failure::new(String::from(error)))?,
        };
        let comparison = accept_comparison(result, operator, report).map_err(Failure::new)?;
        operator.note(&comparison.to_string());
        report.comparison = Some(comparison);
        break;
    }
    if options.no_switch {
        return Ok(());
    }
    while !operator.confirm_cutover(QUESTION).map_err(Failure::new)? {
        operator.check_interrupt().map_err(Failure::new)?;
        std::thread::sleep(POLL);
    }
    on_disk::ensure(group, operator)?;
    // The comparison and the question may have taken hours.
    let (status, members) = attach::until_in_sync(group, servers, link_timeout, operator)?;
    let refusal = format!("{} was not switched over", status.name);
    report.accept(check::before_switch(group, &status, Kind::Bundled), &refusal, operator)?;
    members.first().map_or(Ok(()), |successor| group.switch_to(successor, operator))
}

fn read_differences(
    mut master: Connection,
    replica: Connection,
    down_after_ms: u64,
    operator: &mut Operator,
) -> Result<ReplicaResult, RequestError> {
    let info = master.info()?;
    let (replid, pause) = (info.replication().replid, Some(reads::pause_length(down_after_ms)));
    let mut progress = |activity: &str, keys: u64| {
        operator.status(&format!("comparing: {activity}: {keys} of {} keys", info.keys()));
        operator.check_interrupt()
    };
    reads::compare(master, replica, &replid, pause, &mut progress)
}

/// Fails if the data differs.
fn accept_comparison(
    result: ReplicaResult,
    operator: &mut Operator,
    report: &mut Report,
) -> Result<Comparison, String> {
    let keys = result.differences.iter().map(|it| format!("the key '{}' in database {}", it.key, it.db));
    let mut items = keys.chain(result.functions_differ.then(|| "the function libraries".to_owned()));
    let Some(first) = items.next() else {
        if let Some(reason) = result.reason {
            report.warn(reason, operator);
        }
        return Ok(Comparison { keys: result.keys, unsettled: result.unsettled });
    };
    let others = match items.count() {
        0 => String::new(),
        count => format!(", and in at least {count} other items"),
    };
    Err(format!("the new server differs from the master in {first}{others}"))
}

fn roll_back(group: &mut Group, operator: &Operator, report: &mut Report) -> Result<(), Failure> {
    let status = group.status()?;
    if status.master.bundled {
        switch_back(group, &status, operator, report)?;
    }
    match retire::stop_beside_stock_master(group, operator) {
        Ok(stopped) => report.stopped = stopped,
        // The rollback itself has succeeded, and needs no login to the servers.
        Err(failure) => report.warn(
            format!("the new server on the master's host still counts for WAIT: {}", failure.message),
            operator,
        ),
    }
    Ok(())
}

fn switch_back(
    group: &mut Group,
    status: &GroupStatus,
    operator: &Operator,
    report: &mut Report,
) -> Result<(), Failure> {
    let successor = best_stock_replica(status).ok_or_else(|| {
        Failure::new(format!(
            "no stock replica of {} is in sync and may be promoted; see {}",
            status.name,
            group.options.sentinel.command(&["explain", &status.name])
        ))
    })?;
    let refusal = format!("{} was not switched back", status.name);
    report.accept(check::before_switch(group, status, Kind::Stock), &refusal, operator)?;
    group.switch_to(successor, operator)
}

fn best_stock_replica(status: &GroupStatus) -> Option<&Address> {
    let candidates = status.replicas.iter().filter(|replica| {
        !replica.bundled && replica.in_sync_set && replica.paused.is_none() && replica.priority != Some(0)
    });
    candidates.min_by_key(|replica| (replica.priority, replica.lag_bytes)).map(|replica| &replica.address)
}
