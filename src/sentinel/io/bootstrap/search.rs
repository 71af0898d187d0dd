//! A fleet bootstrapped with `bootstrap-expect` has no peer lists. When its sentinels restart at new
//! addresses, they find each other on the masters' hello channel, as they did during bootstrap.

use super::configured_host;
use super::hello::{self, HelloEvent, Master};
use crate::base::config::sentinel::SentinelConfig;
use crate::base::model::Address;
use crate::sentinel::Sentinel;
use crate::sentinel::fleet::bootstrap::BootstrapPeer;
use crate::sentinel::io::security::secrets::Secrets;
use crate::sentinel::io::security::transport::TlsContext;
use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

/// Delay before subscribing to the hello channel. If only this sentinel moved, it reaches its peers within
/// this time and never subscribes. That avoids a false `+other-sentinels` event.
const SEARCH_DELAY: Duration = Duration::from_secs(2);
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);
/// One reachable server is enough, and each costs two connections.
const SERVERS_MAX: usize = 16;
const QUEUE: usize = 64;

/// Searches until it is dropped.
pub(in crate::sentinel::io) struct PeerSearch {
    own: Address,
    hello_events: mpsc::Receiver<HelloEvent>,
    _tasks: JoinSet<()>,
}

impl PeerSearch {
    pub(in crate::sentinel::io) fn start_if_moved(
        core: &Sentinel,
        tls: &TlsContext,
        secrets: &Secrets,
    ) -> Option<Self> {
        let (config, ledger) = (core.config(), core.ledger());
        let own = core.announced().filter(|_| config.bootstrap_expect.is_some())?;
        if *ledger.membership.address(core.id())? == own {
            return None;
        }
        // The servers may have moved too, and then only the configuration file has their addresses.
        let configured = config.masters.iter().map(|master| (&master.name, &master.address));
        let committed = ledger.groups.values().map(|group| (&group.name, &group.master));
        let servers: BTreeSet<_> = configured.chain(committed).collect();
        let (_, own_peer) = watch::channel(Some(BootstrapPeer {
            run_id: core.identity().run_id.clone(),
            address: own.clone(),
        }));
        let (sender, received) = mpsc::channel(QUEUE);
        let mut tasks = JoinSet::new();
        for (group, address) in servers.into_iter().take(SERVERS_MAX) {
            let (auth, route) = (secrets.masters.get(group).cloned(), tls.route(group));
            let master = Master { group: group.clone(), address: address.clone(), auth, route };
            let (own_peer, sender) = (own_peer.clone(), sender.clone());
            tasks.spawn(async move {
                tokio::time::sleep(SEARCH_DELAY).await;
                hello::run_hello_channel(master, own_peer, sender).await;
            });
        }
        Some(PeerSearch { own, hello_events: received, _tasks: tasks })
    }

    /// Addresses of other sentinels that were published since the last call.
    pub(in crate::sentinel::io) fn hints(&mut self) -> impl Iterator<Item = Address> {
        let mut hints = BTreeSet::new();
        while let Ok(received) = self.hello_events.try_recv() {
            if let HelloEvent::PeerAddress(address) = received {
                hints.insert(address);
            }
        }
        hints.remove(&self.own);
        hints.into_iter()
    }
}

/// The host at which peers reach this sentinel. In order of preference: the configured host, `previous`
/// unless it is an IP address that this machine no longer has, and the local address on the route to the
/// first configured master.
pub(super) async fn current_host(config: &SentinelConfig, previous: Option<String>) -> Option<String> {
    let is_gone =
        |ip: IpAddr| UdpSocket::bind((ip, 0)).is_err_and(|error| error.kind() == ErrorKind::AddrNotAvailable);
    if let Some(host) = configured_host(config).or(previous.filter(|host| !host.parse().is_ok_and(is_gone))) {
        return Some(host);
    }
    let master = &config.masters.first()?.address;
    let lookup = tokio::net::lookup_host((master.host.as_str(), master.port));
    let target = tokio::time::timeout(LOOKUP_TIMEOUT, lookup).await.ok()?.ok()?.next()?;
    let any: IpAddr =
        if target.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    // Connecting a UDP socket selects the route and sends nothing.
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect(target).ok()?;
    Some(config.bind.reached_by(socket.local_addr().ok()?.ip().to_canonical()))
}
