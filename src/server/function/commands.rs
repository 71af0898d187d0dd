//! FUNCTION, FCALL and FCALL_RO.

use super::Functions;
use super::load::LoadBudget;
use super::persist::with_log;
use crate::base::resp::Writer;
use crate::base::resp::command::prelude::*;
use crate::base::session::client::unknown_subcommand;
use crate::base::stdx::number::parse_i64;
use crate::data::commands::CommandError;
use crate::data::rdb;
use crate::server::context::Context;
use crate::server::script::eval::{Args, split_keys};
use crate::server::script::{Callee, Invocation, Kind, ScriptCall, Scripting};
use std::borrow::Cow;

/// What the caller of FUNCTION may do.
pub(crate) struct Caller {
    /// The command comes from the master or the AOF, and so was already admitted at its origin.
    pub is_replayed: bool,
    pub version_check: rdb::VersionCheck,
    pub write_refusal: Option<CommandError>,
    pub is_out_of_memory: bool,
}

/// The command that propagates a change of the libraries.
type Change<'a> = Vec<Cow<'a, [u8]>>;

fn error(reason: String) -> CommandError {
    CommandError::Text(format!("ERR {reason}"))
}

impl Functions {
    /// FUNCTION.
    pub(crate) fn command<'a>(
        &mut self,
        cx: &mut Context,
        scripting: &mut Scripting,
        caller: Caller,
        argv: Args<'a>,
        out: &mut Writer<'_>,
    ) -> Result<Option<Change<'a>>, CommandError> {
        let subcommand = FUNCTION.subcommand(argv).ok_or_else(|| unknown_subcommand("function", argv))?;
        let spec = subcommand.spec;
        if !spec.arity.accepts(argv.len()) {
            return Err(CommandError::Arity(spec.name.into()));
        }
        if spec.has(WRITE) && !caller.is_replayed {
            caller.write_refusal.map_or(Ok(()), Err)?;
            if spec.has(DENYOOM) && caller.is_out_of_memory {
                return Err("OOM command not allowed when used memory > 'maxmemory'.".into());
            }
        }
        let budget = || match caller.is_replayed {
            true => LoadBudget::unlimited(),
            false => LoadBudget::limited(scripting.clock()),
        };
        let mut change = spec.has(WRITE).then(|| argv.iter().map(|&arg| arg.into()).collect());
        match (subcommand.short_name(), &argv[2..]) {
            ("load", [options @ .., text]) => {
                if let Some(option) = options.iter().find(|option| !option.eq_ignore_ascii_case(b"replace")) {
                    return Err(error(format!("Unknown option given: {}", String::from_utf8_lossy(option))));
                }
                let name = with_log(cx, |log| self.load(text, !options.is_empty(), budget(), log));
                out.bulk(name.map_err(error)?.as_bytes());
            }
            ("delete", [name]) => {
                if !std::str::from_utf8(name).is_ok_and(|name| self.delete(name)) {
                    return Err("ERR Library not found".into());
                }
                out.ok();
            }
            ("flush", mode @ ([] | [_])) => {
                // Both modes flush synchronously, because libraries are small compared with a data set.
                if !mode
                    .iter()
                    .all(|how| how.eq_ignore_ascii_case(b"sync") || how.eq_ignore_ascii_case(b"async"))
                {
                    return Err("ERR FUNCTION FLUSH only supports SYNC|ASYNC option".into());
                }
                *self = Functions::new(cx.config.compatibility);
                out.ok();
            }
            ("restore", [_] | [_, _]) => {
                change = self.restore(cx, caller.version_check, budget, argv)?.or(change);
                out.ok();
            }
            ("dump", _) => out.bulk(&rdb::dump_functions(self.texts())),
            ("list", _) => self.list(argv, out)?,
            ("stats", _) => self.stats(scripting, out)?,
            ("kill", _) => scripting.kill(Kind::Function, out)?,
            ("help", _) => help::write(out, "function", SUBCOMMANDS),
            _ => {
                let arg = String::from_utf8_lossy(argv[1]);
                return Err(error(format!(
                    "unknown subcommand or wrong number of arguments for '{arg}'. Try FUNCTION HELP."
                )));
            }
        }
        Ok(change)
    }

    /// Returns a replacement for the command if replicas may not read the RDB version that the client sent.
    fn restore<'a>(
        &mut self,
        cx: &mut Context,
        check: rdb::VersionCheck,
        budget: impl Fn() -> LoadBudget,
        argv: Args<'a>,
    ) -> Result<Option<Change<'a>>, CommandError> {
        let policy = argv.get(3).copied().unwrap_or(b"append");
        let (replace, flush) = match policy.to_ascii_lowercase().as_slice() {
            b"append" => (false, false),
            b"replace" => (true, false),
            b"flush" => (false, true),
            _ => {
                return Err(error(
                    "Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE.".to_owned(),
                ));
            }
        };

        let texts = rdb::read_functions(argv[2], check).map_err(|reason| error(reason.to_owned()))?;
        with_log(cx, |log| self.join(&texts, replace, flush, budget, log)).map_err(error)?;
        Ok((!rdb::has_portable_version(argv[2])).then(|| {
            let portable = rdb::dump_functions(texts.iter().map(Vec::as_slice));
            vec![argv[0].into(), argv[1].into(), portable.into(), policy.into()]
        }))
    }

    /// Prepares FCALL or FCALL_RO.
    pub(crate) fn fcall<'a>(
        &mut self,
        scripting: &mut Scripting,
        argv: Args<'a>,
        read_only: bool,
    ) -> Result<ScriptCall<'a>, CommandError> {
        let (_, function) = self.find(argv[1]).ok_or("ERR Function not found")?;
        parse_i64(argv[2]).ok_or("ERR Bad number of keys provided")?;
        let (keys, args) = split_keys(argv)?;
        let invocation = Invocation { callee: Callee::Callback(function.callback), keys, args };
        let (name, flags) = (scripting.call_name(&function.name), function.flags);
        let machine = self.machine.take().ok_or("ERR a script is already running")?;
        Ok(ScriptCall { kind: Kind::Function, name, invocation, flags, read_only, machine })
    }

    /// Keeps the request of a suspended function for FUNCTION STATS.
    pub(crate) fn note_suspended(&mut self, argv: &[&[u8]]) {
        self.request = argv.iter().map(|&arg| arg.into()).collect();
    }
}

