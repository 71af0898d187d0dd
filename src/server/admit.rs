//! Admission checks that run before a request is executed. They run in a fixed order, and the first refusal
//! wins.

use super::Server;
use super::admin::interface;
use super::table::{CommandId, Misfit};
use crate::commands::CommandError;
use crate::resp::spec::{DENYOOM, Flags, LOADING, NO_AUTH, STALE, WRITE};
use crate::session::client::unknown_subcommand;
use crate::session::{Session, subscribe};
use crate::stdx::time::Now;

/// Maximum argument bytes quoted in an unknown-command error.
const ECHO_BYTES_MAX: usize = 128;

/// A request being checked for admission.
struct Visitor<'a> {
    server: &'a Server,
    session: &'a Session,
    now: Now,
    name: &'static str,
    argv: &'a [&'a [u8]],
    /// The command's flags. For EXEC, combined with the flags of all queued commands.
    flags: Flags,
}

type Check = fn(&Visitor<'_>) -> Option<CommandError>;

const CHECKS: &[Check] =
    &[authenticated, loaded, disk_works, may_write, fresh_enough, memory_left, not_listening];

impl Server {
    /// Returns the command's ID, or the error that rejects it. Queueing in MULTI happens afterwards.
    pub(in crate::server) fn admit(
        &mut self,
        now: Now,
        session: &mut Session,
        argv: &[&[u8]],
    ) -> Result<CommandId, CommandError> {
        let id = self.table.find(argv[0]).ok_or_else(|| unknown(argv))?;
        self.table.takes(id, argv).map_err(|misfit| self.misfit(misfit, id, argv))?;
        // Set even if the command is rejected, because ACL LOG reports it.
        session.last_command = self.table.name_of(self.table.slot(id, argv));
        let spec = &self.table.entry(id).spec;
        let mut flags = spec.flags;
        if session.multi.is_some() && spec.name == "exec" {
            flags |= self.transactions.flags(session.id);
        }
        let (name, may_anyway) = (spec.name, spec.has(NO_AUTH));
        if session.authenticated
            && !may_anyway
            && let Some(refusal) = self.forbids(session, now, id, argv)
        {
            self.stats.calls[self.table.slot(id, argv)].rejected += 1;
            return Err(refusal);
        }
        if self.config.memory.max_bytes > 0 {
            self.evict(now);
        }
        let visitor = Visitor { server: self, session, now, name, argv, flags };
        match CHECKS.iter().find_map(|check| check(&visitor)) {
            None => Ok(id),
            Some(refusal) => {
                self.stats.calls[self.table.slot(id, argv)].rejected += 1;
                Err(refusal)
            }
        }
    }
}

impl Server {
    #[cold]
    fn misfit(&mut self, misfit: Misfit, id: CommandId, argv: &[&[u8]]) -> CommandError {
        match misfit {
            Misfit::UnknownSubcommand => unknown_subcommand(self.table.entry(id).spec.name, argv).into(),
            Misfit::Arity(slot, name) => {
                self.stats.calls[slot].rejected += 1;
                CommandError::Arity(name.to_owned())
            }
        }
    }

    /// The MISCONF error for writes while persistence is failing.
    pub(in crate::server) fn refuses_by_disk(&self) -> Option<CommandError> {
        if !self.replication.is_replica()
            && let Some(refusal) = self.aof.refuse_write()
        {
            return Some(refusal);
        }
        let failing = self.admin.snapshot.failing && self.config.stop_writes_on_bgsave_error;
        (failing && !self.config.save.is_empty()).then(|| {
            "MISCONF Redis is configured to save RDB snapshots, but it's currently unable to persist to disk. Commands that may modify the data set are disabled, because this instance is configured to report errors during writes if RDB snapshotting fails (stop-writes-on-bgsave-error option). Please check the Redis logs for details about the RDB error.".into()
        })
    }

    pub(in crate::server) fn is_out_of_memory(&self) -> bool {
        self.config.memory.max_bytes > 0 && self.refuse_for_memory().is_some()
    }
}

pub(super) fn unknown(argv: &[&[u8]]) -> CommandError {
    let name = String::from_utf8_lossy(&argv[0][..argv[0].len().min(ECHO_BYTES_MAX)]);
    let mut args = String::new();
    for word in &argv[1..] {
        if args.len() >= ECHO_BYTES_MAX {
            break;
        }
        let word = &word[..word.len().min(ECHO_BYTES_MAX - args.len())];
        args.push_str(&format!("'{}' ", String::from_utf8_lossy(word)));
    }
    CommandError::Text(format!("ERR unknown command '{name}', with args beginning with: {args}"))
}

fn authenticated(visitor: &Visitor<'_>) -> Option<CommandError> {
    (!visitor.session.authenticated && visitor.flags & NO_AUTH == 0)
        .then(|| "NOAUTH Authentication required.".into())
}

/// Rejects requests while the data set is loading or a long script is running.
fn loaded(visitor: &Visitor<'_>) -> Option<CommandError> {
    if visitor.server.scripting.is_busy() {
        if visitor.server.is_supervision(visitor.session, visitor.name, visitor.argv) {
            return None;
        }
        return visitor.server.refuses_while_busy(visitor.name, visitor.flags, visitor.argv);
    }
    (visitor.server.loading && visitor.flags & LOADING == 0)
        .then(|| "LOADING Redis is loading the dataset in memory".into())
}

/// Runs after the role check, because READONLY makes a client look for the master.
fn fresh_enough(visitor: &Visitor<'_>) -> Option<CommandError> {
    if visitor.flags & STALE != 0 {
        return None;
    }
    let refusal = visitor.server.replication.refuse_read()?;
    // Some subcommands need no data although the others do: HELP, SCRIPT LOAD.
    let word =
        visitor.argv.get(1).map(|word| String::from_utf8_lossy(word).to_lowercase()).unwrap_or_default();
    let needs_none = |name: String| interface::find(&name).is_some_and(|line| line.has_flag("stale"));
    (!needs_none(format!("{}|{word}", visitor.name))).then_some(refusal)
}

/// Also rejects PING, as in Redis, so that sentinels notice that this master cannot write and replace it.
fn disk_works(visitor: &Visitor<'_>) -> Option<CommandError> {
    if visitor.flags & WRITE == 0 && visitor.name != "ping" {
        return None;
    }
    visitor.server.refuses_by_disk()
}

/// Checks the role, the write lease and the replica count, in that order.
fn may_write(visitor: &Visitor<'_>) -> Option<CommandError> {
    if visitor.flags & WRITE == 0 { None } else { visitor.server.replication.refuse_write(visitor.now) }
}

/// Any command queued in MULTI uses memory, whatever its flags.
fn memory_left(visitor: &Visitor<'_>) -> Option<CommandError> {
    let queued = || visitor.session.multi.is_some() && !super::transaction::runs_inside(visitor.name);
    if visitor.server.config.memory.max_bytes == 0 || (visitor.flags & DENYOOM == 0 && !queued()) {
        return None;
    }
    visitor.server.refuse_for_memory()
}

fn not_listening(visitor: &Visitor<'_>) -> Option<CommandError> {
    let name = visitor.name;
    (visitor.session.is_in_subscribe_mode() && !subscribe::may_listener_ask(name.as_bytes())).then(|| {
        let word = visitor.argv.get(1).map(|word| String::from_utf8_lossy(word).to_lowercase());
        let full = word.map(|word| format!("{name}|{word}"));
        let known = full.filter(|full| interface::subcommands(name).any(|line| line.name() == full));
        let name = known.as_deref().unwrap_or(name);
        CommandError::Text(subscribe::refusal_to_listener(name))
    })
}
