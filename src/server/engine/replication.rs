//! The replication commands, and the steps of replication that involve other components.

use super::Server;
use super::persistence::state_records;
use super::role_loss::UNCONFIRMED_WAIT;
use super::roles::stays_connected;
use crate::base::model::shared_state;
use crate::base::model::timestamp::TIMESTAMPS_OPTION;
use crate::base::resp::Writer;
use crate::base::resp::spec::{CommandSpec, MAY_REPLICATE, READONLY, RUNS_SCRIPT, WRITE};
use crate::base::session::Session;
use crate::base::stdx::number::parse_i64;
use crate::base::stdx::time::{Instant, Now};
use crate::data::commands::{CommandError, CommandResult};
use crate::server::ServerRow;
use crate::server::common::table::CommandId;
use crate::server::replication::commands::{
    PSYNC, REPLCONF, REPLICAOF, ROLE, ReplicaOf, Resync, SLAVEOF, SYNC, WAIT,
};
use crate::server::replication::failover::{FAILOVER, FailoverStep};
use crate::server::script::eval::changes_cache;

impl Server {
    pub(crate) fn tick_replication(&mut self, now: Now) {
        self.advance_full_sync(now);
        match self.replication.tick_failover(&mut self.cx, now) {
            FailoverStep::Wait => {}
            FailoverStep::Follow(target) => self.become_replica(now, target, false),
            FailoverStep::TimedOut => self.abort_failover("no replica caught up in time"),
        }
        let is_held = self.stream_is_held();
        self.replication.tick(&mut self.cx, now, is_held);
        if let Some(needed) = self.replication.check_backlog(now.mono) {
            let used_bytes = self.memory.used_bytes(&self.cx).saturating_sub(self.not_counted_bytes());
            self.replication.grow_backlog(needed, &self.cx.config, used_bytes);
        }
    }

    fn serve_sync(&mut self, session: &mut Session, now: Now, wanted: Option<(&str, u64)>) -> CommandResult {
        match self.replication.attach_replica(&mut self.cx, session, now, wanted)? {
            Resync::Partial => {
                self.messages.repeat_checkpoint();
                self.cluster.repeat_slots_record();
                // The replica may have started from files without state records, such as a stock server's.
                if self.replication.takes_records(session.id) {
                    self.scripting.begin_resend();
                    self.cx.completions.begin_resend();
                }
            }
            Resync::Full => self.advance_full_sync(now),
            Resync::WithoutKeys(holds) => {
                self.replication.serve_keyless_snapshot(
                    &mut self.cx,
                    session.id,
                    holds,
                    now,
                    self.functions.texts(),
                );
                return Ok(());
            }
            Resync::Ignored => return Ok(()),
        }
        if self.commits.is_active() {
            // The request tells the new replica how to acknowledge.
            self.replication.ask_for_acknowledgements_soon(now.mono);
        }
        self.blocking.needs_wakeup = true;
        Ok(())
    }

    /// Starts, advances and finishes the full sync at the pace of its replicas.
    fn advance_full_sync(&mut self, now: Now) {
        // A server that is shutting down could not finish the sync.
        if !self.replication.take_sync_tick(now) || self.is_saving_for_exit() {
            return;
        }
        if self.replication.is_full_sync_due(now) && !self.replication.is_loading() {
            self.verification.interrupt(&mut self.cx.keyspace, "a full sync interrupted the scan");
            let sessions = match self.replication.next_full_sync_takes_read_records() {
                true => self.cx.completions.snapshot(),
                false => self.cx.completions.snapshot_without_reads(),
            };
            let records = state_records(&self.cx.keyspace, &self.scripting, &sessions);
            if self.replication.start_full_sync(&mut self.cx, now, self.functions.texts(), records) {
                self.cluster.repeat_slots_record();
                self.messages.repeat_checkpoint();
            }
        }
        self.replication.continue_full_sync(&mut self.cx, now);
    }

