//! COMMAND: describes the entries of the command table, in Redis's format for commands that Redis also has.

use super::command_reply::{self, write_names};
use crate::base::resp::Writer;
use crate::base::resp::command::keys;
use crate::base::resp::command::prelude::*;
use crate::base::session::client::unknown_subcommand;
use crate::base::stdx::glob;
use crate::data::commands::CommandError;
use crate::server::common::table::Table;
use crate::server::pipeline::renames::Renames;

type Done = Result<(), CommandError>;

pub(crate) fn command(table: &Table, renames: &Renames, argv: &[&[u8]], out: &mut Writer<'_>) -> Done {
    let Some(subcommand) = argv.get(1) else {
        write_all_commands(table, out);
        return Ok(());
    };
    let args = &argv[2..];
    match subcommand.to_ascii_lowercase().as_slice() {
        b"count" => out.integer(table.len() as i64),
        b"info" if args.is_empty() => write_all_commands(table, out),
        b"info" => {
            out.array(args.len());
            for name in args {
                match find_command(table, renames, name) {
                    Some(command) => command_reply::info(command, out),
                    None => out.null(),
                }
            }
        }
        b"list" => list(table, args, out)?,
        b"docs" => {
            let commands: Vec<&Command> = match args {
                [] => table.iter().map(|entry| entry.command).collect(),
                names => names.iter().filter_map(|name| find_command(table, renames, name)).collect(),
            };
            out.map(commands.len());
            commands.into_iter().for_each(|command| command_reply::docs(command, out));
        }
        name @ (b"getkeys" | b"getkeysandflags") if args.len() < 2 && !out.has_latest_forms() => {
            return Err(CommandError::Arity(format!("command|{}", name.escape_ascii())));
        }
        b"getkeys" => {
            let (_, positions) = keys_of(table, args)?;
            out.array(positions.len());
            positions.into_iter().for_each(|position| out.bulk(args[position]));
        }
        b"getkeysandflags" => keys_and_flags(table, args, out)?,
        b"help" => help::write(out, "command", SUBCOMMANDS),
        _ => return Err(unknown_subcommand("command", argv).into()),
    }
    Ok(())
}

fn write_all_commands(table: &Table, out: &mut Writer<'_>) {
    out.array(table.len());
    table.iter().for_each(|entry| command_reply::info(entry.command, out));
}

/// The command, or the subcommand such as `config|get`, that clients know by this name.
fn find_command(table: &Table, renames: &Renames, name: &[u8]) -> Option<&'static Command> {
    let name = renames.original_name(table, &String::from_utf8_lossy(name).to_lowercase())?;
    let Some((container, _)) = name.split_once('|') else { return table.command(name.as_bytes()) };
    table.command(container.as_bytes())?.documented_subcommands().find(|row| row.spec.name == name)
}

/// Returns a request's row and key positions. A container command resolves to its subcommand.
fn keys_of(table: &Table, argv: &[&[u8]]) -> Result<(&'static Command, Vec<usize>), CommandError> {
    let unknown = || CommandError::from("ERR Invalid command specified");
    let mut command = table.command(argv[0]).ok_or_else(unknown)?;
    if command.documented_subcommands().next().is_some() {
        command = command.subcommand(argv).filter(|row| row.is_documented()).ok_or_else(unknown)?;
    }
    if command.key_specs.is_empty() {
        return Err("ERR The command has no key arguments".into());
    }
    if !command.spec.arity.accepts(argv.len()) {
        return Err("ERR Invalid number of arguments specified for command".into());
    }
    // The key count is zero or exceeds the number of arguments.
    let is_miscounted = |spec: &KeySpec| {
        spec.count_index().is_some() && spec.positions(argv).and_then(|mut keys| keys.next()).is_none()
    };
    let mut positions: Vec<usize> = match command.key_specs.iter().any(is_miscounted) {
        true => Vec::new(),
        false => command.key_positions(argv).collect(),
    };
    if has_malformed_count(command, argv) && command.key_specs.len() > 1 {
        // Redis's own key lookup for these commands lists the destination last.
        let destinations = positions.len().min(1);
        positions.rotate_left(destinations);
    }
    if positions.is_empty() && !command.spec.has(NO_MANDATORY_KEYS) {
        return Err("ERR Invalid arguments specified for command".into());
    }
    Ok((command, positions))
}

/// Whether the key count argument is malformed. Redis then ignores the key specs and uses the command's own
/// key lookup, which reports no flags.
fn has_malformed_count(command: &Command, argv: &[&[u8]]) -> bool {
    command.key_specs.iter().any(|spec| spec.has_malformed_count(argv))
}

