//! Admission: the checks that a command must pass before it runs. `Server::check_admission` applies them to
//! client requests, commands queued in MULTI and commands called by scripts. The first failing check
//! determines the error.

use crate::commands::CommandError;
use crate::model::Address;
use crate::resp::command::Command;
use crate::resp::spec::{
    ALLOW_BUSY, DENYOOM, Flags, KEY_PATTERNS, LOADING, MAY_REPLICATE, NO_AUTH, NO_SCRIPT, READONLY, STALE,
    WRITE,
};
use crate::server::Server;
use crate::server::cluster::routing::CLUSTER_DOWN;
use crate::server::replication::READ_ONLY;
use crate::server::shared::table::{CommandId, LookupError};
use crate::server::supervised::commands::is_map_command;
use crate::session::acl::Denied;
use crate::session::client::unknown_subcommand;
use crate::session::{Hub, Session, subscribe, unsupported};
use crate::stdx::time::Now;

/// Maximum argument bytes quoted in an unknown-command error.
const ECHO_BYTES_MAX: usize = 128;

/// Where a command comes from. This decides which checks apply, and the wording of some errors.
#[derive(Clone, Copy)]
pub(crate) enum Origin {
    Client,
    /// EXEC is about to run the command. It was admitted when it was queued, but since then the ACL rules may have
    /// changed, and an earlier command of the transaction may have changed the role.
    Exec,
    Script(ScriptState),
}

/// State of the calling script that the admission checks depend on.
#[derive(Clone, Copy)]
pub(crate) struct ScriptState {
    pub is_read_only: bool,
    pub allows_oom: bool,
    /// The script comes from the AOF or the master.
    pub is_replayed: bool,
    pub has_written: bool,
}

/// A request being checked for admission.
struct Candidate<'a> {
    origin: Origin,
    command: &'static Command,
    name: &'static str,
    argv: &'a [&'a [u8]],
    /// The command's flags. For EXEC, combined with the flags of all queued commands.
    flags: Flags,
}

impl Candidate<'_> {
    fn has(&self, flags: Flags) -> bool {
        self.flags & flags != 0
    }
}

/// Why a command does not run.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Rejection {
    #[error(transparent)]
    Error(#[from] CommandError),
    /// Cluster mode holds the request and admits it again later. Only a client's request can be held.
    #[error("{CLUSTER_DOWN}")]
    Held,
}

type Verdict = Result<(), CommandError>;

fn refuse_if(condition: bool, error: &'static str) -> Verdict {
    if condition { Err(error.into()) } else { Ok(()) }
}

fn refuse_with(refusal: Option<CommandError>) -> Verdict {
    refusal.map_or(Ok(()), Err)
}

impl Server {
    /// Returns the ID of a client's command, or the error that rejects it. Queueing in MULTI happens afterwards.
    pub(crate) fn admit(
        &mut self,
        now: Now,
        session: &mut Session,
        argv: &[&[u8]],
    ) -> Result<CommandId, Rejection> {
        let id = self.cx.table.find(argv[0]).ok_or_else(|| unknown(argv))?;
        self.cx.table.takes(id, argv).map_err(|error| self.lookup_error(error, id, argv))?;
        // Set even if the command is rejected, because ACL LOG reports it.
        session.last_command = self.cx.table.name_of(self.cx.table.slot(id, argv));
        if let Err(refusal) = self.check_admission(Origin::Client, now, session, id, argv) {
            if !matches!(refusal, Rejection::Held) {
                self.cx.metrics.stats.calls[self.cx.table.slot(id, argv)].rejected += 1;
                self.cluster.holds.forget(session.id);
            }
            return Err(refusal);
        }
        Ok(id)
    }

