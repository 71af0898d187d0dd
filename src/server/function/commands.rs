//! FUNCTION, FCALL and FCALL_RO.

use super::Functions;
use super::load::LoadBudget;
use crate::commands::CommandError;
use crate::rdb;
use crate::resp::Writer;
use crate::resp::command::prelude::*;
use crate::server::script::{Callee, Invocation, Kind, ScriptCall};
use crate::server::{Server, ServerRow};
use crate::session::Session;
use crate::session::client::unknown_subcommand;
use crate::stdx::number::parse_i64;
use crate::stdx::time::Now;

type Done = Result<(), CommandError>;

fn error(reason: String) -> CommandError {
    CommandError::Text(format!("ERR {reason}"))
}

impl Server {
    /// Whether the command comes from the master or the AOF, and so was already admitted at its origin.
    fn is_replayed(&self, session: &Session) -> bool {
        self.persistence.loading || session.id == 0
    }

    /// Returns an error if libraries cannot be changed right now.
    fn refuse_library_change(&self, session: &Session, now: Now, grows: bool) -> Done {
        if self.is_replayed(session) {
            return Ok(());
        }
        let refusal = self.disk_write_refusal().or_else(|| self.refuse_write(now));
        match refusal {
            Some(refusal) => Err(refusal),
            None if grows && self.memory.is_out_of_memory(&self.cx.config) => {
                Err("OOM command not allowed when used memory > 'maxmemory'.".into())
            }
            None => Ok(()),
        }
    }

    fn load_budget(&self, session: &Session) -> LoadBudget {
        if self.is_replayed(session) {
            LoadBudget::unlimited()
        } else {
            LoadBudget::limited(self.scripting.clock())
        }
    }

    /// Counts a library change and propagates it to replicas and the AOF.
    fn library_changed(&mut self, session: &Session, argv: &[&[u8]]) {
        self.propagation.writes += 1;
        self.cx.metrics.stats.dirty += 1;
        self.feed(session.db, argv);
    }

    fn function_load(&mut self, session: &Session, argv: &[&[u8]], out: &mut Writer<'_>) -> Done {
        let Some((text, options)) = argv.get(2..).and_then(<[_]>::split_last) else {
            return Err(CommandError::Arity("function|load".into()));
        };
        let mut replace = false;
        for option in options {
            if !option.eq_ignore_ascii_case(b"replace") {
                return Err(error(format!("Unknown option given: {}", String::from_utf8_lossy(option))));
            }
            replace = true;
        }
        let budget = self.load_budget(session);
        let mut log_lines = Vec::new();
        let result = self.functions.load(text, replace, budget, &mut log_lines);
        self.emit_library_logs(log_lines);
        let name = result.map_err(error)?;
        self.library_changed(session, argv);
        out.bulk(name.as_bytes());
        Ok(())
    }

    fn function_restore(&mut self, session: &Session, argv: &[&[u8]], out: &mut Writer<'_>) -> Done {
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
        let payload = argv.get(2).copied().unwrap_or_default();
        let check = rdb::VersionCheck::relaxed_if(self.propagation.obeys);
        let texts = rdb::read_functions(payload, check).map_err(|reason| error(reason.to_owned()))?;
        let mut log_lines = Vec::new();
        let budget = || match self.persistence.loading || session.id == 0 {
            true => LoadBudget::unlimited(),
            false => LoadBudget::limited(self.scripting.clock()),
        };
        let result = {
            let mut functions = std::mem::take(&mut self.functions);
            let result = functions.join(&texts, replace, flush, budget, &mut log_lines);
            self.functions = functions;
            result
        };
        self.emit_library_logs(log_lines);
        result.map_err(error)?;
        if rdb::has_portable_version(payload) {
            self.library_changed(session, argv);
        } else {
            // Replicas may not read the version that the client sent.
            let portable = rdb::dump_functions(texts.iter().map(Vec::as_slice));
            self.library_changed(session, &[argv[0], argv[1], &portable, policy]);
        }
        out.ok();
        Ok(())
    }

    fn call_function(
        &mut self,
        session: &mut Session,
        now: Now,
        argv: &[&[u8]],
        read_only: bool,
        out: &mut Writer<'_>,
    ) -> Done {
        const NOT_FOUND: &str = "ERR Function not found";
        let (name, count) = (argv[1], argv[2]);
        let (_, function) = self.functions.find(name).ok_or(NOT_FOUND)?;
        let (callee, flags) = (Callee::Callback(function.callback), function.flags);
        let name = self.scripting.call_name(&function.name);
        let count = parse_i64(count).ok_or("ERR Bad number of keys provided")?;
        let rest = &argv[3..];
        if count > rest.len() as i64 {
            return Err("ERR Number of keys can't be greater than number of args".into());
        }
        let count = usize::try_from(count).map_err(|_| "ERR Number of keys can't be negative")?;
        let (keys, args) = rest.split_at_checked(count).unwrap_or((rest, &[]));
        let machine = self.functions.machine.take().ok_or("ERR a script is already running")?;
        let invocation = Invocation { callee, keys, args };
        let call = ScriptCall { kind: Kind::Function, name, invocation, flags, read_only };
        self.run_script(session, now, machine, call, out)?;
        if self.scripting.is_busy() {
            self.functions.request = argv.iter().map(|&arg| arg.into()).collect();
        }
        Ok(())
    }
}

