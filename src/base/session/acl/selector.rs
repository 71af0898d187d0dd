//! An ACL selector: a set of allowed commands, keys, channels and databases. A user has a root selector and may have
//! more. A request must be fully allowed by a single selector.

use super::RuleError;
use super::catalogue::{self, Access, R, W};
use super::databases::{Databases, DbContext};
use super::internal;
use crate::base::resp::command::acl::Channels;
use crate::base::session::unsupported;
use crate::base::stdx::glob;
use std::collections::BTreeMap;

pub(crate) const COMMANDS_MAX: usize = 512;
const WORDS: usize = COMMANDS_MAX / 64;

#[derive(Clone, Debug, PartialEq, Eq)]
struct KeyPattern {
    pattern: Vec<u8>,
    access: Access,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Selector {
    keys: Vec<KeyPattern>,
    all_keys: bool,
    channels: Vec<Vec<u8>>,
    all_channels: bool,
    databases: Databases,
    /// The base is `+@all` rather than `-@all`.
    all_commands: bool,
    /// Rules applied on top of the base, such as `+get` or `-@dangerous`, as Redis 7.2 and later show them.
    written_rules: Vec<String>,
    /// Those that have an effect, are for unsupported commands, or allow an internal command by name.
    rules: Vec<String>,
    /// Bitmap of allowed commands, computed from the base and the rules.
    allowed: [u64; WORDS],
    /// For rules such as `+select|0`: the allowed first arguments, by command index.
    first_arguments: BTreeMap<usize, Vec<Vec<u8>>>,
}

/// The denied part of a request. Keys and channels carry their argument index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Denied {
    Command,
    Key(usize),
    Channel(usize),
    /// The index of the argument that names the database, or 0 if no argument does.
    Database(usize),
}

impl Selector {
    /// A selector that allows everything.
    pub(crate) fn unlimited() -> Self {
        let mut selector = Selector { all_keys: true, all_channels: true, ..Selector::default() };
        selector.set_all_commands(true);
        selector
    }

    /// A selector that allows all channels and nothing else.
    pub(crate) fn with_channels() -> Self {
        Selector { all_channels: true, ..Selector::default() }
    }

    pub(crate) fn is_unlimited(&self) -> bool {
        self.all_keys
            && self.all_channels
            && self.all_commands
            && self.allowed == [u64::MAX; WORDS]
            && self.allows_all_databases()
    }

    pub(super) fn allows_all_databases(&self) -> bool {
        self.databases == Databases::All
    }

    fn set_all_commands(&mut self, all: bool) {
        self.all_commands = all;
        self.rules.retain(|rule| all && internal::is_explicit_grant(rule));
        self.written_rules.clone_from(&self.rules);
        (self.allowed, self.first_arguments) = self.evaluate_rules();
    }

    /// Applies one rule that concerns commands, keys, channels or databases.
    pub(crate) fn apply(&mut self, rule: &[u8]) -> Result<(), RuleError> {
        let is = |name: &str| rule.eq_ignore_ascii_case(name.as_bytes());
        if is("allkeys") || rule == b"~*" {
            self.all_keys = true;
            self.keys.clear();
        } else if is("resetkeys") {
            self.all_keys = false;
            self.keys.clear();
        } else if is("allchannels") || rule == b"&*" {
            self.all_channels = true;
            self.channels.clear();
        } else if is("resetchannels") {
            self.all_channels = false;
            self.channels.clear();
        } else if is("allcommands") || is("+@all") {
            self.set_all_commands(true);
        } else if is("nocommands") || is("-@all") {
            self.set_all_commands(false);
        } else if let Some(databases) = Databases::parse(rule)? {
            self.databases = databases;
        } else {
            match rule {
                [b'~', pattern @ ..] => self.add_key(pattern, R | W)?,
                [b'%', rest @ ..] => self.add_limited_key(rest)?,
                [b'&', pattern @ ..] => {
                    if self.all_channels {
                        return Err(RuleError::AfterAllChannels);
                    }
                    check_printable(pattern)?;
                    if !self.channels.iter().any(|known| known == pattern) {
                        self.channels.push(pattern.to_vec());
                    }
                }
                [b'+' | b'-', ..] => self.command_rule(rule)?,
                _ => return Err(RuleError::Syntax),
            }
        }
        Ok(())
    }

