//! The order of the admission checks. The first failing check determines the error.

use super::Server;
use crate::base::resp::spec::{LOADING, NO_AUTH, PUBSUB, WRITE};
use crate::base::session::Session;
use crate::base::stdx::time::Now;
use crate::data::commands::CommandError;
use crate::server::common::table::CommandId;
use crate::server::pipeline::admit::{self, Candidate, Origin, Rejection, Verdict, refuse_if, refuse_with};
use crate::server::proxied::link::NOT_MASTER;
use crate::server::proxied::messages::published_message;
use crate::server::replication::READ_ONLY;
use crate::server::shared_state::command::is_shared_command;
use crate::server::supervision::state::commands::is_map_command;

impl Server {
    /// Returns the ID of a client's command, or the error that rejects it. Queueing in MULTI happens afterwards.
    pub(crate) fn admit(
        &mut self,
        now: Now,
        session: &mut Session,
        argv: &[&[u8]],
    ) -> Result<CommandId, Rejection> {
        let id = self.cx.table.find(argv[0]).ok_or_else(|| admit::unknown(argv))?;
        self.cx.table.takes(id, argv).map_err(|error| admit::lookup_error(&mut self.cx, error, id, argv))?;
        // Set even if the command is rejected, because ACL LOG reports it.
        session.last_command = self.cx.table.name_of(self.cx.table.slot(id, argv));
        if let Err(refusal) = self.check_admission(Origin::Client, now, session, id, argv) {
            if !matches!(refusal, Rejection::Held) {
                self.cx.metrics.stats.calls[self.cx.table.slot(id, argv)].rejected += 1;
                self.cluster.end_hold(session.id);
                session.link.slots = None;
            }
            return Err(match refusal {
                Rejection::Unavailable(error) if !session.is_attached => Rejection::Error(error),
                other => other,
            });
        }
        Ok(id)
    }

    /// Runs the admission checks in the same order as Redis, which checks permissions first for a client, and
    /// last for EXEC and scripts. Inlining removes the checks of the other origins from each caller.
    #[inline(always)]
    pub(crate) fn check_admission(
        &mut self,
        origin: Origin,
        now: Now,
        session: &mut Session,
        id: CommandId,
        argv: &[&[u8]],
    ) -> Result<(), Rejection> {
        let entry = self.cx.table.entry(id);
        let mut candidate = Candidate {
            origin,
            command: entry.command,
            name: entry.spec.name,
            argv,
            flags: entry.spec.flags,
        };
        let is_client = matches!(origin, Origin::Client);
        if is_client && session.multi.is_some() && candidate.name == "exec" {
            candidate.flags = self.transactions.exec_flags(session.id, candidate.flags);
        }
        let candidate = &candidate;
        // A script that has written must be allowed to finish, or it would not be atomic.
        let (may_refuse_write, is_replayed) = match origin {
            Origin::Script(script) => (!script.is_replayed && !script.has_written, script.is_replayed),
            _ => (true, false),
        };

        if is_client {
            // Precedes the login and the ACL, because a server that is not the master may have outdated users.
            if session.is_attached && (self.replication.is_replica() || self.access().awaits_supervision()) {
                return Err(Rejection::Unavailable(NOT_MASTER.into()));
            }
            if session.authenticated && !entry.spec.has(NO_AUTH) {
                admit::check_permissions(&mut self.cx, now, session, candidate)?;
            }
            if self.cx.config.memory.max_bytes > 0 {
                self.evict(now);
            }
            refuse_if(!session.authenticated && !candidate.has(NO_AUTH), "NOAUTH Authentication required.")?;
            if self.cx.config.cluster.enabled {
                self.route(now, session, id, argv)?;
            } else if session.follows_redirects {
                admit::check_redirect(&self.replication, session, candidate)?;
            }
            self.check_not_busy(session, candidate)?;
            self.restore.admit(now.mono, session.id, candidate)?;
        }
        if let Origin::Script(script) = origin {
            admit::check_script_may_call(&self.replication, script, candidate)?;
        }
        if !is_client && may_refuse_write {
            refuse_if(candidate.has(WRITE) && self.replication.is_replica(), READ_ONLY)?;
        }
        if !matches!(origin, Origin::Exec) && may_refuse_write {
            self.check_persistence(candidate).map_err(Rejection::Unavailable)?;
            self.check_writable(now, candidate).map_err(Rejection::Unavailable)?;
            if is_client {
                if self.replication.is_replica() {
                    self.check_message_reaches_group(now.mono, session, candidate)?;
                }
                admit::check_not_stale(&self.replication, candidate)?;
                refuse_with(self.refuse_unsafe_read(now, session, id, argv))
                    .map_err(Rejection::Unavailable)?;
                let is_kept_message = candidate.has(PUBSUB) && self.messages.has_history();
                if is_kept_message || (session.is_attached && !candidate.has(WRITE)) {
                    self.check_possible_write(now, session, id, argv).map_err(Rejection::Unavailable)?;
                }
            }
            if self.commits.is_refusing() {
                self.check_nested_commits(now, session, id, candidate).map_err(Rejection::Unavailable)?;
            }
            admit::check_memory(&self.cx, &self.memory, session, candidate)?;
        }
        if is_client {
            admit::check_subscribe_mode(session, candidate)?;
        } else if !is_replayed {
            admit::check_permissions(&mut self.cx, now, session, candidate)?;
        }
        // Current servers accept BLOCK in a script and return at once.
        if matches!(origin, Origin::Script(_)) && !self.cx.config.compatibility.has_latest_forms() {
            admit::check_does_not_block(candidate)?;
        }
        if matches!(origin, Origin::Exec) && self.cx.config.cluster.enabled {
            self.check_cluster_rules(id, argv)?;
        }
        Ok(())
    }

