//! Asks what the loss of hosts or zones would do.

use super::client::{Client, parse_json};
use super::options::Target;
use crate::base::model::status::{GroupStatus, Status};
use crate::base::model::tolerance::{Forecast, host_of};
use crate::base::resp::Reply;
use crate::base::resp::redis_error::{self, RedisError};
use crate::client::Failure;
use std::collections::BTreeSet;
use std::net::{IpAddr, ToSocketAddrs};

/// A connection to the leader, unless `status` is its own. The leader is the first to notice a silent sentinel.
pub(crate) fn other_leader(target: &Target, status: &Status) -> Option<Client> {
    let leader =
        status.peers.iter().find(|peer| Some(peer.id) == status.raft_leader && peer.id != status.node)?;
    Client::connect_to(target, &leader.address).ok()
}

pub(crate) fn ask<'a>(client: &mut Client, lost: impl Iterator<Item = &'a str>) -> Result<Forecast, Failure> {
    let args = Vec::from_iter(["SENTINEL", "FORECAST"].into_iter().chain(lost));
    match client.call_raw(&args)? {
        Reply::Error(error)
            if error.starts_with("ERR ") && RedisError::of(&error) != RedisError::UnknownSubcommand =>
        {
            Err(Failure::usage(redis_error::without_code(&error)))
        }
        Reply::Error(error) => Err(client.error_reply(&error, &args)),
        reply => parse_json(client.address(), &reply, "a forecast"),
    }
}

pub(crate) fn ip_addresses(host: &str) -> BTreeSet<IpAddr> {
    (host, 0).to_socket_addrs().into_iter().flatten().map(|at| at.ip()).collect()
}

/// The fleet may know a machine's sentinel by a host name, and its servers by an IP address.
pub(crate) fn names_in_fleet<'a>(status: &'a Status, name: &'a str) -> BTreeSet<&'a str> {
    let sentinels = status.tolerance.iter().flat_map(|it| &it.sentinels).map(|it| (&it.address, &it.zone));
    let servers = status.groups.iter().flat_map(GroupStatus::servers).map(|it| (&it.address, &it.zone));
    let (mut hosts, zones): (BTreeSet<&str>, BTreeSet<Option<&str>>) =
        sentinels.chain(servers).map(|(at, zone)| (host_of(at), zone.as_deref())).unzip();
    if zones.contains(&Some(name)) || hosts.len() < 2 {
        return BTreeSet::from([name]);
    }
    let addresses = ip_addresses(name);
    hosts.retain(|host| {
        *host == name || (!addresses.is_empty() && !ip_addresses(host).is_disjoint(&addresses))
    });
    if hosts.is_empty() { BTreeSet::from([name]) } else { hosts }
}
