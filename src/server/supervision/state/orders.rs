//! Orders from sentinels, and the queue of those that wait for the state file to be written.

use super::{AssignedRole, CommitRule, Grant, Refusal};
use crate::base::model::{Address, Durability, Epoch, GroupId};
use crate::base::resp::Protocol;
use crate::base::session::SessionId;
use crate::base::stdx::time::{Duration, Instant};
use crate::server::common::master::Fork;
use std::collections::BTreeMap;

#[derive(Clone, Debug)]
pub(crate) enum Order {
    /// `on_call`: the sentinel accepts lease requests, so it need not poll the master.
    Lease {
        grant: Grant,
        on_call: bool,
    },
    Fence,
    Supply,
    Promote,
    Follow {
        master: Address,
        stock: bool,
        fork: Option<Fork>,
    },
}

impl Order {
    pub(crate) fn assigned_role(&self) -> AssignedRole {
        match self {
            Order::Lease { .. } | Order::Promote => AssignedRole::Master,
            Order::Fence | Order::Supply => AssignedRole::Still,
            Order::Follow { .. } => AssignedRole::Replica,
        }
    }

    /// The other servers of the group that the order names.
    pub(crate) fn peers(&self) -> Option<Vec<Address>> {
        match self {
            Order::Follow { master, .. } => Some(vec![master.clone()]),
            Order::Lease { grant, .. } => Some(grant.members.clone()),
            Order::Fence | Order::Supply | Order::Promote => None,
        }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Pending {
    pub(crate) session: SessionId,
    pub(crate) protocol: Protocol,
    pub(crate) group: String,
    pub(crate) group_id: Option<GroupId>,
    pub(crate) epoch: Epoch,
    pub(crate) order: Order,
    pub(crate) down_after: Option<Duration>,
    /// Empty without the option `SERVERS`.
    pub(crate) servers: Vec<Address>,
    pub(crate) rule: CommitRule,
}

impl Pending {
    /// The mode that the order gives to a master, if it gives one.
    pub(crate) fn durability(&self) -> Option<Durability> {
        match &self.order {
            Order::Lease { grant, .. } if grant.version > 0 => Some(self.rule.durability),
            Order::Promote => Some(self.rule.durability),
            _ => None,
        }
    }
}

/// Orders waiting for the state file write, by ticket.
#[derive(Debug, Default)]
pub(crate) struct Orders {
    pub(crate) pending: BTreeMap<u64, Pending>,
    next_ticket: u64,
    /// Set while the state file lacks a new group id, a new list of servers or the content of a failed write: when to
    /// write it.
    pub(crate) write_at: Option<Instant>,
}

impl Orders {
    /// Allocates the ticket under which the daemon reports the next change of the state file. That change
    /// supersedes a delayed write.
    pub(crate) fn new_ticket(&mut self) -> u64 {
        self.next_ticket += 1;
        self.write_at = None;
        self.next_ticket
    }

    /// 0 if no order is pending.
    pub(crate) fn newest_pending_epoch(&self) -> Epoch {
        self.pending.values().map(|pending| pending.epoch).max().unwrap_or(0)
    }

    /// Drops all pending orders. Returns the sessions that wait for them.
    pub(crate) fn cancel_pending(&mut self) -> Vec<SessionId> {
        std::mem::take(&mut self.pending).into_values().map(|pending| pending.session).collect()
    }

    /// Refuses an order that conflicts with a pending one, so that the state file ends up with the latest
    /// epoch.
    pub(crate) fn check(&self, epoch: Epoch, role: AssignedRole) -> Result<(), Refusal> {
        match self.pending.values().max_by_key(|pending| pending.epoch) {
            Some(newest) if newest.epoch > epoch => Err(Refusal::Stale(newest.epoch)),
            Some(newest) if newest.epoch == epoch => match newest.order.assigned_role() {
                AssignedRole::Still => Ok(()),
                same if same == role => Ok(()),
                _ => Err(Refusal::Taken(epoch)),
            },
            _ => Ok(()),
        }
    }
}