#[rustfmt::skip]
const SUBCOMMANDS: &[Command] = &[
    Command::new("function|delete", Exactly(3), WRITE | NO_SCRIPT, "Deletes a library and its functions.")
        .acl(acl::SCRIPTING)
        .docs(DocGroup::Scripting, "7.0.0", "O(1)").args("library-name")
        .tips("request_policy:all_shards response_policy:all_succeeded"),
    Command::new("function|dump", Exactly(2), NO_SCRIPT,
        "Returns all libraries as a payload for FUNCTION RESTORE.")
        .acl(acl::SCRIPTING)
        .docs(DocGroup::Scripting, "7.0.0", "O(N)"),
    Command::new("function|flush", AtLeast(2), WRITE | NO_SCRIPT,
        "Deletes all libraries. Both modes are synchronous.")
        .acl(acl::SCRIPTING)
        .docs(DocGroup::Scripting, "7.0.0", "O(N)").args("[async(ASYNC|SYNC)]")
        .tips("request_policy:all_shards response_policy:all_succeeded"),
    Command::new("function|help", Exactly(2), LOADING | STALE, "Lists the subcommands.")
        .acl(acl::SCRIPTING)
        .docs(DocGroup::Scripting, "7.0.0", "O(1)"),
    Command::new("function|kill", Exactly(2), NO_SCRIPT | ALLOW_BUSY,
        "Stops the running function, unless it has written.")
        .acl(acl::SCRIPTING)
        .docs(DocGroup::Scripting, "7.0.0", "O(1)")
        .tips("request_policy:all_shards response_policy:one_succeeded"),
    Command::new("function|list", AtLeast(2), NO_SCRIPT, "Describes the libraries and their functions.")
        .acl(acl::SCRIPTING)
        .docs(DocGroup::Scripting, "7.0.0", "O(N)").args("[LIBRARYNAME=library-name-pattern] [WITHCODE]")
        .tips("nondeterministic_output_order"),
    Command::new("function|load", AtLeast(3), WRITE | DENYOOM | NO_SCRIPT,
        "Loads a library. REPLACE overwrites a library of the same name.")
        .acl(acl::SCRIPTING)
        .docs(DocGroup::Scripting, "7.0.0", "O(1)").args("[REPLACE] function-code")
        .tips("request_policy:all_shards response_policy:all_succeeded"),
    Command::new("function|restore", AtLeast(3), WRITE | DENYOOM | NO_SCRIPT,
        "Loads a FUNCTION DUMP payload. APPEND, the default, fails if a library exists.")
        .acl(acl::SCRIPTING)
        .docs(DocGroup::Scripting, "7.0.0", "O(N)").args("serialized-value [policy(FLUSH|APPEND|REPLACE)]")
        .tips("request_policy:all_shards response_policy:all_succeeded"),
    Command::new("function|stats", Exactly(2), NO_SCRIPT | ALLOW_BUSY,
        "Describes the running function, and counts libraries and functions.")
        .acl(acl::SCRIPTING)
        .docs(DocGroup::Scripting, "7.0.0", "O(1)")
        .tips("nondeterministic_output request_policy:all_shards response_policy:special"),
];

/// Not flagged WRITE, so that replicas can serve LIST. The writing subcommands check for themselves.
#[rustfmt::skip]
pub(crate) const FUNCTION: Command =
    Command::new("function", AtLeast(2), NO_SCRIPT | ALLOW_BUSY | MAY_REPLICATE,
        "Manages function libraries: LOAD, DELETE, LIST, ...")
        .docs(DocGroup::Scripting, "7.0.0", "Depends on the subcommand.")
        .subcommands(SUBCOMMANDS);

#[rustfmt::skip]
pub(crate) const FCALL: Command =
    Command::new("fcall", AtLeast(3), NO_SCRIPT | STALE | SKIP_MONITOR | NO_MANDATORY_KEYS
        | MAY_REPLICATE | RUNS_SCRIPT, "Calls a function.")
        .acl(acl::SCRIPTING).keys(&[KeySpec::counted(2, RW | ACCESS | UPDATE)])
        .docs(DocGroup::Scripting, "7.0.0", "As the function.")
        .args("function numkeys:int [key:key...] [arg...]");

#[rustfmt::skip]
pub(crate) const FCALL_RO: Command =
    Command::new("fcall_ro", AtLeast(3), READONLY | NO_SCRIPT | STALE | SKIP_MONITOR | NO_MANDATORY_KEYS
        | RUNS_SCRIPT, "Calls a function that may not write.")
        .acl(acl::SCRIPTING).keys(&[KeySpec::counted(2, RO | ACCESS)])
        .docs(DocGroup::Scripting, "7.0.0", "As the function.")
        .args("function numkeys:int [key:key...] [arg...]");
