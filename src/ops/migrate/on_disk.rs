//! Gives the new servers the persistence of the old ones, and waits until they have saved the data.

use super::POLL;
use super::group::{Group, Kind};
use crate::base::model::status::GroupStatus;
use crate::client::Failure;
use crate::client::data::connection::Connection;
use crate::client::operator::Operator;
use crate::ops::persistence::{self, Settings};
use std::time::{Duration, Instant};

/// Longer than the time after which a sentinel reports a server as failed.
const APPLY_TIMEOUT: Duration = Duration::from_secs(20);

/// Connections to the group's reachable servers of one kind.
pub(super) fn servers_of(group: &Group, status: &GroupStatus, kind: Kind) -> Vec<Connection> {
    let servers = status.servers().filter(|server| server.reachable && Kind::of(server) == kind);
    servers.map(|server| group.connect(&server.address)).collect()
}

/// An old server that has just been shut down may still count as reachable.
pub(super) fn read_old(group: &Group, status: &GroupStatus) -> Result<Vec<Settings>, String> {
    let read = |mut server: Connection| match Settings::read(&mut server) {
        Err(_) if !server.is_listening() => None,
        result => Some(result),
    };
    servers_of(group, status, Kind::Stock).into_iter().filter_map(read).collect()
}

pub(super) fn read_new(servers: &mut [Connection]) -> Result<Vec<Settings>, String> {
    servers.iter_mut().map(Settings::read).collect()
}

pub(super) fn ensure(group: &mut Group, operator: &mut Operator) -> Result<(), Failure> {
    let status = group.status()?;
    let mut servers = servers_of(group, &status, Kind::Bundled);
    carry_over(group, &status, &mut servers, operator).map_err(Failure::new)?;
    servers.iter_mut().try_for_each(|server| wait_until_saved(server, operator)).map_err(Failure::new)
}

/// Unsets the persistence that only the bundled servers have. It would reach the stock servers once those are gone.
pub(super) fn withdraw(group: &mut Group, status: &GroupStatus, operator: &Operator) -> Result<(), Failure> {
    let mut shared = group.shared_settings();
    shared.retain(|name, _| ["appendonly", "appendfsync", "save"].contains(&name.as_str()));
    let mut old = servers_of(group, status, Kind::Stock);
    for (name, value) in shared {
        let lacks_it =
            |server: &mut Connection| server.directive(&name).ok().flatten().as_ref() != Some(&value);
        if old.iter_mut().any(lacks_it) {
            group.unshare(&name)?;
            operator.note(&format!(
                "{name} is no longer a setting of {}, so the old servers keep theirs",
                status.name
            ));
        }
    }
    Ok(())
}

fn carry_over(
    group: &mut Group,
    status: &GroupStatus,
    servers: &mut [Connection],
    operator: &Operator,
) -> Result<(), String> {
    let old = read_old(group, status)?;
    let settings = persistence::to_carry_over(&old, &read_new(servers)?);
    if settings.is_empty() {
        return Ok(());
    }
    let lines = persistence::describe(&settings);
    let not_set = |why: String| {
        format!(
            "the new servers lack the old ones' persistence, and it could not be set ({why}); add these lines to \
             their configuration, and restart them one at a time: {lines}"
        )
    };
    group.share(&settings).map_err(|failure| not_set(failure.message))?;
    let began = Instant::now();
    while !persistence::to_carry_over(&old, &read_new(servers)?).is_empty() {
        operator.check_interrupt()?;
        if began.elapsed() > APPLY_TIMEOUT {
            return Err(not_set(format!("see {}", group.status_command())));
        }
        std::thread::sleep(POLL);
    }
    operator.note(&format!("{} now has these settings, to keep its persistence: {lines}", status.name));
    Ok(())
}

fn wait_until_saved(server: &mut Connection, operator: &mut Operator) -> Result<(), String> {
    let address = server.address.clone();
    while !persistence::has_saved(&server.info()?).map_err(|problem| format!("{address} {problem}"))? {
        operator.status(&format!("waiting for {address} to save the data"));
        operator.check_interrupt()?;
        std::thread::sleep(POLL);
    }
    Ok(())
}
