//! `rename-command`: aliases that clients and scripts use instead of a command's original name. The original
//! name is restored before admission, so ACL rules, replicas and the AOF never see an alias.

use crate::server::common::table::Table;
use std::collections::BTreeMap;

/// Maps a lowercase name to the original command name, or to `None` if the name is disabled.
#[derive(Debug, Default)]
pub(crate) struct Renames(BTreeMap<Vec<u8>, Option<&'static str>>);

impl Renames {
    fn resolve(&self, table: &Table, given: &[u8]) -> Option<&'static str> {
        match self.0.get(&given.to_ascii_lowercase()) {
            Some(known) => *known,
            None => table.spec_of(given).map(|spec| spec.name),
        }
    }

    /// An empty new name disables the command.
    pub(crate) fn add(&mut self, table: &Table, old: &str, new: &str) -> Result<(), String> {
        let own = self.resolve(table, old.as_bytes()).ok_or_else(|| format!("unknown command '{old}'"))?;
        if !new.is_empty() {
            if self.resolve(table, new.as_bytes()).is_some() {
                return Err(format!("'{new}' is the name of another command"));
            }
            self.0.insert(new.to_ascii_lowercase().into_bytes(), Some(own));
        }
        self.0.insert(old.to_ascii_lowercase().into_bytes(), None);
        Ok(())
    }

    /// Restores the original command name in `argv`. Returns false if the given name is disabled.
    #[inline]
    pub(crate) fn translate(&self, argv: &mut [&[u8]]) -> bool {
        if self.0.is_empty() {
            return true;
        }
        match self.0.get(&argv[0].to_ascii_lowercase()) {
            Some(Some(own)) => argv[0] = own.as_bytes(),
            Some(None) => return false,
            None => {}
        }
        true
    }

    /// Resolves a client-facing name to the original name of a command or subcommand (`config|get`).
    pub(crate) fn original_name(&self, table: &Table, given: &str) -> Option<String> {
        let (container, form) =
            given.split_once('|').map_or((given, None), |(name, form)| (name, Some(form)));
        let own = self.resolve(table, container.as_bytes())?;
        Some(form.map_or_else(|| own.to_owned(), |form| format!("{own}|{form}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_can_be_renamed_disabled_and_swapped() {
        let (table, mut renames) = (Table::new(), Renames::default());
        let translated = |renames: &Renames, given: &'static str| {
            let mut argv = [given.as_bytes()];
            renames.translate(&mut argv).then(|| String::from_utf8_lossy(argv[0]).into_owned())
        };
        for (old, new) in
            [("CONFIG", "b840fc02"), ("flushall", ""), ("get", "x"), ("SET", "get"), ("x", "set")]
        {
            renames.add(&table, old, new).unwrap();
        }
        assert_eq!(translated(&renames, "B840FC02").as_deref(), Some("config"));
        assert_eq!([translated(&renames, "config"), translated(&renames, "FLUSHALL")], [None, None]);
        assert_eq!(translated(&renames, "GET").as_deref(), Some("set"));
        assert_eq!(translated(&renames, "set").as_deref(), Some("get"));
        assert_eq!(translated(&renames, "PING").as_deref(), Some("PING"));
        assert!(renames.add(&table, "flushall", "y").is_err(), "the command is disabled");
        assert!(renames.add(&table, "ping", "del").is_err(), "the name is taken");
    }
}
