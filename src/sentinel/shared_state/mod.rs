//! Keeps the shared users and settings of bundled servers equal to the ledger's. [`SharedStates`] holds nothing that
//! must be stored, and schedules nothing while all servers are up to date and no tombstone is left.
//! See `docs/internals/data-server.md#shared-users-and-settings`.
//!
//! | file | job |
//! |---|---|
//! | `context` | the ledger, the servers' reports and their links |
//! | `distribution` | sends the state to servers that are behind |
//! | `adoption` | takes over changes that a server has and the ledger lacks |
//! | `precedence` | keeps adoption from undoing a later change |
//! | `requests` | commits and answers the ACL changes of clients |
//! | `edits` | finds the edited lines on which the files of all servers agree |
//! | `tombstones` | drops the records of deleted users that no file defines |
//! | `status` | what operators see |

mod adoption;
mod context;
mod distribution;
mod edits;
mod precedence;
mod requests;
mod status;
mod tombstones;

pub(crate) use context::Context;
pub(crate) use status::status;

use super::ledger::decision::Decision;
use super::ledger::shared_state::{Scope, SharedChange};
use super::ledger::{Group, Ledger};
use super::monitor::request::Request;
use super::monitor::shared_state::SharedRequest;
use super::monitor::timers::Schedule;
use crate::base::config::Secret;
use crate::base::model::Address;
use crate::base::model::safeguard::Safeguard;
use crate::base::model::shared_state::{LOGIN_PUSH, REQUEST_PUSH, SharedState, UserSharing};
use crate::base::resp::Reply;
use crate::base::stdx::byte_text;
use crate::base::stdx::time::{Duration, Instant};
use context::Member;
use edits::Comparison;
use precedence::Precedence;
use requests::{OpenRequest, Step};
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use tombstones::Sweep;

/// Replies and commits cause a run at once. Polling only notices timeouts and lost servers.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long a follower leaves the servers to the leader.
const FOLLOWER_DELAY: Duration = Duration::from_millis(50);

#[derive(Debug, Default)]
pub(crate) struct SharedStates {
    due: Schedule<Scope>,
    work: BTreeMap<Scope, Work>,
    /// As leader, one for each state.
    sweeps: BTreeMap<Scope, Sweep>,
    /// As leader, for each state of which a server has reported an edit.
    comparisons: BTreeMap<Scope, Comparison>,
    precedence: Precedence,
}

#[derive(Debug, Default)]
struct Work {
    /// At most one for each server, oldest first.
    requests: Vec<OpenRequest>,
    /// An unknown state, and the server from which it was read.
    fetched: Option<(Address, SharedState)>,
    /// The log index of the last proposal. Each change is decided after the previous one was applied.
    proposed: u64,
    /// A request waits for tombstones to be dropped.
    needs_room: bool,
}

/// Called before a group's rules send `order`. Returns false if the order must be dropped; the rules repeat it.
pub(crate) fn prepare_order(
    context: &mut Context<'_>,
    group: &Group,
    address: &Address,
    order: &Request,
) -> bool {
    let member = Member { group, address };
    match order {
        Request::Promote { .. } if adoption::is_pending(context, &Scope::of(group)) => return false,
        Request::Promote { .. } => distribution::send_state(context, member),
        Request::Lease { .. } if !context.has_recent_error(member) => {
            distribution::send_state(context, member)
        }
        _ => {}
    }
    true
}

/// The server knows only the credentials with which the link was opened, which may have been replaced since.
fn send_current_login(context: &mut Context<'_>, member: Member<'_>) {
    if let Some(auth) = context.monitor.credentials().auth_of(context.ledger, &member.group.name) {
        let hash = Sha256::digest(byte_text::decode(&auth.password));
        let user = auth.user.unwrap_or_else(|| "default".to_owned());
        context.send(
            member,
            SharedRequest::CurrentLogin { user, password_hash: Secret::new(hex::encode(hash)) },
        );
    }
}

