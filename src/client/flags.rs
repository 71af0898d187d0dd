//! The flags that were typed on the command line, without defaults and environment variables.

use crate::client::SentinelOptions;
use clap::parser::ValueSource;
use clap::{ArgMatches, Args, Command, FromArgMatches};

/// Adds no flag of its own. It must be the first field of a command's options, because clap removes each later
/// field from the matches.
#[derive(Clone, Debug)]
pub(crate) struct GivenFlags(Box<ArgMatches>);

pub(crate) struct Flag {
    /// With its two dashes.
    pub(crate) name: String,
    value: Option<String>,
}

impl GivenFlags {
    /// The given flags of `Group`, which must be among the command's options.
    pub(crate) fn of<Group: Args>(&self) -> Vec<Flag> {
        let group = Group::augment_args(Command::new("group"));
        let mut flags = Vec::new();
        for arg in group.get_arguments() {
            let id = arg.get_id().as_str();
            let Some(long) = arg.get_long() else { continue };
            if self.0.value_source(id) != Some(ValueSource::CommandLine) {
                continue;
            }
            flags.extend(self.0.get_raw(id).into_iter().flatten().map(|value| Flag {
                name: format!("--{long}"),
                value: arg.get_action().takes_values().then(|| value.to_string_lossy().into_owned()),
            }));
        }
        flags
    }

    /// Like `SentinelOptions::command`, and also repeats the given flags of `Group`.
    pub(crate) fn command<Group: Args>(&self, sentinel: &SentinelOptions, words: &[&str]) -> String {
        let flags = Vec::from_iter(self.of::<Group>().into_iter().flat_map(Flag::into_words));
        sentinel.command(&Vec::from_iter(words.iter().copied().chain(flags.iter().map(String::as_str))))
    }
}

impl Flag {
    pub(crate) fn into_words(self) -> Vec<String> {
        match self.value {
            // As a separate word, it would be read as a flag.
            Some(value) if value.starts_with('-') => vec![format!("{}={value}", self.name)],
            Some(value) => vec![self.name, value],
            None => vec![self.name],
        }
    }
}

impl FromArgMatches for GivenFlags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        Ok(GivenFlags(Box::new(matches.clone())))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

impl Args for GivenFlags {
    fn augment_args(command: Command) -> Command {
        command
    }

    fn augment_args_for_update(command: Command) -> Command {
        command
    }
}

/// Parses the words of `line` as the options of one command.
#[cfg(test)]
pub(crate) fn parse<Options: Args>(line: &str) -> Result<Options, clap::Error> {
    let command = Options::augment_args(Command::new("test").no_binary_name(true));
    Options::from_arg_matches(&command.try_get_matches_from(line.split_whitespace())?)
}