    fn add_limited_key(&mut self, rest: &[u8]) -> Result<(), RuleError> {
        let tilde = rest.iter().position(|&byte| byte == b'~').ok_or(RuleError::Syntax)?;
        let mut access = 0;
        for letter in &rest[..tilde] {
            access |= match letter.to_ascii_uppercase() {
                b'R' if access & R == 0 => R,
                b'W' if access & W == 0 => W,
                _ => return Err(RuleError::Syntax),
            };
        }
        if access == 0 {
            return Err(RuleError::Syntax);
        }
        let pattern = &rest[tilde + 1..];
        if access == R | W && pattern == b"*" {
            self.all_keys = true;
            self.keys.clear();
            return Ok(());
        }
        self.add_key(pattern, access)
    }

    fn add_key(&mut self, pattern: &[u8], access: Access) -> Result<(), RuleError> {
        if self.all_keys {
            return Err(RuleError::AfterAllKeys);
        }
        check_printable(pattern)?;
        match self.keys.iter_mut().find(|known| known.pattern == pattern) {
            Some(known) => known.access |= access,
            None => self.keys.push(KeyPattern { pattern: pattern.to_vec(), access }),
        }
        Ok(())
    }

    fn command_rule(&mut self, rule: &[u8]) -> Result<(), RuleError> {
        let text = std::str::from_utf8(rule).map_err(|_| RuleError::Unknown)?;
        let adds = text.starts_with('+');
        let name = text[1..].to_ascii_lowercase();
        if unsupported::is_rule_name(&name) {
            // The rule has no effect here. It is kept, so that a saved file still restricts the user on the
            // server that the file came from.
            self.add_command_rule(adds, &name);
            return Ok(());
        }
        if let Some(category) = name.strip_prefix('@') {
            catalogue::category(category).ok_or(RuleError::Unknown)?;
            self.add_command_rule(adds, &name);
            return Ok(());
        }
        if catalogue::find(&name).is_some() {
            self.add_command_rule(adds, &name);
            return Ok(());
        }
        // The first argument of a command that has no subcommand of that name.
        let (command, argument) = name.split_once('|').ok_or(RuleError::Unknown)?;
        let index = catalogue::find(command).ok_or(RuleError::Unknown)?;
        // One ACL file serves several versions during an upgrade, so it may allow a SENTINEL or VEDETTE
        // subcommand that this version lacks.
        if catalogue::subcommands(index).next().is_some() && !matches!(command, "sentinel" | "vedette") {
            return Err(if catalogue::find(command).is_some() && argument.contains('|') {
                RuleError::FirstArgument
            } else {
                RuleError::Unknown
            });
        }
        if argument.contains('|') {
            return Err(RuleError::Unknown);
        }
        if !adds || argument.is_empty() {
            return Err(RuleError::Syntax);
        }
        self.add_command_rule(true, &name);
        Ok(())
    }

    /// Appends a command rule, dropping earlier rules that it overrides.
    fn add_command_rule(&mut self, adds: bool, name: &str) {
        let count = self.written_rules.len();
        self.written_rules.retain(|rule| {
            let known = &rule[1..];
            known != name && !known.strip_prefix(name).is_some_and(|rest| rest.starts_with('|'))
        });
        // Both lists must be the same again after the text is parsed on another server.
        if self.written_rules.len() < count {
            self.rules.clear();
            self.written_rules.clone().into_iter().for_each(|rule| self.push_if_effective(rule));
        }
        let rule = format!("{}{name}", if adds { '+' } else { '-' });
        self.written_rules.push(rule.clone());
        self.push_if_effective(rule);
    }

    fn push_if_effective(&mut self, rule: String) {
        let before = self.evaluate_rules();
        let is_explicit_grant = internal::is_explicit_grant(&rule);
        self.rules.push(rule);
        let after = self.evaluate_rules();
        // A category rule without effect here may still override a rule for an unsupported command.
        let has_unsupported = || self.rules.iter().any(|rule| unsupported::is_rule_name(&rule[1..]));
        if after == before && !is_explicit_grant && !has_unsupported() {
            self.rules.pop();
        }
        (self.allowed, self.first_arguments) = after;
    }

