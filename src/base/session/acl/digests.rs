//! Reduces the lines of ACL LIST to digests that are equal for equal users. Servers print the same user differently:
//! flags depend on the version, and Redis 7.0 rewrites command rules in an order of its own.

use crate::base::model::differences::UserMismatch;
use crate::base::session::acl::catalogue;
use crate::base::stdx::digest::digest;
use std::collections::{BTreeMap, BTreeSet};

/// Defaults that only some versions print, and flags that grant nothing.
const IGNORED: [&str; 4] = ["resetchannels", "alldbs", "sanitize-payload", "skip-sanitize-payload"];
/// Commands that have the same categories in every supported version.
const COMMON_COMMANDS: &str = "append blpop decr del eval evalsha exec exists expire flushall flushdb geoadd get hdel \
    hget hgetall hset incr info keys lpop lpush lrange mget mset multi pfadd ping psync publish rpop rpush sadd scan set \
    setbit shutdown slaveof smembers srem subscribe ttl unlink xadd xread zadd zrange zrem";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Users(BTreeMap<String, User>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct User {
    /// `nopass` counts as a password.
    passwords: BTreeSet<u64>,
    rules: u64,
    /// Like `rules`, but only for [`COMMON_COMMANDS`].
    common_rules: u64,
    is_enabled: bool,
    may_replicate: bool,
}

impl Users {
    pub fn parse(lines: impl Iterator<Item = impl AsRef<str>>) -> Self {
        let mut known = CommandDigests::new();
        Users(lines.filter_map(|line| parse_user(line.as_ref(), &mut known)).collect())
    }

    /// Why a replica with this `masteruser` and this rule for its `masterauth` would be refused.
    pub(crate) fn replication_refusal(
        &self,
        name: Option<&str>,
        password: Option<&str>,
    ) -> Option<&'static str> {
        // Without a password, a replica sends no AUTH.
        let name = name.filter(|_| password.is_some());
        let Some(user) = self.0.get(name.unwrap_or("default")).filter(|user| user.is_enabled) else {
            return Some("its masteruser is missing or off there");
        };
        let is_open = user.passwords.contains(&digest("nopass"));
        match password {
            None if !is_open => Some("it requires a password, and masterauth is not set"),
            Some(_) if is_open && name.is_none() => Some("it has no password, and masterauth is set"),
            Some(password) if !is_open && !user.passwords.contains(&digest(password)) => {
                Some("it does not accept the password in masterauth")
            }
            _ => (!user.may_replicate).then_some("the masteruser needs +replconf and +psync there"),
        }
    }

    /// A user that can log in to `reference`, but not here with any of the same passwords. Servers have one in common
    /// throughout a rotation.
    pub(crate) fn refused_user<'a>(&self, reference: &'a Users) -> Option<&'a str> {
        let is_refused = |name: &str, theirs: &User| {
            self.0.get(name).filter(|ours| ours.is_enabled).is_none_or(|ours| {
                !ours.passwords.contains(&digest("nopass")) && ours.passwords.is_disjoint(&theirs.passwords)
            })
        };
        let mut usable = reference.0.iter().filter(|(_, user)| user.is_enabled && !user.passwords.is_empty());
        usable.find(|(name, theirs)| is_refused(name, theirs)).map(|(name, _)| name.as_str())
    }

    /// Different programs know different commands, so they are compared only by the common ones.
    pub fn differences<'a>(
        &'a self,
        reference: &'a Users,
        same_software: bool,
    ) -> impl Iterator<Item = (&'a str, UserMismatch)> {
        let changed = reference.0.iter().filter_map(move |(name, theirs)| {
            let Some(ours) = self.0.get(name) else { return Some((name.as_str(), UserMismatch::Missing)) };
            // During a rotation of requirepass, some servers accept a second password.
            let is_rotating = name == "default" && !ours.passwords.is_disjoint(&theirs.passwords);
            if ours.passwords != theirs.passwords && !is_rotating {
                return Some((name, UserMismatch::Passwords));
            }
            let differs =
                ours.common_rules != theirs.common_rules || (same_software && ours.rules != theirs.rules);
            differs.then_some((name, UserMismatch::Rules))
        });
        let extra = self.0.keys().filter(|name| !reference.0.contains_key(*name));
        changed.chain(extra.map(|name| (name.as_str(), UserMismatch::Extra)))
    }
}

/// By the text of the command rules. Evaluating them is slow, and thousands of users have few different ones.
type CommandDigests = BTreeMap<String, (u64, u64, bool)>;

fn parse_user(line: &str, known: &mut CommandDigests) -> Option<(String, User)> {
    let (name, rules) = line.strip_prefix("user ")?.split_once(' ')?;
    let passwords = rules.split(' ').filter(|rule| is_password(rule)).map(digest).collect();
    // A pattern contains no space, and a selector ends with a command rule.
    let selectors = rules.split(" (").map(|selector| selector_digests(selector.trim_end_matches(')'), known));
    let (all, common, replicating): (BTreeSet<u64>, BTreeSet<u64>, Vec<bool>) = selectors.collect();
    let user = User {
        passwords,
        rules: digest(all),
        common_rules: digest(common),
        is_enabled: rules.split(' ').any(|rule| rule == "on"),
        may_replicate: replicating.contains(&true),
    };
    Some((name.to_owned(), user))
}

