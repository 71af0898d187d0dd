//! Readiness probes that stop the rollout of wrong credentials. A sentinel would vote with a wrong password, and an
//! archiver would stand by with one.

use super::files::{self, POD_DIRECTORY, SENTINEL_FILE};
use super::{Logins, RunCommand, run_in_process};
use crate::archive::io::store::{Location, Store};
use crate::base::model::Address;
use crate::base::model::problems::ProblemKind;
use crate::base::model::status::{GroupStatus, InstanceStatus, Status};
use crate::client::Failure;
use crate::client::data::connection::Connection;
use crate::client::sentinel::client::Client;
use std::path::Path;

pub(super) fn sentinel(logins: &Logins, run_command: RunCommand) -> Result<(), Failure> {
    run_in_process(run_command, ["health", "sentinel", "--ready", SENTINEL_FILE])?;
    once_per_pod(|| {
        let own: Address = std::env::var("POD_ADDRESS")
            .unwrap_or_default()
            .parse()
            .map_err(|error| Failure::usage(format!("POD_ADDRESS: {error}")))?;
        let status = log_in_to_sentinels(logins, Some(&own))?;
        // A master that is down says nothing about the credentials, and must not block the rollout.
        let has_answer = |group: &&GroupStatus| is_refused(group) || !group.master.sdown;
        any_succeeds(status.groups.iter().filter(has_answer).map(|group| match &group.master.stats {
            Some(_) if !is_refused(group) => Ok(()),
            _ => {
                Err(Failure::new(format!("no login to the master of {} yet. {}", group.name, group.summary)))
            }
        }))
    })
}

fn is_refused(group: &GroupStatus) -> bool {
    matches!(group.problem_kind(), Some(ProblemKind::MasterRefusesUs | ProblemKind::MasterTls))
}

pub(super) fn proxy(address: &str, logins: &Logins, run_command: RunCommand) -> Result<(), Failure> {
    run_in_process(run_command, ["health", "proxy", "--ready", address])?;
    once_per_pod(|| log_in_to_sentinels(logins, None).map(drop))
}

pub(super) fn archiver(url: &Location, logins: &Logins) -> Result<(), Failure> {
    once_per_pod(|| {
        let listing = Store::open(url).and_then(|store| store.directories(""));
        listing.map_err(|error| Failure::new(error.to_string()))?;
        let status = log_in_to_sentinels(logins, None)?;
        let access = logins.servers.load(&logins.sentinels)?;
        let log_in = |server: &InstanceStatus| {
            let info = Connection::new(&server.address, &access).info();
            info.map(drop).map_err(|error| Failure::new(error.problem))
        };
        // A new replica with the same wrong password would accept the login.
        any_succeeds(status.groups.iter().map(|group| log_in(&group.master)))
    })
}

/// Logs in to two sentinels, because the first new one has the same credentials. Returns the status of `first`.
fn log_in_to_sentinels(logins: &Logins, first: Option<&Address>) -> Result<Status, Failure> {
    let target = logins.sentinels.resolve()?;
    let client =
        first.map_or_else(|| Client::connect_any(&target), |first| Client::connect_to(&target, first));
    let status = client?.status()?;
    let peers = status.peers.iter().filter(|peer| peer.id != status.node && peer.connected);
    any_succeeds(peers.map(|peer| Client::connect_to(&target, &peer.address).map(drop)))?;
    Ok(status)
}

/// The check depends on other pods, whose later failure must not make this one unready.
fn once_per_pod(check: impl FnOnce() -> Result<(), Failure>) -> Result<(), Failure> {
    let marker = Path::new(POD_DIRECTORY).join("credentials-checked");
    if !marker.exists() {
        check().map_err(|failure| Failure::new(format!("not ready: {}", failure.message)))?;
        files::replace(&marker, b"")?;
    }
    Ok(())
}

/// Also succeeds if there is nothing to try.
fn any_succeeds(attempts: impl Iterator<Item = Result<(), Failure>>) -> Result<(), Failure> {
    let mut last = Ok(());
    for result in attempts {
        last = result;
        if last.is_ok() {
            break;
        }
    }
    last
}
