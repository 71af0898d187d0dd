//! `rename-command`: what clients and scripts say in the place of a command's own name. At the door a
//! request gets that name back, so nothing behind it knows of another: no rule, no replica and no log.

use super::Server;
use super::table::Table;
use std::collections::BTreeMap;

/// By what is said, in lower case: the command's own name, or none for a name that was taken away.
#[derive(Debug, Default)]
pub struct Renames(BTreeMap<Vec<u8>, Option<&'static str>>);

impl Renames {
    fn meant(&self, table: &Table, said: &[u8]) -> Option<&'static str> {
        match self.0.get(&said.to_ascii_lowercase()) {
            Some(known) => *known,
            None => table.spec_of(said).map(|spec| spec.name),
        }
    }

    /// An empty new name takes the command away.
    fn add(&mut self, table: &Table, old: &str, new: &str) -> Result<(), String> {
        let own = self.meant(table, old.as_bytes()).ok_or_else(|| format!("there is no command '{old}'"))?;
        if !new.is_empty() {
            if self.meant(table, new.as_bytes()).is_some() {
                return Err(format!("'{new}' is the name of another command"));
            }
            self.0.insert(new.to_ascii_lowercase().into_bytes(), Some(own));
        }
        self.0.insert(old.to_ascii_lowercase().into_bytes(), None);
        Ok(())
    }

    /// Gives a request its command's own name; `false`: what was said is the name of none any more.
    #[inline]
    pub fn translate(&self, argv: &mut [&[u8]]) -> bool {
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
}

impl Server {
    /// The own name of a command, or of one of its forms (`config|get`), by what clients say.
    pub(in crate::server) fn name_meant(&self, said: &str) -> Option<String> {
        let (container, form) = said.split_once('|').map_or((said, None), |(name, form)| (name, Some(form)));
        let own = self.renames.meant(&self.table, container.as_bytes())?;
        Some(form.map_or_else(|| own.to_owned(), |form| format!("{own}|{form}")))
    }

    /// The lines of the configuration, in their order; to be called once, before anybody is served.
    pub fn rename_commands(&mut self) -> Result<(), String> {
        for (old, new) in &self.config.stock.renames {
            self.renames.add(&self.table, old, new).map_err(|why| format!("rename-command: {why}"))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_given_taken_away_and_exchanged() {
        let (table, mut renames) = (Table::new(), Renames::default());
        let meant = |renames: &Renames, said: &'static str| {
            let mut argv = [said.as_bytes()];
            renames.translate(&mut argv).then(|| String::from_utf8_lossy(argv[0]).into_owned())
        };
        for (old, new) in
            [("CONFIG", "b840fc02"), ("flushall", ""), ("get", "x"), ("SET", "get"), ("x", "set")]
        {
            renames.add(&table, old, new).unwrap();
        }
        assert_eq!(meant(&renames, "B840FC02").as_deref(), Some("config"));
        assert_eq!([meant(&renames, "config"), meant(&renames, "FLUSHALL")], [None, None]);
        assert_eq!(meant(&renames, "GET").as_deref(), Some("set"));
        assert_eq!(meant(&renames, "set").as_deref(), Some("get"));
        assert_eq!(meant(&renames, "PING").as_deref(), Some("PING"));
        assert!(renames.add(&table, "flushall", "y").is_err(), "it is gone");
        assert!(renames.add(&table, "ping", "del").is_err(), "there is one");
    }
}
