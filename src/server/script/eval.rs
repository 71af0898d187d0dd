//! EVAL, EVALSHA, their read-only variants, and SCRIPT.

use super::cache::Program;
use super::invoke::{Callee, Invocation};
use super::run::{Kind, ScriptCall};
use super::{CacheChange, Scripting, shebang};
use crate::base::config::server::compatibility::Compatibility;
use crate::base::model::carrier::StateRecord;
use crate::base::resp::Writer;
use crate::base::resp::command::prelude::*;
use crate::base::session::client::unknown_subcommand;
use crate::base::stdx::number::parse_i64;
use crate::base::stdx::sha1;
use crate::data::commands::CommandError;
use crate::server::context::Context;
use std::ops::Bound;

const NO_SCRIPT_TEXT: &str = "NOSCRIPT No matching script. Please use EVAL.";

/// Length of a SHA-1 digest in hexadecimal.
const DIGEST_BYTES: usize = 40;

impl Scripting {
    /// Compiles and caches a script, and returns its digest.
    pub(crate) fn load<'a>(
        &mut self,
        cx: &mut Context,
        text: &'a [u8],
        is_evictable: bool,
    ) -> Result<(String, CacheChange<'a>), CommandError> {
        let (machine, digest) = (self.machine(cx.config.compatibility)?, sha1::hex(text));
        let is_new = machine.cache(&digest, text, is_evictable)?;
        let evicted = machine.evict_scripts();
        cx.metrics.stats.evicted_scripts += evicted.len() as u64;
        Ok((digest, CacheChange { record: StateRecord::Script { text, is_evictable }, is_new, evicted }))
    }

    /// Prepares EVAL or EVAL_RO.
    pub(crate) fn eval<'a>(
        &mut self,
        cx: &mut Context,
        argv: Args<'a>,
        read_only: bool,
        is_evictable: bool,
    ) -> Result<(ScriptCall<'a>, CacheChange<'a>), CommandError> {
        split_keys(argv)?;
        let (digest, change) = self.load(cx, argv[1], is_evictable)?;
        Ok((self.cached_call(cx.config.compatibility, &digest, argv, read_only)?, change))
    }

    /// Prepares EVALSHA or EVALSHA_RO.
    pub(crate) fn evalsha<'a>(
        &mut self,
        compatibility: Compatibility,
        argv: Args<'a>,
        read_only: bool,
    ) -> Result<ScriptCall<'a>, CommandError> {
        let mut digest: [u8; DIGEST_BYTES] = argv[1].try_into().map_err(|_| NO_SCRIPT_TEXT)?;
        digest.make_ascii_lowercase();
        // Other bytes match no script, but the errors for the number of keys come first.
        self.cached_call(compatibility, std::str::from_utf8(&digest).unwrap_or_default(), argv, read_only)
    }

    fn cached_call<'a>(
        &mut self,
        compatibility: Compatibility,
        digest: &str,
        argv: Args<'a>,
        read_only: bool,
    ) -> Result<ScriptCall<'a>, CommandError> {
        let (keys, args) = split_keys(argv)?;
        let program = self.machine(compatibility)?.use_program(digest).ok_or(NO_SCRIPT_TEXT)?;
        let (callee, flags) = (Callee::Script(program.function.id()), program.flags);
        let (name, invocation) = (self.call_name(digest), Invocation { callee, keys, args });
        let machine = self.machine.take().ok_or("ERR a script is already running")?;
        Ok(ScriptCall { kind: Kind::Eval, name, invocation, flags, read_only, machine })
    }
}

