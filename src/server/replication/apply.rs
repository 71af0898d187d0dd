//! Applies the master's replication stream and forwards its bytes unchanged to this server's replicas.
//!
//! The offset advances only past commands and transactions that were applied in full. The first one that
//! fails ends the link, and neither it nor anything after it is acknowledged, forwarded or written to the
//! append-only file.

use super::Role;
use super::apply_error::{command_name, describe_reply, is_conditional_write, is_raised_by_script};
use super::foreign::{ClusterRecord, UnsupportedWrite, describe_unsupported_payload};
use super::upstream::LinkFault;
use crate::model::{Durability, Offset};
use crate::resp::{Argv, Batch, Limits, Writer};
use crate::server::Server;
use crate::server::shared::table::{CommandId, Run};
use crate::session::Session;
use crate::stdx::number::parse_i64;
use crate::stdx::time::{Instant, Now};
use crate::store::{Keyspace, NoDatabase};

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

/// Progress through one batch of the master's commands.
struct Progress {
    done: usize,
    acknowledge: bool,
    /// The mode that the last GETACK named.
    durability: Durability,
    awaits_exec: bool,
    /// The transaction or script that failed had already changed data.
    is_partial: bool,
}

impl Server {
    /// Applies the complete commands at the front of `buffer` and forwards their bytes to this server's
    /// replicas. A transaction is applied only once it is complete.
    pub fn link_stream(&mut self, now: Now, generation: u64, buffer: &[u8]) -> Result<Applied, LinkFault> {
        let is_paused = self.is_stream_paused(now);
        let upstream = self.replication.current(generation)?;
        if is_paused {
            return Ok(Applied::default());
        }
        upstream.last_io = Some(now.mono);
        self.replication.master_heard_at = Some(now.mono);
        if self.scripting.is_busy() {
            // Data must not change under a running script. These bytes are retried with the next read.
            return Ok(Applied::default());
        }
        let mut parser = std::mem::take(&mut self.replication.current(generation)?.parser);
        let mut batch = Batch::default();
        let parsed = batch
            .fill(&mut parser, buffer, &Limits::TRUSTED, usize::MAX)
            .map_err(|error| LinkFault::Protocol(error.to_string()));
        let Role::Replica(mut upstream) = std::mem::replace(&mut self.replication.role, Role::Awaiting)
        else {
            return Err(LinkFault::Stale);
        };
        let wrote_before = self.propagation.writes;
        let durability = self.replication.master_durability;
        let mut progress =
            Progress { done: 0, acknowledge: false, durability, awaits_exec: false, is_partial: false };
        let result = self.apply(now, &mut upstream.session, &batch, buffer, &mut progress).and(parsed);
        // The parser state is valid only if the whole batch was applied. Otherwise the rest is parsed again.
        if progress.done == batch.len() {
            upstream.parser = parser;
        }
        self.replication.role = Role::Replica(upstream);
        if progress.durability != durability {
            self.replication.master_durability = progress.durability;
            self.log_policy_changed();
        }
        let consumed = batch.bytes_of(progress.done);
        self.cx.metrics.stats.replication_input_bytes += consumed as u64;
        self.replication.stream.repeat(&buffer[..consumed]);
        if self.propagation.writes != wrote_before {
            self.replication.stream.has_written();
        }
        if let Err(fault) = &result {
            // Replicas and the append-only file get what was applied in full, with its offset. The failure is recorded
            // before the turn ends, because that may start a snapshot, which must have no offset after a partial write.
            self.flush_log(now);
            self.replication.flush(now);
            self.stream_failed(now, fault, progress.is_partial);
        }
        self.serve_ready(now);
        self.end_of_turn(now);
        result?;
        // A synchronous master waits for every write, and a GETACK after each would double the stream.
        let is_awaited = progress.acknowledge || (consumed > 0 && !progress.durability.is_async());
        Ok(Applied {
            consumed,
            acknowledge: is_awaited.then(|| self.replication.stream.offset()),
            awaits_exec: progress.awaits_exec,
            acknowledges_fsyncs: progress.durability == Durability::SyncDisk,
        })
    }

