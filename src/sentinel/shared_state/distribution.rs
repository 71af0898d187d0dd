//! Sends the state to the servers that are behind. A server ignores an older revision, so any sentinel may send it.

use super::context::{Context, Member, members};
use crate::sentinel::ledger::shared_state::Scope;
use crate::sentinel::monitor::shared_state::SharedRequest;

/// Bounds the memory that whole states take on their way to the servers of a large cluster.
const IN_FLIGHT_BYTES_MAX: usize = 4 << 20;

/// Each reply leads to another call, so a slow server skips revisions.
pub(super) fn update_servers(context: &mut Context<'_>, scope: &Scope) {
    let Some(record) = context.ledger.shared_record(scope) else { return };
    let (busy, idle): (Vec<Member<'_>>, Vec<Member<'_>>) = members(context.ledger, scope)
        .filter(|member| context.is_behind(*member) && !context.has_recent_error(*member))
        .partition(|member| context.awaits(*member, |sent| sent.revision().is_some()));
    let is_whole = |member: &Member<'_>| record.needs_whole_state(context.revision(*member).unwrap_or(0));
    let in_flight = busy.into_iter().filter(is_whole).count();
    let (whole, partial): (Vec<Member<'_>>, Vec<Member<'_>>) = idle.into_iter().partition(is_whole);
    let room = IN_FLIGHT_BYTES_MAX.div_ceil(record.bytes.max(1)).saturating_sub(in_flight);
    partial.into_iter().chain(whole.into_iter().take(room)).for_each(|member| send_state(context, member));
}

/// Ensures that a server that is behind gets the current state before the next request on its link.
pub(super) fn send_state(context: &mut Context<'_>, member: Member<'_>) {
    let Some(record) = context.ledger.shared_record_of(member.group) else { return };
    let is_current = |sent: &SharedRequest| sent.revision() == Some(record.state.revision);
    if !context.is_behind(member) || context.awaits(member, is_current) {
        return;
    }
    let request = SharedRequest::Update(record.update_since(context.revision(member).unwrap_or(0)));
    context.send(member, request);
    // It shows what the server could not apply.
    context.request_info(member);
}

/// As follower, finds the servers that the leader has not reached. This also keeps the follower's status current.
pub(super) fn poll_servers(context: &mut Context<'_>, scope: &Scope) {
    for member in members(context.ledger, scope) {
        if context.is_behind(member) {
            context.request_info(member);
        }
    }
}
