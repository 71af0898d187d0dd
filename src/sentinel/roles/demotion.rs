//! Completes the demotion of a stock master: disconnects its clients, which would otherwise keep getting READONLY, and
//! rewrites its configuration file.

use super::client_drain::ClientDrain;
use super::persist_role::persist_role;
use crate::base::model::Address;
use crate::base::resp::Reply;
use crate::base::stdx::time::Instant;
use crate::sentinel::monitor::request::Request;
use crate::sentinel::rule::{GroupView, Output};
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub(super) struct Demotions {
    /// Demoted masters whose clients are still connected, with the time of demotion.
    demoted: BTreeMap<Address, Instant>,
    /// Old masters of planned switchovers, whose clients may still be reading replies.
    drains: BTreeMap<Address, ClientDrain>,
}

impl Demotions {
    pub(super) fn begin(&mut self, view: &GroupView, address: &Address) {
        self.demoted.insert(address.clone(), view.now);
    }

    /// After a planned switchover, a client may first read its outstanding replies.
    pub(super) fn begin_with_drain(&mut self, view: &GroupView, out: &mut Output, address: &Address) {
        self.begin(view, address);
        self.drains.extend(ClientDrain::begin(view, out, address).map(|drain| (address.clone(), drain)));
    }

    pub(super) fn on_client_list(&mut self, address: &Address, reply: &Reply) {
        if let Some(drain) = self.drains.get_mut(address) {
            drain.on_client_list(reply);
        }
    }

    /// Waits until the server reports the replica role, so that it has answered the clients blocked by the pause. The
    /// file rewrite can wait too, because a server that restarts as an unelected master is demoted again.
    pub(super) fn advance(&mut self, view: &GroupView, out: &mut Output, address: &Address) {
        let demoted_at = self.demoted.get(address).copied();
        let shows_role =
            |since| view.registry.get(address).and_then(|i| i.since(since)).is_some_and(|f| !f.is_master());
        if !demoted_at.map_or_else(|| self.drains.contains_key(address), shows_role) {
            return;
        }
        if self.drains.get_mut(address).is_none_or(|drain| drain.advance(view, out, address)) {
            if !out.send(view, address, Request::Disconnect { subscribers: false }) {
                return;
            }
            self.drains.remove(address);
        }
        if demoted_at.is_some()
            && self.drains.get(address).is_none_or(ClientDrain::has_list)
            && out.send(view, address, Request::Disconnect { subscribers: true })
            && persist_role(view, out, address)
        {
            self.demoted.remove(address);
        }
    }
}
