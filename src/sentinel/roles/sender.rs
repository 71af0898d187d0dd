//! Sends the commands for a wanted state, and decides when they are repeated.
//!
//! A reply is never taken as the effect of a command. The caller asks for the state again at every check until the
//! server shows it, so a lost command or reply needs no handling of its own.

use super::demotion::Demotions;
use super::persist_role::persist_role;
use super::start_role::StartRoles;
use super::table::{RoleTable, has_handed_over};
use super::wanted::{Wanted, was_failed_over};
use crate::base::model::Address;
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::monitor::info::InstanceInfo;
use crate::sentinel::monitor::request::Request;
use crate::sentinel::rule::{GroupView, Output};
use std::collections::BTreeMap;

/// Outside an attempt, a server gets one command at a time, and its effect is read before the next.
pub(crate) const CORRECTION_INTERVAL: Duration = Duration::from_millis(300);
/// Clients wait for an attempt, so its commands are repeated sooner.
const ORDER_INTERVAL: Duration = Duration::from_millis(100);
const REREAD_POLL_INTERVAL: Duration = Duration::from_millis(2);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Delivery {
    /// The previous order is too recent to repeat.
    NotDue,
    /// The link did not accept it.
    Rejected,
    Queued,
}

#[derive(Clone, Copy, Debug)]
struct OrderTimes {
    first: Instant,
    last: Instant,
}

#[derive(Debug, Default)]
pub(crate) struct RoleSender {
    corrected_at: BTreeMap<Address, Instant>,
    /// Those of the current phase of the open attempt.
    orders: BTreeMap<Address, OrderTimes>,
    pub(crate) demotions: Demotions,
    pub(crate) start_roles: StartRoles,
}

/// Corrections, which bring a server into the state that the ledger implies.
impl RoleSender {
    /// Applies every row of the table that cannot wait. `Repointer` lets the replicas take turns.
    pub(crate) fn converge(&mut self, table: &RoleTable, out: &mut Output) {
        for address in table.view.group.instances() {
            if let Some(at) = table.view.unread_since_master_connected(address) {
                out.ensure_info_requested_since(table.view, address, at);
                // A reply without news triggers no check, and the master may refuse writes until this replica is back.
                out.check_again_at(table.view.now + REREAD_POLL_INTERVAL);
            }
            if let Some(wanted) = table.wanted(address).ok().filter(|wanted| *wanted != Wanted::Replica) {
                self.correct(table.view, out, address, &wanted);
            }
        }
    }

    /// Sends the difference between the wanted state and the server's INFO. Returns whether anything was sent.
    pub(crate) fn correct(
        &mut self,
        view: &GroupView,
        out: &mut Output,
        address: &Address,
        wanted: &Wanted,
    ) -> bool {
        let Some(info) = view.info(address).filter(|info| !wanted.is_shown_by(view, address, info)) else {
            return false;
        };
        if matches!(wanted, Wanted::Master { .. }) {
            self.start_roles.write_before_promotion(view, out, address, false);
        }
        let is_sent = self.send_correction(view, out, address, self.commands(view, address, wanted));
        if is_sent {
            self.complete_role_change(view, out, address, info, wanted);
        }
        is_sent
    }

    /// A stock server does not record its new role by itself.
    fn complete_role_change(
        &mut self,
        view: &GroupView,
        out: &mut Output,
        address: &Address,
        before: &InstanceInfo,
        wanted: &Wanted,
    ) {
        if before.bundled.is_some() {
            return;
        }
        match wanted {
            Wanted::Replica if before.is_master() && has_handed_over(view, address) => {
                self.demotions.begin_with_drain(view, out, address);
            }
            Wanted::Replica if before.is_master() || was_failed_over(view, address) => {
                let has_clients = view.switch_propagating || !wanted.disconnects(view, address, before);
                self.demotions.begin(view, address, has_clients);
            }
            Wanted::Replica => _ = persist_role(view, out, address),
            Wanted::Master { .. } => _ = self.start_roles.complete_promotion(view, out, address),
            _ => {}
        }
    }

