//! The flags of `vedette migrate`.

use crate::base::model::Address;
use crate::client::data::access::ServerAccessOptions;
use crate::client::flags::GivenFlags;
use crate::client::{Failure, SentinelOptions, duration};

const USAGE: &str = "vedette migrate [OPTIONS] [NAME] [--servers <HOST:PORT,...>]
       vedette migrate <confirm|rollback|cancel> [OPTIONS] [NAME]";
const ENDINGS: [(&str, Action); 3] =
    [("confirm", Action::Confirm), ("rollback", Action::Rollback), ("cancel", Action::Cancel)];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Show,
    Migrate,
    Confirm,
    Rollback,
    Cancel,
}

#[derive(clap::Args, Clone, Debug)]
#[command(override_usage = USAGE)]
#[command(group = clap::ArgGroup::new("action").args(["servers", "confirm", "rollback", "cancel", "name_after_action"]))]
pub(crate) struct MigrateOptions {
    #[command(flatten)]
    given: GivenFlags,
    /// Name of the group; optional if the fleet has only one. Without an action, shows how far its migration is
    // Also holds the action word. Actions are not subcommands, because a group may be named like one.
    name: Option<String>,
    #[arg(value_name = "NAME", hide = true)]
    name_after_action: Option<String>,
    /// Empty Vedette servers; the first one becomes the master
    #[arg(long, value_delimiter = ',', value_name = "HOST:PORT,...")]
    pub(super) servers: Vec<Address>,
    /// Run the compatibility checks, but change nothing
    #[arg(long, requires = "servers")]
    pub(super) dry_run: bool,
    /// Stop after the comparison, with the new servers as replicas
    #[arg(long, requires = "servers")]
    pub(super) no_switch: bool,
    /// Do not read and compare the data before the switchover
    #[arg(long, requires = "servers")]
    pub(super) skip_comparison: bool,
    /// Only warn if a new server, or in a rollback an old one, accepts a login that the master refuses
    #[arg(long)]
    pub(super) allow_different_logins: bool,
    /// Switch over without asking on a terminal
    #[arg(long, short)]
    pub(super) yes: bool,
    /// Fail if a new server makes no progress for this long
    #[arg(long, default_value_t = 60, value_name = "DURATION", value_parser = duration::seconds(1..=86_400))]
    pub(super) link_timeout: u64,
    /// The action `confirm`. Finish: shut the old servers down and remove them from the group
    #[arg(long)]
    confirm: bool,
    /// The action `rollback`. Switch back to an old server without losing writes; the new servers stay as replicas
    #[arg(long)]
    rollback: bool,
    /// The action `cancel`. Give up while an old server is the master: shut the new servers down and remove them from the group
    #[arg(long)]
    cancel: bool,
    /// Print the result as JSON; progress goes to stderr
    #[arg(long)]
    pub(super) json: bool,
    #[command(flatten, next_help_heading = "Access to the sentinels")]
    pub(super) sentinel: SentinelOptions,
    #[command(flatten)]
    pub(super) access: ServerAccessOptions,
}

impl MigrateOptions {
    /// The action, and the group's name if one was given. A single word is the name if a group has it.
    pub(super) fn action(&self, has_group: impl Fn(&str) -> bool) -> Result<(Action, Option<&str>), Failure> {
        let first = self.name.as_deref();
        let word = ENDINGS.into_iter().find(|(word, _)| Some(*word) == first).map(|(_, action)| action);
        let flags = [
            (!self.servers.is_empty(), Action::Migrate),
            (self.confirm, Action::Confirm),
            (self.rollback, Action::Rollback),
            (self.cancel, Action::Cancel),
        ];
        let flag = flags.into_iter().find(|(is_given, _)| *is_given).map(|(_, action)| action);
        let is_group = first.is_some_and(has_group);
        let (action, name) = match (flag, word, self.name_after_action.as_deref()) {
            (Some(action), ..) => (action, first),
            (None, Some(action), Some(name)) => (action, Some(name)),
            (None, None, Some(_)) => {
                return Err(Failure::usage(
                    "the action comes before the name, and is confirm, rollback or cancel",
                ));
            }
            (None, Some(action), None) if !is_group => (action, None),
            (None, _, None) => (Action::Show, first),
        };
        // clap waives `requires` when another action excludes --servers.
        if self.dry_run && action != Action::Migrate {
            return Err(Failure::usage("--dry-run works only with --servers; nothing was changed"));
        }
        Ok((action, name))
    }

    /// `vedette migrate WORDS...` with the flags that reach the same sentinels and servers.
    pub(super) fn command(&self, words: &[&str]) -> String {
        self.given.command::<ServerAccessOptions>(&self.sentinel, &[&["migrate"][..], words].concat())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::flags::parse;

    /// `None` if the line is refused.
    fn action(line: &str, group: &str) -> Option<(Action, Option<String>)> {
        let options: MigrateOptions = parse(line).ok()?;
        let (action, name) = options.action(|name| name == group).ok()?;
        Some((action, name.map(str::to_owned)))
    }

    #[test]
    fn an_action_is_a_word_or_a_flag_and_a_group_may_be_named_like_one() {
        for (line, group, expected, name) in [
            ("", "m", Action::Show, None),
            ("m --confirm", "m", Action::Confirm, Some("m")),
            ("confirm m", "m", Action::Confirm, Some("m")),
            ("rollback", "m", Action::Rollback, None),
            ("cancel --json m", "m", Action::Cancel, Some("m")),
            ("confirm", "confirm", Action::Show, Some("confirm")),
            ("confirm --servers 127.0.0.1:1", "confirm", Action::Migrate, Some("confirm")),
            ("confirm --rollback", "confirm", Action::Rollback, Some("confirm")),
            ("confirm confirm", "confirm", Action::Confirm, Some("confirm")),
        ] {
            assert_eq!(action(line, group), Some((expected, name.map(str::to_owned))), "{line}");
        }
    }

    #[test]
    fn contradictory_lines_are_refused() {
        for line in ["m confirm", "confirm m --rollback", "confirm m --dry-run", "m --confirm --dry-run"] {
            assert_eq!(action(line, "m"), None, "{line}");
        }
    }

    #[test]
    fn the_next_command_repeats_the_access_flags() {
        let line =
            "m --link-timeout 2m -y --server-password-file p$ --server-tls --server-cacert ca -s 127.0.0.1:1";
        let options: MigrateOptions = parse(line).unwrap();
        assert_eq!(options.link_timeout, 120);
        assert_eq!(
            options.command(&["confirm", "m"]),
            "vedette migrate confirm m --server-password-file 'p$' --server-tls --server-cacert ca --sentinel 127.0.0.1:1"
        );
    }
}
