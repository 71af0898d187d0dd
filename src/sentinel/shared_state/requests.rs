//! Decides the ACL changes that servers ask for. A server keeps its request until it has an answer, so a new leader
//! continues where the old one stopped.

use super::adoption;
use super::context::{Context, Member, members};
use crate::base::model::Address;
use crate::base::model::shared_state::{Entry, RequestOutcome, Revision, RoomNeeded, UserRequest};
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::ledger::shared_state::{Scope, SharedChange, SharedRecord};
use crate::sentinel::monitor::shared_state::SharedRequest;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Shorter than the server's own timeout, so that the client learns the reason.
const WAIT_MAX: Duration = Duration::from_secs(3);
/// A server that hangs must not keep an operator from revoking a user.
const CHECK_WAIT_MAX: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct OpenRequest {
    pub address: Address,
    pub request: Arc<UserRequest>,
    room: RoomNeeded,
    awaits_room: bool,
    /// The servers that have checked the change for a lockout, with their refusals.
    checks: BTreeMap<Address, Option<String>>,
    since: Instant,
    committed: Option<Revision>,
}

pub(super) enum Step {
    Wait,
    /// The request needs their room.
    DropTombstones,
    Propose(SharedChange),
    End(RequestOutcome),
}

impl OpenRequest {
    /// `reply` is that to GETREQUEST.
    pub(super) fn decode(now: Instant, address: &Address, reply: &[u8]) -> Option<Self> {
        Some(OpenRequest {
            address: address.clone(),
            request: Arc::new(UserRequest::decode(reply)?),
            room: serde_json::from_slice(reply).ok()?,
            checks: BTreeMap::from([(address.clone(), None)]),
            awaits_room: false,
            since: now,
            committed: None,
        })
    }

    pub(super) fn note_check(&mut self, address: &Address, refusal: Option<&str>) {
        self.checks.insert(address.clone(), refusal.map(|text| format!("{text} (reported by {address})")));
    }

    /// Asks the servers that have not checked the change. Returns whether any is awaited.
    fn request_checks(&self, context: &mut Context<'_>, scope: &Scope) -> bool {
        let mut is_awaited = false;
        for member in
            members(context.ledger, scope).filter(|member| !self.checks.contains_key(member.address))
        {
            if context.revision(member).is_some() && context.is_responsive(member) {
                is_awaited = true;
                let check = SharedRequest::CheckUsers(Arc::clone(&self.request));
                if !context.awaits(member, |sent| *sent == check) {
                    context.send(member, check);
                }
            }
        }
        is_awaited
    }

    /// `is_idle`: no other change of the scope is being committed.
    pub(super) fn next_step(
        &mut self,
        context: &mut Context<'_>,
        scope: &Scope,
        origin: Member<'_>,
        is_idle: bool,
    ) -> Step {
        let is_overdue = context.now.since(self.since) >= WAIT_MAX;
        let wait =
            |error: String| if is_overdue { Step::End(RequestOutcome::Failed(error)) } else { Step::Wait };
        let record = context.ledger.shared_record(scope);
        if context.is_fresh && self.committed.is_none() {
            self.committed = record.and_then(|record| record.revision_with(&self.request));
        }
        if let Some(revision) = self.committed {
            let is_awaited = |member: &Member<'_>| {
                let is_required = member.address == origin.address || may_serve_writes(context, *member);
                (lacks(context, *member, revision) || hides_master(context, *member))
                    && (is_required || (!is_overdue && context.is_responsive(*member)))
            };
            return match members(context.ledger, scope).find(is_awaited) {
                None => Step::End(RequestOutcome::Applied),
                Some(Member { address, .. }) => wait(format!(
                    "TRYAGAIN the change is committed, but {address} has not applied it yet; see `vedette status`"
                )),
            };
        }
        if !context.is_fresh || !is_idle || adoption::is_pending(context, scope) {
            return wait(
                "TRYAGAIN the sentinels did not commit the change in time, and may still do so; see `vedette status`"
                    .to_owned(),
            );
        }
        if self.request.adopts
            && let Some(stock) = members(context.ledger, scope).find(|member| context.is_unsupported(*member))
        {
            let error = format!("ERR users cannot be shared, because {} is a stock server", stock.address);
            return Step::End(RequestOutcome::Failed(error));
        }
        if !context.may_propose()
            || context.unknown_revision(origin).is_some()
            || context.awaits_cluster(origin)
        {
            return wait(
                "TRYAGAIN the sentinels have not adopted this server's users or its cluster yet; see `vedette status`"
                    .to_owned(),
            );
        }
        if record.is_some_and(|record| record.conflicts_with(&self.request)) {
            // With an old state, the server would only repeat the request.
            return match context.has_recent_error(origin) {
                true => wait(
                    "TRYAGAIN this server lacks the group's latest users; see `vedette status`".to_owned(),
                ),
                false => Step::End(RequestOutcome::Conflict),
            };
        }
        if let Some(refusal) = self.checks.values().flatten().next() {
            return Step::End(RequestOutcome::Failed(refusal.clone()));
        }
        if context.now.since(self.since) < CHECK_WAIT_MAX && self.request_checks(context, scope) {
            return Step::Wait;
        }
        let change = SharedChange::Users(UserRequest::clone(&self.request));
        if let Err(error) = context.ledger.check_shared_change(scope, &change) {
            return Step::End(RequestOutcome::Failed(error));
        }
        let has_tombstones =
            || record.is_some_and(|record| record.state.users.values().any(Entry::is_tombstone));
        match self.check_room(context, scope) {
            Ok(()) => Step::Propose(change),
            Err(error) if !has_tombstones() => Step::End(RequestOutcome::Failed(error)),
            Err(error) if std::mem::replace(&mut self.awaits_room, true) => wait(error),
            Err(_) => Step::DropTombstones,
        }
    }

    /// Counts the later parts of the change too, so that one that is too large is refused before any has an effect.
    fn check_room(&self, context: &Context<'_>, scope: &Scope) -> Result<(), String> {
        if self.room.revokes {
            return Ok(());
        }
        let empty = SharedRecord::default();
        let record = context.ledger.shared_record(scope).unwrap_or(&empty);
        let growth = record.growth_by(&self.request).saturating_add(self.room.later_bytes);
        context.ledger.check_shared_growth(growth)
    }
}

fn lacks(context: &Context<'_>, member: Member<'_>, revision: Revision) -> bool {
    let has_it = context.revision(member) >= Some(revision) && context.unknown_revision(member).is_none();
    !has_it && !context.is_unsupported(member)
}

/// Whether the master's address leads to another server, as a stale DNS record can. The master may then still serve.
fn hides_master(context: &Context<'_>, Member { group, address }: Member<'_>) -> bool {
    let recorded = group.servers.get(address).and_then(|record| record.node.as_deref());
    let info = context.instance(Member { group, address }).and_then(|server| server.current_info());
    *address == group.master
        && recorded
            .zip(info)
            .is_some_and(|(node, info)| info.run_id != group.run_id && info.node() != Some(node))
}

/// A silent master may still serve, and during a failover any server may have been promoted. Until new sentinels
/// have identified the master, any server may still have that role from their predecessors. A stopped server gets the
/// state before its next role.
fn may_serve_writes(context: &Context<'_>, member: Member<'_>) -> bool {
    (*member.address == member.group.master || member.group.failing_over() || member.group.run_id.is_none())
        && context.instance(member).is_some_and(|server| !server.is_port_closed)
}
