//! The rate limit on commands that reconfigure a server outside a failover attempt. All rules share it, so that
//! a server gets one such command at a time and its effect is read before the next.

use super::{GroupView, Output};
use crate::base::model::Address;
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::monitor::request::Request;
use std::collections::BTreeMap;

pub(crate) const REPEAT_AFTER: Duration = Duration::from_millis(300);

#[derive(Debug, Default)]
pub(crate) struct Corrections {
    sent_at: BTreeMap<Address, Instant>,
}

impl Corrections {
    /// Sends a corrective command followed by INFO, unless the last one was too recent. Returns whether it was sent.
    pub(crate) fn send(
        &mut self,
        view: &GroupView,
        out: &mut Output,
        address: &Address,
        request: Request,
    ) -> bool {
        let interval = REPEAT_AFTER.max(view.round_trip(address) * 2);
        if let Some(at) = self.sent_at(address).map(|at| at + interval).filter(|at| *at > view.now) {
            out.check_again_at(at);
            return false;
        }
        if !out.send(view, address, request) {
            return false;
        }
        self.sent_at.insert(address.clone(), view.now);
        out.request_info(view, address);
        out.check_again_at(view.now + interval);
        true
    }

    /// When this server was last sent a corrective command.
    pub(crate) fn sent_at(&self, address: &Address) -> Option<Instant> {
        self.sent_at.get(address).copied()
    }
}
