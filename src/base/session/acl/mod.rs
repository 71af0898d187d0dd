//! Redis-compatible ACL: users, rules, their text format and their errors.
//!
//! Each port's [`Auth`](super::Auth) holds one [`Acl`], and every request is checked against its user's rules
//! before it runs. Passwords are stored as hashes and compared in constant time. A change applies to the next
//! request of every session. The user table and the log are bounded. File I/O is left to the daemon,
//! requested with an [`Order`].

pub mod catalogue;
mod check;
pub mod command;
mod databases;
pub mod digests;
mod internal;
pub(crate) mod log;
pub(crate) mod selector;
pub(crate) mod user;

use crate::base::config::limits::USERS_MAX;
pub(crate) use databases::DbContext;
pub(crate) use log::Log;
pub(crate) use selector::{Denied, Selector};
use std::collections::BTreeMap;
pub(crate) use user::User;

pub(crate) type UserTable = BTreeMap<String, User>;

/// The term that error messages use for a rule read from a file.
const RULE_OF_FILE: &str = "rule";

/// An invalid ACL rule. The messages match Redis.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum RuleError {
    #[error("Syntax error")]
    Syntax,
    #[error("Unknown command or category name in ACL")]
    Unknown,
    #[error("Allowing first-arg of a subcommand is not supported")]
    FirstArgument,
    #[error(
        "Adding a pattern after the * pattern (or the 'allkeys' flag) is not valid and does not have any effect. Try 'resetkeys' to start with an empty list of patterns"
    )]
    AfterAllKeys,
    #[error(
        "Adding a pattern after the * pattern (or the 'allchannels' flag) is not valid and does not have any effect. Try 'resetchannels' to start with an empty list of channels"
    )]
    AfterAllChannels,
    #[error("The password you are trying to remove from the user does not exist")]
    NoSuchPassword,
    #[error(
        "The password hash must be exactly 64 characters and contain only lowercase hexadecimal characters"
    )]
    BadHash,
    #[error("The provided database ID is out of range")]
    DatabaseRange,
}

/// An ACL file operation for the daemon to perform while the session waits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Order {
    Load,
    Save { text: String },
}

#[derive(Debug)]
pub struct Acl {
    users: UserTable,
    pub log: Log,
    /// Whether there is a file for ACL LOAD and SAVE.
    pub has_file: bool,
    /// New users may use every channel (`acl-pubsub-default`).
    pub channels_open: bool,
    /// Rules, errors and the log have the forms of current servers (`redis-compatibility latest`).
    pub(crate) has_latest_forms: bool,
    /// The file operation requested by the current command.
    pub order: Option<Order>,
    /// The user as which a cluster's servers log in to each other.
    pub(crate) cluster_user: Option<String>,
    /// Incremented on every change to any user.
    version: u64,
}

impl Default for Acl {
    fn default() -> Self {
        let default = User::default_user();
        Acl {
            users: BTreeMap::from([(default.name.clone(), default)]),
            log: Log::default(),
            has_file: false,
            channels_open: false,
            has_latest_forms: false,
            order: None,
            cluster_user: None,
            version: 1,
        }
    }
}

impl Acl {
    /// Creates an ACL with only the default user. `open` gives new users access to all channels.
    pub(crate) fn beginning_with_channels(open: bool) -> Self {
        Acl { channels_open: open, ..Acl::default() }
    }

    pub(crate) fn version(&self) -> u64 {
        self.version
    }

    pub(crate) fn user(&self, name: &str) -> Option<&User> {
        self.users.get(name)
    }

    /// All users, sorted by name.
    pub(crate) fn users(&self) -> impl Iterator<Item = &User> {
        self.users.values()
    }

    pub(crate) fn table(&self) -> &UserTable {
        &self.users
    }

    /// [`User::check`], with the exemption of the cluster's user.
    pub(crate) fn check(
        &self,
        user: &User,
        index: Option<usize>,
        argv: &[&[u8]],
        keys: impl Iterator<Item = usize> + Clone,
        context: DbContext,
    ) -> Option<Denied> {
        user.check(index, argv, keys, context).filter(|_| !self.is_exempt(user, index, argv))
    }

    /// [`User::may_run`], with the exemption of the cluster's user.
    pub(crate) fn may_run(&self, user: &User, command: &str) -> bool {
        user.may_run(command) || {
            let argv = Vec::from_iter(command.split('|').map(str::as_bytes));
            self.is_exempt(user, catalogue::of_request(&argv), &argv)
        }
    }

