//! Reduces the lines of ACL LIST to digests that are equal for equal users. Servers print the same user differently:
//! flags depend on the version, and Redis 7.0 rewrites command rules in an order of its own.

use super::digest;
use crate::base::model::differences::UserMismatch;
use crate::base::session::acl::catalogue;
use std::collections::{BTreeMap, BTreeSet};

/// Defaults that only some versions print, and flags that grant nothing.
const IGNORED: [&str; 4] = ["resetchannels", "alldbs", "sanitize-payload", "skip-sanitize-payload"];
/// Commands that have the same categories in every supported version.
const COMMON_COMMANDS: &str = "append blpop decr del eval evalsha exec exists expire flushall flushdb geoadd get hdel \
    hget hgetall hset incr info keys lpop lpush lrange mget mset multi pfadd ping psync publish rpop rpush sadd scan set \
    setbit shutdown slaveof smembers srem subscribe ttl unlink xadd xread zadd zrange zrem";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[doc(hidden)]
pub struct Users(BTreeMap<String, User>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct User {
    /// `nopass` counts as a password.
    passwords: BTreeSet<u64>,
    rules: u64,
    /// Like `rules`, but only for [`COMMON_COMMANDS`].
    common_rules: u64,
}

impl Users {
    pub fn parse(lines: impl Iterator<Item = impl AsRef<str>>) -> Self {
        let mut known = CommandDigests::new();
        Users(lines.filter_map(|line| parse_user(line.as_ref(), &mut known)).collect())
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
type CommandDigests = BTreeMap<String, (u64, u64)>;

fn parse_user(line: &str, known: &mut CommandDigests) -> Option<(String, User)> {
    let (name, rules) = line.strip_prefix("user ")?.split_once(' ')?;
    let passwords = rules.split(' ').filter(|rule| is_password(rule)).map(digest).collect();
    // A pattern contains no space, and a selector ends with a command rule.
    let selectors = rules.split(" (").map(|selector| selector_digests(selector.trim_end_matches(')'), known));
    let (all, common): (BTreeSet<u64>, BTreeSet<u64>) = selectors.unzip();
    Some((name.to_owned(), User { passwords, rules: digest(all), common_rules: digest(common) }))
}

fn is_password(rule: &str) -> bool {
    rule == "nopass" || rule.starts_with('#')
}

/// The digest for all commands, and that for the common ones.
fn selector_digests(selector: &str, known: &mut CommandDigests) -> (u64, u64) {
    let rules = selector.split(' ').filter(|rule| !is_password(rule) && !IGNORED.contains(rule));
    let (commands, patterns): (Vec<&str>, Vec<&str>) = rules.partition(|rule| rule.starts_with(['+', '-']));
    let (all, common) = *known.entry(commands.join(" ")).or_insert_with(|| command_digests(&commands));
    let patterns = BTreeSet::from_iter(patterns);
    (digest((&patterns, all)), digest((&patterns, common)))
}

fn command_digests(rules: &[&str]) -> (u64, u64) {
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
    (digest((&allowed, &unknown)), digest(common))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn compare(ours: &str, theirs: &str, same_software: bool) -> Option<UserMismatch> {
        let [ours, theirs] = [ours, theirs].map(|text| Users::parse([format!("user {text}")].iter()));
        ours.differences(&theirs, same_software).next().map(|(_, mismatch)| mismatch)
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