    /// Runs the admission checks in the same order as Redis, which checks permissions first for a client, and
    /// last for EXEC and scripts. Inlining removes the checks of the other origins from each caller.
    #[inline(always)]
    pub(crate) fn check_admission(
        &mut self,
        origin: Origin,
        now: Now,
        session: &mut Session,
        id: CommandId,
        argv: &[&[u8]],
    ) -> Result<(), Rejection> {
        let entry = self.cx.table.entry(id);
        let mut candidate = Candidate {
            origin,
            command: entry.command,
            name: entry.spec.name,
            argv,
            flags: entry.spec.flags,
        };
        let is_client = matches!(origin, Origin::Client);
        if is_client && session.multi.is_some() && candidate.name == "exec" {
            // One queued command that may run beside a busy script does not admit the whole transaction.
            candidate.flags |= self.transactions.flags(session.id) & !ALLOW_BUSY;
        }
        let candidate = &candidate;
        // A script that has written must be allowed to finish, or it would not be atomic.
        let (may_refuse_write, is_replayed) = match origin {
            Origin::Script(script) => (!script.is_replayed && !script.has_written, script.is_replayed),
            _ => (true, false),
        };

        if is_client {
            if session.authenticated && !entry.spec.has(NO_AUTH) {
                self.check_permissions(now, session, candidate)?;
            }
            if self.cx.config.memory.max_bytes > 0 {
                self.evict(now);
            }
            refuse_if(!session.authenticated && !candidate.has(NO_AUTH), "NOAUTH Authentication required.")?;
            if self.cx.config.cluster.enabled {
                self.route(now, session, id, argv)?;
            } else if session.follows_redirects {
                self.check_redirect(session, candidate)?;
            }
            self.check_not_busy(session, candidate)?;
        }
        if let Origin::Script(script) = origin {
            self.check_script_may_call(script, candidate)?;
        }
        if !is_client && may_refuse_write {
            refuse_if(candidate.has(WRITE) && self.replication.is_replica(), READ_ONLY)?;
        }
        if !matches!(origin, Origin::Exec) && may_refuse_write {
            self.check_persistence(candidate)?;
            self.check_writable(now, candidate)?;
            if is_client {
                self.check_not_stale(candidate)?;
                refuse_with(self.refuse_unsafe_read(now, session, id, argv))?;
            }
            self.check_memory(session, candidate)?;
        }
        if is_client {
            check_subscribe_mode(session, candidate)?;
        } else if !is_replayed {
            self.check_permissions(now, session, candidate)?;
        }
        // Current servers accept BLOCK in a script and return at once.
        if matches!(origin, Origin::Script(_)) && !self.cx.config.compatibility.has_latest_forms() {
            check_does_not_block(candidate)?;
        }
        if matches!(origin, Origin::Exec) && self.cx.config.cluster.enabled {
            self.check_cluster_rules(id, argv)?;
        }
        Ok(())
    }

    #[inline]
    fn check_permissions(&mut self, now: Now, session: &mut Session, candidate: &Candidate<'_>) -> Verdict {
        let keys = || candidate.command.key_positions(candidate.argv);
        // For the context that ACL LOG reports.
        session.in_exec = matches!(candidate.origin, Origin::Exec);
        let denied = self.cx.hub.check(session, now, candidate.argv, keys);
        session.in_exec = false;
        if let Some(denied) = denied {
            return Err(permission_error(&self.cx.hub, session, denied, candidate));
        }
        // A queued command is checked for key patterns when EXEC runs it.
        if candidate.has(KEY_PATTERNS) && session.multi.is_none() {
            return refuse_with(
                self.cx.hub.check_key_patterns(session, candidate.argv, keys).map(CommandError::Text),
            );
        }
        Ok(())
    }

    /// Sends a client that declared CLIENT CAPA redirect to the master, unless it only reads after READONLY.
    fn check_redirect(&self, session: &Session, candidate: &Candidate<'_>) -> Verdict {
        let flags =
            candidate.command.subcommand(candidate.argv).map_or(candidate.flags, |row| row.spec.flags);
        let needs_master = flags & WRITE != 0 || flags & READONLY != 0 && !session.is_readonly;
        let upstream = self.replication.upstream().filter(|_| needs_master);
        refuse_with(upstream.map(|upstream| CommandError::Text(redirect_error(&upstream.master))))
    }

    /// Rejects requests while the data set is loading or a long script is running.
    #[inline]
    fn check_not_busy(&self, session: &Session, candidate: &Candidate<'_>) -> Verdict {
        let Candidate { command, name, argv, flags, .. } = *candidate;
        if !self.scripting.is_busy() {
            let is_refused = self.persistence.loading
                && !candidate.has(LOADING)
                && !(name == "vedette" && is_map_command(argv));
            return refuse_if(is_refused, "LOADING Redis is loading the dataset in memory");
        }
        let is_allowed =
            self.is_supervision_command(session, name, argv) || is_allowed_while_busy(command, flags, argv);
        if is_allowed { Ok(()) } else { Err(self.busy_error()) }
    }

