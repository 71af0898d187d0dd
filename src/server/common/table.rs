//! The command table: data, session and server commands, indexed by name.

use super::SENTINEL_HELLO_CHANNEL;
use crate::base::resp::command::Command;
use crate::base::resp::spec::CommandSpec;
use crate::base::session;
use crate::data::commands;
use crate::data::commands::notify::Notify;
use crate::server::Handler;
use foldhash::fast::FixedState;
use hashbrown::HashMap;

/// Size of the lookup buffer. No command name is longer.
const NAME_BYTES_MAX: usize = 32;
/// The commands with which sentinels and replicas watch a server.
const SUPERVISION_COMMANDS: [&str; 9] =
    ["acl", "auth", "client", "config", "hello", "info", "ping", "replconf", "vedette"];

#[derive(Clone, Copy)]
pub(crate) enum Run {
    Data(commands::Handler),
    Session(session::Handler),
    Server(Handler),
}

pub(crate) struct Entry {
    /// A copy of `command.spec`, so that dispatch reads only this entry.
    pub spec: CommandSpec,
    pub run: Run,
    pub(crate) command: &'static Command,
    pub(crate) notify: Notify,
    /// Each subcommand has its own statistics slot, starting at `first_subcommand`.
    subcommands: &'static [Command],
    first_subcommand: CommandId,
    is_supervision_command: bool,
    /// Whether some of its requests are logged with their sender.
    pub(crate) is_audited: bool,
}

/// Why a request's arguments do not match its command.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum LookupError {
    /// Wrong number of arguments, with the statistics slot and name of the command or subcommand.
    Arity(CommandId, &'static str),
    UnknownSubcommand,
}

impl Entry {
    /// Whether an idle fleet runs this request too.
    #[inline]
    pub(crate) fn is_supervision(&self, argv: &[&[u8]]) -> bool {
        self.is_supervision_command || argv.get(1) == Some(&SENTINEL_HELLO_CHANNEL)
    }

    fn subcommand_slot(&self, argv: &[&[u8]]) -> Option<CommandId> {
        let arg = argv.get(1)?;
        self.subcommands.iter().position(|row| row.has_short_name(arg)).map(|at| self.first_subcommand + at)
    }
}

/// Identifies a command. Stable for the lifetime of the table.
pub(crate) type CommandId = usize;

pub(crate) struct Table {
    entries: Vec<Entry>,
    by_name: HashMap<&'static [u8], CommandId, FixedState>,
    /// The frequent commands have short names, which are hashed and compared as one number.
    by_short_name: HashMap<u64, CommandId, FixedState>,
}

/// The length and the lowercase bytes of a name, if they fit a number.
#[inline]
fn short_name(name: &[u8]) -> Option<u64> {
    (name.len() < size_of::<u64>()).then(|| {
        name.iter().fold(name.len() as u64, |key, byte| key << 8 | u64::from(byte.to_ascii_lowercase()))
    })
}