    /// [`Wanted::commands`], without a `CLIENT KILL` that would discard replies (guarantee P18).
    fn commands(&self, view: &GroupView, address: &Address, wanted: &Wanted) -> Vec<Request> {
        let mut commands = wanted.commands(view, address);
        if self.demotions.may_have_slow_readers(view, address) {
            commands.retain(|request| *request != Request::Disconnect { subscribers: false });
        }
        commands
    }

    /// Freezes a stock [`Wanted::SyncSource`] again, and then ends its pause.
    pub(crate) fn stop_stock_source(&mut self, view: &GroupView, out: &mut Output, source: &Address) {
        if self.send_correction(view, out, source, Wanted::Frozen.commands(view, source)) {
            out.send(view, source, Request::ResumeWrites);
        }
    }

    /// Tells a master that is shutting down not to wait for a switchover.
    pub(crate) fn decline_switchover(&mut self, view: &GroupView, out: &mut Output) {
        let request = Request::NoSwitchover { group: view.group.name.clone(), epoch: view.group.epoch };
        self.send_correction(view, out, &view.group.master, vec![request]);
    }

    /// Sends the commands and then INFO, unless the last correction was too recent. Returns whether they were sent.
    fn send_correction(
        &mut self,
        view: &GroupView,
        out: &mut Output,
        address: &Address,
        commands: Vec<Request>,
    ) -> bool {
        let interval = CORRECTION_INTERVAL.max(view.round_trip(address) * 2);
        if let Some(at) = self.corrected_at(address).map(|at| at + interval).filter(|at| *at > view.now) {
            out.check_again_at(at);
            return false;
        }
        if !send_all(view, out, address, commands) {
            return false;
        }
        self.corrected_at.insert(address.clone(), view.now);
        out.request_info(view, address);
        out.check_again_at(view.now + interval);
        true
    }

    pub(super) fn corrected_at(&self, address: &Address) -> Option<Instant> {
        self.corrected_at.get(address).copied()
    }
}

/// Orders, with which a step of the open attempt asks for a state.
impl RoleSender {
    /// Sends the commands even if INFO already shows the state, because that INFO may be from before the attempt.
    pub(crate) fn order(
        &mut self,
        view: &GroupView,
        out: &mut Output,
        address: &Address,
        wanted: &Wanted,
    ) -> Delivery {
        let interval = ORDER_INTERVAL.max(view.round_trip(address) * 2);
        let known = self.orders.get(address).copied();
        if known.is_some_and(|times| view.now.since(times.last) < interval) {
            return Delivery::NotDue;
        }
        let first = known.map_or(view.now, |times| times.first);
        self.orders.insert(address.clone(), OrderTimes { first, last: view.now });
        match send_all(view, out, address, self.commands(view, address, wanted)) {
            true => Delivery::Queued,
            false => Delivery::Rejected,
        }
    }

    /// Like [`Self::order`], followed by an INFO that shows the effect.
    pub(crate) fn order_and_read(
        &mut self,
        view: &GroupView,
        out: &mut Output,
        address: &Address,
        wanted: &Wanted,
    ) -> Delivery {
        let delivery = self.order(view, out, address, wanted);
        if delivery == Delivery::Queued {
            out.request_info(view, address);
        }
        delivery
    }

    /// Whether the server shows the state in an INFO that was requested after its first order in this phase.
    pub(crate) fn has_obeyed(&self, view: &GroupView, address: &Address, wanted: &Wanted) -> bool {
        let info = self.orders.get(address).and_then(|times| view.registry.get(address)?.since(times.first));
        info.is_some_and(|info| wanted.is_shown_by(view, address, info))
    }

    /// Lets this server's next order go out at once.
    pub(crate) fn forget_order(&mut self, address: &Address) {
        self.orders.remove(address);
    }

    /// Called when an attempt or one of its phases begins.
    pub(crate) fn forget_orders(&mut self) {
        self.orders.clear();
    }
}

/// Stops at the first command that the link does not accept, because a later one may be unsafe without it.
/// Returns whether the server will change its state, which does not depend on its clients being disconnected.
pub(super) fn send_all(
    view: &GroupView,
    out: &mut Output,
    address: &Address,
    commands: Vec<Request>,
) -> bool {
    commands.into_iter().all(|request| {
        let is_optional = matches!(request, Request::Disconnect { .. });
        out.send(view, address, request) || is_optional
    })
}
