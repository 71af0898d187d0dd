//! Redis' own FAILOVER command on stock servers: the master pauses writes until the target has caught up, becomes its
//! replica, and promotes it with `PSYNC ... FAILOVER`.

use super::{DataNode, Output, REPL_TIMEOUT_US, Role};
use vedette::base::model::Address;
use vedette::base::resp::Reply;

/// The TIMEOUT option that the modelled operator gives.
const CATCH_UP_US: u64 = 1_000_000;

pub(super) struct Failover {
    target: Address,
    deadline_us: u64,
}

impl DataNode {
    pub(super) fn begin_failover(&mut self, now_us: u64, target: Address) -> Reply {
        let refusal = if self.failover.is_some() {
            "ERR FAILOVER already in progress."
        } else if self.role != Role::Master {
            "ERR FAILOVER is not valid when server is a replica."
        } else if !self.attached.values().any(|replica| replica.address == target) {
            "ERR FAILOVER target HOST and PORT is not a replica."
        } else {
            self.paused_until_us = u64::MAX;
            self.failover = Some(Failover { target, deadline_us: now_us + CATCH_UP_US });
            return Reply::Simple("OK".into());
        };
        Reply::Error(refusal.into())
    }

    pub(super) fn advance_failover(&mut self, now_us: u64, out: &mut Vec<Output>) {
        let offset = self.offset();
        let Some(failover) = &mut self.failover else { return };
        let caught_up = self.attached.values().any(|r| r.address == failover.target && r.acked == offset);
        if now_us > failover.deadline_us {
            self.abort_failover(now_us, out);
        } else if self.role == Role::Master && caught_up {
            failover.deadline_us = now_us + REPL_TIMEOUT_US;
            let target = failover.target.clone();
            self.follow(now_us, target, out);
        }
    }

    /// Handles `PSYNC ... FAILOVER` on the target. Returns whether it accepts the promotion.
    pub(super) fn take_over(&mut self, from: &Address, replid: u64, out: &mut Vec<Output>) -> bool {
        let accepts = self.role != Role::Master && replid == self.replid;
        if accepts {
            self.become_master(out);
            out.push(Output::TookOver { from: from.clone() });
        }
        accepts
    }

    pub(super) fn abort_failover(&mut self, now_us: u64, out: &mut Vec<Output>) {
        if self.failover.is_some() {
            self.become_master(out);
            self.end_failover(now_us, out);
        }
    }

    pub(super) fn end_failover(&mut self, now_us: u64, out: &mut Vec<Output>) {
        if self.failover.take().is_some() {
            self.unpause(now_us, out);
        }
    }

    pub(super) fn failover_state(&self) -> &'static str {
        match self.failover {
            None => "no-failover",
            Some(_) if self.role == Role::Master => "waiting-for-sync",
            Some(_) => "failover-in-progress",
        }
    }
}
