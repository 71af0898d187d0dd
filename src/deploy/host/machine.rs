//! One machine, with all the names under which the fleet knows it.

use super::fleet::State;
use crate::base::model::Address;
use crate::base::model::status::{GroupStatus, InstanceStatus};
use crate::base::model::tolerance::{enumerate, host_of};
use crate::client::Failure;
use crate::client::fleet::list;
use crate::client::sentinel::forecast::{ip_addresses, names_in_fleet};
use crate::client::sentinel::peers::Peer;
use crate::deploy::init::host::Host;
use std::collections::BTreeSet;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Machine {
    names: BTreeSet<String>,
}

impl Machine {
    pub(super) fn new<'a>(names: impl IntoIterator<Item = &'a str>) -> Self {
        Machine { names: names.into_iter().map(|name| host_of(&Address::new(name, 0)).to_owned()).collect() }
    }

    /// The host that the operator named, or else the one on which this command runs.
    pub(super) fn find(state: &State, host: Option<&Host>) -> Result<Self, Failure> {
        let Some(host) = host else {
            return Self::this(state).ok_or_else(|| {
                Failure::usage(format!(
                    "no network interface of this machine has the address of a host of the fleet; name one of: {}",
                    list(state.hosts().into_iter())
                ))
            });
        };
        let machine = Self::new(names_in_fleet(&state.status, host.as_str()));
        if machine.sentinels(state).next().is_none() && machine.servers(state).next().is_none() {
            state.require_host(host)?;
        }
        Ok(machine)
    }

    /// `None` outside the fleet, and behind NAT.
    pub(super) fn this(state: &State) -> Option<Self> {
        let machine =
            Self::new(state.hosts().into_iter().filter(|host| ip_addresses(host).into_iter().any(is_local)));
        (!machine.names.is_empty()).then_some(machine)
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.names.iter().map(String::as_str)
    }

    pub(super) fn has(&self, address: &Address) -> bool {
        self.names.contains(host_of(address))
    }

    pub(super) fn sentinels<'a>(&self, state: &'a State) -> impl Iterator<Item = &'a Peer> {
        state.sentinels.iter().filter(|peer| self.has(&peer.address))
    }

    pub(super) fn servers<'a>(
        &self,
        state: &'a State,
    ) -> impl Iterator<Item = (&'a GroupStatus, &'a InstanceStatus)> {
        let all = state.groups().flat_map(|group| group.servers().map(move |server| (group, server)));
        all.filter(|(_, server)| self.has(&server.address))
    }
}

impl fmt::Display for Machine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&enumerate(&self.names, "or"))
    }
}

/// Asks for the route, which sends nothing. Binding the address would succeed for any with `ip_nonlocal_bind`.
fn is_local(ip: IpAddr) -> bool {
    const ANY_PORT: u16 = 9;
    let any = if ip.is_ipv4() { IpAddr::from(Ipv4Addr::UNSPECIFIED) } else { Ipv6Addr::UNSPECIFIED.into() };
    let source =
        UdpSocket::bind((any, 0)).and_then(|socket| socket.connect((ip, ANY_PORT)).and(socket.local_addr()));
    ip.is_loopback() || source.is_ok_and(|source| source.ip() == ip)
}
