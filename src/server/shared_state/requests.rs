//! The queue of ACL changes. The first one is offered to the leader, in parts if it is large. A command takes
//! effect here only when the committed state arrives, so a failed request changes nothing.

use super::change::{Change, Part, is_revocation};
use super::lockout::SentinelLogins;
use super::users::{Updates, Users};
use super::{Peers, lockout};
use crate::base::model::shared_state::{LOGIN_PUSH, REQUEST_PUSH, RequestOutcome, SharedState};
use crate::base::resp::{Protocol, Writer};
use crate::base::session::acl::User;
use crate::base::session::login::Login;
use crate::base::session::{Class, Close, SessionId};
use crate::base::stdx::text::one_line;
use crate::base::stdx::time::{Duration, Instant};
use crate::server::Level;
use crate::server::context::Context;
use bytes::Bytes;
use std::collections::{BTreeSet, VecDeque};

const QUEUE_MAX: usize = 1024;
const PUSH_PERIOD: Duration = Duration::from_millis(100);
/// Longer than an election.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Until the server's own changes are offered again after a refusal.
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// How long the sentinels get to name their current credentials before a change is refused as a lockout.
const LOCKOUT_GRACE: Duration = Duration::from_millis(300);
const NO_LEADER: &str = "TRYAGAIN no sentinel leader has confirmed this ACL change, which may still take effect; \
                         see `vedette status`, or send CONFIG SET share-users no to change only this server";
const OLD_LEADER: &str = "TRYAGAIN the sentinel leader would change only this server; upgrade the sentinels";

#[derive(Default)]
pub(super) struct Requests {
    queue: VecDeque<Queued>,
    /// The request for the first change, and all updates that this change still needs.
    open: Option<(Part, Updates)>,
    due_at: Option<Instant>,
    own_not_before: Instant,
    /// When the first change began to wait for `logins`.
    logins_asked_at: Option<Instant>,
    logins: SentinelLogins,
}

struct Queued {
    /// `None` for a change that the server makes by itself.
    client: Option<SessionId>,
    change: Change,
    /// The start of the timeout. Each commit restarts it, because a long queue is not a failure.
    since: Option<Instant>,
    /// The users of the parts that are committed.
    committed: BTreeSet<String>,
    /// How many users the change has deleted without the group.
    deleted_locally: usize,
}

impl Requests {
    pub(super) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    pub(super) fn open(&self) -> Option<&Part> {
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
        self.queue.push_back(Queued::new(client, change));
        Ok(())
    }

    /// A sentinel has named the credentials with which it would log in now.
    pub(super) fn note_login(&mut self, sentinel: SessionId, login: Login) {
        if self.logins_asked_at.is_some() {
            self.logins.insert(sentinel, login);
        }
    }

