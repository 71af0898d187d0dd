//! Groups the commands in `vedette --help` by task. clap offers only one heading for all subcommands.

use clap::Command;

pub(super) const WIDTH_MAX: usize = 100;

pub(super) const GROUPS: [(&str, &[&str]); 8] = [
    ("Set up", &["up", "init", "host", "check", "completions", "man"]),
    ("Run a daemon", &["sentinel", "server", "agent", "proxy"]),
    ("Inspect", &["status", "watch", "explain", "incidents", "incident", "health", "verify"]),
    ("Control failovers", &["failover", "pause", "resume", "acknowledge", "drill"]),
    (
        "Administer",
        &["config", "group", "replica", "peer", "cluster", "webhooks", "rotate", "certs", "upgrade"],
    ),
    ("Back up and recover", &["backup", "archive", "restore", "check-aof", "recover", "takeover"]),
    ("Migrate from Redis or Valkey", &["import", "migrate"]),
    ("Use in scripts", &["lock"]),
];

pub(super) fn group_commands(cli: Command) -> Command {
    let header = *cli.get_styles().get_header();
    let groups: String = GROUPS
        .iter()
        .map(|(title, names)| format!("{header}{title}:{header:#}\n{}\n", render_commands(&cli, names)))
        .collect();
    cli.help_template(format!(
        "{{about}}\n\n{{usage-heading}} {{usage}}\n\n{groups}{header}Options:{header:#}\n{{options}}{{after-help}}"
    ))
}

/// Has clap render the list, so that it is wrapped and styled like the rest of the help.
fn render_commands(cli: &Command, names: &[&'static str]) -> String {
    let commands = names.iter().map(|&name| {
        let about = cli.find_subcommand(name).and_then(Command::get_about);
        Command::new(name).about(about.cloned().unwrap_or_default())
    });
    Command::new("vedette")
        .subcommands(commands)
        .disable_help_subcommand(true)
        .max_term_width(WIDTH_MAX)
        .help_template("{subcommands}")
        .render_help()
        .ansi()
        .to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::Cli;
    use clap::CommandFactory;

    #[test]
    fn every_visible_command_is_in_exactly_one_group() {
        let cli = Cli::command();
        let mut visible: Vec<&str> =
            cli.get_subcommands().filter(|command| !command.is_hide_set()).map(Command::get_name).collect();
        let mut grouped = GROUPS.map(|(_, names)| names).concat();
        visible.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, visible);
    }
}
