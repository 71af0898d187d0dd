//! What a stock master needs before and after the commands that demote it and disconnect its clients.
//!
//! Before a planned demotion, the leader looks for slow readers, whose replies `CLIENT KILL TYPE normal` would discard.
//! After any demotion it rewrites the configuration file, and disconnects the clients that are left. Those were spared,
//! or have connected while a sentinel still named the old master, and would get READONLY forever.
//! Subscribers stay a little longer after a planned switchover, because replication brings them the new master's messages.

use super::client_drain::ClientDrain;
use super::persist_role::persist_role;
use super::wanted::proxy_needs_errors;
use crate::base::model::safeguard::Safeguard;
use crate::base::model::{Address, Epoch, RunId};
use crate::base::resp::Reply;
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::monitor::info::InstanceInfo;
use crate::sentinel::monitor::request::Request;
use crate::sentinel::rule::{GroupView, Output};
use std::collections::BTreeMap;

/// Time for publishers to reconnect and send the messages that they have queued. A subscriber that reconnects at the
/// same time would miss those.
const SUBSCRIBER_DELAY: Duration = Duration::from_secs(1);

/// The paused master of a switchover.
#[derive(Debug)]
struct Planned {
    epoch: Epoch,
    master: Address,
    clients: ClientDrain,
}

#[derive(Clone, Copy, Debug)]
struct Demoted {
    at: Instant,
    has_clients: bool,
    is_planned: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Demotions {
    planned: Option<Planned>,
    demoted: BTreeMap<Address, Demoted>,
    /// Old masters of planned switchovers, whose clients may still be reading replies.
    drains: BTreeMap<Address, ClientDrain>,
    /// When their subscribers are disconnected.
    subscribers_due: BTreeMap<Address, Instant>,
    /// The old masters whose clients were disconnected while they loaded their files.
    loading: BTreeMap<Address, Option<RunId>>,
}

/// Before a planned demotion.
impl Demotions {
    /// Lists the clients of a stock master once in each switchover. Call it after the pause, when no write adds a reply.
    pub(crate) fn look_for_slow_readers(&mut self, view: &GroupView, out: &mut Output, epoch: Epoch) {
        let master = &view.group.master;
        let is_asked =
            view.master().is_some_and(|it| it.awaits(|request| *request == Request::ListClientOutput));
        if self.lacks_list(view) && !is_asked {
            let clients = ClientDrain::begin(view, out, master);
            self.planned = clients.map(|clients| Planned { epoch, master: master.clone(), clients });
        }
    }

    /// Whether the demotion should wait for the list, or for the clients that must be disconnected one by one.
    pub(crate) fn is_preparing(&self, view: &GroupView) -> bool {
        let clients = self.listed_clients(view, &view.group.master);
        self.lacks_list(view) || clients.is_some_and(|it| it.has_slow_readers() && it.has_finished_clients())
    }

    pub(crate) fn disconnect_listed_clients(&mut self, view: &GroupView, out: &mut Output) {
        if self.is_preparing(view)
            && !self.lacks_list(view)
            && let Some(Planned { master, clients, .. }) = &mut self.planned
        {
            clients.disconnect_finished(view, out, master);
        }
    }

    /// Without the list that was asked for, any client may be one.
    pub(super) fn may_have_slow_readers(&self, view: &GroupView, address: &Address) -> bool {
        self.listed_clients(view, address).is_some_and(|it| !it.has_list() || it.has_slow_readers())
    }

    fn lacks_list(&self, view: &GroupView) -> bool {
        let master = &view.group.master;
        !view.group.bundled
            && view.master_info().is_some()
            && !proxy_needs_errors(view, master)
            && Safeguard::SwitchoverReplies.is_enabled()
            && !self.listed_clients(view, master).is_some_and(ClientDrain::has_list)
    }

    fn listed_clients(&self, view: &GroupView, address: &Address) -> Option<&ClientDrain> {
        let (planned, failover) = (self.planned.as_ref()?, view.group.failover.as_ref()?);
        (planned.epoch == failover.epoch && planned.master == *address).then_some(&planned.clients)
    }

    pub(crate) fn on_client_list(&mut self, address: &Address, reply: &Reply) {
        let planned = self.planned.as_mut().filter(|it| it.master == *address && !it.clients.has_list());
        for drain in planned.map(|it| &mut it.clients).into_iter().chain(self.drains.get_mut(address)) {
            drain.on_client_list(reply);
        }
    }
}

/// After a demotion.
impl Demotions {
    pub(super) fn begin(&mut self, view: &GroupView, address: &Address, has_clients: bool) {
        self.demoted.insert(address.clone(), Demoted { at: view.now, has_clients, is_planned: false });
        self.subscribers_due.remove(address);
    }

    /// After a planned switchover, a client may first read its outstanding replies.
    pub(super) fn begin_with_drain(&mut self, view: &GroupView, out: &mut Output, address: &Address) {
        self.demoted.insert(address.clone(), Demoted { at: view.now, has_clients: true, is_planned: true });
        self.subscribers_due.insert(address.clone(), view.now + SUBSCRIBER_DELAY);
        self.drains.extend(ClientDrain::begin(view, out, address).map(|drain| (address.clone(), drain)));
    }

    /// A restarted old master refuses its demotion while it loads, and then takes the writes of the clients that
    /// connected before the switch. They are disconnected once, because the other sentinels lose their links too.
    pub(super) fn disconnect_while_loading(
        &mut self,
        view: &GroupView,
        out: &mut Output,
        address: &Address,
        info: &InstanceInfo,
    ) {
        let is_due = info.bundled.is_none() && info.loading && info.is_master() && !view.switch_propagating;
        if is_due
            && self.loading.get(address) != Some(&info.run_id)
            && out.send(view, address, Request::Disconnect { subscribers: false })
        {
            self.loading.insert(address.clone(), info.run_id.clone());
        }
    }

    /// Waits until the server reports the replica role, so that it has answered the clients blocked by the pause. The
    /// file rewrite can wait too, because a server that restarts as an unelected master is demoted again.
    pub(super) fn advance(&mut self, view: &GroupView, out: &mut Output, address: &Address) {
        self.disconnect_remaining_subscribers(view, out, address);
        let demoted = self.demoted.get(address).copied();
        let shows_role = |demoted: Demoted| {
            view.registry.get(address).and_then(|it| it.since(demoted.at)).is_some_and(|it| !it.is_master())
        };
        if view.switch_propagating || !demoted.map_or_else(|| self.drains.contains_key(address), shows_role) {
            return;
        }
        let has_clients = demoted.is_none_or(|it| it.has_clients);
        if has_clients && self.drains.get_mut(address).is_none_or(|drain| drain.advance(view, out, address)) {
            if !out.send(view, address, Request::Disconnect { subscribers: false }) {
                return;
            }
            self.drains.remove(address);
        }
        if let Some(demoted) = demoted
            && (!has_clients
                || demoted.is_planned
                || out.send(view, address, Request::Disconnect { subscribers: true }))
            && persist_role(view, out, address)
        {
            self.demoted.remove(address);
        }
    }

    fn disconnect_remaining_subscribers(&mut self, view: &GroupView, out: &mut Output, address: &Address) {
        let Some(&due) = self.subscribers_due.get(address) else { return };
        // No message arrives during a full sync.
        if view.now < due && view.info(address).is_none_or(|info| !info.syncing) {
            out.check_again_at(due);
        } else if out.send(view, address, Request::Disconnect { subscribers: true }) {
            self.subscribers_due.remove(address);
        }
    }
}