    fn evaluate_rules(&self) -> ([u64; WORDS], BTreeMap<usize, Vec<Vec<u8>>>) {
        let mut allowed = [if self.all_commands { u64::MAX } else { 0 }; WORDS];
        let mut arguments: BTreeMap<usize, Vec<Vec<u8>>> = BTreeMap::new();
        for rule in &self.rules {
            let (adds, name) = (rule.starts_with('+'), &rule[1..]);
            let mut set = |index: usize| {
                let bit = 1 << (index % 64);
                if adds { allowed[index / 64] |= bit } else { allowed[index / 64] &= !bit }
            };
            if let Some(bits) = name.strip_prefix('@').and_then(catalogue::category) {
                let of = |(_, entry): &(usize, &catalogue::Entry)| entry.categories & bits != 0;
                catalogue::entries().iter().enumerate().filter(of).for_each(|(index, _)| {
                    set(index);
                    arguments.remove(&index);
                });
            } else if let Some(index) = catalogue::find(name) {
                set(index);
                catalogue::subcommands(index).for_each(set);
                arguments.remove(&index);
            } else if let Some((command, argument)) = name.split_once('|')
                && !unsupported::is_rule_name(name)
                && let Some(index) = catalogue::find(command)
            {
                arguments.entry(index).or_default().push(argument.as_bytes().to_vec());
            }
        }
        (allowed, arguments)
    }

    fn has_entry(&self, index: usize) -> bool {
        self.allowed[index / 64] & (1 << (index % 64)) != 0
    }

    /// Whether the command rules allow this command or subcommand with any arguments.
    pub(super) fn has_command(&self, name: &str) -> bool {
        catalogue::find(name).is_some_and(|index| self.has_entry(index))
    }

    /// Whether the rules contain `grant`, such as `+vedette`, alone or for this subcommand.
    pub(super) fn names(&self, grant: &str, subcommand: &[u8]) -> bool {
        self.rules.iter().any(|rule| match rule.split_once('|') {
            Some((command, name)) => command == grant && subcommand.eq_ignore_ascii_case(name.as_bytes()),
            None => rule.as_str() == grant,
        })
    }

    pub(super) fn allows_command(&self, index: Option<usize>, argv: &[&[u8]]) -> bool {
        // A command missing from the catalogue requires `+@all`.
        let Some(index) = index else { return self.all_commands };
        if self.has_entry(index) {
            return true;
        }
        let firsts = self.first_arguments.get(&index);
        let first = argv.get(1);
        firsts.zip(first).is_some_and(|(list, arg)| list.iter().any(|known| arg.eq_ignore_ascii_case(known)))
    }

    pub(crate) fn allows_key(&self, key: &[u8], access: Access) -> bool {
        let fits = |known: &KeyPattern| known.access & access == access && glob::matches(&known.pattern, key);
        self.all_keys || self.keys.iter().any(fits)
    }

    pub(crate) fn may_read_all_keys(&self) -> bool {
        self.allows_all_keys(R)
    }

    pub(super) fn allows_all_keys(&self, access: Access) -> bool {
        self.all_keys || self.keys.iter().any(|key| key.access & access == access && key.pattern == b"*")
    }

    pub(super) fn allows_all_channels(&self) -> bool {
        self.all_channels
    }

    /// With `is_pattern` (PSUBSCRIBE), the pattern must equal an allowed pattern exactly.
    pub(crate) fn allows_channel(&self, channel: &[u8], is_pattern: bool) -> bool {
        let fits =
            |known: &Vec<u8>| if is_pattern { known == channel } else { glob::matches(known, channel) };
        self.all_channels || self.channels.iter().any(fits)
    }

