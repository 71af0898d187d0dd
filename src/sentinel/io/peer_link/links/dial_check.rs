//! Tries a handshake on a short second connection, because an established link shows nothing about a changed secret,
//! certificate or firewall.

use super::PeerLinks;
use crate::base::model::NodeId;
use crate::sentinel::io::peer_link::one_shot;
use std::sync::Arc;

/// A fault must outlast a stall of either sentinel.
const ATTEMPTS: usize = 3;

impl PeerLinks {
    /// One check for each peer that has a link. It yields why a new connection fails, if every attempt does.
    pub(crate) fn dial_checks(&self) -> Vec<impl Future<Output = Option<(NodeId, String)>> + use<>> {
        let linked = Vec::from_iter(self.shared.live.lock().iter().map(|(id, link)| (*id, link.number)));
        let check = |(id, number): (NodeId, u64)| {
            let shared = Arc::clone(&self.shared);
            async move {
                let addresses = shared.peers.lock().get(&id)?.clone();
                let mut fault = None;
                for address in addresses.iter().cycle().take(ATTEMPTS) {
                    let (mut identity, secret) =
                        (shared.identity.lock().clone(), shared.secret.lock().clone());
                    identity.id = one_shot::id_of_asker(identity.id);
                    // A sentinel answers a request that it does not know with its bootstrap statement.
                    let error =
                        one_shot::ask(address, &shared.transport, &identity, &secret, &[0]).await.err()?;
                    fault.get_or_insert(error.to_string());
                }
                // Otherwise the peer has stopped or restarted meanwhile.
                let is_same_link = shared.live.lock().get(&id).is_some_and(|link| link.number == number);
                Some((id, fault.filter(|_| is_same_link)?))
            }
        };
        linked.into_iter().map(check).collect()
    }
}
