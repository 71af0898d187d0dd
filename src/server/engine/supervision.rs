//! The VEDETTE command, and the steps of supervision that involve other components.

use super::Server;
use super::roles::stays_connected;
use crate::commands::CommandResult;
use crate::model::GroupId;
use crate::resp::Writer;
use crate::server::ServerRow;
use crate::server::supervised::commands::{VEDETTE, is_map_command};
use crate::server::supervised::orders::{Order, Pending};
use crate::server::supervisor::{Request, SwitchoverWait, can_ask_for_switchover};
use crate::session::Session;
use crate::stdx::time::{Instant, Now};

impl Server {
    fn take_order(
        &mut self,
        session: &mut Session,
        now: Now,
        request: Pending,
        out: &mut Writer<'_>,
    ) -> CommandResult {
        let must_persist = self.supervisor.admit_order(&mut self.replication, now, &request)?;
        if !must_persist {
            self.execute_order(now, &request);
            out.raw(&self.replication.order_reply(now, &request));
            return Ok(());
        }
        if matches!(request.order, Order::Fence) && self.replication.is_master() {
            // Stop acknowledging writes immediately, without waiting for the disk.
            self.become_awaiting(now);
        }
        self.supervisor.persist_order(&mut self.cx, &mut self.replication, session, request);
        Ok(())
    }

    pub(super) fn on_state_persisted(&mut self, now: Now, ticket: u64, result: Result<(), String>) {
        if let Some(request) =
            self.supervisor.state_written(&mut self.cx, &mut self.replication, now, ticket, &result)
        {
            self.execute_order(now, &request);
            self.supervisor.answer_order(&mut self.cx, &self.replication, now, &request, result.is_err());
        }
    }

    pub(crate) fn can_ask_for_switchover(&self) -> bool {
        !self.scripting.is_busy() && can_ask_for_switchover(&self.cx, &self.replication)
    }

    pub(crate) fn await_switchover(&mut self, now: Instant, wait: &mut SwitchoverWait) -> bool {
        let has_held_clients = self.cluster.holds().has_waiting_clients();
        wait.await_switchover(
            &mut self.cx,
            &self.replication,
            now,
            has_held_clients,
            stays_connected(&self.shutdown, &self.cluster),
        )
    }

    pub(crate) fn has_pending_replies(&self, now: Instant) -> bool {
        let has_deferred_replies = self.commits.is_commit_pending()
            || self.migrations.is_running()
            || self.persistence.snapshot().has_deferred_flush_reply();
        self.replication.has_pending_replies(&self.cx, now, has_deferred_replies)
    }

    /// Whether a command runs even during a pause of all commands. None of these changes the data set.
    pub(crate) fn is_exempt_from_pause(&self, session: &Session, name: &str, argv: &[&[u8]]) -> bool {
        if name == "client" {
            // A second pause waits for its turn, as in Redis, or it would keep reads paused until its own end.
            return !argv[1].eq_ignore_ascii_case(b"pause")
                || session.is_named_sentinel()
                || self.replication.supervision().supervisors.contains(&session.id);
        }
        let is_probe = matches!(name, "ping" | "info") && session.is_named_sentinel();
        // A sentinel sends AUTH before it sets its client name, so AUTH is exempt for every client.
        self.replication.is_supervised()
            && (is_probe || name == "auth" || self.is_supervision_command(session, name, argv))
    }

    pub fn is_supervised(&self) -> bool {
        self.replication.is_supervised()
    }

    pub fn restore_group_id(&mut self, group_id: Option<GroupId>) {
        self.replication.restore_group_id(group_id);
    }
}

fn vedette(
    server: &mut Server,
    session: &mut Session,
    now: Now,
    argv: &[&[u8]],
    out: &mut Writer<'_>,
) -> CommandResult {
    if argv[1].eq_ignore_ascii_case(b"VERIFY") {
        return server.verify_command(now, &argv[2..], out);
    }
    if is_map_command(argv) {
        return server.map_command(session, now, argv, out);
    }
    match server.supervisor.command(&mut server.cx, &mut server.replication, session, now, argv)? {
        Request::Done => {}
        Request::DeclineSwitchover => server.shutdown.decline_switchover(),
        Request::Release(epoch) => return server.release(session, now, epoch),
        Request::Order(request) => return server.take_order(session, now, *request, out),
    }
    out.ok();
    Ok(())
}

pub(crate) const ROWS: &[ServerRow] = &[VEDETTE.run(vedette)];