fn function(s: &mut Server, c: &mut Session, now: Now, argv: &[&[u8]], out: &mut Writer<'_>) -> Done {
    let arg = argv[1].to_ascii_lowercase();
    let arity = |least: usize, most: usize| {
        let name = String::from_utf8_lossy(&arg).into_owned();
        match argv.len() {
            count if (least..=most).contains(&count) => Ok(()),
            _ => Err(CommandError::Arity(format!("function|{name}"))),
        }
    };
    // Redis's error for an unexpected extra argument.
    let surplus = || {
        let arg = String::from_utf8_lossy(argv[1]);
        CommandError::Text(format!(
            "ERR unknown subcommand or wrong number of arguments for '{arg}'. Try FUNCTION HELP."
        ))
    };
    match arg.as_slice() {
        b"load" => {
            arity(3, usize::MAX)?;
            s.refuse_library_change(c, now, true)?;
            s.function_load(c, argv, out)
        }
        b"delete" => {
            arity(3, 3)?;
            s.refuse_library_change(c, now, false)?;
            let known = std::str::from_utf8(argv[2]).is_ok_and(|name| s.functions.delete(name));
            if !known {
                return Err("ERR Library not found".into());
            }
            s.library_changed(c, argv);
            out.ok();
            Ok(())
        }
        b"flush" => {
            s.refuse_library_change(c, now, false)?;
            if argv.len() > 3 {
                return Err(surplus());
            }
            // Both modes flush synchronously, because libraries are small compared with a data set.
            let known = argv
                .get(2)
                .is_none_or(|how| how.eq_ignore_ascii_case(b"sync") || how.eq_ignore_ascii_case(b"async"));
            if !known {
                return Err("ERR FUNCTION FLUSH only supports SYNC|ASYNC option".into());
            }
            s.functions = Functions::new(s.cx.config.compatibility);
            s.library_changed(c, argv);
            out.ok();
            Ok(())
        }
        b"restore" => {
            arity(3, usize::MAX)?;
            s.refuse_library_change(c, now, true)?;
            if argv.len() > 4 {
                return Err(surplus());
            }
            s.function_restore(c, argv, out)
        }
        b"dump" => {
            arity(2, 2)?;
            out.bulk(&rdb::dump_functions(s.functions.texts()));
            Ok(())
        }
        b"list" => s.list_functions(argv, out),
        b"stats" => {
            arity(2, 2)?;
            s.function_stats(out)
        }
        b"kill" => {
            arity(2, 2)?;
            s.kill_script(Kind::Function, out)
        }
        b"help" => {
            arity(2, 2)?;
            help::write(out, "function", SUBCOMMANDS);
            Ok(())
        }
        _ => Err(unknown_subcommand("function", argv).into()),
    }
}

fn fcall(s: &mut Server, c: &mut Session, now: Now, argv: &[&[u8]], out: &mut Writer<'_>) -> Done {
    s.call_function(c, now, argv, false, out)
}

fn fcall_ro(s: &mut Server, c: &mut Session, now: Now, argv: &[&[u8]], out: &mut Writer<'_>) -> Done {
    s.call_function(c, now, argv, true, out)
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

#[rustfmt::skip]
pub(crate) const ROWS: &[ServerRow] = &[
    // Not flagged WRITE, so that replicas can serve LIST. The writing subcommands check for themselves.
    Command::new("function", AtLeast(2), NO_SCRIPT | ALLOW_BUSY | MAY_REPLICATE,
        "Manages function libraries: LOAD, DELETE, LIST, ...")
        .docs(DocGroup::Scripting, "7.0.0", "Depends on the subcommand.")
        .subcommands(SUBCOMMANDS).run(function),
    Command::new("fcall", AtLeast(3), NO_SCRIPT | STALE | SKIP_MONITOR | NO_MANDATORY_KEYS
        | MAY_REPLICATE | RUNS_SCRIPT, "Calls a function.")
        .acl(acl::SCRIPTING).keys(&[KeySpec::counted(2, RW | ACCESS | UPDATE)])
        .docs(DocGroup::Scripting, "7.0.0", "As the function.")
        .args("function numkeys:int [key:key...] [arg...]")
        .run(fcall),
    Command::new("fcall_ro", AtLeast(3), READONLY | NO_SCRIPT | STALE | SKIP_MONITOR | NO_MANDATORY_KEYS
        | RUNS_SCRIPT, "Calls a function that may not write.")
        .acl(acl::SCRIPTING).keys(&[KeySpec::counted(2, RO | ACCESS)])
        .docs(DocGroup::Scripting, "7.0.0", "As the function.")
        .args("function numkeys:int [key:key...] [arg...]")
        .run(fcall_ro),
];
