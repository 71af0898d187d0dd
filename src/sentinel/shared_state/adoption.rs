//! Reads a state that the ledger does not know before it is overwritten. Servers hold such a state after a reinstall
//! or recovery of the sentinels, and when a group is added again.

use super::context::{Context, Member, members};
use crate::base::model::shared_state::SharedState;
use crate::base::stdx::time::Duration;
use crate::sentinel::ledger::shared_state::{Scope, SharedChange, SharedRecord};
use crate::sentinel::monitor::shared_state::SharedRequest;
use std::collections::BTreeSet;

/// A state that cannot be adopted must not block failovers.
const WAIT_MAX: Duration = Duration::from_secs(2);

/// Asks one server for each unknown revision.
pub(super) fn read_unknown_states(context: &mut Context<'_>, scope: &Scope) {
    let mut requested = BTreeSet::new();
    for member in members(context.ledger, scope) {
        if let Some(revision) = context.unknown_revision(member)
            && !context.has_recent_error(member)
            && (matches!(scope, Scope::Cluster(_)) || !context.awaits_cluster(member))
            && requested.insert(revision)
            && !context.awaits(member, |sent| *sent == SharedRequest::GetState)
        {
            context.send(member, SharedRequest::GetState);
        }
    }
}

/// Whether the ledger is about to gain changes from a server.
pub(super) fn is_pending(context: &Context<'_>, scope: &Scope) -> bool {
    members(context.ledger, scope).any(|member| {
        let since = context.instance(member).map(|server| server.shared.since).max(context.leader_since);
        context.unknown_revision(member).is_some() && since.is_some_and(|at| context.now.since(at) < WAIT_MAX)
    })
}

/// The next change towards a ledger that includes the revision of this server's state, and whether it is the last.
pub(super) fn next_change(
    context: &Context<'_>,
    member: Member<'_>,
    state: &SharedState,
) -> Result<(SharedChange, bool), String> {
    let scope = Scope::of(member.group);
    let (change, is_last) = if !belongs_here(context, member, state)? {
        (SharedChange::Supersede(state.revision), true)
    } else {
        let empty = SharedRecord::default();
        context.ledger.shared_record(&scope).unwrap_or(&empty).next_merge_step(&scope, state)
    };
    context.ledger.check_shared_change(&scope, &change).map(|()| (change, is_last))
}

/// A server that comes from another group must not bring that group's users with it.
fn belongs_here(context: &Context<'_>, member: Member<'_>, state: &SharedState) -> Result<bool, String> {
    let (group, own) = (member.group, context.ledger.shared_state(member.group));
    if state.owner == Scope::of(group).name() || own.is_some_and(|own| own.owner == state.owner) {
        return Ok(true);
    }
    if own.is_some() || group.shard_of().is_some() {
        return Ok(false);
    }
    // The group may have been added under a new name. As for the data, its master decides.
    let master =
        context.instance(Member { group, address: &group.master }).filter(|it| it.current_info().is_some());
    match master.map(|master| master.shared_report().map_or(0, |report| report.revision)) {
        Some(0) => Ok(false),
        Some(revision) if revision == state.revision => Ok(true),
        _ => {
            Err("it has the users and settings of another group name; waiting for those of the master"
                .to_owned())
        }
    }
}
