//! Checks that every command follows the conventions at the top of `docs/reference/commands.md`.

use super::{Cli, Command, check_command_line};
use clap::{Arg, CommandFactory, Parser};

/// Long-running processes, and commands that print a file in a fixed format.
const WITHOUT_JSON: &[&str] = &["server", "sentinel", "agent", "proxy", "archive run", "completions", "man"];

/// The commands that require NAME, by reason.
const REQUIRED_NAMES: &[(&str, &[&str])] = &[
    ("it is not a group or cluster", &["lock", "webhooks test", "webhooks replay", "webhooks enable"]),
    ("the command creates it", &["group add", "cluster create"]),
    ("the command discards something", &["group remove", "cluster abandon-shard"]),
    ("settings without a name are those of the fleet", &["cluster set"]),
    ("a daemon must not change its subject when groups are added", &["proxy", "archive run"]),
    ("an archive can outlast its group", &["archive forget"]),
];

/// Every visible command with its path, such as `cluster move`.
fn commands() -> Vec<(String, clap::Command)> {
    fn collect(parent: &clap::Command, path: &str, found: &mut Vec<(String, clap::Command)>) {
        for command in parent.get_subcommands().filter(|it| !it.is_hide_set() && it.get_name() != "help") {
            let path = format!("{path} {}", command.get_name()).trim_start().to_owned();
            collect(command, &path, found);
            found.push((path, command.clone()));
        }
    }
    let mut cli = Cli::command();
    // Propagates global flags to the subcommands.
    cli.build();
    let mut found = Vec::new();
    collect(&cli, "", &mut found);
    found
}

/// Fails with all arguments that break a rule. `is_wrong` gets the command's path and the argument.
#[track_caller]
fn assert_no_argument(rule: &str, is_wrong: impl Fn(&str, &Arg) -> bool) {
    let mut wrong = Vec::new();
    for (path, command) in commands() {
        let arguments = command.get_arguments().filter(|arg| is_wrong(&path, arg));
        wrong.extend(arguments.map(|arg| format!("vedette {path}: {}", arg.get_id())));
    }
    assert!(wrong.is_empty(), "{rule}:\n{}", wrong.join("\n"));
}

fn value_name(arg: &Arg) -> &str {
    arg.get_value_names().and_then(<[_]>::first).map_or("", |name| name.as_str())
}

fn has_long(arg: &Arg, name: &str) -> bool {
    arg.get_long_and_visible_aliases().is_some_and(|names| names.contains(&name))
}

fn accepts(arg: &Arg, value: &str) -> bool {
    let alone = Arg::new("value").value_parser(arg.get_value_parser().clone());
    clap::Command::new("test").arg(alone).try_get_matches_from(["test", value]).is_ok()
}

#[test]
fn the_command_line_is_well_formed() {
    Cli::command().debug_assert();
}

#[test]
fn every_duration_takes_units() {
    assert_no_argument("the value name of a duration is DURATION", |_, arg| {
        let is_unit = ["MILLISECONDS", "MILLIS", "MS", "SECONDS", "SECS", "S", "MINUTES", "HOURS", "DAYS"]
            .contains(&value_name(arg));
        is_unit || (has_long(arg, "timeout") && value_name(arg) != "DURATION")
    });
    // The ranges of the flags differ, so one of the values is enough.
    assert_no_argument("a duration takes units", |_, arg| {
        value_name(arg) == "DURATION"
            && ![["10s", "90s"], ["10000ms", "90000ms"]]
                .iter()
                .all(|values| values.iter().any(|value| accepts(arg, value)))
    });
}

#[test]
fn every_question_takes_y() {
    assert_no_argument("--yes has -y", |_, arg| has_long(arg, "yes") && arg.get_short() != Some('y'));
}

#[test]
fn every_report_takes_json() {
    let lacks_json = |(path, command): &(String, clap::Command)| {
        !command.has_subcommands()
            && !WITHOUT_JSON.contains(&path.as_str())
            && !command.get_arguments().any(|arg| has_long(arg, "json"))
    };
    let missing = Vec::from_iter(commands().into_iter().filter(lacks_json).map(|(path, _)| path));
    assert!(missing.is_empty(), "no --json: {missing:?}");
}

#[test]
fn a_group_or_cluster_is_an_optional_name() {
    assert_no_argument("a group or cluster is called NAME", |_, arg| {
        arg.is_positional() && matches!(value_name(arg), "GROUP" | "CLUSTER" | "MASTER")
    });
    assert_no_argument("NAME is optional, unless REQUIRED_NAMES gives a reason", |path, arg| {
        let is_exempt = REQUIRED_NAMES.iter().any(|(_, paths)| paths.contains(&path));
        arg.is_positional() && value_name(arg) == "NAME" && arg.is_required_set() && !is_exempt
    });
}

#[test]
fn flags_with_the_same_meaning_share_a_name() {
    assert_no_argument("a flag that names one server is also --server", |_, arg| {
        let names_server = ["instance", "replica", "to"].iter().any(|name| has_long(arg, name));
        names_server && value_name(arg) == "HOST:PORT" && !has_long(arg, "server")
    });
    assert_no_argument("--archive-name is also --name", |_, arg| {
        has_long(arg, "archive-name") && !has_long(arg, "name")
    });
}

#[test]
fn a_flag_may_stand_between_an_optional_name_and_the_next_word() {
    for line in ["replica forget m --json 10.0.0.1:1", "cluster drain-shard c --dry-run shard-1"] {
        assert_eq!(check_command_line(&format!("vedette {line}")), Ok(()));
    }
}

#[test]
fn a_checked_line_is_split_as_by_a_shell() {
    assert_eq!(check_command_line("vedette pause m --reason 'new kernel'"), Ok(()));
    assert!(check_command_line("vedette pause m --reason new kernel").is_err());
    assert!(check_command_line("vedette pause m --reason 'new").is_err());
}

#[test]
fn sentinel_flag_works_before_and_after_subcommand() {
    for args in ["webhooks list -s 10.0.0.1:1 --tls", "webhooks -s 10.0.0.1:1 --tls list"] {
        let cli = Cli::try_parse_from(["vedette"].into_iter().chain(args.split(' '))).unwrap();
        let Command::Webhooks { to, .. } = cli.command else { panic!("{args}") };
        assert_eq!(to.resolve().unwrap().current().to_string(), "10.0.0.1:1", "{args}");
    }
}

/// An argument with the id of a global flag replaces that flag, and clap then panics when it reads the value.
#[test]
fn no_argument_hides_a_global_flag() {
    let all = commands();
    let is_global_above = |path: &str, arg: &Arg| {
        let parent = all.iter().find(|(other, _)| path.rsplit_once(' ').is_some_and(|(of, _)| of == other));
        parent.is_some_and(|(_, parent)| {
            parent.get_arguments().any(|other| other.is_global_set() && other.get_id() == arg.get_id())
        })
    };
    assert_no_argument("a positional needs an id of its own", |path, arg| {
        arg.is_positional() && is_global_above(path, arg)
    });
}
