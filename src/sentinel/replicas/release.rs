//! Releases the bundled servers of a removed group from supervision.
//!
//! Every sentinel sends `VEDETTE RELEASE` when it applies the removal, and not before: a released master needs no lease, which
//! is safe only once no failover can follow. The links stay open until the servers have answered.

use crate::model::Address;
use crate::sentinel::Action;
use crate::sentinel::ledger::decision::Decision;
use crate::sentinel::monitor::probe;
use crate::sentinel::monitor::request::{Request, RequestId};
use crate::sentinel::node::{ReplyTo, Sentinel};
use crate::stdx::time::{Duration, Instant};
use std::collections::BTreeMap;

/// A server that has not answered by then is left to the operator.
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

    /// Takes over the answer to the command at `index` if that command released servers.
    pub(crate) fn defer_answer(&mut self, index: u64, reply_to: ReplyTo) -> bool {
        let defers = self.sent.values().any(|sent| sent.index == index);
        if defers {
            self.waiting_clients.insert(index, reply_to);
        }
        defers
    }
}

impl Sentinel {
    /// Called before the entry is applied, while the ledger still has the group.
    pub(crate) fn release_servers(
        &mut self,
        now: Instant,
        index: u64,
        decisions: &[Decision],
        actions: &mut Vec<Action>,
    ) {
        for decision in decisions {
            let Decision::Remove { group } = decision else { continue };
            // The ledger ignores a removal during a failover.
            let Some(group) = self.ledger.groups.get(group).filter(|group| !group.failing_over()) else {
                continue;
            };
            // Only their supervision keeps replicas from copying an emptied or foreign master (guarantee P4).
            let master = self.registry.get(&group.master).and_then(|master| master.latest_info());
            if master.is_some_and(|facts| facts.run_id != group.run_id && !facts.awaiting()) {
                continue;
            }
            for address in group.instances() {
                let Some(instance) = self.registry.get_mut(address) else { continue };
                // A replaced master that was not demoted yet would take writes again (P3).
                if *address != group.master && instance.current().is_some_and(|facts| facts.is_master()) {
                    continue;
                }
                if !instance.current().and_then(|facts| facts.bundled.as_ref()).is_some_and(|b| b.can_release)
                {
                    continue;
                }
                let release = Request::Release { group: group.name.clone(), epoch: group.last_epoch };
                let request = self.next_request;
                if probe::send(instance, address, now, release, group, &mut self.next_request, actions) {
                    self.releases
                        .sent
                        .insert(address.clone(), Sent { request, index, deadline: now + ANSWER_LIMIT });
                }
            }
        }
    }

    pub(crate) fn release_answered(
        &mut self,
        address: &Address,
        request: RequestId,
        actions: &mut Vec<Action>,
    ) {
        if self.releases.sent.get(address).is_some_and(|sent| sent.request == request) {
            self.end_release(address, actions);
        }
    }

    pub(crate) fn expire_releases(&mut self, now: Instant, actions: &mut Vec<Action>) {
        let late = self.releases.sent.iter().filter(|(_, sent)| sent.deadline <= now);
        for address in late.map(|(address, _)| address.clone()).collect::<Vec<_>>() {
            self.end_release(&address, actions);
        }
    }

    /// Closes the link that was kept for a release, if there is one.
    pub(crate) fn end_release(&mut self, address: &Address, actions: &mut Vec<Action>) {
        let Some(Sent { index, .. }) = self.releases.sent.remove(address) else { return };
        actions.push(Action::Unwatch { instance: address.clone() });
        if self.releases.sent.values().all(|sent| sent.index != index)
            && let Some(reply_to) = self.releases.waiting_clients.remove(&index)
        {
            self.answer(reply_to, None, actions);
        }
    }
}