    fn is_exempt(&self, user: &User, index: Option<usize>, argv: &[&[u8]]) -> bool {
        self.cluster_user.as_ref() == Some(&user.name) && internal::allows_cluster_user(user, index, argv)
    }

    /// Whether a user of this name exists and may run the command.
    pub(crate) fn allows(&self, name: &str, command: &str) -> bool {
        self.user(name).is_some_and(|user| self.may_run(user, command))
    }

    /// Adds or replaces a user.
    pub(crate) fn insert(&mut self, user: User) {
        self.users.insert(user.name.clone(), user);
        self.version += 1;
    }

    /// Whether new connections must authenticate: true unless the default user is enabled and has `nopass`.
    pub(crate) fn default_needs_password(&self) -> bool {
        !self.users.get("default").is_some_and(|user| user.enabled && user.no_password)
    }

    pub(crate) fn set_default_password(&mut self, password: Option<&[u8]>) {
        self.version += 1;
        self.users.entry("default".to_owned()).or_insert_with(User::default_user).set_password(password);
    }

    /// ACL SETUSER. Applies all rules or none.
    pub fn set_user(&mut self, name: &str, rules: &[Vec<u8>]) -> Result<(), String> {
        self.edited_user(name, rules, false).map(|user| self.insert(user))
    }

    /// The result of ACL SETUSER. `is_repeat`: the same command has already run on another server of the group.
    pub(crate) fn edited_user(&self, name: &str, rules: &[Vec<u8>], is_repeat: bool) -> Result<User, String> {
        check_name(name)?;
        let known = self.users.get(name);
        // The password would become a name, which events, problems and the Raft log show. A restore begins with `reset`,
        // and must work for any user in a backup.
        if known.is_none() && is_password_rule(name) && rules.first().is_none_or(|rule| rule != b"reset") {
            return Err("The user name is missing: write it before the password".to_owned());
        }
        if known.is_none() && self.users.len() > USERS_MAX {
            return Err(too_many_users());
        }
        let mut user = known.cloned().unwrap_or_else(|| User::new(name));
        user.begin_with_channels(self.channels_open, known.is_none());
        let apply = if is_repeat { User::apply_again } else { User::apply };
        apply_all(rules, "ACL SETUSER modifier", |rule| apply(&mut user, rule))?;
        Ok(user)
    }

    /// Deletes a user and returns whether it existed. The default user cannot be deleted.
    pub(crate) fn delete(&mut self, name: &str) -> bool {
        self.version += 1;
        name != "default" && self.users.remove(name).is_some()
    }

    /// Adds or replaces users given as `name rules...` (from `sentinel.yaml` or the `user` directive). Each
    /// name may appear only once in `lines`.
    pub(crate) fn define<'a>(&mut self, lines: impl IntoIterator<Item = &'a str>) -> Result<(), String> {
        let defined = self.parse_definitions(lines)?;
        self.users.extend(defined);
        self.version += 1;
        Ok(())
    }

    /// The users that [`Self::define`] would add.
    pub(crate) fn parse_definitions<'a>(
        &self,
        lines: impl IntoIterator<Item = &'a str>,
    ) -> Result<UserTable, String> {
        let mut users = UserTable::new();
        for line in lines {
            let user = self.parse_user(line)?;
            if let Some(User { name, .. }) = users.insert(user.name.clone(), user) {
                return Err(format!(
                    "user '{name}': Duplicate user found. A user can only be defined once in config files"
                ));
            }
        }
        Ok(users)
    }

    /// `line` is `name rules...`.
    fn parse_user(&self, line: &str) -> Result<User, String> {
        let tokens = split(line);
        let (name, rules) = tokens.split_first().ok_or("a user needs a name")?;
        let name = std::str::from_utf8(name).map_err(|_| "a user name must be valid UTF-8")?;
        check_name(name)?;
        let mut user = User::new(name);
        user.begin_with_channels(self.channels_open, true);
        apply_all(rules, RULE_OF_FILE, |rule| user.apply(rule))
            .map_err(|why| format!("user '{name}': {why}"))?;
        Ok(user)
    }

    /// Replaces all users with those of an ACL file. On error nothing changes, and every error is reported
    /// with its line number.
    pub fn load(&mut self, text: &str, file: &str) -> Result<(), String> {
        self.users = self.parse_file(text, file)?;
        self.users.entry("default".to_owned()).or_insert_with(User::default_user);
        self.version += 1;
        Ok(())
    }

    /// The users that the file has a line for, which need not include `default`.
    pub(crate) fn parse_file(&self, text: &str, file: &str) -> Result<UserTable, String> {
        let (mut users, mut errors) = (UserTable::new(), Vec::new());
        for (number, line) in (1..).zip(trimmed_lines(text)) {
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let parsed = match line.strip_prefix("user ") {
                Some(rest) => self.parse_user(rest),
                None => Err("line should start with user keyword followed by the username.".to_owned()),
            };
            match parsed.map(|user| users.insert(user.name.clone(), user)) {
                Ok(None) => {}
                Ok(Some(User { name, .. })) => {
                    errors.push(format!("{file}:{number}: duplicate user '{name}'"))
                }
                Err(why) => errors.push(format!("{file}:{number}: {why}")),
            }
        }
        if errors.is_empty() { Ok(users) } else { Err(errors.join(" ")) }
    }

    /// The ACL file contents, as written by ACL SAVE.
    pub fn text(&self) -> String {
        self.users.values().map(|user| user.text_in(self.has_latest_forms) + "\n").collect()
    }
}