    fn apply(
        &mut self,
        now: Now,
        session: &mut Session,
        batch: &Batch,
        buffer: &[u8],
        progress: &mut Progress,
    ) -> Result<(), LinkFault> {
        let mut scratch = Vec::new();
        let clock = self.scripting.clock().unwrap_or(|| Instant::ZERO);
        let mut lap = clock();
        while progress.done < batch.len() {
            let argv = batch.argv(progress.done, buffer);
            let mut end = progress.done + 1;
            if argv.first().is_some_and(|name| name.eq_ignore_ascii_case(b"multi")) {
                let is_exec = |&index: &usize| {
                    batch.argv(index, buffer).first().is_some_and(|name| name.eq_ignore_ascii_case(b"exec"))
                };
                match (end..batch.len()).find(is_exec) {
                    Some(exec) => end = exec + 1,
                    None => {
                        progress.awaits_exec = true;
                        return Ok(());
                    }
                }
                // Validate the whole transaction first, because a reconnect resumes at its start.
                for index in progress.done..end {
                    self.resolve_replicated_command(&batch.argv(index, buffer))?;
                }
            }
            let (checkpoint, writes, db) =
                (self.persistence.aof.checkpoint(), self.propagation.writes, session.db);
            for index in progress.done..end {
                self.prefetch_batch(session.db, batch, index, buffer);
                let argv = batch.argv(index, buffer);
                match self.apply_one(now, session, &argv, &mut scratch, progress) {
                    Ok(None) => {}
                    Ok(Some(command)) => {
                        let done_at = clock();
                        self.cx.recorder().record_call(now, session, command, done_at.since(lap), &argv);
                        lap = done_at;
                    }
                    Err(fault) => {
                        self.persistence.aof.roll_back(checkpoint);
                        self.end_exec(session.db);
                        session.db = db;
                        progress.is_partial = self.propagation.writes != writes;
                        return Err(fault);
                    }
                }
            }
            progress.done = end;
        }
        Ok(())
    }

