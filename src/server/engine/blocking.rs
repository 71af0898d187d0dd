//! Runs blocking commands, and runs them again when their keys change.

use super::Server;
use crate::base::model::cluster::key_slot;
use crate::base::resp::Writer;
use crate::base::session::Session;
use crate::base::stdx::time::{Instant, Now};
use crate::data::commands::CommandError;
use crate::data::commands::stream::read;
use crate::server::blocking::{BlockedCommand, Kind, ReadyKey, Request, commands};
use crate::server::cluster::routing::Access;
use crate::server::proxied::link;
use crate::server::{Handler, ServerRow};
use bytes::Bytes;

type Done = Result<(), CommandError>;

pub(crate) const ROWS: &[ServerRow] = &[
    commands::BLPOP.run(|s, c, now, argv, out| s.pop(Kind::Pop("LPOP"), c, now, argv, out)),
    commands::BRPOP.run(|s, c, now, argv, out| s.pop(Kind::Pop("RPOP"), c, now, argv, out)),
    commands::BLMOVE.run(|s, c, now, argv, out| s.pop(Kind::Move, c, now, argv, out)),
    commands::BRPOPLPUSH.run(|s, c, now, argv, out| s.pop(Kind::Move, c, now, argv, out)),
    commands::BLMPOP.run(|s, c, now, argv, out| s.pop(Kind::Many("LMPOP"), c, now, argv, out)),
    commands::BZPOPMIN.run(|s, c, now, argv, out| s.pop(Kind::ZPop("ZPOPMIN"), c, now, argv, out)),
    commands::BZPOPMAX.run(|s, c, now, argv, out| s.pop(Kind::ZPop("ZPOPMAX"), c, now, argv, out)),
    commands::BZMPOP.run(|s, c, now, argv, out| s.pop(Kind::Many("ZMPOP"), c, now, argv, out)),
];

/// Handlers that replace the non-blocking data commands of the same names.
pub(crate) const OVERRIDES: &[(&str, Handler)] = &[
    ("xread", |s, c, now, argv, out| s.read_streams(Kind::Read { group: false }, c, now, argv, out)),
    ("xreadgroup", |s, c, now, argv, out| s.read_streams(Kind::Read { group: true }, c, now, argv, out)),
];

impl Server {
    fn pop(&mut self, kind: Kind, c: &mut Session, now: Now, argv: &[&[u8]], out: &mut Writer<'_>) -> Done {
        // An invalid timeout is an error even if there is data.
        let request = Request::parse(kind, argv)?;
        if !self.try_without_blocking(now, c.db, kind, argv, out)? {
            self.block_on_keys(c, now, kind, request, out);
        }
        Ok(())
    }

    fn read_streams(
        &mut self,
        kind: Kind,
        c: &mut Session,
        now: Now,
        argv: &[&[u8]],
        out: &mut Writer<'_>,
    ) -> Done {
        if !self.try_without_blocking(now, c.db, kind, argv, out)? {
            self.block_on_keys(c, now, kind, Request::parse(kind, argv)?, out);
        }
        Ok(())
    }

    fn block_on_keys(
        &mut self,
        session: &mut Session,
        now: Now,
        kind: Kind,
        request: Option<Request<'_>>,
        out: &mut Writer<'_>,
    ) {
        match request {
            Some(request) if !self.propagation.in_exec => {
                self.blocking.block(&mut self.cx, session, now, self.next_cron, request)
            }
            _ => kind.write_null(out),
        }
    }

    /// Returns whether the command found data and wrote a reply.
    fn try_without_blocking(
        &mut self,
        now: Now,
        db: usize,
        kind: Kind,
        argv: &[&[u8]],
        out: &mut Writer<'_>,
    ) -> Result<bool, CommandError> {
        let handler = kind.handler(&self.cx.table).ok_or("ERR this command is not available")?;
        kind.attempt(argv, out, |argv, out| {
            let writes = self.propagation.writes;
            self.call_data(now, db, handler, argv, out)?;
            Ok(self.propagation.writes != writes)
        })
    }

    /// Serves clients blocked on keys modified since the last call, in arrival order.
    #[inline]
    pub(crate) fn serve_ready(&mut self, now: Now) {
        if !self.blocking.is_empty() || self.blocking.has_ready() {
            self.serve_blocked_clients(now);
        }
    }

    fn serve_blocked_clients(&mut self, now: Now) {
        self.blocking.end_forbidden_waits(&mut self.cx);
        if !self.blocking.has_ready() {
            return;
        }
        // The command that changed the keys may have been slow.
        let now = self.cx.metrics.clock().map_or(now, |clock| now.advanced_to(clock()));
        // Serving a blocked client is a write, so it needs the write lease and must not be refused. The keys
        // stay queued until the first tick at which it can run.
        if self.restore.holds_clients()
            || self.replication.lacks_lease(now.mono)
            || self.commits.is_refusing()
        {
            return;
        }
        while let Some(mut ready) = self.blocking.next_ready() {
            while let Some(retry) = self.blocking.next_retry(&self.cx.keyspace, &mut ready) {
                self.cx.hub.defer_invalidations(retry.id);
                self.retry_blocked(now, &mut ready, retry);
                self.cx.hub.send_deferred_invalidations();
            }
        }
    }

