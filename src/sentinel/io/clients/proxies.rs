//! Finds the proxies among a sentinel's clients.

use super::Clients;
use crate::base::model::proxy_status::ProxyStatus;
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::io::sentinel_clients::Served;
use std::collections::{BTreeMap, BTreeSet};

/// A proxy polls twice per second.
const LATE_AFTER: Duration = Duration::from_secs(1);
/// The machine of a hung proxy still answers keepalive probes. A machine that was removed does not.
const PEER_TIMEOUT: Duration = Duration::from_secs(6);
const HUNG_AFTER: Duration = Duration::from_secs(9);
const LISTED_MAX: usize = 1024;

impl Clients {
    /// Those with a problem come first.
    pub(in crate::sentinel::io) fn proxies(&self, now: Instant, sockets: &Served) -> Vec<ProxyStatus> {
        let mut by_id = BTreeMap::new();
        for session in self.hub.others() {
            let Some(mut proxy) = ProxyStatus::from_client_name(&session.name) else { continue };
            let silence = now.since(session.last_interaction);
            if (LATE_AFTER..PEER_TIMEOUT).contains(&silence) {
                sockets.set_peer_timeout(session.id, PEER_TIMEOUT);
            }
            proxy.hangs |= silence > HUNG_AFTER;
            // After a partition or a reboot, the proxy's old connection can still be open here.
            let id = proxy.id();
            if by_id.get(&id).is_none_or(|(at, _)| *at < session.last_interaction) {
                by_id.insert(id, (session.last_interaction, proxy));
            }
        }
        let mut proxies = Vec::from_iter(by_id.into_values().map(|(_, proxy)| proxy));
        proxies.sort_by_key(ProxyStatus::is_ok);
        proxies.truncate(LISTED_MAX);
        proxies
    }

    /// The groups and clusters whose transparent proxy is among the clients.
    pub(in crate::sentinel::io) fn proxied_groups(&self) -> BTreeSet<String> {
        let named = self.hub.others().filter_map(|session| ProxyStatus::from_client_name(&session.name));
        named.filter(|proxy| proxy.mode == "transparent").map(|proxy| proxy.name).collect()
    }
}
