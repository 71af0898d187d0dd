//! The command table: data, session and server commands, indexed by name.

use super::transaction;
use crate::commands::{self, DataCommand};
use crate::resp::spec::{Arity, CommandSpec};
use crate::server::admin::interface;
use crate::server::{Handler, ServerCommand, admin, blocking, function, replication, script};
use crate::session;
use crate::session::acl::catalogue;
use foldhash::fast::FixedState;
use hashbrown::HashMap;

/// Size of the lookup buffer. No command name is longer.
const NAME_BYTES_MAX: usize = 32;

#[derive(Clone, Copy)]
pub enum Run {
    Data(commands::Handler),
    Session(session::Handler),
    Server(Handler),
}

pub struct Entry {
    pub spec: CommandSpec,
    pub run: Run,
    /// Each subcommand has its own statistics slot, starting at `first_subcommand`.
    subcommands: Box<[Subcommand]>,
    first_subcommand: CommandId,
}

struct Subcommand {
    /// Full name, such as `config|get`.
    name: &'static str,
    arity: Arity,
}

/// Why a request's arguments do not match its command.
#[derive(Debug, PartialEq, Eq)]
pub enum LookupError {
    /// Wrong number of arguments, with the statistics slot and name of the command or subcommand.
    Arity(CommandId, &'static str),
    UnknownSubcommand,
}

impl Entry {
    fn slot_of(&self, argv: &[&[u8]]) -> Option<CommandId> {
        let arg = argv.get(1)?;
        let is_it = |subcommand: &Subcommand| {
            let name = subcommand.name.split_once('|').map_or("", |(_, name)| name);
            name.as_bytes().eq_ignore_ascii_case(arg)
        };
        self.subcommands.iter().position(is_it).map(|at| self.first_subcommand + at)
    }
}

/// Identifies a command. Stable for the lifetime of the table.
pub type CommandId = usize;

pub struct Table {
    entries: Vec<Entry>,
    by_name: HashMap<&'static [u8], CommandId, FixedState>,
}

impl Table {
    pub fn new() -> Self {
        let mut table = Table { entries: Vec::new(), by_name: HashMap::with_hasher(FixedState::default()) };
        let data = commands::families().iter().copied().flatten();
        for DataCommand { spec, handler } in data {
            table.add(*spec, Run::Data(*handler));
        }
        for row in session::COMMANDS.iter().copied().flatten().chain(session::DATA_COMMANDS) {
            table.add(row.spec, Run::Session(row.handler));
        }
        let own =
            [transaction::COMMANDS, blocking::COMMANDS, script::COMMANDS, function::COMMANDS].into_iter();
        let own = own
            .chain([crate::server::migrate::COMMANDS])
            .chain(crate::server::persistence::aof::COMMANDS.iter().copied());
        let own = own.chain(admin::COMMANDS.iter().copied()).chain(replication::COMMANDS.iter().copied());
        for ServerCommand { spec, handler } in own.flatten() {
            table.add(*spec, Run::Server(*handler));
        }
        for &(name, handler) in blocking::OVERRIDES {
            if let Some(id) = table.find(name.as_bytes()) {
                table.entries[id].run = Run::Server(handler);
            }
        }
        // Subcommand slots come after all commands, so that a command's slot equals its ID.
        let mut next = table.entries.len();
        for entry in &mut table.entries {
            entry.first_subcommand = next;
            next += entry.subcommands.len();
        }
        table
    }

    fn add(&mut self, mut spec: CommandSpec, run: Run) {
        spec.flags |= script::manners::flags_of(spec.name);
        debug_assert!(spec.name.len() <= NAME_BYTES_MAX);
        let earlier = self.by_name.insert(spec.name.as_bytes(), self.entries.len());
        debug_assert!(earlier.is_none(), "two commands are called {}", spec.name);
        // VEDETTE checks its own subcommands, and its statistics stay under the one name `vedette`.
        let container = catalogue::find(spec.name).filter(|_| spec.name != "vedette");
        let names = container.into_iter().flat_map(catalogue::subcommands);
        let subcommands = names.map(|at| {
            let name = catalogue::entries()[at].name;
            // Subcommands newer than Redis 7.0 check their own arity.
            Subcommand { name, arity: interface::find(name).map_or(Arity::AtLeast(2), |line| line.arity()) }
        });
        self.entries.push(Entry { spec, run, first_subcommand: 0, subcommands: subcommands.collect() });
    }