impl SharedStates {
    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.due.next()
    }

    pub(crate) fn on_role_changed(&mut self) {
        self.work.clear();
        self.sweeps.clear();
        self.comparisons.clear();
    }

    /// Not for replayed entries: after a recovery, they may be older than what the servers hold.
    pub(crate) fn on_committed(&mut self, ledger: &Ledger, decision: &Decision) {
        if let Decision::Shared { scope, change } = decision
            && let Some(record) = ledger.shared_record(scope)
        {
            self.precedence.note_commit(scope, change, &record.state);
        }
    }

    pub(crate) fn on_applied(&mut self, now: Instant, ledger: &Ledger, decision: &Decision, is_leader: bool) {
        let scope = match decision {
            Decision::Shared { scope, .. } => Some(scope.clone()),
            // The cluster may have a new shard.
            Decision::Cluster(decision) => (decision.cluster().map(|name| Scope::Cluster(name.to_owned())))
                .filter(|scope| ledger.shared_record(scope).is_some()),
            _ => None,
        };
        if matches!(decision, Decision::Remove { .. } | Decision::Cluster(_)) {
            self.sweeps.retain(|scope, _| ledger.shared_record(scope).is_some());
            self.comparisons.retain(|scope, _| ledger.shared_record(scope).is_some());
            self.precedence.retain_scopes(|scope| ledger.shared_record(scope).is_some());
        }
        if let Some(scope) = scope {
            self.due.sooner(&scope, if is_leader { now } else { now + FOLLOWER_DELAY });
        }
    }

    pub(crate) fn on_push_message(&self, context: &mut Context<'_>, address: &Address, message: &[Reply]) {
        match (message.first().and_then(Reply::as_str), context.member(address)) {
            (Some(REQUEST_PUSH), Some(member)) => self.fetch_request(context, member),
            (Some(LOGIN_PUSH), Some(member)) => send_current_login(context, member),
            _ => {}
        }
    }

    /// Called after the monitor has recorded a server's INFO.
    pub(crate) fn on_info(&mut self, context: &mut Context<'_>, address: &Address) {
        let Some(member) = context.member(address) else { return };
        let Some(report) = context.instance(member).and_then(|server| server.shared_report()) else { return };
        let (revision, has_request) = (report.revision, report.request.is_some());
        let has_edits = report.has_edits && report.sharing != UserSharing::No;
        context.monitor.note_shared_revision(context.now, address, revision);
        if has_request {
            self.fetch_request(context, member);
        }
        if has_edits && context.may_propose() {
            let scope = Scope::of(member.group);
            self.comparisons.entry(scope.clone()).or_default().begin(context, &scope);
        }
        if revision == context.ledger.shared_state(member.group).map_or(0, |state| state.revision) {
            if revision > 0 {
                self.precedence.note_current_server(address, |known| context.member(known).is_some());
            }
            let may_sweep = revision > 0 && context.may_propose();
            if may_sweep && !self.sweeps.contains_key(&Scope::of(member.group)) {
                self.due.sooner(&Scope::of(member.group), context.now);
            }
            return;
        }
        if context.leader_since.is_some() {
            self.due.sooner(&Scope::of(member.group), context.now);
        } else if !context.has_recent_error(member) {
            distribution::send_state(context, member);
        }
    }

    fn fetch_request(&self, context: &mut Context<'_>, member: Member<'_>) {
        let is_responsible = context.may_propose();
        let work = self.work.get(&Scope::of(member.group));
        let is_known = work
            .is_some_and(|work| work.requests.iter().any(|open| open.address == *member.address))
            || context.awaits(member, |sent| *sent == SharedRequest::GetRequest);
        if is_responsible && !is_known && context.revision(member).is_some() {
            context.send(member, SharedRequest::GetRequest);
        }
    }

    pub(crate) fn on_reply(
        &mut self,
        context: &mut Context<'_>,
        address: &Address,
        request: &SharedRequest,
        reply: &Reply,
    ) {
        let Some(member) = context.member(address) else { return };
        let (now, scope) = (context.now, Scope::of(member.group));
        let body = reply.as_str().unwrap_or_default().as_bytes();
        match request {
            SharedRequest::Update(_) => {
                match reply
                    .as_integer()
                    .and_then(|own| u64::try_from(own).ok())
                    .filter(|own| Some(*own) >= request.revision())
                {
                    Some(revision) => context.monitor.note_shared_revision(now, address, revision),
                    None => {
                        // An error may quote the arguments, which hold password hashes.
                        let error = reply.error().and_then(|text| text.split('{').next());
                        context.monitor.note_shared_error(
                            now,
                            address,
                            error.unwrap_or("it ignored the shared state"),
                        );
                    }
                }
                if context.leader_since.is_none() {
                    return;
                }
            }
            SharedRequest::GetState => match SharedState::decode(body) {
                Ok(state) => {
                    context.monitor.note_shared_revision(now, address, state.revision);
                    self.work.entry(scope.clone()).or_default().fetched = Some((address.clone(), state));
                }
                Err(error) => {
                    context.monitor.note_shared_error(now, address, reply.error().unwrap_or(&error))
                }
            },
            SharedRequest::GetRequest => {
                let Some(open) = OpenRequest::decode(now, address, body) else { return };
                self.work.entry(scope.clone()).or_default().requests.push(open);
            }
            SharedRequest::CheckUsers(request) => {
                let mut open = self.work.get_mut(&scope).into_iter().flat_map(|work| &mut work.requests);
                if let Some(open) = open.find(|open| open.request.id == request.id) {
                    open.note_check(address, reply.as_str().filter(|_| reply.error().is_none()));
                }
            }
            SharedRequest::NeededTombstones(query) => {
                if let Some(sweep) = self.sweeps.get_mut(&scope) {
                    sweep.on_reply(address, query, reply);
                }
            }
            SharedRequest::GetChangedLines => {
                if let Some(comparison) = self.comparisons.get_mut(&scope) {
                    comparison.on_reply(context, address, body);
                }
                return;
            }
            SharedRequest::CheckSettings(_)
            | SharedRequest::ShareEdits(_)
            | SharedRequest::CurrentLogin { .. }
            | SharedRequest::EndRequest { .. } => return,
        }
        self.due.sooner(&scope, now);
    }

    /// Does the work of one scope that is due. Returns a change to propose.
    pub(crate) fn run(&mut self, context: &mut Context<'_>) -> Option<(Scope, SharedChange)> {
        let scope = self.due.pop_due(context.now)?;
        let mut work = self.work.remove(&scope).unwrap_or_default();
        if context.leader_since.is_none() {
            distribution::poll_servers(context, &scope);
            return None;
        }
        distribution::update_servers(context, &scope);
        let is_idle = work.proposed <= context.ledger.applied;
        let mut change = None;
        if is_idle && context.may_propose() {
            change = work.adopt(context, &scope, &self.precedence).or_else(|| self.sweep(context, &scope));
        } else if !context.is_fresh {
            // The next INFO starts it again.
            self.sweeps.remove(&scope);
        }
        let requested = work.advance_requests(context, &scope, is_idle && change.is_none());
        if let Some(sweep) = self.sweeps.get_mut(&scope).filter(|_| std::mem::take(&mut work.needs_room)) {
            sweep.hurry(context, &scope);
            self.due.sooner(&scope, context.now);
        }
        let change = change.or(requested);
        if !is_idle || change.is_some() || !work.requests.is_empty() || adoption::is_pending(context, &scope)
        {
            self.due.sooner(&scope, context.now + POLL_INTERVAL);
            self.work.insert(scope.clone(), work);
        }
        Some((scope, change?))
    }

    fn sweep(&mut self, context: &mut Context<'_>, scope: &Scope) -> Option<SharedChange> {
        context.ledger.shared_record(scope)?;
        let sweep = self.sweeps.entry(scope.clone()).or_default();
        let change = sweep.advance(context, scope);
        if let Some(at) = sweep.next_deadline() {
            self.due.sooner(scope, at.max(context.now + POLL_INTERVAL));
        }
        change
    }

    pub(crate) fn proposed(&mut self, scope: &Scope, index: u64) {
        if let Some(work) = self.work.get_mut(scope) {
            work.proposed = index;
        }
    }
}

