//! Decides whether pods with the next TLS step could talk to the running ones.

use super::Logins;
use super::layout::Layout;
use crate::base::model::Address;
use crate::base::model::info::Info;
use crate::base::model::rotation::{self, RotationInfo};
use crate::base::model::status::Status;
use crate::base::resp::Reply;
use crate::client::Failure;
use crate::client::data::connection::Connection;
use crate::client::sentinel::client::Client;

/// A client that connects for each request may have no connection at the moment of the check.
const PLAINTEXT_QUIET_SECONDS: u64 = 5;

/// The steps of `vedette rotate tls`. Only neighbours work together.
#[derive(Clone, Copy, PartialEq, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum TlsStep {
    Off,
    Add,
    Use,
    Finish,
}

impl TlsStep {
    pub(super) fn check_follows(self, earlier: TlsStep) -> Result<(), Failure> {
        if (self as u8).abs_diff(earlier as u8) > 1 {
            return Err(Failure::usage(
                "this change skips a TLS step; go through tls.enabled=false and tls.step=add, use and finish \
                 one at a time, in either direction",
            ));
        }
        Ok(())
    }
}

/// Connects as the new pods would, which proves that their transport is accepted. Daemons that are down are
/// skipped, so that a failed step can be rolled back.
pub(super) fn check_daemons(layout: &Layout, status: &Status, logins: &Logins) -> Result<(), Failure> {
    let target = logins.sentinels.resolve()?;
    let access = logins.servers.load(&logins.sentinels)?;
    let request = ["INFO", rotation::SECTION];
    for peer in status.peers.iter().filter(|peer| peer.connected) {
        let reply = Client::connect_to(&target, &peer.address)?.call(&request)?;
        check_daemon(layout.tls_step, &peer.address, &reply)?;
    }
    let servers = status.groups.iter().flat_map(|group| group.servers());
    for server in servers.filter(|server| server.reachable && layout.is_pod(&server.address.host)) {
        let reply = Connection::new(&server.address, &access).call(&request);
        check_daemon(layout.tls_step, &server.address, &reply.map_err(|error| Failure::new(error.problem))?)?;
    }
    Ok(())
}

fn check_daemon(step: TlsStep, address: &Address, reply: &Reply) -> Result<(), Failure> {
    let info = RotationInfo::from_info(&Info::parse(reply.as_str().unwrap_or_default()))
        .ok_or_else(|| Failure::new(format!("{address} does not report its TLS settings")))?;
    let recent = info.last_plaintext_connection.filter(|last| last.seconds_ago < PLAINTEXT_QUIET_SECONDS);
    let plaintext_client = info.plaintext_addresses.first().cloned().or(recent.map(|last| last.address));
    match (step, info.connects_with_tls, plaintext_client) {
        (TlsStep::Off, true, _) | (TlsStep::Finish, false, _) => Err(Failure::new(format!(
            "the previous TLS step has not reached {address}; wait for its rollout"
        ))),
        (TlsStep::Finish, _, Some(client)) => {
            Err(Failure::new(format!("{address} has a plaintext client at {client}; switch it to TLS")))
        }
        _ => Ok(()),
    }
}
