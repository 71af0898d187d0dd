//! Command definitions. One row, in the file of the command's handler, is the only source of a command's arity,
//! flags, keys, ACL categories, keyspace notifications and documentation:
//!
//! ```text
//! Command::new("hset", AtLeast(4), WRITE | DENYOOM | FAST, "Sets fields.")
//!     .acl(acl::HASH).keys(&[KeySpec::at(1, RW | UPDATE)])
//!     .docs(DocGroup::Hash, "2.0.0", "O(1)").args("key:key field_value(field value)...")
//!     .data(hset).notify(Notify::Key(class::HASH, "hset")),
//! ```
//!
//! A data command ends with `data`, and a session or server command with `run`. A subcommand has no handler of
//! its own. Tables of rows are exempt from rustfmt, which would make them twice as long.

pub(crate) mod acl;
pub(crate) mod arguments;
pub(crate) mod docs;
pub(crate) mod help;
pub(crate) mod keys;

use super::spec::{
    ADMIN, Arity, BLOCKING, CommandSpec, FAST, Flags, NO_KEYS, PUBSUB, READONLY, RUNS_SCRIPT, WRITE,
};
use acl::{Access, Categories, Channels};
use docs::{DocGroup, Docs};
use keys::{KeyPositions, KeySpec};

/// The names that command rows use.
pub(crate) mod prelude {
    pub(crate) use super::docs::DocGroup;
    pub(crate) use super::keys::flags::*;
    pub(crate) use super::keys::{KeyFlags, KeyPositions, KeySpec};
    pub(crate) use super::{Command, acl, help};
    pub(crate) use crate::base::resp::spec::Arity::{AtLeast, Exactly};
    pub(crate) use crate::base::resp::spec::*;
}

type FindKeys = fn(&[&[u8]]) -> KeyPositions;
type FindFlags = fn(&[&[u8]]) -> keys::KeyFlags;

/// The definition of a command, or of a subcommand such as `config|get`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Command {
    /// The part that dispatch reads for every request.
    pub spec: CommandSpec,
    pub key_specs: &'static [KeySpec],
    pub channels: Channels,
    pub docs: Docs,
    /// Sorted by name.
    pub subcommands: &'static [Command],
    /// ACL categories in addition to those that follow from the flags.
    categories: Categories,
    /// The flags in which the COMMAND reply differs from `spec.flags`.
    reported_difference: Flags,
    find_keys: Option<FindKeys>,
    find_flags: Option<FindFlags>,
}

/// A command and its handler.
pub(crate) struct Row<H> {
    pub command: Command,
    pub handler: H,
}

/// Builder methods.
impl Command {
    /// `name` is in lower case. `summary` appears in COMMAND DOCS and HELP.
    pub(crate) const fn new(name: &'static str, arity: Arity, flags: Flags, summary: &'static str) -> Self {
        Command {
            spec: CommandSpec { name, arity, flags, keys: NO_KEYS, category: "", summary },
            key_specs: &[],
            channels: Channels::None,
            docs: Docs::NONE,
            subcommands: &[],
            categories: 0,
            reported_difference: 0,
            find_keys: None,
            find_flags: None,
        }
    }

    /// Adds ACL categories. Those that follow from the flags, such as `@write` and `@slow`, are implied.
    pub(crate) const fn acl(mut self, categories: Categories) -> Self {
        self.categories = categories;
        self
    }

    pub(crate) const fn keys(mut self, specs: &'static [KeySpec]) -> Self {
        self.key_specs = specs;
        if !specs[0].has(keys::flags::NOT_KEY) {
            self.spec.keys = keys::fixed_range(specs);
        }
        self
    }

    /// For keys that follow a keyword. The key specs only approximate them, because an option's value can equal
    /// the keyword, and ACL checks need the keys that the handler will use.
    pub(crate) const fn find_keys(mut self, find: FindKeys) -> Self {
        self.find_keys = Some(find);
        self
    }

    /// For a command whose options decide whether it reads or writes its key.
    pub(crate) const fn find_flags(mut self, find: FindFlags) -> Self {
        self.find_flags = Some(find);
        self
    }

    /// The arguments that ACL rules check as pub/sub channels.
    pub(crate) const fn channels(mut self, channels: Channels) -> Self {
        self.channels = channels;
        self
    }

    pub(crate) const fn subcommands(mut self, subcommands: &'static [Command]) -> Self {
        self.subcommands = subcommands;
        self
    }

    /// Flags that COMMAND reports, as Redis 7.0 does, although this server does not enforce them.
    pub(crate) const fn report_with(mut self, flags: Flags) -> Self {
        assert!(self.spec.flags & flags == 0, "the command already has this flag");
        self.reported_difference |= flags;
        self
    }

    /// Flags that this server enforces but COMMAND omits, as Redis 7.0 does.
    pub(crate) const fn report_without(mut self, flags: Flags) -> Self {
        assert!(self.spec.flags & flags == flags, "the command does not have this flag");
        self.reported_difference |= flags;
        self
    }

    /// `since` is the Redis version that added the command. COMMAND lists only subcommands that have `docs`.
    pub(crate) const fn docs(
        mut self,
        group: DocGroup,
        since: &'static str,
        complexity: &'static str,
    ) -> Self {
        self.spec.category = group.category();
        (self.docs.group, self.docs.since, self.docs.complexity) = (Some(group), since, complexity);
        self
    }

    /// Replaces `docs` for a command that Redis does not have. COMMAND reports only its flags and this category.
    /// Its handler checks the subcommands, whose rows serve only ACL rules.
    pub(crate) const fn extension(mut self, category: &'static str) -> Self {
        self.spec.category = category;
        self
    }