impl Work {
    fn adopt(
        &mut self,
        context: &mut Context<'_>,
        scope: &Scope,
        precedence: &Precedence,
    ) -> Option<SharedChange> {
        if let Some((address, mut state)) = self.fetched.take()
            && let Some(member) = context.member(&address).filter(|member| Scope::of(member.group) == *scope)
            && context.unknown_revision(member) == Some(state.revision)
        {
            if !Safeguard::AdoptSharedState.is_enabled() {
                return Some(SharedChange::Supersede(state.revision));
            }
            if let Some(record) = context.ledger.shared_record(scope) {
                precedence.protect(scope, &record.state, &address, &mut state);
            }
            match adoption::next_change(context, member, &state) {
                Ok((change, is_last)) => {
                    self.fetched = (!is_last).then(|| (address.clone(), state));
                    return Some(change);
                }
                Err(error) => context.monitor.note_shared_error(context.now, &address, &error),
            }
        }
        adoption::read_unknown_states(context, scope);
        None
    }

    fn advance_requests(
        &mut self,
        context: &mut Context<'_>,
        scope: &Scope,
        is_idle: bool,
    ) -> Option<SharedChange> {
        let mut change = None;
        self.requests.retain_mut(|open| {
            let address = open.address.clone();
            let Some(origin) = context.member(&address).filter(|member| Scope::of(member.group) == *scope)
            else {
                return false;
            };
            match open.next_step(context, scope, origin, is_idle && change.is_none()) {
                Step::Wait => {}
                Step::DropTombstones => self.needs_room = true,
                Step::Propose(next) => change = Some(next),
                Step::End(outcome) => {
                    distribution::send_state(context, origin);
                    context.send(origin, SharedRequest::EndRequest { id: open.request.id, outcome });
                    return false;
                }
            }
            true
        });
        change
    }
}
