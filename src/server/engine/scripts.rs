//! Runs scripts and the commands that they call.

use super::Server;
use super::role_loss::is_role_error;
use crate::base::model::carrier::StateRecord;
use crate::base::resp::spec::{CommandSpec, DENYOOM, Flags, MAY_REPLICATE, READONLY, STALE, WRITE};
use crate::base::resp::{Argv, Protocol, Writer};
use crate::base::session::{Close, Session, SessionId};
use crate::base::stdx::time::{Instant, Now};
use crate::data::commands::CommandError;
use crate::data::rdb::VersionCheck;
use crate::server::ServerRow;
use crate::server::function::commands::{Caller, FCALL, FCALL_RO, FUNCTION};
use crate::server::pipeline::capture::{Capture, Captured, TO_AOF, TO_REPLICAS};
use crate::server::pipeline::transaction::PendingExec;
use crate::server::replication::READ_ONLY;
use crate::server::script::channel::{ScriptRequest, ScriptResponse};
use crate::server::script::eval::{EVAL, EVAL_RO, EVALSHA, EVALSHA_RO, SCRIPT, changes_cache};
use crate::server::script::machine::{Outcome, Step};
use crate::server::script::{self, CacheChange, Kind, Machine, Run, ScriptCall, shebang};
use bytes::Bytes;
use std::borrow::Cow;

type Done = Result<(), CommandError>;

pub(crate) const ROWS: &[ServerRow] = &[
    EVAL.run(eval::<false>),
    EVALSHA.run(evalsha::<false>),
    EVAL_RO.run(eval::<true>),
    EVALSHA_RO.run(evalsha::<true>),
    SCRIPT.run(script),
];

pub(crate) const FUNCTION_ROWS: &[ServerRow] =
    &[FUNCTION.run(function), FCALL.run(fcall::<false>), FCALL_RO.run(fcall::<true>)];

fn eval<const IS_READ_ONLY: bool>(
    s: &mut Server,
    c: &mut Session,
    now: Now,
    argv: &[&[u8]],
    out: &mut Writer<'_>,
) -> Done {
    // A master or an AOF that replicates scripts verbatim may follow EVAL with EVALSHA, and cannot retry.
    let is_evictable = !s.is_replayed(c);
    let (call, change) = s.scripting.eval(&mut s.cx, argv, IS_READ_ONLY, is_evictable)?;
    if change.is_new && is_evictable {
        s.propagate_cache_change(now, c.db, &change);
    }
    s.run_script(c, now, call, out)
}

fn evalsha<const IS_READ_ONLY: bool>(
    s: &mut Server,
    c: &mut Session,
    now: Now,
    argv: &[&[u8]],
    out: &mut Writer<'_>,
) -> Done {
    let call = s.scripting.evalsha(s.cx.config.compatibility, argv, IS_READ_ONLY)?;
    s.run_script(c, now, call, out)
}

fn script(s: &mut Server, c: &mut Session, now: Now, argv: &[&[u8]], out: &mut Writer<'_>) -> Done {
    let is_replayed = s.is_replayed(c);
    if !is_replayed
        && changes_cache(argv)
        && let Some(refusal) = s.cache_change_refusal(now, c)
    {
        return Err(refusal);
    }
    if let Some(change) = s.scripting.command(&mut s.cx, argv, out)?.filter(|_| !is_replayed) {
        s.propagate_cache_change(now, c.db, &change);
    }
    Ok(())
}

fn fcall<const IS_READ_ONLY: bool>(
    s: &mut Server,
    c: &mut Session,
    now: Now,
    argv: &[&[u8]],
    out: &mut Writer<'_>,
) -> Done {
    let call = s.functions.fcall(&mut s.scripting, argv, IS_READ_ONLY)?;
    s.run_script(c, now, call, out)?;
    if s.scripting.is_busy() {
        s.functions.note_suspended(argv);
    }
    Ok(())
}

