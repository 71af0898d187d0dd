//! The command reference, from the clap definitions. Options that many commands share are listed once.

use super::{Page, code, code_list, sentence, table};
use crate::cli::Cli;
use crate::cli::help::GROUPS;
use crate::client::SentinelOptions;
use crate::client::data::access::ServerAccessOptions;
use clap::{Arg, Args, Command, CommandFactory};

/// Options that have their own section of the page.
struct SharedOptions {
    link: &'static str,
    definition: Command,
}

impl SharedOptions {
    fn of<Options: Args>(link: &'static str) -> Self {
        SharedOptions { link, definition: Options::augment_args(Command::new("shared")) }
    }

    fn contains(&self, arg: &Arg) -> bool {
        let is_same = |own: &Arg| own.get_id() == arg.get_id() && meaning(own) == meaning(arg);
        self.definition.get_arguments().any(is_same)
    }

    /// A command that has only some of these options lists them itself.
    fn is_taken_by(&self, command: &Command) -> bool {
        command.get_arguments().filter(|arg| self.contains(arg)).count()
            == self.definition.get_arguments().count()
    }
}

fn visible_arguments(command: &Command) -> impl Iterator<Item = &Arg> {
    command.get_arguments().filter(|arg| !arg.is_hide_set())
}

/// The command and its visible subcommands, each with its path, such as `cluster move`.
fn with_subcommands<'a>(path: &str, command: &'a Command) -> Vec<(String, &'a Command)> {
    let mut found = vec![(path.to_owned(), command)];
    for child in command.get_subcommands().filter(|child| !child.is_hide_set()) {
        found.extend(with_subcommands(&format!("{path} {}", child.get_name()), child));
    }
    found
}

/// Such as `-o, --output FILE`, or `NAME` for a positional argument.
fn spelling(arg: &Arg) -> String {
    let shorts = arg.get_short_and_visible_aliases().into_iter().flatten().map(|short| format!("-{short}"));
    let longs = arg.get_long_and_visible_aliases().into_iter().flatten().map(|long| format!("--{long}"));
    let mut words = vec![Vec::from_iter(shorts.chain(longs)).join(", ")];
    if arg.get_action().takes_values() {
        words.extend(arg.get_value_names().into_iter().flatten().map(ToString::to_string));
    }
    words.join(" ").trim_start().to_owned()
}

fn meaning(arg: &Arg) -> String {
    let help = arg.get_long_help().or(arg.get_help()).map(ToString::to_string).unwrap_or_default();
    let mut sentences = match help.strip_suffix(']').and_then(|help| help.rsplit_once(" [default: ")) {
        Some((text, default)) => vec![sentence(text), sentence(&format!("Default: {default}"))],
        None => vec![sentence(&help)],
    };
    if arg.get_action().takes_values() {
        let values = arg.get_possible_values();
        let values =
            code_list(values.iter().filter(|value| !value.is_hide_set()).map(|value| value.get_name()));
        if !values.is_empty() {
            sentences.push(format!("One of {values}."));
        }
        let defaults = code_list(arg.get_default_values().iter().map(|value| value.to_string_lossy()));
        if !defaults.is_empty() && !arg.is_hide_default_value_set() {
            sentences.push(format!("Default: {defaults}."));
        }
    }
    if arg.is_required_set() && !arg.is_positional() {
        sentences.push("Required.".to_owned());
    }
    sentences.extend(arg.get_env().map(|name| format!("Variable: `{}`.", name.to_string_lossy())));
    sentences.join(" ").trim_start().to_owned()
}

fn usage(path: &str, command: &Command) -> String {
    let mut line = format!("vedette {path}");
    for arg in visible_arguments(command).filter(|arg| arg.is_positional()) {
        let separator = if arg.is_last_set() { "-- " } else { "" };
        let repetition = if matches!(arg.get_action(), clap::ArgAction::Append) { "..." } else { "" };
        let text = format!("{separator}{}{repetition}", spelling(arg));
        line += &if arg.is_required_set() { format!(" {text}") } else { format!(" [{text}]") };
    }
    code(&line)
}

