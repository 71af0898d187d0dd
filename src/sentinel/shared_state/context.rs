//! What the rules for shared state read, and the links on which they send.

use crate::base::model::Address;
use crate::base::model::shared_state::Revision;
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::Action;
use crate::sentinel::ledger::shared_state::Scope;
use crate::sentinel::ledger::{Group, Ledger};
use crate::sentinel::monitor::Monitor;
use crate::sentinel::monitor::instances::Instance;
use crate::sentinel::monitor::request::Request;
use crate::sentinel::monitor::sdown;
use crate::sentinel::monitor::shared_state::SharedRequest;

const RETRY_AFTER_ERROR: Duration = Duration::from_millis(500);

pub(crate) struct Context<'a> {
    pub now: Instant,
    pub ledger: &'a Ledger,
    pub monitor: &'a mut Monitor,
    pub actions: &'a mut Vec<Action>,
    /// `None` unless this sentinel is the active leader.
    pub leader_since: Option<Instant>,
    /// This sentinel has quorum contact, and its ledger is up to date.
    pub is_fresh: bool,
}

#[derive(Clone, Copy)]
pub(super) struct Member<'a> {
    pub group: &'a Group,
    pub address: &'a Address,
}

pub(super) fn members<'a>(ledger: &'a Ledger, scope: &Scope) -> impl Iterator<Item = Member<'a>> + use<'a> {
    ledger.groups_in(scope).flat_map(|group| group.instances().map(move |address| Member { group, address }))
}

impl<'a> Context<'a> {
    pub(super) fn may_propose(&self) -> bool {
        self.leader_since.is_some() && self.is_fresh
    }

    pub(super) fn member<'b>(&self, address: &'b Address) -> Option<Member<'b>>
    where
        'a: 'b,
    {
        Some(Member { group: self.ledger.group(&self.monitor.registry().get(address)?.group)?, address })
    }

    pub(super) fn instance(&self, member: Member<'_>) -> Option<&Instance> {
        self.monitor.registry().get(member.address)
    }

    pub(super) fn revision(&self, member: Member<'_>) -> Option<Revision> {
        Some(self.instance(member)?.shared_report()?.revision)
    }

    /// Whether the server stores no shared state, as a stock server does not.
    pub(super) fn is_unsupported(&self, member: Member<'_>) -> bool {
        let info = self.instance(member).and_then(|server| server.current_info());
        info.is_some_and(|info| info.bundled.as_ref().is_none_or(|bundled| bundled.shared.is_none()))
    }

    pub(super) fn is_responsive(&self, member: Member<'_>) -> bool {
        self.instance(member).is_some_and(|server| {
            server.may_answer()
                && server.shared.error.is_none()
                && !sdown::suspect(server, member.group, self.now)
        })
    }

    /// The server's revision, if it may have changes that the ledger lacks.
    pub(super) fn unknown_revision(&self, member: Member<'_>) -> Option<Revision> {
        let record = self.ledger.shared_record_of(member.group);
        self.revision(member).filter(|own| *own != 0 && !record.is_some_and(|record| record.includes(*own)))
    }

    /// Whether the server has an earlier revision of the ledger's state.
    pub(super) fn is_behind(&self, member: Member<'_>) -> bool {
        let known = self.ledger.shared_record_of(member.group).zip(self.revision(member));
        known.is_some_and(|(record, own)| own != record.state.revision && record.includes(own))
    }

    /// After a reinstall or recovery, the ledger does not know at first which groups are shards.
    pub(super) fn awaits_cluster(&self, member: Member<'_>) -> bool {
        let id =
            self.instance(member).and_then(|server| server.current_info()?.cluster()?.cluster_id.as_ref());
        id.is_some_and(|id| {
            !self.ledger.clusters.values().any(|cluster| cluster.map.id == *id && !cluster.unverified)
        })
    }

    pub(super) fn has_recent_error(&self, member: Member<'_>) -> bool {
        let error = self.instance(member).and_then(|server| server.shared.error.as_ref());
        error.is_some_and(|(_, at)| self.now.since(*at) < RETRY_AFTER_ERROR)
    }

    pub(super) fn awaits(&self, member: Member<'_>, is_match: impl Fn(&SharedRequest) -> bool) -> bool {
        self.instance(member).is_some_and(|server| {
            server.awaits(|sent| matches!(sent, Request::Shared { request, .. } if is_match(request)))
        })
    }

    pub(super) fn send(&mut self, member: Member<'_>, request: SharedRequest) {
        let request = Request::Shared { group: member.group.name.clone(), request };
        self.monitor.send(self.now, member.group, member.address, request, self.actions);
    }

    pub(super) fn request_info(&mut self, member: Member<'_>) {
        self.monitor.send(self.now, member.group, member.address, Request::Info, self.actions);
    }
}
