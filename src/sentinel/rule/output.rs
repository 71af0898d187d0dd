//! The output of one check of one group. The node carries it out after the last rule has run.
//!
//! A queued request counts as sent for the rest of the check: it takes a place in its link's limit, and a
//! queued INFO is not requested again. Rules therefore ask the `Output`, not the `Instance`, whether a request
//! that rules send is outstanding.

use super::GroupView;
use super::hold::HoldStatus;
use crate::base::model::Address;
use crate::base::model::event::EventKind;
use crate::base::stdx::time::Instant;
use crate::sentinel::Action;
use crate::sentinel::ledger::decision::Decision;
use crate::sentinel::monitor::instances::Instance;
use crate::sentinel::monitor::probe;
use crate::sentinel::monitor::request::Request;

/// Something to do at once, without a commit. Effects are carried out in order.
#[derive(Debug)]
pub(crate) enum Effect {
    Send {
        instance: Address,
        request: Request,
    },
    /// Close the link, so that it is dialled again.
    Hangup {
        instance: Address,
    },
    /// Make the next PING due now.
    PingNow {
        instance: Address,
    },
    DialNow {
        instance: Address,
    },
    DelayHello {
        instance: Address,
        until: Instant,
    },
    /// Pass this action to the shell.
    Action(Action),
}

/// What the rules of one check asked for.
#[derive(Debug)]
pub(crate) struct CheckResult {
    /// To be proposed as one log entry.
    pub decisions: Vec<Decision>,
    pub effects: Vec<Effect>,
    /// Latest time of the next check.
    pub next_check: Instant,
    /// Every instance of the group must be sent INFO now.
    pub poll_info_now: bool,
    /// The fleet-wide hold must be proposed.
    pub hold_fleet: bool,
}

/// Collects a [`CheckResult`]. A rule can add to it, but cannot withdraw what an earlier rule added.
#[derive(Debug)]
pub(crate) struct Output {
    result: CheckResult,
    pub(super) hold: HoldStatus,
}

impl Output {
    /// `next_check`: the time of the next check unless a rule asks for an earlier one.
    pub(crate) fn new(next_check: Instant) -> Self {
        let result = CheckResult {
            decisions: Vec::new(),
            effects: Vec::new(),
            next_check,
            poll_info_now: false,
            hold_fleet: false,
        };
        Output { result, hold: HoldStatus::default() }
    }

    pub(crate) fn finish(self) -> CheckResult {
        self.result
    }

    /// A proposal may be dropped, so a rule repeats it at every check until the ledger shows it.
    pub(crate) fn propose(&mut self, decision: Decision) {
        self.result.decisions.push(decision);
    }

    pub(crate) fn propose_all(&mut self, decisions: impl IntoIterator<Item = Decision>) {
        self.result.decisions.extend(decisions);
    }

    pub(crate) fn propose_event(
        &mut self,
        view: &GroupView,
        instance: &Address,
        kind: EventKind,
        text: impl Into<String>,
    ) {
        self.propose(Decision::Flag {
            group: view.group.name.clone(),
            instance: instance.clone(),
            kind,
            text: text.into(),
            reason: None,
        });
    }

    pub(super) fn propose_fleet_hold(&mut self) {
        self.result.hold_fleet = true;
    }

    /// Asks for the next check at this time or earlier.
    pub(crate) fn check_again_at(&mut self, at: Instant) {
        self.result.next_check = self.result.next_check.min(at);
    }

    /// Queues a request. Returns false, and queues nothing, if the link does not accept it.
    pub(crate) fn send(&mut self, view: &GroupView, address: &Address, request: Request) -> bool {
        if matches!(request, Request::Freeze | Request::ReplicaOf { .. }) && view.may_have_taken_over(address)
        {
            return false;
        }
        let queued = self.queued_requests(address).count();
        let accepted = view
            .registry
            .get_with_retired(address)
            .is_some_and(|instance| probe::can_send(instance, &request, queued));
        if accepted {
            self.result.effects.push(Effect::Send { instance: address.clone(), request });
        }
        accepted
    }

    /// Sends INFO after any commands already sent, so that the reply shows their effect.
    pub(crate) fn request_info(&mut self, view: &GroupView, address: &Address) {
        self.send(view, address, Request::Info);
    }

    /// Sends INFO unless one is outstanding.
    pub(crate) fn ensure_info_requested(&mut self, view: &GroupView, address: &Address) {
        self.ensure_info_requested_since(view, address, Instant::ZERO);
    }

    /// Sends INFO unless one that was sent at or after `since` is outstanding.
    pub(crate) fn ensure_info_requested_since(
        &mut self,
        view: &GroupView,
        address: &Address,
        since: Instant,
    ) {
        let awaits = |instance: &Instance| {
            instance.asked.iter().any(|asked| asked.request == Request::Info && asked.at >= since)
        };
        let outstanding = view.registry.get_with_retired(address).is_some_and(awaits)
            || self.queued_requests(address).any(|request| *request == Request::Info);
        if !outstanding {
            self.request_info(view, address);
        }
    }

    /// Asks for INFO from every instance of the group.
    pub(crate) fn poll_info_now(&mut self) {
        self.result.poll_info_now = true;
    }

    pub(crate) fn ping_now(&mut self, address: &Address) {
        self.result.effects.push(Effect::PingNow { instance: address.clone() });
    }

    /// Ends the pause before the next connection attempt, if the link is down.
    pub(crate) fn dial_now(&mut self, address: &Address) {
        self.result.effects.push(Effect::DialNow { instance: address.clone() });
    }

    /// A write pause would hold the hello message, and every later request on that link.
    pub(crate) fn delay_hello(&mut self, address: &Address, until: Instant) {
        self.result.effects.push(Effect::DelayHello { instance: address.clone(), until });
    }

    /// Closes the link, unless it is down or already closing.
    pub(crate) fn hang_up(&mut self, address: &Address) {
        self.result.effects.push(Effect::Hangup { instance: address.clone() });
    }

    pub(crate) fn push_action(&mut self, action: Action) {
        self.result.effects.push(Effect::Action(action));
    }

    fn queued_requests(&self, address: &Address) -> impl Iterator<Item = &Request> {
        self.result.effects.iter().filter_map(move |effect| match effect {
            Effect::Send { instance, request } if instance == address => Some(request),
            _ => None,
        })
    }
}
