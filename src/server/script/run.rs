//! Runs one script, from its first instruction to its reply.

use super::Flags;
use super::channel::{ScriptRequest, ScriptResponse};
use super::invoke::Invocation;
use super::machine::{Failure, Machine, Outcome, Step};
use crate::commands::CommandError;
use crate::model::cluster::Slot;
use crate::resp::{Protocol, Writer};
use crate::server::pipeline::capture::{Captured, TO_AOF, TO_REPLICAS};
use crate::server::pipeline::transaction::PendingExec;
use crate::server::{Level, Server};
use crate::session::{Session, SessionId};
use crate::stdx::time::{Duration, Instant, Now};

/// Reply buffer capacity retained between calls.
const REPLY_BYTES_KEPT: usize = 16 << 10;
/// Capacity of the list of effects that is retained between scripts.
const EFFECTS_KEPT: usize = 64;

/// Whether a script is an EVAL script or a function. Each kind has its own machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Eval,
    Function,
}

/// A script ready to run.
pub(crate) struct ScriptCall<'a> {
    pub kind: Kind,
    /// The script's digest or the function's name, used in errors.
    pub name: String,
    pub invocation: Invocation<'a>,
    pub flags: Flags,
    /// Invoked with a read-only command such as `EVAL_RO`.
    pub read_only: bool,
}

/// State of a running script.
pub struct Run {
    pub kind: Kind,
    pub name: String,
    pub caller: SessionId,
    /// The caller's protocol, used for the reply.
    pub protocol: Protocol,
    /// Start time. Key expiry uses this time for the whole script.
    pub now: Now,
    pub began: Instant,
    pub breaths: u32,
    pub read_only: bool,
    pub allow_oom: bool,
    /// In cluster mode, all keys must be in one slot.
    pub is_single_slot: bool,
    /// That slot, once a declared or accessed key has determined it.
    pub slot: Option<Slot>,
    /// The call comes from the AOF or the master, so admission checks are skipped.
    pub obeys: bool,
    /// The script has called a write command.
    pub wrote: bool,
    /// The script is to be killed at its next yield.
    pub doomed: bool,
    /// Propagation targets: the bits of `redis.set_repl`.
    pub targets: u8,
    pub effects: Vec<Captured>,
    /// The script cannot be suspended, because the AOF or the replication stream is waiting for it.
    pub in_one_go: bool,
    /// The remainder of the enclosing transaction, if any.
    pub rest: Option<PendingExec>,
    pub speaker: Box<Session>,
    pub machine: Box<Machine>,
}

impl Server {
    /// Runs a script on `machine` and writes its reply, or suspends it and blocks its caller. The machine is
    /// returned to its owner when the script ends.
    pub(crate) fn run_script(
        &mut self,
        session: &mut Session,
        now: Now,
        mut machine: Box<Machine>,
        call: ScriptCall<'_>,
        out: &mut Writer<'_>,
    ) -> Result<(), CommandError> {
        let is_replayed = self.persistence.loading || session.id == 0;
        if let Some(refusal) = self.script_start_refusal(now, is_replayed, &call) {
            self.put_machine_back(call.kind, machine);
            return Err(refusal);
        }
        let Some(mut script_session) = self.scripting.script_session.take() else {
            self.put_machine_back(call.kind, machine);
            return Err("ERR a script is already running".into());
        };
        self.scripting.has_read = false;
        script_session.id = session.id;
        script_session.peer = session.peer;
        script_session.local = session.local;
        script_session.unix.clone_from(&session.unix);
        script_session.user.clone_from(&session.user);
        script_session.unlimited_at = session.unlimited_at;
        script_session.db = session.db;
        script_session.is_readonly = session.is_readonly;
        script_session.protocol = Protocol::Resp2;
        let ScriptCall { kind, name, invocation, flags, read_only } = call;
        let first = machine.invoke(&invocation);
        let mut run = Run {
            kind,
            name,
            caller: session.id,
            protocol: out.protocol(),
            now,
            began: self.scripting.clock.map_or(now.mono, |clock| clock()),
            breaths: 0,
            read_only: read_only || flags.no_writes,
            allow_oom: flags.allow_oom,
            is_single_slot: !flags.compatible && !flags.allow_cross_slot_keys,
            slot: self.cluster.script_slot.take(),
            obeys: is_replayed,
            wrote: false,
            doomed: false,
            targets: TO_AOF | TO_REPLICAS,
            effects: std::mem::take(&mut self.scripting.spare_effects),
            in_one_go: is_replayed,
            rest: None,
            speaker: script_session,
            machine,
        };
        match self.drive(&mut run, first, None) {
            Some(outcome) => self.finish_script(run, outcome, out),
            None => {
                self.cx.block(session);
                // Client tracking is not updated again when the script ends, so assume that it reads.
                self.scripting.has_read = true;
                self.suspend_script(Box::new(run));
            }
        }
        Ok(())
    }

