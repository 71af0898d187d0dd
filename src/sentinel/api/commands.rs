//! COMMAND: lists the commands of the sentinel port, including those of the session layer, in the reply
//! format of Redis. The list is derived from the command tables, so new commands appear automatically.

use super::facts::ApiSnapshot;
use super::{Outcome, family, general, quoted};
use crate::base::resp::Writer;
use crate::base::resp::command::{Command, help};
use crate::base::resp::spec::{ADMIN, Arity, CommandSpec, FAST, FLAG_NAMES, Flags};
use crate::base::session;
use crate::base::session::acl::catalogue;

/// One command or subcommand as COMMAND shows it.
struct CommandInfo {
    /// `sentinel|masters` for a subcommand.
    name: String,
    arity: i64,
    flags: Flags,
    category: &'static str,
    summary: &'static str,
    subcommands: Vec<CommandInfo>,
}

/// Session commands that the sentinel port does not list.
const UNLISTED_COMMANDS: &[&str] = &["pubsub"];

const CLIENT: &[(&str, Arity, &str)] = &[
    ("getname", Arity::Exactly(2), "Returns the name of the connection."),
    ("getredir", Arity::Exactly(2), "Returns where invalidations go."),
    ("help", Arity::Exactly(2), "Lists the subcommands."),
    ("id", Arity::Exactly(2), "Returns the id of the connection."),
    ("info", Arity::Exactly(2), "Describes the connection."),
    ("kill", Arity::AtLeast(3), "Closes connections."),
    ("list", Arity::AtLeast(2), "Describes all connections."),
    ("no-evict", Arity::Exactly(3), "Keeps the connection from eviction."),
    ("no-touch", Arity::Exactly(3), "Leaves the age of keys alone."),
    ("reply", Arity::Exactly(3), "Turns replies on or off."),
    ("setinfo", Arity::Exactly(4), "Names the client's library."),
    ("setname", Arity::Exactly(3), "Names the connection."),
];

const COMMAND: &[Command] = &[
    Command::new("count", Arity::Exactly(2), 0, "Returns the number of commands."),
    Command::new("docs", Arity::AtLeast(2), 0, "Summarizes the named commands, or all.").args("[name...]"),
    Command::new("getkeys", Arity::AtLeast(4), 0, "Returns an error: no sentinel command has keys.")
        .args("command arg..."),
    Command::new("help", Arity::Exactly(2), 0, "Lists the subcommands."),
    Command::new("info", Arity::AtLeast(2), 0, "Describes the named commands, or all.").args("[name...]"),
    Command::new("list", Arity::AtLeast(2), 0, "Lists the names of commands and subcommands."),
];

fn from_spec(spec: &CommandSpec) -> CommandInfo {
    let subcommand = |(name, arity, summary): (&str, Arity, &'static str)| {
        let name = format!("{}|{}", spec.name, name.to_ascii_lowercase());
        // Report what the ACL enforces, which may differ from the container's flags.
        let flags = if catalogue::is_admin(&name) { spec.flags | ADMIN } else { spec.flags & !ADMIN };
        CommandInfo {
            name,
            arity: arity.as_redis(),
            flags,
            category: spec.category,
            summary,
            subcommands: Vec::new(),
        }
    };
    let subcommands = match spec.name {
        "client" => CLIENT.iter().copied().map(subcommand).collect(),
        "command" => {
            COMMAND.iter().map(|row| subcommand((row.spec.name, row.spec.arity, row.spec.summary))).collect()
        }
        "sentinel" => family::rows().map(subcommand).collect(),
        _ => Vec::new(),
    };
    CommandInfo {
        name: spec.name.to_owned(),
        arity: spec.arity.as_redis(),
        flags: spec.flags,
        category: spec.category,
        summary: spec.summary,
        subcommands,
    }
}

/// All commands, sorted by name.
fn all() -> Vec<CommandInfo> {
    let ours: Vec<&CommandSpec> = general::specs().collect();
    let theirs = session::COMMANDS.iter().copied().flatten().map(|row| &row.spec).filter(|spec| {
        !UNLISTED_COMMANDS.contains(&spec.name) && !ours.iter().any(|own| own.name == spec.name)
    });
    let mut all: Vec<CommandInfo> = theirs.chain(ours.iter().copied()).map(from_spec).collect();
    all.sort_by(|a, b| a.name.cmp(&b.name));
    all
}

