//! Applies the master's replication stream and forwards its bytes unchanged to this server's replicas.
//!
//! The offset advances only past commands and transactions that were applied in full. The first one that
//! fails ends the link, and neither it nor anything after it is acknowledged, forwarded or written to the
//! append-only file. Only the replay of an archive continues after a failed command.

use super::apply_error::{command_name, describe_reply, is_conditional_write, is_raised_by_script};
use super::foreign::{ClusterRecord, UnsupportedWrite, describe_unsupported_payload};
use super::upstream::LinkFault;
use super::{Replicator, Role, Upstream};
use crate::base::model::{Durability, Offset};
use crate::base::resp::{Batch, Parser};
use crate::base::stdx::number::parse_i64;
use crate::base::stdx::time::Now;
use crate::data::store::{Keyspace, NoDatabase};
use crate::server::common::table::{CommandId, Run};
use crate::server::context::Context;

/// Result of passing stream bytes to the engine, for the link task to act on.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Applied {
    /// Number of leading bytes that were consumed.
    pub consumed: usize,
    /// The master requested an immediate acknowledgement of this offset.
    pub acknowledge: Option<Offset>,
    /// The remaining bytes start a transaction, which is not applied until its EXEC arrives.
    pub awaits_exec: bool,
    /// The master waits for this server's fsyncs, so each one is acknowledged at once.
    pub acknowledges_fsyncs: bool,
}

/// A command of the master that failed in a replay.
pub(crate) struct FailedCommand {
    pub(crate) db: usize,
    pub(crate) argv: Vec<Vec<u8>>,
    pub(crate) fault: LinkFault,
}

/// Progress through one batch of the master's commands.
#[derive(Default)]
pub(crate) struct Progress {
    pub(crate) done: usize,
    acknowledge: bool,
    /// The mode that the last GETACK named.
    pub(crate) durability: Durability,
    awaits_exec: bool,
    /// The transaction or script that failed had already changed data.
    pub(crate) is_partial: bool,
    /// The one applied command is the marker of a restore.
    pub(crate) is_restore_marker: bool,
    /// `None` if a failed command ends the link.
    pub(crate) failed: Option<Vec<FailedCommand>>,
}

impl Progress {
    /// The index after the next command or transaction, or `None` if the batch has no complete one left.
    #[inline]
    pub(crate) fn next_unit(
        &mut self,
        cx: &Context,
        batch: &Batch,
        buffer: &[u8],
    ) -> Result<Option<usize>, LinkFault> {
        let is = |index, name: &[u8]| {
            batch.word(index, 0, buffer).is_some_and(|first| first.eq_ignore_ascii_case(name))
        };
        if self.done == batch.len() {
            return Ok(None);
        }
        if !is(self.done, b"multi") {
            return Ok(Some(self.done + 1));
        }
        let Some(exec) = (self.done..batch.len()).find(|&index| is(index, b"exec")) else {
            self.awaits_exec = true;
            return Ok(None);
        };
        // Validate the whole transaction first, because a reconnect resumes at its start.
        if self.failed.is_none() {
            for index in self.done..=exec {
                resolve_replicated_command(cx, &batch.argv(index, buffer))?;
            }
        }
        Ok(Some(exec + 1))
    }

    /// Records a failed command, or returns its fault if the stream cannot continue.
    #[cold]
    pub(crate) fn skip(&mut self, db: usize, argv: &[&[u8]], fault: LinkFault) -> Result<(), LinkFault> {
        // Without one of these, other commands would have wrong effects.
        let is_required = ["select", "swapdb", "multi", "exec"]
            .iter()
            .any(|name| argv[0].eq_ignore_ascii_case(name.as_bytes()));
        let Some(failed) = self.failed.as_mut().filter(|_| !is_required) else { return Err(fault) };
        failed.push(FailedCommand { db, argv: argv.iter().map(|word| word.to_vec()).collect(), fault });
        Ok(())
    }

    /// The length of the applied commands, without the PINGs and GETACKs that end them.
    pub(crate) fn data_bytes(&self, batch: &Batch, buffer: &[u8]) -> usize {
        let is_control = |index| {
            let name = batch.word(index, 0, buffer).unwrap_or_default();
            // A PING with an argument carries a record.
            name.eq_ignore_ascii_case(b"replconf")
                || (name.eq_ignore_ascii_case(b"ping") && batch.word(index, 1, buffer).is_none())
        };
        (0..self.done).rfind(|index| !is_control(*index)).map_or(0, |last| batch.bytes_of(last + 1))
    }

    pub(crate) fn note_replconf(&mut self, argv: &[&[u8]]) {
        if argv.get(1).is_some_and(|word| word.eq_ignore_ascii_case(b"getack")) {
            let mode = argv.get(2).and_then(|word| std::str::from_utf8(word).ok()?.parse().ok());
            (self.acknowledge, self.durability) = (true, mode.unwrap_or_default());
        }
    }
}

impl Replicator {
    /// Lends the link to the engine, which runs the master's commands in its session and then calls
    /// [`Self::end_apply`]. `None` if the data must not change now; the bytes are retried with the next read.
    pub(crate) fn begin_apply(
        &mut self,
        cx: &Context,
        now: Now,
        generation: u64,
        is_script_busy: bool,
    ) -> Result<Option<(Box<Upstream>, Progress)>, LinkFault> {
        let is_paused = self.is_stream_paused(cx, now);
        let upstream = self.current(generation)?;
        if is_paused {
            return Ok(None);
        }
        upstream.last_io = Some(now.mono);
        self.master_heard_at = Some(now.mono);
        if is_script_busy {
            return Ok(None);
        }
        let Role::Replica(upstream) = std::mem::replace(&mut self.role, Role::Awaiting) else {
            return Err(LinkFault::Stale);
        };
        Ok(Some((upstream, Progress { durability: self.replica.master_durability, ..Progress::default() })))
    }