    /// Serves the script's requests until it ends (`Some`) or must be suspended (`None`). It may run until
    /// `slice_end`, or for the whole busy threshold if it has just started.
    pub(super) fn drive(
        &mut self,
        run: &mut Run,
        first: Step,
        slice_end: Option<Instant>,
    ) -> Option<Outcome> {
        let mut step = first;
        loop {
            let request = match step {
                Step::Ends(outcome) => return Some(outcome),
                Step::Asks(request) => request,
            };
            let response = match request {
                ScriptRequest::Call(mut exchange) => {
                    exchange.reply.clear();
                    exchange.reply.shrink_to(REPLY_BYTES_KEPT);
                    let refusal =
                        self.script_call(run, &mut exchange.words.argv(), &mut exchange.reply).err();
                    if let Some(text) = refusal {
                        self.count_refusal(&exchange.words.argv(), &text);
                        exchange.refuse(&text);
                    }
                    self.propagation.script_call_failed |= exchange.reply.first() == Some(&b'-');
                    ScriptResponse::Called(exchange)
                }
                ScriptRequest::Permitted { argv } => self.script_acl_check(run, &argv),
                ScriptRequest::Log { level, message } => {
                    self.log_from_script(level, &message);
                    ScriptResponse::Yes
                }
                ScriptRequest::Protocol { version } => {
                    run.speaker.protocol = if version == 3 { Protocol::Resp3 } else { Protocol::Resp2 };
                    ScriptResponse::Yes
                }
                ScriptRequest::Replicate { targets } => {
                    if targets & TO_AOF == 0 {
                        self.persistence.aof.leaves_gaps();
                    }
                    run.targets = targets;
                    ScriptResponse::Yes
                }
                ScriptRequest::Clock => {
                    ScriptResponse::Seconds(self.script_time(run).since(self.cx.started.mono).as_secs_f64())
                }
                ScriptRequest::Breath if run.doomed => ScriptResponse::Die,
                ScriptRequest::Breath => {
                    run.breaths += 1;
                    if self.should_suspend(run, slice_end) {
                        return None;
                    }
                    ScriptResponse::Yes
                }
            };
            step = run.machine.resume(response);
        }
    }

    /// The current time, estimated from the yield count if there is no clock.
    pub(super) fn script_time(&self, run: &Run) -> Instant {
        match self.scripting.clock {
            Some(clock) => clock(),
            None => run.began + Duration::from_millis(u64::from(run.breaths)),
        }
    }

    fn should_suspend(&self, run: &Run, slice_end: Option<Instant>) -> bool {
        let threshold_ms = self.cx.config.scripts.busy_reply_threshold_ms;
        if run.in_one_go || threshold_ms == 0 {
            return false;
        }
        let end = slice_end.unwrap_or_else(|| run.began + Duration::from_millis(threshold_ms));
        self.script_time(run) >= end
    }

    fn log_from_script(&mut self, level: u8, message: &[u8]) {
        let level = match level {
            0 | 1 => Level::Debug,
            2 => Level::Info,
            _ => Level::Warning,
        };
        let message = &message[..message.len().min(1024)];
        self.cx.log(level, format!("script: {}", String::from_utf8_lossy(message)));
    }

    /// Writes the reply, propagates the effects, and returns the machine and the script session.
    pub(super) fn finish_script(&mut self, run: Run, outcome: Outcome, out: &mut Writer<'_>) {
        let Run { kind, name, mut effects, speaker: script_session, machine, .. } = run;
        match outcome {
            Outcome::Finished => {
                let mark = out.len();
                out.set_latest_forms(self.cx.config.compatibility.has_latest_forms());
                if machine.write_result(script_session.protocol, out)
                    && let Some(text) = out.since(mark).strip_prefix(b"-")
                {
                    self.cx.metrics.stats.error(String::from_utf8_lossy(text).trim_end());
                }
            }
            // Only the source of a library ends this way, and it is not run as a script.
            Outcome::Returned(_) => out.null(),
            Outcome::Failed(Failure { text, place, is_counted }) => {
                let text = match place {
                    Some(place) => format!("{text} script: {name}, on {place}."),
                    None => format!("{text} script: {name}"),
                };
                out.error(&text);
                if !is_counted {
                    self.cx.metrics.stats.error(&text);
                }
            }
        }
        self.propagate_script_effects(&effects);
        effects.clear();
        effects.shrink_to(EFFECTS_KEPT);
        self.scripting.spare_effects = effects;
        self.scripting.spare_name = name;
        self.scripting.script_session = Some(script_session);
        self.put_machine_back(kind, machine);
    }

    fn put_machine_back(&mut self, kind: Kind, machine: Box<Machine>) {
        machine.tidy();
        match kind {
            Kind::Eval => self.scripting.machine = Some(machine),
            Kind::Function => self.functions.put_machine_back(machine),
        }
    }
}
