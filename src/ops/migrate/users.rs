//! Compares the ACL users of a server that may become the master with those of the master, because replication
//! between stock and bundled servers does not carry them.

use super::check::Findings;
use super::group::Kind;
use crate::base::model::differences::UserMismatch;
use crate::base::resp::Reply;
use crate::base::session::acl::Acl;
use crate::base::session::acl::digests::Users;
use crate::client::data::connection::Connection;
use crate::client::fleet::list;
use std::collections::{BTreeMap, BTreeSet};

/// Without these, the sentinels cannot supervise a bundled server, and its presence can block every failover.
const SUPERVISION: [&str; 6] =
    ["ping", "info", "vedette|fleet", "vedette|follow", "vedette|lease", "vedette|promote"];
const STOCK_SUPERVISION: [&str; 3] = ["ping", "info", "slaveof"];

struct UserList {
    names: BTreeSet<String>,
    /// The lines of ACL LIST by user. Empty if the server refuses that command.
    lines: BTreeMap<String, String>,
}

/// The logins that must work in the same way after a switchover.
pub(super) struct MasterLogins {
    users: UserList,
    /// The users as which the sentinels are logged in. Empty if the master refuses CLIENT LIST.
    sentinel_users: BTreeSet<String>,
}

/// The names of the users that differ.
#[derive(Default)]
struct UserDifferences {
    missing: Vec<String>,
    /// Enabled users that the master does not have.
    extra: Vec<String>,
    /// The server accepts a login that the master refuses.
    opened: Vec<String>,
    /// The server accepts only some of the master's logins.
    logins: Vec<String>,
    rules: Vec<String>,
}

fn query(server: &mut Connection, subcommand: &str) -> Result<Vec<String>, String> {
    let reply = server.exchange(&["ACL", subcommand])?;
    let items = reply.as_array().unwrap_or_default().iter().filter_map(Reply::as_bytes);
    Ok(items.map(|item| item.escape_ascii().to_string()).collect())
}

impl MasterLogins {
    pub(super) fn read(master: &mut Connection) -> Result<Self, String> {
        let clients = master.exchange(&["CLIENT", "LIST", "TYPE", "normal"])?;
        let clients = clients.as_bytes().unwrap_or_default().split(|byte| *byte == b'\n');
        let sentinel_users =
            clients.filter_map(|line| sentinel_user(&line.escape_ascii().to_string())).collect();
        Ok(MasterLogins { users: UserList::read(master)?, sentinel_users })
    }

    /// False if that is not known.
    pub(super) fn requires_login(&self) -> bool {
        let is_open = self.users.has_flag("default", "on") && self.users.has_flag("default", "nopass");
        !self.users.lines.is_empty() && !is_open
    }

    /// A rollback is the way out of a failure, so on the way to a stock server only granted access is a problem.
    pub(super) fn check(
        &self,
        server: &mut Connection,
        kind: Kind,
        allow_different_logins: bool,
        findings: &mut Findings,
    ) -> Result<(), String> {
        let (users, is_rollback) = (UserList::read(server)?, kind == Kind::Stock);
        let (found, address) = (users.compare(&self.users), &server.address);
        let names = |names: &[String]| (!names.is_empty()).then(|| list(names.iter().map(String::as_str)));
        if users.lines.is_empty() || self.users.lines.is_empty() {
            findings.warnings.push(format!(
                "the passwords and rules on {address} were not compared with the master's; that needs ACL LIST on both"
            ));
        } else if self.sentinel_users.is_empty() && !is_rollback {
            findings.warnings.push(format!(
                "the sentinels' permissions on {address} were not checked; that needs CLIENT LIST on the master"
            ));
        }
        let missing = names(&found.missing).map(|names| {
            format!(
                "{address} lacks the users {names}; users are not replicated, so give it the same aclfile"
            )
        });
        let of_sentinels = self.sentinel_users.iter().filter_map(|name| users.why_unsupervised(name, kind));
        let blocking = if is_rollback { &mut findings.warnings } else { &mut findings.problems };
        let closed = Vec::from_iter(
            found.rules.iter().filter(|name| users.lacks_channels(&self.users, name)).cloned(),
        );
        let closed = names(&closed).map(|names| {
            format!(
                "{address} allows no Pub/Sub channel to the users {names}, who have all on the master. Redis 6 grants them \
                 by default; add `acl-pubsub-default allchannels` to its file, and restart it"
            )
        });
        blocking.extend(
            missing.into_iter().chain(closed).chain(of_sentinels.map(|why| format!("{address} {why}"))),
        );

        let opened = names(&found.opened).map(|names| {
            let finding = format!("{address} accepts logins that the master refuses, for the users {names}");
            (finding, "give it the passwords and the on or off flags that ACL LIST shows on the master", true)
        });
        // A new server may have further users on purpose, such as the proxy's. An old one had none when the new
        // ones were attached, so its further users have been deleted since.
        let extra = names(&found.extra).map(|names| {
            let finding = format!("{address} has users that the master lacks: {names}");
            (finding, "remove them there with ACL DELUSER, and from its files", is_rollback)
        });
        for (finding, remedy, grants_access) in opened.into_iter().chain(extra) {
            match grants_access && !allow_different_logins {
                true => findings.problems.push(format!(
                    "{finding}; {remedy}, or add --allow-different-logins if the difference is intended"
                )),
                false => findings.warnings.push(finding),
            }
        }
        for (users, difference) in [
            (&found.logins, "refuses logins that the master accepts,"),
            (&found.rules, "has other rules than the master"),
        ] {
            let warning =
                |names| format!("{address} {difference} for the users {names}; compare ACL LIST on both");
            findings.warnings.extend(names(users).map(warning));
        }
        Ok(())
    }
}