fn trimmed_lines(text: &str) -> impl Iterator<Item = &str> {
    // The last bytes of a password may happen to form a Unicode space.
    text.lines().map(|line| line.trim_start().trim_ascii_end())
}

/// The `name rules...` of each line of an ACL file.
pub(crate) fn definitions_in(text: &str) -> impl Iterator<Item = &str> {
    trimmed_lines(text).filter_map(|line| line.strip_prefix("user "))
}

/// The limit applies to commands. A server loads files with any number of users.
pub(crate) fn too_many_users() -> String {
    format!("No more than {USERS_MAX} users; delete those that are not needed")
}

pub(crate) fn check_name(name: &str) -> Result<(), String> {
    if name.is_empty() || name.bytes().any(|byte| byte.is_ascii_whitespace() || byte == 0) {
        return Err("Usernames can't contain spaces or null characters".to_owned());
    }
    Ok(())
}

fn is_password_rule(word: &str) -> bool {
    let is_hash = |text: &str| text.len() == 64 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    word.starts_with(['>', '<']) || word.strip_prefix(['#', '!']).is_some_and(is_hash)
}

fn apply_all(
    rules: &[Vec<u8>],
    what: &str,
    mut apply: impl FnMut(&[u8]) -> Result<(), RuleError>,
) -> Result<(), String> {
    for (index, rule) in merge(rules)?.iter().enumerate() {
        apply(rule).map_err(|error| match error {
            // Do not quote the rule: it may be a password with a missing `>`, and errors in files are logged.
            RuleError::Syntax if what == RULE_OF_FILE => {
                format!("rule {} is not valid: {error}; a password begins with >", index + 1)
            }
            error => format!("Error in {what} '{}': {error}", redacted(rule)),
        })?;
    }
    Ok(())
}

/// Formats a rule for error messages, with passwords redacted.
fn redacted(rule: &[u8]) -> String {
    match rule {
        [mark @ (b'>' | b'<'), ..] => format!("{}(redacted)", char::from(*mark)),
        rule => String::from_utf8_lossy(rule).chars().take(128).collect(),
    }
}

/// Joins selectors that were split at spaces: `(+get ~a)` may arrive as two arguments.
fn merge(rules: &[Vec<u8>]) -> Result<Vec<Vec<u8>>, String> {
    let mut merged: Vec<Vec<u8>> = Vec::new();
    let mut open: Option<Vec<u8>> = None;
    for rule in rules {
        if let Some(inside) = &mut open {
            inside.push(b' ');
            inside.extend_from_slice(rule);
        } else if rule.first() == Some(&b'(') {
            open = Some(rule.clone());
        } else {
            merged.push(rule.clone());
        }
        if open.as_ref().is_some_and(|inside| inside.last() == Some(&b')')) {
            merged.extend(open.take());
        }
    }
    match open {
        None => Ok(merged),
        Some(inside) => {
            let start = String::from_utf8_lossy(&inside).split(' ').next().unwrap_or_default().to_owned();
            Err(format!("Unmatched parenthesis in acl selector starting at '{start}'."))
        }
    }
}

fn split(line: &str) -> Vec<Vec<u8>> {
    line.split_ascii_whitespace()
        .map(|word| crate::base::stdx::byte_text::decode(word).into_owned())
        .collect()
}

#[cfg(test)]
mod tests;