    /// [`Selector::denies`] for key positions that are not in a slice.
    pub(super) fn check(
        &self,
        index: Option<usize>,
        argv: &[&[u8]],
        keys: impl Iterator<Item = usize>,
        context: DbContext,
    ) -> Option<Denied> {
        if let Some(denied) = self.databases.check(index, argv, context) {
            return Some(denied);
        }
        if !self.allows_command(index, argv) || !internal::allows(self, index, argv) {
            return Some(Denied::Command);
        }
        let access = catalogue::access(index, argv);
        for (order, at) in keys.enumerate() {
            if !self.allows_key(argv.get(at)?, access[usize::from(order > 0)]) {
                return Some(Denied::Key(at));
            }
        }
        let (channels, is_pattern) = match catalogue::command(index?)?.channels {
            Channels::First => (1..2, false),
            Channels::All => (1..argv.len(), false),
            Channels::Patterns => (1..argv.len(), true),
            Channels::None => return None,
        };
        let refused = |&at: &usize| !argv.get(at).is_some_and(|name| self.allows_channel(name, is_pattern));
        channels.into_iter().find(refused).map(Denied::Channel)
    }

    /// The argument in a rule such as `+select|0` may contain spaces, which its text cannot express.
    pub(super) fn has_exact_text(&self) -> bool {
        self.written_rules.iter().all(|rule| check_printable(rule.as_bytes()).is_ok())
    }

    pub(super) fn drop_rules_without_effect(&mut self) {
        self.written_rules.clone_from(&self.rules);
    }

    pub(super) fn commands_text(&self, as_written: bool) -> String {
        let mut text = if self.all_commands { "+@all" } else { "-@all" }.to_owned();
        let rules = if as_written { &self.written_rules } else { &self.rules };
        for rule in rules {
            text.push(' ');
            text.push_str(rule);
        }
        text
    }

    pub(crate) fn keys_text(&self) -> String {
        if self.all_keys {
            return "~*".to_owned();
        }
        let one = |key: &KeyPattern| {
            let mark = match key.access {
                R => "%R~",
                W => "%W~",
                _ => "~",
            };
            format!("{mark}{}", String::from_utf8_lossy(&key.pattern))
        };
        self.keys.iter().map(one).collect::<Vec<_>>().join(" ")
    }

    pub(crate) fn channels_text(&self) -> String {
        if self.all_channels {
            return "&*".to_owned();
        }
        let one = |channel: &Vec<u8>| format!("&{}", String::from_utf8_lossy(channel));
        self.channels.iter().map(one).collect::<Vec<_>>().join(" ")
    }

    pub(super) fn databases_text(&self) -> String {
        self.databases.text()
    }

    /// The selector in the format of ACL LIST and ACL files, with the command rules that have no effect.
    pub(crate) fn written_text(&self) -> String {
        self.text_with(!self.allows_all_databases(), true)
    }

    pub(super) fn text_with(&self, shows_databases: bool, as_written: bool) -> String {
        let mut parts = vec![self.keys_text()];
        if !self.all_channels {
            parts.push("resetchannels".to_owned());
        }
        parts.push(self.channels_text());
        parts.extend(shows_databases.then(|| self.databases_text()));
        parts.push(self.commands_text(as_written));
        parts.retain(|part| !part.is_empty());
        parts.join(" ")
    }
}

/// Rejects patterns that an ACL file cannot represent.
fn check_printable(pattern: &[u8]) -> Result<(), RuleError> {
    let bad = |byte: &u8| byte.is_ascii_whitespace() || *byte == 0;
    if pattern.iter().any(bad) || std::str::from_utf8(pattern).is_err() {
        return Err(RuleError::Syntax);
    }
    Ok(())
}

/// The first BY or GET option of SORT that reads keys through a pattern.
pub(crate) fn names_keys_by_pattern(argv: &[&[u8]]) -> Option<&'static str> {
    let mut at = 2;
    while at + 1 < argv.len() {
        let is = |name: &[u8]| argv[at].eq_ignore_ascii_case(name);
        if (is(b"by") || is(b"get")) && argv[at + 1].contains(&b'*') {
            return Some(if is(b"by") { "BY" } else { "GET" });
        }
        at += match () {
            () if is(b"limit") => 3,
            () if is(b"by") || is(b"get") || is(b"store") => 2,
            () => 1,
        };
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_sort_options_with_patterns() {
        let at = |line: &str| names_keys_by_pattern(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>());
        assert_eq!(at("SORT l LIMIT 0 1 GET secret_*"), Some("GET"));
        assert_eq!(at("SORT l BY w_*->f"), Some("BY"));
        assert_eq!(at("SORT l BY nosort GET # STORE *"), None);
    }
}
