//! The queue of ACL changes. The first one is offered to the leader as a [`UserRequest`]. It takes effect here only
//! when the committed state arrives, so a failed request changes nothing.

use super::change::Change;
use super::users::{Updates, Users};
use super::{Peers, lockout};
use crate::model::shared_state::{REQUEST_PUSH, RequestOutcome, SharedState, UserRequest};
use crate::resp::{Protocol, Writer};
use crate::server::Level;
use crate::server::context::Context;
use crate::session::{Class, Close, SessionId};
use crate::stdx::text::one_line;
use crate::stdx::time::{Duration, Instant};
use bytes::Bytes;
use std::collections::VecDeque;

const QUEUE_MAX: usize = 1024;
const PUSH_PERIOD: Duration = Duration::from_millis(100);
/// Longer than an election.
const TIMEOUT: Duration = Duration::from_secs(5);
/// A script may remove a password right after it has given the sentinels a new one, which they have yet to try.
const LOCKOUT_GRACE: Duration = Duration::from_millis(300);
const NO_LEADER: &str = "TRYAGAIN no sentinel leader has confirmed this ACL change, which may still take effect; \
                         see `vedette status`, or send CONFIG SET share-users no to change only this server";

#[derive(Default)]
pub(super) struct Requests {
    queue: VecDeque<Queued>,
    /// The request for the first change, and its result.
    open: Option<(UserRequest, Updates)>,
    due_at: Option<Instant>,
}

struct Queued {
    /// `None` for a change that the server makes by itself.
    client: Option<SessionId>,
    change: Change,
    /// The start of the timeout. Each commit restarts it, because a long queue is not a failure.
    since: Option<Instant>,
}

impl Requests {
    pub(super) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    pub(super) fn open(&self) -> Option<&UserRequest> {
        self.open.as_ref().map(|(request, _)| request)
    }

    pub(super) fn current_client(&self) -> Option<SessionId> {
        self.queue.front()?.client
    }

    pub(super) fn next_wakeup(&self) -> Option<Instant> {
        self.due_at
    }

    pub(super) fn push(&mut self, client: Option<SessionId>, change: Change) -> Result<(), String> {
        if self.queue.len() >= QUEUE_MAX {
            return Err(format!("TRYAGAIN {QUEUE_MAX} ACL changes are already waiting for the sentinels"));
        }
        self.queue.push_back(Queued { client, change, since: None });
        Ok(())
    }

    /// Queues a change of the server's own, unless one of its kind is waiting.
    pub(super) fn push_once(&mut self, change: Change) {
        let kind = std::mem::discriminant(&change);
        if !self.queue.iter().any(|queued| std::mem::discriminant(&queued.change) == kind) {
            self.queue.push_back(Queued { client: None, change, since: None });
        }
    }

    /// Opens the next request, reminds the sentinels of it, and enforces the timeout. `peers` is `None` if users
    /// are not shared now.
    pub(super) fn advance(
        &mut self,
        cx: &mut Context,
        users: &mut Users,
        state: &SharedState,
        peers: Option<Peers<'_>>,
        now: Instant,
    ) {
        for queued in self.queue.iter_mut().rev().take_while(|queued| queued.since.is_none()) {
            queued.since = Some(now);
        }
        while self.due_at.is_none_or(|at| now >= at)
            && let Some(first) = self.queue.front()
        {
            let waited = now.since(first.since.unwrap_or(now));
            let result = match peers {
                _ if waited >= TIMEOUT => Some(Err(NO_LEADER.to_owned())),
                Some(peers) => self.offer(cx, users, state, peers, waited),
                None => Some(first.change.updates(cx, users, state).and_then(|updates| {
                    first.apply_locally(cx, users, updates, "this server does not share users")
                })),
            };
            match result {
                Some(result) => self.finish(cx, users, result),
                None => self.due_at = Some(now + PUSH_PERIOD),
            }
        }
    }