    /// Whether the stream must not grow, because of a FAILOVER or a shutdown in progress.
    #[inline]
    pub(crate) fn stream_is_held(&self) -> bool {
        self.is_saving_for_exit() || self.shutdown.is_waiting() || self.replication.is_failing_over()
    }

    /// For a master without a lease: queues the session if its request may write, or read stale data. Returns whether it
    /// has to wait.
    #[cold]
    pub(crate) fn hold_for_lease(
        &mut self,
        now: Instant,
        session: &Session,
        id: CommandId,
        argv: &[&[u8]],
    ) -> bool {
        let spec = self.cx.table.entry(id).spec;
        let holds = !self.replication.write_hold().has_timed_out()
            && (self.may_write_data(session, &spec, argv)
                || self.access().may_read_replaced_data(now, session, id, argv));
        if holds {
            self.replication.hold_request(session, &spec, true);
        }
        holds
    }

    /// Queues the session of a request that a synchronous master cannot run now.
    #[cold]
    pub(crate) fn hold_request_until_retry(&mut self, now: Instant, session: &Session, spec: &CommandSpec) {
        let lacks_lease = self.replication.lacks_lease(now);
        self.replication.hold_request(session, spec, lacks_lease);
    }

    /// A sentinel's PUBLISH is never held, because its connection also carries the lease.
    pub(crate) fn may_write_data(&self, session: &Session, spec: &CommandSpec, argv: &[&[u8]]) -> bool {
        match spec.name {
            "exec" => self.transaction_may_write(session),
            "function" => argv.get(1).is_some_and(|subcommand| changes_functions(subcommand)),
            "script" => self.commits.is_active() && changes_cache(argv),
            _ if spec.has(RUNS_SCRIPT) => self.flags_of_request(spec, argv) & MAY_REPLICATE != 0,
            _ => spec.has(WRITE) || self.is_message_write(session, spec.name, argv),
        }
    }

    /// PFCOUNT and the reading subcommands of FUNCTION have the flag `MAY_REPLICATE`, but change no data.
    fn transaction_may_write(&self, session: &Session) -> bool {
        let flags = self.transactions.flags(session.id);
        let may_write = |(id, argv): (_, &[Box<[u8]>])| {
            let spec = &self.cx.table.entry(id).spec;
            match spec.name {
                "function" => argv.get(1).is_some_and(|subcommand| changes_functions(subcommand)),
                _ => spec.has(MAY_REPLICATE | RUNS_SCRIPT) && !spec.has(READONLY),
            }
        };
        flags & WRITE != 0
            || (flags & MAY_REPLICATE != 0 && self.transactions.queued(session.id).any(may_write))
    }

    pub(crate) fn may_end_write_hold(&self) -> bool {
        self.replication.may_end_write_hold(self.blocking.has_ready())
    }

    pub(crate) fn tick_write_hold(&mut self, now: Instant) {
        let (awaits_commits, reads_need_lease) =
            (self.commits.holds_writes(), self.access().reads_need_lease());
        if self.replication.tick_write_hold(&mut self.cx, now, awaits_commits, reads_need_lease) {
            self.close_passive_clients();
        }
    }

    pub(crate) fn isolation_error(&self, session: &mut Session) -> CommandError {
        self.replication.isolation_error(
            &self.cx.config,
            session,
            stays_connected(&self.shutdown, &self.cluster),
        )
    }
}