/// A command, or a subcommand written as `client|setname`.
fn named<'a>(all: &'a [CommandInfo], name: &[u8]) -> Option<&'a CommandInfo> {
    let mut flat = all.iter().flat_map(|shown| std::iter::once(shown).chain(&shown.subcommands));
    flat.find(|shown| name.eq_ignore_ascii_case(shown.name.as_bytes()))
}

pub(super) fn command(_: &ApiSnapshot, argv: &[&[u8]], reply: &mut Writer<'_>) -> Outcome {
    let has_arg = |text: &str| argv.get(1).is_some_and(|word| word.eq_ignore_ascii_case(text.as_bytes()));
    let all = all();
    if argv.len() == 1 || (has_arg("INFO") && argv.len() == 2) {
        reply.array(all.len());
        all.iter().for_each(|shown| info(shown, reply));
    } else if has_arg("COUNT") && argv.len() == 2 {
        reply.integer(all.len() as i64);
    } else if has_arg("LIST") && argv.len() == 2 {
        let names = || all.iter().flat_map(|shown| std::iter::once(shown).chain(&shown.subcommands));
        reply.array(names().count());
        names().for_each(|shown| reply.bulk(shown.name.as_bytes()));
    } else if has_arg("INFO") {
        reply.array(argv.len() - 2);
        for name in &argv[2..] {
            match named(&all, name) {
                Some(shown) => info(shown, reply),
                None => reply.null_array(),
            }
        }
    } else if has_arg("DOCS") {
        let wanted: Vec<&CommandInfo> = if argv.len() == 2 {
            all.iter().collect()
        } else {
            argv[2..].iter().filter_map(|name| named(&all, name)).collect()
        };
        reply.map(wanted.len());
        wanted.iter().for_each(|shown| docs(shown, reply));
    } else if has_arg("GETKEYS") && argv.len() >= 4 {
        reply.error(match named(&all, argv[2]).filter(|shown| !shown.name.contains('|')) {
            Some(_) => "ERR The command has no key arguments",
            None => "ERR Invalid command specified",
        });
    } else if has_arg("HELP") && argv.len() == 2 {
        help::write(reply, "command", COMMAND);
    } else {
        let name = quoted(argv[1]);
        if COMMAND.iter().any(|known| name.eq_ignore_ascii_case(known.spec.name)) {
            let name = name.to_ascii_lowercase();
            reply.error(&format!("ERR wrong number of arguments for 'command|{name}' command"));
        } else {
            reply.error(&format!("ERR unknown subcommand '{name}'. Try COMMAND HELP."));
        }
    }
    Outcome::Replied
}

fn info(shown: &CommandInfo, reply: &mut Writer<'_>) {
    let flags: Vec<&str> =
        FLAG_NAMES.iter().filter(|(flag, _)| shown.flags & flag != 0).map(|(_, name)| *name).collect();
    reply.array(10);
    reply.bulk(shown.name.as_bytes());
    reply.integer(shown.arity);
    reply.set(flags.len());
    flags.iter().for_each(|flag| reply.simple(flag));
    (0..3).for_each(|_| reply.integer(0));
    let mut categories = vec![shown.category];
    if shown.flags & ADMIN != 0 {
        categories.extend(["@admin", "@dangerous"].into_iter().filter(|name| *name != shown.category));
    } else if shown.name.contains('|') {
        categories.retain(|name| *name != "@admin");
    }
    categories.push(if shown.flags & FAST != 0 { "@fast" } else { "@slow" });
    reply.set(categories.len());
    categories.iter().for_each(|name| reply.simple(name));
    // Tips and key specifications: none.
    reply.set(0);
    reply.set(0);
    if shown.subcommands.is_empty() {
        reply.set(0);
    } else {
        reply.array(shown.subcommands.len());
        shown.subcommands.iter().for_each(|sub| info(sub, reply));
    }
}

fn docs(shown: &CommandInfo, reply: &mut Writer<'_>) {
    reply.bulk(shown.name.as_bytes());
    let group = match shown.name.split('|').next().unwrap_or_default() {
        "sentinel" => "sentinel",
        _ if shown.category == "@pubsub" => "pubsub",
        _ if shown.category == "@connection" => "connection",
        _ => "server",
    };
    reply.map(if shown.subcommands.is_empty() { 2 } else { 3 });
    for (name, value) in [("summary", shown.summary), ("group", group)] {
        reply.bulk(name.as_bytes());
        reply.bulk(value.as_bytes());
    }
    if !shown.subcommands.is_empty() {
        reply.bulk(b"subcommands");
        reply.map(shown.subcommands.len());
        shown.subcommands.iter().for_each(|sub| docs(sub, reply));
    }
}