    fn check_script_may_call(&self, script: ScriptState, candidate: &Candidate<'_>) -> Verdict {
        let subcommand = candidate.command.subcommand(candidate.argv);
        let is_forbidden = candidate.has(NO_SCRIPT) || subcommand.is_some_and(|row| row.spec.has(NO_SCRIPT));
        refuse_if(is_forbidden, "ERR This Redis command is not allowed from script")?;
        // `allow-stale` lets the script start, but each command must itself be allowed on stale data.
        let is_stale =
            !script.is_replayed && !candidate.has(STALE) && self.replication.refuse_read().is_some();
        refuse_if(is_stale, "ERR Can not execute the command on a stale replica")?;
        let may_write = candidate.has(WRITE | MAY_REPLICATE);
        refuse_if(
            script.is_read_only && may_write,
            "ERR Write commands are not allowed from read-only scripts.",
        )
    }

    /// Also rejects a client's PING, as in Redis, so that sentinels notice that this master cannot write and
    /// replace it.
    #[inline]
    fn check_persistence(&self, candidate: &Candidate<'_>) -> Verdict {
        let is_probe = matches!(candidate.origin, Origin::Client) && candidate.name == "ping";
        if candidate.has(WRITE) || is_probe { refuse_with(self.disk_write_refusal()) } else { Ok(()) }
    }

    /// Checks the role, the write lease and the replica count, in that order.
    #[inline]
    fn check_writable(&self, now: Now, candidate: &Candidate<'_>) -> Verdict {
        if candidate.has(WRITE) { refuse_with(self.refuse_write(now)) } else { Ok(()) }
    }

    /// Runs after the role check, because READONLY makes a client look for the master.
    #[inline]
    fn check_not_stale(&self, candidate: &Candidate<'_>) -> Verdict {
        if candidate.has(STALE) {
            return Ok(());
        }
        // Some subcommands need no data although the others do: HELP, SCRIPT LOAD.
        let needs_data =
            || candidate.command.subcommand(candidate.argv).is_none_or(|row| !row.spec.has(STALE));
        refuse_with(self.replication.refuse_read().filter(|_| needs_data()))
    }

    #[inline]
    fn check_memory(&self, session: &Session, candidate: &Candidate<'_>) -> Verdict {
        if self.cx.config.memory.max_bytes == 0 {
            return Ok(());
        }
        let needs_memory = match candidate.origin {
            Origin::Script(script) => candidate.has(DENYOOM) && !script.allows_oom,
            // Any command queued in MULTI uses memory, whatever its flags.
            _ => {
                candidate.has(DENYOOM)
                    || session.multi.is_some() && !super::transaction::bypasses_queue(candidate.name)
            }
        };
        if needs_memory { refuse_with(self.refuse_for_memory()) } else { Ok(()) }
    }

    #[cold]
    fn lookup_error(&mut self, error: LookupError, id: CommandId, argv: &[&[u8]]) -> CommandError {
        match error {
            LookupError::UnknownSubcommand => {
                unknown_subcommand(self.cx.table.entry(id).spec.name, argv).into()
            }
            LookupError::Arity(slot, name) => {
                self.cx.metrics.stats.calls[slot].rejected += 1;
                CommandError::Arity(name.to_owned())
            }
        }
    }

    /// The MISCONF error for writes while persistence is failing.
    pub(crate) fn disk_write_refusal(&self) -> Option<CommandError> {
        if !self.replication.is_replica()
            && let Some(refusal) = self.persistence.aof.refuse_write()
        {
            return Some(refusal);
        }
        let failing = self.persistence.snapshot.failing && self.cx.config.stop_writes_on_bgsave_error;
        (failing && !self.cx.config.save.is_empty()).then(|| {
            "MISCONF Redis is configured to save RDB snapshots, but it's currently unable to persist to disk. Commands that may modify the data set are disabled, because this instance is configured to report errors during writes if RDB snapshotting fails (stop-writes-on-bgsave-error option). Please check the Redis logs for details about the RDB error.".into()
        })
    }