/// A slice of a request's arguments.
pub(crate) type Args<'a> = &'a [&'a [u8]];

/// Splits `numkeys key ... arg ...`, starting at the third argument.
pub(crate) fn split_keys<'a>(argv: &'a [&'a [u8]]) -> Result<(Args<'a>, Args<'a>), CommandError> {
    let count = parse_i64(argv[2]).ok_or(CommandError::NotInteger)?;
    if count > argv.len() as i64 - 3 {
        return Err("ERR Number of keys can't be greater than number of args".into());
    }
    let count = usize::try_from(count).map_err(|_| "ERR Number of keys can't be negative")?;
    Ok(argv[3..].split_at(count))
}

/// Whether this request to SCRIPT is LOAD or FLUSH.
pub(crate) fn changes_cache(argv: &[&[u8]]) -> bool {
    argv.get(1).is_some_and(|name| name.eq_ignore_ascii_case(b"load") || name.eq_ignore_ascii_case(b"flush"))
}

impl Scripting {
    /// SCRIPT.
    pub(crate) fn command<'a>(
        &mut self,
        cx: &mut Context,
        argv: &[&'a [u8]],
        out: &mut Writer<'_>,
    ) -> Result<Option<CacheChange<'a>>, CommandError> {
        let arity = |name: &str| Err(CommandError::Arity(format!("script|{name}")));
        match argv[1].to_ascii_lowercase().as_slice() {
            b"load" if argv.len() != 3 => return arity("load"),
            b"load" => {
                let (digest, change) = self.load(cx, argv[2], false)?;
                out.bulk(digest.as_bytes());
                return Ok(Some(change));
            }
            b"exists" if argv.len() < 3 => return arity("exists"),
            b"exists" => {
                out.array(argv.len() - 2);
                for digest in &argv[2..] {
                    out.integer(i64::from(self.program(digest).is_some()));
                }
            }
            b"flush" => {
                // Both modes flush synchronously, because the cache is small compared with a data set.
                let how = argv.get(2).is_none_or(|how| {
                    how.eq_ignore_ascii_case(b"sync") || how.eq_ignore_ascii_case(b"async")
                });
                if argv.len() > 3 || !how {
                    return Err("ERR SCRIPT FLUSH only support SYNC|ASYNC option".into());
                }
                let is_new = self.flush_cache();
                out.ok();
                return Ok(Some(CacheChange {
                    record: StateRecord::ScriptsFlushed,
                    is_new,
                    evicted: Vec::new(),
                }));
            }
            b"show" if argv.len() != 3 => return arity("show"),
            b"show" => out.bulk(&self.program(argv[2]).ok_or("NOSCRIPT No matching script.")?.source),
            b"kill" if argv.len() != 2 => return arity("kill"),
            b"kill" => self.kill(Kind::Eval, out)?,
            b"debug" if argv.len() != 3 => return arity("debug"),
            b"debug" => {
                return Err(
                    "ERR SCRIPT DEBUG is not supported; debug scripts on a separate redis-server with \
                 redis-cli --ldb"
                        .into(),
                );
            }
            b"help" if argv.len() == 2 => help::write(out, "script", SUBCOMMANDS),
            _ => return Err(unknown_subcommand("script", argv).into()),
        }
        Ok(None)
    }

    pub(crate) fn flags_of(&self, digest: &[u8]) -> Option<shebang::Flags> {
        self.program(digest).map(|program| program.flags)
    }

    /// The cached script with this digest, in either case.
    fn program(&self, digest: &[u8]) -> Option<&Program> {
        let mut digest: [u8; DIGEST_BYTES] = digest.try_into().ok()?;
        digest.make_ascii_lowercase();
        self.machine.as_ref()?.programs.get(std::str::from_utf8(&digest).ok()?)
    }

    /// The cached scripts whose digest sorts after `digest`: digest, source, and whether it can be evicted.
    pub(crate) fn sources_after<'a>(
        &'a self,
        digest: &'a str,
    ) -> impl Iterator<Item = (&'a str, &'a [u8], bool)> {
        let range = (Bound::Excluded(digest), Bound::Unbounded);
        // A suspended script holds the machine, and an AOF rewrite can begin meanwhile.
        let suspended =
            self.suspended.iter().filter(|run| matches!(run.kind, Kind::Eval)).map(|run| &run.machine);
        let programs = self
            .machine
            .iter()
            .chain(suspended)
            .flat_map(move |machine| machine.programs.range::<str, _>(range));
        programs.map(|(digest, program)| (&**digest, &*program.source, program.is_evictable()))
    }

    /// Number of cached scripts, bytes of their source, and bytes used by Lua.
    pub(crate) fn sizes(&self) -> (usize, usize, usize) {
        let Some(machine) = &self.machine else { return (0, 0, 0) };
        (machine.programs.len(), machine.source_bytes, machine.used_bytes())
    }
}