    /// Case-insensitive lookup.
    pub fn find(&self, name: &[u8]) -> Option<CommandId> {
        let mut lower = [0; NAME_BYTES_MAX];
        let lower = lower.get_mut(..name.len())?;
        for (to, from) in lower.iter_mut().zip(name) {
            *to = from.to_ascii_lowercase();
        }
        self.by_name.get(&*lower).copied()
    }

    pub fn entry(&self, id: CommandId) -> &Entry {
        &self.entries[id]
    }

    /// Checks the arity of the command and, for a container, of its subcommand.
    #[inline]
    pub fn takes(&self, id: CommandId, argv: &[&[u8]]) -> Result<(), LookupError> {
        let entry = &self.entries[id];
        if !entry.spec.arity.accepts(argv.len()) {
            return Err(LookupError::Arity(id, entry.spec.name));
        }
        if entry.subcommands.is_empty() || argv.len() < 2 {
            return Ok(());
        }
        let slot = entry.slot_of(argv).ok_or(LookupError::UnknownSubcommand)?;
        let Subcommand { name, arity } = entry.subcommands[slot - entry.first_subcommand];
        if arity.accepts(argv.len()) { Ok(()) } else { Err(LookupError::Arity(slot, name)) }
    }

    /// The statistics slot of a request: that of its subcommand if known, otherwise that of its command.
    #[inline]
    pub fn slot(&self, id: CommandId, argv: &[&[u8]]) -> CommandId {
        let entry = &self.entries[id];
        if entry.subcommands.is_empty() { id } else { entry.slot_of(argv).unwrap_or(id) }
    }

    /// Number of statistics slots.
    pub fn slots(&self) -> usize {
        self.entries.iter().map(|entry| 1 + entry.subcommands.len()).sum()
    }

    /// The name of a slot in statistics.
    pub fn name_of(&self, slot: CommandId) -> &'static str {
        match self.entries.get(slot) {
            Some(entry) => entry.spec.name,
            None => {
                let last = self.entries.partition_point(|entry| entry.first_subcommand <= slot);
                // An entry without subcommands has the same `first_subcommand` as the next entry.
                let entry = last.checked_sub(1).map(|at| &self.entries[at]);
                entry
                    .and_then(|entry| entry.subcommands.get(slot - entry.first_subcommand))
                    .map_or("", |subcommand| subcommand.name)
            }
        }
    }

    /// The slots of a command, or of a subcommand such as `config|get`. A container includes the slots of all
    /// its subcommands.
    pub fn slots_named(&self, name: &str) -> Vec<CommandId> {
        let name = name.to_ascii_lowercase();
        let container = name.split('|').next().unwrap_or_default();
        let Some(id) = self.find(container.as_bytes()) else { return Vec::new() };
        let entry = &self.entries[id];
        let own = (container == name).then_some(id);
        let within = entry.subcommands.iter().enumerate();
        let within = within.filter(|(_, subcommand)| container == name || subcommand.name == name);
        own.into_iter().chain(within.map(|(at, _)| entry.first_subcommand + at)).collect()
    }

    pub fn spec_of(&self, name: &[u8]) -> Option<&CommandSpec> {
        self.find(name).map(|id| &self.entries[id].spec)
    }

    pub fn len(&self) -> usize {
        self.entries.len()
    }

    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub fn iter(&self) -> impl Iterator<Item = &Entry> {
        self.entries.iter()
    }
}

impl Default for Table {
    fn default() -> Self {
        Table::new()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lookup_ignores_case_and_names_are_unique() {
        let table = Table::new();
        assert!(table.find(b"PiNg").is_some());
        assert!(table.find(b"nothing").is_none());
        assert!(table.find(&[b'x'; 100]).is_none());
        let takes = |line: &str| {
            let argv: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
            table.takes(table.find(argv[0]).unwrap(), &argv)
        };
        assert_eq!(takes("CONFIG GET maxmemory"), Ok(()));
        assert!(matches!(takes("config Get"), Err(LookupError::Arity(_, "config|get"))));
        assert!(matches!(takes("CONFIG"), Err(LookupError::Arity(_, "config"))));
        assert_eq!(takes("CONFIG nothing"), Err(LookupError::UnknownSubcommand));
        assert_eq!(takes("COMMAND"), Ok(()));
        let mut names: Vec<_> = table.iter().map(|entry| entry.spec.name).collect();
        names.sort_unstable();
        names.dedup();
        assert_eq!(names.len(), table.len());
    }
}
