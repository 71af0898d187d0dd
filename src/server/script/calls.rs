//! Commands called by scripts: their lookup and execution, and the propagation of their effects.

use super::channel::ScriptResponse;
use super::run::{Run, ScriptCall};
use super::sandbox::MEMORY_BYTES_MAX;
use crate::commands::CommandError;
use crate::resp::spec::{READONLY, WRITE};
use crate::resp::{Argv, Writer};
use crate::server::Server;
use crate::server::pipeline::admit::{Origin, ScriptState};
use crate::server::pipeline::capture::{Capture, Captured, TO_AOF, TO_REPLICAS};
use crate::server::replication::READ_ONLY;
use crate::server::shared::table::LookupError;
use crate::stdx::time::{Instant, Now};
use std::borrow::Cow;

impl Server {
    /// The error that prevents a script from starting, if any.
    pub(super) fn script_start_refusal(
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
            if let Some(refusal) = self.refuse_write(now) {
                return Some(refusal);
            }
        }
        if flags.allow_oom || flags.no_writes { None } else { self.memory.refuse_for_memory() }
    }

    /// Runs one command for a script and appends its reply to `reply`. An error means that the command was
    /// rejected or its reply was too large.
    pub(super) fn script_call(
        &mut self,
        run: &mut Run,
        argv: &mut Argv<'_>,
        reply: &mut Vec<u8>,
    ) -> Result<(), Cow<'static, str>> {
        let is_enabled = self.renames.translate(argv);
        let argv = argv.as_slice();
        let Some(id) = self.cx.table.find(argv[0]).filter(|_| is_enabled) else {
            return Err("ERR Unknown Redis command called from script".into());
        };
        match self.cx.table.takes(id, argv) {
            Ok(()) => {}
            Err(LookupError::Arity(..)) => {
                return Err("ERR Wrong number of args calling Redis command from script".into());
            }
            Err(LookupError::UnknownSubcommand) => {
                return Err("ERR Unknown Redis command called from script".into());
            }
        }
        let spec = self.cx.table.entry(id).spec;
        let script = ScriptState {
            is_read_only: run.read_only,
            allows_oom: run.allow_oom,
            is_replayed: run.obeys,
            has_written: run.wrote,
        };
        self.check_admission(Origin::Script(script), run.now, &mut run.speaker, id, argv)
            .map_err(|refusal| refusal.to_string())?;
        if self.cx.config.cluster.enabled && !run.obeys {
            let slot = self
                .route_script_call(run.now, &run.speaker, id, argv, run.wrote)
                .map_err(|refusal| refusal.to_string())?;
            if run.is_single_slot && slot.is_some_and(|slot| *run.slot.get_or_insert(slot) != slot) {
                return Err("ERR Script attempted to access keys that do not hash to the same slot".into());
            }
        }
        run.wrote |= spec.has(WRITE);
        self.scripting.has_read |= spec.has(READONLY);
        let effects = std::mem::take(&mut run.effects);
        self.propagation.capture = Some(Capture { effects, targets: run.targets });
        let in_exec = std::mem::replace(&mut self.propagation.in_exec, true);
        let mut out = Writer::with_room(reply, run.speaker.protocol, MEMORY_BYTES_MAX);
        let clock = self.scripting.clock().unwrap_or(|| Instant::ZERO);
        let began = clock();
        self.call(run.now, &mut run.speaker, id, argv, &mut out);
        self.cx.recorder().record_call(run.now, &run.speaker, id, clock().since(began), argv);
        self.propagation.in_exec = in_exec;
        // The caller may cache the result even if the script did not declare the key.
        if spec.has(READONLY) && self.cx.hub.tracking.remembers(run.caller) {
            let keys = self.cx.table.entry(id).command.key_positions(argv);
            self.cx.hub.keys_were_read(run.caller, keys.map(|at| argv[at]));
        }
        let is_truncated = out.is_full();
        if let Some(capture) = self.propagation.capture.take() {
            run.effects = capture.effects;
        }
        if is_truncated { Err("ERR the reply exceeds the memory limit for scripts".into()) } else { Ok(()) }
    }

    /// Counts a rejected script command like a rejected client command.
    pub(super) fn count_refusal(&mut self, argv: &[&[u8]], text: &str) {
        self.cx.metrics.stats.error(text);
        if let Some(id) = argv.first().and_then(|name| self.cx.table.find(name)) {
            self.cx.metrics.stats.calls[self.cx.table.slot(id, argv)].rejected += 1;
        }
    }

    /// `redis.acl_check_cmd`: checks permissions without writing to the ACL log.
    pub(super) fn script_acl_check(&mut self, run: &mut Run, argv: &[Vec<u8>]) -> ScriptResponse {
        let mut argv: Argv<'_> = argv.iter().map(Vec::as_slice).collect();
        let is_enabled = self.renames.translate(&mut argv);
        let Some(id) = self.cx.table.find(argv[0]).filter(|_| is_enabled) else {
            return refused("ERR Invalid command passed to redis.acl_check_cmd()");
        };
        if self.cx.config.compatibility.has_latest_forms() && self.cx.table.takes(id, &argv).is_err() {
            return refused("ERR Wrong number of args for redis.acl_check_cmd()");
        }
        let keys = self.cx.table.entry(id).command.key_positions(&argv);
        let index = crate::session::acl::catalogue::of_request(&argv);
        let allowed = self.cx.hub.auth.acl.user(&run.speaker.user).is_some_and(|user| {
            user.is_unlimited()
                || user.check(index, &argv, keys, self.cx.hub.db_context(&run.speaker)).is_none()
        });
        if allowed { ScriptResponse::Yes } else { ScriptResponse::No }
    }

    /// Propagates a script's effects atomically.
    pub(super) fn propagate_script_effects(&mut self, effects: &[Captured]) {
        let Some(last) = effects.last() else { return };
        let db = last.db;
        let needs_multi = effects.len() > 1 && !self.propagation.in_exec;
        if needs_multi {
            self.begin_exec();
        }
        for Captured { db, args: packed_args, targets } in effects {
            let argv = packed_args.argv();
            if targets & TO_REPLICAS != 0 {
                self.feed_replicas(*db, &argv);
            }
            if targets & TO_AOF != 0 {
                self.feed_log(*db, &argv);
            }
        }
        if needs_multi {
            self.end_exec(db);
        }
    }
}

fn refused(text: &str) -> ScriptResponse {
    ScriptResponse::Refused(text.to_owned())
}
