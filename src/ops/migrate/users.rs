//! Compares the ACL users of a new server with those of the old master, because replication does not carry them.

use crate::base::model::differences::UserMismatch;
use crate::base::resp::Reply;
use crate::client::data::connection::Connection;
use crate::sentinel::monitor::configuration::users::Users;
use std::collections::{BTreeMap, BTreeSet};

pub(super) struct UserList {
    names: BTreeSet<String>,
    /// The lines of ACL LIST by user. Empty if the server refuses that command.
    lines: BTreeMap<String, String>,
}

/// The names of the users that differ.
#[derive(Default)]
pub(super) struct UserDifferences {
    pub(super) missing: Vec<String>,
    /// The new server accepts a login that the master refuses.
    pub(super) opened: Vec<String>,
    /// The new server accepts only some of the master's logins.
    pub(super) logins: Vec<String>,
    pub(super) rules: Vec<String>,
}

fn query(server: &mut Connection, subcommand: &str) -> Result<Vec<String>, String> {
    let reply = server.exchange(&["ACL", subcommand])?;
    let items = reply.as_array().unwrap_or_default().iter().filter_map(Reply::as_bytes);
    Ok(items.map(|item| item.escape_ascii().to_string()).collect())
}

impl UserList {
    pub(super) fn read(server: &mut Connection) -> Result<Self, String> {
        let names = query(server, "USERS")?.into_iter().collect();
        let with_name = |line: String| {
            let name = line.split(' ').nth(1)?.to_owned();
            Some((name, line))
        };
        Ok(UserList { names, lines: query(server, "LIST")?.into_iter().filter_map(with_name).collect() })
    }

    fn has_flag(&self, user: &str, flag: &str) -> bool {
        self.lines.get(user).is_some_and(|line| line.split(' ').skip(2).any(|rule| rule == flag))
    }

    fn has_password_beyond(&self, master: &UserList, user: &str) -> bool {
        let rules = self.lines.get(user).into_iter().flat_map(|line| line.split(' ').skip(2));
        let mut passwords = rules.filter(|rule| *rule == "nopass" || rule.starts_with('#'));
        !master.has_flag(user, "nopass") && passwords.any(|rule| !master.has_flag(user, rule))
    }

    /// False if that is not known.
    pub(super) fn requires_login(&self) -> bool {
        let is_open = self.has_flag("default", "on") && self.has_flag("default", "nopass");
        !self.lines.is_empty() && !is_open
    }

    pub(super) fn compare(&self, master: &UserList) -> UserDifferences {
        let missing = master.names.difference(&self.names).cloned().collect();
        let mut found = UserDifferences { missing, ..UserDifferences::default() };
        let (ours, theirs) = (Users::parse(self.lines.values()), Users::parse(master.lines.values()));
        for (name, mismatch) in ours.differences(&theirs, false) {
            match (mismatch, self.has_flag(name, "on"), master.has_flag(name, "on")) {
                (UserMismatch::Missing | UserMismatch::Extra, ..) | (_, false, false) => {}
                (UserMismatch::Rules, true, true) => found.rules.push(name.to_owned()),
                (_, true, false) => found.opened.push(name.to_owned()),
                (_, true, true) if self.has_password_beyond(master, name) => {
                    found.opened.push(name.to_owned())
                }
                _ => found.logins.push(name.to_owned()),
            }
        }
        found
    }
}