/// The user on a line of CLIENT LIST, if it describes a sentinel's connection.
fn sentinel_user(line: &str) -> Option<String> {
    let field = |start: &str| line.split(' ').find_map(|field| field.strip_prefix(start));
    field("name=").filter(|name| name.starts_with("sentinel-") && name.ends_with("-cmd"))?;
    field("user=").map(str::to_owned)
}

impl UserList {
    fn read(server: &mut Connection) -> Result<Self, String> {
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

    fn lacks_channels(&self, master: &UserList, user: &str) -> bool {
        let has_any = |list: &UserList| {
            list.lines.get(user).is_some_and(|line| line.split(' ').skip(2).any(|rule| rule.starts_with('&')))
        };
        // Redis 6.0 has no rules for channels.
        let has_all =
            master.has_flag(user, "&*") || !(has_any(master) || master.has_flag(user, "resetchannels"));
        has_all && !has_any(self)
    }

    fn has_password_beyond(&self, master: &UserList, user: &str) -> bool {
        let rules = self.lines.get(user).into_iter().flat_map(|line| line.split(' ').skip(2));
        let mut passwords = rules.filter(|rule| *rule == "nopass" || rule.starts_with('#'));
        !master.has_flag(user, "nopass") && passwords.any(|rule| !master.has_flag(user, rule))
    }

    /// Why sentinels that log in as `name` cannot supervise this server. A stock server's rules may name commands
    /// that the parser does not know, and are then taken to suffice.
    fn why_unsupervised(&self, name: &str, kind: Kind) -> Option<String> {
        let user = Acl::default().parse_file(self.lines.get(name)?, "ACL LIST").ok()?.into_values().next()?;
        if !user.enabled {
            return Some(format!("has turned off the sentinels' user {name}; turn it on"));
        }
        let (needed, rules): (&[&str], _) = match kind {
            Kind::Bundled => (&SUPERVISION, "+ping +info +vedette +client|pause +client|unpause"),
            Kind::Stock => (&STOCK_SUPERVISION, "+ping +info +slaveof"),
        };
        let denied = needed.iter().find(|command| !user.may_run(command))?;
        Some(format!(
            "does not let the sentinels' user {name} run {}; add {rules} to that user there",
            denied.to_ascii_uppercase().replace('|', " ")
        ))
    }

    fn compare(&self, master: &UserList) -> UserDifferences {
        let mut found = UserDifferences::default();
        // A list is empty only if the server has refused the command.
        if !self.names.is_empty() && !master.names.is_empty() {
            found.missing = master.names.difference(&self.names).cloned().collect();
            found.extra = self
                .names
                .difference(&master.names)
                .filter(|name| !self.has_flag(name, "off"))
                .cloned()
                .collect();
        }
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