    pub(super) fn end(
        &mut self,
        cx: &mut Context,
        users: &mut Users,
        now: Instant,
        id: u64,
        outcome: RequestOutcome,
    ) {
        let Some((_, updates)) = self.open.take_if(|(request, _)| request.id == id) else { return };
        self.due_at = None;
        let result = match (outcome, self.queue.front()) {
            (RequestOutcome::Conflict, _) | (_, None) => return,
            (RequestOutcome::Applied, _) => Ok(()),
            (RequestOutcome::Failed(error), _) => Err(error),
            (RequestOutcome::Local(reason), Some(first)) => first.apply_locally(cx, users, updates, &reason),
        };
        if result.is_ok() {
            self.queue.iter_mut().for_each(|queued| queued.since = Some(now));
        }
        self.finish(cx, users, result);
    }

    /// Offers the first change to the sentinels. Returns its result if it ends without them.
    fn offer(
        &mut self,
        cx: &mut Context,
        users: &Users,
        state: &SharedState,
        peers: Peers<'_>,
        waited: Duration,
    ) -> Option<Result<(), String>> {
        if self.open.is_none() {
            let change = &self.queue.front()?.change;
            let updates = match change.updates(cx, users, state) {
                Ok(updates) if !updates.is_empty() => updates,
                result => return Some(result.map(drop)),
            };
            // The lockout check needs a sentinel's login.
            peers.supervisor.fleet_sessions().next()?;
            if let Err(refusal) = lockout::check(cx, peers, &updates) {
                return (waited >= LOCKOUT_GRACE).then_some(Err(refusal));
            }
            match change.request(cx, users, state, &updates) {
                Ok(request) => self.open = Some((request, updates)),
                Err(error) => return Some(Err(error)),
            }
        }
        notify_sentinels(cx, peers);
        None
    }

    /// Removes the first change and answers its client.
    fn finish(&mut self, cx: &mut Context, users: &mut Users, result: Result<(), String>) {
        (self.open, self.due_at) = (None, None);
        let Some(Queued { client, change, .. }) = self.queue.pop_front() else { return };
        let mut reply = Vec::new();
        let mut out = Writer::new(&mut reply, Protocol::Resp2);
        match (result, change) {
            (Err(error), Change::Replace(_)) => {
                let message =
                    format!("aclfile: the edited users were not changed ({error}); retry with ACL LOAD");
                cx.log(Level::Error, message);
            }
            (Err(error), _) => out.error(&one_line(&error)),
            (Ok(()), Change::DeleteUsers(names)) => out.integer(users.count_deletions(&names) as i64),
            (Ok(()), Change::Load(loaded)) => {
                users.set_files(cx, loaded);
                out.ok();
            }
            (Ok(()), _) => out.ok(),
        }
        let Some(client) = client else { return };
        cx.unblock(client, Bytes::from(reply), None);
        if let Some(session) = cx.hub.session(client).filter(|session| cx.hub.is_forbidden(session)) {
            session.outbox.kill(Close::AfterFlush);
        }
    }
}

impl Queued {
    fn apply_locally(
        &self,
        cx: &mut Context,
        users: &mut Users,
        updates: Updates,
        reason: &str,
    ) -> Result<(), String> {
        match self.change {
            Change::Adopt { .. } => return Err(format!("ERR the users cannot be shared: {reason}")),
            Change::KeepDeletions | Change::DefaultPasswords => {}
            _ => {
                cx.log(Level::Warning, format!("an ACL change applies to this server only: {reason}"));
                users.install(cx, updates, self.client);
            }
        }
        Ok(())
    }
}

/// The server does not know which sentinel leads.
fn notify_sentinels(cx: &Context, peers: Peers<'_>) {
    let mut message = Vec::new();
    let mut out = Writer::new(&mut message, Protocol::Resp3);
    out.push(1);
    out.bulk(REQUEST_PUSH.as_bytes());
    let (message, bytes_max) = (Bytes::from(message), cx.hub.settings.output_bytes_max(Class::Normal));
    for session in peers.supervisor.fleet_sessions().filter_map(|id| cx.hub.session(id)) {
        session.outbox.push_at_once(message.clone(), bytes_max);
    }
}
