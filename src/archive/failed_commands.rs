//! Describes the commands that failed in a replay. A description names keys, but no values.

use crate::base::stdx::calendar::rfc3339;
use crate::base::stdx::time::Wall;
use crate::data::rdb::display_key;
use crate::server::common::table::Table;
use crate::server::function::metadata;
use crate::server::replication::apply::FailedCommand;
use crate::server::replication::upstream::LinkFault;
use std::collections::BTreeMap;
use std::sync::LazyLock;

/// Bounds the memory of the report if a frequent command fails on ever new keys.
const LISTED_MAX: usize = 100_000;

/// The commands that a replay knows.
pub(super) static COMMANDS: LazyLock<Table> = LazyLock::new(Table::new);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum OnFailure {
    Stop,
    Skip,
}

#[derive(Default)]
pub(crate) struct SkippedCommands {
    /// The first time and the count of each description.
    listed: BTreeMap<String, (u64, u64)>,
    unlisted: u64,
}

impl SkippedCommands {
    pub(super) fn add(&mut self, description: String, unix_ms: u64) {
        if self.listed.len() < LISTED_MAX || self.listed.contains_key(&description) {
            self.listed.entry(description).or_insert((unix_ms, 0)).1 += 1;
        } else {
            self.unlisted += 1;
        }
    }

    pub(crate) fn warnings(&self, shard: &str) -> Vec<String> {
        let mut warnings = Vec::from_iter(self.listed.iter().map(|(description, &(unix_ms, count))| {
            let times = if count > 1 { format!(" {count} times, first") } else { String::new() };
            format!("skipped {description}{times} after {}", rfc3339(Wall(unix_ms)))
        }));
        if self.unlisted > 0 {
            warnings.push(format!("further skipped commands of {shard} are not listed: {}", self.unlisted));
        }
        if !warnings.is_empty() {
            warnings.push(format!(
                "the data of {shard} lacks the skipped commands; check their keys, and keys that were later renamed, \
                 copied or computed from those"
            ));
        }
        warnings
    }
}

pub(super) fn describe(command: &FailedCommand) -> String {
    let argv = Vec::from_iter(command.argv.iter().map(Vec::as_slice));
    let name = display_key(argv[0]).to_ascii_uppercase();
    let positions = match COMMANDS.command(argv[0]).filter(|known| known.spec.arity.accepts(argv.len())) {
        Some(known) => Vec::from_iter(known.key_positions(&argv)),
        // Most commands have their key first.
        None => vec![1],
    };
    let keys = positions.into_iter().filter_map(|index| argv.get(index));
    let keys = Vec::from_iter(keys.map(|key| format!("'{}'", display_key(key))));
    let subject = match argv[..] {
        [_, subcommand, ref rest @ ..] if name == "FUNCTION" => {
            let library = rest.last().and_then(|code| metadata::parse(code).ok());
            let library =
                library.map(|(name, _)| format!(" of the library '{}'", display_key(name.as_bytes())));
            format!(" {}{}", display_key(subcommand).to_ascii_uppercase(), library.unwrap_or_default())
        }
        _ if keys.is_empty() => String::new(),
        _ => format!(" on {} in database {}", keys.join(", "), command.db),
    };
    let reason = match &command.fault {
        LinkFault::CommandFailed { reason, .. } => *reason,
        LinkFault::NoDatabase(_) => "no such database",
        _ => "not supported",
    };
    format!("{name}{subject} ({reason})")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_beyond_the_limit_are_counted() {
        let mut skipped = SkippedCommands::default();
        assert!(skipped.warnings("g").is_empty());
        (0..LISTED_MAX + 3).chain([0]).for_each(|number| skipped.add(number.to_string(), 0));
        let warnings = skipped.warnings("g");
        assert!(warnings[0].starts_with("skipped 0 2 times"));
        assert!(warnings[LISTED_MAX].ends_with("not listed: 3"));
    }
}