    /// The arguments, in the notation that [`arguments`] describes.
    pub(crate) const fn args(mut self, notation: &'static str) -> Self {
        self.docs.arguments = notation;
        self
    }

    /// The arguments as HELP shows them, where they differ from `args`.
    pub(crate) const fn usage(mut self, usage: &'static str) -> Self {
        self.docs.usage = Some(usage);
        self
    }

    /// Omits a subcommand from HELP, because its handler only returns an error.
    pub(crate) const fn unsupported(mut self) -> Self {
        self.docs.is_supported = false;
        self
    }

    /// Routing hints for cluster clients, separated by spaces.
    pub(crate) const fn tips(mut self, tips: &'static str) -> Self {
        self.docs.tips = tips;
        self
    }

    /// Pairs of Redis version and change, oldest first.
    pub(crate) const fn history(mut self, history: &'static [(&'static str, &'static str)]) -> Self {
        self.docs.history = history;
        self
    }

    pub(crate) const fn deprecated(mut self, since: &'static str, replaced_by: &'static str) -> Self {
        self.docs.deprecated = Some((since, replaced_by));
        self
    }

    /// Marks a command that is not meant for applications (the `syscmd` doc flag).
    pub(crate) const fn internal(mut self) -> Self {
        self.docs.is_internal = true;
        self
    }

    pub(crate) const fn run<H>(self, handler: H) -> Row<H> {
        Row { command: self, handler }
    }
}

impl Command {
    /// The name without the container: `get` for `config|get`.
    #[inline]
    pub(crate) fn short_name(&self) -> &'static str {
        let name = self.spec.name;
        &name[name.bytes().position(|byte| byte == b'|').map_or(0, |at| at + 1)..]
    }

    /// Whether `name` is the short name, ignoring case. The end of the full name rules out most rows without a search
    /// for the separator.
    #[inline]
    pub(crate) fn has_short_name(&self, name: &[u8]) -> bool {
        let full = self.spec.name.as_bytes();
        full.len().checked_sub(name.len()).is_some_and(|start| full[start..].eq_ignore_ascii_case(name))
            && self.short_name().len() == name.len()
    }

    /// Whether the row has `docs`.
    pub(crate) fn is_documented(&self) -> bool {
        self.docs.group.is_some()
    }

    /// The subcommands that COMMAND lists.
    pub(crate) fn documented_subcommands(&self) -> impl Iterator<Item = &'static Command> + Clone + use<> {
        self.subcommands.iter().filter(|subcommand| subcommand.is_documented())
    }

    /// The subcommand that a request names.
    pub(crate) fn subcommand(&self, argv: &[&[u8]]) -> Option<&'static Command> {
        let name = argv.get(1)?;
        self.subcommands.iter().find(|known| known.has_short_name(name))
    }

    /// Replaces DENYOOM in `flags` with that of the subcommand, if any: XGROUP CREATE needs memory, and XGROUP DESTROY frees it.
    pub(crate) fn with_subcommand_oom_flag(&self, flags: Flags, argv: &[&[u8]]) -> Flags {
        use crate::base::resp::spec::DENYOOM;
        self.subcommand(argv).map_or(flags, |row| (flags & !DENYOOM) | (row.spec.flags & DENYOOM))
    }

    /// The flags that COMMAND reports. As in Redis, a container that cannot run alone has none.
    pub(crate) fn reported_flags(&self) -> Flags {
        let is_container = self.is_documented() && !self.subcommands.is_empty();
        if is_container && !self.spec.arity.accepts(1) {
            0
        } else {
            self.spec.flags ^ self.reported_difference
        }
    }

    /// All ACL categories, derived from the reported flags by the rules of Redis.
    pub(crate) fn categories(&self) -> Categories {
        let flags = self.reported_flags();
        let implied = |flag: Flags, categories: Categories| if flags & flag != 0 { categories } else { 0 };
        self.categories
            | implied(WRITE, acl::WRITE)
            | implied(READONLY, if flags & RUNS_SCRIPT == 0 { acl::READ } else { 0 })
            | implied(ADMIN, acl::ADMIN | acl::DANGEROUS)
            | implied(PUBSUB, acl::PUBSUB)
            | implied(BLOCKING, acl::BLOCKING)
            | if flags & FAST != 0 { acl::FAST } else { acl::SLOW }
    }

    /// The indexes of a request's keys, in order.
    pub(crate) fn key_positions(&self, argv: &[&[u8]]) -> KeyPositions {
        if let Some(find) = self.find_keys {
            return find(argv);
        }
        if let Some(subcommand) = self.subcommand(argv) {
            return subcommand.key_positions(argv);
        }
        match self.key_specs.last().map(|spec| (spec.count_index(), spec.find)) {
            Some((Some(count_index), keys::Find::Counted { step })) => {
                let destination = Some(self.spec.keys.first).filter(|first| *first != 0);
                KeyPositions::counted(destination, count_index, step.into(), argv)
            }
            _ => KeyPositions::fixed(self.spec.keys, argv.len()),
        }
    }

    /// The access that the key specs declare for the first key, and for the remaining keys.
    pub(crate) fn declared_access(&self) -> [Access; 2] {
        [self.key_specs.first(), self.key_specs.last()].map(|spec| spec.map_or(0, KeySpec::access))
    }

    /// The access that a request needs to its key, if that depends on its options.
    pub(crate) fn variable_access(&self, argv: &[&[u8]]) -> Option<Access> {
        self.variable_flags(argv).map(keys::required_access)
    }

    /// The flags of a request's key, if they depend on its options.
    pub(crate) fn variable_flags(&self, argv: &[&[u8]]) -> Option<keys::KeyFlags> {
        self.find_flags.map(|find| find(argv))
    }
}
