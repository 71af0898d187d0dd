//! Commands that block on keys: BLPOP and related commands, and the stream reads in `reads`.
//!
//! Each first tries its non-blocking counterpart (LPOP, LMOVE, LMPOP, ZPOPMIN, ZMPOP). When a key is
//! modified, the clients that wait for its type run their commands again, in arrival order. Inside EXEC these
//! commands never block.

mod cluster;
pub(crate) mod commands;
mod kind;
mod reads;
#[cfg(test)]
mod tests;
mod waits;

use crate::base::model::Address;
use crate::base::model::info::InfoWriter;
use crate::base::resp::{Protocol, Writer};
use crate::base::session::acl::catalogue;
use crate::base::session::memory::watch_bytes;
use crate::base::session::{Session, SessionId};
use crate::base::stdx::time::{Instant, Now};
use crate::data::commands::CommandError;
use crate::server::context::Context;
use crate::server::pipeline::admit::redirect_error;
use crate::server::proxied::link;
use bytes::Bytes;
pub(crate) use commands::Request;
pub(crate) use kind::Kind;
use std::sync::Arc;
pub(crate) use waits::Blocking;
pub(crate) use waits::{BlockedCommand, ReadyKey};

/// The error that Redis sends to blocked clients when a master becomes a replica.
const DEMOTED: &str =
    "UNBLOCKED force unblock from blocking operation, instance state changed (master -> replica?)";

impl Blocking {
    /// Blocks a client whose command has found no data. The event loop wakes at `next_tick` in any case.
    pub(crate) fn block(
        &mut self,
        cx: &mut Context,
        session: &mut Session,
        now: Now,
        next_tick: Instant,
        request: Request<'_>,
    ) {
        let Request { kind, argv, keys, timeout, claims } = request;
        let argv: Arc<[Box<[u8]>]> = match kind {
            Kind::Read { .. } => reads::resolve_last_ids(&cx.keyspace, now, session.db, argv).into(),
            _ => self.store_argv(session.db, keys.first().copied().unwrap_or_default(), kind, argv),
        };
        if session.is_attached && kind == (Kind::Read { group: false }) {
            link::report_stream_ids(session, &argv[argv.len() - keys.len()..]);
        }
        let argv_bytes: usize = argv.iter().map(|arg| size_of_val(arg) + arg.len()).sum();
        let key_bytes: usize = keys.iter().map(|key| watch_bytes(key)).sum();
        let wakeup = self.next_wakeup().map_or(next_tick, |wakeup| wakeup.min(next_tick));
        let is_tracked = !kind.writes() && cx.hub.tracking.remembers(session.id);
        let command = BlockedCommand { id: session.id, kind, protocol: session.protocol, is_tracked, argv };
        self.add(command, session.db, keys, timeout.map(|timeout| now.mono + timeout));
        self.needs_wakeup |= self.next_wakeup().is_some_and(|new| new < wakeup);
        if claims {
            self.claimers.insert(session.id);
        }
        cx.block(session);
        session
            .outbox
            .allow_read_ahead(usize::try_from(cx.config.query_buffer_bytes_max).unwrap_or(usize::MAX));
        session.memory.blocked_command = argv_bytes + key_bytes;
    }

    /// Unblocks a client with a null reply or with `error`. Returns whether it was blocked on keys.
    pub(crate) fn end_wait(&mut self, cx: &mut Context, id: SessionId, error: Option<&str>) -> bool {
        let Some(wait) = self.waits.get(&id) else { return false };
        let mut reply = Vec::new();
        let mut out = Writer::new(&mut reply, wait.command.protocol);
        match error {
            Some(error) => out.error(error),
            // Redis replies with a null array on timeout, even where the non-blocking reply is a null bulk
            // string.
            None => out.null_array(),
        }
        self.forget(id);
        // A timeout shows that the keys are empty, which may be the result of an uncommitted write.
        let gated = cx.hub.open_batch.hold().filter(|_| error.is_none());
        cx.unblock(id, Bytes::from(reply), gated);
        true
    }

