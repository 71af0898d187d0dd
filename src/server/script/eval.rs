//! EVAL, EVALSHA, their read-only variants, and SCRIPT.

use super::invoke::{Callee, Invocation};
use super::machine::Machine;
use super::run::{Kind, ScriptCall};
use super::sandbox::MEMORY_BYTES_MAX;
use super::{Scripting, lua, shebang};
use crate::commands::CommandError;
use crate::resp::Writer;
use crate::resp::command::prelude::*;
use crate::server::{Server, ServerRow};
use crate::session::Session;
use crate::session::client::unknown_subcommand;
use crate::stdx::number::parse_i64;
use crate::stdx::sha1;
use crate::stdx::time::Now;
use mlua::RegistryKey;
use std::ops::Bound;

type Done = Result<(), CommandError>;

/// A compiled script in the cache.
pub struct Program {
    /// Kept in the Lua registry, which is unbounded. `mlua` can hold only a few thousand functions at a time.
    function: RegistryKey,
    pub flags: shebang::Flags,
    pub text_bytes: usize,
    /// For SCRIPT SHOW, and for slot moves, which copy the cache.
    source: Box<[u8]>,
}

const NO_SCRIPT_TEXT: &str = "NOSCRIPT No matching script. Please use EVAL.";

/// Length of a SHA-1 digest in hexadecimal.
const DIGEST_BYTES: usize = 40;

impl Machine {
    fn compile_program(&self, text: &[u8]) -> Result<Program, CommandError> {
        let (flags, code) = shebang::parse(text).map_err(CommandError::Text)?;
        // Sources are stored outside Lua, and a long one can compile to almost nothing.
        if self.source_bytes + text.len() > MEMORY_BYTES_MAX {
            return Err("ERR Error compiling script (new function): not enough memory".into());
        }
        let function = self.compile("@user_script", code).map_err(|reason| {
            CommandError::Text(format!("ERR Error compiling script (new function): {reason}"))
        })?;
        let stored = self.world().lua.create_registry_value(function);
        let function = stored.map_err(|error| CommandError::Text(format!("ERR {}", lua::text_of(&error))))?;
        Ok(Program { function, flags, text_bytes: text.len(), source: text.into() })
    }
}

impl Server {
    /// Compiles and caches a script, and returns its digest.
    pub(crate) fn load_script(&mut self, text: &[u8]) -> Result<String, CommandError> {
        let digest = sha1::hex(text);
        self.cached_program(&digest, Some(text))?;
        Ok(digest)
    }

    /// Returns the cached script with this digest, or compiles and caches `text`.
    fn cached_program(
        &mut self,
        digest: &str,
        text: Option<&[u8]>,
    ) -> Result<(Callee, shebang::Flags), CommandError> {
        let describe = |program: &Program| (Callee::Script(program.function.id()), program.flags);
        let machine = self.scripting.machine(self.cx.config.compatibility)?;
        if let Some(program) = machine.programs.get(digest) {
            return Ok(describe(program));
        }
        let text = text.ok_or(NO_SCRIPT_TEXT)?;
        let program = machine.compile_program(text)?;
        let found = describe(&program);
        machine.source_bytes += program.text_bytes;
        machine.programs.insert(digest.into(), program);
        if self.cx.config.cluster.enabled {
            self.cluster.moves.on_script_cached(text);
        }
        Ok(found)
    }

    fn eval_program(
        &mut self,
        session: &mut Session,
        now: Now,
        argv: &[&[u8]],
        (digest, text): (&str, Option<&[u8]>),
        read_only: bool,
        out: &mut Writer<'_>,
    ) -> Done {
        let (keys, args) = split_keys(argv)?;
        let (callee, flags) = self.cached_program(digest, text)?;
        let (name, invocation) = (self.scripting.call_name(digest), Invocation { callee, keys, args });
        let call = ScriptCall { kind: Kind::Eval, name, invocation, flags, read_only };
        let machine = self.scripting.machine.take().ok_or("ERR a script is already running")?;
        self.run_script(session, now, machine, call, out)
    }
}

