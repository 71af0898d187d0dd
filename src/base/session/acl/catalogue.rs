//! The index of every name that an ACL rule may use, sorted, with its categories and key access. It is built
//! from the command rows. A data server lists the SENTINEL subcommands too, because one ACL file may serve both.

pub(crate) use crate::base::resp::command::acl::{Access, CATEGORIES, R, RW, W};
use crate::base::resp::command::{Command, acl};
use smallvec::SmallVec;
use std::sync::OnceLock;

/// No command, subcommand or verb has a longer name.
const NAME_BYTES_MAX: usize = 32;

pub struct Entry {
    pub name: &'static str,
    /// Bit set, in the order of [`CATEGORIES`].
    pub categories: u32,
    /// Access to the first key, and to the remaining keys.
    pub access: [Access; 2],
}

struct Catalogue {
    entries: Vec<Entry>,
    /// The row of each entry. SENTINEL has none.
    commands: Vec<Option<&'static Command>>,
}

fn catalogue() -> &'static Catalogue {
    static CATALOGUE: OnceLock<Catalogue> = OnceLock::new();
    CATALOGUE.get_or_init(|| {
        let commands =
            crate::all_commands().flat_map(|command| [command].into_iter().chain(command.subcommands));
        let from_row = |command: &'static Command| {
            let (categories, access) = (command.categories(), command.declared_access());
            (Entry { name: command.spec.name, categories, access }, Some(command))
        };
        let mut all: Vec<_> = commands.map(from_row).collect();
        for (name, categories) in crate::sentinel_acl_entries() {
            // The catalogue is built once and lives as long as the process.
            all.push((Entry { name: name.leak(), categories, access: [0; 2] }, None));
        }
        all.sort_unstable_by_key(|(entry, _)| entry.name);
        let (entries, commands) = all.into_iter().unzip();
        Catalogue { entries, commands }
    })
}

/// All entries, sorted by name.
pub fn entries() -> &'static [Entry] {
    &catalogue().entries
}

/// The row of an entry.
pub(crate) fn command(index: usize) -> Option<&'static Command> {
    catalogue().commands[index]
}

/// The bit of a category by its name without `@`.
pub(crate) fn category(name: &str) -> Option<u32> {
    CATEGORIES.iter().position(|known| known.eq_ignore_ascii_case(name)).map(|at| 1 << at)
}

/// The index of a command, or of a subcommand such as `config|get`. `name` must be in lower case.
pub fn find(name: &str) -> Option<usize> {
    entries().binary_search_by(|entry| entry.name.cmp(name)).ok()
}

/// The indexes of a container command's subcommands.
pub fn subcommands(index: usize) -> impl Iterator<Item = usize> {
    let name = entries()[index].name;
    let of = move |entry: &Entry| entry.name.strip_prefix(name).is_some_and(|rest| rest.starts_with('|'));
    entries().iter().enumerate().filter(move |(_, entry)| of(entry)).map(|(at, _)| at)
}

/// The access that a request needs to its first key, and to the remaining keys.
pub(crate) fn access(index: Option<usize>, argv: &[&[u8]]) -> [Access; 2] {
    let Some(index) = index else { return [RW; 2] };
    let variable = command(index).and_then(|command| command.variable_access(argv));
    variable.map_or(entries()[index].access, |access| [access; 2])
}

/// The most specific entry for a request: its verb, else its subcommand, else its command.
pub(crate) fn of_request(argv: &[&[u8]]) -> Option<usize> {
    let mut name = SmallVec::<u8, { 4 * NAME_BYTES_MAX }>::new();
    let mut index = None;
    for arg in argv.iter().take(3).take_while(|arg| arg.len() <= NAME_BYTES_MAX) {
        name.extend(arg.iter().map(u8::to_ascii_lowercase));
        let Ok(found) = entries().binary_search_by(|entry| entry.name.as_bytes().cmp(&name)) else { break };
        index = Some(found);
        name.push(b'|');
    }
    index
}

/// Whether the entry with this name is in `@admin`. Unknown names count as `@admin`.
pub(crate) fn is_admin(name: &str) -> bool {
    find(name).is_none_or(|index| entries()[index].categories & acl::ADMIN != 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_unique_and_requests_find_their_entry() {
        assert!(entries().windows(2).all(|pair| pair[0].name < pair[1].name));
        assert!(entries().len() <= super::super::selector::COMMANDS_MAX);
        assert!(
            entries().iter().flat_map(|entry| entry.name.split('|')).all(|name| name.len() <= NAME_BYTES_MAX)
        );
        assert_eq!(of_request(&[b"CONFIG", b"Get", b"x"]).map(|at| entries()[at].name), Some("config|get"));
        assert_eq!(of_request(&[b"get", b"x"]).map(|at| entries()[at].name), Some("get"));
    }
}