fn replconf(
    server: &mut Server,
    session: &mut Session,
    now: Now,
    argv: &[&[u8]],
    out: &mut Writer<'_>,
) -> CommandResult {
    if matches!(argv, [_, option, _] if option.eq_ignore_ascii_case(shared_state::REPLCONF_OPTION.as_bytes()))
    {
        return server.give_shared_state(session, argv, out);
    }
    if let Some(done) = server.import_request(session, now, argv, out) {
        return done;
    }
    if let Some(result) =
        server.cluster.bus_command(&mut server.cx, session, server.propagation.in_exec, argv, out)
    {
        return result;
    }
    if argv.get(1).is_some_and(|option| option.eq_ignore_ascii_case(TIMESTAMPS_OPTION.as_bytes())) {
        server.replication.raise_default_backlog(&server.cx.config, server.memory.used_bytes(&server.cx));
    }
    let is_acknowledgement = server.replication.replconf(&server.cx, session, now, argv, out)?;
    if is_acknowledgement {
        server.update_commits(now);
        server.replication.end_waits(&mut server.cx, now);
        server.end_log_waits(now);
        server.blocking.needs_wakeup |= server.replication.is_failing_over();
    }
    Ok(())
}

/// PSYNC replid offset: partial or full resynchronization. The reply goes through the outbox, so that it
/// stays ordered with the stream.
fn psync(
    server: &mut Server,
    session: &mut Session,
    now: Now,
    argv: &[&[u8]],
    _: &mut Writer<'_>,
) -> CommandResult {
    let replid = String::from_utf8_lossy(argv[1]);
    if argv.get(3).is_some_and(|word| word.eq_ignore_ascii_case(b"failover")) {
        server.replication.accept_failover(&mut server.cx, &replid)?;
        server.become_master();
    }
    let wanted = parse_i64(argv[2]).ok_or(CommandError::NotInteger)?;
    server.serve_sync(session, now, Some((&replid, u64::try_from(wanted).unwrap_or(0))))
}

/// SYNC, the predecessor of PSYNC. `redis-cli --rdb` still uses it.
fn sync(
    server: &mut Server,
    session: &mut Session,
    now: Now,
    _: &[&[u8]],
    _: &mut Writer<'_>,
) -> CommandResult {
    server.serve_sync(session, now, None)
}

fn role(server: &mut Server, _: &mut Session, _: Now, _: &[&[u8]], out: &mut Writer<'_>) -> CommandResult {
    server.replication.write_role(out);
    Ok(())
}

fn replicaof(
    server: &mut Server,
    _: &mut Session,
    now: Now,
    argv: &[&[u8]],
    out: &mut Writer<'_>,
) -> CommandResult {
    match server.replication.replicaof(&mut server.cx, argv, out)? {
        ReplicaOf::NoOne => server.promote(now),
        ReplicaOf::NewMaster if server.propagation.in_exec && server.replication.is_master() => {}
        ReplicaOf::NewMaster => server.follow_deferred_master(now),
        ReplicaOf::Unchanged => {}
    }
    Ok(())
}

fn wait(
    server: &mut Server,
    session: &mut Session,
    now: Now,
    argv: &[&[u8]],
    out: &mut Writer<'_>,
) -> CommandResult {
    if server.waits_on_former_master(now.mono, session) {
        out.raw(UNCONFIRMED_WAIT);
        return Ok(());
    }
    server.replication.wait(&mut server.cx, session, now, argv, server.propagation.in_exec, out)
}

fn failover(
    server: &mut Server,
    _: &mut Session,
    now: Now,
    argv: &[&[u8]],
    out: &mut Writer<'_>,
) -> CommandResult {
    let should_abort = server.replication.failover_command(&mut server.cx, now, argv)?;
    if should_abort {
        server.abort_failover("aborted by FAILOVER ABORT");
    } else {
        server.blocking.needs_wakeup = true;
    }
    out.ok();
    Ok(())
}

pub(crate) const ROWS: &[ServerRow] = &[
    REPLCONF.run(replconf),
    PSYNC.run(psync),
    SYNC.run(sync),
    REPLICAOF.run(replicaof),
    SLAVEOF.run(replicaof),
    ROLE.run(role),
    WAIT.run(wait),
];

pub(crate) const FAILOVER_ROWS: &[ServerRow] = &[FAILOVER.run(failover)];

fn changes_functions(subcommand: &[u8]) -> bool {
    ["load", "delete", "flush", "restore"].iter().any(|name| subcommand.eq_ignore_ascii_case(name.as_bytes()))
}