impl Server {
    /// The command's flags, without `MAY_REPLICATE` if the script or function declares `no-writes`.
    pub(crate) fn flags_of_request(&self, spec: &CommandSpec, argv: &[&[u8]]) -> Flags {
        let arg = argv.get(1).copied().unwrap_or_default();
        let declared = match spec.name {
            "eval" => shebang::parse(arg).ok().map(|(flags, _)| flags),
            "evalsha" => self.scripting.program(arg).map(|program| program.flags),
            "fcall" => self.functions.flags_of(arg),
            _ => None,
        };
        match declared {
            Some(flags) if flags.no_writes => spec.flags & !MAY_REPLICATE,
            // A script with a `#!lua` line is refused where it could not write, and so is its transaction.
            Some(flags) if !flags.compatible => spec.flags | crate::resp::spec::WRITE,
            _ => spec.flags,
        }
    }
}

/// A slice of a request's arguments.
pub type Args<'a> = &'a [&'a [u8]];

/// Splits `numkeys key ... arg ...`, starting at the third argument.
pub fn split_keys<'a>(argv: &'a [&'a [u8]]) -> Result<(Args<'a>, Args<'a>), CommandError> {
    let count = parse_i64(argv[2]).ok_or(CommandError::NotInteger)?;
    if count > argv.len() as i64 - 3 {
        return Err("ERR Number of keys can't be greater than number of args".into());
    }
    let count = usize::try_from(count).map_err(|_| "ERR Number of keys can't be negative")?;
    Ok(argv[3..].split_at(count))
}

fn eval_text(
    s: &mut Server,
    c: &mut Session,
    now: Now,
    argv: &[&[u8]],
    read_only: bool,
    out: &mut Writer<'_>,
) -> Done {
    split_keys(argv)?;
    s.eval_program(c, now, argv, (&sha1::hex(argv[1]), Some(argv[1])), read_only, out)
}

fn eval_digest(
    s: &mut Server,
    c: &mut Session,
    now: Now,
    argv: &[&[u8]],
    read_only: bool,
    out: &mut Writer<'_>,
) -> Done {
    let mut digest: [u8; DIGEST_BYTES] = argv[1].try_into().map_err(|_| NO_SCRIPT_TEXT)?;
    digest.make_ascii_lowercase();
    // Other bytes match no script, but the errors for the number of keys come first.
    let digest = std::str::from_utf8(&digest).unwrap_or_default();
    s.eval_program(c, now, argv, (digest, None), read_only, out)
}

fn eval(s: &mut Server, c: &mut Session, now: Now, argv: &[&[u8]], out: &mut Writer<'_>) -> Done {
    eval_text(s, c, now, argv, false, out)
}

fn eval_ro(s: &mut Server, c: &mut Session, now: Now, argv: &[&[u8]], out: &mut Writer<'_>) -> Done {
    eval_text(s, c, now, argv, true, out)
}

fn evalsha(s: &mut Server, c: &mut Session, now: Now, argv: &[&[u8]], out: &mut Writer<'_>) -> Done {
    eval_digest(s, c, now, argv, false, out)
}

fn evalsha_ro(s: &mut Server, c: &mut Session, now: Now, argv: &[&[u8]], out: &mut Writer<'_>) -> Done {
    eval_digest(s, c, now, argv, true, out)
}

fn script(s: &mut Server, _: &mut Session, _: Now, argv: &[&[u8]], out: &mut Writer<'_>) -> Done {
    let arity = |name: &str| Err(CommandError::Arity(format!("script|{name}")));
    match argv[1].to_ascii_lowercase().as_slice() {
        b"load" if argv.len() != 3 => return arity("load"),
        b"load" => out.bulk(s.load_script(argv[2])?.as_bytes()),
        b"exists" if argv.len() < 3 => return arity("exists"),
        b"exists" => {
            out.array(argv.len() - 2);
            for digest in &argv[2..] {
                out.integer(i64::from(s.scripting.program(digest).is_some()));
            }
        }
        b"flush" => {
            // Both modes flush synchronously, because the cache is small compared with a data set.
            let how = argv
                .get(2)
                .is_none_or(|how| how.eq_ignore_ascii_case(b"sync") || how.eq_ignore_ascii_case(b"async"));
            if argv.len() > 3 || !how {
                return Err("ERR SCRIPT FLUSH only support SYNC|ASYNC option".into());
            }
            s.scripting.flush_cache();
            out.ok();
        }
        b"show" if argv.len() != 3 => return arity("show"),
        b"show" => out.bulk(&s.scripting.program(argv[2]).ok_or("NOSCRIPT No matching script.")?.source),
        b"kill" if argv.len() != 2 => return arity("kill"),
        b"kill" => s.kill_script(Kind::Eval, out)?,
        b"debug" if argv.len() != 3 => return arity("debug"),
        b"debug" => {
            return Err("ERR SCRIPT DEBUG is not supported; debug scripts on a separate redis-server with \
                 redis-cli --ldb"
                .into());
        }
        b"help" if argv.len() == 2 => help::write(out, "script", SUBCOMMANDS),
        _ => return Err(unknown_subcommand("script", argv).into()),
    }
    Ok(())
}

impl Scripting {
    /// The cached script with this digest, in either case.
    fn program(&self, digest: &[u8]) -> Option<&Program> {
        let mut digest: [u8; DIGEST_BYTES] = digest.try_into().ok()?;
        digest.make_ascii_lowercase();
        self.machine.as_ref()?.programs.get(std::str::from_utf8(&digest).ok()?)
    }

    /// The digests and sources of the cached scripts whose digest sorts after `digest`.
    pub(crate) fn sources_after<'a>(&'a self, digest: &'a str) -> impl Iterator<Item = (&'a str, &'a [u8])> {
        let range = (Bound::Excluded(digest), Bound::Unbounded);
        let programs = self.machine.iter().flat_map(move |machine| machine.programs.range::<str, _>(range));
        programs.map(|(digest, program)| (&**digest, &*program.source))
    }

    /// Number of cached scripts, bytes of their source, and bytes used by Lua.
    pub fn sizes(&self) -> (usize, usize, usize) {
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
pub(crate) const ROWS: &[ServerRow] = &[
    Command::new("eval", AtLeast(3), NO_SCRIPT | STALE | SKIP_MONITOR | NO_MANDATORY_KEYS | MAY_REPLICATE
        | RUNS_SCRIPT, "Runs a script.")
        .acl(acl::SCRIPTING).keys(&[KeySpec::counted(2, RW | ACCESS | UPDATE)])
        .docs(DocGroup::Scripting, "2.6.0", "As the script.")
        .args("script numkeys:int [key:key...] [arg...]")
        .run(eval),
    Command::new("evalsha", AtLeast(3), NO_SCRIPT | STALE | SKIP_MONITOR | NO_MANDATORY_KEYS
        | MAY_REPLICATE | RUNS_SCRIPT, "Runs a cached script.")
        .acl(acl::SCRIPTING).keys(&[KeySpec::counted(2, RW | ACCESS | UPDATE)])
        .docs(DocGroup::Scripting, "2.6.0", "As the script.").args("sha1 numkeys:int [key:key...] [arg...]")
        .run(evalsha),
    Command::new("eval_ro", AtLeast(3), READONLY | NO_SCRIPT | STALE | SKIP_MONITOR | NO_MANDATORY_KEYS
        | RUNS_SCRIPT, "Runs a script that may not write.")
        .acl(acl::SCRIPTING).keys(&[KeySpec::counted(2, RO | ACCESS)])
        .docs(DocGroup::Scripting, "7.0.0", "As the script.")
        .args("script numkeys:int [key:key...] [arg...]")
        .run(eval_ro),
    Command::new("evalsha_ro", AtLeast(3), READONLY | NO_SCRIPT | STALE | SKIP_MONITOR
        | NO_MANDATORY_KEYS | RUNS_SCRIPT, "Runs a cached script that may not write.")
        .acl(acl::SCRIPTING).keys(&[KeySpec::counted(2, RO | ACCESS)])
        .docs(DocGroup::Scripting, "7.0.0", "As the script.").args("sha1 numkeys:int [key:key...] [arg...]")
        .run(evalsha_ro),
    Command::new("script", AtLeast(2), NO_SCRIPT | ALLOW_BUSY,
        "Manages the script cache, or kills the running script.")
        .docs(DocGroup::Scripting, "2.6.0", "Depends on the subcommand.")
        .subcommands(SUBCOMMANDS).run(script),
];