    /// Queues a change of the server's own, unless one of its kind is waiting.
    pub(super) fn push_once(&mut self, change: Change) {
        let kind = std::mem::discriminant(&change);
        if !self.queue.iter().any(|queued| std::mem::discriminant(&queued.change) == kind) {
            self.queue.push_back(Queued::new(None, change));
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
        let has_sentinel = peers.is_some_and(|peers| peers.supervisor.fleet_sessions().next().is_some());
        if has_sentinel && users.has_changes_to_offer() && now >= self.own_not_before {
            self.push_once(Change::Own);
        }
        for queued in self.queue.iter_mut().rev().take_while(|queued| queued.since.is_none()) {
            queued.since = Some(now);
        }
        while self.due_at.is_none_or(|at| now >= at)
            && let Some(first) = self.queue.front_mut()
        {
            let waited = now.since(first.since.unwrap_or(now));
            let result = match peers {
                _ if waited >= TIMEOUT => Some(Err(timeout_error(cx, peers))),
                Some(peers) => self.offer(cx, users, state, peers, now),
                None => Some(first.apply_locally(cx, users, state)),
            };
            match result {
                Some(result) => self.finish(cx, users, state, now, result),
                None => self.due_at = Some(now + PUSH_PERIOD),
            }
        }
    }

    pub(super) fn end(
        &mut self,
        cx: &mut Context,
        users: &mut Users,
        state: &SharedState,
        now: Instant,
        id: u64,
        outcome: RequestOutcome,
    ) {
        let Some((part, updates)) = self.open.take_if(|(part, _)| part.id() == id) else { return };
        self.due_at = None;
        let Some(first) = self.queue.front_mut() else { return };
        let has_more_parts = outcome == RequestOutcome::Applied && part.names().len() < updates.len();
        let result = match outcome {
            RequestOutcome::Conflict => return,
            RequestOutcome::Applied => {
                first.committed.extend(part.names().cloned());
                Ok(())
            }
            RequestOutcome::Failed(error) => Err(error),
            RequestOutcome::Local(_) => Err(OLD_LEADER.to_owned()),
        };
        if result.is_ok() {
            self.queue.iter_mut().for_each(|queued| queued.since = Some(now));
        }
        if !has_more_parts {
            self.finish(cx, users, state, now, result);
        }
    }

    /// Offers the first change to the sentinels. Returns its result if it ends without them.
    fn offer(
        &mut self,
        cx: &mut Context,
        users: &Users,
        state: &SharedState,
        peers: Peers<'_>,
        now: Instant,
    ) -> Option<Result<(), String>> {
        if self.open.is_none() {
            let first = self.queue.front()?;
            let mut updates = match first.updates(cx, users, state) {
                Ok(updates) if !updates.is_empty() => updates,
                result => return Some(result.map(drop)),
            };
            // The lockout check needs a sentinel's login.
            peers.supervisor.fleet_sessions().next()?;
            let is_own = matches!(first.change, Change::Own);
            if let Err(refusal) = lockout::check(cx, peers, &self.logins, &updates) {
                if now.since(*self.logins_asked_at.get_or_insert(now)) < LOCKOUT_GRACE {
                    notify_sentinels(cx, peers, LOGIN_PUSH);
                    return None;
                }
                // Edits are independent, and no other may keep a revocation from the group.
                updates.retain(|name, user| {
                    let alone = || Updates::from([(name.clone(), user.clone())]);
                    is_own && lockout::check(cx, peers, &self.logins, &alone()).is_ok()
                });
                if updates.is_empty() {
                    return Some(Err(refusal));
                }
            }
            let revokes = |name: &str, user: &Option<User>| is_revocation(cx, state, name, user.as_ref());
            if is_own && updates.iter().any(|(name, user)| revokes(name, user)) {
                updates.retain(|name, user| revokes(name, user));
            }
            match first.change.first_part(cx, users, state, &updates) {
                Ok(part) => self.open = Some((part, updates)),
                Err(error) => return Some(Err(error)),
            }
        }
        notify_sentinels(cx, peers, REQUEST_PUSH);
        None
    }

    /// Removes the first change and answers its client.
    fn finish(
        &mut self,
        cx: &mut Context,
        users: &mut Users,
        state: &SharedState,
        now: Instant,
        result: Result<(), String>,
    ) {
        (self.open, self.due_at, self.logins_asked_at) = (None, None, None);
        self.logins.clear();
        let Some(Queued { client, change, committed, deleted_locally, .. }) = self.queue.pop_front() else {
            return;
        };
        let mut reply = Vec::new();
        let mut out = Writer::new(&mut reply, Protocol::Resp2);
        match (result, change) {
            (Ok(()), Change::Own) => {
                // The changes stay until their entries arrive.
                self.own_not_before = now + PUSH_PERIOD;
                users.on_offer_taken();
            }
            (Err(error), Change::Own) => {
                self.own_not_before = now + RETRY_DELAY;
                users.on_offer_failed(cx, &error);
            }
            (Err(error), _) if committed.is_empty() => out.error(&one_line(&error)),
            (Err(error), _) => {
                out.error(&one_line(&format!("{error}; {} users are already changed", committed.len())));
            }
            (Ok(()), Change::DeleteUsers(names)) => {
                out.integer((users.count_deletions(&names).max(deleted_locally)) as i64);
            }
            (Ok(()), Change::Load(files)) => {
                users.on_loaded(cx, state, files, client);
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
    fn new(client: Option<SessionId>, change: Change) -> Self {
        Queued { client, change, since: None, committed: BTreeSet::new(), deleted_locally: 0 }
    }

    /// What is left to do.
    fn updates(&self, cx: &Context, users: &Users, state: &SharedState) -> Result<Updates, String> {
        let mut updates = self.change.updates(cx, users, state)?;
        updates.retain(|name, _| !self.committed.contains(name));
        Ok(updates)
    }

    fn apply_locally(
        &mut self,
        cx: &mut Context,
        users: &mut Users,
        state: &SharedState,
    ) -> Result<(), String> {
        let (updates, reason) = (self.updates(cx, users, state)?, "this server does not share users");
        match self.change {
            Change::Adopt { .. } => return Err(format!("ERR the users cannot be shared: {reason}")),
            Change::Own => return Err(format!("TRYAGAIN {reason}")),
            Change::DefaultPasswords => {}
            _ => {
                cx.log(Level::Warning, format!("an ACL change applies to this server only: {reason}"));
                let count = cx.hub.auth.acl.table().len();
                users.install(cx, updates, self.client);
                self.deleted_locally = count.saturating_sub(cx.hub.auth.acl.table().len());
            }
        }
        Ok(())
    }
}

fn timeout_error(cx: &Context, peers: Option<Peers<'_>>) -> String {
    let sentinels = peers.into_iter().flat_map(|peers| peers.supervisor.fleet_sessions());
    let mut users = sentinels.filter_map(|id| cx.hub.session(id)).map(|session| &session.user);
    match users.find(|user| !cx.hub.auth.acl.allows(user, "vedette|getrequest")) {
        Some(user) => format!(
            "TRYAGAIN the sentinels' user '{user}' may not read this ACL change; {}",
            grant_remedy(user)
        ),
        None => NO_LEADER.to_owned(),
    }
}

/// The commands take effect at once, also for a shared user. The files keep the rule for a user that is not shared.
pub(crate) fn grant_remedy(user: &str) -> String {
    format!(
        "give it +vedette in every server's file, and send each server CONFIG SET share-users no, ACL SETUSER {user} \
         +vedette and, if it shared users before, CONFIG SET share-users yes"
    )
}

/// The server does not know which sentinel leads.
fn notify_sentinels(cx: &Context, peers: Peers<'_>, push: &str) {
    let mut message = Vec::new();
    let mut out = Writer::new(&mut message, Protocol::Resp3);
    out.push(1);
    out.bulk(push.as_bytes());
    let (message, bytes_max) = (Bytes::from(message), cx.hub.settings.output_bytes_max(Class::Normal));
    for session in peers.supervisor.fleet_sessions().filter_map(|id| cx.hub.session(id)) {
        session.outbox.push_at_once(message.clone(), bytes_max);
    }
}
