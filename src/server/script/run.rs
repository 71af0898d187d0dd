//! Runs one script, from its first instruction to its reply.

use super::channel::ScriptResponse;
use super::invoke::Invocation;
use super::machine::{Failure, Machine, Outcome, Step};
use super::{Flags, Scripting};
use crate::base::config::server::ServerConfig;
use crate::base::model::cluster::Slot;
use crate::base::resp::{Protocol, Writer};
use crate::base::session::{Session, SessionId};
use crate::base::stdx::time::{Duration, Instant, Now};
use crate::server::Level;
use crate::server::context::Context;
use crate::server::pipeline::capture::{Captured, TO_AOF, TO_REPLICAS};
use crate::server::pipeline::transaction::PendingExec;

/// Capacity of the list of effects that is retained between scripts.
const EFFECTS_KEPT: usize = 64;

/// Whether a script is an EVAL script or a function. Each kind has its own machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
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
    /// Taken from its owner until the script ends.
    pub machine: Box<Machine>,
}

/// State of a running script.
pub(crate) struct Run {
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

impl Scripting {
    /// The session for the commands of a script that `session` calls. `None` while a script runs.
    pub(crate) fn take_session(&mut self, session: &Session) -> Option<Box<Session>> {
        let mut script_session = self.script_session.take()?;
        script_session.id = session.id;
        script_session.peer = session.peer;
        script_session.local = session.local;
        script_session.unix.clone_from(&session.unix);
        script_session.user.clone_from(&session.user);
        script_session.unlimited_at = session.unlimited_at;
        script_session.db = session.db;
        script_session.is_readonly = session.is_readonly;
        script_session.link.runs_proxied_script = session.is_attached;
        script_session.protocol = Protocol::Resp2;
        Some(script_session)
    }

    /// Runs a script until its first request.
    #[inline]
    pub(crate) fn start(
        &mut self,
        now: Now,
        script_session: Box<Session>,
        call: ScriptCall<'_>,
        protocol: Protocol,
        slot: Option<Slot>,
        is_replayed: bool,
    ) -> (Run, Step) {
        let ScriptCall { kind, name, invocation, flags, read_only, mut machine } = call;
        self.has_read = false;
        let first = machine.invoke(&invocation);
        let run = Run {
            kind,
            name,
            caller: script_session.id,
            protocol,
            now,
            began: self.clock.map_or(now.mono, |clock| clock()),
            breaths: 0,
            read_only: read_only || flags.no_writes,
            allow_oom: flags.allow_oom,
            is_single_slot: !flags.compatible && !flags.allow_cross_slot_keys,
            slot,
            obeys: is_replayed,
            wrote: false,
            doomed: false,
            targets: TO_AOF | TO_REPLICAS,
            effects: std::mem::take(&mut self.spare_effects),
            in_one_go: is_replayed,
            rest: None,
            speaker: script_session,
            machine,
        };
        (run, first)
    }

    /// The current time, estimated from the yield count if there is no clock.
    pub(crate) fn script_time(&self, run: &Run) -> Instant {
        match self.clock {
            Some(clock) => clock(),
            None => run.began + Duration::from_millis(u64::from(run.breaths)),
        }
    }

    /// Responds to the instruction hook, or returns `None` if the script must be suspended. It may run until
    /// `slice_end`, or for the whole busy threshold if it has just started.
    pub(crate) fn on_hook(
        &self,
        config: &ServerConfig,
        run: &mut Run,
        slice_end: Option<Instant>,
    ) -> Option<ScriptResponse> {
        if run.doomed {
            return Some(ScriptResponse::Die);
        }
        run.breaths += 1;
        let threshold = Duration::from_millis(config.scripts.busy_reply_threshold_ms);
        let may_continue = run.in_one_go
            || threshold.is_zero()
            || self.script_time(run) < slice_end.unwrap_or_else(|| run.began + threshold);
        may_continue.then_some(ScriptResponse::Yes)
    }

    /// Keeps the session and the allocations of a script that has ended, and returns its machine.
    pub(crate) fn finish(&mut self, mut run: Run) -> Box<Machine> {
        run.effects.clear();
        run.effects.shrink_to(EFFECTS_KEPT);
        self.spare_effects = run.effects;
        self.spare_name = run.name;
        self.script_session = Some(run.speaker);
        run.machine
    }

    pub(crate) fn put_machine_back(&mut self, machine: Box<Machine>) {
        self.machine = Some(machine);
    }
}

impl Run {
    pub(crate) fn write_reply(&self, cx: &mut Context, outcome: Outcome, out: &mut Writer<'_>) {
        let Run { name, speaker: script_session, machine, .. } = self;
        match outcome {
            Outcome::Finished => {
                let mark = out.len();
                out.set_latest_forms(cx.config.compatibility.has_latest_forms());
                if machine.write_result(script_session.protocol, out)
                    && let Some(text) = out.since(mark).strip_prefix(b"-")
                {
                    cx.metrics.stats.error(String::from_utf8_lossy(text).trim_end());
                }
            }
            // Only the source of a library ends this way, and it is not run as a script.
            Outcome::Returned => out.null(),
            Outcome::Failed(Failure { text, place, is_counted }) => {
                let text = match place {
                    Some(place) => format!("{text} script: {name}, on {place}."),
                    None => format!("{text} script: {name}"),
                };
                out.error(&text);
                if !is_counted {
                    cx.metrics.stats.error(&text);
                }
            }
        }
    }
}

/// Logs a message of `redis.log`.
pub(crate) fn log(cx: &mut Context, prefix: &str, level: u8, message: &[u8]) {
    let level = match level {
        // A script may log in a loop, and every line would be queued for a logger that drops it.
        0 | 1 if !matches!(cx.config.loglevel.as_str(), "debug" | "verbose") => return,
        0 | 1 => Level::Debug,
        2 => Level::Info,
        _ => Level::Warning,
    };
    let message = &message[..message.len().min(1024)];
    cx.log(level, format!("{prefix}: {}", String::from_utf8_lossy(message)));
}
