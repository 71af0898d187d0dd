//! Admission checks that run before a request is executed. They run in a fixed order, and the first refusal
//! wins.

use super::table::{CommandId, LookupError};
use crate::commands::CommandError;
use crate::resp::spec::{DENYOOM, Flags, LOADING, NO_AUTH, STALE, WRITE};
use crate::server::Server;
use crate::server::admin::interface;
use crate::session::client::unknown_subcommand;
use crate::session::{Session, subscribe};
use crate::stdx::time::Now;

/// Maximum argument bytes quoted in an unknown-command error.
const ECHO_BYTES_MAX: usize = 128;

/// A request being checked for admission.
struct Candidate<'a> {
    server: &'a Server,
    session: &'a Session,
    now: Now,
    name: &'static str,
    argv: &'a [&'a [u8]],
    /// The command's flags. For EXEC, combined with the flags of all queued commands.
    flags: Flags,
}

type Check = fn(&Candidate<'_>) -> Option<CommandError>;

const CHECKS: &[Check] = &[
    check_authenticated,
    check_not_busy,
    check_persistence,
    check_writable,
    check_not_stale,
    check_memory,
    check_subscribe_mode,
];

impl Server {
    /// Returns the command's ID, or the error that rejects it. Queueing in MULTI happens afterwards.
    pub(crate) fn admit(
        &mut self,
        now: Now,
        session: &mut Session,
        argv: &[&[u8]],
    ) -> Result<CommandId, CommandError> {
        let id = self.table.find(argv[0]).ok_or_else(|| unknown(argv))?;
        self.table.takes(id, argv).map_err(|error| self.lookup_error(error, id, argv))?;
        // Set even if the command is rejected, because ACL LOG reports it.
        session.last_command = self.table.name_of(self.table.slot(id, argv));
        let spec = &self.table.entry(id).spec;
        let mut flags = spec.flags;
        if session.multi.is_some() && spec.name == "exec" {
            flags |= self.transactions.flags(session.id);
        }
        let (name, skips_acl) = (spec.name, spec.has(NO_AUTH));
        if session.authenticated
            && !skips_acl
            && let Some(refusal) = self.acl_refusal(session, now, id, argv)
        {
            self.stats.calls[self.table.slot(id, argv)].rejected += 1;
            return Err(refusal);
        }
        if self.config.memory.max_bytes > 0 {
            self.evict(now);
        }
        let candidate = Candidate { server: self, session, now, name, argv, flags };
        match CHECKS.iter().find_map(|check| check(&candidate)) {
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
    fn lookup_error(&mut self, error: LookupError, id: CommandId, argv: &[&[u8]]) -> CommandError {
        match error {
            LookupError::UnknownSubcommand => unknown_subcommand(self.table.entry(id).spec.name, argv).into(),
            LookupError::Arity(slot, name) => {
                self.stats.calls[slot].rejected += 1;
                CommandError::Arity(name.to_owned())
            }
        }
    }

    /// The MISCONF error for writes while persistence is failing.
    pub(crate) fn disk_write_refusal(&self) -> Option<CommandError> {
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

    pub(crate) fn is_out_of_memory(&self) -> bool {
        self.config.memory.max_bytes > 0 && self.refuse_for_memory().is_some()
    }
}

pub(crate) fn unknown(argv: &[&[u8]]) -> CommandError {
    let name = String::from_utf8_lossy(&argv[0][..argv[0].len().min(ECHO_BYTES_MAX)]);
    let mut args = String::new();
    for arg in &argv[1..] {
        if args.len() >= ECHO_BYTES_MAX {
            break;
        }
        let arg = &arg[..arg.len().min(ECHO_BYTES_MAX - args.len())];
        args.push_str(&format!("'{}' ", String::from_utf8_lossy(arg)));
    }
    CommandError::Text(format!("ERR unknown command '{name}', with args beginning with: {args}"))
}

fn check_authenticated(candidate: &Candidate<'_>) -> Option<CommandError> {
    (!candidate.session.authenticated && candidate.flags & NO_AUTH == 0)
        .then(|| "NOAUTH Authentication required.".into())
}

/// Rejects requests while the data set is loading or a long script is running.
fn check_not_busy(candidate: &Candidate<'_>) -> Option<CommandError> {
    if candidate.server.scripting.is_busy() {
        if candidate.server.is_supervision(candidate.session, candidate.name, candidate.argv) {
            return None;
        }
        return candidate.server.busy_refusal(candidate.name, candidate.flags, candidate.argv);
    }
    (candidate.server.loading && candidate.flags & LOADING == 0)
        .then(|| "LOADING Redis is loading the dataset in memory".into())
}

/// Runs after the role check, because READONLY makes a client look for the master.
fn check_not_stale(candidate: &Candidate<'_>) -> Option<CommandError> {
    if candidate.flags & STALE != 0 {
        return None;
    }
    let refusal = candidate.server.replication.refuse_read()?;
    // Some subcommands need no data although the others do: HELP, SCRIPT LOAD.
    let arg =
        candidate.argv.get(1).map(|arg| String::from_utf8_lossy(arg).to_lowercase()).unwrap_or_default();
    let needs_none = |name: String| interface::find(&name).is_some_and(|line| line.has_flag("stale"));
    (!needs_none(format!("{}|{arg}", candidate.name))).then_some(refusal)
}

/// Also rejects PING, as in Redis, so that sentinels notice that this master cannot write and replace it.
fn check_persistence(candidate: &Candidate<'_>) -> Option<CommandError> {
    if candidate.flags & WRITE == 0 && candidate.name != "ping" {
        return None;
    }
    candidate.server.disk_write_refusal()
}

/// Checks the role, the write lease and the replica count, in that order.
fn check_writable(candidate: &Candidate<'_>) -> Option<CommandError> {
    if candidate.flags & WRITE == 0 { None } else { candidate.server.replication.refuse_write(candidate.now) }
}

/// Any command queued in MULTI uses memory, whatever its flags.
fn check_memory(candidate: &Candidate<'_>) -> Option<CommandError> {
    let queued = || candidate.session.multi.is_some() && !super::transaction::bypasses_queue(candidate.name);
    if candidate.server.config.memory.max_bytes == 0 || (candidate.flags & DENYOOM == 0 && !queued()) {
        return None;
    }
    candidate.server.refuse_for_memory()
}

fn check_subscribe_mode(candidate: &Candidate<'_>) -> Option<CommandError> {
    let name = candidate.name;
    (candidate.session.is_in_subscribe_mode() && !subscribe::is_allowed_while_subscribed(name.as_bytes()))
        .then(|| {
            let arg = candidate.argv.get(1).map(|arg| String::from_utf8_lossy(arg).to_lowercase());
            let full = arg.map(|arg| format!("{name}|{arg}"));
            let known = full.filter(|full| interface::subcommands(name).any(|line| line.name() == full));
            let name = known.as_deref().unwrap_or(name);
            CommandError::Text(subscribe::subscribe_mode_error(name))
        })
}
