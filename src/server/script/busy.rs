//! Scripts that exceed `busy-reply-threshold`. The script is suspended, other clients get BUSY, and each tick
//! resumes it for one slice. Its partial writes are in the data set but not yet propagated, so no operation
//! that reads the whole data set may start meanwhile.

use super::channel::ScriptResponse;
use super::machine::Outcome;
use super::run::{Kind, Run};
use crate::commands::CommandError;
use crate::resp::Writer;
use crate::server::pipeline::transaction::PendingExec;
use crate::server::replication::Role;
use crate::server::{Level, Server};
use crate::session::{Session, SessionId};
use crate::stdx::time::{Duration, Now};
use bytes::Bytes;

/// Maximum time a resumed script holds the engine.
const SLICE: Duration = Duration::from_millis(2);

impl Server {
    pub(super) fn suspend_script(&mut self, run: Box<Run>) {
        let ms = self.cx.config.scripts.busy_reply_threshold_ms;
        self.cx.log(
            Level::Warning,
            format!(
                "script {} is still running after {ms} ms; other clients get BUSY until it ends (SCRIPT \
                 KILL stops it if it has not written)",
                run.name
            ),
        );
        self.scripting.suspended = Some(run);
    }

    /// Whether this is a sentinel request that is served while a script is suspended. The write lease must
    /// end only by the sentinels' decision (PING gets BUSY, and down-after applies), never because a renewal
    /// was blocked. FOLLOW is excluded, because it would replace the data under the script.
    pub(crate) fn is_supervision_command(&self, session: &Session, name: &str, argv: &[&[u8]]) -> bool {
        match name {
            "vedette" => argv.get(1).is_some_and(|arg| !arg.eq_ignore_ascii_case(b"follow")),
            "info" | "role" => self.replication.supervision.supervisors.contains(&session.id),
            _ => false,
        }
    }

    /// The error for requests that have to wait for the suspended script.
    pub(crate) fn busy_error(&self) -> CommandError {
        match self.scripting.suspended.as_ref().map_or(Kind::Eval, |run| run.kind) {
            Kind::Eval => {
                "BUSY Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE."
            }
            Kind::Function => {
                "BUSY Redis is busy running a script. You can only call FUNCTION KILL or SHUTDOWN NOSAVE."
            }
        }
        .into()
    }

    /// SCRIPT KILL and FUNCTION KILL.
    pub(crate) fn kill_script(&mut self, kind: Kind, out: &mut Writer<'_>) -> Result<(), CommandError> {
        let run = self.scripting.suspended.as_mut().ok_or("NOTBUSY No scripts in execution right now.")?;
        if run.obeys {
            return Err("UNKILLABLE The busy script was sent by a master instance in the context of replication and cannot be killed.".into());
        }
        if run.wrote {
            return Err("UNKILLABLE Sorry the script already executed write commands against the dataset. You can either wait the script termination or kill the server in a hard way using the SHUTDOWN NOSAVE command.".into());
        }
        if run.kind != kind {
            return Err(self.busy_error());
        }
        run.doomed = true;
        out.ok();
        Ok(())
    }

    /// Resumes the suspended script for one slice. Returns whether a script is still suspended.
    pub(crate) fn resume_script(&mut self, now: Now) -> bool {
        let Some(mut run) = self.scripting.suspended.take() else { return false };
        let answer = if run.doomed { ScriptResponse::Die } else { ScriptResponse::Yes };
        let slice_end = self.script_time(&run) + SLICE;
        let step = run.machine.resume(answer);
        let Some(outcome) = self.drive(&mut run, step, Some(slice_end)) else {
            self.scripting.suspended = Some(run);
            return true;
        };
        self.replication.outlives_reign = !run.obeys && matches!(self.replication.role, Role::Awaiting);
        let is_suspended = self.finish_suspended_script(now, *run, outcome);
        self.replication.outlives_reign = false;
        is_suspended
    }

    /// Completes a script that was suspended. Returns whether a later script of the same transaction is now
    /// suspended.
    fn finish_suspended_script(&mut self, now: Now, mut run: Run, outcome: Outcome) -> bool {
        let (caller, protocol) = (run.caller, run.protocol);
        let mut wrote = run.wrote;
        let rest = run.rest.take();
        let mut reply = Vec::new();
        let mut out = Writer::new(&mut reply, protocol);
        if let Some(rest) = &rest {
            out.raw(&rest.replies);
        }
        self.finish_script(run, outcome, &mut out);
        if let Some(rest) = rest {
            wrote = true;
            self.finish_transaction(now, caller, rest, &mut out);
            if self.scripting.is_busy() {
                // Another script of the same transaction.
                return true;
            }
        }
        self.serve_ready(now);
        let gated = (wrote || self.commits.is_active()).then(|| self.hold());
        self.cx.unblock(caller, Bytes::from(reply), gated);
        false
    }

    /// Runs the commands queued after the script, even if the client has disconnected.
    fn finish_transaction(&mut self, now: Now, caller: SessionId, rest: PendingExec, out: &mut Writer<'_>) {
        if let Some(mut session) = self.cx.hub.take(caller) {
            self.exec_queue(&mut session, now, rest, 0, out);
            self.cx.hub.put_back(session);
        } else {
            let mut detached = super::detached_session();
            if let Some(script_session) = &self.scripting.script_session {
                detached.user.clone_from(&script_session.user);
            }
            detached.db = rest.db();
            self.exec_queue(&mut detached, now, rest, 0, out);
        }
    }

    /// On shutdown, kills a script that has not written. A script that has written must finish first.
    pub(crate) fn kill_script_for_shutdown(&mut self) {
        if let Some(run) = &mut self.scripting.suspended
            && !run.wrote
        {
            run.doomed = true;
        }
    }
}