    /// Looks up the command and checks that it is allowed in a replication stream. Returns `None` for control
    /// commands (PING, REPLCONF, MULTI, EXEC) and cluster records.
    fn resolve_replicated_command(&self, argv: &Argv<'_>) -> Result<Option<CommandId>, LinkFault> {
        let Some(&name) = argv.first() else { return Ok(None) };
        let is = |word: &[u8]| name.eq_ignore_ascii_case(word);
        // MULTI or EXEC with an option fails the arity check below: ignoring the option could change the result.
        if is(b"ping") || is(b"replconf") || (argv.len() == 1 && (is(b"multi") || is(b"exec"))) {
            return Ok(None);
        }
        let unknown = || LinkFault::UnknownCommand(command_name(name));
        let id = self.cx.table.find(name).ok_or_else(|| {
            UnsupportedWrite::parse(argv)
                .map_or_else(unknown, |write| LinkFault::UnsupportedType(write.into()))
        })?;
        let entry = self.cx.table.entry(id);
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
            Run::Session(_) if !matches!(entry.spec.name, "select" | "publish" | "spublish") => {
                Err(unknown())
            }
            _ => {
                find_databases(&self.cx.keyspace, entry.spec.name, argv)?;
                Ok(Some(id))
            }
        }
    }

    /// Applies one command and returns its ID for the command statistics. As in Redis, control commands count
    /// too.
    fn apply_one(
        &mut self,
        now: Now,
        session: &mut Session,
        argv: &Argv<'_>,
        scratch: &mut Vec<u8>,
        progress: &mut Progress,
    ) -> Result<Option<CommandId>, LinkFault> {
        let Some(&name) = argv.first() else { return Ok(None) };
        let Some(id) = self.resolve_replicated_command(argv)? else {
            // Keep the transaction atomic in the AOF as well.
            if name.eq_ignore_ascii_case(b"multi") {
                self.begin_exec();
            } else if name.eq_ignore_ascii_case(b"exec") {
                self.end_exec(session.db);
            } else if name.eq_ignore_ascii_case(b"replconf") {
                if argv.get(1).is_some_and(|word| word.eq_ignore_ascii_case(b"getack")) {
                    let mode = argv.get(2).and_then(|word| std::str::from_utf8(word).ok()?.parse().ok());
                    (progress.acknowledge, progress.durability) = (true, mode.unwrap_or_default());
                }
                self.apply_slots_record(argv);
                self.apply_save_record(argv);
            } else if name.eq_ignore_ascii_case(b"ping") {
                self.apply_verify_marker(now, argv);
            } else if let Some(record) = ClusterRecord::parse(argv) {
                self.apply_cluster_record(now, record);
            }
            let id = self.cx.table.find(name);
            if let Some(id) = id.filter(|_| self.cx.metrics.has_monitors()) {
                self.cx.recorder().show_command(now, session, id, argv);
            }
            return Ok(id);
        };
        scratch.clear();
        let mut out = Writer::new(scratch, session.protocol);
        let writes = self.propagation.writes;
        self.propagation.script_call_failed = false;
        self.call(now, session, id, argv, &mut out);
        let wrote = self.propagation.writes != writes;
        if !wrote || scratch.first() == Some(&b'-') || self.propagation.script_call_failed {
            self.check_outcome(id, scratch, wrote)?;
        }
        Ok(Some(id))
    }

    /// Checks a command that returned an error or changed nothing. Fails unless the same outcome is expected
    /// on the master.
    fn check_outcome(&self, id: CommandId, reply: &[u8], wrote: bool) -> Result<(), LinkFault> {
        let command = self.cx.table.entry(id).spec.name;
        let is_script = matches!(command, "eval" | "evalsha" | "fcall");
        let reason = match reply.strip_prefix(b"-") {
            // This applies even if the script caught the error with `redis.pcall`.
            _ if self.propagation.script_call_failed => "a command in the script failed",
            Some(error) if is_script && wrote && is_raised_by_script(error) => return Ok(()),
            Some(error) => describe_unsupported_payload(error).unwrap_or_else(|| describe_reply(error)),
            None if is_conditional_write(command) => "it changed the master's data but not this server's",
            None => return Ok(()),
        };
        Err(LinkFault::CommandFailed { command, reason })
    }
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::server::ServerConfig;
    use crate::model::Address;
    use crate::resp::encode;

    /// Otherwise the first half of the transaction would be applied again on every reconnect.
    #[test]
    fn transaction_with_unknown_command_is_not_started() {
        let now = Now::at_millis(1_000_000);
        let mut server = Server::new(ServerConfig::default(), 1, now);
        server.become_replica(now, Address::new("127.0.0.1", 1), false);
        let generation = server.replication.generation;
        let stream = b"*1\r\n$5\r\nMULTI\r\n*2\r\n$4\r\nINCR\r\n$1\r\nc\r\n\
                       *2\r\n$6\r\nBF.ADD\r\n$1\r\nf\r\n*1\r\n$4\r\nEXEC\r\n";
        let fault = server.link_stream(now, generation, stream).unwrap_err();
        assert!(fault.to_string().contains("'BF.ADD', which writes a module value"), "{fault}");
        assert_eq!(server.cx.keyspace.total_len(), 0);
    }

    #[test]
    fn missing_database_ends_the_link_before_any_write() {
        let now = Now::at_millis(1_000_000);
        let mut server = Server::new(ServerConfig { databases: 20, ..ServerConfig::default() }, 1, now);
        server.become_replica(now, Address::new("127.0.0.1", 1), false);
        let generation = server.replication.generation;
        let mut stream = |lines: &[&str]| {
            let mut bytes = Vec::new();
            lines.iter().for_each(|line| encode::command(&mut bytes, &line.split(' ').collect::<Vec<_>>()));
            server.link_stream(now, generation, &bytes).map(|_| server.cx.keyspace.total_len())
        };
        assert_eq!(stream(&["SELECT 19", "SET a 1", "COPY a b DB 18", "SWAPDB 18 19"]), Ok(2));
        for line in ["SELECT 20", "MOVE a 20", "SWAPDB 0 20", "COPY a c REPLACE DB 20"] {
            let fault = stream(&["MULTI", "SET more 1", line, "EXEC"]).unwrap_err();
            assert_eq!(fault, LinkFault::NoDatabase(NoDatabase { wanted: 20, databases: 20 }), "{line}");
            assert!(fault.to_string().contains("only 0 to 19; give this server `databases 21`"), "{fault}");
        }
        assert_eq!(stream(&["COPY b 20"]), Ok(3), "a numeric key name is not a database index");
    }

    #[test]
    fn command_with_a_million_args_is_parsed_incrementally() {
        // SPOP on a large set is propagated as an SREM like this.
        const ARG_COUNT: usize = 1_100_000;
        let now = Now::at_millis(1_000_000);
        let mut server = Server::new(ServerConfig::default(), 1, now);
        server.become_replica(now, Address::new("127.0.0.1", 1), false);
        let generation = server.replication.generation;
        let mut stream = format!("*{}\r\n$4\r\nSREM\r\n$1\r\na\r\n", ARG_COUNT + 2).into_bytes();
        stream.extend(b"$1\r\nx\r\n".repeat(ARG_COUNT));
        stream.extend(b"*3\r\n$3\r\nSET\r\n$1\r\nb\r\n$1\r\n1\r\n");
        let mut buffer = Vec::new();
        for piece in stream.chunks(64 * 1024) {
            buffer.extend_from_slice(piece);
            let applied = server.link_stream(now, generation, &buffer).unwrap();
            buffer.drain(..applied.consumed);
        }
        assert!(buffer.is_empty());
        assert_eq!(server.cx.keyspace.total_len(), 1);
    }
}