    /// Ends any wait of a client that this server can no longer serve.
    fn refuse_wait(&mut self, cx: &mut Context, id: SessionId, error: &str) {
        self.forget(id);
        if !link::refuse_blocked(cx, id, error) {
            let mut reply = Vec::new();
            Writer::new(&mut reply, Protocol::Resp2).error(error);
            cx.unblock(id, Bytes::from(reply), None);
        }
    }

    pub(crate) fn expire(&mut self, cx: &mut Context, now: Now) {
        while let Some(&(deadline, id)) = self.deadlines.first() {
            if deadline > now.mono {
                return;
            }
            self.end_wait(cx, id, None);
            self.last_timeout = now.mono;
        }
    }

    /// Ends the waits of clients that declared CLIENT CAPA redirect, which keep their connections.
    pub(crate) fn redirect(&mut self, cx: &mut Context, master: &Address) {
        let error = redirect_error(master);
        let follows_redirects =
            |id: &SessionId| cx.hub.session(*id).is_some_and(|session| session.follows_redirects);
        let ids: Vec<_> = self.waits.keys().copied().filter(follows_redirects).collect();
        for id in ids {
            self.refuse_wait(cx, id, &error);
        }
    }

    /// After an ACL change, fails the blocked clients that may no longer access their keys, before they are
    /// served.
    pub(crate) fn end_forbidden_waits(&mut self, cx: &mut Context) {
        let version = cx.hub.auth.acl.version();
        if self.is_empty() || std::mem::replace(&mut self.allowed_at, version) == version {
            return;
        }
        let refusal = |(id, argv): (SessionId, &[Box<[u8]>])| {
            let argv: Vec<&[u8]> = argv.iter().map(|word| &**word).collect();
            let session = cx.hub.session(id)?;
            let user = cx.hub.auth.acl.user(&session.user)?;
            let keys = cx.table.command(argv[0])?.key_positions(&argv);
            let denied = user.check(catalogue::of_request(&argv), &argv, keys, cx.hub.db_context(session))?;
            Some((id, cx.hub.permission_error(session, Some(denied), &argv)))
        };
        let refusals: Vec<(SessionId, String)> = self.asked().filter_map(refusal).collect();
        for (id, refusal) in refusals {
            self.end_wait(cx, id, Some(&refusal));
        }
    }

    /// Unblocks all clients, and `others`, after this server stops being a master. Their connections are closed so
    /// that they rediscover the master. With `cut_off` no error is sent first, because some job queues give up on
    /// the first error.
    pub(crate) fn disconnect_all(
        &mut self,
        cx: &mut Context,
        others: impl Iterator<Item = SessionId>,
        cut_off: bool,
    ) {
        let ids: Vec<_> = self.waits.keys().copied().chain(others).collect();
        for id in ids {
            let Some(session) = cx.hub.session_mut(id) else { continue };
            let outbox = session.outbox.clone();
            if cut_off && !session.is_attached {
                // Closed before it resumes, or the next request's reply would be taken for this one's.
                session.drops_blocked_reply = true;
                outbox.close_gracefully();
            }
            self.refuse_wait(cx, id, DEMOTED);
            outbox.close_gracefully();
        }
    }

    /// Appends to the Clients section of INFO.
    pub(crate) fn info(&self, out: &mut InfoWriter) {
        out.field("clients_in_timeout_table", self.with_timeout())
            .field("total_blocking_keys", self.keys())
            .field("total_blocking_keys_on_nokey", self.keys_missed());
    }
}

impl ReadyKey {
    /// Takes the result of a retry. Returns whether `out` has a reply; otherwise the client stays blocked.
    pub(crate) fn complete_retry(
        &mut self,
        cx: &Context,
        kind: Kind,
        argv: &[&[u8]],
        result: Result<bool, CommandError>,
        out: &mut Writer<'_>,
    ) -> bool {
        match result {
            Ok(true) => {}
            Ok(false) => {
                self.is_empty |= !kind.is_read();
                return false;
            }
            Err(error) if kind == (Kind::Read { group: true }) => {
                out.error(&reads::missing_group_error(cx, self.db, argv, &error));
            }
            Err(error) => out.error(&error.to_string()),
        }
        true
    }
}