fn purpose(command: &Command) -> String {
    let about = command.get_long_about().or(command.get_about()).map(ToString::to_string).unwrap_or_default();
    Vec::from_iter(about.split("\n\n").map(sentence)).join(" ")
}

fn option_table(command: &Command) -> String {
    table(["Option", "Meaning"], visible_arguments(command).map(|arg| [code(&spelling(arg)), meaning(arg)]))
}

/// One top-level command. An argument that several of its subcommands take gets one row.
fn section(command: &Command, shared: &[SharedOptions]) -> String {
    let name = command.get_name();
    let family = with_subcommands(name, command);
    let runnable = Vec::from_iter(family.iter().filter(|(_, it)| !it.is_subcommand_required_set()));
    let mut parts = vec![format!("### vedette {name}"), purpose(command)];
    if !command.is_subcommand_required_set() && visible_arguments(command).any(Arg::is_positional) {
        parts.push(format!("Usage: {}", usage(name, command)));
    }
    if family.len() > 1 {
        let subcommands = runnable.iter().filter(|(path, _)| path != name);
        parts.push(table(
            ["Subcommand", "Purpose"],
            subcommands.map(|(path, it)| [usage(path, it), purpose(it)]),
        ));
    }

    let mut rows: Vec<([String; 2], Vec<&str>)> = Vec::new();
    for (path, member) in &family {
        let is_shared = |arg: &Arg| shared.iter().any(|it| it.is_taken_by(member) && it.contains(arg));
        // The conventions of the page cover `--json`.
        for arg in visible_arguments(member).filter(|arg| !is_shared(arg) && arg.get_long() != Some("json")) {
            let cells = [code(&spelling(arg)), meaning(arg)];
            let is_for_all = path == name && (arg.is_global_set() || member.is_subcommand_required_set());
            let user = if is_for_all { "" } else { path.strip_prefix(&format!("{name} ")).unwrap_or(name) };
            match rows.iter_mut().find(|(known, _)| *known == cells) {
                Some((_, users)) => users.push(user),
                None if cells[1].is_empty() && arg.is_positional() => {}
                None => rows.push((cells, vec![user])),
            }
        }
    }
    if family.len() > 1 && !rows.is_empty() {
        let rows = rows.into_iter().map(|([spelling, meaning], users)| {
            let is_for_all = users == [""] || users.len() == runnable.len();
            [spelling, if is_for_all { "all".to_owned() } else { code_list(users) }, meaning]
        });
        parts.push(table(["Argument", "For", "Meaning"], rows));
    } else if !rows.is_empty() {
        parts.push(table(["Argument", "Meaning"], rows.into_iter().map(|(cells, _)| cells)));
    }

    let taken = shared.iter().filter(|it| family.iter().any(|(_, member)| it.is_taken_by(member)));
    let links = Vec::from_iter(taken.map(|it| it.link));
    if !links.is_empty() {
        parts.push(format!("See also the {}.", links.join(" and the ")));
    }
    Vec::from_iter(parts.iter().map(|part| part.trim_end())).join("\n\n")
}

#[test]
fn commands_page_is_current() {
    let cli = Cli::command();
    let shared = [
        SharedOptions::of::<SentinelOptions>("[connection options](#connection-options)"),
        SharedOptions::of::<ServerAccessOptions>("[data server options](#data-server-options)"),
    ];
    Page::read("docs/reference/commands.md").check(|block| match block {
        "connection options" => option_table(&shared[0].definition),
        "data server options" => option_table(&shared[1].definition),
        "logging" => option_table(&cli),
        "index" => table(
            ["Task", "Commands"],
            GROUPS.map(|(title, names)| {
                let links = names.iter().map(|name| format!("[`{name}`](#vedette-{name})"));
                [title.to_owned(), Vec::from_iter(links).join(", ")]
            }),
        ),
        "commands" => {
            let mut parts = Vec::new();
            for (title, names) in GROUPS {
                parts.push(format!("## {title}"));
                parts.extend(names.iter().map(|name| section(cli.find_subcommand(name).unwrap(), &shared)));
            }
            parts.join("\n\n")
        }
        other => panic!("unknown block '{other}'"),
    });
}