    /// Rejects requests while the data set is loading or a long script is running.
    #[inline]
    fn check_not_busy(&self, session: &Session, candidate: &Candidate<'_>) -> Result<(), Rejection> {
        let Candidate { command, name, argv, flags, .. } = *candidate;
        if !self.scripting.is_busy() {
            let is_refused = self.persistence.is_loading()
                && !candidate.has(LOADING)
                && !(name == "vedette" && (is_map_command(argv) || is_shared_command(argv)));
            return refuse_if(is_refused, "LOADING Redis is loading the dataset in memory")
                .map_err(Rejection::Unavailable);
        }
        let is_allowed = self.is_supervision_command(session, name, argv)
            || admit::is_allowed_while_busy(command, flags, argv);
        if is_allowed { Ok(()) } else { Err(self.scripting.busy_error().into()) }
    }

    /// Also rejects a client's PING, as in Redis, so that sentinels notice that this master cannot write and
    /// replace it.
    #[inline]
    fn check_persistence(&self, candidate: &Candidate<'_>) -> Verdict {
        let is_probe = matches!(candidate.origin, Origin::Client) && candidate.name == "ping";
        if candidate.has(WRITE) || is_probe { refuse_with(self.disk_write_refusal()) } else { Ok(()) }
    }

    /// Checks the role, the write lease and the replica count, in that order.
    #[inline]
    fn check_writable(&self, now: Now, candidate: &Candidate<'_>) -> Verdict {
        if candidate.has(WRITE) { refuse_with(self.access().refuse_write(now)) } else { Ok(()) }
    }

    /// Scripts and some subcommands normally fail only when they try to write. A proxy cannot repeat them then, because
    /// a script can catch that error or return the same text by itself.
    fn check_possible_write(&self, now: Now, session: &Session, id: CommandId, argv: &[&[u8]]) -> Verdict {
        let may_write = || {
            let spec = &self.cx.table.entry(id).spec;
            // A master that lacks only replicas or its disk admits the subscriber, and starts the history later.
            let defers_history = self.starts_message_history(session, spec.name)
                && self.replication.is_master()
                && !self.replication.lacks_lease(now.mono);
            !defers_history && self.may_write_data(session, spec, argv)
        };
        refuse_with(self.attached_write_refusal(now).filter(|_| may_write()))
    }

    /// For a synchronous master that refuses writes. A script's call or a queued command may need a commit although it
    /// is no write. That commit would never come, and every later script and transaction would depend on it.
    #[cold]
    fn check_nested_commits(
        &self,
        now: Now,
        session: &Session,
        id: CommandId,
        candidate: &Candidate<'_>,
    ) -> Verdict {
        let check = |id: CommandId, argv: &[&[u8]]| {
            let is_message = published_message(self.cx.table.entry(id).spec.name, argv).is_some();
            refuse_with(match is_message && self.messages.has_history() {
                true => self.access().refuse_write(now),
                false => self.access().refuse_read_of_expired_data(now, session, id, argv),
            })
        };
        match candidate.origin {
            Origin::Script(_) => check(id, candidate.argv),
            _ if candidate.name == "exec" => self
                .transactions
                .queued(session.id)
                .try_for_each(|(id, argv)| check(id, &Vec::from_iter(argv.iter().map(|arg| &**arg)))),
            _ => Ok(()),
        }
    }

    /// Why a write must go to another master or wait: the disk, the role, the lease or the replicas.
    pub(super) fn attached_write_refusal(&self, now: Now) -> Option<CommandError> {
        self.disk_write_refusal().or_else(|| self.access().refuse_write(now))
    }

    #[inline]
    pub(crate) fn disk_write_refusal(&self) -> Option<CommandError> {
        self.persistence.disk_write_refusal(&self.cx.config, self.replication.is_replica())
    }
}
