//! A server that awaits a role after startup asks other servers of its group to list it in INFO. Sentinels
//! that do not know its address, because it changed or because they lost their disks, find it there.
//!
//! It asks all known peers at the same time. After a restart at new addresses, a peer that lists it may be
//! one that no sentinel watches, and the waiting server cannot tell.
//!
//! No data is replicated from these peers: the sentinels decide which server is more up to date. The
//! announcement ends with the first role assignment.

use super::{Replicator, Role};
use crate::base::model::Address;
use crate::server::context::Context;
use crate::server::{Action, Level};
use std::collections::BTreeMap;

#[derive(Debug)]
pub(crate) struct Presence {
    /// The servers that are asked to list this one.
    peers: Vec<Address>,
    /// The last failure that was logged for each peer.
    logged: BTreeMap<Address, String>,
}

impl Presence {
    pub(crate) fn at(&self) -> Option<&Address> {
        self.peers.first()
    }
}

impl Replicator {
    /// Whether the link of this generation only announces this server.
    pub(super) fn is_presence_link(&self, generation: u64) -> bool {
        self.presence.is_some() && self.generation == generation
    }

    /// Starts announcing this server to its peers, if it awaits a role after startup.
    pub(crate) fn announce_presence(&mut self, cx: &mut Context) {
        let supervision = &self.supervision;
        let mut peers = [supervision.peers.as_slice(), &supervision.known].concat();
        peers.retain(|peer| !peer.is_placeholder());
        peers.extend(cx.config.replicaof.clone().filter(|master| !peers.contains(master)));
        if peers.is_empty() || !matches!(self.role, Role::Awaiting) {
            return;
        }
        self.presence = Some(Presence { peers, logged: BTreeMap::new() });
        self.generation += 1;
        let generation = self.generation;
        cx.actions.push(Action::Follow { generation });
    }

    /// The peers to announce this server to. Empty unless `generation` is that of the current presence link.
    pub(crate) fn presence_peers(&self, generation: u64) -> Vec<Address> {
        let presence = self.presence.as_ref().filter(|_| self.generation == generation);
        presence.map_or_else(Vec::new, |presence| presence.peers.clone())
    }

    /// Each peer is retried every second, so only a changed reason is logged.
    pub(crate) fn presence_failed(&mut self, cx: &mut Context, generation: u64, peer: &Address, why: &str) {
        let is_current = self.generation == generation;
        let Some(presence) = self.presence.as_mut().filter(|_| is_current) else { return };
        if presence.logged.insert(peer.clone(), why.to_owned()).as_deref() != Some(why) {
            cx.log(Level::Info, format!("waiting for a role; {peer} does not list this server: {why}"));
        }
    }
}