fn is_password(rule: &str) -> bool {
    rule == "nopass" || rule.starts_with('#')
}

/// The digest for all commands, that for the common ones, and whether those of replication are allowed.
fn selector_digests(selector: &str, known: &mut CommandDigests) -> (u64, u64, bool) {
    let rules = selector.split(' ').filter(|rule| !is_password(rule) && !IGNORED.contains(rule));
    let (commands, patterns): (Vec<&str>, Vec<&str>) = rules.partition(|rule| rule.starts_with(['+', '-']));
    let (all, common, may_replicate) =
        *known.entry(commands.join(" ")).or_insert_with(|| command_digests(&commands));
    let patterns = BTreeSet::from_iter(patterns);
    (digest((&patterns, all)), digest((&patterns, common)), may_replicate)
}

fn command_digests(rules: &[&str]) -> (u64, u64, bool) {
    let mut allowed = vec![false; catalogue::entries().len()];
    let mut unknown = BTreeSet::new();
    for rule in rules {
        let name = &rule[1..];
        let allows = rule.starts_with('+');
        if name == "@all" {
            allowed.fill(allows);
        } else if let Some(category) = name.strip_prefix('@').and_then(catalogue::category) {
            let members =
                allowed.iter_mut().zip(catalogue::entries()).filter(|(_, it)| it.categories & category != 0);
            members.for_each(|(is_allowed, _)| *is_allowed = allows);
        } else if let Some(command) = catalogue::find(name) {
            catalogue::subcommands(command).chain([command]).for_each(|index| allowed[index] = allows);
        } else {
            unknown.insert(rule);
        }
    }
    let common =
        Vec::from_iter(COMMON_COMMANDS.split(' ').filter_map(catalogue::find).map(|index| allowed[index]));
    let may_replicate =
        ["replconf", "psync"].into_iter().filter_map(catalogue::find).all(|index| allowed[index]);
    (digest((&allowed, &unknown)), digest(common), may_replicate)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn compare(ours: &str, theirs: &str, same_software: bool) -> Option<UserMismatch> {
        let [ours, theirs] = [ours, theirs].map(|text| Users::parse([format!("user {text}")].iter()));
        ours.differences(&theirs, same_software).next().map(|(_, mismatch)| mismatch)
    }

    #[test]
    fn a_replica_needs_an_enabled_user_its_password_and_two_commands() {
        for (line, name, password, expected) in [
            ("default on nopass +@all", None, None, ""),
            ("default on nopass +@all", Some("other"), None, ""),
            ("default on nopass +@all", Some("default"), Some("#1"), ""),
            ("default on nopass +@all", None, Some("#1"), "it has no password"),
            ("default on #1 +@all", None, None, "it requires a password"),
            ("default on #1 #2 +@all", None, Some("#2"), ""),
            ("default on #1 +@all", None, Some("#2"), "it does not accept"),
            ("default on #1 +@all", Some("r"), Some("#1"), "its masteruser is missing"),
            ("r off #1 +@all", Some("r"), Some("#1"), "its masteruser is missing or off"),
            ("r on #1 -@all +psync +replconf", Some("r"), Some("#1"), ""),
            ("r on #1 -@all +ping (-@all +psync +replconf)", Some("r"), Some("#1"), ""),
            ("r on #1 +@all -psync", Some("r"), Some("#1"), "the masteruser needs"),
        ] {
            let refusal = Users::parse([format!("user {line}")].iter()).replication_refusal(name, password);
            let is_right =
                refusal.map_or(expected.is_empty(), |it| !expected.is_empty() && it.starts_with(expected));
            assert!(is_right, "{line}, {name:?}, {password:?}: {refusal:?}");
        }
    }

    #[test]
    fn order_matters_only_where_it_changes_permissions() {
        assert_eq!(
            compare("a on #1 #2 ~x ~y -@all +get +set", "a on #2 #1 ~y ~x -@all +set +get", true),
            None
        );
        assert_eq!(
            compare("a on -@all +@read -get", "a on -@all -get +@read", false),
            Some(UserMismatch::Rules)
        );
    }

    #[test]
    fn rare_commands_are_compared_only_between_equal_programs() {
        for rule in ["+hexpire", "+json.get"] {
            let theirs = format!("a on -@all {rule}");
            assert_eq!(compare("a on -@all", &theirs, true), Some(UserMismatch::Rules));
            assert_eq!(compare("a on -@all", &theirs, false), None);
        }
    }

    #[test]
    fn only_the_default_user_may_have_a_second_password() {
        assert_eq!(compare("default on #1 #2 +@all", "default on #1 +@all", true), None);
        assert_eq!(
            compare("default on #2 +@all", "default on #1 +@all", true),
            Some(UserMismatch::Passwords)
        );
        assert_eq!(compare("a on #1 #2 +@all", "a on #1 +@all", true), Some(UserMismatch::Passwords));
    }
}