    fn retry_blocked(&mut self, now: Now, ready: &mut ReadyKey, command: BlockedCommand) {
        let BlockedCommand { id, kind, protocol, is_tracked, argv } = command;
        let access = if kind.writes() { Access::Write } else { Access::ReplicaRead };
        if self.cx.config.cluster.enabled && !self.router(now.mono).serves_slot(key_slot(&ready.key), access)
        {
            return;
        }
        let mut reply = Vec::new();
        let mut out = Writer::new(&mut reply, protocol);
        let (is_nested, writes) = (self.begin_deferred_recording(id), self.propagation.writes);
        let key = ready.key.clone();
        let mut argv = kind.retry_argv(&argv, &key, self.cx.config.compatibility.has_latest_forms());
        if kind == (Kind::Read { group: true }) {
            self.blocking.narrow_group_read(&self.cx, now, ready, &mut argv);
        }
        let result = self.try_without_blocking(now, ready.db, kind, &argv, &mut out);
        let is_served = ready.complete_retry(&self.cx, kind, &argv, result, &mut out);
        if self.propagation.is_recording {
            if is_served && self.propagation.writes != writes {
                self.cx.completions.push_deferred_write(id, &reply);
            }
            self.end_deferred_recording(id, ready.db, is_nested);
        }
        if is_served {
            // The writes that woke the client have removed their keys from the tracking table.
            if is_tracked {
                self.cx.hub.keys_were_read(id, argv[read::key_positions(&argv)].iter().copied());
            }
            self.blocking.forget(id);
            // A supervised replica never has a lease, so a gated reply to XREAD would never be sent.
            let gated = (self.replication.is_master() || !self.is_supervised())
                .then(|| self.persistence.hold(&self.cx));
            self.cx.unblock(id, Bytes::from(reply), gated);
        }
    }

    pub(super) fn signal_claimable_entries(&mut self, now: Now) {
        // Claiming is a write.
        if !self.stream_is_held() && !self.cx.hub.is_paused(now.mono, true) {
            self.blocking.signal_claimable_entries(&self.cx.keyspace, now);
        }
    }

    /// In cluster mode, redirects the clients that this server no longer serves, and retries the others.
    pub(crate) fn reroute_blocked(&mut self, now: Instant) {
        let unserved = self
            .blocking
            .slots(&self.cx.hub)
            .filter(|&(_, slot, access)| !self.router(now).serves_slot(slot, access))
            .map(|(session, slot, _)| {
                // A proxy finds the successor by itself.
                let refusal = (session.is_attached && self.replication.is_replica())
                    .then(|| link::NOT_MASTER.to_owned());
                (
                    session.id,
                    refusal.or_else(|| self.cluster.redirection(&self.cx, &self.replication, session, slot)),
                )
            })
            .collect();
        let deadline = self.cluster.blocked_deadline(&self.replication, now);
        let is_waiting = self.blocking.reroute(&mut self.cx, unserved, deadline <= now);
        self.cluster.set_blocked_deadline(is_waiting.then_some(deadline));
    }

    /// Answers WAIT and WAITAOF on a demoted master of a cluster. An error would reach the application, because
    /// cluster clients cannot redirect a command without keys.
    pub(crate) fn end_acknowledgement_waits(&mut self) {
        for (id, reply) in self.take_acknowledgement_waits() {
            // A proxy repeats the wait on the successor.
            if !link::refuse_blocked(&mut self.cx, id, link::NOT_MASTER) {
                self.cx.unblock(id, Bytes::from_static(reply), None);
            }
        }
    }

    /// CLIENT UNBLOCK id [TIMEOUT|ERROR].
    pub(crate) fn client_unblock(&mut self, argv: &[&[u8]], out: &mut Writer<'_>) -> Done {
        let (id, error) = commands::parse_unblock(argv)?;
        let id = self.cx.hub.client_ids.session_id(id);
        let done = match error {
            Some(error)
                if self.replication.forget_wait(id) || self.persistence.aof_mut().waits.forget(id) =>
            {
                self.cx.unblock(id, Bytes::from(format!("-{error}\r\n")), None);
                true
            }
            _ => {
                self.blocking.end_wait(&mut self.cx, id, error)
                    || self.replication.cancel_wait(id)
                    || self.persistence.aof_mut().waits.expire(id)
            }
        };
        out.integer(i64::from(done));
        Ok(())
    }
}
