//! Scripts that exceed `busy-reply-threshold`. The script is suspended, other clients get BUSY, and each tick
//! resumes it for one slice. Its partial writes are in the data set but not yet propagated, so no operation
//! that reads the whole data set may start meanwhile.

use super::Scripting;
use super::channel::ScriptResponse;
use super::machine::Step;
use super::run::{Kind, Run};
use crate::base::resp::Writer;
use crate::base::session::Session;
use crate::base::stdx::time::{Duration, Instant};
use crate::data::commands::CommandError;
use crate::server::Level;
use crate::server::context::Context;

/// Maximum time a resumed script holds the engine.
const SLICE: Duration = Duration::from_millis(2);

impl Scripting {
    pub(crate) fn suspend(&mut self, cx: &mut Context, caller: &mut Session, run: Box<Run>) {
        cx.defer_reply(caller);
        // Client tracking is not updated again when the script ends, so assume that it reads.
        self.has_read = true;
        let ms = cx.config.scripts.busy_reply_threshold_ms;
        cx.log(
            Level::Warning,
            format!(
                "script {} is still running after {ms} ms; other clients get BUSY until it ends (SCRIPT \
                 KILL stops it if it has not written)",
                run.name
            ),
        );
        self.suspended = Some(run);
    }

    /// The error for requests that have to wait for the suspended script.
    pub(crate) fn busy_error(&self) -> CommandError {
        match self.suspended.as_ref().map_or(Kind::Eval, |run| run.kind) {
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
    pub(crate) fn kill(&mut self, kind: Kind, out: &mut Writer<'_>) -> Result<(), CommandError> {
        let run = self.suspended.as_mut().ok_or("NOTBUSY No scripts in execution right now.")?;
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

    /// Resumes the suspended script until its next request. Also returns the end of its slice.
    pub(crate) fn resume(&mut self) -> Option<(Box<Run>, Step, Instant)> {
        let mut run = self.suspended.take()?;
        let answer = if run.doomed { ScriptResponse::Die } else { ScriptResponse::Yes };
        let slice_end = self.script_time(&run) + SLICE;
        let step = run.machine.resume(answer);
        Some((run, step, slice_end))
    }

    pub(crate) fn suspend_again(&mut self, run: Box<Run>) {
        self.suspended = Some(run);
    }

    /// A session with the user of the last script, to complete the transaction of a caller that has disconnected.
    pub(crate) fn substitute_session(&self, db: usize) -> Box<Session> {
        let mut session = super::detached_session();
        if let Some(script_session) = &self.script_session {
            session.user.clone_from(&script_session.user);
        }
        session.db = db;
        session
    }

    /// On shutdown, kills a script that has not written. A script that has written must finish first.
    pub(crate) fn kill_for_shutdown(&mut self) {
        if let Some(run) = &mut self.suspended
            && !run.wrote
        {
            run.doomed = true;
        }
    }
}