    pub(crate) fn is_out_of_memory(&self) -> bool {
        self.cx.config.memory.max_bytes > 0 && self.refuse_for_memory().is_some()
    }
}

pub(crate) fn redirect_error(master: &Address) -> String {
    format!("REDIRECT {}:{}", master.host, master.port)
}

pub(crate) fn unknown(argv: &[&[u8]]) -> CommandError {
    let name = String::from_utf8_lossy(&argv[0][..argv[0].len().min(ECHO_BYTES_MAX)]);
    if let Some(error) = unsupported::command_error(&name) {
        return CommandError::Text(error);
    }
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

/// Whether a request is served while a script is busy.
pub(crate) fn is_allowed_while_busy(command: &Command, flags: Flags, argv: &[&[u8]]) -> bool {
    if command.spec.name == "shutdown" {
        // A snapshot must not contain a script's partial writes.
        return argv.iter().skip(1).any(|arg| arg.eq_ignore_ascii_case(b"nosave"));
    }
    command.subcommand(argv).map_or(flags, |subcommand| subcommand.spec.flags) & ALLOW_BUSY != 0
}

#[inline]
fn check_subscribe_mode(session: &Session, candidate: &Candidate<'_>) -> Verdict {
    if !session.is_in_subscribe_mode() || subscribe::is_allowed_while_subscribed(candidate.name.as_bytes()) {
        return Ok(());
    }
    let subcommand = candidate.command.subcommand(candidate.argv).filter(|row| row.is_documented());
    let name = subcommand.map_or(candidate.name, |subcommand| subcommand.spec.name);
    Err(CommandError::Text(subscribe::subscribe_mode_error(name)))
}

/// Rejects XREAD and XREADGROUP with BLOCK before STREAMS.
fn check_does_not_block(candidate: &Candidate<'_>) -> Verdict {
    let Candidate { name, argv, .. } = *candidate;
    let mut options = argv.iter().take_while(|arg| !arg.eq_ignore_ascii_case(b"streams"));
    if matches!(name, "xread" | "xreadgroup") && options.any(|arg| arg.eq_ignore_ascii_case(b"block")) {
        return Err(CommandError::Text(format!(
            "ERR {name} command is not allowed with BLOCK option from scripts"
        )));
    }
    Ok(())
}

/// The Redis error for a denied request. `None` means that the user no longer exists.
#[cold]
fn permission_error(
    hub: &Hub,
    session: &Session,
    denied: Option<Denied>,
    candidate: &Candidate<'_>,
) -> CommandError {
    match candidate.origin {
        Origin::Client => CommandError::Text(hub.permission_error(session, denied, candidate.argv)),
        Origin::Exec => {
            let reason = match denied {
                None => "the user of this connection does not exist any more",
                Some(Denied::Command) => "no permission to execute the command or subcommand",
                Some(Denied::Key(_)) => "no permission to touch the specified keys",
                Some(Denied::Channel(_)) => "no permission to access one of the channels used as arguments",
                Some(Denied::Database(_)) => "no permission",
            };
            CommandError::Text(format!(
                "NOPERM ACLs rules changed between the moment the transaction was accumulated and the EXEC \
                 call. This command is no longer allowed for the following reason: {reason}"
            ))
        }
        Origin::Script(_) => {
            let latest_error = |denied: Denied| {
                let explanation = denied.explanation(&session.user, candidate.argv, false);
                CommandError::Text(format!("ERR ACL failure in script: {explanation}"))
            };
            let reason = match denied {
                None => "does not exist any more",
                Some(denied @ Denied::Database(_)) => return latest_error(denied),
                Some(denied) if hub.auth.acl.has_latest_forms => return latest_error(denied),
                Some(Denied::Command) => "can't run this command or subcommand",
                Some(Denied::Key(_)) => {
                    "can't access at least one of the keys mentioned in the command arguments"
                }
                Some(Denied::Channel(_)) => "can't publish to the channel mentioned in the command",
            };
            CommandError::Text(format!("ERR The user executing the script {reason}"))
        }
    }
}
