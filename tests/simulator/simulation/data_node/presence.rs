//! `REPLCONF vedette-awaits`: a bundled server that waits for a role after its start asks every server it knows
//! to list it in INFO. That is how sentinels find it at a new address.
//!
//! The real connection stays open; the model repeats the announcement and lets the listing expire instead.

use super::{DataNode, GroupName, Output, ReplMessage, Role};
use std::collections::BTreeMap;
use vedette::base::model::Address;

const REPEAT_US: u64 = 250_000;
const LISTED_US: u64 = 3 * REPEAT_US;

#[derive(Default)]
pub(super) struct Presence {
    /// `replicaof` from the configuration.
    pub(super) configured: Option<Address>,
    /// Former peers, newest first. Kept in the state file.
    earlier: Vec<Address>,
    next_us: u64,
    /// Servers that announced themselves here, and when they last did.
    announced: BTreeMap<Address, u64>,
}

impl Presence {
    pub(super) fn restart(&mut self) {
        let (configured, earlier) = (self.configured.take(), std::mem::take(&mut self.earlier));
        *self = Presence { configured, earlier, ..Presence::default() };
    }

    pub(super) fn listed(&self, now_us: u64) -> impl Iterator<Item = &Address> {
        self.announced
            .iter()
            .filter(move |(_, at_us)| now_us < **at_us + LISTED_US)
            .map(|(address, _)| address)
    }
}

impl DataNode {
    pub(super) fn replace_peers(&mut self, peers: Vec<Address>) {
        let earlier = &mut self.presence.earlier;
        for old in std::mem::replace(&mut self.peers, peers) {
            if !earlier.contains(&old) {
                earlier.insert(0, old);
            }
        }
        earlier.retain(|old| !self.peers.contains(old));
    }

    pub(super) fn announce(&mut self, now_us: u64, out: &mut Vec<Output>) {
        let presence = &mut self.presence;
        if !self.detailed
            || self.role != Role::Awaiting
            || self.assigned_since_start
            || now_us < presence.next_us
        {
            return;
        }
        presence.next_us = now_us + REPEAT_US;
        for to in self.peers.iter().chain(&presence.earlier).chain(&presence.configured) {
            out.push(Output::Repl { to: to.clone(), message: ReplMessage::Awaits(self.group.clone()) });
        }
    }

    pub(super) fn on_awaits(&mut self, now_us: u64, from: &Address, group: &GroupName) {
        if self.bundled && *from != self.address && !self.group.conflicts_with(group) {
            self.presence.announced.insert(from.clone(), now_us);
        }
    }

    /// Whether INFO shows this address as a server that waits for a role.
    pub fn lists_awaiting(&self, now_us: u64, address: &Address) -> bool {
        self.alive && self.presence.listed(now_us).any(|listed| listed == address)
    }
}