    /// Takes the link back, and appends the applied commands to this server's stream.
    pub(crate) fn end_apply(
        &mut self,
        cx: &mut Context,
        mut upstream: Box<Upstream>,
        batch: &Batch,
        buffer: &[u8],
        progress: &Progress,
        wrote: bool,
    ) -> Applied {
        // The parser state is valid only if the whole batch was applied. Otherwise the rest is parsed again.
        if progress.done != batch.len() {
            upstream.parser = Parser::default();
        }
        self.role = Role::Replica(upstream);
        self.replica.master_durability = progress.durability;
        let consumed = batch.bytes_of(progress.done);
        cx.metrics.stats.replication_input_bytes += consumed as u64;
        let (data, control) = buffer[..consumed].split_at(progress.data_bytes(batch, buffer));
        self.stream.repeat(data);
        if wrote {
            self.stream.has_written();
        }
        if !control.is_empty() {
            self.stream.repeat(control);
        }
        // A synchronous master waits for every write, and a GETACK after each would double the stream.
        let is_awaited = progress.acknowledge || (consumed > 0 && !progress.durability.is_async());
        Applied {
            consumed,
            acknowledge: is_awaited.then(|| self.stream.offset()),
            awaits_exec: progress.awaits_exec,
            acknowledges_fsyncs: progress.durability == Durability::SyncDisk,
        }
    }
}

/// Looks up the command and checks that it is allowed in a replication stream. Returns `None` for control
/// commands (PING, REPLCONF, MULTI, EXEC) and cluster records.
pub(crate) fn resolve_replicated_command(
    cx: &Context,
    argv: &[&[u8]],
) -> Result<Option<CommandId>, LinkFault> {
    let Some(&name) = argv.first() else { return Ok(None) };
    let is = |word: &[u8]| name.eq_ignore_ascii_case(word);
    // MULTI or EXEC with an option fails the arity check below: ignoring the option could change the result.
    if is(b"ping") || is(b"replconf") || (argv.len() == 1 && (is(b"multi") || is(b"exec"))) {
        return Ok(None);
    }
    let unknown = || LinkFault::UnknownCommand(command_name(name));
    let id = cx.table.find(name).ok_or_else(|| {
        UnsupportedWrite::parse(argv).map_or_else(unknown, |write| LinkFault::UnsupportedType(write.into()))
    })?;
    let entry = cx.table.entry(id);
    // Handlers rely on the arity check, and the master's commands bypass client dispatch.
    if !entry.spec.arity.accepts(argv.len()) {
        return Err(LinkFault::CommandFailed {
            command: entry.spec.name,
            reason: "wrong number of arguments",
        });
    }
    // Function libraries are server-level data. Masters before Redis 7 may replicate scripts verbatim;
    // these run to completion here with the same effect.
    match entry.run {
        Run::Server(_) if ClusterRecord::parse(argv).is_some() => Ok(None),
        Run::Server(_) if !is_replayed(entry.spec.name) => Err(unknown()),
        Run::Session(_) if !matches!(entry.spec.name, "select" | "publish" | "spublish") => Err(unknown()),
        _ => {
            find_databases(&cx.keyspace, entry.spec.name, argv)?;
            Ok(Some(id))
        }
    }
}

/// Checks a command that returned an error or changed nothing. Fails unless the same outcome is expected
/// on the master.
pub(crate) fn check_outcome(
    command: &'static str,
    reply: &[u8],
    wrote: bool,
    script_call_failed: bool,
) -> Result<(), LinkFault> {
    let is_script = matches!(command, "eval" | "evalsha" | "fcall");
    let reason = match reply.strip_prefix(b"-") {
        // This applies even if the script caught the error with `redis.pcall`.
        _ if script_call_failed => "a command in the script failed",
        Some(error) if is_script && wrote && is_raised_by_script(error) => return Ok(()),
        Some(error) => describe_unsupported_payload(error).unwrap_or_else(|| describe_reply(error)),
        None if is_conditional_write(command) => "it changed the master's data but not this server's",
        None => return Ok(()),
    };
    Err(LinkFault::CommandFailed { command, reason })
}

/// Whether this server-level command may appear in a replication stream or an AOF.
pub(crate) fn is_replayed(name: &str) -> bool {
    matches!(name, "function" | "eval" | "evalsha" | "fcall" | "script" | "trimslots")
}

/// Checks that the databases named by a replicated or AOF command exist. A Redis replica ignores a failed
/// SELECT and then applies all later commands to the wrong database.
pub(crate) fn find_databases(keyspace: &Keyspace, name: &str, argv: &[&[u8]]) -> Result<(), NoDatabase> {
    let names_from = match name {
        "select" | "swapdb" => 1,
        "move" => 2,
        // The value of DB is its only numeric option.
        "copy" => 3,
        _ => return Ok(()),
    };
    let mut numbers = argv[names_from..].iter().filter_map(|word| u64::try_from(parse_i64(word)?).ok());
    numbers.try_for_each(|number| keyspace.database(number).map(drop))
}
