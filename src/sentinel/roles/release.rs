//! Releases the servers of a removed group from supervision.
//!
//! Every sentinel sends `VEDETTE RELEASE` when it applies the removal, and not before: a released master
//! needs no lease, which is safe only once no failover can follow. The links stay open until the servers
//! answer or `ANSWER_LIMIT` expires.

use crate::base::model::Address;
use crate::base::resp::link::RequestId;
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::Action;
use crate::sentinel::fleet::proposals::ReplyTo;
use crate::sentinel::ledger::Group;
use crate::sentinel::monitor::instances::Registry;
use crate::sentinel::monitor::request::Request;
use std::collections::BTreeMap;

/// Timeout for the reply to `VEDETTE RELEASE`. After it, the operator must release the server.
const ANSWER_LIMIT: Duration = Duration::from_secs(2);

#[derive(Debug)]
struct Sent {
    request: RequestId,
    /// The log index of the removal.
    index: u64,
    deadline: Instant,
}

#[derive(Debug, Default)]
pub(crate) struct Releases {
    sent: BTreeMap<Address, Sent>,
    /// Clients whose SENTINEL REMOVE is answered when its servers are released, by log index.
    waiting_clients: BTreeMap<u64, ReplyTo>,
}

impl Releases {
    /// Whether the link to this server has to stay open.
    pub(crate) fn awaits(&self, address: &Address) -> bool {
        self.sent.contains_key(address)
    }

    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.sent.values().map(|sent| sent.deadline).min()
    }

    /// Records that a RELEASE was sent for the removal at this log index.
    pub(crate) fn note_sent(&mut self, now: Instant, address: Address, request: RequestId, index: u64) {
        self.sent.insert(address, Sent { request, index, deadline: now + ANSWER_LIMIT });
    }

    /// Whether `request` is the RELEASE that was sent to this server.
    pub(crate) fn is_release(&self, address: &Address, request: RequestId) -> bool {
        self.sent.get(address).is_some_and(|sent| sent.request == request)
    }

    /// The servers that have not answered in time.
    pub(crate) fn overdue(&self, now: Instant) -> Vec<Address> {
        let late = self.sent.iter().filter(|(_, sent)| sent.deadline <= now);
        late.map(|(address, _)| address.clone()).collect()
    }

    /// Closes the link that was kept for a release, if there is one. Returns the client to answer if this was
    /// the last server of its removal.
    pub(crate) fn end(&mut self, address: &Address, actions: &mut Vec<Action>) -> Option<ReplyTo> {
        let Sent { index, .. } = self.sent.remove(address)?;
        actions.push(Action::Unwatch { instance: address.clone() });
        if self.sent.values().any(|sent| sent.index == index) {
            return None;
        }
        self.waiting_clients.remove(&index)
    }

    /// Defers the reply to the command at `index` until its servers are released. Returns false if no release
    /// is pending for it.
    pub(crate) fn defer_answer(&mut self, index: u64, reply_to: ReplyTo) -> bool {
        let defers = self.sent.values().any(|sent| sent.index == index);
        if defers {
            self.waiting_clients.insert(index, reply_to);
        }
        defers
    }
}

/// The RELEASE for each bundled server of a group whose removal is about to be applied, the SLAVEOF for each
/// frozen stock replica, and the CONFIG REWRITE that lets a stock master start as a master again.
pub(crate) fn release_requests<'a>(group: &'a Group, registry: &Registry) -> Vec<(&'a Address, Request)> {
    // The ledger ignores a removal during a failover.
    if group.failing_over() {
        return Vec::new();
    }
    // Release nothing if the master restarted or is another server: only supervision stops the replicas from
    // syncing from it and losing their data (guarantee P4).
    let master = registry.get(&group.master).and_then(|master| master.possibly_foreign_info());
    if master.is_some_and(|info| info.run_id != group.run_id && !info.awaiting()) {
        return Vec::new();
    }
    let may_release = |address: &&Address| {
        let Some(info) = registry.get(address).and_then(|instance| instance.current_info()) else {
            return false;
        };
        // A replaced master that was not demoted yet would accept writes again, which guarantee P3 (an old
        // master is fenced) forbids.
        let is_old_master = **address != group.master && info.is_master();
        !is_old_master && info.bundled.is_some()
    };
    let release = || Request::Release { group: group.name.clone(), epoch: group.last_epoch };
    let is_frozen = |address: &&Address| {
        registry
            .get(address)
            .and_then(|instance| instance.current_info())
            .is_some_and(|info| info.is_frozen())
    };
    let unfreeze = |address| (address, Request::ReplicaOf { master: group.master.clone() });
    // A sync would overwrite foreign data.
    let frozen = group.replicas.difference(&group.foreign).filter(is_frozen).map(unfreeze);
    let rewrite = group.master_starts_as_replica().then_some((&group.master, Request::RewriteConfig));
    group
        .instances()
        .filter(may_release)
        .map(|address| (address, release()))
        .chain(frozen)
        .chain(rewrite)
        .collect()
}
