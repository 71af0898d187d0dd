//! Commands renamed on a data server (`rename-command` in its redis.conf): a map from the standard name to
//! the name to send.

use super::ConfigError;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Well above the number of distinct commands that are sent to a server.
pub(crate) const RENAMES_MAX: usize = 64;
const NAME_BYTES_MAX: usize = 128;

/// Keyed by the upper-case standard name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Renames(BTreeMap<String, String>);

impl Renames {
    /// Adds a rename, as `rename-command OLD NEW` does. Renaming a command to itself removes the entry.
    /// Returns `None` if a name is invalid or the map is full.
    pub(crate) fn take(&mut self, old: &str, new: &str) -> Option<()> {
        if !is_command_name(old) || !is_command_name(new) {
            return None;
        }
        self.0.remove(&old.to_ascii_uppercase());
        if !old.eq_ignore_ascii_case(new) {
            if self.0.len() >= RENAMES_MAX {
                return None;
            }
            self.0.insert(old.to_ascii_uppercase(), new.to_owned());
        }
        Some(())
    }

    /// Adds renames from space-separated `OLD NEW` pairs.
    pub(crate) fn take_text(&mut self, text: &str) -> Option<()> {
        let args: Vec<&str> = text.split_ascii_whitespace().collect();
        if !args.len().is_multiple_of(2) {
            return None;
        }
        args.chunks(2).try_for_each(|pair| self.take(pair[0], pair[1]))
    }

    /// Formats the map so that [`Renames::take_text`] can parse it.
    pub(crate) fn text(&self) -> String {
        let pairs: Vec<String> = self.0.iter().map(|(old, new)| format!("{old} {new}")).collect();
        pairs.join(" ")
    }

    /// The name to send for `command`.
    pub(crate) fn of<'a>(&'a self, command: &'a str) -> &'a str {
        self.get(command).unwrap_or(command)
    }

    /// SLAVEOF and REPLICAOF are one command: the new name of either serves for both.
    fn get(&self, command: &str) -> Option<&str> {
        let other = match command {
            "SLAVEOF" => "REPLICAOF",
            "REPLICAOF" => "SLAVEOF",
            command => command,
        };
        self.0.get(command).or_else(|| self.0.get(other)).map(String::as_str)
    }

    /// Replaces the command name in `argv` if it is renamed.
    pub(crate) fn apply(&self, argv: &mut [Vec<u8>]) {
        if self.0.is_empty() {
            return;
        }
        if let Some(first) = argv.first_mut()
            && let Some(new) =
                std::str::from_utf8(first).ok().and_then(|command| self.get(command)).map(str::to_owned)
        {
            *first = new.into_bytes();
        }
    }

    /// Builds the map from a configuration file. The original names are case-insensitive.
    pub(crate) fn from_file(map: &BTreeMap<String, String>) -> Self {
        let mut renames = Renames::default();
        for (old, new) in map {
            // Checked by `validate`.
            let _ = renames.take(old, new);
        }
        renames
    }
}

fn is_command_name(text: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&text.len()) && text.bytes().all(|b| b.is_ascii_graphic())
}

pub(crate) fn validate(key: String, map: &BTreeMap<String, String>, errors: &mut Vec<ConfigError>) {
    let mut renames = Renames::default();
    if map.iter().any(|(old, new)| renames.take(old, new).is_none()) {
        errors.push(ConfigError::key(
            key,
            format!(
                "map each command to its new name, both without spaces, such as {{ CONFIG: \"b840fc02\" }} \
                 (at most {RENAMES_MAX} entries)"
            ),
        ));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_uses_the_renamed_command() {
        let mut renames = Renames::default();
        renames.take_text("config GUESSME slaveof x").unwrap();
        let argv = |text: &str| text.split(' ').map(|word| word.as_bytes().to_vec()).collect::<Vec<_>>();
        let mut args = argv("CONFIG GET min-replicas-*");
        renames.apply(&mut args);
        assert_eq!(args, argv("GUESSME GET min-replicas-*"));
        let mut args = argv("INFO");
        renames.apply(&mut args);
        assert_eq!(args, argv("INFO"));
        assert_eq!((renames.of("CONFIG"), renames.of("AUTH")), ("GUESSME", "AUTH"));
        assert_eq!((renames.of("REPLICAOF"), renames.of("SLAVEOF")), ("x", "x"));
        let mut by_the_new_name = Renames::default();
        by_the_new_name.take("replicaof", "moved").unwrap();
        assert_eq!(by_the_new_name.of("SLAVEOF"), "moved");
        assert_eq!(renames.text(), "CONFIG GUESSME SLAVEOF x");
        renames.take("CONFIG", "config").unwrap();
        assert_eq!(renames.text(), "SLAVEOF x", "renaming a command to itself removes the entry");
        for bad in ["config", "a b c", "a \u{1}b"] {
            assert_eq!(renames.clone().take_text(bad), None, "{bad}");
        }
        assert_eq!(renames.take("", "x").or(renames.take("a b", "x")), None);
    }
}
