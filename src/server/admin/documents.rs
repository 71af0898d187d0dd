//! Complexity and version history for COMMAND DOCS. `documents.txt` has one command or subcommand per line:
//! name, complexity, and history entries separated by `;;`. Lines are parsed on demand.

use super::sorted_text;

const TEXT: &str = include_str!("documents.txt");

#[derive(Clone, Copy, Default)]
pub struct Document {
    /// Time complexity; empty if none is documented.
    pub cost: &'static str,
    history: &'static str,
}

impl Document {
    pub fn find(name: &str) -> Document {
        let Some(row) = sorted_text::row(TEXT, name) else { return Document::default() };
        let mut columns = row.split('\t').skip(1);
        let mut next = || columns.next().unwrap_or_default();
        Document { cost: next(), history: next() }
    }

    /// Pairs of version and change, oldest first.
    pub fn history(&self) -> Vec<(&'static str, &'static str)> {
        self.history.split(";;").filter_map(|change| change.split_once('=')).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lookup_matches_full_name() {
        let set = Document::find("set");
        assert_eq!(set.cost, "O(1)");
        assert_eq!(set.history().first(), Some(&("2.6.12", "`EX`, `PX`, `NX`, `XX`.")));
        assert_eq!(set.history().len(), 4);
        assert_eq!(Document::find("config|get").cost, "O(N)");
        assert_eq!(Document::find("nosuch").cost, "");
    }

    #[test]
    fn lines_are_sorted_by_name() {
        assert!(TEXT.lines().is_sorted_by_key(|line| line.split('\t').next()));
    }
}
