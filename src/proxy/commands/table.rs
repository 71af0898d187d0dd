//! Looks a request up in the rows of the bundled server's commands.

use super::{Class, has_keyword};
use crate::base::resp::command::Command;
use crate::base::resp::proxy;
use crate::base::resp::spec::Flags;
use crate::server::all_commands;
use crate::server::pipeline::transaction::bypasses_queue;
use foldhash::fast::FixedState;
use hashbrown::HashMap;

/// No command name is longer.
const NAME_BYTES_MAX: usize = 32;

/// What the proxy needs to know about a request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Request {
    pub(crate) class: Class,
    command: Option<&'static Command>,
    uses_scripts: bool,
    signal: Option<Signal>,
}

/// What a command adds that another client may be waiting for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Signal {
    Element,
    Message,
}

impl Request {
    fn of(command: &'static Command) -> Self {
        let name = command.spec.name;
        let uses_scripts =
            name.starts_with("eval") || matches!(name, "script|load" | "script|flush" | "script|exists");
        let signal = match name {
            "lpush" | "rpush" | "lmove" | "rpoplpush" | "zadd" | "xadd" => Some(Signal::Element),
            "publish" | "spublish" => Some(Signal::Message),
            _ => None,
        };
        Request { class: Class::of(&command.spec), command: Some(command), uses_scripts, signal }
    }

    fn without_command(class: Class) -> Self {
        Request { class, command: None, uses_scripts: false, signal: None }
    }

    /// The row of the command or subcommand. `None` if it is unknown or has the wrong number of arguments.
    pub(crate) fn command(&self) -> Option<&'static Command> {
        self.command
    }

    /// A name such as `get` or `client|id`. Empty without a row.
    pub(crate) fn name(&self) -> &'static str {
        self.command.map_or("", |command| command.spec.name)
    }

    /// Whether the request reads or changes the server's script cache.
    pub(crate) fn uses_scripts(&self) -> bool {
        self.uses_scripts
    }

    #[inline]
    pub(crate) fn flushes_scripts(&self) -> bool {
        self.uses_scripts && self.name() == "script|flush"
    }

    pub(crate) fn signal(&self) -> Option<Signal> {
        self.signal
    }

    /// Whether the command's row has any of these flags.
    #[inline]
    pub(crate) fn has_flag(&self, flags: Flags) -> bool {
        self.command.is_some_and(|command| command.spec.flags & flags != 0)
    }

    /// Whether the request runs at once inside MULTI.
    pub(crate) fn bypasses_queue(&self) -> bool {
        self.class == Class::Exec || bypasses_queue(self.name())
    }
}

#[derive(Debug)]
struct Entry {
    request: Request,
    subcommands: Box<[(&'static str, Request)]>,
}

#[derive(Debug)]
pub(crate) struct CommandTable {
    by_name: HashMap<&'static [u8], Entry, FixedState>,
}

impl CommandTable {
    pub(crate) fn new() -> Self {
        let entries = all_commands().map(|command| {
            let subcommands = command.subcommands.iter().map(|row| (row.short_name(), Request::of(row)));
            // The rows under DEBUG serve only its help, and have no flags.
            let subcommands = subcommands.filter(|_| command.spec.name != "debug").collect();
            (command.spec.name.as_bytes(), Entry { request: Request::of(command), subcommands })
        });
        CommandTable { by_name: entries.collect() }
    }

    #[inline]
    pub(crate) fn classify(&self, argv: &[&[u8]]) -> Request {
        let Some(request) = self.find(argv) else {
            // The command may be renamed, newer, or from a module, so its effects are unknown.
            let is_reserved = argv.first().is_some_and(|name| proxy::is_command(name));
            return Request::without_command(if is_reserved { Class::Refused } else { Class::NeverRepeated });
        };
        if request.command.is_some_and(|command| command.spec.arity.accepts(argv.len())) {
            Request { class: request.class.with_arguments(argv), ..request }
        } else {
            Request::without_command(request.class.with_wrong_arity())
        }
    }

    #[inline]
    fn find(&self, argv: &[&[u8]]) -> Option<Request> {
        let name = *argv.first()?;
        let mut lower = [0; NAME_BYTES_MAX];
        let lower = lower.get_mut(..name.len())?;
        for (to, from) in lower.iter_mut().zip(name) {
            *to = from.to_ascii_lowercase();
        }
        let entry = self.by_name.get(&*lower)?;
        if entry.subcommands.is_empty() || argv.len() == 1 {
            return Some(entry.request);
        }
        entry.subcommands.iter().find(|(name, _)| has_keyword(argv, 1, name)).map(|(_, request)| *request)
    }
}