fn function(s: &mut Server, c: &mut Session, now: Now, argv: &[&[u8]], out: &mut Writer<'_>) -> Done {
    let caller = Caller {
        is_replayed: s.is_replayed(c),
        version_check: VersionCheck::relaxed_if(s.propagation.obeys),
        write_refusal: s.disk_write_refusal().or_else(|| s.access().refuse_write(now)),
        is_out_of_memory: s.memory.is_out_of_memory(&s.cx.config),
    };
    if let Some(change) = s.functions.command(&mut s.cx, &mut s.scripting, caller, argv, out)? {
        s.propagation.writes += 1;
        s.cx.metrics.stats.dirty += 1;
        s.feed(c.db, &change.iter().map(|arg| &**arg).collect::<Argv<'_>>());
    }
    Ok(())
}

impl Server {
    /// Sets the clock that measures script run time.
    pub(crate) fn set_script_clock(&mut self, clock: fn() -> Instant) {
        self.scripting.set_clock(clock);
        self.cx.metrics.set_clock(clock);
    }

    /// Replaces the current libraries with those of an RDB snapshot, and skips any that fails to load.
    pub(crate) fn take_functions(&mut self, texts: &[Vec<u8>]) {
        self.functions.replace_all(&mut self.cx, texts);
    }

    /// Caches a script from another shard.
    pub(crate) fn load_script(&mut self, now: Now, text: &[u8], is_evictable: bool) -> Done {
        let (_, change) = self.scripting.load(&mut self.cx, text, is_evictable)?;
        if change.is_new {
            self.propagate_cache_change(now, 0, &change);
        }
        Ok(())
    }

    fn cache_change_refusal(&self, now: Now, session: &Session) -> Option<CommandError> {
        match self.commits.is_active() {
            true => self.disk_write_refusal().or_else(|| self.access().refuse_write(now)),
            false => self.access().refuse_local_change(session),
        }
    }

    /// Replicas also get a change that is not new here, because this server may have made it as a replica.
    fn propagate_cache_change(&mut self, now: Now, db: usize, change: &CacheChange<'_>) {
        // Scripts are accepted while the disk fails, so their records could fill the AOF's queue without limit.
        let should_log =
            (change.is_new || self.commits.is_active()) && self.persistence.aof().refuse_write().is_none();
        // Evictions go first, or a replica with a full cache would choose by itself.
        let evictions = change.evicted.iter().map(|digest| StateRecord::ScriptEvicted { digest });
        for record in evictions.chain([change.record]) {
            if should_log {
                self.log_record(record);
            }
            self.replicate_record(now, db, record);
        }
        if let (true, StateRecord::Script { text, is_evictable }) = (change.is_new, change.record) {
            self.cluster.on_script_cached(text, is_evictable);
        }
    }

    /// Loads a library that another shard has accepted, and propagates it.
    pub(crate) fn replace_library(&mut self, text: &[u8]) -> Result<(), String> {
        self.functions.load_accepted(&mut self.cx, text, true)?;
        self.cx.metrics.stats.dirty += 1;
        self.feed(0, &[b"FUNCTION", b"LOAD", b"REPLACE", text]);
        Ok(())
    }

    /// The command's flags, adjusted by those that its script or function declares.
    pub(crate) fn flags_of_request(&self, spec: &CommandSpec, argv: &[&[u8]]) -> Flags {
        let arg = argv.get(1).copied().unwrap_or_default();
        let declared = match spec.name {
            "eval" | "eval_ro" => shebang::parse(arg).ok().map(|(flags, _)| flags),
            "evalsha" | "evalsha_ro" => self.scripting.flags_of(arg),
            "fcall" | "fcall_ro" => self.functions.flags_of(arg),
            // A switchover's pause holds it, so that the successor has every acknowledged script.
            "script" if changes_cache(argv) && self.replication.sends_records() => {
                return spec.flags | MAY_REPLICATE;
            }
            _ => None,
        };
        let Some(declared) = declared.filter(|declared| !declared.compatible) else { return spec.flags };
        // A script with a `#!lua` line is refused where it could not run to its end, and so is its transaction.
        let flags = if declared.allow_stale { spec.flags } else { spec.flags & !STALE };
        if declared.no_writes || spec.has(READONLY) {
            flags & !MAY_REPLICATE
        } else if declared.allow_oom {
            flags | WRITE
        } else {
            flags | WRITE | DENYOOM
        }
    }

    /// Whether this is a sentinel request that is served while a script is suspended. The write lease must
    /// end only by the sentinels' decision (PING gets BUSY, and down-after applies), never because a renewal
    /// was blocked. FOLLOW is excluded, because it would replace the data under the script.
    pub(crate) fn is_supervision_command(&self, session: &Session, name: &str, argv: &[&[u8]]) -> bool {
        match name {
            "vedette" => argv.get(1).is_some_and(|arg| !arg.eq_ignore_ascii_case(b"follow")),
            "info" | "role" => self.replication.supervision().supervisors.contains(&session.id),
            _ => false,
        }
    }

    /// Whether the command comes from the master or the AOF, and so was already admitted at its origin.
    fn is_replayed(&self, session: &Session) -> bool {
        self.persistence.is_loading() || session.id == 0
    }

    /// Runs a script and writes its reply, or suspends it and blocks its caller.
    fn run_script(
        &mut self,
        session: &mut Session,
        now: Now,
        call: ScriptCall<'_>,
        out: &mut Writer<'_>,
    ) -> Done {
        let is_replayed = self.is_replayed(session);
        if let Some(refusal) = self.script_start_refusal(now, is_replayed, &call) {
            self.put_machine_back(call.kind, call.machine);
            return Err(refusal);
        }
        let Some(script_session) = self.scripting.take_session(session) else {
            self.put_machine_back(call.kind, call.machine);
            return Err("ERR a script is already running".into());
        };
        let slot = self.cluster.take_script_slot();
        let (mut run, first) =
            self.scripting.start(now, script_session, call, out.protocol(), slot, is_replayed);
        match self.drive_script(&mut run, first, None) {
            Some(outcome) => self.finish_script(run, outcome, out),
            None => self.scripting.suspend(&mut self.cx, session, Box::new(run)),
        }
        Ok(())
    }

    /// The error that prevents a script from starting, if any.
    fn script_start_refusal(
        &self,
        now: Now,
        is_replayed: bool,
        call: &ScriptCall<'_>,
    ) -> Option<CommandError> {
        let flags = call.flags;
        if is_replayed {
            return None;
        }
        if flags.no_cluster && self.cx.config.cluster.enabled {
            return Some("ERR Can not run script on cluster, 'no-cluster' flag is set.".into());
        }
        if let Some(refusal) = self.replication.refuse_read().filter(|_| !flags.allow_stale) {
            return Some(refusal);
        }
        if flags.compatible {
            return None;
        }
        if !flags.no_writes {
            if self.replication.is_replica() {
                return Some(READ_ONLY.into());
            }
            if let Some(refusal) = self.disk_write_refusal() {
                return Some(refusal);
            }
            if call.read_only {
                return Some("ERR Can not execute a script with write flag using *_ro command.".into());
            }
            if let Some(refusal) = self.access().refuse_write(now) {
                return Some(refusal);
            }
        }
        if flags.allow_oom || flags.no_writes { None } else { self.memory.refuse_for_memory() }
    }

    /// Serves the script's requests until it ends (`Some`) or must be suspended (`None`).
    fn drive_script(&mut self, run: &mut Run, mut step: Step, slice_end: Option<Instant>) -> Option<Outcome> {
        loop {
            let request = match step {
                Step::Ends(outcome) => return Some(outcome),
                Step::Asks(request) => request,
            };
            let response = match request {
                ScriptRequest::Call(mut exchange) => {
                    let mut out = run.reply_writer(&mut exchange.reply);
                    let result = self.script_call(run, &mut exchange.words.argv(), &mut out);
                    if let Err(text) = result {
                        exchange.reject(&mut self.cx, &text);
                    }
                    self.propagation.script_call_failed |= exchange.reply.first() == Some(&b'-');
                    ScriptResponse::Called(exchange)
                }
                ScriptRequest::Permitted { argv } => run.check_acl(&self.cx, &self.renames, &argv),
                ScriptRequest::Log { level, message } => {
                    script::log(&mut self.cx, "script", level, &message);
                    ScriptResponse::Yes
                }
                ScriptRequest::Protocol { version } => {
                    run.speaker.protocol = if version == 3 { Protocol::Resp3 } else { Protocol::Resp2 };
                    ScriptResponse::Yes
                }
                ScriptRequest::Replicate { targets } => {
                    if targets & TO_AOF == 0 {
                        self.persistence.aof_mut().leaves_gaps();
                    }
                    run.targets = targets;
                    ScriptResponse::Yes
                }
                ScriptRequest::Clock => {
                    let uptime = self.scripting.script_time(run).since(self.cx.started.mono);
                    ScriptResponse::Seconds(uptime.as_secs_f64())
                }
                ScriptRequest::Breath => self.scripting.on_hook(&self.cx.config, run, slice_end)?,
            };
            step = run.machine.resume(response);
        }
    }

    /// Runs one command for a script. An error means that the command was rejected or its reply was too large.
    fn script_call(
        &mut self,
        run: &mut Run,
        argv: &mut [&[u8]],
        out: &mut Writer<'_>,
    ) -> Result<(), Cow<'static, str>> {
        let id = script::find_command(&self.cx.table, &self.renames, argv)?;
        let spec = self.cx.table.entry(id).spec;
        if let Err(refusal) = self.check_admission(run.origin(), run.now, &mut run.speaker, id, argv) {
            let text = refusal.to_string();
            if is_role_error(text.as_bytes()) {
                self.scripting.note_role_refusal(run.caller);
            }
            return Err(text.into());
        }
        if self.cx.config.cluster.enabled && !run.obeys {
            let slot = self.route_script_call(run.now, &run.speaker, id, argv, run.wrote);
            run.check_slot(slot.map_err(|refusal| refusal.to_string())?)?;
        }
        run.wrote |= spec.has(WRITE);
        self.scripting.has_read |= spec.has(READONLY);
        let effects = std::mem::take(&mut run.effects);
        self.propagation.capture = Some(Capture { effects, targets: run.targets });
        let in_exec = std::mem::replace(&mut self.propagation.in_exec, true);
        let clock = self.scripting.clock().unwrap_or(|| Instant::ZERO);
        let began = clock();
        self.call(run.now, &mut run.speaker, id, argv, out);
        self.cx.recorder().record_call(run.now, &run.speaker, id, clock().since(began), argv);
        self.propagation.in_exec = in_exec;
        // The caller may cache the result even if the script did not declare the key.
        if spec.has(READONLY) && self.cx.hub.tracking.remembers(run.caller) {
            let keys = self.cx.table.entry(id).command.key_positions(argv);
            self.cx.hub.keys_were_read(run.caller, keys.map(|at| argv[at]));
        }
        if let Some(capture) = self.propagation.capture.take() {
            run.effects = capture.effects;
        }
        if out.is_full() { Err("ERR the reply exceeds the memory limit for scripts".into()) } else { Ok(()) }
    }

    fn finish_script(&mut self, mut run: Run, outcome: Outcome, out: &mut Writer<'_>) {
        run.write_reply(&mut self.cx, outcome, out);
        self.propagate_script_effects(&mut run.effects);
        let (kind, machine) = (run.kind, self.scripting.finish(run));
        self.put_machine_back(kind, machine);
    }

    /// Propagates a script's effects atomically, and frees each one as soon as it is encoded.
    fn propagate_script_effects(&mut self, effects: &mut Vec<Captured>) {
        let Some(last) = effects.last() else { return };
        let db = last.db;
        let needs_multi = effects.len() > 1 && !self.propagation.in_exec;
        if needs_multi {
            self.begin_exec();
        }
        for Captured { db, args: packed_args, targets } in effects.drain(..) {
            let argv = packed_args.argv();
            self.propagate_reads_before(db, &argv);
            if targets & TO_REPLICAS != 0 {
                self.feed_replicas(db, &argv);
            }
            if targets & TO_AOF != 0 {
                self.feed_log(db, &argv);
            }
        }
        self.log_messages();
        if needs_multi {
            self.end_exec(db);
        }
    }

    fn put_machine_back(&mut self, kind: Kind, machine: Box<Machine>) {
        machine.tidy();
        match kind {
            Kind::Eval => self.scripting.put_machine_back(machine),
            Kind::Function => self.functions.put_machine_back(machine),
        }
    }

    /// Resumes the suspended script for one slice. Returns whether a script is still suspended.
    pub(super) fn resume_script(&mut self, now: Now) -> bool {
        let Some((mut run, step, slice_end)) = self.scripting.resume() else { return false };
        let Some(outcome) = self.drive_script(&mut run, step, Some(slice_end)) else {
            self.scripting.suspend_again(run);
            return true;
        };
        // After a demotion, the result may come from a refused call. Only the successor knows whether the script counts.
        if self.replication.is_replica()
            && let Some(link) = self.cx.hub.session(run.caller).filter(|session| session.is_attached)
        {
            link.outbox.close(Close::Now);
        }
        self.replication.set_script_finishing(!run.obeys);
        let is_suspended = self.finish_suspended_script(now, *run, outcome);
        self.replication.set_script_finishing(false);
        is_suspended
    }

    /// Completes a script that was suspended. Returns whether a later script of the same transaction is now
    /// suspended.
    fn finish_suspended_script(&mut self, now: Now, mut run: Run, outcome: Outcome) -> bool {
        let (caller, protocol) = (run.caller, run.protocol);
        let (db, is_nested) = (run.speaker.db, self.begin_deferred_recording(caller));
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
                self.end_deferred_recording(caller, db, is_nested);
                return true;
            }
        }
        if self.propagation.is_recording && self.propagation.writes != self.propagation.writes_before_script {
            wrote = true;
            self.cx.completions.push_deferred_write(caller, &reply);
        }
        self.end_deferred_recording(caller, db, is_nested);
        self.cx.completions.release_reads();
        self.cx.completions.end_request();
        self.apply_loaded_records(true);
        self.serve_ready(now);
        if self.scripting.take_role_refusal(caller)
            && let Some(session) =
                self.cx.hub.session(caller).filter(|it| self.must_find_master(now.mono, it))
        {
            session.outbox.close_gracefully();
            reply.clear();
        }
        let gated = (wrote || self.commits.is_active()).then(|| self.persistence.hold(&self.cx));
        self.cx.unblock(caller, Bytes::from(reply), gated);
        false
    }

    /// Runs the commands queued after the script, even if the client has disconnected.
    fn finish_transaction(&mut self, now: Now, caller: SessionId, rest: PendingExec, out: &mut Writer<'_>) {
        if let Some(mut session) = self.cx.hub.take(caller) {
            self.exec_queue(&mut session, now, rest, 0, out);
            self.cx.hub.put_back(session);
        } else {
            let mut detached = self.scripting.substitute_session(rest.db());
            self.exec_queue(&mut detached, now, rest, 0, out);
        }
    }
}

#[cfg(test)]
#[path = "scripts_tests.rs"]
mod tests;