impl Table {
    pub(crate) fn from_rows(rows: impl Iterator<Item = (&'static Command, Run, Notify)>) -> Self {
        let mut table =
            Table { entries: Vec::new(), by_name: HashMap::default(), by_short_name: HashMap::default() };
        for (command, run, notify) in rows {
            let spec = command.spec;
            debug_assert!(spec.name.len() <= NAME_BYTES_MAX);
            table
                .by_short_name
                .extend(short_name(spec.name.as_bytes()).map(|key| (key, table.entries.len())));
            let earlier = table.by_name.insert(spec.name.as_bytes(), table.entries.len());
            debug_assert!(earlier.is_none(), "two commands are called {}", spec.name);
            // An extension checks its own subcommands, and its statistics stay under one name.
            let subcommands = if command.is_documented() { command.subcommands } else { &[] };
            table.entries.push(Entry {
                spec,
                run,
                command,
                notify,
                subcommands,
                first_subcommand: 0,
                is_supervision_command: SUPERVISION_COMMANDS.contains(&spec.name),
                is_audited: session::audit::covers(command),
            });
        }
        // Subcommand slots come after all commands, so that a command's slot equals its ID.
        let mut next = table.entries.len();
        for entry in &mut table.entries {
            entry.first_subcommand = next;
            next += entry.subcommands.len();
        }
        table
    }

    /// Case-insensitive lookup.
    #[inline]
    pub(crate) fn find(&self, name: &[u8]) -> Option<CommandId> {
        match short_name(name) {
            Some(key) => self.by_short_name.get(&key).copied(),
            None => self.find_long_name(name),
        }
    }

    fn find_long_name(&self, name: &[u8]) -> Option<CommandId> {
        let mut lower = [0; NAME_BYTES_MAX];
        let lower = lower.get_mut(..name.len())?;
        for (to, from) in lower.iter_mut().zip(name) {
            *to = from.to_ascii_lowercase();
        }
        self.by_name.get(&*lower).copied()
    }

    #[inline]
    pub(crate) fn entry(&self, id: CommandId) -> &Entry {
        &self.entries[id]
    }

    /// Checks the arity of the command and, for a container, of its subcommand.
    #[inline]
    pub(crate) fn takes(&self, id: CommandId, argv: &[&[u8]]) -> Result<(), LookupError> {
        let entry = &self.entries[id];
        if !entry.spec.arity.accepts(argv.len()) {
            return Err(LookupError::Arity(id, entry.spec.name));
        }
        if entry.subcommands.is_empty() || argv.len() < 2 {
            return Ok(());
        }
        let slot = entry.subcommand_slot(argv).ok_or(LookupError::UnknownSubcommand)?;
        let CommandSpec { name, arity, .. } = entry.subcommands[slot - entry.first_subcommand].spec;
        if arity.accepts(argv.len()) { Ok(()) } else { Err(LookupError::Arity(slot, name)) }
    }

    /// The statistics slot of a request: that of its subcommand if known, otherwise that of its command.
    #[inline]
    pub(crate) fn slot(&self, id: CommandId, argv: &[&[u8]]) -> CommandId {
        let entry = &self.entries[id];
        if entry.subcommands.is_empty() { id } else { entry.subcommand_slot(argv).unwrap_or(id) }
    }

    /// Number of statistics slots.
    pub(crate) fn slots(&self) -> usize {
        self.entries.iter().map(|entry| 1 + entry.subcommands.len()).sum()
    }

    /// The name of a slot in statistics.
    #[inline]
    pub(crate) fn name_of(&self, slot: CommandId) -> &'static str {
        match self.entries.get(slot) {
            Some(entry) => entry.spec.name,
            None => {
                let last = self.entries.partition_point(|entry| entry.first_subcommand <= slot);
                // An entry without subcommands has the same `first_subcommand` as the next entry.
                let entry = last.checked_sub(1).map(|at| &self.entries[at]);
                entry
                    .and_then(|entry| entry.subcommands.get(slot - entry.first_subcommand))
                    .map_or("", |subcommand| subcommand.spec.name)
            }
        }
    }

    /// The slots of a command, or of a subcommand such as `config|get`. A container includes the slots of all
    /// its subcommands.
    pub(crate) fn slots_named(&self, name: &str) -> Vec<CommandId> {
        let name = name.to_ascii_lowercase();
        let container = name.split('|').next().unwrap_or_default();
        let Some(id) = self.find(container.as_bytes()) else { return Vec::new() };
        let entry = &self.entries[id];
        let own = (container == name).then_some(id);
        let within = entry.subcommands.iter().enumerate();
        let within = within.filter(|(_, subcommand)| container == name || subcommand.spec.name == name);
        own.into_iter().chain(within.map(|(at, _)| entry.first_subcommand + at)).collect()
    }

    pub(crate) fn command(&self, name: &[u8]) -> Option<&'static Command> {
        self.find(name).map(|id| self.entries[id].command)
    }

    pub(crate) fn spec_of(&self, name: &[u8]) -> Option<&CommandSpec> {
        self.find(name).map(|id| &self.entries[id].spec)
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Entry> {
        self.entries.iter()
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
        for line in ["CONFIG et", "CONFIG |get", "CONFIG config|get", "CONFIG "] {
            assert_eq!(takes(line), Err(LookupError::UnknownSubcommand), "{line}");
        }
        assert_eq!(takes("COMMAND"), Ok(()));
        let mut names: Vec<_> = table.iter().map(|entry| entry.spec.name).collect();
        names.sort_unstable();
        names.dedup();
        assert_eq!(names.len(), table.len());
    }
}