fn keys_and_flags(table: &Table, argv: &[&[u8]], out: &mut Writer<'_>) -> Done {
    let (command, positions) = keys_of(table, argv)?;
    out.array(positions.len());
    for position in positions {
        let flags = match command.variable_flags(argv) {
            _ if has_malformed_count(command, argv) => 0,
            Some(flags) => flags,
            None => {
                let covers = |spec: &&KeySpec| {
                    spec.positions(argv).is_some_and(|mut keys| keys.any(|at| at == position))
                };
                // A key that no key spec covers is a STORE destination.
                command.key_specs.iter().find(covers).map_or(OW | UPDATE, |spec| spec.flags & !INCOMPLETE)
            }
        };
        out.array(2);
        out.bulk(argv[position]);
        write_names(keys::flag_names(flags), out);
    }
    Ok(())
}

fn list(table: &Table, filter: &[&[u8]], out: &mut Writer<'_>) -> Done {
    let mut commands: Vec<&Command> = Vec::new();
    for entry in table.iter() {
        commands.push(entry.command);
        commands.extend(entry.command.documented_subcommands());
    }
    match filter {
        [] => {}
        [by, kind, value] if by.eq_ignore_ascii_case(b"filterby") => {
            match kind.to_ascii_lowercase().as_slice() {
                b"pattern" => commands.retain(|command| glob::matches(value, command.spec.name.as_bytes())),
                b"aclcat" => commands.retain(|command| {
                    command_reply::categories(command)
                        .iter()
                        .any(|name| value.eq_ignore_ascii_case(name.as_bytes()))
                }),
                b"module" => commands.clear(),
                _ => return Err(CommandError::Syntax),
            }
        }
        _ => return Err(CommandError::Syntax),
    }
    out.array(commands.len());
    commands.iter().for_each(|command| out.bulk(command.spec.name.as_bytes()));
    Ok(())
}

#[rustfmt::skip]
const SUBCOMMANDS: &[Command] = &[
    Command::new("command|count", Exactly(2), LOADING | STALE, "Returns the number of commands.")
        .acl(acl::CONNECTION)
        .docs(DocGroup::Server, "2.8.13", "O(1)"),
    Command::new("command|docs", AtLeast(2), LOADING | STALE,
        "Returns the documentation of the named commands, or of all.")
        .acl(acl::CONNECTION)
        .docs(DocGroup::Server, "7.0.0", "O(N)").args("[command-name...]")
        .tips("nondeterministic_output_order"),
    Command::new("command|getkeys", AtLeast(3), LOADING | STALE,
        "Returns the keys that a request would use.")
        .acl(acl::CONNECTION)
        .docs(DocGroup::Server, "2.8.13", "O(N)").usage("<command> <arg> [<arg> ...]"),
    Command::new("command|getkeysandflags", AtLeast(3), LOADING | STALE,
        "Returns the keys that a request would use, and how it would access each.")
        .acl(acl::CONNECTION)
        .docs(DocGroup::Server, "7.0.0", "O(N)").usage("<command> <arg> [<arg> ...]"),
    Command::new("command|help", Exactly(2), LOADING | STALE, "Lists the subcommands.")
        .acl(acl::CONNECTION)
        .docs(DocGroup::Server, "5.0.0", "O(1)"),
    Command::new("command|info", AtLeast(2), LOADING | STALE,
        "Returns the arity, flags and key specs of the named commands, or of all.")
        .acl(acl::CONNECTION)
        .docs(DocGroup::Server, "2.8.13", "O(N)").args("[command-name...]")
        .tips("nondeterministic_output_order").history(&[("7.0.0", "Without a name: all commands.")]),
    Command::new("command|list", AtLeast(2), LOADING | STALE, "Lists the names of commands and subcommands.")
        .acl(acl::CONNECTION)
        .docs(DocGroup::Server, "7.0.0", "O(N)")
        .args("[FILTERBY=filterby(MODULE=module-name|ACLCAT=category|PATTERN=pattern:pattern)]")
        .tips("nondeterministic_output_order"),
];

#[rustfmt::skip]
pub(crate) const COMMAND: Command =
    Command::new("command", AtLeast(1), LOADING | STALE, "Returns details about commands.")
        .acl(acl::CONNECTION)
        .docs(DocGroup::Server, "2.8.13", "O(N)").tips("nondeterministic_output_order")
        .subcommands(SUBCOMMANDS);