#[rustfmt::skip]
const SUBCOMMANDS: &[Command] = &[
    Command::new("script|debug", Exactly(3), NO_SCRIPT,
        "Controls the Lua debugger of Redis, which this server does not have.")
        .acl(acl::SCRIPTING).unsupported()
        .docs(DocGroup::Scripting, "3.2.0", "O(1)").args("mode(YES|SYNC|NO)"),
    Command::new("script|exists", AtLeast(3), NO_SCRIPT,
        "Returns 1 for each digest that is in the script cache, and 0 for the others.")
        .acl(acl::SCRIPTING)
        .docs(DocGroup::Scripting, "2.6.0", "O(N)").args("sha1...")
        .tips("request_policy:all_shards response_policy:agg_logical_and"),
    Command::new("script|flush", AtLeast(2), NO_SCRIPT,
        "Empties the script cache. Both modes are synchronous.")
        .acl(acl::SCRIPTING)
        .docs(DocGroup::Scripting, "2.6.0", "O(N)").args("[async@6.2.0(ASYNC|SYNC)]")
        .tips("request_policy:all_nodes response_policy:all_succeeded")
        .history(&[("6.2.0", "`ASYNC`, `SYNC`.")]),
    Command::new("script|help", Exactly(2), LOADING | STALE, "Lists the subcommands.")
        .acl(acl::SCRIPTING)
        .docs(DocGroup::Scripting, "5.0.0", "O(1)"),
    Command::new("script|kill", Exactly(2), NO_SCRIPT | ALLOW_BUSY,
        "Stops the running script, unless it has written.")
        .acl(acl::SCRIPTING)
        .docs(DocGroup::Scripting, "2.6.0", "O(1)")
        .tips("request_policy:all_shards response_policy:one_succeeded"),
    Command::new("script|load", Exactly(3), NO_SCRIPT | STALE,
        "Compiles and caches a script, and returns its SHA-1 digest.")
        .acl(acl::SCRIPTING)
        .docs(DocGroup::Scripting, "2.6.0", "O(N)").args("script")
        .tips("request_policy:all_nodes response_policy:all_succeeded"),
    Command::new("script|show", Exactly(3), NO_SCRIPT | STALE, "Returns the source of a cached script.")
        .acl(acl::SCRIPTING)
        .docs(DocGroup::Scripting, "8.0.0", "O(1)").args("sha1"),
];

#[rustfmt::skip]
pub(crate) const EVAL: Command =
    Command::new("eval", AtLeast(3), NO_SCRIPT | STALE | SKIP_MONITOR | NO_MANDATORY_KEYS | MAY_REPLICATE
        | RUNS_SCRIPT, "Runs a script.")
        .acl(acl::SCRIPTING).keys(&[KeySpec::counted(2, RW | ACCESS | UPDATE)])
        .docs(DocGroup::Scripting, "2.6.0", "As the script.")
        .args("script numkeys:int [key:key...] [arg...]");

#[rustfmt::skip]
pub(crate) const EVALSHA: Command =
    Command::new("evalsha", AtLeast(3), NO_SCRIPT | STALE | SKIP_MONITOR | NO_MANDATORY_KEYS
        | MAY_REPLICATE | RUNS_SCRIPT, "Runs a cached script.")
        .acl(acl::SCRIPTING).keys(&[KeySpec::counted(2, RW | ACCESS | UPDATE)])
        .docs(DocGroup::Scripting, "2.6.0", "As the script.").args("sha1 numkeys:int [key:key...] [arg...]");

#[rustfmt::skip]
pub(crate) const EVAL_RO: Command =
    Command::new("eval_ro", AtLeast(3), READONLY | NO_SCRIPT | STALE | SKIP_MONITOR | NO_MANDATORY_KEYS
        | RUNS_SCRIPT, "Runs a script that may not write.")
        .acl(acl::SCRIPTING).keys(&[KeySpec::counted(2, RO | ACCESS)])
        .docs(DocGroup::Scripting, "7.0.0", "As the script.")
        .args("script numkeys:int [key:key...] [arg...]");

#[rustfmt::skip]
pub(crate) const EVALSHA_RO: Command =
    Command::new("evalsha_ro", AtLeast(3), READONLY | NO_SCRIPT | STALE | SKIP_MONITOR
        | NO_MANDATORY_KEYS | RUNS_SCRIPT, "Runs a cached script that may not write.")
        .acl(acl::SCRIPTING).keys(&[KeySpec::counted(2, RO | ACCESS)])
        .docs(DocGroup::Scripting, "7.0.0", "As the script.").args("sha1 numkeys:int [key:key...] [arg...]");

#[rustfmt::skip]
pub(crate) const SCRIPT: Command =
    Command::new("script", AtLeast(2), NO_SCRIPT | ALLOW_BUSY,
        "Manages the script cache, or kills the running script.")
        .docs(DocGroup::Scripting, "2.6.0", "Depends on the subcommand.")
        .subcommands(SUBCOMMANDS);
