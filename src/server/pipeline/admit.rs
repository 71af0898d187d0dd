//! Admission: the checks that a command must pass before it runs. The engine applies them to
//! client requests, commands queued in MULTI and commands called by scripts. The first failing check
//! determines the error.

use crate::base::config::server::compatibility::Compatibility;
use crate::base::model::Address;
use crate::base::resp::command::Command;
use crate::base::resp::spec::{
    ALLOW_BUSY, DENYOOM, Flags, KEY_PATTERNS, MAY_REPLICATE, NO_SCRIPT, READONLY, STALE, WRITE,
};
use crate::base::session::acl::Denied;
use crate::base::session::client::unknown_subcommand;
use crate::base::session::{Hub, Session, subscribe, unsupported};
use crate::base::stdx::time::Now;
use crate::data::commands::CommandError;
use crate::server::cluster::routing::CLUSTER_DOWN;
use crate::server::common::table::{CommandId, LookupError};
use crate::server::context::Context;
use crate::server::memory::Memory;
use crate::server::replication::Replicator;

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
pub(crate) struct Candidate<'a> {
    pub origin: Origin,
    pub command: &'static Command,
    pub name: &'static str,
    pub argv: &'a [&'a [u8]],
    /// The command's flags. For EXEC, combined with the flags of all queued commands.
    pub flags: Flags,
}

impl Candidate<'_> {
    pub(crate) fn has(&self, flags: Flags) -> bool {
        self.flags & flags != 0
    }
}

/// Why a command does not run.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Rejection {
    #[error(transparent)]
    Error(#[from] CommandError),
    /// Another server, or this one later, may run the command. A proxy hides this error from its client.
    #[error(transparent)]
    Unavailable(CommandError),
    /// Cluster mode holds the request and admits it again later. Only a client's request can be held.
    #[error("{CLUSTER_DOWN}")]
    Held,
}

pub(crate) type Verdict = Result<(), CommandError>;

pub(crate) fn refuse_if(condition: bool, error: &'static str) -> Verdict {
    if condition { Err(error.into()) } else { Ok(()) }
}

pub(crate) fn refuse_with(refusal: Option<CommandError>) -> Verdict {
    refusal.map_or(Ok(()), Err)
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

#[inline(always)]
pub(crate) fn check_subscribe_mode(session: &Session, candidate: &Candidate<'_>) -> Verdict {
    if !session.is_in_subscribe_mode() || subscribe::is_allowed_while_subscribed(candidate.name.as_bytes()) {
        return Ok(());
    }
    let subcommand = candidate.command.subcommand(candidate.argv).filter(|row| row.is_documented());
    let name = subcommand.map_or(candidate.name, |subcommand| subcommand.spec.name);
    Err(CommandError::Text(subscribe::subscribe_mode_error(name)))
}

/// Rejects XREAD and XREADGROUP with BLOCK before STREAMS.
pub(crate) fn check_does_not_block(candidate: &Candidate<'_>) -> Verdict {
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

#[inline(always)]
pub(crate) fn check_permissions(
    cx: &mut Context,
    now: Now,
    session: &mut Session,
    candidate: &Candidate<'_>,
) -> Verdict {
    let keys = || candidate.command.key_positions(candidate.argv);
    // For the context that ACL LOG reports.
    session.in_exec = matches!(candidate.origin, Origin::Exec);
    let denied = cx.hub.check(session, now, candidate.argv, keys);
    session.in_exec = false;
    if let Some(denied) = denied {
        return Err(permission_error(&cx.hub, session, denied, candidate));
    }
    // A queued command is checked for key patterns when EXEC runs it.
    if candidate.has(KEY_PATTERNS) && session.multi.is_none() {
        return refuse_with(cx.hub.check_key_patterns(session, candidate.argv, keys).map(CommandError::Text));
    }
    Ok(())
}

/// Sends a client that declared CLIENT CAPA redirect to the master, unless it only reads after READONLY.
pub(crate) fn check_redirect(
    replication: &Replicator,
    session: &Session,
    candidate: &Candidate<'_>,
) -> Verdict {
    let flags = candidate.command.subcommand(candidate.argv).map_or(candidate.flags, |row| row.spec.flags);
    let needs_master = flags & WRITE != 0 || flags & READONLY != 0 && !session.is_readonly;
    let upstream = replication.upstream().filter(|_| needs_master);
    refuse_with(upstream.map(|upstream| CommandError::Text(redirect_error(&upstream.master))))
}

pub(crate) fn check_script_may_call(
    replication: &Replicator,
    script: ScriptState,
    candidate: &Candidate<'_>,
) -> Verdict {
    let subcommand = candidate.command.subcommand(candidate.argv);
    let is_forbidden = candidate.has(NO_SCRIPT) || subcommand.is_some_and(|row| row.spec.has(NO_SCRIPT));
    refuse_if(is_forbidden, "ERR This Redis command is not allowed from script")?;
    // `allow-stale` lets the script start, but each command must itself be allowed on stale data.
    let is_stale = !script.is_replayed && !candidate.has(STALE) && replication.refuse_read().is_some();
    refuse_if(is_stale, "ERR Can not execute the command on a stale replica")?;
    let may_write = candidate.has(WRITE | MAY_REPLICATE);
    refuse_if(script.is_read_only && may_write, "ERR Write commands are not allowed from read-only scripts.")
}

/// Runs after the role check, because READONLY makes a client look for the master.
#[inline]
pub(crate) fn check_not_stale(replication: &Replicator, candidate: &Candidate<'_>) -> Verdict {
    if candidate.has(STALE) {
        return Ok(());
    }
    // Some subcommands need no data although the others do: HELP, SCRIPT LOAD.
    let needs_data = || candidate.command.subcommand(candidate.argv).is_none_or(|row| !row.spec.has(STALE));
    refuse_with(replication.refuse_read().filter(|_| needs_data()))
}

#[inline]
pub(crate) fn check_memory(
    cx: &Context,
    memory: &Memory,
    session: &Session,
    candidate: &Candidate<'_>,
) -> Verdict {
    if !memory.is_out_of_memory(&cx.config) {
        return Ok(());
    }
    let may_grow = candidate.command.with_subcommand_oom_flag(candidate.flags, candidate.argv) & DENYOOM != 0;
    let needs_memory = match candidate.origin {
        Origin::Script(script) => may_grow && !script.allows_oom,
        // Redis 7.0 queues nothing in MULTI. Current servers let a transaction read, and free memory.
        _ => {
            may_grow
                || cx.config.compatibility == Compatibility::Redis7_0
                    && session.multi.is_some()
                    && !super::transaction::bypasses_queue(candidate.name)
        }
    };
    if needs_memory { refuse_with(memory.refuse_for_memory()) } else { Ok(()) }
}

#[cold]
pub(crate) fn lookup_error(
    cx: &mut Context,
    error: LookupError,
    id: CommandId,
    argv: &[&[u8]],
) -> CommandError {
    match error {
        LookupError::UnknownSubcommand => unknown_subcommand(cx.table.entry(id).spec.name, argv).into(),
        LookupError::Arity(slot, name) => {
            cx.metrics.stats.calls[slot].rejected += 1;
            CommandError::Arity(name.to_owned())
        }
    }
}
