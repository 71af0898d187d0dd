//! Scripting: the EVAL commands, and the interpreter that functions also use.
//!
//! A script is a resumable coroutine (`machine`). It requests commands one at a time (`calls`) and yields
//! periodically from an instruction hook. One that exceeds `busy-reply-threshold` is suspended at such a
//! yield, so that other clients can get BUSY (`busy`). Its effects are propagated to replicas and the AOF
//! atomically when it ends.
//!
//! The engine starts a `ScriptCall` with `Scripting::start`, and runs the commands that the script requests.

mod api;
mod busy;
mod cache;
mod calls;
pub(crate) mod channel;
mod convert;
pub(crate) mod eval;
mod exchange;
mod invoke;
pub(crate) mod lua;
pub(crate) mod machine;
mod random;
mod records;
mod run;
mod sandbox;
pub(crate) mod shebang;
#[cfg(test)]
mod tests;

pub(crate) use api::set_constants;
pub(crate) use calls::find_command;
use exchange::Exchange;
pub(crate) use invoke::{CALLBACKS, Callee, Invocation};
pub(crate) use machine::Machine;
pub(crate) use records::CacheChange;
pub(crate) use run::{Kind, Run};
pub(crate) use run::{ScriptCall, log};
pub(crate) use sandbox::build_for;
pub(crate) use shebang::Flags;

use super::pipeline::capture;
use super::pipeline::transaction::PendingExec;
use crate::base::config::server::compatibility::Compatibility;
use crate::base::session::{Outbox, Session, SessionId};
use crate::base::stdx::time::{Duration, Instant};
use crate::data::commands::CommandError;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

/// The server's scripting state.
pub(crate) struct Scripting {
    /// Built when it is first needed.
    machine: Option<Box<Machine>>,
    /// The busy script, while it is suspended.
    suspended: Option<Box<Run>>,
    /// The internal session that runs a script's commands. It has no connection.
    script_session: Option<Box<Session>>,
    /// Real-time clock. Without one, each instruction-hook yield counts as 1 ms.
    clock: Option<fn() -> Instant>,
    /// The last script called a command that reads.
    pub has_read: bool,
    /// The caller of a script in which a write was refused for the role or the lease. A script can catch the error.
    refused_caller: Option<SessionId>,
    /// State of `math.random` when the cache was last flushed.
    random_state: u64,
    /// Allocations of the last run, which the next one reuses.
    spare_name: String,
    spare_effects: Vec<capture::Captured>,
    resend: Option<records::Resend>,
}

impl Default for Scripting {
    fn default() -> Self {
        let mut script_session = detached_session();
        script_session.in_script = true;
        Scripting {
            machine: None,
            suspended: None,
            script_session: Some(script_session),
            clock: None,
            has_read: false,
            refused_caller: None,
            random_state: random::START,
            spare_name: String::new(),
            spare_effects: Vec::new(),
            resend: None,
        }
    }
}

/// A session without a connection.
fn detached_session() -> Box<Session> {
    let placeholder_address = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    let mut session =
        Session::new(0, placeholder_address, placeholder_address, Arc::new(Outbox::default()), Instant::ZERO);
    session.authenticated = true;
    Box::new(session)
}

impl Scripting {
    pub(crate) fn note_role_refusal(&mut self, caller: SessionId) {
        self.refused_caller = Some(caller);
    }

    #[inline]
    pub(crate) fn take_role_refusal(&mut self, caller: SessionId) -> bool {
        self.refused_caller.take_if(|id| *id == caller).is_some()
    }

    /// Whether a script is suspended, so that other clients get BUSY.
    pub(crate) fn is_busy(&self) -> bool {
        self.suspended.is_some()
    }

    pub(crate) fn set_clock(&mut self, clock: fn() -> Instant) {
        self.clock = Some(clock);
    }

    pub(crate) fn clock(&self) -> Option<fn() -> Instant> {
        self.clock
    }

    /// Kind, name and elapsed time of the suspended script.
    pub(crate) fn standing(&self) -> Option<(Kind, &str, Duration)> {
        let run = self.suspended.as_deref()?;
        let estimated = Duration::from_millis(u64::from(run.breaths));
        Some((run.kind, &run.name, self.clock.map_or(estimated, |clock| clock().since(run.began))))
    }

    /// Stores the remainder of the transaction, which resumes when the script ends.
    pub(crate) fn leave_rest(&mut self, rest: PendingExec) {
        if let Some(run) = &mut self.suspended {
            run.rest = Some(rest);
        }
    }

    /// Copies the name for a `ScriptCall` without allocating.
    pub(crate) fn call_name(&mut self, name: &str) -> String {
        let mut copy = std::mem::take(&mut self.spare_name);
        name.clone_into(&mut copy);
        copy
    }

    pub(crate) fn free_garbage(&mut self) {
        if let Some(machine) = &mut self.machine {
            machine.free_garbage();
        }
    }

    /// Drops all cached scripts, and returns whether there were any. The `math.random` sequence continues, as in Redis.
    fn flush_cache(&mut self) -> bool {
        let Some(machine) = self.machine.take() else { return false };
        self.random_state = machine.world().chance.get();
        !machine.programs.is_empty()
    }

    /// The machine for EVAL, created on first use.
    fn machine(&mut self, compatibility: Compatibility) -> Result<&mut Machine, CommandError> {
        if self.machine.is_none() {
            let sandbox = build_for(compatibility, |_, _| Ok(())).map_err(|error| {
                CommandError::Text(format!("ERR cannot initialize Lua for scripts: {}", lua::text_of(&error)))
            })?;
            sandbox.chance.set(self.random_state);
            let machine = Machine::new(sandbox).map_err(|error| {
                CommandError::Text(format!("ERR cannot allocate the stack for scripts: {error}"))
            })?;
            self.machine = Some(Box::new(machine));
        }
        self.machine.as_deref_mut().ok_or_else(|| "ERR cannot initialize Lua for scripts".into())
    }
}
